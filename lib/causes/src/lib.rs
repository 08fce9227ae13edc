//! The errors that all crates share, and an error with its causes as one line of text.
#![forbid(unsafe_code)]

use std::error::Error;
use std::fmt;

/// The error of a trait method whose implementations fail for reasons that the trait cannot know.
pub type AnyError = Box<dyn Error + Send + Sync>;

/// A text or a setting is not valid. The sentence names the wrong part and what to write. Callers only show it: an error on which
/// they decide needs a type of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidValue(pub String);

impl fmt::Display for InvalidValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Error for InvalidValue {}

impl From<String> for InvalidValue {
    fn from(sentence: String) -> Self {
        Self(sentence)
    }
}

impl From<&str> for InvalidValue {
    fn from(sentence: &str) -> Self {
        Self(sentence.to_owned())
    }
}

impl From<InvalidValue> for String {
    fn from(error: InvalidValue) -> Self {
        error.0
    }
}

/// Returns the text of an error, and then that of each cause.
fn texts(error: &dyn Error) -> impl Iterator<Item = String> {
    std::iter::successors(Some(error), |&error| error.source()).map(ToString::to_string)
}

/// Returns an error followed by its causes, in one line.
pub fn chain(error: impl Error) -> String {
    texts(&error).collect::<Vec<_>>().join(": ")
}

/// Returns only the original cause. The errors around it often name nothing but the layers of a library.
pub fn innermost(error: impl Error) -> String {
    texts(&error).last().unwrap_or_default()
}
