//! Notes for which stacks an image was built on this host. A label would give equal builds different IDs.

use super::ImageStore;
use super::index::{BuildersNote, NoteKind};

/// Maximum number of stacks in one note. Each has built the same files, and the earliest one is forgotten first.
const BUILDERS_MAX: usize = 32;

impl ImageStore {
    /// The stacks for which the image `id` was built here. An empty name stands for a build outside any stack.
    pub(super) fn builders(&self, id: &str) -> Vec<String> {
        let note: Option<BuildersNote> = self.index().get(NoteKind::Builders, id.as_bytes());
        note.unwrap_or_default().stacks
    }

    /// Notes that the image `id` was built for `stack`, which is empty for a build outside any stack.
    pub fn note_builder(&self, id: &str, stack: &str) {
        // Two builds of one image may end at the same time.
        let lock = self.references();
        let mut stacks = self.builders(id);
        if stacks.iter().any(|known| known == stack) {
            return;
        }
        stacks.push(stack.to_owned());
        stacks.drain(..stacks.len().saturating_sub(BUILDERS_MAX));
        (self.index()).put(NoteKind::Builders, id.as_bytes(), &BuildersNote { stacks });
        drop(lock);
        self.changes().notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_builders_of_an_image_are_reported_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore::open(dir.path()).unwrap();
        let config =
            br#"{"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": []}}"#;
        let id = store.add_image(config, &[]).unwrap();
        let stacks = Vec::from_iter((0..=BUILDERS_MAX).map(|number| format!("pre-{number}")));
        for stack in stacks.iter().chain(stacks.last()) {
            store.note_builder(&id, stack);
        }
        assert_eq!(store.inventory().unwrap()[0].builders, stacks[1..]);
        store.remove(&id, false, &|_| false).unwrap();
        assert!(store.builders(&id).is_empty());
    }
}
