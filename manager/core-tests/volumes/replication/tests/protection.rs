//! Tests of settings, standbys, orders and the schedules of backups.

use manager_core::events::events;
use manager_core::txn::{Change, Changes};
use manager_core::volumes::replication::orders::{RETRIES_MAX, RETRY_FIRST};
use manager_core::volumes::replication::{CHANGES_MAX, nodes_with_new_assignments, plan};
use model::object::{ORDERS_MAX, Object, WorkKind};
use model::spec::Protection;

use super::*;
use crate::volumes::tests::volume;

const HOURLY: &str = "backup.to=/b,backup.secret=key,backup.schedule=0 * * * *";

impl Hosts {
    /// The change of `data` since an earlier version.
    fn changes_since(&self, before: Volume) -> Changes {
        let [before, after] = [before, self.data().clone()].map(|v| Object::Volume(v.into()));
        Changes {
            index: 1,
            items: vec![Change {
                key: after.key(),
                before: Some(before),
                after: Some(after),
            }],
        }
    }

    fn order(&mut self, kind: WorkKind) -> Result<(u64, String), String> {
        self.command(|group| group.add_order(kind, "", None))
    }
}

#[test]
fn a_group_gets_the_strictest_settings_which_outlive_the_services_and_end_with_their_mounts() {
    let mut hosts = Hosts::with(3, database(&format!("standby.copies=2,max_pause=3s,{HOURLY}")));
    let mut other = service("other", 1, &["more", "wal"]);
    protect(&mut other, "standby.interval=20s,max_pause=5s");
    hosts.add(other);
    let gone = admit::remove_services(&hosts.state, &["web".into(), "other".into()]);
    hosts.admit(gone);
    hosts.steps(3);
    for v in hosts.state.volumes() {
        let (protection, standby) = (&v.upkeep.protection, v.upkeep.protection.standby.unwrap());
        assert_eq!(
            (
                standby.copies,
                standby.interval.as_secs(),
                protection.pause_limit().as_secs()
            ),
            (2, 20, 3)
        );
        assert_eq!(
            (v.group(), v.upkeep.standbys.len(), protection.backup.is_some()),
            ("data", 2, v.name == "data")
        );
    }
    hosts.add(database(""));
    assert_eq!(
        (&hosts.upkeep().protection, hosts.upkeep().next_backup),
        (&Protection::default(), None)
    );
    assert_eq!((hosts.standbys(), hosts.leftovers()), (vec![], vec![2, 3]));
}

#[test]
fn settings_change_without_a_new_task_and_by_command_only_if_no_service_sets_them() {
    let mut hosts = Hosts::with(2, database(""));
    let task = hosts.live("web")[0].id;
    let set = |hosts: &mut Hosts, name: &str, copies| {
        let protection = Protection::from_settings([("standby.copies", copies)]).unwrap();
        let result = hosts.command(|group| group.set_protection(name, protection));
        hosts.steps(2);
        result.map(|()| hosts.standbys())
    };
    assert_eq!(set(&mut hosts, "wal", "1"), Ok(vec![2]));
    assert_eq!(set(&mut hosts, "data", "0"), Ok(vec![]));
    hosts.update(|spec| protect(spec, "standby.copies=1"));
    hosts.steps(2);
    assert_eq!(
        (hosts.standbys(), hosts.leftovers(), hosts.live("web")[0].id),
        (vec![2], vec![], task)
    );
    assert_has(
        &set(&mut hosts, "wal", "2").unwrap_err(),
        "service web sets the standbys and backups of volume data",
    );
}

#[test]
fn the_volumes_of_slots_are_groups_of_their_own_with_spread_standbys() {
    let mut hosts = Hosts::with(3, database(""));
    let mut spec = service(
        "many",
        12,
        &["{{.Service.Name}}-{{.Task.Slot}}0", "log{{.Task.Slot}}"],
    );
    protect(&mut spec, "standby.copies=1");
    hosts.add(spec);
    assert_eq!(hosts.state.volume("many-110").unwrap().group(), "log11");
    let kept = [1, 2, 3].map(|node| assignments(&hosts.state, NodeId(node)).len());
    assert!(
        kept.iter().sum::<usize>() == 48 && kept.iter().all(|count| (14..=18).contains(count)),
        "{kept:?}"
    );
}

#[test]
fn standbys_suit_the_users_and_a_lack_of_them_is_late_with_an_event() {
    let mut spec = database("standby.copies=2");
    spec.task.placement.constraints = vec!["node.hostname!=n2".into()];
    let mut hosts = Hosts::with(3, spec);
    let (state, details) = hosts.described();
    assert_eq!(
        (hosts.standbys(), state, details.copies[0].lag),
        (vec![3], "late", Some(Duration::from_millis(250)))
    );
    assert_has(
        &details.problems[0],
        "has 1 of 2 standbys: n2: it does not satisfy",
    );
    let before = hosts.data().clone();
    hosts.update(|spec| spec.task.placement.constraints.clear());
    hosts.steps(3);
    let changes = hosts.changes_since(before);
    assert_eq!(events(&changes)[0].attributes["late.new"], "false");
    assert_eq!(
        nodes_with_new_assignments(&hosts.state, &changes),
        [1, 2, 3].map(NodeId).into()
    );
}

