//! Serves a connection of a TCP route. It counts as one request, and lives like a WebSocket.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::HOST;
use http::{Request, StatusCode};
use ingress_core::{ProxyRoute, TcpMode, tcp_protocol};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::backend_socket::ending_like_tcp;
use crate::client::{ClientSocket, ClientState};
use crate::clock::{self, until};
use crate::hello::TlsHello;
use crate::link::{LinkProtocol, TcpOpening};
use crate::reply::RequestRecord;
use crate::short_writes::JoiningSocket;
use crate::tls::is_validation;
use crate::worker::{LiveRoute, ProxyWorker};

/// Returns the TCP route that takes a connection. A backend that ends TLS also gets the validations of its own ACME orders.
pub(crate) fn route_of(hello: &TlsHello, worker: &ProxyWorker) -> Option<Rc<LiveRoute>> {
    let host = hello.host();
    let route = worker.find_tcp_route(&host)?;
    let is_for_proxy = is_validation(&hello.accepted.client_hello())
        && (route.prepared.spec.tcp == Some(TcpMode::Terminate) || worker.process.tls.has_challenge(&host));
    (!is_for_proxy).then_some(route)
}

/// Serves the connection to its end. The access log shows its result as the status that a request would have.
pub(crate) async fn serve(hello: Box<TlsHello>, route: Rc<LiveRoute>, client: Rc<ClientState>) {
    let Ok(request) = Request::builder()
        .method("TCP")
        .header(HOST, hello.host())
        .body(())
    else {
        return;
    };
    let mut record = RequestRecord::begin(client, &request);
    record.route = Some(route.clone());
    let result = relay(hello, &route.prepared.spec, &mut record).await;
    record.status = Some(result.err().unwrap_or(StatusCode::OK));
}

async fn relay(
    hello: Box<TlsHello>,
    route: &ProxyRoute,
    record: &mut RequestRecord,
) -> Result<(), StatusCode> {
    let client = record.client.clone();
    if !record.is_within_limit {
        return Err(StatusCode::TOO_MANY_REQUESTS);
    } else if !route.allows(record.origin) {
        return Err(StatusCode::FORBIDDEN);
    }
    let (socket, opening) = Box::pin(open(hello, route, &client))
        .await
        .map_err(|_| StatusCode::BAD_REQUEST)?;
    let is_postgres = opening.is_postgres || opening.protocol.as_deref() == Some(b"postgresql".as_slice());
    let protocol = LinkProtocol::Tcp(Rc::new(opening));
    let (mut attempt, terms) = Box::pin(record.delivery.open(&client.worker, route, protocol)).await?;
    let mut backend = attempt.take_stream().ok_or(StatusCode::BAD_GATEWAY)?;
    let sessions = &client.permit.load.postgres;
    let _session = is_postgres.then(|| {
        sessions.add(
            client.sender.address(),
            route.pool.clone(),
            attempt.backend.address,
        )
    });
    let (began, silence) = (clock::now(), client.worker.process.limits.stream);
    record.switched_at = Some(began);
    let mut socket = RelayedSocket {
        socket,
        sent: &mut record.bytes,
    };
    let copy = tokio::io::copy_bidirectional(&mut socket, &mut backend);
    until(copy, |cx| {
        attempt
            .poll_end(cx, &terms, client.latest_data().max(began), silence)
            .is_ready()
    })
    .await;
    Ok(())
}

/// Returns the bytes of the client as the backend gets them, and what the backend needs before them.
async fn open(
    hello: Box<TlsHello>,
    route: &ProxyRoute,
    client: &Rc<ClientState>,
) -> io::Result<(ClientSocket, TcpOpening)> {
    let opening = TcpOpening {
        is_passthrough: route.tcp == Some(TcpMode::Passthrough),
        is_postgres: hello.is_postgres,
        protocol: hello
            .accepted
            .client_hello()
            .alpn()
            .and_then(tcp_protocol)
            .map(<[u8]>::to_vec),
    };
    let (process, client) = (&client.worker.process, client.clone());
    let socket = if opening.is_passthrough {
        ClientSocket {
            transport: Box::pin(JoiningSocket(hello.socket)),
            unread: hello.bytes.into(),
            client,
        }
    } else {
        let mut config = process.tls.config(hello.address);
        Arc::make_mut(&mut config).alpn_protocols = Vec::from_iter(opening.protocol.clone());
        let stream = tokio::time::timeout(process.limits.head, hello.answer(config)).await??;
        ClientSocket {
            transport: Box::pin(stream),
            unread: Bytes::new(),
            client,
        }
    };
    Ok((socket, opening))
}

/// The socket of a client, with the count of the bytes that it got.
struct RelayedSocket<'a> {
    socket: ClientSocket,
    sent: &'a mut u64,
}

impl AsyncRead for RelayedSocket<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket)
            .poll_read(cx, buffer)
            .map(ending_like_tcp)
    }
}

impl AsyncWrite for RelayedSocket<'_> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write(cx, data))?;
        *self.sent += written as u64;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
