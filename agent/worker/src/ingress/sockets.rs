//! The listening sockets of the ingress proxy. The daemon opens them in the network of the host.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use ingress_proxy::Listeners;
use model::spec::ROUTE_PORTS;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

/// The most clients that wait in the kernel for one socket, also while a crashed proxy starts again.
const BACKLOG: i32 = 4096;

/// Where the ingress proxy of this node listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngressAddresses {
    /// Addresses of the host. Empty: all, of IPv4 and IPv6.
    pub addresses: Vec<IpAddr>,
    /// The port for plain HTTP.
    pub http_port: u16,
    /// The port for HTTPS.
    pub https_port: u16,
}

/// The address of a socket, and whether its clients speak TLS.
pub(super) type SocketKey = (SocketAddr, bool);

impl IngressAddresses {
    /// The most addresses. Their sockets must fit into one message to the process.
    pub const MAX: usize = 8;

    /// The addresses and ports for the description of the node. Empty with the default settings.
    pub(crate) fn described(&self) -> Vec<SocketAddr> {
        if self.addresses.is_empty() && [self.http_port, self.https_port] == ROUTE_PORTS {
            return Vec::new();
        }
        self.keys().into_iter().map(|(address, _)| address).collect()
    }

    fn keys(&self) -> Vec<SocketKey> {
        let all: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let addresses = if self.addresses.is_empty() {
            &all[..]
        } else {
            &self.addresses
        };
        let ports = [(self.http_port, false), (self.https_port, true)];
        let with_ports = |ip: &IpAddr| ports.map(|(port, is_tls)| (SocketAddr::new(*ip, port), is_tls));
        addresses.iter().flat_map(with_ports).collect()
    }
}

/// The open sockets. The daemon keeps copies of them, so that no client is refused between two processes.
#[derive(Debug, Default)]
pub(super) struct ProxySockets(pub(super) BTreeMap<SocketKey, TcpListener>);

impl ProxySockets {
    /// Takes the sockets of a running process.
    pub(super) fn of(listeners: Listeners) -> Self {
        let plain = listeners.http.into_iter().map(|socket| (socket, false));
        let all = plain.chain(listeners.https.into_iter().map(|socket| (socket, true)));
        let with_key =
            |(socket, is_tls): (TcpListener, bool)| Some(((socket.local_addr().ok()?, is_tls), socket));
        Self(all.filter_map(with_key).collect())
    }

    pub(super) fn keys(&self) -> Vec<SocketKey> {
        self.0.keys().copied().collect()
    }

    /// Closes the sockets that are not wanted, and opens the missing ones. Returns a sentence for each failure.
    pub(super) fn open(&mut self, wanted: &IngressAddresses) -> Vec<String> {
        let mut keys = wanted.keys();
        self.0.retain(|key, _| keys.contains(key));
        keys.retain(|key| !self.0.contains_key(key));
        let mut problems = Vec::new();
        for key @ (address, is_tls) in keys {
            match listen(address) {
                Ok(socket) => drop(self.0.insert(key, socket)),
                // The host has no IPv6.
                Err(e) if wanted.addresses.is_empty() && e.raw_os_error() == Some(libc::EAFNOSUPPORT) => {}
                Err(error) => {
                    let advice = match (error.kind(), is_tls) {
                        (io::ErrorKind::AddrInUse, false) => {
                            "stop the program that `ss -lntp` names, or set --ingress-http-port"
                        }
                        (io::ErrorKind::AddrInUse, true) => {
                            "stop the program that `ss -lntp` names, or set --ingress-https-port"
                        }
                        _ => "check --ingress-address",
                    };
                    problems.push(format!(
                        "the ingress proxy cannot listen at {address}: {error}: {advice}"
                    ));
                }
            }
        }
        problems
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let socket = rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // The connections of an earlier process must not keep the port busy.
    sockopt::set_socket_reuseaddr(&socket, true)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    rustix::net::bind(&socket, &address)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket.into())
}
