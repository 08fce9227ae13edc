//! All services that a command waits for: applies the events of the watch, and decides when the wait is over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use client::time;
use model::object::{CheckStanding, Key, NodeState, Object};
use model::spec::{Dependency, DependencyCondition, LoginAddress};
use model::units::format_duration;
use model::{NodeId, ServiceId, TaskId};

use super::display::{BARS_MAX, Display, ProgressOutput, Summary};
use super::exit_code::{FAILED, PAUSED, ROLLED_BACK, TIMED_OUT};
use super::followed::{Followed, Standing, Target};
use super::job::Outcome;
use crate::client::Fail;

/// Whether a command waits for a service whose tasks fail again and again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnCrashes {
    /// The command waits until its timeout, as Docker does, unless the service takes over a route or a login.
    KeepWaiting,
    /// The command fails, as soon as it waits for no other service.
    GiveUp,
    /// As `GiveUp`, but a service has its result as soon as its containers have started.
    GiveUpUnlessStarted,
}

/// The result of a wait.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Waited {
    /// The highest exit code of all services.
    pub(crate) code: u8,
    /// The services that caused a failure, without those that only waited for one of them.
    pub(crate) failed: Vec<FailedService>,
}

/// A service that did not converge with its new spec.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FailedService {
    pub(crate) name: String,
    /// The task whose log may show the cause; absent if no task ran.
    pub(crate) task: Option<TaskId>,
}

/// One of the services.
struct Entry<'a> {
    followed: Followed,
    display: Display<'a>,
    /// The end of the monitoring period, while all tasks run.
    stable_at: Option<Instant>,
    /// The exit code, once the service has a result.
    code: Option<u8>,
    has_warned_of_check: bool,
    /// The last warning of the rollout that was shown.
    port_warning: String,
}

/// The services of one command.
pub(super) struct Waiting<'a> {
    targets: BTreeMap<ServiceId, &'a Target<'a>>,
    entries: BTreeMap<ServiceId, Entry<'a>>,
    /// The service of each known task.
    owners: BTreeMap<TaskId, ServiceId>,
    /// The host names of the nodes whose daemons are away.
    disconnected: BTreeMap<NodeId, String>,
    /// The same, with the nodes that are down.
    silent: BTreeMap<NodeId, String>,
    output: &'a ProgressOutput,
    summary: Summary,
    on_crashes: OnCrashes,
    /// The dependencies of a job that is not among the targets.
    pub(super) needs: &'a [Dependency],
}

impl<'a> Waiting<'a> {
    pub(super) fn new(
        targets: BTreeMap<ServiceId, &'a Target<'a>>,
        output: &'a ProgressOutput,
        on_crashes: OnCrashes,
    ) -> Self {
        Self {
            summary: Summary::new(output, targets.len()),
            targets,
            entries: BTreeMap::new(),
            owners: BTreeMap::new(),
            disconnected: BTreeMap::new(),
            silent: BTreeMap::new(),
            output,
            on_crashes,
            needs: &[],
        }
    }

    /// Applies one event of the watch. A snapshot contains all objects.
    ///
    /// # Errors
    /// One of the services was removed.
    pub(super) fn apply(
        &mut self,
        is_snapshot: bool,
        mut changed: Vec<Object>,
        removed: &[Key],
    ) -> Result<(), Fail> {
        if is_snapshot {
            self.owners.clear();
            self.entries.values_mut().for_each(|e| e.followed.tasks.clear());
        }
        // A task needs its service.
        changed.sort_by_key(|object| !matches!(object, Object::Service(_)));
        let mut touched: BTreeSet<ServiceId> = changed.into_iter().filter_map(|o| self.put(o)).collect();
        for key in removed {
            if let Key::Task(task) = key
                && let Some(id) = self.owners.remove(task)
                && let Some(entry) = self.entries.get_mut(&id)
            {
                entry.followed.tasks.remove(task);
                touched.insert(id);
            }
        }
        let is_gone =
            |id: &ServiceId| removed.contains(&Key::Service(*id)) || (is_snapshot && !touched.contains(id));
        if let Some((id, target)) = self.targets.iter().find(|(id, _)| is_gone(id)) {
            let name = self.entries.get(id).map_or(target.service, |e| e.followed.name());
            return Err(Fail::new(format!("service {name} was removed meanwhile")));
        }
        // The bars appear in the order of the names.
        let mut touched = Vec::from_iter(touched);
        touched.sort_by_key(|id| self.targets.get(id).map(|target| target.label));
        touched.into_iter().for_each(|id| self.review(id));
        self.show_summary();
        Ok(())
    }

