//! Brings a route into its long form.

use super::trail::KeyTrail;
use super::{long_form, route_rules, short};
use crate::grammar::split_route;
use crate::node::YamlNode;
use crate::problem::Report;
use crate::schema::ROUTE;

pub(super) fn route(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    let written = short(node, |text| {
        let (host, below) = split_route(text);
        let parts = [("host", host), ("path", below)].into_iter();
        let parts = parts.filter(|(_, text)| !text.is_empty());
        parts.map(|(key, text)| (key, text.to_owned())).collect()
    });
    let known = report.problems.len();
    let long = long_form(&written, &ROUTE, path, report)?;
    if report.problems.len() > known {
        return Some(long);
    }
    let has = |outer: &str, key: &str| {
        let value = long.get(outer).and_then(|inner| inner.get(key));
        value.is_some_and(|value| value.scalar() != Some(""))
    };
    // An empty `auth` or `allow` must not open the route to everybody.
    for (key, is_wrong, why) in [
        (
            "auth",
            has("auth", "basic") == has("auth", "forward"),
            "needs either basic: SECRET or forward: URL",
        ),
        (
            "auth",
            has("auth", "headers") && !has("auth", "forward"),
            "has headers, which are only for forward",
        ),
        (
            "allow",
            long.items_of("allow").is_empty(),
            "is empty: name subnets, or remove the key to allow all clients",
        ),
        (
            "tls",
            long.text_of("tls").is_none() && !has("tls", "secret"),
            "needs auto, off, passthrough or secret: NAME",
        ),
    ] {
        if let Some(value) = written.get(key).filter(|_| is_wrong) {
            report.problem(value.at, &format!("{path}.{key}"), why);
        }
    }
    route_rules::check(&written, &long, path, report);
    if long.text_of("host").is_none_or(str::is_empty) {
        report.problem(
            node.at,
            &path.to_string(),
            "needs a host, such as shop.example.com",
        );
    }
    Some(long)
}
