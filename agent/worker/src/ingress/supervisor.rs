//! Starts, replaces and retires the processes of the ingress proxy, so that one process of this build serves the wanted table.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use ingress_core::{MachineState, Table};
use ingress_proxy::{ControlError, Unusable};
use tokio::time::Instant;

use super::launch::ProxyLauncher;
use super::process::ProxyProcess;
use super::sockets::{IngressAddresses, ProxySockets};
use crate::blocking::in_place;
use causes::chain;

/// Pause before the next attempt to open a port or to start a process.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Shortest time between two starts, in case each process crashes at once.
const START_EVERY: Duration = Duration::from_millis(200);
/// The most processes at a time. With more, the oldest retired one is killed.
const PROCESSES_MAX: usize = 8;

/// The processes of the proxy, and their sockets.
pub(super) struct ProxySupervisor {
    launcher: ProxyLauncher,
    addresses: IngressAddresses,
    sockets: ProxySockets,
    /// The newest process is the last.
    processes: Vec<ProxyProcess>,
    /// `None` until a manager has sent assignments. Until then, the processes of an earlier daemon stay as they are.
    table: Option<Arc<Table>>,
    socket_problems: Vec<String>,
    start_problem: Option<String>,
    next_start: Instant,
    /// Whether the cgroup of the processes may exist.
    has_cgroup: bool,
}

impl ProxySupervisor {
    /// Takes over the processes of an earlier daemon.
    pub(super) async fn adopt(launcher: ProxyLauncher, addresses: IngressAddresses) -> Self {
        let (mut processes, mut sockets) = (Vec::new(), ProxySockets::default());
        for pid in launcher.known_processes() {
            match ProxyProcess::connect(&launcher, pid).await {
                Ok((process, mut own)) => {
                    sockets.0.append(&mut own.0);
                    processes.push(process);
                }
                Err(error) => tracing::debug!(pid, error, "an ingress proxy of an earlier daemon has ended"),
            }
        }
        if processes.is_empty() {
            launcher.remove_all();
        }
        Self {
            launcher,
            addresses,
            sockets,
            processes,
            table: None,
            socket_problems: Vec::new(),
            start_problem: None,
            next_start: Instant::now(),
            has_cgroup: true,
        }
    }

    pub(super) fn set_table(&mut self, table: Table) {
        self.table = Some(Arc::new(table));
    }

    pub(super) fn table(&self) -> Option<Arc<Table>> {
        self.table.clone()
    }

    /// The process that accepts clients.
    pub(super) fn serving(&self) -> Option<&ProxyProcess> {
        self.processes.iter().rfind(|process| !process.is_retired)
    }

    /// The processes that only finish their connections.
    pub(super) fn retired(&self) -> impl Iterator<Item = &ProxyProcess> {
        self.processes.iter().filter(|process| process.is_retired)
    }

    pub(super) fn unusable(&self) -> &[Unusable] {
        self.serving().map_or(&[], |process| &process.unusable)
    }

    pub(super) fn listens_at(&self) -> Vec<SocketAddr> {
        self.sockets.0.keys().map(|(address, _)| *address).collect()
    }

    pub(super) fn problems(&self) -> Vec<String> {
        self.socket_problems
            .iter()
            .chain(&self.start_problem)
            .cloned()
            .collect()
    }

    /// Waits until a process has ended or is stuck, or until a failed step is due again.
    pub(super) async fn next_event(&mut self) {
        let watches = self.processes.iter().enumerate();
        let watches = watches.map(|(at, process)| process.failure().map(move |error| (at, error)));
        let mut failures: FuturesUnordered<_> = watches.collect();
        let (at, error) = tokio::select! {
            Some(failure) = failures.next() => failure,
            () = tokio::time::sleep(RETRY_PAUSE), if !self.problems().is_empty() => return,
            else => std::future::pending().await,
        };
        drop(failures);
        self.remove(at, &error).await;
    }

