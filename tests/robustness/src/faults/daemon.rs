//! Faults of a daemon. Its host and its containers go on.

use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::action::{Action, Harm, Place, Turn};
use crate::checks::{absence, rest};
use crate::clients::{self, Answer, Door};
use crate::cluster::{last_words, text};
use crate::steps::volumes;
use crate::violation::{Check, Outcome};
use crate::workloads::{IMAGE, VOLUME, Workload};

/// The ledger's process is killed within this time after the end of its lease, which lasts 40 s after an orderly stop.
const KILL_DELAY: Duration = Duration::from_secs(5);
/// Longest wait for a download from the git server. A round may have no push.
const FETCH_WAIT: Duration = Duration::from_secs(8);

/// The published port of the task that resolves names while its daemon hangs.
const ASKING_PORT: u16 = 8020;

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
        name: "daemon-hangs",
        variants: &["killed", "frozen"],
        // After two minutes, the managers replace its tasks.
        harm: Harm::Host,
        lasts: &[150],
        is_solitary: true,
        run: hang,
        ..DAEMON
    },
    Action {
        name: "killed-at-a-fetch",
        variants: &["0ms", "25ms", "50ms", "100ms", "200ms", "400ms", "1000ms"],
        workload: Some(Workload::Follow),
        place: Place::Leader,
        lasts: &[1, 8],
        run: kill_at_a_fetch,
        ..DAEMON
    },
    Action {
        name: "older-copy",
        place: Place::Manager,
        lasts: &[3],
        run: older_copy,
        ..DAEMON
    },
    Action {
        name: "older-volume",
        place: Place::First,
        lasts: &[1],
        is_solitary: true,
        run: older_volume,
        ..DAEMON
    },
    Action {
        name: "ledger-without-daemon",
        variants: &["scale", "move"],
        workload: Some(Workload::Ledger),
        place: Place::Home,
        lasts: &[8, 8, 25],
        is_solitary: true,
        run: work_on_the_ledger,
        ..DAEMON
    },
    Action {
        name: "volume-rm-without-daemon",
        place: Place::Worker,
        lasts: &[1],
        is_solitary: true,
        run: remove_a_volume,
        ..DAEMON
    },
];

fn away(turn: &Turn) -> Outcome {
    without_daemon(turn, || {
        sleep(turn.time);
        absence::of_a_daemon(turn).and_then(|()| absence::spares_the_services(turn))
    })
}

/// A task on the host resolves a name for each request.
fn hang(turn: &Turn) -> Outcome {
    let (world, name) = (turn.world, format!("asking{}", turn.world.fresh()));
    let place = format!(
        "--constraint node.hostname=={} --network {name} -p {ASKING_PORT}:8080",
        turn.host.name
    );
    world.insist(world.manager(), &format!("rswarm network create {name}"))?;
    world.insist(
        world.manager(),
        &format!("rswarm service create -q --name {name} {place} {IMAGE}:1 serve {name}"),
    )?;
    (world.expected.lock().afterwards)
        .extend(["service", "network"].map(|kind| format!("rswarm {kind} rm {name}")));
    let ask = || {
        clients::get(
            turn.host.address(),
            Door::Port(ASKING_PORT),
            &format!("/call/{name}"),
        )
    };
    let check = |answer| match answer {
        Answer::Body(_) => Ok(()),
        answer => {
            Err(Check::BystandersAreSpared.broken("name-is-not-resolved", "asking", format!("{answer:?}")))
        }
    };
    world.patience.until(|| check(ask()))?;
    without_daemon(turn, || {
        let began = Instant::now();
        while began.elapsed() < turn.time {
            // A late answer may be due to a slow machine. The daemon stays away during this wait.
            let outcome = world.patience.until(|| match ask() {
                Answer::Silence => check(Answer::Silence).map(Ok),
                answer @ (Answer::Body(_) | Answer::Refused(_)) => Ok(check(answer)),
            })?;
            if !world.patience.has_stalled_since(began) {
                outcome?;
            }
            world.patience.tick();
        }
        absence::of_a_daemon(turn)
    })
}

fn without_daemon(turn: &Turn, check: impl FnOnce() -> Outcome) -> Outcome {
    match turn.variant {
        "frozen" => {
            turn.note("# systemctl kill --kill-whom=main -s STOP rswarm");
            turn.host.pause();
        }
        "killed" => kill(turn),
        _ => stop(turn),
    }
    let checked = check();
    if turn.variant == "frozen" {
        turn.note("# systemctl kill --kill-whom=main -s CONT rswarm");
        turn.host.resume();
    } else {
        turn.world.start(turn.host)?;
    }
    checked
}

/// Kills the daemon a moment after it has asked the git server for a commit. Whole seconds would seldom hit a deploy.
fn kill_at_a_fetch(turn: &Turn) -> Outcome {
    let fetches = || turn.world.fetches.load(Ordering::Relaxed);
    let (before, began) = (fetches(), Instant::now());
    while fetches() == before && began.elapsed() < FETCH_WAIT {
        sleep(Duration::from_millis(1));
    }
    if fetches() == before {
        turn.note(" has fetched no commit");
        turn.count_as("daemon-away", "killed");
    }
    let delay = turn.variant.trim_end_matches("ms").parse().unwrap_or(0);
    sleep(Duration::from_millis(delay));
    kill(turn);
    sleep(turn.time);
    turn.world.start(turn.host)
}

