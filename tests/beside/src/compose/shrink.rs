//! Cuts a life down to the steps, services and keys that its difference needs.

use std::collections::VecDeque;

use serde_json::Value;

use super::draw_project::SEPARATE_FILE;
use super::life::{Life, MAIN_FILE, Step, first_key, replace_service, services, set};

#[derive(Clone, PartialEq)]
enum Part {
    Step(usize),
    Service(String),
    /// A file, and a path in it.
    Key(String, String),
}

/// Shrinks a life whose last step differs. Each try runs both systems, so it removes many parts at once, and halves a group that is needed.
pub(super) fn shrink(mut life: Life, mut tries: usize, mut still_differs: impl FnMut(&Life) -> bool) -> Life {
    for parts in [steps, unnamed_services, keys] {
        let (whole, mut removed) = (life.clone(), Vec::new());
        let mut groups = VecDeque::from(parts(&whole));
        groups.retain(|group| !group.is_empty());
        while let Some(mut group) = groups.pop_front().filter(|_| tries > 0) {
            let smaller = without(&whole, &[&removed[..], &group].concat());
            // A file without services is no ordinary project, and may differ for that reason.
            let is_empty = |name: &str| {
                smaller
                    .files
                    .get(name)
                    .is_some_and(|file| services(file).next().is_none())
            };
            if is_empty(MAIN_FILE) || is_empty(SEPARATE_FILE) {
                continue;
            }
            tries -= 1;
            if still_differs(&smaller) {
                life = smaller;
                removed.extend(group);
            } else if group.len() > 1 {
                let second = group.split_off(group.len() / 2);
                groups.extend([group, second]);
            }
        }
    }
    life
}

/// The first step is a group of its own, because most differences need it.
fn steps(life: &Life) -> Vec<Vec<Part>> {
    let last = life.steps.len().saturating_sub(1);
    vec![
        (1..last).map(Part::Step).collect(),
        (0..last.min(1)).map(Part::Step).collect(),
    ]
}

fn unnamed_services(life: &Life) -> Vec<Vec<Part>> {
    let steps: String = life.steps.iter().map(Step::to_string).collect();
    let mut keys: Vec<&String> = life
        .files
        .values()
        .flat_map(services)
        .map(|(key, _)| key)
        .collect();
    keys.sort();
    keys.dedup();
    keys.into_iter()
        .filter(|key| !steps.contains(first_key(key)))
        .map(|key| vec![Part::Service(key.clone())])
        .collect()
}

/// The keys that shape a life are one group, and all others another.
fn keys(life: &Life) -> Vec<Vec<Part>> {
    let (mut shaping, mut others) = (Vec::new(), Vec::new());
    for (file, content) in &life.files {
        for (name, service) in services(content) {
            for key in service.as_object().into_iter().flat_map(|keys| keys.keys()) {
                let part = Part::Key(file.clone(), format!("services.{name}.{key}"));
                match key.as_str() {
                    "image" | "build" | "command" => {}
                    "volumes" | "depends_on" | "profiles" | "restart" => shaping.push(part),
                    _ => others.push(part),
                }
            }
        }
    }
    vec![others, shaping]
}

fn without(whole: &Life, parts: &[Part]) -> Life {
    let steps = whole
        .steps
        .iter()
        .enumerate()
        .filter(|(index, _)| !parts.contains(&Part::Step(*index)));
    let mut life = Life {
        files: whole.files.clone(),
        steps: steps.map(|(_, step)| step.clone()).collect(),
    };
    for part in parts {
        match part {
            Part::Step(_) => {}
            Part::Service(key) => replace_service(&mut life.files, key, None),
            Part::Key(file, at) => set(&mut life.files, file, at, Value::Null),
        }
    }
    // A name that occurs only once is declared and not used.
    let text = life.to_string();
    for section in ["volumes", "networks"] {
        if let Some(declared) = life
            .files
            .get_mut(MAIN_FILE)
            .and_then(|file| file.get_mut(section)?.as_object_mut())
        {
            declared.retain(|name, _| text.matches(name.as_str()).count() > 1);
        }
    }
    life.files.retain(|name, _| {
        name.starts_with("compose.")
            || name == ".env"
            || text.matches(name.split('/').next().unwrap_or(name)).count() > 1
    });
    life
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_parts_stay() {
        let life = |text| serde_yaml::from_str::<Life>(text).unwrap();
        let whole = life(
            "files: {a.env: A=1, compose.yaml: {services: {db: {image: a, init: true, env_file: a.env}, web: {image: a}}}}\n\
             steps: [{compose: up}, {compose: pull}, {compose: stop}, {compose: kill}, {compose: start}]",
        );
        let needs = |life: &Life| {
            ["up", "stop", "init"]
                .iter()
                .all(|word| life.to_string().contains(word))
        };
        let small = life(
            "files: {compose.yaml: {services: {db: {image: a, init: true}}}}\n\
             steps: [{compose: up}, {compose: stop}, {compose: start}]",
        );
        assert_eq!(shrink(whole.clone(), 50, needs), small);
        assert_eq!(shrink(whole.clone(), 0, needs), whole);
    }
}
