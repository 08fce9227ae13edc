//! Writes the logs of containers: one JSON record per line, as the json-file driver of Docker writes them. Rotation limits
//! their size.

mod reader;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::config::LogConfig;

pub use log_pattern::{LOG_LINE_MAX, LogPattern};
pub(crate) use reader::read;
pub use reader::{LogLines, read_linked_log};

/// Name of the present log file of a container. Older ones have a number at the end.
pub(crate) const FILE: &str = "log.json";

/// The output stream of the container that a log line came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// One line of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Time at which the line was read from the container, in nanoseconds since 1970.
    pub time_ns: u64,
    /// Output stream of the container that the line came from.
    pub stream: LogStream,
    /// The text, with its newline if it had one.
    pub text: Vec<u8>,
}

impl LogLine {
    /// Whether this is a piece of a long line, which the next line of the same stream continues.
    pub fn is_continued(&self) -> bool {
        self.text.len() >= LOG_LINE_MAX && !self.text.ends_with(b"\n")
    }
}

/// Selects which lines of a log are read.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogQuery {
    /// Number of lines to read from the end of the log; `None` reads all lines.
    pub tail: Option<usize>,
    /// Time of the first line to read, in nanoseconds since 1970; 0 reads all lines.
    pub since_ns: u64,
    /// Time of the last line to read, in nanoseconds since 1970; 0 reads all lines. A reader that follows the log ends at
    /// this time.
    pub until_ns: u64,
    /// Whether to leave out standard output. With a terminal, it includes standard error.
    pub no_stdout: bool,
    /// Whether to leave out standard error.
    pub no_stderr: bool,
    /// Whether to wait for new lines until the container has ended.
    pub follow: bool,
}

impl LogQuery {
    /// Whether the query asks for this line.
    fn selects(&self, line: &LogLine) -> bool {
        let is_wanted = match line.stream {
            LogStream::Stdout => !self.no_stdout,
            LogStream::Stderr => !self.no_stderr,
        };
        is_wanted && line.time_ns >= self.since_ns && !self.is_over(line.time_ns)
    }

    /// Whether this time is after the last wanted line.
    fn is_over(&self, time_ns: u64) -> bool {
        self.until_ns > 0 && time_ns > self.until_ns
    }
}

#[derive(Serialize, Deserialize)]
struct LogRecord {
    log: String,
    stream: LogStream,
    time_ns: u64,
}

fn file_of(dir: &Path, age: u32) -> PathBuf {
    if age == 0 {
        dir.join(FILE)
    } else {
        dir.join(format!("{FILE}.{age}"))
    }
}

/// Opens the files of a log that no longer grows, the newest first.
pub(crate) fn open_files(dir: &Path) -> Vec<File> {
    (0..)
        .map_while(|age| File::open(file_of(dir, age)).ok())
        .collect()
}

/// Gives the files of a log further names in the folder `to`. An empty log gets no folder.
pub(crate) fn link(dir: &Path, to: &Path) -> io::Result<()> {
    let (mut count, mut bytes) = (0, 0);
    while let Some(found) = files::unless_missing(fs::metadata(file_of(dir, count)))? {
        (count, bytes) = (count + 1, bytes + found.len());
    }
    if bytes == 0 {
        return Ok(());
    }
    fs::create_dir_all(to)?;
    for age in 0..count {
        let (old, new) = (file_of(dir, age), file_of(to, age));
        files::unless_missing(fs::remove_file(&new))?;
        match fs::hard_link(&old, &new) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => fs::copy(&old, &new).map(drop)?,
            other => other?,
        }
    }
    Ok(())
}

/// Deletes the files of a log that no longer grows, and returns their size in bytes.
pub(crate) fn remove(dir: &Path) -> io::Result<u64> {
    let sizes =
        Vec::from_iter((0..).map_while(|age| Some((age, fs::metadata(file_of(dir, age)).ok()?.len()))));
    // The oldest file goes first, so that a failure leaves no gap.
    let remove = |(age, bytes)| files::unless_missing(fs::remove_file(file_of(dir, age))).map(|_| bytes);
    sizes.into_iter().rev().map(remove).sum()
}

/// Writes the output of a container to its log.
pub(crate) struct LogWriter {
    dir: PathBuf,
    config: LogConfig,
    file: Option<File>,
    size: u64,
    partial: [Vec<u8>; 2],
}

impl LogWriter {
    pub(crate) fn open(dir: &Path, config: LogConfig) -> Self {
        let file = if config.discard {
            None
        } else {
            append_to(&file_of(dir, 0))
        };
        let size = file
            .as_ref()
            .and_then(|f| f.metadata().ok())
            .map_or(0, |m| m.len());
        Self {
            dir: dir.to_owned(),
            config,
            file,
            size,
            partial: [Vec::new(), Vec::new()],
        }
    }

