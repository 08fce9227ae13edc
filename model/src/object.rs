//! The objects that the cluster stores. Each object has a spec, a status and a version.

mod cluster;
mod node;
mod service;
mod task;
mod volume;

pub use cluster::*;
pub use node::*;
pub use service::*;
pub use task::*;
pub use volume::*;

use std::sync::Arc;

use ipnet::IpNet;

use crate::spec::{ConfigSpec, NetworkSpec, STACK_LABEL, SecretSpec};
use crate::{ConfigId, NetworkId, NodeId, SecretId, ServiceId, TaskId, Timestamp, VolumeId};

/// The version of an object, and the times when it was created and last changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Meta {
    /// Index of the log entry that last wrote the object. The managers refuse a write that is based on an older
    /// version.
    pub version: u64,
    /// Time when the object was created.
    pub created_at: Timestamp,
    /// Time when the object was last written.
    pub updated_at: Timestamp,
}

/// An overlay network of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// Id of the network.
    pub id: NetworkId,
    /// Version of the network, and the times of its creation and last change.
    pub meta: Meta,
    /// The stack that the network belongs to; see [`Object::stack`].
    pub owner: Option<String>,
    /// The network as the user wants it.
    pub spec: NetworkSpec,
    /// Subnets of the network: IPv4 and, if enabled, IPv6. The first address of each subnet is reserved for a gateway.
    pub subnets: Vec<IpNet>,
    /// Number of the network in packets (VXLAN network identifier, RFC 7348). It is unique in the cluster.
    pub vni: u32,
}

/// A secret: a small confidential file that containers can read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secret {
    /// Id of the secret.
    pub id: SecretId,
    /// Version of the secret, and the times of its creation and last change.
    pub meta: Meta,
    /// The stack that the secret belongs to; see [`Object::stack`].
    pub owner: Option<String>,
    /// Name, labels and data of the secret.
    pub spec: Arc<SecretSpec>,
}

/// A config: a small file that containers can read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Id of the config.
    pub id: ConfigId,
    /// Version of the config, and the times of its creation and last change.
    pub meta: Meta,
    /// The stack that the config belongs to; see [`Object::stack`].
    pub owner: Option<String>,
    /// Name, labels and data of the config.
    pub spec: Arc<ConfigSpec>,
}

/// An object of any kind in the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// The cluster.
    Cluster(Arc<Cluster>),
    /// A node.
    Node(Arc<Node>),
    /// A service.
    Service(Arc<Service>),
    /// A task.
    Task(Arc<Task>),
    /// A network.
    Network(Arc<Network>),
    /// A secret.
    Secret(Arc<Secret>),
    /// A config.
    Config(Arc<Config>),
    /// A volume.
    Volume(Arc<Volume>),
}

/// Identifies one object of the replicated state by its kind and its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// The cluster.
    Cluster,
    /// A node.
    Node(NodeId),
    /// A service.
    Service(ServiceId),
    /// A task.
    Task(TaskId),
    /// A network.
    Network(NetworkId),
    /// A secret.
    Secret(SecretId),
    /// A config.
    Config(ConfigId),
    /// A volume.
    Volume(VolumeId),
}

impl Object {
    /// Returns the key that identifies the object.
    pub fn key(&self) -> Key {
        match self {
            Self::Cluster(_) => Key::Cluster,
            Self::Node(o) => Key::Node(o.id),
            Self::Service(o) => Key::Service(o.id),
            Self::Task(o) => Key::Task(o.id),
            Self::Network(o) => Key::Network(o.id),
            Self::Secret(o) => Key::Secret(o.id),
            Self::Config(o) => Key::Config(o.id),
            Self::Volume(o) => Key::Volume(o.id),
        }
    }

    /// The stack that the object belongs to. From [`Level::OWNERS`](crate::Level::OWNERS) on, an object gets its owner
    /// when it is created, and keeps it. For an object without a recorded owner, the [`STACK_LABEL`] decides.
    pub fn stack(&self) -> Option<&str> {
        let (owner, labels) = match self {
            Self::Service(o) => (&o.owner, &o.spec.labels),
            Self::Network(o) => (&o.owner, &o.spec.labels),
            Self::Secret(o) => (&o.owner, &o.spec.labels),
            Self::Config(o) => (&o.owner, &o.spec.labels),
            Self::Cluster(_) | Self::Node(_) | Self::Task(_) | Self::Volume(_) => return None,
        };
        owner.as_ref().or(labels.get(STACK_LABEL)).map(String::as_str)
    }

    /// Returns the version of the object, and the times of its creation and last change.
    pub fn meta(&self) -> Meta {
        match self {
            Self::Cluster(o) => o.meta,
            Self::Node(o) => o.meta,
            Self::Service(o) => o.meta,
            Self::Task(o) => o.meta,
            Self::Network(o) => o.meta,
            Self::Secret(o) => o.meta,
            Self::Config(o) => o.meta,
            Self::Volume(o) => o.meta,
        }
    }
}
