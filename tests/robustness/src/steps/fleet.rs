//! Steps of a person who runs many hosts: capacity, an even spread, reboots, the timeline, and tools beside a task.

use std::fs;
use std::time::{Duration, SystemTime};

use hosts::{CommandOutput, Host};
use serde_json::Value;

use crate::action::{Action, Harm, Place, Turn};
use crate::checks::problems;
use crate::cluster::{Server, last_words, reboot_order, text};
use crate::violation::{Check, Outcome};
use crate::workloads::{IMAGE, VOLUME};

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "capacity",
        place: Place::Node,
        commands: &["capacity"],
        run: capacity,
        ..Action::USUAL
    },
    Action {
        name: "rebalance-all",
        place: Place::Node,
        evens_out: true,
        commands: &["service rebalance"],
        run: rebalance_all,
        ..Action::USUAL
    },
    Action {
        name: "timeline",
        commands: &["events"],
        run: timeline,
        ..Action::USUAL
    },
    Action {
        name: "debug",
        place: Place::Node,
        commands: &["debug"],
        run: debug,
        ..Action::USUAL
    },
    Action {
        name: "node-reboot",
        place: Place::Node,
        harm: Harm::Host,
        evens_out: true,
        is_solitary: true,
        commands: &["node reboot"],
        run: |turn| reboot(turn, std::slice::from_ref(turn.host), &turn.host.name),
        ..Action::USUAL
    },
    Action {
        name: "reboot-all",
        harm: Harm::Host,
        harms_all_hosts: true,
        is_solitary: true,
        run: |turn| reboot(turn, turn.world.cluster.nodes(), "--all"),
        ..Action::USUAL
    },
];

/// Time that a turn may take on purpose: for the stops of tasks, the moves of volumes, and the watch of the host before.
const TURN_DELAY: Duration = Duration::from_secs(120);

/// Whether a trouble or an interruption may have spoiled the effect of a step.
fn is_disturbed(turn: &Turn) -> bool {
    turn.round.troubles() > 0 || !turn.time.is_zero()
}

fn servers_of(turn: &Turn, name: &str) -> Vec<Server> {
    let all = turn.world.cluster.servers().into_iter();
    all.filter(|server| server.service == name).collect()
}

/// Runs a service until the end of the round. Its processes are known only in a round without troubles.
fn create(turn: &Turn, name: &str, options: &str) -> Outcome<Vec<Server>> {
    let line = format!("rswarm service create -d --name {name} {options} {IMAGE}:1 serve {name}");
    turn.insist(&format!("{line} || rswarm service inspect {name}"))?;
    let removal = format!("rswarm service rm {name}");
    turn.world.expected.lock().afterwards.push(removal);
    if !is_disturbed(turn) {
        let counts =
            format!("rswarm service ls --filter name={name} --format '{{{{.Name}}}} {{{{.Replicas}}}}'");
        turn.insist(&format!("{counts} | grep '^{name} \\([0-9]*\\)/\\1$'"))?;
    }
    Ok(servers_of(turn, name))
}

