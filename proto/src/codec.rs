//! Encodes the messages of all calls, so that a slow reader only slows its stream down.
//!
//! h2 needs some 256 bytes of memory for each unread frame. It closes a connection that has many smaller frames, long before the window
//! is full, and tonic has no setting for that. So rswarm sends no smaller frames: the first message of a frame is filled up with a field
//! that every reader skips. The window then limits the memory of the reader, whichever release it runs.

use std::marker::PhantomData;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Size of the smallest frame that h2 does not count, in bytes.
const FRAME_MIN: usize = 256;
/// Size of the head of a gRPC message, in bytes.
const HEAD: usize = 5;
/// Number of the field that fills a message up. Protocol Buffers reserve it, so no message can declare it.
const FILLER: u32 = 19_000;
/// The fewest bytes that this field needs for its number and its length.
const FILLER_HEAD: usize = 4;
/// Size with which the buffers of a call begin, in bytes. They grow with its messages.
const BUFFER_FIRST: usize = 512;
/// Size at which a frame takes no further message, in bytes. It is the default of tonic.
const FRAME_FULL: usize = 32 << 10;

/// Appends to a message of `length` bytes what it lacks to fill a frame.
pub fn fill_frame(length: usize, message: &mut impl BufMut) {
    if HEAD + length < FRAME_MIN {
        let zeros = (FRAME_MIN - HEAD - length).saturating_sub(FILLER_HEAD);
        encode_key(FILLER, WireType::LengthDelimited, message);
        encode_varint(zeros as u64, message);
        message.put_bytes(0, zeros);
    }
}

/// Returns a frame with one message, in a buffer of its own.
pub fn single_frame(message: &impl Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let mut frame: Vec<u8> = Vec::with_capacity((HEAD + length).max(FRAME_MIN + FILLER_HEAD));
    frame.put_bytes(0, HEAD);
    message
        .encode(&mut frame)
        .map_err(|error| Status::internal(error.to_string()))?;
    fill_frame(length, &mut frame);
    let filled = u32::try_from(frame.len() - HEAD)
        .map_err(|_| Status::resource_exhausted("the message has more than 4 GiB"))?;
    frame[1..HEAD].copy_from_slice(&filled.to_be_bytes());
    Ok(frame.into())
}

/// The codec of all generated clients and servers. It writes `T` and reads `U`.
pub struct FillingCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for FillingCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for FillingCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = FillingEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        FillingEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_FIRST, FRAME_FULL))
    }
}

/// The writing half of [`FillingCodec`].
pub struct FillingEncoder<T>(PhantomData<T>);

impl<T: Message> Encoder for FillingEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, frame: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let start = length(frame);
        // A buffer that grows field by field ends up twice as large as the message.
        frame.reserve(item.encoded_len());
        item.encode(frame)
            .map_err(|error| Status::internal(error.to_string()))?;
        // tonic puts all messages that are ready into one frame. So a busy stream pays nothing.
        if start == HEAD {
            fill_frame(length(frame) - start, frame);
        }
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_FIRST, FRAME_FULL)
    }
}

