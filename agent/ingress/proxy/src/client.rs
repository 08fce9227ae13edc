//! One client connection: its socket, and the time at which its silence ends it.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use ingress_core::headers::RequestSender;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use crate::admission::ConnectionPermit;
use crate::clock::{self, Alarm};
use crate::outbox::MessageSocket;
use crate::settings::MAX_CLIENT_STREAMS;
use crate::short_writes::JoiningSocket;
use crate::worker::ProxyWorker;

/// A connection that cancels more requests within one second is a flood: each of them has cost a backend work. A client may cancel
/// all of its streams at once.
const MAX_CANCELS: u32 = MAX_CLIENT_STREAMS;
/// A shorter write of HTTP/2 is only the reply to a ping, and does not show that the client takes an answer.
const MIN_PROGRESS: usize = 64;

pub(crate) struct ClientState {
    pub(crate) worker: Rc<ProxyWorker>,
    pub(crate) sender: RequestSender,
    pub(crate) permit: ConnectionPermit,
    pub(crate) is_http2: Cell<bool>,
    alarm: Alarm,
    requests: Cell<u32>,
    /// The number of answers that have data for which the client has no room.
    untaken: Cell<u32>,
    is_write_blocked: Cell<bool>,
    /// The start of the head that is arriving.
    head_since: Cell<Option<Duration>>,
    latest_progress: Cell<Duration>,
    latest_read: Cell<Duration>,
    /// A second, and the requests that were cancelled in it.
    cancels: Cell<(u64, u32)>,
}

impl ClientState {
    pub(crate) fn new(worker: Rc<ProxyWorker>, sender: RequestSender, permit: ConnectionPermit) -> Self {
        let (alarm, now) = (Alarm::new(), clock::now());
        Self {
            worker,
            sender,
            permit,
            is_http2: Cell::new(false),
            alarm,
            requests: Cell::new(0),
            untaken: Cell::new(0),
            is_write_blocked: Cell::new(false),
            head_since: Cell::new(Some(now)),
            latest_progress: Cell::new(now),
            latest_read: Cell::new(now),
            cancels: Cell::default(),
        }
    }

    /// Counts a request, and returns whether the address of the client stays within its bound.
    pub(crate) fn begin_request(&self) -> bool {
        self.requests.update(|count| count + 1);
        self.head_since.set(None);
        self.permit.load.requests.fetch_add(1, Relaxed) < self.permit.limit
    }

    pub(crate) fn end_request(&self, is_cancelled: bool, now: Duration) {
        self.requests.update(|count| count - 1);
        self.permit.load.requests.fetch_sub(1, Relaxed);
        self.latest_progress.set(now);
        if is_cancelled && !self.is_flooding() {
            self.cancels.update(|(second, count)| {
                (now.as_secs(), if second == now.as_secs() { count + 1 } else { 1 })
            });
        }
    }

    pub(crate) fn is_flooding(&self) -> bool {
        self.cancels.get().1 > MAX_CANCELS
    }

    pub(crate) fn has_requests(&self) -> bool {
        self.requests.get() > 0
    }

    /// Notes that an answer has begun or ended to wait for the client.
    pub(crate) fn set_untaken(&self, is_untaken: bool) {
        self.untaken
            .update(|count| if is_untaken { count + 1 } else { count - 1 });
        self.latest_progress.set(clock::roughly_now());
    }

    /// Gives a stalled connection new time if its socket still takes data, and returns whether it did.
    pub(crate) fn outlives_stall(&self) -> bool {
        let is_writable = !self.is_write_blocked.get();
        if is_writable {
            self.latest_progress.set(clock::roughly_now());
        }
        is_writable
    }

    /// Returns the last time at which data moved in either direction.
    pub(crate) fn latest_data(&self) -> Duration {
        self.latest_progress.get().max(self.latest_read.get())
    }

    /// Whether the client has used up its time. If not, the task is woken when that may have changed.
    pub(crate) fn is_overdue(&self, cx: &Context<'_>) -> bool {
        let (limits, now, progress) = (
            &self.worker.process.limits,
            clock::roughly_now(),
            self.latest_progress.get(),
        );
        let is_crowded = now < self.worker.crowded_until.get();
        let deadline = if self.has_requests() {
            // The streams of HTTP/2 stall and end in tasks of their own, so the connection looks again from time to time.
            let next_look = now + limits.head.min(limits.stall);
            if self.untaken.get() > 0 {
                next_look.min(progress + limits.stall)
            } else {
                next_look
            }
        } else if let Some(since) = self.head_since.get() {
            since
                + if is_crowded {
                    limits.brief_idle
                } else {
                    limits.head
                }
        } else if self.is_write_blocked.get() {
            progress + limits.stall
        } else if is_crowded {
            progress + limits.brief_idle
        } else if let Some(retired_at) = self.worker.retired_at.get().filter(|_| !self.is_http2.get()) {
            progress.max(retired_at) + limits.brief_idle
        } else {
            progress + limits.idle
        };
        self.alarm.is_due(cx, deadline)
    }

    /// Replaces the deadline of [`Self::is_overdue`] for a connection that is closing.
    pub(crate) fn is_past(&self, cx: &Context<'_>, deadline: Duration) -> bool {
        self.alarm.is_due(cx, deadline)
    }

    fn note_read(&self) {
        self.latest_read.set(clock::roughly_now());
        if !self.has_requests() && !self.is_http2.get() {
            self.head_since
                .update(|since| since.or(Some(self.latest_read.get())));
        }
    }

    fn note_write<T>(&self, polled: Poll<T>, written: usize) -> Poll<T> {
        self.is_write_blocked.set(polled.is_pending());
        if written > if self.is_http2.get() { MIN_PROGRESS } else { 0 } {
            self.latest_progress.set(clock::roughly_now());
        }
        polled
    }
}

/// A TCP connection, with or without TLS.
pub(crate) trait Transport: AsyncRead + MessageSocket {}

impl<T: AsyncRead + MessageSocket> Transport for T {}

/// The socket of a client. It tells the [`ClientState`] about all data.
pub(crate) struct ClientSocket {
    pub(crate) transport: Pin<Box<dyn Transport>>,
    /// Bytes that were taken from the transport too early.
    pub(crate) unread: Bytes,
    pub(crate) client: Rc<ClientState>,
}

impl MessageSocket for TlsStream<JoiningSocket> {}

impl MessageSocket for JoiningSocket {
    fn plain(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }
}

impl MessageSocket for ClientSocket {
    fn plain(&self) -> Option<BorrowedFd<'_>> {
        self.transport.plain()
    }

    fn note_sent(&self) {
        self.client.latest_progress.set(clock::roughly_now());
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            ready!(self.transport.as_mut().poll_read(cx, buffer))?;
        } else {
            let length = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(length));
        }
        self.client.note_read();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let polled = self.transport.as_mut().poll_write(cx, data);
        let written = if let Poll::Ready(Ok(written)) = polled {
            written
        } else {
            0
        };
        self.client.note_write(polled, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = self.transport.as_mut().poll_write_vectored(cx, data);
        let written = if let Poll::Ready(Ok(written)) = polled {
            written
        } else {
            0
        };
        self.client.note_write(polled, written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = self.transport.as_mut().poll_flush(cx);
        self.client.note_write(polled, 0)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.transport.as_mut().poll_shutdown(cx)
    }
}
