//! Chooses the lines of a log that go to the browser, so that neither a flood nor a huge line overwhelms it.

use std::collections::{BTreeMap, VecDeque};

use client::logs::LogItem;
use client::whole_lines::WholeLines;
use proto::host::LogEntry;
use serde::Serialize;

use crate::styled::{self, BOLD, Look, StyledRun};

/// Maximum number of lines in a batch. The page keeps twice as many.
const LINES_MAX: usize = 1000;
/// Maximum size of the lines of a batch, in bytes. A browser needs about 50 ms for their layout.
const BYTES_MAX: usize = 256 << 10;
/// Maximum size of a line, in bytes. Nodes send longer lines in pieces of 16 KiB.
const LINE_MAX: usize = 8 << 10;
/// Bytes that are shown before a match that lies beyond [`LINE_MAX`].
const BEFORE_MATCH: usize = 200;
/// Bytes at the end of a piece that are searched again with the next one. The longest search has 800.
const OVERLAP: usize = 1 << 10;
/// Maximum number of colours in a line. Each is an element of the page.
const RUNS_MAX: usize = 24;
/// Maximum number of remembered names of tasks that were removed. Their last lines may still come.
const REMOVED_MAX: usize = 100;

/// A line for the browser.
#[derive(Debug, Serialize)]
struct ShownLine {
    /// Milliseconds since 1970.
    time: u64,
    task: String,
    name: String,
    stderr: bool,
    text: Vec<StyledRun>,
    /// Whether the line is longer than its text.
    cut: bool,
}

/// What has happened since the last batch.
#[derive(Debug, Default, Serialize)]
pub(super) struct LogBatch {
    lines: Vec<ShownLine>,
    /// The number of lines before these that did not fit.
    skipped: u64,
    warnings: Vec<String>,
    /// The time of the newest line that was read, in nanoseconds since 1970. A number of JavaScript would round it.
    position: String,
}

/// The state of an output inside a line that comes in several pieces.
enum LongLine {
    /// A part of the line is shown, and the rest is left out.
    Shown,
    /// The search has found nothing yet. A match may begin in these last bytes.
    Searched(Vec<u8>),
}

/// Collects the newest lines that contain a text.
#[derive(Default)]
pub(super) struct LogCollector {
    /// In lower case.
    search: String,
    names: BTreeMap<String, String>,
    removed: VecDeque<String>,
    /// The outputs that are inside a long line, by task; true is standard error.
    inside_line: BTreeMap<(String, bool), LongLine>,
    /// The long lines of a download whose ends have not come yet.
    unfinished: WholeLines,
    /// The lines of the next batch, each with whether its end is cut off.
    entries: VecDeque<(LogEntry, bool)>,
    bytes: usize,
    position: u64,
    next: LogBatch,
}

