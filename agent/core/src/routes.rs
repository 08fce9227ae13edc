//! Computes the table of this node's ingress proxy from the assignments.

mod balancer;
pub(crate) mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ingress_core::{
    OtherHandshake, PemCertificate, Pool, PoolBackend, ProxyLogin, ProxyRoute, SHARE_SCALE, Table, split_pem,
};
use model::assignment::{AssignmentSet, Backend, ChallengeKind, IngressAssignment, ServiceEndpoints};
use model::object::RouteHandover;
use model::spec::{Route, RouteAuth, RouteProtocol, RouteTls, SocketPort, TaskPort};
use model::{NodeId, ServiceId, TaskId};

use crate::network_access::routed_address;

/// What the table needs to know about this node besides its assignments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutingNode {
    /// ID of this node.
    pub id: NodeId,
    /// The address at which the proxy reaches tasks in the network of this host.
    pub host_address: IpAddr,
    /// The addresses with which the proxy sees the containers of this host.
    pub container_sources: Vec<IpAddr>,
    /// The address of this host in the subnet of the floating address.
    pub address_in_floating_subnet: Option<IpAddr>,
    /// The port at which the proxy serves HTTPS.
    pub https_port: u16,
    /// Tasks that this node has taken out of load balancing. The managers may not know that yet.
    pub withdrawn: BTreeSet<TaskId>,
}

/// The table of the proxy, and the reasons why routes in it cannot work.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WantedRoutes {
    /// The table.
    pub table: Table,
    /// A sentence for each route with a problem, by the name of the route.
    pub problems: BTreeMap<String, String>,
}

/// The key of the pool with the tasks of a service. The port 0 stands for the default port of each task.
pub fn pool_key(service: ServiceId, port: u16, protocol: RouteProtocol) -> String {
    match protocol {
        RouteProtocol::Http1 => format!("{service}:{port}"),
        RouteProtocol::Http2 => format!("{service}:{port}:http2"),
        RouteProtocol::Tcp => format!("{service}:{port}:tcp"),
    }
}

/// The service of a key from [`pool_key`].
pub fn service_of_pool(key: &str) -> Option<ServiceId> {
    key.split_once(':')?.0.parse().ok()
}

/// Whether two sets of assignments lead to the same table. This is much faster than computing it.
pub fn has_same_routes(old: &AssignmentSet, new: &AssignmentSet) -> bool {
    let [old_services, new_services] =
        [old, new].map(|set| set.services.values().filter(|s| s.access.is_behind_proxy()));
    old.ingress == new.ingress && old.peers == new.peers && old_services.eq(new_services)
}

/// Computes the table that the proxy of `node` needs.
pub fn wanted_routes(set: &AssignmentSet, node: &RoutingNode) -> WantedRoutes {
    let Some(ingress) = &set.ingress else {
        return WantedRoutes::default();
    };
    let services = || set.services.values().filter(|service| !service.gone);
    // A removed service may still answer a login, unless another one has its name.
    let removed = set
        .services
        .values()
        .filter(|service| service.gone && !service.backends.is_empty());
    let logins = removed
        .chain(services())
        .filter(|service| service.access.serves_other_routes);
    let mut builder = TableBuilder {
        set,
        node,
        ingress,
        logins: logins.map(|s| (s.name.as_str(), &**s)).collect(),
        wanted: WantedRoutes::default(),
    };
    builder.add_issued_certificates();
    builder.add_balancer();
    for service in services() {
        let handed_over = handed_over(set, service);
        let kept = kept_hosts(set, service);
        for (earlier, route) in kept.values().flatten() {
            builder.add_route(earlier, route);
        }
        for route in &service.access.routes {
            if kept.contains_key(route.host.as_str()) {
                let name = &service.name;
                let problem = format!(
                    "the host keeps its earlier protocol and tls until the tasks of {name} serve the new ones: see rswarm service ps {name}"
                );
                builder.wanted.problems.insert(route.name(), problem);
                continue;
            }
            match handed_over.get(&route.name()) {
                Some((earlier, handover)) if handover.is_withheld => {
                    if may_withhold(set, earlier, route) {
                        let name = &service.name;
                        let problem = format!(
                            "a wider route answers until a task of {name} is ready: see rswarm service ps {name}"
                        );
                        builder.wanted.problems.insert(route.name(), problem);
                    } else {
                        builder.add_route(service, route);
                    }
                }
                Some((earlier, handover)) => {
                    let name = &service.name;
                    let problem = format!(
                        "the earlier service of the route answers until all tasks of {name} are ready: see rswarm service ps {name}"
                    );
                    builder.wanted.problems.insert(route.name(), problem);
                    builder.add_route(earlier, &handover.applied_to(route));
                }
                None => builder.add_route(service, route),
            }
        }
    }
    builder.remove_hsts_of_guests();
    builder.reserve_api_host();
    let options = &mut builder.wanted.table.options;
    options.trusted_proxies.clone_from(&ingress.trusted_proxies);
    options.container_sources.clone_from(&node.container_sources);
    let floating = ingress.floating.as_ref().map(|told| told.address.addr());
    options.floating_caller = floating.zip(node.address_in_floating_subnet);
    options.https_port = Some(node.https_port);
    builder.wanted
}

