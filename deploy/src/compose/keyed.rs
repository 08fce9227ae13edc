//! A list in the order of the file whose items can also be found by their keys.

use std::collections::BTreeMap;
use std::ops::Deref;

use super::lookup::entries;
use crate::node::{YamlEntry, YamlNode};
use crate::schema::KeyRef;

/// The entries of a top-level mapping, such as `services`.
#[derive(Debug)]
pub(crate) struct Keyed<T> {
    items: Vec<T>,
    places: BTreeMap<String, usize>,
}

impl<T> Keyed<T> {
    pub(super) fn read(tree: &YamlNode, key: KeyRef, read: impl FnMut(&YamlEntry) -> T) -> Self {
        let keys = entries(tree, key, |entry| entry.key.clone());
        Self {
            items: entries(tree, key, read),
            places: keys.into_iter().zip(0..).collect(),
        }
    }

    /// Lets further keys find each item.
    pub(super) fn add_keys(&mut self, keys: fn(&T) -> Vec<String>) {
        for (place, item) in self.items.iter().enumerate() {
            self.places.extend(keys(item).into_iter().map(|key| (key, place)));
        }
    }

    /// The index of the item with this key.
    pub(crate) fn place(&self, key: &str) -> Option<usize> {
        self.places.get(key).copied()
    }

    /// The item with this key.
    pub(crate) fn by_key(&self, key: &str) -> Option<&T> {
        self.items.get(self.place(key)?)
    }

    /// The item with this key, for a change.
    pub(crate) fn by_key_mut(&mut self, key: &str) -> Option<&mut T> {
        let place = self.place(key)?;
        self.items.get_mut(place)
    }
}

impl<T> Deref for Keyed<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.items
    }
}

impl<'a, T> IntoIterator for &'a Keyed<T> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.items.iter()
    }
}
