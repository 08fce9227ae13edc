//! Finds the head, the body and the end of an HTTP/1.1 answer in the bytes that have arrived.

use std::mem::MaybeUninit;
use std::task::Poll;

use bytes::{Buf, Bytes, BytesMut};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::Frame;
use httparse::{Header, ParserConfig, Status};
use hyper::ext::ReasonPhrase;

use crate::settings::{MAX_ANSWER_FIELDS, MAX_BUFFER};

/// The most bytes in the first line of a chunk, and in all trailers. Both carry little more than a checksum.
const MAX_CHUNK_TEXT: usize = 16 * 1024;
/// The longest name of a field that the crate `http` takes, in bytes.
const MAX_NAME: usize = 65_535;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadAnswer {
    #[error("the backend sent a malformed or too long head")]
    Head,
    #[error("the backend sent an invalid Content-Length or Transfer-Encoding")]
    Framing,
    #[error("the backend sent a malformed chunk or trailer")]
    Chunk,
    #[error("the backend closed the connection within its answer")]
    Incomplete,
}

/// The part that comes next. The numbers are remaining bytes, and never zero.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum AnswerPart {
    Head,
    Sized(u64),
    UntilClose,
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
    #[default]
    End,
}

/// An error never leads to [`AnswerPart::End`], so it also rules out another request.
#[derive(Default)]
pub(super) struct AnswerReader {
    next: AnswerPart,
    is_head_only: bool,
    is_last: bool,
    /// The bytes in which an incomplete part does not end. A slow sender does not make the reader search them again.
    searched: usize,
}

impl AnswerReader {
    pub(super) fn begin(&mut self, is_head_only: bool) {
        (self.next, self.is_head_only) = (AnswerPart::Head, is_head_only);
    }

    pub(super) fn allows_reuse(&self) -> bool {
        self.next == AnswerPart::End && !self.is_last
    }

    pub(super) fn remaining(&self) -> Option<u64> {
        match self.next {
            AnswerPart::Sized(left) => Some(left),
            AnswerPart::End => Some(0),
            _ => None,
        }
    }

