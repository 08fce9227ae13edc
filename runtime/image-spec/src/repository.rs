//! Git repositories as build contexts, and as sources of `ADD`.

mod untrusted;

use std::cell::Cell;
use std::io::{self, Read};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use std::{fmt, fs};

use crate::tether::Tether;

pub use untrusted::{CommitError, CommitFetch, CommitLimits};

/// Interval at which a running `git` is checked.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// Number of lines of `git` that an error message contains. `ssh` tells the cause before three general lines of `git`.
const LINES: usize = 10;
/// Maximum duration of one `git` command that nobody watches in a terminal.
const TIME_MAX: Duration = Duration::from_secs(3600);
/// Time after which a server that sends nothing over HTTP is given up, in seconds.
const SILENCE_LIMIT: &str = "60";
/// Maximum length of the output of `git` that is read, in bytes.
const OUTPUT_MAX: u64 = 64 << 10;
/// Most bytes of messages from one `git` command. It passes on those of the server, which could fill the disk.
const ERRORS_MAX: u64 = 16 << 20;
/// Protocols that `git` may use. Others, such as `ext` and `file`, could run programs or read files of this host.
const PROTOCOLS: &str = "git:http:https:ssh";
/// Environment variables that would lead `git` to another repository. Git sets them for hooks.
const REPOSITORY_VARIABLES: [&str; 8] = [
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_COMMON_DIR",
    "GIT_INDEX_FILE",
    "GIT_OBJECT_DIRECTORY",
    "GIT_ALTERNATE_OBJECT_DIRECTORIES",
    "GIT_PREFIX",
    "GIT_SHALLOW_FILE",
];
/// Minimum length of the beginning of a commit ID.
const COMMIT_MIN: usize = 7;

/// A folder in a Git repository, as users write it: `https://example.com/shop.git#v2:web`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repository {
    address: String,
    /// Branch, tag or commit; empty: the default branch.
    reference: String,
    /// Folder in the repository; empty: the whole.
    folder: String,
}

/// Why a repository was not fetched. It keeps only texts, from which the login in the address was removed.
#[derive(Debug, thiserror::Error)]
#[error("cannot fetch the repository {address}: {problem}{}", advice(problem))]
pub struct RepositoryError {
    address: String,
    problem: String,
}

/// The files of a repository.
#[derive(Debug)]
pub struct RepositoryFiles {
    /// Folder with the files.
    pub folder: PathBuf,
    /// ID of the commit.
    pub commit: String,
}

impl RepositoryFiles {
    /// Whether this text is the ID of the commit, or the beginning of it.
    pub fn is_commit(&self, id: &str) -> bool {
        id.len() >= COMMIT_MIN && self.commit.starts_with(id)
    }
}

/// The address, without the user name and password in it.
impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.without_password(&self.address))
    }
}

impl Repository {
    /// Reads the address of a repository. Returns `None` for other texts, such as paths and addresses of files.
    pub fn read(text: &str) -> Option<Self> {
        let address = text.split('#').next().unwrap_or_default();
        let is_web = address.starts_with("http://") || address.starts_with("https://");
        let is_repository = ["git://", "ssh://", "git@"]
            .iter()
            .any(|start| address.starts_with(start))
            || is_web && address.ends_with(".git");
        is_repository.then(|| Self::of(text))
    }

    /// Reads a build context. In contrast to [`Self::read`], `github.com/OWNER/NAME` is an address too.
    pub fn read_context(text: &str) -> Option<Self> {
        if text.starts_with("github.com/") {
            return Some(Self::of(&format!("https://{text}")));
        }
        Self::read(text)
    }

