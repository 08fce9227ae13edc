//! Compresses the body of an answer while it passes.

use std::cell::RefCell;
use std::io::{self, Write};
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::write::GzEncoder;
use http_body::{Body, Frame};
use ingress_core::{ContentCoding, counted_address};
use zstd::stream::raw::CParameter;

use crate::attempt::AnswerBody;
use crate::received::BodyError;

/// The most answers that one worker compresses at a time. Each takes up to about 1 MiB. One client gets half of them.
const MAX_ENCODERS: usize = 128;
/// The bytes that an answer compresses before the other requests of its worker run.
const TURN: usize = 32 * 1024;
/// The levels are Caddy's.
const GZIP_LEVEL: u32 = 5;
const ZSTD_LEVEL: i32 = 3;
/// A window of 128 KiB, and tables that fit it. The defaults take several MiB for each answer.
const ZSTD_SIZES: [CParameter; 3] = [
    CParameter::WindowLog(17),
    CParameter::HashLog(15),
    CParameter::ChainLog(14),
];

thread_local! {
    /// The client of each encoder of this worker.
    static CLIENTS: RefCell<Vec<IpAddr>> = const { RefCell::new(Vec::new()) };
}

/// One of the places for encoders, until it is dropped.
struct EncoderPlace(IpAddr);

impl EncoderPlace {
    fn take(client: IpAddr) -> Option<Self> {
        let client = counted_address(client);
        CLIENTS.with_borrow_mut(|clients| {
            let own = clients.iter().filter(|other| **other == client).count();
            (clients.len() < MAX_ENCODERS && own < MAX_ENCODERS / 2).then(|| {
                clients.push(client);
                Self(client)
            })
        })
    }
}

impl Drop for EncoderPlace {
    fn drop(&mut self) {
        CLIENTS.with_borrow_mut(|clients| {
            if let Some(index) = clients.iter().position(|client| *client == self.0) {
                clients.swap_remove(index);
            }
        });
    }
}

/// An encoder that writes into memory.
trait MemoryEncoder: Write {
    fn output(&mut self) -> &mut Vec<u8>;
    fn end(&mut self) -> io::Result<()>;
}

impl MemoryEncoder for GzEncoder<Vec<u8>> {
    fn output(&mut self) -> &mut Vec<u8> {
        self.get_mut()
    }

    fn end(&mut self) -> io::Result<()> {
        self.try_finish()
    }
}

impl MemoryEncoder for zstd::Encoder<'static, Vec<u8>> {
    fn output(&mut self) -> &mut Vec<u8> {
        self.get_mut()
    }

    fn end(&mut self) -> io::Result<()> {
        self.do_finish()
    }
}

/// The state of the compression of one body.
pub(crate) struct BodyCompressor {
    encoder: Box<dyn MemoryEncoder>,
    _place: EncoderPlace,
    /// The rest of the backend's latest frame.
    input: Bytes,
    /// The bytes that the present turn has compressed.
    spent: usize,
    pause: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// Whether the encoder holds data that the client cannot decode yet.
    needs_flush: bool,
    has_ended: bool,
    trailers: Option<Frame<Bytes>>,
}

impl BodyCompressor {
    /// Returns `None` if the worker has no room for another encoder. A known length lets a short body take less memory.
    pub(crate) fn new(coding: ContentCoding, length: Option<u64>, client: IpAddr) -> Option<Self> {
        let place = EncoderPlace::take(client)?;
        let encoder: Box<dyn MemoryEncoder> = match coding {
            ContentCoding::Gzip => Box::new(GzEncoder::new(
                Vec::<u8>::new(),
                flate2::Compression::new(GZIP_LEVEL),
            )),
            ContentCoding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::<u8>::new(), ZSTD_LEVEL).ok()?;
                for size in ZSTD_SIZES {
                    encoder.set_parameter(size).ok()?;
                }
                encoder.set_pledged_src_size(length).ok()?;
                Box::new(encoder)
            }
        };
        Some(Self {
            encoder,
            _place: place,
            input: Bytes::new(),
            spent: 0,
            pause: None,
            needs_flush: false,
            has_ended: false,
            trailers: None,
        })
    }
}

/// The body of a backend's answer in its compressed form.
pub(crate) struct CompressedBody {
    pub(crate) source: AnswerBody,
    pub(crate) compressor: BodyCompressor,
}

impl CompressedBody {
    /// Returns the next frame. Whenever the backend pauses, the client can decode all that the backend has sent.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let state = &mut self.compressor;
        loop {
            let output = std::mem::take(state.encoder.output());
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            } else if state.has_ended {
                return Poll::Ready(state.trailers.take().map(Ok));
            }
            if let Some(pause) = &mut state.pause {
                ready!(pause.as_mut().poll(cx));
                (state.pause, state.spent) = (None, 0);
            }
            if !state.input.is_empty() {
                let length = state.input.len().min(TURN - state.spent);
                state.encoder.write_all(&state.input.split_to(length))?;
                state.needs_flush = true;
                state.spent += length;
                if state.spent == TURN {
                    // Unlike a task that wakes itself, this also lets the runtime look at its sockets.
                    state.pause = Some(Box::pin(tokio::task::yield_now()));
                }
                continue;
            }
            match Pin::new(&mut self.source).poll_frame(cx) {
                Poll::Pending if state.needs_flush => {
                    state.needs_flush = false;
                    state.encoder.flush()?;
                }
                Poll::Pending => return Poll::Pending,
                Poll::Ready(frame) => match frame.transpose()?.map(Frame::into_data) {
                    Some(Ok(data)) => state.input = data,
                    last => {
                        state.encoder.end()?;
                        (state.has_ended, state.trailers) = (true, last.and_then(Result::err));
                    }
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoders_have_a_bound_and_one_client_gets_half_of_them() {
        let take_all = |client: u8| -> Vec<EncoderPlace> {
            (0..MAX_ENCODERS)
                .filter_map(|_| EncoderPlace::take([10, 0, 0, client].into()))
                .collect()
        };
        let places = [1, 2, 3].map(take_all);
        assert_eq!(
            places.each_ref().map(Vec::len),
            [MAX_ENCODERS / 2, MAX_ENCODERS / 2, 0]
        );
        drop(places);
        assert_eq!(take_all(3).len(), MAX_ENCODERS / 2);
    }
}
