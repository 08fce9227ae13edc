//! One connection to a backend, and the body that a request sends through it.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::backend_socket::{BackendSocket, BackendStream};
use crate::backend_tls::PoolTls;
use crate::http2::Http2Client;
use crate::received::{BodyError, ReceivedBody};
use crate::replay::KeptBody;
use crate::settings::{MAX_ANSWER_FIELDS, MAX_BUFFER};
use crate::tls::{HTTP1_PROTOCOL, HTTP2_PROTOCOL};
use crate::{clock, postgres};

/// How far the body of a request has come.
#[derive(Default)]
pub(crate) struct UploadProgress {
    pub(crate) kept: KeptBody,
    pub(crate) latest: Cell<Duration>,
    pub(crate) waits_for_client: Cell<bool>,
    pub(crate) is_broken: Cell<bool>,
    pub(crate) is_complete: Cell<bool>,
    /// The bytes that may still come, if the route has a limit.
    pub(crate) room: Cell<Option<u64>>,
    pub(crate) is_too_large: Cell<bool>,
}

/// The body of a request on its way to a backend.
#[derive(Default)]
pub(crate) struct RequestBody(Option<(ReceivedBody, Rc<UploadProgress>)>);

impl RequestBody {
    pub(crate) fn new(body: ReceivedBody) -> Self {
        Self((!body.is_end_stream()).then(|| (body, Rc::default())))
    }

    /// Returns `None` for a request without a body.
    pub(crate) fn progress(&self) -> Option<Rc<UploadProgress>> {
        self.0.as_ref().map(|(_, progress)| progress.clone())
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some((body, progress)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let mut polled = Pin::new(&mut *body).poll_frame(cx);
        if let (Some(room), Poll::Ready(Some(Ok(frame)))) = (progress.room.get(), &polled) {
            let length = frame.data_ref().map_or(0, Bytes::len) as u64;
            progress.room.set(Some(room.saturating_sub(length)));
            if length > room {
                progress.is_too_large.set(true);
                polled = Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::FileTooLarge).into())));
            }
        }
        progress.waits_for_client.set(polled.is_pending());
        match &polled {
            Poll::Ready(Some(Err(_))) => progress.is_broken.set(true),
            Poll::Ready(frame) => {
                if let Some(Ok(frame)) = frame {
                    progress.kept.add(frame);
                }
                let is_last = !matches!(frame, Some(Ok(frame)) if frame.is_data());
                progress.is_complete.set(is_last || body.is_end_stream());
                progress.latest.set(clock::roughly_now());
            }
            Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0
            .as_ref()
            .map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

/// A connection with HTTP/1.1. It has no task: the request that uses it also drives it.
pub(crate) struct Http1Link {
    pub(crate) sender: http1::SendRequest<RequestBody>,
    connection: Option<http1::Connection<TokioIo<BackendSocket>, RequestBody>>,
    /// The socket and its unread bytes after HTTP has ended. A WebSocket continues with them.
    pub(crate) remains: Option<(BackendStream, Bytes)>,
    pub(crate) idle_since: Option<Duration>,
}

impl Http1Link {
    /// Reads and writes as much as possible. Errors reach the answer or its body.
    pub(crate) fn drive(&mut self, cx: &mut Context<'_>) {
        if let Some(ended) = self
            .connection
            .take_if(|connection| connection.poll_without_shutdown(cx).is_ready())
        {
            let parts = ended.into_parts();
            self.remains = Some((parts.io.into_inner().0, parts.read_buf));
        }
    }

    /// Notices whether the backend has closed the connection, and returns whether it can take a request.
    pub(crate) fn check(&mut self) -> bool {
        self.drive(&mut Context::from_waker(Waker::noop()));
        self.sender.is_ready()
    }
}

/// A connection with HTTP/2. Each request on it holds a reference.
pub(crate) struct Http2Link {
    pub(crate) client: Rc<Http2Client>,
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
        let offered = match self {
            Self::Http { is_http2: false } => Some(HTTP1_PROTOCOL),
            Self::Http { is_http2: true } => Some(HTTP2_PROTOCOL),
            Self::Tcp(opening) => {
                if opening.is_postgres && (opening.is_passthrough || tls.is_some()) {
                    postgres::ask_server(&mut socket).await?;
                }
                opening.protocol.as_deref()
            }
        };
        let Some(tls) = tls else {
            return Ok(BackendStream::Plain(socket));
        };
        // The box keeps the state of the handshake out of plain connections.
        let stream = Box::pin(tls.connect(socket, offered)).await?;
        if matches!(self, Self::Http { is_http2: true }) && stream.get_ref().1.alpn_protocol() != offered {
            return Err(io::Error::other("it does not offer HTTP/2"));
        }
        Ok(BackendStream::Tls(Box::new(stream)))
    }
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
            // The client gets the fields in their strict form, as RFC 9112 asks of a proxy.
            let handshake = http1::Builder::new()
                .max_buf_size(MAX_BUFFER)
                .max_headers(MAX_ANSWER_FIELDS)
                .allow_spaces_after_header_name_in_responses(true)
                .allow_obsolete_multiline_headers_in_responses(true)
                .handshake(TokioIo::new(BackendSocket(socket)));
            let (sender, connection) = handshake.await.map_err(io::Error::other)?;
            let link = Http1Link {
                sender,
                connection: Some(connection),
                remains: None,
                idle_since: None,
            };
            return Ok(Self::Http1(Box::new(link)));
        }
        Ok(Self::Http2(Rc::new(Http2Link {
            client: Rc::new(Http2Client::handshake(socket).await?),
            latest_use: Cell::new(clock::now()),
        })))
    }

    pub(crate) fn drive(&mut self, cx: &mut Context<'_>) {
        if let Self::Http1(link) = self {
            link.drive(cx);
        }
    }
}
