//! The table for a process of the proxy whose build would ignore the rules of routes, exact paths, TCP and TLS to tasks.

use ingress_core::{ProxyRoute, Table};

/// Returns a table in which each host that needs one of these answers 503.
///
/// The whole host closes, because the requests of a missing route would go to its neighbour or to a wildcard.
pub fn without_rules(table: &Table) -> Table {
    let is_newer = |route: &ProxyRoute| {
        let has_tls = table
            .pools
            .get(&route.pool)
            .is_some_and(|pool| pool.tls.is_some() || pool.others.iter().any(|other| other.tls.is_some()));
        has_tls || route.exact || route.tcp.is_some() || route.rules.is_some()
    };
    let mut older = table.clone();
    for (host, routes) in &mut older.hosts {
        if routes.iter().any(is_newer) {
            *routes = vec![ProxyRoute {
                id: host.clone(),
                ..ProxyRoute::default()
            }];
        }
    }
    older
}

#[cfg(test)]
mod tests {
    use ingress_core::{BackendTls, TcpMode};

    use super::*;

    #[test]
    fn a_host_that_an_older_proxy_would_misread_reaches_no_pool() {
        type Row = (fn(&mut ProxyRoute), &'static str);
        let rows: [Row; 5] = [
            (|route| route.sticky = true, "plain"),
            (|route| route.exact = true, ""),
            (|route| route.tcp = Some(TcpMode::Passthrough), ""),
            (|route| route.rules = Some(Box::default()), ""),
            (|route| route.pool = "tls".into(), ""),
        ];
        for (edit, wanted) in rows {
            let mut table = Table::default();
            table.pools.entry("tls".into()).or_default().tls = Some(BackendTls::default());
            let mut routes = vec![
                ProxyRoute {
                    pool: "plain".into(),
                    ..ProxyRoute::default()
                };
                2
            ];
            table.hosts.insert("*.test".into(), routes.clone());
            edit(&mut routes[0]);
            table.hosts.insert("a.test".into(), routes);
            let older = without_rules(&table);
            assert_eq!(older.find_route("a.test", "/").unwrap().pool, wanted);
            assert_eq!(older.find_route("b.test", "/").unwrap().pool, "plain");
        }
    }
}
