//! The keys that lead to a value. They become a text only when a message needs them.

use std::fmt;

/// The way from the top of a file to a value, such as `services.web.ports[0]`.
#[derive(Clone, Copy)]
pub(super) enum KeyTrail<'a> {
    /// The path at which the walk began.
    Start(&'a str),
    Key(&'a Self, &'a str),
    Index(&'a Self, usize),
}

impl fmt::Display for KeyTrail<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(text) | Self::Key(Self::Start(""), text) => out.write_str(text),
            Self::Key(outer, key) => write!(out, "{outer}.{key}"),
            Self::Index(outer, index) => write!(out, "{outer}[{index}]"),
        }
    }
}
