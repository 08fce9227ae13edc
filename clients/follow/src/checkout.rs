//! The files of one commit, as a stack file sees them.

mod render;
mod stand_ins;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, OnceLock};

use deploy::{EntryKind, Files, FolderEntry, ReadError};
use image::IgnoreRules;
use model::spec::SECRET_MAX;
use parking_lot::Mutex;
use tempfile::TempDir;

use self::stand_ins::{GIT_CRYPT, LFS_POINTER};
use crate::sops;

/// The folder at which every checkout appears, so that specs do not depend on the manager or the commit.
pub const ROOT: &str = "/repository";
/// Most links in one path, as in Linux.
const LINKS_MAX: usize = 40;
/// Most bytes of a file that is read: those of the largest stack file.
const READ_MAX: usize = 4 << 20;
/// Most bytes of the pointer that stands for a file of Git LFS.
const POINTER_MAX: usize = 1024;
/// Shortest word that is hidden. Shorter ones would hide the numbers of lines.
const HIDDEN_MIN: usize = 3;

/// The files of one commit. They never change, and the last clone deletes them.
#[derive(Clone)]
pub struct Checkout {
    folder: Arc<TempDir>,
    submodules: Arc<BTreeSet<PathBuf>>,
    identity: Option<[u8; 32]>,
    /// The words that only decryption has shown.
    secret_words: Arc<Mutex<BTreeSet<String>>>,
    disk_error: Arc<OnceLock<String>>,
    /// Why the files that a rendering got encrypted could not be decrypted.
    pub(crate) still_encrypted: Arc<Mutex<BTreeSet<String>>>,
    /// Why none of the expected ancestors was found in the history of the commit.
    pub(crate) history_gap: Option<&'static str>,
}

fn ends_word(sign: char) -> bool {
    !sign.is_alphanumeric()
}

fn refusal(path: &Path, why: &str) -> ReadError {
    ReadError::Other(format!("{} {why}", path.display()))
}

fn leads_out(path: &Path) -> ReadError {
    refusal(
        path,
        "leads out of the repository: use only files of the repository",
    )
}

impl Checkout {
    pub(crate) fn new(folder: TempDir, submodules: Vec<PathBuf>) -> Self {
        Self {
            folder: Arc::new(folder),
            submodules: Arc::new(submodules.into_iter().collect()),
            identity: None,
            secret_words: Arc::default(),
            disk_error: Arc::default(),
            still_encrypted: Arc::default(),
            history_gap: None,
        }
    }

    /// Decrypts the files of SOPS with this age identity when they are read.
    pub fn with_identity(mut self, identity: [u8; 32]) -> Self {
        self.identity = Some(identity);
        self
    }

    /// Returns the folder on disk for a build context below [`ROOT`]. Its encrypted files stay encrypted.
    /// The caller must not follow the links in it.
    ///
    /// # Errors
    /// The path is no folder of the repository, or the folder is incomplete: the rules keep a submodule or a file of Git LFS.
    pub fn build_context(&self, path: &str, rules: &IgnoreRules) -> Result<PathBuf, ReadError> {
        let context = self.resolve(path)?;
        let mut suspects = Vec::new();
        client::build_context::walk(&self.on_disk(&context), rules, |real, name| {
            let found = fs::symlink_metadata(real)?;
            if found.is_dir() || found.is_file() && found.len() <= POINTER_MAX as u64 {
                suspects.push((context.join(name), found.is_dir()));
            }
            Ok(())
        })
        .map_err(|e| self.read_error(e))?;
        for (inner, is_folder) in suspects {
            if is_folder {
                self.refuse_submodule(&inner)?;
            } else {
                self.stored(&inner)?;
            }
        }
        // A rule with `!` can ask for files of an excluded submodule.
        for inner in self.submodules.iter() {
            if inner
                .strip_prefix(&context)
                .is_ok_and(|name| rules.may_keep_below(&name.to_string_lossy()))
            {
                self.refuse_submodule(inner)?;
            }
        }
        Ok(self.on_disk(&context))
    }

    /// Hides decrypted values in a message. It goes by words, because a message may quote a part, such as the text after a `$`.
    pub(crate) fn without_secrets(&self, message: &str) -> String {
        let (secret, mut clean) = (self.secret_words.lock(), String::new());
        for part in message.split_inclusive(ends_word) {
            let word = part.trim_end_matches(ends_word);
            let is_secret = secret.contains(word)
                || clean.ends_with('\\') && word.get(1..).is_some_and(|rest| secret.contains(rest));
            clean.push_str(if is_secret { "***" } else { word });
            clean.push_str(&part[word.len()..]);
        }
        clean
    }