struct TableBuilder<'a> {
    set: &'a AssignmentSet,
    node: &'a RoutingNode,
    ingress: &'a IngressAssignment,
    /// The services of forward logins and of error pages, by name.
    logins: BTreeMap<&'a str, &'a ServiceEndpoints>,
    wanted: WantedRoutes,
}

impl TableBuilder<'_> {
    fn add_issued_certificates(&mut self) {
        let table = &mut self.wanted.table;
        for (host, served) in &self.ingress.certificates {
            if !served.chain.is_empty() {
                let (chain, key) = (served.chain.clone(), served.key.clone());
                table
                    .certificates
                    .insert(host.clone(), PemCertificate { chain, key });
            }
            if let Some(challenge) = &served.challenge {
                let (answers, name) = match challenge.kind {
                    ChallengeKind::Http => (&mut table.http_challenges, &challenge.token),
                    ChallengeKind::TlsAlpn => (&mut table.alpn_challenges, host),
                };
                answers.insert(name.clone(), challenge.key_authorization.clone());
            }
        }
    }

    /// Keeps the cookies of the console from the route for any host. The proxy forgets a host without routes, so the name gets
    /// a route without a pool.
    fn reserve_api_host(&mut self) {
        let (hosts, name) = (&mut self.wanted.table.hosts, &self.ingress.api_host);
        if !name.is_empty() && hosts.contains_key("*") {
            let closed = ProxyRoute {
                id: name.clone(),
                ..ProxyRoute::default()
            };
            hosts.insert(name.clone(), vec![closed]);
        }
    }

    fn add_route(&mut self, service: &ServiceEndpoints, route: &Route) {
        let redirect_to = Some(route.redirect_to.clone()).filter(|target| !target.is_empty());
        let pool = match redirect_to {
            Some(_) => String::new(),
            None => self.add_pool_of_route(service, route),
        };
        let lacks_port = |task| port_of(service, task, &route.task_port()).is_none();
        if !pool.is_empty() && route.port == 0 && service.backends.iter().any(lacks_port) {
            let name = &service.name;
            let problem = format!(
                "the image of service {name} exposes no TCP port or several, so its tasks get no requests: give the route a port"
            );
            self.wanted.problems.insert(route.name(), problem);
        }
        if let Some(text) = route.tls_secret().and_then(|name| self.secret(route, name)) {
            let certificates = &mut self.wanted.table.certificates;
            certificates.insert(route.host.clone(), split_pem(&text));
        }
        let entry = ProxyRoute {
            id: route.name(),
            path: route.path.clone(),
            exact: route.exact,
            tcp: rules::tcp_mode(route),
            rules: self.rules(route),
            pool,
            redirect_to,
            https_only: route.tls != RouteTls::Off,
            strip_path: route.strip_path,
            sticky: route.sticky,
            timeout: route.timeout,
            allow: route.allow.clone(),
            login: route.auth.as_ref().map(|auth| self.login(route, auth)),
        };
        let hosts = &mut self.wanted.table.hosts;
        hosts.entry(route.host.clone()).or_default().push(entry);
    }

    /// The text of a secret of a route.
    fn secret(&mut self, route: &Route, name: &str) -> Option<String> {
        let Some(secret) = self.ingress.secrets.get(name) else {
            let problem = format!("secret {name} does not exist: create it, or change the route");
            self.wanted.problems.insert(route.name(), problem);
            return None;
        };
        Some(String::from_utf8_lossy(&secret.spec.data).into_owned())
    }

    /// The login of a route. If its secret or service is missing, it admits nobody.
    fn login(&mut self, route: &Route, auth: &RouteAuth) -> ProxyLogin {
        match auth {
            RouteAuth::Basic { secret } => ProxyLogin::Basic {
                users: self.secret(route, secret).unwrap_or_default(),
            },
            RouteAuth::Named { name } => {
                let problem = format!("no service defines the login {name}, so nobody can log in: define it");
                self.wanted.problems.insert(route.name(), problem);
                ProxyLogin::Basic { users: String::new() }
            }
            RouteAuth::Forward { url, headers } => {
                let found = (route.login()).and_then(|at| Some((*self.logins.get(at.service)?, at)));
                let (pool, authority, path) = if let Some((service, at)) = found {
                    let pool = self.add_pool(service, &TaskPort::plain(at.port));
                    (pool, format!("{}:{}", at.service, at.port), at.path)
                } else {
                    let problem =
                        format!("no service answers at {url}, so nobody can log in: create that service");
                    self.wanted.problems.insert(route.name(), problem);
                    (String::new(), "localhost".to_owned(), "/")
                };
                ProxyLogin::Forward {
                    pool,
                    authority,
                    path: path.to_owned(),
                    copy_headers: headers.clone(),
                }
            }
        }
    }

    /// Adds the pool for a port of a service, unless another route has done so. Returns its key.
    fn add_pool(&mut self, service: &ServiceEndpoints, port: &TaskPort) -> String {
        let mut key = pool_key(service.id, port.number, port.protocol);
        if let Some(tls) = &port.tls {
            key = format!(
                "{key}:tls:{}:{}:{}",
                tls.server_name,
                tls.authority().unwrap_or_default(),
                tls.insecure_skip_verify
            );
        }
        if self.wanted.table.pools.contains_key(&key) {
            return key;
        }
        let (access, node) = (&service.access, self.node);
        let mut others: BTreeMap<TaskPort, BTreeSet<String>> = BTreeMap::new();
        let backend = |task: &Backend| {
            let ip = routed_address(self.set, node.id, task.node, &task.addresses, node.host_address)?;
            let own = port_of(service, task, port)?;
            if (own.protocol, &own.tls) != (port.protocol, &port.tls) {
                others.entry(own.at(0)).or_default().insert(task.task.to_string());
            }
            Some(PoolBackend {
                id: task.task.to_string(),
                address: SocketAddr::new(ip, own.number),
                machine: task.node.map(|id| id.to_string()).unwrap_or_default(),
                is_canary: access.canaries.contains(&task.task),
            })
        };
        let is_ready = |task: &&Backend| !task.is_early && !node.withdrawn.contains(&task.task);
        let fits = |task: &&Backend| !is_unfit(service, task, port);
        let ready = || service.backends.iter().filter(is_ready).filter(fits);
        let lacks_ready_task = ready().next().is_none();
        let stands_in = |task: &&Backend| {
            lacks_ready_task && !node.withdrawn.contains(&task.task) && is_open_early(service, task, port)
        };
        let partly_open = Vec::from_iter(service.others.iter().filter(stands_in).filter(fits));
        // Between the old and the new task of a single replica or of a handover, requests wait instead of failing.
        let expects_task = (service.is_single && service.tasks().next().is_some())
            || !access.handovers.is_empty()
            || !access.unfit_ports.is_empty();
        let is_between_tasks =
            expects_task && !access.is_stopped && lacks_ready_task && partly_open.is_empty();
        let has_listener = ready().any(|task| listens(service, task, port));
        let chosen = ready().filter(|task| !has_listener || listens(service, task, port));
        let backends = chosen.chain(partly_open).filter_map(backend).collect();
        let others = others.into_iter().map(|(own, backends)| OtherHandshake {
            backends,
            http2: own.protocol == RouteProtocol::Http2,
            tls: rules::backend_tls(&own, self.set, access),
        });
        let pool = Pool {
            backends,
            http2: port.protocol == RouteProtocol::Http2,
            tls: rules::backend_tls(port, self.set, access),
            others: others.collect(),
            canary_share: (access.canary_weight).map(|percent| percent.min(100) * (SHARE_SCALE / 100)),
            asleep: access.is_asleep || is_between_tasks,
        };
        self.wanted.table.pools.insert(key.clone(), pool);
        key
    }
}

