//! Rounds of reboots: the loop of the leader, the hosts that obey it, and runs with such rounds under random faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager_core::reboots::{self, RebootChoice, RebootFacts};
use manager_core::{Action, Admitted, Refusal, Txn, admit};
use model::object::{Availability, NodeDescription, RebootOutcome, RebootPhase};
use model::spec::{OnDisconnect, ServiceMode, SlotOrder};
use model::{NodeId, Timestamp};

use super::Report;
use super::cluster::Cluster;
use super::log::Source;
use super::volumes::workload::{STANDBY, service};
use super::workload::base;

/// Time for which a host is off during a reboot. It is long enough for its node to be down.
const OFF_TIME: Duration = Duration::from_secs(20);
/// Number of random events in a run, about three seconds apart. After them, all faults end.
const STEPS: u32 = 60;
/// Within this time after the last fault, the round must be complete.
const FINISH_TIME: Duration = Duration::from_secs(600);

/// What the hosts have done for rounds of reboots.
#[derive(Debug, Default)]
pub struct RebootLedger {
    /// The hosts that are off for a reboot, each with the time of its return.
    off: BTreeMap<NodeId, Timestamp>,
    /// The hosts that have obeyed an order, each with the beginning of that round.
    obeyed: BTreeSet<(NodeId, Timestamp)>,
}

impl Cluster {
    /// The description with which a host registers, if it has a reboot command and has booted since its last registration.
    pub(super) fn description_after_boot(&self, node: NodeId) -> Option<Box<NodeDescription>> {
        let (known, boot_id) = (
            &self.state.node(node)?.description,
            self.hosts.get(&node)?.boots.to_string(),
        );
        (known.can_reboot && known.boot_id != boot_id).then(|| {
            Box::new(NodeDescription {
                boot_id,
                ..known.clone()
            })
        })
    }

    /// Gives each host a reboot command.
    pub(super) fn allow_reboots(&mut self) -> Result<(), String> {
        let actions = self.hosts.iter().filter_map(|(id, host)| {
            let known = self.state.node(*id)?;
            let description = NodeDescription {
                can_reboot: true,
                boot_id: host.boots.to_string(),
                ..known.description.clone()
            };
            Some(Action::NodeSeen {
                node: *id,
                description: Some(Box::new(description)),
                status: known.status.clone(),
            })
        });
        let txn = Txn {
            expect: Vec::new(),
            actions: actions.collect(),
        };
        self.commit(Source::Health, txn).map(drop)
    }

    /// The answer to a request for a round of all hosts.
    pub(super) fn round_of_all(&mut self) -> Result<Admitted, Refusal> {
        let choice = RebootChoice::Named(self.hosts.keys().map(NodeId::to_string).collect());
        reboots::begin(
            &self.state,
            &choice,
            &RebootFacts::default(),
            self.managers.log_now(self.now),
        )
    }

    /// Lets the hosts obey their orders, and the leader take the next step.
    pub(super) fn drive_reboots(&mut self) -> Result<(), String> {
        let Some(round) = self.state.reboot_round().cloned() else {
            return Ok(());
        };
        let now = self.now;
        for (node, _) in self.reboots.off.extract_if(.., |_, at| *at <= now) {
            self.hosts.entry(node).and_modify(|host| host.up = true);
        }
        let active = round
            .turns
            .iter()
            .filter(|turn| (RebootPhase::Emptying..RebootPhase::Done).contains(&turn.phase));
        if active.count() > 1 {
            return Err(format!("two nodes have their turns at the same time: {round:?}"));
        }
        for node in round.turns.iter().map(|turn| turn.node) {
            let order = self.state.reboot_order(node).filter(|_| self.is_connected(node));
            let obeys = |host: &&mut super::host::Host| {
                host.is_awake()
                    && order
                        .as_ref()
                        .is_some_and(|own| own.boot_id == host.boots.to_string())
            };
            if let Some(host) = self.hosts.get_mut(&node).filter(obeys) {
                host.up = false;
                host.reboot(now);
                self.reboots.off.insert(node, now + OFF_TIME);
                self.disturbed();
                self.note("hosts rebooted", format!("node {} reboots", node.0));
                if !self.reboots.obeyed.insert((node, round.started_at)) {
                    return Err(format!("node {} reboots twice for one turn", node.0));
                }
            }
        }
        let txn = reboots::plan(&self.state, &RebootFacts::default(), self.managers.log_now(now));
        if !txn.is_empty() {
            self.disturbed();
            let text = self.describe_round().replace('\n', "; ");
            self.note("steps of rounds", text);
        }
        self.commit(Source::Plan, txn).map(drop)
    }

    /// The summary of the round, the phase of each turn, and what the round waits for.
    pub(super) fn describe_round(&mut self) -> String {
        let now = self.managers.log_now(self.now);
        let Some(round) = self.state.reboot_round() else {
            return "no round\n".into();
        };
        let turns = round
            .turns
            .iter()
            .map(|turn| format!("{} {}", turn.hostname, turn.phase.as_str()));
        let wait = reboots::waits_for(&self.state, &RebootFacts::default(), now);
        let lines = [reboots::summary(round, true), Vec::from_iter(turns).join(", ")];
        (lines.into_iter().chain(wait.map(|wait| wait.reason)))
            .map(|line| line + "\n")
            .collect()
    }

