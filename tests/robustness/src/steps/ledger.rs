//! Steps on the database and its volume: updates, moves, snapshots, backups, verifications, and disks of its own.

use std::time::{Duration, Instant};

use crate::action::{Action, Harm, Place, Turn};
use crate::checks::{backups, rest};
use crate::cluster::{last_words, text};
use crate::violation::{Check, Outcome};
use crate::workloads::{VOLUME, Workload};
use crate::world::{Restore, VERSION};

/// Two intervals of the standbys of the ledger.
const LAG_MAX_MS: u64 = 20_000;

const LEDGER: Action = Action {
    workload: Some(Workload::Ledger),
    harm: Harm::Outage,
    ..Action::USUAL
};

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "ledger-update",
        variants: &["rswarm", "docker"],
        run: update,
        ..LEDGER
    },
    Action {
        name: "ledger-move",
        variants: &["plain", "cancel", "path-is-missing", "start-fails"],
        place: Place::Standby,
        commands: &["volume move"],
        run: move_volume,
        ..LEDGER
    },
    Action {
        name: "ledger-backup",
        harm: Harm::None,
        commands: &["volume backup"],
        run: back_up,
        ..LEDGER
    },
    Action {
        name: "ledger-verify",
        variants: &[
            "standbys",
            "damaged-standby",
            "cancel",
            "backup",
            "damaged-backup",
        ],
        place: Place::Standby,
        harm: Harm::None,
        commands: &["volume verify"],
        run: verify,
        ..LEDGER
    },
    Action {
        name: "ledger-restore",
        commands: &["volume snapshot", "volume restore"],
        run: restore,
        ..LEDGER
    },
    Action {
        name: "ledger-redeploy",
        variants: &["rollback", "remove"],
        commands: &["stack rm"],
        run: redeploy,
        ..LEDGER
    },
    Action {
        name: "ledger-own-disk",
        variants: &["volume", "log", "full"],
        run: own_disk,
        ..LEDGER
    },
    Action {
        name: "ledger-drill",
        harm: Harm::None,
        commands: &["swarm backup", "swarm restore"],
        run: drill,
        ..LEDGER
    },
];

fn update(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    let line = format!(
        "{} service update -q --env-add VERSION={version} bank_db",
        turn.variant
    );
    turn.change(&line, &[("bank_db", VERSION, version)]).map(drop)
}

fn move_volume(turn: &Turn) -> Outcome {
    let (world, line) = (
        turn.world,
        format!("rswarm volume move {VOLUME} {}", turn.host.name),
    );
    // With a fault, the managers may have no other choice than that host.
    let is_avoidable =
        || -> Outcome<bool> { Ok(turn.round.troubles() == 0 && world.volume()?["Home"] != turn.host.name) };
    match turn.variant {
        "cancel" => turn
            .attempt(&format!("{line} -d && rswarm volume move --cancel {VOLUME}"))
            .map(drop),
        "path-is-missing" if is_avoidable()? => move_in_vain(turn, &line, "rm -f bank.conf"),
        // A service in a rollout has no way back.
        "start-fails" if turn.has_its_workload_alone() && is_avoidable()? => {
            move_in_vain(turn, &line, "printf crash >bank.conf")
        }
        _ => {
            turn.count_as("ledger-move", "plain");
            turn.attempt(&line).map(drop)
        }
    }
}

/// Moves the database to a host on which it cannot run after `mistake`. The move is refused, or the volume returns.
fn move_in_vain(turn: &Turn, line: &str, mistake: &str) -> Outcome {
    let world = turn.world;
    world.insist(turn.host, mistake)?;
    turn.attempt(line)?;
    let serves = |service| {
        world
            .patience
            .until(|| rest::serves(world, service, world.cluster.nodes()))
    };
    let outcome = Workload::Ledger.services().try_for_each(serves);
    world.insist(turn.host, ": >bank.conf")?;
    outcome
}

fn verify(turn: &Turn) -> Outcome {
    let line = format!("rswarm volume verify {VOLUME}");
    match turn.variant {
        "cancel" => turn.attempt(&format!("{line} -d && {line} --cancel")).map(drop),
        "backup" | "damaged-backup" => verify_backup(turn, &line),
        _ => verify_standbys(turn, &line),
    }
}

