//! Processes that clients prepare first and start later, as the API of Docker wants it: their commands, terminals and exit codes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use proto::host as w;
use runtime::Terminal;
use tokio::sync::oneshot;
use tonic::Status;

use crate::container_labels::shown_id;

/// How long the result of an ended process, or a process that was never started, can be asked for.
const KEPT_FOR: Duration = Duration::from_secs(300);
/// Maximum number of prepared processes. Health checks of load balancers may prepare several each second.
const EXECS_MAX: usize = 10_000;
/// Maximum number of processes that go on after their clients have left. Each needs three descriptors, and a terminal a thread.
const ABANDONED_MAX: usize = 64;

/// The prepared processes of this host.
#[derive(Default)]
pub(super) struct ExecRegistry {
    all: Mutex<BTreeMap<String, Arc<PreparedExec>>>,
    /// The container of each process whose client has left, the earliest first.
    abandoned: Mutex<Vec<(String, oneshot::Sender<()>)>>,
}

/// A process that a client prepared.
pub(super) struct PreparedExec {
    /// 64 hexadecimal digits.
    pub(super) id: String,
    pub(super) start: w::ExecStart,
    state: Mutex<ExecState>,
}

enum ExecState {
    Prepared { since: Instant },
    Running { terminal: Option<Terminal>, pid: u32 },
    Ended { since: Instant, code: i32 },
}

fn missing(id: &str) -> Status {
    Status::not_found(format!("No such exec instance: {id:.64}"))
}

impl PreparedExec {
    fn is_forgotten(&self) -> bool {
        match &*self.state.lock() {
            ExecState::Prepared { since } | ExecState::Ended { since, .. } => since.elapsed() > KEPT_FOR,
            ExecState::Running { .. } => false,
        }
    }

    /// The action of an event about the process, with its command as in Docker.
    pub(super) fn action(&self, verb: &str) -> String {
        format!("{verb}: {}", self.start.argv.join(" "))
    }

    /// Notes that the process runs.
    ///
    /// # Errors
    /// The process was started before.
    pub(super) fn begin(&self) -> Result<(), Status> {
        let mut state = self.state.lock();
        match &*state {
            ExecState::Prepared { .. } => {
                *state = ExecState::Running {
                    terminal: None,
                    pid: 0,
                };
                Ok(())
            }
            ExecState::Running { .. } | ExecState::Ended { .. } => Err(Status::failed_precondition(
                "the exec instance has already run: create another one",
            )),
        }
    }

    /// Notes the terminal and the PID of the running process.
    pub(super) fn runs(&self, terminal: Option<Terminal>, pid: u32) {
        *self.state.lock() = ExecState::Running { terminal, pid };
    }

    /// Notes the exit code. Call this before the client learns of the end, because it asks for the code at once.
    pub(super) fn end(&self, code: i32) {
        let since = Instant::now();
        *self.state.lock() = ExecState::Ended { since, code };
    }
}

impl ExecRegistry {
    /// Stores a process for a later start, and returns its ID.
    pub(super) fn add(&self, start: w::ExecStart) -> Result<String, Status> {
        let mut bytes = [0; 32];
        getrandom::fill(&mut bytes)
            .map_err(|e| Status::internal(format!("the kernel gives no random numbers: {e}")))?;
        let id = hex::encode(bytes);
        let mut all = self.all.lock();
        all.retain(|_, exec| !exec.is_forgotten());
        if all.len() >= EXECS_MAX {
            return Err(Status::resource_exhausted(format!(
                "this node has {EXECS_MAX} processes from exec that were not started or have just ended: try again later"
            )));
        }
        let state = Mutex::new(ExecState::Prepared {
            since: Instant::now(),
        });
        let exec = PreparedExec {
            id: id.clone(),
            start,
            state,
        };
        all.insert(id.clone(), Arc::new(exec));
        Ok(id)
    }

    /// Counts a process whose client has left, until the receiver is dropped. Its channel closes when later ones push the process out.
    pub(super) fn abandon(&self, container: &str) -> oneshot::Receiver<()> {
        let (place, pushed_out) = oneshot::channel();
        let mut all = self.abandoned.lock();
        all.retain(|(_, place)| !place.is_closed());
        all.push((container.to_owned(), place));
        // The leak of one container must not end the migration in another.
        let count = |of: &str| all.iter().filter(|(container, _)| container == of).count();
        if all.len() > ABANDONED_MAX
            && let Some(oldest) = (0..all.len()).rev().max_by_key(|at| count(&all[*at].0))
        {
            let (container, _) = all.remove(oldest);
            tracing::warn!(
                container,
                "ending a process of `exec` whose client has left, because a node keeps only {ABANDONED_MAX}: use `exec --detach`"
            );
        }
        pushed_out
    }

