//! Connections of clients that talk with a process: after the answer, the HTTP connection carries input and output.

use std::future::Future;
use std::io::{self, Cursor};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::upgrade::downcast;
use proto::host::{ExecInput, ExecOutput};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt};
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::error::ApiError;
use crate::http::frames::{RAW_TYPE, Source, content_type, frame};
use crate::http::hijack::{AnyConnection, Hijack, HijackIo, LINGER, PIECE, as_unix};
use crate::http::request::Version as ApiVersion;
use client::detach_keys::DetachKeys;

/// Maximum time that the first output waits until the client has read the answer, and the time between two checks.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
const ANSWER_PAUSE: Duration = Duration::from_micros(500);
/// Time in which a client still gets output after the end of its input, if the connection ends with the input.
const REPLY: Duration = Duration::from_millis(200);

/// The output of a process.
pub(crate) type Output = Box<dyn Stream<Item = Result<ExecOutput, Status>> + Send + Unpin>;

/// Which streams of a process a client gets, and in which form.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    /// The client sends input. Otherwise its input is ignored, and so is the end of it.
    pub(crate) stdin: bool,
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
    /// The connection ends with the input, because the process goes on.
    pub(crate) ends_with_input: bool,
    /// The output has no frames.
    pub(crate) raw: bool,
    pub(crate) detach_keys: DetachKeys,
}

impl Streams {
    /// Returns the bytes for the client.
    pub(crate) fn encode(&self, message: &ExecOutput) -> Vec<u8> {
        let mut bytes = Vec::new();
        let stdout = (self.stdout, Source::Stdout, &message.stdout);
        let stderr = (self.stderr, Source::Stderr, &message.stderr);
        for (is_wanted, source, data) in [stdout, stderr] {
            if !is_wanted || data.is_empty() {
                continue;
            }
            if self.raw {
                bytes.extend_from_slice(data);
            } else {
                bytes.extend(frame(source, data));
            }
        }
        bytes
    }
}

/// A process and the client that talks with it.
pub(crate) struct Conversation {
    pub(crate) streams: Streams,
    /// Takes the input. The daemon may count its end as the end of the client, so it is kept until the end of the output.
    pub(crate) input: mpsc::Sender<ExecInput>,
    pub(crate) output: Output,
}

/// The connection of a request that becomes a conversation.
pub(crate) struct ClientConnection {
    /// Absent: the client did not send an `Upgrade` header.
    upgrade: Option<OnUpgrade>,
    hijack: Hijack,
    version: ApiVersion,
}

impl<S: Send + Sync> FromRequestParts<S> for ClientConnection {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(Self {
            upgrade: parts.extensions.remove(),
            // A connection of HTTP/2 carries other requests too.
            hijack: (parts.extensions.remove())
                .filter(|_| parts.version < Version::HTTP_2)
                .unwrap_or_default(),
            version: parts.extensions.get().copied().unwrap_or(ApiVersion::MAX),
        })
    }
}

impl ClientConnection {
    /// Answers the request and starts the conversation.
    pub(crate) fn answer(self, mut conversation: Conversation) -> Response {
        let Some(upgrade) = self.upgrade else {
            return conversation.hijack(&self.hijack);
        };
        let content_type = content_type(self.version, conversation.streams.raw);
        tokio::spawn(async move {
            // This fails if the client leaves before it gets the answer.
            if let Ok(connection) = upgrade.await {
                conversation.run(connection).await;
            }
        });
        let headers = [
            (header::CONNECTION, "Upgrade"),
            (header::UPGRADE, "tcp"),
            (header::CONTENT_TYPE, content_type),
        ];
        (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
    }
}

/// Input for a process.
pub(crate) fn typed(stdin: Vec<u8>) -> ExecInput {
    ExecInput {
        stdin,
        ..ExecInput::default()
    }
}

/// The end of the input of a process.
pub(crate) fn end_of_input() -> ExecInput {
    ExecInput {
        stdin_closed: true,
        ..ExecInput::default()
    }
}

/// Returns the input that the HTTP server has read already, and the connection. A Unix socket comes without wrappers.
fn take_apart(connection: Upgraded) -> (Bytes, Box<dyn AnyConnection>) {
    match downcast::<TokioIo<HijackIo>>(connection) {
        Ok(parts) if as_unix(&*parts.io.inner().io).is_some() => (parts.read_buf, parts.io.into_inner().io),
        Ok(parts) => (parts.read_buf, Box::new(parts.io.into_inner())),
        Err(connection) => (Bytes::new(), Box::new(TokioIo::new(connection))),
    }
}

impl Conversation {
    /// Returns the answer for a client that sent no `Upgrade` header. The output is its body, and all that the client sends after the
    /// request is input.
    fn hijack(mut self, hijack: &Hijack) -> Response {
        let (reader, socket) = hijack.take_input(self.streams.stdin);
        let client = CancellationToken::new();
        let held = client.clone().drop_guard();
        let hang_up = async move {
            let closed = async {
                match socket.await {
                    Ok(socket) => hang_up(Ok(socket)).await,
                    Err(_) => std::future::pending().await,
                }
            };
            tokio::select! {
                () = closed => {}
                // The server has dropped the answer.
                () = client.cancelled() => {}
            }
        };
        let (writer, output) = tokio::io::duplex(PIECE);
        tokio::spawn(async move { self.talk(reader, writer, std::future::ready(()), hang_up).await });
        let body = Body::from_stream(ReaderStream::new(output).map(move |piece| {
            let _held = &held;
            piece
        }));
        let mut response = ([(header::CONTENT_TYPE, RAW_TYPE)], body).into_response();
        // Clients expect a body without the chunks of HTTP/1.1: it ends with the connection.
        *response.version_mut() = Version::HTTP_10;
        response
    }