    /// Applies one event of the watch of the nodes.
    pub(super) fn apply_nodes(&mut self, changed: &[Object]) {
        let mut has_changed = false;
        for object in changed {
            let Object::Node(node) = object else { continue };
            for (hosts, belongs) in [
                (
                    &mut self.disconnected,
                    node.status.state == NodeState::Disconnected,
                ),
                (&mut self.silent, node.status.is_silent()),
            ] {
                has_changed |= if belongs {
                    hosts.insert(node.id, node.description.hostname.clone()).is_none()
                } else {
                    hosts.remove(&node.id).is_some()
                };
            }
        }
        if has_changed {
            for id in Vec::from_iter(self.entries.keys().copied()) {
                self.review(id);
            }
            self.show_summary();
        }
    }

    /// Stores an object, and returns its service if the command waits for it.
    fn put(&mut self, object: Object) -> Option<ServiceId> {
        match object {
            Object::Service(service) => {
                let (id, target) = (service.id, *self.targets.get(&service.id)?);
                let is_brief = self.targets.len() > BARS_MAX;
                let entry = self.entries.entry(id).or_insert_with(|| Entry {
                    followed: Followed::new((*service).clone(), target),
                    display: Display::new(self.output, target.label, is_brief),
                    stable_at: None,
                    code: None,
                    has_warned_of_check: false,
                    port_warning: String::new(),
                });
                entry.followed.put_service((*service).clone(), target);
                Some(id)
            }
            Object::Task(task) => {
                self.entries
                    .get_mut(&task.service)?
                    .followed
                    .put_task((*task).clone());
                self.owners.insert(task.id, task.service);
                Some(task.service)
            }
            _ => None,
        }
    }

    /// Whether another service cannot start unless this one reaches `condition`.
    fn is_awaited(&self, id: ServiceId, condition: DependencyCondition) -> bool {
        let name = self.entries.get(&id).map(|e| e.followed.name());
        let mut all = self
            .entries
            .values()
            .flat_map(|e| &e.followed.service.spec.task.depends_on)
            .chain(self.needs);
        all.any(|d| d.condition == condition && !d.optional && Some(d.service.as_str()) == name)
    }

