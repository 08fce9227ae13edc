//! The parts of a service that are pointers in Docker's types, and always have a value here.

use model::spec::UnsentParts;
use serde_json::Value;

use super::decode::field;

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

/// The parts that the spec in a request does not have.
pub(super) fn unsent(spec: &Value) -> UnsentParts {
    let lacks = |path: &str| path.split('/').skip(1).fold(spec, field).is_null();
    let parts = OPTIONAL.into_iter().enumerate();
    UnsentParts(parts.map(|(bit, (path, _))| u32::from(lacks(path)) << bit).sum())
}

/// The paths of the parts whose defaults an answer leaves out.
pub(crate) fn hidden(unsent: UnsentParts, with_defaults: bool) -> impl Iterator<Item = &'static str> {
    let parts = OPTIONAL.into_iter().enumerate();
    parts.filter_map(move |(bit, (path, is_filled))| {
        (unsent.0 & (1 << bit) != 0 && !(with_defaults && is_filled)).then_some(path)
    })
}
