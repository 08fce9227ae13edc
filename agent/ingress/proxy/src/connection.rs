//! Serves one client connection: the handshake, then HTTP/1.1 or HTTP/2, and perhaps a WebSocket.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::attempt::AnswerBody;
use crate::client::{ClientSocket, ClientState};
use crate::clock::{self, until};
use crate::hello::TlsHello;
use crate::http2::Http2Server;
use crate::outbox::{MessagePeer, OutboxSocket};
use crate::received::ReceivedBody;
use crate::reply::{ReplyBody, RequestRecord};
use crate::request::{self, SwitchedRequest};
use crate::settings::{MAX_BUFFER, MAX_HEAD};
use crate::short_writes::JoiningSocket;
use crate::upload::RequestBody;
use crate::worker::LiveRoute;
use crate::{tcp, tls};

/// The first bytes of HTTP/2. No request of HTTP/1.1 begins with them.
const HTTP2_START: [u8; 4] = *b"PRI ";

struct Requests {
    client: Rc<ClientState>,
    switched: SwitchedRequest,
}

impl hyper::service::Service<Request<Incoming>> for Requests {
    type Response = Response<ReplyBody>;
    type Error = Infallible;
    // The box keeps the large state of a request out of idle connections.
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>>>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let (record, switched) = (
            RequestRecord::begin(self.client.clone(), &request),
            self.switched.clone(),
        );
        let request = Box::new(request.map(|body| RequestBody::new(ReceivedBody::Http1(body))));
        Box::pin(request::answer(request, record, switched))
    }
}

/// A connection whose protocol is known.
enum OpenedConnection {
    Http(ClientSocket),
    Tcp(Box<TlsHello>, Rc<LiveRoute>),
}

/// Serves a connection to its end. Each phase has its own box, so that a connection holds only the memory of one.
/// `server` is the address at which the client has reached a balancer.
pub(crate) async fn serve(socket: TcpStream, is_tls: bool, server: Option<IpAddr>, client: ClientState) {
    let client = Rc::new(client);
    let opened = Box::pin(until(open(socket, is_tls, server, &client), |cx| {
        client.is_overdue(cx)
    }))
    .await;
    let socket = match opened {
        Some(Ok(OpenedConnection::Http(socket))) => socket,
        Some(Ok(OpenedConnection::Tcp(hello, route))) => {
            return Box::pin(tcp::serve(hello, route, client)).await;
        }
        Some(Err(_)) | None => return,
    };
    let requests = Requests {
        client: client.clone(),
        switched: Rc::default(),
    };
    if client.is_http2.get() {
        return Box::pin(serve_http2(socket, requests, &client)).await;
    }
    let switched = requests.switched.clone();
    let Some(socket) = Box::pin(serve_http1(socket, requests, &client)).await else {
        return;
    };
    match switched.take() {
        Some(mut request) => Box::pin(tunnel(socket, &mut request.0, &client)).await,
        None => Box::pin(close(socket, &client)).await,
    }
}

/// Finds out which protocol the client speaks.
async fn open(
    mut socket: TcpStream,
    is_tls: bool,
    server: Option<IpAddr>,
    client: &Rc<ClientState>,
) -> io::Result<OpenedConnection> {
    socket.set_nodelay(true)?;
    if !is_tls {
        let mut start = [0; HTTP2_START.len()];
        socket.read_exact(&mut start).await?;
        client.is_http2.set(start == HTTP2_START);
        return Ok(OpenedConnection::Http(ClientSocket {
            transport: Box::pin(JoiningSocket(socket)),
            unread: Bytes::copy_from_slice(&start),
            client: client.clone(),
        }));
    }
    // The box keeps the state of the handshake out of plain connections.
    Box::pin(open_tls(socket, server, client)).await
}

