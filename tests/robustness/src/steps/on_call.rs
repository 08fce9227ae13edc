//! Steps of a person on call: receivers, the list of problems, and the search of logs.

use crate::action::{Action, Turn};
use crate::alarms::WEBHOOK;
use crate::checks::{messages, problems};
use crate::cluster::last_words;
use crate::violation::{Check, Outcome};
use crate::workloads::IMAGE;

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "notify",
        variants: &["problems", "deploys", "test", "teams", "silence"],
        commands: &[
            "notify create",
            "notify ls",
            "notify inspect",
            "notify test",
            "notify rm",
            "notify silence",
            "notify unsilence",
        ],
        run: notify,
        ..Action::USUAL
    },
    Action {
        name: "crash-loop",
        commands: &["status"],
        run: crash_loop,
        ..Action::USUAL
    },
    Action {
        name: "search-logs",
        commands: &["service logs"],
        run: search_logs,
        ..Action::USUAL
    },
    Action {
        name: "stack-logs",
        commands: &["stack logs"],
        run: stack_logs,
        ..Action::USUAL
    },
];

/// Sets up or replaces the receiver, which stays until the end of the run.
fn notify(turn: &Turn) -> Outcome {
    let (world, create) = (turn.world, "rswarm notify create --replace");
    let option = if turn.variant == "deploys" {
        " --deploys"
    } else {
        ""
    };
    turn.insist("rswarm swarm update --problem-wait 2s")?;
    turn.insist(&format!("{create}{option} pager http://{WEBHOOK}/"))?;
    world.expected.lock().has_receiver = true;
    turn.insist("rswarm notify ls && rswarm notify inspect pager")?;
    let format = match turn.variant {
        "test" => "",
        "silence" => return silence(turn),
        "teams" => " --format teams",
        _ => return Ok(()),
    };
    // A stack without services has no problems, so the webhook gets each problem from one receiver.
    let name = format!("trial{}", world.fresh());
    turn.insist(&format!(
        "{create}{format} --stack empty {name} http://{WEBHOOK}/"
    ))?;
    turn.insist(&format!("rswarm notify test empty/{name}"))?;
    turn.attempt(&format!("rswarm notify rm empty/{name}"))?;
    if turn.variant == "teams" {
        return messages::include_card(world, &[&name]);
    }
    messages::include(world, ("test", &format!("empty/{name}")))
}

/// Two services fit no node. A receiver is reminded of one, and hears of the other only after the end of its silence.
fn silence(turn: &Turn) -> Outcome {
    let (world, number) = (turn.world, turn.world.fresh());
    let [receiver, quiet, loud] = ["nag", "quiet", "loud"].map(|word| format!("s{number}{word}"));
    // Cards are recorded apart from the messages of the lasting receiver, whose beginnings must not come twice.
    let line =
        format!("rswarm notify create --replace --format teams --remind 10s {receiver} http://{WEBHOOK}/");
    turn.insist(&line)?;
    turn.insist(&format!("rswarm notify silence --for 2h {quiet}"))?;
    for name in [&quiet, &loud] {
        create(turn, name, "--constraint node.labels.zone==none", "count 1")?;
    }
    let is_told = |words: &[&str]| {
        turn.despite_troubles(|| {
            (world.patience).until_later(messages::DELAY_MAX, || messages::include_card(world, words))
        })
    };
    let outcome = is_told(&["STILL", &loud]).and_then(|()| {
        if messages::include_card(world, &[&quiet]).is_ok() {
            return Err(Check::ItTellsTheTruth.broken(
                "silenced-problem-is-told",
                "receiver",
                quiet.as_str(),
            ));
        }
        turn.insist(&format!(
            "rswarm notify unsilence {quiet} || rswarm notify unsilence {quiet} 2>&1 | grep 'no silence'"
        ))?;
        is_told(&[&quiet])
    });
    turn.insist(&format!("rswarm service scale -d {quiet}=0 {loud}=0"))?;
    turn.insist(&format!(
        "rswarm notify rm {receiver} || rswarm notify rm {receiver} 2>&1 | grep 'not found'"
    ))?;
    outcome
}