    /// Adds output of the container, in pieces of any size. Complete lines are written to the log immediately.
    pub(crate) fn write(&mut self, stream: LogStream, bytes: &[u8]) {
        if self.config.discard {
            return;
        }
        let index = usize::from(stream == LogStream::Stderr);
        let mut out = Vec::with_capacity(bytes.len().min(LOG_LINE_MAX) + 128);
        let time_ns = now_ns();
        let mut pending = std::mem::take(&mut self.partial[index]);
        for byte in bytes {
            pending.push(*byte);
            if *byte == b'\n' || is_full(&pending) {
                record(&mut out, stream, &pending, time_ns);
                pending.clear();
                // Small pieces, compared with the size of a file, keep the rotation within its limit.
                if out.len() as u64 >= self.config.max_size / 4 {
                    self.put(&out);
                    out.clear();
                }
            }
        }
        self.partial[index] = pending;
        self.put(&out);
    }

    /// Writes the last line of each stream, if it has no newline at its end.
    pub(crate) fn finish(&mut self) {
        let mut out = Vec::new();
        for (index, stream) in [LogStream::Stdout, LogStream::Stderr].into_iter().enumerate() {
            let rest = std::mem::take(&mut self.partial[index]);
            if !rest.is_empty() {
                record(&mut out, stream, &rest, now_ns());
            }
        }
        self.put(&out);
    }

    fn put(&mut self, out: &[u8]) {
        if out.is_empty() {
            return;
        }
        if self.size > 0 && self.size + out.len() as u64 > self.config.max_size {
            self.rotate();
        }
        // On a full disk lines are lost, but the container continues.
        if let Some(file) = &mut self.file
            && file.write_all(out).is_ok()
        {
            self.size += out.len() as u64;
        }
    }

    fn rotate(&mut self) {
        let files = self.config.max_files.max(1);
        for age in (0..files).rev() {
            let from = file_of(&self.dir, age);
            if age + 1 >= files {
                let _ = fs::remove_file(from);
            } else {
                let _ = fs::rename(from, file_of(&self.dir, age + 1));
            }
        }
        self.file = append_to(&file_of(&self.dir, 0));
        self.size = 0;
    }
}

/// Whether a piece of a long line ends here. A record is text, so a split within a character would destroy it.
fn is_full(piece: &[u8]) -> bool {
    piece.len() >= LOG_LINE_MAX + 3
        || (piece.len() >= LOG_LINE_MAX
            && piece
                .utf8_chunks()
                .last()
                .is_some_and(|end| end.invalid().is_empty()))
}

fn append_to(path: &Path) -> Option<File> {
    use std::os::unix::fs::OpenOptionsExt;
    fs::OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
        .ok()
}

fn record(out: &mut Vec<u8>, stream: LogStream, line: &[u8], time_ns: u64) {
    let record = LogRecord {
        log: String::from_utf8_lossy(line).into_owned(),
        stream,
        time_ns,
    };
    if serde_json::to_writer(&mut *out, &record).is_ok() {
        out.push(b'\n');
    }
}

fn now_ns() -> u64 {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_removal_of_a_log_takes_all_its_files_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["log.json", "log.json.1", "exit"] {
            fs::write(dir.path().join(name), "12345").unwrap();
        }
        assert_eq!([(); 2].map(|()| remove(dir.path()).unwrap()), [10, 0]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_search_of_a_block_stops_at_the_record_of_a_matching_line() {
        for (text, ignore_case, line) in [
            ("^panic$", false, "panic\r\n"),
            (r#""level":"warn""#, false, "{\"level\":\"warn\"}\n"),
            (r"C:\\tmp", false, "C:\\tmp\n"),
            (r"a\sb.c[^x]d", false, "a\tb\x1bc\"d\n"),
            (r"\bword\b", false, "\tword\n"),
            (r"\x1b\[31m", false, "\x1b[31m\n"),
            (r"\bärger\b", false, "viel ärger\n"),
            ("M.ller", false, "Müller\n"),
            ("ärger|x{3}", true, "ÄRGER\n"),
            (r"\w+ 5\d\d", false, "GET 503"),
        ] {
            let pattern = LogPattern::new(text, ignore_case).unwrap();
            let mut block = Vec::new();
            record(&mut block, LogStream::Stdout, b"quiet\n", 1);
            let first = block.len();
            record(&mut block, LogStream::Stdout, line.as_bytes(), 2);
            assert!(
                pattern.matches(line.as_bytes()) && !pattern.matches(b"quiet\n"),
                "{text}"
            );
            assert_eq!(pattern.skippable(&block), first, "{text}");
        }
    }
}
