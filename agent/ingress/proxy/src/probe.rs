//! Begins a connection to a backend as the proxy would, to find out whether both speak the same protocol.

use std::io;
use std::time::Duration;

use ingress_core::BackendTls;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::backend_socket::BackendStream;
use crate::backend_tls::{PoolTls, root_store};
use crate::link::secure_http;
use crate::postgres;

/// The preface of HTTP/2, with empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The type of the frame with which a server begins.
const SETTINGS: u8 = 4;
/// Plain HTTP/1.1 has no handshake, so a request without effects stands in.
const REQUEST: &[u8] =
    b"OPTIONS / HTTP/1.1\r\nHost: localhost\r\nUser-Agent: rswarm-probe\r\nConnection: close\r\n\r\n";
/// A server refuses a foreign protocol at once. After this time, it counts as a slow server of HTTP/1.1.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// Time for a handshake of a TCP route. A backend may delay it for a certificate, whose challenge needs the route.
const SILENCE_TIME: Duration = Duration::from_secs(4);
/// The most bytes of an answer that are read.
const ANSWER_MAX: u64 = 1 << 20;

/// Makes the handshakes of a pool for HTTP. `second` opens one more connection, if the first leaves a doubt.
/// `public` are the public authorities. The caller limits the time.
pub async fn probe_backend(
    socket: TcpStream,
    second: impl Future<Output = Option<TcpStream>>,
    is_http2: bool,
    tls: Option<BackendTls>,
    public: Vec<CertificateDer<'static>>,
) -> io::Result<()> {
    let tls = tls.map(|tls| PoolTls::new(tls, root_store(public)));
    let (mut stream, is_http2) = secure_http(socket, true, is_http2, tls.as_ref()).await?;
    let fault = if is_http2 {
        match ask::<9>(&mut stream, PREFACE).await {
            Ok(head) if is_settings(&head) => None,
            Ok(_) | Err(_) => Some("it does not answer in HTTP/2"),
        }
    } else if tls.is_none() {
        other_protocol(&mut stream, second).await
    } else {
        None
    };
    // The result is known. An orderly end only keeps a complaint out of the backend's log.
    tokio::spawn(timeout(REFUSAL_TIME, async move {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(ANSWER_MAX), &mut tokio::io::sink()).await
    }));
    fault.map_or(Ok(()), |fault| Err(io::Error::other(fault)))
}

/// Makes the TLS handshake of a TCP route in both ways that clients choose: at once, or after PostgreSQL's request.
/// With `is_passthrough`, a closed connection passes. The other arguments are those of [`probe_backend`].
pub async fn probe_tcp_backend(
    socket: TcpStream,
    second: impl Future<Output = Option<TcpStream>>,
    tls: BackendTls,
    is_passthrough: bool,
    public: Vec<CertificateDer<'static>>,
) -> io::Result<()> {
    let tls = PoolTls::new(tls, root_store(public));
    let direct = offer_tls(&tls, socket, is_passthrough).await;
    if !matches!(direct, Ok(true))
        && let Some(mut socket) = second.await
    {
        match timeout(REFUSAL_TIME, postgres::ask_server(&mut socket)).await {
            Ok(Ok(())) => return offer_tls(&tls, socket, is_passthrough).await.map(drop),
            Ok(Err(error)) if error.kind() == io::ErrorKind::Unsupported => return Err(error),
            Ok(Err(_)) => {}
            Err(_) => {
                if direct.is_ok()
                    && matches!(
                        timeout(REFUSAL_TIME, answers_in_text(&mut socket)).await,
                        Ok(Ok(true))
                    )
                {
                    return Err(io::Error::other("it answers in plain text"));
                }
            }
        }
    }
    direct.map(drop)
}

/// A server of a text protocol may be silent only because it waits for the end of a line.
async fn answers_in_text(socket: &mut TcpStream) -> io::Result<bool> {
    socket.write_all(b"\r\n\r\n").await?;
    let mut head = [0_u8; 3];
    socket.read_exact(&mut head).await?;
    Ok(head.iter().all(u8::is_ascii_graphic))
}

/// Returns whether the backend surely speaks TLS. It may need a protocol or a certificate that only its clients offer, so an alert
/// passes. Silence fails, and so does a closed connection if the proxy itself has to make this handshake.
async fn offer_tls(tls: &PoolTls, socket: TcpStream, is_passthrough: bool) -> io::Result<bool> {
    let result = timeout(SILENCE_TIME, tls.connect(socket, &[])).await;
    let error = match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(mut stream) => return stream.shutdown().await.map(|()| true).or(Ok(true)),
        Err(error) => error,
    };
    match error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<rustls::Error>())
    {
        Some(rustls::Error::AlertReceived(_)) => Ok(true),
        Some(rustls::Error::InvalidMessage(_)) => Err(error),
        _ if is_passthrough && error.kind() != io::ErrorKind::TimedOut => Ok(false),
        _ => Err(error),
    }
}

/// Sends a message, and returns the first bytes of the answer.
async fn ask<const N: usize>(stream: &mut BackendStream, message: &[u8]) -> io::Result<[u8; N]> {
    stream.write_all(message).await?;
    stream.flush().await?;
    let mut head = [0_u8; N];
    stream.read_exact(&mut head).await?;
    Ok(head)
}

fn is_settings(head: &[u8]) -> bool {
    matches!(head, [_, _, _, SETTINGS, _, 0, 0, 0, 0, ..])
}

/// Looks for proof that a backend speaks no plain HTTP/1.1. An error or silence alone is none.
async fn other_protocol(
    stream: &mut BackendStream,
    second: impl Future<Output = Option<TcpStream>>,
) -> Option<&'static str> {
    match timeout(REFUSAL_TIME, ask::<12>(stream, REQUEST)).await.ok()? {
        Ok(head) if is_settings(&head) => return Some("it speaks only HTTP/2"),
        // At a port for TLS, nginx, Apache and Go answer 400 in plain text.
        Ok(head) if head.starts_with(b"HTTP/") && !head.ends_with(b"400") => return None,
        Ok(_) | Err(_) => {}
    }
    let unchecked = BackendTls {
        skips_check: true,
        ..BackendTls::default()
    };
    let tls = PoolTls::new(unchecked, root_store(Vec::new()));
    let socket = second.await?;
    let handshake = timeout(REFUSAL_TIME, tls.connect(socket, &[])).await.ok()?;
    handshake.is_ok().then_some("it speaks only TLS")
}
