//! Rewrites node selectors, affinities and the spread of pods.

use super::field::Field;
use super::{StackDraft, selector};
use crate::node::YamlNode;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const HOSTNAME: &str = "kubernetes.io/hostname";
const CONSTRAINTS: &str = "deploy.placement.constraints";

pub(super) fn add(draft: &mut StackDraft<'_>) {
    for index in 0..draft.workloads.len() {
        let (pod, out) = (draft.workloads[index].pod, &mut draft.workloads[index].service);
        for (label, value) in pod.get("nodeSelector").entries() {
            constrain(value, label, "In", &[value.or_empty()], out);
        }
        if let Some(name) = pod.get("nodeName").text() {
            constrain(pod.get("nodeName"), HOSTNAME, "In", &[name], out);
        }
        node_terms(pod.get("affinity").get("nodeAffinity").get(REQUIRED), out);
        for rule in pod.get("topologySpreadConstraints").items() {
            spread(rule, out);
        }
        for term in pod
            .get("affinity")
            .get("podAntiAffinity")
            .get("preferredDuringSchedulingIgnoredDuringExecution")
            .items()
        {
            term.accept();
            let (term, own) = (term.get("podAffinityTerm"), &mut draft.workloads[index]);
            if selector::matches(term.get("labelSelector"), &own.labels) {
                spread(term, &mut own.service);
            } else {
                term.harmless("preferredDuringSchedulingIgnoredDuringExecution");
            }
        }
        for (key, is_apart) in [("podAffinity", false), ("podAntiAffinity", true)] {
            for term in pod.get("affinity").get(key).get(REQUIRED).items() {
                pod_term(term, is_apart, index, draft);
            }
        }
    }
}

/// The scheduler spreads tasks over nodes without a rule.
fn spread(rule: Field<'_>, out: &mut YamlNode) {
    if let Some(label) = rule
        .get("topologyKey")
        .required()
        .text()
        .filter(|label| *label != HOSTNAME)
    {
        out.push(
            "deploy.placement.preferences",
            YamlNode::of(rule.at(), &[("spread", &node_key(label))]),
        );
    }
}

fn pod_term(term: Field<'_>, is_apart: bool, own: usize, draft: &mut StackDraft<'_>) {
    let (at, selected) = (
        term.at(),
        selector::selected(term.get("labelSelector"), &draft.workloads),
    );
    if term.get("topologyKey").text() != Some(HOSTNAME) {
        return term.refuse(&format!(
            "is supported only with the topologyKey {HOSTNAME}: make it a preferred rule"
        ));
    }
    if !is_apart && (selected.len() != 1 || selected == [own]) {
        let usual = "correct its labelSelector";
        let advice = if selected.len() > 1 {
            usual
        } else {
            draft.advice_for_missing(usual)
        };
        return term.refuse(&format!(
            "must select exactly one other workload of these manifests: {advice}"
        ));
    }
    if selected.is_empty() {
        term.warn("ignored: it selects no pod of these manifests");
    }
    let mut tie = |from: usize, operator: &str, to: usize| {
        let rule = format!("service{operator}{}", draft.workloads[to].key);
        let is_global = draft.workloads[from].object.kind == "DaemonSet";
        let out = draft.workloads[from].service.below("deploy.placement", at);
        if from == to && !is_global {
            out.put("max_replicas_per_node", at, "1");
        } else if from != to
            && !out
                .items_of("affinity")
                .iter()
                .any(|known| known.scalar() == Some(&rule))
        {
            out.push_text("affinity", at, &rule);
        }
    };
    for other in selected {
        if is_apart {
            tie(own, "!=", other);
            tie(other, "!=", own);
        } else {
            tie(own, "==", other);
        }
    }
}

/// Writes the `nodeSelectorTerms` of a mapping as constraints.
pub(super) fn node_terms(required: Field<'_>, out: &mut YamlNode) {
    let terms = required.get("nodeSelectorTerms");
    let term = match terms.items()[..] {
        [] => return,
        [term] => term,
        _ => {
            return terms
                .refuse("a choice between terms is not supported: write one term, with several values");
        }
    };
    for rule in [
        term.get("matchExpressions").items(),
        term.get("matchFields").items(),
    ]
    .concat()
    {
        let operator =
            rule.get("operator")
                .required()
                .word(&["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"]);
        constrain(
            rule,
            rule.get("key").required().or_empty(),
            operator,
            &rule.get("values").texts(),
            out,
        );
    }
}

fn node_key(label: &str) -> String {
    match label.trim_start_matches("beta.") {
        HOSTNAME | "metadata.name" => "node.hostname".to_owned(),
        "kubernetes.io/os" => "node.platform.os".to_owned(),
        "kubernetes.io/arch" => "node.platform.arch".to_owned(),
        _ => format!("node.labels.{label}"),
    }
}

fn constrain(field: Field<'_>, label: &str, operator: &str, values: &[&str], out: &mut YamlNode) {
    if let Some("control-plane" | "master") = label.strip_prefix("node-role.kubernetes.io/") {
        let rule = if matches!(operator, "In" | "Exists") {
            "node.role == manager"
        } else {
            "node.role != manager"
        };
        return out.push_text(CONSTRAINTS, field.at(), rule);
    }
    let operator = match (operator, values) {
        ("Exists", _) | ("In", [""]) => "is_set",
        ("DoesNotExist", _) | ("NotIn", [""]) => "is_not_set",
        ("In", [_]) => "==",
        ("In", _) => "in",
        ("NotIn", _) => "not in",
        ("Gt", _) => ">",
        _ => "<",
    };
    out.push_text(
        CONSTRAINTS,
        field.at(),
        format!("{} {operator} {}", node_key(label), values.join(",")).trim_end(),
    );
}
