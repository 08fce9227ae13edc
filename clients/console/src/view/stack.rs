//! The list of stacks, and the page of one stack.

use std::collections::BTreeMap;

use maud::{Html as Markup, html};
use model::Timestamp;
use model::access::{Rights, Role};
use model::object::{Follow, Transient, TransientLife};
use proto::control::StackHistoryReply;

use super::actions;
use super::health::CountedService;
use super::parts::{
    Tone, ago, ahead, badge, card, counted, cut, encoded, facts, heading, link, notice, path, sentence, table,
};
use super::service::author;

/// Groups services by their stacks. Services outside of stacks are left out. The stacks `named` need no service.
pub(crate) fn grouped(
    services: Vec<CountedService>,
    named: Vec<String>,
) -> Vec<(String, Vec<CountedService>)> {
    let mut stacks =
        BTreeMap::<String, Vec<CountedService>>::from_iter(named.into_iter().map(|name| (name, Vec::new())));
    for service in services {
        if let Some(stack) = service.stack.clone() {
            stacks.entry(stack).or_default().push(service);
        }
    }
    stacks.into_iter().collect()
}

/// The state of a stack, which is that of its worst service.
fn state(services: &[CountedService]) -> Markup {
    let troubled = services
        .iter()
        .filter(|counted| counted.health().0 < Tone::Busy)
        .count();
    let lasting = || services.iter().filter(|counted| !counted.runs_once(services));
    let stopped = lasting().filter(|counted| counted.service.is_stopped).count();
    match services.iter().map(|counted| counted.health().0).min() {
        Some(tone @ (Tone::Bad | Tone::Warn)) => {
            badge(tone, &(counted(troubled, "service") + " not in order"))
        }
        Some(_) if services.iter().any(CountedService::is_stopping) => badge(Tone::Busy, "Stopping"),
        Some(_) if stopped > 0 && stopped == lasting().count() => badge(Tone::Idle, "Stopped"),
        Some(_) if stopped > 0 => badge(Tone::Idle, "Partly stopped"),
        Some(Tone::Busy) => badge(Tone::Busy, "In progress"),
        Some(Tone::Good) => badge(Tone::Good, "Running"),
        Some(Tone::Idle) => badge(Tone::Idle, "Idle"),
        None => badge(Tone::Idle, "No services"),
    }
}

fn end(transient: &Transient, now: Timestamp) -> Markup {
    match &transient.life {
        _ if transient.ending.is_some() => badge(Tone::Busy, "Being removed"),
        TransientLife::Branch(branch) => html! { "with the branch " code { (cut(branch)) } },
        TransientLife::Expires { at, .. } => ahead(*at, now),
    }
}

/// The card with the children of a parent.
pub(crate) fn children(children: &[Transient], now: Timestamp) -> Markup {
    let rows = html! { @for child in children { tr { td { (link("stacks", &child.name)) } td { (end(child, now)) } } } };
    html! { @if !children.is_empty() { (card("Children", table(&["Stack", "Ends"], rows))) } }
}

/// The buttons for the login and the repository of a stack; without a name, of one that the visitor types.
pub(crate) fn setup(name: Option<&str>, follow: Option<&Follow>, rights: &Rights) -> Markup {
    let role = if name.is_some() {
        rights.role_in(name)
    } else {
        rights.strongest()
    };
    let query = name
        .map(|name| format!("?stack={}", encoded(name)))
        .unwrap_or_default();
    html! { @if role >= Some(Role::Deploy) { .toolbar {
        @if follow.is_none() { a.button href={ "/follow" (query) } { "Follow a repository" } }
        @if let Some(own) = follow.filter(|own| own.parent.is_none()) { a.button href={ (path("stacks", &own.name)) "/unfollow" } { "Unfollow" } }
        a.button href={ "/registry-login" (query) } { "Set a registry login" }
    } } }
}

/// The table of stacks.
pub(crate) fn list(
    stacks: &[(String, Vec<CountedService>)],
    transients: &[Transient],
    now: Timestamp,
) -> Markup {
    let rows = html! {
        @for (name, services) in stacks {
            @let changed = services.iter().filter_map(|counted| Some(counted.service.origin.as_ref()?.at)).max();
            tr id={ "k-" (name) } {
                td { (link("stacks", name)) }
                td { (state(services)) }
                td.num { (services.len()) }
                td.num { (services.iter().map(|counted| counted.status.running).sum::<u64>()) }
                td { (ago(changed.unwrap_or_default(), now)) }
                @if !transients.is_empty() {
                    @let transient = transients.iter().find(|own| own.name == *name);
                    td { @if let Some(parent) = transient.and_then(|own| own.parent.as_deref()) { (link("stacks", parent)) } }
                    td.wrap { @if let Some(own) = transient { (end(own, now)) } }
                }
            }
        }
    };
    let mut headings = vec!["Stack", "State", ">Services", ">Tasks ready", "Changed"];
    if !transients.is_empty() {
        headings.extend(["Parent", "Ends"]);
    }
    table(&headings, rows)
}

