//! Daemons die at each step of moves, rounds, snapshots, backups and restores. No write is lost, and no copy is unsound.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use libtest_mimic::Failed;
use serde_json::Value;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, text_of, until, within};
use crate::crashes::{alive_since, arm, revive};
use crate::volume_databases::{Database, POSTGRES, SQLITE, folder, has_all, start};
use crate::volume_files::{make_odd_files, odd_files, run};
use crate::volume_standbys::standby_has_writes;

/// The places of a move on its source, its target and the leader. A move takes one of each list. The first ones are for every run.
/// A target that is no standby writes no journal.
const MOVE: [&[&str]; 3] = [
    &[
        "volume.after_seal",
        "volume.adopt.after_rename",
        "volume.after_offer",
        "volume.after_answer",
        "volume.before_seal",
        "volume.after_checksum",
        "volume.before_retire",
        "volume.adopt.before_rename",
        "volume.after_retire",
        "volume.replica.before_state",
        "volume.replica.after_state",
    ],
    &[
        "volume.after_apply",
        "volume.take.after_rename",
        "volume.after_pass",
        "volume.patch.before_mark",
        "volume.patch.after_mark",
        "volume.patch.after_file",
        "volume.patch.after_segment",
        "volume.patch.before_sync",
        "volume.replica.before_state",
        "volume.replica.after_state",
        "volume.after_stage",
        "volume.before_take",
        "volume.take.before_rename",
        "volume.after_take",
    ],
    &[
        "leader.after_volume_commit=2*off->return",
        "leader.before_volume_commit=2*off->return",
        "leader.before_volume_commit",
        "leader.after_volume_commit",
        "leader.before_volume_commit=1*off->return",
        "leader.after_volume_commit=1*off->return",
        "leader.before_volume_commit=3*off->return",
        "leader.after_volume_commit=3*off->return",
    ],
];
/// The places of a snapshot on the home.
const SNAPSHOT: &[&str] = &[
    "volume.renew.before_thaw",
    "volume.patch.before_mark",
    "volume.patch.after_mark",
    "volume.patch.after_file",
    "volume.renew.after_pass",
    "volume.while_paused",
    "volume.renew.frozen",
    "volume.after_pause",
    "volume.renew.after_thaw",
    "volume.patch.before_sync",
    "volume.replica.before_state",
    "volume.replica.after_state",
    "volume.after_round",
    "volume.copy.before_rename",
    "volume.after_snapshot",
    "volume.after_offer",
    "volume.after_answer",
];
/// The places of a round on the standby.
const STANDBY: &[&str] = &[
    "volume.patch.after_file",
    "volume.stage.after_segment",
    "volume.stage.before_mark",
    "volume.stage.after_mark",
    "volume.after_stage",
    "volume.patch.before_mark",
    "volume.patch.after_mark",
    "volume.patch.after_segment",
    "volume.patch.before_sync",
    "volume.replica.before_state",
    "volume.replica.after_state",
    "volume.after_apply",
];
/// The places of a backup on the home.
const BACKUP: &[&str] = &["volume.after_backup", "volume.after_lend", "volume.before_return"];
/// The places of a restore on the home.
const RESTORE: &[&str] = &[
    "volume.after_retire",
    "volume.copy.before_rename",
    "volume.after_restore",
    "volume.after_seal",
    "volume.before_retire",
    "volume.before_take",
    "volume.after_take",
];
/// Only snapshots begin rounds, so the files of a standby hold still while a scenario reads them.
const STANDBY_SETTINGS: &str = "standby.interval=24h max_pause=20s";
/// Snapshots of the long scenario, unless `RSWARM_SNAPSHOTS` has another number.
const SNAPSHOTS: usize = 1000;

/// The daemons of a cluster die at the places with the most risk.
pub(crate) fn daemons_die_at_some_places(bed: &Bed) -> Outcome {
    let [postgres] = start(bed, [(POSTGRES, "")])?;
    moves(postgres, 2)?;
    a_pause_ends_without_its_daemon(postgres)?;
    the_target_dies_for_good(postgres)?;
    postgres.ok("update", STANDBY_SETTINGS)?;
    snapshot(postgres, "kept", &[(2, SNAPSHOT[0])])?;
    round(postgres, STANDBY[0])?;
    restore(postgres, RESTORE[0])?;
    a_backup_that_hangs_holds_up_nothing(postgres)
}

