//! `stack`: deploys and lists the services of compose files.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use deploy::{Compose, Problem, Source, StackEnvironment};
use futures::future::join_all;
use model::object::Object;
use model::spec::{ImageRef, STACK_LABEL, ServiceSpec, check_name};
use proto::control::{Change, DeployStackRequest, RemoveStacksRequest, ResolveImage, StackChange};
use proto::types::Kind;
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::command::registry;
use crate::command::service;
use crate::command::service_flags::Wait;
use crate::command::service_list::{self, SERVICE_FILTERS, TASK_FILTERS};
use crate::progress::{ProgressOutput, Target, last_rollout};
use crate::render::{self, ListArgs};

/// Manage stacks
#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Deploy a new stack or update an existing stack
    #[command(
        alias = "up",
        after_help = "All files are checked before anything is applied: after an error, nothing has changed. Unlike Docker, the command waits until all services have converged, unless --detach is given."
    )]
    Deploy(DeployArgs),
    /// Print the merged compose files, with variables replaced and all values in long form
    Config {
        #[command(flatten)]
        files: Files,
        /// Do not replace variables by their values
        #[arg(long)]
        skip_interpolation: bool,
    },
    /// List stacks
    #[command(alias = "list", after_help = SERVICE_FILTERS)]
    Ls(ListArgs),
    /// List the tasks of a stack
    #[command(after_help = TASK_FILTERS)]
    Ps {
        #[command(flatten)]
        list: ListArgs,
        /// Stack whose tasks are listed
        stack: String,
    },
    /// List the services of a stack
    #[command(after_help = SERVICE_FILTERS)]
    Services {
        #[command(flatten)]
        list: ListArgs,
        /// Stack whose services are listed
        stack: String,
    },
    /// Remove one or more stacks
    #[command(alias = "remove", alias = "down")]
    Rm {
        /// Has no effect: the tasks are always stopped in the background
        #[arg(long, short)]
        detach: bool,
        /// Stacks to remove
        #[arg(required = true, value_name = "STACK")]
        stacks: Vec<String>,
    },
}

/// The compose files of a stack.
#[derive(clap::Args)]
pub(crate) struct Files {
    /// Compose file, or `-` for standard input (repeatable): later files override earlier ones
    #[arg(
        long = "compose-file",
        short = 'c',
        value_name = "FILE",
        required = true,
        value_delimiter = ','
    )]
    files: Vec<String>,
}

/// When to query registries for the digests of images.
#[derive(Clone, Copy, clap::ValueEnum)]
enum Resolve {
    Always,
    Changed,
    Never,
}

impl From<Resolve> for ResolveImage {
    fn from(when: Resolve) -> Self {
        match when {
            Resolve::Always => Self::Always,
            Resolve::Changed => Self::Changed,
            Resolve::Never => Self::Never,
        }
    }
}

/// Options of `stack deploy`.
#[derive(clap::Args)]
pub(crate) struct DeployArgs {
    #[command(flatten)]
    files: Files,
    /// Remove services of the stack that are no longer in its files
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    wait: Wait,
    /// Query the registry for the current digest of each image: always, only for images whose name changed, or never
    #[arg(long, value_name = "WHEN", value_enum, default_value = "always")]
    resolve_image: Resolve,
    /// Store your logins for the images' registries in the cluster, so that its nodes can pull the images
    #[arg(long)]
    with_registry_auth: bool,
    /// Name of the stack
    stack: String,
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Deploy(args) => return deploy_stack(client, &args).await,
        Command::Config {
            files,
            skip_interpolation,
        } => {
            let mut compose = load(&files, skip_interpolation)?;
            warn(compose.warnings());
            compose.absolute(&folder(&files)?, &std::env::var("HOME").unwrap_or_default());
            render::line(compose.to_yaml().trim_end());
        }
        Command::Ls(args) => ls(client, &args).await?,
        Command::Ps { mut list, stack } => {
            list.filter.push(label(&stack));
            if client.list(Kind::Service, &[label(&stack)]).await?.is_empty()
                && client.list(Kind::Task, &[label(&stack)]).await?.is_empty()
            {
                return Err(Fail::new(format!("nothing found in stack: {stack}")));
            }
            service_list::task_rows(client, &list).await?;
        }
        Command::Services { mut list, stack } => {
            list.filter.push(label(&stack));
            if client.list(Kind::Service, &[label(&stack)]).await?.is_empty() {
                return Err(Fail::new(format!("nothing found in stack: {stack}")));
            }
            service_list::ls(client, &list).await?;
        }
        Command::Rm { detach: _, stacks } => {
            let request = RemoveStacksRequest { namespaces: stacks };
            let reply = client.control().remove_stacks(request).await?.into_inner();
            reply.changes.iter().for_each(print_change);
        }
    }
    Ok(0)
}

