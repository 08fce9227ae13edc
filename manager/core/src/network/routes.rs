//! The rules for routes that need the state: which nodes serve them, and when they conflict with other services or with the
//! programs of a host.

pub(crate) mod authorities;
pub(crate) mod guards;
pub(crate) mod logins;
pub(crate) mod openings;
pub(crate) mod reach;
pub(crate) mod sharing;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use model::check::{self, RouteClaims, SpecProblem};
use model::object::{Key, Node, NodeState, Object, Secret, Service};
use model::spec::{
    PortSpec, Protocol, PublishMode, ROUTE_HOST_LABEL, ROUTE_PATH_LABEL, ROUTE_PORT_LABEL, Route, RouteAuth,
    RouteProtocol, RouteTls, ServiceSpec,
};
use model::{ServiceId, constraint};

use crate::network::host_ports;
use crate::state::{Kind, State, stack_of_service};

/// Whether a node serves the routes of the cluster and gets their keys.
pub fn serves_routes(state: &State, node: &Node) -> bool {
    (state.cluster()).is_some_and(|cluster| constraint::all_hold(node, &cluster.ingress.constraints))
}

/// Whether a route would get the requests for `host`, the name of the port for users. The proxies keep that name from `*`, but
/// the handshake of a TCP route never names an address.
pub(crate) fn covers(route: &Route, host: &str) -> bool {
    if route.host == "*" {
        return route.protocol == RouteProtocol::Tcp
            && host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    }
    routing::covers_host(&route.host, host)
}

/// The present version of the secret that a route names.
pub fn secret_named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Secret>> {
    let Key::Secret(id) = state.named(Kind::Secret, name)? else {
        return None;
    };
    state.secret(id)
}

/// The service that a forward login or `allow_from` names.
pub fn service_named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Service>> {
    let Key::Service(id) = state.named(Kind::Service, name)? else {
        return None;
    };
    state.service(id)
}

/// The reason why the cluster cannot serve a route.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RouteError {
    #[error(transparent)]
    Invalid(SpecProblem),
    #[error(transparent)]
    Claimed(SpecProblem),
    #[error("service {service}: route \"{route}\": {lack}")]
    Lacks {
        service: String,
        route: String,
        lack: Lack,
    },
    #[error("service {service}: login {login}: {lack}")]
    LoginLacks {
        service: String,
        login: String,
        lack: Lack,
    },
    #[error(
        "E_PORT_IN_USE: routes need port {port}/tcp, and service {service} publishes it: give that service a route instead of the port, or publish another port"
    )]
    Published { port: u16, service: String },
    #[error(
        "E_PORT_IN_USE: routes need port {port}/tcp, which is in use on node {node} by {program}: stop that program, or leave the node out with `rswarm swarm update --ingress-constraint`"
    )]
    InUse {
        port: u16,
        node: String,
        program: String,
    },
}

/// Something that a route needs, and the cluster does not have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Lack {
    #[error("secret {0} not found: create it with `rswarm secret create`, or declare it in the stack")]
    Secret(String),
    #[error("secret {0} has a driver or is a template, so only a task can read it: use a plain secret")]
    PlainSecret(String),
    #[error(
        "login {0} not found: define it in `logins` of a service, or deploy the stack that defines it first"
    )]
    Login(String),
    #[error(
        "the certificate of a wildcard needs DNS-01: name a job with `rswarm swarm update --acme-dns-job SERVICE`, or give the route a secret with a certificate"
    )]
    DnsJob,
    #[error("the tasks have no address, because the network ingress is missing: give the service a network")]
    Network,
    #[error("users reach the cluster at {0}, and the route would get their logins: choose another host name")]
    OwnName(String),
}

/// Checks that the `changed` services of `after` can have their routes and ports. A problem that `before` has already
/// refuses no change, so that it does not block its own repair.
pub(crate) fn check(before: &State, after: &State, changed: &[ServiceId]) -> Result<(), RouteError> {
    let services = || changed.iter().filter_map(|id| after.service(*id));
    for service in services() {
        check_logins(
            after,
            &service.spec,
            before.service(service.id).map(|old| &*old.spec),
        )?;
        let old = before.service(service.id).map(|old| old.spec.effective_routes());
        let old = old.unwrap_or_default();
        let known: BTreeMap<String, &Route> = old.iter().map(|route| (route.name(), route)).collect();
        let routes = service.spec.effective_routes();
        for route in routes
            .iter()
            .filter(|route| known.get(&route.name()) != Some(route))
        {
            if let Some(lack) = lack(after, &service.spec, route) {
                let (service, route) = (service.spec.name.clone(), route.name());
                return Err(RouteError::Lacks { service, route, lack });
            }
        }
    }
    if services().any(|s| has_claims(&s.spec)) {
        check_claims(after, changed)?;
        check_together(before, after, changed)?;
    }
    if services().any(|s| s.spec.has_routes() || !s.spec.endpoint.ports.is_empty()) {
        check_ports(before, after)?;
    }
    Ok(())
}

