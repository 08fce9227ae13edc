//! Joins the writes of one round of an HTTP/2 connection.
//!
//! h2 writes and flushes after each frame with data. Each short answer would then cost a record of TLS, a system call and a packet.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that wait: one record of TLS. Longer writes are not copied.
const MAX_BATCH: usize = 16 * 1024;

struct WriteBatch<S> {
    socket: S,
    waiting: Vec<u8>,
    is_open: bool,
    /// Whether a long write waits for room. A flush would succeed then, and hide that the client takes no data.
    is_blocked: bool,
}

impl<S: AsyncWrite + Unpin> WriteBatch<S> {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.waiting.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &self.waiting))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                length => drop(self.waiting.drain(..length)),
            }
        }
        // An idle connection keeps no buffer.
        self.waiting = Vec::new();
        Poll::Ready(Ok(()))
    }
}

/// A socket that holds short writes back from [`Self::open`] to [`Self::poll_send`]. No data waits for later data.
pub(crate) struct BatchedSocket<S>(Rc<RefCell<WriteBatch<S>>>);

impl<S: AsyncWrite + Unpin> BatchedSocket<S> {
    /// Returns two handles of the socket: one for h2, and one for the code that polls h2.
    pub(crate) fn pair(socket: S) -> (Self, Self) {
        let batch = Rc::new(RefCell::new(WriteBatch {
            socket,
            waiting: Vec::new(),
            is_open: false,
            is_blocked: false,
        }));
        (Self(batch.clone()), Self(batch))
    }

    pub(crate) fn open(&self) {
        self.0.borrow_mut().is_open = true;
    }

    pub(crate) fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().is_open = false;
        if std::mem::take(&mut self.0.borrow_mut().is_blocked) {
            return Poll::Pending;
        }
        Pin::new(self).poll_flush(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BatchedSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().socket).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BatchedSocket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let batch = &mut *self.0.borrow_mut();
        batch.is_blocked = false;
        let length: usize = data.iter().map(|part| part.len()).sum();
        if batch.waiting.len() + length > MAX_BATCH {
            ready!(batch.poll_drain(cx))?;
        }
        if length > MAX_BATCH {
            let written = Pin::new(&mut batch.socket).poll_write_vectored(cx, data);
            batch.is_blocked = written.is_pending();
            return written;
        }
        batch.waiting.reserve_exact(MAX_BATCH - batch.waiting.len());
        data.iter().for_each(|part| batch.waiting.extend_from_slice(part));
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let batch = &mut *self.0.borrow_mut();
        if batch.is_open {
            return Poll::Ready(Ok(()));
        }
        ready!(batch.poll_drain(cx))?;
        Pin::new(&mut batch.socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let batch = &mut *self.0.borrow_mut();
        ready!(batch.poll_drain(cx))?;
        Pin::new(&mut batch.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt;

    use super::*;

    #[test]
    fn a_round_does_not_end_while_a_long_write_waits() {
        let (near, _far) = tokio::io::duplex(1);
        let (mut socket, mut round) = BatchedSocket::pair(near);
        let cx = &mut Context::from_waker(std::task::Waker::noop());
        round.open();
        while Pin::new(&mut socket)
            .poll_write(cx, &[0; MAX_BATCH + 1])
            .is_ready()
        {}
        assert!(round.poll_send(cx).is_pending());
    }

    #[tokio::test]
    async fn writes_keep_their_order_and_wait_until_the_round_ends_or_the_batch_is_full() {
        let (mut socket, mut round) = BatchedSocket::pair(Vec::new());
        let mut all = Vec::new();
        round.open();
        for (byte, length, waiting) in [
            (1, 1, 1),
            (2, MAX_BATCH - 1, MAX_BATCH),
            (3, 2, 2),
            (4, MAX_BATCH + 1, 0),
            (5, 3, 3),
        ] {
            all.extend(vec![byte; length]);
            socket.write_all(&vec![byte; length]).await.unwrap();
            socket.flush().await.unwrap();
            assert_eq!(round.0.borrow().socket.len(), all.len() - waiting);
        }
        poll_fn(|cx| round.poll_send(cx)).await.unwrap();
        assert!(round.0.borrow().socket == all);
        round.open();
        socket.write_all(b"end").await.unwrap();
        socket.shutdown().await.unwrap();
        assert!(round.0.borrow().socket.ends_with(b"end"));
    }
}
