//! Names the live services and routes that the files of a deploy lack.

use std::sync::Arc;

use model::spec::{Route, ServiceSpec, StackSpec};

use crate::stack::frontend::{Messages, StackError};
use crate::stack::load::project::LoadedProject;

/// Refuses to lose a live route for lack of `--host`, and warns about other losses.
pub(super) fn check(
    project: &LoadedProject<'_>,
    stored: &[Arc<ServiceSpec>],
    new: &[ServiceSpec],
    prune: bool,
    out: &impl Messages,
) -> Result<(), StackError> {
    // A command tells this with its outcome.
    if project.is_commit()
        && !prune
        && let Some(text) = orphan_warning(&orphans(stored, new), "`stack follow` with --prune")
    {
        out.warn(&text);
    }
    let lost = routes(stored, new, prune).join(", ");
    if !lost.is_empty() && project.compose.manifest_gaps().lacks_host {
        return Err(StackError::Refused(format!(
            "nothing was deployed: a rule has no host, and these routes would end or lose their protection: {lost:.1000}. Add --host NAME, or leave the object of that rule out with --skip KIND/NAME"
        )));
    }
    let unlisted = stored.iter().filter(|old| project.may_lack_objects_of(&old.name));
    let names = objects(&Vec::from_iter(unlisted.cloned()), new).join(", ");
    if !prune && !names.is_empty() {
        return Err(StackError::Refused(format!(
            "nothing was deployed: the files lack {names:.1000}, and the cluster has not stored the earlier manifests. Give all files of the stack, or add --prune to remove what they lack"
        )));
    }
    if !lost.is_empty() && project.has_manifests() {
        out.warn(&format!(
            "these routes end or lose their protection: {lost:.1000}"
        ));
    }
    Ok(())
}

/// The warning about services that stay although the files lack them. `option` removes them.
pub fn orphan_warning(names: &[&str], option: &str) -> Option<String> {
    (!names.is_empty()).then(|| {
        format!(
            "the stack keeps services that these files and profiles do not have: {}; {option} removes them",
            names.join(", ")
        )
    })
}

pub(crate) fn orphans<'a>(stored: &'a [Arc<ServiceSpec>], new: &[ServiceSpec]) -> Vec<&'a str> {
    let left = stored
        .iter()
        .filter(|old| old.one_off_of().is_none() && new.iter().all(|spec| spec.name != old.name));
    left.map(|old| old.name.as_str()).collect()
}

/// The stored services that a deploy may change. A one-off job leaves the service `job` as it is.
pub(crate) fn reached(
    stored: &[Arc<ServiceSpec>],
    stack: &StackSpec,
    job: Option<&String>,
) -> Vec<Arc<ServiceSpec>> {
    let stays = |name: &String| {
        job == Some(name)
            || stack
                .starts
                .as_ref()
                .is_some_and(|starts| starts.kept.contains(name))
    };
    stored.iter().filter(|old| !stays(&old.name)).cloned().collect()
}

/// What the files of these services seem to lack, in words: a Service, a policy, a protected route, or all routes.
pub(crate) fn objects(stored: &[Arc<ServiceSpec>], new: &[ServiceSpec]) -> Vec<String> {
    let mut all = Vec::from_iter(
        names(stored, new)
            .iter()
            .map(|name| format!("the Service {name}")),
    );
    let has_routes = new.iter().any(|is| !is.routes.is_empty());
    for old in stored {
        let Some(is) = new.iter().find(|is| is.name == old.name) else {
            continue;
        };
        let opens = old.allow_from.is_some() && is.allow_from.is_none();
        all.extend(opens.then(|| format!("the NetworkPolicy of {}", old.name)));
        let mut guarded = ServiceSpec::clone(old);
        guarded
            .routes
            .retain(|route| !has_routes || route.auth.is_some() || !route.allow.is_empty());
        let lost = routes(&[Arc::new(guarded)], new, false);
        all.extend(lost.iter().map(|name| format!("the route {name}")));
    }
    all
}

/// The names of Kubernetes Services that would end.
fn names<'a>(stored: &'a [Arc<ServiceSpec>], new: &[ServiceSpec]) -> Vec<&'a str> {
    let changed = stored
        .iter()
        .filter(|old| new.iter().any(|spec| spec.name == old.name));
    let names = changed
        .flat_map(|old| &old.discovery.names)
        .map(|own| own.name.as_str());
    let stays = |name: &str| {
        new.iter()
            .flat_map(|spec| &spec.discovery.names)
            .any(|own| own.name == name)
    };
    names.filter(|name| !stays(name)).collect()
}

/// The live routes that would end, or lose their login or their source ranges.
pub(crate) fn routes(stored: &[Arc<ServiceSpec>], new: &[ServiceSpec], prune: bool) -> Vec<String> {
    let stays = |old: &Route| {
        new.iter().flat_map(|spec| &spec.routes).any(|route| {
            route.host.eq_ignore_ascii_case(&old.host)
                && (&route.path, route.exact) == (&old.path, old.exact)
                && (route.auth.is_some() || old.auth.is_none())
                && (!route.allow.is_empty() || old.allow.is_empty())
        })
    };
    let changed = stored
        .iter()
        .filter(|old| prune || new.iter().any(|spec| spec.name == old.name));
    changed
        .flat_map(|old| &old.routes)
        .filter(|old| !stays(old))
        .map(Route::name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_without_a_policy_lack_it() {
        let closed = ServiceSpec {
            name: "shop_db".into(),
            allow_from: Some(Vec::new()),
            ..ServiceSpec::default()
        };
        let (stored, open) = (
            [Arc::new(closed.clone())],
            ServiceSpec {
                allow_from: None,
                ..closed.clone()
            },
        );
        assert_eq!(objects(&stored, &[open]), ["the NetworkPolicy of shop_db"]);
        assert!(objects(&stored, &[closed]).is_empty() && objects(&stored, &[]).is_empty());
    }

    #[test]
    fn a_route_ends_with_its_rule_or_with_a_pruned_service() {
        let mut spec = ServiceSpec::default();
        spec.routes.push(Route {
            host: "a.test".into(),
            ..Route::default()
        });
        let stored = [Arc::new(spec.clone())];
        assert_eq!(routes(&stored, &[ServiceSpec::default()], false), ["a.test"]);
        assert_eq!(routes(&stored, &[], true), ["a.test"]);
        assert!(routes(&stored, &[], false).is_empty() && routes(&stored, &[spec], true).is_empty());
        assert_eq!(orphans(&stored, &[]).len(), 1);
        let count = |job| reached(&stored, &StackSpec::default(), job).len();
        assert_eq!([count(None), count(Some(&stored[0].name))], [1, 0]);
    }
}
