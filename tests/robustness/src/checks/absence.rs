//! What must hold while a fault lasts, if it is the only trouble of its round.

use super::{problems, rest};
use crate::action::Turn;
use crate::cluster::{last_words, text};
use crate::violation::{Check, Outcome};
use crate::workloads::{Keeps, VOLUME, Workload};
use crate::world::REPLICAS;

/// Whether the other managers can work, and the fault of this turn is the only reason for anything.
fn is_alone(turn: &Turn) -> bool {
    turn.round.troubles() == 1 && turn.round.keeps_quorum()
}

/// The other managers accept a write, and neither `status` nor `doctor` calls the nodes well while one of them is not.
pub(crate) fn of_a_daemon(turn: &Turn) -> Outcome {
    if !is_alone(turn) {
        return Ok(());
    }
    let (world, manager) = (turn.world, turn.world.manager());
    let write = format!(
        "rswarm node update --label-add seen={} {}",
        world.fresh(),
        manager.name
    );
    (world.insist(manager, &write))
        .map_err(|cause| Check::ItHeals.broken("quorum-takes-no-write", "cluster", cause.detail))?;

    let nodes = world
        .cluster
        .read(manager, "node ls --format json")
        .unwrap_or_default();
    let Some(node) = nodes
        .iter()
        .find(|node| text(node, "Hostname") == turn.host.name && node["Status"] != "Ready")
    else {
        return Ok(());
    };
    // A host that is cut off in one direction may come and go, so only a daemon that has ended must stay in the list.
    let is_silent = ["Down", "Disconnected"].contains(&text(node, "Status"));
    if is_silent && !turn.host.is_up() {
        (world.patience).until(|| problems::include(world, ("node_down", &turn.host.name), true))?;
    }
    let said = world.attempt(manager, "rswarm doctor --data-dir $DATA")?.out;
    match said
        .lines()
        .find(|row| row.split_whitespace().take(2).eq(["nodes", "ok"]))
    {
        Some(row) => {
            let detail = format!("{} is {}, and doctor says: {row}", turn.host.name, node["Status"]);
            Err(Check::ItTellsTheTruth.broken("doctor-says-ok", "cluster", detail))
        }
        None => Ok(()),
    }
}

/// Each service answers through each host while a daemon is away. The check of the clients sees only refusals, and no silence.
pub(crate) fn spares_the_services(turn: &Turn) -> Outcome {
    let (world, events) = (turn.world, &turn.round.events);
    for service in world.services() {
        let is_busy = (events.iter()).any(|planned| planned.action.workload == Some(service.workload));
        if is_busy || service.keeps == Keeps::FencedRows {
            continue;
        }
        world.patience.until(|| {
            if !is_alone(turn) {
                return Ok(());
            }
            rest::serves(world, service, world.cluster.nodes())
        })?;
    }
    Ok(())
}

/// Other hosts take over the services that keep nothing, and the database that has standbys.
pub(crate) fn of_a_host(turn: &Turn) -> Outcome {
    let world = turn.world;
    let others = || {
        world
            .cluster
            .nodes()
            .iter()
            .filter(|host| host.number != turn.host.number)
    };
    let alone = world
        .services()
        .filter(|service| turn.round.leaves_alone(service));
    for service in alone.filter(|service| matches!(service.keeps, Keeps::Nothing | Keeps::FencedRows)) {
        let wanted = world
            .expected
            .lock()
            .facts
            .get(&(service.name, REPLICAS))
            .cloned();
        world.patience.until(|| {
            if !is_alone(turn) {
                return Ok(());
            }
            let servers = world.cluster.servers();
            let count = servers
                .iter()
                .filter(|s| s.service == service.name && s.host != turn.host.number)
                .count();
            if wanted
                .as_ref()
                .is_some_and(|wanted| !wanted.allowed.contains(&count.to_string()))
            {
                let seen = format!("{count} processes run while {} is lost", turn.host.name);
                return Err(rest::unhealed(world, service, "not-replaced", &seen));
            }
            rest::serves(world, service, others())
        })?;
    }
    Ok(())
}

/// `status` names a host whose disk takes no writes, and the database leaves it.
pub(crate) fn of_writes(turn: &Turn) -> Outcome {
    let (world, host) = (turn.world, turn.host);
    let mut databases = Workload::Ledger
        .services()
        .filter(|own| world.has(Workload::Ledger) && turn.round.leaves_alone(own));
    let database = databases.next();
    world.patience.until(|| {
        if !is_alone(turn) || !host.is_up() {
            return Ok(());
        }
        problems::include(world, ("disk_unwritable", &host.name), true)?;
        let Some(service) = database else { return Ok(()) };
        match world.cluster.server_on(host, service.name) {
            Some(_) => Err(rest::unhealed(
                world,
                service,
                "stays-on-a-read-only-disk",
                &host.name,
            )),
            None => rest::serves(world, service, [world.manager()]),
        }
    })
}

/// The history of the volume fails, or shows the newest backup.
pub(crate) fn of_the_backups(turn: &Turn) -> Outcome {
    let Some((id, _)) = turn.world.expected.lock().backup.clone() else {
        return Ok(());
    };
    let history = turn
        .world
        .attempt(turn.world.manager(), &format!("rswarm volume history {VOLUME}"))?;
    if !history.ok() || history.out.contains(&id) {
        return Ok(());
    }
    let detail = format!("the history lacks the backup {id}; {}", last_words(&history));
    Err(Check::ItTellsTheTruth.broken("history-hides-a-backup", "bank_db", detail))
}

/// The database can leave a host whose disk is full.
pub(crate) fn of_room(turn: &Turn) -> Outcome {
    let world = turn.world;
    let is_free = world.has(Workload::Ledger)
        && Workload::Ledger
            .services()
            .all(|service| turn.round.leaves_alone(service));
    if !is_alone(turn) || !is_free || world.volume()?["Home"] != turn.host.name {
        return Ok(());
    }
    let moved = world.insist(world.manager(), &format!("rswarm volume move {VOLUME}"));
    moved
        .map(drop)
        .map_err(|cause| Check::ItHeals.broken("cannot-leave-a-full-disk", "bank_db", cause.detail))
}
