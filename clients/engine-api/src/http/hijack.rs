//! Lets a request take over its connection although the client sent no `Upgrade` header. Docker calls this hijacking, and several clients
//! rely on it: their requests look like all others, but the connection then carries the input and output of a process.
//!
//! The HTTP server reads connections only through [`HijackIo`]. After a request has taken the input, the server gets nothing of it.

use std::any::Any;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use axum::serve::Listener;
use futures::stream::{BoxStream, unfold};
use parking_lot::Mutex;
use proto::authz::User;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Sleep;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tokio_util::sync::PollSender;

/// Maximum number of bytes of input in one message.
pub(crate) const PIECE: usize = 32 << 10;
/// Maximum number of messages with input that wait for the daemon.
pub(crate) const INPUT_QUEUE: usize = 4;
/// Time that a client has for closing its side after the end of the output. If this side closed the socket while input is unread, the
/// client would get an error instead of the end.
pub(crate) const LINGER: Duration = Duration::from_secs(1);

/// A connection of any kind. The HTTP server is compiled once for each type of connection, so it gets only this one.
pub(crate) trait AnyConnection: AsyncRead + AsyncWrite + Any + Send + Unpin {}

impl<I: AsyncRead + AsyncWrite + Any + Send + Unpin> AnyConnection for I {}

/// Returns the Unix socket, if the connection is one.
pub(crate) fn as_unix(io: &dyn AnyConnection) -> Option<&UnixStream> {
    (io as &dyn Any).downcast_ref()
}

/// Accepts connections that requests can take over. The address of each is its user.
pub(crate) struct HijackListener(BoxStream<'static, (HijackIo, Option<User>)>);

impl HijackListener {
    /// `user` finds the user at the other end of a connection.
    pub(crate) fn new<L: Listener>(listener: L, user: fn(&L::Io, &L::Addr) -> Option<User>) -> Self {
        Self(Box::pin(unfold(listener, move |mut listener| async move {
            let (io, address) = listener.accept().await;
            let user = user(&io, &address);
            let io = HijackIo {
                io: Box::new(io),
                hijack: Hijack::default(),
                linger: None,
            };
            Some(((io, user), listener))
        })))
    }
}

impl Listener for HijackListener {
    type Io = HijackIo;
    type Addr = Option<User>;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        let next = std::future::poll_fn(|cx| self.0.as_mut().poll_next(cx));
        next.await.expect("the stream has no end")
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        Ok(None)
    }
}

/// A connection whose input a request can take.
pub(crate) struct HijackIo {
    pub(crate) io: Box<dyn AnyConnection>,
    /// Takes the input.
    pub(crate) hijack: Hijack,
    /// Ends the wait for the client after the last answer.
    linger: Option<Pin<Box<Sleep>>>,
}

impl HijackIo {
    /// Waits until the client has closed its side, or [`LINGER`] has passed. A client that still sends would otherwise lose the answer.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let linger = self
            .linger
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER)));
        if linger.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        let mut buffer = [0; 8 << 10];
        loop {
            let mut buffer = ReadBuf::new(&mut buffer);
            let read = ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }
}

/// Takes the input of a connection from the HTTP server.
#[derive(Clone, Default)]
pub(crate) struct Hijack(Arc<Mutex<Option<Taken>>>);

/// Where the input of a connection goes after a request has taken it.
struct Taken {
    input: PollSender<Bytes>,
    socket: Option<oneshot::Sender<OwnedFd>>,
    buffer: Box<[u8]>,
    /// Whether the end of the input matters to the process. Otherwise it may show that the client is gone.
    has_input: bool,
}

impl Hijack {
    /// Takes the input. Returns what the client sends from now on and, after the next input or its end, a second handle of the socket; that
    /// one is absent if the connection is encrypted. `has_input` tells whether a process reads the input.
    pub(crate) fn take_input(
        &self,
        has_input: bool,
    ) -> (impl AsyncRead + Unpin + Send + use<>, oneshot::Receiver<OwnedFd>) {
        let (input, pieces) = mpsc::channel(INPUT_QUEUE);
        let (socket, duplicate) = oneshot::channel();
        *self.0.lock() = Some(Taken {
            input: PollSender::new(input),
            socket: Some(socket),
            buffer: vec![0; PIECE].into(),
            has_input,
        });
        let pieces = ReceiverStream::new(pieces).map(Ok::<_, io::Error>);
        (StreamReader::new(pieces), duplicate)
    }
}

impl Taken {
    /// Passes input on until the client has sent no more, or the process does not read it.
    fn poll_pass_on(&mut self, io: &mut Box<dyn AnyConnection>, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(waiting) = self.socket.take()
            && let Some(socket) = as_unix(&**io)
            && let Ok(duplicate) = socket.as_fd().try_clone_to_owned()
        {
            // The request may have ended.
            let _ = waiting.send(duplicate);
        }
        while let Ok(()) = ready!(self.input.poll_reserve(cx)) {
            let mut buffer = ReadBuf::new(&mut self.buffer);
            let read = ready!(Pin::new(&mut *io).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                // A reserved place would keep the channel open.
                self.input.abort_send();
                self.input.close();
            } else {
                // A place is reserved.
                let _ = self.input.send_item(Bytes::copy_from_slice(buffer.filled()));
            }
        }
        Poll::Ready(())
    }
}

impl AsyncRead for HijackIo {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { io, hijack, .. } = self.get_mut();
        let mut taken = hijack.0.lock();
        let Some(taken) = &mut *taken else {
            return Pin::new(io).poll_read(cx, buffer);
        };
        let has_ended = taken.poll_pass_on(io, cx).is_ready();
        // For the server, the client is silent. Only on an encrypted connection, nothing else tells that the client is gone.
        if has_ended && !taken.has_input && as_unix(&**io).is_none() {
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }
}

impl AsyncWrite for HijackIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { io, hijack, .. } = self.get_mut();
        // The server does not read any more if it already has a part of the input.
        if let Some(taken) = &mut *hijack.0.lock() {
            let _ = taken.poll_pass_on(io, cx);
        }
        Pin::new(io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(Pin::new(&mut this.io).poll_shutdown(cx))?;
        this.poll_linger(cx).map(Ok)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