#[test]
fn a_standby_is_late_after_max_loss_but_not_because_the_leader_is_new() {
    let mut hosts = Hosts::with(2, database("standby.interval=10s"));
    hosts.skip(600);
    hosts.new_leader();
    hosts.silent.insert(2);
    for (seconds, is_silent, is_late) in [
        (45, true, false),
        (5, true, true),
        (0, false, false),
        (45, true, false),
        (5, true, true),
    ] {
        hosts.silent = BTreeSet::from_iter(is_silent.then_some(2));
        hosts.skip(seconds);
        assert_eq!(hosts.upkeep().is_late, is_late);
    }
}

#[test]
fn a_new_session_does_not_make_a_standby_late() {
    let mut hosts = Hosts::with(2, database("standby.interval=10s"));
    hosts.skip(600);
    hosts.silent.insert(2);
    hosts.reports.forget(NodeId(2));
    hosts.replication_at = Some(hosts.now);
    hosts.steps(1);
    assert!(!hosts.upkeep().is_late);
}

#[test]
fn a_folder_is_never_created_again_although_its_first_task_was_not_seen_running() {
    let mut hosts = Hosts::with(2, database("standby.interval=10s"));
    hosts.scale(0);
    hosts.steps(4);
    let unseen = hosts.command(|group| {
        group.edit(|v| v.role = VolumeRole::Create);
        Ok(())
    });
    unseen.unwrap();
    hosts.replication_at = Some(hosts.now);
    hosts.steps(1);
    assert_eq!(hosts.data().role, VolumeRole::Home);
}

#[test]
fn a_standby_is_replaced_when_it_stays_down_or_is_drained_but_never_while_the_home_is_lost() {
    let mut hosts = Hosts::with(4, database("standby.copies=1"));
    hosts.lose(2, 280);
    assert_eq!(hosts.standbys(), [2]);
    hosts.skip(20);
    assert_eq!((hosts.standbys(), hosts.leftovers()), (vec![3], vec![2]));
    hosts.silent.insert(4);
    hosts.drain(3);
    hosts.steps(2);
    assert_eq!(
        hosts.standbys(),
        [3, 4],
        "the only consistent copy stays up to date"
    );
    hosts.silent.remove(&4);
    hosts.steps(2);
    assert_eq!(hosts.standbys(), [4]);
    hosts.lose(1, 9);
    hosts.revive(2);
    hosts.drain(4);
    hosts.skip(600);
    assert_eq!(hosts.standbys(), [4]);
}

#[test]
fn a_move_goes_to_the_standby_and_the_old_home_becomes_one() {
    let mut hosts = Hosts::with(3, database("standby.copies=1"));
    assert_eq!(
        hosts.command(|group| group.begin_move(None)).unwrap().1,
        NodeId(2)
    );
    hosts.steps(12);
    hosts.assert_at(2, 2);
    assert_eq!(
        (hosts.standbys(), hosts.leftovers(), hosts.upkeep().is_late),
        (vec![1], vec![], false)
    );
}

#[test]
fn other_contents_descend_from_no_copy() {
    let mut hosts = Hosts::with(3, database("standby.copies=1"));
    hosts.move_to(2).unwrap();
    hosts.steps(12);
    hosts.scale(0);
    hosts.steps(2);
    hosts.order(WorkKind::Snapshot).unwrap();
    hosts.rehome("data", None);
    assert_eq!((hosts.upkeep().ancestry.len(), hosts.standbys()), (0, vec![1]));
    assert_eq!(hosts.leftovers(), [2], "the former home may have a seal");
    assert_has(&hosts.outcome().error, "other contents");
    hosts.update(|spec| spec.task.container.mounts = vec![volume("data", Some("node"))]);
    hosts.scale(1);
    hosts.steps(8);
    assert_eq!(
        (&hosts.upkeep().protection, hosts.leftovers()),
        (&Protection::default(), vec![1])
    );
}

#[test]
fn orders_are_bounded_have_different_ids_and_end_with_an_outcome() {
    let mut hosts = Hosts::with(2, database(""));
    assert_has(
        &hosts.order(WorkKind::Backup).unwrap_err(),
        "no place for backups",
    );
    let ids = Vec::from_iter((0..ORDERS_MAX).map(|_| hosts.order(WorkKind::Snapshot).unwrap().1));
    assert_eq!(ids[..2], ["19700101-001642", "19700101-001642-2"]);
    assert_has(
        &hosts.order(WorkKind::Snapshot).unwrap_err(),
        "wait until one has ended",
    );
    let before = hosts.data().clone();
    hosts.steps(1);
    assert_eq!(
        (hosts.upkeep().orders.len(), hosts.outcome().bytes),
        (0, Bytes(14))
    );
    let told = events(&hosts.changes_since(before));
    assert_eq!(
        (told.len(), told[0].action, told[0].attributes["result"].as_str()),
        (ORDERS_MAX, "snapshot", "succeeded")
    );
    hosts.order(WorkKind::Snapshot).unwrap();
    hosts.lose(1, 9);
    assert_has(&hosts.outcome().error, "needs n1, which is down");
}