pub(super) fn kill(turn: &Turn) {
    turn.note("# systemctl kill --kill-whom=main -s KILL rswarm");
    turn.host.kill();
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

/// The home of a volume is put back to a copy of its folder. The standby keeps the file that the home has lost.
fn older_volume(turn: &Turn) -> Outcome {
    let (world, home) = (turn.world, turn.world.cluster.first());
    let standby = world.cluster.nodes().last().unwrap_or(home);
    let name = volumes::create(world, standby)?;
    let folder = format!("$DATA/volumes/{name}");
    world.insist(home, &format!("rswarm service scale {name}=0"))?;
    stop(turn);
    world.insist(
        home,
        &format!("cp -a {folder} {name} && echo 1 >{folder}/_data/late"),
    )?;
    world.start(home)?;
    world.insist(standby, &format!("cat {folder}/copy/files/late"))?;
    stop(turn);
    world.insist(home, &format!("rm -r {folder} && cp -a {name} {folder}"))?;
    world.start(home)?;
    let kept = world.insist(standby, &format!("cat {folder}/diverged/*/_data/late"));
    kept.map_err(|cause| {
        Check::NothingIsLost.broken("newer-standby-is-overwritten", volumes::SCRATCH, cause.detail)
    })?;
    world.insist(home, &format!("rswarm service rm {name}"))?;
    world
        .insist(home, &format!("rswarm volume rm --cluster {name}"))
        .map(drop)
}

/// The operator works on the database while the daemon of its home is stopped, and then asks `doctor`, also on that host.
fn work_on_the_ledger(turn: &Turn) -> Outcome {
    let world = turn.world;
    if !turn.round.keeps_quorum() {
        turn.skip();
        return Ok(());
    }
    let volume = world.patience.until(|| world.volume())?;
    stop(turn);
    let work = || {
        world.patience.until(|| match status(turn)?.as_str() {
            "Disconnected" | "Down" => Ok(()),
            other => Err(Check::ItTellsTheTruth.broken("absence-is-not-listed", &turn.host.name, other)),
        })?;
        match turn.variant {
            "scale" => scale_down_and_up(turn)?,
            _ => move_away(turn, rest::standbys(&volume).next().unwrap_or_default())?,
        }
        world.attempt(turn.host, "rswarm doctor --data-dir $DATA")?;
        absence::of_a_daemon(turn).and_then(|()| absence::spares_the_services(turn))
    };
    let checked = work();
    world.start(turn.host)?;
    checked
}

/// The operator removes a volume while the daemon of its standby is stopped. The command says so, and the copy goes later.
fn remove_a_volume(turn: &Turn) -> Outcome {
    let (world, home) = (turn.world, turn.world.cluster.first());
    let name = volumes::create(world, turn.host)?;
    world.insist(home, &format!("rswarm service rm {name}"))?;
    stop(turn);
    sleep(turn.time);
    // The managers refuse until the task has ended.
    let removal = world.patience.until(|| {
        let output = world.attempt(home, &format!("rswarm volume rm --cluster {name}"))?;
        volumes::has_left(&name, home).map(|()| output)
    });
    world.start(turn.host)?;
    let output = removal?;
    if output.ok() {
        return Err(Check::SuccessHasItsEffect.broken(
            "removal-hides-a-copy",
            volumes::SCRATCH,
            last_words(&output),
        ));
    }
    world.patience.until(|| volumes::has_left(&name, turn.host))
}

/// The status that a manager lists for the host of the event.
fn status(turn: &Turn) -> Outcome<String> {
    let world = turn.world;
    let nodes = world.cluster.read(world.manager(), "node ls --format json")?;
    let node = nodes.iter().find(|node| text(node, "Hostname") == turn.host.name);
    Ok(node.map_or("", |node| text(node, "Status")).to_owned())
}

/// A scale-down succeeds only after the process on a disconnected node has ended.
fn scale_down_and_up(turn: &Turn) -> Outcome {
    let (world, line) = (turn.world, "rswarm service scale bank_db=0");
    let output = world.cluster.type_on(world.manager(), line, turn.time)?;
    let has_lied = output.ok()
        && world.cluster.server_on(turn.host, "bank_db").is_some()
        && status(turn).is_ok_and(|status| status == "Disconnected");
    world.insist(world.manager(), "rswarm service scale -d bank_db=1")?;
    sleep(turn.time);
    if has_lied && turn.round.troubles() == 1 {
        return Err(Check::SuccessHasItsEffect.broken("still-runs", "bank_db", last_words(&output)));
    }
    Ok(())
}

/// A move can copy nothing without the daemon, so the database keeps its clients while its lease lasts.
fn move_away(turn: &Turn, target: &str) -> Outcome {
    let (world, began) = (turn.world, Instant::now());
    let line = format!("rswarm volume move -d {VOLUME} {target}");
    world.attempt(world.manager(), &line)?;
    sleep(turn.time);
    let refused = (world.requests.lock().get("bank_db").into_iter().flatten())
        .find(|request| request.began > began && matches!(request.answer, Answer::Refused(_)))
        .cloned();
    sleep(KILL_DELAY);
    let had_its_lease = world.cluster.server_on(turn.host, "bank_db").is_some();
    match refused {
        Some(request) if had_its_lease && turn.round.troubles() == 1 => {
            let detail = format!("the database runs, and a client got {:?}", request.answer);
            Err(Check::BystandersAreSpared.broken("turned-away-by-a-move", "bank_db", detail))
        }
        Some(_) | None => Ok(()),
    }
}
