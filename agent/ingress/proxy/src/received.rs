//! The bodies that the proxy receives, and the place where the unread data of HTTP/2 waits.
//!
//! The window of HTTP/2 limits bytes, but h2 needs some 256 bytes of memory for each unread frame, however small it is. It protects
//! itself by closing the whole connection, long before a window of small messages is full. So the proxy turns that protection off,
//! and lets no frames gather in h2: a connection reads in turns, and between two turns it joins the frames that nobody has taken.
//! Their bytes count against the window until the reader takes them. hyper cannot do this, because it opens the window for each
//! frame that leaves h2.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use h2::RecvStream;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinHandle;

/// The bytes that a connection reads in one turn. They are at most 6,600 frames, which take 1.7 MB in h2.
const TURN: usize = 64 * 1024;
/// Smaller frames are joined into pieces of this size, in bytes. Larger frames are never copied.
const MIN_PIECE: usize = 4096;

pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;
type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// The body of a client's request or of a backend's answer.
pub(crate) enum ReceivedBody {
    Empty,
    /// The whole body of a request that is sent again.
    Kept(Bytes),
    Http1(Incoming),
    Http2(Rc<RefCell<StreamData>>),
}

impl Body for ReceivedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match &mut *self {
            Self::Empty => Poll::Ready(None),
            Self::Kept(data) => {
                Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(std::mem::take(data)))))
            }
            Self::Http1(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Self::Http2(data) => data.borrow_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Kept(data) => data.is_empty(),
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(data) => data.borrow().is_at_end(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Kept(data) => SizeHint::with_exact(data.len() as u64),
            Self::Http1(body) => body.size_hint(),
            // The header `Content-Length` passes the proxy, and h2 checks it.
            Self::Http2(_) => SizeHint::default(),
        }
    }
}

/// The unread data of one HTTP/2 stream. The oldest is in `pieces`, then follows `small`, and the newest is still in h2.
pub(crate) struct StreamData {
    pieces: VecDeque<Bytes>,
    small: Vec<u8>,
    /// The bytes in `pieces` and `small`.
    gathered: usize,
    stream: RecvStream,
    /// The upload of the request that this stream answers.
    upload: UploadTask,
    /// Whether the reader has asked for data.
    pub(crate) is_wanted: bool,
}

impl Drop for StreamData {
    fn drop(&mut self) {
        if self.is_at_end() {
            self.upload.detach();
        }
        // h2 would keep these bytes in the window of the connection while the other direction of the stream is open.
        let _ = self.stream.flow_control().release_capacity(self.gathered);
    }
}

impl StreamData {
    fn is_at_end(&self) -> bool {
        self.gathered == 0 && self.stream.is_end_stream()
    }

    /// Takes all data out of h2, without opening the window.
    fn gather(&mut self) {
        // Only a stream that has data is polled. Any other would forget the waker of its reader.
        while self.stream.flow_control().used_capacity() > self.gathered
            && let Poll::Ready(Some(Ok(data))) =
                self.stream.poll_data(&mut Context::from_waker(Waker::noop()))
        {
            self.gathered += data.len();
            if data.len() >= MIN_PIECE {
                self.end_piece();
                self.pieces.push_back(data);
            } else {
                self.small.extend_from_slice(&data);
                if self.small.len() >= MIN_PIECE {
                    self.end_piece();
                }
            }
        }
    }

    fn end_piece(&mut self) {
        if !self.small.is_empty() {
            let piece = std::mem::take(&mut self.small);
            self.pieces.push_back(piece.into_boxed_slice().into());
        }
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        self.is_wanted = true;
        if self.pieces.is_empty() {
            self.end_piece();
        }
        let data = match self.pieces.pop_front() {
            Some(piece) => {
                self.gathered -= piece.len();
                Some(Ok(piece))
            }
            None => ready!(self.stream.poll_data(cx)),
        };
        let frame = match data {
            Some(data) => data.map(|data| {
                // This fails only for more bytes than have arrived.
                let _ = self.stream.flow_control().release_capacity(data.len());
                Some(Frame::data(data))
            }),
            None => ready!(self.stream.poll_trailers(cx)).map(|trailers| trailers.map(Frame::trailers)),
        };
        // h2 reports a reset only if it came before the end of the body. So even NO_ERROR means that a part is missing.
        Poll::Ready(frame.map_err(Into::into).transpose())
    }
}

