//! Keeps a deploy or a stack's rollback from dropping a login or an `allow` that a command has added to a route.

use model::object::{ObjectKind, RevisionKind, Service, SourceRole};
use model::spec::{Route, StackSpec};

use super::Refusal;
use crate::network::routes::reach::RevisionRoutes;
use crate::network::routes::service_named;
use crate::stacks;
use crate::state::{State, stack_of_service};

/// Tells whether a route has one kind of guard.
type HasGuard = fn(&Route) -> bool;

const GUARDS: [(&str, HasGuard); 2] = [
    ("auth", |route| route.auth.is_some()),
    ("allow", |route| !route.allow.is_empty()),
];

/// Refuses files that omit such a guard. They may replace it, end its route, or drop a guard that they have had themselves.
pub(super) fn check(state: &State, stack: &StackSpec, prune: bool) -> Result<(), Refusal> {
    let name = stack.namespace.as_str();
    for service in state.services().filter(|s| stack_of_service(s) == Some(name)) {
        for (key, has) in GUARDS {
            let opened = service.spec.routes.iter().find(|was| {
                has(was)
                    && !stack.opens_routes.contains(&was.name())
                    && successor(state, stack, prune, service, was)
                        .is_some_and(|now| now.redirect_to.is_empty() && !has(&now))
                    && is_manual(state, name, &was.name(), has)
            });
            if let Some(route) = opened.map(Route::name) {
                return Err(Refusal::invalid(format!(
                    "stack {name} was not changed: a command has given `{key}` to the route {route}, and this version lacks it. Write it in the files, and deploy them; an Ingress takes it in the annotation rswarm.ingress.kubernetes.io/route. To open the route, add `--open-route '{route}'`. For git or the console, first replace the route with --route-rm and --route-add of `rswarm service update {}`",
                    service.spec.name
                )));
            }
        }
    }
    Ok(())
}

/// The route that gets the requests of `was` after the deploy: its namesake, or else a wider route to the same program.
fn successor(state: &State, stack: &StackSpec, prune: bool, owner: &Service, was: &Route) -> Option<Route> {
    let may_be_renamed =
        (prune || stack.release.is_some()) && stack.services.iter().all(|spec| spec.name != owner.spec.name);
    let serving = stack.services.iter().filter_map(|spec| {
        let route = RevisionRoutes::of(spec).serving(was)?.clone();
        let is_same_program =
            spec.name == owner.spec.name || (may_be_renamed && service_named(state, &spec.name).is_none());
        (is_same_program || route.name() == was.name()).then_some(route)
    });
    serving.max_by_key(|route| (route.host == was.host, route.path.len(), route.exact))
}

/// Whether the history proves that a command has added the guard, and that no files have had it since.
fn is_manual(state: &State, stack: &str, route: &str, has: HasGuard) -> bool {
    let Some(record) = state.stack(stack) else {
        return false;
    };
    let is_guarded = |service: &Service| {
        service
            .spec
            .routes
            .iter()
            .any(|own| has(own) && own.name() == route)
    };
    let newest_first = record.history.iter().rev();
    newest_first
        .take_while(|revision| {
            // A rollback and the hooks of an upgrade have a release too, but take no routes from files.
            let is_upgrade = revision.release.as_ref().is_some_and(|own| !own.is_unfinished)
                && record
                    .result(revision.number)
                    .is_none_or(|result| result.kind == RevisionKind::Deploy);
            revision.source_role == SourceRole::Bypassed && !is_upgrade
        })
        .find(|revision| {
            let before = stacks::objects_at(state, record, revision.number.saturating_sub(1));
            revision.number > record.oldest
                && !before
                    .into_values()
                    .filter_map(Service::of)
                    .any(|s| is_guarded(&s))
        })
        .filter(|revision| !revision.is_automatic)
        .and_then(|revision| record.result(revision.number))
        .is_some_and(|result| result.kind == RevisionKind::Other)
}
