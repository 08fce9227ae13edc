//! Finds the object that a user names by its id, its name, or the unique beginning of its id.

use model::TaskId;
use model::object::{Key, Kind, Object};

use super::{State, name_key};

fn list_command(kind: Kind) -> String {
    match kind == Kind::Task {
        true => "service ps SERVICE".to_owned(),
        false => format!("{} ls", kind.as_str()),
    }
}

/// The reason why the text that a user typed does not identify one object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FindError {
    /// No object of this kind has this id or name.
    #[error("{} {reference} not found: `rswarm {}` shows those that exist", kind.as_str(), list_command(*kind))]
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
        self.find_among(kind, reference, &|_| true)
    }

    /// The same as [`Self::find`], as if only the objects existed for which `counts` is true.
    pub(crate) fn find_among(
        &self,
        kind: Kind,
        reference: &str,
        counts: &dyn Fn(&Object) -> bool,
    ) -> Result<Key, FindError> {
        let exists = |key: &Key| self.object(*key).is_some_and(|object| counts(&object));
        let missing = || FindError::Missing {
            kind,
            reference: reference.chars().take(80).collect(),
        };
        if let Some(key) = self.by_full_id(kind, reference).filter(exists) {
            return Ok(key);
        }
        if let Some(key) = self.named(kind, reference).filter(exists) {
            return Ok(key);
        }
        if reference.is_empty() {
            return Err(missing());
        }
        let keys = |is_meant: &dyn Fn(&Object) -> bool| -> Vec<Key> {
            let meant = self.objects_of(kind).filter(is_meant);
            meant.filter(counts).map(|o| o.key()).collect()
        };
        let mut matches = if kind == Kind::Volume {
            Vec::from_iter(self.volume(reference).map(|v| Key::Volume(v.id)).filter(exists))
        } else if kind == Kind::Task {
            keys(&|o| matches!(o, Object::Task(task) if task.container_name() == reference))
        } else {
            keys(&|o| o.name() == reference && !o.is_earlier())
        };
        // Users know volumes only by their names.
        if matches.is_empty() && kind != Kind::Volume {
            matches = keys(&|o| o.key().id_text().starts_with(reference));
        }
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
        self.names.get(&name_key(kind, name)).map(|id| kind.key(*id))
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
        Some(kind.key(id.0)).filter(|key| self.object(*key).is_some())
    }
}
