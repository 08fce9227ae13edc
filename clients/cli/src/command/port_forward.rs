//! `port-forward`: ports of this machine that lead into a container on any node.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use model::spec::{Discovery, DiscoveryPort, Protocol};
use proto::forwarded_port::{QUEUE, carry, reset};
use proto::host::PortData;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use crate::client::{Client, Fail};
use crate::locate::{Located, locate_in_service, service_named};
use crate::render;

/// Maximum number of open connections. Each may need two of the 256 files that macOS allows, and a connection to a manager.
const CONNECTIONS_MAX: usize = 100;
/// Pause after accept(2) failed, mostly because this process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
#[command(
    after_help = "Each TCP connection leads to 127.0.0.1 inside the task, so the port need not be published. The command needs the same role as exec, and runs until you press Ctrl-C. If the task is replaced, new connections go to its successor, unless you have named it by its ID."
)]
pub(crate) struct PortForwardArgs {
    /// Listen on this IP address; everybody who reaches it reaches the task (repeatable)
    #[arg(
        long,
        value_name = "ADDRESS",
        value_delimiter = ',',
        default_value = "localhost"
    )]
    address: Vec<String>,
    /// Service, whose first running task is used, or one task, such as web.2, or a container
    #[arg(value_name = "TASK|SERVICE")]
    target: String,
    /// Number or name of a port of the service, or a port in the task, after the local port if that differs; :PORT takes a free local port
    #[arg(required = true, value_name = "[LOCAL:]PORT")]
    ports: Vec<String>,
}

fn tcp_ports(discovery: &Discovery) -> impl Iterator<Item = &DiscoveryPort> {
    let of_names = discovery.names.iter().flat_map(|name| &name.ports);
    discovery
        .virtual_ports()
        .chain(of_names)
        .filter(|port| port.protocol == Protocol::Tcp)
}

/// Says which names a user can write in place of a number.
fn name_advice(discovery: &Discovery) -> String {
    let mut names = Vec::new();
    for name in tcp_ports(discovery).map(|port| port.name.as_str()) {
        if !name.is_empty() && !names.contains(&name) {
            names.push(name);
        }
    }
    if names.is_empty() {
        "has no named ports".into()
    } else {
        format!("has these named ports: {}", names.join(", "))
    }
}

/// Returns the local port and the port in the task. `discovery` has the mapped and named ports of the service.
fn port_pair(text: &str, discovery: &Discovery) -> Option<(u16, u16)> {
    let (local, remote) = text
        .split_once(':')
        .map_or((None, text), |(local, remote)| (Some(local), remote));
    let number = remote.parse::<u16>().ok().filter(|number| *number != 0);
    let found =
        tcp_ports(discovery).find(|p| !remote.is_empty() && (number == Some(p.port) || p.name == remote));
    let (port, target) = found.map(|p| (p.port, p.target)).or(number.zip(number))?;
    match local {
        None => Some((port, target)),
        Some("") => Some((0, target)),
        Some(local) => Some((local.parse().ok()?, target)),
    }
}

/// Translates the ports of a service. Those of a task or a container stay as they are.
async fn port_pairs(client: &Client, args: &PortForwardArgs) -> Result<Vec<(u16, u16)>, Fail> {
    let service = service_named(client, &args.target).await?;
    let discovery = service
        .map(|service| service.spec.discovery.clone())
        .unwrap_or_default();
    let pair = |text: &String| {
        port_pair(text, &discovery).ok_or_else(|| {
            Fail::new(format!(
                "cannot forward {text}: write TCP ports from 1 to 65535, as in 80, 8080:80 or :80; {} {}",
                args.target,
                name_advice(&discovery)
            ))
        })
    };
    args.ports.iter().map(pair).collect()
}

/// Returns the listeners, each with its index in `ports`.
async fn listen(hosts: &[String], ports: &[(u16, u16)]) -> Result<Vec<(TcpListener, usize)>, Fail> {
    // Each address comes with whether this machine may lack it.
    let mut addresses = Vec::new();
    for text in hosts {
        match text.parse::<IpAddr>() {
            Ok(address) => addresses.push((address, false)),
            Err(_) if text == "localhost" => addresses.extend([
                (IpAddr::V4(Ipv4Addr::LOCALHOST), false),
                (IpAddr::V6(Ipv6Addr::LOCALHOST), true),
            ]),
            Err(_) => {
                return Err(Fail::new(format!(
                    "cannot listen on {text}: write an IP address of this machine, or localhost"
                )));
            }
        }
    }
    let mut listeners = Vec::new();
    for (index, (mut local, port)) in ports.iter().copied().enumerate() {
        for &(address, is_optional) in &addresses {
            let address = SocketAddr::new(address, local);
            match TcpListener::bind(address).await {
                Ok(listener) => {
                    local = listener.local_addr()?.port();
                    listeners.push((listener, index));
                }
                Err(error) if is_optional && error.kind() != ErrorKind::AddrInUse => {}
                Err(error) => {
                    return Err(Fail::new(format!(
                        "cannot listen on {address}: {error}: choose another address or local port; :{port} takes a free one"
                    )));
                }
            }
        }
    }
    Ok(listeners)
}

