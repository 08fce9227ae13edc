//! Finds the health checks, readiness checks and hooks of a container that hosts with an older build do not know.

use model::spec::ContainerSpec;

/// The first setting of a container that hosts with an older build do not know, and what these hosts would do instead.
/// Returns `None` if they know all settings.
pub(super) fn unknown(c: &ContainerSpec) -> Option<(&'static str, &'static str)> {
    if c.readiness.is_some() {
        return Some(("readiness", "send connections to tasks that are not ready"));
    }
    if [&c.pre_start, &c.post_start, &c.pre_stop]
        .iter()
        .any(|hooks| !hooks.is_empty())
    {
        return Some(("hooks", "not run them"));
    }
    let net = c.healthcheck.as_ref().is_some_and(|h| h.net.is_some());
    net.then_some(("healthcheck by http or tcp", "check nothing"))
}