    /// Brings the processes to the wanted state. Afterwards, none of them uses an older table.
    pub(super) async fn reconcile(&mut self, machines: &BTreeMap<String, MachineState>) {
        if let Some(table) = self.table.clone() {
            // Such a process would serve routes without their rules. Its sockets stay open, so clients wait for its successor.
            while let Some(at) = self.processes.iter().position(|process| !process.knows_rules) {
                self.processes.remove(at).finish(&self.launcher).await;
            }
            // Retired processes follow the table too. Otherwise their idle connections would delay the stop of tasks.
            let mut at = 0;
            while let Some(process) = self.processes.get_mut(at) {
                match process.update(&table, machines).await {
                    Ok(()) => at += 1,
                    Err(error) => self.remove(at, &error).await,
                }
            }
            if !table.needs_proxy() {
                (self.socket_problems, self.start_problem) = (Vec::new(), None);
                self.retire_all_but(None).await;
            } else {
                self.serve(&table, machines).await;
            }
        }
        if self.serving().is_none() {
            // Clients are refused instead of waiting for nobody.
            self.sockets = ProxySockets::default();
        }
        if self.processes.is_empty() && std::mem::take(&mut self.has_cgroup) {
            in_place(|| self.launcher.remove_all());
        }
    }

    /// Lets a process of this build serve at all ports that can be opened. If it does not start, an older process goes on.
    async fn serve(&mut self, table: &Arc<Table>, machines: &BTreeMap<String, MachineState>) {
        self.socket_problems = self.sockets.open(&self.addresses);
        // The start of a process takes long enough for a look at the ports of the host.
        self.launcher
            .network
            .host_ports
            .set_proxy_addresses(self.listens_at());
        let keys = self.sockets.keys();
        let fits = |p: &&ProxyProcess| !p.is_retired && p.build == self.launcher.build && p.sockets == keys;
        let mut chosen = self.processes.iter().rfind(fits).map(|process| process.pid);
        if chosen.is_none() && !keys.is_empty() {
            if self.start_problem.is_some() && Instant::now() < self.next_start {
                return;
            }
            tokio::time::sleep_until(self.next_start).await;
            self.next_start = Instant::now() + START_EVERY;
            match self.start(table, machines).await {
                Ok(pid) => chosen = Some(pid),
                Err(error) => {
                    self.start_problem =
                        Some(format!("cannot start the ingress proxy, trying again: {error}"));
                    self.next_start = Instant::now() + RETRY_PAUSE;
                    return;
                }
            }
        }
        self.start_problem = None;
        self.retire_all_but(chosen).await;
    }

    async fn start(
        &mut self,
        table: &Arc<Table>,
        machines: &BTreeMap<String, MachineState>,
    ) -> Result<u32, String> {
        self.has_cgroup = true;
        let mut process = ProxyProcess::start(&self.launcher, &self.sockets).await?;
        if let Err(error) = process.update(table, machines).await {
            let end = process.finish(&self.launcher).await;
            return Err(format!("{}: {}", chain(error), end.unwrap_or_default()));
        }
        let pid = process.pid;
        tracing::info!(pid, addresses = ?self.listens_at(), "the ingress proxy serves");
        self.processes.push(process);
        Ok(pid)
    }

    async fn retire_all_but(&mut self, kept: Option<u32>) {
        while let Some(at) = self
            .processes
            .iter()
            .position(|p| !p.is_retired && Some(p.pid) != kept)
        {
            let process = &mut self.processes[at];
            tracing::info!(
                pid = process.pid,
                "an ingress proxy finishes its connections and ends"
            );
            match process.control.retire().await {
                Ok(()) => process.is_retired = true,
                Err(error) => self.remove(at, &error).await,
            }
        }
        if self.processes.len() > PROCESSES_MAX
            && let Some(at) = self.processes.iter().position(|p| p.is_retired)
        {
            self.processes.remove(at).finish(&self.launcher).await;
        }
    }

    /// Forgets a process that has ended, or kills one that has failed.
    async fn remove(&mut self, at: usize, error: &ControlError) {
        let process = self.processes.remove(at);
        let (pid, was_expected) = (
            process.pid,
            process.is_retired && matches!(error, ControlError::Closed),
        );
        let end = process.finish(&self.launcher).await;
        if !was_expected {
            tracing::error!(
                pid,
                end,
                "a process of the ingress proxy has failed: {}",
                chain(error)
            );
        }
    }

    /// Kills all processes, closes the sockets and forgets the table.
    pub(super) fn end(&mut self) {
        (self.table, self.sockets) = (None, ProxySockets::default());
        (self.socket_problems, self.start_problem) = (Vec::new(), None);
        self.processes.clear();
        in_place(|| self.launcher.remove_all());
    }
}