    fn of(text: &str) -> Self {
        let (address, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (reference, folder) = fragment.split_once(':').unwrap_or((fragment, ""));
        Self {
            address: address.to_owned(),
            reference: reference.to_owned(),
            folder: folder.to_owned(),
        }
    }

    /// Removes the user name and password in the address from a text.
    fn without_password(&self, text: &str) -> String {
        let host = self.address.split_once("://").map_or("", |(_, rest)| rest);
        let host = host.split('/').next().unwrap_or_default();
        match host.rsplit_once('@') {
            Some((login, _)) => text.replace(&format!("{login}@"), ""),
            None => text.to_owned(),
        }
    }

    /// Downloads the files into an empty folder. Blocks until they are there.
    ///
    /// `cancelled` is called from time to time, and ends the download when it returns true. `None` is for a command in a terminal: the
    /// terminal ends `git` as well, and `ssh` may ask there for a password.
    ///
    /// # Errors
    /// [`RepositoryError`]; the folder may contain a part of the files.
    pub fn fetch(
        &self,
        into: &Path,
        cancelled: Option<&dyn Fn() -> bool>,
    ) -> Result<RepositoryFiles, RepositoryError> {
        let is_interrupted = Cell::new(false);
        let asks_nobody = cancelled.is_some() && !has_own_ssh(into);
        let ssh = asks_nobody.then_some("ssh -o BatchMode=yes -o ConnectTimeout=60");
        let git = |arguments: &[&str]| {
            if is_interrupted.get() {
                return Err("it was interrupted".to_owned());
            }
            let (status, output) = run_git(into, arguments, ssh, cancelled)?;
            is_interrupted.set(status.signal().is_some());
            if status.success() { Ok(output) } else { Err(output) }
        };
        let fetched = self.fetch_files(into, &git);
        fetched.map_err(|problem| RepositoryError {
            address: self.to_string(),
            problem: self.without_password(&problem),
        })
    }

    fn fetch_files(
        &self,
        into: &Path,
        git: &dyn Fn(&[&str]) -> Result<String, String>,
    ) -> Result<RepositoryFiles, String> {
        let reference = match self.reference.as_str() {
            "" => "HEAD",
            name if name.starts_with('-') => {
                return Err(format!("{name} is not the name of a branch or tag"));
            }
            name => name,
        };
        // Git 3 creates repositories for SHA-256, which few servers have. GIT_DEFAULT_HASH still wins.
        git(&["-c", "init.defaultObjectFormat=sha1", "init", "-q"])?;
        // Addresses of submodules may be relative to this one.
        git(&["config", "remote.origin.url", &self.address])?;
        let mut names = vec!["FETCH_HEAD".to_owned()];
        if let Err(problem) = git(&["fetch", "-q", "--depth=1", "--", &self.address, reference]) {
            // Some servers have no part of the history alone, and some do not find a commit by its ID.
            names = self
                .fetch_history(reference, git)
                .map_err(|missing| missing.unwrap_or(problem))?;
        }
        let mut tried = names
            .iter()
            .map(|name| git(&["checkout", "-q", "--detach", name, "--"]));
        if !tried.any(|result| result.is_ok()) {
            return Err(format!("it has no branch, tag or commit {reference}"));
        }
        let has_modules = into.join(".gitmodules").exists();
        if has_modules {
            git(&["submodule", "update", "-q", "--init", "--recursive", "--depth=1"])?;
        }
        let commit = git(&["rev-parse", "HEAD"])?.trim().to_owned();
        // As in Docker, an image does not get the history.
        remove_histories(into, has_modules).map_err(|error| format!("cannot remove its history: {error}"))?;
        Ok(RepositoryFiles {
            folder: self.folder_in(into)?,
            commit,
        })
    }

    /// Downloads all branches and tags. Returns the names that `reference` may have then.
    ///
    /// # Errors
    /// Why the repository has no such reference; `None` if the repository cannot be read, which the caller knows already.
    fn fetch_history(
        &self,
        reference: &str,
        git: &dyn Fn(&[&str]) -> Result<String, String>,
    ) -> Result<Vec<String>, Option<String>> {
        let listed = git(&["ls-remote", "-q", "--", &self.address, reference]).map_err(|_| None)?;
        let may_be_commit = reference.len() >= COMMIT_MIN && reference.bytes().all(|b| b.is_ascii_hexdigit());
        if listed.is_empty() && !may_be_commit {
            return Err(Some(format!("it has no branch, tag or commit {reference}")));
        }
        let (branches, tags) = (
            "+refs/heads/*:refs/fetched/heads/*",
            "+refs/tags/*:refs/fetched/tags/*",
        );
        git(&["fetch", "-q", "--", &self.address, "HEAD", branches, tags]).map_err(Some)?;
        if reference == "HEAD" {
            return Ok(vec!["FETCH_HEAD".to_owned()]);
        }
        let places = ["refs/fetched/heads/", "refs/fetched/tags/", ""];
        Ok(places.map(|place| format!("{place}{reference}")).into())
    }

    /// Finds the folder that the user wants. A link cannot lead out of the repository.
    fn folder_in(&self, root: &Path) -> Result<PathBuf, String> {
        let root = root.canonicalize().map_err(|error| error.to_string())?;
        let folder = root.join(self.folder.trim_start_matches('/')).canonicalize();
        let folder = folder
            .ok()
            .filter(|folder| folder.starts_with(&root) && folder.is_dir());
        folder.ok_or_else(|| format!("it has no folder {}", self.folder))
    }
}

/// Removes the history of a repository, and those of its submodules. Links are not followed: they may lead anywhere.
fn remove_histories(folder: &Path, has_modules: bool) -> io::Result<()> {
    let mut open = vec![folder.to_owned()];
    while let Some(folder) = open.pop() {
        let history = folder.join(".git");
        match fs::symlink_metadata(&history) {
            Ok(found) if found.is_dir() => fs::remove_dir_all(&history)?,
            Ok(_) => fs::remove_file(&history)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        if has_modules {
            for entry in fs::read_dir(&folder)? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    open.push(entry.path());
                }
            }
        }
    }
    Ok(())
}

