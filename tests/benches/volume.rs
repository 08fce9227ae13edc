//! What the copies of volumes cost, with real daemons and PostgreSQL, beside rsync, cmp and restic.
//!
//! `cargo bench --bench volume [-- PART...]` prints each figure, and one JSON object at the end. The parts are `copy`, `delta`, `backup`,
//! `pause`, `move`, `pgbench`, `verify`, `failover`, `bytes` and `files`; `backup-memory` adds a backup to the last two, and runs only by name. Needs
//! root, PostgreSQL, rsync, sshd, restic, and 35 GB in the temporary folder. `RSWARM=PATH` names another program. `PERCENT=2` shrinks all
//! sizes and times, to try the bench itself. All hosts share the processors and the disk of this machine.
//!
//! The part `large` runs only by name. It compares the file systems in `DISKS` (default `ext4 btrfs`; options follow a comma) at the sizes in
//! `GB` (default `1 10`), with `MINUTES` of pgbench (default 2). Each disk is a sparse file of `DISK_GB` (default twice the size, plus 6).
//! It needs loop devices and 45 GB. The part `large-move` is the same without the figures of the syncs. With `UPGRADE_TO=PATH`, both then
//! upgrade the cluster to that program, and measure the moves of the same database again.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a bench stops where something is not as it should be"
)]

#[path = "../program/cluster/bed.rs"]
#[allow(dead_code, reason = "scenarios have more")]
mod bed;
#[path = "volume/database.rs"]
mod database;
#[path = "volume/downtime.rs"]
mod downtime;
#[path = "volume/large.rs"]
mod large;
#[path = "volume/memory.rs"]
mod memory;
#[path = "volume/site.rs"]
mod site;

use site::Site;

/// A name, and what it measures with a database of 1 GB.
type DatabasePart = (&'static str, fn(&Site));

const DATABASE_PARTS: [DatabasePart; 8] = [
    ("copy", database::first_copy),
    ("delta", database::delta),
    ("move", |site| downtime::measure(site, "", || ())),
    ("backup", database::backup),
    ("pause", database::pause),
    ("pgbench", database::speed),
    ("verify", database::speed_beside_check),
    // It comes last, because it loses a host.
    ("failover", database::failover),
];

fn main() {
    // What `cargo test --benches` does is not wanted here.
    if !std::env::args().any(|a| a == "--bench") {
        return;
    }
    let named: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    let is_named = |part: &str| named.iter().any(|name| name == part);
    for name in &named {
        let is_known = DATABASE_PARTS.iter().any(|(part, _)| part == name);
        assert!(
            is_known || ["bytes", "files", "backup-memory", "large", "large-move"].contains(&name.as_str()),
            "{name} is no part"
        );
    }
    let is_wanted = |part: &str| named.is_empty() || is_named(part);
    let mut figures = serde_json::Map::new();
    if DATABASE_PARTS.iter().any(|(part, _)| is_wanted(part)) {
        let site = Site::new();
        database::start(&site, 1);
        for (_, measure) in DATABASE_PARTS.iter().filter(|(part, _)| is_wanted(part)) {
            measure(&site);
        }
        figures.extend(site.end());
    }
    for part in ["bytes", "files"] {
        if is_wanted(part) || named == ["backup-memory"] {
            let site = Site::new();
            memory::measure(&site, part, is_named("backup-memory"));
            figures.extend(site.end());
        }
    }
    if is_named("large") || is_named("large-move") {
        figures.extend(large::measure(!is_named("large")));
    }
    println!("{}", serde_json::Value::Object(figures));
}
