//! Steps on the services behind routes: updates through every client, rollbacks, and versions that must not get through.

use super::routes::{has_features, under_load};
use crate::action::{Action, Harm, Turn};
use crate::checks::rest;
use crate::cluster::last_words;
use crate::programs::PREVIOUS;
use crate::violation::{Check, Outcome};
use crate::workloads::{IMAGE, Workload};
use crate::world::{REPLICAS, VERSION, deployed};

const WEB: Action = Action {
    workload: Some(Workload::Web),
    harm: Harm::Rollout,
    ..Action::USUAL
};

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "web-update",
        variants: &["rswarm", "docker", PREVIOUS],
        commands: &["service update"],
        run: update,
        ..WEB
    },
    Action {
        name: "web-deploy",
        variants: &["version", "secret"],
        commands: &["stack deploy"],
        run: deploy,
        ..WEB
    },
    Action {
        name: "web-replace",
        variants: &["secret", "config"],
        commands: &["secret replace", "config replace"],
        run: replace,
        ..WEB
    },
    Action {
        name: "web-scale",
        variants: &["1", "5"],
        commands: &["service scale", "service rebalance"],
        run: scale,
        ..WEB
    },
    Action {
        name: "web-restart",
        needs: "service restart",
        commands: &["service restart"],
        run: restart,
        ..WEB
    },
    Action {
        name: "web-rollback",
        variants: &["service", "stack"],
        commands: &["service rollback", "stack rollback"],
        run: roll_back,
        ..WEB
    },
    Action {
        name: "web-way-back",
        variants: &["atomic", "good"],
        commands: &["stack deploy", "stack rollback"],
        run: go_back,
        ..WEB
    },
    Action {
        name: "web-canary",
        variants: &["promote", "abort"],
        commands: &[
            "service pause",
            "service resume",
            "service promote",
            "service abort",
        ],
        run: steer,
        ..WEB
    },
    Action {
        name: "web-mistake",
        variants: &[
            "crash",
            "no-image",
            "second-port",
            "protocol",
            "task-tls",
            "protocol-in-rollout",
        ],
        harm: Harm::Outage,
        run: mistake,
        ..WEB
    },
    Action {
        name: "web-exec-into-a-pager",
        harm: Harm::None,
        commands: &["exec"],
        run: page,
        ..WEB
    },
    Action {
        name: "web-slow-canary",
        harm: Harm::Outage,
        run: slow_canary,
        ..WEB
    },
];

fn update(turn: &Turn) -> Outcome {
    for service in ["site_feed", "site_web"] {
        let version = turn.world.fresh();
        let line = format!(
            "{} service update -q --env-add VERSION={version} {service}",
            turn.variant
        );
        turn.change(&line, &[(service, VERSION, version)])?;
    }
    Ok(())
}

fn deploy(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    let mut line = Workload::Web.deploy(&version);
    if turn.variant == "secret" {
        line = format!("printf {version} >key && {line}");
    }
    turn.change(&line, &deployed(Workload::Web, &version)).map(drop)
}

/// New content is a new version, which the service has when the command succeeds.
fn replace(turn: &Turn) -> Outcome {
    if !turn.world.knows("secret replace")? {
        turn.skip();
        return Ok(());
    }
    turn.deploy_again(Workload::Web)?;
    let (kind, content) = (turn.variant, turn.world.fresh());
    let inspect = format!("rswarm {kind} inspect --format '{{{{.ID}}}}' site_key");
    let old = turn.insist(&inspect)?.out;
    let output = turn.attempt(&format!("printf {content} | rswarm {kind} replace -q site_key -"))?;
    if !output.all().contains("E_LEVEL") {
        turn.expect_code(&output, 0, "site_web");
    }
    if output.ok() {
        let new = turn.insist(&inspect)?.out;
        let spec = turn
            .insist("rswarm service inspect --format '{{json .Spec}}' site_web")?
            .out;
        if new == old || !spec.contains(new.trim()) {
            return Err(Check::ItTellsTheTruth.broken("content-is-not-replaced", "site_web", spec));
        }
    }
    turn.deploy_again(Workload::Web)
}

