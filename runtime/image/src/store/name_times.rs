//! Notes when a build or `tag` has given a name to an image, so that a deploy can warn if it takes another one.
//!
//! Loads and pulls note no time, because `run` makes them unasked.

use std::collections::BTreeMap;

use super::ImageStore;
use super::index::{NameNote, NoteKind, now_ms};
use crate::reference::Reference;

impl ImageStore {
    /// Notes that a build or `tag` has just set these names, also if they meant the same images before. Texts that are no tag of this host are ignored.
    pub fn note_naming(&self, names: &[String]) {
        let known = self.references();
        for (name, note) in self.index().all::<NameNote>(NoteKind::Name) {
            if known.get(&*String::from_utf8_lossy(&name)) != Some(&note.id) {
                self.index().remove(NoteKind::Name, &name);
            }
        }
        let references = names.iter().filter_map(|name| name.parse::<Reference>().ok());
        for name in references.filter(|name| name.digest().is_none()) {
            if let Some((name, id)) = known.get_key_value(&name.to_string()) {
                let (id, at_ms) = (id.clone(), now_ms());
                (self.index()).put(NoteKind::Name, name.as_bytes(), &NameNote { id, at_ms });
            }
        }
        drop(known);
        self.changes().notify();
    }

    /// When a build or `tag` has given each of these names to the image `id`, in milliseconds since 1970. Names without such a note are missing.
    pub(super) fn name_times(&self, id: &str, names: &[String]) -> BTreeMap<String, u64> {
        let with_time = |name: &String| {
            let note: NameNote = self.index().get(NoteKind::Name, name.as_bytes())?;
            (note.id == id).then(|| (name.clone(), note.at_ms))
        };
        names.iter().filter_map(with_time).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_a_time_only_while_it_means_the_image_that_got_it() {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore::open(dir.path()).unwrap();
        let [one, other] = ["amd64", "arm64"].map(|architecture| {
            let config = serde_json::json!({
                "architecture": architecture, "os": "linux", "rootfs": {"type": "layers", "diff_ids": []},
            });
            store.add_image(config.to_string().as_bytes(), &[]).unwrap()
        });
        let with_times = || {
            let mut held = store.inventory().unwrap();
            held.retain(|image| !image.named_ms.is_empty());
            Vec::from_iter(held.into_iter().map(|image| image.id))
        };
        store.tag(&one, "app").unwrap();
        store.tag(&other, "db").unwrap();
        store.note_naming(&["app".into(), "missing".into(), format!("db@{other}")]);
        assert_eq!(with_times(), [one]);
        store.tag(&other, "app").unwrap();
        assert!(with_times().is_empty());
        store.note_naming(&[]);
        assert!(store.index().all::<NameNote>(NoteKind::Name).is_empty());
    }
}