/// After a verification, the standby has the right bytes, and the managers show its proof.
fn verify_standbys(turn: &Turn, line: &str) -> Outcome {
    let (world, host) = (turn.world, turn.host);
    if turn.variant == "damaged-standby" {
        damage_standby(turn)?;
    }
    if turn.round.troubles() > 0 || !turn.time.is_zero() {
        return turn.attempt(line).map(drop);
    }
    turn.insist(line)?;
    let volume = world.patience.until(|| world.volume())?;
    // Another event may damage the copy again, or give the host another role.
    if !turn.has_its_workload_alone() || rest::standbys(&volume).all(|name| name != host.name) {
        return Ok(());
    }
    let table = std::fs::read_to_string(host.data().join(format!("volumes/{VOLUME}/copy/files/table")));
    let mut copies = volume["Copies"].as_array().into_iter().flatten();
    let is_proven = copies.any(|copy| text(copy, "Node") == host.name && !copy["ProvenAt"].is_null());
    if is_proven && table.as_ref().is_ok_and(|table| table == "accounts") {
        return Ok(());
    }
    let detail = format!("{} has {table:?}, and the managers say {volume}", host.name);
    Err(Check::SuccessHasItsEffect.broken("standby-is-not-proven", "bank_db", detail))
}

/// A new backup passes its verification, but not while its data is cut off.
fn verify_backup(turn: &Turn, line: &str) -> Outcome {
    let (world, line) = (turn.world, format!("{line} --backup"));
    back_up(turn)?;
    let Some((id, _)) = world.expected.lock().backup.clone() else {
        return turn.attempt(&line).map(drop);
    };
    let line = format!("{line} {id}");
    if turn.variant == "damaged-backup" {
        let (data, saved) = (
            format!("$LAN/share/{VOLUME}/data"),
            format!("packs{}", world.fresh()),
        );
        world.insist(turn.host, &format!("cp -a {data}/. {saved}"))?;
        world.insist(
            turn.host,
            &format!("find {data} -type f -exec truncate -s 1 {{}} +"),
        )?;
        let output = turn.attempt(&line)?;
        world.insist(turn.host, &format!("cp -a {saved}/. {data}"))?;
        if output.ok() {
            return Err(Check::ItTellsTheTruth.broken(
                "damaged-backup-passes",
                "bank_db",
                last_words(&output),
            ));
        }
    }
    turn.insist(&line).map(drop)
}

pub(crate) fn back_up(turn: &Turn) -> Outcome {
    let began = Instant::now();
    let output = turn.attempt(&format!("rswarm volume backup -q {VOLUME}"))?;
    // A backup that has failed may still come, and may push the last one out of `keep`.
    // One that begins during a fault may lack writes that a failover then loses.
    let is_known = output.ok() && turn.round.troubles() == 0;
    turn.world.expected.lock().backup = is_known.then(|| (output.out.trim().to_owned(), began));
    Ok(())
}

/// Returns a space and an option that must not change the result, if the event is on this host.
/// The host decides, because a new variant would change the schedules of the seeds.
fn needless_option(turn: &Turn, host: u8, option: &str) -> String {
    if turn.host.number == host {
        format!(" {option}")
    } else {
        String::new()
    }
}

fn restore(turn: &Turn) -> Outcome {
    let option = needless_option(turn, 2, "--keep-secrets") + &needless_option(turn, 3, "--group");
    let (id, began) = (format!("before{}", turn.world.fresh()), Instant::now());
    if turn
        .attempt(&format!("rswarm volume snapshot {VOLUME} {id}"))?
        .ok()
    {
        let taken = Instant::now();
        let output = turn.attempt(&format!("sleep 1; rswarm volume restore {VOLUME} {id}{option}"))?;
        let restore = Restore {
            began,
            between: taken..taken + Duration::from_secs(1),
            ended: output.ok().then(Instant::now),
        };
        turn.world.expected.lock().restores.push(restore);
    }
    Ok(())
}

/// Undoes the last change or removes the stack, and deploys it again. The backups do not end without a word.
fn redeploy(turn: &Turn) -> Outcome {
    let mut outcome = Ok(());
    if turn.variant == "remove" {
        turn.insist("rswarm stack rm bank || ! rswarm service inspect bank_db")?;
    } else {
        let output = turn.attempt("rswarm service rollback -q bank_db")?;
        let has_ended = turn
            .world
            .volume()
            .is_ok_and(|volume| volume["Settings"]["backup.to"].is_null());
        if output.ok() && has_ended && !output.all().contains("backup") {
            outcome =
                Err(Check::ItTellsTheTruth.broken("backups-end-silently", "bank_db", last_words(&output)));
        }
    }
    let option = needless_option(turn, 2, "--start-empty");
    turn.deploy_again_with(Workload::Ledger, &option)?;
    outcome
}

/// Scales the database to 0, and waits until its process has ended.
fn stop(turn: &Turn) -> Outcome {
    turn.insist("rswarm service scale bank_db=0")?;
    turn.world.patience.until(|| {
        let mut servers = turn.world.cluster.servers().into_iter();
        servers
            .find(|server| server.service == "bank_db")
            .map_or(Ok(()), |server| {
                Err(Check::SuccessHasItsEffect.broken("still-runs", "bank_db", format!("{server:?}")))
            })
    })
}

