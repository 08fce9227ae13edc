//! Lists the files of a build context and sends them to the daemon. Files that `.dockerignore` excludes are never read.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use deploy::{Files, ReadError};
use image_spec::{IgnoreRules, RuleMatches};
use proto::host::{BuildOptions, Chunk, ContextFile, ImageEvent};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::build_requests;
use crate::calls::{CallError, Client};
use crate::stack::StackError;

/// Capacity of the queue of messages to the daemon.
const QUEUE: usize = 4;
/// Maximum size of the data in one message, in bytes.
const CHUNK: usize = 512 << 10;

/// Minimum age of the last change of a file for a valid stamp. Timestamps of file systems are coarse, so a file can change
/// again within a short time and keep its timestamp.
const STABLE_AGE: Duration = Duration::from_secs(2);

/// The source of the build context.
pub enum ContextInput {
    /// A folder. The daemon keeps its files for the next build.
    Folder(PathBuf, IgnoreRules),
    /// A downloaded folder. The daemon has none of these files from earlier builds.
    Downloaded(PathBuf, IgnoreRules),
    /// A tar archive, which can be compressed.
    Stream(Box<dyn Read + Send>),
    /// A Dockerfile without a build context.
    Nothing,
}

impl ContextInput {
    /// Writes the files as a tar archive. From a folder, only the `wanted` files are written if there is such a list.
    fn write(self, wanted: Option<&[ContextEntry]>, out: &mut ChunkWriter) -> io::Result<()> {
        match self {
            Self::Folder(folder, rules) => {
                let mut tar = tar::Builder::new(&mut *out);
                match wanted {
                    Some(files) => {
                        for file in files {
                            match append_file(&folder.join(&file.path), &file.path, &mut tar) {
                                // The file was removed after it was listed. The daemon accepts a missing file.
                                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                                sent => sent.map_err(|e| with_path(&file.path, e))?,
                            }
                        }
                    }
                    None => walk(&folder, &rules, |path, name| append_file(path, name, &mut tar))?,
                }
                tar.into_inner()?;
            }
            Self::Downloaded(folder, rules) => return Self::Folder(folder, rules).write(None, out),
            Self::Stream(mut stream) => drop(io::copy(&mut stream, out)?),
            Self::Nothing => drop(tar::Builder::new(&mut *out).into_inner()?),
        }
        out.flush()
    }
}

/// Reads the ignore rules from `DOCKERFILE.dockerignore`, or else from `.dockerignore` in the build context.
///
/// # Errors
/// The file cannot be read, or has a mistake.
pub fn ignore_rules(
    files: &dyn Files,
    folder: &str,
    dockerfile: Option<&str>,
) -> Result<IgnoreRules, StackError> {
    let own = dockerfile.map(|path| format!("{path}.dockerignore"));
    for path in own
        .into_iter()
        .chain([format!("{}/.dockerignore", folder.trim_end_matches('/'))])
    {
        let text = match files.read(&path, deploy::DOCKERFILE_MAX) {
            Err(ReadError::Missing) => continue,
            read => read.and_then(|bytes| Ok(model::bom::decode(&bytes)?)),
        };
        let text = text.map_err(|e| StackError::Refused(format!("read {path}: {e}")))?;
        return IgnoreRules::parse(&text).map_err(|e| StackError::Refused(format!("{path}: {e}")));
    }
    Ok(IgnoreRules::default())
}

/// Asks the daemon which files of a folder it does not have from an earlier build.
///
/// Returns these files, and the name under which the daemon keeps the others.
async fn changed_files<E: CallError + From<StackError>>(
    client: &Client<E>,
    folder: &Path,
    rules: &IgnoreRules,
) -> Result<(String, Vec<ContextEntry>), E> {
    let files = list(folder, rules);
    let files = files.map_err(|e| StackError::Refused(format!("read the build context: {e}")))?;
    let name = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    let name = name.display().to_string();
    let lists = build_requests::file_lists(&name, files.iter().map(wire).collect());
    let compared = client.host().compare_context(tokio_stream::iter(lists)).await;
    let reply = compared?.into_inner();
    let files = files.into_iter().enumerate();
    let wanted = files.filter(|(number, _)| build_requests::is_wanted(&reply, *number));
    let wanted = wanted.map(|(_, file)| file).collect();
    Ok((reply.context, wanted))
}

