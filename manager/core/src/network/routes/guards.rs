//! Finds the logins and `allow` that commands have given to routes, and keeps them in rollbacks.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{ManualGuard, Service, Stack};
use model::spec::{Route, RouteAuth, RouteProtocol, ServiceSpec};

use super::reach::RevisionRoutes;
use crate::state::{State, stack_of_service};

/// Guards by the name of their route, and by whether they are its login.
pub(crate) type Guards = BTreeMap<(String, bool), ManualGuard>;

fn place(guard: &ManualGuard) -> (String, bool) {
    (guard.route.clone(), guard.is_login)
}

pub(crate) fn by_place(all: impl IntoIterator<Item = ManualGuard>) -> Guards {
    all.into_iter().map(|guard| (place(&guard), guard)).collect()
}

/// Whether a route leads to tasks with a setting that undoes the guard.
pub(crate) fn lacks(route: &Route, guard: &ManualGuard) -> bool {
    route.redirect_to.is_empty() && undoes(&value_of(route, guard.is_login), guard)
}

/// Whether a setting is empty, or the one from before a command. Any other setting is a new wish.
pub(crate) fn undoes(value: &str, guard: &ManualGuard) -> bool {
    value.is_empty() || (!guard.is_written && guard.replaced.iter().any(|old| old == value))
}

/// The login or `allow` of a route as a text; empty if it has none. The cluster stores these texts, so their form must stay.
pub(crate) fn value_of(route: &Route, is_login: bool) -> String {
    if !is_login {
        let subnets = BTreeSet::from_iter(route.allow.iter().map(|net| net.trunc().to_string()));
        return Vec::from_iter(subnets).join(", ");
    }
    match &route.auth {
        None => String::new(),
        Some(RouteAuth::Basic { secret }) => basic_value(secret),
        Some(RouteAuth::Forward { url, .. }) => format!("forward: {url}"),
        Some(RouteAuth::Named { name }) => format!("login: {name}"),
    }
}

fn basic_value(secret: &str) -> String {
    format!("basic: {secret}")
}

/// Whether a secret has the users of a recorded login.
pub(crate) fn needs_secret(stack: &Stack, secret: &str) -> bool {
    let value = basic_value(secret);
    stack.manual_guards.iter().any(|guard| guard.value == value)
}

/// The key of a guard in a file.
pub(crate) fn key_of(guard: &ManualGuard) -> &'static str {
    if guard.is_login { "auth" } else { "allow" }
}

/// Each guard of a spec, with its route.
fn with_routes(spec: &ServiceSpec) -> Vec<(ManualGuard, &Route)> {
    let mut all = Vec::new();
    for is_login in [true, false] {
        for route in &spec.routes {
            let guard = ManualGuard {
                route: route.name(),
                is_login,
                value: value_of(route, is_login),
                ..ManualGuard::default()
            };
            if !guard.value.is_empty() {
                all.push((guard, route));
            }
        }
    }
    all
}

/// The route of a spec that has a guard, with whichever setting.
pub(crate) fn route_of<'a>(spec: &'a ServiceSpec, guard: &ManualGuard) -> Option<&'a Route> {
    spec.routes
        .iter()
        .find(|route| route.name() == guard.route && !value_of(route, guard.is_login).is_empty())
}

/// All guards of a spec, whoever has added them.
pub(crate) fn of_spec(spec: &ServiceSpec) -> Guards {
    by_place(with_routes(spec).into_iter().map(|(guard, _)| guard))
}

/// The recorded guards of a stack, without the removed ones.
pub(crate) fn of_stack(state: &State, name: &str) -> Guards {
    let all = state
        .stack(name)
        .into_iter()
        .flat_map(|stack| &stack.manual_guards);
    by_place(all.filter(|guard| !guard.value.is_empty()).cloned())
}

/// The guards that bind a service, whatever its present files say. Outside of stacks, each guard comes from a command.
pub(crate) fn recorded(state: &State, service: &Service) -> Guards {
    if let Some(stack) = stack_of_service(service) {
        let mut all = of_stack(state, stack);
        all.values_mut().for_each(|guard| guard.is_written = false);
        return all;
    }
    let mut all = of_spec(&service.spec);
    for (place, old) in service.specs().flat_map(of_spec) {
        if let Some(guard) = all.get_mut(&place)
            && guard.value != old.value
            && !guard.replaced.contains(&old.value)
        {
            guard.replaced.push(old.value);
        }
    }
    all
}

/// Gives `known` the guards that `spec` shares with `present`, as a rollback to it may do.
pub(crate) fn copy_shared(spec: &ServiceSpec, present: &ServiceSpec, known: &mut ServiceSpec) {
    let wanted = of_spec(spec);
    copy(present, known, |guard, route| {
        wanted.get(&place(guard)) == Some(guard)
            && route.redirect_to.is_empty()
            && value_of(route, guard.is_login) != guard.value
    });
}

/// Copies the guards of `present` to the same routes of `spec`, where these need them. Returns the copied ones.
fn copy(
    present: &ServiceSpec,
    spec: &mut ServiceSpec,
    is_needed: impl Fn(&ManualGuard, &Route) -> bool,
) -> Vec<ManualGuard> {
    let mut copied = Vec::new();
    for (guard, was) in with_routes(present) {
        let Some(route) = spec.routes.iter_mut().find(|route| {
            route.name() == guard.route
                && is_needed(&guard, route)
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

/// Whether a rollback to `earlier` would change nothing, because the service keeps its guards.
pub(crate) fn is_only_difference(state: &State, service: &Service, earlier: &ServiceSpec) -> bool {
    let mut spec = earlier.clone();
    spec.mode.clone_from(&service.spec.mode);
    spec.is_confined = service.spec.is_confined;
    keep_in_rollback(state, service, &mut spec, &[]).is_some() && spec == *service.spec
}

/// Keeps the recorded guards of a service in the `spec` of its rollback, and returns a sentence if that changes the spec.
/// If a route cannot take a guard, as that of a label or of a wider path, all routes stay as they are. The `opened` routes keep none.
pub(crate) fn keep_in_rollback(
    state: &State,
    service: &Service,
    spec: &mut ServiceSpec,
    opened: &[String],
) -> Option<String> {
    let mut wanted = recorded(state, service);
    wanted.retain(|_, guard| !opened.contains(&guard.route));
    let copied = copy(&service.spec, spec, |own, route| {
        wanted.get(&place(own)).is_some_and(|guard| lacks(route, guard))
    });
    let earlier = RevisionRoutes::of(spec);
    let lost = wanted.values().find(|guard| {
        let serving = match route_of(&service.spec, guard) {
            Some(was) => earlier.serving(was),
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
