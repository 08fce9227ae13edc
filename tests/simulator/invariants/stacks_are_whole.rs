//! A stack is wholly old or wholly new after each entry, and its history gives each earlier stack back (I54).

use std::collections::BTreeMap;

use manager_core::{State, stacks};
use model::object::Object;

use super::Seen;

/// The objects of a stack as text, without the numbers that the cluster changes by itself.
fn specs(objects: impl Iterator<Item = Object>) -> BTreeMap<String, String> {
    let text = |object: &Object| match object {
        Object::Service(s) => format!(
            "{:?} {:?} {:?}",
            Vec::from_iter(s.spec.task.containers()),
            s.spec.mode,
            s.spec.labels
        ),
        Object::Secret(s) => format!("{} {:?}", s.id, s.spec.data),
        other => other.key().id_text(),
    };
    let current = objects.filter(|o| !o.is_earlier());
    current.map(|o| (o.name().to_owned(), text(&o))).collect()
}

/// Whether each service of a stack has the current versions of its secrets.
fn has_current_secrets(state: &State, name: &str) -> bool {
    let services = state.stack_objects(name).filter_map(|o| match o {
        Object::Service(service) => Some(service),
        _ => None,
    });
    let mut secrets = services.flat_map(|s| Vec::from_iter(s.spec.task.secrets().cloned()));
    secrets.all(|used| state.secret(used.id).is_some_and(|secret| !secret.is_earlier))
}

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for change in &seen.changes.items {
        let Some(Object::Stack(stack)) = &change.after else {
            continue;
        };
        let Some(last) = stack.history.last().filter(|r| r.origin.at == seen.entry.now) else {
            continue;
        };
        let (name, cause) = (&stack.name, &last.origin.cause);
        let known = seen.before.stack(name).and_then(|s| s.history.last());
        if known.is_some_and(|known| known.number == last.number) {
            continue;
        }
        let undone = stacks::objects_at(seen.after, stack, last.number - 1);
        if specs(undone.into_values()) != specs(seen.before.stack_objects(name)) {
            return Err(format!("the history of stack {name} does not undo its {cause}"));
        }
        let present = specs(seen.after.stack_objects(name));
        let is_whole = match cause.strip_prefix("rollback to ").and_then(|n| n.parse().ok()) {
            Some(number) => {
                let wanted = seen
                    .before
                    .stack(name)
                    .map(|s| stacks::objects_at(seen.before, s, number));
                contents(wanted.unwrap_or_default().into_values()) == contents(seen.after.stack_objects(name))
            }
            None if cause == "deploy" => has_current_secrets(seen.after, name),
            None => cause != "rm" || present.is_empty(),
        };
        if !is_whole {
            return Err(format!(
                "the {cause} of stack {name} has changed only a part of it"
            ));
        }
    }
    Ok(())
}

/// The image of each service of a stack, and the data of its secrets.
fn contents(objects: impl Iterator<Item = Object>) -> BTreeMap<String, String> {
    let objects: Vec<Object> = objects.collect();
    let data = |id| {
        objects.iter().find_map(|o| match o {
            Object::Secret(secret) if secret.id == id => Some(secret.spec.data.clone()),
            _ => None,
        })
    };
    let of = |object: &Object| match object {
        Object::Service(s) => {
            let container = &s.spec.task.container;
            let secrets: Vec<_> = s.spec.task.secrets().map(|used| data(used.id)).collect();
            Some((s.spec.name.clone(), format!("{} {secrets:?}", container.image)))
        }
        _ => None,
    };
    objects.iter().filter_map(of).collect()
}
