//! The resources of each node, and what its loss would stop.

use client::capacity::{self, FIGURES, LossVerdict, NO_QUORUM, PARTIAL};
use maud::{Html as Markup, html};
use proto::control::{CapacityReply, Lacks, NodeCapacity};

use super::PageParts;
use super::paging::PAGE_ROWS;
use super::parts::{Tone, badge, card, heading, link, notice, path, sentence, spaced, table};

fn tone(verdict: LossVerdict) -> Tone {
    match verdict {
        LossVerdict::Harmful => Tone::Bad,
        LossVerdict::Unchecked => Tone::Warn,
        LossVerdict::Down => Tone::Idle,
        LossVerdict::Safe => Tone::Good,
    }
}

/// The page. A large cluster shows only its first nodes, those with the worst losses first.
pub(crate) fn page(reply: &CapacityReply) -> PageParts {
    let (verdict, summary) = capacity::summary(reply);
    let mut nodes = Vec::from_iter(&reply.nodes);
    nodes.sort_by_key(|node| tone(capacity::verdict(node).0));
    nodes.truncate(PAGE_ROWS as usize);
    let unplaced = html! { @if capacity::count(reply.unplaced.as_ref()) > 0 {
        (card("Tasks without a node", lacks(reply.unplaced.as_ref())))
    } };
    let cards = html! {
        @for own in &nodes { (node(reply, own)) }
        @if nodes.len() < reply.nodes.len() { p { (sentence("the command `rswarm capacity` shows the other nodes too.")) } }
    };
    let note = html! { p.muted { @if reply.is_partial { (PARTIAL) } @else { "The free amount is neither reserved nor used." } } };
    vec![
        ("head", heading(&[], "Capacity", html! {})),
        ("summary", html! { (notice(tone(verdict), summary)) (note) }),
        ("unplaced", unplaced),
        ("nodes", cards),
    ]
}

fn node(reply: &CapacityReply, node: &NodeCapacity) -> Markup {
    let (verdict, words) = capacity::verdict(node);
    let headings = FIGURES.map(|name| format!(">{name}"));
    let headings = Vec::from_iter(
        ["Resource"]
            .into_iter()
            .chain(headings.iter().map(String::as_str)),
    );
    let rows = html! { @for (resource, figures) in capacity::figures(reply, node) {
        tr { td { strong { (resource) } } @for figure in figures { td.num { (spaced(&figure)) } } }
    } };
    html! {
        section.card id={ "c-" (node.id) } {
            header {
                h2 { a href=(path("nodes", &node.id)) { (node.hostname) } }
                @if verdict == LossVerdict::Down { (badge(Tone::Idle, "Down")) } @else { (badge(tone(verdict), &format!("If lost: {words}"))) }
            }
            @if !node.takes_tasks { p.muted { "This node takes no new tasks." } }
            (table(&headings, rows))
            @if node.ends_quorum { (notice(Tone::Bad, NO_QUORUM)) }
            (lacks(node.lacks.as_ref()))
        }
    }
}

fn lacks(all: Option<&Lacks>) -> Markup {
    let Some(all) = all.filter(|all| !all.listed.is_empty()) else {
        return html! {};
    };
    let rows = html! { @for lack in &all.listed { tr {
        td { (link("services", &lack.service)) }
        td { (capacity::extent(lack)) }
        td.wrap { (sentence(&lack.reason)) }
    } } };
    html! { (table(&["Service", "Effect", "Reason"], rows)) @if all.more > 0 { p.muted { "and " (all.more) " more" } } }
}
