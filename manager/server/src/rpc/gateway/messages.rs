//! Reads and replaces the gRPC messages in the body of a call that passes the gateway.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use prost::DecodeError;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;

use super::{ANSWER_MAX, too_large};

/// Size of the head of a gRPC message: one byte that marks compression, and four with the length.
const HEAD: usize = 5;
/// Longest wait for the first message of a request.
const FIRST_LIMIT: Duration = Duration::from_secs(10);

/// Returns the new form of an encoded message; `None`: the message is left out.
pub(super) type Rewrite = Box<dyn Fn(&[u8]) -> Result<Option<Vec<u8>>, DecodeError> + Send>;

/// Takes the first message from `pending`, if it is complete.
fn take_message(pending: &mut BytesMut, max: usize) -> Result<Option<Bytes>, Status> {
    let Some(&[compressed, ref length @ ..]) = pending.first_chunk::<HEAD>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if compressed != 0 {
        return Err(Status::unimplemented("rswarm does not read compressed messages"));
    }
    if length > max {
        return Err(too_large(max));
    }
    Ok((pending.len() >= HEAD + length).then(|| pending.split_to(HEAD + length).freeze().slice(HEAD..)))
}

fn put_message(out: &mut Vec<u8>, message: &[u8]) {
    out.put_u8(0);
    // A message with a wrong length is refused by its receiver.
    out.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    out.extend(message);
}

/// Waits for the first message of a body, which may have `max` bytes. Returns it, and the rest of the body.
pub(super) async fn split_first(body: Body, max: usize) -> Result<(Bytes, Body), Status> {
    split_first_within(body, max, FIRST_LIMIT).await
}

