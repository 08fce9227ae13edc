//! An entry of `routes` or `logins`.

use model::spec::{Route, RouteAuth, RouteTls};

use super::lookup::{duration, flag, parsed, text, texts};
use super::route_rules::{read_rules, read_task_tls};
use crate::grammar::{parse_subnet, route_at, set_protocol};
use crate::node::{Positioned, YamlEntry, YamlNode};
use crate::schema::{AUTH, ROUTE, ROUTE_TLS};

/// Reads a route. It names secrets and services by their keys in the file.
pub(crate) fn read_route(node: &YamlNode) -> Positioned<Route> {
    let auth = node.get(ROUTE.auth).map(read_auth);
    let tls = match node.get(ROUTE.tls) {
        Some(tls) if tls.scalar() == Some("off") => RouteTls::Off,
        Some(tls) if tls.scalar() == Some("passthrough") => RouteTls::Passthrough,
        Some(tls) if tls.scalar().is_none() => RouteTls::Secret(text(tls, ROUTE_TLS.secret)),
        Some(_) | None => RouteTls::Auto,
    };
    let allow = texts(node, ROUTE.allow);
    let mut value = Route {
        port: parsed(node, ROUTE.port).unwrap_or(0),
        exact: flag(node, ROUTE.exact),
        strip_path: flag(node, ROUTE.strip_path),
        sticky: flag(node, ROUTE.sticky),
        redirect_to: text(node, ROUTE.redirect_to),
        timeout: duration(node, ROUTE.timeout),
        allow: allow.iter().filter_map(|text| parse_subnet(text).ok()).collect(),
        auth,
        tls,
        task_tls: read_task_tls(node),
        rules: read_rules(node),
        ..route_at(&text(node, ROUTE.host), &text(node, ROUTE.path))
    };
    set_protocol(&mut value, &text(node, ROUTE.protocol));
    value.normalize();
    Positioned { at: node.at, value }
}

/// Reads the name and the definition of a login.
pub(super) fn read_login(entry: &YamlEntry) -> Positioned<(String, RouteAuth)> {
    let value = (entry.key.clone(), read_auth(&entry.node));
    Positioned { at: entry.at, value }
}

fn read_auth(auth: &YamlNode) -> RouteAuth {
    match (text(auth, AUTH.basic), text(auth, AUTH.r#use)) {
        (secret, _) if !secret.is_empty() => RouteAuth::Basic { secret },
        (_, name) if !name.is_empty() => RouteAuth::Named { name },
        _ => RouteAuth::Forward {
            url: text(auth, AUTH.forward),
            headers: texts(auth, AUTH.headers),
        },
    }
}