fn json_lines(output: &CommandOutput) -> Vec<Value> {
    let lines = output.out.lines();
    lines.filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// A service is bound to one host. That host has its reservation, and only its loss stops the service.
fn capacity(turn: &Turn) -> Outcome {
    let (name, host) = (format!("bound{}", turn.world.fresh()), turn.host.name.as_str());
    create(
        turn,
        &name,
        &format!("--reserve-memory 64m --constraint node.hostname=={host}"),
    )?;
    turn.world.patience.until(|| {
        // The exit code 5 is no failed command.
        let output = turn.world.attempt(turn.desk(), "rswarm capacity --format json")?;
        let report = json_lines(&output).pop().unwrap_or_default();
        let is_right = |other: &Host| {
            let mut nodes = report["Nodes"].as_array().into_iter().flatten();
            nodes
                .find(|node| node["Hostname"] == other.name)
                .is_some_and(|node| {
                    let mut risks = node["Loss"]["Risks"].as_array().into_iter().flatten();
                    let stops = risks.any(|risk| risk["Service"] == name);
                    if other.name == host {
                        stops && node["MemoryBytes"]["Reserved"].as_u64() >= Some(64 << 20)
                    } else {
                        !stops
                    }
                })
        };
        if is_disturbed(turn) || (output.code == Some(5) && turn.world.cluster.nodes().iter().all(is_right)) {
            return Ok(());
        }
        let detail = format!(
            "{name} runs on {host}; exit code {:?}: {}",
            output.code,
            output.all()
        );
        Err(Check::ItTellsTheTruth.broken("capacity-is-wrong", "bound", detail))
    })
}

/// A service has all replicas on one host, because the others get its label later. After the command, each host runs one.
fn rebalance_all(turn: &Turn) -> Outcome {
    let (world, nodes) = (turn.world, turn.world.cluster.nodes());
    let name = format!("even{}", world.fresh());
    let label = |host: &Host| {
        let removal = format!("rswarm node update --label-rm {name} {}", host.name);
        world.expected.lock().afterwards.push(removal);
        turn.insist(&format!(
            "rswarm node update --label-add {name}=yes {}",
            host.name
        ))
    };
    label(turn.host)?;
    create(
        turn,
        &name,
        &format!("--replicas {} --constraint node.labels.{name}==yes", nodes.len()),
    )?;
    for host in nodes.iter().filter(|host| host.number != turn.host.number) {
        label(host)?;
    }
    let output = turn.attempt("rswarm service rebalance --all")?;
    // Another step may break a service on purpose, whose tasks then stay.
    if turn.round.events.len() == 1 {
        turn.expect_code(&output, 0, "even");
    }
    let servers = servers_of(turn, &name);
    let empty = nodes
        .iter()
        .find(|host| servers.iter().all(|own| own.host != host.number));
    match empty.filter(|_| output.ok() && !is_disturbed(turn)) {
        Some(host) => {
            let detail = format!("{} runs no replica of {name}: {}", host.name, output.all());
            Err(Check::SuccessHasItsEffect.broken("stays-uneven", "even", detail))
        }
        None => Ok(()),
    }
}

/// The cluster gets a secret, and each host runs a container. The timeline has each of these once, with its node, in the order of time.
fn timeline(turn: &Turn) -> Outcome {
    let (world, name) = (turn.world, format!("marker{}", turn.world.fresh()));
    let seconds = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let since = seconds();
    let mut wanted = Vec::new();
    if turn
        .attempt(&format!(
            "rswarm secret create {name} key && rswarm secret rm {name}"
        ))?
        .ok()
    {
        wanted.push("");
    }
    for host in world.cluster.nodes().iter().rev() {
        if world
            .attempt(host, &format!("rswarm run --rm --name {name} {IMAGE}:1 count 1"))?
            .ok()
        {
            wanted.push(host.name.as_str());
        }
    }
    let period = format!("--since {since} --until {}", seconds() + 1);
    let output = turn.attempt(&format!("rswarm events --cluster {period} --format json"))?;
    turn.expect_code(&output, 0, "marker");
    let events = json_lines(&output);
    let created = events
        .iter()
        .filter(|e| e["Action"] == "create" && e["Actor"]["Attributes"]["name"] == name);
    let found = Vec::from_iter(created.map(|event| text(event, "Node")));
    if is_disturbed(turn) || (found == wanted && events.is_sorted_by_key(|event| event["timeNano"].as_u64()))
    {
        return Ok(());
    }
    let detail =
        format!("{name} was created on {wanted:?}, and the timeline has {found:?}, or is not sorted");
    Err(Check::ItTellsTheTruth.broken("timeline-is-wrong", "marker", detail))
}

/// A tool copies the command line of a task's process into the files of the task. The task goes on, and the tool's container is removed.
fn debug(turn: &Turn) -> Outcome {
    let (world, name) = (turn.world, format!("watched{}", turn.world.fresh()));
    let before = create(
        turn,
        &name,
        &format!("--constraint node.hostname=={}", turn.host.name),
    )?;
    let tool = "/app copy /proc/1/cmdline /proc/1/root/seen";
    let output = turn.attempt(&format!("rswarm debug --image {IMAGE}:1 {name}.1 {tool}"))?;
    turn.expect_code(&output, 0, "watched");
    if is_disturbed(turn) || !output.ok() {
        return Ok(());
    }
    let read = |server: &Server| fs::read_to_string(format!("/proc/{}/root/seen", server.pid)).ok();
    let seen = before.first().and_then(read).unwrap_or_default();
    if !seen.contains(&name) || servers_of(turn, &name) != before {
        let detail = format!("the task has {seen:?}, or has restarted");
        return Err(Check::SuccessHasItsEffect.broken("tool-misses-the-task", "watched", detail));
    }
    world
        .patience
        .until(|| match world.cluster.ask(turn.host, "ps -a")? {
            list if list.ok() && !list.out.contains("debug-") => Ok(()),
            list => Err(Check::NothingIsLeft.broken("tool-stays", "watched", list.all())),
        })
}

/// Each chosen host gets one order, while it runs no task and no other host is away. Then it loses its power, and boots.
fn reboot(turn: &Turn, hosts: &[Host], choice: &str) -> Outcome {
    let (world, cluster) = (turn.world, &turn.world.cluster);
    let has_order = |host: &&Host| reboot_order(host).exists();
    let broken = |symptom, detail: String| Check::SuccessHasItsEffect.broken(symptom, "reboots", detail);
    let line = format!("rswarm node reboot --force --detach {choice}");
    if let Err(violation) = world.insist(world.manager(), &line) {
        // A standby that no host can take is a good reason for the refusal.
        problems::include(world, ("standby_late", VOLUME), true).map_err(|_| violation)?;
        turn.skip();
        return Ok(());
    }
    let mut waiting = Vec::from_iter(hosts.iter().map(|host| host.number));
    while !waiting.is_empty() {
        let host = world.patience.until_later(TURN_DELAY, || {
            let found = cluster.nodes().iter().find(has_order);
            found.ok_or_else(|| broken("no-order", format!("the hosts {waiting:?} wait for their turns")))
        });
        let host = host
            .inspect_err(|_| drop(world.attempt(world.manager(), "timeout 3 rswarm node reboot --follow")))?;
        let left = cluster
            .servers()
            .into_iter()
            .find(|server| server.host == host.number);
        let was_waiting = waiting.extract_if(.., |number| *number == host.number).count() == 1;
        world.troubled.lock().insert(host.number);
        cluster.note(&format!(
            "{} has its order: it loses its power, and boots",
            host.name
        ));
        cluster.cut_power(host)?;
        fs::remove_file(reboot_order(host))?;
        let firewall = cluster.kinds.power_on(&cluster.hosts, host)?;
        let other = cluster.nodes().iter().find(has_order).map(|other| &other.name);
        world.start(host)?;
        world.troubled.lock().remove(&host.number);
        firewall?;
        if !was_waiting || left.is_some() || other.is_some() {
            let detail = format!(
                "{}: was its turn: {was_waiting}, still ran: {left:?}, at once with: {other:?}",
                host.name
            );
            return Err(broken("wrong-order", detail));
        }
    }
    world.patience.until_later(TURN_DELAY, || {
        let output = world.attempt(world.manager(), "rswarm node reboot --follow")?;
        let nodes = cluster.read(world.manager(), "node ls --format json")?;
        let is_active = nodes
            .iter()
            .all(|node| node["Availability"] == "Active" || node["Status"] != "Ready");
        if output.ok() && is_active && !cluster.nodes().iter().any(|host| has_order(&host)) {
            return Ok(());
        }
        Err(broken("round-does-not-end", last_words(&output)))
    })
}
