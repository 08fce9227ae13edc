//! `GET /containers/{id}/attach/ws`: connects a client to the main process of a container over a web socket (RFC 6455), as consoles in
//! browsers need it.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::response::Response;
use futures::{Sink, SinkExt, Stream, StreamExt};
use proto::host::ExecInput;
use tokio::sync::mpsc;

use super::{converse, wanted};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::hijack::{LINGER, PIECE};
use crate::http::request::{Params, Path, Version};
use crate::http::upgrade::{Conversation, Output, Streams, end_of_input, typed};
use client::detach_keys::DetachKeys;

/// Maximum size of one message of a client, in bytes. A message is in memory as a whole.
const MESSAGE_MAX: usize = 1 << 20;
/// The first version of the API whose messages are binary. Before it, they are texts.
const BINARY: Version = Version(1, 28);
/// The first version of the API that lets clients choose the streams. Before it, they get all.
const CHOSEN_STREAMS: Version = Version(1, 42);

/// The streams of a client. A web socket has its own frames, so the output never has those of Docker.
fn streams(version: Version, params: &Params, tty: bool) -> Result<Streams, ApiError> {
    let all = version < CHOSEN_STREAMS;
    let chosen = wanted(params, tty)?;
    Ok(Streams {
        stdin: chosen.stdin || (all && params.is_set("stream")),
        stdout: chosen.stdout || all,
        stderr: chosen.stderr || all,
        raw: true,
        ..chosen
    })
}

/// Puts output into a message. Old clients get texts, in which a replacement character stands for each byte that is not UTF-8.
fn message(version: Version, bytes: Vec<u8>) -> Message {
    if version < BINARY {
        return Message::text(String::from_utf8_lossy(&bytes).into_owned());
    }
    Message::binary(bytes)
}

