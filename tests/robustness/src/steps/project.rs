//! Steps on the Compose project, whose folder is on the first host. Each other host has a clone of it.

use crate::action::{Action, Harm, Place, Turn};
use crate::violation::{Check, Outcome};
use crate::workloads::Workload;
use crate::world::deployed;

pub(super) const PROJECT: Action = Action {
    workload: Some(Workload::Project),
    place: Place::First,
    harm: Harm::Outage,
    ..Action::USUAL
};

/// A step outside the folder of the project.
const ELSEWHERE: Action = Action {
    place: Place::Manager,
    ..PROJECT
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
        name: "project-refused",
        variants: &["up", "down-volumes"],
        harm: Harm::None,
        run: refused,
        ..ELSEWHERE
    },
    Action {
        name: "project-up-elsewhere",
        commands: &["compose up"],
        run: up_elsewhere,
        ..ELSEWHERE
    },
    Action {
        name: "project-down-elsewhere",
        commands: &["compose down"],
        run: down_elsewhere,
        ..ELSEWHERE
    },
    Action {
        name: "project-source",
        commands: &["stack source"],
        run: source,
        ..ELSEWHERE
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
        ..ELSEWHERE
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

/// A server without restarts ends with exit code 0, and the same `up` as before starts it again.
fn up_again(turn: &Turn) -> Outcome {
    let (version, address) = (turn.world.fresh(), turn.host.address());
    let line = format!("export RESTART=no; {}", Workload::Project.deploy(&version));
    turn.insist(&line)?;
    turn.attempt(&format!("curl -s {address}:8007/quit; sleep 2"))?;
    let served = turn.insist(&format!(
        "{line} && curl -s -m 5 {address}:8007/version | grep -x {version}"
    ));
    up_at_home(turn)?;
    served.map(drop)
}

/// Deploys a new version in the folder of the project, and returns it.
pub(super) fn up_at_home(turn: &Turn) -> Outcome<String> {
    let (world, version) = (turn.world, turn.world.fresh());
    let line = Workload::Project.deploy(&version);
    let outcome = turn.despite_troubles(|| world.insist(world.cluster.first(), &line));
    let facts = deployed(Workload::Project, &version);
    world.expected.lock().learn(&facts, outcome.is_ok());
    outcome.map(|_| version)
}

/// A line that runs in a clone without the data: at the same path of another host, or in a second folder.
fn in_a_clone(turn: &Turn, line: &str) -> String {
    let cluster = &turn.world.cluster;
    if cluster.is_manager(turn.host) && turn.host.number != cluster.first().number {
        return format!("cd notes && {line}");
    }
    let copy = "mkdir -p clone/notes && cp -r notes/compose.yaml notes/migrations clone/notes";
    format!("{copy} && cd clone/notes && {line}")
}

/// A command in a clone would leave the data behind or delete it. The project keeps its processes, its version and its rows.
fn refused(turn: &Turn) -> Outcome {
    let line = match turn.variant {
        "down-volumes" => "rswarm down -v",
        _ => "VERSION=refused rswarm up",
    };
    expect_refusal(turn, &in_a_clone(turn, line), "project")
}

/// Any other failure has the same exit code, so the command must also name the option that overrides the refusal.
fn expect_refusal(turn: &Turn, line: &str, subject: &str) -> Outcome {
    let output = turn.attempt(line)?;
    turn.expect_code(&output, 1, subject);
    if output.code == Some(1) && turn.round.troubles() == 0 && !output.all().contains("--change-origin") {
        let violation = Check::ItTellsTheTruth.broken("wrong-refusal", subject, output.all());
        turn.round.noticed.lock().push(violation);
    }
    Ok(())
}

/// A clone may deploy a service that has no folder, and still may not take the others or delete their volumes.
fn up_elsewhere(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    let line = format!("VERSION={version} rswarm compose up -d --no-deps app");
    turn.insist(&in_a_clone(turn, &line))?;
    let served = turn.insist(&format!(
        "curl -s -m 5 {}:8007/version | grep -x {version}",
        turn.host.address()
    ));
    refused(turn)?;
    expect_refusal(turn, &in_a_clone(turn, "rswarm down -v"), "project")?;
    up_at_home(turn)?;
    served.map(drop)
}

/// A clone may remove the project without its data. Only the first folder can bring it back.
fn down_elsewhere(turn: &Turn) -> Outcome {
    forget_edits(turn);
    let output = turn.attempt(&in_a_clone(turn, "rswarm compose down"))?;
    turn.expect_code(&output, 0, "project");
    // A command that has failed must not have its effect after the next `up`.
    if !output.ok() {
        turn.insist(&in_a_clone(
            turn,
            "rswarm down || ! rswarm service inspect notes_db",
        ))?;
    }
    turn.insist("! rswarm service inspect notes_db")?;
    refused(turn)?;
    up_at_home(turn).map(drop)
}

/// Each manager has the file and the variable of the last deploy.
fn source(turn: &Turn) -> Outcome {
    let version = up_at_home(turn)?;
    let write = "rm -rf source && rswarm stack source -o source notes";
    let has_variable = format!("grep -x 'VERSION=\"{version}\"' source/rswarm-shell.env");
    let compared = turn.insist(&format!(
        "{write} && cmp source/compose.yaml notes/compose.yaml && {has_variable}"
    ));
    compared
        .map(drop)
        .map_err(|cause| Check::ItTellsTheTruth.broken("wrong-source", "project", cause.detail))
}

fn down(turn: &Turn) -> Outcome {
    forget_edits(turn);
    turn.insist("cd notes && rswarm down || ! rswarm service inspect notes_db")?;
    turn.deploy_again(Workload::Project)
}

/// Somebody tries another project in a folder that has the name of a stack, and tidies up. Both commands are refused.
fn namesake(turn: &Turn) -> Outcome {
    let project = "services: {web: {image: \"127.0.0.1:5000/toy:1\", command: [serve, toy]}}";
    for words in ["up --resolve-image never", "down -v"] {
        let line = format!("mkdir -p site && cd site && echo '{project}' >compose.yaml && rswarm {words}");
        expect_refusal(turn, &line, "site_web")?;
    }
    Ok(())
}
