//! The steps of charts and manifests that `stack follow` and the console have.

use std::{fs, io};

use super::life::{KUSTOMIZATION, Life, RELEASE, Step, Verb};
use crate::entrances::{Delivery, DeployForm, Detour, Entrances, Passage};
use crate::process::entries;
use crate::site::Site;

const START_EMPTY: &str = "--start-empty";

/// `step` is the step of the life with this index, perhaps with one more flag.
pub(super) fn passage(
    entrances: &Entrances,
    detour: Detour,
    life: &Life,
    index: usize,
    step: &Step,
) -> io::Result<Passage> {
    let Step::Command { run, flags } = step else {
        return Ok(Passage::Usual);
    };
    let folder = Site::project_on(entrances.site.hosts.host(1)).join(RELEASE);
    let follow = |more: &str| {
        entrances
            .commit(&folder, RELEASE, &format!("{flags} {more}"))
            .map(|words| Passage::Through(Delivery::Follow(words)))
    };
    let words = Vec::from_iter(flags.split_whitespace().filter(|word| *word != START_EMPTY));
    // An upgrade without values takes those of the last one, and a commit never does.
    let inherits_values = words.is_empty()
        && (life.steps[..index].iter())
            .any(|earlier| matches!(earlier, Step::Command { flags, .. } if !flags.is_empty()));
    let has_plain_values = words
        .chunks(2)
        .all(|pair| matches!(pair[0], "--set" | "--values"));
    let is_whole = words == ["-f", "."];
    match (*run, detour) {
        (Verb::Rollback | Verb::Uninstall | Verb::Delete, _) => Ok(Passage::Usual),
        (Verb::Install | Verb::Upgrade, Detour::Follow) if has_plain_values && !inherits_values => {
            follow("-f . --prune")
        }
        (Verb::Apply, Detour::Follow) if is_whole => follow(""),
        (Verb::Prune, Detour::Follow) if is_whole => follow("--prune"),
        (Verb::Apply | Verb::Prune, Detour::Console)
            if is_whole && !life.files.contains_key(KUSTOMIZATION) =>
        {
            let texts = entries(&folder)
                .filter(|(_, path)| path.extension().is_some_and(|ending| ending == "yaml"))
                .map(|(_, path)| fs::read_to_string(path))
                .collect::<io::Result<Vec<_>>>()?;
            let mut choices = vec!["compose"];
            choices.extend((*run == Verb::Prune).then_some("prune"));
            choices.extend(flags.contains(START_EMPTY).then_some("start-empty"));
            Ok(Passage::Through(Delivery::Console(DeployForm {
                stack: RELEASE.to_owned(),
                file: texts.join("\n---\n"),
                variables: String::new(),
                choices,
            })))
        }
        _ => Ok(Passage::Missing),
    }
}
