//! Steps on the database and its volume: updates, moves, snapshots, backups, and disks of its own.

use std::time::{Duration, Instant};

use crate::action::{Action, Harm, Place, Turn};
use crate::checks::{backups, rest};
use crate::cluster::{last_words, text};
use crate::violation::{Check, Outcome};
use crate::workloads::{VOLUME, Workload};
use crate::world::{Restore, VERSION};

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
        variants: &["plain", "cancel", "path-is-missing"],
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
        variants: &["volume", "log"],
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
    match turn.variant {
        "cancel" => turn
            .attempt(&format!("{line} -d && rswarm volume move --cancel {VOLUME}"))
            .map(drop),
        // With a fault, the managers may have no other choice than that host.
        "path-is-missing" if turn.round.troubles() == 0 && world.volume()?["Home"] != turn.host.name => {
            world.insist(turn.host, "rm -f bank.conf")?;
            turn.attempt(&line)?;
            let serves = |service| {
                world
                    .patience
                    .until(|| rest::serves(world, service, world.cluster.nodes()))
            };
            let outcome = Workload::Ledger.services().try_for_each(serves);
            world.insist(turn.host, "touch bank.conf")?;
            outcome
        }
        _ => {
            turn.count_as("ledger-move", "plain");
            turn.attempt(&line).map(drop)
        }
    }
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

fn restore(turn: &Turn) -> Outcome {
    let (id, began) = (format!("before{}", turn.world.fresh()), Instant::now());
    if turn
        .attempt(&format!("rswarm volume snapshot {VOLUME} {id}"))?
        .ok()
    {
        let taken = Instant::now();
        let output = turn.attempt(&format!("sleep 1; rswarm volume restore {VOLUME} {id}"))?;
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
    turn.deploy_again(Workload::Ledger)?;
    outcome
}

/// Stops the database, puts its files or only its log on a new disk, and starts it again.
fn own_disk(turn: &Turn) -> Outcome {
    if turn.round.troubles() > 0 {
        turn.skip();
        return Ok(());
    }
    let world = turn.world;
    turn.insist("rswarm service scale bank_db=0")?;
    world.patience.until(|| {
        match world
            .cluster
            .servers()
            .iter()
            .find(|server| server.service == "bank_db")
        {
            Some(server) => {
                Err(Check::SuccessHasItsEffect.broken("still-runs", "bank_db", format!("{server:?}")))
            }
            None => Ok(()),
        }
    })?;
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
        &format!("cp -a {folder} {disk} && rm -rf {folder}/* && mount --bind {disk} {folder}"),
    )?;
    turn.deploy_again(Workload::Ledger)
}

/// Rehearses the loss of all hosts on the spare one, while the cluster goes on. The backups of the cluster stay.
fn drill(turn: &Turn) -> Outcome {
    back_up(turn)?;
    let rehearse = |spare: &_| {
        let backup = format!("rswarm volume backup {VOLUME}");
        let line = format!("rswarm volume restore --lost --force; {backup} && sleep 1 && {backup}");
        turn.world.attempt(spare, &line).map(drop)
    };
    turn.despite_troubles(|| backups::of_cluster(turn.world, rehearse))
}
