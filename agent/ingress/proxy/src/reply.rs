//! The answer on its way to the client, and the record that counts and logs a request when it ends.

use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body::{Body, Frame, SizeHint};
use ingress_core::micros;

use crate::access_log::set_text;
use crate::attempt::AnswerBody;
use crate::client::ClientState;
use crate::clock;
use crate::compressed::CompressedBody;
use crate::forward::Delivery;
use crate::received::BodyError;
use crate::worker::LiveRoute;

/// The status of a request whose client left before the answer, as nginx logs it.
const HUNG_UP: u16 = 499;
/// A client that leaves earlier may just have changed its mind.
const LONG_WAIT: Duration = Duration::from_secs(4);

/// One request, from its head to the end of its answer. Dropping it counts and logs the request.
pub(crate) struct RequestRecord {
    pub(crate) client: Rc<ClientState>,
    pub(crate) is_within_limit: bool,
    pub(crate) origin: Option<IpAddr>,
    pub(crate) route: Option<Rc<LiveRoute>>,
    pub(crate) delivery: Delivery,
    pub(crate) status: Option<StatusCode>,
    /// The start of a WebSocket, whose life says nothing about the speed of the route.
    pub(crate) switched_at: Option<Duration>,
    /// A health check is neither counted nor logged.
    pub(crate) is_health_check: bool,
    started: Duration,
    method: Method,
    target: Uri,
    host: Option<HeaderValue>,
    pub(crate) bytes: u64,
    has_failed: bool,
}

impl RequestRecord {
    pub(crate) fn begin<B>(client: Rc<ClientState>, request: &Request<B>) -> Box<Self> {
        Box::new(Self {
            is_within_limit: client.begin_request(),
            origin: Some(client.sender.address()),
            client,
            route: None,
            delivery: Delivery::default(),
            status: None,
            switched_at: None,
            is_health_check: false,
            started: clock::now(),
            method: request.method().clone(),
            target: request.uri().clone(),
            host: request.headers().get(HOST).cloned(),
            bytes: 0,
            has_failed: false,
        })
    }

    fn log(&self, status: u16, duration: Duration) {
        let worker = &self.client.worker;
        let mut log = worker.access_log.borrow_mut();
        let line = log.next_line();
        line.number = worker.process.next_log_line.fetch_add(1, Relaxed);
        line.unix_micros = SystemTime::UNIX_EPOCH.elapsed().map_or(0, micros);
        (line.client, line.status, line.bytes) = (self.origin, status, self.bytes);
        (line.duration, line.attempts) = (duration, self.delivery.attempts);
        line.cause = self
            .delivery
            .bad_answer
            .map(|bad| bad.to_string())
            .unwrap_or_default();
        let host = self
            .host
            .as_ref()
            .map(HeaderValue::as_bytes)
            .or(self.target.host().map(str::as_bytes));
        set_text(&mut line.method, self.method.as_str().as_bytes());
        set_text(&mut line.host, host.unwrap_or_default());
        set_text(&mut line.path, self.target.path().as_bytes());
        self.route
            .as_ref()
            .map_or("", |route| &route.prepared.spec.id)
            .clone_into(&mut line.route);
        self.delivery
            .latest_backend
            .as_ref()
            .map_or("", |backend| &backend.id)
            .clone_into(&mut line.backend);
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        let (now, status) = (clock::now(), self.status.map_or(HUNG_UP, u16::from));
        self.client.end_request(self.status.is_none(), now);
        if self.is_health_check {
            return;
        }
        if let Some(route) = &self.route {
            let (mut counters, sender) = (route.counters.borrow_mut(), self.client.sender.address());
            let is_trusted = self.client.worker.options.borrow().trusts(sender);
            counters.unnamed += u64::from(is_trusted && self.origin == Some(sender));
            counters.by_class[usize::from(status / 100).clamp(1, 5) - 1] += 1;
            counters.errors += u64::from(self.has_failed || status >= 500);
            // An upload can be slow because of its client.
            counters.unanswered += u64::from(
                self.status.is_none()
                    && matches!(self.method, Method::GET | Method::HEAD)
                    && now.saturating_sub(self.started) >= LONG_WAIT,
            );
            counters
                .duration
                .record(self.switched_at.unwrap_or(now).saturating_sub(self.started));
        } else {
            self.client.worker.unrouted.update(|count| count + 1);
        }
        self.log(status, now.saturating_sub(self.started));
    }
}

