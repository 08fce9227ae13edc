//! One connection to a backend, and the body that a request sends through it.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::backend_socket::BackendSocket;
use crate::clock;
use crate::settings::{MAX_BUFFER, MAX_HEAD, MAX_STREAMS, STREAM_WINDOW};

/// Runs the tasks of HTTP/2 on the thread of their connection.
#[derive(Clone, Copy)]
pub(crate) struct SameThread;

impl<F: Future + 'static> hyper::rt::Executor<F> for SameThread {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}

/// How far the body of a request has come.
#[derive(Default)]
pub(crate) struct UploadProgress {
    pub(crate) latest: Cell<Duration>,
    pub(crate) waits_for_client: Cell<bool>,
    pub(crate) is_broken: Cell<bool>,
    pub(crate) is_complete: Cell<bool>,
}

/// The body of a request on its way to a backend.
#[derive(Default)]
pub(crate) struct RequestBody(Option<(Incoming, Rc<UploadProgress>)>);

impl RequestBody {
    pub(crate) fn new(body: Incoming) -> Self {
        Self((!body.is_end_stream()).then(|| (body, Rc::default())))
    }

    /// Returns `None` for a request without a body.
    pub(crate) fn progress(&self) -> Option<Rc<UploadProgress>> {
        self.0.as_ref().map(|(_, progress)| progress.clone())
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some((body, progress)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(&mut *body).poll_frame(cx);
        progress.waits_for_client.set(polled.is_pending());
        match &polled {
            Poll::Ready(Some(Err(_))) => progress.is_broken.set(true),
            Poll::Ready(frame) => {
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
    pub(crate) remains: Option<(TcpStream, Bytes)>,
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
    pub(crate) sender: RefCell<http2::SendRequest<RequestBody>>,
    pub(crate) latest_use: Cell<Duration>,
    /// The most requests at a time, as the backend has announced it.
    pub(crate) max_streams: Rc<Cell<usize>>,
}

pub(crate) enum BackendLink {
    Http1(Box<Http1Link>),
    Http2(Rc<Http2Link>),
}

impl BackendLink {
    pub(crate) async fn connect(address: SocketAddr, is_http2: bool) -> io::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        if !is_http2 {
            let socket = TokioIo::new(BackendSocket(socket));
            let handshake = http1::Builder::new().max_buf_size(MAX_BUFFER).handshake(socket);
            let (sender, connection) = handshake.await.map_err(io::Error::other)?;
            let link = Http1Link {
                sender,
                connection: Some(connection),
                remains: None,
                idle_since: None,
            };
            return Ok(Self::Http1(Box::new(link)));
        }
        let mut builder = http2::Builder::new(SameThread);
        // Different clients share the connection. With room for all streams, a slow client holds up no other.
        builder
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(STREAM_WINDOW * MAX_STREAMS);
        builder
            .max_header_list_size(MAX_HEAD)
            .max_send_buf_size(MAX_BUFFER);
        let (sender, mut connection) = builder
            .handshake(TokioIo::new(socket))
            .await
            .map_err(io::Error::other)?;
        let max_streams = Rc::new(Cell::new(MAX_STREAMS as usize));
        let announced = max_streams.clone();
        tokio::task::spawn_local(std::future::poll_fn(move |cx| {
            announced.set(connection.current_max_send_streams().min(MAX_STREAMS as usize));
            Pin::new(&mut connection).poll(cx)
        }));
        Ok(Self::Http2(Rc::new(Http2Link {
            sender: RefCell::new(sender),
            latest_use: Cell::new(clock::now()),
            max_streams,
        })))
    }

    pub(crate) fn drive(&mut self, cx: &mut Context<'_>) {
        if let Self::Http1(link) = self {
            link.drive(cx);
        }
    }
}
