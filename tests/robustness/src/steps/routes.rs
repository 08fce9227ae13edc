//! Steps that set up a feature of routes, in stacks of its own.

use std::thread;
use std::time::{Duration, Instant};

use crate::action::{Action, Turn};
use crate::checks;
use crate::clients::{self, Answer, Door};
use crate::cluster::last_words;
use crate::routes::{Change, FEATURES, MAKE_SECRETS, Stage};
use crate::violation::{Check, Outcome};
use crate::workloads::{IMAGE, Workload};

pub(crate) const STEPS: &[Action] = &[Action {
    name: "route",
    variants: &[
        "rules",
        "shared-host",
        "handover",
        "rename",
        "ports",
        "login-server",
        "login",
        "balancer",
        "tls",
        "any-host",
    ],
    workload: Some(Workload::Web),
    run: |turn| walk(turn, turn.variant),
    ..Action::USUAL
}];

/// Time between two requests of a load. Without it, the load would stall a small machine.
const LOAD_PAUSE: Duration = Duration::from_millis(10);
const ROLLOUT: &str = "deploy: {update_config: {order: start-first, monitor: 1s}}";
const SECRETS: &str =
    r#"{users: {file: "$LAN/users"}, pem: {file: "$LAN/task.pem"}, crt: {file: "$LAN/task.crt"}}"#;

fn walk(turn: &Turn, name: &str) -> Outcome {
    let world = turn.world;
    let Some(&(feature, stages)) = FEATURES.iter().find(|(feature, _)| *feature == name) else {
        return Err(Check::TheTestWorks.broken(
            "schedule",
            "the test",
            format!("routes have no feature {name}"),
        ));
    };
    turn.insist(MAKE_SECRETS)?;
    for stage in stages {
        world.expected.lock().routes.insert(feature, &[]);
        match stage.load {
            Some(route) => under_load(turn, route, || reach(turn, feature, stage))?,
            None => reach(turn, feature, stage)?,
        }
        world.expected.lock().routes.insert(feature, stage.probes);
    }
    Ok(())
}

fn reach(turn: &Turn, feature: &str, stage: &Stage) -> Outcome {
    for change in stage.changes {
        let line = match *change {
            Change::Deploy(service, keys) | Change::Refused(service, keys) => {
                deploy(service, keys, "--prune")
            }
            Change::Take(service, keys) => deploy(service, keys, "--take-routes"),
            Change::Type(line) => line.replace("$SPARE", &turn.world.cluster.spare().address().to_string()),
        };
        if matches!(change, Change::Refused(..)) {
            let output = turn.despite_troubles(|| {
                turn.world.patience.until(|| {
                    let output = turn.world.attempt(turn.world.manager(), &line)?;
                    if output.ok() || output.err.contains("by a deploy with --take-routes") {
                        return Ok(output);
                    }
                    Err(Check::ItHeals.broken("refusal-has-another-cause", feature, last_words(&output)))
                })
            })?;
            if output.ok() {
                return Err(Check::StrangersStayOutside.broken("route-is-not-refused", feature, line));
            }
        } else if !turn.attempt(&line)?.ok() {
            turn.insist(&line)?;
        }
    }
    turn.despite_troubles(|| checks::routes::answer(turn.world, feature, stage.probes))
}

/// The line that deploys a stack with one service. With `RUN`, its repetition replaces a rollout that a fault has paused.
fn deploy(name: &str, keys: &str, option: &str) -> String {
    let (stack, service) = name.split_once('_').unwrap_or_default();
    let keys = Vec::from_iter(keys.split_whitespace()).join(" ");
    let task = format!(r#"image: "{IMAGE}:1", command: [serve, {name}], environment: [RUN, VERSION={name}]"#);
    let file = format!("{{services: {{{service}: {{{task}, {ROLLOUT}, {keys}}}}}, secrets: {SECRETS}}}");
    format!("echo '{file}' >route.yml && RUN=$$ rswarm stack deploy {option} -c route.yml {stack}")
}

/// Asks the nodes for a route while `work` runs. Only a trouble or a stall excuses a refusal.
pub(super) fn under_load(turn: &Turn, route: &'static str, work: impl FnOnce() -> Outcome + Send) -> Outcome {
    thread::scope(|scope| {
        let worker = scope.spawn(work);
        let nodes = turn.world.cluster.nodes().iter().cycle();
        let refusals: Vec<_> = nodes
            .take_while(|_| !worker.is_finished())
            .map(|host| {
                thread::sleep(LOAD_PAUSE);
                let began = Instant::now();
                let answer = clients::get(host.address(), Door::Route(route), "/");
                (answer, began, Instant::now())
            })
            .filter(|(answer, ..)| matches!(answer, Answer::Refused(_)))
            .collect();
        worker
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        match refusals
            .iter()
            .find(|(_, began, ended)| !turn.round.stall_excuses(*began, *ended))
        {
            Some((answer, ..)) if turn.round.planned_troubles() == 0 => {
                Err(Check::BystandersAreSpared.broken("turned-away", route, format!("{answer:?}")))
            }
            Some(_) | None => Ok(()),
        }
    })
}
