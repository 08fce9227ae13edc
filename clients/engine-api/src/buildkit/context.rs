//! Sends the files of a client's folder to the daemon, as the context of a build.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bollard_buildkit_proto::fsutil::types::Stat;
use proto::host::{BuildOptions, Chunk, ContextFile};
use tokio::sync::mpsc;
use tonic::Status;

use super::folder::{ClientFolder, REQUESTS, Selection};
use super::progress::Progress;
use super::session::Session;
use crate::daemon::Daemon;
use crate::go_mode;
use client::build_requests::{file_lists, is_wanted};

/// Maximum size of the data in one message, in bytes.
const PIECE: usize = 512 << 10;
/// Maximum size of files that are requested before their turn, in bytes.
const AHEAD: u64 = 8 << 20;
/// Interval between two reports of the transferred bytes.
const REPORT_EVERY: Duration = Duration::from_millis(150);
/// Minimum age of the last change of a file for a valid stamp: it could change again without a new time.
const STABLE_AGE: Duration = Duration::from_secs(2);

/// A file of the build context.
struct Entry {
    /// Position in the client's list.
    number: u32,
    stat: Stat,
}

/// Sends the context of a build. The first message has the options of the build.
pub(super) async fn send(
    session: &Session,
    selection: &Selection<'_>,
    daemon: &Daemon,
    mut options: BuildOptions,
    chunks: &mpsc::Sender<Chunk>,
    progress: &Progress,
) -> Result<(), Status> {
    let step = progress.start("[internal] load build context").await;
    let (mut folder, files) = ClientFolder::open(session, selection).await?;
    let mut files = entries(files);
    if !session.key.is_empty() {
        // Clients on different hosts may have folders with the same name, and then the files are compared in vain.
        let name = format!("buildkit {} {}", session.key, selection.folder);
        let wanted;
        (options.context, wanted) = changed(daemon, &name, &files).await?;
        let mut wanted = wanted.into_iter();
        files.retain(|_| wanted.next().unwrap_or(true));
    }
    let mut archive = Archive::start(chunks, options).await;
    let mut reader = Reader::new(&files);
    let (mut bytes, mut reported) = (0, Instant::now());
    for entry in &files {
        archive.write(&header(&entry.stat)?).await;
        if go_mode::is_file(entry.stat.mode) {
            bytes += reader.copy(&mut folder, entry, &mut archive).await?;
        }
        if reported.elapsed() >= REPORT_EVERY {
            reported = Instant::now();
            progress
                .transferred(&step, "transferring context:", bytes, false)
                .await;
        }
    }
    // An archive ends with two empty blocks.
    archive.write(&[0; 1024]).await;
    archive.flush().await;
    folder.close().await?;
    progress
        .transferred(&step, "transferring context:", bytes, true)
        .await;
    progress.finish(step, "").await;
    Ok(())
}

/// Returns the files that can be part of an image. The list has the content of a file with several names only once, so the size of the
/// others comes from the first one.
fn entries(files: Vec<Stat>) -> Vec<Entry> {
    let mut first_names: BTreeMap<String, (i64, i64)> = BTreeMap::new();
    let mut entries = Vec::with_capacity(files.len());
    for (number, mut stat) in (0..).zip(files) {
        if go_mode::is_file(stat.mode) {
            if stat.linkname.is_empty() {
                first_names.insert(stat.path.clone(), (stat.size, stat.mod_time));
            } else if let Some((size, time)) = first_names.get(&stat.linkname) {
                (stat.size, stat.mod_time) = (*size, *time);
            }
        } else if !go_mode::is_folder(stat.mode) && !go_mode::is_link(stat.mode) {
            continue;
        }
        entries.push(Entry { number, stat });
    }
    entries
}

/// Returns a number that changes with the file; 0 if this cannot be told.
///
/// Tools that unpack archives set whole seconds, often the same for all files. Such a time says nothing about the content.
fn stamp(stat: &Stat, stable_before: i64) -> u64 {
    if stat.mod_time >= stable_before || stat.mod_time % 1_000_000_000 == 0 {
        return 0;
    }
    let mut hash = DefaultHasher::new();
    (stat.mode, stat.size, stat.mod_time, &stat.linkname).hash(&mut hash);
    hash.finish().max(1)
}

/// Asks the daemon which files have changed since an earlier build. Returns the ID of the comparison, and for each file whether it is needed.
async fn changed(daemon: &Daemon, name: &str, files: &[Entry]) -> Result<(String, Vec<bool>), Status> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let stable_before = i64::try_from(now.saturating_sub(STABLE_AGE).as_nanos()).unwrap_or(0);
    let file = |entry: &Entry| ContextFile {
        path: entry.stat.path.clone().into_bytes(),
        is_folder: go_mode::is_folder(entry.stat.mode),
        stamp: stamp(&entry.stat, stable_before),
    };
    let lists = file_lists(name, files.iter().map(file).collect());
    let reply = daemon.host().compare_context(tokio_stream::iter(lists)).await?;
    let reply = reply.into_inner();
    let wanted = (0..files.len()).map(|number| is_wanted(&reply, number)).collect();
    Ok((reply.context, wanted))
}

