//! Resolves selectors of labels.

use super::Workload;
use super::field::Field;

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
