//! Keeps the files of build contexts for the next build, so that a client sends only the files that have changed.
//!
//! A client lists its files with a stamp for each file, and the store answers which of them the client must send. While
//! a build is running, no other build can use the kept files. If they are lost, the client sends all files.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message;
use rustix::fs::{AtFlags, FileType};

use super::{ImageStore, ScratchFolder, bytes_below};
use crate::digest::Sha256;
use crate::layer::file_tree::{FileTree, kind};
use crate::layer::unpack::remove_tree;

/// Maximum number of build contexts that wait for the start of their build. If there are more, the oldest is removed.
const PENDING_MAX: usize = 16;
/// Maximum time between the comparison of a context and the start of its build.
const PENDING_LIMIT: Duration = Duration::from_secs(60);

/// A file of a build context, as the client describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContextFile {
    /// Path of the file in the build context.
    pub path: PathBuf,
    /// Whether this is a folder.
    pub is_folder: bool,
    /// A value that changes when the file changes. 0 means that the file may be changing at this moment, so the client
    /// must always send it.
    pub stamp: u64,
}

/// The list of the kept files of a build context, as it is stored on disk.
#[derive(Clone, PartialEq, Message)]
struct KeptFiles {
    #[prost(message, repeated, tag = "1")]
    files: Vec<KeptFile>,
    /// ID of the boot of the host in which the files were written. They are not synced to disk, so after a power
    /// failure they may be incomplete.
    #[prost(string, tag = "2")]
    boot: String,
}

#[derive(Clone, PartialEq, Message)]
struct KeptFile {
    #[prost(bytes = "vec", tag = "1")]
    path: Vec<u8>,
    #[prost(fixed64, tag = "2")]
    stamp: u64,
    /// SHA-256 digest of the file's content. Empty if no build has computed it.
    #[prost(bytes = "vec", tag = "3")]
    digest: Vec<u8>,
}

/// Digests of the files in a build context, so that a build does not read unchanged files again.
#[derive(Debug, Default)]
pub(crate) struct ContextDigests(Mutex<BTreeMap<PathBuf, [u8; 32]>>);

impl ContextDigests {
    pub(crate) fn get(&self, path: &Path) -> Option<[u8; 32]> {
        let known = self.0.lock();
        known.get(path).copied()
    }

    pub(crate) fn put(&self, path: &Path, digest: [u8; 32]) {
        let mut known = self.0.lock();
        known.insert(path.to_owned(), digest);
    }
}

/// Build contexts that wait for the start of their build, each with its ticket and the time of the comparison.
#[derive(Debug, Default)]
pub(crate) struct PendingContexts(Mutex<Vec<(String, Instant, KeptContext)>>);

impl PendingContexts {
    /// Removes the contexts whose build did not start in time. Their files are deleted when the caller drops the
    /// returned list.
    fn late(&self) -> Vec<KeptContext> {
        let mut pending = self.0.lock();
        let late = pending.extract_if(.., |(_, since, _)| since.elapsed() > PENDING_LIMIT);
        late.map(|(_, _, context)| context).collect()
    }
}

/// The build context that one build uses.
#[derive(Debug)]
pub(crate) struct KeptContext {
    /// The folder in which the context is kept between two builds.
    home: PathBuf,
    scratch: ScratchFolder,
    /// The files of the context, and whether the client had to send each of them.
    files: Vec<(ContextFile, bool)>,
    pub(crate) digests: ContextDigests,
}

impl ImageStore {
    fn contexts(&self) -> PathBuf {
        self.root().join("contexts")
    }

    /// Removes the kept contexts that no build has used for the duration `unused`. Returns their total size in bytes.
    pub(crate) fn remove_contexts(&self, unused: Duration) -> u64 {
        drop(self.pending_contexts().late());
        let mut bytes = 0;
        let entries = files::entries_in(self.contexts())
            .inspect_err(|error| tracing::warn!(%error, "cannot list the contexts of builds"));
        for entry in entries.unwrap_or_default() {
            let list = fs::metadata(entry.path().join("list"));
            let used = list.and_then(|m| m.modified()).ok();
            if used
                .and_then(|at| at.elapsed().ok())
                .is_none_or(|passed| passed >= unused)
            {
                // A rename is atomic: a build that starts at this moment gets the whole context or nothing.
                // It also needs no new folder, which a full disk would refuse.
                let aside = self.root().join("tmp").join(entry.file_name());
                if fs::rename(entry.path(), &aside).is_ok() {
                    bytes += bytes_below(&aside);
                    let _ = fs::remove_dir_all(aside);
                }
            }
        }
        bytes
    }

    /// Returns the number of kept build contexts and their total size in bytes.
    pub(crate) fn kept_contexts(&self) -> (u64, u64) {
        let count = fs::read_dir(self.contexts()).map_or(0, Iterator::count);
        (count as u64, bytes_below(&self.contexts()))
    }