/// Returns the description of a file for the archive. As IDs of users have a meaning only on the client, all files belong to root.
fn header(stat: &Stat) -> Result<Vec<u8>, Status> {
    let mut header = tar::Header::new_gnu();
    header.set_mode(go_mode::permissions(stat.mode));
    header.set_mtime(u64::try_from(stat.mod_time / 1_000_000_000).unwrap_or(0));
    header.set_size(0);
    let mut archive = tar::Builder::new(Vec::new());
    let written = if go_mode::is_link(stat.mode) {
        header.set_entry_type(tar::EntryType::Symlink);
        archive.append_link(&mut header, &stat.path, &stat.linkname)
    } else if go_mode::is_folder(stat.mode) {
        header.set_entry_type(tar::EntryType::Directory);
        archive.append_data(&mut header, &stat.path, io::empty())
    } else {
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(size(stat));
        // The content follows.
        archive.append_data(&mut header, &stat.path, io::empty())
    };
    let error = |error| {
        Status::invalid_argument(format!(
            "{} cannot be part of a build context: {error}",
            stat.path
        ))
    };
    written.map_err(error)?;
    Ok(std::mem::take(archive.get_mut()))
}

fn size(stat: &Stat) -> u64 {
    u64::try_from(stat.size).unwrap_or(0)
}

/// Sends an archive as messages of a limited size.
pub(super) struct Archive<'a> {
    chunks: &'a mpsc::Sender<Chunk>,
    open: Chunk,
}

impl<'a> Archive<'a> {
    /// Sends the first message, which has the options of the build.
    pub(super) async fn start(chunks: &'a mpsc::Sender<Chunk>, options: BuildOptions) -> Self {
        let open = Chunk {
            build: Some(options),
            ..Chunk::default()
        };
        let mut archive = Self { chunks, open };
        archive.flush().await;
        archive
    }

    pub(super) async fn write(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(PIECE - self.open.data.len()));
            self.open.data.extend_from_slice(now);
            bytes = later;
            if self.open.data.len() == PIECE {
                self.flush().await;
            }
        }
    }

    pub(super) async fn flush(&mut self) {
        if self.chunks.send(std::mem::take(&mut self.open)).await.is_err() {
            // The daemon has refused the build, and its answer says why.
            std::future::pending().await
        }
    }
}

/// Reads files in the order of the archive. It asks for small files before their turn, so that the client is never idle.
struct Reader {
    /// Number and size of each file.
    files: Vec<(u32, u64)>,
    /// Position of the next file to ask for.
    next: usize,
    /// Number and total size of the files that were asked for and are not read yet.
    open: (usize, u64),
}

impl Reader {
    fn new(files: &[Entry]) -> Self {
        let files = files.iter().filter(|entry| go_mode::is_file(entry.stat.mode));
        Self {
            files: files.map(|entry| (entry.number, size(&entry.stat))).collect(),
            next: 0,
            open: (0, 0),
        }
    }

    /// Copies the content of the next file. It is cut or filled to the listed size, in case the file has changed since then.
    async fn copy(
        &mut self,
        folder: &mut ClientFolder,
        entry: &Entry,
        archive: &mut Archive<'_>,
    ) -> Result<u64, Status> {
        while let Some(&(number, size)) = self.files.get(self.next) {
            let (count, bytes) = self.open;
            if count > 0 && (count >= REQUESTS || bytes + size > AHEAD) {
                break;
            }
            folder.request(number).await;
            self.open = (count + 1, bytes + size);
            self.next += 1;
        }
        let size = size(&entry.stat);
        let mut rest = size;
        while let Some(piece) = folder.piece(entry.number).await? {
            let length = piece.len().min(usize::try_from(rest).unwrap_or(usize::MAX));
            archive.write(&piece[..length]).await;
            rest -= length as u64;
        }
        // Each file fills whole blocks.
        rest += size.next_multiple_of(512) - size;
        while rest > 0 {
            let length = rest.min(512);
            archive
                .write(&[0; 512][..usize::try_from(length).unwrap_or(512)])
                .await;
            rest -= length;
        }
        self.open = (self.open.0 - 1, self.open.1 - size);
        Ok(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stat(path: &str, mode: u32, size: i64, mod_time: i64, linkname: &str) -> Stat {
        Stat {
            path: path.into(),
            mode: go_mode::from_unix(mode),
            size,
            mod_time,
            linkname: linkname.into(),
            ..Stat::default()
        }
    }

    #[test]
    fn files_with_several_names_are_whole_under_each() {
        let files = vec![
            stat("a", 0o100_644, 5, 7, ""),
            stat("b", 0o100_644, 0, 7, "a"),
            stat("pipe", 0o010_644, 0, 7, ""),
            stat("c", 0o120_777, 0, 7, "a"),
        ];
        let entries = entries(files);
        let found: Vec<_> = entries
            .iter()
            .map(|e| (e.number, e.stat.path.as_str(), e.stat.size))
            .collect();
        assert_eq!(found, [(0, "a", 5), (1, "b", 5), (3, "c", 0)]);
    }

    #[tokio::test]
    async fn large_pieces_become_several_messages() {
        let (chunks, mut messages) = mpsc::channel(8);
        let mut archive = Archive::start(&chunks, BuildOptions::default()).await;
        archive.write(&vec![7; 2 * PIECE + 1]).await;
        archive.flush().await;
        drop(chunks);
        let mut sizes = Vec::new();
        while let Some(message) = messages.recv().await {
            sizes.push(message.data.len());
        }
        assert_eq!(sizes, [0, PIECE, PIECE, 1]);
    }

    #[test]
    fn a_time_that_says_nothing_gives_no_stamp() {
        let file = |size, time| stamp(&stat("a", 0o100_644, size, time, ""), 9_000_000_001);
        assert_eq!(file(1, 5_000_000_000), 0);
        assert_eq!(file(1, 9_000_000_002), 0);
        assert_ne!(file(1, 5_000_000_001), 0);
        assert_ne!(file(1, 5_000_000_001), file(2, 5_000_000_001));
    }
}
