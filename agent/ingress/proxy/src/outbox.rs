//! Sends the short messages of HTTP/1.1 in a row, after the tasks that are ready now have run.
//!
//! A peer that gets its messages in a row wakes up once for all of them, and the sender pays for each wake-up. No message waits for
//! a timer or for later data.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use rustix::io::Errno;
use rustix::net::SendFlags;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that one socket holds. Longer writes are not copied.
const MAX_HELD: usize = 8 * 1024;
/// The most messages in the outbox. It bounds the wait of the first one.
const MAX_MESSAGES: usize = 64;

/// The receiver of a message. Backends come first, so that they work while the answers leave.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MessagePeer {
    Backend,
    Client,
}

/// A socket that takes messages from the outbox.
pub(crate) trait MessageSocket: AsyncWrite + Unpin {
    /// Returns the descriptor, if it takes the bytes as they are.
    fn plain(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Notes that bytes went straight to that descriptor.
    fn note_sent(&self) {}
}

struct HeldMessage {
    peer: MessagePeer,
    writer: Waker,
    state: Rc<RefCell<HeldWrites<dyn MessageSocket>>>,
}

#[derive(Default)]
struct WorkerOutbox {
    messages: Vec<HeldMessage>,
    /// The buffers of sent messages. An idle connection keeps none.
    spare: Vec<Vec<u8>>,
    sender: Option<Waker>,
}

thread_local! {
    static OUTBOX: RefCell<WorkerOutbox> = RefCell::default();
}

/// Sends the messages of this thread. It never returns.
pub(crate) async fn keep_sending() {
    poll_fn(|cx| {
        send_all();
        OUTBOX.with_borrow_mut(|outbox| outbox.sender = Some(cx.waker().clone()));
        Poll::Pending
    })
    .await
}

/// Empties the outbox. A message that its socket does not take goes back to its writer.
pub(crate) fn send_all() {
    OUTBOX.with_borrow_mut(|outbox| {
        outbox.messages.sort_by_key(|message| message.peer);
        for message in outbox.messages.drain(..) {
            let state = &mut *message.state.borrow_mut();
            // Returns are slow after a system call, so it is made here and not below the layers of the socket.
            if !state.held.is_empty()
                && state.failure.is_none()
                && let Some(socket) = state.socket.plain()
            {
                match rustix::net::send(socket, &state.held, SendFlags::NOSIGNAL) {
                    Ok(length) => {
                        state.held.drain(..length);
                        state.socket.note_sent();
                    }
                    Err(Errno::AGAIN) => {}
                    Err(error) => state.failure = Some(error.kind()),
                }
            }
            match state.poll_flush(&mut Context::from_waker(&message.writer)) {
                Poll::Ready(Ok(())) => outbox.spare.push(std::mem::take(&mut state.held)),
                Poll::Ready(Err(_)) | Poll::Pending => message.writer.wake(),
            }
            state.is_queued = false;
        }
    });
}

struct HeldWrites<S: ?Sized> {
    held: Vec<u8>,
    is_queued: bool,
    /// Whether the socket or `held` may have unsent bytes.
    is_dirty: bool,
    /// The writer must learn of an error that the outbox has met.
    failure: Option<ErrorKind>,
    socket: S,
}

impl<S: AsyncWrite + Unpin + ?Sized> HeldWrites<S> {
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_dirty && self.failure.is_none() {
            self.failure = ready!(self.poll_send(cx)).err().map(|error| error.kind());
            self.is_dirty = self.failure.is_some();
            if !self.is_queued {
                self.held = Vec::new();
            }
        }
        Poll::Ready(self.failure.map_or(Ok(()), |kind| Err(kind.into())))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &self.held))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                length => drop(self.held.drain(..length)),
            }
        }
        Pin::new(&mut self.socket).poll_flush(cx)
    }
}

/// A socket whose short writes go through the outbox.
///
/// A flush succeeds while they are there. If they cannot leave, the writer is woken and must flush again. hyper flushes whenever it
/// is polled. Code that does not, such as a tunnel, needs [`Self::into_inner`].
pub(crate) struct OutboxSocket<S> {
    peer: MessagePeer,
    state: Rc<RefCell<HeldWrites<S>>>,
}

impl<S: AsyncWrite + Unpin> OutboxSocket<S> {
    pub(crate) fn new(socket: S, peer: MessagePeer) -> Self {
        let state = Rc::new(RefCell::new(HeldWrites {
            held: Vec::new(),
            is_queued: false,
            is_dirty: false,
            failure: None,
            socket,
        }));
        Self { peer, state }
    }

    pub(crate) fn has_unsent(&self) -> bool {
        self.state.borrow().is_dirty
    }

    /// Lends the socket to code that does not write.
    pub(crate) fn inspect<T>(&self, look: impl FnOnce(&mut S) -> T) -> T {
        look(&mut self.state.borrow_mut().socket)
    }

    /// Returns the socket when it has taken all bytes.
    pub(crate) async fn into_inner(self) -> io::Result<S> {
        if self.state.borrow().is_queued {
            send_all();
        }
        poll_fn(|cx| self.state.borrow_mut().poll_flush(cx)).await?;
        let state = Rc::into_inner(self.state).expect("only a message in the outbox shares the socket");
        Ok(state.into_inner().socket)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for OutboxSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state.borrow_mut().socket).poll_read(cx, buffer)
    }
}

