//! A database moves to another host while it writes, and stays where it is if the move is refused, cancelled or broken.

use std::fs;

use rustix::mount::{MountFlags, UnmountFlags};
use serde_json::Value;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::volume_databases::{Database, POSTGRES, SQLITE, folder, start};
use crate::volume_files::{change_odd_files, make_odd_files, odd_files};

/// PostgreSQL has its data and its WAL in two volumes. A move and a drain take both, and lose no acknowledged write.
pub(crate) fn databases_move_under_load(bed: &Bed) -> Outcome {
    let [postgres, sqlite] = start(bed, [(POSTGRES, ""), (SQLITE, "")])?;
    make_odd_files(&postgres.data(2))?;
    let odd = odd_files(&postgres.data(2), true)?;
    let before = (postgres.container(2)?, postgres.inspect()?["Epoch"].clone());
    bad_commands_are_refused(postgres)?;
    bad_settings_are_refused(postgres)?;
    a_full_disk_ends_the_move(postgres)?;
    a_move_is_cancelled(postgres)?;
    let after = (postgres.container(2)?, postgres.inspect()?["Epoch"].clone());
    equal("container and epoch after all that", after, before)?;

    let said = postgres.ok("move", "h3")?;
    println!("    {said}");
    contains(&said, "checksums equal")?;
    postgres.is_whole_on(3)?;
    equal("odd files", odd_files(&postgres.data(3), true)?, odd)?;
    equal(
        "the old home has a folder for tasks",
        postgres.data(2).exists(),
        false,
    )?;
    sqlite.ok("move", "")?;
    sqlite.is_whole_on(3)?;

    // The way back changes the copies that h2 has kept.
    change_odd_files(&postgres.data(3))?;
    let odd = odd_files(&postgres.data(3), true)?;
    bed.ok(1, "node drain h3 --wait --timeout 1m")?;
    for database in [postgres, sqlite] {
        equal("home after the drain", &database.inspect()?["Home"], &"h2".into())?;
        database.is_whole_on(2)?;
        equal("writers", database.writers().join(" ").as_str(), "h2 h3 h2")?;
    }
    equal("changed odd files", odd_files(&postgres.data(2), true)?, odd)?;

    bed.ok(1, "stack rm --detach=false sqlite")?;
    equal("containers of sqlite", bed.containers(2, "sqlite")?.len(), 0)?;
    sqlite.ok("rm --cluster", "")?;
    until("the home and the copy are removed", PATIENCE, || {
        Ok(is(
            [2, 3].map(|host| folder(bed, host, "sqlite_data").exists()),
            [false; 2],
        ))
    })
    .map(drop)
}

fn bad_commands_are_refused(database: Database) -> Outcome {
    let bed = database.bed;
    for (verb, rest, words) in [
        ("move", "h1", "constraint"),
        ("move", "h2", "already"),
        ("move", "--cancel", "neither moves"),
        ("promote", "--accept-loss", "volume move"),
        ("rm --cluster", "", "in use"),
        ("backup", "", "backup.to"),
        ("restore", "nothing", "volume history"),
    ] {
        database.refused(verb, rest, words)?;
    }
    bed.refused(1, "volume move nothing h3", "nothing")?;
    bed.refused(1, "volume move postgres_data h9", "h9")?;

    // The other volume of the group is in the way.
    bed.ok(3, "volume create postgres_wal")?;
    let stray = folder(bed, 3, "postgres_wal").join("_data/rows");
    fs::write(&stray, "of somebody else")?;
    let others = |want: &str| {
        until("the manager knows the files on h3", PATIENCE, || {
            let said = bed.ok(
                1,
                "volume ls --cluster --filter name=postgres_wal --format {{.Copies}}",
            )?;
            Ok(is(said.trim(), want))
        })
    };
    others("h3")?;
    database.refused("move", "h3", "postgres_wal")?;
    equal(
        "the stray file",
        fs::read_to_string(&stray)?.as_str(),
        "of somebody else",
    )?;
    bed.ok(3, "volume rm postgres_wal")?;
    others("").map(drop)
}

fn bad_settings_are_refused(database: Database) -> Outcome {
    let nfs = "driver_opts: {type: nfs, o: addr=192.0.2.9, device: ':/shop'}, standby: {}";
    for (settings, deploy, words) in [
        ("standby: {interval: 5s}", "", "10s"),
        ("standby: {interval: 1m, max_loss: 30s}", "", "max_loss"),
        (
            "standby: {failover: auto}",
            "on_disconnect: keep",
            "failover: manual",
        ),
        ("standby: {}, scope: node", "", "scope"),
        (nfs, "", "standby"),
        ("backup: {to: /backups, secret: nothing}", "", "nothing"),
    ] {
        let line = database.deploy_line(settings, deploy, "")?;
        contains(&database.bed.refused(1, &line, words)?.err, "data")?;
    }
    Ok(())
}

/// The disk of the target is too small for the first volume, which the managers cannot know.
fn a_full_disk_ends_the_move(database: Database) -> Outcome {
    let disk = folder(database.bed, 3, &database.volume());
    fs::create_dir_all(&disk)?;
    rustix::mount::mount("none", &disk, "tmpfs", MountFlags::empty(), c"size=2m")?;
    let failed = database.refused("move", "h3", "space");
    rustix::mount::unmount(&disk, UnmountFlags::DETACH)?;
    failed?;
    database.is_whole_on(2)
}

/// The target cannot reach the home, so the move lasts until it is cancelled.
fn a_move_is_cancelled(database: Database) -> Outcome {
    let bed = database.bed;
    bed.hosts.cut(&[bed.host(2)], &[bed.host(3)])?;
    database.ok("move -d", "h3")?;
    database.until("/Handover/Phase", "copying")?;
    contains(
        &bed.ok(1, "volume ls --cluster --format {{.Work}}")?,
        "copying to h3",
    )?;
    database.refused("move", "h3", "--cancel")?;
    contains(&database.ok("move --cancel", "")?, "stays on h2")?;
    bed.hosts.heal()?;
    database.until("/Handover", Value::Null)?;
    database.writes_on(2)
}
