//! Addresses of systems that receive logs, such as `udp://10.0.0.1:514` or `unix:///dev/log`, and connections to them.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::{UdpSocket, UnixDatagram, UnixStream};

/// Longest wait for a connection, and for the other side to take a message.
const LIMIT: Duration = Duration::from_secs(10);

/// Where a system receives logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    /// Host name or IP address, with a port.
    Udp(String),
    /// As above.
    Tcp(String),
    /// A stream socket or a datagram socket of this host.
    Unix(PathBuf),
}

/// An open connection.
enum Link {
    Udp(UdpSocket),
    Datagrams(UnixDatagram),
    Stream(Box<dyn AsyncWrite + Send + Unpin>),
}

/// A connection that is opened when it is needed.
pub(super) struct Connection {
    pub(super) address: Address,
    link: Option<Link>,
}

impl Address {
    /// Parses an address. `port` is the usual port of the protocol.
    pub(super) fn parse(text: &str, port: u16) -> Result<Self, String> {
        let wrong = || {
            format!(
                "\"{text}\" is no address for logs: write one such as udp://host:{port}, tcp://host:{port} or unix:///path"
            )
        };
        let (kind, rest) = text.split_once("://").ok_or_else(wrong)?;
        let with_port = || {
            let has_port = rest.rsplit_once(':').is_some_and(|(host, port)| {
                port.parse::<u16>().is_ok()
                    && !host.is_empty()
                    && (!host.contains(':') || host.ends_with(']'))
            });
            if has_port {
                rest.to_owned()
            } else {
                format!("{rest}:{port}")
            }
        };
        match kind {
            _ if rest.is_empty() => Err(wrong()),
            "udp" => Ok(Self::Udp(with_port())),
            "tcp" => Ok(Self::Tcp(with_port())),
            "unix" | "unixgram" => Ok(Self::Unix(rest.into())),
            _ => Err(wrong()),
        }
    }

    async fn open(&self) -> io::Result<Link> {
        match self {
            Self::Udp(host) => {
                let target = resolver::socket_addresses(host).await?[0];
                let own = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                let socket = UdpSocket::bind(own).await?;
                socket.connect(target).await?;
                Ok(Link::Udp(socket))
            }
            Self::Tcp(host) => Ok(Link::Stream(Box::new(resolver::connect(host).await?))),
            Self::Unix(path) => {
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
    pub(super) fn new(address: Address) -> Self {
        Self { address, link: None }
    }

    /// Whether messages need a mark at their end, because the connection has no bounds between them.
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.address, Address::Tcp(_)) || matches!(self.link, Some(Link::Stream(_)))
    }

    /// Opens the connection if it is not open.
    pub(super) async fn connect(&mut self) -> io::Result<()> {
        if self.link.is_none() {
            let opening = tokio::time::timeout(LIMIT, self.address.open());
            self.link = Some(opening.await.map_err(|_| io::ErrorKind::TimedOut)??);
        }
        Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_with_the_usual_port() {
        for (text, expected) in [
            ("udp://10.0.0.1", Some(Address::Udp("10.0.0.1:514".into()))),
            ("tcp://logs.lan:601", Some(Address::Tcp("logs.lan:601".into()))),
            ("udp://[fd00::1]", Some(Address::Udp("[fd00::1]:514".into()))),
            ("udp://[fd00::1]:5", Some(Address::Udp("[fd00::1]:5".into()))),
            ("unix:///dev/log", Some(Address::Unix("/dev/log".into()))),
            ("logs.lan:514", None),
            ("http://logs.lan", None),
            ("udp://", None),
        ] {
            assert_eq!(Address::parse(text, 514).ok(), expected, "{text}");
        }
    }
}