fn lack(state: &State, spec: &ServiceSpec, route: &Route) -> Option<Lack> {
    if let Some(api) = state.api().filter(|api| covers(route, &api.host)) {
        return Some(Lack::OwnName(api.host.clone()));
    }
    if let Some(lack) = route.secrets().find_map(|name| lack_of_secret(state, name)) {
        return Some(lack);
    }
    let login = route.auth.as_ref().and_then(RouteAuth::name);
    if let Some(name) = login.filter(|name| logins::definer(state, name).is_none()) {
        return Some(Lack::Login(name.to_owned()));
    }
    if route.tls == RouteTls::Auto && !state.can_issue(&route.host) {
        return Some(Lack::DnsJob);
    }
    let has_address = spec.task.host_network || !spec.task.networks.is_empty() || state.ingress().is_some();
    (!has_address).then_some(Lack::Network)
}

fn lack_of_secret(state: &State, name: &str) -> Option<Lack> {
    let Some(secret) = secret_named(state, name) else {
        return Some(Lack::Secret(name.to_owned()));
    };
    (secret.spec.driver.is_some() || secret.spec.is_template).then(|| Lack::PlainSecret(name.to_owned()))
}

fn check_logins(state: &State, spec: &ServiceSpec, old: Option<&ServiceSpec>) -> Result<(), RouteError> {
    for (name, login) in &spec.logins {
        if old.and_then(|old| old.logins.get(name)) != Some(login)
            && let Some(lack) = login.secret().and_then(|secret| lack_of_secret(state, secret))
        {
            let (service, login) = (spec.name.clone(), name.clone());
            return Err(RouteError::LoginLacks { service, login, lack });
        }
    }
    Ok(())
}

fn has_claims(spec: &ServiceSpec) -> bool {
    spec.has_routes() || !spec.logins.is_empty()
}

fn check_claims(state: &State, changed: &[ServiceId]) -> Result<(), RouteError> {
    // Routes conflict only within a host, and a cluster may have thousands of other hosts.
    let hosts = sharing::hosts_of(state, changed);
    let routed = state.services().filter(|s| {
        !s.spec.logins.is_empty()
            || s.spec
                .effective_routes()
                .iter()
                .any(|route| hosts.contains(&route.host))
    });
    let mut all: Vec<_> = routed
        .map(|s| (changed.contains(&s.id), s, Object::Service(s.clone())))
        .collect();
    all.sort_by_key(|(is_changed, ..)| *is_changed);
    let mut claims = RouteClaims::default();
    for (is_changed, service, object) in &all {
        // Only a claimant with a stack gets the advice to take a route, which a transient stack should not do.
        let stack = object
            .stack()
            .filter(|name| !*is_changed || state.transient(name).is_none());
        let first = claims.claim(stack, &service.spec).into_iter().next();
        if let Some(problem) = first.filter(|_| *is_changed) {
            return Err(RouteError::Claimed(problem));
        }
    }
    Ok(())
}

fn check_together(before: &State, after: &State, changed: &[ServiceId]) -> Result<(), RouteError> {
    let all = Vec::from_iter(after.services().map(|service| service.spec.effective_routes()));
    let map = check::RouteMap::new(all.iter().flat_map(|routes| routes.iter()));
    for service in changed.iter().filter_map(|id| after.service(*id)) {
        let earlier = before.service(service.id).map(|old| old.spec.effective_routes());
        let problems = map.problems(&service.spec, &earlier.unwrap_or_default());
        if let Some(problem) = problems.into_iter().next() {
            return Err(RouteError::Invalid(problem));
        }
    }
    Ok(())
}

/// Checks that no service or program takes the ports of a proxy in `after`, unless it does so in `before`.
pub(crate) fn check_ports(before: &State, after: &State) -> Result<(), RouteError> {
    let conflicts = new_port_conflicts(before, after, &Service::holds_ports);
    conflicts.into_values().next().map_or(Ok(()), Err)
}

/// The conflicts with a proxy that `before` lacks, among nodes and the services that pass `counts`.
pub(crate) fn new_port_conflicts(
    before: &State,
    after: &State,
    counts: &dyn Fn(&Service) -> bool,
) -> BTreeMap<(Key, u16), RouteError> {
    let mut conflicts = port_conflicts(after, counts);
    if !conflicts.is_empty() {
        let known = port_conflicts(before, counts);
        conflicts.retain(|holder, _| !known.contains_key(holder));
    }
    conflicts
}

