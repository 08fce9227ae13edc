//! Holds containers: pauses them together for a limited time, so that their files are those of one moment.
//!
//! A hold is no pause of a user. The containers count as running, a program that is started in them waits, and a pause of a user
//! stays. A helper process lets the containers continue if the time is over or the holder dies. If both die, a mark in the folder
//! of each container tells the next runtime.

use std::io::{self, BufRead, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use serde::{Deserialize, Serialize};

use super::container::Runtime;
use super::error::StopError;
use crate::launch::clients::timespec;
use crate::resources::freezer;
use crate::resources::limits::CgroupPlan;
use crate::state::held::{self, FreezerTurn};
use crate::state::{run_record, state_dir};

/// The first argument of the helper process.
pub(crate) const ARGUMENT: &str = "__hold";

/// What the helper process needs to end a hold.
#[derive(Debug, Serialize, Deserialize)]
struct Release {
    /// The cgroups and the folder of each container that the hold has paused.
    containers: Vec<(CgroupPlan, PathBuf)>,
    limit: Duration,
}

impl Release {
    fn carry_out(&self) {
        self.containers
            .iter()
            .for_each(|(cgroups, dir)| held::end(cgroups, dir));
    }
}

/// Paused containers. They continue when this value is dropped, and at the latest after its limit.
#[derive(Debug)]
pub struct Hold {
    /// All containers, also those that a user has paused.
    paused: Vec<CgroupPlan>,
    release: Release,
    helper: Child,
    began: Instant,
    _turn: FreezerTurn,
}

impl Hold {
    /// Lets the containers continue. Returns the time of the hold, or `None` if a container has continued earlier: the limit was
    /// over, or the container was stopped.
    pub fn end(self) -> Option<Duration> {
        (self.paused.iter().all(freezer::is_frozen)).then(|| self.began.elapsed())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.release.carry_out();
        // The helper must not end a later pause.
        let _ = self.helper.kill();
        let _ = self.helper.wait();
    }
}

impl Runtime {
    /// Pauses containers for at most `limit`. Those that do not run are left out. This blocks while another hold has one of them, and
    /// for up to 2 seconds for each container.
    ///
    /// # Errors
    /// [`StopError`] if a container cannot be paused. All continue then.
    pub fn hold(&self, ids: &[String], limit: Duration) -> Result<Hold, StopError> {
        let turn = self.freezer_turns().take(ids);
        let failed = |id: &str, source| StopError::Freeze {
            id: id.into(),
            action: "pause",
            source,
        };
        let (mut running, mut release) = (
            Vec::new(),
            Release {
                containers: Vec::new(),
                limit,
            },
        );
        for id in ids.iter().filter(|id| self.runs(id)) {
            let dir = self.dir(id);
            let identity = state_dir::identity(&dir)?.ok_or_else(|| StopError::Unknown { id: id.clone() })?;
            if !freezer::is_frozen(&identity.cgroups) {
                release.containers.push((identity.cgroups.clone(), dir));
            }
            running.push((id, identity.cgroups));
        }
        let all = ids.join(", ");
        let mut hold = Hold {
            paused: Vec::new(),
            helper: self.start_helper(&release).map_err(|e| failed(&all, e))?,
            release,
            began: Instant::now(),
            _turn: turn,
        };
        for (_, dir) in &hold.release.containers {
            held::mark(dir).map_err(|e| failed(&all, e))?;
        }
        for (id, cgroups) in running {
            match freezer::pause(&cgroups) {
                Ok(()) => hold.paused.push(cgroups),
                Err(error) if self.runs(id) => return Err(failed(id, error)),
                Err(_) => {}
            }
        }
        Ok(hold)
    }

    fn start_helper(&self, release: &Release) -> io::Result<Child> {
        let line = serde_json::to_string(release)? + "\n";
        let mut command = self.helper().into_std();
        // In a group of its own, a signal to the group of the holder does not reach it.
        command.arg(ARGUMENT).process_group(0).stdin(Stdio::piped());
        let mut helper = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        if let Some(Err(error)) = helper.stdin.as_mut().map(|pipe| pipe.write_all(line.as_bytes())) {
            let _ = helper.wait();
            return Err(error);
        }
        Ok(helper)
    }

    /// Whether the first process of a container is alive.
    pub(crate) fn runs(&self, id: &str) -> bool {
        run_record::running(&self.dir(id)).is_some_and(|r| state_dir::alive(r.pid, r.pid_start))
    }
}

/// Runs the helper process of a hold. Its standard input ends when the holder dies.
pub(crate) fn main() -> i32 {
    let (input, mut line) = (io::stdin(), String::new());
    let _ = input.lock().read_line(&mut line);
    let Ok(release) = serde_json::from_str::<Release>(&line) else {
        return 1;
    };
    let mut ends = [PollFd::new(&input, PollFlags::IN)];
    if poll(&mut ends, timespec(Some(release.limit)).as_ref()) == Ok(0) {
        // The marks stay, because a slow holder may still pause a container.
        for (cgroups, _) in &release.containers {
            let _ = freezer::resume(cgroups);
        }
        let _ = poll(&mut ends, None);
    }
    release.carry_out();
    0
}
