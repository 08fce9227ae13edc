//! Writes a request of HTTP/1.1. The writer states the framing itself and holds the body to it, whatever the headers say.

use std::io::{self, ErrorKind, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::header::{CONTENT_LENGTH, TRAILER, TRANSFER_ENCODING};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, Request};
use http_body::{Body, Frame};
use ingress_core::headers::{content_length, items};
use tokio::io::AsyncWrite;

use crate::backend_socket::BackendStream;
use crate::outbox::OutboxSocket;
use crate::received::BodyError;
use crate::upload::RequestBody;

/// Parts of a body are copied into one write up to this size, in bytes. Larger parts are never copied.
const MAX_JOINED: usize = 8 * 1024;

enum UploadFraming {
    /// The bytes that are still to come.
    Length(u64),
    /// `trailers` has the names that the head has announced. An open chunk still lacks its line end.
    Chunked {
        trailers: Vec<HeaderName>,
        is_open: bool,
    },
}

/// The unsent part of a request: first `joined` from `written` on, then `large`, then `upload`.
#[derive(Default)]
pub(super) struct RequestWriter {
    joined: Vec<u8>,
    written: usize,
    large: Bytes,
    upload: Option<(RequestBody, UploadFraming)>,
    needs_flush: bool,
    has_failed: bool,
}

impl RequestWriter {
    pub(super) fn is_done(&self) -> bool {
        !self.has_failed && !self.needs_flush && self.upload.is_none()
    }

    pub(super) fn begin(&mut self, request: &mut Request<RequestBody>) {
        let (body, out) = (std::mem::take(request.body_mut()), &mut self.joined);
        let (headers, target) = (request.headers(), request.uri().path_and_query());
        out.extend_from_slice(request.method().as_str().as_bytes());
        out.push(b' ');
        out.extend_from_slice(target.map_or("/", PathAndQuery::as_str).as_bytes());
        out.extend_from_slice(b" HTTP/1.1\r\n");
        let mut length = None;
        for (name, value) in headers {
            if name == CONTENT_LENGTH {
                length = content_length(headers);
            } else if name != TRANSFER_ENCODING {
                put_field(out, name, value.as_bytes());
            }
        }
        match (length, body.is_end_stream()) {
            (None, true) => {}
            (Some(_), true) | (Some(0), false) => put_field(out, &CONTENT_LENGTH, b"0"),
            (Some(length), false) => {
                put_field(out, &CONTENT_LENGTH, length.to_string().as_bytes());
                self.upload = Some((body, UploadFraming::Length(length)));
            }
            (None, false) => {
                put_field(out, &TRANSFER_ENCODING, b"chunked");
                let trailers = allowed_trailers(headers);
                self.upload = Some((
                    body,
                    UploadFraming::Chunked {
                        trailers,
                        is_open: false,
                    },
                ));
            }
        }
        out.extend_from_slice(b"\r\n");
        self.needs_flush = true;
    }

