//! Tests of the removal of volumes whose nodes are away.

use manager_core::admit;
use manager_core::volumes::replication::promotion::may_have_missed;
use manager_core::volumes::replication::{Group, assignments, describe, record_of_removal};
use model::NodeId;
use model::object::{Moment, VolumeContent, VolumeRole};
use model::volume_duty::FolderState;

use super::{Hosts, assert_has, database};
use crate::volumes::tests::{on, service};

/// The volume `data` is removed while its standby on node 2 is down.
fn removed_without_its_standby() -> Hosts {
    let mut hosts = Hosts::with(2, database("standby.copies=1"));
    hosts.steps(10);
    assert_eq!(hosts.standbys(), [2]);
    hosts.remove_web();
    hosts.down(2, 60);
    let removed = admit::remove_volumes(&hosts.state, &hosts.reports, &["data".into()]);
    hosts.admit(removed);
    hosts.steps(5);
    hosts
}

#[test]
fn a_removed_volume_is_listed_until_its_last_node_has_confirmed() {
    let mut hosts = removed_without_its_standby();
    let (row, _) = describe(&hosts.state, None, &["data".into()], hosts.now).remove(0);
    assert_eq!((row.state, row.copies), ("removing", vec!["n2".to_owned()]));
    let record = assignments(&hosts.state, NodeId(2)).remove(0).volume;
    assert!(record.is_removed());
    assert_eq!(record.upkeep.last_home, Some(NodeId(1)));
    hosts.revive(2);
    hosts.steps(5);
    assert!(describe(&hosts.state, None, &["data".into()], hosts.now).is_empty());
}

#[test]
fn the_ended_tasks_of_a_removed_volume_do_not_bind_the_next_one_of_its_name() {
    let mut hosts = Hosts::with(1, service("web", 1, &["data"]));
    let mount = |hosts: &mut Hosts, name: &str| {
        hosts.update(|s| s.task.container.mounts = service("web", 1, &[name]).task.container.mounts);
    };
    hosts.steps(10);
    mount(&mut hosts, "other");
    hosts.steps(20);
    let removed = admit::remove_volumes(&hosts.state, &hosts.reports, &["data".into()]);
    hosts.admit(removed);
    hosts.steps(10);
    mount(&mut hosts, "data");
    hosts.settle();
    let newest = hosts
        .state
        .tasks()
        .max_by_key(|task| task.meta.created_at)
        .unwrap();
    assert_eq!(newest.volumes[0].role, VolumeRole::Create);
}

#[test]
fn a_new_volume_avoids_the_nodes_that_must_still_delete_its_name() {
    let mut hosts = removed_without_its_standby();
    hosts.revive(2);
    hosts.silent.insert(2);
    hosts.add(on(service("web", 1, &["data"]), "n2"));
    assert_has(
        hosts.waits("web"),
        "removed volume data are not deleted yet on n2",
    );
    hosts.silent.clear();
    hosts.steps(20);
    assert_eq!(hosts.host_of("web"), 2);
}

#[test]
fn a_listed_folder_holds_up_a_removal_unless_its_node_has_spared_it() {
    let mut hosts = removed_without_its_standby();
    hosts.reports(2, "data", VolumeContent::Files);
    hosts.revive(2);
    hosts.steps(5);
    assert_eq!(hosts.state.removed_volumes().count(), 1);
    hosts.fault = |_, report| report.folder = FolderState::Stray;
    hosts.steps(5);
    assert_eq!(hosts.state.removed_volumes().count(), 0);
}

#[test]
fn a_home_that_has_run_no_task_spares_a_folder_without_an_epoch() {
    let hosts = Hosts::with(2, service("web", 1, &["data"]));
    let mut volume = hosts.data().clone();
    volume.role = VolumeRole::Create;
    let record = record_of_removal(&hosts.state, &hosts.reports, &volume).unwrap();
    assert_eq!(record.upkeep.last_home, None);
}

#[test]
fn a_restore_avoids_the_nodes_that_must_still_delete_its_name() {
    let mut hosts = removed_without_its_standby();
    let check = |hosts: &Hosts| {
        let group = Group::of_new(&hosts.state, &hosts.reports, "data", "data", hosts.now);
        group.unwrap().check_node(NodeId(2))
    };
    hosts.revive(2);
    hosts.silent.insert(2);
    let why = check(&hosts).unwrap_err();
    assert!(why.contains("has not deleted the files"), "{why}");
    hosts.silent.clear();
    hosts.steps(5);
    assert_eq!(check(&hosts), Ok(()));
}

#[test]
fn managers_that_have_missed_a_removal_take_the_next_volume_of_that_name_for_the_later_one() {
    for is_home_removed in [false, true] {
        let mut hosts = Hosts::with(2, service("web", 1, &["data"]));
        let known = hosts.data().clone();
        hosts.remove_web();
        hosts.down(1, 60);
        if is_home_removed {
            let gone = admit::remove_nodes(&hosts.state, &["n1".into()], true).unwrap();
            hosts.commit(gone.txn);
        }
        let removed = admit::remove_volumes(&hosts.state, &hosts.reports, &["data".into()]);
        hosts.admit(removed);
        hosts.settle();
        assert_eq!(hosts.state.removed_volumes().next().is_none(), is_home_removed);
        hosts.add(service("web", 1, &["data"]));
        assert_eq!(hosts.host_of("web"), 2);
        let (epoch, at) = (hosts.data().epoch, hosts.now);
        assert!(may_have_missed(&known, Moment { epoch, at }));
    }
}