/// Whether the revision of a task keeps it from the requests of the routes with `port`.
fn is_unfit(service: &ServiceEndpoints, task: &Backend, port: &TaskPort) -> bool {
    let unfit = service.access.unfit_ports.get(&task.task);
    unfit.is_some_and(|ports| ports.contains(port))
}

/// Whether a task that waits for another port has opened that of the routes with `port`.
fn is_open_early(service: &ServiceEndpoints, task: &Backend, port: &TaskPort) -> bool {
    let open = service.access.open_ports.get(&task.task);
    open.is_some_and(|open| port_of(service, task, port).is_some_and(|own| open.contains(&own)))
}

/// Whether a task counts as listening for the routes with `port`.
fn listens(service: &ServiceEndpoints, task: &Backend, port: &TaskPort) -> bool {
    let closed = service.access.closed_ports.get(&task.task);
    port_of(service, task, port)
        .is_some_and(|own| closed.is_none_or(|closed| !closed.contains(&SocketPort::tcp(own.number))))
}

/// The port of a task for the routes with `port`.
fn port_of(service: &ServiceEndpoints, task: &Backend, port: &TaskPort) -> Option<TaskPort> {
    let access = &service.access;
    let moved = access
        .moved_ports
        .get(&task.task)
        .and_then(|moved| moved.get(port));
    moved
        .unwrap_or(port)
        .resolved(access.exposed_ports.get(&task.task).copied(), &service.ports)
}

