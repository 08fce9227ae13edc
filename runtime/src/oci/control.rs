//! Starts, signals, pauses and deletes containers.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::mount::UnmountFlags;

use super::cgroups;
use super::error::OciError;
use super::spec::{self, CONFIG, Config, NamespaceKind};
use super::store::{Container, ProcessId, START, Status, Store, at_start_socket};
use crate::hooks;
use crate::launch::launch_failure::LaunchFailure;
use crate::resources::cgroup;
use crate::resources::freezer;
use crate::state::process_handle::open_process;
use crate::state::state_dir;
use crate::sys;

/// Maximum time that a forced deletion waits for the end of the first process.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

impl Store {
    /// Starts the program of a created container.
    ///
    /// # Errors
    /// [`OciError`] if the container is in another state, or if its program or a hook cannot run.
    pub fn start(&self, id: &str) -> Result<(), OciError> {
        let container = self.find(id)?;
        match container.status() {
            Status::Created => {}
            Status::Stopped => return Err(format!("cannot start a container that has stopped: {id}").into()),
            Status::Creating | Status::Running | Status::Paused => {
                return Err(format!("cannot start an already running container: {id}").into());
            }
        }
        let config = container.config()?;
        let started = wake(&container);
        let _ = fs::remove_file(container.folder.join(START));
        started?;
        let pid = container.record.init.map_or(0, |init| init.pid);
        let state = container.state_for_hooks(Status::Running, pid);
        hooks::run(&config.hooks.poststart, "poststart", &state).map_err(|problem| {
            let _ = i32::try_from(pid).map(|pid| sys::kill(pid, libc::SIGKILL));
            problem.into()
        })
    }

    /// Sends a signal to the first process of a container, or to `all` its processes.
    ///
    /// # Errors
    /// [`OciError`] if the container is not running.
    pub fn kill(&self, id: &str, signal: i32, all: bool) -> Result<(), OciError> {
        let container = self.find(id)?;
        // Without a process namespace of its own, the others continue when the first one is killed.
        let shares_processes = container.record.cgroups.outlives;
        if all || shares_processes && signal == libc::SIGKILL {
            let found = cgroup::members(&container.record.cgroups);
            for pid in &found {
                let _ = i32::try_from(*pid).map(|pid| sys::kill(pid, signal));
            }
            if all || !found.is_empty() {
                return Ok(());
            }
        }
        let init = container
            .init()
            .and_then(|init| open_process(init.pid, init.start));
        let init = init.ok_or_else(|| format!("container not running: {id}"))?;
        sys::pidfd_signal(init.as_fd(), signal)
            .map_err(|e| format!("cannot send signal {signal} to {id}: {e}"))?;
        if signal == libc::SIGKILL {
            // On cgroup v1, a paused process cannot end.
            let _ = freezer::resume(&container.record.cgroups);
        }
        Ok(())
    }

    /// Deletes a container that has stopped or was never started. With `force`, it is killed first, and a missing one is
    /// no error. Returns the problems of its `poststop` hooks.
    ///
    /// # Errors
    /// [`OciError`] if the container is running or does not exist.
    pub fn delete(&self, id: &str, force: bool) -> Result<Vec<String>, OciError> {
        if force && let Some(folder) = self.damaged_folder(id) {
            return destroy_damaged(id, &folder);
        }
        let container = match self.find(id) {
            Err(e) if e.is_missing() && (self.remove_remains(id)? || force) => return Ok(Vec::new()),
            found => found?,
        };
        let status = container.status();
        match status {
            Status::Stopped | Status::Created => {}
            _ if force => {}
            Status::Creating | Status::Running | Status::Paused => {
                return Err(format!(
                    "cannot delete container {id} that is not stopped: {}",
                    status.name()
                )
                .into());
            }
        }
        if let Some(init) = container.init() {
            end(&container, init)?;
        }
        destroy(&container, &container.config().unwrap_or_default())
    }

