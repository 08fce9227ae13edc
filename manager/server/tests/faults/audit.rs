//! The audit log of a manager that was away.

use std::time::{Duration, Instant};

use proto::control::ListAuditRequest;
use proto::control::audit_client::AuditClient;

use super::clients;
use super::poor::formed;

/// Time limit for a manager to catch up.
const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn a_manager_that_got_a_snapshot_copies_the_audit_records_that_it_lacks() {
    let (runtime, _grid, sites) = formed(201);
    let make = |prefix, count| {
        let made = runtime.block_on(clients::make(&sites[0].socket(), prefix, count, &|_| {
            b"x".to_vec()
        }));
        made.unwrap();
    };
    make("before", 5);
    sites[2].kill();
    make("away", 20);
    for site in &sites[..2] {
        site.run(async |manager| manager.compact().await.unwrap());
    }
    make("later", 5);
    sites[2].start();
    let (began, socket) = (Instant::now(), sites[2].socket());
    let lines = || {
        let text = std::fs::read_to_string(socket.with_file_name("audit/changes.log")).unwrap_or_default();
        text.lines().filter(|line| line.contains("config create")).count()
    };
    while lines() < 30 || socket.with_file_name("raft/audit-gap").exists() {
        assert!(began.elapsed() < LIMIT, "{} records", lines());
        std::thread::sleep(Duration::from_millis(50));
    }
    sites[..2].iter().for_each(|site| site.kill());
    let reply = runtime.block_on(async {
        let mut client = AuditClient::new(proto::channel::connect(&socket).await.unwrap());
        client
            .list_audit(ListAuditRequest::default())
            .await
            .unwrap()
            .into_inner()
    });
    let created = reply
        .records
        .iter()
        .filter(|record| record.action == "config create");
    assert_eq!(
        (created.count(), lines(), reply.warnings.len()),
        (30, 30, 2),
        "{:?}",
        reply.warnings
    );
}
