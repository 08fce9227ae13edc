//! Converts `depends_on`: conditions on other services before a service starts.

use std::collections::btree_map::Entry::Vacant;
use std::collections::{BTreeMap, BTreeSet};

use model::InvalidValue;
use model::spec::{DEPENDENCIES_MAX, Dependency, DependencyCondition, Reading, ServiceSpec};

use super::context::StackContext;
use crate::compose::{ComposeDependency, ComposeService, Keyed};
use crate::node::Position;
use crate::problem::Report;

/// Parses `SERVICE[=CONDITION][,optional][,restart]`. The condition is `started`, `healthy` or `completed`, or its name in
/// compose files.
///
/// # Errors
/// One sentence for the user.
pub fn parse_dependency(text: &str) -> Result<Dependency, InvalidValue> {
    let mut parts = text.split(',');
    let what = parts.next().unwrap_or_default();
    let flags: Vec<&str> = parts.collect();
    let (service, condition) = what.split_once('=').unwrap_or((what, "started"));
    let service = service.trim();
    if service.is_empty() || flags.iter().any(|flag| !["optional", "restart"].contains(flag)) {
        return Err(InvalidValue(format!(
            "{text}: write SERVICE[=CONDITION][,optional][,restart]"
        )));
    }
    let condition = DependencyCondition::parse(condition.trim()).ok_or_else(|| {
        format!("{text}: there is no condition {condition}: use started, healthy or completed")
    })?;
    Ok(Dependency {
        service: service.to_owned(),
        condition,
        optional: flags.contains(&"optional"),
        restart: flags.contains(&"restart"),
    })
}

/// A service that `links` or `volumes_from` names, and `depends_on` does not.
struct Implied<'a> {
    service: &'a str,
    at: Position,
    restart: bool,
}

/// Compose starts a service after those that its `links` and `volumes_from` name, and restarts it after the linked ones.
fn implied<'a>(
    service: &'a ComposeService,
    services: &'a Keyed<ComposeService>,
    reading: Reading,
) -> Vec<Implied<'a>> {
    if reading == Reading::Swarm {
        return Vec::new();
    }
    let links = service.links.iter().map(|entry| (entry, true));
    let volumes = service
        .containers()
        .flat_map(|own| &own.volumes_from)
        .filter(|entry| !entry.value.starts_with("container:"));
    let all = links.chain(volumes.map(|entry| (entry, false)));
    let all = all.filter_map(|(entry, restart)| {
        let other = services.by_key(entry.value.split(':').next()?)?;
        let is_same_task = other.key == service.key && !service.companions.is_empty();
        (!is_same_task).then_some(Implied {
            service: &other.key,
            at: entry.at,
            restart,
        })
    });
    let mut known: BTreeSet<&str> = service.depends_on.iter().map(|d| d.service.as_str()).collect();
    all.filter(|entry| known.insert(entry.service)).collect()
}

/// The dependencies of a service, with the names that services have in the cluster.
pub(super) fn dependencies(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<Dependency> {
    let (file, reading) = (stack.file, stack.report.reading);
    let path = || format!("services.{}.depends_on", service.key);
    // Compose does not wait for a service without containers.
    let is_off = |other: &ComposeService| {
        reading == Reading::Compose && other.deploy.replicas.is_some_and(|n| n.value == 0)
    };
    let mut all = Vec::new();
    for entry in &service.depends_on {
        match file.services.by_key(&entry.service) {
            // Swarm ignores the key, so its files also name services of other stacks.
            None if entry.required && reading == Reading::Swarm => {
                let message = format!("ignored: this stack has no service \"{}\"", entry.service);
                stack.report.warn(entry.at, &path(), message);
            }
            None if entry.required => {
                let message = format!("undefined service \"{}\"", entry.service);
                stack.report.problem(entry.at, &path(), message);
            }
            Some(other) if is_off(other) => {}
            Some(_) | None => {
                let dependency = Dependency {
                    service: stack.scoped(&entry.service),
                    condition: entry.condition,
                    optional: !entry.required,
                    restart: entry.restart,
                };
                all.push((entry.at, dependency));
            }
        }
    }
    // The conversion of their own keys reports the services that do not exist.
    let runs = |entry: &Implied<'_>| {
        file.services
            .by_key(entry.service)
            .is_some_and(|other| !is_off(other))
    };
    for entry in implied(service, &file.services, reading).into_iter().filter(runs) {
        let dependency = Dependency {
            service: stack.scoped(entry.service),
            restart: entry.restart,
            ..Dependency::default()
        };
        all.push((entry.at, dependency));
    }
    if let Some((over, _)) = all.get(DEPENDENCIES_MAX) {
        let message = format!("more than {DEPENDENCIES_MAX} services");
        stack.report.problem(*over, &path(), message);
    }
    all.into_iter().map(|(_, dependency)| dependency).collect()
}