/// Lets the first volume have backups in a folder, and answers its repository.
fn add_backups(database: Database) -> Result<PathBuf, Failed> {
    let [place, secret] = ["backups", "postgres.secret"].map(|name| database.bed.hosts.dir().join(name));
    fs::create_dir(&place)?;
    database
        .bed
        .ok(1, &format!("secret create key {}", secret.display()))?;
    database.ok(
        "update",
        &format!("backup.to={} backup.secret=key", place.display()),
    )?;
    Ok(place.join(database.volume()))
}

/// The repository does not answer, because a FIFO stands in for its first file.
fn a_backup_that_hangs_holds_up_nothing(database: Database) -> Outcome {
    let (bed, config) = (database.bed, add_backups(database)?.join("config"));
    database.ok("backup", "")?;
    let (kept, volume) = (config.with_extension("kept"), folder(bed, 2, &database.volume()));
    fs::rename(&config, &kept)?;
    rustix::fs::mkfifoat(rustix::fs::CWD, &config, rustix::fs::Mode::RWXU)?;
    let lent = |count: usize| {
        let mut found = Vec::new();
        until("the number of lent mirrors", PATIENCE, || {
            let names = fs::read_dir(&volume)?.flatten().map(|entry| entry.file_name());
            found = Vec::from_iter(names.filter(|name| name.to_string_lossy().starts_with("backing-up-")));
            Ok(is(found.len(), count))
        })?;
        Ok::<_, Failed>(found)
    };
    lent(0)?;
    database.ok("backup -d", "")?;
    lent(1)?;
    contains(&database.ok("backup --cancel", "")?, "Cancelled backup")?;
    lent(0)?;

    database.ok("backup -d", "")?;
    let rows = volume.join(lent(1)?.remove(0)).join("files");
    let (in_backup, began) = (files_of(&rows)?, SystemTime::now());
    database.writes_on(2)?;
    database.ok("snapshot", "beside")?;
    standby_has_writes(database, 3, began)?;
    equal(
        "the second mirror has other files",
        files_of(&volume.join("copy/files"))? == in_backup,
        false,
    )?;

    bed.host(2).kill();
    fs::rename(&kept, &config)?;
    bed.host(2).start()?;
    lent(0)?;
    database.until("/Work", "")?;
    database.ok("restore", "latest --to twin")?;
    equal(
        "the backup has its own moment",
        files_of(&folder(bed, 2, "twin").join("_data"))? == in_backup,
        true,
    )
}

/// The names and checksums of the regular files in a folder.
fn files_of(folder: &Path) -> Result<BTreeSet<String>, Failed> {
    let mut find = Command::new("find");
    let sums = run(find
        .current_dir(folder)
        .args([".", "-type", "f", "-size", "-100M", "-exec", "cksum", "{}", "+"]))?;
    Ok(sums.lines().map(String::from).collect())
}

/// The daemons die at all places of moves, rounds, restores and backups.
pub(crate) fn daemons_die_at_all_places(bed: &Bed) -> Outcome {
    let [postgres] = start(bed, [(POSTGRES, "")])?;
    moves(postgres, MOVE[1].len().next_multiple_of(2))?;
    postgres.ok("update", STANDBY_SETTINGS)?;
    snapshot(postgres, "kept", &[])?;
    STANDBY.iter().try_for_each(|place| round(postgres, place))?;

    add_backups(postgres)?;
    let mut ids = Vec::new();
    for place in BACKUP {
        ids.push(survives(postgres, &[(2, place)], "backup", "")?);
        equal(
            "backups after a repeated order",
            &postgres.history("backup")?,
            &ids,
        )?;
    }
    RESTORE.iter().try_for_each(|place| restore(postgres, place))
}