    fn set_availability(&mut self, node: NodeId, availability: Availability) -> Result<(), String> {
        let mut spec = self.state.node(node).ok_or("the node is gone")?.spec.clone();
        spec.availability = availability;
        let now = self.managers.log_now(self.now);
        let answer = admit::update_node(
            &self.state,
            &node.to_string(),
            None,
            spec,
            &Default::default(),
            now,
        );
        self.ask("availabilities changed", answer)
    }
}

/// Runs the simulation with one seed.
pub fn run(seed: u64) -> Report {
    let mut cluster = Cluster::new(seed);
    let outcome = play(&mut cluster).map_err(|problem| {
        format!(
            "{problem}\n{}{}",
            cluster.describe_round(),
            super::members::describe(&cluster)
        )
    });
    cluster.into_report(outcome)
}

fn play(cluster: &mut Cluster) -> Result<(), String> {
    let nodes = 3 + cluster.rng.below(2);
    cluster.begin_with(nodes, 3)?;
    cluster.allow_reboots()?;
    create_services(cluster)?;
    cluster.advance(Duration::from_secs(15))?;
    ask_for_round(cluster)?;
    cluster.faults = true;
    for _ in 0..STEPS {
        let node = NodeId(u128::from(1 + cluster.rng.below(nodes)));
        let now = cluster.managers.log_now(cluster.now);
        match cluster.rng.below(60) {
            0..=8 => cluster.fault(),
            9..=16 => cluster.end_faults(),
            _ if cluster.managers.lead.is_none() => {}
            17 => cluster.ask("rounds cancelled", Ok(reboots::cancel(&cluster.state, now)))?,
            18..=25 => ask_for_round(cluster)?,
            26 => cluster.set_availability(node, Availability::Pause)?,
            27..=32 => cluster.set_availability(node, Availability::Active)?,
            33 | 34 => {
                let replicas: u32 = cluster.rng.pick(&[1, 2, 5]).unwrap_or(1);
                cluster.ask(
                    "scales",
                    admit::scale_services(&cluster.state, &[("web".into(), replicas)]),
                )?;
            }
            _ => {}
        }
        for _ in 0..=cluster.rng.below(12) {
            cluster.tick(Duration::from_millis(450))?;
        }
    }
    finish(cluster)?;
    cluster.heal()
}

fn ask_for_round(cluster: &mut Cluster) -> Result<(), String> {
    let answer = cluster.round_of_all();
    cluster.ask("rounds asked", answer)
}

/// Creates interchangeable replicas, a global service, three members, and a database with a standby.
fn create_services(cluster: &mut Cluster) -> Result<(), String> {
    let (mut web, mut logs) = (base("web", "a"), base("logs", "a"));
    (web.mode, logs.mode) = (ServiceMode::Replicated { replicas: 3 }, ServiceMode::Global);
    let mut members = service("etcd", &["etcd-{{.Task.Slot}}"], "", false);
    members.mode = ServiceMode::Replicated { replicas: 3 };
    members.task.container.mounts[0].target = "/data".into();
    (members.slots.ordered, members.task.on_disconnect) = (SlotOrder::Updates, OnDisconnect::Keep);
    let failover = cluster.rng.pick(&["manual", "auto"]).unwrap_or("auto");
    let db = service(
        "db",
        &["rows"],
        &format!("{STANDBY},standby.failover={failover}"),
        false,
    );
    for spec in [members, web, logs, db] {
        let now = cluster.managers.log_now(cluster.now);
        let made =
            admit::create_service(&cluster.state, spec, now, &mut cluster.rng).map_err(|r| r.to_string())?;
        cluster.ask("services created", Ok(made))?;
    }
    Ok(())
}

/// Ends the faults, and waits for the end of the round. It must not fail.
fn finish(cluster: &mut Cluster) -> Result<(), String> {
    cluster.faults = false;
    cluster.end_faults();
    let end = cluster.now + FINISH_TIME;
    while cluster
        .state
        .reboot_round()
        .is_some_and(|round| round.is_running())
    {
        if cluster.now > end {
            return Err("the round does not end after the last fault".into());
        }
        let paused = cluster
            .state
            .nodes()
            .filter(|node| node.spec.availability == Availability::Pause);
        for node in Vec::from_iter(paused.map(|node| node.id)) {
            cluster.set_availability(node, Availability::Active)?;
        }
        cluster.advance(Duration::from_secs(5))?;
    }
    match cluster.state.reboot_round().map(|round| round.outcome) {
        Some(RebootOutcome::Done) => cluster.note("rounds completed", "the round is complete".into()),
        Some(RebootOutcome::Cancelled) => {}
        outcome => return Err(format!("the round has ended with {outcome:?}")),
    }
    Ok(())
}
