//! Puts the rules of a route and its TLS to the tasks into the table.

use std::collections::{BTreeMap, BTreeSet};

use ingress_core::{BackendTls, ProxyCors, ProxyPage, ProxyRate, ProxyRules, TcpMode};
use model::assignment::ServiceEndpoints;
use model::spec::{Hsts, LoginAddress, PageSource, Route, RouteProtocol, RouteRules, RouteTls, TaskTls};

use super::{TableBuilder, pool_key, split_pem};

pub(super) fn tcp_mode(route: &Route) -> Option<TcpMode> {
    match route.protocol {
        RouteProtocol::Http1 | RouteProtocol::Http2 => None,
        RouteProtocol::Tcp if route.tls == RouteTls::Passthrough => Some(TcpMode::Passthrough),
        RouteProtocol::Tcp => Some(TcpMode::Terminate),
    }
}

/// The check of the tasks of a route. `authorities` is the text of the secret that `tls` names.
pub(crate) fn backend_tls(route: &Route, tls: &TaskTls, authorities: Option<&str>) -> BackendTls {
    let name = match tls.server_name.as_str() {
        "" if !route.host.contains('*') => route.host.as_str(),
        name => name,
    };
    BackendTls {
        server_name: name.trim_matches(['[', ']']).to_owned(),
        authorities: authorities.map(|text| split_pem(text).chain),
        skips_check: tls.insecure_skip_verify,
    }
}

impl TableBuilder<'_> {
    /// Adds the pool that answers a route, and returns its key. Routes share a pool only if they check its tasks in the same way.
    pub(super) fn add_pool_of_route(&mut self, service: &ServiceEndpoints, route: &Route) -> String {
        let Some(tls) = &route.task_tls else {
            return self.add_pool(service, route.port, route.protocol);
        };
        // Without its secret, the pool trusts nobody.
        let text = (route.ca_secret()).map(|secret| self.secret(route, secret).unwrap_or_default());
        let checks = backend_tls(route, tls, text.as_deref());
        let name = &checks.server_name;
        let plain = pool_key(service.id, route.port, route.protocol);
        let key = format!("{plain}:tls:{name}:{}:{}", tls.ca_secret, checks.skips_check);
        let key = self.add_pool_as(key, service, route.port, route.protocol);
        if let Some(pool) = self.wanted.table.pools.get_mut(&key) {
            pool.tls = Some(checks);
        }
        key
    }

    /// The rules of a route. A route without rules has none in the table, so that its requests pay nothing for them.
    pub(super) fn rules(&mut self, route: &Route) -> Option<Box<ProxyRules>> {
        if route.rules.is_empty() {
            return None;
        }
        let RouteRules {
            request_headers,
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

    /// Browsers apply HSTS to a whole host. So on a shared host, only the tasks of the stack with the route for all paths may send it.
    /// A rule for the header stays, because the managers have admitted it.
    pub(super) fn remove_hsts_of_guests(&mut self) {
        let set = self.set;
        let mut hosts: BTreeMap<&str, BTreeMap<&str, Vec<&Route>>> = BTreeMap::new();
        for service in set.services.values().filter(|service| !service.gone) {
            for route in &service.access.routes {
                let stacks = hosts.entry(route.host.as_str()).or_default();
                stacks.entry(service.stack.as_str()).or_default().push(route);
            }
        }
        for (host, mut stacks) in hosts.into_iter().filter(|(_, stacks)| stacks.len() > 1) {
            stacks.retain(|_, routes| !routes.iter().any(|route| route.has_all_paths()));
            let guests: BTreeSet<String> = stacks.into_values().flatten().map(Route::name).collect();
            let entries = self.wanted.table.hosts.get_mut(host).into_iter().flatten();
            for entry in entries.filter(|entry| guests.contains(&entry.id)) {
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
            pool: self.add_pool(service, at.port, RouteProtocol::Http1),
            authority: format!("{}:{}", at.service, at.port),
            path: at.path.to_owned(),
        })
    }
}
