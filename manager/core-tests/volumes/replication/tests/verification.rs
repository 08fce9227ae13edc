//! Tests of the orders that prove standbys and backups.

use manager_core::volumes::replication::verification::MENDING_PATIENCE;

use super::*;

fn lose_copy(node: u128, report: &mut VolumeReport) {
    if node == 3 {
        (report.copy, report.results) = (None, Vec::new());
    }
}

#[test]
fn a_verification_waits_for_every_standby_and_names_those_that_fail() {
    let fail: Fault = |node, report| {
        for result in report.results.iter_mut().filter(|_| node == 2) {
            result.error = "rotten".into();
        }
    };
    let rows: [(Fault, bool, &str); 3] = [
        (|_, _| {}, false, ""),
        (fail, false, "n2: rotten"),
        (lose_copy, true, "n3: the copy is damaged or incomplete"),
    ];
    for (fault, waits, words) in rows {
        let mut hosts = Hosts::with(3, database("standby.copies=2"));
        hosts.steps(4);
        hosts.fault = fault;
        hosts.command(|group| group.order_verification("data")).unwrap();
        hosts.steps(3);
        assert_eq!(!hosts.upkeep().orders.is_empty(), waits, "{words}");
        hosts.skip(MENDING_PATIENCE.as_secs());
        assert!(hosts.upkeep().orders.is_empty(), "{words}");
        assert_eq!(hosts.outcome().error.is_empty(), words.is_empty());
        assert_has(&hosts.outcome().error, words);
    }
    let refused = Hosts::with(2, database("")).command(|group| group.order_verification("data"));
    assert_has(&refused.unwrap_err(), "volume data has no standby");
}

#[test]
fn the_newest_backup_is_read_back_on_its_schedule_and_a_failure_stays_until_a_success() {
    let settings = "backup.to=/b,backup.secret=key,backup.verify=0 * * * *";
    let mut hosts = Hosts::with(2, database(settings));
    hosts.skip(3600);
    assert!(hosts.upkeep().outcomes.is_empty(), "there is no backup yet");
    let backup = model::object::WorkKind::Backup;
    hosts.command(|group| group.add_order(backup, "", None)).unwrap();
    hosts.steps(3);
    hosts.fault = |_, report| {
        report
            .results
            .iter_mut()
            .for_each(|result| result.error = "changed".into())
    };
    hosts.skip(3600);
    let details = hosts.described().1;
    assert_eq!(
        (
            details.stored.last_read_back,
            details.stored.read_back_error.as_str()
        ),
        (None, "n1: changed")
    );
    hosts.fault = |_, report| report.results.clear();
    hosts.skip(3600);
    let secrets = Vec::from_iter(
        assignments(&hosts.state, NodeId(1))
            .iter()
            .map(|d| d.secret.is_some()),
    );
    assert_eq!(secrets, [true, false]);
    hosts.fault = |_, _| {};
    hosts.steps(3);
    let details = hosts.described().1;
    assert!(details.stored.last_read_back.is_some() && details.stored.read_back_error.is_empty());
    assert_eq!(
        details.stored.next_read_back,
        Some(model::Timestamp(4 * 3_600_000))
    );
}

#[test]
fn the_newest_backup_fails_also_by_its_id_but_not_by_a_cancellation() {
    use model::object::WorkKind::{Backup, ReadBack};
    let mut hosts = Hosts::with(2, database("backup.to=/b,backup.secret=key"));
    hosts.steps(3);
    hosts
        .command(|group| group.add_order(Backup, "b1", None))
        .unwrap();
    hosts.steps(3);
    hosts
        .command(|group| group.order_read_back("data", "latest"))
        .unwrap();
    hosts
        .command(|group| {
            group
                .fail_orders(&[ReadBack], "cancelled")
                .ok_or_else(String::new)
        })
        .unwrap();
    hosts.fault = |_, report| {
        for result in &mut report.results {
            result.error = "changed".into();
        }
    };
    for (id, error) in [("other", ""), ("b1", "n1: changed")] {
        hosts.command(|group| group.order_read_back("data", id)).unwrap();
        hosts.steps(3);
        assert_eq!(hosts.upkeep().read_back_error, error);
    }
}
