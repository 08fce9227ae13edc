//! Judges what the nodes say about the floating address.

use std::net::IpAddr;

use proto::control::{FloatingStatus, ServingNode};

use super::{CheckFacts, Verdict, problem, some_of};

fn statuses(facts: &CheckFacts) -> impl Iterator<Item = (&ServingNode, &FloatingStatus)> {
    (facts.nodes.iter().zip(&facts.proxies))
        .filter_map(|(node, proxy)| Some((node, proxy.as_ref().ok()?.floating.as_ref()?)))
}

/// The node that holds `address` as the floating one.
pub(super) fn holder_of(facts: &CheckFacts, address: IpAddr) -> Option<&ServingNode> {
    let found = statuses(facts).find(|(_, status)| status.is_holder && status.address.parse() == Ok(address));
    found.map(|(node, _)| node)
}

/// Names the holder, and the problem of each node. Empty without a floating address.
pub(super) fn judge(facts: &CheckFacts) -> Vec<Verdict> {
    let Some((_, FloatingStatus { address, .. })) = statuses(facts).next() else {
        return Vec::new();
    };
    // The others also hear a holder whose daemon does not answer.
    let mut holders: Vec<_> = statuses(facts).map(|(_, status)| status.holder.clone()).collect();
    holders.retain(|name| !name.is_empty());
    holders.sort();
    holders.dedup();
    let mut verdicts = vec![match holders.as_slice() {
        [] => problem(
            format!("no node holds the floating address {address}"),
            "solve the problems of the nodes, or check again in a few seconds",
        ),
        [one] => (format!("{one} holds the floating address {address}"), None),
        several => problem(
            format!(
                "several nodes hold the floating address {address}: {}",
                some_of(several.iter().cloned())
            ),
            "let the nodes reach each other at 2377/udp",
        ),
    }];
    for (node, status) in statuses(facts).filter(|(_, status)| !status.problem.is_empty()) {
        let name = &node.hostname;
        verdicts.push(problem(
            format!("node {name}: {}", status.problem),
            format!("solve this, and {name} can hold the address"),
        ));
    }
    verdicts
}
