//! Warns when content returns that `secret replace` or `config replace` has removed, because it may have leaked.

use std::collections::BTreeSet;

use model::object::Object;
use model::spec::{FileSpec, ServiceSpec, UNLOADED_LABEL};

use super::{Kind, State, references_of_service};
use crate::txn::{Action, Txn};

/// The cause of a replacement in the history of a stack.
pub(crate) fn replacement_cause(kind: Kind) -> String {
    format!("{} replace", kind.as_str())
}

/// Whether two specs give a program the same file.
pub(crate) fn has_same_content<const IS_SECRET: bool>(
    a: &FileSpec<IS_SECRET>,
    b: &FileSpec<IS_SECRET>,
) -> bool {
    (&a.data, a.is_template, &a.driver) == (&b.data, b.is_template, &b.driver)
        && a.labels.get(UNLOADED_LABEL) == b.labels.get(UNLOADED_LABEL)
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
pub(crate) fn warnings(state: &State, txn: &Txn) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for action in &txn.actions {
        if let Action::Put(Object::Service(new)) = action {
            let old = state.service(new.id).map(|own| &*own.spec);
            all.extend(of_service(state, old, &new.spec));
        } else if let Action::Put(object) = action
            && !object.is_earlier()
        {
            all.extend(of_file(state, object));
        }
    }
    all
}

/// A warning for each replaced content that a service gets with the spec `new`.
pub(crate) fn of_service(state: &State, old: Option<&ServiceSpec>, new: &ServiceSpec) -> BTreeSet<String> {
    let known = BTreeSet::from_iter(old.into_iter().flat_map(references_of_service));
    let added = references_of_service(new).filter(|key| !known.contains(key));
    added
        .filter_map(|key| of_file(state, &state.object(key)?))
        .collect()
}

fn of_file(state: &State, file: &Object) -> Option<String> {
    let (kind, _) = file.key().parts()?;
    (matches!(kind, Kind::Secret | Kind::Config) && was_replaced(state, kind, file)).then(|| {
        let (kind, name) = (kind.as_str(), file.name());
        format!("this change brings back content of {kind} {name} that was replaced: if it has leaked or is outdated, run `rswarm {kind} replace {name} FILE`, and correct each file that still has it")
    })
}
