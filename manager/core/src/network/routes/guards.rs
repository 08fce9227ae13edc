//! Finds the logins and `allow` that commands have added to routes, and keeps them in rollbacks that take no flag.

use std::collections::BTreeSet;

use model::Level;
use model::object::{ManualGuard, Service};
use model::spec::{Route, RouteAuth, RouteProtocol, ServiceSpec};

use super::reach::RevisionRoutes;
use crate::state::{State, stack_of_service};

/// Whether a route leads to tasks without a guard of this kind.
pub(crate) fn lacks(route: &Route, guard: &ManualGuard) -> bool {
    route.redirect_to.is_empty() && !has_guard(route, guard.is_login)
}

fn has_guard(route: &Route, is_login: bool) -> bool {
    if is_login {
        route.auth.is_some()
    } else {
        !route.allow.is_empty()
    }
}

/// The key of a guard in a file.
pub(crate) fn key_of(guard: &ManualGuard) -> &'static str {
    if guard.is_login { "auth" } else { "allow" }
}

/// Each guard of a spec, with its route.
pub(crate) fn with_routes(spec: &ServiceSpec) -> Vec<(ManualGuard, &Route)> {
    let mut all = Vec::new();
    for is_login in [true, false] {
        let guarded = spec.routes.iter().filter(|route| has_guard(route, is_login));
        all.extend(guarded.map(|route| {
            (
                ManualGuard {
                    route: route.name(),
                    is_login,
                },
                route,
            )
        }));
    }
    all
}

/// All guards of a spec, whoever has added them.
pub(crate) fn of_spec(spec: &ServiceSpec) -> BTreeSet<ManualGuard> {
    with_routes(spec).into_iter().map(|(guard, _)| guard).collect()
}

/// The recorded guards of a stack.
pub(crate) fn of_stack(state: &State, name: &str) -> BTreeSet<ManualGuard> {
    state
        .stack(name)
        .into_iter()
        .flat_map(|stack| &stack.manual_guards)
        .cloned()
        .collect()
}

/// The recorded guards that bind a service. Outside of stacks, each guard comes from a command.
pub(crate) fn recorded(state: &State, service: &Service) -> BTreeSet<ManualGuard> {
    match stack_of_service(service) {
        Some(stack) => of_stack(state, stack),
        None if state.level() >= Level::MANUAL_GUARDS => of_spec(&service.spec),
        None => BTreeSet::new(),
    }
}

/// Copies the `wanted` guards of `present` to the same routes of `spec`, where these lack them. Returns the copied ones.
pub(crate) fn copy(
    wanted: &BTreeSet<ManualGuard>,
    present: &ServiceSpec,
    spec: &mut ServiceSpec,
) -> Vec<ManualGuard> {
    let mut copied = Vec::new();
    for (guard, was) in with_routes(present)
        .into_iter()
        .filter(|(guard, _)| wanted.contains(guard))
    {
        let Some(route) = spec.routes.iter_mut().find(|route| {
            lacks(route, &guard)
                && route.name() == guard.route
                && !(guard.is_login && route.protocol == RouteProtocol::Tcp)
        }) else {
            continue;
        };
        if guard.is_login {
            route.auth.clone_from(&was.auth);
            if let Some(RouteAuth::Named { name }) = &was.auth
                && let Some(login) = present.logins.get(name)
            {
                spec.logins.entry(name.clone()).or_insert_with(|| login.clone());
            }
        } else {
            route.allow.clone_from(&was.allow);
        }
        copied.push(guard);
    }
    copied
}

/// Keeps the recorded guards of a service in the `spec` of its rollback, and returns a sentence if that changes the spec.
/// If a route cannot take a guard, as that of a label or of a wider path, all routes stay as they are.
pub(crate) fn keep_in_rollback(state: &State, service: &Service, spec: &mut ServiceSpec) -> Option<String> {
    let wanted = recorded(state, service);
    let copied = copy(&wanted, &service.spec, spec);
    let (present, earlier) = (with_routes(&service.spec), RevisionRoutes::of(spec));
    let lost = wanted.iter().find(|guard| {
        let serving = match present.iter().find(|(own, _)| own == *guard) {
            Some((_, was)) => earlier.serving(was),
            None => earlier.forwarding().find(|route| route.name() == guard.route),
        };
        serving.is_some_and(|route| lacks(route, guard))
    });
    let guard = lost.or(copied.first())?;
    let kept = if lost.is_some() {
        super::keep(spec, &service.spec);
        "its routes and ports, for the guards"
    } else {
        "the guards"
    };
    Some(format!(
        "service {} keeps {kept} that commands have added, such as `{}` of route {}: to drop one, replace its route with --route-rm and --route-add of `rswarm service update`",
        spec.name,
        key_of(guard),
        guard.route
    ))
}
