//! Finds the conflicts between the routes and logins of different services.

use std::collections::BTreeMap;

use super::route::source;
use super::{Problems, SpecPart, SpecProblem};
use crate::spec::{Route, RouteTls, ServiceSpec};

/// A service with routes, and its stack; `None` for a service outside of stacks.
#[derive(Debug, Clone, Copy)]
struct Claimant<'a> {
    service: &'a str,
    stack: Option<&'a str>,
}

impl Claimant<'_> {
    /// The words for this service in a problem of `rival`, and the further way out if their stacks differ.
    fn described_to(self, rival: Claimant<'_>, effect: &str) -> (String, String) {
        if self.stack == rival.stack {
            return (format!("service {}", self.service), String::new());
        }
        let of = (self.stack).map_or("outside of stacks".into(), |stack| format!("of stack {stack}"));
        let way_out = (rival.stack).map(|_| format!(", or {effect} by a deploy with --take-routes"));
        (
            format!("service {} {of}", self.service),
            way_out.unwrap_or_default(),
        )
    }
}

#[derive(Debug)]
struct ClaimedHost<'a> {
    first: Claimant<'a>,
    tls: RouteTls,
    /// The service of each route, by its name.
    paths: BTreeMap<String, Claimant<'a>>,
}

/// The hosts, paths and logins that services have claimed.
#[derive(Debug, Default)]
pub struct RouteClaims<'a> {
    hosts: BTreeMap<String, ClaimedHost<'a>>,
    logins: BTreeMap<&'a str, Claimant<'a>>,
}

impl<'a> RouteClaims<'a> {
    /// Adds the routes and logins of a service of `stack`, and returns their conflicts with those of the services before it.
    pub fn claim(&mut self, stack: Option<&'a str>, spec: &'a ServiceSpec) -> Vec<SpecProblem> {
        let mut out = Problems::of("service", &spec.name);
        let service = spec.name.as_str();
        let by = Claimant { service, stack };
        for (index, route) in spec.effective_routes().iter().enumerate() {
            if let Some(why) = self.conflict(by, route) {
                let (part, entry) = source(spec, index);
                out.add_entry(part, entry, format!("route \"{}\": {why}", route.name()));
            }
            let host = (self.hosts.entry(route.host.clone())).or_insert_with(|| ClaimedHost {
                first: by,
                tls: route.tls.clone(),
                paths: BTreeMap::new(),
            });
            host.paths.entry(route.name()).or_insert(by);
        }
        for name in spec.logins.keys() {
            let first = *self.logins.entry(name.as_str()).or_insert(by);
            if first.service != service {
                let (other, or_take) = first.described_to(by, "move it");
                let why = format!("login {name}: {other} defines it too: remove one definition{or_take}");
                out.add_entry(SpecPart::Logins, name, why);
            }
        }
        out.all
    }

    fn conflict(&self, by: Claimant<'_>, route: &Route) -> Option<String> {
        let host = self.hosts.get(&route.host)?;
        if let Some(other) = (host.paths.get(&route.name())).filter(|other| other.service != by.service) {
            let (other, or_take) = other.described_to(by, "move it");
            return Some(format!(
                "{other} has the same route: choose another host or path{or_take}"
            ));
        }
        (host.tls != route.tls).then(|| {
            let tls = match &host.tls {
                RouteTls::Auto => "auto".into(),
                RouteTls::Off => "off".into(),
                RouteTls::Passthrough => "passthrough".into(),
                RouteTls::Secret(name) => format!("from secret {name}"),
            };
            let (other, or_take) = host.first.described_to(by, "change the tls of a host that the stack has");
            format!(
                "{other} has this host with tls {tls}, and a host has one certificate: give all its routes the same tls{or_take}"
            )
        })
    }
}