/// The card with the removed stacks that can come back. `history` has the last revision of each.
pub(crate) fn removed(history: &StackHistoryReply, now: Timestamp) -> Markup {
    let rows = html! { @for last in history.revisions.iter().rev() {
        @let made = last.made.clone().unwrap_or_default();
        tr id={ "removed-" (last.namespace) } {
            td { (link("stacks", &last.namespace)) }
            td { (ago(Timestamp(made.at_ms), now)) }
            td { (author(&made.by)) }
            td { @if let Some(end) = last.kept_until_ms { (ahead(Timestamp(end), now)) } }
        }
    } };
    let headings = ["Stack", "Removed", "By", "History ends"];
    html! { @if !history.revisions.is_empty() { (card("Removed stacks", table(&headings, rows))) } }
}

/// The top of the page of a stack.
pub(crate) fn head(
    name: &str,
    services: &[CountedService],
    history: &StackHistoryReply,
    rights: &Rights,
) -> Markup {
    let has_stopped = services.iter().any(|counted| counted.service.is_stopped);
    let has_started = services.iter().any(|counted| !counted.service.is_stopped);
    let switches = html! { @if rights.has(Role::Operate, Some(name)) {
        @if has_stopped { a.button href={ (path("stacks", name)) "/start" } { "Start" } }
        @if has_started { a.button href={ (path("stacks", name)) "/stop" } { "Stop" } }
    } };
    let beside = html! {
        @if actions::is_removed(history) { (badge(Tone::Idle, "Removed")) } @else { (state(services)) }
        .actions { (switches) @if !services.is_empty() && rights.has(Role::Deploy, Some(name)) { a.button href={ "/deploy?stack=" (encoded(name)) } { "Edit" } } (actions::of_stack(name, history, rights)) }
    };
    heading(&[("Stacks", "/stacks")], name, beside)
}

fn commit(id: &str) -> Markup {
    html! { @if !id.is_empty() { code title=(id) { (format!("{id:.12}")) } } }
}

/// Where the files of a stack came from. `followed` has what it follows, and its failed services.
pub(crate) fn origin(
    history: &StackHistoryReply,
    followed: Option<&(Follow, Vec<String>)>,
    now: Timestamp,
) -> Markup {
    let last = history
        .revisions
        .iter()
        .rfind(|revision| !revision.origin.is_empty());
    let mut rows =
        Vec::from_iter(last.map(|last| ("Origin", html! { (last.origin) " " (commit(&last.commit)) })));
    let mut troubles = Vec::new();
    if let Some((follow, failed)) = followed {
        rows.push(("Follows", html! { (follow.source()) }));
        rows.extend(
            follow
                .repository
                .as_ref()
                .map(|own| ("Branches", html! { (own.branches) })),
        );
        rows.extend(
            follow
                .parent
                .as_deref()
                .map(|parent| ("Parent", link("stacks", parent))),
        );
        // A stranger names the branch, and backticks would offer a command for copying.
        for (branch, why) in &follow.skipped {
            troubles.push((
                Tone::Warn,
                format!("the branch {branch} has no stack: {why}").replace('`', "'"),
            ));
        }
        rows.extend(follow.deployed_at.map(|at| {
            (
                "Last deployed commit",
                html! { (commit(&follow.deployed)) " " (ago(at, now)) },
            )
        }));
        if !follow.paused.is_empty() {
            troubles.push((
                Tone::Warn,
                format!(
                    "the following is paused: {}. `{}` resumes it",
                    follow.paused,
                    follow.command("resume")
                ),
            ));
        }
        if let Some(failure) = &follow.failure {
            let next = if failure.is_final {
                ""
            } else {
                ", and is tried again"
            };
            troubles.push((
                Tone::Bad,
                format!(
                    "commit {:.12} was not deployed{next}: {}",
                    failure.version, failure.cause
                ),
            ));
        }
        if !follow.poll_error.is_empty() {
            troubles.push((
                Tone::Bad,
                format!("the repository cannot be read: {}", follow.poll_error),
            ));
        }
        if !follow.rejected.is_empty() {
            troubles.push((Tone::Warn, follow.rejected.clone()));
        }
        troubles.extend(follow.warnings.iter().map(|text| (Tone::Warn, text.clone())));
        if !failed.is_empty() {
            troubles.push((
                Tone::Bad,
                format!("these services have failed: {}", failed.join(", ")),
            ));
        }
    }
    html! {
        @for (tone, text) in troubles { (notice(tone, sentence(&text))) }
        @if !rows.is_empty() { (card("Source", facts(&rows))) }
    }
}

/// The revisions of a stack, the newest first.
pub(crate) fn history(history: &StackHistoryReply, rights: &Rights, now: Timestamp) -> Markup {
    let rows = html! {
        @for (age, revision) in history.revisions.iter().rev().enumerate() {
            @let made = revision.made.clone().unwrap_or_default();
            tr id={ "r-" (revision.number) } {
                td {
                    strong { (revision.number) } " "
                    @if age == 0 { (badge(Tone::Good, "current")) }
                    @else if revision.number == history.good { (badge(Tone::Idle, "last good")) }
                }
                td { (ago(Timestamp(made.at_ms), now)) }
                td { (author(&made.by)) }
                td { (made.cause) }
                td.wrap { (super::revisions::result(revision)) }
                td.wrap { (cut(&revision.origin)) " " (commit(&revision.commit)) }
                td.wrap { (super::revisions::summary(revision)) }
                td.num { @if age > 0 { (actions::to_stack_revision(&revision.namespace, revision.number, rights)) } }
            }
        }
    };
    html! { @if !history.revisions.is_empty() { (card("History", table(&["Revision", "Made", "By", "Cause", "Result", "Origin", "Changes", ""], rows))) } }
}
