//! The tables of services, tasks and routes, which several pages show.

use std::sync::Arc;

use client::{routes, status};
use maud::{Html as Markup, html};
use model::Timestamp;
use model::object::{Service, SlotKey, Task};
use model::spec::{ImageRef, PublishMode, Route};
use proto::control::{RouteCertificate, RouteStatus};

use super::PageParts;
use super::health::{CountedService, HostNames, task_health};
use super::paging::{ListPage, PageQuery, pager};
use super::parts::{self, Tone, ago, badge, cut, empty, heading, link, path, search, table};

/// The choices of the parameter `show`, each with its name.
const TASK_CHOICES: [(&str, &str); 3] = [("", "Current"), ("failed", "Failed"), ("all", "All")];

/// A whole page with one list. `none` stands in place of a list without rows.
pub(crate) fn page<T>(
    title: &str,
    query: &PageQuery,
    list: &ListPage<T>,
    rows: Markup,
    none: Markup,
) -> PageParts {
    let beside = html! { span.count { (list.total) } (search(&format!("Search {}", title.to_lowercase()), &query.search)) };
    vec![
        ("head", heading(&[], title, beside)),
        ("list", body(query, list, rows, none)),
    ]
}

fn body<T>(query: &PageQuery, list: &ListPage<T>, rows: Markup, none: Markup) -> Markup {
    html! {
        section.card {
            @if !list.rows.is_empty() {
                (rows)
            } @else if list.total > 0 {
                (empty("The list ends before this page", html! {}))
            } @else if query.search.is_empty() {
                (none)
            } @else {
                (empty("Nothing matches", html! { p { "No name contains “" (query.search) "”." } }))
            }
        }
        (pager(query, list.total))
    }
}

/// The published ports and the routes of a service.
pub(crate) fn addresses(service: &Service) -> String {
    let mut all: Vec<String> = service.spec.effective_routes().iter().map(Route::name).collect();
    let [of_mesh, of_hosts] =
        [PublishMode::Ingress, PublishMode::Host].map(|mode| status::ports(service, mode));
    all.extend((!of_mesh.is_empty()).then_some(of_mesh));
    all.extend((!of_hosts.is_empty()).then(|| format!("on the hosts of its tasks: {of_hosts}")));
    cut(&all.join(", "))
}

/// The table of services.
pub(crate) fn services(services: &[CountedService]) -> Markup {
    let rows = html! {
        @for counted in services {
            @let (service, (tone, word)) = (&counted.service, counted.health());
            tr id={ "s-" (service.spec.name) } {
                td { (link("services", &service.spec.name)) }
                td { (badge(tone, &word)) }
                td.num { (status::replicas(counted.status, counted.tally)) }
                td { (status::mode(&service.spec.mode)) }
                td.mono { (cut(ImageRef::shown(&service.spec.task.container.image))) }
                td { (addresses(service)) }
            }
        }
    };
    table(
        &[
            "Service",
            "State",
            ">Replicas",
            "Mode",
            "Image",
            "Routes and ports",
        ],
        rows,
    )
}

/// The name of a task. That of a global service has the host name in place of the node's long ID.
pub(crate) fn task_name(task: &Task, hosts: &HostNames) -> String {
    match task.slot {
        SlotKey::Node(node) if hosts.contains_key(&node) => format!("{}.{}", task.service_name, hosts[&node]),
        _ => task.name(),
    }
}

/// The error of a task, or what it waits for; empty if all is well.
pub(crate) fn task_note(task: &Task) -> String {
    let waits = || {
        status::slow_step(task)
            .map(str::to_owned)
            .or_else(|| status::not_ready(task))
    };
    let error = Some(&task.status.error).filter(|error| !error.is_empty());
    error.map_or_else(|| waits().unwrap_or_default(), |error| cut(error))
}