fn scale(turn: &Turn) -> Outcome {
    let line = format!("rswarm service scale site_web={}", turn.variant);
    turn.change(&line, &[("site_web", REPLICAS, turn.variant.to_owned())])?;
    turn.attempt("rswarm service rebalance site_web").map(drop)
}

/// No process outlasts a restart, and the version stays.
fn restart(turn: &Turn) -> Outcome {
    turn.deploy_again(Workload::Web)?;
    let mut before = turn.world.cluster.servers();
    before.retain(|server| server.service == "site_web");
    let output = turn.attempt("rswarm service restart -q site_web")?;
    if !output.all().contains("E_LEVEL") {
        turn.expect_code(&output, 0, "site_web");
    }
    if !output.ok() || turn.round.troubles() > 0 {
        return Ok(());
    }
    turn.wait_until(|| {
        let servers = turn.world.cluster.servers();
        match servers.iter().find(|server| before.contains(server)) {
            Some(old) => {
                Err(Check::ItTellsTheTruth.broken("not-restarted", "site_web", format!("h{}", old.host)))
            }
            None => Ok(()),
        }
    })
}

fn roll_back(turn: &Turn) -> Outcome {
    turn.deploy_again(Workload::Web)?;
    let earlier = turn
        .world
        .expected
        .lock()
        .facts
        .get(&("site_web", VERSION))
        .cloned();
    let version = turn.world.fresh();
    turn.insist(&format!(
        "rswarm service update -q --env-add VERSION={version} site_web"
    ))?;
    let target = if turn.variant == "stack" {
        "site"
    } else {
        "site_web"
    };
    let output = turn.attempt(&format!("rswarm {} rollback -q {target}", turn.variant))?;
    // After a repeated or undone update, another revision is the previous one.
    let is_certain = output.ok() && turn.round.troubles() == 0;
    let facts = &mut turn.world.expected.lock().facts;
    facts
        .retain(|(service, question), _| is_certain || !service.starts_with("site_") || *question != VERSION);
    facts.extend(
        earlier
            .filter(|_| is_certain)
            .map(|answers| (("site_web", VERSION), answers)),
    );
    Ok(())
}

/// The last good version returns: by itself after an atomic deploy that fails in one service, or on request after a scaling.
fn go_back(turn: &Turn) -> Outcome {
    let world = turn.world;
    if !world.knows("stack deploy --atomic")? {
        turn.skip();
        return Ok(());
    }
    turn.deploy_again(Workload::Web)?;
    let version = world.fresh();
    let deploy = Workload::Web.deploy(&version);
    let (line, code) = if turn.variant == "atomic" {
        let file = "services: {web: {environment: [MOOD=crash]}}";
        (
            format!("echo '{file}' >crash.yml && {deploy} -c crash.yml --atomic"),
            2,
        )
    } else {
        turn.insist(&deploy)?;
        turn.attempt("rswarm service scale site_web=4")?;
        ("rswarm stack rollback -q --to good site".to_owned(), 0)
    };
    let output = turn.attempt(&line)?;
    if !output.all().contains("E_LEVEL") {
        turn.expect_code(&output, code, "site_web");
    }
    // The expected version is still the good one.
    if output.code == Some(code) && turn.round.troubles() == 0 {
        world.expected.lock().unrepaired.remove(&Workload::Web);
        return Ok(());
    }
    turn.deploy_again(Workload::Web)
}

fn steer(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    turn.world
        .expected
        .lock()
        .learn(&[("site_web", VERSION, version.clone())], false);
    turn.attempt(&format!(
        "rswarm service update -q --update-canary 1 --env-add VERSION={version} site_web"
    ))?;
    for verb in ["pause", "resume", turn.variant] {
        turn.attempt(&format!("rswarm service {verb} site_web"))?;
    }
    turn.deploy_again(Workload::Web)
}

