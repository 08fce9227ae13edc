//! Keeps a short body, so that a request can be sent again if an HTTP/2 backend says that it did not process it.

use std::cell::RefCell;

use bytes::Bytes;
use http_body::Frame;

/// The longest body that is kept, in bytes. Forms and most calls of gRPC are shorter.
const MAX_KEPT: usize = 64 * 1024;

/// The bytes of a body that were sent so far; nothing if they are not kept.
#[derive(Default)]
pub(crate) struct KeptBody(RefCell<Option<Vec<u8>>>);

impl KeptBody {
    pub(crate) fn begin(&self) {
        self.0.replace(Some(Vec::new()));
    }

    pub(crate) fn forget(&self) {
        self.0.take();
    }

    /// Adds a frame. A long body and a body with trailers are forgotten.
    pub(crate) fn add(&self, frame: &Frame<Bytes>) {
        let kept = &mut *self.0.borrow_mut();
        match (kept.as_mut(), frame.data_ref()) {
            (Some(bytes), Some(data)) if bytes.len() + data.len() <= MAX_KEPT => {
                bytes.extend_from_slice(data)
            }
            _ => *kept = None,
        }
    }

    pub(crate) fn copy(&self) -> Option<Bytes> {
        self.0.borrow().as_deref().map(Bytes::copy_from_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_beyond_the_bound_is_forgotten_for_good() {
        let kept = KeptBody::default();
        kept.begin();
        for (length, wanted) in [(MAX_KEPT, Some(MAX_KEPT)), (1, None), (1, None)] {
            kept.add(&Frame::data(Bytes::from(vec![0_u8; length])));
            assert_eq!(kept.copy().map(|bytes| bytes.len()), wanted);
        }
    }
}