pub(crate) async fn run(client: &Client, args: PortForwardArgs) -> Result<u8, Fail> {
    let ports = port_pairs(client, &args).await?;
    let listeners = listen(&args.address, &ports).await?;
    let located = locate_in_service(client, &args.target).await?;
    // A missing role shows now, and not at the first connection.
    call(client, located.clone(), 0).await?;
    for (listener, index) in &listeners {
        let address = listener.local_addr()?;
        render::line(format!("Forwarding from {address} -> {}", ports[*index].1));
        if !address.ip().is_loopback() {
            render::warn(&format!(
                "everybody who reaches {address} reaches the task, without a login"
            ));
        }
    }
    let target = ForwardTarget {
        client,
        args: &args,
        located: Mutex::new((located, ports)),
    };
    let accept = |cx: &mut Context<'_>| {
        let mut polls = listeners
            .iter()
            .map(|(listener, index)| listener.poll_accept(cx).map_ok(|(socket, _)| (socket, *index)));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    };
    let (mut open, mut was_full) = (FuturesUnordered::new(), false);
    loop {
        let has_room = open.len() < CONNECTIONS_MAX;
        if !has_room && !std::mem::replace(&mut was_full, true) {
            render::warn(&format!(
                "{CONNECTIONS_MAX} connections are open: further ones wait until one ends"
            ));
        }
        tokio::select! {
            accepted = std::future::poll_fn(accept), if has_room => match accepted {
                Ok((socket, index)) => open.push(target.serve(socket, index)),
                Err(error) => {
                    render::warn(&format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(served) = open.next() => served?,
        }
    }
}

/// Both directions of a call.
type ForwardCall = (mpsc::Sender<PortData>, Streaming<PortData>);

async fn call(client: &Client, located: Located, port: u16) -> Result<ForwardCall, Fail> {
    let (output, queue) = mpsc::channel(QUEUE);
    let _ = output.try_send(PortData {
        container: located.container,
        port: port.into(),
        ..PortData::default()
    });
    let mut host = client.host_for_upload(located.node).unwrap_or(located.host);
    let input = host.forward_port(ReceiverStream::new(queue)).await?;
    Ok((output, input.into_inner()))
}

/// Whether all later connections would be refused too.
fn is_denied(error: &Fail) -> bool {
    matches!(error.code, Some(Code::PermissionDenied | Code::Unauthenticated))
}

/// The name that the user gave, and the container that has it now, with its ports.
struct ForwardTarget<'a> {
    client: &'a Client,
    args: &'a PortForwardArgs,
    located: Mutex<(Located, Vec<(u16, u16)>)>,
}

impl ForwardTarget<'_> {
    /// Connects to the present container, or else to its successor.
    async fn connect(&self, index: usize) -> Result<ForwardCall, Fail> {
        let (known, ports) = self.located.lock().await.clone();
        let error = match call(self.client, known.clone(), ports[index].1).await {
            Err(error) if !is_denied(&error) && error.code != Some(Code::Aborted) => error,
            answer => return answer,
        };
        let found = locate_in_service(self.client, &self.args.target).await?;
        if found.container == known.container {
            return Err(error);
        }
        // The successor may listen at other ports.
        let ports = port_pairs(self.client, self.args).await?;
        let opened = call(self.client, found.clone(), ports[index].1).await?;
        let mut located = self.located.lock().await;
        if located.0.container != found.container {
            render::progress(&format!(
                "Forwarding to another container of {}, on {}",
                self.args.target, found.node_label
            ));
            *located = (found, ports);
        }
        Ok(opened)
    }

    /// Carries one connection. An error ends the command.
    async fn serve(&self, mut socket: TcpStream, index: usize) -> Result<(), Fail> {
        let carried = async {
            let (output, mut input) = self.connect(index).await?;
            // The node ends the call when it has all data. Leaving earlier would discard the data on its way.
            Ok::<_, Fail>(carry(&mut socket, &mut input, &output).await? && input.message().await?.is_none())
        };
        let carried = carried.await;
        if carried.is_err() {
            reset(socket);
        }
        let port = self.located.lock().await.1[index].1;
        match carried {
            Err(error) if is_denied(&error) => return Err(error),
            Err(error) => render::warn(&format!(
                "a connection to port {port} of {} failed: {}",
                self.args.target, error.message
            )),
            Ok(_) => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use model::spec::DiscoveryName;

    use super::*;

    #[test]
    fn ports_are_written_as_for_kubectl() {
        let port = |name: &str, protocol, port, target| DiscoveryPort {
            name: name.into(),
            protocol,
            port,
            target,
        };
        let mut discovery = Discovery::default();
        discovery.names.push(DiscoveryName {
            ports: vec![
                port("dns", Protocol::Udp, 53, 54),
                port("http", Protocol::Tcp, 80, 3000),
                port("", Protocol::Tcp, 81, 82),
            ],
            ..DiscoveryName::default()
        });
        assert_eq!(
            ["80", "8080:80", ":http", "http", "0:53"].map(|text| port_pair(text, &discovery)),
            [(80, 3000), (8080, 3000), (0, 3000), (80, 3000), (0, 53)].map(Some)
        );
        assert_eq!(name_advice(&discovery), "has these named ports: http");
        for wrong in ["", "0", "80:", "80:0", "65536", "dns", "53/udp", "1:2:3"] {
            assert_eq!(port_pair(wrong, &discovery), None, "{wrong}");
        }
    }

    #[tokio::test]
    async fn localhost_is_only_loopback_and_a_used_port_is_refused() {
        let address = ["localhost".to_owned()];
        let listeners = listen(&address, &[(0, 80)]).await.unwrap();
        let taken = listeners[0].0.local_addr().unwrap().port();
        for (listener, _) in &listeners {
            let address = listener.local_addr().unwrap();
            assert!(address.ip().is_loopback() && address.port() == taken);
        }
        assert!(
            listen(&address, &[(taken, 80)])
                .await
                .unwrap_err()
                .message
                .contains(":80 takes a free one")
        );
    }
}
