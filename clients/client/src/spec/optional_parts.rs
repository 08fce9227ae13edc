//! The parts of a service that are pointers in Docker's types, and always have a value here.

use model::spec::UnsentParts;
use serde_json::{Value, json};

use super::decode::field;
use crate::zero_value::is_zero;

/// Each part after the one that contains it, and whether Docker's `insertDefaults` fills it in. Its position is its bit in
/// [`UnsentParts`], which is stored: add new parts at the end.
const OPTIONAL: [(&str, bool); 13] = [
    ("/UpdateConfig", true),
    ("/RollbackConfig", true),
    ("/EndpointSpec", false),
    ("/TaskTemplate/Placement", true),
    ("/TaskTemplate/Resources", true),
    ("/TaskTemplate/Resources/Limits", false),
    ("/TaskTemplate/Resources/Reservations", false),
    ("/TaskTemplate/RestartPolicy", true),
    ("/TaskTemplate/RestartPolicy/Delay", true),
    ("/TaskTemplate/RestartPolicy/Window", false),
    ("/TaskTemplate/ContainerSpec/Privileges", false),
    ("/TaskTemplate/ContainerSpec/DNSConfig", true),
    ("/TaskTemplate/ContainerSpec/StopGracePeriod", true),
];

/// The bit for a request that has networks only in their old place, beside the task template.
const OLD_NETWORKS: u32 = 1 << 31;
/// The bit for a request that turns off the label of SELinux, which no container has.
const NO_LABEL: u32 = 1 << 30;
/// The bit for a request with `Init: false`, which the leader does not store if an update adds nothing else. Ansible would repeat that update at each run.
const NO_INIT: u32 = 1 << 29;

const SELINUX: &str = "/TaskTemplate/ContainerSpec/Privileges/SELinuxContext";

/// The parts that the spec in a request does not have, and the forms that [`echo`] gives back.
pub(super) fn unsent(spec: &Value) -> UnsentParts {
    let part = |path: &str| path.split('/').skip(1).fold(spec, field);
    let mut bits = 0;
    for (bit, (path, _)) in OPTIONAL.into_iter().enumerate() {
        bits |= u32::from(part(path).is_null()) << bit;
    }
    if is_zero(part("/TaskTemplate/Networks")) && !is_zero(part("/Networks")) {
        bits |= OLD_NETWORKS;
    }
    if !is_zero(field(part(SELINUX), "Disable")) {
        bits |= NO_LABEL;
    }
    if part("/TaskTemplate/ContainerSpec/Init") == false {
        bits |= NO_INIT;
    }
    UnsentParts(bits)
}

/// Adds the forms of its request to the spec in an answer.
pub(crate) fn echo(spec: &mut Value, unsent: UnsentParts) {
    // The template keeps them too: a client that does not know the old place would drop them in an update.
    if unsent.0 & OLD_NETWORKS != 0
        && let Some(networks) = spec.pointer("/TaskTemplate/Networks").cloned()
    {
        spec["Networks"] = networks;
    }
    if unsent.0 & NO_LABEL != 0
        && let Some(context) = spec.pointer_mut(SELINUX)
    {
        *context = json!({"Disable": true, "User": "", "Role": "", "Type": "", "Level": ""});
    }
    echo_in_task(spec, unsent);
}

/// The part of [`echo`] that tasks show too.
pub(crate) fn echo_in_task(spec: &mut Value, unsent: UnsentParts) {
    if unsent.0 & NO_INIT != 0
        && let Some(Value::Object(container)) = spec.pointer_mut("/TaskTemplate/ContainerSpec")
    {
        container.entry("Init").or_insert(Value::Bool(false));
    }
}

/// The paths of the parts whose defaults an answer leaves out.
pub(crate) fn hidden(unsent: UnsentParts, with_defaults: bool) -> impl Iterator<Item = &'static str> {
    let parts = OPTIONAL.into_iter().enumerate();
    parts.filter_map(move |(bit, (path, is_filled))| {
        (unsent.0 & (1 << bit) != 0 && !(with_defaults && is_filled)).then_some(path)
    })
}
