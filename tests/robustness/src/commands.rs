//! Compares the commands of the program with those that steps type, so that no new command is forgotten.

use std::io;
use std::path::Path;
use std::process::Command;

use crate::catalogue;

/// The commands that no step lists, each group after its reason. A command stands for all commands below it.
#[rustfmt::skip]
const EXCUSED: &[(&str, &[&str])] = &[
    ("It changes nothing in a cluster.", &[
        "doctor", "info", "version", "completion", "inspect", "audit", "search", "migrate swarm", "console",
        "ps", "wait", "logs", "diff", "export", "port", "stats", "top", "images", "history", "save",
        "service ls", "service ps", "service inspect", "service history", "service diff", "service why", "service runs",
        "stack config", "stack diff", "stack history", "stack plan", "stack ls", "stack ps", "stack services",
        "route ls", "route logs", "route check", "route ca", "node ls", "node inspect", "node ps", "network ls", "network inspect",
        "volume ls", "volume inspect", "volume history", "secret ls", "secret inspect", "secret history",
        "config ls", "config inspect", "config history", "image ls", "image inspect", "image history", "image save",
        "system df", "system info", "system events", "system dial-stdio", "policy ls", "policy inspect", "token ls",
    ]),
    ("Each run types it while it sets the cluster up.", &[
        "daemon", "swarm init", "swarm join", "swarm update", "image build", "policy allow", "token create",
    ]),
    ("It is another name of a command in this list or in a step.", &["container", "build", "builder build", "service exec"]),
    ("It changes only files of the person who types it.", &["logout", "context", "auth"]),
    ("It needs the data of Docker, which the hosts lack. The move from Compose has its own scenario.", &["migrate compose", "migrate volume"]),
    ("It needs no daemon, or makes hosts of its own.", &["oci", "demo"]),
    ("It needs a server that the hosts lack: ssh, a registry, an authority or a provider of logins.", &[
        "swarm add", "swarm upgrade", "pull", "push", "image pull", "image push", "compose push", "route renew", "issuer", "grant",
    ]),
    ("It changes one container or the images of one host. The simulation of single containers and the tests of one host cover that.", &[
        "create", "rename", "update", "attach", "cp", "commit",
        "rmi", "tag", "load", "import", "image load", "image import", "image tag", "image rm",
    ]),
    ("No workload has what it changes: a lock, a schedule, people or a full network.", &[
        "swarm unlock", "swarm unlock-key", "service run", "user", "token rm", "policy deny", "policy enforce", "network update",
    ]),
];

/// Returns the commands of a program that no step types and no reason excuses, and the commands of steps that the program lacks.
///
/// # Errors
/// If the program cannot be run.
pub fn unaccounted_commands(rswarm: &Path) -> io::Result<Vec<String>> {
    let typed: Vec<&str> = catalogue::actions()
        .flat_map(|action| action.commands)
        .copied()
        .collect();
    let is_excused = |command: &str| EXCUSED.iter().any(|(_, commands)| commands.contains(&command));
    let (mut open, mut seen, mut unaccounted) = (below(rswarm, "")?, Vec::new(), Vec::new());
    while let Some(command) = open.pop() {
        if !is_excused(&command) && !typed.contains(&command.as_str()) {
            match below(rswarm, &command)? {
                children if children.is_empty() => unaccounted.push(format!("{command}: no step types it")),
                children => open.extend(children),
            }
        }
        seen.push(command);
    }
    let unknown = typed
        .iter()
        .filter(|command| !seen.iter().any(|seen| seen == *command));
    unaccounted.extend(unknown.map(|command| format!("{command}: the program lacks it")));
    Ok(unaccounted)
}

/// The commands that the help of a command lists.
fn below(rswarm: &Path, command: &str) -> io::Result<Vec<String>> {
    let help = Command::new(rswarm)
        .args(command.split_whitespace())
        .arg("--help")
        .output()?
        .stdout;
    let help = String::from_utf8_lossy(&help);
    let rows = help
        .split("\n\n")
        .filter_map(|section| section.split_once("Commands:\n"))
        .flat_map(|(_, rows)| rows.lines());
    let names = rows.filter_map(|row| row.strip_prefix("  ")?.split(' ').next());
    let names = names.filter(|name| !["", "help"].contains(name));
    Ok(names
        .map(|name| format!("{command} {name}").trim().to_owned())
        .collect())
}
