//! Faults of a daemon. Its host and its containers go on.

use std::thread::sleep;

use crate::action::{Action, Harm, Place, Turn};
use crate::checks::absence;
use crate::violation::Outcome;

const DAEMON: Action = Action {
    place: Place::Node,
    harm: Harm::Daemon,
    lasts: &[1, 2, 8, 8, 25, 25, 90],
    ..Action::USUAL
};

pub(crate) const FAULTS: &[Action] = &[
    Action {
        name: "daemon-away",
        variants: &["killed", "stopped", "frozen"],
        run: away,
        ..DAEMON
    },
    Action {
        name: "older-copy",
        place: Place::Manager,
        lasts: &[3],
        run: older_copy,
        ..DAEMON
    },
];

fn away(turn: &Turn) -> Outcome {
    match turn.variant {
        "frozen" => {
            turn.note("# systemctl kill --kill-whom=main -s STOP rswarm");
            turn.host.pause();
        }
        "killed" => {
            turn.note("# systemctl kill --kill-whom=main -s KILL rswarm");
            turn.host.kill();
        }
        _ => stop(turn),
    }
    sleep(turn.time);
    let checked = absence::of_a_daemon(turn).and_then(|()| absence::spares_the_services(turn));
    if turn.variant == "frozen" {
        turn.note("# systemctl kill --kill-whom=main -s CONT rswarm");
        turn.host.resume();
    } else {
        turn.world.start(turn.host)?;
    }
    checked
}

fn stop(turn: &Turn) {
    turn.note("# systemctl stop rswarm");
    turn.host.stop();
}

/// A manager is put back to a copy of its log from before some writes. Raft survives that only while all others are well.
fn older_copy(turn: &Turn) -> Outcome {
    let world = turn.world;
    if turn.round.troubles() > 1 || !turn.round.keeps_quorum() {
        turn.skip();
        return Ok(());
    }
    stop(turn);
    world.insist(turn.host, "rm -rf copy && cp -a $DATA/raft copy")?;
    world.start(turn.host)?;
    let writes = "for i in $(seq 10); do rswarm node update --label-add n=$i h1 || exit; done";
    world.insist(turn.host, writes)?;
    sleep(turn.time);
    stop(turn);
    world.insist(turn.host, "rm -r $DATA/raft && cp -a copy $DATA/raft")?;
    world.start(turn.host)
}