    /// Finds a process by its ID, or by the beginning of its ID.
    pub(super) fn find(&self, id: &str) -> Result<Arc<PreparedExec>, Status> {
        let all = self.all.lock();
        if let Some(found) = all.get(id) {
            return Ok(found.clone());
        }
        let mut matching = all
            .range(id.to_owned()..)
            .take_while(|(known, _)| known.starts_with(id));
        match (id.len() >= 4, matching.next(), matching.next()) {
            (true, Some((_, found)), None) => Ok(found.clone()),
            _ => Err(missing(id)),
        }
    }

    /// IDs of the running processes in a container.
    pub(super) fn running_in(&self, container: &str) -> Vec<String> {
        let all = self.all.lock();
        let running = all.iter().filter(|(_, exec)| {
            exec.start.container == container && matches!(*exec.state.lock(), ExecState::Running { .. })
        });
        running.map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn inspect(&self, id: &str) -> Result<w::ExecDetails, Status> {
        let exec = self.find(id)?;
        let (running, exit_code, pid) = match &*exec.state.lock() {
            ExecState::Prepared { .. } => (false, None, 0),
            ExecState::Running { pid, .. } => (true, None, *pid),
            ExecState::Ended { code, .. } => (false, Some(*code), 0),
        };
        Ok(w::ExecDetails {
            id: id.to_owned(),
            container: shown_id(&exec.start.container),
            start: Some(exec.start.clone()),
            running,
            exit_code,
            pid,
        })
    }

    /// The terminal of a running process.
    pub(super) fn terminal(&self, id: &str) -> Result<Terminal, Status> {
        let exec = self.find(id)?;
        match &*exec.state.lock() {
            ExecState::Running {
                terminal: Some(terminal),
                ..
            } => Ok(terminal.clone()),
            ExecState::Running { terminal: None, .. } => {
                Err(Status::failed_precondition("the process has no terminal"))
            }
            ExecState::Prepared { .. } | ExecState::Ended { .. } => {
                Err(Status::failed_precondition("the process is not running"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_container_with_the_most_abandoned_processes_loses_its_oldest() {
        let execs = ExecRegistry::default();
        let mut all = vec![execs.abandon("other"), execs.abandon("c")];
        // Processes that have ended do not count.
        (0..2 * ABANDONED_MAX).for_each(|_| drop(execs.abandon("c")));
        let pushed_out = |all: &mut [oneshot::Receiver<()>]| {
            let closed = Err(oneshot::error::TryRecvError::Closed);
            Vec::from_iter((0..all.len()).filter(|at| all[*at].try_recv() == closed))
        };
        all.extend((2..ABANDONED_MAX).map(|_| execs.abandon("c")));
        assert!(pushed_out(&mut all).is_empty());
        all.push(execs.abandon("c"));
        assert_eq!(pushed_out(&mut all), [1]);
    }

    #[test]
    fn a_prepared_process_runs_once_and_keeps_its_exit_code() {
        let execs = ExecRegistry::default();
        let start = w::ExecStart {
            container: "c".into(),
            argv: vec!["sh".into(), "-c".into(), "exit 3".into()],
            ..w::ExecStart::default()
        };
        let id = execs.add(start).unwrap();
        let state = || {
            let details = execs.inspect(&id).unwrap();
            (details.running, details.exit_code)
        };
        assert_eq!((id.len(), state()), (64, (false, None)));
        let exec = execs.find(&id[..10]).unwrap();
        assert_eq!(exec.action("exec_start"), "exec_start: sh -c exit 3");
        exec.begin().unwrap();
        assert_eq!((state(), execs.running_in("c")), ((true, None), vec![id.clone()]));
        assert!(exec.begin().is_err(), "a second start");
        exec.end(3);
        assert_eq!((state(), execs.running_in("c").len()), ((false, Some(3)), 0));
        assert!(execs.find("").is_err() && execs.inspect("0").is_err());
        assert!(execs.terminal(&id).is_err());
    }
}
