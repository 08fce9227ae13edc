//! Joins the routers for HTTP and HTTPS of one address, and checks that each request still meets the router that Traefik chose.

use std::collections::BTreeMap;

use super::labels::Unexpressed;
use super::proxy::Schemes;
use super::router::{HttpsRedirect, RouterRoute};
use crate::problem::Report;

/// The routes that stay, each with its own host and path.
pub(super) fn join<'a>(all: Vec<RouterRoute<'a>>, report: &mut Report) -> Vec<RouterRoute<'a>> {
    let mut by_host: BTreeMap<String, Vec<RouterRoute<'a>>> = BTreeMap::new();
    // A router for HTTPS comes before its twin for plain HTTP.
    let (plain, secure): (Vec<_>, Vec<_>) = all.into_iter().partition(|new| new.schemes == Schemes::Http);
    for new in secure.into_iter().chain(plain) {
        let kept = by_host.entry(new.route.host.to_ascii_lowercase()).or_default();
        let is_redirect = new.schemes == Schemes::Http && !matches!(new.redirect, HttpsRedirect::No);
        let twin = kept.iter().find(|old| old.route.path == new.route.path);
        let fail = |why: String, report: &mut Report| report.problem(new.rule.at, &new.rule.path, why);
        match (twin, &new.redirect) {
            (_, HttpsRedirect::ByName(Unexpressed(label, why))) => match twin {
                Some(twin) if twin.schemes != Schemes::Http => {
                    let why = "is taken for a redirect to HTTPS, which the route of the other router does by itself";
                    report.warn(label.at, &label.path, why);
                }
                Some(_) | None => report.problem(label.at, &label.path, why.clone()),
            },
            _ if is_redirect && kept.iter().any(|old| old.schemes != Schemes::Http) => {}
            // Its login, if any, belongs to a router that is not in these files.
            _ if is_redirect => fail(
                "only redirects to HTTPS, and no router of these files serves that".into(),
                report,
            ),
            (Some(twin), _) if twin.route == new.route => {}
            (Some(twin), _) => fail(
                format!(
                    "{} has the same host and path with other settings, and there can be only one route",
                    twin.rule.path
                ),
                report,
            ),
            (None, _) => kept.push(new),
        }
    }
    for (host, routes) in &by_host {
        let wildcard = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
        let wider = wildcard
            .filter(|name| name != host)
            .and_then(|name| by_host.get(&name));
        for inner in routes {
            let outer = routes
                .iter()
                .filter(|outer| outer.route.path.len() < inner.route.path.len());
            for outer in outer.chain(wider.into_iter().flatten()) {
                if let Some(why) = conflict(inner, outer) {
                    report.problem(inner.rule.at, &inner.rule.path, why);
                }
            }
        }
    }
    by_host.into_values().flatten().collect()
}

/// Why some requests would go another way, now that the more exact route `inner` always wins over `outer`.
fn conflict(inner: &RouterRoute<'_>, outer: &RouterRoute<'_>) -> Option<String> {
    let (path, other) = (&inner.route.path, &outer.rule.path);
    let are_apart =
        inner.schemes != outer.schemes && ![inner.schemes, outer.schemes].contains(&Schemes::Both);
    let are_nested = path.starts_with(&outer.route.path) || outer.route.path.starts_with(path);
    if are_apart || !are_nested || inner.rule.path == *other {
        return None;
    }
    if inner.priority < outer.priority {
        return Some(format!(
            "Traefik prefers {other}, and among routes the more exact one wins: give this router a higher priority, or remove it"
        ));
    }
    let (own, theirs) = (&inner.route, &outer.route);
    let is_stricter = (own.auth.is_some() && own.auth != theirs.auth)
        || (!own.allow.is_empty() && own.allow != theirs.allow);
    (inner.has_open_end && is_stricter && own.service == theirs.service).then(|| {
        format!(
            "also protects paths such as {path}.php, and a route matches whole segments: if only {path} and the paths below it need protection, write {path}/"
        )
    })
}
