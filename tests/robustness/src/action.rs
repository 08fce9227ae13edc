//! What a step or a fault is, and the means that it has while it runs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hosts::{CommandOutput, Host};
use parking_lot::Mutex;

use crate::cluster::{INTERRUPTED, Server, last_words};
use crate::schedule::Event;
use crate::violation::{Check, Outcome, Violation};
use crate::workloads::{Keeps, Service, Workload};
use crate::world::{Fact, World, deployed};

/// A step of an operator, or a fault.
#[derive(Debug)]
pub(crate) struct Action {
    pub(crate) name: &'static str,
    pub(crate) variants: &'static [&'static str],
    /// The workload that it needs. The steps of one workload wait for each other.
    pub(crate) workload: Option<Workload>,
    pub(crate) place: Place,
    pub(crate) harm: Harm,
    /// Whether that harm comes to each host in turn.
    pub(crate) harms_all_hosts: bool,
    /// Whether it may move the replicas of any service. No request fails for that.
    pub(crate) evens_out: bool,
    /// The durations of a fault, in seconds. A step has none.
    pub(crate) lasts: &'static [u32],
    /// Whether it needs a round of its own, because other events would disturb its steps or its checks.
    pub(crate) is_solitary: bool,
    /// The commands of rswarm that it types.
    pub(crate) commands: &'static [&'static str],
    pub(crate) run: fn(&Turn) -> Outcome,
}

impl Action {
    /// The usual values, for the fields that an action does not set.
    pub(crate) const USUAL: Self = Self {
        name: "",
        variants: &[],
        workload: None,
        place: Place::Manager,
        harm: Harm::None,
        harms_all_hosts: false,
        evens_out: false,
        lasts: &[],
        is_solitary: false,
        commands: &[],
        run: |_| Ok(()),
    };

    pub(crate) fn is_fault(&self) -> bool {
        !self.lasts.is_empty()
    }
}

/// The hosts among which a seed chooses for an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    First,
    Manager,
    Leader,
    Worker,
    /// Any node, and often one that has work.
    Node,
    /// A node with a standby of the ledger.
    Standby,
    /// The node that runs the ledger.
    Home,
    /// Any node, and often the one with the floating address.
    Holder,
}

/// What an action may cost. The checks excuse this, and nothing else.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Harm {
    None,
    /// The tasks of its workload are replaced, but no request through a route fails.
    Rollout,
    /// The services of its workload stop for a while.
    Outage,
    /// The tasks leave its host.
    Drain,
    /// The daemon of its host is away, or is no manager. Containers and their clients go on.
    Daemon,
    /// Its host is lost, wholly or in part.
    Host,
}

/// An event of the present round, with its action and its host.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Planned<'a> {
    pub(crate) event: &'a Event,
    pub(crate) action: &'static Action,
    pub(crate) host: &'a Host,
}

/// The present round, and what it excuses.
#[derive(Debug)]
pub(crate) struct Round<'a> {
    pub(crate) world: &'a World,
    pub(crate) events: Vec<Planned<'a>>,
    pub(crate) began: Instant,
    /// The processes at its start.
    pub(crate) servers: BTreeSet<Server>,
    /// Violations after which their step goes on.
    pub(crate) noticed: Mutex<Vec<Violation>>,
}

