//! Fetches one commit within limits, and without the settings, keys and variables of this host.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufRead, BufReader, Seek};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{remove_histories, supervise, temporary_file};

/// Most bytes for each file in the list of a commit, on average. Few objects can describe billions of files.
const LISTED_BYTES: u64 = 512;
/// Most bytes that `git` allocates at once. A small download can unpack to a huge object.
const ALLOCATION_MAX: &str = "256m";
/// The steps of the search for an ancestor, in commits. Most pushes have few, and some servers send all files of each.
const DEPTHS: [u32; 4] = [8, 64, 512, 4096];
/// With these, the download is one file whose size can be watched, and `git` starts no other work. No download outlives a restart.
const SETTINGS: [&str; 7] = [
    "core.fsync=none",
    "fetch.unpackLimit=1",
    "fetch.recurseSubmodules=false",
    "http.followRedirects=false",
    "pack.threads=1",
    "gc.auto=0",
    "maintenance.auto=false",
];

/// The largest commit that is fetched.
#[derive(Debug, Clone, Copy)]
pub struct CommitLimits {
    /// Most bytes of the download, and of all files.
    pub bytes: u64,
    /// Most files and folders.
    pub files: u64,
}

/// Why a commit was not fetched.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// The download or this host failed. Another attempt may succeed.
    #[error("{0}")]
    Interrupted(String),
    /// The commit is too large, or `git` refuses its files.
    #[error("{0}")]
    Refused(String),
}

impl From<io::Error> for CommitError {
    fn from(error: io::Error) -> Self {
        Self::Interrupted(format!("cannot store its files: {error}"))
    }
}

/// The download of one commit.
pub struct CommitFetch<'a> {
    /// The address of the repository, without a password.
    pub address: &'a str,
    /// The whole ID of the commit.
    pub commit: &'a str,
    /// The whole name of a branch or tag at the commit, for servers that find no commit by its ID.
    pub reference: Option<&'a str>,
    /// The commits of which the history should contain one; empty: it is not searched.
    pub ancestors: &'a [String],
    /// A file with settings of `git`, such as the login.
    pub settings: &'a str,
    /// The limits.
    pub limits: CommitLimits,
    /// An empty folder for the files.
    pub into: &'a Path,
    /// The absolute path of a folder on the same disk, which gets the objects. If it has those of an earlier download, the server
    /// sends only the changes. After an error, it is of no use.
    pub history: &'a Path,
    /// Ends the download when it returns true.
    pub cancelled: &'a dyn Fn() -> bool,
}

