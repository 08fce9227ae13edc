//! The steps of a Compose project that `stack follow` and the console have.

use std::{fs, io};

use serde_json::Value;

use super::life::{Record, Step, services};
use crate::entrances::{Delivery, DeployForm, Detour, Entrances, Passage};
use crate::site::Site;

/// The flags of `up` that both ways have, or do not need.
const SHARED_FLAGS: [&str; 5] = [
    "-d",
    "--wait",
    "--wait-timeout",
    "--remove-orphans",
    "--start-empty",
];

/// The record that judges a way. Git keeps no owners and no rights to read, so secrets and configs of a commit have the default ones.
pub(super) fn record_for(detour: Option<Detour>, mut record: Record) -> Record {
    if detour == Some(Detour::Follow) {
        let subjects = record
            .answers
            .iter_mut()
            .flat_map(|answer| answer.seen.0.values_mut());
        for (aspect, values) in subjects.flatten() {
            if aspect.starts_with("mode /run/secrets/") || aspect == "mode /in/ro-config" {
                values.fill("444 0".to_owned());
            }
        }
    }
    record
}

/// `fails` tells whether the step has failed in Compose.
pub(super) fn passage(
    entrances: &Entrances,
    detour: Detour,
    step: &Step,
    fails: bool,
) -> io::Result<Passage> {
    let Step::Command { compose, .. } = step else {
        return Ok(Passage::Usual);
    };
    let line = step.line();
    match line.verb {
        "exec" => return Ok(Passage::Usual),
        "down" if !line.flags.contains(&"-v") => return Ok(Passage::Usual),
        "up" if line.arguments.is_empty() && line.flags.iter().all(|flag| SHARED_FLAGS.contains(flag)) => {}
        _ => return Ok(Passage::Missing),
    }
    let options = Vec::from_iter(compose.split_whitespace().take_while(|word| *word != "up"));
    let config = entrances.run(&format!("compose {} config --format json", options.join(" ")))?;
    if (fails && !config.ok()) || options.contains(&"--project-directory") {
        return Ok(Passage::Missing);
    }
    let project: Value = serde_json::from_str(&config.out)
        .map_err(|error| io::Error::other(format!("read the project: {error}: {}", config.err)))?;
    let stack = project["name"].as_str().unwrap_or_default();
    let folder = Site::project_on(entrances.site.hosts.host(1));
    let mut binds = services(&project)
        .filter_map(|(_, service)| service["volumes"].as_array())
        .flatten()
        .filter(|mount| mount["type"] == "bind");
    let mut choices = Vec::from_iter(line.flags.contains(&"--remove-orphans").then_some("prune"));
    choices.extend(line.flags.contains(&"--start-empty").then_some("start-empty"));
    if detour == Detour::Follow {
        if binds.any(|mount| mount["read_only"] != true) {
            return Ok(Passage::Missing);
        }
        let kept = options.chunks(2).filter(|pair| pair[0] != "-p");
        let mut flags = Vec::from_iter(kept.map(|pair| pair.join(" ")));
        flags.extend(choices.iter().map(|choice| format!("--{choice}")));
        return entrances
            .commit(&folder, stack, &flags.join(" "))
            .map(|words| Passage::Through(Delivery::Follow(words)));
    }
    // The console does not wait for a failure. The merged file lacks the services of other profiles, so a prune would remove them.
    if fails || choices.contains(&"prune") || needs_folder(&project) {
        return Ok(Passage::Missing);
    }
    for source in binds.filter_map(|mount| mount["source"].as_str()) {
        if !fs::exists(source)? {
            fs::create_dir_all(source)?;
        }
    }
    let named = options.windows(2).find(|pair| pair[0] == "--env-file");
    let variables = folder.join(named.map_or(".env", |pair| pair[1]));
    choices.push("compose");
    Ok(Passage::Through(Delivery::Console(DeployForm {
        stack: stack.to_owned(),
        file: config.out,
        variables: if variables.try_exists()? {
            fs::read_to_string(variables)?
        } else {
            String::new()
        },
        choices,
    })))
}

fn needs_folder(project: &Value) -> bool {
    [("services", "build"), ("secrets", "file"), ("configs", "file")]
        .into_iter()
        .any(|(kind, key)| {
            project[kind]
                .as_object()
                .is_some_and(|objects| objects.values().any(|object| object.get(key).is_some()))
        })
}
