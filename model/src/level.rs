//! Levels are the version numbers of the stored format.

use std::fmt;

/// The number of the format of log entries and messages. It is the middle number of the version of the release that writes it.
///
/// A program decides only about state of its own level. It converts the state of a lower level once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u32);

impl Level {
    /// The level of the previous release. Only its programs may run beside this one.
    pub const PREVIOUS: Self = Self(8);
    /// The level of this program. The lower ones are released, and therefore closed.
    pub const OURS: Self = Self(9);

    /// Creates a level from its number. The number 0 means that a message contained no level, and gives the lowest
    /// level.
    pub const fn new(number: u32) -> Self {
        Self(if number == 0 { 1 } else { number })
    }

    /// Number of the level, from 1.
    pub const fn number(self) -> u32 {
        self.0
    }
}

impl Default for Level {
    fn default() -> Self {
        Self::new(0)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_raised_with_each_level() {
        assert_eq!(
            env!("CARGO_PKG_VERSION_MINOR"),
            Level::OURS.to_string(),
            "operators tell releases apart by their version: set it to 0.LEVEL.0 in Cargo.toml"
        );
    }
}