impl CommitFetch<'_> {
    /// Blocks until the files are there. Returns the paths of the submodules, which stay empty, and why no ancestor was found.
    ///
    /// # Errors
    /// [`CommitError`]; the folder may contain a part of the files.
    pub fn run(&self) -> Result<(Vec<PathBuf>, Option<&'static str>), CommitError> {
        use CommitError::{Interrupted, Refused};
        let own = self.into.join(".git");
        fs::rename(self.history, &own)?;
        self.download(&own)?;
        let submodules = self.check_size()?;
        self.git(&["read-tree", self.commit], Refused)?;
        self.git(&["checkout-index", "--all"], Interrupted)?;
        let needs_search = !self.ancestors.is_empty() && !self.has_ancestor()?;
        fs::remove_file(own.join("index"))?;
        fs::rename(&own, self.history)?;
        let gap = match needs_search.then(|| self.history_gap()) {
            None => None,
            Some(Err(Refused(_))) => Some("that history is too large to search"),
            Some(gap) => gap?,
        };
        remove_histories(self.into, false)?;
        set_modes(self.into)?;
        Ok((submodules, gap))
    }

    /// Gets the objects of the commit into the repository `own`.
    fn download(&self, own: &Path) -> Result<(), CommitError> {
        if !fs::exists(own.join("HEAD"))? {
            self.init()?;
        } else if !self.ancestors.is_empty() {
            // Beside kept objects, a few more commits are small, and most pushes then need no second download for the search.
            let depth = format!("--depth={}", DEPTHS[0]);
            if self.search_step().fetch(&[depth.as_str()]).is_ok() {
                return Ok(());
            }
            // The files of older commits must not fail this one. Any other cause fails the next download too.
            fs::remove_dir_all(own)?;
            self.init()?;
        }
        self.fetch(&["--depth=1"])
    }

    /// The steps of the search for an ancestor share the limit of one download.
    fn search_step(&self) -> Self {
        let limits = CommitLimits {
            bytes: self.limits.bytes / DEPTHS.len() as u64,
            ..self.limits
        };
        Self { limits, ..*self }
    }

    fn init(&self) -> Result<(), CommitError> {
        self.git(&["init", "-q", "--template="], CommitError::Interrupted)?;
        // These attributes make a file much larger than its listed size.
        fs::create_dir_all(self.into.join(".git/info"))?;
        fs::write(
            self.into.join(".git/info/attributes"),
            "* -ident -working-tree-encoding\n",
        )?;
        Ok(())
    }

    fn fetch(&self, options: &[&str]) -> Result<(), CommitError> {
        let fetch = |name: &str| {
            // The next download tells the server only of commits that have a name.
            let names = format!("+{name}:refs/fetched/last");
            let mut arguments = vec!["fetch", "-q", "--no-tags"];
            arguments.extend_from_slice(options);
            arguments.extend(["--", self.address, names.as_str()]);
            self.git(&arguments, CommitError::Interrupted).map(drop)
        };
        match (fetch(self.commit), self.reference) {
            (Err(CommitError::Interrupted(_)), Some(name)) => {
                fetch(name)?;
                let gone =
                    |_: String| CommitError::Interrupted("the server no longer has this commit".into());
                self.git(&["cat-file", "-e", self.commit], gone).map(drop)
            }
            (result, _) => result,
        }
    }

    /// Searches the downloaded commits. A commit names its parents, so the push of a single one needs no further download.
    fn has_ancestor(&self) -> Result<bool, CommitError> {
        let is_ancestor = |id: &[u8]| self.ancestors.iter().any(|known| known.as_bytes() == id);
        // The lines of messages are indented.
        let commits = self.git(
            &["rev-list", "--header", self.commit, "--"],
            CommitError::Interrupted,
        )?;
        for line in BufReader::new(commits).split(b'\n') {
            if line?.strip_prefix(b"parent ").is_some_and(is_ancestor) {
                return Ok(true);
            }
        }
        Ok(is_ancestor(self.commit.as_bytes()))
    }

    /// Downloads older commits, and says why no ancestor was found. They come without files, so they stay out of [`Self::history`].
    fn history_gap(&self) -> Result<Option<&'static str>, CommitError> {
        self.init()?;
        let (shallow, objects) = (self.into.join(".git/shallow"), self.history.join("objects"));
        fs::write(&shallow, format!("{}\n", self.commit))?;
        fs::write(
            self.into.join(".git/objects/info/alternates"),
            objects.as_os_str().as_bytes(),
        )?;
        let step = self.search_step();
        for depth in DEPTHS {
            step.fetch(&[format!("--depth={depth}").as_str(), "--filter=tree:0"])?;
            if self.has_ancestor()? {
                return Ok(None);
            }
            if !fs::exists(&shallow)? {
                return Ok(Some("the branch was rewritten"));
            }
        }
        Ok(Some("the branch was rewritten, or has thousands of new commits"))
    }

    /// Checks the size of the commit before a file is written. Returns its submodules.
    fn check_size(&self) -> Result<Vec<PathBuf>, CommitError> {
        let list = self.git(
            &["ls-tree", "-r", "-t", "-l", "-z", self.commit],
            CommitError::Refused,
        )?;
        let (mut bytes, mut submodules) = (0_u64, Vec::new());
        for (count, entry) in (1_u64..).zip(BufReader::new(list).split(0)) {
            // MODE TYPE ID SIZE, a tab, and the path.
            let entry = entry?;
            let mut parts = entry.splitn(2, |&byte| byte == b'\t');
            let facts = String::from_utf8_lossy(parts.next().unwrap_or_default());
            let size = facts.rsplit(' ').next().and_then(|size| size.parse().ok());
            bytes = bytes.saturating_add(size.unwrap_or(0));
            if bytes > self.limits.bytes || count > self.limits.files {
                return Err(self.too_large());
            }
            if facts.contains(" commit ") {
                submodules.push(PathBuf::from(OsStr::from_bytes(parts.next().unwrap_or_default())));
            }
        }
        Ok(submodules)
    }

    fn too_large(&self) -> CommitError {
        CommitError::Refused(format!(
            "it has more than {} MiB or {} files and folders: move the needed files to a smaller repository",
            self.limits.bytes >> 20,
            self.limits.files
        ))
    }

    /// Runs `git`, and returns its output. `failure` makes the error from its messages.
    fn git(&self, arguments: &[&str], failure: fn(String) -> CommitError) -> Result<fs::File, CommitError> {
        let mut output = temporary_file().map_err(CommitError::Interrupted)?;
        let mut command = Command::new("git");
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            // Without this variable, curl looks for `.netrc` in the home folder from /etc/passwd.
            .env("HOME", self.into.join(".git/home"))
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .env("GIT_ATTR_NOSYSTEM", "1")
            // Git 3 creates repositories for SHA-256, which cannot fetch these commits.
            .env("GIT_DEFAULT_HASH", "sha1")
            .env("GIT_ALLOC_LIMIT", ALLOCATION_MAX)
            .args(SETTINGS.into_iter().flat_map(|setting| ["-c", setting]))
            .arg("-c")
            .arg(format!("include.path={}", self.settings))
            .args(arguments)
            .current_dir(self.into);
        let packed = || {
            let packs = files::entries_in(self.into.join(".git/objects/pack")).unwrap_or_default();
            let sizes = packs.iter().filter_map(|pack| Some(pack.metadata().ok()?.len()));
            sizes.sum::<u64>()
        };
        let earlier = packed();
        let is_too_large = || {
            packed().saturating_sub(earlier) > self.limits.bytes
                || output
                    .metadata()
                    .is_ok_and(|list| list.len() > self.limits.files * LISTED_BYTES)
        };
        let must_end = || (self.cancelled)() || is_too_large();
        let ended = supervise(&mut command, &output, Some(&must_end));
        if is_too_large() {
            return Err(self.too_large());
        }
        let (status, errors) = ended.map_err(CommitError::Interrupted)?;
        if !status.success() {
            return Err(failure(errors));
        }
        output.rewind()?;
        Ok(output)
    }
}