/// Takes many snapshots of both databases, and checks each. The daemon dies in every seventh, at each place in turn.
pub(crate) fn no_snapshot_is_unsound(bed: &Bed) -> Outcome {
    let count = std::env::var("RSWARM_SNAPSHOTS").map_or(Ok(SNAPSHOTS), |text| text.parse())?;
    let databases = start(bed, [(POSTGRES, ""), (SQLITE, "")])?;
    databases
        .iter()
        .try_for_each(|database| database.ok("update", STANDBY_SETTINGS).map(drop))?;
    for number in 0..count {
        // PostgreSQL takes several times as long to check.
        let (database, id) = (
            databases[usize::from(number % 5 != 0)],
            format!("number-{number}"),
        );
        let place = (number % 7 == 0).then(|| (2, SNAPSHOT[number / 7 % SNAPSHOT.len()]));
        let began = SystemTime::now();
        snapshot(database, &id, place.as_slice())?;
        // A wait just before a death would end the transfer that it should meet. The second allows for the time of a call.
        if number % 7 == 3 {
            standby_has_writes(database, 3, began - Duration::from_secs(1))?;
        }
        database.ok("snapshot --rm", &id)?;
    }
    println!(
        "    {count} snapshots were sound, with {} kills",
        count.div_ceil(7)
    );
    databases.iter().try_for_each(|database| database.is_whole_on(2))
}

/// Starts a work, and starts each daemon again that dies at its place. The work must succeed, and each place must be reached. Answers
/// the ID in the outcome.
fn survives(database: Database, places: &[(u8, &str)], verb: &str, rest: &str) -> Result<String, Failed> {
    let bed = database.bed;
    let last = |found: &Value| found["Outcomes"].as_array().and_then(|all| all.last().cloned());
    let before = last(&database.inspect()?);
    for (host, place) in places {
        arm(bed.host(*host), place)?;
    }
    let (mut outcome, mut has_begun) = (Value::Null, false);
    let what = format!("{verb} {rest} with deaths at {places:?}");
    until(&what, PATIENCE, || {
        revive(bed)?;
        let found = match database.inspect() {
            Ok(found) => found,
            Err(no_leader) => return Ok(Err(text_of(&no_leader))),
        };
        has_begun |= !found["Handover"].is_null() || last(&found) != before;
        if !has_begun {
            // A node that has just started may not be ready for it.
            let begun = database.ok(&format!("{verb} -d"), rest);
            has_begun = begun.is_ok();
            return Ok(Err(begun.unwrap_or_else(|refused| text_of(&refused))));
        }
        let Some(ended) = last(&found).filter(|ended| Some(ended) != before.as_ref()) else {
            return Ok(Err(found.to_string()));
        };
        equal(&what, &ended["Error"], &"".into())?;
        outcome = ended;
        for (host, place) in places {
            if alive_since(bed, bed.host(*host)).unwrap_or(true) {
                return Ok(Err(format!("h{host} has not reached {place}: {found}")));
            }
        }
        Ok(is(&found["Taken"], &true.into()))
    })?;
    Ok(outcome["ID"].as_str().unwrap_or_default().to_owned())
}

/// Moves the database from h2 to h3 and back. In each move, all three daemons die.
fn moves(database: Database, count: usize) -> Outcome {
    make_odd_files(&database.data(2))?;
    let odd = odd_files(&database.data(2), true)?;
    for number in 0..count {
        let (source, target) = [(2, 3), (3, 2)][number % 2];
        let [one, two, three] = MOVE.map(|places| places[number % places.len()]);
        survives(
            database,
            &[(source, one), (target, two), (1, three)],
            "move",
            &format!("h{target}"),
        )?;
        println!("    a move went on after deaths at {one}, {two} and {three}");
        database.is_whole_on(target)?;
        equal("changes of the writer", database.writers().len(), number + 2)?;
        equal("odd files", &odd_files(&database.data(target), true)?, &odd)?;
        until("the source has a copy, and no folder for tasks", PATIENCE, || {
            let kept = ["copy", "_data", "diverged"].map(|part| {
                folder(database.bed, source, &database.volume())
                    .join(part)
                    .exists()
            });
            Ok(is(kept, [true, false, false]))
        })?;
    }
    Ok(())
}

