//! Nodes: labels, role and availability.

use std::time::Duration;

use model::object::{Availability, Drain, NodeRole, NodeSpec};
use model::spec::Labels;
use serde::Deserialize;
use serde_json::Value;

use super::choice::choice;
use super::decode::{Extension, decode};
use super::{SpecError, rollout};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NodeSpecJson {
    labels: Labels,
    role: String,
    availability: String,
    drain: Extension<DrainJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DrainJson {
    order: String,
    deadline: Option<u64>,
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
    let roles = [("worker", NodeRole::Worker), ("manager", NodeRole::Manager)];
    let availabilities = [
        ("active", Availability::Active),
        ("pause", Availability::Pause),
        ("drain", Availability::Drain),
    ];
    let old = stored.and_then(|s| s.drain);
    Ok(NodeSpec {
        labels: body.labels,
        role: choice("Role", &body.role, &roles)?,
        availability: choice("Availability", &body.availability, &availabilities)?,
        drain: body.drain.or(old, |json| drain(&json, old))?,
    })
}

/// The settings of a drain. The manager sets the end of the deadline, so an unchanged drain keeps its own.
fn drain(json: &DrainJson, old: Option<Drain>) -> Result<Drain, SpecError> {
    let order = rollout::order("Drain.Order", &json.order)?;
    let deadline = json.deadline.map(Duration::from_nanos);
    let is_same = |d: &Drain| d.order == order && d.deadline == deadline;
    Ok(old.filter(is_same).unwrap_or(Drain {
        order,
        deadline,
        deadline_at: None,
    }))
}