/// Gives the files the same modes on every host, whatever the umask is.
fn set_modes(root: &Path) -> io::Result<()> {
    let mut open = vec![root.to_owned()];
    while let Some(path) = open.pop() {
        let found = fs::symlink_metadata(&path)?;
        if found.is_dir() {
            open.extend(files::entries_in(&path)?.iter().map(fs::DirEntry::path));
        }
        if !found.is_symlink() {
            let mode = if found.permissions().mode() & 0o100 == 0 {
                0o644
            } else {
                0o755
            };
            fs::set_permissions(&path, fs::Permissions::from_mode(mode))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Git knows this setting from 2.47 on.
    #[test]
    fn a_repository_has_sha1_also_with_the_default_of_git_3() {
        let folder = tempfile::tempdir().unwrap();
        let settings = folder.path().join("settings");
        fs::write(&settings, "[init]\ndefaultObjectFormat = sha256\n").unwrap();
        let fetch = CommitFetch {
            address: "",
            commit: "",
            reference: None,
            ancestors: &[],
            settings: settings.to_str().unwrap(),
            limits: CommitLimits { bytes: 1, files: 1 },
            into: folder.path(),
            history: folder.path(),
            cancelled: &|| false,
        };
        fetch.init().unwrap();
        let format = fetch.git(&["rev-parse", "--show-object-format"], CommitError::Refused);
        assert_eq!(io::read_to_string(format.unwrap()).unwrap(), "sha1\n");
    }
}
