//! Volumes with standbys in a round of reboots.

use manager_core::reboots::{self, RebootChoice, RebootFacts};
use model::object::{RebootOutcome, RebootPhase, WorkKind};
use model::spec::{Dependency, RestartCondition, ServiceMode};

use super::{Hosts, assert_has, database, on};
use crate::volumes::tests::service;

const AUTO: &str = "standby.copies=1,standby.failover=auto";

impl Hosts {
    /// Runs a round, in which each host is down for 20 s. Returns the homes of `data` in their order.
    fn reboot(&mut self, nodes: &[u128]) -> Vec<u128> {
        self.begin_round(nodes);
        let mut homes = vec![self.home()];
        for _ in 0..300 {
            if let Some(node) = self.ordered_node() {
                self.lose(node, 20);
                self.boot(node);
                self.revive(node);
            }
            self.step_round();
            self.steps(4);
            homes.push(self.home());
            if !self.round().is_running() {
                break;
            }
        }
        let wait = reboots::waits_for(&self.state, &RebootFacts::default(), self.now);
        assert_eq!(self.round().outcome, RebootOutcome::Done, "{wait:?}");
        assert!(
            self.upkeep()
                .outcomes
                .iter()
                .all(|o| o.kind != WorkKind::Failover)
        );
        assert_eq!((self.host_of("web"), self.upkeep().is_late), (self.home(), false));
        homes.dedup();
        homes
    }
}

#[test]
fn a_volume_with_a_standby_leaves_for_a_node_that_has_no_reboot_ahead() {
    let rows: &[(u128, &[u128], &[u128])] = &[
        (2, &[1, 2], &[1, 2, 1]),
        (3, &[1, 2, 3], &[1, 2, 1]),
        (3, &[1, 2], &[1, 3]),
        (3, &[2], &[1]),
    ];
    for (count, nodes, homes) in rows {
        let mut hosts = Hosts::with(*count, database(AUTO));
        hosts.allow_reboots();
        hosts.steps(8);
        assert_eq!(hosts.standbys(), [2]);
        assert!(hosts.preview_round(nodes).outages.is_empty());
        assert_eq!(hosts.reboot(nodes), *homes, "{nodes:?}");
        if homes.len() == 1 {
            assert_eq!(
                (hosts.standbys(), hosts.leftovers()),
                (vec![2], vec![]),
                "a reboot costs no new copy"
            );
        }
    }
}

#[test]
fn a_database_stays_while_its_migration_runs() {
    let mut hosts = Hosts::with(2, database(AUTO));
    hosts.allow_reboots();
    let mut job = on(service("job", 1, &[]), "n2");
    job.mode = ServiceMode::ReplicatedJob {
        completions: 1,
        max_concurrent: 0,
    };
    job.task.restart.condition = RestartCondition::None;
    job.task.depends_on = vec![Dependency {
        service: "web".into(),
        ..Dependency::default()
    }];
    hosts.add(job);
    hosts.steps(8);
    let first = hosts.running()[0].id;
    hosts.begin_round(&[1]);
    hosts.step_round();
    hosts.steps(20);
    assert_eq!((hosts.home(), hosts.running()[0].id), (1, first));
    assert_has(&hosts.round_wait(), "serves an attempt of job job");
}

#[test]
fn a_turn_waits_for_the_backup_on_its_host() {
    let mut hosts = Hosts::with(2, database("backup.to=/backups,backup.secret=key"));
    hosts.allow_reboots();
    hosts.steps(4);
    hosts.begin_round(&[1]);
    hosts.step_round();
    hosts.command(|group| group.order_backup_by_hand()).unwrap();
    assert_has(&hosts.round_wait(), "the backup of volume data");
    hosts.steps(4);
    hosts.step_round();
    assert_eq!(hosts.turn_phase(1), RebootPhase::Stopping);
}

#[test]
fn a_volume_that_no_node_can_take_waits_for_its_home() {
    let mut hosts = Hosts::with(2, database(AUTO));
    hosts.allow_reboots();
    hosts.steps(8);
    hosts.begin_round(&[1]);
    hosts.step_round();
    // The standby would still do for a failover.
    hosts.node_spec(2, |own| own.availability = model::object::Availability::Pause);
    assert_eq!(hosts.reboot(&[1]), [1]);
}

#[test]
fn a_round_does_not_begin_while_a_standby_is_missing() {
    let mut hosts = Hosts::with(2, on(database("standby.copies=1"), "n1"));
    hosts.allow_reboots();
    let refusal = reboots::begin(
        &hosts.state,
        &RebootChoice::All,
        &RebootFacts::default(),
        hosts.now,
    );
    assert!(
        refusal
            .unwrap_err()
            .to_string()
            .contains("lacks a current standby")
    );
}
