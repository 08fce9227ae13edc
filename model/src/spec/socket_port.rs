//! The ports whose sockets a node watches in a task.

use std::collections::BTreeSet;
use std::fmt;

use super::Protocol;

/// From this many UDP ports in a row, a program is taken to open them on demand, as for the media of calls.
const RANGE_MIN: u16 = 3;

/// A port of a task with its protocol. TCP ports sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SocketPort {
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The number of the port inside the task.
    pub number: u16,
}

impl SocketPort {
    /// A TCP port.
    pub const fn tcp(number: u16) -> Self {
        Self {
            protocol: Protocol::Tcp,
            number,
        }
    }

    /// A UDP port.
    pub const fn udp(number: u16) -> Self {
        Self {
            protocol: Protocol::Udp,
            number,
        }
    }

    /// The `declared` ports on which a task is expected to listen: those of TCP, and those of UDP outside of ranges.
    pub fn watched(declared: impl IntoIterator<Item = (Protocol, u16)>) -> BTreeSet<Self> {
        let declared = BTreeSet::from_iter(declared);
        let begins_range = |first: u16| {
            let has = |number| declared.contains(&(Protocol::Udp, number));
            (0..RANGE_MIN).all(|step| first.checked_add(step).is_some_and(has))
        };
        let is_watched = |(protocol, number): &&(Protocol, u16)| match protocol {
            Protocol::Tcp => true,
            Protocol::Udp => !(number.saturating_sub(RANGE_MIN - 1)..=*number).any(begins_range),
            Protocol::Sctp => false,
        };
        let watched = declared.iter().filter(is_watched);
        watched
            .map(|&(protocol, number)| Self { protocol, number })
            .collect()
    }
}

/// Writes `80` for TCP, and `53/udp`.
impl fmt::Display for SocketPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.protocol {
            Protocol::Tcp => write!(f, "{}", self.number),
            Protocol::Udp | Protocol::Sctp => write!(f, "{}/{}", self.number, self.protocol.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_udp_ports_are_not_watched() {
        for (name, udp, wanted) in [
            ("a name server", &[53][..], "80 81 82 53/udp"),
            ("RADIUS", &[1812, 1813], "80 81 82 1812/udp 1813/udp"),
            ("calls", &[5060, 10000, 10001, 10002, 10003], "80 81 82 5060/udp"),
            ("the last ports", &[65533, 65534, 65535], "80 81 82"),
        ] {
            let others = (80..=82).map(|number| (Protocol::Tcp, number));
            let all = udp.iter().map(|number| (Protocol::Udp, *number)).chain(others);
            let watched = SocketPort::watched(all.chain([(Protocol::Sctp, 9)]));
            let words = Vec::from_iter(watched.iter().map(ToString::to_string));
            assert_eq!(words.join(" "), wanted, "{name}");
        }
    }
}
