//! One running process of the ingress proxy, as the daemon knows it.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use ingress_core::{MachineState, Table};
use ingress_proxy::{Control, ControlError, Unusable};
use rustix::process::{Pid, PidfdFlags, Signal};
use tokio::task::JoinHandle;

use super::launch::ProxyLauncher;
use super::sockets::{ProxySockets, SocketKey};
use causes::chain;

/// Longest wait for the first answers of a process. The start of the daemon must not wait long for a stuck one.
const HELLO_LIMIT: Duration = Duration::from_secs(10);
/// Interval at which the daemon checks that a process is not stuck.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// Longest wait for the exit status of a process that was killed or has closed its connection.
const END_LIMIT: Duration = Duration::from_secs(1);

/// A running process of the proxy.
pub(super) struct ProxyProcess {
    pub(super) pid: u32,
    pub(super) control: Control,
    pub(super) build: String,
    /// Whether its build knows the rules of routes. That of 0.5 does not.
    pub(super) knows_rules: bool,
    /// Whether it only finishes its open connections.
    pub(super) is_retired: bool,
    /// Its listening sockets.
    pub(super) sockets: Vec<SocketKey>,
    /// The entries of its table that it cannot use.
    pub(super) unusable: Vec<Unusable>,
    /// The table that this daemon gave it last.
    table: Option<Arc<Table>>,
    machines: BTreeMap<String, MachineState>,
    /// Unlike the ID, this never means another process.
    pidfd: OwnedFd,
    /// `None` for a process of an earlier daemon.
    end: Option<JoinHandle<String>>,
}

impl ProxyProcess {
    /// Starts a process on these sockets.
    pub(super) async fn start(launcher: &ProxyLauncher, sockets: &ProxySockets) -> Result<Self, String> {
        let launched = launcher.launch(sockets).map_err(|e| e.to_string())?;
        let end = Some(launched.end);
        match Self::connect(launcher, launched.pid).await {
            Ok((process, _)) => Ok(Self { end, ..process }),
            Err(error) => Err(how_it_ended(end).await.unwrap_or(error)),
        }
    }

    /// Connects to a process, and returns it with copies of its sockets. A process that does not answer is killed and forgotten.
    pub(super) async fn connect(launcher: &ProxyLauncher, pid: u32) -> Result<(Self, ProxySockets), String> {
        let connected = async {
            // Only the process has the control socket open. So after this step, the ID is still its own.
            let control = Control::connect(&launcher.control_path(pid))
                .await
                .map_err(chain)?;
            let id = i32::try_from(pid)
                .ok()
                .and_then(Pid::from_raw)
                .ok_or("its ID is invalid")?;
            let pidfd = rustix::process::pidfd_open(id, PidfdFlags::empty()).map_err(chain)?;
            let asking = async { Ok((control.hello().await?, control.listeners().await?)) };
            let answers = tokio::time::timeout(HELLO_LIMIT, asking).await;
            let answers = answers.map_err(|_| "the process does not answer".to_owned());
            let (hello, listeners) = (answers.and_then(|a: Result<_, ControlError>| a.map_err(chain)))
                .inspect_err(|_| kill(&pidfd))?;
            let sockets = ProxySockets::of(listeners);
            let process = Self {
                pid,
                control,
                build: hello.build,
                knows_rules: hello.knows_rules,
                is_retired: hello.is_retired,
                sockets: sockets.keys(),
                unusable: Vec::new(),
                table: None,
                machines: BTreeMap::new(),
                pidfd,
                end: None,
            };
            Ok((process, sockets))
        };
        connected.await.inspect_err(|_| launcher.forget(pid))
    }

    /// Sends what has changed since the last call, and waits until the process uses it.
    pub(super) async fn update(
        &mut self,
        table: &Arc<Table>,
        machines: &BTreeMap<String, MachineState>,
    ) -> Result<(), ControlError> {
        if self.machines != *machines {
            self.control.set_machines(machines).await?;
            self.machines.clone_from(machines);
        }
        // If this call is cancelled, the next one sends the whole table.
        match self.table.take() {
            Some(known) if Arc::ptr_eq(&known, table) => {}
            Some(known) => {
                let change = ingress_core::diff(&known, table);
                if !change.is_empty() {
                    self.unusable = self.control.change(&change).await?;
                }
            }
            None => self.unusable = self.control.replace(table).await?,
        }
        self.table = Some(table.clone());
        Ok(())
    }

    /// Waits until the process has ended, or does not answer.
    pub(super) async fn failure(&self) -> ControlError {
        while tokio::time::timeout(ASK_EVERY, self.control.closed())
            .await
            .is_err()
        {
            if let Err(error) = self.control.hello().await {
                return error;
            }
        }
        ControlError::Closed
    }

    /// Kills the process unless it has ended, and returns how it ended. Only its parent can know that.
    pub(super) async fn finish(self, launcher: &ProxyLauncher) -> Option<String> {
        kill(&self.pidfd);
        launcher.forget(self.pid);
        how_it_ended(self.end).await
    }
}

fn kill(pidfd: &OwnedFd) {
    let _ = rustix::process::pidfd_send_signal(pidfd, Signal::KILL);
}

async fn how_it_ended(end: Option<JoinHandle<String>>) -> Option<String> {
    tokio::time::timeout(END_LIMIT, end?).await.ok()?.ok()
}
