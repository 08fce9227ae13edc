//! `inspect`: shows any object of the cluster, or a container, by its name or id.

use client::docker;
use model::object::Object;
use proto::types::Kind;
use tonic::Code;

use crate::client::{Client, Fail};
use crate::command::{container, network, node};
use crate::render::{self, InspectArgs, Inspected};
use crate::{locate, pretty};

/// Display detailed information on services, tasks, nodes, networks, secrets, configs or containers
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Objects to inspect, by name or ID
    #[arg(required = true, value_name = "OBJECT")]
    names: Vec<String>,
    /// Search only for objects of this type [default: the first match among services, tasks, nodes, networks, secrets, configs and
    /// containers]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<ObjectType>,
    #[command(flatten)]
    how: InspectArgs,
}

/// Values of `--type`.
#[derive(clap::ValueEnum, Clone, Copy)]
enum ObjectType {
    Service,
    Task,
    Node,
    Network,
    Secret,
    Config,
    Container,
}

/// The types of objects of the cluster, in the order in which they are searched.
const OF_CLUSTER: [Kind; 6] = [
    Kind::Service,
    Kind::Task,
    Kind::Node,
    Kind::Network,
    Kind::Secret,
    Kind::Config,
];

impl ObjectType {
    /// Returns the type of the object in the cluster; absent for a container, which belongs to its host.
    const fn kind(self) -> Option<Kind> {
        match self {
            Self::Service => Some(Kind::Service),
            Self::Task => Some(Kind::Task),
            Self::Node => Some(Kind::Node),
            Self::Network => Some(Kind::Network),
            Self::Secret => Some(Kind::Secret),
            Self::Config => Some(Kind::Config),
            Self::Container => None,
        }
    }
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    let kinds = match args.kind.map(ObjectType::kind) {
        None => OF_CLUSTER.to_vec(),
        Some(kind) => Vec::from_iter(kind),
    };
    let may_be_container = args.kind.is_none_or(|kind| kind.kind().is_none());
    let mut values = Vec::new();
    for name in &args.names {
        values.push(match find(client, &kinds, name).await {
            Ok(object) => describe(client, object).await?,
            Err(fail) if may_be_container && is_missing(&fail) => {
                match container::inspect_one(client, name).await {
                    // No search found the object, so the message must not speak of containers only.
                    Err(fail) if args.kind.is_none() && fail.code == Some(Code::NotFound) => {
                        return Err(not_found(
                            "service, task, node, network, secret, config or container",
                            name,
                        ));
                    }
                    found => found?.into(),
                }
            }
            Err(fail) => return Err(fail),
        });
    }
    render::inspect(values, &args.how)?;
    Ok(0)
}

async fn describe(client: &Client, object: Object) -> Result<Inspected, Fail> {
    Ok(match object {
        Object::Service(s) => {
            let networks = client.networks(&[]).await?;
            Inspected::new(docker::service(&s, &networks), pretty::service(&s, &networks))
        }
        Object::Task(t) => docker::task(&t, &client.networks(&[]).await?).into(),
        Object::Node(n) => node::inspect_node(client, &n).await?,
        Object::Network(n) => network::with_members(client, &n).await?.into(),
        Object::Secret(s) => Inspected::new(docker::secret(&s), pretty::secret(&s)),
        Object::Config(c) => Inspected::new(docker::config(&c), pretty::config(&c)),
        Object::Cluster(_) | Object::Volume(_) => {
            return Err(Fail::new("the daemon answered another kind of object"));
        }
    })
}

/// Whether the managers do not have the object, or this node cannot ask them. Without a cluster, a host has containers too.
fn is_missing(fail: &Fail) -> bool {
    matches!(fail.code, Some(Code::NotFound | Code::FailedPrecondition))
}

/// Returns the first object with this name or id.
///
/// # Errors
/// [`Fail`] if there is none, or if several objects of a kind have an id that begins like this.
async fn find(client: &Client, kinds: &[Kind], name: &str) -> Result<Object, Fail> {
    for kind in kinds {
        match client.get(*kind, name).await {
            Err(fail) if fail.code == Some(Code::NotFound) => {}
            found => return found,
        }
        // The name of a slot, such as web.1, stands for its present task.
        if *kind == Kind::Task
            && name.contains('.')
            && let Some(tasks) = locate::candidates(client, name).await?
        {
            return locate::choose_task(&tasks, name).map(Object::Task);
        }
    }
    let what = match kinds {
        [one] => one.as_str_name().to_ascii_lowercase(),
        _ => "object".into(),
    };
    Err(not_found(&what, name))
}

fn not_found(what: &str, name: &str) -> Fail {
    Fail {
        message: format!("no {what} is called {name}, nor has an id that begins so"),
        code: Some(Code::NotFound),
    }
}
