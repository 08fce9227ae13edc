//! Reads the annotation that gives the keys of a route to all paths of an Ingress.

use super::field::Field;
use super::{StackDraft, data};
use crate::node::{Position, YamlNode, YamlValue};
use crate::problem::Report;
use crate::yaml;

/// Older releases refuse a key with the word `ingress`, so they never serve a site without its login.
pub(super) const KEY: &str = "rswarm.ingress.kubernetes.io/route";
/// Bounds the annotation, which each path of the Ingress copies.
const BYTES_MAX: usize = 8 << 10;

/// Removes the annotation from the `unread` ones, and adds its keys to `route`. The checks of a stack file judge their values.
pub(super) fn take(unread: &mut Vec<(&str, Field<'_>)>, draft: &mut StackDraft<'_>, route: &mut YamlNode) {
    let Some(index) = unread.iter().position(|(key, _)| *key == KEY) else {
        return;
    };
    let field = unread.remove(index).1;
    let Some(mut keys) = mapping(field.or_empty()) else {
        return field.problem(&format!(
            "must be a text of at most {BYTES_MAX} bytes with the keys of a route, such as \"auth: {{use: staff}}\""
        ));
    };
    move_to(&mut keys, field.at());
    for path in [["auth", "basic"], ["tls", "secret"], ["task_tls", "ca"]] {
        keys.edit(&path, &mut |node| {
            if let Some(key) = node.scalar().and_then(|name| secret(name, field, draft)) {
                *node = YamlNode::text(field.at(), key);
            }
        });
    }
    for entry in keys.entries() {
        let (key, node) = (entry.key.as_str(), &entry.node);
        if ["host", "path", "exact", "port"].contains(&key) {
            field.problem(&format!("cannot set {key}: write it in the rules of the Ingress"));
        } else if node
            .items()
            .iter()
            .chain([node])
            .any(|page| page.get("file").is_some())
        {
            // A foreign chart could publish any file of this machine.
            field.problem(&format!("cannot read a file for {key}: write the page as html"));
        } else if route.get(key).is_some() {
            field.problem(&format!("sets {key}, as an annotation of nginx does: remove one"));
        } else {
            route.child(key, field.at()).clone_from(node);
        }
    }
}

fn mapping(text: &str) -> Option<YamlNode> {
    let mut report = Report::default();
    let file = report.file(KEY);
    let mut documents = yaml::parse(file, text, &mut report)?;
    let tree = documents.pop()?.tree;
    // Aliases can make the tree larger than its text.
    let (nodes, bytes) = tree.size();
    let is_whole = documents.is_empty() && report.problems.is_empty();
    (is_whole && nodes.max(bytes) <= BYTES_MAX && !tree.entries().is_empty()).then_some(tree)
}

/// Makes all messages about a tree point to `at`.
fn move_to(node: &mut YamlNode, at: Position) {
    node.at = at;
    if let YamlValue::Map(entries) = &mut node.value {
        for entry in entries {
            entry.at = at;
        }
    }
    node.edit(&["*"], &mut |inner| move_to(inner, at));
}

/// The key in the stack file for `SECRET/KEY` of the manifests, or for the name of a secret of the cluster.
fn secret(text: &str, field: Field<'_>, draft: &mut StackDraft<'_>) -> Option<String> {
    let Some((name, key)) = text.split_once('/') else {
        return Some(draft.external("secrets", text, field.at()));
    };
    let found = draft
        .find("Secret", name)
        .and_then(|object| Some((object, data::entry(object, key)?)));
    let Some((object, entry)) = found else {
        field.problem(&format!("the manifests have no Secret/{name} with the key {key}"));
        return None;
    };
    Some(draft.declare(object, entry.key, entry.field.at(), entry.bytes()))
}