impl Round<'_> {
    fn with(&self, harms: &[Harm]) -> impl Iterator<Item = &Planned<'_>> {
        self.events
            .iter()
            .filter(|planned| harms.contains(&planned.action.harm))
    }

    /// Whether an event with one of these harms needs the workload of this service.
    pub(crate) fn names(&self, service: &Service, harms: &[Harm]) -> bool {
        self.with(harms)
            .any(|planned| planned.action.workload == Some(service.workload))
    }

    /// The number of events that trouble a host. A stall of the machine counts as many.
    pub(crate) fn troubles(&self) -> usize {
        let stalls = if self.world.patience.has_stalled_since(self.began) {
            9
        } else {
            0
        };
        stalls + self.planned_troubles()
    }

    pub(crate) fn planned_troubles(&self) -> usize {
        self.with(&[Harm::Drain, Harm::Daemon, Harm::Host]).count()
    }

    /// Whether a stall of the machine explains the refusal of a request with these times.
    pub(crate) fn stall_excuses(&self, began: Instant, ended: Instant) -> bool {
        let patience = &self.world.patience;
        // A trouble may delay the recovery, or hit the host to which the stall has moved a task.
        let aftermath = if self.planned_troubles() == 0 {
            patience.limit
        } else {
            Duration::MAX
        };
        patience.has_stall_near(self.began, &(began..ended), aftermath)
    }

    /// Whether the managers keep their quorum, even if all troubles come at once.
    pub(crate) fn keeps_quorum(&self) -> bool {
        let managers = self.world.cluster.managers();
        let is_hit = |host: &&Host| {
            self.with(&[Harm::Daemon, Harm::Host])
                .any(|p| p.host.number == host.number)
        };
        2 * managers.iter().filter(is_hit).count() < managers.len()
    }

    /// Whether any process on this host may be stopped or replaced.
    pub(crate) fn may_lose_tasks_of(&self, host: u8) -> bool {
        self.world.patience.has_stalled_since(self.began) || self.harms_tasks_of(host)
    }

    /// Whether an event may stop or replace any process on this host.
    fn harms_tasks_of(&self, host: u8) -> bool {
        // Managers that are cut off take the other hosts for lost.
        let is_split = !self.keeps_quorum() && self.with(&[Harm::Host]).next().is_some();
        is_split
            || self
                .with(&[Harm::Drain, Harm::Host])
                .any(|planned| planned.host.number == host || planned.action.harms_all_hosts)
    }

    /// Whether the processes of some host may be stopped or replaced.
    pub(crate) fn may_lose_tasks(&self) -> bool {
        let mut nodes = self.world.cluster.nodes().iter();
        nodes.any(|host| self.may_lose_tasks_of(host.number))
    }

    /// Whether a process of this service on this host may be stopped or replaced.
    pub(crate) fn may_restart(&self, service: &Service, host: u8) -> bool {
        self.may_lose_tasks_of(host)
            || self.names(service, &[Harm::Rollout, Harm::Outage])
            || (service.keeps == Keeps::FencedRows && self.troubles() > 0)
            || self.may_spread(service, host)
    }

    /// Whether a replica may leave this host for an even spread: by a command, or because no other host has one and a node arrives.
    fn may_spread(&self, service: &Service, host: u8) -> bool {
        let replicas = || {
            self.servers
                .iter()
                .filter(|server| server.service == service.name)
        };
        replicas().count() > 1
            && (self.events.iter().any(|planned| planned.action.evens_out)
                || replicas().all(|server| server.host == host || self.harms_tasks_of(server.host)))
    }

    /// Whether a client of this service may be turned away at the host `door`; absent: at an address that any host may have. The trouble
    /// of a host excuses only its own clients, and those of the services that ran there. For stalls, see [`Self::stall_excuses`].
    pub(crate) fn may_refuse(&self, service: &Service, door: Option<u8>) -> bool {
        let is_calm = self.planned_troubles() == 0;
        let mut nodes = self.world.cluster.nodes().iter();
        let mut own = self
            .servers
            .iter()
            .filter(|server| server.belongs_to(service.name));
        door.map_or_else(
            || nodes.any(|host| self.harms_tasks_of(host.number)),
            |host| self.harms_tasks_of(host),
        ) || own.any(|server| self.harms_tasks_of(server.host))
            || self.names(service, &[Harm::Outage])
            || (self.names(service, &[Harm::Rollout]) && !(is_calm && service.route.is_some()))
            || (service.keeps == Keeps::FencedRows && !is_calm)
    }

    /// Whether no step works on this service.
    pub(crate) fn leaves_alone(&self, service: &Service) -> bool {
        !self.names(service, &[Harm::Rollout, Harm::Outage])
    }
}

/// One event while it runs.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    pub(crate) world: &'a World,
    pub(crate) round: &'a Round<'a>,
    pub(crate) host: &'a Host,
    pub(crate) variant: &'a str,
    /// How long a fault lasts, or when a step is interrupted. Zero: never.
    pub(crate) time: Duration,
    pub(crate) workload: Option<Workload>,
    /// The event as it really happens; absent if it does nothing. Only this counts for known faults and for overlaps.
    pub(crate) happened: Mutex<Option<Event>>,
}

