//! How far the log of a container has been delivered.

use std::fmt;
use std::path::Path;

use runtime::LogLine;

use crate::records::{self, DamagedRecord, Stored};

/// A place in a log. Lines that a program wrote at once have the same time, so the time alone is no place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogPosition {
    /// Time of the last line.
    pub(super) time_ns: u64,
    /// Number of lines with that time, up to the last line.
    lines: u64,
}

impl LogPosition {
    /// Reads a stored position.
    pub(super) fn read(path: &Path) -> Stored<Self> {
        let parse = |text: String| {
            Self::parse(&text).ok_or_else(|| DamagedRecord::new(path, "it contains no position"))
        };
        records::read_note(path)?.map(parse).transpose()
    }

    /// A time alone, as earlier releases stored it, stands for all lines of that time.
    fn parse(text: &str) -> Option<Self> {
        let (time, lines) = text
            .split_once(' ')
            .map_or((text, None), |(time, lines)| (time, Some(lines)));
        Some(Self {
            time_ns: time.parse().ok()?,
            lines: lines.map_or(Ok(u64::MAX), str::parse).ok()?,
        })
    }

    /// Moves behind the next line. Returns whether that line is new to a receiver that has all lines up to `delivered`.
    pub(super) fn advance(&mut self, line: &LogLine, delivered: Self) -> bool {
        self.lines = if line.time_ns == self.time_ns {
            self.lines + 1
        } else {
            1
        };
        self.time_ns = line.time_ns;
        *self > delivered
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.time_ns, self.lines)
    }
}

#[cfg(test)]
mod tests {
    use runtime::LogStream;

    use super::*;

    #[test]
    fn a_delivery_continues_between_lines_of_the_same_time() {
        for (stored, new) in [
            ("", 4),
            ("damaged", 4),
            ("5 1", 3),
            ("5 3", 1),
            ("5", 1),
            ("6 1", 0),
        ] {
            let (delivered, mut position) = (
                LogPosition::parse(stored).unwrap_or_default(),
                LogPosition::default(),
            );
            let lines = [5, 5, 5, 6].map(|time_ns| LogLine {
                time_ns,
                stream: LogStream::Stdout,
                text: Vec::new(),
            });
            let sent = lines.iter().filter(|line| position.advance(line, delivered));
            assert_eq!(sent.count(), new, "{stored}");
            assert_eq!(LogPosition::parse(&position.to_string()), Some(position));
        }
    }

    #[test]
    fn a_damaged_position_is_named_and_not_taken_for_a_missing_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("position");
        assert_eq!(LogPosition::read(&path), Ok(None));
        for damaged in ["", "\0\0\0", "5 ", "5 x"] {
            std::fs::write(&path, damaged).unwrap();
            let error = LogPosition::read(&path).expect_err(damaged).to_string();
            assert!(error.contains(path.to_str().unwrap()), "{error}");
        }
    }
}
