//! Reads the logs of containers, and follows them.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::LogPattern;
use super::{LogLine, LogQuery, LogRecord, LogStream, file_of, now_ns};
use crate::state::folder_changes::FolderChanges;
use crate::state::handover::RemovalHandover;

/// Maximum number of log lines that wait for a slow reader.
const QUEUE: usize = 256;
/// Maximum number of lines, and bytes of text, that are read at once.
const BATCH: (usize, usize) = (1_024, 1 << 20);
/// Bytes that are read and searched at once. They fit into the cache of a CPU.
const BLOCK: usize = 128 << 10;
/// Bytes that are read at once without a pattern. Each container with a log driver has such a reader.
const SMALL_BLOCK: usize = 8 << 10;
/// A longer line is searched in parts of this many bytes, which limits memory.
const JOINED_MAX: usize = 1 << 20;
/// Bytes for each wanted line that a tail reads first, at the end of the log. Most records are much shorter.
const TAIL_GUESS: u64 = 2 << 10;
/// Maximum number of missing files between two files of a log. A rotation renames one after the other, so it leaves a gap for a moment.
const GAP_MAX: u32 = 3;
/// Maximum number of files that a reader opens at its start: twice as many as a log has by default.
const OPEN_MAX: usize = 8;
/// Pause after which a follower looks again although no change was reported. Without reports from the kernel, it is shorter.
const LOOK_AGAIN: Duration = Duration::from_secs(5);
const LOOK_AGAIN_UNTOLD: Duration = Duration::from_millis(50);

/// The lines of a log that is being read. The reader ends when this is dropped.
#[derive(Debug)]
pub struct LogLines {
    receiver: mpsc::Receiver<LogLine>,
    /// Whether the reader has passed on all lines that existed, and waits for new ones.
    has_caught_up: watch::Receiver<bool>,
    failure: Arc<OnceLock<io::Error>>,
}

impl LogLines {
    /// Waits for the next line; `None` at the end of the log. A cancelled wait loses no line.
    pub async fn recv(&mut self) -> Option<LogLine> {
        self.receiver.recv().await
    }

    /// As [`Self::recv`], but returns `None` instead of waiting for the container to write.
    pub async fn recv_past(&mut self) -> Option<LogLine> {
        tokio::select! {
            line = self.receiver.recv() => return line,
            _ = self.has_caught_up.wait_for(|has| *has) => {}
        }
        self.receiver.try_recv().ok()
    }

    /// The first failure to read a file. The reader goes on with the other files, so lines may be missing.
    pub fn failure(&self) -> Option<&io::Error> {
        self.failure.get()
    }
}

/// Reads the log in a folder that [`crate::Runtime::link_log`] has filled.
pub fn read_linked_log(dir: PathBuf, query: LogQuery, pattern: Option<LogPattern>) -> LogLines {
    read(
        dir,
        Arc::default(),
        LogQuery {
            follow: false,
            ..query
        },
        pattern,
        || true,
    )
}

/// Reads a log and sends the lines through a channel. The channel closes at the end of the log. A reader that waits for new lines
/// uses no thread.
///
/// Up to [`OPEN_MAX`] files are open when this returns. Later files are opened in turn, after a removal of the container from `handover`.
pub(crate) fn read(
    dir: PathBuf,
    handover: Arc<RemovalHandover>,
    query: LogQuery,
    pattern: Option<LogPattern>,
    ended: impl Fn() -> bool + Send + 'static,
) -> LogLines {
    let (sender, receiver) = mpsc::channel(QUEUE);
    // The watch begins before the first read, so no later line is missed.
    let changes = query.follow.then(|| FolderChanges::of(&dir)).flatten();
    let mut reader = LogReader {
        dir,
        handover,
        query,
        tail: query.tail,
        pattern,
        pieces: Default::default(),
        sender: sender.clone(),
        place: None,
        next: VecDeque::new(),
        ended: Box::new(ended),
        failure: Arc::default(),
    };
    // Each file needs a walk of its own: during rotations, one walk can meet files twice and out of order.
    let files = std::iter::successors(reader.newer(None), |file| reader.newer(Some(file)));
    reader.next = files.take(OPEN_MAX).collect();
    let failure = reader.failure.clone();
    let (caught_up, has_caught_up) = watch::channel(false);
    tokio::spawn(send_lines(reader, changes, sender, caught_up));
    LogLines {
        receiver,
        has_caught_up,
        failure,
    }
}

