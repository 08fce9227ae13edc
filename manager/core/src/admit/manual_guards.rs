//! Records each login and `allow` that a command adds to a route, and keeps deploys and rollbacks of stacks from dropping it.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{ManualGuard, RevisionKind, Service};
use model::spec::{Route, ServiceSpec, StackSpec};
use model::{Level, ServiceId};

use super::Refusal;
use crate::network::routes::reach::RevisionRoutes;
use crate::state::{Scratch, State, stack_of_service};

fn has_guard(route: &Route, is_login: bool) -> bool {
    if is_login {
        route.auth.is_some()
    } else {
        !route.allow.is_empty()
    }
}

fn guards_of(spec: &ServiceSpec) -> BTreeSet<ManualGuard> {
    let mut all = BTreeSet::new();
    for is_login in [true, false] {
        let guarded = spec.routes.iter().filter(|route| has_guard(route, is_login));
        all.extend(
            guarded
                .map(Route::name)
                .map(|route| ManualGuard { route, is_login }),
        );
    }
    all
}

/// Records the guards that a command has added to a service, and forgets those that it has left out.
pub(super) fn record(before: &State, scratch: &mut Scratch, id: ServiceId) {
    let Some(new) = scratch.service(id) else { return };
    let old = before.service(id);
    if before.level() < Level::MANUAL_GUARDS || old.is_some_and(|old| old.spec.routes == new.spec.routes) {
        return;
    }
    let known = old.map(|old| guards_of(&old.spec)).unwrap_or_default();
    let mut manual = Vec::from_iter(guards_of(&new.spec));
    manual.retain(|guard| !known.contains(guard) || new.manual_guards.contains(guard));
    if manual != new.manual_guards {
        scratch.edit_service(id, |s| s.manual_guards = manual);
    }
}

/// What a deploy or rollback says about guards.
pub(super) struct GuardRequest {
    stack: String,
    /// The guards in the files. They belong to the files from now on.
    written: BTreeSet<ManualGuard>,
    /// The routes of `--open-route`.
    opened: Vec<String>,
}

impl GuardRequest {
    pub(super) fn of(stack: &StackSpec, kind: RevisionKind) -> Self {
        // The specs of a rollback, and of an edit in the console, include the changes of commands.
        let is_from_files =
            kind == RevisionKind::Deploy && stack.source.as_ref().is_none_or(|source| !source.is_edited);
        let specs = stack
            .services
            .iter()
            .filter(|spec| is_from_files && !stack.merged_services.contains(&spec.name));
        Self {
            stack: stack.namespace.clone(),
            written: specs.flat_map(guards_of).collect(),
            opened: stack.opens_routes.clone(),
        }
    }

    /// Checks the result of the request, also in the services from which it takes routes, and updates their records.
    /// `restored` has the records of the versions to which services return, by the names of these services.
    pub(super) fn settle(
        &self,
        before: &State,
        scratch: &mut Scratch,
        restored: &BTreeMap<String, Vec<ManualGuard>>,
    ) -> Result<(), Refusal> {
        let own = before
            .services()
            .filter(|s| stack_of_service(s) == Some(self.stack.as_str()));
        let ids = BTreeSet::from_iter(own.map(|s| s.id).chain(scratch.touched_services()));
        let services = Vec::from_iter(ids.iter().filter_map(|id| scratch.service(*id).cloned()));
        let present = BTreeSet::from_iter(services.iter().flat_map(|s| guards_of(&s.spec)));
        let added = Vec::from_iter(services.iter().flat_map(|s| added_routes(before, s)));
        // Nobody could give a flag to the way back of `--atomic`.
        let may_refuse = scratch.occasion.kind != RevisionKind::WayBack;
        for old in ids.iter().filter_map(|id| before.service(*id)) {
            for guard in &old.manual_guards {
                if may_refuse
                    && !present.contains(guard)
                    && !self.opened.contains(&guard.route)
                    && let Some(open) = open_route(old, guard, scratch, &added)
                {
                    return Err(self.refusal(guard, &open));
                }
            }
        }
        for service in services {
            let earlier = restored.get(&service.spec.name).into_iter().flatten();
            let all = BTreeSet::from_iter(service.manual_guards.iter().chain(earlier).cloned());
            let manual = Vec::from_iter(all.into_iter().filter(|guard| {
                !self.written.contains(guard)
                    && (present.contains(guard) || !self.opened.contains(&guard.route))
            }));
            if manual != service.manual_guards {
                scratch.edit_service(service.id, |s| s.manual_guards = manual);
            }
        }
        Ok(())
    }

    fn refusal(&self, guard: &ManualGuard, open: &str) -> Refusal {
        let (stack, route) = (&self.stack, &guard.route);
        let key = if guard.is_login { "auth" } else { "allow" };
        Refusal::invalid(format!(
            "stack {stack} was not changed: a command has given `{key}` to the route {route}, and this version serves {open} without it. Write it in the files, and deploy them; an Ingress takes it in the annotation rswarm.ingress.kubernetes.io/route. To drop it, add `--open-route '{route}'`. For git or the console, first replace the route with --route-rm and --route-add of `rswarm service update`"
        ))
    }
}

/// The routes that lead to the tasks of a service, and did not before.
fn added_routes(before: &State, service: &Service) -> Vec<Route> {
    let old = before
        .service(service.id)
        .map(|old| RevisionRoutes::of(&old.spec));
    let known = BTreeSet::from_iter(old.iter().flat_map(RevisionRoutes::forwarding).map(Route::name));
    let mut routes = service.spec.effective_routes().into_owned();
    routes.retain(|route| route.redirect_to.is_empty() && !known.contains(&route.name()));
    routes
}

/// The name of a route that lacks a lost guard, and may lead to what it has protected: the route of the same service that gets its
/// requests, or any added one, since hosts, paths and services can all be renamed.
fn open_route(old: &Service, guard: &ManualGuard, after: &State, added: &[Route]) -> Option<String> {
    let is_open = |route: &&Route| route.redirect_to.is_empty() && !has_guard(route, guard.is_login);
    let is_namesake = |route: &&Route| route.redirect_to.is_empty() && route.name() == guard.route;
    let Some(was) = old.spec.routes.iter().find(is_namesake) else {
        // An earlier deploy has ended the route.
        return added.iter().filter(is_namesake).find(is_open).map(Route::name);
    };
    // A rollback of the service has dropped the guard already.
    if is_open(&was) {
        return None;
    }
    let own = after.service(old.id).map(|new| RevisionRoutes::of(&new.spec));
    let serving = own.as_ref().and_then(|routes| routes.serving(was));
    serving.into_iter().chain(added).find(is_open).map(Route::name)
}