/// Returns the number of bytes in the frame. tonic shows only the room that its buffer has left.
fn length(frame: &EncodeBuf<'_>) -> usize {
    BytesMut::new().remaining_mut() - frame.remaining_mut()
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::AtomicU32;
    use std::sync::atomic::Ordering::Relaxed;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use hyper_util::rt::TokioIo;
    use tonic::codec::EncodeBody;
    use tonic::codegen::tokio_stream::{self, StreamExt};
    use tonic::codegen::{Body, BoxStream};
    use tonic::transport::{Endpoint, Uri};
    use tonic::{Request, Response, Streaming};

    use super::*;
    use crate::copies::copies_client::CopiesClient;
    use crate::copies::copies_server::{Copies, CopiesServer};
    use crate::copies::{ListSavedReply, ListSavedRequest, PullReply, PullRequest};

    /// Returns the frame that tonic makes of messages that are ready together.
    fn frame(messages: Vec<String>) -> Vec<u8> {
        let messages = tokio_stream::iter(messages.into_iter().map(Ok));
        let encoder = FillingCodec::<String, String>::default().encoder();
        let body = pin!(EncodeBody::new_client(encoder, messages, None, None));
        let Poll::Ready(frame) = body.poll_frame(&mut Context::from_waker(Waker::noop())) else {
            panic!("the messages are ready");
        };
        frame.unwrap().unwrap().into_data().unwrap().into()
    }

    #[test]
    fn no_frame_is_small_and_a_reader_sees_no_filler() {
        for size in 0..300 {
            let message = "x".repeat(size);
            let frame = frame(vec![message.clone()]);
            let most = (HEAD + message.encoded_len()).max(FRAME_MIN + FILLER_HEAD);
            assert!((FRAME_MIN..=most).contains(&frame.len()), "{size}");
            assert_eq!(String::decode(&frame[HEAD..]).unwrap(), message);
        }
    }

    #[test]
    fn only_the_first_message_of_a_frame_is_filled_up() {
        let (one, ten) = (frame(vec!["x".into()]), frame(vec!["x".into(); 10]));
        assert_eq!(ten.len(), one.len() + 9 * (HEAD + 3));
    }

    struct Echo;

    impl Copies for Echo {
        type PullStream = BoxStream<PullReply>;

        async fn pull(
            &self,
            request: Request<Streaming<PullRequest>>,
        ) -> Result<Response<Self::PullStream>, Status> {
            let echo = |request: PullRequest| PullReply {
                answer: request.question,
                ..PullReply::default()
            };
            let replies = request.into_inner().map(move |request| request.map(echo));
            Ok(Response::new(Box::pin(replies)))
        }

        async fn list_saved(&self, _: Request<ListSavedRequest>) -> Result<Response<ListSavedReply>, Status> {
            Ok(Response::new(ListSavedReply::default()))
        }
    }

    /// The replies stall at the client, and so the requests stall at the server. Both have the narrow windows between nodes.
    #[tokio::test(start_paused = true)]
    async fn a_reader_that_stalls_slows_small_messages_down_and_loses_none() {
        const COUNT: u32 = 5000;
        let (near, far) = tokio::io::duplex(64 << 10);
        let connections = tokio_stream::once(Ok::<_, io::Error>(far)).chain(tokio_stream::pending());
        tokio::spawn(crate::listener::server().serve_with_incoming(CopiesServer::new(Echo), connections));
        let mut near = Some(TokioIo::new(near));
        let connector = tower::service_fn(move |_: Uri| {
            std::future::ready(
                near.take()
                    .ok_or_else(|| io::Error::other("the connection broke")),
            )
        });
        let endpoint = Endpoint::from_static("http://rswarm.invalid")
            .initial_stream_window_size(64 << 10)
            .initial_connection_window_size(128 << 10);
        let mut client = CopiesClient::new(endpoint.connect_with_connector(connector).await.unwrap());
        let sent = Arc::new(AtomicU32::new(0));
        let counter = sent.clone();
        let requests = tokio_stream::iter(0..COUNT).then(move |number| {
            counter.store(number, Relaxed);
            async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                PullRequest {
                    question: number.to_be_bytes().into(),
                    ..PullRequest::default()
                }
            }
        });
        let mut replies = client.pull(requests).await.unwrap().into_inner();
        tokio::time::sleep(Duration::from_secs(60)).await;
        client.list_saved(ListSavedRequest::default()).await.unwrap();
        assert!(sent.load(Relaxed) < COUNT / 2, "the sender waits");
        for number in 0..COUNT {
            assert_eq!(
                replies.message().await.unwrap().unwrap().answer,
                number.to_be_bytes()
            );
        }
        assert!(replies.message().await.unwrap().is_none());
    }
}
