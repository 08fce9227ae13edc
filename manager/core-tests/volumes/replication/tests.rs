//! A cluster whose nodes do their assignments at once, for the tests of the replication of volumes.

mod commands;
mod handovers;
mod losses;
mod paths;
mod protection;
mod reboots;
mod recovery;
mod removals;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use manager_core::admit;
use manager_core::txn::{Action, Txn};
use manager_core::volumes::replication::{Group, VolumeDetails, VolumeReports, assignments, describe};
use model::object::{
    Availability, HandoverPhase, Moment, NodeState, NodeStatus, Upkeep, Volume, VolumeRole, WorkOutcome,
};
use model::spec::{MountKind, OnDisconnect, PROTECTION_LABEL_PREFIX, ServiceSpec};
use model::volume_duty::{Contents, FolderState, NodeVolumeReports, VolumeReport, WorkResult};
use model::{Bytes, NodeId};

use crate::orchestrate::tests::Sim;
use crate::volumes::tests::{on, service};

/// Changes a report before the node with this number sends it.
type Fault = fn(u128, &mut VolumeReport);

struct Hosts {
    sim: Sim,
    disks: BTreeMap<u128, NodeVolumeReports>,
    /// Nodes that neither work on volumes nor report them.
    silent: BTreeSet<u128>,
    fault: Fault,
}

impl Deref for Hosts {
    type Target = Sim;
    fn deref(&self) -> &Sim {
        &self.sim
    }
}

impl DerefMut for Hosts {
    fn deref_mut(&mut self) -> &mut Sim {
        &mut self.sim
    }
}

/// Gives the first mount of a service these settings, such as `standby.copies=1,max_pause=1s`.
fn protect(spec: &mut ServiceSpec, settings: &str) {
    if let MountKind::Volume { labels, .. } = &mut spec.task.container.mounts[0].kind {
        labels.retain(|label, _| model::spec::protection_key(label).is_none());
        let pairs = settings.split(',').filter_map(|setting| setting.split_once('='));
        labels.extend(pairs.map(|(key, value)| (format!("{PROTECTION_LABEL_PREFIX}{key}"), value.into())));
    }
}

/// The service `web` with the volumes `data` and `wal`.
fn database(settings: &str) -> ServiceSpec {
    let mut spec = service("web", 1, &["data", "wal"]);
    spec.update.monitor = Some(Duration::from_secs(1));
    protect(&mut spec, settings);
    if settings.contains("auto") {
        spec.task.on_disconnect = OnDisconnect::StopAfter(Duration::from_secs(10));
    }
    spec
}

impl Hosts {
    /// Nodes 1 to `nodes` with a service that has begun on node 1, and the secret `key`.
    fn with(nodes: u128, spec: ServiceSpec) -> Self {
        let mut hosts = Self {
            sim: Sim::new(nodes),
            disks: BTreeMap::new(),
            silent: BTreeSet::new(),
            fault: |_, _| {},
        };
        let secret = model::spec::SecretSpec {
            name: "key".into(),
            data: b"RESTIC_PASSWORD=x".to_vec(),
            ..Default::default()
        };
        let sim = &mut hosts.sim;
        let made = admit::create_file::<model::SecretId, true>(&sim.state, secret, sim.now, &mut sim.ids);
        sim.admit(made);
        hosts.add(spec);
        assert_eq!(hosts.home(), 1);
        hosts
    }

    fn add(&mut self, spec: ServiceSpec) {
        let sim = &mut self.sim;
        let made = admit::create_service(&sim.state, spec, sim.now, &mut sim.ids);
        sim.admit(made);
        self.steps(10);
    }

    /// Lets the managers plan and the nodes work, a quarter of a second for each step.
    fn steps(&mut self, count: u32) {
        for _ in 0..count {
            self.settle();
            let nodes: Vec<u128> = self
                .state
                .nodes()
                .map(|n| n.id.0)
                .filter(|n| !self.silent.contains(n))
                .collect();
            nodes.into_iter().for_each(|node| self.work(node));
            self.settle();
            self.step_agents();
        }
        self.settle();
    }