/// Puts the files of the database or only its log on a new disk. An update, a backup and a move then lose nothing, or are refused. The
/// operator takes the disk away at the end, because other checks need moves and failovers.
fn own_disk(turn: &Turn) -> Outcome {
    if turn.round.troubles() > 0 {
        turn.skip();
        return Ok(());
    }
    let world = turn.world;
    stop(turn)?;
    // An interrupted move may still change the home.
    world.patience.until(|| rest::volume_is_protected(world))?;
    let home = world
        .cluster
        .node(text(&world.volume()?, "Home"))
        .unwrap_or(turn.host);
    let folder = format!(
        "$DATA/volumes/{VOLUME}/_data{}",
        if turn.variant == "log" { "/log" } else { "" }
    );
    let disk = format!("$LAN/disk{}", world.fresh());
    world.insist(
        home,
        &format!("mkdir {disk} && mount -t tmpfs -o size=20m disk {disk}"),
    )?;
    world.expected.lock().afterwards.push(format!("umount -l {disk}"));
    world.insist(
        home,
        &format!("cp -a {folder}/. {disk} && rm -rf {folder}/* && mount --bind {disk} {folder}"),
    )?;
    turn.deploy_again(Workload::Ledger)?;
    if turn.variant == "full" {
        world.attempt(home, &format!("cat /dev/zero >{disk}/filler"))?;
        let listed = (world.patience)
            .until(|| crate::checks::problems::include(world, ("disk_short", &home.name), true));
        turn.round.noticed.lock().extend(listed.err());
        world.insist(home, &format!("rm {disk}/filler"))?;
    }
    turn.deploy_again(Workload::Ledger)?;
    back_up(turn)?;
    world.attempt(world.manager(), &format!("rswarm volume move {VOLUME}"))?;
    stop(turn)?;
    let unmounted = world.attempt(home, &format!("umount -l {folder}"))?;
    if unmounted.ok() {
        let record = format!("$DATA/volumes/.disks/{VOLUME}/disks.json");
        world.insist(
            home,
            &format!("cp -a {disk}/. {folder} && sleep 1 && rm -f {record}"),
        )?;
    } else {
        let violation = Check::NothingIsLost.broken("disk-is-gone", "bank_db", last_words(&unmounted));
        turn.round.noticed.lock().push(violation);
    }
    turn.deploy_again(Workload::Ledger)?;
    // No round succeeds with a disk inside the volume, and a standby that is too old is not promoted.
    world.patience.until(|| {
        let volume = world.volume()?;
        let mut copies = volume["Copies"].as_array().into_iter().flatten();
        if copies.any(|copy| copy["Standby"] == true && copy["LagMs"].as_u64() > Some(LAG_MAX_MS)) {
            return Err(Check::ItHeals.broken("standby-stays-behind", "bank_db", volume.to_string()));
        }
        Ok(())
    })
}

/// Rehearses the loss of all hosts on the spare one, while the cluster goes on. The drill makes no backup until it is called the
/// successor. Even then, the backups of the cluster stay.
fn drill(turn: &Turn) -> Outcome {
    let (world, backup) = (turn.world, format!("rswarm volume backup {VOLUME}"));
    back_up(turn)?;
    let rehearse = |spare: &_| {
        let is_restored = world.attempt(spare, "rswarm volume restore --lost --force")?.ok();
        let output = world.attempt(spare, &backup)?;
        if output.ok() {
            return Err(Check::StrangersStayOutside.broken(
                "drill-makes-a-backup",
                "bank_db",
                last_words(&output),
            ));
        }
        // The spare host is in the subnet of the cluster, and would take its address during a failover.
        world.insist(spare, "rswarm swarm update --floating-address none")?;
        world.insist(spare, "rswarm swarm update --successor")?;
        // An ID is a time in seconds, and no two lives may get the same one.
        let line = format!("{backup} && sleep 1 && {backup} && sleep 1");
        if is_restored {
            world.insist(spare, &line)?;
        } else {
            world.attempt(spare, &line)?;
        }
        Ok(())
    };
    turn.despite_troubles(|| backups::of_cluster(world, rehearse))
}

/// A standby loses a file, as after a repair of its file system, or a file changes and keeps its time. Returns whether the host has a copy.
pub(crate) fn damage_standby(turn: &Turn) -> Outcome<bool> {
    let change = match turn.variant {
        "file" => "rm table",
        _ => {
            "touch -r table $SRV/time && printf A | dd of=table conv=notrunc status=none && touch -r $SRV/time table"
        }
    };
    let line = format!("cd $DATA/volumes/{VOLUME}/copy/files && {change}");
    Ok(turn.world.attempt(turn.host, &line)?.ok())
}
