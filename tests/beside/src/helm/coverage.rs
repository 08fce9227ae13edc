//! Counts the habits, commands and flags that lives have.

use std::collections::{BTreeMap, BTreeSet};

use super::life::{Life, Step, Verb};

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
    "configMapGenerator",
    "dependencies",
    "fail ",
    "key: url",
    "lookup",
    "newTag",
    "post-install",
    "post-install,post-upgrade,post-rollback",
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
        items.extend(life.packaged.then(|| "packaged".to_owned()));
        if matches!(life.steps.first(), Some(Step::Command { run: Verb::Apply, flags }) if flags != "-f .") {
            items.insert("first only a ConfigMap or Secret".to_owned());
        }
        for step in &life.steps {
            if let Step::Edit { edit, .. } = step {
                items.insert(format!("edit {edit}"));
            }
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
        let others = [
            "install",
            "upgrade",
            "rollback",
            "uninstall",
            "apply",
            "prune",
            "delete",
            "packaged",
            "first only a ConfigMap or Secret",
            "edit values.yaml",
            "upgrade --reuse-values",
            "upgrade --set-file",
        ];
        for item in HABITS.iter().chain(&others) {
            assert!(counts.contains_key(*item), "{item}");
        }
    }
}
