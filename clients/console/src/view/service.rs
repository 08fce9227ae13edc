//! The pages of one service.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::stack::diff;
use client::status;
use maud::{Html as Markup, html};
use model::Timestamp;
use model::access::{Rights, Role};
use model::object::{Object, Revision, Service, Task};
use model::spec::{ImageRef, ServiceSpec};
use model::units::rough_duration;
use proto::control::{RecentRestarts, ServiceWhyReply};

use super::health::{CountedService, HostNames};
use super::parts::{
    self, Tone, ago, badge, card, command, cut, facts, heading, notice, path, sentence, table, tabs,
};
use super::{actions, lists};

/// Maximum number of tasks on the first page of a service. Its list of tasks has all.
const TASKS_MAX: usize = 20;
/// Maximum number of nodes that are named for one reason.
const NODES_NAMED_MAX: usize = 8;

/// The top of each page of a service. `tab` is the name of the page.
pub(crate) fn head(service: &Service, rights: &Rights, tab: &str) -> Markup {
    let object = Object::Service(Arc::new(service.clone()));
    let (name, stack) = (&service.spec.name, object.stack());
    let (page, stack_page) = (path("services", name), path("stacks", stack.unwrap_or_default()));
    let mut pages = vec![("Overview", page.clone())];
    let logs = rights.has(Role::Operate, stack).then_some("Logs");
    let others = ["Tasks"].into_iter().chain(logs).chain(["History", "Spec"]);
    pages.extend(others.map(|tab| (tab, format!("{page}/{}", tab.to_lowercase()))));
    let above = match stack {
        Some(stack) => vec![("Stacks", "/stacks"), (stack, &stack_page)],
        None => vec![("Services", "/services")],
    };
    html! { (heading(&above, name, actions::of_service(service, rights))) (tabs(&pages, tab)) }
}

/// The state of a service, and its main settings.
pub(crate) fn summary(counted: &CountedService, now: Timestamp) -> Markup {
    let (service, (tone, word)) = (&counted.service, counted.health());
    let state = [
        ("State", badge(tone, &word)),
        (
            "Replicas",
            html! { (status::replicas(counted.status, counted.tally)) span.muted { " · " (status::mode(&service.spec.mode)) } },
        ),
        (
            "Next start",
            html! { @if let Some(replicas) = service.spec.mode.replicas().filter(|_| service.is_stopped) { (parts::counted(replicas, "replica")) } },
        ),
        (
            "Autoscaling",
            html! { @if let Some(s) = &service.scaled { (s.from) " → " (s.to) ", " (ago(s.at, now)) ": " (s.why) } },
        ),
        (
            "Next run",
            html! { @if let Some(at) = service.next_run() { (super::parts::ahead(at, now)) } @else if service.spec.is_resting() { "suspended" } },
        ),
        ("Reachable at", html! { (lists::addresses(service)) }),
    ];
    let origin = service.origin.as_ref();
    let version = [
        (
            "Image",
            html! { span.mono { (cut(ImageRef::shown(&service.spec.task.container.image))) } },
        ),
        (
            "Companions",
            html! { @for own in &service.spec.task.companions { div { (own.name) span.muted { " · " (own.role.as_str()) } } } },
        ),
        (
            "Revision",
            html! { (service.spec_version) @if let Some(origin) = origin { span.muted { " · " (ago(origin.at, now)) " by " (author(&origin.by)) } } },
        ),
        ("Created", ago(service.meta.created_at, now)),
        // The heading shows the stack and the summary the image, which Docker's labels repeat.
        (
            "Labels",
            parts::labels(
                service
                    .spec
                    .labels
                    .iter()
                    .filter(|(key, _)| !key.starts_with("com.docker.")),
            ),
        ),
    ];
    html! { section.card { .columns { (facts(&state)) (facts(&version)) } } }
}

/// The name of the user who made a change, which is empty for the cluster.
pub(crate) fn author(by: &str) -> &str {
    if by.is_empty() { "the cluster" } else { by }
}

/// How often and since when tasks have ended by themselves, the last one that did, and its last log lines.
pub(crate) fn crashes(
    restarts: Option<&RecentRestarts>,
    last: &Task,
    log: &Markup,
    now: Timestamp,
) -> Markup {
    html! {
        section.card.crashes {
            header {
                @if let Some(restarts) = restarts {
                    h2 { "Restarted " @if restarts.count == 1 { "once" } @else { (restarts.count) " times" } }
                    span.muted { "since " (crate::times::exact(Timestamp(restarts.first_ms))) ", " (ago(Timestamp(restarts.first_ms), now)) }
                } @else { h2 { "Last failure" } }
                a.end href={ (path("services", &last.service_name)) "/tasks?show=all" } { "Show the tasks" }
            }
            p {
                a href=(path("tasks", &last.id.to_string())) { (last.name()) }
                " of revision " (last.spec_version) " (" (cut(ImageRef::shown(&last.spec.container.image))) ") ended " (ago(last.over_at(), now))
                @if last.status.error.is_empty() { " without an error" } @else { ": " (parts::with_code(&cut(&last.status.error))) }
            }
            (log)
        }
    }
}

