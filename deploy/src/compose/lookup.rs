//! Reads single values of a mapping in long form, to fill the structs.
//!
//! The schema has checked every value already, so a value that cannot be parsed here is missing.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use model::units::parse_duration;

use crate::node::{Positioned, YamlEntry, YamlNode};
use crate::schema::KeyRef;

fn scalar(node: &YamlNode, key: KeyRef) -> Option<&str> {
    node.get(key)?.scalar()
}

pub(super) fn parsed<T: FromStr>(node: &YamlNode, key: KeyRef) -> Option<T> {
    scalar(node, key)?.parse().ok()
}

/// A parsed value with its position.
pub(super) fn positioned<T: FromStr>(node: &YamlNode, key: KeyRef) -> Option<Positioned<T>> {
    let at = node.get(key)?.at;
    parsed(node, key).map(|value| Positioned { at, value })
}

/// A text; empty if it is absent.
pub(super) fn text(node: &YamlNode, key: KeyRef) -> String {
    scalar(node, key).unwrap_or_default().to_owned()
}

/// A boolean; false if it is absent.
pub(super) fn flag(node: &YamlNode, key: KeyRef) -> bool {
    parsed(node, key).unwrap_or(false)
}

pub(super) fn duration(node: &YamlNode, key: KeyRef) -> Option<Duration> {
    parse_duration(scalar(node, key)?).ok()
}

/// Permission bits.
pub(super) fn octal(node: &YamlNode, key: KeyRef) -> Option<u32> {
    u32::from_str_radix(scalar(node, key)?, 8).ok()
}

/// The meaning of one of the fixed words of a key.
pub(super) fn word<T: Copy>(node: &YamlNode, key: KeyRef, words: &[(&str, T)]) -> Option<T> {
    let text = scalar(node, key)?;
    words
        .iter()
        .find(|(word, _)| *word == text)
        .map(|(_, meaning)| *meaning)
}

pub(super) fn texts(node: &YamlNode, key: KeyRef) -> Vec<String> {
    items(node, key, |item| item.scalar().unwrap_or_default().to_owned())
}

/// Texts with their positions.
pub(super) fn positioned_texts(node: &YamlNode, key: KeyRef) -> Vec<Positioned<String>> {
    items(node, key, |item| Positioned {
        at: item.at,
        value: item.scalar().unwrap_or_default().to_owned(),
    })
}

pub(super) fn pairs(node: &YamlNode, key: KeyRef) -> BTreeMap<String, String> {
    let pair = |entry: &YamlEntry| {
        let value = entry.node.scalar().unwrap_or_default();
        (entry.key.clone(), value.to_owned())
    };
    entries(node, key, pair).into_iter().collect()
}

/// Reads each item of a list.
pub(super) fn items<T>(node: &YamlNode, key: KeyRef, read: impl FnMut(&YamlNode) -> T) -> Vec<T> {
    let items = node.get(key).map_or(&[][..], YamlNode::items);
    items.iter().map(read).collect()
}

/// Reads each entry of a mapping, in the order of the file.
pub(super) fn entries<T>(node: &YamlNode, key: KeyRef, read: impl FnMut(&YamlEntry) -> T) -> Vec<T> {
    let entries = node.get(key).map_or(&[][..], YamlNode::entries);
    entries.iter().map(read).collect()
}
