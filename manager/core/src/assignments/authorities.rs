//! Gives the nodes the authorities that sign the certificates of tasks.

use std::collections::BTreeSet;

use model::ServiceId;
use model::assignment::ServiceAccess;
use model::object::{Secret, Service};
use model::spec::TaskTls;

use super::task_ports::rolls_forward;
use crate::network::routes::authorities::trusted;
use crate::state::State;

/// Maximum size of the authorities of one service, in bytes. The largest secret fits.
const AUTHORITIES_MAX: usize = 512 * 1024;

/// Adds the authorities for the routes of an access, and for the earlier ports of its tasks.
pub(super) fn add(access: &mut ServiceAccess, state: &State, service: &Service) {
    let earlier = access.moved_ports.values().flat_map(|ports| ports.values());
    let earlier = BTreeSet::from_iter(earlier.filter_map(|port| port.tls.clone()));
    // The present ones come first, because the size has a bound.
    for tls in service.spec.authorities().chain(&earlier) {
        add_one(access, state, service, tls);
    }
    if rolls_forward(service) && !service.earlier_authorities.is_empty() {
        let shared = service.spec.authorities().filter(|tls| tls.ca_version.is_none());
        let alone = shared.filter_map(|tls| Some((tls.authority()?, certificates_of(trusted(state, tls)?))));
        access.new_authorities = alone
            .filter(|(name, _)| access.authorities.contains_key(name))
            .collect();
    }
}

/// Lets the proxies trust the tasks of `from`, whose routes are moving to other services.
pub(super) fn add_of_takers(access: &mut ServiceAccess, state: &State, from: ServiceId) {
    for taker in state.services() {
        let handovers = taker.open_handovers().filter(|handover| handover.from == from);
        for tls in handovers.filter_map(|handover| handover.route.task_tls.as_ref()) {
            add_one(access, state, taker, tls);
        }
    }
}

/// Adds the authorities for one check of a route of `owner`.
fn add_one(access: &mut ServiceAccess, state: &State, owner: &Service, tls: &TaskTls) {
    let name = tls
        .authority()
        .filter(|name| !access.authorities.contains_key(name));
    let Some((name, secret)) = name.zip(trusted(state, tls)) else {
        return;
    };
    let earlier = (owner.earlier_authorities.iter())
        .filter(|earlier| tls.ca_version.is_none() && earlier.successor == secret.id)
        .filter_map(|earlier| state.secret(earlier.version));
    let mut size: usize = access.authorities.values().map(String::len).sum();
    for text in [secret]
        .into_iter()
        .chain(earlier)
        .map(|secret| certificates_of(secret))
    {
        size += text.len();
        if size <= AUTHORITIES_MAX {
            access
                .authorities
                .entry(name.clone())
                .or_default()
                .push_str(&text);
        }
    }
}

fn certificates_of(secret: &Secret) -> String {
    certificates_in(&String::from_utf8_lossy(&secret.spec.data))
}

/// The certificates of a PEM file, without its keys and other text.
fn certificates_in(pem: &str) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let bodies = pem
        .split(BEGIN)
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(END)?.0));
    bodies
        .filter(|body| !body.contains('-'))
        .flat_map(|body| [BEGIN, body, END, "\n"])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authorities_for_all_nodes_contain_no_key() {
        let block = |kind: &str| format!("-----BEGIN {kind}-----\nc\n-----END {kind}-----\n");
        let (public, key) = (block("CERTIFICATE"), block("PRIVATE KEY"));
        let nested = public.replace('c', &key);
        assert_eq!(
            certificates_in(&format!("{key}{public}text{nested}{public}")),
            public.repeat(2)
        );
    }
}
