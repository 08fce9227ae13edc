//! How far the log of a container has been delivered.

use std::fmt;

use runtime::LogLine;

/// A place in a log. Lines that a program wrote at once have the same time, so the time alone is no place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogPosition {
    /// Time of the last line.
    pub(super) time_ns: u64,
    /// Number of lines with that time, up to the last line.
    lines: u64,
}

impl LogPosition {
    /// Reads a stored position. A time alone stands for all lines of that time, and any other text for the beginning of the log.
    pub(super) fn parse(text: &str) -> Self {
        let mut numbers = text.split_whitespace().map_while(|word| word.parse().ok());
        Self {
            time_ns: numbers.next().unwrap_or(0),
            lines: numbers.next().unwrap_or(u64::MAX),
        }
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
            let (delivered, mut position) = (LogPosition::parse(stored), LogPosition::default());
            let lines = [5, 5, 5, 6].map(|time_ns| LogLine {
                time_ns,
                stream: LogStream::Stdout,
                text: Vec::new(),
            });
            let sent = lines.iter().filter(|line| position.advance(line, delivered));
            assert_eq!(sent.count(), new, "{stored}");
            assert_eq!(LogPosition::parse(&position.to_string()), position);
        }
    }
}
