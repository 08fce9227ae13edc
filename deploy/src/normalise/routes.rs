//! Brings a route or a login into its long form.

use super::trail::KeyTrail;
use super::{long_form, route_rules, short};
use crate::grammar::split_route;
use crate::node::YamlNode;
use crate::problem::Report;
use crate::schema::{AUTH, KeyRef, LOGIN, ROUTE, ROUTE_TLS};

pub(super) fn route(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    let written = short(node, |text| {
        let (host, below) = split_route(text);
        let parts = [(ROUTE.host, host), (ROUTE.path, below)].into_iter();
        let parts = parts.filter(|(_, text)| !text.is_empty());
        parts.map(|(key, text)| (key, text.to_owned())).collect()
    });
    let known = report.problems.len();
    let long = long_form(&written, &ROUTE.shape, path, report)?;
    if report.problems.len() > known {
        return Some(long);
    }
    // An empty `auth` or `allow` must not open the route to everybody.
    if let Some(value) = written.get(ROUTE.auth)
        && let Some(why) = login_problem(
            long.get(ROUTE.auth),
            "needs one of basic: SECRET, forward: URL and use: NAME",
        )
    {
        report.problem(value.at, &format!("{path}.auth"), why);
    }
    for (key, is_wrong, why) in [
        (
            ROUTE.allow,
            long.items_of(ROUTE.allow).is_empty(),
            "is empty: name subnets, or remove the key to allow all clients",
        ),
        (
            ROUTE.tls,
            long.text_of(ROUTE.tls).is_none() && !has(long.get(ROUTE.tls), ROUTE_TLS.secret),
            "needs auto, off, passthrough or secret: NAME",
        ),
    ] {
        if let Some(value) = written.get(key).filter(|_| is_wrong) {
            report.problem(value.at, &format!("{path}.{}", key.name), why);
        }
    }
    route_rules::check(&written, &long, path, report);
    if long.text_of(ROUTE.host).is_none_or(str::is_empty) {
        report.problem(
            node.at,
            &path.to_string(),
            "needs a host, such as shop.example.com",
        );
    }
    Some(long)
}

pub(super) fn login(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    let known = report.problems.len();
    let long = long_form(node, &LOGIN, path, report)?;
    if report.problems.len() == known
        && let Some(why) = login_problem(Some(&long), "needs either basic: SECRET or forward: URL")
    {
        report.problem(node.at, &path.to_string(), why);
    }
    Some(long)
}

fn login_problem(login: Option<&YamlNode>, needs_one: &'static str) -> Option<&'static str> {
    let kinds = [AUTH.basic, AUTH.forward, AUTH.r#use].into_iter();
    if kinds.filter(|kind| has(login, kind)).count() != 1 {
        return Some(needs_one);
    }
    (has(login, AUTH.headers) && !has(login, AUTH.forward))
        .then_some("has headers, which are only for forward")
}

fn has(node: Option<&YamlNode>, key: KeyRef) -> bool {
    (node.and_then(|node| node.get(key))).is_some_and(|value| value.scalar() != Some(""))
}