    /// Shows the progress of a service after a change, and notes its result.
    fn review(&mut self, id: ServiceId) {
        let must_complete =
            self.on_crashes != OnCrashes::KeepWaiting && self.is_awaited(id, DependencyCondition::Completed);
        let must_be_healthy = self.is_awaited(id, DependencyCondition::Healthy);
        // A dependent keeps the wait open only if it is among the targets.
        let needs_only_start = self.on_crashes == OnCrashes::GiveUpUnlessStarted
            && !must_complete
            && (self.needs.is_empty() || !must_be_healthy);
        let may_fail = needs_only_start && !must_be_healthy;
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        if !entry.has_warned_of_check && entry.followed.missing_check().is_some() {
            entry.has_warned_of_check = true;
            self.output
                .warn(&client::status::missing_check(entry.followed.name()));
        }
        if let Some(update) = &entry.followed.service.update
            && !update.port_warning.is_empty()
            && std::mem::replace(&mut entry.port_warning, update.port_warning.clone()) != update.port_warning
        {
            self.output.warn(&format!("Warning: {}", update.port_warning));
        }
        // A task that fails later than its monitoring period has converged once. Other services may still wait for its end.
        if entry.code == Some(0) && self.on_crashes != OnCrashes::KeepWaiting && entry.followed.is_crashing()
        {
            entry.code = None;
        }
        let followed = &entry.followed;
        let standing = match followed.standing() {
            Standing::Running | Standing::Ended(Outcome { code: 0, .. })
                if must_complete && followed.still_works() =>
            {
                Standing::Busy
            }
            Standing::Busy | Standing::Running if needs_only_start && followed.has_started() => {
                let text = format!("Service {} has started", followed.name());
                Standing::Ended(Outcome { text, code: 0 })
            }
            // As in Compose, the program's own failure after its start is no failure of the command.
            Standing::Ended(end)
                if may_fail && end.code != 0 && followed.has_started() && followed.has_failing_program() =>
            {
                if entry.code.is_none() {
                    self.output.warn(&format!("Warning: {}", end.text));
                }
                let text = format!("Service {} has started", followed.name());
                Standing::Ended(Outcome { text, code: 0 })
            }
            other => other,
        };
        if let Some(code) = entry.code {
            // A service that runs once counts as converged while it runs, and may still fail.
            if let (
                0,
                Standing::Ended(
                    end @ Outcome {
                        code: FAILED | PAUSED | TIMED_OUT,
                        ..
                    },
                ),
            ) = (code, standing)
            {
                self.end(id, &end);
            }
            return;
        }
        if let Some(cause) = &followed.rollback {
            entry.display.rollback(cause);
        }
        (entry.display).progress(followed.count(), &followed.service, &followed.tasks);
        if let Some(text) = followed.trial() {
            entry.display.trial(text);
        }
        let succeeds = matches!(
            standing,
            Standing::Running | Standing::Ended(Outcome { code: 0, .. })
        );
        let is_project = self.on_crashes != OnCrashes::KeepWaiting;
        let unheard = || followed.find_unheard(&self.silent).filter(|_| is_project);
        let stranded = (succeeds && !followed.service.spec.mode.is_job())
            .then(|| followed.find_stranded(&self.disconnected).or_else(unheard))
            .flatten();
        if let Some(text) = stranded {
            if followed.stranded.as_ref() != Some(&text) {
                (self.output).warn(&format!(
                    "{text}: start the daemon there, so that this command can end"
                ));
            }
            (entry.followed.stranded, entry.stable_at) = (Some(text), None);
            return;
        }
        entry.followed.stranded = None;
        let followed = &entry.followed;
        match standing {
            Standing::Busy => entry.stable_at = None,
            Standing::Running if entry.stable_at.is_some() => {}
            Standing::Running => {
                let monitor = followed.service.spec.update.monitor_or_default();
                let rest = monitor.saturating_sub(followed.stable_for(time::now()));
                if rest >= Duration::from_millis(1) {
                    let time = format_duration(rest);
                    (entry.display).step(&format!(
                        "verify: Waiting {time} to verify that tasks are stable..."
                    ));
                }
                entry.stable_at = Some(Instant::now() + rest);
            }
            Standing::Ended(end) => self.end(id, &end),
        }
    }

