//! The frame around each page: its head, the navigation and the name of the visitor.

use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, Html as Markup, html};
use model::access::{Rights, Role};

use super::parts;
use crate::error::PageError;
use crate::visit::Visit;

/// An entry of the navigation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Stacks,
    Services,
    Tasks,
    Nodes,
    Capacity,
    Routes,
    Volumes,
    Resources,
    Deploy,
    Timeline,
    Notifications,
    Access,
    Audit,
}

/// Each section with its name, its path, the least role that has a use for it, and the outline of its icon.
#[rustfmt::skip]
const SECTIONS: [(Section, &str, &str, Role, &str); 14] = [
    (Section::Overview, "Overview", "/", Role::Read, "M2 2h5v5H2zM9 2h5v5H9zM2 9h5v5H2zM9 9h5v5H9z"),
    (Section::Stacks, "Stacks", "/stacks", Role::Read, "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3"),
    (Section::Services, "Services", "/services", Role::Read, "M8 1.5l5.5 3v7L8 14.5l-5.5-3v-7zM2.5 4.5L8 7.5l5.5-3M8 7.5v7"),
    (Section::Tasks, "Tasks", "/tasks", Role::Read, "M2 4h1M6 4h8M2 8h1M6 8h8M2 12h1M6 12h8"),
    (Section::Nodes, "Nodes", "/nodes", Role::Read, "M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h1M4.5 11.5h1"),
    (Section::Capacity, "Capacity", "/capacity", Role::Read, "M2 12a6 6 0 1112 0zM8 12l3-5"),
    (Section::Routes, "Routes", "/routes", Role::Read, "M2 8h4l3-4h5M6 8l3 4h5M12 2l2 2-2 2M12 10l2 2-2 2"),
    (Section::Volumes, "Volumes", "/volumes", Role::Read, "M3 4c0-3 10-3 10 0S3 7 3 4v8c0 3 10 3 10 0V4M3 8c0 3 10 3 10 0"),
    (Section::Resources, "Resources", "/secrets", Role::Read, "M2 3h4l2 2h6v8H2z"),
    (Section::Deploy, "Deploy", "/deploy", Role::Deploy, "M8 11V2M4 6l4-4 4 4M2 11v3h12v-3"),
    (Section::Timeline, "Timeline", "/timeline", Role::Read, "M8 2a6 6 0 100 12A6 6 0 008 2zM8 4.5V8l2.5 1.5"),
    (Section::Notifications, "Notifications", "/notifications", Role::Read, "M2.5 12L4 9.5V6a4 4 0 018 0v3.5l1.5 2.5zM6.5 14.5h3"),
    (Section::Access, "Access", "/access", Role::Read, "M3 7h10v7H3zM5 7V5a3 3 0 016 0v2"),
    (Section::Audit, "Audit", "/audit", Role::Operate, "M3 2h10v12H3zM6 5h4M6 8h4M6 11h2"),
];

/// Returns a whole page. `title` names the tab; `content` begins with its own [`parts::heading`].
pub(crate) fn page(visit: &Visit, section: Section, title: &str, content: Markup) -> Html<String> {
    let grants: Vec<String> = visit.rights.0.iter().map(ToString::to_string).collect();
    let body = html! {
        a.skip href="#main" { "Skip to content" }
        header.side {
            (brand())
            (navigation(section, &visit.rights))
            details.more { summary { "More" } }
            .visitor data-owner=(visit.draft_owner) {
                strong { (visit.name) }
                span.muted { (grants.join(", ")) }
                @if visit.has_session { a href="/logout" { "Log out" } }
            }
        }
        main #main tabindex="-1" {
            p #stale .notice.warn role="status" hidden {}
            @if let Some(receipt) = &visit.receipt { (receipt) }
            (content)
        }
        (parts::script("forms.js"))
    };
    document(title, "framed", body)
}

/// Returns a page without navigation, for a visitor who is not known. `title` is also its heading.
pub(crate) fn bare(title: &str, content: Markup) -> Html<String> {
    let body = html! { main #main { (brand()) section.card { h1 { (title) } (content) } } };
    document(title, "bare", body)
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        let content = html! {
            p role="alert" { (parts::sentence(&self.message)) }
            p { a.button href="/" { "Go to the overview" } }
        };
        (self.status, bare(self.title(), content)).into_response()
    }
}

fn document(title: &str, class: &str, body: Markup) -> Html<String> {
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · rswarm" }
                link rel="icon" href="/assets/icon.svg";
                (parts::style_sheet("console.css"))
                (parts::script("console.js"))
                (parts::script("draft.js"))
            }
            body class=(class) { (body) }
        }
    };
    Html(document.into_string())
}

fn brand() -> Markup {
    html! { a.brand href="/" { img src="/assets/icon.svg" alt="" width="22" height="22"; "rswarm" } }
}

fn navigation(current: Section, rights: &Rights) -> Markup {
    let strongest = rights.strongest().unwrap_or(Role::Read);
    html! {
        nav aria-label="Sections" {
            @for (section, name, path, _, icon) in SECTIONS.iter().filter(|row| row.3 <= strongest) {
                a href=(path) aria-current=[(*section == current).then_some("page")] {
                    svg viewBox="0 0 16 16" aria-hidden="true" { path d=(icon) {} }
                    (name)
                }
            }
        }
    }
}
