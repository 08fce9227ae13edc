//! Visits the texts that programs get: variables, arguments, and the values of ConfigMaps and Secrets.

use super::ManifestFile;
use crate::node::{Position, YamlNode};

/// Calls `visit` with each text of the stack file and of its secrets, and with whether the text is secret.
pub(super) fn each(tree: &YamlNode, files: &[ManifestFile], visit: &mut dyn FnMut(Position, &str, bool)) {
    each_of_node(tree, visit);
    for file in files {
        if let Some(declared) = tree.get(file.section).and_then(|all| all.get(&file.key)) {
            visit(
                declared.at,
                &String::from_utf8_lossy(&file.data),
                file.section == "secrets",
            );
        }
    }
}

fn each_of_node(node: &YamlNode, visit: &mut dyn FnMut(Position, &str, bool)) {
    if let Some(text) = node.scalar() {
        visit(node.at, text, false);
    }
    // The rewrite makes up the domain of a pod, also if no Service has its name.
    let written = node.entries().iter().filter(|entry| entry.key != "domainname");
    for inner in written.map(|entry| &entry.node).chain(node.items()) {
        each_of_node(inner, visit);
    }
}
