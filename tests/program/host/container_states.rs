//! Every command on a container in every state, with `rswarm` and with `docker`.

use std::process::Command;

use libtest_mimic::Failed;

use crate::wait::until;
use crate::{Host, clients};

use Expected::{Becomes, Fails, Prints, Waits};

/// The result of a command.
#[derive(Debug, Clone, Copy)]
enum Expected {
    /// The command succeeds with this text in its output, and the state stays.
    Prints(&'static str),
    /// The command fails with this text in its error, and the state stays.
    Fails(&'static str),
    /// The command succeeds, and the container gets this state; empty: it is removed.
    Becomes(&'static str),
    /// The command waits for the end of the program, so it is not tried.
    Waits,
}

const OK: Expected = Prints("");
const HI: Expected = Prints("hi");
const CHANGED: Expected = Prints("A /f");
const PORT: Expected = Prints("80/tcp -> ");
const STOPPED: Expected = Fails("not running");
const PAUSED: Expected = Fails("paused");
const BETWEEN: Expected = Fails("is restarting");
const NOT_PAUSED: Expected = Fails("not paused");
const RUNS: Expected = Becomes("running");
const ENDS: Expected = Becomes("exited");
const GONE: Expected = Becomes("");

const STATES: [&str; 5] = ["created", "running", "paused", "restarting", "exited"];

/// The results of each command in the order of [`STATES`]. Docker differs in one place: it drops a signal for a restarting container.
#[rustfmt::skip]
const COMMANDS: [(&str, [Expected; 5]); 27] = [
    ("export -o files.tar box",      [OK; 5]),
    ("diff box",                     [OK, CHANGED, CHANGED, CHANGED, CHANGED]),
    ("commit box",                   [Prints("sha256:"); 5]),
    ("top box",                      [STOPPED, Prints("sleep"), Prints("sleep"), BETWEEN, STOPPED]),
    ("stats --no-stream box",        [Prints("box"); 5]),
    ("logs box",                     [OK, HI, HI, HI, HI]),
    ("logs -f box",                  [OK, Waits, Waits, HI, HI]),
    ("rename box other",             [OK; 5]),
    ("rename other box",             [OK; 5]),
    ("update --pids-limit 99 box",   [OK; 5]),
    ("wait box",                     [Prints("0"), Waits, Waits, Waits, Prints("3")]),
    ("attach box",                   [Fails("start"), Waits, PAUSED, Fails("restarting"), Fails("start")]),
    ("exec box echo hi",             [STOPPED, HI, PAUSED, BETWEEN, STOPPED]),
    ("port box",                     [OK, PORT, PORT, OK, OK]),
    ("network create -d bridge lab", [OK; 5]),
    ("network connect lab box",      [OK; 5]),
    ("network disconnect lab box",   [OK; 5]),
    ("network rm lab",               [OK; 5]),
    ("kill -s CONT box",             [STOPPED, OK, OK, OK, STOPPED]),
    ("unpause box",                  [NOT_PAUSED, NOT_PAUSED, RUNS, NOT_PAUSED, NOT_PAUSED]),
    ("pause box",                    [STOPPED, Becomes("paused"), PAUSED, BETWEEN, STOPPED]),
    ("start box",                    [RUNS, OK, PAUSED, OK, ENDS]),
    ("restart -t 0 box",             [RUNS, RUNS, RUNS, OK, ENDS]),
    ("stop -t 0 box",                [OK, ENDS, ENDS, ENDS, OK]),
    ("kill box",                     [STOPPED, ENDS, ENDS, ENDS, STOPPED]),
    ("rm box",                       [GONE, Fails("is running"), PAUSED, BETWEEN, GONE]),
    ("rm -f box",                    [GONE; 5]),
];

/// The state of the container and its number of restarts; empty if it does not exist.
fn look(host: &Host) -> String {
    let format = "-f '{{.State.Status}} {{.RestartCount}}'";
    let found = host.types(&format!("container inspect {format} box"));
    found
        .or_else(|_| host.types(&format!("container inspect {format} other")))
        .unwrap_or_default()
}

/// Waits for a state, and returns what [`look`] said then.
fn reach(host: &Host, state: &str) -> Result<String, Failed> {
    let mut found = String::new();
    until(&format!("the state is \"{state}\""), || {
        found = look(host);
        Ok(found.split(' ').next() == Some(state))
    })?;
    Ok(found)
}

fn create(host: &Host, state: &str) -> Result<(), Failed> {
    let (command, end) = match state {
        "created" => ("create", "exec sleep 1d"),
        "restarting" => ("run -d --restart always", "exit 3"),
        "exited" => ("run -d", "exit 3"),
        _ => ("run -d", "exec sleep 1d"),
    };
    host.types(&format!(
        "{command} --name box -p 80 web:v1 sh -c 'echo >/f; echo hi; {end}'"
    ))?;
    if ["running", "paused"].contains(&state) {
        until("the program has begun", || {
            Ok(host.types("top box")?.contains("sleep 1d") && host.types("logs box")?.contains("hi"))
        })?;
    }
    if state == "paused" {
        host.types("pause box")?;
    }
    Ok(())
}

/// Tries one command on the container, which is in `state`.
fn try_command(host: &Host, client: &str, line: &str, state: &str, expected: Expected) -> Result<(), Failed> {
    until("the state lasts for a whole command", || {
        let before = reach(host, state)?;
        let result = match client {
            "docker" => clients::run(host, Command::new("docker").args(line.split(' '))),
            _ => host.types(line),
        };
        let is_right = match (expected, &result) {
            (Prints(part), Ok(text)) => text.contains(part),
            (Fails(part), Err(error)) => error.message().is_some_and(|text| text.contains(part)),
            (Becomes(state), Ok(_)) => reach(host, state).is_ok(),
            _ => false,
        };
        // The restart policy may have started the program meanwhile.
        if !is_right && (state != "restarting" || look(host) == before) {
            return Err(
                format!("`{client} {line}` while {state}: {result:?} instead of {expected:?}").into(),
            );
        }
        if !is_right && look(host).starts_with("paused") {
            host.types("unpause box")?;
        }
        Ok(is_right)
    })
}

pub(super) fn every_command(host: &mut Host) -> Result<(), Failed> {
    for client in ["rswarm", "docker"] {
        for (column, state) in STATES.into_iter().enumerate() {
            let mut exists = false;
            for (line, expected) in COMMANDS.map(|(line, all)| (line, all[column])) {
                if matches!(expected, Waits) {
                    continue;
                }
                if !exists {
                    create(host, state)?;
                }
                try_command(host, client, line, state, expected)?;
                exists = !matches!(expected, Becomes(_));
                if !exists && !look(host).is_empty() {
                    host.types("rm -f box")?;
                }
            }
        }
    }
    Ok(())
}
