//! Cuts a life down to the steps, services and keys that its difference needs.

use serde_json::Value;

use super::draw_project::SEPARATE_FILE;
use super::life::{Life, MAIN_FILE, Step, first_key, replace_service, services, set};
use crate::shrink::{earlier_steps, in_rounds};

#[derive(Clone, PartialEq)]
enum Part {
    Step(usize),
    Service(String),
    /// A file, and a path in it.
    Key(String, String),
}

/// Shrinks a life whose last step differs.
pub(super) fn shrink(life: Life, tries: usize, still_differs: impl FnMut(&Life) -> bool) -> Life {
    let smaller = |whole: &Life, parts: &[Part]| Some(without(whole, parts)).filter(has_services);
    in_rounds(
        life,
        &[steps, unnamed_services, keys],
        smaller,
        tries,
        still_differs,
    )
}

/// A file without services is no ordinary project, and may differ for that reason.
fn has_services(life: &Life) -> bool {
    life.files
        .iter()
        .filter(|(name, _)| name.ends_with(MAIN_FILE) || *name == SEPARATE_FILE)
        .all(|(_, file)| services(file).next().is_some())
}

fn steps(life: &Life) -> Vec<Vec<Part>> {
    earlier_steps(life.steps.len(), Part::Step)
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
                    "image" | "build" | "command" | "dns" => {}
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