impl LogCollector {
    pub(super) fn new(search: &str, position: u64) -> Self {
        Self {
            search: search.to_lowercase(),
            position,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, item: LogItem) {
        match item {
            LogItem::Line(_, entry) => self.add_line(entry),
            LogItem::Warning(text) => self.next.warnings.push(text),
            LogItem::Task(task) => drop(self.names.insert(task.id.to_string(), task.name())),
            LogItem::TaskRemoved(id) => {
                self.removed.push_back(id.to_string());
                if self.removed.len() > REMOVED_MAX
                    && let Some(oldest) = self.removed.pop_front()
                {
                    self.names.remove(&oldest);
                    self.inside_line.retain(|(task, _), _| *task != oldest);
                }
            }
            LogItem::Node(_) | LogItem::Idle => {}
        }
    }

    fn is_wanted(&self, line: &[u8]) -> bool {
        self.search.is_empty() || styled::plain(line).to_lowercase().contains(&self.search)
    }

    /// Returns a wanted line from its beginning, or from shortly before a match that would be cut off. `is_later_piece`: the bytes lack
    /// the beginning of their line.
    fn excerpt(&self, line: &[u8], is_later_piece: bool) -> Vec<u8> {
        if self.search.is_empty() || (line.len() <= LINE_MAX && !is_later_piece) {
            return line.to_vec();
        }
        let text = styled::plain(line);
        let found = text.to_lowercase().find(&self.search).unwrap_or(0);
        // A letter may have another length in lower case.
        let mut lowered = 0;
        let at = text.char_indices().find_map(|(at, sign)| {
            lowered += sign.to_lowercase().map(char::len_utf8).sum::<usize>();
            (lowered > found).then_some(at)
        });
        match at.filter(|at| is_later_piece || at + OVERLAP > LINE_MAX) {
            Some(at) => format!(
                "… {}",
                &text[text.floor_char_boundary(at.saturating_sub(BEFORE_MATCH))..]
            )
            .into(),
            None => text.into(),
        }
    }

    /// Returns the text that an item adds to a downloaded file.
    pub(super) fn file_text(&mut self, item: LogItem) -> String {
        match item {
            LogItem::Line(_, piece) => self.file_line(piece).unwrap_or_default(),
            LogItem::Warning(text) => format!("Warning: {text}\n"),
            other => {
                self.add(other);
                String::new()
            }
        }
    }

    fn file_line(&mut self, piece: LogEntry) -> Option<String> {
        let line = self.unfinished.take(piece)?;
        Some(self.written(&line))
    }

    /// Returns the lines that the log has left unfinished, for the end of a downloaded file.
    pub(super) fn file_end(&mut self) -> String {
        let mut unfinished = std::mem::take(&mut self.unfinished);
        unfinished.rest().map(|line| self.written(&line)).collect()
    }

    fn written(&self, entry: &LogEntry) -> String {
        let name = self.names.get(&entry.task).unwrap_or(&entry.task);
        let time = client::time::rfc3339(entry.time_ns);
        let wanted = styled::lines(&entry.line).filter(|line| self.is_wanted(line));
        String::from_iter(wanted.map(|line| format!("{time} {name} | {}\n", styled::plain(line))))
    }

    fn add_line(&mut self, mut entry: LogEntry) {
        self.position = self.position.max(entry.time_ns);
        let piece = std::mem::take(&mut entry.line);
        let output = (entry.task.clone(), entry.stderr);
        let has_open_end = piece.len() > LINE_MAX && !matches!(piece.last(), Some(b'\n' | b'\r'));
        let mut begun = self.inside_line.remove(&output);
        // A piece that begins with the end of a long line has no more of it.
        begun.take_if(|_| piece.starts_with(b"\r") && !piece.trim_ascii().is_empty());
        let mut lines = styled::lines(&piece).peekable();
        while let Some(line) = lines.next() {
            let goes_on = has_open_end && lines.peek().is_none();
            let state = match begun.take() {
                Some(LongLine::Shown) => LongLine::Shown,
                Some(LongLine::Searched(before)) => {
                    self.offer(&entry, &[&before[..], line].concat(), true, goes_on)
                }
                None => self.offer(&entry, line, false, goes_on),
            };
            if goes_on {
                self.inside_line.insert(output.clone(), state);
            }
        }
    }

    /// Adds a line or a piece of one to the next batch, if it is wanted. `origin` has its task and its time.
    fn offer(&mut self, origin: &LogEntry, text: &[u8], is_later_piece: bool, goes_on: bool) -> LongLine {
        if !self.is_wanted(text) {
            return LongLine::Searched(text[text.len().saturating_sub(OVERLAP)..].to_vec());
        }
        let mut line = self.excerpt(text, is_later_piece);
        let is_cut = goes_on || line.len() > LINE_MAX;
        line.truncate(LINE_MAX);
        self.bytes += line.len();
        self.entries.push_back((
            LogEntry {
                line,
                ..origin.clone()
            },
            is_cut,
        ));
        while (self.entries.len() > LINES_MAX || self.bytes > BYTES_MAX)
            && let Some((oldest, _)) = self.entries.pop_front()
        {
            self.bytes -= oldest.line.len();
            self.next.skipped += 1;
        }
        LongLine::Shown
    }

    /// Whether a batch would show something.
    pub(super) fn has_news(&self) -> bool {
        !self.entries.is_empty() || !self.next.warnings.is_empty()
    }

    pub(super) fn take(&mut self) -> LogBatch {
        self.bytes = 0;
        let lines = self.entries.drain(..).map(|(entry, cut)| ShownLine {
            time: entry.time_ns / 1_000_000,
            name: self.names.get(&entry.task).unwrap_or(&entry.task).clone(),
            stderr: entry.stderr,
            text: legible(&entry.line),
            cut,
            task: entry.task,
        });
        LogBatch {
            lines: lines.collect(),
            position: self.position.to_string(),
            ..std::mem::take(&mut self.next)
        }
    }
}

/// Keeps only the colours that both themes can show. With a background, a program could hide its text.
fn legible(line: &[u8]) -> Vec<StyledRun> {
    let mut runs = Vec::new();
    for StyledRun(text, look) in styled::read(&String::from_utf8_lossy(line)) {
        let mut kept = Look::default();
        if runs.len() + 1 < RUNS_MAX {
            kept.marks = look.marks & BOLD;
            kept.text = look
                .text
                .filter(|colour| *colour < 16 && (1..7).contains(&(colour % 8)));
        }
        styled::push(&mut runs, &text, kept);
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(search: &str, pieces: impl IntoIterator<Item = String>) -> LogBatch {
        let mut collector = LogCollector::new(search, 0);
        for piece in pieces {
            collector.add_line(LogEntry {
                line: piece.into(),
                ..LogEntry::default()
            });
        }
        collector.take()
    }

    #[test]
    fn a_search_ignores_case_and_colours() {
        let lines = ["an \x1b[31mERR\x1b[mor\n", "fine\n"].map(String::from);
        assert_eq!(batch("Error", lines.clone()).lines.len(), 1);
        assert_eq!(batch("31m", lines).lines.len(), 0);
    }

    #[test]
    fn a_huge_line_is_one_short_line() {
        let pieces = std::iter::repeat_n("x".repeat(16 << 10), 640).chain(["x\n".into(), "next\n".into()]);
        let lines = batch("", pieces).lines;
        let shown = lines.iter().map(|line| (line.text[0].0.len(), line.cut));
        assert_eq!(Vec::from_iter(shown), [(LINE_MAX, true), (4, false)]);
    }

    #[test]
    fn a_match_is_shown_wherever_it_is_in_a_long_line() {
        let piece = client::whole_lines::PIECE;
        for before in [0, LINE_MAX - 3, LINE_MAX + 1, piece - 3, 5 * piece] {
            let line = format!("{}Needle{}\n", "x".repeat(before), "y".repeat(2 * piece));
            let pieces = line.as_bytes().chunks(piece);
            let lines = batch(
                "needle",
                pieces.map(|bytes| String::from_utf8_lossy(bytes).into()),
            )
            .lines;
            let [line] = lines.as_slice() else {
                panic!("{before}: {} lines", lines.len());
            };
            let text = &line.text[0].0;
            assert!(text.contains("Needle") && line.cut, "{before}");
            assert_eq!(text.starts_with('…'), before > 0, "{before}");
        }
        let wide = batch("needle", [format!("{}needle\n", "İ".repeat(LINE_MAX - 9))]).lines;
        assert!(wide[0].text[0].0.ends_with("İneedle") && !wide[0].cut);
    }

    #[test]
    fn a_carriage_return_ends_a_line() {
        let pieces = ["\r10%\r20%\r\n", "\r\n", "done\n"].map(String::from);
        let shown = |search| {
            let lines = batch(search, pieces.clone()).lines;
            Vec::from_iter(
                lines
                    .iter()
                    .map(|line| String::from_iter(line.text.iter().map(|run| &*run.0))),
            )
        };
        assert_eq!(shown(""), ["10%", "20%", "", "done"]);
        assert_eq!(shown("20"), ["20%"]);
        let file = LogCollector::default().file_line(LogEntry {
            line: pieces[0].clone().into(),
            ..LogEntry::default()
        });
        assert_eq!(file.unwrap().lines().count(), 2);
    }

    #[test]
    fn a_download_has_the_whole_of_a_long_line() {
        let mut collector = LogCollector::new("error", 0);
        let first = format!("ERROR{}", "x".repeat(client::whole_lines::PIECE - 5));
        let lines = [first.as_str(), "end\n", "fine\n", first.as_str()].map(|piece| {
            collector.file_line(LogEntry {
                line: piece.as_bytes().to_vec(),
                ..LogEntry::default()
            })
        });
        let file = String::from_iter(lines.into_iter().flatten());
        assert!(file.ends_with(&format!("| {first}end\n")));
        assert!(collector.file_end().ends_with(&format!("| {first}\n")));
    }

    #[test]
    fn a_flood_leaves_its_newest_lines_and_a_count() {
        let short = batch("", (0..LINES_MAX + 7).map(|n| format!("{n}\n")));
        assert_eq!((short.skipped, &*short.lines[0].text[0].0), (7, "7"));
        let long = batch("", std::iter::repeat_n("x".repeat(4096), 100));
        assert_eq!((long.lines.len(), long.skipped), (BYTES_MAX / 4096, 36));
    }

    #[test]
    fn a_line_has_few_colours_and_hides_nothing() {
        assert_eq!(
            legible(b"\x1b[30;40;7ma"),
            [StyledRun("a".into(), Look::default())]
        );
        assert_eq!(
            legible("\x1b[31ma\x1b[32mb".repeat(100).as_bytes()).len(),
            RUNS_MAX
        );
    }
}
