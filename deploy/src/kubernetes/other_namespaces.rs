//! Finds the DNS names `SERVICE.NAMESPACE.svc` that the stack itself does not resolve, and judges them by the stacks that it reaches.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::spec::{STACK_LABEL, ServiceSpec};

use super::{KubeObject, ManifestFile, texts};
use crate::node::YamlNode;
use crate::problem::{PROBLEMS_MAX, Problem, Report};

/// A name that no Service of the manifests has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutsideName {
    /// Absent if a variable makes it.
    service: Option<String>,
    namespace: String,
    /// The name in messages. They quote no part of a secret.
    shown: String,
    /// The warning if no reached stack has the namespace.
    pub(super) warning: Problem,
}

/// Searches the stack file and the values of its secrets. Each name counts at its first place.
pub(super) fn find(
    tree: &YamlNode,
    files: &[ManifestFile],
    objects: &[KubeObject<'_>],
    own: &str,
    report: &Report,
) -> Vec<OutsideName> {
    let services = objects.iter().filter(|object| object.kind == "Service");
    let services = Vec::from_iter(services.map(|object| object.name));
    let mut all = Vec::<OutsideName>::new();
    texts::each(tree, files, &mut |at, text, is_secret| {
        for (service, namespace) in names(text) {
            let is_own = service.is_none_or(|service| services.contains(&service));
            let is_same =
                |known: &OutsideName| (known.service.as_deref(), &*known.namespace) == (service, namespace);
            // `api_users` speaks of the API.
            let is_api = (service, namespace) == (Some("kubernetes"), "default");
            if (is_own && namespace == own) || is_api || all.len() >= PROBLEMS_MAX || all.iter().any(is_same)
            {
                continue;
            }
            let (shown, stack) = match service {
                _ if is_secret => ("a name with .svc in this secret value".to_owned(), "STACK"),
                Some(service) => (format!("the name {service:.63}.{namespace:.63}.svc"), namespace),
                None => (format!("a name with .{namespace:.63}.svc"), namespace),
            };
            let why = if namespace == own {
                "the manifests have no such Service: correct the name, or add the Service".to_owned()
            } else if namespace == "default" || (is_own && service.is_some()) {
                // Helm writes `default` unless it is told better.
                format!(
                    "the namespace is {own}: write .{own}.svc, or render the chart with -n {own}. For a Service of another stack, add --reach STACK"
                )
            } else {
                format!(
                    "it is in another namespace: deploy the stack with that namespace, and add --reach {stack:.63}"
                )
            };
            all.push(OutsideName {
                service: service.map(str::to_owned),
                namespace: namespace.to_owned(),
                warning: report.entry(at, "", format!("{shown} is not found, because {why}")),
                shown,
            });
        }
    });
    all
}

/// The Service and the namespace of each name `SERVICE.NAMESPACE.svc` in a text.
fn names(text: &str) -> impl Iterator<Item = (Option<&str>, &str)> {
    // A part of a variable or pattern stays in its label, which is then no plain one.
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-._$%*})".contains(c));
    words.filter_map(|word| {
        let is_plain = |label: &&str| {
            label.starts_with(|c: char| c.is_ascii_alphanumeric())
                && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        };
        let mut labels = word
            .trim_end_matches([')', '}'])
            .rsplit('.')
            .skip_while(|label| *label != "svc");
        let namespace = labels.nth(1).filter(is_plain)?;
        Some((Some(labels.next()?).filter(is_plain), namespace))
    })
}

/// The warnings about the names that `stack` cannot use. `reached` has the services of all stacks that it reaches.
pub fn unresolved(names: &[OutsideName], stack: &str, reached: &[Arc<ServiceSpec>]) -> Vec<Problem> {
    let judge = |name: &OutsideName| {
        let there = Vec::from_iter(
            reached
                .iter()
                .filter(|spec| spec.discovery.namespace == name.namespace),
        );
        let Some(first) = there.first() else {
            return Some(name.warning.clone());
        };
        let (service, shown) = (name.service.as_ref()?, &name.shown);
        let mut servers = there
            .iter()
            .filter(|spec| spec.discovery.names.iter().any(|own| own.name == *service));
        let owner = |spec: &ServiceSpec| spec.labels.get(STACK_LABEL).cloned().unwrap_or_default();
        let message = if servers.clone().next().is_none() {
            let known = there.iter().flat_map(|spec| &spec.discovery.names);
            let known = Vec::from_iter(BTreeSet::from_iter(known.map(|own| own.name.as_str())));
            let known = if known.is_empty() {
                "none".to_owned()
            } else {
                known.join(", ")
            };
            format!(
                "{shown} is not found, because stack {} has no such Service: correct the name. It has {known:.500}",
                owner(first)
            )
        } else {
            let closed = servers.find(|spec| spec.allow_from.is_some() && !spec.discovery.allows(stack))?;
            format!(
                "{shown} refuses connections, because of a NetworkPolicy of stack {}: give it a source whose namespaceSelector has kubernetes.io/metadata.name: {stack}",
                owner(closed)
            )
        };
        Some(Problem {
            message,
            ..name.warning.clone()
        })
    };
    names.iter().filter_map(judge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_texts() {
        for (text, want) in [
            ("http://db-0.peers.prod.svc.cluster.local:2380", "peers.prod"),
            ("peers.shop.svc,$(POD).peers.prod.svc", "peers.shop peers.prod"),
            ("${NAME}.default.svc", "?.default"),
            (
                "$(NAME)-headless.data.svc %s.data.svc *.data.svc",
                "?.data ?.data ?.data",
            ),
            ("${HOST:-db.data.svc} (db.data.svc)", "?.data db.data"),
            ("peers.$(NAMESPACE).svc", ""),
            ("peers.prod.svcs", ""),
            ("prod.svc.cluster.local", ""),
        ] {
            let found =
                names(text).map(|(service, namespace)| format!("{}.{namespace}", service.unwrap_or("?")));
            assert_eq!(Vec::from_iter(found).join(" "), want, "{text}");
        }
    }
}
