//! One connection to a backend, in any protocol.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::backend_socket::BackendStream;
use crate::backend_tls::PoolTls;
use crate::http1::Http1Link;
use crate::http2::Http2Client;
use crate::tls::{HTTP1_PROTOCOL, HTTP2_PROTOCOL};
use crate::{clock, postgres};

/// A connection with HTTP/2. Each request on it holds a reference.
pub(crate) struct Http2Link {
    pub(crate) client: Http2Client,
    pub(crate) latest_use: Cell<Duration>,
}

/// The way in which the client of a TCP route has begun its connection.
pub(crate) struct TcpOpening {
    /// Whether the client makes its handshake with the backend.
    pub(crate) is_passthrough: bool,
    pub(crate) is_postgres: bool,
    /// The protocol that the proxy agrees to in the handshake.
    pub(crate) protocol: Option<Vec<u8>>,
}

/// The purpose of a new connection.
#[derive(Clone)]
pub(crate) enum LinkProtocol {
    Http { is_http2: bool },
    Tcp(Rc<TcpOpening>),
}

impl LinkProtocol {
    /// Begins TLS on a new connection, if the pool or the client needs it.
    pub(crate) async fn secure(
        &self,
        mut socket: TcpStream,
        tls: Option<&PoolTls>,
    ) -> io::Result<BackendStream> {
        let opening = match self {
            Self::Http { is_http2 } => return secure_http(socket, *is_http2, tls).await,
            Self::Tcp(opening) => opening,
        };
        if opening.is_postgres && (opening.is_passthrough || tls.is_some()) {
            postgres::ask_server(&mut socket).await?;
        }
        begin_tls(socket, opening.protocol.as_deref(), tls).await
    }
}

/// Prepares a new connection for HTTP: for requests, and for the probe of a port.
pub(crate) async fn secure_http(
    socket: TcpStream,
    is_http2: bool,
    tls: Option<&PoolTls>,
) -> io::Result<BackendStream> {
    let offered = Some(if is_http2 { HTTP2_PROTOCOL } else { HTTP1_PROTOCOL });
    match begin_tls(socket, offered, tls).await? {
        BackendStream::Tls(stream) if is_http2 && stream.get_ref().1.alpn_protocol() != offered => {
            Err(io::Error::other("it does not offer HTTP/2"))
        }
        stream => Ok(stream),
    }
}

async fn begin_tls(
    socket: TcpStream,
    offered: Option<&[u8]>,
    tls: Option<&PoolTls>,
) -> io::Result<BackendStream> {
    let Some(tls) = tls else {
        return Ok(BackendStream::Plain(socket));
    };
    // The box keeps the state of the handshake out of plain connections.
    let stream = Box::pin(tls.connect(socket, offered)).await?;
    Ok(BackendStream::Tls(Box::new(stream)))
}

pub(crate) enum BackendLink {
    Http1(Box<Http1Link>),
    Http2(Rc<Http2Link>),
    Tcp(Box<BackendStream>),
}

impl BackendLink {
    pub(crate) async fn over(socket: BackendStream, protocol: &LinkProtocol) -> io::Result<Self> {
        let LinkProtocol::Http { is_http2 } = *protocol else {
            return Ok(Self::Tcp(Box::new(socket)));
        };
        if !is_http2 {
            return Ok(Self::Http1(Box::new(Http1Link::new(socket))));
        }
        Ok(Self::Http2(Rc::new(Http2Link {
            client: Http2Client::handshake(socket).await?,
            latest_use: Cell::new(clock::now()),
        })))
    }
}