impl Turn<'_> {
    /// Records that the event does nothing.
    pub(crate) fn skip(&self) {
        *self.happened.lock() = None;
    }

    /// Records that the event does the work of another action or variant.
    pub(crate) fn count_as(&self, action: &str, variant: &str) {
        if let Some(event) = self.happened.lock().as_mut() {
            action.clone_into(&mut event.action);
            variant.clone_into(&mut event.variant);
        }
    }

    /// Whether no other event of the round needs the workload of this one.
    pub(crate) fn has_its_workload_alone(&self) -> bool {
        let events = self.round.events.iter();
        events
            .filter(|planned| planned.action.workload == self.workload)
            .count()
            == 1
    }

    /// The host of the event if it is a manager, or else a manager that is well.
    pub(crate) fn desk(&self) -> &Host {
        if self.world.cluster.is_manager(self.host) {
            self.host
        } else {
            self.world.manager()
        }
    }

    /// Types a command on a manager. It may fail, and the schedule may interrupt it. Without troubles, it must end by itself.
    pub(crate) fn attempt(&self, line: &str) -> Outcome<CommandOutput> {
        let output = match self.time {
            Duration::ZERO => self.world.attempt(self.desk(), line)?,
            limit => self.world.cluster.type_on(self.desk(), line, limit)?,
        };
        if !output.ok() {
            let mut expected = self.world.expected.lock();
            expected.failed.extend(self.workload);
            expected.unrepaired.extend(self.workload);
        }
        if output.code == Some(INTERRUPTED) && self.time.is_zero() && self.round.troubles() == 0 {
            let subject = self.workload.map_or("cluster", Workload::name);
            let violation = Check::ItHeals.broken("command-does-not-end", subject, line);
            self.round.noticed.lock().push(violation);
        }
        Ok(output)
    }

    /// Like [`Self::attempt`]. After a success the facts must hold, and after a failure they may.
    pub(crate) fn change(&self, line: &str, facts: &[Fact]) -> Outcome<CommandOutput> {
        let output = self.attempt(line)?;
        self.world.expected.lock().learn(facts, output.ok());
        Ok(output)
    }

    /// Notes a violation if a command has another exit code. A trouble or an interruption excuses that.
    pub(crate) fn expect_code(&self, output: &CommandOutput, code: i32, subject: &str) {
        if output.code != Some(code) && self.time.is_zero() && self.round.troubles() == 0 {
            let detail = format!("expected exit code {code}, but got {}", last_words(output));
            let violation = Check::ItTellsTheTruth.broken("wrong-exit-code", subject, detail);
            self.round.noticed.lock().push(violation);
        }
    }

    /// Types a command on a manager until it succeeds. It must do so once the troubles of the round are over.
    pub(crate) fn insist(&self, line: &str) -> Outcome<CommandOutput> {
        self.despite_troubles(|| self.world.insist(self.desk(), line))
    }

    /// Runs `work` again if it fails in a round with troubles, after these have ended.
    pub(crate) fn despite_troubles<T>(&self, work: impl Fn() -> Outcome<T>) -> Outcome<T> {
        work().or_else(|violation| {
            if self.round.troubles() == 0 {
                return Err(violation);
            }
            let is_over = || self.world.troubled.lock().is_empty();
            // The wait has an end, because the step itself may be the trouble.
            let _ = (self.world.patience).until(|| is_over().then_some(()).ok_or_else(|| violation.clone()));
            work()
        })
    }

    /// Repeats `attempt` until it succeeds. It must do so once the troubles of the round are over.
    pub(crate) fn wait_until<T>(&self, attempt: impl Fn() -> Outcome<T>) -> Outcome<T> {
        self.despite_troubles(|| self.world.patience.until(&attempt))
    }

    /// Deploys a new version from the files until that succeeds, as an operator does to repair a mistake.
    pub(crate) fn deploy_again(&self, workload: Workload) -> Outcome {
        self.deploy_again_with(workload, "")
    }

    /// Like [`Self::deploy_again`], and appends `options` to the command.
    pub(crate) fn deploy_again_with(&self, workload: Workload, options: &str) -> Outcome {
        // A trouble may pause the rollout. Only another version ends that pause.
        let outcome = self.despite_troubles(|| {
            let version = self.world.fresh();
            let outcome = self
                .world
                .insist(self.desk(), &(workload.deploy(&version) + options));
            (self.world.expected.lock()).learn(&deployed(workload, &version), outcome.is_ok());
            outcome
        });
        outcome.map_err(|violation| Violation {
            subject: workload.name().to_owned(),
            ..violation
        })?;
        self.world.expected.lock().unrepaired.remove(&workload);
        Ok(())
    }

    /// Adds a line about the host of the event to the transcript.
    pub(crate) fn note(&self, words: &str) {
        self.world.cluster.note(&format!("{}{words}", self.host.name));
    }
}
