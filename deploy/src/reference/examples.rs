//! Checks that `cases/keys/examples.yaml` has a right and a wrong example for every key of the schema.

use std::collections::BTreeSet;

use model::spec::Reading;

use super::{shape_of, value};
use crate::node::{YamlNode, YamlValue};
use crate::normalise::normalise;
use crate::problem::Report;
use crate::schema::{FILE, Shape};
use crate::yaml::parse;

const EXAMPLES: &str = include_str!("../../cases/keys/examples.yaml");

/// The kind and the tree of each example.
pub(super) fn examples() -> impl Iterator<Item = (&'static str, YamlNode)> {
    EXAMPLES.split("--- # ").skip(1).map(|example| {
        let (title, text) = example.split_once('\n').expect("a title");
        let (kind, _) = title.split_once(':').expect("a kind");
        let mut report = Report::new(Vec::new(), Reading::Compose);
        (kind, parse(0, text, &mut report).expect(title).remove(0).tree)
    })
}

/// Whether the user chooses the keys of the mapping.
pub(super) fn has_names(shape: &Shape) -> bool {
    matches!(
        shape,
        Shape::Named(_) | Shape::Networks | Shape::Ulimits | Shape::DependsOn
    )
}

/// Adds all keys below a shape, each as a path without names and indexes, and whether the key is refused.
fn schema_keys(shape: &Shape, path: &str, all: &mut Vec<(String, bool)>) {
    for key in value(shape).1 {
        let path = format!("{path}.{}", key.name);
        all.push((path.clone(), shape_of(key).is_none()));
        if let Some(shape) = shape_of(key) {
            schema_keys(shape, &path, all);
        }
    }
}

/// Adds the keys that a file has, each as its path in the schema and its path in the file. Outer keys come first.
fn written_keys(node: &YamlNode, shape: &Shape, paths: (&str, &str), all: &mut Vec<(String, String)>) {
    let (in_schema, in_file) = paths;
    for (i, item) in node.items().iter().enumerate() {
        written_keys(item, shape, (in_schema, &format!("{in_file}[{i}]")), all);
    }
    let keys = value(shape).1;
    for entry in node.entries() {
        let in_file = format!("{in_file}.{}", entry.key);
        if has_names(shape) {
            written_keys(&entry.node, &Shape::Object(keys), (in_schema, &in_file), all);
        } else if let Some(key) = keys
            .iter()
            .find(|key| key.name == entry.key && entry.node.value != YamlValue::Null)
        {
            let in_schema = format!("{in_schema}.{}", key.name);
            all.push((in_schema.clone(), in_file.clone()));
            if let Some(shape) = shape_of(key) {
                written_keys(&entry.node, shape, (&in_schema, &in_file), all);
            }
        }
    }
}

#[test]
fn every_key_has_a_right_and_a_wrong_example() {
    let mut shown = BTreeSet::new();
    for (kind, tree) in examples() {
        let mut report = Report::new(Vec::new(), Reading::Compose);
        let mut keys = Vec::new();
        written_keys(&tree, &FILE.shape, ("", ""), &mut keys);
        if kind == "right" {
            shown.extend(keys.into_iter().map(|(key, _)| (kind, key)));
            continue;
        }
        // A problem counts for the innermost key that contains it.
        normalise(&tree, &FILE.shape, "", &mut report);
        for problem in &report.problems {
            let path = format!(".{}.", problem.path);
            let contains = |outer: &str| {
                path.strip_prefix(outer)
                    .is_some_and(|rest| rest.starts_with(['.', '[']))
            };
            shown.extend(
                keys.iter()
                    .rfind(|(_, in_file)| contains(in_file))
                    .map(|(key, _)| (kind, key.clone())),
            );
        }
    }
    let mut all = Vec::new();
    schema_keys(&FILE.shape, "", &mut all);
    let wanted = (all.into_iter()).flat_map(|(key, is_refused)| {
        [
            (if is_refused { "refused" } else { "right" }, key.clone()),
            ("wrong", key),
        ]
    });
    let missing: Vec<_> = wanted.filter(|example| !shown.contains(example)).collect();
    assert!(missing.is_empty(), "examples are missing: {missing:?}");
}