    /// Takes the final head out of `input`, if it is complete. Only then does it take `spare`, for its memory.
    /// Interim answers are skipped: they do not extend the request's timeout, which therefore bounds them.
    pub(super) fn head(
        &mut self,
        input: &mut BytesMut,
        spare: &mut HeaderMap,
    ) -> Result<Option<Response<()>>, BadAnswer> {
        while !input.is_empty() {
            let text = &input[..input.len().min(MAX_BUFFER)];
            let mut fields = [const { MaybeUninit::uninit() }; MAX_ANSWER_FIELDS];
            let mut parsed = httparse::Response::new(&mut []);
            let progress = if self.searched == 0
                || self
                    .find(text, b"\n\r\n")
                    .or_else(|| self.find(text, b"\n\n"))
                    .is_some()
            {
                // The client gets the fields in their strict form, as RFC 9112 asks of a proxy.
                ParserConfig::default()
                    .allow_spaces_after_header_name_in_responses(true)
                    .allow_obsolete_multiline_headers_in_responses(true)
                    .parse_response_with_uninit_headers(&mut parsed, text, &mut fields)
                    .map_err(|_| BadAnswer::Head)?
            } else {
                Status::Partial
            };
            let Status::Complete(length) = progress else {
                self.searched = text.len();
                return (text.len() < MAX_BUFFER).then_some(None).ok_or(BadAnswer::Head);
            };
            self.searched = 0;
            let status = StatusCode::from_u16(parsed.code.unwrap_or(0)).map_err(|_| BadAnswer::Head)?;
            if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
                input.advance(length);
                continue;
            }
            let stated = StatedFraming::of(parsed.headers);
            let (next, is_last) = stated.decide(status, parsed.version == Some(1), self.is_head_only)?;
            if parsed.headers.iter().any(|field| field.name.len() > MAX_NAME) {
                return Err(BadAnswer::Head);
            }
            let mut head = Response::new(());
            *head.status_mut() = status;
            *head.headers_mut() = to_map(&text[..length], parsed.headers, std::mem::take(spare));
            if let (2.., Some(length)) = (stated.lengths, stated.length) {
                head.headers_mut().insert(CONTENT_LENGTH, length.into());
            }
            if parsed.reason != status.canonical_reason()
                && let Ok(reason) = ReasonPhrase::try_from(parsed.reason.unwrap_or_default().as_bytes())
            {
                head.extensions_mut().insert(reason);
            }
            (self.next, self.is_last) = (next, is_last);
            input.advance(length);
            return Ok(Some(head));
        }
        Ok(None)
    }

    /// Takes the next frame of the body out of `input`. `Pending` asks for more bytes.
    pub(super) fn frame(&mut self, input: &mut BytesMut) -> Result<Poll<Option<Frame<Bytes>>>, BadAnswer> {
        use AnswerPart::*;
        let frame = loop {
            match self.next {
                End => return Ok(Poll::Ready(None)),
                Head => return Err(BadAnswer::Head),
                _ if input.is_empty() => return Ok(Poll::Pending),
                UntilClose => break Frame::data(input.split().freeze()),
                Sized(left) | Chunk(left) => {
                    let length = input.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                    self.next = match (self.next, left - length as u64) {
                        (Sized(_), 0) => End,
                        (Sized(_), left) => Sized(left),
                        (_, 0) => ChunkEnd,
                        (_, left) => Chunk(left),
                    };
                    break Frame::data(input.split_to(length).freeze());
                }
                ChunkEnd | Trailers if input.starts_with(b"\r\n") => {
                    input.advance(2);
                    self.next = if self.next == ChunkEnd { ChunkSize } else { End };
                }
                ChunkEnd | Trailers if **input == *b"\r" => return Ok(Poll::Pending),
                ChunkEnd => return Err(BadAnswer::Chunk),
                ChunkSize => {
                    let Some(line) = self.chunk_text(input, b"\n")? else {
                        return Ok(Poll::Pending);
                    };
                    let size = chunk_size(line).ok_or(BadAnswer::Chunk)?;
                    self.next = if size == 0 { Trailers } else { Chunk(size) };
                    input.advance(line.len());
                }
                Trailers => {
                    let Some(text) = self.chunk_text(input, b"\r\n\r\n")? else {
                        return Ok(Poll::Pending);
                    };
                    let trailers = parse_trailers(text).ok_or(BadAnswer::Chunk)?;
                    self.next = End;
                    input.advance(text.len());
                    break Frame::trailers(trailers);
                }
            }
        };
        Ok(Poll::Ready(Some(frame)))
    }

    /// Notes that the backend has closed the connection while the reader asks for more bytes.
    pub(super) fn close(&mut self) -> Result<(), BadAnswer> {
        if self.next != AnswerPart::UntilClose {
            return Err(BadAnswer::Incomplete);
        }
        self.next = AnswerPart::End;
        Ok(())
    }

    /// Returns the position after `end`.
    fn find(&self, text: &[u8], end: &[u8]) -> Option<usize> {
        let start = self.searched.saturating_sub(end.len() - 1);
        let found = text[start..].windows(end.len()).position(|bytes| bytes == end)?;
        Some(start + found + end.len())
    }

    /// Returns the input up to and including `end`, once that has arrived.
    fn chunk_text<'a>(&mut self, input: &'a [u8], end: &[u8]) -> Result<Option<&'a [u8]>, BadAnswer> {
        let text = &input[..input.len().min(MAX_CHUNK_TEXT)];
        let found = self.find(text, end);
        self.searched = if found.is_some() { 0 } else { text.len() };
        if self.searched == MAX_CHUNK_TEXT {
            return Err(BadAnswer::Chunk);
        }
        Ok(found.map(|length| &text[..length]))
    }
}

/// The statements of a head about the end of its body and of its connection.
#[derive(Default)]
struct StatedFraming {
    lengths: usize,
    /// The length, if all stated lengths are the same number.
    length: Option<u64>,
    codings: usize,
    is_chunked: bool,
    has_unknown_coding: bool,
    closes: bool,
    keeps_alive: bool,
}

