//! Resolves selectors of labels.

use super::Workload;
use super::field::Field;

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// The number of the member of a StatefulSet that a label names.
pub(super) fn ordinal((key, value): (&str, &str)) -> Option<u16> {
    match key {
        POD_NAME => value.rsplit_once('-')?.1.parse().ok(),
        POD_INDEX => value.parse().ok(),
        _ => None,
    }
}

/// Whether the pods of a workload have a label, or its member with the number `member` has.
pub(super) fn has_label(workload: &Workload<'_>, member: Option<u16>, label: (&str, &str)) -> bool {
    match (label.0, member) {
        (_, Some(_)) if workload.object.kind != "StatefulSet" => false,
        (POD_NAME, Some(number)) => label.1 == format!("{}-{number}", workload.object.name),
        (POD_INDEX, Some(number)) => label.1 == number.to_string(),
        _ => workload.labels.contains(&label),
    }
}

/// The indexes of the workloads whose pods fit `matchLabels` and `matchExpressions`. An empty selector selects all, and an
/// absent one none.
pub(super) fn selected(selector: Field<'_>, workloads: &[Workload<'_>]) -> Vec<usize> {
    // The fields are checked even if there is no workload.
    matches(selector, &[]);
    (0..workloads.len())
        .filter(|i| matches(selector, &workloads[*i].labels))
        .collect()
}

pub(super) fn matches(selector: Field<'_>, labels: &[(&str, &str)]) -> bool {
    let mut fits = selector.is_set();
    fits &= selector
        .get("matchLabels")
        .pairs()
        .iter()
        .all(|pair| labels.contains(pair));
    for rule in selector.get("matchExpressions").items() {
        let (key, values) = (rule.get("key").required().or_empty(), rule.get("values").texts());
        let value = labels.iter().find(|label| label.0 == key).map(|label| label.1);
        let is_listed = value.is_some_and(|value| values.contains(&value));
        fits &= match rule
            .get("operator")
            .required()
            .word(&["In", "NotIn", "Exists", "DoesNotExist"])
        {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            _ => value.is_none(),
        };
    }
    fits
}

/// Refuses a label that Kubernetes adds to pods. A selector with it would miss pods that it has there.
pub(super) fn check_label(selector: Field<'_>, key: &str) -> bool {
    let added = [
        POD_NAME,
        POD_INDEX,
        "controller-revision-hash",
        "pod-template-hash",
        "job-name",
    ];
    let is_added = added.contains(&key) || key.starts_with("batch.kubernetes.io/");
    if is_added {
        selector.problem(&format!(
            "only Kubernetes sets the label {key}: select a whole workload by a label of its template"
        ));
    }
    !is_added
}

/// The keys of the labels that a selector asks for.
pub(super) fn keys(selector: Field<'_>) -> Vec<&str> {
    let (labels, rules) = (
        selector.get("matchLabels").pairs(),
        selector.get("matchExpressions").items(),
    );
    labels
        .iter()
        .map(|label| label.0)
        .chain(rules.iter().map(|rule| rule.get("key").or_empty()))
        .collect()
}
