//! Addresses at which a node listens and at which other nodes reach it.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use proto::identity::{Keychain, NodeAddresses};
use proto::own_address::{self, NEEDS_IPV4, OwnAddressError, USE_VPN};
use tokio::net::TcpSocket;

use super::ClusterError;
use crate::raft::Log;

/// Default TCP port at which a node accepts connections from other nodes. Docker Swarm uses the same port.
pub(crate) const PORT: u16 = 2377;
/// Time between two counts of the nodes while this node waits for its address.
const COUNT_EVERY: Duration = Duration::from_millis(500);

impl From<OwnAddressError> for ClusterError {
    fn from(error: OwnAddressError) -> Self {
        Self::Address(causes::chain(error))
    }
}

/// Opens a TCP listener at `address`, which has the form `HOST:PORT`.
pub(super) fn bind(address: &str) -> Result<TcpListener, ClusterError> {
    listen_on(address, TcpListener::bind(address))
}

/// Like [`bind`], at the start of a member. Its link may get the address later.
pub(super) fn bind_stored(address: &str) -> Result<TcpListener, ClusterError> {
    match address.parse::<SocketAddr>() {
        Ok(at) if !own_address::is_own(at.ip()) => {
            tracing::warn!("this node listens at {at}, but this host does not have that address yet");
            listen_on(address, bind_absent(at))
        }
        Ok(_) | Err(_) => bind(address),
    }
}

fn bind_absent(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    // The option holds for both families.
    rustix::net::sockopt::set_ip_freebind(&socket, true)?;
    socket.bind(address)?;
    Ok(socket.as_fd().try_clone_to_owned()?.into())
}

fn listen_on(address: &str, bound: std::io::Result<TcpListener>) -> Result<TcpListener, ClusterError> {
    let refused = |e: std::io::Error| {
        ClusterError::Address(format!(
            "cannot listen at {address}: {e}; choose another address with --listen-addr IP:PORT"
        ))
    };
    let listener = bound.map_err(refused)?;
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
    check_reachable(&address)?;
    Ok(NodeAddresses {
        listen: bound.to_string(),
        address,
        managers: Vec::new(),
        epoch: 0,
    })
}

/// Refuses to advertise the address that stands for all interfaces.
pub(super) fn check_reachable(address: &str) -> Result<(), ClusterError> {
    if address
        .parse::<SocketAddr>()
        .is_ok_and(|a| a.ip().is_unspecified())
    {
        return Err(ClusterError::Address(format!(
            "{address} is not an address at which other nodes reach this node: choose a reachable address with --advertise-addr"
        )));
    }
    Ok(())
}

/// Warns about an advertised `address` that this host does not have. It is a typing error, or a router translates it.
pub(crate) fn foreign_address_warning(address: &str) -> Option<String> {
    (!own_address::is_own_address(address)).then(|| {
        format!(
            "the advertised address {address} is on no interface of this host. Networks and published ports work only if a router forwards its TCP and UDP ports to this host (1:1 NAT). Otherwise, run `rswarm swarm join --token '' --advertise-addr LINK MANAGER` on it. Behind any other NAT, {USE_VPN}"
        )
    })
}

/// Warns if other hosts cannot use the `address` of a new cluster. `must_leave`: the command works again only after `swarm leave`.
pub(crate) fn new_cluster_warning(address: &str, has_only_ipv6: bool, must_leave: bool) -> Option<String> {
    if let Some(warning) = own_address::ipv6_warning(address) {
        return Some(warning);
    }
    if has_only_ipv6 && address.parse().is_ok_and(|at: SocketAddr| at.ip().is_loopback()) {
        return Some(format!(
            "no other host can join at {address}: this host has IPv6 and no default route for IPv4, but {NEEDS_IPV4}. For a cluster of several hosts, {USE_VPN}"
        ));
    }
    let first = if must_leave {
        "run `rswarm swarm leave --force`, and "
    } else {
        ""
    };
    (!own_address::is_own_address(address)).then(|| {
        format!(
            "the advertised address {address} is on no interface of this host. Other nodes reach it only if a router forwards its TCP and UDP ports to this host (1:1 NAT). Otherwise, {first}repeat this command with another --advertise-addr. Behind any other NAT, {USE_VPN}"
        )
    })
}

/// Tells the keychain whether this node is the whole cluster. That matters only while the node waits for its address.
pub(super) async fn watch_node_count(keychain: Keychain, log: Arc<Log>) {
    loop {
        keychain.moved_from(&keychain.addresses().address).await;
        while keychain.address_problem().is_some() {
            // After a start, the state may lack nodes whose entries are not applied yet.
            let is_whole =
                log.members().len() < 2 && log.read_latest().await.is_ok_and(|state| state.node_count() == 1);
            keychain.set_whole_cluster(is_whole);
            tokio::time::sleep(COUNT_EVERY).await;
        }
        keychain.set_whole_cluster(false);
    }
}

/// Says what the addresses tell about why this host cannot connect to `manager`.
pub(super) fn why_unreachable(manager: &str, has_only_ipv6: bool) -> Option<String> {
    match manager.parse().map(|at: SocketAddr| at.ip()) {
        Ok(ip) if ip.is_loopback() => None,
        Ok(IpAddr::V6(_)) => Some(format!(
            "That is an IPv6 address, but {NEEDS_IPV4}. Join at an IPv4 address of the manager, or {USE_VPN}"
        )),
        _ if has_only_ipv6 => Some(format!("This host has only IPv6, but {NEEDS_IPV4}: {USE_VPN}")),
        Ok(IpAddr::V4(ip)) if ip.is_private() => Some(format!(
            "That is a private address. If the manager is behind NAT in another network, {USE_VPN}"
        )),
        Ok(IpAddr::V4(_)) | Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_listens_before_its_address_comes() {
        assert!(bind("203.0.113.77:0").is_err());
        bind_stored("203.0.113.77:0").unwrap();
    }

    #[test]
    fn a_failed_join_names_ipv6_and_nat() {
        for (manager, has_only_ipv6, part) in [
            ("[2001:db8::1]:2377", false, "an IPv6 address"),
            ("192.0.2.1:2377", true, "only IPv6"),
            ("m1:2377", true, "only IPv6"),
            ("192.168.1.2:2377", false, "behind NAT"),
        ] {
            let why = why_unreachable(manager, has_only_ipv6).unwrap();
            assert!(why.contains(part) && why.contains(USE_VPN), "{why}");
        }
        assert_eq!(why_unreachable("192.0.2.1:2377", false), None);
    }

    #[test]
    fn an_address_on_no_interface_gets_a_warning() {
        assert_eq!(foreign_address_warning("127.0.0.1:2377"), None);
        assert!(foreign_address_warning("203.0.113.77:2377").is_some());
    }

    #[test]
    fn a_new_cluster_warns_of_an_address_that_no_host_can_join() {
        assert_eq!(new_cluster_warning("127.0.0.1:2377", false, true), None);
        for (address, has_only_ipv6, part) in [
            ("192.168.77.22:2377", false, "on no interface"),
            ("127.0.0.1:2377", true, "no other host can join"),
            ("[2001:db8::1]:2377", true, "an IPv6 address"),
        ] {
            let warning = new_cluster_warning(address, has_only_ipv6, true).unwrap();
            assert!(warning.contains(part), "{warning}");
        }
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
