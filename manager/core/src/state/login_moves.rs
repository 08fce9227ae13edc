//! Keeps a forward login as it was, until a task has opened its new address.

use std::collections::BTreeMap;

use model::ServiceId;
use model::object::{Key, LoginMove, Service, UpdateState};
use model::route_ports::PortStanding;
use model::spec::{LoginAddress, RouteAuth, ServiceMode, TaskPort};

use super::{Kind, State};

/// The service that defines the login with this name.
pub(crate) fn definer<'a>(state: &'a State, name: &str) -> Option<&'a Service> {
    (state.services().map(|service| &**service)).find(|service| service.spec.logins.contains_key(name))
}

/// The logins of a spec, by [`LoginMove::is_of_route`] and [`LoginMove::name`].
fn written(service: &Service) -> BTreeMap<(bool, String), &RouteAuth> {
    let named = service
        .spec
        .logins
        .iter()
        .map(|(name, login)| ((false, name.clone()), login));
    let own = service
        .spec
        .routes
        .iter()
        .filter_map(|route| route.auth.as_ref().map(|login| ((true, route.name()), login)));
    named.chain(own).collect()
}

/// The moves of a service of `after`.
pub(super) fn renewed(before: &State, after: &State, service: &Service) -> Vec<LoginMove> {
    let own = before.service(service.id).map(|old| &**old);
    if own.is_some_and(|old| old.spec == service.spec) {
        return service.login_moves.clone();
    }
    let of_routes = own.map(written).unwrap_or_default();
    let moves = written(service).into_iter().filter_map(|(key, login)| {
        // A named login may come from another service.
        let (old, was) = if key.0 {
            (own?, *of_routes.get(&key)?)
        } else {
            let old = definer(before, &key.1)?;
            (old, old.spec.logins.get(&key.1)?)
        };
        let known = old
            .login_moves
            .iter()
            .find(|m| m.is_of_route == key.0 && m.name == key.1);
        let was = known.map_or_else(|| was.clone(), LoginMove::earlier);
        let (from, to) = (was.address()?, login.address()?);
        let earlier_service = match known {
            Some(known) => known.earlier_service,
            None => server(before, from).map(|server| server.id),
        };
        let stays = earlier_service.is_some() || server(after, from).is_some();
        let works = stays && (known.is_some() || is_open(before, from));
        if (from.service, from.port) == (to.service, to.port) || !works {
            return None;
        }
        let (
            RouteAuth::Forward { url, .. },
            RouteAuth::Forward {
                url: earlier_url,
                headers,
            },
        ) = (login, was)
        else {
            return None;
        };
        let begun = LoginMove {
            is_of_route: key.0,
            name: key.1,
            url: url.clone(),
            earlier_url,
            earlier_service,
            earlier_headers: headers,
            has_failed: false,
        };
        // Only a plan ends a move that has an earlier server, because it lets the proxies reach that one for a while.
        advanced(after, &begun).or(earlier_service.map(|_| begun))
    });
    moves.collect()
}

/// A move after the latest reports of the tasks; `None` if it is over, or if no task is wanted that could end it.
pub(crate) fn advanced(state: &State, known: &LoginMove) -> Option<LoginMove> {
    let at = LoginAddress::parse(&known.url).filter(|at| !is_open(state, *at))?;
    let server = server(state, at)?;
    // If the earlier service has had to stop, the route uses the new login at once.
    let has_ended =
        |id| state.service(id).is_none() && !state.tasks_of_service(id).any(|task| task.is_live());
    if known.earlier_service.is_some_and(has_ended)
        || server.is_stopped
        || server.is_asleep
        || matches!(server.spec.mode, ServiceMode::Replicated { replicas: 0 })
    {
        return None;
    }
    let is_closed = state.tasks_of_service(server.id).any(|task| {
        task.is_live()
            && task.is_ready()
            && server.is_current(task)
            && server.port_standing(task, [&TaskPort::plain(at.port)]) > PortStanding::Pending
    });
    let rollout = server.update.as_ref().map(|update| update.state);
    Some(LoginMove {
        has_failed: is_closed || matches!(rollout, Some(UpdateState::Paused | UpdateState::RollbackPaused)),
        ..known.clone()
    })
}

/// Whether the plan of a service advances a move. Any plan ends a move whose server is gone.
pub(crate) fn concerns(state: &State, known: &LoginMove, id: ServiceId) -> bool {
    let found = LoginAddress::parse(&known.url).and_then(|at| server(state, at));
    found.is_none_or(|server| server.id == id)
}

/// The services at the new addresses of the logins of `owner`.
pub(crate) fn next_servers<'a>(state: &'a State, owner: &'a Service) -> impl Iterator<Item = ServiceId> {
    let addresses = owner
        .login_moves
        .iter()
        .filter_map(|known| LoginAddress::parse(&known.url));
    addresses.filter_map(|at| Some(server(state, at)?.id))
}

fn server<'a>(state: &'a State, at: LoginAddress<'_>) -> Option<&'a Service> {
    let Key::Service(id) = state.named(Kind::Service, at.service)? else {
        return None;
    };
    state.service(id).map(|service| &**service)
}

fn is_open(state: &State, at: LoginAddress<'_>) -> bool {
    server(state, at).is_some_and(|server| {
        state.tasks_of_service(server.id).any(|task| {
            task.is_live()
                && task.is_ready()
                && server.port_standing(task, [&TaskPort::plain(at.port)]) == PortStanding::Open
        })
    })
}
