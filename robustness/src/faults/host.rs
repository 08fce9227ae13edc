//! Faults of a whole host.

use std::thread::sleep;

use crate::action::{Action, Harm, Place, Turn};
use crate::checks::absence;
use crate::violation::Outcome;
use crate::workloads::VOLUME;

/// After so many seconds, a host counts as lost, and stays away until others have its work.
const LOST_AFTER: u64 = 15;

pub(crate) const FAULTS: &[Action] = &[
    Action {
        name: "power-cut",
        variants: &["plain", "promote", "new-disk"],
        commands: &["volume promote", "node rm"],
        place: Place::Node,
        harm: Harm::Host,
        lasts: &[1, 8, 15, 15],
        run: power_cut,
        ..Action::USUAL
    },
    Action {
        name: "clone",
        place: Place::Worker,
        lasts: &[15],
        run: clone,
        ..Action::USUAL
    },
];

/// Lets a fault of a host last for its time, and checks what must hold meanwhile.
pub(crate) fn stay_lost(turn: &Turn) -> Outcome {
    sleep(turn.time);
    if turn.time.as_secs() < LOST_AFTER {
        return Ok(());
    }
    let replaced = absence::of_a_host(turn);
    absence::of_a_daemon(turn).and(replaced)
}

fn power_cut(turn: &Turn) -> Outcome {
    let (world, host) = (turn.world, turn.host);
    // The project has no copy of its data.
    let is_replaceable = turn.round.events.len() == 1
        && !world.cluster.is_manager(host)
        && !world
            .cluster
            .servers()
            .iter()
            .any(|s| s.host == host.number && s.service.starts_with("notes_"));
    turn.note(" loses its power");
    world.cluster.hosts.cut_power(host)?;
    if turn.variant == "promote" && turn.round.troubles() == 1 {
        world.attempt(
            world.manager(),
            &format!("sleep 6; rswarm volume promote --accept-loss --timeout 20s {VOLUME}"),
        )?;
    }
    if turn.variant == "new-disk" && is_replaceable {
        return replace(turn);
    }
    let checked = stay_lost(turn);
    turn.note(" boots");
    world.cluster.hosts.restore_power(host)?;
    world.start(host)?;
    checked
}

/// The operator removes the lost node, and sets a new host up under its name.
fn replace(turn: &Turn) -> Outcome {
    let (world, host) = (turn.world, turn.host);
    absence::of_a_host(turn)?;
    world.insist(world.manager(), &format!("rswarm node rm {}", host.name))?;
    world.cluster.erase(host)?;
    world.start(host)?;
    world.build_images(host)?;
    world.join(host, world.manager())
}

/// The spare host boots with a copy of the identity and the volumes of a worker. That excuses nothing.
fn clone(turn: &Turn) -> Outcome {
    let (world, spare) = (turn.world, turn.world.cluster.spare());
    // While the worker is away, its clone is as good as the worker at a new address.
    if turn.round.troubles() > 0 {
        turn.skip();
        return Ok(());
    }
    let _held = world.spare.lock();
    let data = turn.host.data().display().to_string();
    world.attempt(spare, &format!("cp -a {data}/identity {data}/volumes $DATA"))?;
    world
        .cluster
        .note(&format!("{}# systemctl start rswarm", spare.name));
    world.cluster.boot(spare)?;
    sleep(turn.time);
    world.cluster.erase(spare)
}
