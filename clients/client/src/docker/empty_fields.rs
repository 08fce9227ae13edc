//! Leaves out the empty fields of a task spec, as Docker does. Tools compare the spec that they sent with the one that
//! they read, and update the service again and again if the two differ.

use model::spec::PlacementStrategy;
use serde_json::Value;

use crate::zero_value::is_zero;

/// The parts of a task spec in which an absent field means the same as an empty one.
const PARTS: [&str; 7] = [
    "/Placement",
    "/Resources/Limits",
    "/Resources/Reservations",
    "/Networks",
    "/LogDriver",
    "/ContainerSpec/Mounts",
    "/ContainerSpec/DNSConfig",
];

/// Removes the empty fields from the JSON of a task spec.
pub(super) fn leave_out(task: &mut Value) {
    if let Some(strategy) = task.pointer_mut("/Placement/Strategy")
        && *strategy == PlacementStrategy::default().as_str()
    {
        *strategy = Value::Null;
    }
    if let Some(container) = task.get_mut("ContainerSpec").and_then(Value::as_object_mut) {
        container.retain(|name, value| name != "HostConfig" || !is_zero(value));
    }
    for part in PARTS {
        task.pointer_mut(part).into_iter().for_each(clean);
    }
}

fn clean(json: &mut Value) {
    match json {
        Value::Object(fields) => fields.retain(|name, value| {
            // The entries of these maps are the user's, and an empty text is a value.
            if name != "Labels" && name != "Options" {
                clean(value);
            }
            !is_zero(value)
        }),
        Value::Array(items) => items.iter_mut().for_each(clean),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