fn snapshot(database: Database, id: &str, places: &[(u8, &str)]) -> Outcome {
    let before = database.acks();
    if places.is_empty() {
        database.ok("snapshot", id)?;
    } else {
        survives(database, places, "snapshot", id)?;
    }
    let what = format!("snapshot {id} after deaths at {places:?}");
    let rows = database.rows_kept(2, format!("snapshots/{id}"));
    has_all(
        &what,
        &rows.map_err(|why| format!("{what}: {}", text_of(&why)))?,
        &before,
    )
}

fn round(database: Database, place: &str) -> Outcome {
    let (before, began) = (database.acks(), SystemTime::now());
    let id = survives(database, &[(3, place)], "snapshot", "")?;
    standby_has_writes(database, 3, began)?;
    has_all(
        &format!("the standby after {place}"),
        &database.rows_kept(3, "copy")?,
        &before,
    )?;
    database.ok("snapshot --rm", &id).map(drop)
}

/// Restores the snapshot `kept`. The contents that it replaces become another snapshot.
fn restore(database: Database, place: &str) -> Outcome {
    let (saved, before) = (database.rows_kept(2, "snapshots/kept")?, database.rows(2)?);
    survives(database, &[(2, place)], "restore", "kept --group")?;
    database.writes_on(2)?;
    let common = &database.rows(2)? & &before;
    equal(
        &format!("only the rows of the snapshot are back after {place}"),
        common == saved,
        true,
    )?;
    let replaced = database.history("snapshot")?.pop().unwrap_or_default();
    let rows = database.rows_kept(2, format!("snapshots/{replaced}"))?;
    has_all(
        &format!("the contents replaced at {place}"),
        &rows,
        &Vec::from_iter(before),
    )
}

/// The daemon dies while the database is paused, and stays away. Then another pause lasts too long.
fn a_pause_ends_without_its_daemon(database: Database) -> Outcome {
    let (home, container) = (database.bed.host(2), database.container(2)?);
    database.ok("update", "max_pause=1s")?;
    arm(home, "volume.while_paused")?;
    database.ok("snapshot -d", "cut-off")?;
    until("the daemon dies", PATIENCE, || Ok(is(home.died(), true)))?;
    let died = Instant::now();
    database.writes_on(2)?;
    within(
        "the pause without a daemon",
        died.elapsed(),
        Duration::from_secs(2),
    )?;
    home.boot_with(&[("FAILPOINTS", "volume.renew.frozen=sleep(1200)")])?;
    until("the snapshot fails", PATIENCE, || {
        let outcomes = database.inspect()?["Outcomes"].take();
        let failed = outcomes
            .as_array()
            .into_iter()
            .flatten()
            .find(|outcome| outcome["ID"] == "cut-off");
        failed.map_or(Ok(Err(outcomes.to_string())), |failed| {
            contains(&failed["Error"].to_string(), "max_pause").map(Ok)
        })
    })?;
    equal("snapshots", database.history("snapshot")?.len(), 0)?;
    equal("the container", database.container(2)?, container)?;
    database.writes_on(2)
}

/// The target dies when the source is sealed, and stays away. The source dies once as it takes over again.
fn the_target_dies_for_good(database: Database) -> Outcome {
    let (source, target) = (database.bed.host(2), database.bed.host(3));
    let epoch = database.inspect()?["Epoch"].take();
    arm(source, "volume.before_unseal")?;
    arm(target, "volume.after_stage")?;
    until("the move begins", PATIENCE, || {
        Ok(database
            .ok("move -d", "h3")
            .map(drop)
            .map_err(|why| text_of(&why)))
    })?;
    until("the target dies", PATIENCE, || Ok(is(target.died(), true)))?;
    let single = format!(
        "run --rm -v {}:/data web:v1 sh -c 'echo >/data/written'",
        database.volume()
    );
    let said = database.bed.types(2, &single)?;
    equal(
        "a container wrote to the sealed folder",
        (said.ok(), database.data(2).join("written").exists()),
        (false, false),
    )?;
    until("the source dies", PATIENCE, || Ok(is(source.died(), true)))?;
    source.start()?;
    database.writes_on(2)?;
    target.start()?;
    database.is_whole_on(2)?;
    equal("the epoch", database.inspect()?["Epoch"].take(), epoch)
}
