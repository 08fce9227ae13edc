//! The command `port-forward`: connects a client to a port on the loopback address of a container.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use proto::forwarded_port::{QUEUE, carry};
use proto::host::PortData;
use runtime::ContainerState;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{HostService, admit};

/// Longest wait for the first message, and for a program whose queue of connections is full.
const START_LIMIT: Duration = Duration::from_secs(10);

/// Opens the connection that the first message asks for, and returns the data from the container.
pub(super) async fn start(
    host: &HostService,
    mut input: Streaming<PortData>,
) -> Result<ReceiverStream<PortData>, Status> {
    let first = timeout(START_LIMIT, input.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("the client did not name a port in time"))??;
    let first = first
        .ok_or_else(|| Status::invalid_argument("the first message must name a container and a port"))?;
    let port = u16::try_from(first.port).map_err(|_| Status::invalid_argument("a port is at most 65535"))?;
    let place = admit(&host.forwarded, 1, "forwarded connections")?;
    let info = host.find(&first.container)?;
    let ContainerState::Running { pid } = info.state else {
        return Err(host.not_running(&info.id));
    };
    let (sender, receiver) = mpsc::channel(QUEUE);
    if port == 0 {
        return Ok(ReceiverStream::new(receiver));
    }
    let at = |address: IpAddr| connect(host, &info.id, pid, SocketAddr::new(address, port));
    let connected = match at(Ipv4Addr::LOCALHOST.into()).await {
        // A program that listens on `localhost` may have taken only this address.
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            at(Ipv6Addr::LOCALHOST.into()).await.map_err(|_| error)
        }
        connected => connected,
    };
    let mut socket = connected.map_err(|error| {
        Status::aborted(format!("cannot connect to 127.0.0.1:{port} in the container: {error}: check that its program listens there"))
    })?;
    tokio::spawn(async move {
        tokio::select! {
            _ = carry(&mut socket, &mut input, &sender) => {}
            // The client may leave while the program does not read.
            () = sender.closed() => {}
        }
        drop(place);
    });
    Ok(ReceiverStream::new(receiver))
}

/// Connects from the network namespace of the container `id`, whose first process is `pid`.
async fn connect(host: &HostService, id: &str, pid: u32, address: SocketAddr) -> io::Result<TcpStream> {
    let namespace = PathBuf::from(format!("/proc/{pid}/ns/net"));
    let socket = net::tcp_socket_in(&namespace, address).await?;
    // After the end of the container, its PID may belong to a process in another network.
    if host.runtime.state(id) != (ContainerState::Running { pid }) {
        return Err(io::Error::other("the container has ended"));
    }
    timeout(START_LIMIT, socket.connect(address)).await?
}
