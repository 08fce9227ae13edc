//! Steps on nodes and on the cluster, and work that belongs to no workload.

use crate::action::{Action, Harm, Place, Turn};
use crate::cluster::install;
use crate::violation::{Check, Outcome};
use crate::workloads::IMAGE;

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "node-drain",
        place: Place::Node,
        harm: Harm::Drain,
        commands: &["node drain", "node update"],
        run: drain,
        ..Action::USUAL
    },
    Action {
        name: "node-rejoin",
        place: Place::Worker,
        harm: Harm::Drain,
        commands: &["swarm leave"],
        run: rejoin,
        ..Action::USUAL
    },
    Action {
        name: "node-demote",
        harm: Harm::Daemon,
        commands: &["node demote", "node promote"],
        run: demote,
        ..Action::USUAL
    },
    Action {
        name: "rotate",
        variants: &["ca", "token"],
        commands: &["swarm ca", "swarm join-token"],
        run: rotate,
        ..Action::USUAL
    },
    Action {
        name: "job",
        place: Place::Node,
        commands: &["service create", "service rm"],
        run: job,
        ..Action::USUAL
    },
    Action {
        name: "large-spec",
        variants: &["revisions", "replicas"],
        run: large_spec,
        ..Action::USUAL
    },
    Action {
        name: "prune",
        place: Place::Node,
        commands: &[
            "system prune",
            "volume prune",
            "network prune",
            "image prune",
            "builder prune",
        ],
        run: prune,
        ..Action::USUAL
    },
    Action {
        name: "container",
        variants: &["rswarm", "docker"],
        place: Place::Node,
        commands: &[
            "run", "pause", "unpause", "restart", "stop", "start", "kill", "rm",
        ],
        run: container,
        ..Action::USUAL
    },
    Action {
        name: "objects",
        commands: &[
            "network create",
            "network rm",
            "secret create",
            "secret rm",
            "config create",
            "config rm",
        ],
        run: objects,
        ..Action::USUAL
    },
    Action {
        name: UPGRADE,
        variants: &["straight", "back-and-forth"],
        place: Place::First,
        run: upgrade,
        ..Action::USUAL
    },
];

/// A schedule with this step begins with the previous release. It is alone in the first round, because faults would only find the
/// mistakes of that release.
pub(crate) const UPGRADE: &str = "upgrade";

fn drain(turn: &Turn) -> Outcome {
    let name = &turn.host.name;
    turn.attempt(&format!("rswarm node drain --wait --timeout 15s {name}"))?;
    turn.insist(&format!("rswarm node update --availability active {name}"))
        .map(drop)
}

/// A worker is drained, leaves the cluster, and joins it again.
fn rejoin(turn: &Turn) -> Outcome {
    let (world, name) = (turn.world, &turn.host.name);
    // Other work may put data on the node, which the operator would have to look after.
    if turn.round.events.len() > 1 {
        turn.count_as("node-drain", "");
        return drain(turn);
    }
    let is_drained = turn
        .attempt(&format!("rswarm node drain --wait --timeout 30s {name}"))?
        .ok();
    if !is_drained || !turn.host.container_processes().is_empty() {
        return turn
            .insist(&format!("rswarm node update --availability active {name}"))
            .map(drop);
    }
    world.insist(turn.host, "rswarm swarm leave")?;
    world.join(turn.host, world.manager())
}

fn demote(turn: &Turn) -> Outcome {
    let (world, name) = (turn.world, &turn.host.name);
    let Some(other) = world
        .cluster
        .managers()
        .iter()
        .find(|host| host.number != turn.host.number)
    else {
        turn.skip();
        return Ok(());
    };
    // With a second trouble, the operator would give up the quorum.
    if turn.round.troubles() == 1 {
        world.attempt(other, &format!("rswarm node demote {name}"))?;
        world.insist(other, &format!("sleep 2; rswarm node promote {name}"))?;
    } else {
        turn.skip();
    }
    Ok(())
}

fn rotate(turn: &Turn) -> Outcome {
    let words = if turn.variant == "ca" {
        "ca --rotate -q"
    } else {
        "join-token --rotate -q worker"
    };
    turn.attempt(&format!("rswarm swarm {words}")).map(drop)
}

