//! Reads the first message of a TLS client, which chooses the certificate and perhaps a TCP route.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::ServerConfig;
use rustls::server::{Accepted, Acceptor};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{Accept, LazyConfigAcceptor, StartHandshake};

use crate::postgres::{self, PostgresSessions};
use crate::settings::MAX_HEAD;
use crate::short_writes::JoiningSocket;

/// A connection whose ClientHello has been read, and not yet answered.
pub(crate) struct TlsHello {
    pub(crate) socket: TcpStream,
    pub(crate) accepted: Accepted,
    /// The address that the client has connected to, if it names no host.
    pub(crate) address: Option<IpAddr>,
    /// The bytes of TLS that have left the socket, for a backend that makes the handshake.
    pub(crate) bytes: Vec<u8>,
    /// Whether the client has asked for TLS as PostgreSQL does.
    pub(crate) is_postgres: bool,
}

impl TlsHello {
    /// Reads the message. Only a connection that `may_be_tcp` keeps its bytes. `server` is the address that a balancer has named.
    pub(crate) async fn read(
        mut socket: TcpStream,
        server: Option<IpAddr>,
        may_be_tcp: bool,
        client: IpAddr,
        sessions: &PostgresSessions,
    ) -> io::Result<Self> {
        let is_postgres = may_be_tcp && postgres::greet_client(&mut socket, client, sessions).await?;
        let mut bytes = Vec::new();
        let (reader, writer) = socket.split();
        let reader = CopiedReader(reader.take(u64::from(MAX_HEAD)), may_be_tcp.then_some(&mut bytes));
        let accepted = LazyConfigAcceptor::new(Acceptor::default(), tokio::io::join(reader, writer))
            .await?
            .accepted;
        let has_name = accepted.client_hello().server_name().is_some();
        let address = match server {
            _ if has_name => None,
            Some(server) => Some(server.to_canonical()),
            None => Some(socket.local_addr()?.ip().to_canonical()),
        };
        Ok(Self {
            socket,
            accepted,
            address,
            bytes,
            is_postgres,
        })
    }

    /// Returns the host that the client wants, as a route writes it.
    pub(crate) fn host(&self) -> String {
        let message = self.accepted.client_hello();
        match self.address {
            Some(IpAddr::V4(address)) => address.to_string(),
            Some(IpAddr::V6(address)) => format!("[{address}]"),
            None => message
                .server_name()
                .unwrap_or_default()
                .trim_end_matches('.')
                .to_ascii_lowercase(),
        }
    }

    /// Makes the rest of the handshake.
    pub(crate) fn answer(self, config: Arc<ServerConfig>) -> Accept<JoiningSocket> {
        StartHandshake::from_parts(self.accepted, JoiningSocket(self.socket)).into_stream(config)
    }
}

/// A reader, and perhaps a copy of all its bytes.
struct CopiedReader<'a, R>(R, Option<&'a mut Vec<u8>>);

impl<R: AsyncRead + Unpin> AsyncRead for CopiedReader<'_, R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        if let Some(copy) = &mut self.1 {
            copy.extend_from_slice(&buffer.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}
