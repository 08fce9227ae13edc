//! Turns NetworkPolicies into `allow_from`. Policies add up, so each workload is judged by all that select it.

use std::collections::BTreeSet;

use super::field::Field;
use super::{KubeObject, StackDraft, selector};
use crate::node::{YamlNode, YamlValue};

const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";

struct KubePolicy<'a> {
    object: KubeObject<'a>,
    workloads: Vec<usize>,
    /// `None` if the policy says nothing about incoming connections.
    ingress: Option<Vec<Admission<'a>>>,
    /// Whether it allows all outgoing connections; `None` if it says nothing about them.
    opens_egress: Option<bool>,
}

/// An entry of `ingress`.
struct Admission<'a> {
    field: Field<'a>,
    /// The indexes of workloads; `None`: every client.
    sources: Option<Vec<usize>>,
    /// The other stacks that it admits.
    stacks: Vec<&'a str>,
    /// Protocol, first and last port, as they are written; empty: all.
    ports: Vec<[&'a str; 3]>,
}

/// Runs after the routes and published ports are written.
pub(super) fn add(draft: &mut StackDraft<'_>) {
    let all = Vec::from_iter(draft.all("NetworkPolicy").map(|object| read(object, draft)));
    for i in 0..draft.workloads.len() {
        let own = Vec::from_iter(all.iter().filter(|policy| policy.workloads.contains(&i)));
        if let Some(policy) = own.iter().find(|policy| policy.opens_egress == Some(false))
            && !own.iter().any(|policy| policy.opens_egress == Some(true))
        {
            policy.object.spec().get("egress").problem(
                "outgoing connections cannot be limited: if the application is safe without that, remove egress and the policy type Egress",
            );
        }
        if let Some(first) = own.iter().find(|policy| policy.ingress.is_some()) {
            let rules = Vec::from_iter(own.iter().flat_map(|policy| policy.ingress.iter().flatten()));
            close(i, first.object.root, &rules, draft);
        }
    }
}

fn close(i: usize, policy: Field<'_>, rules: &[&Admission<'_>], draft: &mut StackDraft<'_>) {
    let (workload, key) = (&draft.workloads[i], &draft.workloads[i].key);
    let open = Vec::from_iter(rules.iter().filter(|rule| rule.sources.is_none()));
    if open.iter().any(|rule| rule.ports.is_empty()) {
        return;
    }
    if workload.is_in_host_network() {
        return policy.warn(&format!(
            "does not protect {key}, which has hostNetwork: use the firewall of the hosts"
        ));
    }
    if let Some(first) = open.first() {
        for rule in rules {
            let is_open = !rule.ports.is_empty()
                && rule
                    .ports
                    .iter()
                    .all(|port| open.iter().any(|open| open.ports.contains(port)));
            let has_others = rule.stacks.iter().any(|stack| *stack != model::spec::ANY_STACK)
                || rule.sources.iter().flatten().any(|source| *source != i);
            if !is_open && has_others {
                rule.field.problem(&format!(
                    "would not protect {key}, because another rule admits every client, and a client reaches all ports: give each rule a from"
                ));
            }
        }
        return first.field.warn(&format!(
            "the other ports of {key} stay open too, because a client reaches all ports or none"
        ));
    }
    let mut allowed = Vec::new();
    for (source, client) in draft
        .workloads
        .iter()
        .enumerate()
        .filter(|(source, _)| *source != i)
    {
        let own = Vec::from_iter(
            rules
                .iter()
                .filter(|rule| rule.sources.as_ref().is_some_and(|all| all.contains(&source))),
        );
        let Some(first) = own.first() else { continue };
        if own.iter().all(|rule| !rule.ports.is_empty()) {
            first
                .field
                .get("ports")
                .warn(&format!("ignored: the admitted clients reach all ports of {key}"));
        }
        allowed.push(YamlNode::text(first.field.at(), &client.key));
    }
    let mut stacks = BTreeSet::<&str>::new();
    for rule in rules.iter().filter(|rule| !rule.stacks.is_empty()) {
        if !rule.ports.is_empty() {
            rule.field
                .get("ports")
                .warn(&format!("ignored: the admitted clients reach all ports of {key}"));
        }
        stacks.extend(&rule.stacks);
    }
    if ["routes", "ports"]
        .iter()
        .any(|key| workload.service.get(key).is_some())
    {
        policy.warn(&format!("the routes and published ports of {key} stay open"));
    }
    draft.workloads[i].service.child("allow_from", policy.at()).value = YamlValue::List(allowed);
    for stack in stacks {
        draft.workloads[i]
            .service
            .push_text("allow_stacks", policy.at(), stack);
    }
}

