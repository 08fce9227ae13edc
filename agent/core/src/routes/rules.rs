//! Puts the rules of a route and its TLS to the tasks into the table.

use std::collections::{BTreeMap, BTreeSet};

use ingress_core::{BackendTls, ProxyCors, ProxyPage, ProxyRate, ProxyRules, TcpMode};
use model::assignment::{AssignmentSet, ServiceAccess, ServiceEndpoints};
use model::spec::{Hsts, LoginAddress, PageSource, Route, RouteProtocol, RouteRules, RouteTls, TaskPort};

use super::{TableBuilder, is_unfit, split_pem};

pub(super) fn tcp_mode(route: &Route) -> Option<TcpMode> {
    match route.protocol {
        RouteProtocol::Http1 | RouteProtocol::Http2 => None,
        RouteProtocol::Tcp if route.tls == RouteTls::Passthrough => Some(TcpMode::Passthrough),
        RouteProtocol::Tcp => Some(TcpMode::Terminate),
    }
}

/// The check of the tasks at a port with TLS. Without its authorities, it trusts nobody.
pub(crate) fn backend_tls(
    port: &TaskPort,
    set: &AssignmentSet,
    access: &ServiceAccess,
) -> Option<BackendTls> {
    let tls = port.tls.as_ref()?;
    let authorities = tls.authority().map(|name| {
        // The authorities of a service have a size limit, so they may lack a secret that the proxy has.
        let of_proxy = || {
            let secret = set.ingress.as_ref()?.secrets.get(&name)?;
            Some(split_pem(&String::from_utf8_lossy(&secret.spec.data)).chain)
        };
        access
            .authorities
            .get(&name)
            .cloned()
            .or_else(of_proxy)
            .unwrap_or_default()
    });
    Some(BackendTls {
        server_name: tls.server_name.trim_matches(['[', ']']).to_owned(),
        authorities,
        skips_check: tls.insecure_skip_verify,
    })
}

impl TableBuilder<'_> {
    /// Adds the pool that answers a route, and notes its problems. Returns its key.
    pub(super) fn add_pool_of_route(&mut self, service: &ServiceEndpoints, route: &Route) -> String {
        let key = self.add_pool(service, &route.task_port());
        if self
            .wanted
            .table
            .pools
            .get(&key)
            .is_some_and(|pool| !pool.others.is_empty())
        {
            let name = &service.name;
            let problem = format!(
                "some tasks get their requests with an earlier protocol or task_tls: see rswarm service ps {name}"
            );
            self.wanted.problems.entry(route.name()).or_insert(problem);
        }
        let (tasks, port) = (&service.backends, route.task_port());
        if !tasks.is_empty() && tasks.iter().all(|task| is_unfit(service, task, &port)) {
            let name = &service.name;
            let problem = format!(
                "the route gets only the new tasks, and none of them is ready: see rswarm service ps {name}"
            );
            self.wanted.problems.insert(route.name(), problem);
        }
        if let Some(name) = route.ca_secret() {
            self.secret(route, name);
        }
        key
    }

    /// The rules of a route. A route without rules has none in the table, so that its requests pay nothing for them.
    pub(super) fn rules(&mut self, route: &Route) -> Option<Box<ProxyRules>> {
        if route.rules.is_empty() {
            return None;
        }
        let RouteRules {
            mut request_headers,
            mut response_headers,
            hsts,
            cors,
            compress,
            error_pages,
            maintenance,
            rate_limit,
            max_body,
            raw_path,
            add_prefix,
        } = route.rules.clone();
        // The port that the client has called would not fit another scheme or host.
        if ["x-forwarded-proto", "x-forwarded-host"]
            .iter()
            .any(|name| request_headers.contains_key(*name))
        {
            request_headers.entry("x-forwarded-port".into()).or_default();
        }
        response_headers.extend(hsts.map(|hsts| (Hsts::HEADER.to_owned(), hsts.header_value())));
        let (maintenance_except, html) = maintenance.map(|closed| (closed.except, closed.page)).unzip();
        let pages = (error_pages.into_iter())
            .filter_map(|page| Some((page.statuses, self.page(route, page.source)?)));
        Some(Box::new(ProxyRules {
            request_headers,
            response_headers,
            cors: cors.map(|cors| ProxyCors {
                origins: cors.origins,
                methods: cors.methods,
                headers: cors.headers,
                expose: cors.expose,
                credentials: cors.credentials,
                max_age: cors.max_age,
            }),
            compress,
            error_pages: pages.collect(),
            maintenance_except,
            maintenance_page: html.unwrap_or_default(),
            rate_limit: rate_limit.map(|limit| ProxyRate {
                interval: limit.period / limit.average.max(1),
                burst: limit.burst,
            }),
            max_body,
            raw_path,
            add_prefix,
        }))
    }

    /// Browsers apply HSTS to a whole host. So the tasks of a guest may not send it on a shared host, unless their stack has the route for
    /// all paths. A rule for the header stays, because the managers have admitted it.
    pub(super) fn remove_hsts_of_guests(&mut self) {
        let set = self.set;
        if !set.services.values().any(|service| service.access.is_guest) {
            return;
        }
        let mut guests: BTreeSet<String> = BTreeSet::new();
        let mut hosts: BTreeMap<&str, BTreeMap<&str, Vec<&Route>>> = BTreeMap::new();
        for service in set.services.values().filter(|service| !service.gone) {
            for route in &service.access.routes {
                guests.extend(service.access.is_guest.then(|| route.name()));
                let stacks = hosts.entry(route.host.as_str()).or_default();
                stacks.entry(service.stack.as_str()).or_default().push(route);
            }
        }
        for (host, mut stacks) in hosts.into_iter().filter(|(_, stacks)| stacks.len() > 1) {
            stacks.retain(|_, routes| !routes.iter().any(|route| route.has_all_paths()));
            let partial: BTreeSet<String> = stacks.into_values().flatten().map(Route::name).collect();
            let entries = self.wanted.table.hosts.get_mut(host).into_iter().flatten();
            for entry in entries.filter(|entry| partial.contains(&entry.id) && guests.contains(&entry.id)) {
                let headers = &mut entry.rules.get_or_insert_default().response_headers;
                headers.entry(Hsts::HEADER.to_owned()).or_default();
            }
        }
    }

    /// An error page; `None` if its service is missing.
    fn page(&mut self, route: &Route, source: PageSource) -> Option<ProxyPage> {
        let url = match source {
            PageSource::Html(html) => return Some(ProxyPage::Html(html)),
            PageSource::Url(url) => url,
        };
        let at = LoginAddress::parse(&url)?;
        let Some(service) = self.logins.get(at.service).copied() else {
            let problem =
                format!("no service answers at {url}, so errors lack their page: create that service");
            self.wanted.problems.entry(route.name()).or_insert(problem);
            return None;
        };
        Some(ProxyPage::Fetched {
            pool: self.add_pool(service, &TaskPort::plain(at.port)),
            authority: format!("{}:{}", at.service, at.port),
            path: at.path.to_owned(),
        })
    }
}
