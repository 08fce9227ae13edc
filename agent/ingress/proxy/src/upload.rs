//! The body that a request sends to a backend, and its progress.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use crate::clock;
use crate::received::{BodyError, ReceivedBody};
use crate::replay::KeptBody;

/// How far the body of a request has come.
#[derive(Default)]
pub(crate) struct UploadProgress {
    pub(crate) kept: KeptBody,
    pub(crate) latest: Cell<Duration>,
    pub(crate) waits_for_client: Cell<bool>,
    pub(crate) is_broken: Cell<bool>,
    pub(crate) is_complete: Cell<bool>,
    /// The bytes that may still come, if the route has a limit.
    pub(crate) room: Cell<Option<u64>>,
    pub(crate) is_too_large: Cell<bool>,
}

/// The body of a request on its way to a backend.
#[derive(Default)]
pub(crate) struct RequestBody(Option<(ReceivedBody, Rc<UploadProgress>)>);

impl RequestBody {
    pub(crate) fn new(body: ReceivedBody) -> Self {
        Self((!body.is_end_stream()).then(|| (body, Rc::default())))
    }

    /// Returns `None` for a request without a body.
    pub(crate) fn progress(&self) -> Option<Rc<UploadProgress>> {
        self.0.as_ref().map(|(_, progress)| progress.clone())
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some((body, progress)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let mut polled = Pin::new(&mut *body).poll_frame(cx);
        if let (Some(room), Poll::Ready(Some(Ok(frame)))) = (progress.room.get(), &polled) {
            let length = frame.data_ref().map_or(0, Bytes::len) as u64;
            progress.room.set(Some(room.saturating_sub(length)));
            if length > room {
                progress.is_too_large.set(true);
                polled = Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::FileTooLarge).into())));
            }
        }
        progress.waits_for_client.set(polled.is_pending());
        match &polled {
            Poll::Ready(Some(Err(_))) => progress.is_broken.set(true),
            Poll::Ready(frame) => {
                if let Some(Ok(frame)) = frame {
                    progress.kept.add(frame);
                }
                let is_last = !matches!(frame, Some(Ok(frame)) if frame.is_data());
                progress.is_complete.set(is_last || body.is_end_stream());
                progress.latest.set(clock::roughly_now());
            }
            Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0
            .as_ref()
            .map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}
