//! Checks the rules that say where and when the tasks of a service start: constraints, affinities, preferences, dependencies.

use std::collections::BTreeSet;

use super::{Problems, SpecPart};
use crate::affinity::{self, AFFINITIES_MAX};
use crate::constraint::{self, CONSTRAINTS_MAX};
use crate::spec::{DEPENDENCIES_MAX, PRIORITY_MAX, Placement, PlacementStrategy, ServiceSpec};

pub(super) fn check(spec: &ServiceSpec, out: &mut Problems<'_>) {
    let placement = &spec.task.placement;
    if placement.constraints.len() > CONSTRAINTS_MAX {
        out.add(
            SpecPart::Constraints,
            format!(
                "the service has more than {CONSTRAINTS_MAX} placement constraints, which is the maximum"
            ),
        );
    }
    for text in placement.constraints.iter().take(CONSTRAINTS_MAX) {
        if let Err(error) = constraint::parse(text) {
            out.add_entry(SpecPart::Constraints, text, error.to_string());
        }
    }
    if placement.affinity.len() > AFFINITIES_MAX {
        out.add(
            SpecPart::Affinity,
            format!("the service has more than {AFFINITIES_MAX} affinities, which is the maximum"),
        );
    }
    for text in placement.affinity.iter().take(AFFINITIES_MAX) {
        match affinity::parse(text) {
            Ok(affinity) if affinity.together && affinity.service == spec.name => out.add_entry(SpecPart::Affinity, text, format!(
                "the affinity \"{text}\" refers to the service itself, so the first task would find no node: remove this affinity"
            )),
            parsed => out.note_entry(SpecPart::Affinity, text, parsed.map(drop)),
        }
    }
    out.note(SpecPart::Dependencies, dependencies(spec));
    if spec.task.priority > PRIORITY_MAX {
        out.add(
            SpecPart::Priority,
            format!(
                "priority {} is not between 0 and {PRIORITY_MAX}",
                spec.task.priority
            ),
        );
    }
    out.note(SpecPart::Spread, spread(placement));
}

/// Checks that the tasks can be spread as the preferences say.
fn spread(placement: &Placement) -> Result<(), String> {
    if placement.spread.len() > CONSTRAINTS_MAX {
        return Err(format!(
            "the service has more than {CONSTRAINTS_MAX} placement preferences, which is the maximum"
        ));
    }
    for text in &placement.spread {
        if constraint::key(text).is_some_and(|field| field.names_one_node())
            && placement.strategy == PlacementStrategy::Binpack
        {
            return Err(format!(
                "tasks cannot be spread over {text} with the strategy binpack, which keeps them on few nodes: remove one of the two"
            ));
        }
    }
    Ok(())
}

/// Checks the parts of a service's dependencies that do not depend on the state.
fn dependencies(spec: &ServiceSpec) -> Result<(), String> {
    let all = &spec.task.depends_on;
    if all.len() > DEPENDENCIES_MAX {
        return Err(format!(
            "the service depends on more than {DEPENDENCIES_MAX} services, which is the maximum"
        ));
    }
    let mut names = BTreeSet::new();
    for dependency in all {
        let name = dependency.service.as_str();
        if name == spec.name {
            return Err(
                "the service depends on itself, and would never start: remove this dependency".into(),
            );
        }
        if !names.insert(name) {
            return Err(format!("the service depends on {name} twice: list it once"));
        }
    }
    Ok(())
}
