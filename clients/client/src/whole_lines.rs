//! Joins the pieces of long log lines. The daemon stores a long line in pieces of limited size.

use std::collections::BTreeMap;

use proto::host::LogEntry;

/// Size of each piece except the last, in bytes.
pub const PIECE: usize = 16 << 10;
/// Maximum size of a joined line in bytes. A longer line is returned in parts, which limits memory.
const JOINED_MAX: usize = 1 << 20;

/// Joins the pieces of log lines.
#[derive(Default)]
pub struct WholeLines {
    /// Incomplete lines by task and stream; true is standard error.
    open: BTreeMap<(String, bool), LogEntry>,
}

impl WholeLines {
    /// Adds a piece. Returns the line when it is complete, with the time of its first piece.
    pub fn take(&mut self, piece: LogEntry) -> Option<LogEntry> {
        let has_more = piece.line.len() >= PIECE && !piece.line.ends_with(b"\n");
        let key = (piece.task.clone(), piece.stderr);
        let line = match self.open.remove(&key) {
            Some(mut line) => {
                line.line.extend_from_slice(&piece.line);
                line
            }
            None => piece,
        };
        if has_more && line.line.len() < JOINED_MAX {
            self.open.insert(key, line);
            return None;
        }
        Some(line)
    }

    /// Returns the incomplete lines at the end of the logs.
    pub fn rest(&mut self) -> impl Iterator<Item = LogEntry> {
        std::mem::take(&mut self.open).into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_of_each_task_are_joined_to_lines() {
        let piece = |task: &str, text: Vec<u8>| LogEntry {
            task: task.into(),
            line: text,
            ..LogEntry::default()
        };
        let mut lines = WholeLines::default();
        assert_eq!(lines.take(piece("a", vec![b'x'; PIECE])), None);
        assert_eq!(
            lines.take(piece("b", b"short\n".to_vec())).map(|l| l.line),
            Some(b"short\n".to_vec())
        );
        assert_eq!(lines.take(piece("a", vec![b'x'; PIECE])), None);
        let whole = lines.take(piece("a", b"y\n".to_vec())).map(|l| l.line.len());
        assert_eq!(whole, Some(2 * PIECE + 2));
        // A short prompt without a newline is returned at once, and an endless line in parts.
        assert!(lines.take(piece("a", b"Name: ".to_vec())).is_some());
        let parts = (0..2 * JOINED_MAX / PIECE).filter_map(|_| lines.take(piece("a", vec![b'x'; PIECE])));
        assert_eq!(parts.count(), 2);
        lines.take(piece("a", vec![b'x'; PIECE]));
        assert_eq!((lines.rest().count(), lines.rest().count()), (1, 0));
    }
}