/// As [`split_first`], with another time limit.
pub(super) async fn split_first_within(
    mut body: Body,
    max: usize,
    limit: Duration,
) -> Result<(Bytes, Body), Status> {
    let mut pending = BytesMut::new();
    let read = async {
        loop {
            if let Some(first) = take_message(&mut pending, max)? {
                return Ok::<_, Status>(first);
            }
            let frame = body.frame().await;
            let frame =
                frame.ok_or_else(|| Status::invalid_argument("the request has no complete message"))??;
            pending.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    };
    let late = |_| Status::deadline_exceeded("the client did not send its request in time");
    let first = tokio::time::timeout(limit, read).await.map_err(late)??;
    Ok((first, prepend(pending.freeze(), body)))
}

fn prepend(data: Bytes, rest: Body) -> Body {
    if data.is_empty() {
        return rest;
    }
    let first = stream::iter([Ok(Frame::data(data))]);
    Body::new(StreamBody::new(first.chain(BodyStream::new(rest))))
}

/// Makes a body that has `message` before the messages of `rest`.
pub(super) fn join(message: &[u8], rest: Body) -> Body {
    let mut data = Vec::with_capacity(HEAD + message.len());
    put_message(&mut data, message);
    prepend(data.into(), rest)
}

/// Rewrites each message of a reply.
pub(super) fn rewritten(reply: Body, rewrite: Rewrite) -> Body {
    let mut pending = BytesMut::new();
    let frames = BodyStream::new(reply).map(move |frame| {
        let mut frame = frame?;
        if let Some(data) = frame.data_mut() {
            pending.extend_from_slice(data);
            *data = take_rewritten(&mut pending, &rewrite)?;
        }
        Ok::<_, Status>(frame)
    });
    // HTTP/2 peers close a connection that brings many empty frames.
    let has_content = |frame: &Result<Frame<Bytes>, Status>| {
        let data = frame.as_ref().ok().and_then(Frame::data_ref);
        std::future::ready(data.is_none_or(|data| !data.is_empty()))
    };
    Body::new(StreamBody::new(frames.filter(has_content)))
}

/// Takes the complete messages from `pending`, and returns them rewritten.
fn take_rewritten(pending: &mut BytesMut, rewrite: &Rewrite) -> Result<Bytes, Status> {
    let unreadable =
        |why: &str| Status::internal(format!("the reply cannot be shown without its secrets: {why}"));
    let mut shown = Vec::new();
    while let Some(message) = take_message(pending, ANSWER_MAX).map_err(|e| unreadable(e.message()))? {
        if let Some(mut message) = rewrite(&message).map_err(|e| unreadable(&e.to_string()))? {
            if shown.is_empty() {
                proto::codec::fill_frame(message.len(), &mut message);
            }
            put_message(&mut shown, &message);
        }
    }
    Ok(shown.into())
}

/// Whether the data of a stream may pass.
#[derive(Debug, Clone)]
pub(super) enum Passage {
    Open,
    /// The data waits.
    Held,
    /// A reply ends with this status, and a request breaks off with it.
    Ended(Status),
}

/// Passes a body on as `passage` says.
pub(super) fn guarded(body: Body, passage: watch::Receiver<Passage>, is_reply: bool) -> Body {
    let frames = stream::unfold(Some((body, passage)), move |open| async move {
        let (mut body, mut passage) = open?;
        let frame = tokio::select! {
            biased;
            _ = passage.wait_for(|now| matches!(now, Passage::Ended(_))) => None,
            frame = body.frame() => Some(frame?),
        };
        let decided = passage.wait_for(|now| !matches!(now, Passage::Held)).await;
        let status = match (decided.map(|now| now.clone()), frame) {
            (Ok(Passage::Open), Some(frame)) => return Some((frame, Some((body, passage)))),
            (Ok(Passage::Ended(why)), _) => why,
            _ => Status::unavailable("this manager is stopping"),
        };
        let mut trailers = http::HeaderMap::new();
        let is_written = is_reply && status.add_header(&mut trailers).is_ok();
        Some((
            if is_written {
                Ok(Frame::trailers(trailers))
            } else {
                Err(status)
            },
            None,
        ))
    });
    Body::new(StreamBody::new(frames.fuse()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &[u8] = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x02de\0\0\0\0\x09cut";

    #[test]
    fn only_whole_messages_reach_a_viewer_however_a_stream_is_cut() {
        let first_byte: Rewrite = Box::new(|message| Ok(message.first().map(|byte| vec![*byte])));
        for size in 1..=STREAM.len() {
            let (mut pending, mut shown) = (BytesMut::new(), Vec::new());
            for piece in STREAM.chunks(size) {
                pending.extend_from_slice(piece);
                let mut frame = BytesMut::from(take_rewritten(&mut pending, &first_byte).unwrap());
                assert!(frame.is_empty() || frame.len() >= 256, "no frame is small");
                while let Some(message) = take_message(&mut frame, 256).unwrap() {
                    shown.extend(message.into_iter().filter(u8::is_ascii_lowercase));
                }
                assert!(frame.is_empty());
            }
            assert_eq!(shown, b"ad", "{size}");
        }
        for head in [b"\x01\0\0\0\0", b"\0\xff\0\0\0"] {
            assert!(take_rewritten(&mut head[..].into(), &first_byte).is_err());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_held_stream_passes_nothing_until_it_opens_or_ends() {
        let frames = ["a", "b"].map(|text| Ok::<_, Status>(Frame::data(Bytes::from(text))));
        let (passage, seen) = watch::channel(Passage::Held);
        let mut body = guarded(Body::new(StreamBody::new(stream::iter(frames))), seen, true);
        let mut next = async || {
            tokio::time::timeout(Duration::from_secs(1), body.frame())
                .await
                .ok()
        };
        assert!(next().await.is_none());
        passage.send_replace(Passage::Open);
        assert_eq!(next().await.unwrap().unwrap().unwrap().into_data().unwrap(), "a");
        passage.send_replace(Passage::Held);
        assert!(next().await.is_none());
        passage.send_replace(Passage::Ended(Status::unauthenticated("revoked")));
        let end = next().await.unwrap().unwrap().unwrap().into_trailers().unwrap();
        assert_eq!(end["grpc-message"], "revoked");
    }

    #[tokio::test]
    async fn the_first_message_can_be_read_and_put_back_however_a_request_is_cut() {
        let body = |size| {
            let pieces = STREAM
                .chunks(size)
                .map(|piece| Ok::<_, Status>(Frame::data(Bytes::from(piece))));
            Body::new(StreamBody::new(stream::iter(pieces)))
        };
        for size in 1..=STREAM.len() {
            let (first, rest) = split_first(body(size), 3).await.unwrap();
            assert_eq!(first, "abc");
            assert_eq!(join(&first, rest).collect().await.unwrap().to_bytes(), STREAM);
        }
        let refused = split_first(body(1), 2).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::OutOfRange);
    }
}