    /// Lets time pass at once, and then some steps. The nodes report first.
    fn skip(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        let nodes: Vec<u128> = self
            .disks
            .keys()
            .copied()
            .filter(|n| !self.silent.contains(n))
            .collect();
        nodes.into_iter().for_each(|node| self.work(node));
        self.steps(3);
    }

    fn work(&mut self, node: u128) {
        let mut disk = self.disks.remove(&node).unwrap_or_default();
        disk.values_mut().for_each(|report| report.version = 0);
        for assignment in assignments(&self.state, NodeId(node)) {
            let report = disk.entry(assignment.volume.name.clone()).or_default();
            report.version = assignment.volume.meta.version;
            if assignment.volume.is_removed() {
                *report = VolumeReport {
                    version: report.version,
                    ..VolumeReport::default()
                };
                continue;
            }
            self.do_assignment(NodeId(node), &assignment.volume, report);
        }
        self.disks.insert(node, disk.clone());
        disk.retain(|_, report| report.version > 0 || report.folder == FolderState::Claimed);
        disk.values_mut().for_each(|report| (self.fault)(node, report));
        let sim = &mut self.sim;
        if sim.reports.record(NodeId(node), disk, sim.now) {
            sim.replication_at = Some(sim.now);
        }
    }

    fn do_assignment(&self, node: NodeId, volume: &Volume, report: &mut VolumeReport) {
        let (upkeep, is_home) = (&volume.upkeep, volume.home == Some(node));
        let handover = upkeep.handover.as_ref();
        let moment = Moment {
            epoch: volume.epoch,
            at: self.now,
        };
        let fresh = Contents {
            moment,
            checksum: "ab".into(),
        };
        let at_home = volume.home.filter(|home| !self.silent.contains(&home.0));
        let at_home = at_home.and_then(|home| self.reports.get(home, &volume.name));
        let at_home = at_home.filter(|home| {
            home.folder == FolderState::Claimed || home.has_broken_disk && home.sealed.is_some()
        });
        let mine =
            upkeep.orders.iter().filter(
                |order| match order.kind == model::object::WorkKind::Verification {
                    true => upkeep.standbys.contains(&node),
                    false => order.node.or(volume.home) == Some(node),
                },
            );
        let result = |number| WorkResult {
            number,
            moment: Some(moment),
            bytes: Bytes(7),
            ..WorkResult::default()
        };
        report.results = mine.map(|order| result(order.number)).collect();
        if is_home {
            (report.folder, report.folder_epoch, report.copy) = (FolderState::Claimed, volume.epoch, None);
            let seal = handover.filter(|h| h.phase == HandoverPhase::Finishing);
            report.sealed_for = seal.map_or(0, |h| h.number);
            report.sealed = seal.map(|_| report.sealed.take().unwrap_or(fresh));
        } else if upkeep.standbys.contains(&node) || handover.is_some_and(|h| h.target == node) {
            report.copy = at_home
                .map(|home| home.sealed.clone().unwrap_or(fresh))
                .or(report.copy.take());
        } else if upkeep
            .leftovers
            .iter()
            .any(|left| left.node == node && left.is_expired)
        {
            (report.copy, report.sealed) = (None, None);
        }
        if !is_home {
            (report.folder, report.sealed_for) = (FolderState::Missing, 0);
            report.copy = report.copy.take().or(report.sealed.take());
        }
        report.has_copy = report.copy.is_some();
        report.prepared_for = handover.filter(|h| h.target == node).map_or(0, |h| h.number);
    }

