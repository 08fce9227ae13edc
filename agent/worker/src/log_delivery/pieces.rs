//! Numbers the pieces of long lines, so that a receiver can join them again.

use runtime::LogLine;

use super::source::is_error;

/// The place of a piece in a long line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LinePiece {
    /// The same text for all pieces of a line.
    pub(super) id: String,
    /// Number of the piece, from 1.
    pub(super) ordinal: u64,
    pub(super) is_last: bool,
}

/// The long lines of a container that have begun and not ended, one for each stream.
#[derive(Default)]
pub(super) struct LongLines {
    unfinished: [Option<LinePiece>; 2],
    begun: u64,
}

impl LongLines {
    /// Takes the next line of the log. Returns `None` if it is a whole line.
    pub(super) fn piece(&mut self, container: &str, line: &LogLine) -> Option<LinePiece> {
        let unfinished = &mut self.unfinished[usize::from(is_error(line))];
        let (id, ordinal) = match unfinished.take() {
            Some(before) => (before.id, before.ordinal + 1),
            None if line.is_continued() => {
                self.begun += 1;
                (
                    format!("{container:.32}{:016x}{:016x}", line.time_ns, self.begun),
                    1,
                )
            }
            None => return None,
        };
        let piece = LinePiece {
            id,
            ordinal,
            is_last: !line.is_continued(),
        };
        *unfinished = (!piece.is_last).then(|| piece.clone());
        Some(piece)
    }
}
