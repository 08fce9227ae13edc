//! The port for users: a manager serves command lines, the console, webhooks and Docker's clients there, as the state of the cluster says.

mod requests;

mod connections;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use axum::serve::Listener;
use engine_api::{Entrance, Services};
use manager_server::{Manager, UserPort};
use proto::authz::User;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, watch};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use connections::{Connection, Connections};
use requests::Endpoints;

/// Pause before the next attempt to open a port that another program has.
const BIND_RETRY: Duration = Duration::from_secs(2);
/// Longest time for a TLS handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Maximum number of connections that wait in the kernel, and of Docker's clients that wait for their server.
const QUEUED: u16 = 1024;

type Wanted = watch::Receiver<Option<UserPort>>;
type DockerClient = (TlsStream<Connection>, SocketAddr);

/// Opens and closes the port as the cluster wants it. `services` must check the token of each call. Never returns.
pub(crate) async fn run(manager: Manager, services: Services, webhooks: axum::Router) {
    let (tell, mut wanted) = watch::channel(None);
    let follow = manager.follow_user_port(|port| drop(tell.send_replace(port)));
    let serve = async {
        loop {
            let newest = wanted.clone();
            let port = wanted.borrow_and_update().clone();
            let settings = port.as_ref().map(|port| port.settings.clone());
            let open = async {
                if let Some(port) = port {
                    serve(
                        listen(&manager, port.settings.port).await,
                        port.url,
                        &services,
                        webhooks.clone(),
                        newest,
                    )
                    .await;
                }
                std::future::pending::<()>().await;
            };
            // A new certificate ends no connection.
            let differs =
                |port: &Option<UserPort>| port.as_ref().map(|port| &port.settings) != settings.as_ref();
            tokio::select! {
                () = open => {}
                () = async { drop(wanted.wait_for(differs).await) } => manager.set_user_port_problem(None),
            }
        }
    };
    tokio::join!(follow, serve);
}

/// Listens at all addresses of this host.
fn bind(port: u16) -> io::Result<TcpListener> {
    let (socket, address): (_, SocketAddr) = match TcpSocket::new_v6() {
        Ok(socket) => {
            rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
            (socket, (Ipv6Addr::UNSPECIFIED, port).into())
        }
        Err(_) => (TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, port).into()),
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(QUEUED.into())
}

async fn listen(manager: &Manager, port: u16) -> TcpListener {
    let mut is_reported = false;
    loop {
        match bind(port) {
            Ok(listener) => {
                manager.set_user_port_problem(None);
                tracing::info!(port, "the port for users is open");
                return listener;
            }
            Err(error) => {
                let problem = format!(
                    "E_PORT_IN_USE: this manager cannot open port {port} for users: {error}: stop the program that has it, or choose \
                     another port with `rswarm swarm update --api-port`"
                );
                if !std::mem::replace(&mut is_reported, true) {
                    tracing::warn!("{problem}");
                }
                manager.set_user_port_problem(Some(problem));
            }
        }
        tokio::time::sleep(BIND_RETRY).await;
    }
}

/// Serves all clients. Their connections end soon after this future is dropped.
async fn serve(
    listener: TcpListener,
    url: String,
    services: &Services,
    webhooks: axum::Router,
    wanted: Wanted,
) {
    let endpoints = Endpoints {
        services: services.clone(),
        console: console::with_logins(services.clone(), &url).merge(webhooks),
    };
    let (to_docker, docker_clients) = mpsc::channel(QUEUED.into());
    let docker_clients = DockerClients(docker_clients);
    let never = std::future::pending();
    let docker = engine_api::serve(
        docker_clients,
        services.clone(),
        Entrance::Tokens,
        docker_user,
        never,
    );
    let mut connections = Connections::new(listener);
    let accept = async {
        loop {
            let (connection, address) = connections.next().await;
            let (wanted, endpoints, to_docker) = (wanted.clone(), endpoints.clone(), to_docker.clone());
            tokio::spawn(async move {
                let Ok(Some(stream)) =
                    tokio::time::timeout(HANDSHAKE_LIMIT, handshake(connection, wanted)).await
                else {
                    return;
                };
                if stream.get_ref().1.peer_certificates().is_some() {
                    drop(to_docker.send((stream, address)).await);
                } else {
                    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
                    endpoints.serve(stream, is_http2, address).await;
                }
            });
        }
    };
    tokio::select! {
        _ = docker => {}
        () = accept => {}
    }
}

/// Anybody can make handshakes fail, so a failure is not logged.
async fn handshake(connection: Connection, wanted: Wanted) -> Option<TlsStream<Connection>> {
    let begun = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), connection)
        .await
        .ok()?;
    let config = wanted.borrow().as_ref()?.tls_for(&begun.client_hello())?;
    begun.into_stream(config).await.ok()
}

/// The token of the key in a client's certificate. The gateway checks it at each call.
fn docker_user(client: &TlsStream<Connection>, address: &SocketAddr) -> Option<User> {
    let certificate = client.get_ref().1.peer_certificates().and_then(<[_]>::first);
    Some(User::Visitor {
        token: certificate.and_then(|certificate| proto::token::digest_of_certificate(certificate)),
        address: address.ip(),
    })
}

/// Passes the clients that have shown a certificate to the server of the Docker Engine API.
struct DockerClients(mpsc::Receiver<DockerClient>);

impl Listener for DockerClients {
    type Io = TlsStream<Connection>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> DockerClient {
        match self.0.recv().await {
            Some(client) => client,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((Ipv6Addr::UNSPECIFIED, 0).into())
    }
}