/// The hosts of a service that keep their routes of an earlier kind, each route with the service that answers it.
fn kept_hosts<'a>(
    set: &'a AssignmentSet,
    service: &'a ServiceEndpoints,
) -> BTreeMap<&'a str, Vec<(&'a ServiceEndpoints, &'a Route)>> {
    let mut hosts: BTreeMap<&str, Vec<(&ServiceEndpoints, &Route)>> = BTreeMap::new();
    let mut lost = BTreeSet::new();
    for handover in service
        .access
        .handovers
        .iter()
        .filter(|handover| handover.is_whole)
    {
        let host = handover.route.host.as_str();
        if let Some(earlier) = set.services.get(&handover.from) {
            hosts.entry(host).or_default().push((&**earlier, &handover.route));
        } else {
            lost.insert(host);
        }
    }
    // Another service may have got a path of the host meanwhile, with guards of its own.
    let others = || {
        set.services
            .values()
            .filter(|s| s.id != service.id)
            .flat_map(|s| &s.access.routes)
    };
    hosts.retain(|host, routes| {
        !lost.contains(host)
            && routes.iter().any(|(earlier, _)| !earlier.backends.is_empty())
            && others().all(|route| route.host != *host)
    });
    hosts
}

/// Whether `earlier` still has a wider route, and no request gets around a guard of `route` while the table lacks it.
fn may_withhold(set: &AssignmentSet, earlier: &ServiceEndpoints, route: &Route) -> bool {
    let all = set.services.values().flat_map(|s| &s.access.routes);
    earlier.access.routes.iter().any(|wider| wider.covers(route))
        && all
            .filter(|wider| wider.covers(route))
            .all(|wider| wider.keeps_guards_of(route))
}

/// The routes of a service that the tasks of other services still answer, by name, each with the way to those tasks.
fn handed_over<'a>(
    set: &'a AssignmentSet,
    service: &'a ServiceEndpoints,
) -> BTreeMap<String, (&'a ServiceEndpoints, &'a RouteHandover)> {
    let partial = service
        .access
        .handovers
        .iter()
        .filter(|handover| !handover.is_whole);
    let served = partial.filter_map(|handover| {
        let earlier = set
            .services
            .get(&handover.from)
            .filter(|s| !s.backends.is_empty())?;
        Some((handover.route.name(), (&**earlier, handover)))
    });
    served.collect()
}

#[cfg(test)]
#[path = "routes_tests.rs"]
mod tests;