    /// Notes and shows the result of a service.
    fn end(&mut self, id: ServiceId, end: &Outcome) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        (entry.code, entry.stable_at) = (Some(end.code), None);
        let Followed {
            service, rollback, ..
        } = &entry.followed;
        match end.code {
            0 | ROLLED_BACK => entry.display.message(&end.text),
            _ => self.output.warn(&end.text),
        }
        // A revision without an author comes from the cluster, after a failure.
        if end.code == ROLLED_BACK && service.origin.as_ref().is_none_or(|origin| origin.by.is_empty()) {
            let name = &service.spec.name;
            let verdict = service.update.as_ref().map_or("", |u| &u.verdict);
            let rest = match (verdict, rollback) {
                ("", cause) => {
                    let cause = cause
                        .as_ref()
                        .map(|cause| format!(" ({cause})"))
                        .unwrap_or_default();
                    format!("{cause}: `rswarm service ps {name}` shows the failed tasks")
                }
                (verdict, _) => format!(" ({verdict}): `rswarm service logs {name}` may show the cause"),
            };
            (self.output).warn(&format!(
                "service {name} was rolled back and runs its earlier spec{rest}"
            ));
        }
        entry.display.end();
        if end.code == 0 {
            if let Some(text) = entry.followed.find_unconfirmed(&self.disconnected) {
                self.output.warn(&text);
            }
            // Programs often crash until another service is there.
            self.entries
                .values_mut()
                .for_each(|e| e.followed.forget_crashes());
        }
    }

    /// The host name of a silent node, if a project waits only for such nodes.
    pub(super) fn awaited_host(&self) -> Option<&String> {
        if self.on_crashes == OnCrashes::KeepWaiting || self.silent.is_empty() {
            return None;
        }
        let is_held = |f: &Followed| f.waits() || f.is_crashing() || f.silent_host(&self.silent).is_some();
        let host = self.open().find_map(|f| f.silent_host(&self.silent));
        host.filter(|_| self.open().all(is_held))
    }

    /// Whether routes or logins wait for a new service. It has no rollout that could fail, and its site may be down.
    fn takes_over(&self, followed: &Followed) -> bool {
        let is_login = || {
            let mut moves = self.open().flat_map(|other| &other.service.login_moves);
            moves.any(|moving| {
                LoginAddress::parse(&moving.url).is_some_and(|at| at.service == followed.name())
            })
        };
        followed.service.update.is_none() && (followed.takes_routes() || is_login())
    }

    /// The longest progress deadline, if every open service takes over routes, waits for a login, or lacks a node after its rollout.
    pub(super) fn takeover_patience(&self) -> Option<Duration> {
        let deadlines = self.open().map(|f| {
            let deadline = f.service.spec.update.progress_deadline;
            let has_no_rollout =
                self.takes_over(f) || f.awaited_login().is_some() || f.lacks_node_after_rollout();
            (has_no_rollout && !f.waits() && !deadline.is_zero()).then_some(deadline)
        });
        deadlines.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// The next end of a monitoring period.
    pub(super) fn next_stable_at(&self) -> Option<Instant> {
        self.entries.values().filter_map(|e| e.stable_at).min()
    }

    /// Ends the wait for the services whose monitoring period is over.
    pub(super) fn pass_time(&mut self, now: Instant) {
        let stable = self
            .entries
            .iter()
            .filter(|(_, e)| e.stable_at.is_some_and(|at| at <= now));
        let stable: Vec<_> = stable.map(|(id, e)| (*id, e.followed.converged())).collect();
        stable.iter().for_each(|(id, end)| self.end(*id, end));
        self.show_summary();
    }

    fn open(&self) -> impl Iterator<Item = &Followed> {
        self.entries
            .values()
            .filter(|e| e.code.is_none())
            .map(|e| &e.followed)
    }

    fn show_summary(&self) {
        let text = || {
            let told = self
                .open()
                .max_by_key(|f| (!f.waits(), f.task_to_blame().is_some()));
            told.map(|f| format!("waiting for {}{}", f.name(), f.reason()))
                .unwrap_or_default()
        };
        self.summary.show(self.entries.len() - self.open().count(), text);
    }

    /// Returns the result if no service can make progress any more: each one has a result, crashes again and again, or
    /// waits for such a service.
    pub(super) fn result(&self) -> Option<Waited> {
        let gives_up = |f: &Followed| self.on_crashes != OnCrashes::KeepWaiting || self.takes_over(f);
        let crashes = |f: &Followed| f.is_crashing() && gives_up(f);
        let works = |f: &Followed| !f.waits() && f.awaited_login().is_none() && !crashes(f);
        if self.entries.len() < self.targets.len() || self.open().any(works) {
            return None;
        }
        let failed = self
            .entries
            .values()
            .filter(|e| e.code.is_some_and(|c| c != 0 && c != ROLLED_BACK));
        let stopped = self
            .entries
            .values()
            .filter(|e| e.followed.service.is_stopped && !e.followed.is_done());
        let causes = failed
            .chain(stopped)
            .map(|e| &e.followed)
            .chain(self.open().filter(|f| crashes(f)));
        let mut stuck: BTreeSet<&str> = causes.map(Followed::name).collect();
        // A service that has ended, or whose check cannot run, is never healthy.
        let done = self.entries.values().filter(|e| {
            e.code == Some(0)
                && (e.followed.is_done() || e.followed.missing_check() == Some(CheckStanding::StillMissing))
        });
        let done: BTreeSet<&str> = done.map(|e| e.followed.name()).collect();
        let mut texts: Vec<String> = (self.open().filter(|f| crashes(f)))
            .map(|f| {
                let site = f.service.open_handovers().find(|h| !h.is_of_ports() && !h.is_withheld).map_or_else(String::new, |handover| {
                    format!(
                        ". The site {} is down if its earlier service has stopped: correct the service, or go back if the earlier version can still use the data. Within one stack, run `rswarm stack rollback`. If the route came from another stack, deploy that stack with --take-routes",
                        handover.route.name()
                    )
                });
                format!(
                    "service {} {} again and again{}; it is still restarted{site}",
                    f.name(), if f.has_failures() { "fails" } else { "ends with exit code 0" },
                    f.reason()
                )
            })
            .collect();
        while self.open().any(|f| !stuck.contains(f.name())) {
            let before = stuck.len();
            for followed in self.open() {
                let cause = followed.service.spec.task.depends_on.iter().find(|d| {
                    let name = d.service.as_str();
                    stuck.contains(name)
                        || (d.condition == DependencyCondition::Healthy && done.contains(name))
                });
                if let Some(cause) = cause.filter(|_| stuck.insert(followed.name())) {
                    let (name, other, condition) =
                        (followed.name(), &cause.service, cause.condition.as_str());
                    texts.push(format!(
                        "service {name} waits in the background, because {other} does not reach {condition}"
                    ));
                }
                if let Some(login) = followed.awaited_login()
                    && stuck.contains(login)
                    && stuck.insert(followed.name())
                {
                    let name = followed.name();
                    texts.push(format!(
                        "service {name} keeps its earlier login until {login} answers"
                    ));
                }
            }
            if stuck.len() == before {
                return None;
            }
        }
        Some(self.leave(FAILED, texts))
    }

    /// Stops waiting. `code` counts for each service without a result, and `text` says why the command leaves it.
    pub(super) fn stop(&self, code: u8, text: impl Fn(&Followed) -> String) -> Waited {
        let mut open: Vec<&Followed> = self.open().collect();
        open.sort_by_key(|f| (f.waits(), f.name()));
        let mut waited = self.leave(code, open.into_iter().map(text).collect());
        if self.entries.len() < self.targets.len() {
            waited.code = code;
        }
        waited
    }

    fn leave(&self, code: u8, texts: Vec<String>) -> Waited {
        texts
            .iter()
            .take(BARS_MAX)
            .for_each(|text| self.output.warn(text));
        if let Some(more) = texts.len().checked_sub(BARS_MAX).filter(|more| *more > 0) {
            self.output
                .warn(&format!("{more} more services have not converged"));
        }
        let mut waited = Waited::default();
        for entry in self.entries.values() {
            entry.display.end();
            let (followed, code) = (&entry.followed, entry.code.unwrap_or(code));
            waited.code = waited.code.max(code);
            if code != 0
                && (entry.code.is_some() || !(followed.waits() || followed.awaited_login().is_some()))
            {
                waited.failed.push(FailedService {
                    name: followed.name().to_owned(),
                    task: followed.task_to_blame(),
                });
            }
        }
        waited.failed.sort_by(|a, b| a.name.cmp(&b.name));
        waited
    }
}

#[cfg(test)]
#[path = "waiting_tests.rs"]
mod tests;
