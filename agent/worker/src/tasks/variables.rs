//! The variables that a container gets from its spec, its secrets and its task.

use model::object::Task;
use model::spec::resource_variable;

use super::described::Described;
use super::host_facts::HostFacts;

/// The names of the variables that come from secrets.
pub(super) fn names(of: &Described) -> Vec<String> {
    let all = of.spec.container.secrets.iter().map(|used| used.variable.clone());
    all.filter(|name| !name.is_empty()).collect()
}

/// All variables but those of the image. `secrets` has `NAME=value` for each of [`names`], or only the name to leave the value out.
///
/// # Errors
/// A template is malformed, or the values are too long.
pub(super) fn own(of: &Described, secrets: &[String], facts: &HostFacts<'_>) -> Result<Vec<String>, String> {
    let spec = &of.spec.container;
    let filled = spec
        .env
        .iter()
        .map(|e| of.expand(e, facts))
        .collect::<Result<Vec<_>, _>>()?;
    let mut own = agent_core::variables::resolve(&filled, secrets, spec.options.expand_variables)?;
    if let Some(task) = of.task() {
        own.extend(resource_env(task));
        // This variable is the last one, so that no other value replaces it.
        own.push(format!("RSWARM_FENCE={}", task.fence));
    }
    Ok(own)
}

/// Environment variables with the generic resources of a task. Each resource has one variable with the prefix `RSWARM_`
/// and one with the prefix `DOCKER_`. The value is the list of names if the resource has names, and otherwise the
/// number.
fn resource_env(task: &Task) -> Vec<String> {
    let asked = task.spec.resources.reservations.generic.iter();
    let lines = asked.flat_map(|(kind, count)| {
        let variable = resource_variable(kind);
        let own = task.granted.get(kind).map_or_else(
            || count.to_string(),
            |names| names.iter().map(String::as_str).collect::<Vec<_>>().join(","),
        );
        ["RSWARM", "DOCKER"].map(|whose| format!("{whose}_{variable}={own}"))
    });
    lines.collect()
}