/// The task that sends the body of a request. It ends with this value, so that the backend learns that nobody waits any more.
/// The task cannot notice that itself while it waits for a backend that does not read.
#[derive(Default)]
pub(crate) struct UploadTask(pub(crate) Option<JoinHandle<Option<()>>>);

impl UploadTask {
    /// Lets the upload go on after a complete answer.
    fn detach(&mut self) {
        self.0 = None;
    }
}

impl Drop for UploadTask {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

/// The bodies that arrive on one HTTP/2 connection.
#[derive(Default)]
pub(crate) struct Arrivals {
    streams: RefCell<Vec<Weak<RefCell<StreamData>>>>,
    /// The bytes that the present turn has read.
    read: Cell<usize>,
}

impl Arrivals {
    /// Returns the body of a stream of this connection. The upload ends if the body is dropped before its end.
    pub(crate) fn body(&self, stream: RecvStream, mut upload: UploadTask) -> ReceivedBody {
        if stream.is_end_stream() {
            upload.detach();
            return ReceivedBody::Empty;
        }
        let data = Rc::new(RefCell::new(StreamData {
            pieces: VecDeque::new(),
            small: Vec::new(),
            gathered: 0,
            stream,
            upload,
            is_wanted: false,
        }));
        let mut streams = self.streams.borrow_mut();
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
        }
        streams.push(Rc::downgrade(&data));
        ReceivedBody::Http2(data)
    }

    /// Begins the next turn, if the last one is used up. The task of the connection calls this each time it wakes. The readers have run
    /// by then, so a reader that keeps up gets its frames as they came.
    pub(crate) fn next_turn(&self) {
        if self.read.get() >= TURN {
            self.read.set(0);
            for stream in self.streams.borrow().iter().filter_map(Weak::upgrade) {
                stream.borrow_mut().gather();
            }
        }
    }
}

/// The socket of an HTTP/2 connection. At the end of a turn it reads nothing until [`Arrivals::next_turn`].
pub(crate) struct SocketInTurns<S>(pub(crate) S, pub(crate) Rc<Arrivals>);

impl<S: AsyncRead + Unpin> AsyncRead for SocketInTurns<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.1.read.get() >= TURN {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        self.1.read.update(|read| read + buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SocketInTurns<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    /// Frames of one byte are the most that fit into a window.
    #[tokio::test]
    async fn unread_frames_leave_h2_after_one_turn_and_keep_the_window_closed() {
        const WINDOW: usize = 65_535;
        let (near, far) = tokio::io::duplex(1 << 20);
        let (mut sender, connection) = h2::client::handshake(far).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::post("http://a.test/").body(()).unwrap();
        let (_answer, mut upload) = sender.send_request(request, false).unwrap();
        let sent: Vec<u8> = (0..=250).cycle().take(2 * WINDOW).collect();
        for byte in &sent {
            upload.send_data(vec![*byte].into(), false).unwrap();
        }
        let arrivals = Rc::new(Arrivals::default());
        // With this budget, h2 closes the connection if it ever has the frames of two turns.
        let handshake = h2::server::Builder::new()
            .data_frame_budget(2 * TURN / 10 * 255)
            .handshake::<_, Bytes>(SocketInTurns(near, arrivals.clone()));
        let mut server = handshake.await.unwrap();
        let (request, _respond) = server.accept().await.unwrap().unwrap();
        let ReceivedBody::Http2(data) = arrivals.body(request.into_body(), UploadTask::default()) else {
            panic!("the request has a body");
        };
        let mut drive = |cx: &mut Context<'_>| {
            arrivals.next_turn();
            assert!(server.poll_closed(cx).is_pending(), "the connection stays open");
        };
        poll_fn(|cx| {
            drive(cx);
            let used = data.borrow_mut().stream.flow_control().used_capacity();
            if used == WINDOW {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        assert!(data.borrow().pieces.len() <= WINDOW / MIN_PIECE);
        let mut arrived = Vec::new();
        while arrived.len() < sent.len() {
            let frame = poll_fn(|cx| {
                let frame = data.borrow_mut().poll_frame(cx);
                if frame.is_pending() {
                    drive(cx);
                }
                frame
            });
            arrived.extend(frame.await.unwrap().unwrap().into_data().unwrap());
        }
        assert!(arrived == sent);
    }
}
