//! The commands of `rswarm compose`, typed in the folder of the project on any manager.

use std::collections::BTreeSet;

use super::project::{PROJECT, up_at_home};
use crate::action::{Action, Harm, Place, Turn};
use crate::clients::{self, Answer, Door};
use crate::cluster::Server;
use crate::violation::{Check, Outcome};
use crate::workloads::IMAGE;

const COMPOSE: &str = "cd notes && rswarm compose";
/// The service with a named volume, and its published port.
const STORE: &str = "notes_store";
const STORE_PORT: u16 = 8006;

const ANYWHERE: Action = Action {
    place: Place::Manager,
    ..PROJECT
};

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "compose-stop",
        variants: &["stop", "kill", "rm"],
        commands: &["compose stop", "compose kill", "compose rm", "compose start"],
        run: |turn| stop(turn, ""),
        ..ANYWHERE
    },
    Action {
        name: "compose-restart",
        commands: &["compose restart"],
        run: |turn| restart(turn, ""),
        ..ANYWHERE
    },
    Action {
        name: "compose-create",
        place: Place::First,
        commands: &["compose create"],
        run: create,
        ..ANYWHERE
    },
    Action {
        name: "compose-scale",
        place: Place::First,
        commands: &["compose scale"],
        run: scale,
        ..ANYWHERE
    },
    Action {
        name: "compose-observe",
        variants: &["wait", "attach"],
        commands: &[
            "compose wait",
            "compose attach",
            "compose stats",
            "compose events",
        ],
        run: observe,
        ..ANYWHERE
    },
    Action {
        name: "compose-foreground",
        place: Place::First,
        run: foreground,
        ..ANYWHERE
    },
    Action {
        name: "compose-connect",
        commands: &["network connect", "network disconnect"],
        run: connect,
        ..ANYWHERE
    },
    Action {
        name: "compose-down-service",
        run: |turn| down_service(turn, ""),
        ..ANYWHERE
    },
    Action {
        name: "compose-timeout",
        variants: &["stop", "restart", "down"],
        run: with_timeout,
        ..ANYWHERE
    },
    Action {
        name: "compose-read-volume",
        harm: Harm::None,
        run: read_volume,
        ..ANYWHERE
    },
    Action {
        name: "compose-write",
        variants: &["exec", "run", "cp"],
        harm: Harm::None,
        commands: &["compose exec", "compose run", "compose cp"],
        run: write,
        ..ANYWHERE
    },
    Action {
        name: "compose-read",
        harm: Harm::None,
        commands: &[
            "compose ps",
            "compose logs",
            "compose port",
            "compose top",
            "compose images",
            "compose config",
            "compose ls",
            "compose version",
            "compose pull",
        ],
        run: read,
        ..ANYWHERE
    },
    Action {
        name: "compose-build",
        harm: Harm::None,
        commands: &["compose build"],
        run: build,
        ..ANYWHERE
    },
];

fn processes(turn: &Turn, service: &str) -> BTreeSet<Server> {
    let mut servers = turn.world.cluster.servers();
    servers.retain(|server| server.service == service);
    servers
}

fn is_stopped(turn: &Turn, service: &str) -> Outcome {
    match processes(turn, service).first() {
        Some(server) => Err(Check::SuccessHasItsEffect.broken("still-runs", service, format!("{server:?}"))),
        None => Ok(()),
    }
}

/// A backup may begin when the command returns, so the process is gone by then. It comes back with its rows.
fn stop(turn: &Turn, options: &str) -> Outcome {
    let options = if turn.variant == "rm" { " -sf" } else { options };
    turn.insist(&format!("{COMPOSE} {}{options} store", turn.variant))?;
    let stopped = match turn.round.troubles() {
        0 => is_stopped(turn, STORE),
        _ => turn.wait_until(|| is_stopped(turn, STORE)),
    };
    if turn.variant == "rm" {
        up_at_home(turn)?;
    } else {
        turn.insist(&format!("{COMPOSE} start store"))?;
    }
    stopped
}

fn restart(turn: &Turn, options: &str) -> Outcome {
    let service = "notes_front";
    let before = processes(turn, service);
    turn.insist(&format!("{COMPOSE} restart{options} front"))?;
    turn.wait_until(|| match processes(turn, service).intersection(&before).next() {
        Some(server) => {
            Err(Check::SuccessHasItsEffect.broken("not-restarted", service, format!("{server:?}")))
        }
        None => Ok(()),
    })
}

/// A changed service stays stopped until the next `up`.
fn create(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    turn.insist(&format!(
        "export VERSION={version}; {COMPOSE} create --no-deps app"
    ))?;
    let stopped = turn.wait_until(|| is_stopped(turn, "notes_app"));
    up_at_home(turn)?;
    stopped
}

fn scale(turn: &Turn) -> Outcome {
    let service = "notes_front";
    for wanted in [3, 2] {
        turn.insist(&format!("{COMPOSE} scale --no-deps front={wanted}"))?;
        turn.wait_until(|| match processes(turn, service) {
            found if found.len() == wanted => Ok(()),
            found => Err(Check::SuccessHasItsEffect.broken("not-scaled", service, format!("{found:?}"))),
        })?;
    }
    Ok(())
}

/// The command lasts as long as a server on any node, whose usage and end show as well.
fn observe(turn: &Turn) -> Outcome {
    let waits = format!("timeout 30 rswarm compose {} app &", turn.variant);
    let is_measured = "rswarm compose stats --no-stream app | grep 'notes[-_]app'";
    let quits = format!("curl -s -m 5 {}:8007/quit", turn.host.address());
    let has_event = "rswarm compose events --since 1m --until 0s app | grep 'container die'";
    let observed = turn.insist(&format!(
        "{COMPOSE} start app && {{ {waits} {is_measured} && sleep 1 && kill -0 $! && {{ {quits}; wait $!; }}; }} && {has_event}"
    ));
    up_at_home(turn)?;
    observed.map(drop)
}

