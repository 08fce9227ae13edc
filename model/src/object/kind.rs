//! The table of all kinds of objects, and what the kinds have in common.

use std::sync::Arc;

use super::{
    Access, Certificate, Cluster, Config, Issuers, Meta, Network, Node, Secret, Service, Stack, Task, Volume,
};
use crate::spec::{Labels, STACK_LABEL};
use crate::{
    AccessId, CertificateId, ConfigId, IssuersId, NetworkId, NodeId, SecretId, ServiceId, StackId, TaskId,
    VolumeId,
};

/// A kind of object. Code that finds, lists, labels or removes objects uses this trait or [`Object`], and names no kind.
pub trait ObjectKind: Sized {
    /// The kind as a value.
    const KIND: Kind;
    /// The type of its ids.
    type Id;
    /// Gives a number the type of this kind's ids.
    fn id_of(number: u128) -> Self::Id;
    /// The object, if it has this kind.
    fn of(object: Object) -> Option<Arc<Self>>;
    /// Wraps the object for the state.
    fn into_object(self) -> Object;
}

/// Defines the kinds. A kind that is `named by spec` has a unique name and labels in its spec, and can belong to a stack.
macro_rules! kinds {
    ($($kind:ident($id:ident) $word:literal $(named by $spec:ident)?,)*) => {
        /// The kinds of objects that users can name by an id or a name.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $(#[doc = concat!("A ", $word, ".")] $kind,)*
        }

        /// Identifies one object of the replicated state by its kind and its id.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Key {
            /// The cluster.
            Cluster,
            $(#[doc = concat!("A ", $word, ".")] $kind($id),)*
        }

        /// An object of any kind in the replicated state.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Object {
            /// The cluster.
            Cluster(Arc<Cluster>),
            $(#[doc = concat!("A ", $word, ".")] $kind(Arc<$kind>),)*
        }

        $(impl ObjectKind for $kind {
            const KIND: Kind = Kind::$kind;
            type Id = $id;
            fn id_of(number: u128) -> $id { $id(number) }
            fn of(object: Object) -> Option<Arc<Self>> {
                if let Object::$kind(found) = object { Some(found) } else { None }
            }
            fn into_object(self) -> Object { Object::$kind(Arc::new(self)) }
        })*

        impl Kind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Lower-case name of the kind.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$kind => $word,)* }
            }

            /// Whether objects of this kind have a [`Heading`].
            pub const fn is_named(self) -> bool {
                match self { $(Self::$kind => !concat!($(stringify!($spec))?).is_empty(),)* }
            }

            /// The key of the object with this id.
            pub const fn key(self, id: u128) -> Key {
                match self { $(Self::$kind => Key::$kind($id(id)),)* }
            }
        }

        impl Key {
            /// The kind and the id. The cluster has neither.
            #[inline]
            pub const fn parts(self) -> Option<(Kind, u128)> {
                match self { Self::Cluster => None, $(Self::$kind(id) => Some((Kind::$kind, id.0)),)* }
            }

            /// The id as users see it; empty for the cluster.
            pub fn id_text(self) -> String {
                match self { Self::Cluster => String::new(), $(Self::$kind(id) => id.to_string(),)* }
            }
        }

        impl Object {
            /// Returns the key that identifies the object.
            pub fn key(&self) -> Key {
                match self { Self::Cluster(_) => Key::Cluster, $(Self::$kind(o) => Key::$kind(o.id),)* }
            }

            /// Returns the version of the object, and the times of its creation and last change.
            pub fn meta(&self) -> Meta {
                match self { Self::Cluster(o) => o.meta, $(Self::$kind(o) => o.meta,)* }
            }

            /// Replaces the version and the times.
            pub fn set_meta(&mut self, meta: Meta) {
                match self {
                    Self::Cluster(o) => Arc::make_mut(o).meta = meta,
                    $(Self::$kind(o) => Arc::make_mut(o).meta = meta,)*
                }
            }

            /// The name, the labels and the owner, if users name objects of this kind.
            pub fn heading(&self) -> Option<Heading<'_>> {
                $($(if let Self::$kind(o) = self {
                    return Some(Heading { name: &o.$spec.name, labels: &o.$spec.labels, owner: o.owner.as_ref() });
                })?)*
                None
            }
        }
    };
}

kinds! {
    Node(NodeId) "node",
    Service(ServiceId) "service" named by spec,
    Task(TaskId) "task",
    Network(NetworkId) "network" named by spec,
    Secret(SecretId) "secret" named by spec,
    Config(ConfigId) "config" named by spec,
    Volume(VolumeId) "volume",
    Stack(StackId) "stack",
    Certificate(CertificateId) "certificate",
    Issuers(IssuersId) "issuer",
    Access(AccessId) "access record",
}

/// What all objects have that users create under a name.
#[derive(Debug, Clone, Copy)]
pub struct Heading<'a> {
    /// The name, which is unique within the kind.
    pub name: &'a str,
    /// The labels.
    pub labels: &'a Labels,
    owner: Option<&'a String>,
}

impl Object {
    /// The name of the object; empty for the cluster. Nodes have their host name, and tasks the name of their service.
    pub fn name(&self) -> &str {
        if let Self::Node(node) = self {
            &node.description.hostname
        } else if let Self::Task(task) = self {
            &task.service_name
        } else if let Self::Volume(volume) = self {
            &volume.name
        } else if let Self::Stack(stack) = self {
            &stack.name
        } else if let Self::Certificate(certificate) = self {
            &certificate.name
        } else if let Self::Issuers(issuers) = self {
            &issuers.acme.directory
        } else if let Self::Access(access) = self {
            access.entry.name()
        } else {
            self.heading().map_or("", |heading| heading.name)
        }
    }

    /// Whether the object is an earlier version of a secret or a config; see
    /// [`StoredFile::is_earlier`](super::StoredFile::is_earlier).
    pub fn is_earlier(&self) -> bool {
        matches!(self, Self::Secret(o) if o.is_earlier) || matches!(self, Self::Config(o) if o.is_earlier)
    }

    /// The stack that the object belongs to. An object gets its owner when it is created, and keeps it. For an object
    /// without a recorded owner, the [`STACK_LABEL`] decides.
    pub fn stack(&self) -> Option<&str> {
        let Heading { owner, labels, .. } = self.heading()?;
        owner.or(labels.get(STACK_LABEL)).map(String::as_str)
    }

    /// Whether the object is a job that runs one command beside a service.
    pub fn is_one_off(&self) -> bool {
        matches!(self, Self::Service(service) if service.spec.one_off_of().is_some())
    }
}
