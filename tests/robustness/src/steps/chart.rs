//! Steps on the release `wiki`. Its database starts only with the generated password of its first start.

use crate::action::{Action, Harm, Turn};
use crate::clients::{self, Answer, Door};
use crate::violation::{Check, Outcome};
use crate::workloads::{WIKI, WIKI_PORT, WIKI_TITLE, Workload};
use crate::world::{VERSION, deployed};

const VOLUME: &str = "wiki_pages";

const CHART: Action = Action {
    workload: Some(Workload::Chart),
    harm: Harm::Outage,
    ..Action::USUAL
};

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "chart-up",
        variants: &["values", "no-values", "rollback", "reinstall"],
        run: up,
        ..CHART
    },
    Action {
        name: "chart-passwords",
        harm: Harm::None,
        commands: &["stack passwords", "stack values"],
        run: passwords,
        ..CHART
    },
    Action {
        name: "chart-restore",
        run: restore,
        ..CHART
    },
];

fn up(turn: &Turn) -> Outcome {
    match turn.variant {
        "values" => {
            let version = turn.world.fresh();
            let line = Workload::Chart.deploy(&version);
            turn.change(&line, &deployed(Workload::Chart, &version)).map(drop)
        }
        "no-values" => turn.attempt("rswarm up -d --wait -p wiki -f wiki").map(drop),
        "rollback" => {
            turn.deploy_again(Workload::Chart)?;
            let answer = || clients::get(turn.host.address(), Door::Port(WIKI_PORT), VERSION);
            let earlier = answer();
            turn.deploy_again(Workload::Chart)?;
            let is_back = turn.attempt("rswarm stack rollback wiki")?.ok();
            // A deploy that a fault has repeated is a further revision.
            if let (Answer::Body(was), Answer::Body(is)) = (earlier, answer())
                && (is_back && was != is && turn.round.troubles() == 0)
            {
                let violation =
                    Check::SuccessHasItsEffect.broken(VERSION, WIKI, format!("{is}, and not {was}"));
                turn.round.noticed.lock().push(violation);
            }
            turn.deploy_again(Workload::Chart)
        }
        _ => {
            turn.insist("rswarm down -f wiki")?;
            turn.deploy_again_with(Workload::Chart, WIKI_TITLE)
        }
    }
}

/// The command prints the password that the database has.
fn passwords(turn: &Turn) -> Outcome {
    let values = turn.attempt("rswarm stack values wiki")?;
    turn.expect_code(&values, 0, WIKI);
    let output = turn.attempt("rswarm stack passwords wiki db.password")?;
    turn.expect_code(&output, 0, WIKI);
    if !output.ok() {
        return Ok(());
    }
    turn.wait_until(
        || match clients::get(turn.host.address(), Door::Port(WIKI_PORT), "/variable/PASSWORD") {
            Answer::Body(real) if output.out.trim() == real => Ok(()),
            answer => {
                let detail = format!(
                    "the command prints {}, and the database has {answer:?}",
                    output.out
                );
                Err(Check::ItTellsTheTruth.broken("wrong-password", WIKI, detail))
            }
        },
    )
}

/// Backs the stopped database up, and deletes the release with its volume and its password. The backup brings both back.
fn restore(turn: &Turn) -> Outcome {
    // With a fault, a node may miss the removal and come back with the volume.
    if turn.round.troubles() > 0 {
        turn.skip();
        return Ok(());
    }
    let share = format!("$LAN/wiki{}", turn.world.fresh());
    for line in [
        format!(
            "mkdir -p {share} && (rswarm secret inspect pages-key || rswarm secret create pages-key restic.env)"
        ),
        "rswarm compose -p wiki stop".to_owned(),
        format!("rswarm volume update {VOLUME} backup.to={share} backup.secret=pages-key"),
        format!("rswarm volume backup {VOLUME}"),
        "rswarm down -v --purge -p wiki && rswarm stack passwords wiki 2>&1 | grep 'no generated password'"
            .to_owned(),
        format!("rswarm volume restore {VOLUME} latest --from {share} --secret pages-key"),
    ] {
        turn.insist(&line)?;
    }
    turn.deploy_again_with(Workload::Chart, WIKI_TITLE)
}
