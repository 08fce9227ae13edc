//! Begins a connection to a backend as the proxy would, and sends no request.

use std::io;

use ingress_core::BackendTls;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backend_tls::{PoolTls, root_store};
use crate::tls::{HTTP1_PROTOCOL, HTTP2_PROTOCOL};

/// The preface of HTTP/2, with empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The type of the frame with which a server begins.
const SETTINGS: u8 = 4;

/// Makes the handshakes of a pool for HTTP. `public` are the public authorities. The caller limits the time.
pub async fn probe_backend(
    socket: TcpStream,
    is_http2: bool,
    tls: Option<BackendTls>,
    public: Vec<CertificateDer<'static>>,
) -> io::Result<()> {
    let Some(tls) = tls else {
        return greet(socket, is_http2).await;
    };
    let offered = Some(if is_http2 { HTTP2_PROTOCOL } else { HTTP1_PROTOCOL });
    let handshake = PoolTls::new(tls, root_store(public)).begin(socket, offered)?;
    let stream = handshake.await?;
    if is_http2 && stream.get_ref().1.alpn_protocol() != offered {
        return Err(io::Error::other("it does not offer HTTP/2"));
    }
    greet(stream, is_http2).await
}

async fn greet(mut stream: impl AsyncRead + AsyncWrite + Unpin, is_http2: bool) -> io::Result<()> {
    if is_http2 {
        stream.write_all(PREFACE).await?;
        stream.flush().await?;
        let mut head = [0_u8; 9];
        if stream.read_exact(&mut head).await.is_err() || !matches!(head, [_, _, _, SETTINGS, _, 0, 0, 0, 0])
        {
            return Err(io::Error::other("it does not answer in HTTP/2"));
        }
    }
    // The result is known. An orderly end only keeps a complaint out of the backend's log.
    let _ = stream.shutdown().await;
    Ok(())
}