/// What the user can do about a problem that `git` reports.
fn advice(problem: &str) -> &'static str {
    [
        (
            "has changed and you have requested strict checking",
            "; ask the administrator of that server for its new key, because somebody may pretend to be the server",
        ),
        (
            "Host key verification failed",
            "; this user has never connected to that server: add its key to ~/.ssh/known_hosts, for example with ssh-keyscan",
        ),
        (
            "Permission denied (publickey",
            "; the server does not know the SSH keys of this user",
        ),
        (
            "could not read Username",
            "; the repository does not exist, or it needs a login: https://USER:TOKEN@HOST/...",
        ),
    ]
    .into_iter()
    .find(|(part, _)| problem.contains(part))
    .map_or("", |(_, advice)| advice)
}

/// Runs `git` in a folder. Returns its output, or the last lines of its errors if it fails. `ssh` is the command with which it connects
/// by SSH; `None`: the usual one.
fn run_git(
    folder: &Path,
    arguments: &[&str],
    ssh: Option<&str>,
    cancelled: Option<&dyn Fn() -> bool>,
) -> Result<(ExitStatus, String), String> {
    let mut output = temporary_file()?;
    let mut command = Command::new("git");
    command.args(arguments).current_dir(folder);
    if let Some(ssh) = ssh {
        command.env("GIT_SSH_COMMAND", ssh);
    }
    match supervise(&mut command, &output, cancelled)? {
        (status, _) if status.success() => Ok((status, text_of(&mut output)?)),
        failed => Ok(failed),
    }
}

fn temporary_file() -> Result<fs::File, String> {
    tempfile::tempfile().map_err(|error| format!("cannot create a temporary file: {error}"))
}

/// Runs a `git` command that prints into `output`. Returns the last lines of its errors.
fn supervise(
    command: &mut Command,
    output: &fs::File,
    cancelled: Option<&dyn Fn() -> bool>,
) -> Result<(ExitStatus, String), String> {
    let mut errors = temporary_file()?;
    let copy = |file: &fs::File| file.try_clone().map_err(|error| error.to_string());
    command
        .env("GIT_ALLOW_PROTOCOL", PROTOCOLS)
        // A question for a password would wait for ever.
        .env("GIT_TERMINAL_PROMPT", "0")
        .stdin(Stdio::null())
        .stdout(copy(output)?)
        .stderr(copy(&errors)?);
    for name in REPOSITORY_VARIABLES {
        command.env_remove(name);
    }
    let tether = cancelled.map(|_| Tether::start(Path::new("/"), "")).transpose();
    let tether = tether.map_err(|error| format!("cannot start /bin/sh for git: {error}"))?;
    if let Some(tether) = &tether {
        command
            .process_group(tether.group())
            .env("GIT_HTTP_LOW_SPEED_LIMIT", "1")
            .env("GIT_HTTP_LOW_SPEED_TIME", SILENCE_LIMIT);
    }
    let began = Instant::now();
    let mut process = command.spawn().map_err(|error| {
        format!("cannot start git: {error}; install it, or clone the repository and build from the folder")
    })?;
    let status = loop {
        match process.try_wait().map_err(|error| error.to_string())? {
            Some(status) => break status,
            None if cancelled.is_some_and(|cancelled| cancelled()) => {
                end_group(tether.as_ref(), &mut process);
                return Err("the build was cancelled".to_owned());
            }
            None if cancelled.is_some() && began.elapsed() > TIME_MAX => {
                end_group(tether.as_ref(), &mut process);
                return Err(format!("it took more than {} minutes", TIME_MAX.as_secs() / 60));
            }
            None if cancelled.is_some() && errors.metadata().is_ok_and(|file| file.len() > ERRORS_MAX) => {
                end_group(tether.as_ref(), &mut process);
                return Err("its server sends messages without end".to_owned());
            }
            None => pause_for(&process),
        }
    };
    let errors = text_of(&mut errors)?;
    let lines: Vec<&str> = errors.lines().filter(|line| !line.trim().is_empty()).collect();
    Ok((status, lines[lines.len().saturating_sub(LINES)..].join("; ")))
}