    /// Carries out a command on the group of `data`.
    fn command<T>(&mut self, run: impl FnOnce(&mut Group<'_>) -> Result<T, String>) -> Result<T, String> {
        let mut group = Group::of(&self.state, &self.reports, "data", self.now)?;
        let result = run(&mut group)?;
        let txn = group.into_scratch().into_txn();
        self.commit(txn);
        Ok(result)
    }

    fn move_to(&mut self, node: u128) -> Result<(u64, NodeId), String> {
        self.command(|group| group.begin_move(Some(NodeId(node))))
    }

    fn drain(&mut self, node: u128) {
        self.node_spec(node, |spec| spec.availability = Availability::Drain);
    }

    /// Records that a node is down, and has been silent for this time.
    fn down(&mut self, node: u128, seconds: u64) {
        self.silent.insert(node);
        self.dead.insert(NodeId(node));
        let status = NodeStatus {
            state: NodeState::Down,
            silent: Duration::from_secs(seconds),
            ..NodeStatus::default()
        };
        let actions = vec![Action::NodeSeen {
            node: NodeId(node),
            description: None,
            status,
        }];
        self.commit(Txn {
            expect: Vec::new(),
            actions,
        });
    }

    /// Lets a node fall silent, until it has been so for this time and is down.
    fn lose(&mut self, node: u128, seconds: u64) {
        self.silent.insert(node);
        self.now = self.now + Duration::from_secs(seconds);
        self.down(node, seconds);
        self.steps(12);
    }

    fn revive(&mut self, node: u128) {
        self.silent.remove(&node);
        self.dead.remove(&NodeId(node));
        self.reports.forget(NodeId(node));
        self.node_seen(node, NodeState::Ready);
    }

    fn new_leader(&mut self) {
        (self.reports, self.replication_at) = (VolumeReports::new(self.now), Some(self.now));
    }

    fn data(&self) -> &Volume {
        self.state.volume("data").unwrap()
    }

    fn upkeep(&self) -> &Upkeep {
        &self.data().upkeep
    }

    fn home(&self) -> u128 {
        self.data().home.unwrap().0
    }

    fn standbys(&self) -> Vec<u128> {
        self.upkeep().standbys.iter().map(|node| node.0).collect()
    }

    fn leftovers(&self) -> Vec<u128> {
        self.upkeep().leftovers.iter().map(|left| left.node.0).collect()
    }

    fn outcome(&self) -> &WorkOutcome {
        self.upkeep().outcomes.last().unwrap()
    }

    fn phase(&self) -> Option<HandoverPhase> {
        self.upkeep().handover.as_ref().map(|handover| handover.phase)
    }

    /// The state of `data` in a list, and its details.
    fn described(&self) -> (&'static str, VolumeDetails) {
        let (row, details) = describe(&self.state, Some(&self.reports), &["data".into()], self.now).remove(0);
        (row.state, details.unwrap())
    }

    fn why(&self) -> String {
        manager_core::volumes::replication::why(&self.state, &self.reports, self.live("web")[0], self.now)
            .unwrap()
    }

    /// Checks that the task runs with both volumes on a node, in an epoch.
    #[track_caller]
    fn assert_at(&self, node: u128, epoch: u64) {
        assert_eq!(self.host_of("web"), node);
        for volume in self.state.volumes() {
            assert_eq!(
                (volume.home, volume.epoch, volume.role),
                (Some(NodeId(node)), epoch, VolumeRole::Home)
            );
            assert_eq!((&volume.upkeep.handover, volume.upkeep.origin), (&None, None));
        }
    }
}

#[track_caller]
fn assert_has(text: &str, words: &str) {
    assert!(text.contains(words), "no {words:?} in {text:?}");
}

#[test]
fn plain_volumes_give_no_assignment_and_their_tasks_do_not_wake_the_loop() {
    let mut hosts = Hosts::with(3, database(""));
    hosts.add(on(service("other", 1, &["own"]), "n2"));
    hosts.update(|spec| spec.task.force_update += 1);
    hosts.settle();
    for _ in 0..10 {
        hosts.step_agents();
        assert_eq!(hosts.replication_at, None);
        hosts.settle();
    }
    assert!(!hosts.state.has_replication() && assignments(&hosts.state, NodeId(1)).is_empty());
    assert_eq!(hosts.described().1.group, ["wal"]);
}