/// Makes the handshake, unless a TCP route takes the connection.
async fn open_tls(
    socket: TcpStream,
    server: Option<IpAddr>,
    client: &Rc<ClientState>,
) -> io::Result<OpenedConnection> {
    let may_be_tcp = client.worker.has_tcp_routes.get();
    let sessions = &client.permit.load.postgres;
    let hello = TlsHello::read(socket, server, may_be_tcp, client.sender.address(), sessions).await?;
    if may_be_tcp && let Some(route) = tcp::route_of(&hello, &client.worker) {
        return Ok(OpenedConnection::Tcp(Box::new(hello), route));
    } else if hello.is_postgres {
        return Err(io::ErrorKind::NotFound.into());
    }
    let config = client.worker.process.tls.config(hello.address);
    let mut socket = hello.answer(config).await?;
    let protocol = socket.get_ref().1.alpn_protocol();
    client.is_http2.set(protocol == Some(tls::HTTP2_PROTOCOL));
    if protocol == Some(tls::ACME_PROTOCOL) {
        socket.shutdown().await?;
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    Ok(OpenedConnection::Http(ClientSocket {
        transport: Box::pin(socket),
        unread: Bytes::new(),
        client: client.clone(),
    }))
}

/// Returns the socket after the last answer, unless the client has used up its time.
async fn serve_http1(socket: ClientSocket, requests: Requests, client: &ClientState) -> Option<ClientSocket> {
    let mut builder = http1::Builder::new();
    builder
        .header_read_timeout(None)
        .max_header_size(MAX_HEAD as usize)
        .max_buf_size(MAX_BUFFER);
    let socket = OutboxSocket::new(socket, MessagePeer::Client);
    let mut connection = builder.serve_connection(TokioIo::new(socket), requests);
    let ended = until(poll_fn(|cx| connection.poll_without_shutdown(cx)), |cx| {
        client.is_overdue(cx)
    })
    .await?;
    // After a broken body, an orderly close could look like the end of the answer.
    if ended.is_err_and(|error| !error.is_parse()) {
        return None;
    }
    let parts = connection.into_parts();
    let sent = until(parts.io.into_inner().into_inner(), |cx| client.is_overdue(cx));
    let socket = Box::pin(sent).await?.ok()?;
    Some(ClientSocket {
        unread: parts.read_buf,
        ..socket
    })
}

async fn serve_http2(socket: ClientSocket, requests: Requests, client: &ClientState) {
    let handshake = until(Http2Server::handshake(socket), |cx| client.is_overdue(cx));
    let Some(Ok(mut server)) = Box::pin(handshake).await else {
        return;
    };
    let answer = |request: Request<ReceivedBody>| {
        let record = RequestRecord::begin(requests.client.clone(), &request);
        let request = Box::new(request.map(RequestBody::new));
        Box::pin(request::answer(request, record, requests.switched.clone()))
    };
    let (mut has_said_goodbye, mut last_chance) = (false, None);
    poll_fn(|cx| {
        loop {
            if client.is_flooding() || server.poll_serve(cx, answer).is_ready() {
                return Poll::Ready(());
            }
            if client.has_requests() {
                last_chance = None;
            }
            let is_overdue =
                last_chance.map_or_else(|| client.is_overdue(cx), |deadline| client.is_past(cx, deadline));
            if is_overdue && client.has_requests() && client.outlives_stall() {
                server.reset_stalled();
                continue;
            } else if is_overdue && (has_said_goodbye || client.has_requests()) {
                return Poll::Ready(());
            } else if is_overdue {
                // A request that crosses the GOAWAY is still answered.
                last_chance = Some(clock::roughly_now() + client.worker.process.limits.brief_idle);
            } else if has_said_goodbye || client.worker.retired_at.get().is_none() {
                return Poll::Pending;
            }
            server.say_goodbye();
            has_said_goodbye = true;
        }
    })
    .await;
}

/// Copies bytes in both directions, until both ends have closed or the silence is too long.
async fn tunnel(mut socket: ClientSocket, answer: &mut AnswerBody, client: &ClientState) {
    let Some((backend, unread)) = answer.take_socket() else {
        return;
    };
    let copy = async {
        let mut backend = backend.into_inner().await?;
        socket.write_all(&unread).await?;
        socket.flush().await?;
        drop(unread);
        tokio::io::copy_bidirectional(&mut socket, &mut backend).await
    };
    until(copy, |cx| answer.poll_end(cx, client.latest_data()).is_ready()).await;
}

/// Closes after the client. Unread data would make the kernel send a reset, which can destroy the last answer.
async fn close(mut socket: ClientSocket, client: &ClientState) {
    let deadline = clock::roughly_now() + client.worker.process.limits.brief_idle;
    let skip_rest = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    until(skip_rest, |cx| client.is_past(cx, deadline)).await;
}
