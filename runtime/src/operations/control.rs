//! Controls containers that were started: waits for their end, sends signals, pauses, stops and removes them.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use crate::operations::container::{LastRun, Runtime};
use crate::operations::error::{RemoveError, StopError};
use crate::resources::cgroup;
use crate::resources::freezer;
use crate::state::process_handle::{ended, open_process};
use crate::state::run_record;
use crate::state::state_dir::{self, EXIT, ExitStatus, IDENTITY, RunningProcesses};
use crate::sys;

/// Maximum time between SIGKILL and the end of the container.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time that the shim needs to write the exit status after its container has ended.
const SHIM_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two checks whether the shim has written the exit status of its ended container.
const STATUS_PAUSE: Duration = Duration::from_millis(1);
/// Maximum number of attempts to remove the folder of a container. A late writer adds one file, and renames it.
const REMOVALS_MAX: usize = 4;

/// Removes the folder of a container, and its identity last. Lists need the identity, so the next daemon finds an interrupted removal.
fn remove_folder(dir: &Path) -> io::Result<()> {
    remove_all_but_identity(dir)?;
    fs::remove_dir_all(dir)
}

fn remove_all_but_identity(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let removed = match entry.file_type() {
            _ if entry.file_name() == IDENTITY => continue,
            Ok(kind) if kind.is_dir() => fs::remove_dir_all(entry.path()),
            _ => fs::remove_file(entry.path()),
        };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Repeats the removal of a folder that got a file meanwhile: another caller of [`Runtime::wait`] that misses the exit status writes
/// it again.
fn despite_late_files(mut remove: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    for _ in 1..REMOVALS_MAX {
        match remove() {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            result => return result,
        }
    }
    remove()
}

impl Runtime {
    /// Waits for the end of a started container and returns its exit status.
    ///
    /// The wait begins with this call, not with the first poll. So the exit code outlasts a later removal of the container, if the
    /// container has ended already or the kernel is Linux 6.15 or newer.
    ///
    /// # Errors
    /// [`StopError::Unknown`] when the container does not exist or was never started.
    pub fn wait(&self, id: &str) -> impl Future<Output = Result<ExitStatus, StopError>> + use<> {
        let (dir, handover) = (self.dir(id), self.handover(id));
        let held = |run: RunningProcesses| (open_process(run.pid, run.pid_start), run);
        let running = run_record::try_running(&dir).map(|run| run.map(held));
        let exit = run_record::exit(&dir);
        let (runtime, id) = (self.clone(), id.to_owned());
        async move {
            if let Some(exit) = exit {
                return Ok(exit);
            }
            let exit = match running? {
                Some((container, run)) => runtime.end_of(&id, run, container).await,
                None => None,
            };
            let left = handover.exit.get().copied();
            let known = exit.filter(|exit| exit.code.is_some());
            known.or(left).or(exit).ok_or(StopError::Unknown { id })
        }
    }

    /// Waits for the end of one run, whose first process is `container`. `None` if a removal has taken its exit status away.
    async fn end_of(
        &self,
        id: &str,
        running: RunningProcesses,
        container: Option<OwnedFd>,
    ) -> Option<ExitStatus> {
        let dir = self.dir(id);
        let copy = container
            .as_ref()
            .and_then(|c| rustix::io::fcntl_dupfd_cloexec(c, 3).ok());
        if let Some(container) = container {
            ended(container).await;
        }
        // The shim writes the exit status immediately and cleans up afterwards.
        while state_dir::alive(running.shim, running.shim_start) {
            if let Some(exit) = self.exit_of(id, &running) {
                return Some(exit);
            }
            tokio::time::sleep(STATUS_PAUSE).await;
        }
        if let Some(exit) = self.exit_of(id, &running) {
            return Some(exit);
        }
        // The container was removed, or it continued without its killed shim.
        let code = copy.and_then(|fd| sys::exit_info(fd.as_fd())).map(sys::decode);
        // A power cut may have emptied the identity. The container has ended all the same.
        let cgroups = state_dir::identity(&dir)
            .ok()
            .flatten()
            .map(|known| known.cgroups);
        let memory_kills = cgroups.as_ref().map_or(0, cgroup::oom_kills);
        let exit = ExitStatus {
            code: code.map(|(c, _)| c),
            signal: code.and_then(|(_, s)| s),
            oom_killed: memory_kills > 0,
            memory_kills,
            finished_ms: state_dir::now_ms(),
        };
        if !dir.exists() {
            return code.map(|_| exit);
        }
        if state_dir::write(&dir, EXIT, &exit, true).is_err() && dir.exists() {
            let processes = running;
            self.last_runs().insert(id.into(), LastRun { processes, exit });
        }
        cgroups.iter().for_each(cgroup::remove);
        Some(exit)
    }

    /// Returns the exit status of one run of a container, also after [`Runtime::renew`] has deleted its file. `None` if
    /// it is not recorded yet.
    fn exit_of(&self, id: &str, run: &RunningProcesses) -> Option<ExitStatus> {
        let last = self
            .last_runs()
            .get(id)
            .filter(|last| last.processes == *run)
            .map(|last| last.exit);
        last.or_else(|| run_record::exit(&self.dir(id)))
    }

    /// Sends a signal to the first process of a container. Does nothing if the container has ended. SIGKILL also ends a
    /// paused container; other signals arrive when it continues.
    ///
    /// # Errors
    /// [`StopError`] when the container does not exist or the kernel refuses.
    pub fn signal(&self, id: &str, signal: i32) -> Result<(), StopError> {
        self.deliver(id, signal)?;
        if signal == libc::SIGKILL {
            self.resume(id)?;
        }
        Ok(())
    }

    /// Lets the processes of a container continue if they are paused. A signal that was sent before arrives first.
    fn resume(&self, id: &str) -> Result<(), StopError> {
        let known = state_dir::identity(&self.dir(id))
            .ok()
            .flatten()
            .map(|known| known.cgroups);
        let Some(cgroups) = known.or_else(|| self.present_freezer(id)) else {
            return Ok(());
        };
        freezer::resume(&cgroups).map_err(|source| StopError::Freeze {
            id: id.into(),
            action: "continue",
            source,
        })
    }

    /// Pauses all processes of a container, or lets them continue. Does nothing if the container already is in the wanted
    /// state. This blocks the calling thread for up to 2 seconds, usually for less than a millisecond. It first waits for the end of a
    /// [`crate::Hold`].
    ///
    /// # Errors
    /// [`StopError`] if the container is not running, or if the kernel cannot pause all processes. They continue then.
    pub fn freeze(&self, id: &str, frozen: bool) -> Result<(), StopError> {
        let dir = self.dir(id);
        let unknown = || StopError::Unknown { id: id.into() };
        if !dir.exists() {
            return Err(unknown());
        }
        let _turn = self.freezer_turns().take(&[id.to_owned()]);
        let check_runs = || {
            self.runs(id)
                .then_some(())
                .ok_or_else(|| StopError::NotRunning { id: id.into() })
        };
        check_runs()?;
        let done = if frozen {
            let identity = state_dir::identity(&dir)?.ok_or_else(unknown)?;
            freezer::pause(&identity.cgroups).map_err(|source| StopError::Freeze {
                id: id.into(),
                action: "pause",
                source,
            })
        } else {
            self.resume(id)
        };
        // The cgroups of a container that ends at the same time vanish.
        done.or_else(|error| check_runs().and(Err(error)))
    }

    fn deliver(&self, id: &str, signal: i32) -> Result<(), StopError> {
        let dir = self.dir(id);
        let Some(running) = run_record::try_running(&dir)? else {
            return if dir.exists() {
                Ok(())
            } else {
                Err(StopError::Unknown { id: id.into() })
            };
        };
        match open_process(running.pid, running.pid_start) {
            None => Ok(()),
            Some(fd) => match sys::pidfd_signal(fd.as_fd(), signal) {
                Err(e) if e.raw_os_error() == Some(libc::ESRCH) => Ok(()),
                other => other.map_err(|source| StopError::Kernel {
                    id: id.into(),
                    source,
                }),
            },
        }
    }

    /// Sends `signal` to a container and waits until it ends. If the container still runs after `grace`, it is killed
    /// with SIGKILL. A paused container continues before.
    ///
    /// Returns the exit status, also for a container that had already ended. Returns `None` for a container that was
    /// never started; it must be renewed before a start.
    ///
    /// # Errors
    /// [`StopError::Stuck`] if the container does not end in time after SIGKILL.
    pub async fn stop(
        &self,
        id: &str,
        signal: i32,
        grace: Duration,
    ) -> Result<Option<ExitStatus>, StopError> {
        let dir = self.dir(id);
        if run_record::try_running(&dir)?.is_none() {
            self.waiting().remove(id);
            return if dir.exists() {
                Ok(None)
            } else {
                Err(StopError::Unknown { id: id.into() })
            };
        }
        if !grace.is_zero() {
            self.deliver(id, signal)?;
            self.resume(id)?;
            if let Ok(exit) = tokio::time::timeout(grace, self.wait(id)).await {
                return exit.map(Some);
            }
        }
        self.signal(id, libc::SIGKILL)?;
        match tokio::time::timeout(KILL_TIMEOUT + SHIM_TIMEOUT, self.wait(id)).await {
            Ok(exit) => exit.map(Some),
            Err(_) => Err(StopError::Stuck {
                id: id.into(),
                seconds: KILL_TIMEOUT.as_secs() + SHIM_TIMEOUT.as_secs(),
            }),
        }
    }

    /// Stops a container as [`Runtime::stop`] does, because the host shuts down. Its exit code is recorded as lost, because the
    /// program did not end by itself: 0 would mean that its work is done.
    ///
    /// # Errors
    /// Those of [`Runtime::stop`].
    pub async fn interrupt(&self, id: &str, signal: i32, grace: Duration) -> Result<(), StopError> {
        let Some(exit) = self.stop(id, signal, grace).await? else {
            return Ok(());
        };
        let lost = ExitStatus { code: None, ..exit };
        // If this fails, the real exit code stays.
        let _ = state_dir::write(&self.dir(id), EXIT, &lost, true);
        Ok(())
    }

    /// Removes a container and its files. A running container is killed first. A missing container is not an error.
    ///
    /// # Errors
    /// [`RemoveError`] when the container does not end or its folder cannot be removed.
    pub async fn remove(&self, id: &str) -> Result<(), RemoveError> {
        let dir = self.dir(id);
        self.waiting().remove(id);
        let last = self.last_runs().remove(id).map(|last| last.processes);
        if !dir.exists() {
            return Ok(());
        }
        let exit = self.stop(id, libc::SIGKILL, Duration::ZERO).await?;
        for run in last.into_iter().chain(run_record::running(&dir)) {
            if let Some(shim) = open_process(run.shim, run.shim_start) {
                ended(shim).await;
            }
        }
        if let Ok(Some(mut identity)) = state_dir::identity(&dir) {
            // Without a record of its start, the container may still have processes.
            let found = exit.is_none().then(|| run_record::search(&dir).ok()).flatten();
            let shim = found.and_then(|run| open_process(run.shim, run.shim_start));
            if exit.is_none() {
                identity.cgroups.outlives = true;
                let _ = freezer::resume(&identity.cgroups);
            }
            cgroup::remove(&identity.cgroups);
            if let Some(shim) = shim {
                // The shim writes the exit status into the folder.
                let _ = tokio::time::timeout(KILL_TIMEOUT + SHIM_TIMEOUT, ended(shim)).await;
            }
            if (identity.cgroups.writes.iter()).any(|(file, _)| file.ends_with("memory.low")) {
                self.sum_up_reservations().await;
            }
            if let Some(layout) = self.docker_layout() {
                layout.remove(&identity.docker_id);
            }
        }
        let (path, handover) = (dir.clone(), self.handover(id));
        if let Some(exit) = exit {
            let _ = handover.exit.set(exit);
        }
        let _ = handover.log_files.set(crate::logs::open_files(&dir));
        let removed = tokio::task::spawn_blocking(move || despite_late_files(|| remove_folder(&path)));
        let removed = removed.await;
        self.end_handover(id);
        match removed {
            Ok(Err(source)) if source.kind() != io::ErrorKind::NotFound => Err(RemoveError::Folder {
                id: id.into(),
                path: dir,
                source,
            }),
            Ok(_) | Err(_) => {
                // On a full disk, the stop above has kept the exit status in memory.
                self.last_runs().remove(id);
                Ok(())
            }
        }
    }

    /// Deletes the changed files of an ended container. The log and the exit status of the container stay.
    pub fn trim(&self, id: &str) {
        let dir = self.dir(id);
        let (changes, discarded) = (state_dir::changes_folder(&dir), dir.join("discarded"));
        // Nobody may take over a part of the files.
        let _ = fs::rename(&changes, &discarded);
        for folder in [discarded, changes, dir.join("work")] {
            let _ = fs::remove_dir_all(folder);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_identity_outlasts_the_other_files() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a");
        fs::create_dir_all(dir.join("diff/etc")).unwrap();
        for name in [IDENTITY, EXIT] {
            fs::write(dir.join(name), "{}").unwrap();
        }
        remove_all_but_identity(&dir).unwrap();
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        assert!(dir.join(IDENTITY).exists());
        remove_folder(&dir).unwrap();
        assert!(!dir.exists());
    }

    #[test]
    fn a_removal_is_repeated_a_few_times_if_the_folder_gets_new_files() {
        for (failures, is_removed) in [(REMOVALS_MAX - 1, true), (REMOVALS_MAX, false)] {
            let mut errors = (0..failures).map(|_| io::Error::from_raw_os_error(libc::ENOTEMPTY));
            let result = despite_late_files(|| errors.next().map_or(Ok(()), Err));
            assert_eq!(result.is_ok(), is_removed, "{failures} failures");
        }
    }
}