fn read<'a>(object: KubeObject<'a>, draft: &StackDraft<'a>) -> KubePolicy<'a> {
    let spec = object.spec();
    let (ingress, egress) = (spec.get("ingress"), spec.get("egress"));
    let types = Vec::from_iter(
        spec.get("policyTypes")
            .items()
            .iter()
            .map(|kind| kind.word(&["Ingress", "Egress"])),
    );
    let has_ingress = types.is_empty() || types.contains(&"Ingress");
    let has_egress = types.contains(&"Egress") || (types.is_empty() && !egress.is_empty());
    for (rules, counts) in [(ingress, has_ingress), (egress, has_egress)] {
        if !counts && !rules.is_empty() {
            rules.accept();
            rules.warn("ignored, as in Kubernetes: policyTypes does not list it");
        }
    }
    let mut is_open = false;
    for rule in egress.items() {
        let (peers, ports) = (rule.get("to"), ports(rule));
        is_open |= is_everybody(peers) && ports.is_empty();
        for peer in peers.items() {
            peer.get("podSelector").accept();
            peer.get("namespaceSelector").accept();
        }
    }
    let workloads = pods(spec.get("podSelector"), draft);
    if workloads.is_empty() {
        spec.get("podSelector")
            .warn("selects no pod of the manifests, so the policy protects nothing");
    }
    let admission = |field: Field<'a>| Admission {
        field,
        sources: sources(field.get("from"), draft),
        stacks: field
            .get("from")
            .items()
            .into_iter()
            .filter_map(|peer| other_stack(peer, draft))
            .collect(),
        ports: ports(field),
    };
    KubePolicy {
        object,
        workloads,
        ingress: has_ingress.then(|| ingress.items().into_iter().map(admission).collect()),
        opens_egress: has_egress.then_some(is_open),
    }
}

fn ports(rule: Field<'_>) -> Vec<[&str; 3]> {
    let all = rule.get("ports").items().into_iter();
    all.map(|port| {
        [
            port.get("protocol").word(&["TCP", "UDP", "SCTP"]),
            port.get("port").or_empty(),
            port.get("endPort").or_empty(),
        ]
    })
    .collect()
}

/// In a policy, an absent selector selects all pods.
fn pods(field: Field<'_>, draft: &StackDraft<'_>) -> Vec<usize> {
    if !field.is_set() {
        return (0..draft.workloads.len()).collect();
    }
    for key in selector::keys(field) {
        selector::check_label(field, key);
    }
    selector::selected(field, &draft.workloads)
}

fn is_everybody(peers: Field<'_>) -> bool {
    let mut found = peers.is_empty();
    for peer in peers.items() {
        let block = peer.get("ipBlock");
        let (subnet, except) = (block.get("cidr").or_empty(), block.get("except").texts());
        found |= subnet == "0.0.0.0/0" && except.is_empty();
    }
    found
}

/// The other stack that a source admits as a whole, by the name of its namespace.
fn other_stack<'a>(peer: Field<'a>, draft: &StackDraft<'_>) -> Option<&'a str> {
    let namespaces = peer.get("namespaceSelector");
    let is_whole =
        selector::keys(peer.get("podSelector")).is_empty() && namespaces.get("matchExpressions").is_empty();
    match namespaces.get("matchLabels").pairs()[..] {
        // A cluster that stores no release cannot admit other stacks, and has none that reach this one.
        [] if is_whole && namespaces.is_set() && draft.options.is_remembered => Some(model::spec::ANY_STACK),
        [(NAMESPACE_LABEL, name)] if is_whole && name != draft.namespace => Some(name),
        _ => None,
    }
}

fn sources(peers: Field<'_>, draft: &StackDraft<'_>) -> Option<Vec<usize>> {
    let (mut all, is_open) = (Vec::new(), is_everybody(peers));
    for peer in peers.items() {
        let [block, namespaces, own] =
            ["ipBlock", "namespaceSelector", "podSelector"].map(|key| peer.get(key));
        let is_here = selector::matches(namespaces, &[(NAMESPACE_LABEL, draft.namespace)])
            && selector::keys(namespaces)
                .iter()
                .all(|key| *key == NAMESPACE_LABEL);
        let selected = pods(own, draft);
        if is_open {
            continue;
        }
        if block.is_set() {
            block.problem("is not supported: select pods, or give an Ingress a source range");
        } else if namespaces.is_set() && !is_here {
            if other_stack(peer, draft).is_none() {
                namespaces.problem(&format!(
                    "another stack is admitted only as a whole: write matchLabels: {{{NAMESPACE_LABEL}: STACK}} without a podSelector, or remove this source. Routes reach the pods without it"
                ));
            }
        } else if namespaces.is_set() || own.is_set() {
            let is_only_here = namespaces.get("matchLabels").pairs() == [(NAMESPACE_LABEL, draft.namespace)];
            if namespaces.is_set()
                && !is_only_here
                && draft.options.is_remembered
                && other_stack(peer, draft).is_none()
            {
                namespaces.warn(&format!(
                    "admits only pods of this stack. For another one, add a source with matchLabels: {{{NAMESPACE_LABEL}: STACK}} and no podSelector"
                ));
            }
            all.extend(selected);
        } else {
            peer.problem("names no source: add a podSelector");
        }
    }
    (!is_open).then_some(all)
}