    /// Writes as much as the client brings and the backend takes.
    pub(super) fn drive(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut OutboxSocket<BackendStream>,
    ) -> Result<(), BodyError> {
        self.needs_flush |= socket.has_unsent();
        while !self.has_failed {
            self.take_arrived(cx).inspect_err(|_| self.has_failed = true)?;
            if !self.needs_flush {
                break;
            }
            match self.poll_write(cx, Pin::new(socket)) {
                Poll::Pending => break,
                Poll::Ready(Ok(())) => self.needs_flush = false,
                Poll::Ready(Err(error)) => {
                    self.has_failed = true;
                    // A backend may answer an upload with 413 and close. The next read gets that answer, or the end.
                    if !matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) {
                        return Err(error.into());
                    }
                }
            }
        }
        Ok(())
    }

    /// Takes frames of the body until one write is full.
    fn take_arrived(&mut self, cx: &mut Context<'_>) -> Result<(), BodyError> {
        while let Some((body, framing)) = &mut self.upload
            && self.large.is_empty()
        {
            if let UploadFraming::Chunked { is_open, .. } = framing
                && std::mem::take(is_open)
            {
                self.joined.extend_from_slice(b"\r\n");
                self.needs_flush = true;
            }
            if self.joined.len() >= MAX_JOINED {
                break;
            }
            let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(cx) else {
                break;
            };
            self.needs_flush = true;
            let data = match (frame.transpose()?.map(Frame::into_data), framing) {
                (Some(Ok(data)), _) if data.is_empty() => continue,
                (Some(Ok(data)), UploadFraming::Length(left)) if data.len() as u64 <= *left => {
                    *left -= data.len() as u64;
                    if *left == 0 {
                        self.upload = None;
                    }
                    data
                }
                (_, UploadFraming::Length(_)) => {
                    if let Some(progress) = body.progress() {
                        progress.is_broken.set(true);
                    }
                    return Err("the body of the request does not have its announced length".into());
                }
                (Some(Ok(data)), UploadFraming::Chunked { is_open, .. }) => {
                    write!(self.joined, "{:X}\r\n", data.len())?;
                    *is_open = true;
                    data
                }
                (last, UploadFraming::Chunked { trailers, .. }) => {
                    self.joined.extend_from_slice(b"0\r\n");
                    let mut fields = last
                        .and_then(|last| last.err()?.into_trailers().ok())
                        .unwrap_or_default();
                    for name in &*trailers {
                        for value in fields.get_all(name) {
                            put_field(&mut self.joined, name, value.as_bytes());
                        }
                        // The head may announce a name twice.
                        fields.remove(name);
                    }
                    self.upload = None;
                    Bytes::from_static(b"\r\n")
                }
            };
            if self.joined.len() + data.len() <= MAX_JOINED {
                self.joined.extend_from_slice(&data);
            } else {
                self.large = data;
            }
        }
        Ok(())
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        mut socket: Pin<&mut OutboxSocket<BackendStream>>,
    ) -> Poll<io::Result<()>> {
        while self.written < self.joined.len() || !self.large.is_empty() {
            let joined = &self.joined[self.written..];
            let length = ready!(if self.large.is_empty() {
                socket.as_mut().poll_write(cx, joined)
            } else {
                socket
                    .as_mut()
                    .poll_write_vectored(cx, &[joined, &self.large].map(IoSlice::new))
            })?;
            if length == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
            self.large.advance(length.saturating_sub(joined.len()));
            self.written += length.min(joined.len());
        }
        // An idle connection keeps neither a long head nor the buffer of a client.
        self.joined.clear();
        self.joined.shrink_to(2 * MAX_JOINED);
        (self.written, self.large) = (0, Bytes::new());
        socket.poll_flush(cx)
    }
}

fn put_field(out: &mut Vec<u8>, name: &HeaderName, value: &[u8]) {
    out.extend_from_slice(name.as_str().as_bytes());
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

/// Returns the announced trailers, without the fields that a server needs before the body.
fn allowed_trailers(headers: &HeaderMap) -> Vec<HeaderName> {
    const MAX_NAMES: usize = 100;
    let names = items(headers, &TRAILER).filter_map(|item| HeaderName::from_bytes(item).ok());
    let belongs_in_head = |name: &str| {
        matches!(
            name,
            "authorization"
                | "cache-control"
                | "content-encoding"
                | "content-length"
                | "content-range"
                | "content-type"
                | "host"
                | "max-forwards"
                | "set-cookie"
                | "te"
                | "trailer"
                | "transfer-encoding"
        )
    };
    names
        .filter(|name| !belongs_in_head(name.as_str()))
        .take(MAX_NAMES)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_trailers_have_a_bound() {
        let headers = HeaderMap::from_iter([(TRAILER, "a,".repeat(1000).parse().unwrap())]);
        assert_eq!(allowed_trailers(&headers).len(), 100);
    }
}
