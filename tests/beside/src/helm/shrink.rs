//! Cuts a life down to the steps, files and variables that its difference needs.

use super::draw_files::is_optional;
use super::life::Life;
use crate::record::Script;
use crate::shrink::{earlier_steps, in_rounds};

#[derive(Clone, PartialEq)]
enum Part {
    Step(usize),
    File(String),
    Line(String),
}

/// Shrinks a life whose last step differs.
pub(super) fn shrink(life: Life, tries: usize, still_differs: impl FnMut(&Life) -> bool) -> Life {
    in_rounds(
        life,
        &[steps, unnamed_files, variables],
        without,
        tries,
        still_differs,
    )
}

fn steps(life: &Life) -> Vec<Vec<Part>> {
    earlier_steps(life.steps.len(), Part::Step)
}

fn unnamed_files(life: &Life) -> Vec<Vec<Part>> {
    let steps = life.steps().concat();
    life.files
        .keys()
        .filter(|name| is_optional(name) && !steps.contains(*name))
        .map(|name| vec![Part::File(name.clone())])
        .collect()
}

fn variables(life: &Life) -> Vec<Vec<Part>> {
    let lines = life.files.values().flat_map(|text| text.split_inclusive('\n'));
    vec![
        lines
            .filter(|line| line.contains("{name: APP_"))
            .map(|line| Part::Line(line.to_owned()))
            .collect(),
    ]
}

/// A life without its first deploy or without a workload is no ordinary one, and may differ for that reason.
fn without(whole: &Life, parts: &[Part]) -> Option<Life> {
    let (mut life, mut indexes) = (whole.clone(), (0..).map(Part::Step));
    life.steps
        .retain(|_| indexes.next().is_some_and(|step| !parts.contains(&step)));
    for part in parts {
        match part {
            Part::Step(0) => return None,
            Part::Step(_) => {}
            Part::File(name) => drop(life.files.remove(name)),
            Part::Line(line) => life
                .files
                .values_mut()
                .for_each(|text| *text = text.replace(line, "")),
        }
    }
    life.files
        .values()
        .any(|text| text.contains("matchLabels"))
        .then_some(life)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_parts_stay() {
        let life = |text| serde_yaml::from_str::<Life>(text).unwrap();
        let whole = life(
            r#"{files: {job.yaml: x, web.yaml: "matchLabels\n{name: APP_A}\n{name: APP_B}\n"},
                steps: [{run: install}, {run: upgrade}, {run: rollback}, {run: uninstall}]}"#,
        );
        let small = life(
            r#"{files: {web.yaml: "matchLabels\n{name: APP_B}\n"},
                steps: [{run: install}, {run: upgrade}, {run: uninstall}]}"#,
        );
        let needs = |life: &Life| {
            ["upgrade", "APP_B"]
                .iter()
                .all(|word| life.to_string().contains(word))
        };
        assert_eq!(shrink(whole, 50, needs), small);
    }
}