async fn send_lines(
    mut reader: LogReader,
    mut changes: Option<FolderChanges>,
    sender: mpsc::Sender<LogLine>,
    caught_up: watch::Sender<bool>,
) {
    let pause = changes.as_ref().map_or(LOOK_AGAIN_UNTOLD, |_| LOOK_AGAIN);
    let until = reader.query.until_ns;
    loop {
        let read = tokio::task::spawn_blocking(move || {
            let batch = reader.batch();
            (reader, batch)
        });
        let Ok((back, batch)) = read.await else {
            return;
        };
        reader = back;
        for line in batch.lines {
            if sender.send(line).await.is_err() {
                return;
            }
        }
        let next_change = async {
            match &mut changes {
                Some(changes) => changes.next().await,
                None => std::future::pending().await,
            }
        };
        match batch.then {
            Then::More => {}
            Then::End => return,
            Then::Wait => {
                caught_up.send_replace(true);
                let left = Duration::from_nanos(until.saturating_sub(now_ns()).saturating_add(1));
                let pause = if until > 0 { pause.min(left) } else { pause };
                tokio::select! {
                    () = next_change => {}
                    () = tokio::time::sleep(pause) => {}
                    () = sender.closed() => return,
                }
            }
        }
    }
}

/// Some lines of a log, in their order.
#[derive(Debug, Default)]
struct Batch {
    lines: Vec<LogLine>,
    then: Then,
}

/// What follows the lines of a [`Batch`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Then {
    /// Probably more lines.
    #[default]
    More,
    /// Nothing until the files change.
    Wait,
    /// The end of the log.
    End,
}

struct LogReader {
    dir: PathBuf,
    handover: Arc<RemovalHandover>,
    query: LogQuery,
    /// Number of old lines that are still to be read from the end of the log.
    tail: Option<usize>,
    pattern: Option<LogPattern>,
    /// For each stream, the first pieces of a long line. The pattern needs the whole line.
    pieces: [Vec<LogLine>; 2],
    /// A long search ends when this channel is closed.
    sender: mpsc::Sender<LogLine>,
    place: Option<BufReader<File>>,
    /// The open log files after that of `place`, the oldest first. The present one is read to its end first.
    next: VecDeque<File>,
    ended: Box<dyn Fn() -> bool + Send>,
    failure: Arc<OnceLock<io::Error>>,
}

impl LogReader {
    /// Returns the result of a read, and keeps its error for [`LogLines::failure`].
    fn note_failure<T>(&self, read: io::Result<Option<T>>) -> Option<T> {
        read.unwrap_or_else(|error| {
            self.failure.get_or_init(|| {
                tracing::warn!(%error, "cannot read a log file in {}", self.dir.display());
                error
            });
            None
        })
    }

    /// Reads the next lines that the query asks for.
    fn batch(&mut self) -> Batch {
        let Some(most) = self.tail.take() else {
            return self.read_on();
        };
        if let Some(file) = self.near_end(most) {
            let all = std::mem::replace(&mut self.next, [file].into());
            let (batch, count) = self.last_lines(most);
            // The first line of each stream may lack its beginning.
            if most == 0 || count >= most.saturating_add(2) {
                return batch;
            }
            (self.place, self.next, self.pieces) = (None, all, Default::default());
        }
        self.last_lines(most).0
    }

    /// Opens the newest file at a place after which it probably has enough lines. `None`: the whole log must be read.
    fn near_end(&self, lines: usize) -> Option<File> {
        let bytes = (lines as u64)
            .saturating_mul(TAIL_GUESS)
            .saturating_add(BLOCK as u64);
        let mut file = File::open(file_of(&self.dir, 0)).ok()?;
        let start = file.metadata().ok()?.len().checked_sub(bytes)?;
        file.seek(SeekFrom::Start(start)).ok()?;
        Some(file)
    }