/// The services and nodes that take a port from a proxy, each with that port.
fn port_conflicts(state: &State, counts: &dyn Fn(&Service) -> bool) -> BTreeMap<(Key, u16), RouteError> {
    let mut conflicts = BTreeMap::new();
    if !state.has_health_path() && !state.has_routes() {
        return conflicts;
    }
    let mut listeners: BTreeMap<SocketAddr, Vec<&Node>> = BTreeMap::new();
    for node in state.nodes().filter(|node| serves_routes(state, node)) {
        for at in node.description.proxy_addresses() {
            listeners.entry(at).or_default().push(node);
        }
    }
    for (at, nodes) in &listeners {
        let (port, needed) = (at.port(), as_port(*at));
        // The reports of nodes that are down are old.
        for node in nodes.iter().filter(|n| n.status.state != NodeState::Down) {
            if let Some(used) = host_ports::in_use(node, &needed) {
                let (key, program) = (Key::Node(node.id), host_ports::name(used));
                let node = node.description.hostname.clone();
                conflicts.insert((key, port), RouteError::InUse { port, node, program });
            }
        }
        for service in state.services_at_port(port) {
            let may_run_there =
                |node: &&Node| constraint::all_hold(node, &service.spec.task.placement.constraints);
            let takes = |p: &PortSpec| {
                p.collides(&needed) && (p.mode == PublishMode::Ingress || nodes.iter().any(may_run_there))
            };
            if counts(service) && service.spec.endpoint.ports.iter().any(takes) {
                let (key, service) = (Key::Service(service.id), service.spec.name.clone());
                conflicts.insert((key, port), RouteError::Published { port, service });
            }
        }
    }
    conflicts
}

/// The published port that would take the same clients as a proxy.
fn as_port(at: SocketAddr) -> PortSpec {
    PortSpec {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: at.port(),
        published: at.port(),
        mode: PublishMode::Ingress,
        host_ip: if at.ip().is_unspecified() {
            String::new()
        } else {
            at.ip().to_string()
        },
        proxy: false,
    }
}

/// Checks that a rollback can give a service the routes and ports of an earlier spec. The autoscale rule stays in a rollback.
pub(crate) fn check_restored(
    state: &State,
    service: &Service,
    earlier: &ServiceSpec,
) -> Result<(), RouteError> {
    let mut spec = earlier.clone();
    spec.autoscale.clone_from(&service.spec.autoscale);
    if spec.effective_routes() == service.spec.effective_routes()
        && spec.endpoint == service.spec.endpoint
        && spec.logins == service.spec.logins
    {
        return Ok(());
    }
    if let Some(problem) = check::routes(&spec).into_iter().next() {
        return Err(RouteError::Invalid(problem));
    }
    let mut after = crate::state::Scratch::new(state);
    after.edit_service(service.id, |s| s.spec = Arc::new(spec));
    check(state, &after, &[service.id])
}

/// Why a rollback must leave the routes of a service as they are. All users of its stack read this, so it names no rival.
pub(crate) fn why_kept(
    state: &State,
    service: &Service,
    earlier: &ServiceSpec,
    to: Option<u64>,
) -> Option<String> {
    match check_restored(state, service, earlier) {
        Err(RouteError::Claimed(_)) => {
            return Some("an earlier route or login conflicts with another service".into());
        }
        Err(why) => return Some(why.to_string()),
        Ok(()) => {}
    }
    // The leader may end such a rollout by itself, and no policy judges its writes.
    if to.is_some() || !service.is_between_specs() {
        return None;
    }
    let stack = stack_of_service(service);
    let enters_host = || {
        let shares = sharing::HostShares::new(state, state, stack);
        (earlier.effective_routes().iter()).any(|route| shares.entered(route).is_some())
    };
    (state.has_route_policy(stack) && enters_host() || !logins::adopted(state, stack, earlier).is_empty())
        .then(|| "an earlier route or login affects other stacks, so only a deploy brings it back".into())
}

/// Gives `spec` the routes, logins and published ports of `present`, for a rollback that cannot restore its own. The routes reach the
/// restored tasks as they did.
pub(crate) fn keep(spec: &mut ServiceSpec, present: &ServiceSpec) {
    let earlier = std::mem::replace(&mut spec.routes, present.routes.clone());
    let earlier = BTreeMap::from_iter(earlier.into_iter().map(|route| (route.name(), route)));
    for route in &mut spec.routes {
        if let Some(was) = earlier.get(&route.name()).filter(|was| route.may_lead_to(was)) {
            route.take_port_of(was);
        }
    }
    spec.logins.clone_from(&present.logins);
    spec.endpoint.clone_from(&present.endpoint);
    spec.update.judges_canaries &= present.has_routes();
    for key in [ROUTE_HOST_LABEL, ROUTE_PATH_LABEL, ROUTE_PORT_LABEL] {
        match present.labels.get(key) {
            Some(value) => spec.labels.insert(key.to_owned(), value.clone()),
            None => spec.labels.remove(key),
        };
    }
}
