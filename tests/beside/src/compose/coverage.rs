//! Counts the keys, commands and flags of lives. Each one in the manual is drawn, or has a reason in `not-drawn.yaml`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::life::{Life, Step};

/// Mappings whose keys are names that the project chooses.
const NAMED: &[&str] = &[
    "services",
    "networks",
    "volumes",
    "secrets",
    "configs",
    "services.depends_on",
    "services.ulimits",
    "services.environment",
    "services.labels",
];

/// Counts the lives that have each key (`services.init`), command (`compose up`) and flag (`compose up -d`).
pub(super) fn count<'a>(lives: impl IntoIterator<Item = &'a Life>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for life in lives {
        let mut items = BTreeSet::new();
        for (index, step) in life
            .steps
            .iter()
            .enumerate()
            .filter(|(_, step)| matches!(step, Step::Command { .. }))
        {
            life.files_after(index)
                .values()
                .for_each(|file| add_keys("", file, &mut items));
            let line = step.line();
            items.insert(format!("compose {}", line.verb));
            items.extend(line.project_flags.iter().map(|flag| format!("compose {flag}")));
            items.extend(
                line.flags
                    .iter()
                    .map(|flag| format!("compose {} {flag}", line.verb)),
            );
        }
        for item in items {
            *counts.entry(item).or_default() += 1;
        }
    }
    counts
}

fn add_keys(prefix: &str, value: &Value, items: &mut BTreeSet<String>) {
    for (key, value) in value.as_object().into_iter().flatten() {
        let path = format!("{prefix}{key}");
        let children = match value {
            Value::Object(named) if NAMED.contains(&path.as_str()) => named.values().collect(),
            Value::Array(entries) => entries.iter().collect(),
            _ => vec![value],
        };
        children
            .into_iter()
            .for_each(|child| add_keys(&format!("{path}."), child, items));
        items.insert(path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compose::draw_steps::draw;

    /// The spellings of each key that has an effect. The page itself gives the reason for the other keys.
    fn keys() -> Vec<Vec<String>> {
        let (mut keys, mut unused, mut prefix) = (Vec::new(), Vec::new(), String::new());
        for line in include_str!("../../../../docs/reference/stack-files.md").lines() {
            if let Some(section) = line.strip_prefix("## ") {
                prefix = format!("{section}.").replace("Top level.", "");
            } else if let Some((key, rest)) = line.strip_prefix("| `").and_then(|row| row.split_once("` | "))
            {
                let value = rest.split(" | ").next().unwrap();
                if unused.contains(&prefix)
                    || ["*refused", "*ignored", "*not needed"]
                        .iter()
                        .any(|word| value.contains(word))
                {
                    unused.push(format!("{prefix}{key}."));
                } else {
                    keys.push(vec![format!("{prefix}{key}")]);
                }
            }
        }
        keys
    }

    /// The spellings of each command and flag. `rswarm down` lists the flags that stand before the verb of `compose`.
    fn commands() -> Vec<Vec<String>> {
        let (mut items, mut commands) = (Vec::new(), Vec::new());
        for line in include_str!("../../../../docs/reference/commands.md").lines() {
            if let Some(command) = line.strip_prefix("## rswarm ") {
                commands = match command {
                    "down" => vec!["compose", "compose down"],
                    _ if command.starts_with("compose ") => vec![command],
                    _ => Vec::new(),
                };
                items.push(commands.iter().map(ToString::to_string).collect());
            } else if line.starts_with("| `-") {
                let flags = line
                    .split(" | ")
                    .next()
                    .unwrap()
                    .split('`')
                    .filter(|word| word.starts_with('-'));
                items.push(Vec::from_iter(flags.flat_map(|flag| {
                    commands.iter().map(move |command| format!("{command} {flag}"))
                })));
            }
        }
        items.retain(|spellings| !spellings.is_empty());
        items
    }

    #[test]
    fn each_key_command_and_flag_is_drawn_or_has_a_reason() {
        let drawn = count(&Vec::from_iter((1..=300).map(draw)));
        let mut missing = [keys(), commands()].concat();
        missing.retain(|spellings| !spellings.iter().any(|item| drawn.contains_key(item)));
        let reasons: BTreeMap<String, Vec<String>> =
            serde_yaml::from_str(include_str!("not-drawn.yaml")).unwrap();
        let mut entries: Vec<&String> = reasons.values().flatten().collect();
        let covers = |entry: &str, item: &str| {
            item.ends_with(&format!(" {entry}"))
                || item
                    .strip_prefix(entry)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', ' ']))
        };
        let mut unexplained = missing.clone();
        unexplained.retain(|spellings| {
            !spellings
                .iter()
                .any(|item| entries.iter().any(|entry| covers(entry, item)))
        });
        entries.retain(|entry| {
            drawn.contains_key(*entry) || !missing.iter().flatten().any(|item| covers(entry, item))
        });
        assert!(
            unexplained.is_empty() && entries.is_empty(),
            "in tests/beside/src/compose/not-drawn.yaml, add {unexplained:?} and remove {entries:?}"
        );
    }
}
