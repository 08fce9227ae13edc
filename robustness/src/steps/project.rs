//! Steps on the Compose project, whose folder is on the first host. Each other host has a clone of it.

use crate::action::{Action, Harm, Place, Turn};
use crate::violation::Outcome;
use crate::workloads::Workload;
use crate::world::deployed;

const PROJECT: Action = Action {
    workload: Some(Workload::Project),
    place: Place::First,
    harm: Harm::Outage,
    ..Action::USUAL
};

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "project-up",
        variants: &["release", "migration", "new-folder", "absolute-folder"],
        commands: &["up"],
        run: up,
        ..PROJECT
    },
    Action {
        name: "project-up-again",
        run: up_again,
        ..PROJECT
    },
    Action {
        name: "project-up-elsewhere",
        place: Place::Manager,
        run: up_elsewhere,
        ..PROJECT
    },
    Action {
        name: "project-down",
        commands: &["down"],
        run: down,
        ..PROJECT
    },
    Action {
        name: "project-namesake",
        workload: Some(Workload::Web),
        harm: Harm::None,
        run: namesake,
        ..PROJECT
    },
];

/// Forgets the facts about files of the project, which the next `up` may change.
fn forget_edits(turn: &Turn) {
    let is_edit = |question: &str| ["/file/db/schema", "/file/photos/cat"].contains(&question);
    turn.world
        .expected
        .lock()
        .facts
        .retain(|(_, question), _| !is_edit(question));
}

/// Edits the project and runs `up`. The edit has its effect, or `up` fails or speaks of it, and the operator takes it back.
fn up(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    let mut facts = deployed(Workload::Project, &version);
    let mount = |service: &str, volume: &str| {
        format!("echo 'services: {{{service}: {{volumes: [\"{volume}\"]}}}}' >notes/compose.override.yaml")
    };
    let (edit, topic) = match turn.variant {
        "migration" => {
            facts.push(("notes_app", "/file/db/schema", version.clone()));
            (format!("printf {version} >notes/migrations/schema"), None)
        }
        "new-folder" => (mount("store", "./backups:/backups"), Some("backups")),
        "absolute-folder" => {
            facts.push(("notes_front", "/file/photos/cat", version.clone()));
            let mount = mount("front", "${SRV}/notes/photos:/photos");
            (
                format!("printf {version} >notes/photos/cat; {mount}"),
                Some("photos"),
            )
        }
        _ => ("true".to_owned(), None),
    };
    forget_edits(turn);
    turn.world.insist(turn.host, &edit)?;
    let output = turn.attempt(&Workload::Project.deploy(&version))?;
    if output.ok() && !topic.is_some_and(|word| output.all().contains(word)) {
        turn.world.expected.lock().learn(&facts, true);
        return Ok(());
    }
    turn.world
        .insist(turn.host, "rm -f notes/compose.override.yaml")?;
    turn.deploy_again(Workload::Project)
}

/// A server ends with exit code 0, and the same `up` as before starts it again.
fn up_again(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    let line = Workload::Project.deploy(&version);
    turn.insist(&line)?;
    turn.world
        .expected
        .lock()
        .learn(&deployed(Workload::Project, &version), true);
    turn.attempt(&format!("curl -s {}:8007/quit; sleep 2", turn.host.address()))?;
    turn.insist(&line).map(drop)
}

/// Runs `up` in the clone of the project on any manager. It may be refused.
fn up_elsewhere(turn: &Turn) -> Outcome {
    if turn.host.number == turn.world.cluster.first().number {
        turn.count_as("project-up", "release");
    }
    let version = turn.world.fresh();
    forget_edits(turn);
    turn.change(
        &Workload::Project.deploy(&version),
        &deployed(Workload::Project, &version),
    )
    .map(drop)
}

fn down(turn: &Turn) -> Outcome {
    forget_edits(turn);
    turn.insist("cd notes && rswarm down || ! rswarm service inspect notes_db")?;
    turn.deploy_again(Workload::Project)
}

/// Somebody tries another project in a folder that has the name of a stack, and tidies up.
fn namesake(turn: &Turn) -> Outcome {
    let project = "services: {toy: {image: \"127.0.0.1:5000/app:1\", command: [serve, toy]}}";
    turn.attempt(&format!(
        "mkdir -p site && cd site && echo '{project}' >compose.yaml && rswarm up"
    ))?;
    turn.attempt("cd site && rswarm down -v").map(drop)
}
