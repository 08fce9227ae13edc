//! Finds the TCP ports in the key `expose`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use model::object::Listening;

use crate::compose::ComposeService;

/// The ports of a service and its companions, sorted. If they are too many, single ports take precedence over ranges.
pub(super) fn tcp_ports(service: &ComposeService) -> Vec<u16> {
    let of_companions = service.companions.iter().flat_map(|other| &other.settings.expose);
    let entries = service.expose.iter().chain(of_companions);
    let mut ranges = Vec::from_iter(entries.filter_map(|entry| tcp_range(entry)));
    ranges.sort_by_key(|range| (range.len(), *range.start()));
    let mut ports = BTreeSet::new();
    for port in ranges.into_iter().flatten() {
        if ports.len() == Listening::PORTS_MAX {
            break;
        }
        ports.insert(port);
    }
    Vec::from_iter(ports)
}

/// Reads `PORT[-PORT][/tcp]`. Other texts are no error, because `docker stack deploy` accepts them.
fn tcp_range(entry: &str) -> Option<RangeInclusive<u16>> {
    let (numbers, protocol) = entry.split_once('/').unwrap_or((entry, "tcp"));
    let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
    let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
    (first != 0 && protocol.eq_ignore_ascii_case("tcp")).then_some(first..=last)
}