    /// Compares the files of a client's build context with those that an earlier build left in the store. Returns a
    /// ticket for the next build, and whether the client must send each of the files.
    ///
    /// # Errors
    /// An error if a path leads out of the build context, or if the disk fails.
    pub fn compare_context(&self, name: &str, files: Vec<ContextFile>) -> io::Result<(String, Vec<bool>)> {
        let inside = |path: &Path| path.components().all(|c| matches!(c, Component::Normal(_)));
        if let Some(bad) = files.iter().find(|f| !inside(&f.path)) {
            let problem = format!("the path {} leads out of the build context", bad.path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
        }
        fs::create_dir_all(self.contexts())?;
        let home = self.contexts().join(Sha256::of(name).hex());
        let scratch = self.scratch().map_err(io::Error::other)?;
        let folder = scratch.path.join("context");
        // With two parallel builds of one context, the second one sends all files.
        let known = if fs::rename(&home, &folder).is_ok() {
            read_list(&folder)
        } else {
            BTreeMap::new()
        };
        if known.is_empty() {
            // The files are useless without their list.
            let _ = fs::remove_dir_all(&folder);
        }
        fs::create_dir_all(folder.join("files"))?;
        let tree = FileTree::folder(&folder.join("files"))?;
        let mut wanted: Vec<bool> = files
            .iter()
            .map(|f| f.stamp == 0 || known.get(&f.path).is_none_or(|k| k.stamp != f.stamp))
            .collect();
        let listed: BTreeSet<&Path> = files.iter().map(|f| f.path.as_path()).collect();
        let mut changed = BTreeSet::new();
        // The content of a folder is handled before the folder, because files may be listed although their folder
        // is not.
        for path in known.keys().rev().filter(|path| !listed.contains(path.as_path())) {
            if remove_empty(&tree, path).is_err() {
                remove(&tree, path, true)?;
            }
            changed.extend(path.parent());
            // These folders existed only for this file.
            for above in path.ancestors().skip(1).take_while(|p| !listed.contains(p)) {
                if above.as_os_str().is_empty() || remove_empty(&tree, above).is_err() {
                    break;
                }
            }
        }
        for (file, _) in files.iter().zip(&wanted).filter(|(_, wanted)| **wanted) {
            remove(&tree, &file.path, file.is_folder)?;
            changed.extend(file.path.parent());
        }
        // The changes gave these folders new times, so the client sends the folders again.
        for (file, wanted) in files.iter().zip(&mut wanted) {
            *wanted = *wanted || file.is_folder && changed.contains(file.path.as_path());
        }
        let digests = files.iter().zip(&wanted).filter_map(|(file, wanted)| {
            let digest = known.get(&file.path)?.digest.as_slice().try_into().ok()?;
            (!wanted).then(|| (file.path.clone(), digest))
        });
        let digests = ContextDigests(Mutex::new(digests.collect()));
        // The name of the temporary folder is unique.
        let ticket = scratch.path.file_name().unwrap_or_default();
        let ticket = ticket.to_string_lossy().into_owned();
        let context = KeptContext {
            home,
            scratch,
            files: files.into_iter().zip(wanted.iter().copied()).collect(),
            digests,
        };
        drop(self.pending_contexts().late());
        let pending = &self.pending_contexts().0;
        let mut pending = pending.lock();
        let dropped = (pending.len() >= PENDING_MAX).then(|| pending.remove(0));
        pending.push((ticket.clone(), Instant::now(), context));
        drop(pending);
        drop(dropped);
        Ok((ticket, wanted))
    }

    /// Returns the build context for a ticket. Each ticket can be used once.
    pub(crate) fn take_context(&self, ticket: &str) -> Option<KeptContext> {
        let pending = &self.pending_contexts().0;
        let mut pending = pending.lock();
        let position = pending.iter().position(|(t, ..)| t == ticket)?;
        Some(pending.remove(position).2)
    }
}

impl KeptContext {
    /// Returns the folder with the files of the build context.
    pub(crate) fn folder(&self) -> PathBuf {
        self.scratch.path.join("context/files")
    }

    /// Keeps the files of this build context for the next build.
    pub(crate) fn keep(self) -> io::Result<()> {
        let tree = FileTree::folder(&self.folder())?;
        let file = |(file, was_wanted): &(ContextFile, bool)| {
            // An interrupted upload may have left out some files.
            let is_here = !was_wanted || tree.stat(&file.path).is_ok_and(|stat| stat.is_some());
            is_here.then(|| KeptFile {
                path: file.path.as_os_str().as_bytes().to_vec(),
                stamp: file.stamp,
                digest: self.digests.get(&file.path).map(Vec::from).unwrap_or_default(),
            })
        };
        let files = self.files.iter().filter_map(file).collect();
        let folder = self.scratch.path.join("context");
        let list = KeptFiles { files, boot: boot() };
        fs::write(folder.join("list"), list.encode_to_vec())?;
        // If another build stored the context meanwhile, that copy is removed with the temporary folder.
        let _ = fs::rename(&self.home, self.scratch.path.join("older"));
        fs::rename(folder, &self.home)
    }
}

fn read_list(folder: &Path) -> BTreeMap<PathBuf, KeptFile> {
    let list = fs::read(folder.join("list")).unwrap_or_default();
    let list = KeptFiles::decode(list.as_slice()).unwrap_or_default();
    if list.boot != boot() {
        return BTreeMap::new();
    }
    let by_path = |file: KeptFile| (PathBuf::from(OsStr::from_bytes(&file.path)), file);
    list.files.into_iter().map(by_path).collect()
}

/// Returns the ID of the current boot of the host.
fn boot() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

fn remove_empty(tree: &FileTree, path: &Path) -> io::Result<()> {
    let (above, name) = tree.at(path)?;
    Ok(rustix::fs::unlinkat(above, name, AtFlags::REMOVEDIR)?)
}

/// Removes the file or folder at a path, if it exists. If `folder_stays` is true, an existing folder is not removed.
fn remove(tree: &FileTree, path: &Path, folder_stays: bool) -> io::Result<()> {
    let Some(stat) = tree.stat(path)? else {
        return Ok(());
    };
    let is_folder = kind(&stat) == FileType::Directory;
    if is_folder && folder_stays {
        return Ok(());
    }
    let (above, name) = tree.at(path)?;
    if is_folder {
        return remove_tree(above.as_fd(), name);
    }
    Ok(rustix::fs::unlinkat(above, name, AtFlags::empty())?)
}