/// A bad version replaces no good one, whatever the command says.
fn mistake(turn: &Turn) -> Outcome {
    let change = match turn.variant {
        "protocol" | "task-tls" => {
            let field = if turn.variant == "protocol" {
                "protocol=http2"
            } else {
                "task_tls"
            };
            // Up to 0.6.0, such a change fails without a rollout.
            let code = if turn.world.knows("volume restore --group")? {
                2
            } else {
                1
            };
            return wrong_route(turn, &format!("{field} --update-deadline 10s"), code);
        }
        "protocol-in-rollout" => {
            return wrong_route(turn, "protocol=http2 --force --update-failure-action pause", 4);
        }
        "crash" => "--env-add MOOD=crash".to_owned(),
        "no-image" => format!("--image {IMAGE}:missing"),
        _ => format!("--image {IMAGE}:two-ports"),
    };
    turn.attempt(&format!("rswarm service update -q {change} site_web"))?;
    let world = turn.world;
    let serves = |service| {
        world
            .patience
            .until(|| rest::serves(world, service, world.cluster.nodes()))
    };
    let checked = turn.despite_troubles(|| Workload::Web.services().try_for_each(serves));
    turn.deploy_again(Workload::Web)?;
    checked
}

/// A route that does not fit its tasks fails with this exit code, its correction succeeds, and visitors notice neither.
fn wrong_route(turn: &Turn, change: &str, code: i32) -> Outcome {
    const UPDATE: &str = "rswarm service update -q --route-add web.test,tls=off";
    if !has_features(turn)? {
        turn.skip();
        return Ok(());
    }
    // An earlier step may have left a rollout unfinished.
    turn.deploy_again(Workload::Web)?;
    let checked = under_load(turn, "web.test", || {
        let wrong = turn.attempt(&format!("{UPDATE},{change} site_web"))?;
        turn.expect_code(&wrong, code, "site_web");
        let corrected = turn.attempt(&format!("{UPDATE} --route-rm web.test site_web"))?;
        turn.expect_code(&corrected, 0, "site_web");
        Ok(())
    });
    turn.deploy_again(Workload::Web)?;
    checked
}

/// The judge does not promote a version that never answers one page, while its clients give up early.
fn slow_canary(turn: &Turn) -> Outcome {
    let canary = "--update-canary 1 --update-canary-weight 50 --update-canary-judge auto";
    turn.deploy_again(Workload::Web)?;
    let get = "curl -s -o /dev/null -H 'Host: web.test'";
    let visitors =
        format!("for i in $(seq 150); do {get} 'localhost/?[1-10]'; {get} -m 0.7 localhost/slow; done");
    let update = format!("rswarm service update -q {canary} --env-add MOOD=hang site_web");
    let line = format!("({visitors}) >/dev/null 2>&1 & {update}; code=$?; kill $!; exit $code");
    let output = turn
        .world
        .cluster
        .type_on(turn.host, &line, std::time::Duration::from_secs(100))?;
    turn.deploy_again(Workload::Web)?;
    if output.ok() && turn.round.troubles() == 0 {
        return Err(Check::ItTellsTheTruth.broken("bad-canary-is-promoted", "site_web", last_words(&output)));
    }
    Ok(())
}

/// A command in a task prints many short lines, which its reader takes only after a long time. It gets all of them.
fn page(turn: &Turn) -> Outcome {
    const LAST: &str = "200000";
    let output = turn.attempt(&format!(
        "rswarm exec site_web.1 /app count {LAST} | (sleep 15; tail -1)"
    ))?;
    let is_undisturbed = turn.round.troubles() == 0
        && Workload::Web
            .services()
            .all(|service| turn.round.leaves_alone(service));
    if is_undisturbed && output.ok() && !output.out.is_empty() && output.out.trim() != LAST {
        return Err(Check::NothingIsLost.broken("output-is-cut", "site_web", output.all()));
    }
    Ok(())
}