    /// Reads to the end of the log. Returns the last selected lines, and the number of all selected lines.
    fn last_lines(&mut self, most: usize) -> (Batch, usize) {
        // The pieces of a long line have the same number. The other stream may write between them.
        let mut kept: VecDeque<(usize, LogLine)> = VecDeque::new();
        let (mut count, mut unfinished) = (0_usize, [None; 2]);
        let began = now_ns();
        loop {
            let mut batch = self.read_on();
            // A program may write faster than this reads, so the old lines end with the first batch that has a new one.
            let has_new = (batch.lines.last()).is_some_and(|line| (began..=now_ns()).contains(&line.time_ns));
            if has_new && !self.query.follow {
                batch.then = Then::End;
            }
            for line in batch.lines {
                let of_stream = &mut unfinished[usize::from(line.stream == LogStream::Stderr)];
                let number = of_stream.unwrap_or(count);
                count = count.max(number + 1);
                *of_stream = line.is_continued().then_some(number);
                kept.push_back((number, line));
            }
            let first = count.saturating_sub(most);
            while kept.front().is_some_and(|(number, _)| *number < first) {
                kept.pop_front();
            }
            if has_new || batch.then != Then::More {
                let wanted = kept.into_iter().filter(|(number, _)| *number >= first);
                batch.lines = wanted.map(|(_, line)| line).collect();
                return (batch, count);
            }
        }
    }

    fn read_on(&mut self) -> Batch {
        // This check comes before reading, so that lines before the end are still read.
        let is_last = !self.query.follow || (self.ended)() || self.query.is_over(now_ns());
        let mut batch = Batch::default();
        let mut bytes = 0;
        while batch.then == Then::More && batch.lines.len() < BATCH.0 && bytes < BATCH.1 {
            self.skip_records();
            if self.sender.is_closed() {
                batch.then = Then::End;
            } else if let Some(line) = self
                .place
                .as_mut()
                .map(next_line)
                .and_then(|read| self.note_failure(read))
            {
                if self.query.selects(&line) {
                    bytes += self.take(line, &mut batch.lines);
                } else if self.query.is_over(line.time_ns) {
                    batch.then = Then::End;
                }
            } else if let Some(next) = self.next.pop_front() {
                let block = if self.pattern.is_some() {
                    BLOCK
                } else {
                    SMALL_BLOCK
                };
                self.place = Some(BufReader::with_capacity(block, next));
            } else if let Some(newer) = self.newer(self.place.as_ref().map(BufReader::get_ref)) {
                // Lines that were written between the last read and the rotation are still in the present file.
                self.next.push_back(newer);
            } else {
                batch.then = if is_last { Then::End } else { Then::Wait };
            }
        }
        if batch.then == Then::End {
            for stream in 0..self.pieces.len() {
                self.end_line(stream, &mut batch.lines);
            }
        }
        batch
    }

    /// Skips the next records that cannot match the pattern, at most one block.
    fn skip_records(&mut self) {
        if let (Some(pattern), Some(place)) = (&self.pattern, &mut self.place)
            && self.pieces.iter().all(Vec::is_empty)
        {
            let skipped = pattern.skippable(place.buffer());
            place.consume(skipped);
        }
    }

    /// Adds a record to `lines`, as soon as its line is known to match. Returns the number of added bytes.
    fn take(&mut self, piece: LogLine, lines: &mut Vec<LogLine>) -> usize {
        let stream = usize::from(piece.stream == LogStream::Stderr);
        let waits = self.pattern.is_some() && piece.is_continued();
        self.pieces[stream].push(piece);
        if waits && size(&self.pieces[stream]) < JOINED_MAX {
            return 0;
        }
        self.end_line(stream, lines)
    }

    /// Moves the pieces of a stream to `lines` if they match, and drops them otherwise. Returns the number of added bytes.
    fn end_line(&mut self, stream: usize, lines: &mut Vec<LogLine>) -> usize {
        let pieces = &mut self.pieces[stream];
        let matches =
            self.pattern
                .as_ref()
                .is_none_or(|pattern| match pieces.as_slice() {
                    [whole] => pattern.matches(&whole.text),
                    many => pattern
                        .matches(&Vec::from_iter(many.iter().map(|piece| piece.text.as_slice())).concat()),
                });
        if !matches {
            pieces.clear();
        }
        let bytes = size(pieces);
        lines.append(pieces);
        bytes
    }

