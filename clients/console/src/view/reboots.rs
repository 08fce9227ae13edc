//! The round of reboots, and the form that begins one. The daemon words each state.

use maud::{Html as Markup, html};
use model::Timestamp;
use model::access::Rights;
use proto::control::reboot_progress::State;
use proto::control::reboot_turn_progress::Phase;
use proto::control::{RebootNodesReply, RebootProgress};

use super::PageParts;
use super::actions::quoted;
use super::parts::{Tone, ago, badge, command, empty, heading, link, notice, path, sentence, table};

/// The path of the page of the round.
pub(crate) const PAGE: &str = "/reboots";
/// The path of the form that begins a round. It has the field `all` or `node`.
pub(crate) const BEGIN: &str = "/reboots/begin";
/// The path of the form that ends a round.
pub(crate) const CANCEL: &str = "/reboots/cancel";

/// The way from the list of nodes to the round.
pub(crate) fn toolbar() -> Markup {
    html! { .toolbar { a.button href=(PAGE) { "Reboots" } } }
}

/// The page of the round in progress, or of the last one.
pub(crate) fn page(round: &RebootProgress, rights: &Rights, now: Timestamp) -> PageParts {
    let state = round.state();
    let buttons = html! { @if rights.is_admin() { .actions {
        @if state != State::Running { a.button #begin href={ (BEGIN) "?all=on" } { "Reboot all nodes" } }
        @if matches!(state, State::Running | State::Failed) { a.button #cancel href=(CANCEL) { "Cancel the round" } }
    } } };
    let summary = |tone| {
        let began = ago(Timestamp(round.started_at_ms), now);
        notice(
            tone,
            html! { (sentence(&round.summary)) span.muted { " · began " (began) } },
        )
    };
    let summary = match state {
        State::None => empty(
            "No reboots yet",
            html! { p { "After you have patched the hosts, the leader can empty and reboot them one at a time." } },
        ),
        State::Running => summary(Tone::Busy),
        State::Done => summary(Tone::Good),
        State::Failed => summary(Tone::Bad),
        State::Cancelled => summary(Tone::Idle),
    };
    vec![
        ("head", heading(&[("Nodes", "/nodes")], "Reboots", buttons)),
        ("summary", summary),
        ("turns", turns(round, now)),
    ]
}

fn turns(round: &RebootProgress, now: Timestamp) -> Markup {
    let tone = |phase| match phase {
        Phase::Waiting | Phase::Skipped => Tone::Idle,
        Phase::Done => Tone::Good,
        // A turn keeps its phase when the round ends early.
        Phase::Emptying | Phase::Rebooting | Phase::Recovering => match round.state() {
            State::Running => Tone::Busy,
            State::Failed => Tone::Bad,
            State::None | State::Done | State::Cancelled => Tone::Idle,
        },
    };
    let rows = html! { @for turn in &round.turns {
        tr id={ "n-" (turn.node_id) } {
            td { a href=(path("nodes", &turn.node_id)) { (turn.hostname) } }
            td { (badge(tone(turn.phase()), &turn.phase_name)) }
            td { (ago(Timestamp(turn.since_ms), now)) }
            td { (sentence(&turn.detail)) }
        }
    } };
    html! { @if !round.turns.is_empty() { section.card { (table(&["Node", "Turn", "Since", "Details"], rows)) } } }
}

/// The form that begins a round, with the answer of its dry run. An empty `node` stands for all.
pub(crate) fn begin_form(node: &str, preview: &RebootNodesReply) -> Markup {
    let turns = preview.round.iter().flat_map(|round| &round.turns);
    let hosts = Vec::from_iter(turns.map(|turn| turn.hostname.as_str()));
    let outages = html! { @for outage in &preview.outages {
        tr { td { (link("services", &outage.service)) } td { (outage.hostnames.join(", ")) } td { (sentence(&outage.reason)) } }
    } };
    html! { form method="post" action=(BEGIN) {
        p { "The leader empties and reboots one host at a time. The round goes on if you close this page." }
        p { "Order: " strong { (hosts.join(", ")) } }
        @if preview.outages.is_empty() {
            p { "No service will be down for a reboot." }
        } @else {
            (notice(Tone::Warn, "These services will be down for a reboot."))
            (table(&["Service", "Down with", "Reason"], outages))
        }
        p.muted { "Containers without a service stop with their host, and follow their restart policy." }
        @for warning in &preview.warnings { (notice(Tone::Warn, sentence(warning))) }
        @if node.is_empty() {
            input type="hidden" name="all" value="on";
            (command("rswarm node reboot --all"))
        } @else {
            input type="hidden" name="node" value=(node);
            (command(&format!("rswarm node reboot {}", quoted(&hosts.concat()))))
        }
        button.danger { "Reboot" }
    } }
}

/// The form that ends a round.
pub(crate) fn cancel_form() -> Markup {
    html! { form method="post" action=(CANCEL) {
        p { "No further host reboots. A host that already has its order still does." }
        (command("rswarm node reboot --cancel"))
        button.primary { "Cancel the round" }
    } }
}