/// Reports dependencies that can never be satisfied: circles, and waiting for the end of a service that never ends. The
/// specs have the order of the services.
pub(super) fn check(
    services: &Keyed<ComposeService>,
    specs: &[ServiceSpec],
    as_compose: bool,
    report: &mut Report,
) {
    let spec_of: BTreeMap<&str, &ServiceSpec> = services.iter().map(|s| s.key.as_str()).zip(specs).collect();
    let path = |service: &ComposeService| format!("services.{}.depends_on", service.key);
    let reading = report.reading;
    let mut needs = Needs::new();
    for service in services {
        let written = service.depends_on.iter().map(|d| d.service.as_str());
        let implied = implied(service, services, reading)
            .into_iter()
            .map(|entry| entry.service);
        needs.insert(&service.key, written.chain(implied).collect());
    }
    remove_startable(&mut needs);
    let mut told: BTreeSet<&str> = BTreeSet::new();
    for service in services {
        for entry in &service.depends_on {
            let spec = spec_of.get(entry.service.as_str());
            if let Some(why) = spec.and_then(|spec| never(entry, spec, as_compose)) {
                report.problem(entry.at, &path(service), format!("\"{}\" {why}", entry.service));
            }
        }
        if told.contains(service.key.as_str()) {
            continue;
        }
        if let Some(circle) = circle(&service.key, &needs) {
            let at = service.depends_on.first().map_or(service.at, |entry| entry.at);
            let message = format!(
                "services wait for each other in a circle and would never start: {} -> {}",
                circle.join(" -> "),
                service.key
            );
            report.problem(at, &path(service), message);
            told.extend(circle);
        }
    }
}

/// Why a service with this spec can never satisfy a dependency. Only the nodes know whether its image has a health check.
fn never(entry: &ComposeDependency, spec: &ServiceSpec, as_compose: bool) -> Option<&'static str> {
    let is_unchecked = spec.task.containers().all(|own| {
        own.healthcheck.as_ref().is_some_and(|check| check.is_none())
            && own.readiness.is_none()
            && own.startup.is_none()
    });
    let needs_check = as_compose && entry.required && entry.condition == DependencyCondition::Healthy;
    let unchecked = "has its health check turned off, so it never becomes healthy: give it a healthcheck, or use service_started";
    (entry.condition.never(spec)).or((needs_check && is_unchecked).then_some(unchecked))
}

/// The keys of the services for which each service waits.
type Needs<'a> = BTreeMap<&'a str, Vec<&'a str>>;

/// Removes the services that can start in some order, so that a file without circles needs no search from each service.
fn remove_startable(needs: &mut Needs<'_>) {
    let mut dependents: Needs<'_> = BTreeMap::new();
    let mut open: BTreeMap<&str, usize> = BTreeMap::new();
    for (key, others) in &*needs {
        let known = || others.iter().filter(|other| needs.contains_key(*other));
        known().for_each(|other| dependents.entry(other).or_default().push(key));
        open.insert(key, known().count());
    }
    let mut free: Vec<&str> = open
        .iter()
        .filter(|(_, n)| **n == 0)
        .map(|(key, _)| *key)
        .collect();
    while let Some(key) = free.pop() {
        needs.remove(key);
        for dependent in dependents.remove(key).unwrap_or_default() {
            let left = open.entry(dependent).or_insert(1);
            *left -= 1;
            free.extend((*left == 0).then_some(dependent));
        }
    }
}

/// The circle that leads from a service back to itself, if there is one.
fn circle<'a>(start: &'a str, needs: &Needs<'a>) -> Option<Vec<&'a str>> {
    // The predecessor of each visited service.
    let mut from: BTreeMap<&str, &str> = BTreeMap::new();
    let mut todo = vec![start];
    while let Some(key) = todo.pop() {
        for next in needs.get(key).into_iter().flatten() {
            if *next == start {
                let mut way = vec![key];
                while let Some(before) = way.last().filter(|k| **k != start).and_then(|k| from.get(k)) {
                    way.push(before);
                }
                way.reverse();
                return Some(way);
            }
            if let Vacant(first) = from.entry(next) {
                first.insert(key);
                todo.push(next);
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
            (
                "db,restart,optional",
                of("db", Started, true).map(|d| Dependency { restart: true, ..d }),
            ),
            ("db=well", None),
            ("=healthy", None),
            ("a,b", None),
            ("", None),
        ] {
            assert_eq!(parse_dependency(text).ok(), want, "{text}");
        }
    }
}
