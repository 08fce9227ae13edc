//! Draws the commands and edits of a life.

use super::draw_files::{draw_chart, draw_manifests, is_optional, kustomize};
use super::life::{Files, KUSTOMIZATION, Life, Step, Verb};
use crate::dice::Dice;

/// The number of changes after the first deploy. Each has one or two steps.
const CHANGES: usize = 4;
/// Flags for values, each with a text of the charts in which it has an effect.
const VALUES: [(&str, &str); 13] = [
    (".Values.mode", "--set mode=fast"),
    (".Values.mode", "--values production.yaml"),
    (".Values.mode", "--set-file mode=mode.txt"),
    (".Values.tag", "--set tag=2"),
    (".Values.replicas", "--set replicas=2"),
    (".Values.color", "--set color=blue"),
    (".Values.password", "--set password=chosen"),
    (".Values.persistence", "--set persistence=true"),
    (".Values.persistence", "--values production.yaml --set mode=safe"),
    (".Values.claim", "--set claim=files"),
    (".Values.size", "--set cache.size=large"),
    (".Values.size", "--set cache.enabled=false"),
    (".Values.global", "--set global.zone=west"),
];
/// Rarer flags of an upgrade. The first lets the rendering fail, and the second a hook.
const RARE_FLAGS: [&str; 5] = [
    "--set mode=null",
    "--reuse-values --set exitCode=1",
    "--set-string mode=007",
    "--reuse-values --set tag=2",
    "--reset-values",
];

pub(super) fn draw(seed: u64) -> Life {
    let dice = &mut Dice(seed);
    if dice.percent(70) {
        let files = draw_chart(dice);
        Life {
            steps: steps_of_chart(dice, &files),
            packaged: dice.percent(20),
            files,
        }
    } else {
        let mut files = draw_manifests(dice);
        if dice.percent(25) {
            kustomize(dice, &mut files);
        }
        Life {
            packaged: false,
            steps: steps_of_manifests(dice, files.clone()),
            files,
        }
    }
}

fn edit(file: &str, from: &str, to: &str) -> Step {
    Step::Edit {
        edit: file.to_owned(),
        from: from.to_owned(),
        to: to.to_owned(),
    }
}

/// Turns 1.0.0 into 1.0.10, and that into 1.0.110. So the edit needs no earlier one.
fn new_version(file: &str) -> Step {
    edit(file, "1.0.", "1.0.1")
}

fn steps_of_chart(dice: &mut Dice, files: &Files) -> Vec<Step> {
    let values: Vec<&str> = VALUES
        .iter()
        .filter(|(cause, _)| files.values().any(|text| text.contains(cause)))
        .map(|(_, flags)| *flags)
        .collect();
    let first = if dice.percent(60) { dice.pick(&values) } else { "" };
    let mut steps = vec![Verb::Install.with(first)];
    for _ in 0..CHANGES {
        let has_history = steps.last() != steps.first();
        match dice.below(12) {
            0..2 => steps.extend([new_version("Chart.yaml"), Verb::Upgrade.with("")]),
            2 => steps.extend([new_version("Chart.yaml"), Verb::Upgrade.with(first)]),
            // With `--reuse-values`, Helm also keeps the defaults of the earlier chart.
            3 => steps.extend([
                edit("values.yaml", "mode: ", "mode: new-"),
                Verb::Upgrade.with(dice.pick(&["--reuse-values", "--reuse-values --set tag=2", first])),
            ]),
            4 => steps.push(Verb::Upgrade.with(first)),
            5 => steps.push(Verb::Upgrade.with(dice.pick(&RARE_FLAGS))),
            6 => steps.extend([Verb::Uninstall.with(""), Verb::Install.with(first)]),
            7..10 if has_history => steps.push(Verb::Rollback.with("")),
            _ => steps.push(Verb::Upgrade.with(dice.pick(&values))),
        }
    }
    steps.extend(dice.percent(40).then(|| Verb::Uninstall.with("")));
    steps
}

fn steps_of_manifests(dice: &mut Dice, mut files: Files) -> Vec<Step> {
    let (all, is_kustomized) = ("-f .", files.contains_key(KUSTOMIZATION));
    // A file of a kustomization does not work by itself.
    let apply = |file: &str| Verb::Apply.with(&format!("-f {}", if is_kustomized { "." } else { file }));
    let input = dice.pick(&["config.yaml", "credentials.yaml"]);
    let mut steps = if files.contains_key(input) && !is_kustomized && dice.percent(70) {
        let rest = Vec::from_iter(files.keys().map(String::as_str).filter(|name| *name != input));
        vec![apply(input), apply(dice.pick(&[".", &rest.join(" -f ")]))]
    } else {
        vec![Verb::Apply.with(all)]
    };
    for _ in steps.len()..=CHANGES {
        let mut pick = |fits: &dyn Fn(&str) -> bool| {
            dice.pick(&Vec::from_iter(files.keys().filter(|name| fits(name))))
                .clone()
        };
        let (edited, optional) = (pick(&|name| files[name].contains("1.0.0")), pick(&is_optional));
        match dice.below(10) {
            0..3 => steps.extend([new_version(&edited), apply(&edited)]),
            3 => steps.push(apply(&optional)),
            4 => steps.push(Verb::Delete.with(&format!("-f {optional}"))),
            5 => steps.extend([Verb::Delete.with(all), Verb::Apply.with(all)]),
            // The worker stays, because it asks for the others.
            6..8 if optional != "worker.yaml" => {
                // A claim cannot be deleted while a workload without a file has it.
                let verb = if optional == "web.yaml" || dice.percent(50) {
                    Verb::Prune
                } else {
                    Verb::Apply
                };
                files.remove(&optional);
                let removal = if is_kustomized {
                    edit(KUSTOMIZATION, &format!("- {optional}\n"), "")
                } else {
                    Step::Remove { remove: optional }
                };
                steps.extend([removal, verb.with(all)]);
            }
            _ => steps.extend([new_version(&edited), Verb::Apply.with(all)]),
        }
    }
    steps.extend(dice.percent(40).then(|| Verb::Delete.with(all)));
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_life_can_be_read_again() {
        for life in (1..100).map(draw) {
            assert_eq!(serde_yaml::from_str::<Life>(&life.to_string()).unwrap(), life);
        }
    }
}
