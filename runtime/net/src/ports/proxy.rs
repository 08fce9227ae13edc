//! The proxy for published ports with the PROXY protocol v2 (<https://www.haproxy.org/download/1.8/doc/proxy-protocol.txt>
//! §2.2).
//!
//! The proxy accepts the connection of a client, opens a connection to a backend, and first sends the client's address
//! to the backend. For all other published ports, the kernel forwards the packets without the proxy.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;

use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::sys;
use crate::sys::conntrack;
use crate::sys::netlink::Socket;

/// Maximum number of client connections at the same time. Further clients are disconnected at once. The limit is lower
/// if the process may open only few files: connections use at most an eighth of them.
const CONNECTIONS_MAX: usize = 10_000;
/// Open files for each client connection: the socket to the client, and the socket to the backend.
const FILES_PER_CONNECTION: u64 = 2;
/// Maximum number of clients of a port that wait until the proxy accepts them.
const BACKLOG: u32 = 1024;
/// After this time without packets, the kernel sends keepalive probes on a connection.
const IDLE: Duration = Duration::from_secs(60);
/// Interval between two keepalive probes.
const PROBE_EVERY: Duration = Duration::from_secs(10);
/// A connection is closed after this number of unanswered keepalive probes.
const PROBES: u32 = 6;
/// Time limit for the connection to a backend.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of backends that are tried for one client.
const BACKENDS_TRIED: usize = 3;
/// The pause before another attempt to open a port or to accept a client.
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// The header of the PROXY protocol begins with these bytes.
const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// Version 2, command PROXY: the connection is made for another client.
const VERSION_AND_COMMAND: u8 = 0x21;
/// The byte for TCP over IPv4.
const TCP_V4: u8 = 0x11;
/// The byte for TCP over IPv6.
const TCP_V6: u8 = 0x21;

/// A published port for the clients of one family.
type ClientPort = (Family, u16);

/// The ports that the proxy serves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ProxiedPorts {
    /// The address at which other hosts reach this host. If the kernel does not know to which address an IPv4 client
    /// connected, the proxy reports this address to the backend.
    pub(crate) own: Option<Ipv4Addr>,
    /// The backends of each port.
    pub(crate) backends: BTreeMap<ClientPort, Vec<SocketAddr>>,
}

/// Controls the thread of the proxy. The thread runs in the dataplane's namespace, to which the host sends all
/// connections to published ports.
#[derive(Debug, Clone)]
pub(crate) struct Proxy {
    ports: Arc<watch::Sender<Arc<ProxiedPorts>>>,
}

impl Proxy {
    /// Starts the thread of the proxy. `host` is a netfilter socket in the host's namespace.
    pub(crate) fn start(dataplane: File, host: Socket) -> Result<Self, NetError> {
        let (ports, current) = watch::channel(Arc::<ProxiedPorts>::default());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(failed_to("start the proxy of published ports"))?;
        std::thread::Builder::new()
            .name("proxy".into())
            .spawn(move || {
                if sys::enter(&dataplane).is_ok() {
                    drop(dataplane);
                    runtime.block_on(run(current, Arc::new(Mutex::new(host))));
                }
            })
            .map_err(failed_to("start the thread of the proxy"))?;
        Ok(Self {
            ports: Arc::new(ports),
        })
    }

    /// Replaces the ports and their backends. Open connections continue.
    pub(crate) fn set(&self, ports: ProxiedPorts) {
        self.ports.send_if_modified(|known| {
            let differs = **known != ports;
            if differs {
                *known = Arc::new(ports);
            }
            differs
        });
    }
}

async fn run(mut current: watch::Receiver<Arc<ProxiedPorts>>, host: Arc<Mutex<Socket>>) {
    let mut open: BTreeMap<ClientPort, AbortHandle> = BTreeMap::new();
    let room = Arc::new(Semaphore::new(connections_max()));
    loop {
        let ports = current.borrow_and_update().clone();
        open.retain(|port, task| {
            let stays = ports.backends.contains_key(port);
            if !stays {
                task.abort();
            }
            stays
        });
        for port in ports.backends.keys() {
            open.entry(*port).or_insert_with(|| {
                let served = serve(*port, current.clone(), room.clone(), host.clone());
                tokio::spawn(served).abort_handle()
            });
        }
        if current.changed().await.is_err() {
            return;
        }
    }
}

pub(super) fn connections_max() -> usize {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let share = files.map_or(u64::MAX, |files| files / 8 / FILES_PER_CONNECTION);
    usize::try_from(share).unwrap_or(usize::MAX).min(CONNECTIONS_MAX)
}

/// Makes a connection send small packets at once, and end if the other side does not answer any more.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, IDLE)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_EVERY)?;
    sockopt::set_tcp_keepcnt(stream, PROBES)?;
    let silent = IDLE + PROBE_EVERY * PROBES;
    sockopt::set_tcp_user_timeout(stream, u32::try_from(silent.as_millis()).unwrap_or(u32::MAX))?;
    Ok(())
}

/// Opens a port for one family. Each family has its own socket, because a port may be open for only one of them.
pub(super) fn listen((family, port): ClientPort) -> io::Result<TcpListener> {
    let socket = match family {
        Family::V4 => TcpSocket::new_v4()?,
        Family::V6 => TcpSocket::new_v6()?,
    };
    if family == Family::V6 {
        rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(family.unspecified(), port))?;
    socket.listen(BACKLOG)
}

