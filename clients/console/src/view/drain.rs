//! The progress of a drain, and whether the host may go off.

use client::drain::{self, TasksLeft, VolumeDeparture};
use maud::{Html as Markup, html};
use model::object::{Node, NodeRole};

use super::parts::{self, Tone, link, notice, sentence, table};
use super::volume::links;

/// Maximum number of volumes in the card.
const VOLUMES_MAX: usize = 50;

/// What is still on a drained node.
pub(crate) struct DrainProgress {
    pub(crate) left: TasksLeft,
    /// Why tasks stay.
    pub(crate) reasons: Vec<String>,
    pub(crate) volumes: Vec<(String, VolumeDeparture)>,
    /// Whether this is the present state of all stacks.
    pub(crate) is_whole: bool,
}

/// The tone and the sentence for the whole drain. It is good when `node drain --wait` would succeed.
fn verdict(host: &str, progress: &DrainProgress) -> (Tone, String) {
    let volumes = || progress.volumes.iter().map(|(_, departure)| departure);
    if !progress.left.is_empty() {
        let tasks = drain::count(&progress.left);
        (Tone::Busy, format!("Do not switch {host} off yet: {tasks} left."))
    } else if volumes().any(VolumeDeparture::needs_node) {
        (
            Tone::Busy,
            format!("Do not switch {host} off yet: volumes still move."),
        )
    } else if !progress.is_whole {
        let why = "Your role does not include all stacks, or the managers do not answer";
        (
            Tone::Warn,
            format!("{why}, so this page cannot tell whether {host} may go off."),
        )
    } else if volumes().any(|own| matches!(own, VolumeDeparture::Failed { .. })) {
        (
            Tone::Warn,
            format!("No task is left, but services wait for volumes that are still on {host}."),
        )
    } else {
        (
            Tone::Good,
            format!("No task is left, and no volume moves: {host} may go off."),
        )
    }
}

/// The card on the page of a drained node.
pub(crate) fn card(node: &Node, progress: &DrainProgress) -> Markup {
    let (tone, words) = verdict(&node.description.hostname, progress);
    let rows = html! { @for (name, departure) in progress.volumes.iter().take(VOLUMES_MAX) { tr {
        td { (link("volumes", name)) }
        td.wrap { @match departure {
            VolumeDeparture::Stays => "On this node",
            VolumeDeparture::Moves(text) | VolumeDeparture::Failed { text, .. } => { (sentence(text)) },
            VolumeDeparture::Moved => "Moved",
        } }
    } } };
    let content = html! {
        (notice(tone, html! { strong { (words) } }))
        @if !progress.left.is_empty() { p { "Services: " (links("services", &Vec::from_iter(progress.left.keys().cloned()))) } }
        @for reason in &progress.reasons { (notice(Tone::Warn, sentence(reason))) }
        @if !progress.volumes.is_empty() { (table(&["Volume", "State"], rows)) }
        @if progress.volumes.len() > VOLUMES_MAX { p { a href="/volumes" { (progress.volumes.len() - VOLUMES_MAX) " more" } } }
        p.muted {
            "A drain does not move containers outside of services."
            @if node.spec.role == NodeRole::Manager { " This node is a manager: while it is off, the other managers must keep the quorum." }
        }
    };
    parts::card("Drain", content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_may_go_off_only_if_nothing_needs_it_and_all_is_known() {
        let failed = |will_retry| VolumeDeparture::Failed {
            text: String::new(),
            will_retry,
        };
        for (tasks, departure, is_whole, wanted) in [
            (1, VolumeDeparture::Moved, true, Tone::Busy),
            (0, VolumeDeparture::Moves(String::new()), true, Tone::Busy),
            (0, failed(true), true, Tone::Busy),
            (0, failed(false), true, Tone::Warn),
            (0, VolumeDeparture::Moved, false, Tone::Warn),
            (0, VolumeDeparture::Stays, true, Tone::Good),
        ] {
            let progress = DrainProgress {
                left: TasksLeft::from_iter((tasks > 0).then(|| ("db".to_owned(), tasks))),
                reasons: Vec::new(),
                volumes: vec![("data".into(), departure.clone())],
                is_whole,
            };
            assert_eq!(verdict("h2", &progress).0, wanted, "{tasks} {departure:?}");
        }
    }
}