impl StatedFraming {
    fn of(fields: &[Header<'_>]) -> Self {
        let mut stated = Self::default();
        for field in fields {
            let items = field.value.split(|b| *b == b',').map(<[u8]>::trim_ascii);
            if field.name.eq_ignore_ascii_case("content-length") {
                for item in items {
                    stated.length =
                        number(item, 10).filter(|new| stated.lengths == 0 || stated.length == Some(*new));
                    stated.lengths += 1;
                }
            } else if field.name.eq_ignore_ascii_case("transfer-encoding") {
                for item in items {
                    stated.codings += 1;
                    // Nothing else may follow `chunked`.
                    let is_plain = item.eq_ignore_ascii_case(b"identity") && !stated.is_chunked;
                    stated.is_chunked = item.eq_ignore_ascii_case(b"chunked");
                    stated.has_unknown_coding |= !stated.is_chunked && !is_plain;
                }
            } else if field.name.eq_ignore_ascii_case("connection") {
                for item in items {
                    stated.closes |= item.eq_ignore_ascii_case(b"close");
                    stated.keeps_alive |= item.eq_ignore_ascii_case(b"keep-alive");
                }
            }
        }
        stated
    }

    /// Returns the part after the head, and whether this answer is the last on its connection (RFC 9112, 6.3 and 9.3).
    fn decide(
        &self,
        status: StatusCode,
        is_http11: bool,
        is_head_only: bool,
    ) -> Result<(AnswerPart, bool), BadAnswer> {
        let body = match (self.codings, self.lengths, self.length) {
            (1.., _, _) if self.has_unknown_coding || !is_http11 => Err(BadAnswer::Framing),
            (1.., _, _) if self.is_chunked => Ok(AnswerPart::ChunkSize),
            (1.., _, _) | (0, 0, _) => Ok(AnswerPart::UntilClose),
            (0, _, Some(0)) => Ok(AnswerPart::End),
            (0, _, length) => length.map(AnswerPart::Sized).ok_or(BadAnswer::Framing),
        };
        let (next, may_send_more) = match status {
            StatusCode::SWITCHING_PROTOCOLS => (AnswerPart::End, true),
            StatusCode::NO_CONTENT => (
                AnswerPart::End,
                !matches!(body, Ok(AnswerPart::End | AnswerPart::UntilClose)),
            ),
            _ if is_head_only || status == StatusCode::NOT_MODIFIED => (AnswerPart::End, body.is_err()),
            _ => (body?, body == Ok(AnswerPart::UntilClose)),
        };
        let is_kept = !self.closes && (is_http11 || self.keeps_alive);
        Ok((next, may_send_more || !is_kept || self.codings + self.lengths > 1))
    }
}

/// Reads digits alone: no sign, no space, and no value beyond 63 bits.
fn number(digits: &[u8], radix: u32) -> Option<u64> {
    let value = digits.iter().try_fold(0_i64, |value, digit| {
        value
            .checked_mul(radix.into())?
            .checked_add(char::from(*digit).to_digit(radix)?.into())
    });
    value.filter(|_| !digits.is_empty()).map(i64::unsigned_abs)
}

fn chunk_size(line: &[u8]) -> Option<u64> {
    let line = line.strip_suffix(b"\r\n")?;
    if line.iter().any(|b| b.is_ascii_control() && *b != b'\t') {
        return None;
    }
    number(line.split(|b| *b == b';').next()?.trim_ascii_end(), 16)
}

fn parse_trailers(text: &[u8]) -> Option<HeaderMap> {
    let mut fields = vec![httparse::EMPTY_HEADER; MAX_ANSWER_FIELDS];
    match httparse::parse_headers(text, &mut fields) {
        Ok(Status::Complete((length, fields))) if length == text.len() => {
            Some(to_map(text, fields, HeaderMap::new()))
        }
        _ => None,
    }
}

/// Replaces the content of `map` with fields that were parsed from `text`. The values share a copy of the text, because HTTP/2 keeps
/// values for its compression, and each would hold a whole read buffer.
fn to_map(text: &[u8], fields: &[Header<'_>], mut map: HeaderMap) -> HeaderMap {
    let copy = Bytes::copy_from_slice(text);
    map.clear();
    map.reserve(fields.len());
    for field in fields {
        // Many servers send this in every answer, and it concerns only this reader.
        if field.value == b"keep-alive" && field.name.eq_ignore_ascii_case("connection") {
            continue;
        }
        let start = if field.value.is_empty() {
            0
        } else {
            field.value.as_ptr().addr() - text.as_ptr().addr()
        };
        let value =
            HeaderValue::from_maybe_shared(copy.slice(start..start + field.value.len())).or_else(|_| {
                let lines: Vec<_> = field
                    .value
                    .split(|b| *b == b'\n')
                    .map(<[u8]>::trim_ascii)
                    .collect();
                HeaderValue::from_bytes(&lines.join(&b' '))
            });
        // httparse has refused all bytes that these types refuse, except for the line ends of a folded value.
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(field.name.as_bytes()), value) {
            map.append(name, value);
        }
    }
    map
}

#[cfg(test)]
mod tests;
