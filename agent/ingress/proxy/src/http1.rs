//! HTTP/1.1 towards backends. A connection has no task and no queue: the request that uses it also reads and writes it.

mod answer;
mod outgoing;

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Method, Request, Response};
use http_body::Frame;
use tokio::io::AsyncReadExt;

use self::answer::AnswerReader;
pub(crate) use self::answer::BadAnswer;
use self::outgoing::RequestWriter;
use crate::backend_socket::BackendStream;
use crate::outbox::{MessagePeer, OutboxSocket};
use crate::received::BodyError;
use crate::settings::MAX_BUFFER;
use crate::upload::RequestBody;

/// The least room for one read, in bytes. The room grows up to [`MAX_BUFFER`] while reads fill it.
const MIN_READ: usize = 8 * 1024;

/// A connection to a backend. It takes another request only if both messages have ended exactly where they said.
pub(crate) struct Http1Link {
    socket: OutboxSocket<BackendStream>,
    writer: RequestWriter,
    reader: AnswerReader,
    unread: BytesMut,
    read_size: usize,
    pub(crate) idle_since: Option<Duration>,
}

impl Http1Link {
    pub(crate) fn new(socket: BackendStream) -> Self {
        Self {
            socket: OutboxSocket::new(socket, MessagePeer::Backend),
            writer: RequestWriter::default(),
            reader: AnswerReader::default(),
            unread: BytesMut::new(),
            read_size: MIN_READ,
            idle_since: None,
        }
    }

    /// Whether the connection can take a request. After `false`, it must be dropped.
    pub(crate) fn check(&mut self) -> bool {
        self.writer.is_done()
            && self.reader.allows_reuse()
            && self.unread.is_empty()
            && !self.socket.has_unsent()
            && self.socket.inspect(BackendStream::is_quiet)
    }

    /// Begins to send a request, and takes its body. The head stays for another attempt.
    pub(crate) fn begin(&mut self, request: &mut Request<RequestBody>) {
        self.reader.begin(request.method() == Method::HEAD);
        self.writer.begin(request);
    }

    /// Waits for the head of the answer, which then takes over the memory of the request's headers.
    pub(crate) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        sent: &mut HeaderMap,
    ) -> Poll<Result<Response<()>, BodyError>> {
        self.writer.drive(cx, &mut self.socket)?;
        loop {
            if let Some(head) = self.reader.head(&mut self.unread, sent)? {
                return Poll::Ready(Ok(head));
            } else if ready!(self.poll_read(cx))? == 0 {
                return Poll::Ready(Err(io::Error::from(ErrorKind::UnexpectedEof).into()));
            }
        }
    }

    /// Waits for the next part of the answer's body. An upload goes on meanwhile.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.remaining() != Some(0) {
            self.writer.drive(cx, &mut self.socket)?;
        }
        loop {
            if let Poll::Ready(frame) = self.reader.frame(&mut self.unread)? {
                return Poll::Ready(frame.map(Ok));
            } else if ready!(self.poll_read(cx))? == 0 {
                self.reader.close()?;
            }
        }
    }

    /// Returns the bytes that the answer's body still has, if that is known.
    pub(crate) fn remaining(&self) -> Option<u64> {
        self.reader.remaining()
    }

    /// Returns the socket and its unread bytes. A WebSocket continues with them.
    pub(crate) fn into_socket(self) -> (OutboxSocket<BackendStream>, Bytes) {
        (self.socket, self.unread.freeze())
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // The buffer cannot start over while the client's side holds a part of it. Its rest often suffices.
        if !self.unread.try_reclaim(self.read_size)
            && self.unread.capacity() - self.unread.len() < self.read_size / 2
        {
            self.unread.reserve(self.read_size);
        }
        let length = ready!(pin!(self.socket.read_buf(&mut self.unread)).poll(cx))?;
        self.read_size = (2 * length).max(self.read_size / 2).clamp(MIN_READ, MAX_BUFFER);
        Poll::Ready(Ok(length))
    }
}