/// Why tasks are missing: `reason` from their errors, and the answer of the scheduler for those that wait.
pub(crate) fn why(reason: Option<&str>, waiting: Option<&ServiceWhyReply>) -> Markup {
    let Some((waiting, first)) = waiting
        .and_then(|why| Some((why.waiting, why.tasks.first()?)))
        .filter(|(waiting, _)| *waiting > 0)
    else {
        return html! { @if let Some(reason) = reason { (notice(Tone::Warn, parts::with_code(&cut(reason)))) } };
    };
    let mut hosts_of_reason = BTreeMap::<&str, Vec<String>>::new();
    for node in &first.nodes {
        hosts_of_reason
            .entry(&node.reason)
            .or_default()
            .push(node.hostname.clone());
    }
    let rows = html! {
        @for (reason, hosts) in hosts_of_reason {
            @let more = u32::try_from(hosts.len().saturating_sub(NODES_NAMED_MAX)).unwrap_or(u32::MAX);
            tr {
                td.wrap { (client::words::names(hosts.into_iter().take(NODES_NAMED_MAX), more)) }
                td.wrap { @if reason.is_empty() { "suitable" } @else { (parts::with_code(&cut(reason))) } }
            }
        }
    };
    let content = html! {
        (notice(Tone::Warn, html! { strong { (first.name) ": " } (sentence(&first.message)) }))
        @if let Some(reason) = reason.filter(|_| first.nodes.is_empty()) { p { "Last error: " (cut(reason)) } }
        @if !first.nodes.is_empty() { (table(&["Nodes", "Reason"], rows)) }
    };
    card(
        &if waiting == 1 {
            "Why a task waits".into()
        } else {
            format!("Why {waiting} tasks wait")
        },
        content,
    )
}

/// The first of the tasks that run or should run; without such tasks, the last that ended.
pub(crate) fn tasks(service: &Service, tasks: &[Arc<Task>], hosts: &HostNames, now: Timestamp) -> Markup {
    let mut shown = Vec::from_iter(
        tasks
            .iter()
            .filter(|task| !task.status.state.is_terminal())
            .cloned(),
    );
    if shown.is_empty() {
        shown = tasks.to_vec();
        shown.sort_by_key(|task| std::cmp::Reverse(task.over_at()));
    }
    shown.truncate(TASKS_MAX);
    html! {
        section.card {
            header { h2 { "Tasks" } a.end href={ (path("services", &service.spec.name)) "/tasks?show=all" } { "Show all" } }
            @if shown.is_empty() { p.muted { "The service has no task at present." } } @else { (lists::tasks(&shown, hosts, now)) }
        }
    }
}

/// The runs of a job, the newest first; empty for other services.
pub(crate) fn runs(service: &Service, now: Timestamp) -> Markup {
    let Some(job) = service.job.as_ref().filter(|job| !job.runs.is_empty()) else {
        return html! {};
    };
    let rows = html! {
        @for run in job.runs.iter().rev().take(TASKS_MAX) {
            tr {
                td { (run.iteration) }
                td { (run.state.as_str()) }
                td { (ago(run.started_at, now)) }
                @if let Some(end) = run.ended_at {
                    td { (rough_duration(end.since(run.started_at).as_secs())) } td.num { (run.completed) } td.num { (run.failed) }
                } @else { td colspan="3" {} }
            }
        }
    };
    card(
        "Runs",
        table(
            &["Run", "State", "Started", "Duration", ">Completed", ">Failed"],
            rows,
        ),
    )
}

/// The revisions of a service, the newest first, each with its changes. A rollback returns to `previous`.
pub(crate) fn history(
    service: &Service,
    revisions: &[Revision],
    previous: u64,
    rights: &Rights,
    now: Timestamp,
) -> Markup {
    let rows = html! {
        @for (index, revision) in revisions.iter().enumerate().rev() {
            tr id={ "r-" (revision.number) } {
                td {
                    strong { (revision.number) } " "
                    @if index + 1 == revisions.len() { (badge(Tone::Good, "current")) }
                    @else if revision.number == previous { (badge(Tone::Idle, "rollback target")) }
                    @if service.failed_versions.contains(&revision.number) { " " (badge(Tone::Bad, "failed")) }
                }
                td { (ago(revision.origin.at, now)) }
                td { (author(&revision.origin.by)) }
                td { (revision.origin.cause) }
                td.wrap.mono {
                    @if let Some(before) = revisions[..index].last() {
                        (changes(&before.spec, &revision.spec))
                    } @else { (cut(ImageRef::shown(&revision.spec.task.container.image))) }
                }
                td.num { @if index + 1 < revisions.len() { (actions::to_service_revision(service, revision.number, rights)) } }
            }
        }
    };
    html! { section.card { (table(&["Revision", "Made", "By", "Cause", "Changes", ""], rows)) } }
}

/// Whether the value of a setting stays folded, because variables often contain passwords.
fn may_be_secret(path: &str) -> bool {
    path.split(['.', '[']).any(|part| part == "environment")
}

fn changes(old: &ServiceSpec, new: &ServiceSpec) -> Markup {
    let all = diff::fields(old, new).into_iter();
    let (variables, others): (Vec<_>, Vec<_>) = all.partition(|field| may_be_secret(&field.path));
    let lines = |fields| html! { @for line in diff::field_lines(fields) { div { (line) } } };
    html! {
        (lines(&others))
        @if !variables.is_empty() { (super::parts::folded("Variables", lines(&variables))) }
    }
}

/// The settings of a service that differ from the defaults, with the keys of stack files.
pub(crate) fn spec(spec: &ServiceSpec) -> Markup {
    let rows = html! {
        @for field in diff::fields(&ServiceSpec::default(), spec) {
            @if let Some(value) = field.new { tr { td.mono { (cut(&field.path)) } td.mono.wrap {
                @if may_be_secret(&field.path) { (super::parts::folded("Show", cut(&value))) } @else { (cut(&value)) }
            } } }
        }
    };
    html! {
        section.card { (table(&["Setting", "Value"], rows)) }
        p.muted { "Defaults are left out, and long values are cut. This command shows everything:" }
        (command(&format!("rswarm service inspect {}", spec.name)))
    }
}