    /// Pauses all processes of a container, or lets them continue.
    ///
    /// # Errors
    /// [`OciError`] if the container is in another state.
    pub fn freeze(&self, id: &str, pause: bool) -> Result<(), OciError> {
        let container = self.find(id)?;
        match (pause, container.status()) {
            (true, Status::Running | Status::Created) | (false, Status::Paused) => {}
            (true, status) => return Err(format!("container not running: {id} is {}", status.name()).into()),
            (false, status) => return Err(format!("container not paused: {id} is {}", status.name()).into()),
        }
        let cgroups = &container.record.cgroups;
        let done = if pause {
            freezer::pause(cgroups)
        } else {
            freezer::resume(cgroups)
        };
        done.map_err(|e| {
            format!(
                "cannot {} container {id}: {e}",
                if pause { "pause" } else { "resume" }
            )
            .into()
        })
    }

    /// Returns the PIDs of all processes of a container on the host.
    ///
    /// # Errors
    /// [`OciError`] if the container does not exist.
    pub fn processes(&self, id: &str) -> Result<Vec<u32>, OciError> {
        Ok(cgroup::members(&self.find(id)?.record.cgroups)
            .into_iter()
            .collect())
    }
}

/// Lets the first process of a container run its program, and waits until it does.
fn wake(container: &Container) -> Result<(), OciError> {
    let step = |e: io::Error| format!("cannot reach the first process of {}: {e}", container.record.id);
    let socket = at_start_socket(&container.folder, UnixStream::connect).map_err(step)?;
    match LaunchFailure::receive(socket.into()) {
        None => Ok(()),
        Some(failure) => Err(failure.into()),
    }
}

/// Kills the first process of a container and waits for its end.
fn end(container: &Container, init: ProcessId) -> Result<(), OciError> {
    let Some(process) = open_process(init.pid, init.start) else {
        return Ok(());
    };
    let _ = sys::pidfd_signal(process.as_fd(), libc::SIGKILL);
    let _ = freezer::resume(&container.record.cgroups);
    let limit = rustix::event::Timespec::try_from(KILL_TIMEOUT).ok();
    match poll(&mut [PollFd::new(&process, PollFlags::IN)], limit.as_ref()) {
        Ok(0) => Err(format!(
            "cannot delete container {}: its first process hangs in the kernel since {} seconds",
            container.record.id,
            KILL_TIMEOUT.as_secs()
        )
        .into()),
        _ => Ok(()),
    }
}

/// Removes a container whose record is damaged. Its configuration names the cgroups, which contain its processes. Returns warnings.
fn destroy_damaged(id: &str, folder: &Path) -> Result<Vec<String>, OciError> {
    let config = fs::read(folder.join(CONFIG))
        .ok()
        .and_then(|text| spec::parse::<Config>(&text).ok());
    if let Some(mut groups) = config.and_then(|config| cgroups::plan(&config.linux, id).ok()) {
        groups.outlives = true;
        let _ = freezer::resume(&groups);
        cgroup::remove(&groups);
    }
    fs::remove_dir_all(folder).map_err(|e| format!("cannot remove {}: {e}", folder.display()))?;
    Ok(vec![format!(
        "the record of container {id} was damaged: its poststop hooks did not run, and processes outside its cgroups may remain"
    )])
}

/// Removes everything that belongs to a container without a first process. Returns the problems of its `poststop` hooks.
pub(super) fn destroy(container: &Container, config: &Config) -> Result<Vec<String>, OciError> {
    cgroup::remove(&container.record.cgroups);
    let record = &container.record;
    let was_mounted = record.init.is_some() && record.boot == state_dir::boot_id();
    if was_mounted && config.root.is_some() && config.linux.namespace(NamespaceKind::Mount).is_none() {
        // The mounts of this container are on the host. Those of all others end with their namespace.
        let _ = rustix::mount::unmount(&record.rootfs, UnmountFlags::DETACH);
    }
    let folder = &container.folder;
    fs::remove_dir_all(folder).map_err(|e| format!("cannot remove {}: {e}", folder.display()))?;
    let state = container.state_for_hooks(Status::Stopped, 0);
    Ok(hooks::run_all(&config.hooks.poststop, "poststop", &state))
}
