//! Warns of DNS names that were written for another namespace than that of the stack.

use super::{KubeObject, ManifestFile};
use crate::node::{Position, YamlNode};
use crate::problem::Report;

/// Searches the stack file and the values of its secrets.
pub(super) fn warn(
    tree: &YamlNode,
    files: &[ManifestFile],
    objects: &[KubeObject<'_>],
    namespace: &str,
    report: &mut Report,
) {
    let services = objects.iter().filter(|object| object.kind == "Service");
    let services = Vec::from_iter(services.map(|object| object.name));
    let mut check = |at: Position, text: &str| {
        if let Some(other) = other_namespace(text, &services, namespace) {
            let message = format!(
                "a name with .{other}.svc is not found, because the namespace is {namespace}: write .{namespace}.svc, or render the chart with -n {namespace}"
            );
            report.warn(at, "", message);
        }
    };
    each_text(tree, &mut check);
    for file in files {
        if let Some(declared) = tree.get(file.section).and_then(|all| all.get(&file.key)) {
            check(declared.at, &String::from_utf8_lossy(&file.data));
        }
    }
}

fn each_text(node: &YamlNode, visit: &mut dyn FnMut(Position, &str)) {
    if let Some(text) = node.scalar() {
        visit(node.at, text);
    }
    for inner in node.entries().iter().map(|entry| &entry.node).chain(node.items()) {
        each_text(inner, visit);
    }
}

/// The first wrong `X` in a name `SERVICE.X.svc`. Helm writes `default` unless it is told better, so that counts for any Service.
fn other_namespace<'t>(text: &'t str, services: &[&str], namespace: &str) -> Option<&'t str> {
    let mut names = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-.".contains(c));
    names.find_map(|name| {
        let mut labels = name.rsplit('.').skip_while(|label| *label != "svc");
        let (other, service) = (labels.nth(1)?, labels.next()?);
        (other != namespace && (other == "default" || services.contains(&service))).then_some(other)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_own_service_in_another_namespace_is_found() {
        for (text, want) in [
            ("http://db-0.peers.prod.svc.cluster.local:2380", Some("prod")),
            ("peers.shop.svc,$(POD).peers.prod.svc", Some("prod")),
            ("${NAME}.default.svc", Some("default")),
            ("peers.$(NAMESPACE).svc", None),
            ("peers.prod.svcs", None),
            ("metrics.monitoring.svc", None),
        ] {
            assert_eq!(other_namespace(text, &["peers"], "shop"), want, "{text}");
        }
    }
}
