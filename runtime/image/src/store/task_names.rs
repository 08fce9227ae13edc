//! The names that images get because a task runs them.
//!
//! The users of this host find an image by such a name. But nobody has asked for it, so it yields to every other name, saves no image from
//! a prune, and is not reported to the leader, where it would give the services of other stacks a new image.

use std::collections::BTreeMap;

use super::{ImageStore, StoreError};
use crate::reference::Reference;

/// The end of such a name in `references.json`. Because of the `@`, no release takes it for a tag.
pub(super) const MARK: &str = "@task";

pub(super) fn key(name: &str) -> String {
    format!("{name}{MARK}")
}

/// The stored names as users see them.
pub(super) fn shown(stored: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let entries = stored.iter().map(|(key, id)| {
        let name = key.strip_suffix(MARK).unwrap_or(key);
        (name.to_owned(), stored.get(name).unwrap_or(id).clone())
    });
    entries.collect()
}

impl ImageStore {
    /// All names with their image IDs, as users see them.
    pub(crate) fn shown_names(&self) -> BTreeMap<String, String> {
        shown(&self.references())
    }

    /// Whether only a task has given this name to an image.
    pub fn is_task_name(&self, text: &str) -> bool {
        text.parse::<Reference>().is_ok_and(|reference| {
            let (name, known) = (reference.to_string(), self.references());
            !known.contains_key(&name) && known.contains_key(&key(&name))
        })
    }

    /// Gives the image `id` its name, if a task runs it as `NAME:TAG@DIGEST` with the digest of a registry. The name never moves to an
    /// older image.
    ///
    /// # Errors
    /// [`StoreError::Io`] if the names cannot be written to disk.
    pub fn name_for_task(&self, text: &str, id: &str) -> Result<(), StoreError> {
        let Ok(reference) = text.parse::<Reference>() else {
            return Ok(());
        };
        let name = match (reference.tag(), reference.digest()) {
            (Some(tag), Some(digest)) if digest != id => format!("{}:{tag}", reference.name()),
            _ => return Ok(()),
        };
        let mut known = self.references();
        let stays = |had: &String| had == id || self.created(had) >= self.created(id);
        if known.contains_key(&name) || known.get(&key(&name)).is_some_and(stays) || !self.has_image(id)? {
            return Ok(());
        }
        let mut next = known.clone();
        next.insert(key(&name), id.to_owned());
        self.save_names(&next)?;
        *known = next;
        drop(known);
        self.changes().notify();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_task_moves_only_forward_and_stays_on_its_host() {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore::open(dir.path()).unwrap();
        let [old, new] = [2020, 2021].map(|year| {
            let config = serde_json::json!({
                "architecture": "amd64", "os": "linux", "created": format!("{year}-01-01T00:00:00Z"),
                "rootfs": {"type": "layers", "diff_ids": []},
            });
            store.add_image(config.to_string().as_bytes(), &[]).unwrap()
        });
        let pinned = format!("db:1@sha256:{}", "a".repeat(64));
        for (runs, wanted) in [(&old, &old), (&new, &new), (&old, &new)] {
            store.name_for_task(&pinned, runs).unwrap();
            assert_eq!(store.find("db:1").unwrap(), *wanted);
        }
        assert_eq!(store.inspect(&new).unwrap()["RepoTags"][0], "db:1");
        assert!(
            store
                .inventory()
                .unwrap()
                .iter()
                .all(|held| held.references.is_empty())
        );
        store.tag(&old, "db:1").unwrap();
        store.name_for_task(&pinned, &new).unwrap();
        assert_eq!(store.find("db:1").unwrap(), old);
        store.remove("db:1", false, &|_| false).unwrap();
        assert!(store.find("db:1").is_err());
    }
}
