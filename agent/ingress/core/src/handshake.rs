//! The choices in a TLS handshake that no name decides.

use std::net::IpAddr;

/// Guesses which of the addresses with a route a client has used, if NAT has changed that address to `reached`.
pub fn address_before_nat(routed: impl Iterator<Item = IpAddr>, reached: IpAddr) -> Option<IpAddr> {
    routed.min_by_key(|address| {
        let is_private = match address {
            IpAddr::V4(address) => address.is_private(),
            IpAddr::V6(address) => address.is_unique_local(),
        };
        (
            address.is_ipv4() != reached.is_ipv4(),
            is_private || address.is_loopback(),
            *address,
        )
    })
}

/// Chooses among the protocols that the client of a TCP route offers. The proxy cannot know those of the backend: it takes the first
/// one, but prefers the version of HTTP that every web server speaks.
pub fn tcp_protocol<'a>(offered: impl Iterator<Item = &'a [u8]>) -> Option<&'a [u8]> {
    offered.min_by_key(|protocol| *protocol != b"http/1.1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nat_most_likely_hides_a_public_address_of_the_same_family() {
        for (routed, reached, wanted) in [
            ("", "10.0.0.1", ""),
            ("10.0.0.2 192.0.2.1 2001:db8::1", "10.0.0.1", "192.0.2.1"),
            ("192.0.2.1 fd00::2", "fd00::1", "fd00::2"),
        ] {
            let routed = routed
                .split_whitespace()
                .map(|text| text.parse::<IpAddr>().unwrap());
            assert_eq!(
                address_before_nat(routed, reached.parse().unwrap()),
                wanted.parse().ok()
            );
        }
    }

    #[test]
    fn a_tcp_route_agrees_to_any_protocol() {
        for (offered, wanted) in [("mqtt x", "mqtt"), ("h2", "h2"), ("h2 http/1.1", "http/1.1")] {
            assert_eq!(
                tcp_protocol(offered.split(' ').map(str::as_bytes)),
                Some(wanted.as_bytes())
            );
        }
    }
}
