//! Keeps the table of the process, and does the costly part of a change before the workers see it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ingress_core::{ProxyRoute, Table, TableChange, diff};

use crate::calls::Unusable;
use crate::tls::CertificateStore;
use crate::worker::{PreparedChange, PreparedRoute, ProcessState};

/// The map of the table that an entry belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TablePart {
    Hosts,
    Certificates,
    AlpnChallenges,
}

pub(super) struct TableKeeper {
    table: Table,
    certificates: Arc<CertificateStore>,
    process: Arc<ProcessState>,
    unusable: BTreeMap<(TablePart, String), Vec<Unusable>>,
    /// The routes with rules of each host. Their successors take over the counts of rate limits.
    ruled: BTreeMap<String, Vec<Arc<PreparedRoute>>>,
}

impl TableKeeper {
    pub(super) fn new(certificates: Arc<CertificateStore>, process: Arc<ProcessState>) -> Self {
        Self {
            table: Table::default(),
            certificates,
            process,
            unusable: BTreeMap::new(),
            ruled: BTreeMap::new(),
        }
    }

    pub(super) fn change_to(&self, table: &Table) -> TableChange {
        diff(&self.table, table)
    }

    pub(super) fn unusable(&self) -> Vec<Unusable> {
        self.unusable.values().flatten().cloned().collect()
    }

    /// Applies certificates and challenges at once, and returns the rest for the workers.
    pub(super) fn apply(&mut self, change: TableChange) -> PreparedChange {
        let named = |name: &String, result: Result<(), String>| {
            result.err().map(|cause| Unusable {
                name: name.clone(),
                cause,
            })
        };
        for (name, pem) in &change.certificates {
            let result = self.certificates.set_certificate(name, pem.as_ref());
            self.note(TablePart::Certificates, name, named(name, result));
        }
        for (name, key_authorization) in &change.alpn_challenges {
            let result = self.certificates.set_challenge(name, key_authorization.as_ref());
            self.note(TablePart::AlpnChallenges, name, named(name, result));
        }
        for (token, key_authorization) in &change.http_challenges {
            let mut challenges = self.process.http_challenges.write();
            match key_authorization {
                Some(text) => challenges.insert(token.clone(), text.clone()),
                None => challenges.remove(token),
            };
        }
        if let Some(options) = &change.options {
            self.certificates.set_last_resort(options.health_path.is_some());
        }
        let hosts = change.hosts.iter().map(|(host, routes)| {
            (
                host.clone(),
                self.prepare(host, routes.as_deref().unwrap_or_default()),
            )
        });
        let prepared = PreparedChange {
            hosts: hosts.collect(),
            pools: change.pools.clone(),
            options: change.options.clone(),
        };
        self.table.apply(change);
        prepared
    }

    fn prepare(&mut self, host: &str, routes: &[ProxyRoute]) -> Vec<Arc<PreparedRoute>> {
        let old = self.ruled.remove(host).unwrap_or_default();
        let prepare = |route: &ProxyRoute| {
            let old = old.iter().find(|old| old.spec.id == route.id);
            Arc::new(PreparedRoute::new(route.clone(), old.map(Arc::as_ref)))
        };
        let routes: Vec<_> = routes.iter().map(prepare).collect();
        for route in routes.iter().filter(|route| route.rules.is_some()) {
            self.ruled.entry(host.to_owned()).or_default().push(route.clone());
        }
        let unusable = routes.iter().filter_map(|route| {
            route.problem().map(|cause| Unusable {
                name: route.spec.id.clone(),
                cause,
            })
        });
        self.note(TablePart::Hosts, host, unusable);
        routes
    }

    fn note(&mut self, part: TablePart, name: &str, unusable: impl IntoIterator<Item = Unusable>) {
        let (key, unusable) = ((part, name.to_owned()), Vec::from_iter(unusable));
        if unusable.is_empty() {
            self.unusable.remove(&key);
        } else {
            self.unusable.insert(key, unusable);
        }
    }
}