impl<S: MessageSocket + 'static> AsyncWrite for OutboxSocket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if OUTBOX.with_borrow(|outbox| outbox.messages.len() >= MAX_MESSAGES) {
            send_all();
        }
        let state = &mut *self.state.borrow_mut();
        ready!(state.poll_flush(cx))?;
        state.is_dirty = true;
        let length: usize = data.iter().map(|part| part.len()).sum();
        if length > MAX_HELD {
            return Pin::new(&mut state.socket).poll_write_vectored(cx, data);
        }
        if !std::mem::replace(&mut state.is_queued, true) {
            OUTBOX.with_borrow_mut(|outbox| {
                state.held = outbox.spare.pop().unwrap_or_default();
                outbox.messages.push(HeldMessage {
                    peer: self.peer,
                    writer: cx.waker().clone(),
                    state: self.state.clone(),
                });
                if let Some(sender) = outbox.sender.take() {
                    sender.wake();
                }
            });
        }
        data.iter().for_each(|part| state.held.extend_from_slice(part));
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.state.borrow_mut();
        if state.is_queued {
            return Poll::Ready(Ok(()));
        }
        state.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.state.borrow_mut();
        ready!(state.poll_flush(cx))?;
        Pin::new(&mut state.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;
    use std::task::Wake;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::net::UnixStream;

    use super::*;

    impl MessageSocket for DuplexStream {}
    impl MessageSocket for Vec<u8> {}

    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }

    #[test]
    fn the_writer_is_woken_only_for_a_message_that_cannot_leave() {
        for (room, is_open, wanted) in [
            (2, true, (false, Poll::Ready(Ok(())))),
            (1, true, (true, Poll::Pending)),
            (2, false, (true, Poll::Ready(Err(ErrorKind::BrokenPipe)))),
        ] {
            let ((near, far), flag) = (duplex(room), Arc::new(WakeFlag(false.into())));
            let (_far, waker) = (is_open.then_some(far), Waker::from(flag.clone()));
            let cx = &mut Context::from_waker(&waker);
            let mut socket = OutboxSocket::new(near, MessagePeer::Client);
            assert!(Pin::new(&mut socket).poll_write(cx, b"ab").is_ready());
            send_all();
            let flushed = Pin::new(&mut socket).poll_flush(cx).map_err(|error| error.kind());
            assert_eq!((flag.0.load(Relaxed), flushed), wanted);
            assert_eq!(socket.has_unsent(), wanted.0);
        }
    }

    #[tokio::test]
    async fn a_slow_peer_gets_short_and_long_writes_in_their_order() {
        let (near, mut far) = duplex(100);
        let parts = [vec![1], vec![2; MAX_HELD], vec![3; 2 * MAX_HELD], vec![4; 300]];
        let write = async {
            let mut socket = OutboxSocket::new(near, MessagePeer::Client);
            for part in &parts {
                socket.write_all(part).await?;
            }
            socket.into_inner().await.map(drop)
        };
        let mut got = Vec::new();
        tokio::try_join!(write, far.read_to_end(&mut got)).unwrap();
        assert!(got == parts.concat());
    }

    impl MessageSocket for UnixStream {
        fn plain(&self) -> Option<BorrowedFd<'_>> {
            Some(self.as_fd())
        }
    }

    #[tokio::test]
    async fn a_plain_socket_loses_no_byte_when_it_is_full_and_no_error_when_it_is_closed() {
        let (near, mut far) = UnixStream::pair().unwrap();
        rustix::net::sockopt::set_socket_send_buffer_size(&near, 1).unwrap();
        let mut socket = OutboxSocket::new(near, MessagePeer::Client);
        let sent: Vec<u8> = (0..251).cycle().take(20 * MAX_HELD).collect();
        let write = async {
            for part in sent.chunks(MAX_HELD) {
                socket.write_all(part).await?;
                send_all();
            }
            socket.flush().await
        };
        let mut got = vec![0; sent.len()];
        tokio::try_join!(write, far.read_exact(&mut got)).unwrap();
        assert!(got == sent);
        drop(far);
        socket.write_all(b"a").await.unwrap();
        send_all();
        assert_eq!(socket.flush().await.unwrap_err().kind(), ErrorKind::BrokenPipe);
    }

    #[tokio::test]
    async fn a_socket_keeps_no_buffer_after_a_delayed_message() {
        let (near, mut far) = duplex(1);
        let mut socket = OutboxSocket::new(near, MessagePeer::Client);
        socket.write_all(b"ab").await.unwrap();
        send_all();
        far.read_u8().await.unwrap();
        socket.flush().await.unwrap();
        assert_eq!(socket.state.borrow().held.capacity(), 0);
    }

    #[tokio::test]
    async fn a_full_outbox_is_sent_at_once() {
        let mut sockets = Vec::new();
        for _ in 0..=MAX_MESSAGES {
            assert!(sockets.iter().all(OutboxSocket::has_unsent));
            let mut socket = OutboxSocket::new(Vec::new(), MessagePeer::Backend);
            socket.write_all(b"a").await.unwrap();
            sockets.push(socket);
        }
        assert_eq!(
            sockets.iter().position(OutboxSocket::has_unsent),
            Some(MAX_MESSAGES)
        );
    }
}
