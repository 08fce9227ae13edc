//! Runs each request in a child process, so that its memory, its threads and a panic of rustic stay out of the daemon.
//!
//! The request is one line on the standard input of the child, and its reports are lines on its standard output. The child ends when
//! its standard input closes: the daemon has cancelled the request, or has died.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit};
use rustix::thread::CpuSet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::activity::Activity;
use crate::operation::perform;
use crate::request::{RepositoryAnswer, RepositoryOperation, RepositoryRequest};

/// The only argument of the child.
const ARGUMENT: &str = "__backup";
/// The variables of the daemon that the child gets: those for proxies and for the certificates of the host.
const INHERITED: [&str; 8] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
];
/// Maximum length of a line in bytes. The longest is a list of backups.
const LINE_MAX: u64 = 16 << 20;
/// Time between two reports of progress.
const REPORT_EVERY: Duration = Duration::from_millis(250);
/// A child that does nothing for so long hangs, for example on a lost file server. It is longer than all tries of a request to S3.
const SILENCE_MAX: Duration = Duration::from_secs(20 * 60);
/// Time in which a cancelled child may remove its lock.
const GRACE: Duration = Duration::from_secs(5);
/// Number of CPUs that the child uses. rustic starts threads for each, and they hold some 10 MiB.
const CPUS_MAX: usize = 4;
/// The nice value of the child. The priority of its disk requests follows from it.
const NICE: i32 = 10;

/// Why a request to a repository has no answer.
#[derive(Debug, thiserror::Error)]
pub enum BackupProcessError {
    /// The host has refused a process or a thread.
    #[error("cannot start the process for backups")]
    Start(#[source] io::Error),
    /// The child hangs.
    #[error("the repository or the disk has not answered for a long time: check both")]
    Silent,
    /// The child has died with this status.
    #[error("the process for backups has ended early ({0}): see the log and the free memory of the node")]
    EndedEarly(String),
    /// The watcher has cancelled the request.
    #[error("the work was cancelled")]
    Cancelled,
    /// The child has reported this failure.
    #[error("{0}")]
    Failed(String),
}

#[derive(Serialize, Deserialize)]
enum ChildReport {
    /// The bytes that are done, and the bytes in all.
    Progress(u64, u64),
    Ended(Result<RepositoryAnswer, String>),
}

fn write_line(mut pipe: impl Write, value: &impl Serialize) -> io::Result<()> {
    pipe.write_all(&[serde_json::to_vec(value)?, vec![b'\n']].concat())?;
    pipe.flush()
}

fn read_line<T: DeserializeOwned>(pipe: impl BufRead) -> Option<T> {
    let mut line = Vec::new();
    pipe.take(LINE_MAX).read_until(b'\n', &mut line).ok()?;
    serde_json::from_slice(&line).ok()
}

/// Does a request in a child process, and blocks until it has ended. The program must call [`run_backup_process`] when it starts.
///
/// `watcher` gets the bytes that are done and the bytes in all (zero: unknown) four times a second. It returns `false` to cancel.
///
/// # Errors
/// One sentence with the cause and the way out. It names neither the volume nor a value of the secret.
pub fn ask_repository(
    request: &RepositoryRequest,
    watcher: &dyn Fn(u64, u64) -> bool,
) -> Result<RepositoryAnswer, BackupProcessError> {
    // After an upgrade, the path of the program leads to another version.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("rswarm").arg(ARGUMENT).env_clear();
    command.envs(
        INHERITED
            .iter()
            .filter_map(|name| Some((name, std::env::var_os(name)?))),
    );
    // With an arena for each thread, glibc would keep the freed packs of each.
    command.env("TZ", "UTC0").env("MALLOC_ARENA_MAX", "2");
    if matches!(
        request.operation,
        RepositoryOperation::List | RepositoryOperation::Secrets { .. }
    ) {
        // A list reads many small files, and rustic asks for one in each thread.
        command.env("RAYON_NUM_THREADS", "16");
    }
    supervise(command, request, watcher, SILENCE_MAX)
}

fn supervise(
    mut command: Command,
    request: &RepositoryRequest,
    watcher: &dyn Fn(u64, u64) -> bool,
    silence_max: Duration,
) -> Result<RepositoryAnswer, BackupProcessError> {
    command
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = command.spawn().map_err(BackupProcessError::Start)?;
    let (sender, reports) = mpsc::sync_channel(1);
    let mut output = child.stdout.take().map(BufReader::new);
    let read = move || {
        while output
            .as_mut()
            .and_then(read_line)
            .is_some_and(|report| sender.send(report).is_ok())
        {}
    };
    let result = thread::Builder::new()
        .spawn(read)
        .map_err(BackupProcessError::Start)
        .and_then(|_| {
            // A child that cannot take the request has ended, which the next step finds.
            let _ = child.stdin.as_mut().map(|input| write_line(input, request));
            follow(&mut child, &reports, watcher, silence_max)
        });
    drop(child.stdin.take());
    let deadline = Instant::now() + GRACE;
    while reports
        .recv_timeout(deadline.saturating_duration_since(Instant::now()))
        .is_ok()
    {}
    let _ = child.kill();
    // A process that waits for a file server may not end even now.
    let _ = thread::Builder::new().spawn(move || child.wait());
    result
}

fn follow(
    child: &mut Child,
    reports: &Receiver<ChildReport>,
    watcher: &dyn Fn(u64, u64) -> bool,
    silence_max: Duration,
) -> Result<RepositoryAnswer, BackupProcessError> {
    let (mut progress, mut heard) = ((0, 0), Instant::now());
    while watcher(progress.0, progress.1) {
        match reports.recv_timeout(REPORT_EVERY) {
            Ok(ChildReport::Ended(result)) => return result.map_err(BackupProcessError::Failed),
            Ok(ChildReport::Progress(done, total)) => (progress, heard) = ((done, total), Instant::now()),
            Err(RecvTimeoutError::Timeout) if heard.elapsed() < silence_max => {}
            Err(RecvTimeoutError::Timeout) => return Err(BackupProcessError::Silent),
            Err(RecvTimeoutError::Disconnected) => {
                let _ = child.kill();
                let status = child
                    .wait()
                    .map_or_else(|e| e.to_string(), |status| status.to_string());
                return Err(BackupProcessError::EndedEarly(status));
            }
        }
    }
    Err(BackupProcessError::Cancelled)
}

/// Makes this process give way to the services of the node. Each step may fail without harm.
fn give_way() {
    let _ = rustix::thread::set_name(c"rswarm-backup");
    let _ = rustix::process::setpriority_process(None, NICE);
    let _ = std::fs::write("/proc/self/oom_score_adj", "500");
    let maximum = rustix::process::getrlimit(Resource::Nofile).maximum;
    let _ = rustix::process::setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
    if let Ok(allowed) = rustix::thread::sched_getaffinity(None) {
        let all: Vec<_> = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)).collect();
        // Backups that run at the same time should not all take the first CPUs.
        let first = std::process::id() as usize % all.len().max(1);
        let mut chosen = CpuSet::new();
        all.iter()
            .cycle()
            .skip(first)
            .take(CPUS_MAX)
            .for_each(|cpu| chosen.set(*cpu));
        let _ = rustix::thread::sched_setaffinity(None, &chosen);
    }
}