/// Waits until the next check, or until the process ends. Most commands of `git` take only a few milliseconds.
#[cfg(target_os = "linux")]
fn pause_for(process: &Child) {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use rustix::process::{Pid, PidfdFlags, pidfd_open};

    let limit = Timespec::try_from(CHECK_EVERY).expect("the interval is short");
    let waited = pidfd_open(Pid::from_child(process), PidfdFlags::empty())
        .and_then(|end| poll(&mut [PollFd::new(&end, PollFlags::IN)], Some(&limit)));
    if waited.is_err() {
        thread::sleep(CHECK_EVERY);
    }
}

#[cfg(not(target_os = "linux"))]
fn pause_for(_: &Child) {
    thread::sleep(CHECK_EVERY);
}

/// Ends `git` and the programs that it has started, which would go on without it.
fn end_group(tether: Option<&Tether>, process: &mut Child) {
    if let Some(tether) = tether {
        tether.kill();
    }
    let _ = process.wait();
}

/// Whether this user has chosen how `git` connects by SSH, for example with a key for deployments.
fn has_own_ssh(folder: &Path) -> bool {
    let has_variable = ["GIT_SSH_COMMAND", "GIT_SSH"]
        .iter()
        .any(|name| std::env::var_os(name).is_some());
    let mut asked = Command::new("git");
    asked.args(["config", "core.sshCommand"]).current_dir(folder);
    has_variable || asked.output().is_ok_and(|answer| answer.status.success())
}

fn text_of(file: &mut fs::File) -> Result<String, String> {
    use std::io::Seek;
    let mut bytes = Vec::new();
    let read = file
        .rewind()
        .and_then(|()| file.take(OUTPUT_MAX).read_to_end(&mut bytes));
    read.map_err(|error| format!("cannot read the output of git: {error}"))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_are_removed_only_in_the_repository() {
        let folder = tempfile::tempdir().expect("a folder");
        let (other, own) = (folder.path().join("other/.git"), folder.path().join("own"));
        for made in [&other, &own.join(".git"), &own.join("a/module\nx")] {
            fs::create_dir_all(made).expect("a folder");
        }
        fs::write(own.join("a/module\nx/.git"), "gitdir: ../..").expect("a file");
        std::os::unix::fs::symlink("../../other", own.join("a/module")).expect("a link");
        remove_histories(&own, true).expect("removed");
        assert!(other.exists());
        assert!(!own.join(".git").exists() && !own.join("a/module\nx/.git").exists());
    }

    #[test]
    fn addresses_of_repositories_are_read_as_in_docker() {
        let read = |text| {
            let repository = Repository::read_context(text)?;
            Some((repository.address, repository.reference, repository.folder))
        };
        let parts = |a: &str, b: &str, c: &str| Some((a.to_owned(), b.to_owned(), c.to_owned()));
        for (text, wanted) in [
            ("https://h.test/a.git", parts("https://h.test/a.git", "", "")),
            (
                "https://h.test/a.git#v2:web",
                parts("https://h.test/a.git", "v2", "web"),
            ),
            ("git@h.test:a/b#:web", parts("git@h.test:a/b", "", "web")),
            ("ssh://git@h.test/a", parts("ssh://git@h.test/a", "", "")),
            ("github.com/a/b#main", parts("https://github.com/a/b", "main", "")),
            ("https://h.test/a.tar", None),
            ("github.com", None),
            ("./a.git", None),
        ] {
            assert_eq!(read(text), wanted, "{text}");
        }
        let secret = Repository::read("https://me:token@h.test/a.git").expect("an address");
        assert_eq!(secret.without_password("no me:token@h.test, me"), "no h.test, me");
        assert_eq!(Repository::read("github.com/a/b"), None, "a path of a Go module");
    }
}