/// `GET /containers/{id}/attach/ws`, with the parameters of `attach`.
pub(crate) async fn websocket(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
    version: Option<Extension<Version>>,
    client: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, ApiError> {
    let client = client.map_err(|e| {
        ApiError::bad_request(format!(
            "attach to {id:.200} over a web socket: the request does not open one: {e}"
        ))
    })?;
    let version = version.map_or(Version::MAX, |Extension(version)| version);
    let conversation = converse(&daemon, &id, &params, |params, tty| streams(version, params, tty)).await?;
    let client = client.max_message_size(MESSAGE_MAX).max_frame_size(MESSAGE_MAX);
    Ok(client.on_upgrade(move |socket| talk(conversation, socket, version)))
}

/// Carries input and output until the process ends, or the client leaves.
async fn talk(conversation: Conversation, socket: WebSocket, version: Version) {
    let Conversation {
        mut streams,
        input,
        mut output,
    } = conversation;
    let (mut to_client, mut from_client) = socket.split();
    let keys = std::mem::take(&mut streams.detach_keys);
    tokio::select! {
        () = print(&mut output, &mut to_client, &streams, version) => {}
        () = feed(&mut from_client, streams.stdin.then_some(&input), keys) => {}
    }
    let end = CloseFrame {
        code: close_code::NORMAL,
        reason: "".into(),
    };
    let end = async {
        let _ = to_client.send(Message::Close(Some(end))).await;
        // The client answers with the same message. If this side closed the connection first, the client could lose the last output.
        while let Some(Ok(_)) = from_client.next().await {}
    };
    let _ = tokio::time::timeout(LINGER, end).await;
}

/// Sends output to the client until the process ends or the client is gone.
async fn print(
    output: &mut Output,
    client: &mut (impl Sink<Message> + Unpin),
    streams: &Streams,
    version: Version,
) {
    while let Some(printed) = output.next().await {
        let bytes = match &printed {
            Ok(printed) => streams.encode(printed),
            Err(status) => format!("{}\r\n", status.message()).into_bytes(),
        };
        if !bytes.is_empty() && client.send(message(version, bytes)).await.is_err() {
            return;
        }
    }
}

/// Sends input to the process, until the client leaves or types the detach keys.
async fn feed(
    client: &mut (impl Stream<Item = Result<Message, axum::Error>> + Unpin),
    input: Option<&mpsc::Sender<ExecInput>>,
    mut keys: DetachKeys,
) {
    let send = async |bytes: &[u8]| {
        for piece in bytes.chunks(PIECE) {
            if let Some(input) = input {
                // This fails if the process has ended. Its output may still be on the way.
                let _ = input.send(typed(piece.to_vec())).await;
            }
        }
    };
    while let Some(Ok(message)) = client.next().await {
        let bytes: Bytes = match message {
            Message::Binary(bytes) => bytes,
            Message::Text(text) => text.into(),
            Message::Ping(_) | Message::Pong(_) => continue,
            Message::Close(_) => break,
        };
        let (bytes, is_detached) = keys.take(&bytes);
        send(&bytes).await;
        if is_detached {
            return;
        }
    }
    send(&keys.rest()).await;
    if let Some(input) = input {
        let _ = input.send(end_of_input()).await;
    }
}

#[cfg(test)]
mod tests {
    use proto::host::ExecOutput;
    use tonic::Status;

    use super::*;

    #[test]
    fn old_clients_get_all_streams_and_new_ones_choose() {
        for (version, query, tty, expected) in [
            (Version(1, 41), &["stream"][..], false, (true, true, true)),
            (Version(1, 41), &["logs"], false, (false, true, true)),
            (Version(1, 42), &["stream"], false, (false, false, false)),
            (Version(1, 42), &["stream", "stdout"], true, (false, true, false)),
            (
                Version(1, 42),
                &["stream", "stdin", "stderr"],
                true,
                (true, false, true),
            ),
        ] {
            let params = Params(
                query
                    .iter()
                    .map(|key| ((*key).to_owned(), "1".to_owned()))
                    .collect(),
            );
            let chosen = streams(version, &params, tty).expect("valid parameters");
            assert!(chosen.raw);
            let name = format!("{version} {query:?}");
            assert_eq!((chosen.stdin, chosen.stdout, chosen.stderr), expected, "{name}");
        }
    }

    #[tokio::test]
    async fn output_is_sent_without_frames_of_docker() {
        for (version, expected) in [
            (
                Version(1, 27),
                [Message::text("a\u{fffd}"), Message::text("no host\r\n")],
            ),
            (
                Version(1, 28),
                [
                    Message::binary(&b"a\xff"[..]),
                    Message::binary(&b"no host\r\n"[..]),
                ],
            ),
        ] {
            let all = Streams {
                stdout: true,
                stderr: true,
                raw: true,
                ..Streams::default()
            };
            let printed = ExecOutput {
                stdout: b"a".to_vec(),
                stderr: b"\xff".to_vec(),
                ..ExecOutput::default()
            };
            let process = [
                Ok(printed),
                Ok(ExecOutput::default()),
                Err(Status::unavailable("no host")),
            ];
            let mut output: Output = Box::new(tokio_stream::iter(process));
            let (mut client, sent) = futures::channel::mpsc::unbounded();
            print(&mut output, &mut client, &all, version).await;
            drop(client);
            assert_eq!(sent.collect::<Vec<_>>().await, expected, "{version}");
        }
    }

    #[tokio::test]
    async fn input_ends_with_the_client_or_the_detach_keys() {
        let keys = DetachKeys::parse("").expect("the default keys");
        let text = |text: &str| Ok(Message::text(text));
        for (name, sent, expected, has_end) in [
            (
                "the client closes",
                vec![text("ab"), Ok(Message::Close(None)), text("c")],
                "ab",
                true,
            ),
            ("the connection is lost", vec![text("a\u{10}")], "a\u{10}", true),
            (
                "the client pings and detaches",
                vec![Ok(Message::Ping(Bytes::new())), text("a\u{10}\u{11}b")],
                "a",
                false,
            ),
        ] {
            let (input, mut process) = mpsc::channel(8);
            let mut client = futures::stream::iter(sent);
            feed(&mut client, Some(&input), keys.clone()).await;
            drop(input);
            let (mut read, mut closed) = (Vec::new(), false);
            while let Some(message) = process.recv().await {
                closed |= message.stdin_closed;
                read.extend(message.stdin);
            }
            assert_eq!(
                (read.as_slice(), closed),
                (expected.as_bytes(), has_end),
                "{name}"
            );
        }
    }
}