fn label(stack: &str) -> String {
    format!("label={STACK_LABEL}={stack}")
}

async fn deploy_stack(client: &Client, args: &DeployArgs) -> Result<u8, Fail> {
    check_name("stack", &args.stack).map_err(|e| Fail::new(e.to_string()))?;
    let mut compose = load(&args.files, false)?;
    let (folder, home) = (folder(&args.files)?, std::env::var("HOME").unwrap_or_default());
    // An error of the daemon is reported only after the files were checked.
    let existing = client.list(Kind::Service, &[label(&args.stack)]).await;
    let mut stored = Vec::new();
    // Start times of earlier rollouts, whose results this command does not report.
    let mut known = BTreeMap::new();
    // Current images of the services by their names.
    let mut images = BTreeMap::new();
    for object in existing.as_deref().unwrap_or_default() {
        if let Object::Service(s) = object {
            stored.extend_from_slice(&s.spec.task.container.mounts);
            known.insert(s.id.to_string(), last_rollout(s));
            images.insert(
                s.spec.name.clone(),
                ImageRef::parse(&s.spec.task.container.image).key(),
            );
        }
    }
    let stack = compose.convert(
        &args.stack,
        &StackEnvironment {
            folder: &folder,
            home: &home,
            vars: &variable,
            read: &read,
            stored: &stored,
        },
    );
    warn(compose.warnings());
    let mut stack = stack.map_err(|all| fail(&all))?;
    existing?;
    let resolves = |service: &ServiceSpec| match args.resolve_image {
        Resolve::Always => true,
        Resolve::Changed => {
            let image = ImageRef::parse(&service.task.container.image).key();
            images.get(&service.name) != Some(&image)
        }
        Resolve::Never => false,
    };
    registry::prepare(
        client,
        stack.services.iter_mut(),
        resolves,
        args.with_registry_auth,
    )
    .await?;
    let request = DeployStackRequest {
        stack: Some((&stack).into()),
        prune: args.prune,
        resolve_image: ResolveImage::from(args.resolve_image).into(),
        ..Default::default()
    };
    let reply = client.control().deploy_stack(request).await?.into_inner();
    reply
        .warnings
        .iter()
        .for_each(|w| render::progress(&format!("Warning: {w}")));
    reply.changes.iter().for_each(print_change);
    let kept = |c: &&StackChange| c.kind() == Kind::Service && c.change() != Change::Removed;
    let services: Vec<&StackChange> = reply.changes.iter().filter(kept).collect();
    let output = ProgressOutput::new(args.wait.quiet);
    let targets: Vec<Target<'_>> = services
        .iter()
        .map(|c| Target {
            service: &c.id,
            label: &c.name,
            known: known.get(&c.id).copied().flatten(),
            by_hand: false,
        })
        .collect();
    let waits = targets
        .iter()
        .map(|target| service::wait_unless_detached(client, target, &args.wait, &output));
    let codes = join_all(waits).await;
    // Return the highest exit code, which stands for the most serious result.
    codes.into_iter().try_fold(0, |worst, code| Ok(worst.max(code?)))
}

