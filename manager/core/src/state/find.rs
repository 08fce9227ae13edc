//! Finds the object that a user names by its id, its name, or the unique beginning of its id.

use model::object::Key;
use model::{ConfigId, NetworkId, NodeId, SecretId, ServiceId, TaskId, VolumeId};

use super::{State, name_key};

/// Kinds of objects that users can name by an id or a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A node.
    Node,
    /// A service.
    Service,
    /// A task.
    Task,
    /// A network.
    Network,
    /// A secret.
    Secret,
    /// A config.
    Config,
    /// A volume.
    Volume,
}

impl Kind {
    /// Lower-case name of the kind.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Service => "service",
            Self::Task => "task",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Volume => "volume",
        }
    }
}

/// The reason why the text that a user typed does not identify one object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FindError {
    /// No object of this kind has this id or name.
    #[error("{} {reference} not found: `rswarm {} ls` shows those that exist", kind.as_str(), kind.as_str())]
    Missing {
        /// Kind of the object that was searched.
        kind: Kind,
        /// The text that the user typed.
        reference: String,
    },
    /// Several ids begin with the text that the user typed, or several nodes have this host name.
    #[error("{} {reference} is ambiguous: {count} objects match this text: use the full ID", kind.as_str())]
    Ambiguous {
        /// Kind of the object that was searched.
        kind: Kind,
        /// The text that the user typed.
        reference: String,
        /// Number of objects that match.
        count: usize,
    },
}

impl State {
    /// Finds an object of a kind by the text that a user typed: first as a full id, then as a name, then as the
    /// beginning of an id.
    ///
    /// # Errors
    /// [`FindError`] if no object or several objects match.
    pub fn find(&self, kind: Kind, reference: &str) -> Result<Key, FindError> {
        let missing = || FindError::Missing {
            kind,
            reference: reference.chars().take(80).collect(),
        };
        if let Some(key) = self.by_full_id(kind, reference) {
            return Ok(key);
        }
        if let Some(id) = self.names.get(&name_key(kind, reference)) {
            return key_of(kind, *id).ok_or_else(missing);
        }
        if reference.is_empty() {
            return Err(missing());
        }
        let matches: Vec<Key> = match kind {
            Kind::Node => {
                let named: Vec<Key> = (self
                    .nodes
                    .values()
                    .filter(|n| n.description.hostname == reference))
                .map(|n| Key::Node(n.id))
                .collect();
                if named.is_empty() {
                    self.prefixed(kind, reference)
                } else {
                    named
                }
            }
            Kind::Task => {
                let named: Vec<Key> = (self.tasks.values().filter(|t| t.container_name() == reference))
                    .map(|t| Key::Task(t.id))
                    .collect();
                if named.is_empty() {
                    self.prefixed(kind, reference)
                } else {
                    named
                }
            }
            Kind::Service | Kind::Network | Kind::Secret | Kind::Config => self.prefixed(kind, reference),
            Kind::Volume => Vec::from_iter(self.volume(reference).map(|v| Key::Volume(v.id))),
        };
        match matches.as_slice() {
            [] => Err(missing()),
            [one] => Ok(*one),
            many => Err(FindError::Ambiguous {
                kind,
                reference: reference.to_owned(),
                count: many.len(),
            }),
        }
    }

    /// Finds the object with exactly this name. Only services, networks, secrets and configs have names.
    ///
    /// Use this function to check whether a name is free, and for references in files. There, a name such as `c1` or
    /// `feed` must not be taken for the beginning of another object's id.
    pub fn named(&self, kind: Kind, name: &str) -> Option<Key> {
        (self.names.get(&name_key(kind, name))).and_then(|id| key_of(kind, *id))
    }

    /// Finds the object to which a spec refers by its name or its full id, but never by the beginning of an id.
    ///
    /// # Errors
    /// [`FindError::Missing`] if there is no such object.
    pub fn refer(&self, kind: Kind, reference: &str) -> Result<Key, FindError> {
        (self
            .named(kind, reference)
            .or_else(|| self.by_full_id(kind, reference)))
        .ok_or_else(|| FindError::Missing {
            kind,
            reference: reference.chars().take(80).collect(),
        })
    }

    fn by_full_id(&self, kind: Kind, reference: &str) -> Option<Key> {
        let id: TaskId = reference.parse().ok()?;
        key_of(kind, id.0).filter(|key| self.object(*key).is_some())
    }

    fn prefixed(&self, kind: Kind, prefix: &str) -> Vec<Key> {
        fn pick<I: ToString>(ids: impl Iterator<Item = (I, Key)>, prefix: &str) -> Vec<Key> {
            ids.filter(|(id, _)| id.to_string().starts_with(prefix))
                .map(|(_, key)| key)
                .collect()
        }
        match kind {
            Kind::Node => pick(self.nodes.keys().map(|id| (*id, Key::Node(*id))), prefix),
            Kind::Service => pick(self.services.keys().map(|id| (*id, Key::Service(*id))), prefix),
            Kind::Task => pick(self.tasks.keys().map(|id| (*id, Key::Task(*id))), prefix),
            Kind::Network => pick(self.networks.keys().map(|id| (*id, Key::Network(*id))), prefix),
            Kind::Secret => pick(self.secrets.keys().map(|id| (*id, Key::Secret(*id))), prefix),
            Kind::Config => pick(self.configs.keys().map(|id| (*id, Key::Config(*id))), prefix),
            // Users know volumes only by their names.
            Kind::Volume => Vec::new(),
        }
    }
}

fn key_of(kind: Kind, id: u128) -> Option<Key> {
    Some(match kind {
        Kind::Node => Key::Node(NodeId(id)),
        Kind::Service => Key::Service(ServiceId(id)),
        Kind::Task => Key::Task(TaskId(id)),
        Kind::Network => Key::Network(NetworkId(id)),
        Kind::Secret => Key::Secret(SecretId(id)),
        Kind::Config => Key::Config(ConfigId(id)),
        Kind::Volume => Key::Volume(VolumeId(id)),
    })
}