    fn note_secrets(&self, stored: &[u8], plain: &[u8]) {
        let (stored, plain) = (String::from_utf8_lossy(stored), String::from_utf8_lossy(plain));
        let public: BTreeSet<&str> = stored.split(ends_word).collect();
        let unescaped = plain.replace("\\n", "\n");
        let words = plain.split(ends_word).chain(unescaped.split(ends_word));
        let secret = words.filter(|word| word.len() >= HIDDEN_MIN && !public.contains(word));
        self.secret_words.lock().extend(secret.map(str::to_owned));
    }

    fn read_error(&self, error: io::Error) -> ReadError {
        match error.kind() {
            ErrorKind::NotFound => ReadError::Missing,
            ErrorKind::NotADirectory => ReadError::IsNoFolder,
            ErrorKind::InvalidFilename | ErrorKind::InvalidInput => ReadError::Other(error.to_string()),
            _ => ReadError::Other(self.disk_error.get_or_init(|| error.to_string()).clone()),
        }
    }

    /// The first failure of this host to read a file. After it, an encrypted file may have counted as a plain one.
    pub(crate) fn disk_error(&self) -> Option<&String> {
        self.disk_error.get()
    }

    fn on_disk(&self, inner: &Path) -> PathBuf {
        self.folder.path().join(inner)
    }

    fn refuse_submodule(&self, inner: &Path) -> Result<(), ReadError> {
        if self.submodules.contains(inner) {
            return Err(refusal(
                inner,
                "is a submodule, which is not fetched: commit its files, or use an image",
            ));
        }
        Ok(())
    }

    /// Returns a path without links, relative to the checkout. No step looks outside, so no error tells which files the host has.
    fn resolve(&self, path: &str) -> Result<PathBuf, ReadError> {
        let path = Path::new(path);
        let inner = path.strip_prefix(ROOT).map_err(|_| leads_out(path))?;
        self.descend(PathBuf::new(), inner, path, &mut 0)
    }

    /// Follows `path` from the folder `at`. `name` is the link or path that an error names.
    fn descend(
        &self,
        mut at: PathBuf,
        path: &Path,
        name: &Path,
        links: &mut usize,
    ) -> Result<PathBuf, ReadError> {
        for part in path.components() {
            let next = match part {
                Component::Normal(part) => at.join(part),
                Component::CurDir => continue,
                Component::ParentDir if at.pop() => continue,
                Component::ParentDir | Component::RootDir | Component::Prefix(_) => {
                    return Err(leads_out(name));
                }
            };
            self.refuse_submodule(&next)?;
            let real = self.on_disk(&next);
            at = if !fs::symlink_metadata(&real)
                .map_err(|e| self.read_error(e))?
                .is_symlink()
            {
                next
            } else if *links < LINKS_MAX {
                *links += 1;
                self.descend(
                    at,
                    &fs::read_link(&real).map_err(|e| self.read_error(e))?,
                    &next,
                    links,
                )?
            } else {
                return Err(refusal(&next, "is a link in a circle"));
            };
        }
        Ok(at)
    }

    /// The bytes of a file as the commit has them; `None` if they are too many.
    fn stored(&self, inner: &Path) -> Result<Option<Vec<u8>>, ReadError> {
        let path = self.on_disk(inner);
        let found = fs::metadata(&path).map_err(|e| self.read_error(e))?;
        if found.is_dir() {
            return Err(ReadError::IsFolder);
        }
        if found.len() > READ_MAX as u64 {
            return Ok(None);
        }
        let bytes = fs::read(path).map_err(|e| self.read_error(e))?;
        if bytes.len() <= POINTER_MAX {
            LFS_POINTER.check(inner, &bytes)?;
        }
        Ok(Some(bytes))
    }
}

fn described(path: &str, kind: EntryKind, mode: u32) -> FolderEntry {
    let name = Path::new(path).file_name().unwrap_or_default();
    FolderEntry {
        name: name.to_string_lossy().into_owned(),
        kind,
        mode,
        uid: 0,
        gid: 0,
    }
}

impl Files for Checkout {
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError> {
        let inner = self.resolve(path)?;
        let mut bytes = self
            .stored(&inner)?
            .ok_or(ReadError::TooLarge(max.min(READ_MAX)))?;
        GIT_CRYPT.check(&inner, &bytes)?;
        if let Some(file) = sops::SopsFile::recognise(&bytes) {
            let identity = self
                .identity
                .ok_or_else(|| refusal(&inner, "is encrypted, but not for this stack: add the age recipient that `rswarm follow recipient` prints"))?;
            let plain = file
                .decrypt(&inner, &identity)
                .map_err(|error| ReadError::Other(error.to_string()))?;
            self.note_secrets(&bytes, &plain);
            bytes = plain;
            // A larger file would travel as a config, which users can read.
            if bytes.len() > SECRET_MAX {
                return Err(refusal(
                    &inner,
                    "is encrypted, and larger than a secret can be: split it",
                ));
            }
        }
        if bytes.len() > max {
            return Err(ReadError::TooLarge(max));
        }
        Ok(bytes)
    }

