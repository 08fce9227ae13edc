//! Writes the tree of a stack file. Numbers and booleans are written as texts, and the long form gives them their types.

use crate::node::{Position, YamlEntry, YamlNode, YamlValue};

impl YamlNode {
    /// An empty mapping.
    pub(crate) fn mapping(at: Position) -> Self {
        Self::new(at, YamlValue::Map(Vec::new()))
    }

    /// A mapping with these paths and texts.
    pub(super) fn of(at: Position, texts: &[(&str, &str)]) -> Self {
        let mut node = Self::mapping(at);
        texts.iter().for_each(|(path, text)| node.put(path, at, text));
        node
    }

    /// The value of one key, which may contain dots. A new key gets an empty mapping.
    pub(super) fn child(&mut self, key: &str, at: Position) -> &mut Self {
        if !matches!(self.value, YamlValue::Map(_)) {
            self.value = YamlValue::Map(Vec::new());
        }
        let YamlValue::Map(entries) = &mut self.value else {
            unreachable!("the node was made a mapping");
        };
        let index = entries
            .iter()
            .rposition(|entry| entry.key == key)
            .unwrap_or(entries.len());
        if index == entries.len() {
            let (key, node) = (key.to_owned(), Self::mapping(at));
            entries.push(YamlEntry { key, at, node });
        }
        &mut entries[index].node
    }

    /// As [`Self::child`], for a path such as `deploy.placement`.
    pub(super) fn below(&mut self, path: &str, at: Position) -> &mut Self {
        path.split('.').fold(self, |node, key| node.child(key, at))
    }

    /// Sets the text at a path.
    pub(super) fn put(&mut self, path: &str, at: Position, text: &str) {
        *self.below(path, at) = Self::text(at, text);
    }

    /// Sets one key, which may contain dots, of the mapping at a path.
    pub(super) fn put_pair(&mut self, path: &str, at: Position, key: &str, text: &str) {
        *self.below(path, at).child(key, at) = Self::text(at, text);
    }

    /// Adds an item to the list at a path.
    pub(super) fn push(&mut self, path: &str, item: Self) {
        let list = self.below(path, item.at);
        if let YamlValue::List(items) = &mut list.value {
            items.push(item);
        } else {
            list.value = YamlValue::List(vec![item]);
        }
    }

    /// Adds a text to the list at a path.
    pub(super) fn push_text(&mut self, path: &str, at: Position, text: &str) {
        self.push(path, Self::text(at, text));
    }
}
