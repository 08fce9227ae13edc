//! The floating address of the cluster: the agent starts the keeper, a process that outlives it, and gives it the assignments.
//!
//! `docs/design/floating-address.md` explains the parts.

mod candidacy;
mod claims;
mod driver;
mod keeper;
mod messages;
mod order;
mod proxy_check;
mod trial;

use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use agent_core::floating::ROUND;
use model::NodeId;
use model::assignment::{AssignmentSet, FloatingAssignment};
use model::spec::FloatingTrial;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use proto::control::FloatingStatus;
use proto::dispatch::EndFloatingTrialRequest;
use runtime::Runtime;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;

use crate::manager_session::ManagerSession;
use order::{KeeperOrder, KeeperReport, write_line};

pub use keeper::run_address_keeper;
pub(crate) use order::FloatingFolders;

/// Shortest time between two starts of a keeper, in case each one fails at once.
const START_EVERY: Duration = Duration::from_secs(1);
/// A keeper that reports nothing for this time is stuck.
const REPORT_LIMIT: Duration = Duration::from_secs(10);
/// Pause between two attempts in a trial, and between two reports of its result.
const TRIAL_PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq)]
enum FloatingRole {
    /// No manager has answered yet. The keeper of an earlier daemon stays as it is.
    Unknown,
    Bystander,
    Candidate(NodeId, Arc<FloatingAssignment>),
}

impl FloatingRole {
    fn trial(&self) -> Option<&FloatingTrial> {
        match self {
            Self::Candidate(_, told) => told.trial.as_ref(),
            Self::Unknown | Self::Bystander => None,
        }
    }
}

/// Clears the flag of a session when the session ends.
struct SessionFlag<'a>(&'a watch::Sender<bool>);

impl Drop for SessionFlag<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

/// The part of this node in the floating address.
pub(crate) struct FloatingAddress {
    folders: FloatingFolders,
    runtime: Runtime,
    role: watch::Sender<FloatingRole>,
    has_session: watch::Sender<bool>,
    report: Mutex<KeeperReport>,
    /// Why the last attempt of the present trial has failed.
    trial_problem: Mutex<String>,
}

impl FloatingAddress {
    pub(crate) fn new(folders: FloatingFolders, runtime: Runtime) -> Self {
        Self {
            folders,
            runtime,
            role: watch::Sender::new(FloatingRole::Unknown),
            has_session: watch::Sender::new(false),
            report: Mutex::default(),
            trial_problem: Mutex::default(),
        }
    }

    /// Takes new assignments of the node `own`.
    pub(crate) fn assign(&self, set: &AssignmentSet, own: Option<NodeId>) {
        let role = match own.zip(set.ingress.as_ref().and_then(|ingress| ingress.floating.clone())) {
            Some((own, told)) if told.candidates.iter().any(|c| c.node == own) => {
                FloatingRole::Candidate(own, told)
            }
            Some(_) | None => FloatingRole::Bystander,
        };
        self.role
            .send_if_modified(|known| std::mem::replace(known, role.clone()) != role);
    }

    /// Keeps a keeper running while this node is a candidate. Runs as long as the agent.
    pub(crate) async fn run(&self) {
        let mut roles = self.role.subscribe();
        loop {
            let role = roles.borrow_and_update().clone();
            match role {
                FloatingRole::Unknown => {}
                FloatingRole::Bystander => self.dismiss_keepers().await,
                FloatingRole::Candidate(..) => {
                    let pause = tokio::time::sleep(START_EVERY);
                    if let Err(error) = self.run_keeper().await {
                        self.note(KeeperReport {
                            problem: format!(
                                "the process that keeps the address has failed, and starts again: {error}"
                            ),
                            ..KeeperReport::default()
                        });
                        pause.await;
                    }
                    continue;
                }
            }
            let _ = roles.changed().await;
        }
    }

    /// Tells the keeper about the session with the leader, and tries each new setting. Runs as long as the session.
    pub(crate) async fn serve_session(&self, manager: ManagerSession) {
        self.has_session.send_replace(true);
        let _flag = SessionFlag(&self.has_session);
        let mut roles = self.role.subscribe();
        loop {
            self.trial_problem.lock().clear();
            let present = roles.borrow_and_update().trial().cloned();
            let replaced = async {
                let _ = roles.wait_for(|role| role.trial() != present.as_ref()).await;
            };
            match &present {
                Some(trial) => tokio::select! {
                    () = self.run_trial(trial, manager.clone()) => {}
                    () = replaced => {}
                },
                None => replaced.await,
            }
        }
    }

    /// Tries a setting, and repeats the result to the leader. Never returns.
    async fn run_trial(&self, trial: &FloatingTrial, mut manager: ManagerSession) {
        let attempts = async {
            while !self.can_hold(trial).await {
                tokio::time::sleep(TRIAL_PAUSE).await;
            }
        };
        let can_hold = tokio::time::timeout(FloatingTrial::TIME_MAX, attempts)
            .await
            .is_ok();
        loop {
            let request = EndFloatingTrialRequest {
                session: manager.session.clone(),
                number: trial.number,
                can_hold,
            };
            if let Err(status) = manager.client.end_floating_trial(request).await {
                tracing::debug!(%status, "the manager did not end the trial of the floating address");
            }
            tokio::time::sleep(TRIAL_PAUSE).await;
        }
    }

