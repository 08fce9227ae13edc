//! Converts `depends_on`: conditions on other services before a service starts.

use std::collections::btree_map::Entry::Vacant;
use std::collections::{BTreeMap, BTreeSet};

use model::spec::{DEPENDENCIES_MAX, Dependency, DependencyCondition, ServiceSpec};

use super::context::StackContext;
use crate::compose::{ComposeDependency, ComposeService};
use crate::problem::Report;

/// Parses `SERVICE[=CONDITION][,optional]`. The condition is `started`, `healthy` or `completed`, or its name in
/// compose files.
///
/// # Errors
/// One sentence for the user.
pub fn parse_dependency(text: &str) -> Result<Dependency, String> {
    let (what, optional) = match text.strip_suffix(",optional") {
        Some(what) => (what, true),
        None => (text, false),
    };
    let (service, condition) = what.split_once('=').unwrap_or((what, "started"));
    let service = service.trim();
    if service.is_empty() || service.contains(',') {
        return Err(format!("{text}: write SERVICE[=CONDITION][,optional]"));
    }
    let condition = DependencyCondition::parse(condition.trim()).ok_or_else(|| {
        format!("{text}: there is no condition {condition}: use started, healthy or completed")
    })?;
    Ok(Dependency {
        service: service.to_owned(),
        condition,
        optional,
        restart: false,
    })
}

/// The dependencies of a service, with the names that services have in the cluster.
pub(super) fn dependencies(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<Dependency> {
    let path = format!("services.{}.depends_on", service.key);
    if let Some(over) = service.depends_on.get(DEPENDENCIES_MAX) {
        let message = format!("more than {DEPENDENCIES_MAX} services");
        stack.report.problem(over.at, &path, message);
    }
    let mut all = Vec::new();
    for entry in &service.depends_on {
        let is_there = stack.file.services.iter().any(|s| s.key == entry.service);
        if !is_there && entry.required {
            let message = format!("undefined service \"{}\"", entry.service);
            stack.report.problem(entry.at, &path, message);
            continue;
        }
        if entry.restart {
            let path = format!("{path}.{}.restart", entry.service);
            let message = "restart: true is not supported: remove it, and run `rswarm service update --force` where it is needed";
            stack.report.problem(entry.at, &path, message);
        }
        all.push(Dependency {
            service: stack.scoped(&entry.service),
            condition: entry.condition,
            optional: !entry.required,
            restart: false,
        });
    }
    all
}

/// Reports dependencies that can never be satisfied: circles, and waiting for the end of a service that never ends. The
/// specs have the order of the services.
pub(super) fn check(services: &[ComposeService], specs: &[ServiceSpec], report: &mut Report) {
    let on = |key: &str| {
        let service = services.iter().find(|s| s.key == key);
        service.map_or(&[][..], |s| s.depends_on.as_slice())
    };
    let mut told: BTreeSet<&str> = BTreeSet::new();
    for service in services {
        let path = format!("services.{}.depends_on", service.key);
        for entry in &service.depends_on {
            let place = services.iter().position(|s| s.key == entry.service);
            let spec = place.and_then(|place| specs.get(place));
            if let Some(why) = spec.and_then(|spec| entry.condition.never(spec)) {
                report.problem(entry.at, &path, format!("\"{}\" {why}", entry.service));
            }
        }
        if told.contains(service.key.as_str()) {
            continue;
        }
        if let Some(circle) = circle(&service.key, &on) {
            let at = service.depends_on.first().map_or(service.at, |entry| entry.at);
            let message = format!(
                "services wait for each other in a circle and would never start: {} -> {}",
                circle.join(" -> "),
                service.key
            );
            report.problem(at, &path, message);
            told.extend(circle);
        }
    }
}

/// The circle that leads from a service back to itself, if there is one.
fn circle<'a>(start: &'a str, on: &impl Fn(&str) -> &'a [ComposeDependency]) -> Option<Vec<&'a str>> {
    // The predecessor of each visited service.
    let mut from: BTreeMap<&str, &str> = BTreeMap::new();
    let mut todo = vec![start];
    while let Some(key) = todo.pop() {
        for next in on(key) {
            if next.service == start {
                let mut way = vec![key];
                while let Some(before) = way.last().filter(|k| **k != start).and_then(|k| from.get(k)) {
                    way.push(before);
                }
                way.reverse();
                return Some(way);
            }
            if let Vacant(first) = from.entry(&next.service) {
                first.insert(key);
                todo.push(&next.service);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_in_the_form_of_flags() {
        let of = |service: &str, condition, optional| {
            Some(Dependency {
                service: service.into(),
                condition,
                optional,
                restart: false,
            })
        };
        use DependencyCondition::{Completed, Healthy, Started};
        for (text, want) in [
            ("db", of("db", Started, false)),
            ("db=healthy", of("db", Healthy, false)),
            ("db=service_healthy", of("db", Healthy, false)),
            ("db=completed,optional", of("db", Completed, true)),
            ("db,optional", of("db", Started, true)),
            ("db=well", None),
            ("=healthy", None),
            ("a,b", None),
            ("", None),
        ] {
            assert_eq!(parse_dependency(text).ok(), want, "{text}");
        }
    }
}
