//! Connections to the addresses of systems that receive logs, such as `udp://10.0.0.1:514` or `unix:///dev/log`.

use std::io;
use std::time::Duration;

use model::spec::LogAddress;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::{UdpSocket, UnixDatagram, UnixStream};

use super::tls::TlsLink;

/// Longest wait for a connection, and for the other side to take a message.
const LIMIT: Duration = Duration::from_secs(10);

/// An open connection.
enum Link {
    Udp(UdpSocket),
    Datagrams(UnixDatagram),
    Stream(Box<dyn AsyncWrite + Send + Unpin>),
    Tls(Box<TlsLink>),
}

/// A connection that is opened when it is needed.
pub(super) struct Connection {
    address: LogAddress,
    link: Option<Link>,
}

impl Link {
    async fn open(address: &LogAddress) -> io::Result<Self> {
        match address {
            LogAddress::Udp(host) => {
                let target = resolver::socket_addresses(host).await?[0];
                let own = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                let socket = UdpSocket::bind(own).await?;
                socket.connect(target).await?;
                Ok(Link::Udp(socket))
            }
            LogAddress::Tcp(host) => Ok(Link::Stream(Box::new(resolver::connect(host).await?))),
            LogAddress::Tls(host, tls) => Ok(Link::Tls(Box::new(TlsLink::open(host, tls).await?))),
            LogAddress::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                match socket.connect(path) {
                    Ok(()) => Ok(Link::Datagrams(socket)),
                    // The other side has a stream socket.
                    Err(error) if error.raw_os_error() == Some(libc::EPROTOTYPE) => {
                        Ok(Link::Stream(Box::new(UnixStream::connect(path).await?)))
                    }
                    Err(error) => Err(error),
                }
            }
        }
    }
}

impl Connection {
    pub(super) fn new(address: LogAddress) -> Self {
        Self { address, link: None }
    }

    /// Whether messages need a mark at their end, because the open connection has no bounds between them.
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.link, Some(Link::Stream(_) | Link::Tls(_)))
    }

    /// Opens the connection if it is not open.
    pub(super) async fn connect(&mut self) -> io::Result<()> {
        if self.link.is_none() {
            let opening = tokio::time::timeout(LIMIT, Link::open(&self.address));
            self.link = Some(opening.await.map_err(|_| io::ErrorKind::TimedOut)??);
        }
        Ok(())
    }

    /// Ends the connection. A receiver with TLS takes a connection that only breaks off for an error.
    pub(super) async fn close(&mut self) {
        if let Some(Link::Tls(link)) = self.link.take() {
            let _ = tokio::time::timeout(LIMIT, link.close()).await;
        }
    }

    /// Sends a message. After an error, the next call connects again.
    pub(super) async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        self.connect().await?;
        let Some(link) = &mut self.link else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let sending = async {
            match link {
                Link::Udp(socket) => socket.send(message).await.map(drop),
                Link::Datagrams(socket) => socket.send(message).await.map(drop),
                Link::Tls(link) => link.send(message).await,
                Link::Stream(stream) => {
                    stream.write_all(message).await?;
                    stream.flush().await
                }
            }
        };
        let sent = tokio::time::timeout(LIMIT, sending).await;
        let sent = sent.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if sent.is_err() {
            self.link = None;
        }
        sent
    }
}
