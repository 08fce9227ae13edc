//! Nodes: labels, role and availability.

use model::object::{Availability, Drain, NodeRole, NodeSpec};
use model::spec::Labels;
use serde_json::Value;

use super::SpecError;
use super::choice::{choice, word};
use super::decode::{Extension, decode};
use super::form::{Form, forms};
use super::rollout::ORDERS;

const ROLES: [(&str, NodeRole); 2] = [("worker", NodeRole::Worker), ("manager", NodeRole::Manager)];
const AVAILABILITIES: [(&str, Availability); 3] = [
    ("active", Availability::Active),
    ("pause", Availability::Pause),
    ("drain", Availability::Drain),
];

forms! {
    struct NodeSpecJson {
        labels: Labels,
        role: String,
        availability: String,
        drain: Extension<DrainJson>,
    }

    struct DrainJson for Drain {
        order: String,
        deadline: Option<u64> => deadline,
        #[serde(skip_deserializing)]
        deadline_at: Option<String>,
    }
}

pub(crate) fn shown(spec: &NodeSpec) -> NodeSpecJson {
    let drain = spec.drain.map(|drain| DrainJson {
        order: word(drain.order, &ORDERS).into(),
        deadline_at: drain.deadline_at.map(|at| at.rfc3339()),
        ..Form::of(&drain)
    });
    NodeSpecJson {
        labels: spec.labels.clone(),
        role: word(spec.role, &ROLES).into(),
        availability: word(spec.availability, &AVAILABILITIES).into(),
        drain: drain.into(),
    }
}

/// Converts the body of `POST /nodes/{id}/update`. `stored` is the present spec of the node.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, or if the role or the availability is missing or unknown.
pub fn node(json: &Value, stored: Option<&NodeSpec>) -> Result<NodeSpec, SpecError> {
    let body: NodeSpecJson = decode(json)?;
    for (setting, word) in [("Role", &body.role), ("Availability", &body.availability)] {
        if word.is_empty() {
            return Err(SpecError::Invalid(format!(
                "{setting} is missing: an update contains all settings of a node, so send its whole Spec with your change"
            )));
        }
    }
    let old = stored.and_then(|s| s.drain);
    Ok(NodeSpec {
        labels: body.labels,
        role: choice("Role", &body.role, &ROLES)?,
        availability: choice("Availability", &body.availability, &AVAILABILITIES)?,
        drain: body.drain.or(old, |json| drain(&json, old))?,
    })
}

/// The settings of a drain. The manager sets the end of the deadline, so an unchanged drain keeps its own.
fn drain(json: &DrainJson, old: Option<Drain>) -> Result<Drain, SpecError> {
    let mut new = json.onto(Drain::default());
    new.order = choice("Drain.Order", &json.order, &ORDERS)?;
    let is_same = |d: &Drain| d.order == new.order && d.deadline == new.deadline;
    Ok(old.filter(is_same).unwrap_or(new))
}