/// Creates a service for the rest of the round.
fn create(turn: &Turn, name: &str, options: &str, command: &str) -> Outcome {
    let line = format!("rswarm service create -d --name {name} {options} {IMAGE}:1 {command}");
    turn.insist(&format!("{line} || rswarm service inspect {name}"))?;
    let removal = format!("rswarm service rm {name}");
    turn.world.expected.lock().afterwards.push(removal);
    Ok(())
}

/// A service crashes until the list and the receiver have that problem. Its repair ends the problem.
fn crash_loop(turn: &Turn) -> Outcome {
    let (world, name) = (turn.world, format!("crashing{}", turn.world.fresh()));
    let key = ("crash_loop", name.as_str());
    create(
        turn,
        &name,
        "--restart-delay 1s --env MOOD=crash",
        "serve crashing",
    )?;
    let reported = turn
        .wait_until(|| problems::include(world, key, true))
        .and_then(|()| {
            turn.expect_code(&turn.attempt("rswarm status")?, 2, "crashing");
            if !world.expected.lock().has_receiver {
                return Ok(());
            }
            (world.patience).until_later(messages::DELAY_MAX, || messages::include(world, key))
        });
    let repair = format!("-d --env-add MOOD=well {name}");
    // No task of this service serves anyone.
    let option = if turn.host.number == 2 {
        " --ignore-budget"
    } else {
        ""
    };
    turn.insist(&format!("rswarm service update{option} {repair}"))?;
    reported?;
    turn.wait_until(|| problems::include(world, key, false))
}

/// A job prints numbers, and each search gives exactly its lines.
fn search_logs(turn: &Turn) -> Outcome {
    let (world, name) = (turn.world, format!("numbers{}", turn.world.fresh()));
    create(turn, &name, "--mode replicated-job", "count 300")?;
    for (options, wanted) in [
        ("--grep '^.00$'", "100 200 300"),
        ("--grep 99 --tail 2 --until -1h", "199 299"),
        ("--until 1h", ""),
    ] {
        world.patience.until(|| {
            let output = world.attempt(
                turn.desk(),
                &format!("rswarm service logs --raw {options} {name}"),
            )?;
            // A trouble may take the log away, or let the job run twice.
            if turn.round.troubles() > 0 || (output.ok() && output.out.lines().eq(wanted.split_whitespace()))
            {
                return Ok(());
            }
            let detail = format!(
                "{options} gives {:?}, and not {wanted:?}; {}",
                output.out,
                last_words(&output)
            );
            Err(Check::ItTellsTheTruth.broken("search-is-wrong", "numbers", detail))
        })?;
    }
    Ok(())
}

/// The log of a stack has the lines of both its jobs, and none of a job that only has a similar name.
fn stack_logs(turn: &Turn) -> Outcome {
    let (world, stack) = (turn.world, format!("numbers{}", turn.world.fresh()));
    let label = format!("--label com.docker.stack.namespace={stack}");
    for (key, label) in [("other", ""), ("a", label.as_str()), ("b", label.as_str())] {
        create(
            turn,
            &format!("{stack}_{key}"),
            &format!("--mode replicated-job {label}"),
            "count 300",
        )?;
    }
    world.patience.until(|| {
        let output = world.attempt(
            turn.desk(),
            &format!("rswarm stack logs --raw --grep 200 {stack}"),
        )?;
        if turn.round.troubles() > 0 || (output.ok() && output.out.lines().eq(["200", "200"])) {
            return Ok(());
        }
        let detail = format!("the stack gives {:?}; {}", output.out, last_words(&output));
        Err(Check::ItTellsTheTruth.broken("search-is-wrong", "numbers", detail))
    })
}