#[test]
fn backups_fire_once_do_not_pile_up_and_are_tried_again_a_few_times() {
    let mut hosts = Hosts::with(2, database(HOURLY));
    let has_secret = |hosts: &Hosts| {
        Vec::from_iter(
            assignments(&hosts.state, NodeId(1))
                .iter()
                .map(|d| d.secret.is_some()),
        )
    };
    assert_eq!(has_secret(&hosts), [false, false]);
    hosts.fault = |_, report| report.results.clear();
    (0..3).for_each(|_| hosts.skip(3600));
    assert_eq!(
        (hosts.upkeep().orders.len(), has_secret(&hosts)),
        (1, vec![true, false])
    );
    hosts.fault = |_, report| {
        report
            .results
            .iter_mut()
            .for_each(|result| result.error = "no bucket".into())
    };
    hosts.steps(1);
    (0..RETRIES_MAX).for_each(|count| hosts.skip(RETRY_FIRST.as_secs() << count));
    assert_eq!(
        (
            hosts.upkeep().outcomes.len(),
            hosts.described().1.backup_error.as_str()
        ),
        (1 + RETRIES_MAX, "n1: no bucket")
    );
    assert_eq!(hosts.upkeep().next_backup, Some(model::Timestamp(4 * 3_600_000)));
    hosts.fault = |_, _| {};
    hosts.lose(1, 5 * 3600);
    hosts.revive(1);
    hosts.steps(4);
    let details = hosts.described().1;
    assert_eq!(
        (details.stored.outcomes.len(), details.backup_error.as_str()),
        (2 + RETRIES_MAX, "")
    );
    assert!(
        details.stored.last_backup.is_some()
            && hosts.state.volume("wal").unwrap().upkeep.last_backup.is_none()
    );
}

#[test]
fn a_calendar_that_was_ahead_holds_back_no_backup() {
    let mut hosts = Hosts::with(2, database(HOURLY));
    for (hours_ahead, next_hour) in [(8, 9), (0, 1)] {
        let sim = &mut hosts.sim;
        let calendar = model::Timestamp(sim.now.0 + hours_ahead * 3_600_000);
        sim.state = (sim.state).with_calendar(manager_core::clocks::calendar::CalendarOffset::between(
            sim.now, calendar,
        ));
        sim.replication_at = Some(sim.now);
        hosts.steps(4);
        assert_eq!(
            hosts.upkeep().next_backup,
            Some(model::Timestamp(next_hour * 3_600_000))
        );
    }
}

#[test]
fn one_entry_changes_a_bounded_number_of_volumes_and_the_next_one_the_rest() {
    let mut hosts = Hosts::with(2, database(""));
    let put = |number: usize| {
        let name = format!("more{number}");
        let mut volume = Volume {
            id: manager_core::state::volume_id(&name),
            name,
            ..hosts.data().clone()
        };
        volume.upkeep.standbys = vec![NodeId(2)];
        Action::Put(Object::Volume(volume.into()))
    };
    let mut txn = Txn {
        expect: Vec::new(),
        actions: (0..CHANGES_MAX + 3).map(put).collect(),
    };
    for count in [CHANGES_MAX, 3, 0] {
        hosts.commit(txn);
        let sim = &mut hosts.sim;
        txn = plan(&sim.state, &mut sim.reports, sim.now).txn;
        assert_eq!(txn.actions.len(), count);
    }
}

#[test]
fn a_standby_that_cannot_start_the_tasks_is_replaced_or_makes_the_volume_late() {
    for (nodes, standby, is_late) in [(2, 2, true), (3, 3, false)] {
        let mut hosts = Hosts::with(nodes, database("standby.copies=1"));
        hosts.fault = |node, report| report.hindrance = if node == 2 { "no bind" } else { "" }.into();
        hosts.steps(6);
        assert_eq!(
            (hosts.standbys(), hosts.upkeep().is_late),
            (vec![standby], is_late)
        );
        assert_eq!(hosts.described().1.problems.concat().contains("no bind"), is_late);
    }
}

#[test]
fn a_standby_leaves_a_node_that_has_no_room_for_its_task() {
    let mut spec = database("standby.copies=1");
    spec.task.resources.reservations.memory = Bytes(8 << 20);
    let mut hosts = Hosts::with(3, spec);
    hosts.describes(2, |about| about.memory = Bytes(1024));
    hosts.steps(6);
    assert_eq!((hosts.standbys(), hosts.upkeep().is_late), (vec![3], false));
}
