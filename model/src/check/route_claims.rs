//! Finds the conflicts between the routes of different services.

use std::collections::BTreeMap;

use super::route::source;
use super::{Problems, SpecProblem};
use crate::spec::{Route, RouteTls, ServiceSpec};

/// A service with routes, and its stack; `None` for a service outside of stacks.
#[derive(Debug, Clone, Copy)]
struct Claimant<'a> {
    service: &'a str,
    stack: Option<&'a str>,
}

#[derive(Debug)]
struct ClaimedHost<'a> {
    first: Claimant<'a>,
    tls: RouteTls,
    /// The service of each route, by its name.
    paths: BTreeMap<String, &'a str>,
}

/// The hosts and paths that services have claimed.
#[derive(Debug, Default)]
pub struct RouteClaims<'a> {
    hosts: BTreeMap<String, ClaimedHost<'a>>,
    /// For each domain and stack, one host that a wildcard of the domain would match, and its service.
    below: BTreeMap<String, BTreeMap<Option<&'a str>, (String, &'a str)>>,
}

impl<'a> RouteClaims<'a> {
    /// Adds the routes of a service of `stack`, and returns their conflicts with those of the services before it.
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
            host.paths.entry(route.name()).or_insert(service);
            if let Some((_, domain)) = route.host.split_once('.') {
                let stacks = self.below.entry(domain.to_owned()).or_default();
                stacks
                    .entry(stack)
                    .or_insert_with(|| (route.host.clone(), service));
            }
        }
        out.all
    }

    fn conflict(&self, by: Claimant<'_>, route: &Route) -> Option<String> {
        if let Some((host, other)) = self.host_of_other_stack(by, &route.host) {
            let of = (other.stack).map_or("outside of stacks".into(), |stack| format!("of stack {stack}"));
            return Some(format!(
                "the host {host} belongs to service {} {of}, and two stacks cannot share a host: choose another host, or remove that route first",
                other.service
            ));
        }
        let host = self.hosts.get(&route.host)?;
        if let Some(other) = (host.paths.get(&route.name())).filter(|other| **other != by.service) {
            return Some(format!(
                "service {other} has the same route: choose another host or path"
            ));
        }
        (host.tls != route.tls).then(|| {
            let tls = match &host.tls {
                RouteTls::Auto => "auto".into(),
                RouteTls::Off => "off".into(),
RouteTls::Passthrough => "passthrough".into(),
                RouteTls::Secret(name) => format!("from secret {name}"),
            };
            format!(
                "service {} has this host with tls {tls}, and a host has one certificate: give all its routes the same tls",
                host.first.service
            )
        })
    }

    /// A host of another stack that equals `host`, matches it as a wildcard, or is matched by it.
    fn host_of_other_stack(&self, by: Claimant<'_>, host: &str) -> Option<(&str, Claimant<'a>)> {
        let foreign = |name: &str| {
            let (name, claimed) = self.hosts.get_key_value(name)?;
            (claimed.first.stack != by.stack).then_some((name.as_str(), claimed.first))
        };
        foreign(host).or_else(|| match host.split_once('.')? {
            ("*", domain) => {
                let mut stacks = self.below.get(domain)?.iter();
                let (&stack, (name, service)) = stacks.find(|(stack, _)| **stack != by.stack)?;
                Some((name.as_str(), Claimant { service, stack }))
            }
            (_, domain) => foreign(&format!("*.{domain}")),
        })
    }
}
