//! Records each login and `allow` that a command adds to a route, until somebody removes it by name. Deploys and rollbacks of
//! stacks must not drop it.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{ManualGuard, Object, RevisionKind, Service};
use model::spec::Route;
use model::{Level, ServiceId};

use super::Refusal;
use crate::network::routes::guards;
use crate::network::routes::reach::RevisionRoutes;
use crate::state::{Scratch, State, stack_of_service};

/// Number of recorded guards above which a stack forgets those of ended routes.
const RECORDED_MAX: usize = 4096;

/// Records the guards that a command has added to a service, and forgets those that it has removed.
pub(super) fn record(before: &State, scratch: &mut Scratch, id: ServiceId) {
    let Some(new) = scratch.service(id).cloned() else {
        return;
    };
    let Some(stack) = stack_of_service(&new).filter(|_| new.spec.one_off_of().is_none()) else {
        return;
    };
    let old = before
        .service(id)
        .filter(|old| stack_of_service(old) == Some(stack));
    let was = old.map(|old| guards::of_spec(&old.spec)).unwrap_or_default();
    let is = guards::of_spec(&new.spec);
    let mut all = &guards::of_stack(before, stack) - &(&was - &is);
    all.extend(&is - &was);
    store(scratch, stack, all);
}

fn store(scratch: &mut Scratch, stack: &str, mut all: BTreeSet<ManualGuard>) {
    if all.len() > RECORDED_MAX {
        all = &all & &in_force(scratch, stack);
    }
    if scratch.level() >= Level::MANUAL_GUARDS && all != guards::of_stack(scratch, stack) {
        let mut record = scratch.stack_or_new(stack);
        record.manual_guards = Vec::from_iter(all);
        scratch.put(Object::Stack(Arc::new(record)));
    }
}

/// The guards that the services of a stack have.
fn in_force(state: &State, stack: &str) -> BTreeSet<ManualGuard> {
    let own = state.services().filter(|s| stack_of_service(s) == Some(stack));
    own.flat_map(|s| guards::of_spec(&s.spec)).collect()
}

/// Checks the result of a deploy or rollback, and forgets the guards that the `opened` routes have lost.
pub(super) fn settle(
    before: &State,
    scratch: &mut Scratch,
    stack: &str,
    opened: &[String],
) -> Result<(), Refusal> {
    let touched = Vec::from_iter(scratch.touched_services());
    let mut all = guards::of_stack(before, stack);
    // A record follows its route from another stack.
    let earlier = touched.iter().filter_map(|id| before.service(*id));
    for old in earlier.filter(|old| stack_of_service(old) != Some(stack)) {
        let left = scratch
            .service(old.id)
            .map(|new| guards::of_spec(&new.spec))
            .unwrap_or_default();
        let taken = &(&guards::of_spec(&old.spec) - &left) & &guards::recorded(before, old);
        if let Some(other) = stack_of_service(old) {
            let rest = &guards::of_stack(scratch, other) - &taken;
            store(scratch, other, rest);
        }
        all.extend(taken);
    }
    // Nobody could give a flag to the way back of `--atomic`, which keeps the guards instead.
    if all.is_empty() || scratch.occasion.kind == RevisionKind::WayBack {
        return Ok(());
    }
    let present = in_force(scratch, stack);
    all.retain(|guard| present.contains(guard) || !opened.contains(&guard.route));
    let missing = &all - &present;
    for new in touched.iter().filter_map(|id| scratch.service(*id)) {
        if let Some((guard, open)) = open_route(before, new, &missing) {
            let (key, route) = (guards::key_of(guard), &guard.route);
            return Err(Refusal::invalid(format!(
                "stack {stack} was not changed: a command has given `{key}` to the route {route}, and this version serves {open} without it. Write it in the files, and deploy its service too; an Ingress takes it in the annotation rswarm.ingress.kubernetes.io/route. To drop it, add `--open-route '{route}'`. For git or the console, first replace the route with --route-rm and --route-add of `rswarm service update`"
            )));
        }
    }
    store(scratch, stack, all);
    Ok(())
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

/// A `missing` guard, and the name of a route of `new` that may lead to what it has protected: the route that gets its requests,
/// or any added one, since hosts, paths and services can all be renamed.
fn open_route<'a>(
    before: &State,
    new: &Service,
    missing: &'a BTreeSet<ManualGuard>,
) -> Option<(&'a ManualGuard, String)> {
    let (added, routes) = (added_routes(before, new), RevisionRoutes::of(&new.spec));
    let earlier = before
        .service(new.id)
        .map(|old| guards::with_routes(&old.spec))
        .unwrap_or_default();
    missing.iter().find_map(|guard| {
        let was = earlier.iter().find(|(own, _)| own == guard);
        let serving = was.and_then(|(_, was)| routes.serving(was));
        let open = serving
            .into_iter()
            .chain(&added)
            .find(|route| guards::lacks(route, guard))?;
        Some((guard, open.name()))
    })
}
