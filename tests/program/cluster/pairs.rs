//! Drawn pairs of operations overlap on etcd, PostgreSQL and a slow web server, and their clients lose nothing.

#[path = "pairs/clients.rs"]
mod clients;
#[path = "pairs/operations.rs"]
mod operations;
#[path = "pairs/stacks.rs"]
mod stacks;

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use libtest_mimic::Failed;
use rustix::mount::{MountFlags, MountPropagationFlags};

use crate::bed::{Bed, Outcome, PATIENCE, fail, is, text_of, until};
use clients::PairClients;
use operations::{Operation, OperationKind, Pair, PairDraws};
use stacks::{APPS, App};

pub(crate) const SCENARIO: &str = "pairs of operations lose nothing";
/// Time for an operation, and then for the cluster to come to rest.
const END_LIMIT: Duration = Duration::from_secs(180);
/// A stop that was ordered before the managers knew of a lost host takes effect within this time.
const ORDERED_STOPS: Duration = Duration::from_secs(4);
/// A lost host stays off for this time after it is Down, so that the other operation can do harm.
const OFF: Duration = Duration::from_secs(8);

fn number(variable: &str, default: u64) -> Result<u64, Failed> {
    let number = std::env::var(variable).map_or(Ok(default), |text| text.parse());
    Ok(number.map_err(|e| format!("{variable} is no number: {e}"))?)
}

pub(crate) fn lose_nothing(bed: &Bed) -> Outcome {
    let count = number("RSWARM_PAIRS", 50)?;
    let seed = number("RSWARM_PAIRS_SEED", SystemTime::UNIX_EPOCH.elapsed()?.as_secs())?;
    let mut draws = PairDraws::new(seed, std::env::var("RSWARM_PAIRS_KINDS").ok().as_deref())?;
    println!("    RSWARM_PAIRS_SEED={seed}");
    prepare_hosts(bed)?;
    bed.form(3, 0)?;
    stacks::start(bed)?;
    let clients = PairClients::new(bed);
    come_to_rest(bed, &clients, false)?;
    stacks::update(bed)?;
    come_to_rest(bed, &clients, false)?;
    let mut broken = Vec::new();
    clients.during(|| {
        for index in 1..=count {
            let (pair, began) = (draws.pair(bed)?, Instant::now());
            print!("    {index}/{count} {pair}: ");
            let ended = run_pair(bed, &clients, &pair);
            println!("{:.0?}; so far {}", began.elapsed(), clients.counts());
            for refusal in ended.iter().flatten() {
                println!("        {refusal}");
            }
            let faults = clients.take_faults();
            for fault in &faults {
                println!("        FAULT: {fault}");
                broken.push(format!("pair {index} ({pair}): {fault}"));
            }
            if ended.is_err() || !faults.is_empty() {
                eprintln!("{}", stacks::describe(bed, pair.manager));
            }
            if let Err(error) = ended {
                broken.push(format!("pair {index} ({pair}): {}", text_of(&error)));
                break;
            }
        }
        Ok(())
    })?;
    if broken.is_empty() {
        return Ok(());
    }
    fail(format!("with RSWARM_PAIRS_SEED={seed}:\n{}", broken.join("\n")))
}

/// Gives each host the program under test, and a disk that outlives a power cut. On a busy real disk, etcd would lose its leader.
fn prepare_hosts(bed: &Bed) -> Outcome {
    for host in bed.hosts.all() {
        host.stop();
        host.wipe()?;
        if let Some(program) = std::env::var_os("RSWARM_PAIRS_PROGRAM") {
            host.install(Path::new(&program));
        }
        std::fs::create_dir_all(host.data())?;
        rustix::mount::mount(
            "disk",
            host.data(),
            "tmpfs",
            MountFlags::empty(),
            c"size=4g,mode=755",
        )?;
        rustix::mount::mount_change(host.data(), MountPropagationFlags::SHARED)?;
        host.start()?;
    }
    Ok(())
}

