//! An entry of `routes`.

use model::spec::{Route, RouteAuth, RouteTls};

use super::lookup::{duration, flag, parsed, text, texts, word};
use crate::grammar::{ROUTE_PROTOCOLS, parse_subnet, route_at};
use crate::node::{Positioned, YamlNode};

/// Reads a route. It names secrets and services by their keys in the file.
pub(crate) fn read_route(node: &YamlNode) -> Positioned<Route> {
    let auth = node.get("auth").map(|auth| match text(auth, "basic") {
        secret if secret.is_empty() => RouteAuth::Forward {
            url: text(auth, "forward"),
            headers: texts(auth, "headers"),
        },
        secret => RouteAuth::Basic { secret },
    });
    let tls = match node.get("tls") {
        Some(tls) if tls.scalar() == Some("off") => RouteTls::Off,
        Some(tls) if tls.scalar().is_none() => RouteTls::Secret(text(tls, "secret")),
        Some(_) | None => RouteTls::Auto,
    };
    let allow = texts(node, "allow");
    let value = Route {
        port: parsed(node, "port").unwrap_or(0),
        protocol: word(node, "protocol", &ROUTE_PROTOCOLS).unwrap_or_default(),
        strip_path: flag(node, "strip_path"),
        sticky: flag(node, "sticky"),
        redirect_to: text(node, "redirect_to"),
        timeout: duration(node, "timeout"),
        allow: allow.iter().filter_map(|text| parse_subnet(text).ok()).collect(),
        auth,
        tls,
        ..route_at(&text(node, "host"), &text(node, "path"))
    };
    Positioned { at: node.at, value }
}
