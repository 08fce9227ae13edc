//! The WebSocket of the test application, which sends every message back.

use std::io;

use base64::Engine;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The constant of the handshake in RFC 6455.
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Largest frame, in bytes. A frame is held in memory as a whole.
const FRAME_MAX: u64 = 16 << 20;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// Answers the handshake, and serves the connection afterwards.
pub(super) fn accept(request: Request<Incoming>) -> Response<()> {
    let key = request.headers().get(header::SEC_WEBSOCKET_KEY);
    let key = [key.map_or(&[][..], HeaderValue::as_bytes), GUID].concat();
    let proof = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, &key);
    tokio::spawn(async move {
        if let Ok(stream) = hyper::upgrade::on(request).await {
            // An error means that the client has gone.
            let _ = echo(TokioIo::new(stream)).await;
        }
    });
    let answer = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, "websocket")
        .header(
            header::SEC_WEBSOCKET_ACCEPT,
            base64::engine::general_purpose::STANDARD.encode(proof),
        );
    answer.body(()).expect("base64 is a valid value of a header")
}

async fn echo(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    loop {
        let (first, second) = (stream.read_u8().await?, stream.read_u8().await?);
        let kind = first & 0x0f;
        let mut frame = vec![if kind == PING { 0x80 | PONG } else { first }, second & 0x7f];
        let length = match second & 0x7f {
            126 => {
                let length = stream.read_u16().await?;
                frame.extend(length.to_be_bytes());
                length.into()
            }
            127 => {
                let length = stream.read_u64().await?;
                frame.extend(length.to_be_bytes());
                length
            }
            length => length.into(),
        };
        if length > FRAME_MAX {
            return Ok(());
        }
        let mut mask = [0; 4];
        if second & 0x80 != 0 {
            stream.read_exact(&mut mask).await?;
        }
        let mut payload = Vec::new();
        (&mut stream).take(length).read_to_end(&mut payload).await?;
        frame.extend(
            payload
                .iter()
                .zip(mask.iter().cycle())
                .map(|(byte, mask)| byte ^ mask),
        );
        stream.write_all(&frame).await?;
        if kind == CLOSE {
            return Ok(());
        }
    }
}