/// The origin of an answer's body.
pub(crate) enum ReplyContent {
    Own(Bytes),
    Backend(AnswerBody),
    Compressed(Box<CompressedBody>),
}

/// Returns an answer of the proxy itself.
pub(crate) fn plain_text(status: StatusCode, text: String) -> Response<ReplyContent> {
    let mut response = Response::new(ReplyContent::Own(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    response
}

/// Returns the page for a status. It repeats nothing from the request, and names no backend.
pub(crate) fn status_page(status: StatusCode) -> Response<ReplyContent> {
    let cause = match status {
        StatusCode::BAD_REQUEST => ": the host, path or body of the request is malformed",
        StatusCode::FORBIDDEN => ": this route does not allow your address",
        StatusCode::NOT_FOUND => ": no route has this host name and path",
        StatusCode::PAYLOAD_TOO_LARGE => ": the body of the request exceeds the limit of this route",
        StatusCode::TOO_MANY_REQUESTS => ": your address has too many requests at a time",
        StatusCode::INTERNAL_SERVER_ERROR => ": the settings of this route cannot be used",
        StatusCode::BAD_GATEWAY => ": the service did not answer",
        StatusCode::SERVICE_UNAVAILABLE => ": the service is not ready, try again later",
        StatusCode::GATEWAY_TIMEOUT => ": the service was silent for too long",
        _ => "",
    };
    plain_text(status, format!("{status}{cause}\n"))
}

/// The body that the client gets.
pub(crate) struct ReplyBody {
    content: ReplyContent,
    /// A WebSocket keeps its record itself.
    record: Option<Box<RequestRecord>>,
    /// Whether the server has not yet asked for more, because the client has no room.
    is_untaken: bool,
}

impl ReplyBody {
    pub(crate) fn new(content: ReplyContent, record: Option<Box<RequestRecord>>) -> Self {
        let mut body = Self {
            content,
            record,
            is_untaken: false,
        };
        body.set_untaken(true);
        body
    }

    fn set_untaken(&mut self, is_untaken: bool) {
        if let Some(record) = &self.record
            && std::mem::replace(&mut self.is_untaken, is_untaken) != is_untaken
        {
            record.client.set_untaken(is_untaken);
        }
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.set_untaken(false);
        let item = match &mut self.content {
            ReplyContent::Own(text) => (!text.is_empty()).then(|| Ok(Frame::data(std::mem::take(text)))),
            ReplyContent::Backend(body) => ready!(Pin::new(body).poll_frame(cx)),
            ReplyContent::Compressed(body) => ready!(body.poll_next(cx)),
        };
        self.set_untaken(true);
        if let (Some(record), Some(Ok(frame))) = (&mut self.record, &item) {
            record.bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        Poll::Ready(item)
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            ReplyContent::Own(text) => text.is_empty(),
            ReplyContent::Backend(body) => body.is_end_stream(),
            ReplyContent::Compressed(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            ReplyContent::Own(text) => SizeHint::with_exact(text.len() as u64),
            ReplyContent::Backend(body) => body.size_hint(),
            ReplyContent::Compressed(_) => SizeHint::default(),
        }
    }
}

impl Drop for ReplyBody {
    fn drop(&mut self) {
        self.set_untaken(false);
        let body = match &self.content {
            ReplyContent::Own(_) => return,
            ReplyContent::Backend(body) => body,
            ReplyContent::Compressed(body) => &body.source,
        };
        if let Some(record) = &mut self.record {
            record.has_failed = body.attempt.has_failed || body.is_broken;
            record.delivery.bad_answer = body.attempt.bad_answer.or(record.delivery.bad_answer);
        }
    }
}