    /// Returns the log file that was written directly after the present one, because a slow reader may be several files behind. If the
    /// present file was deleted, or if there is none yet, returns the oldest log file. `None` if the present file is the newest.
    fn newer(&self, present: Option<&File>) -> Option<File> {
        let inode = |file: &File| file.metadata().map(|m| m.ino()).ok();
        let held = present.and_then(inode);
        // Most calls find the newest file, which needs no descriptor.
        if held.is_some() && fs::metadata(file_of(&self.dir, 0)).map(|m| m.ino()).ok() == held {
            return None;
        }
        let mut missing = 0;
        let files = (0..).map_while(|age| {
            let file = match files::unless_missing(File::open(file_of(&self.dir, age))) {
                Ok(None) => self.handover.open_log(age),
                found => found,
            };
            let file = self.note_failure(file);
            missing = if file.is_some() { 0 } else { missing + 1 };
            (missing <= GAP_MAX).then_some(file)
        });
        files
            .flatten()
            .take_while(|file| held.is_none() || inode(file) != held)
            .last()
    }
}

fn size(pieces: &[LogLine]) -> usize {
    pieces.iter().map(|piece| piece.text.len()).sum()
}

/// Returns the next complete record of a log file. `None` if there is none yet: an incomplete record is read again
/// later.
fn next_line(reader: &mut BufReader<File>) -> io::Result<Option<LogLine>> {
    loop {
        let mut text = Vec::new();
        let read = reader.read_until(b'\n', &mut text)?;
        if read == 0 {
            return Ok(None);
        }
        if text.last() != Some(&b'\n') {
            let back = i64::try_from(read).map_err(io::Error::other)?;
            reader.seek(SeekFrom::Current(-back))?;
            return Ok(None);
        }
        // An incomplete line of a killed shim must not hide the lines after it.
        if let Ok(record) = serde_json::from_slice::<LogRecord>(&text) {
            return Ok(Some(LogLine {
                time_ns: record.time_ns,
                stream: record.stream,
                text: record.log.into_bytes(),
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::super::{LOG_LINE_MAX, LogWriter, link, record};
    use super::*;
    use crate::config::LogConfig;

    /// Reads a log with two lines of each stream, one line per second.
    async fn seen(query: LogQuery) -> Vec<String> {
        let dir = tempfile::tempdir().expect("a folder");
        let mut text = Vec::new();
        let lines = [
            ("a", LogStream::Stdout),
            ("b", LogStream::Stderr),
            ("c", LogStream::Stdout),
            ("d", LogStream::Stderr),
        ];
        for ((line, stream), second) in lines.into_iter().zip(1..) {
            record(&mut text, stream, line.as_bytes(), second);
        }
        std::fs::write(file_of(dir.path(), 0), text).expect("written");
        let mut lines = read(dir.path().to_owned(), Arc::default(), query, None, || false);
        let mut seen = Vec::new();
        while let Some(line) = lines.recv().await {
            seen.push(String::from_utf8(line.text).expect("text"));
        }
        seen
    }

    #[tokio::test]
    async fn a_query_selects_lines_by_time_and_stream() {
        let all = LogQuery::default();
        for (name, query, want) in [
            ("all lines", all, &["a", "b", "c", "d"][..]),
            (
                "a range of time",
                LogQuery {
                    since_ns: 2,
                    until_ns: 3,
                    ..all
                },
                &["b", "c"],
            ),
            (
                "standard output",
                LogQuery {
                    no_stderr: true,
                    ..all
                },
                &["a", "c"],
            ),
            (
                "standard error",
                LogQuery {
                    no_stdout: true,
                    ..all
                },
                &["b", "d"],
            ),
            (
                "the last line of a stream",
                LogQuery {
                    no_stderr: true,
                    tail: Some(1),
                    ..all
                },
                &["c"],
            ),
            (
                "the last line before a time",
                LogQuery {
                    until_ns: 2,
                    tail: Some(1),
                    ..all
                },
                &["b"],
            ),
            // This container never ends, but the time is over.
            (
                "a reader that follows",
                LogQuery {
                    until_ns: 3,
                    follow: true,
                    ..all
                },
                &["a", "b", "c"],
            ),
            (
                "nothing",
                LogQuery {
                    no_stdout: true,
                    no_stderr: true,
                    ..all
                },
                &[],
            ),
        ] {
            let seen = tokio::time::timeout(Duration::from_secs(10), seen(query)).await;
            assert_eq!(seen.expect("the reader ends"), want, "{name}");
        }
    }

    #[tokio::test]
    async fn the_pieces_of_a_long_line_count_as_one_line() {
        let dir = tempfile::tempdir().expect("a folder");
        let long = format!("{}\n", "x".repeat(40_000));
        let mut writer = LogWriter::open(dir.path(), LogConfig::default());
        writer.write(LogStream::Stdout, format!("a\nb\n{long}").as_bytes());
        for (tail, want) in [(0, String::new()), (1, long.clone()), (2, format!("b\n{long}"))] {
            let query = LogQuery {
                tail: Some(tail),
                ..LogQuery::default()
            };
            let (mut lines, mut seen) = (
                read(dir.path().to_owned(), Arc::default(), query, None, || true),
                Vec::new(),
            );
            while let Some(line) = lines.recv().await {
                seen.extend(line.text);
            }
            assert!(seen == want.as_bytes(), "{tail} lines have {} bytes", seen.len());
        }
    }

    #[tokio::test]
    async fn the_tail_of_a_flood_comes_before_its_end() {
        let dir = tempfile::tempdir().expect("a folder");
        let mut writer = LogWriter::open(dir.path(), LogConfig::default());
        let mut bursts = ["first\n", "second\n"].into_iter();
        // The reader asks before each batch whether the program has ended. So this program is always ahead of it.
        let write = std::cell::RefCell::new(move || {
            let burst = bursts.next().map(|line| line.repeat(BATCH.0 + 1));
            burst.map(|text| writer.write(LogStream::Stdout, text.as_bytes()))
        });
        let query = LogQuery {
            tail: Some(1),
            follow: true,
            ..LogQuery::default()
        };
        let mut lines = read(dir.path().to_owned(), Arc::default(), query, None, move || {
            write.borrow_mut()().is_none()
        });
        assert_eq!(lines.recv().await.expect("a line").text, b"first\n");
    }

    #[tokio::test]
    async fn a_follower_misses_no_line_during_rotation() {
        const LINES: usize = 20_000;
        let dir = tempfile::tempdir().expect("a folder");
        let config = LogConfig {
            max_size: 16 << 10,
            max_files: 1_000,
            ..LogConfig::default()
        };
        let mut writer = LogWriter::open(dir.path(), config);
        let over = Arc::new(AtomicBool::new(false));
        let ended = over.clone();
        let query = LogQuery {
            follow: true,
            ..LogQuery::default()
        };
        let mut lines = read(dir.path().to_owned(), Arc::default(), query, None, move || {
            ended.load(Ordering::SeqCst)
        });
        let writing = std::thread::spawn(move || {
            for number in 0..LINES {
                writer.write(LogStream::Stdout, format!("{number}\n").as_bytes());
            }
            writer.finish();
            over.store(true, Ordering::SeqCst);
        });
        for number in 0..LINES {
            let line = lines.recv().await.map(|line| line.text);
            assert_eq!(line, Some(format!("{number}\n").into_bytes()));
        }
        assert_eq!(lines.recv().await, None);
        writing.join().expect("it wrote");
    }

    #[tokio::test]
    async fn a_pattern_selects_whole_lines_of_a_linked_log_before_the_tail() {
        let (dir, kept) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let config = LogConfig {
            max_size: 400 << 10,
            max_files: 9,
            ..LogConfig::default()
        };
        let mut writer = LogWriter::open(dir.path(), config);
        let (padding, noise) = ("x".repeat(LOG_LINE_MAX - 3), "noise\n".repeat(4000));
        let (split, unended) = (format!("{padding}needle\n"), format!("{padding}end"));
        let wide = format!("{padding}xx€uro\n");
        for text in ["needle 1\n", &wide, &noise, &split, &noise, "a\nb\n", &unended] {
            writer.write(LogStream::Stdout, text.as_bytes());
        }
        for _ in 0..2 {
            link(dir.path(), kept.path()).unwrap();
        }
        drop(dir);
        for (text, tail, want) in [
            ("needle", None, format!("needle 1\n{split}")),
            ("needle", Some(1), split.clone()),
            ("dle$", None, split.clone()),
            ("€uro", None, wide.clone()),
            ("^dle|stdout", None, String::new()),
            ("end$", None, unended.clone()),
            ("^[abn]", Some(3), "noise\na\nb\n".into()),
        ] {
            let query = LogQuery {
                tail,
                ..LogQuery::default()
            };
            let pattern = LogPattern::new(text, false).unwrap();
            let (mut lines, mut seen) = (
                read_linked_log(kept.path().to_owned(), query, Some(pattern)),
                Vec::new(),
            );
            while let Some(line) = lines.recv().await {
                seen.extend(line.text);
            }
            assert!(seen == want.as_bytes(), "{text} selects {} bytes", seen.len());
        }
    }

    #[tokio::test]
    async fn a_removal_after_the_request_takes_no_line_away() {
        for (tail, follow, want) in [(None, true, "abc"), (None, false, "abc"), (Some(2), true, "bc")] {
            let dir = tempfile::tempdir().unwrap();
            for (age, line) in [(2, b"a"), (1, b"b"), (0, b"c")] {
                let mut text = Vec::new();
                record(&mut text, LogStream::Stdout, line, 1);
                fs::write(file_of(dir.path(), age), text).unwrap();
            }
            let query = LogQuery {
                tail,
                follow,
                ..LogQuery::default()
            };
            let (mut lines, mut seen) = (
                read(dir.path().to_owned(), Arc::default(), query, None, || true),
                Vec::new(),
            );
            // The test has one thread, so the reader has not run yet.
            drop(dir);
            while let Some(line) = lines.recv().await {
                seen.extend(line.text);
            }
            assert_eq!(seen, want.as_bytes(), "{query:?}");
        }
    }

    #[tokio::test]
    async fn a_removal_hands_over_the_files_that_a_reader_has_not_opened() {
        let (dir, handover) = (tempfile::tempdir().unwrap(), Arc::<RemovalHandover>::default());
        let mut lines = read(
            dir.path().to_owned(),
            handover.clone(),
            LogQuery::default(),
            None,
            || true,
        );
        // The test has one thread, so the reader has not run yet.
        for (age, line) in [(1, b"a"), (0, b"b")] {
            let mut text = Vec::new();
            record(&mut text, LogStream::Stdout, line, 1);
            fs::write(file_of(dir.path(), age), text).unwrap();
        }
        handover
            .log_files
            .set(super::super::open_files(dir.path()))
            .unwrap();
        drop(dir);
        let mut seen = Vec::new();
        while let Some(line) = lines.recv().await {
            seen.extend(line.text);
        }
        assert_eq!(seen, b"ab");
    }

    #[tokio::test]
    async fn the_gap_of_a_rotation_hides_no_older_file() {
        let dir = tempfile::tempdir().unwrap();
        for (age, line) in [(2, b"old"), (0, b"new")] {
            let mut text = Vec::new();
            record(&mut text, LogStream::Stdout, line, 1);
            fs::write(file_of(dir.path(), age), text).unwrap();
        }
        let mut lines = read_linked_log(dir.path().to_owned(), LogQuery::default(), None);
        assert_eq!(lines.recv().await.unwrap().text, b"old");
        assert!(lines.failure().is_none());
    }

    #[tokio::test]
    async fn an_unreadable_file_is_reported_and_hides_no_other_line() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(file_of(dir.path(), 1)).unwrap();
        let mut text = b"damaged\n".repeat(50_000);
        record(&mut text, LogStream::Stdout, b"new", 1);
        fs::write(file_of(dir.path(), 0), text).unwrap();
        let mut lines = read_linked_log(dir.path().to_owned(), LogQuery::default(), None);
        assert_eq!(lines.recv().await.unwrap().text, b"new");
        assert!(lines.failure().is_some());
    }
}
