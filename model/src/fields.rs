//! The fields of specs: those in which two specs differ, the size of all of them, and the merge of an edit.
//!
//! The types of the specs implement these traits with [`model_derive::Spec`].

pub mod merge;
pub(crate) mod names;

mod flatten;
mod size;

pub(crate) use flatten::below;
pub use flatten::{Difference, Fields, Flatten, differences};
pub(crate) use size::with_length;
pub use size::{EncodedSize, SPEC_BYTES_MAX};

/// Number of digits of a digest that tell two images apart.
const DIGEST_DIGITS: usize = 12;

/// Shortens two images. If their names differ, the digests are removed; otherwise they are shortened.
pub fn short_images(old: &str, new: &str) -> [String; 2] {
    let [old, new] = [old, new].map(|image| image.split_once("@sha256:").unwrap_or((image, "")));
    [old, new].map(|(name, digest)| {
        if old.0 == new.0 && !digest.is_empty() {
            format!("{name}@sha256:{digest:.DIGEST_DIGITS$}")
        } else {
            name.to_owned()
        }
    })
}

/// The path of a field without `companions.NAME.`, as the first container has it.
pub fn within_container(path: &str) -> &str {
    let of_companion = path
        .strip_prefix("companions.")
        .and_then(|rest| rest.split_once('.'));
    of_companion.map_or(path, |(_, own)| own)
}
