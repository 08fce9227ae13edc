//! All steps and faults.

use crate::action::Action;
use crate::schedule::Event;
use crate::{faults, steps};

const TABLES: &[&[Action]] = &[
    steps::cluster::STEPS,
    steps::fleet::STEPS,
    steps::floating::STEPS,
    steps::web::STEPS,
    steps::routes::STEPS,
    steps::ledger::STEPS,
    steps::volumes::STEPS,
    steps::project::STEPS,
    steps::compose::STEPS,
    steps::follow::STEPS,
    steps::tenant::STEPS,
    steps::pod::STEPS,
    steps::chart::STEPS,
    steps::on_call::STEPS,
    steps::registry::STEPS,
    faults::daemon::FAULTS,
    faults::host::FAULTS,
    faults::network::FAULTS,
    faults::disk::FAULTS,
];

pub(crate) fn actions() -> impl Iterator<Item = &'static Action> {
    TABLES.iter().copied().flatten()
}

/// The action of an event, if it exists and has the event's variant.
pub(crate) fn action_of(event: &Event) -> Option<&'static Action> {
    let has_variant = |action: &&Action| match action.variants {
        [] => event.variant.is_empty(),
        variants => variants.contains(&event.variant.as_str()),
    };
    actions()
        .find(|action| action.name == event.action)
        .filter(has_variant)
}