/// Prints a change of the stack in one line, in Docker's words.
fn print_change(change: &StackChange) {
    let kind = change.kind().word();
    let (name, id) = (&change.name, &change.id);
    match change.change() {
        Change::Created => render::line(format!("Creating {kind} {name}")),
        Change::Updated => render::line(format!("Updating {kind} {name} (id: {id})")),
        Change::Removed => render::line(format!("Removing {kind} {name}")),
        Change::Unchanged => {}
    }
}

async fn ls(client: &Client, args: &ListArgs) -> Result<(), Fail> {
    let mut stacks: BTreeMap<String, usize> = BTreeMap::new();
    for object in client.list(Kind::Service, &args.filter).await? {
        if let Object::Service(s) = object
            && let Some(stack) = s.spec.labels.get(STACK_LABEL)
        {
            *stacks.entry(stack.clone()).or_default() += 1;
        }
    }
    let rows: Vec<Value> = stacks
        .into_iter()
        .map(|(name, services)| json!({"ID": name, "Name": name, "Services": services.to_string()}))
        .collect();
    render::list(&rows, &[("NAME", "Name"), ("SERVICES", "Services")], args)
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn load(files: &Files, raw: bool) -> Result<Compose, Fail> {
    let sources = files
        .files
        .iter()
        .map(|name| source(name))
        .collect::<Result<Vec<_>, _>>()?;
    let vars: deploy::Vars<'_> = &variable;
    deploy::load(&sources, (!raw).then_some(vars)).map_err(|all| fail(&all))
}

fn source(name: &str) -> Result<Source, Fail> {
    let to_error = |e: &dyn std::fmt::Display| Fail::new(format!("read {name}: {e}"));
    let bytes = if name == "-" {
        let mut bytes = Vec::new();
        std::io::stdin()
            .lock()
            .take(deploy::FILE_MAX as u64 + 1)
            .read_to_end(&mut bytes)?;
        bytes
    } else {
        read_limited(Path::new(name), deploy::FILE_MAX).map_err(|e| to_error(&e))?
    };
    Ok(Source {
        name: if name == "-" { "<stdin>" } else { name }.to_owned(),
        text: deploy::text::decode(bytes).map_err(|e| to_error(&e))?,
    })
}

/// Returns the absolute folder of the first compose file. Relative paths in all files begin there.
fn folder(files: &Files) -> Result<String, Fail> {
    let first = files.files.first().map_or("-", String::as_str);
    let folder = match first {
        "-" => PathBuf::new(),
        file => Path::new(file).parent().map(Path::to_owned).unwrap_or_default(),
    };
    let absolute = std::env::current_dir()?.join(folder);
    let text = absolute.to_str().map(str::to_owned);
    text.ok_or_else(|| Fail::new(format!("{}: the path is no UTF-8 text", absolute.display())))
}

/// Reads a file of at most `max` bytes.
fn read_limited(path: &Path, max: usize) -> std::io::Result<Vec<u8>> {
    let file = std::fs::File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(std::io::Error::other("it is a folder"));
    }
    let mut bytes = Vec::new();
    file.take(max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max {
        return Err(std::io::Error::other(format!("it has more than {max} bytes")));
    }
    Ok(bytes)
}

fn read(path: &str, max: usize) -> Result<Vec<u8>, String> {
    read_limited(Path::new(path), max).map_err(|e| format!("read {path}: {e}"))
}

fn warn(all: &[Problem]) {
    all.iter()
        .for_each(|w| render::progress(&format!("Warning: {w}")));
}

/// Returns one error with a line for each problem.
fn fail(all: &[Problem]) -> Fail {
    let lines: Vec<String> = all.iter().map(ToString::to_string).collect();
    Fail::new(lines.join("\n"))
}
