//! Shell completion that knows the names of services, nodes and other objects of the cluster.
//!
//! `rswarm completion SHELL` prints a script. The shell then calls this program with the variable `RSWARM_COMPLETE` set, for each Tab.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Command};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate};
use model::object::Object;
use model::spec::STACK_LABEL;
use proto::host::{ListContainersRequest, ListImagesRequest, ListVolumesRequest};
use proto::types::Kind;

use crate::client::{Client, Fail};
use crate::render;

/// Environment variable that a shell sets to request completions.
const VARIABLE: &str = "RSWARM_COMPLETE";
/// Time limit for the response of the daemon, so that the Tab key never blocks for long.
const TIMEOUT: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Shell that will use the script
    #[arg(value_parser = ["bash", "zsh", "fish", "elvish", "powershell"])]
    shell: String,
}

/// Prints the script.
pub(crate) fn run(args: &Args) -> Result<u8, Fail> {
    let shells = Shells::builtins();
    let shell = shells
        .completer(&args.shell)
        .ok_or("this shell is not known".to_owned())?;
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "rswarm", "rswarm", "rswarm", &mut script)?;
    render::text(&String::from_utf8_lossy(&script));
    Ok(0)
}

/// Prints completions and exits if a shell asks for them. Otherwise returns at once.
pub fn answer(command: fn() -> Command) {
    CompleteEnv::with_factory(move || with_names(command()))
        .var(VARIABLE)
        .complete();
}

/// A kind of object whose names can be completed.
#[derive(Clone, Copy)]
enum Named {
    Object(Kind),
    Stack,
    Volume,
    Image,
    Container,
}

impl Named {
    /// Returns the kind of object for an argument, according to its placeholder in the usage text.
    fn by(arg: &Arg) -> Option<Self> {
        let name = match arg.get_value_names() {
            Some([name, ..]) => name.to_string(),
            _ => arg.get_id().as_str().to_ascii_uppercase(),
        };
        Some(match name.trim_end_matches('S') {
            "SERVICE" | "SERVICE|TASK" | "SERVICE=REPLICA" => Self::Object(Kind::Service),
            "NODE" => Self::Object(Kind::Node),
            "NETWORK" => Self::Object(Kind::Network),
            "SECRET" => Self::Object(Kind::Secret),
            "CONFIG" => Self::Object(Kind::Config),
            "STACK" => Self::Stack,
            "VOLUME" => Self::Volume,
            "IMAGE" => Self::Image,
            "CONTAINER" => Self::Container,
            _ => return None,
        })
    }
}

/// Adds the completion of names to a command and its subcommands.
fn with_names(mut command: Command) -> Command {
    fn add(command: Command) -> Command {
        let command = command.mut_args(|arg| match Named::by(&arg) {
            Some(named) => arg.add(ArgValueCompleter::new(move |begin: &OsStr| {
                candidates(named, begin)
            })),
            None => arg,
        });
        command.mut_subcommands(add)
    }
    command.build();
    add(command)
}

/// Returns the names with this prefix; none if the daemon does not respond in time.
fn candidates(named: Named, begin: &OsStr) -> Vec<CompletionCandidate> {
    let begin = begin.to_string_lossy().into_owned();
    let socket = std::env::var_os("RSWARM_SOCKET").unwrap_or_else(|| "/run/rswarm/rswarm.sock".into());
    let address = std::env::var("RSWARM_SOCKET")
        .ok()
        .or_else(|| crate::contexts::address().ok());
    let port = address.and_then(|address| crate::contexts::port_route(&address).ok());
    let client = port.map_or_else(|| Client::new(PathBuf::from(socket)), Client::at_port);
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return Vec::new();
    };
    let names = runtime.block_on(async { tokio::time::timeout(TIMEOUT, names(&client, named)).await });
    let names = names.ok().and_then(Result::ok).unwrap_or_default();
    let fitting = names.into_iter().filter(|name| name.starts_with(&begin));
    fitting.map(CompletionCandidate::new).collect()
}

async fn names(client: &Client, named: Named) -> Result<BTreeSet<String>, Fail> {
    Ok(match named {
        Named::Object(kind) => (client.list(kind, &[]).await?.iter()).filter_map(name).collect(),
        Named::Stack => {
            let services = client.list(Kind::Service, &[]).await?;
            let stack = |object: &Object| match object {
                Object::Service(service) => service.spec.labels.get(STACK_LABEL).cloned(),
                _ => None,
            };
            services.iter().filter_map(stack).collect()
        }
        Named::Volume => {
            let request = ListVolumesRequest::default();
            let mut host = client.host();
            // Without managers, the volumes of this host must still come in time.
            let (mut control, all) = (
                client.control(),
                proto::control::ListClusterVolumesRequest::default(),
            );
            let of_cluster = tokio::time::timeout(TIMEOUT / 2, control.list_cluster_volumes(all));
            let (own, of_cluster) = tokio::join!(host.list_volumes(request), of_cluster);
            let own = own.into_iter().flat_map(|reply| reply.into_inner().volumes);
            let of_cluster = of_cluster
                .into_iter()
                .flatten()
                .flat_map(|reply| reply.into_inner().volumes);
            own.map(|volume| volume.name)
                .chain(of_cluster.map(|volume| volume.name))
                .collect()
        }
        Named::Container => {
            let request = ListContainersRequest {
                all: true,
                filters: Vec::new(),
            };
            let reply = client.host().list_containers(request).await?.into_inner();
            reply
                .containers
                .into_iter()
                .map(|container| container.name)
                .collect()
        }
        Named::Image => {
            let reply = client
                .host()
                .list_images(ListImagesRequest::default())
                .await?
                .into_inner();
            reply
                .images
                .into_iter()
                .flat_map(|image| image.references)
                .collect()
        }
    })
}

fn name(object: &Object) -> Option<String> {
    (matches!(object, Object::Node(_)) || object.heading().is_some()).then(|| object.name().to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Subcommand;

    use super::*;

    /// Returns the number of arguments with completion of names, in a command and its subcommands.
    fn named(command: &Command) -> usize {
        let own = command
            .get_arguments()
            .filter(|arg| arg.get::<ArgValueCompleter>().is_some())
            .count();
        own + command.get_subcommands().map(named).sum::<usize>()
    }

    #[test]
    fn arguments_for_objects_complete_their_names() {
        let command = with_names(crate::Command::augment_subcommands(Command::new("rswarm")));
        assert!(named(&command) > 40, "{}", named(&command));
        let inspect = command
            .find_subcommand("service")
            .and_then(|c| c.find_subcommand("inspect"));
        assert_eq!(inspect.map(named), Some(1));
    }
}
