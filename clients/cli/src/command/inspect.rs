//! `inspect`: shows any object of the cluster or of this node by its name or id.

use client::docker;
use model::object::Object;
use proto::types::Kind;
use serde_json::Value;
use tonic::Code;

use crate::client::{Client, Fail};
use crate::command::{container, image, network, node, volume};
use crate::render::{self, InspectArgs, Inspected};
use crate::{locate, pretty};

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Objects to inspect, by name or ID
    #[arg(required = true, value_name = "OBJECT")]
    names: Vec<String>,
    /// Search only for objects of this type [default: the first match among services, tasks, nodes, networks, secrets, configs,
    /// containers, images and volumes]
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
    Image,
    Volume,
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

/// The types of objects of a host, in the order in which they are searched after those of the cluster.
const OF_HOST: [ObjectType; 4] = [
    ObjectType::Container,
    ObjectType::Image,
    ObjectType::Network,
    ObjectType::Volume,
];

impl ObjectType {
    /// Returns the type of the object in the cluster; absent for an object that belongs to its host.
    const fn kind(self) -> Option<Kind> {
        match self {
            Self::Service => Some(Kind::Service),
            Self::Task => Some(Kind::Task),
            Self::Node => Some(Kind::Node),
            Self::Network => Some(Kind::Network),
            Self::Secret => Some(Kind::Secret),
            Self::Config => Some(Kind::Config),
            Self::Container | Self::Image | Self::Volume => None,
        }
    }
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    let mut results = Vec::new();
    for name in &args.names {
        results.push(match args.kind {
            Some(kind) => of_type(client, kind, name).await,
            None => of_any_type(client, name).await,
        });
    }
    render::inspect_found(results, &args.how)?;
    Ok(0)
}

async fn of_type(client: &Client, kind: ObjectType, name: &str) -> Result<Inspected, Fail> {
    let missing = match find(client, kind.kind().as_slice(), name).await {
        Ok(object) => return describe(client, object).await,
        Err(fail) if is_missing(&fail) => fail,
        Err(fail) => return Err(fail),
    };
    Ok(of_host(client, kind, name).await?.ok_or(missing)?.into())
}

async fn of_any_type(client: &Client, name: &str) -> Result<Inspected, Fail> {
    match find(client, &OF_CLUSTER, name).await {
        Ok(object) => return describe(client, object).await,
        Err(fail) if is_missing(&fail) => {}
        Err(fail) => return Err(fail),
    }
    for kind in OF_HOST {
        match of_host(client, kind, name).await {
            Ok(Some(value)) => return Ok(value.into()),
            Ok(None) => {}
            Err(fail) if fail.code == Some(Code::NotFound) => {}
            // The name of a volume or a network may be invalid for an image.
            Err(fail) if matches!(kind, ObjectType::Image) && fail.code == Some(Code::InvalidArgument) => {}
            Err(fail) => return Err(fail),
        }
    }
    Err(not_found("object", name))
}

/// Returns the JSON about an object of a host; absent for a missing network, and for a type that only the cluster has.
async fn of_host(client: &Client, kind: ObjectType, name: &str) -> Result<Option<Value>, Fail> {
    match kind {
        ObjectType::Container => container::inspect_one(client, name).await.map(Some),
        ObjectType::Image => image::inspect_one(client, name).await.map(Some),
        ObjectType::Volume => volume::inspect_one(client, name).await.map(Some),
        ObjectType::Network => network::inspect_of_host(client, name).await,
        ObjectType::Service
        | ObjectType::Task
        | ObjectType::Node
        | ObjectType::Secret
        | ObjectType::Config => Ok(None),
    }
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
        Object::Cluster(_)
        | Object::Volume(_)
        | Object::Stack(_)
        | Object::Certificate(_)
        | Object::Issuers(_)
        | Object::Access(_) => {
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
