//! HTTP/2 towards clients and backends, directly on h2. `received.rs` says why hyper is not used for it.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::header::{CONTENT_LENGTH, DATE, EXPECT};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::task::spawn_local;

use crate::backend_socket::BackendStream;
use crate::batch::BatchedSocket;
use crate::clock::TICK;
use crate::received::{Arrivals, BodyError, ReceivedBody, SocketInTurns, StreamData, UploadTask};
use crate::settings::{MAX_BUFFER, MAX_CLIENT_STREAMS, MAX_HEAD, MAX_STREAMS, STREAM_WINDOW};

/// h2's own limit for unread small frames is off. [`Arrivals`] bounds their memory.
const FRAME_BUDGET: usize = usize::MAX;
/// The time in which a client can read a refusal and end its upload, before the stream is reset.
const UPLOAD_GRACE: Duration = Duration::from_secs(1);

/// The connection of a client.
pub(crate) struct Http2Server<S> {
    connection: h2::server::Connection<SocketInTurns<BatchedSocket<S>>, Bytes>,
    batch: BatchedSocket<S>,
    arrivals: Rc<Arrivals>,
    stall: Rc<Notify>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Http2Server<S> {
    pub(crate) async fn handshake(socket: S) -> Result<Self, h2::Error> {
        let arrivals = Rc::new(Arrivals::default());
        let (socket, batch) = BatchedSocket::pair(socket);
        let handshake = h2::server::Builder::new()
            .max_concurrent_streams(MAX_CLIENT_STREAMS)
            .max_header_list_size(MAX_HEAD)
            .max_send_buffer_size(MAX_BUFFER)
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(2 * STREAM_WINDOW)
            .data_frame_budget(FRAME_BUDGET)
            .handshake(SocketInTurns(socket, arrivals.clone()));
        let connection = handshake.await?;
        Ok(Self {
            connection,
            batch,
            arrivals,
            stall: Rc::new(Notify::new()),
        })
    }

    /// Reads and writes, and answers each new request in a task of its own. Returns when the connection has ended.
    pub(crate) fn poll_serve<F, B>(
        &mut self,
        cx: &mut Context<'_>,
        answer: impl Fn(Request<ReceivedBody>) -> F,
    ) -> Poll<()>
    where
        F: Future<Output = Result<Response<B>, Infallible>> + Unpin + 'static,
        B: Body<Data = Bytes, Error = BodyError> + Unpin + 'static,
    {
        self.arrivals.next_turn();
        self.batch.open();
        let has_ended = loop {
            let (request, respond) = match self.connection.poll_accept(cx) {
                Poll::Ready(Some(Ok(accepted))) => accepted,
                polled => break polled.is_ready(),
            };
            let wants_body = request.method() != Method::HEAD;
            let request = request.map(|stream| self.arrivals.body(stream, UploadTask::default()));
            let upload = match request.body() {
                ReceivedBody::Http2(data) => Some(data.clone()),
                ReceivedBody::Empty | ReceivedBody::Kept(_) | ReceivedBody::Http1(_) => None,
            };
            let (is_held, stall) = (
                upload.is_some() && holds_body(request.headers()),
                self.stall.clone(),
            );
            spawn_local(send_answer(
                answer(request),
                respond,
                wants_body,
                upload,
                is_held,
                stall,
            ));
        };
        let has_failed = matches!(self.batch.poll_send(cx), Poll::Ready(Err(_)));
        if has_ended || has_failed {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Resets the streams whose answers wait for room.
    pub(crate) fn reset_stalled(&self) {
        self.stall.notify_waiters();
    }

    /// Sends a GOAWAY. The connection ends after the requests that the client has begun.
    pub(crate) fn say_goodbye(&mut self) {
        self.connection.graceful_shutdown();
    }
}

/// Whether the client holds its body back until it gets the status 100.
fn holds_body(request: &HeaderMap) -> bool {
    request
        .get(EXPECT)
        .is_some_and(|expected| expected.as_bytes().eq_ignore_ascii_case(b"100-continue"))
}

/// Discards the rest of a refused upload for a moment. curl 7.88 drops an answer that arrives together with a reset, and may hang
/// while the window stays closed.
async fn skip_upload(upload: Rc<RefCell<StreamData>>) {
    let skip = async {
        // A backend with HTTP/2 may still read the body.
        while Rc::strong_count(&upload) > 1 {
            tokio::time::sleep(TICK).await;
        }
        let mut body = ReceivedBody::Http2(upload);
        while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {}
    };
    let _ = tokio::time::timeout(UPLOAD_GRACE, skip).await;
}

/// Waits for an answer and sends it. Gives up, with `None`, as soon as the client does.
/// An answer that has a [`Reason`] among its extensions becomes a reset.
async fn send_answer<B>(
    mut response: impl Future<Output = Result<Response<B>, Infallible>> + Unpin,
    mut respond: SendResponse<Bytes>,
    wants_body: bool,
    mut upload: Option<Rc<RefCell<StreamData>>>,
    mut is_held: bool,
    stall: Rc<Notify>,
) -> Option<()>
where
    B: Body<Data = Bytes, Error = BodyError> + Unpin,
{
    let (mut head, body) = poll_fn(|cx| match Pin::new(&mut response).poll(cx) {
        Poll::Ready(Ok(response)) => Poll::Ready(Some(response.into_parts())),
        Poll::Pending => {
            // Only an admitted request reads its body, and it begins to do so in this task.
            if is_held && upload.as_ref().is_some_and(|data| data.borrow().is_wanted) {
                is_held = false;
                let mut go_on = Response::new(());
                *go_on.status_mut() = StatusCode::CONTINUE;
                // The next line notices a stream that has ended.
                let _ = respond.send_informational(go_on);
            }
            respond.poll_reset(cx).map(|_| None)
        }
    })
    .await?;
    drop(response);
    if let Some(reason) = head.extensions.get::<Reason>() {
        respond.send_reset(*reason);
        return None;
    }
    if head.status.is_success() {
        // Such an answer may stream for hours, in which unread data would fill the window of the connection.
        upload = None;
    }
    head.headers.entry(DATE).or_insert_with(date);
    if !body.is_end_stream() {
        add_length(&mut head.headers, &body);
    }
    let is_whole = body.is_end_stream() || !wants_body;
    match respond.send_response(Response::from_parts(head, ()), is_whole) {
        Ok(_) if is_whole => drop(body),
        Ok(stream) => send_body(body, stream, Some(stall)).await?,
        Err(_) => {
            respond.send_reset(Reason::INTERNAL_ERROR);
            return None;
        }
    }
    if let Some(upload) = upload {
        Box::pin(skip_upload(upload)).await;
    }
    Some(())
}

/// Returns the present value of the header `Date`. Each thread formats it once a second.
fn date() -> HeaderValue {
    thread_local! {
        static LATEST: RefCell<Option<(u64, HeaderValue)>> = const { RefCell::new(None) };
    }
    let now = SystemTime::now();
    let second = (now.duration_since(SystemTime::UNIX_EPOCH)).map_or(0, |since| since.as_secs());
    LATEST.with_borrow_mut(|latest| {
        latest.take_if(|(known, _)| *known != second);
        let (_, date) = latest.get_or_insert_with(|| {
            let date = HeaderValue::try_from(httpdate::fmt_http_date(now));
            (second, date.expect("a date is visible text"))
        });
        date.clone()
    })
}

fn add_length(headers: &mut HeaderMap, body: &impl Body) {
    if let Some(length) = body.size_hint().exact() {
        headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
}

/// Sends a body as fast as the peer takes it. Returns `None` if either end breaks off, or if `stall` ends a wait for room.
async fn send_body<B>(mut body: B, mut stream: SendStream<Bytes>, stall: Option<Rc<Notify>>) -> Option<()>
where
    B: Body<Data = Bytes, Error = BodyError> + Unpin,
{
    loop {
        let next = poll_fn(|cx| match stream.poll_reset(cx) {
            Poll::Ready(_) => Poll::Ready(None),
            Poll::Pending => Pin::new(&mut body).poll_frame(cx).map(Some),
        });
        let data = match next.await?.map(|frame| frame.map(|frame| frame.into_data())) {
            None => return stream.send_data(Bytes::new(), true).ok(),
            Some(Ok(Ok(data))) => data,
            Some(Ok(Err(trailers))) => return stream.send_trailers(trailers.into_trailers().ok()?).ok(),
            Some(Err(error)) => {
                let reason = error.downcast_ref().and_then(h2::Error::reason);
                // Some peers take NO_ERROR for the regular end of a body.
                let reason = reason.filter(|reason| *reason != Reason::NO_ERROR);
                stream.send_reset(reason.unwrap_or(Reason::INTERNAL_ERROR));
                return None;
            }
        };
        if !data.is_empty() {
            // Room that a stream reserves is lost to the others, so it asks for the least, and only with data in hand.
            stream.reserve_capacity(1);
            while stream.capacity() == 0 {
                let mut stalled = pin!(stall.as_deref().map(Notify::notified));
                let room = poll_fn(|cx| {
                    if (stalled.as_mut().as_pin_mut()).is_some_and(|stalled| stalled.poll(cx).is_ready()) {
                        stream.send_reset(Reason::CANCEL);
                        return Poll::Ready(None);
                    }
                    stream.poll_capacity(cx)
                });
                room.await?.ok()?;
            }
        }
        if body.is_end_stream() {
            return stream.send_data(data, true).ok();
        }
        stream.send_data(data, false).ok()?;
    }
}

/// The reason why a connection to a backend brought no answer.
pub(crate) enum SendFailure<B> {
    /// None of the request was sent.
    Unsent(Box<Request<B>>),
    /// The backend has said that it did not process the request.
    Refused,
    Lost,
}

impl<B> SendFailure<B> {
    fn of(error: &h2::Error) -> Self {
        // h2 gives the peer's GOAWAY only to the streams after the last one that the peer processes.
        if error.is_remote() && (error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM)) {
            Self::Refused
        } else {
            Self::Lost
        }
    }
}

/// A connection to a backend. It closes after this value and its last request are gone.
pub(crate) struct Http2Client {
    sender: RefCell<h2::client::SendRequest<Bytes>>,
    arrivals: Rc<Arrivals>,
}

impl Http2Client {
    pub(crate) async fn handshake(socket: BackendStream) -> io::Result<Self> {
        let arrivals = Rc::new(Arrivals::default());
        let handshake = h2::client::Builder::new()
            .enable_push(false)
            .initial_max_send_streams(MAX_STREAMS as usize)
            .max_header_list_size(MAX_HEAD)
            .max_send_buffer_size(MAX_BUFFER)
            .initial_window_size(STREAM_WINDOW)
            // Different clients share the connection. With room for all streams, a slow client holds up no other.
            .initial_connection_window_size(STREAM_WINDOW * MAX_STREAMS)
            .data_frame_budget(FRAME_BUDGET)
            .handshake(SocketInTurns(socket, arrivals.clone()));
        let (sender, mut connection) = handshake.await.map_err(io::Error::other)?;
        let turns = arrivals.clone();
        spawn_local(poll_fn(move |cx| {
            turns.next_turn();
            // Errors reach the answers and their bodies.
            Pin::new(&mut connection).poll(cx).map(drop)
        }));
        Ok(Self {
            sender: RefCell::new(sender),
            arrivals,
        })
    }

    /// Whether the connection takes no more requests.
    pub(crate) fn is_closed(&self) -> bool {
        let mut sender = self.sender.borrow_mut();
        let polled = sender.poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(polled, Poll::Ready(Err(_)))
    }

    /// Returns the most requests at a time: the number that the backend has announced, within the proxy's own bound.
    pub(crate) fn max_streams(&self) -> usize {
        let announced = self.sender.borrow().current_max_send_streams();
        announced.min(MAX_STREAMS as usize)
    }

    /// Sends a request and waits for the head of the answer.
    pub(crate) async fn send<B>(&self, request: Request<B>) -> Result<Response<ReceivedBody>, SendFailure<B>>
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin + 'static,
    {
        if self.is_closed() {
            return Err(SendFailure::Unsent(Box::new(request)));
        }
        let (mut head, body) = request.into_parts();
        let is_whole = body.is_end_stream();
        if !is_whole || !(head.method.is_safe() || head.method == Method::DELETE) {
            add_length(&mut head.headers, &body);
        }
        // A sender refuses further requests while its last one waits for a place. So each request has a sender of its own.
        let mut sender = self.sender.borrow().clone();
        let sent = sender.send_request(Request::from_parts(head, ()), is_whole);
        let (answer, stream) = sent.map_err(|_| SendFailure::<B>::Lost)?;
        let mut upload = UploadTask::default();
        if !is_whole {
            // A body that has arrived leaves in one write with its head, and needs no task.
            let mut rest = Box::pin(send_body(body, stream, None));
            if (rest.as_mut().poll(&mut Context::from_waker(Waker::noop()))).is_pending() {
                upload.0 = Some(spawn_local(rest));
            }
        }
        let answer = answer.await.map_err(|error| SendFailure::<B>::of(&error))?;
        Ok(answer.map(|stream| self.arrivals.body(stream, upload)))
    }
}