    fn list(&self, path: &str) -> Result<Vec<FolderEntry>, ReadError> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(self.on_disk(&self.resolve(path)?)).map_err(|e| self.read_error(e))? {
            let path = format!(
                "{path}/{}",
                entry
                    .map_err(|e| self.read_error(e))?
                    .file_name()
                    .to_string_lossy()
            );
            entries.push(match self.entry(&path) {
                Err(ReadError::Missing | ReadError::IsNoFolder) => described(&path, EntryKind::Other, 0),
                entry => entry?,
            });
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    /// A link counts as its target, because no node has the checkout to follow it later.
    fn entry(&self, path: &str) -> Result<FolderEntry, ReadError> {
        let found = fs::metadata(self.on_disk(&self.resolve(path)?)).map_err(|e| self.read_error(e))?;
        let kind = if found.is_dir() {
            EntryKind::Folder
        } else {
            EntryKind::File
        };
        let readers = if self.encrypted(path).is_some() {
            0o750
        } else {
            0o755
        };
        Ok(described(path, kind, found.mode() & readers))
    }

    fn encrypted(&self, path: &str) -> Option<Vec<u8>> {
        let bytes = self.stored(&self.resolve(path).ok()?).ok()?;
        bytes.filter(|bytes| sops::SopsFile::recognise(bytes).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENCRYPTED: &str = include_str!("sops/fixtures/a.bin");

    /// A checkout, in a folder that also has the file `outside`.
    pub(super) fn checkout() -> (TempDir, Checkout) {
        let around = tempfile::tempdir().unwrap();
        let (folder, outside) = (
            tempfile::tempdir_in(&around).unwrap(),
            around.path().join("outside"),
        );
        fs::write(&outside, "private").unwrap();
        for name in ["web", "big", "lib/module"] {
            fs::create_dir_all(folder.path().join(name)).unwrap();
        }
        for (name, text) in [
            ("web/page", "one"),
            ("locked", "\0GITCRYPT\0abc"),
            ("web/key", ENCRYPTED),
            ("big/film", "version https://git-lfs.github.com/spec/v1\n"),
        ] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        for (name, target) in [
            ("site", "web"),
            ("web/same", "../site/page"),
            ("up", ".."),
            ("whole", outside.to_str().unwrap()),
            ("circle", "circle"),
        ] {
            std::os::unix::fs::symlink(target, folder.path().join(name)).unwrap();
        }
        (around, Checkout::new(folder, vec!["lib/module".into()]))
    }

    #[test]
    fn links_work_inside_and_nothing_leads_out() {
        let (around, files) = checkout();
        assert_eq!(files.read("/repository/site/same", 3).unwrap(), b"one");
        assert!(
            files
                .list("/repository/site")
                .unwrap()
                .iter()
                .all(|entry| entry.kind == EntryKind::File)
        );
        let (all, some) = (
            IgnoreRules::default(),
            IgnoreRules::parse("big\nlib/module").unwrap(),
        );
        assert!(files.build_context(ROOT, &some).is_ok());
        assert!(
            files
                .build_context("/repository/site", &all)
                .unwrap()
                .ends_with("web")
        );
        assert!(
            files
                .read(around.path().join("outside").to_str().unwrap(), 99)
                .is_err()
        );
        for (path, words) in [
            ("up/outside", "up leads out"),
            ("up/missing", "up leads out"),
            ("whole", "whole leads out"),
            ("../outside", "../outside leads out"),
            ("locked", "git-crypt"),
            ("circle", "in a circle"),
            ("lib/module/code", "lib/module is a submodule"),
            ("big/film", "big/film is in Git LFS"),
            ("web", "it is a folder"),
            ("web/page", "more than 2 bytes"),
            ("missing", "no such file"),
        ] {
            let error = files.read(&format!("{ROOT}/{path}"), 2).unwrap_err().to_string();
            assert!(error.contains(words), "{path}: {error}");
        }
        for path in ["up", "lib", "big", "web/page"] {
            assert!(
                files.build_context(&format!("{ROOT}/{path}"), &all).is_err(),
                "{path}"
            );
        }
    }

    #[test]
    fn a_decrypted_file_is_private_and_only_in_memory() {
        let (_around, files) = checkout();
        let path = "/repository/site/key";
        assert!(files.read(path, 9999).is_err());
        let files = files.with_identity([7; 32]);
        assert_eq!(files.read(path, 9).unwrap(), b"s3cret\0\xff\n");
        assert_eq!(
            files.without_secrets("data: `$s3cret`, a\\ns3cret"),
            "data: `$***`, a\\***"
        );
        assert_eq!(files.entry(path).unwrap().mode & 0o007, 0);
        assert_eq!(files.encrypted(path).unwrap(), ENCRYPTED.as_bytes());
        assert_eq!(files.encrypted("/repository/web/page"), None);
    }
}