    async fn run(&mut self, connection: Upgraded) {
        let (early, stream) = take_apart(connection);
        let socket = as_unix(&*stream).map(|socket| socket.as_fd().try_clone_to_owned());
        let (reader, writer) = tokio::io::split(stream);
        let reader = Cursor::new(early).chain(reader);
        match socket {
            Some(socket) => {
                let sent = socket.as_ref().ok().and_then(|s| s.try_clone().ok());
                self.talk(reader, writer, answered(sent), hang_up(socket)).await;
            }
            // Another kind of connection shows the loss of its client only by a failed write.
            None => {
                self.talk(reader, writer, std::future::ready(()), std::future::pending())
                    .await;
            }
        }
    }

    /// Carries input and output until the process ends or the client leaves.
    async fn talk(
        &mut self,
        mut reader: impl AsyncRead + Unpin,
        mut writer: impl AsyncWrite + Unpin,
        answered: impl Future<Output = ()>,
        hang_up: impl Future<Output = ()>,
    ) {
        let (streams, input) = (&mut self.streams, &self.input);
        let mut keys = std::mem::take(&mut streams.detach_keys);
        let ends = streams.ends_with_input;
        tokio::select! {
            () = print(&mut self.output, &mut writer, answered, streams) => {}
            () = feed(&mut reader, streams.stdin.then_some(input), ends, &mut keys) => {}
            () = hang_up => return,
        }
        let _ = writer.shutdown().await;
        let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
    }
}

/// Waits until the client has read the headers of the answer. Python's clients lose output that arrives together with them.
async fn answered(socket: Option<OwnedFd>) {
    let Some(socket) = socket else {
        return;
    };
    let read = async {
        while crate::sys::is_read(&socket).is_ok_and(|is_read| !is_read) {
            tokio::time::sleep(ANSWER_PAUSE).await;
        }
    };
    let _ = tokio::time::timeout(ANSWER_LIMIT, read).await;
}

/// Sends output to the client until the process ends or a connection is lost. The first output waits for `answered`.
async fn print(
    output: &mut Output,
    writer: &mut (impl AsyncWrite + Unpin),
    answered: impl Future<Output = ()>,
    streams: &Streams,
) {
    let mut next = output.next().await;
    answered.await;
    while let Some(message) = next {
        let bytes = match &message {
            Ok(message) => streams.encode(message),
            Err(status) if streams.raw => format!("{}\r\n", status.message()).into_bytes(),
            Err(status) => frame(Source::Daemon, status.message().as_bytes()),
        };
        if writer.write_all(&bytes).await.is_err() || writer.flush().await.is_err() {
            return;
        }
        next = output.next().await;
    }
}

/// Sends input to the process. Returns if the client typed the detach keys, or if the connection `ends` with the input. Otherwise, a client that
/// ended its input still wants the output.
async fn feed(
    reader: &mut (impl AsyncRead + Unpin),
    input: Option<&mpsc::Sender<ExecInput>>,
    ends: bool,
    keys: &mut DetachKeys,
) {
    let send = async |message: ExecInput| {
        if let Some(input) = input {
            // This fails if the process has ended. Its output may still be on the way.
            let _ = input.send(message).await;
        }
    };
    let mut buffer = vec![0; PIECE];
    while let Ok(length @ 1..) = reader.read(&mut buffer).await {
        let (bytes, is_detached) = keys.take(&buffer[..length]);
        if !bytes.is_empty() {
            send(typed(bytes)).await;
        }
        if is_detached {
            return;
        }
    }
    let rest = keys.rest();
    if !rest.is_empty() {
        send(typed(rest)).await;
    }
    send(end_of_input()).await;
    if ends && input.is_some() {
        tokio::time::sleep(REPLY).await;
        return;
    }
    std::future::pending().await
}

/// Returns when the client has closed its socket completely. A client that only ended its input still reads.
async fn hang_up(socket: io::Result<OwnedFd>) {
    // A second registration of the socket, because only the first one may read and write.
    let socket = socket.and_then(|s| UnixStream::from_std(s.into()));
    if let Ok(socket) = socket {
        while let Ok(ready) = socket.ready(Interest::WRITABLE).await {
            if ready.is_write_closed() {
                return;
            }
            // This waits for the next change of the socket, instead of finding it writable again.
            let _ = socket.try_io(Interest::WRITABLE, || {
                Err::<(), _>(io::ErrorKind::WouldBlock.into())
            });
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests;