fn wire(file: &ContextEntry) -> ContextFile {
    ContextFile {
        path: file.path.as_os_str().as_bytes().to_vec(),
        is_folder: file.is_folder,
        stamp: file.stamp,
    }
}

/// Sends the build context and passes on the events of the build. Returns the id of the image.
///
/// # Errors
/// The files cannot be read, or the build fails.
pub async fn build<E: CallError + From<StackError>>(
    client: &Client<E>,
    source: ContextInput,
    mut options: BuildOptions,
    mut on_event: impl FnMut(ImageEvent),
) -> Result<String, E> {
    let mut wanted = None;
    if let ContextInput::Folder(folder, rules) = &source {
        let (context, files) = changed_files(client, folder, rules).await?;
        (options.context, wanted) = (context, Some(files));
    }
    let (sender, receiver) = mpsc::channel(QUEUE);
    let first = Chunk {
        build: Some(options),
        ..Chunk::default()
    };
    let packing = tokio::task::spawn_blocking(move || {
        let mut out = ChunkWriter::new(sender, first);
        // After an error, `out` must stay open until the call is cancelled. The daemon would take the end of the stream
        // for the end of the build context.
        let result = source.write(wanted.as_deref(), &mut out);
        (result, out)
    });
    tokio::pin!(packing);
    let mut host = client.host();
    let events = async {
        let mut events = host
            .build_image(ReceiverStream::new(receiver))
            .await?
            .into_inner();
        let mut id = String::new();
        while let Some(event) = events.message().await? {
            if !event.image_id.is_empty() {
                id.clone_from(&event.image_id);
            }
            on_event(event);
        }
        Ok::<_, E>(id)
    };
    tokio::pin!(events);
    let id = tokio::select! {
        id = &mut events => id?,
        packed = &mut packing => {
            let (result, out) = packed.map_err(|e| StackError::Refused(e.to_string()))?;
            // If the daemon refused the build, the writer fails as well, but the response has the reason.
            if let Err(error) = result
                && !out.is_refused()
            {
                return Err(StackError::Refused(format!("pack the build context: {error}")).into());
            }
            drop(out);
            events.await?
        }
    };
    if id.is_empty() {
        return Err(StackError::Refused(
            "the daemon ended the build without an image: look at its log".into(),
        )
        .into());
    }
    Ok(id)
}

/// A file of the build context.
struct ContextEntry {
    path: PathBuf,
    is_folder: bool,
    /// Hash that changes whenever the file changes. 0 for a file that changed within the last 2 s, which is always sent.
    stamp: u64,
}

/// Lists the files of a folder without reading them.
fn list(folder: &Path, rules: &IgnoreRules) -> io::Result<Vec<ContextEntry>> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let stable_before = i64::try_from(now.saturating_sub(STABLE_AGE).as_secs()).unwrap_or(0);
    let mut files = Vec::new();
    walk(folder, rules, |path, name| {
        let meta = fs::symlink_metadata(path)?;
        let mut hasher = DefaultHasher::new();
        (meta.dev(), meta.ino(), meta.mode(), meta.size()).hash(&mut hasher);
        (meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()).hash(&mut hasher);
        let is_recent = meta.ctime().max(meta.mtime()) >= stable_before;
        files.push(ContextEntry {
            path: name.to_owned(),
            is_folder: meta.is_dir(),
            stamp: if is_recent { 0 } else { hasher.finish().max(1) },
        });
        Ok(())
    })?;
    Ok(files)
}

/// Hashes the names, modes and contents of the files that the rules do not exclude.
///
/// # Errors
/// A file cannot be read.
pub fn hash_files(folder: &Path, rules: &IgnoreRules, hasher: &mut DefaultHasher) -> io::Result<()> {
    let mut data = Vec::new();
    walk(folder, rules, |path, name| {
        let meta = fs::symlink_metadata(path)?;
        (name, meta.mode(), fs::read_link(path).ok()).hash(hasher);
        if meta.is_file() {
            let file = File::open(path)?;
            while (&file).take(CHUNK as u64).read_to_end(&mut data)? > 0 {
                data.hash(hasher);
                data.clear();
            }
        }
        Ok(())
    })
}