/// The table of tasks.
pub(crate) fn tasks(tasks: &[Arc<Task>], hosts: &HostNames, now: Timestamp) -> Markup {
    let rows = html! {
        @for task in tasks {
            @let ((tone, word), id) = (task_health(task), task.id.to_string());
            tr id={ "t-" (id) } {
                td { a href=(path("tasks", &id)) { (task_name(task, hosts)) } }
                td { (badge(tone, word)) }
                td { (ago(task.state_since(), now)) }
                td { (node_link(task, hosts)) }
                td.mono { (cut(ImageRef::shown(&task.spec.container.image))) }
                td.wrap { (parts::with_code(&task_note(task))) }
            }
        }
    };
    table(&["Task", "State", "Since", "Node", "Image", "Note"], rows)
}

/// The link to the node of a task; empty if it has none, or the visitor cannot see it.
pub(crate) fn node_link(task: &Task, hosts: &HostNames) -> Markup {
    html! { @if let Some((id, name)) = task.node.and_then(|id| hosts.get_key_value(&id)) { a href=(path("nodes", &id.to_string())) { (name) } } }
}

/// A page of tasks, below the choice between current, failed and all tasks.
pub(crate) fn task_browser(
    query: &PageQuery,
    list: &ListPage<Arc<Task>>,
    hosts: &HostNames,
    now: Timestamp,
) -> Markup {
    let none = match query.show.as_str() {
        "failed" => empty("No task has failed", html! {}),
        _ => empty(
            "No tasks",
            html! { p { "A task is one container of a service." } },
        ),
    };
    html! {
        .toolbar {
            nav.choice aria-label="Which tasks" {
                @for (show, name) in TASK_CHOICES {
                    a href=(query.link(show, 0)) data-in-place aria-current=[(query.show == show).then_some("true")] { (name) }
                }
            }
            span.muted { (parts::counted(list.total as usize, "task")) }
            (search("Search tasks", &query.search))
        }
        (body(query, list, tasks(&list.rows, hosts, now), none))
    }
}

/// The tone for a certificate.
fn certificate_tone(certificate: &RouteCertificate, now: Timestamp) -> Tone {
    let is_missing = certificate.is_stand_in || certificate.expires_at_ms == 0;
    match (is_missing, certificate.error.is_empty()) {
        (true, true) => Tone::Busy,
        (true, false) => Tone::Bad,
        (false, _) if certificate.expires_at_ms <= now.0 || !certificate.flaw.is_empty() => Tone::Bad,
        (false, false) => Tone::Warn,
        (false, true) => Tone::Good,
    }
}

/// The table of routes. Their hosts are texts of users, so they are no links.
pub(crate) fn routes(list: &[RouteStatus], now: Timestamp) -> Markup {
    let rows = html! {
        @for route in list {
            tr {
                td { strong { (cut(&routes::name(route))) } }
                td { (link("services", &route.service)) }
                td.num { (routes::tasks(route)) }
                td.num { (routes::rate(route.load.map_or(0.0, |load| load.requests_per_second))) }
                td.num { (route.load.map_or("–".into(), |load| format!("{:.1} %", 100.0 * load.error_share))) }
                td.num { (route.load.map_or("–".into(), |load| routes::milliseconds(load.p95_micros))) }
                td.wrap {
                    @if let Some(certificate) = &route.certificate {
                        (badge(certificate_tone(certificate, now), &routes::certificate(certificate, now)))
                        " " span.muted { (parts::with_code(&cut(&certificate.error))) }
                    } @else { span.muted { (routes::NoCertificate::of(route).as_str()) } }
                }
            }
        }
    };
    table(
        &[
            "Route",
            "Service",
            ">Tasks",
            ">Requests/s",
            ">Errors",
            ">P95",
            "Certificate",
        ],
        rows,
    )
}

/// Stands in place of the services or stacks of a cluster that has none.
pub(crate) fn nothing_runs(title: &str, may_deploy: bool) -> Markup {
    let help = html! {
        p { "Deploy a compose file, and its services appear here." }
        (parts::command("rswarm stack deploy -c compose.yml shop"))
        @if may_deploy { p { a.button.primary href="/deploy" { "Deploy a stack" } } }
    };
    empty(title, help)
}