/// Accepts the clients of a port.
async fn serve(
    port: ClientPort,
    current: watch::Receiver<Arc<ProxiedPorts>>,
    room: Arc<Semaphore>,
    host: Arc<Mutex<Socket>>,
) {
    let listener = loop {
        match listen(port) {
            Ok(listener) => break listener,
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    };
    let turn = Arc::new(AtomicUsize::new(0));
    loop {
        let Ok((client, from)) = listener.accept().await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        let Ok(permit) = room.clone().try_acquire_owned() else {
            continue;
        };
        let ports = current.borrow().clone();
        let turn = turn.fetch_add(1, Ordering::Relaxed);
        let Ok(to) = client.local_addr() else {
            continue;
        };
        let header = header(original_ends(&host, from, to, ports.own));
        tokio::spawn(async move {
            let backends = ports.backends.get(&port).map_or(&[][..], Vec::as_slice);
            // If this fails, both sides see that their connection ends.
            let _ = forward(client, &header, backends, turn).await;
            drop(permit);
        });
    }
}

/// Returns the address of a client, and the address to which the client connected. The host has rewritten at least the
/// second address, but its kernel remembers both.
///
/// The kernel does not return these addresses if another program tracks such connections in a separate conntrack zone.
/// Then the function returns `from` as the address of the client. The second address is then `own` for IPv4, and the
/// address of the dataplane for IPv6.
fn original_ends(
    host: &Mutex<Socket>,
    from: SocketAddr,
    to: SocketAddr,
    own: Option<Ipv4Addr>,
) -> (SocketAddr, SocketAddr) {
    // The lock is held only for one system call.
    let mut host = host.lock();
    conntrack::original_ends(&mut host, from, to).unwrap_or_else(|_| {
        let own = own.filter(|_| to.is_ipv4()).map_or(to.ip(), IpAddr::V4);
        (from, SocketAddr::new(own, to.port()))
    })
}

/// Connects a client to a backend, sends the header there, and copies the data in both directions until the connection ends.
pub(super) async fn forward(
    mut client: TcpStream,
    header: &[u8],
    backends: &[SocketAddr],
    turn: usize,
) -> io::Result<()> {
    let mut connected = None;
    for at in 0..backends.len().min(BACKENDS_TRIED) {
        let to = backends[(turn + at) % backends.len()];
        if let Ok(Ok(stream)) = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await {
            connected = Some(stream);
            break;
        }
    }
    let Some(mut backend) = connected else {
        // The client gets an error. Otherwise it would take the end of its connection for an empty answer.
        rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO))?;
        return Err(io::ErrorKind::ConnectionRefused.into());
    };
    prepare(&client)?;
    prepare(&backend)?;
    backend.write_all(header).await?;
    tokio::io::copy_bidirectional(&mut client, &mut backend).await?;
    Ok(())
}

/// Returns the header of the PROXY protocol with the address of the client and the address to which the client
/// connected.
fn header((client, server): (SocketAddr, SocketAddr)) -> Vec<u8> {
    let mut bytes = SIGNATURE.to_vec();
    match (client.ip(), server.ip()) {
        (IpAddr::V4(one), IpAddr::V4(other)) => {
            bytes.extend_from_slice(&[VERSION_AND_COMMAND, TCP_V4, 0, 12]);
            bytes.extend_from_slice(&one.octets());
            bytes.extend_from_slice(&other.octets());
        }
        // If the families differ, the IPv4 address is written as an IPv6 address.
        (one, other) => {
            let six = |ip: IpAddr| match ip {
                IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                IpAddr::V6(ip) => ip,
            };
            bytes.extend_from_slice(&[VERSION_AND_COMMAND, TCP_V6, 0, 36]);
            bytes.extend_from_slice(&six(one).octets());
            bytes.extend_from_slice(&six(other).octets());
        }
    }
    bytes.extend_from_slice(&client.port().to_be_bytes());
    bytes.extend_from_slice(&server.port().to_be_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_contains_the_addresses_of_client_and_server() {
        let row = |client: &str, server: &str| header((client.parse().unwrap(), server.parse().unwrap()));
        let four = row("192.0.2.7:50000", "10.99.0.1:443");
        let signature = [
            0x0d, 0x0a, 0x0d, 0x0a, 0, 0x0d, 0x0a, 0x51, 0x55, 0x49, 0x54, 0x0a,
        ];
        assert_eq!(four[..12], signature);
        assert_eq!(four[12..16], [0x21, 0x11, 0, 12]);
        assert_eq!(four[16..], [192, 0, 2, 7, 10, 99, 0, 1, 0xc3, 0x50, 1, 0xbb]);
        let six = row("[2001:db8::7]:50000", "[2001:db8::1]:443");
        assert_eq!(six[12..16], [0x21, 0x21, 0, 36]);
        assert_eq!(six.len(), 16 + 36);
        assert_eq!(six[16..18], [0x20, 1]);
        assert_eq!((six[31], six[47]), (7, 1));
        assert_eq!(six[48..], [0xc3, 0x50, 1, 0xbb]);
    }
}
