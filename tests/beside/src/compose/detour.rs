//! The steps of a Compose project that `stack follow` and the console have.

use std::{fs, io};

use serde_json::Value;

use super::excuses::is_copied;
use super::life::{Record, Step, first_key, services};
use crate::entrances::{Delivery, DeployForm, Detour, Entrances, Passage};
use crate::observation::{FATE, RESTARTED};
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

/// `index` is the position of the step in the record.
pub(super) fn passage(
    entrances: &Entrances,
    detour: Detour,
    step: &Step,
    record: &Record,
    index: usize,
) -> io::Result<Passage> {
    if detour == Detour::Follow && restarts_with_an_edited_file(record, index) {
        return Ok(Passage::Missing);
    }
    let Step::Command { compose, .. } = step else {
        return Ok(Passage::Usual);
    };
    let line = step.line();
    let fails = record.answers[index].failure.is_some();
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
        if binds.any(|mount| mount["read_only"] != true)
            || (choices.contains(&"prune") && leaves_out_profile(record, index, &project))
        {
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
    if fails || choices.contains(&"prune") || needs_folder(&project) || starts_ended(record, index) {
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
    // The form has no profiles, and the printed services are the active ones.
    let mut file = project.clone();
    for service in file["services"]
        .as_object_mut()
        .into_iter()
        .flat_map(|all| all.values_mut())
    {
        service.as_object_mut().and_then(|keys| keys.remove("profiles"));
    }
    Ok(Passage::Through(Delivery::Console(DeployForm {
        stack: stack.to_owned(),
        file: file.to_string(),
        variables: if variables.try_exists()? {
            fs::read_to_string(variables)?
        } else {
            String::new()
        },
        choices,
    })))
}

/// Whether a step restarts a subject in which Compose shows other files than after the last `up`. A followed stack sees only commits.
fn restarts_with_an_edited_file(record: &Record, index: usize) -> bool {
    let steps = &record.life.steps[..=index];
    let (Some(Step::Crash { crash, .. }), Some(up)) = (
        steps.last(),
        steps.iter().rposition(|step| step.line().verb == "up"),
    ) else {
        return false;
    };
    let [before, after] = [up, index].map(|step| &record.answers[step].seen);
    let mut aspects = after.0.get(crash).into_iter().flatten();
    aspects.any(|(aspect, values)| is_copied(aspect) && before.values(crash, aspect) != values)
}

/// Whether a service has run whose profile is inactive in `project`. `--remove-orphans` keeps it, but `--prune` removes it.
fn leaves_out_profile(record: &Record, index: usize, project: &Value) -> bool {
    let files = record.life.files_after(index);
    let earlier = &record.answers[..index];
    files.values().flat_map(services).any(|(key, service)| {
        service.get("profiles").is_some()
            && project["services"].get(key).is_none()
            && earlier
                .iter()
                .any(|answer| answer.seen.0.contains_key(first_key(key)))
    })
}

/// Whether Compose starts an unchanged container that had ended. The form starts only new and changed services.
fn starts_ended(record: &Record, index: usize) -> bool {
    let [.., before, after] = &record.answers[..=index] else {
        return false;
    };
    after.seen.0.keys().any(|subject| {
        // A one-time process ends within its step.
        let had_ended = before
            .seen
            .values(subject, "command")
            .iter()
            .all(|command| command.starts_with("once "));
        had_ended
            && after
                .seen
                .values(subject, FATE)
                .iter()
                .any(|fate| fate == RESTARTED)
    })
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn two_ups(services: &Value, before: &Value, after: &Value) -> Record {
        let record = json!({
            "judge": "",
            "life": {
                "files": {"compose.yaml": {"services": services}},
                "steps": [{"compose": "up -d"}, {"compose": "up -d"}],
            },
            "answers": [{"failure": null, "seen": before}, {"failure": null, "seen": after}],
        });
        serde_json::from_value(record).expect("the record has all fields")
    }

    #[test]
    fn a_prune_differs_only_for_an_inactive_service_that_has_run() {
        let (tool, none) = (json!({"backup": {"profiles": ["tools"]}}), json!({}));
        let ran = json!({"backup": {"fate": ["new"]}});
        for (name, written, active, before, differs) in [
            ("inactive", &tool, &none, &ran, true),
            ("active", &tool, &tool, &ran, false),
            ("never started", &tool, &none, &none, false),
            ("orphan", &none, &none, &ran, false),
        ] {
            let (record, project) = (two_ups(written, before, &none), json!({"services": active}));
            assert_eq!(leaves_out_profile(&record, 1, &project), differs, "{name}");
        }
    }

    #[test]
    fn the_form_lacks_only_the_start_of_an_unchanged_container_that_has_ended() {
        for (name, commands, fate, lacks) in [
            ("ended earlier", vec![], "restarted", true),
            ("ended in the last step", vec!["once app 0"], "restarted", true),
            ("changed", vec!["once app 0"], "new", false),
            ("follows a dependency", vec!["serve app"], "restarted", false),
        ] {
            let before = json!({"app": {"command": commands}});
            let record = two_ups(&json!({}), &before, &json!({"app": {"fate": [fate]}}));
            assert_eq!(starts_ended(&record, 1), lacks, "{name}");
            assert!(!starts_ended(&record, 0), "{name}");
        }
    }
}
