//! Counts the habits, commands and flags that lives have.

use std::collections::{BTreeMap, BTreeSet};

use super::life::{Life, Step};

/// Texts by which the habits show in the files.
const HABITS: &[&str] = &[
    ".Capabilities.APIVersions",
    ".Capabilities.KubeVersion",
    ".Release.IsInstall",
    ".Release.IsUpgrade",
    ".Release.Namespace",
    ".Release.Revision",
    "PersistentVolumeClaim",
    "checksum",
    "dependencies",
    "lookup",
    "post-install",
    "post-rollback",
    "post-upgrade",
    "pre-delete",
    "pre-install",
    "pre-upgrade",
    "randAlphaNum",
    "resource-policy",
    "unixEpoch",
    "volumeClaimTemplates",
];

pub(super) fn count(lives: &[Life]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for life in lives {
        let habits = HABITS
            .iter()
            .filter(|habit| life.files.values().any(|text| text.contains(**habit)));
        let mut items: BTreeSet<String> = habits.map(ToString::to_string).collect();
        for step in &life.steps {
            items.insert(step.verb());
            if let Step::Command { flags, .. } = step {
                let flags = flags.split(' ').filter(|word| word.starts_with("--"));
                items.extend(flags.map(|flag| format!("{} {flag}", step.verb())));
            }
        }
        for item in items {
            *counts.entry(item).or_default() += 1;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::super::draw_steps::draw;
    use super::*;

    #[test]
    fn each_habit_and_command_is_drawn() {
        let counts = count(&Vec::from_iter((1..=200).map(draw)));
        let verbs = [
            "install",
            "upgrade",
            "rollback",
            "uninstall",
            "apply",
            "prune",
            "delete",
        ];
        for item in HABITS.iter().chain(&verbs) {
            assert!(counts.contains_key(*item), "{item}");
        }
    }
}