/// The command ends with a service that runs once, and not before it.
fn foreground(turn: &Turn) -> Outcome {
    let has_ended = "rswarm compose ps -a migrate | grep Exited";
    turn.insist(&format!("{COMPOSE} up --foreground migrate && {has_ended}"))
        .map(drop)
}

/// A container on any node joins a network and leaves it, and keeps its process.
fn connect(turn: &Turn) -> Outcome {
    let before = processes(turn, STORE);
    turn.insist("rswarm network inspect edge || rswarm network create -d overlay edge")?;
    let is_member = "rswarm network inspect edge | grep notes-store-1";
    turn.insist(&format!(
        "rswarm network connect edge notes-store-1 && {is_member} && rswarm network disconnect edge notes-store-1 && ! {is_member}"
    ))?;
    turn.insist("! rswarm network inspect edge || rswarm network rm edge")?;
    let after = processes(turn, STORE);
    if turn.round.events.len() == 1 && turn.round.troubles() == 0 && after != before {
        return Err(Check::SuccessHasItsEffect.broken(
            "restarted",
            STORE,
            format!("{before:?}, then {after:?}"),
        ));
    }
    Ok(())
}

/// A preview removes nothing, and `down` removes only the named service. That comes back with its rows.
fn down_service(turn: &Turn, options: &str) -> Outcome {
    turn.attempt(&format!("{COMPOSE} down --dry-run"))?;
    turn.insist(&format!("{COMPOSE} down{options} store"))?;
    let removed = turn.insist(&format!(
        "rswarm service inspect notes_db && ! rswarm service inspect {STORE}"
    ));
    up_at_home(turn)?;
    removed.map(drop)
}

/// A command with a grace period of its own has the same effect, and the tasks that follow it run.
fn with_timeout(turn: &Turn) -> Outcome {
    let step = match turn.variant {
        "stop" => stop,
        "restart" => restart,
        _ => down_service,
    };
    step(turn, " -t 1")
}

/// A single container gets the files of a volume, or is refused on another node. It never gets an empty volume.
fn read_volume(turn: &Turn) -> Outcome {
    let output = turn.attempt(&format!(
        "rswarm run --rm --network none -v {STORE}:/data:ro {IMAGE}:1 copy /data/table /table"
    ))?;
    if !output.all().contains("--start-empty") {
        turn.expect_code(&output, 0, STORE);
    }
    Ok(())
}

/// Writes a file into the volume of a service, whose clients then get it.
fn write(turn: &Turn) -> Outcome {
    let name = format!("note{}", turn.world.fresh());
    let line = match turn.variant {
        "exec" => format!("{COMPOSE} exec -T store /app work /data/{name} 0"),
        "run" => format!("{COMPOSE} run --rm --no-deps store work /data/{name} 0"),
        _ => {
            let back = format!("rswarm compose cp store:/data/{name} ../{name}.back");
            format!(
                "echo begun >{name} && {COMPOSE} cp ../{name} store:/data && {back} && cmp ../{name} ../{name}.back"
            )
        }
    };
    let output = turn.attempt(&line)?;
    turn.expect_code(&output, 0, STORE);
    if !output.ok() {
        return Ok(());
    }
    let path = format!("/file/data/{name}");
    turn.wait_until(
        || match clients::get(turn.host.address(), Door::Port(STORE_PORT), &path) {
            Answer::Body(body) if body == "begun\n" || turn.round.may_lose_tasks() => Ok(()),
            answer => Err(Check::SuccessHasItsEffect.broken(
                "not-written-once",
                STORE,
                format!("{line}: {answer:?}"),
            )),
        },
    )
}

fn read(turn: &Turn) -> Outcome {
    // The words of a command, a text, and the number of lines that have it.
    for (words, text, count) in [
        ("ps front | grep '^notes[-_]front'", "front", 2),
        ("top front", "serve notes_front", 2),
        ("logs store | tail -n 1", "listening", 1),
        ("port store 8080", ":8006", 1),
        ("images store | grep '^notes[-_]store'", "store", 1),
        ("config --services", "migrate", 1),
        ("ls", "notes", 1),
        ("version", "compose version", 1),
        // Nothing listens at the registry of the image.
        ("pull --ignore-pull-failures store 2>&1", "was not pulled", 1),
    ] {
        turn.wait_until(|| {
            let output = turn.world.attempt(turn.desk(), &format!("{COMPOSE} {words}"))?;
            if output.ok() && output.out.lines().filter(|line| line.contains(text)).count() == count {
                return Ok(());
            }
            let detail = format!(
                "compose {words}: expected {count} lines with {text}\n{}",
                output.all()
            );
            Err(Check::ItTellsTheTruth.broken("wrong-output", "project", detail))
        })?;
    }
    Ok(())
}

fn build(turn: &Turn) -> Outcome {
    let name = format!("built{}", turn.world.fresh());
    let project = format!("services: {{tool: {{build: ., image: \"{IMAGE}:{name}\"}}}}");
    let files =
        format!("echo '{project}' >compose.yaml && printf 'FROM {IMAGE}:1\\nENV MADE={name}' >Dockerfile");
    let check = format!("rswarm image inspect {IMAGE}:{name} | grep MADE={name}");
    turn.insist(&format!(
        "mkdir -p tool && cd tool && {files} && rswarm compose build && {check}"
    ))
    .map(drop)
}