/// Starts a job that must not run twice, on the host of the event.
fn job(turn: &Turn) -> Outcome {
    let name = format!("invoices{}", turn.world.fresh());
    let once = format!(
        "--mode replicated-job --restart-condition none --constraint node.hostname=={}",
        turn.host.name
    );
    let work = format!("--mount type=bind,src=$LAN,dst=/lan {IMAGE}:1 work /lan/{name} 6");
    let output = turn.attempt(&format!("rswarm service create -d --name {name} {once} {work}"))?;
    turn.world.expected.lock().jobs.push((name, output.ok()));
    Ok(())
}

/// Asks for a service near the limits. The managers may refuse it, but must go on with what they accept.
fn large_spec(turn: &Turn) -> Outcome {
    let name = format!("large{}", turn.world.fresh());
    let filler = |bytes: u32| format!("x=$(head -c {bytes} /dev/zero | tr '\\0' x)");
    let create = format!("rswarm service create -q -d --name {name} --constraint node.hostname==none");
    let line = if turn.variant == "replicas" {
        turn.world
            .expected
            .lock()
            .afterwards
            .push(format!("rswarm service rm {name}"));
        format!(
            "{}; {create} --replicas 1000 --env TEXT=$x {IMAGE}:1",
            filler(40_000)
        )
    } else {
        let labels = "$(for l in $(seq 10); do printf ,volume-label=l$l=$x; done)";
        let mounts = format!("$(for m in $(seq 8); do echo --mount src=v$m,dst=/v$m{labels}; done)");
        let updates =
            format!("for i in $(seq 21); do rswarm service update -q -d --env-add N=$i {name}; done");
        format!(
            "{}; {create} --replicas 0 {mounts} {IMAGE}:1 && {updates}",
            filler(11_000)
        )
    };
    turn.attempt(&line).map(drop)
}

fn prune(turn: &Turn) -> Outcome {
    let line = "for kind in container volume network image builder system; do rswarm $kind prune -f; done";
    turn.world.attempt(turn.host, line).map(drop)
}

fn container(turn: &Turn) -> Outcome {
    let (world, program, name) = (turn.world, turn.variant, format!("single{}", turn.world.fresh()));
    let verbs = format!("for verb in pause unpause restart stop start kill; do {program} $verb {name}; done");
    world.attempt(
        turn.host,
        &format!("{program} run -d --name {name} {IMAGE}:1 serve single && {verbs}"),
    )?;
    turn.despite_troubles(|| world.insist(turn.host, &format!("{program} rm -f {name}")))
        .map(drop)
}

fn objects(turn: &Turn) -> Outcome {
    let name = format!("object{}", turn.world.fresh());
    turn.attempt(&format!(
        "rswarm network create -d overlay {name} && rswarm network rm {name}"
    ))?;
    let cycle = format!("rswarm $kind create {name} key && rswarm $kind rm {name}");
    turn.attempt(&format!("for kind in secret config; do {cycle}; done"))
        .map(drop)
}

/// Gives each host the program under test, one by one and workers first. The last manager converts the state, so it cannot go back.
fn upgrade(turn: &Turn) -> Outcome {
    let (world, programs) = (turn.world, &turn.world.cluster.programs);
    let missing = || Check::TheTestWorks.broken("programs", "the test", "the previous release is missing");
    let (old, new) = (
        programs.previous.as_deref().ok_or_else(missing)?,
        programs.rswarm.as_path(),
    );
    for host in world.cluster.nodes().iter().rev() {
        let way: &[_] = if turn.variant == "straight" || host.number == 1 {
            &[new]
        } else {
            &[new, old, new]
        };
        for program in way {
            world.cluster.note(&format!(
                "{}# systemctl stop rswarm; cp {} /usr/bin/rswarm",
                host.name,
                program.display()
            ));
            host.stop();
            install(host, program)?;
            world.start(host)?;
            world.insist(world.manager(), "rswarm node update --label-add upgraded=some h1")?;
        }
    }
    let is_converted = "test $(rswarm info --format {{.Level}}) = $(rswarm info --format {{.LevelKnown}})";
    world.insist(world.manager(), is_converted).map(drop)
}