/// Does the request of a daemon if one has started this process for it, and then exits. Otherwise it returns immediately.
pub fn run_backup_process() {
    if !std::env::args_os().skip(1).eq([ARGUMENT]) {
        return;
    }
    give_way();
    let Some(request) = read_line::<RepositoryRequest>(io::stdin().lock()) else {
        std::process::exit(1);
    };
    // After a panic of one thread, the others may wait for it for ever.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::exit(70);
    }));
    let activity = Activity::default();
    let (watched, reported) = (activity.clone(), activity.clone());
    thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        // A new daemon may change the mirror from now on, so no snapshot may follow.
        watched.fail(BackupProcessError::Cancelled.to_string());
        thread::sleep(GRACE);
        std::process::exit(1);
    });
    thread::spawn(move || {
        let mut last = [0; 3];
        loop {
            thread::sleep(REPORT_EVERY);
            let now = reported.progress();
            if std::mem::replace(&mut last, now) != now {
                let _ = write_line(io::stdout().lock(), &ChildReport::Progress(now[0], now[1]));
            }
        }
    });
    let result = perform(&request, &activity);
    let _ = write_line(io::stdout().lock(), &ChildReport::Ended(result));
    std::process::exit(0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_is_followed_until_it_answers_dies_hangs_or_is_cancelled() {
        let request = RepositoryRequest {
            repository: "/r".into(),
            secret: Vec::new(),
            operation: RepositoryOperation::List,
        };
        for (script, silence_ms, words) in [
            (
                r#"echo '{"Progress":[1,9]}'; echo '{"Ended":{"Err":"no key"}}'"#,
                60_000,
                "no key",
            ),
            (r#"echo '{"Progress":[5,9]}'; read end"#, 60_000, "cancelled"),
            ("kill -9 $$", 60_000, "ended early (signal: 9"),
            ("read end", 0, "has not answered"),
        ] {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("read request; {script}")]);
            let why = supervise(
                command,
                &request,
                &|done, _| done < 5,
                Duration::from_millis(silence_ms),
            )
            .map_err(causes::chain)
            .unwrap_err();
            assert!(why.contains(words), "{script}: {why}");
        }
    }
}
