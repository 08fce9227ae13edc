//! The objects that the cluster stores. Each object has a spec, a status and a version.

mod access;
mod certificate;
mod cluster;
mod deploy_result;
mod deploy_steps;
mod follow;
mod follow_change;
mod image_name;
mod kind;
mod named_copies;
mod node;
pub mod notify;
mod path_home;
mod quoted_text;
mod reboot;
mod route_handover;
mod service;
mod stack;
mod task;
mod transient;
mod upkeep;
mod volume;
mod volume_owner;

pub use access::*;
pub use certificate::*;
pub use cluster::*;
pub use deploy_result::*;
pub use deploy_steps::*;
pub use follow::*;
pub use follow_change::*;
pub use image_name::*;
pub use kind::*;
pub use named_copies::*;
pub use node::*;
pub use path_home::*;
pub use quoted_text::{QuotedText, StatusOutput};
pub use reboot::*;
pub use route_handover::*;
pub use service::*;
pub use stack::*;
pub use task::*;
pub use transient::*;
pub use upkeep::*;
pub use volume::*;
pub use volume_owner::*;

use std::sync::Arc;

use ipnet::IpNet;

use crate::spec::{FileSpec, NetworkSpec};
use crate::{ConfigId, NetworkId, SecretId, Timestamp};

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

/// A small file that containers can read: a [`Secret`] or a [`Config`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredFile<Id, const IS_SECRET: bool> {
    /// Id of the file.
    pub id: Id,
    /// Version of the file, and the times of its creation and last change.
    pub meta: Meta,
    /// The stack that the file belongs to; see [`Object::stack`].
    pub owner: Option<String>,
    /// Whether this is an earlier version, which a deploy of its stack replaced or pruned. Its name does not refer to it.
    /// It stays while services, tasks or revisions refer to its id.
    pub is_earlier: bool,
    /// Name, labels and data of the file.
    pub spec: Arc<FileSpec<IS_SECRET>>,
}

/// A secret: a small confidential file that containers can read.
pub type Secret = StoredFile<SecretId, true>;
/// A config: a small file that containers can read.
pub type Config = StoredFile<ConfigId, false>;