    /// Makes one attempt, and notes its problem.
    async fn can_hold(&self, new: &FloatingTrial) -> bool {
        let role = self.role.borrow().clone();
        let FloatingRole::Candidate(own, told) = role else {
            return false;
        };
        let holder = self.report.lock().holder;
        let result = trial::attempt(KeeperOrder::new(own, &told, self.folders.clone()), new, holder).await;
        let (problem, mut known) = (
            result.clone().err().unwrap_or_default(),
            self.trial_problem.lock(),
        );
        if problem != *known && !problem.is_empty() {
            tracing::warn!("new floating address {}: {problem}", new.address.addr());
        }
        *known = problem;
        result.unwrap_or(false)
    }

    /// Starts a keeper, which replaces all earlier ones. Returns when it fails, or when the node is no candidate any more.
    async fn run_keeper(&self) -> io::Result<()> {
        let (ours, theirs) = UnixStream::pair()?;
        let mut child = (self.runtime.own_command())
            .arg(keeper::ARGUMENT)
            .stdin(OwnedFd::from(theirs.into_std()?))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let pid = child.id().ok_or(io::ErrorKind::NotFound)?;
        claims::add(&self.folders.claims, pid)?;
        let (from, mut to) = ours.into_split();
        let send_orders = async {
            let (mut roles, mut sessions) = (self.role.subscribe(), self.has_session.subscribe());
            loop {
                let role = roles.borrow_and_update().clone();
                let FloatingRole::Candidate(own, told) = role else {
                    return io::Result::Ok(());
                };
                let mut order = KeeperOrder::new(own, &told, self.folders.clone());
                order.has_session = *sessions.borrow_and_update();
                write_line(&mut to, &order).await?;
                tokio::select! {
                    _ = roles.changed() => {}
                    _ = sessions.changed() => {}
                }
            }
        };
        let read_reports = async {
            let mut lines = BufReader::new(from).lines();
            while let Some(line) = tokio::time::timeout(REPORT_LIMIT, lines.next_line()).await?? {
                self.note(serde_json::from_str(&line)?);
            }
            io::Result::<()>::Err(io::Error::other("it has ended"))
        };
        let result = tokio::select! {
            result = send_orders => result,
            result = read_reports => result,
        };
        if result.is_err() {
            let _ = child.start_kill();
            claims::remove(&self.folders.claims, |other| other == pid)?;
        }
        result
    }

    async fn dismiss_keepers(&self) {
        match claims::remove(&self.folders.claims, |_| true) {
            Ok(0) => {}
            // A keeper looks for its claim in each round, and then releases the address.
            Ok(_) => tokio::time::sleep(3 * ROUND).await,
            Err(error) => {
                tracing::error!(%error, "cannot release the floating address: end the process rswarm-floating")
            }
        }
        self.note(KeeperReport::default());
    }

    /// Releases the address, and ends the keeper. Call this only while [`Self::run`] does not run.
    pub(crate) async fn end(&self) {
        self.role.send_replace(FloatingRole::Unknown);
        self.dismiss_keepers().await;
    }

    /// Stores a report, and logs its news.
    fn note(&self, report: KeeperReport) {
        let mut known = self.report.lock();
        if report.is_holder != known.is_holder {
            let verb = if report.is_holder {
                "holds"
            } else {
                "no longer holds"
            };
            tracing::info!("this node {verb} the floating address");
        }
        if report.problem != known.problem && !report.problem.is_empty() {
            tracing::warn!("floating address: {}", report.problem);
        }
        *known = report;
    }

    /// What this node knows about the address. `None` if it is no candidate.
    pub(crate) fn status(&self) -> Option<FloatingStatus> {
        let FloatingRole::Candidate(_, told) = self.role.borrow().clone() else {
            return None;
        };
        let KeeperReport {
            holder,
            is_holder,
            problem,
            settled,
        } = self.report.lock().clone();
        let name = |id: NodeId| {
            let known = told.candidates.iter().find(|candidate| candidate.node == id);
            known.map_or_else(|| id.to_string(), |candidate| candidate.hostname.clone())
        };
        Some(FloatingStatus {
            address: told.address.addr().to_string(),
            driver: told.driver.clone(),
            is_settled: settled
                .is_some_and(|(address, driver)| address == told.address && driver == told.driver),
            holder: holder.map(NodeId).map(name).unwrap_or_default(),
            is_holder,
            problem,
            trial_problem: self.trial_problem.lock().clone(),
        })
    }

    pub(crate) fn add_metrics(&self, registry: &mut Registry) {
        let Some(status) = self.status() else { return };
        for (name, help, value) in [
            (
                "rswarm_floating_address_held",
                "Whether this node holds the floating address",
                status.is_holder,
            ),
            (
                "rswarm_floating_address_problem",
                "Whether this node has a problem with the floating address",
                !status.problem.is_empty(),
            ),
        ] {
            registry.register(name, help, ConstGauge::new(i64::from(value)));
        }
    }
}