/// Runs both operations to their ends, and checks the data. Returns the last words of the commands that had to give way.
fn run_pair(bed: &Bed, clients: &PairClients, pair: &Pair) -> Result<Vec<String>, Failed> {
    let [first, second] = &pair.operations;
    if first.kind == OperationKind::Loss {
        switch_off(bed, clients, pair, Duration::ZERO)?;
    }
    let (one, other) = std::thread::scope(|scope| {
        let one = scope.spawn(|| finish(bed, clients, pair, first));
        sleep(pair.delay);
        let began = match second.kind {
            OperationKind::Loss => switch_off(bed, clients, pair, ORDERED_STOPS),
            _ => Ok(()),
        };
        let other = began.and_then(|()| finish(bed, clients, pair, second));
        (
            one.join().unwrap_or_else(|_| fail("an operation has panicked")),
            other,
        )
    });
    let refusals = Vec::from_iter(one?.into_iter().chain(other?));
    for host in bed.hosts.all().iter().filter(|_| pair.has(OperationKind::Drain)) {
        bed.ok(1, &format!("node update --availability active {}", host.name))?;
    }
    come_to_rest(bed, clients, pair.has(OperationKind::Loss))?;
    clients.check_data()?;
    Ok(refusals)
}

fn switch_off(bed: &Bed, clients: &PairClients, pair: &Pair, ordered_stops: Duration) -> Outcome {
    let host = bed.host(pair.victim);
    clients.host_is_lost(host.number);
    bed.hosts.cut_power(host)?;
    until("the lost host is Down", PATIENCE, || {
        let nodes = bed.nodes(pair.manager).map_err(|e| text_of(&e));
        Ok(nodes.and_then(|nodes| is(nodes[&host.name].status.as_str(), "Down")))
    })?;
    clients.loss_is_known(Instant::now() + ordered_stops);
    Ok(())
}

/// Types the commands of an operation, or brings the lost host back. Returns the last words of a command that has failed.
fn finish(
    bed: &Bed,
    clients: &PairClients,
    pair: &Pair,
    operation: &Operation,
) -> Result<Option<String>, Failed> {
    if operation.kind == OperationKind::Loss {
        sleep(OFF);
        let host = bed.host(pair.victim);
        bed.hosts.restore_power(host)?;
        host.start()?;
        bed.settled(3, 0)?;
        clients.host_is_back()?;
    }
    for line in &operation.lines {
        let words = Vec::from_iter(line.split(' '));
        let said = bed.host(pair.manager).run_within(&words, None, END_LIMIT)?;
        match said.code {
            Some(0) => {}
            Some(code @ 1..=3) if pair.may_give_way(operation, code) => {
                let last = said
                    .out
                    .lines()
                    .chain(said.err.lines())
                    .last()
                    .unwrap_or_default();
                return Ok(Some(format!("`{line}` gave way with {code}: {last}")));
            }
            Some(_) | None => clients.fault(
                "an operation did not reach its end",
                format!("`{line}`: {}", said.all()),
            ),
        }
    }
    Ok(None)
}

/// Waits until no task and no volume is on its way, and all services answer. A lost host may have paused a rollout.
fn come_to_rest(bed: &Bed, clients: &PairClients, may_pause: bool) -> Outcome {
    let look = || {
        APPS.iter().try_for_each(|app| rests(bed, *app, may_pause))?;
        stacks::volumes_rest(bed)?;
        clients.all_answer()
    };
    until("the operations end", END_LIMIT, || {
        Ok(look().map_err(|e| text_of(&e)))
    })
    .map(drop)
}

fn rests(bed: &Bed, app: App, may_pause: bool) -> Outcome {
    let (name, service) = (app.service(), app.inspect(bed)?);
    let rollout = &service["UpdateStatus"];
    let state = rollout["State"].as_str().unwrap_or("completed");
    if state.ends_with("paused") && may_pause {
        bed.ok(1, &format!("service resume -d {name}"))?;
    } else if state == "canary" && may_pause {
        bed.ok(1, &format!("service promote -d {name}"))?;
    }
    let mut tasks = bed.tasks(1, &name)?;
    tasks.retain(|task| task.state == "Running" || ["Running", "Ready"].contains(&task.desired.as_str()));
    let all_run = tasks
        .iter()
        .all(|task| task.state == "Running" && task.desired == "Running");
    if state.ends_with("completed") && all_run && tasks.len() == stacks::replicas(&service)? {
        return Ok(());
    }
    fail(format!(
        "{name} has the rollout {rollout} and the tasks {tasks:?}"
    ))
}