/// Calls `each` for every file that the rules do not exclude, with its path and its name in the build context.
///
/// # Errors
/// The first error of `each` or of a folder, with its path.
pub fn walk(
    folder: &Path,
    rules: &IgnoreRules,
    mut each: impl FnMut(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let mut open = vec![(PathBuf::new(), RuleMatches::default())];
    while let Some((path, above)) = open.pop() {
        let listed = fs::read_dir(folder.join(&path)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut entries = listed.map_err(|e| with_path(&path, e))?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let inner = path.join(entry.file_name());
            let text = inner.to_string_lossy();
            let matches = rules.look(&above, &text);
            let excluded = rules.excludes(&matches);
            let kind = entry.file_type().map_err(|e| with_path(&inner, e))?;
            // Images cannot contain sockets, pipes and devices of the context.
            if !excluded && (kind.is_file() || kind.is_dir() || kind.is_symlink()) {
                each(&entry.path(), &inner).map_err(|e| with_path(&inner, e))?;
            }
            if kind.is_dir() && (!excluded || rules.may_keep_below(&text)) {
                open.push((inner, matches));
            }
        }
    }
    Ok(())
}

/// Adds the path of the file to an error.
fn with_path(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn append_file<W: Write>(from: &Path, name: &Path, tar: &mut tar::Builder<W>) -> io::Result<()> {
    let meta = fs::symlink_metadata(from)?;
    let kind = meta.file_type();
    let mut header = tar::Header::new_gnu();
    header.set_metadata(&meta);
    // User and group ids of this machine have no meaning in an image.
    header.set_uid(0);
    header.set_gid(0);
    if kind.is_symlink() {
        header.set_size(0);
        return tar.append_link(&mut header, name, fs::read_link(from)?);
    }
    if kind.is_dir() {
        header.set_size(0);
        return tar.append_data(&mut header, name, io::empty());
    }
    let size = meta.len();
    header.set_size(size);
    // The file can change its size while it is read. Cut or fill it to the size in the header, so that the archive stays
    // valid.
    let content = File::open(from)?.take(size).chain(io::repeat(0)).take(size);
    tar.append_data(&mut header, name, content)
}

/// Sends written data as messages. The first message has the options of the build.
struct ChunkWriter {
    sender: mpsc::Sender<Chunk>,
    open: Chunk,
    /// Whether the first message was not sent yet. It is sent even without data.
    first: bool,
}

impl ChunkWriter {
    fn new(sender: mpsc::Sender<Chunk>, first: Chunk) -> Self {
        Self {
            sender,
            open: first,
            first: true,
        }
    }

    /// Whether the daemon has stopped reading.
    fn is_refused(&self) -> bool {
        self.sender.is_closed()
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(CHUNK - self.open.data.len());
        self.open.data.extend_from_slice(&bytes[..taken]);
        if self.open.data.len() >= CHUNK {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.open.data.is_empty() && !self.first {
            return Ok(());
        }
        self.first = false;
        let sent = self.sender.blocking_send(std::mem::take(&mut self.open));
        sent.map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the daemon reads no further"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_files_are_not_sent() {
        let dir = tempfile::tempdir().expect("a folder");
        for file in ["a", ".env", "docs/plan", "docs/README.txt", "node_modules/x/y"] {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().expect("a folder")).expect("folders");
            fs::write(path, "x").expect("a file");
        }
        std::os::unix::fs::symlink("/nowhere", dir.path().join("link")).expect("a link");
        let rules = IgnoreRules::parse(".env\nnode_modules\ndocs\n!docs/README.txt").expect("rules");
        let mut tar = tar::Builder::new(Vec::new());
        walk(dir.path(), &rules, |path, name| append_file(path, name, &mut tar)).expect("a tar");
        let text = tar.into_inner().expect("a tar");
        let mut archive = tar::Archive::new(&text[..]);
        let entries = archive.entries().expect("entries");
        let names = entries.map(|e| e.expect("an entry").path().expect("a path").display().to_string());
        assert_eq!(names.collect::<Vec<_>>(), ["a", "link", "docs/README.txt"]);
    }
}
