//! Warns when content returns that `secret replace` or `config replace` has removed, because it may have leaked.

use std::collections::BTreeSet;

use model::object::Object;

use super::secrets_and_configs::has_same_content;
use crate::state::{Kind, State, references_of_service};
use crate::txn::{Action, Txn};

/// The cause of a replacement in the history of a stack.
pub(super) fn replacement_cause(kind: Kind) -> String {
    format!("{} replace", kind.as_str())
}

fn is_same_file(a: &Object, b: &Object) -> bool {
    a.name() == b.name()
        && match (a, b) {
            (Object::Secret(a), Object::Secret(b)) => has_same_content(&a.spec, &b.spec),
            (Object::Config(a), Object::Config(b)) => has_same_content(&a.spec, &b.spec),
            _ => false,
        }
}

/// Whether a replacement has removed this content, and it has not become the current one again.
fn was_replaced(state: &State, kind: Kind, file: &Object) -> bool {
    let current = state.named(kind, file.name()).and_then(|key| state.object(key));
    if current.as_ref().is_some_and(|own| is_same_file(own, file)) {
        return false;
    }
    let Some(stack) = file.stack().and_then(|name| state.stack(name)) else {
        // No deploy makes versions outside of stacks.
        return current.is_some();
    };
    let cause = replacement_cause(kind);
    let replacements = stack.history.iter().filter(|own| own.origin.cause == cause);
    replacements
        .flat_map(|own| &own.before)
        .any(|old| !old.is_earlier() && is_same_file(old, file))
}

/// A warning for each replaced content that `txn` makes current, or gives to a service.
pub(super) fn warnings(state: &State, txn: &Txn) -> BTreeSet<String> {
    let mut files = Vec::new();
    for action in &txn.actions {
        if let Action::Put(Object::Service(new)) = action {
            let old = state.service(new.id).into_iter();
            let known = BTreeSet::from_iter(old.flat_map(|own| references_of_service(&own.spec)));
            let added = references_of_service(&new.spec).filter(|key| !known.contains(key));
            files.extend(added.filter_map(|key| state.object(key)));
        } else if let Action::Put(object) = action
            && !object.is_earlier()
        {
            files.push(object.clone());
        }
    }
    BTreeSet::from_iter(files.iter().filter_map(|file| {
        let (kind, _) = file.key().parts()?;
        (matches!(kind, Kind::Secret | Kind::Config) && was_replaced(state, kind, file)).then(|| {
            let (kind, name) = (kind.as_str(), file.name());
            format!("this change brings back content of {kind} {name} that was replaced: if it has leaked or is outdated, run `rswarm {kind} replace {name} FILE`, and correct each file that still has it")
        })
    }))
}
