//! Addresses at which a node listens and at which other nodes reach it.

use std::net::{IpAddr, SocketAddr, TcpListener};

use proto::identity::NodeAddresses;
use proto::own_address::{self, OwnAddressError};

use super::ClusterError;

/// Default TCP port at which a node accepts connections from other nodes. Docker Swarm uses the same port.
pub(crate) const PORT: u16 = 2377;

impl From<OwnAddressError> for ClusterError {
    fn from(error: OwnAddressError) -> Self {
        Self::Address(causes::chain(error))
    }
}

/// Opens a TCP listener at `address`, which has the form `HOST:PORT`.
pub(super) fn bind(address: &str) -> Result<TcpListener, ClusterError> {
    let refused = |e: std::io::Error| {
        ClusterError::Address(format!(
            "cannot listen at {address}: {e}; choose another address with --listen-addr IP:PORT"
        ))
    };
    let listener = TcpListener::bind(address).map_err(refused)?;
    // The kernel ignores connections beyond this queue, and a leader that ignores probes counts as cut off. Thousands of nodes
    // connect after an election. The kernel reduces the length to net.core.somaxconn.
    rustix::net::listen(&listener, i32::MAX).map_err(|e| refused(e.into()))?;
    listener.set_nonblocking(true).map_err(refused)?;
    Ok(listener)
}

/// Converts the text of `--listen-addr` to the address at which this node listens. An empty text means all network
/// interfaces. The port is 2377 if the text contains no port.
pub(crate) fn listen_address(text: &str) -> Result<String, ClusterError> {
    if text.is_empty() {
        return Ok(format!("0.0.0.0:{PORT}"));
    }
    with_port(&own_address::resolved(text)?, PORT)
}

/// Adds `port` to an address without a port. Accepts `IP`, `IP:PORT`, `[IPv6]:PORT`, `NAME` and `NAME:PORT`.
pub(crate) fn with_port(text: &str, port: u16) -> Result<String, ClusterError> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, port).to_string());
    }
    if text.parse::<SocketAddr>().is_ok() {
        return Ok(text.to_owned());
    }
    let (host, own) = match text.rsplit_once(':') {
        Some((host, own)) => (host, Some(own)),
        None => (text, None),
    };
    let good = !host.is_empty()
        && host.len() <= 253
        && host
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-'))
        && own.is_none_or(|p| p.parse::<u16>().is_ok());
    if !good {
        return Err(ClusterError::Address(format!(
            "\"{text}\" is not an address: write IP, NAME or INTERFACE, each with or without :PORT"
        )));
    }
    Ok(match own {
        Some(_) => text.to_owned(),
        None => format!("{host}:{port}"),
    })
}

/// Returns the address at which `listener` accepts connections, and the address at which other nodes reach this node.
pub(super) fn node_addresses(
    listen: &str,
    advertise: &str,
    listener: &TcpListener,
) -> Result<NodeAddresses, ClusterError> {
    let bound = listener.local_addr().map_err(|e| {
        ClusterError::Address(format!(
            "cannot read the local address of the listener at {listen}: {e}"
        ))
    })?;
    let address = if advertise.is_empty() {
        let ip = if bound.ip().is_unspecified() {
            own_address::outgoing().unwrap_or(IpAddr::from([127, 0, 0, 1]))
        } else {
            bound.ip()
        };
        SocketAddr::new(ip, bound.port()).to_string()
    } else {
        let advertise = own_address::looked_up(advertise)?;
        with_port(&advertise, bound.port())?
    };
    if address
        .parse::<SocketAddr>()
        .is_ok_and(|a| a.ip().is_unspecified())
    {
        return Err(ClusterError::Address(format!(
            "{address} is not an address at which other nodes reach this node: choose a reachable address with --advertise-addr"
        )));
    }
    Ok(NodeAddresses {
        listen: bound.to_string(),
        address,
        managers: Vec::new(),
        epoch: 0,
    })
}

/// Warns about an advertised `address` that this host does not have. It is a typing error, or a router translates it.
pub(crate) fn foreign_address_warning(address: &str) -> Option<String> {
    (!own_address::is_own_address(address)).then(|| {
        format!(
            "the advertised address {address} is on no interface of this host. Networks and published ports work only if a router forwards its TCP and UDP ports to this host (1:1 NAT). Otherwise, run `rswarm swarm leave`, and join with another --advertise-addr"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_on_no_interface_gets_a_warning() {
        assert_eq!(foreign_address_warning("127.0.0.1:2377"), None);
        assert!(foreign_address_warning("203.0.113.77:2377").is_some());
    }

    #[test]
    fn addresses_get_a_port_where_none_was_given() {
        for (text, wanted) in [
            ("10.0.0.1", Some("10.0.0.1:2377")),
            ("10.0.0.1:5000", Some("10.0.0.1:5000")),
            ("::1", Some("[::1]:2377")),
            ("[::1]:5000", Some("[::1]:5000")),
            ("m1", Some("m1:2377")),
            ("m1.example:99", Some("m1.example:99")),
            ("", None),
            ("a b", None),
            ("m1:port", None),
            ("m1:70000", None),
            ("http://m1", None),
        ] {
            assert_eq!(with_port(text, PORT).ok().as_deref(), wanted, "{text}");
        }
    }
}
