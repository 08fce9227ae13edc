//! Turns the labels of Traefik into routes. A label whose effect a route cannot have is a problem, because it may protect the service.

mod draft;
mod labels;
mod middleware;
mod overlap;
mod proxy;
mod router;
mod rule;

use std::collections::BTreeMap;

use model::spec::RouteAuth;

use crate::merge::maps;
use crate::node::{Position, YamlNode, YamlValue};
use crate::normalise::normalise;
use crate::problem::Report;
use crate::schema::ROUTE;
use draft::mapping;
use labels::{TraefikLabels, Unexpressed, own_key};
use proxy::{Schemes, TraefikSettings, is_traefik};
use router::{RouterContext, RouterRoute};

/// Most routes that the labels of one project make. Those of one host are compared with each other.
const ROUTES_MAX: usize = 2_000;

/// Returns the merged files with routes in place of Traefik, and the keys of the new secrets, whose files the user must write.
/// `is_filled` says whether the variables of the files are filled in.
pub(crate) fn rewrite(tree: &YamlNode, is_filled: bool, report: &mut Report) -> (YamlNode, Vec<String>) {
    let mut new = without_traefik(tree, report);
    let routes = overlap::join(routes_of_routers(tree, report), report);
    let mut secrets = BTreeMap::new();
    for found in &routes {
        let (route, at) = (&found.route, found.rule.at);
        let mut node = route.to_node(at, found.schemes != Schemes::Http);
        if is_filled {
            node = normalise(&node, &ROUTE, &found.rule.path, report).unwrap_or(node);
        }
        new.edit(&["services", &route.service], &mut |service| {
            let routes = [service.items_of("routes"), std::slice::from_ref(&node)].concat();
            set(service, "routes", YamlValue::List(routes));
        });
        let (Some(RouteAuth::Basic { secret }), Some(users)) = (&route.auth, &found.users) else {
            continue;
        };
        let is_declared = tree.get("secrets").and_then(|all| all.get(secret)).is_some();
        if is_declared || *secrets.entry(secret.clone()).or_insert(&users.path) != &users.path {
            let why =
                format!("the key {secret} for the secret with its users is taken: rename the middleware");
            report.problem(users.at, &users.path, why);
        }
        let file = format!("./{secret}.htpasswd");
        let why = format!(
            "write these users to {file}, one on each line and with single $ signs. Hashes must be bcrypt or {{SHA}}: `htpasswd -nB NAME` makes such a line"
        );
        report.warn(users.at, &users.path, why);
        let mut all = new
            .take("secrets")
            .unwrap_or(YamlNode::new(at, YamlValue::Map(Vec::new())));
        set(&mut all, secret, mapping(at, [("file", YamlValue::Text(file))]));
        set(&mut new, "secrets", all.value);
    }
    let why = if routes.is_empty() {
        "no label of Traefik became a route"
    } else {
        "Traefik's own configuration files were not read: if they protect whole entry points, give the routes auth or allow"
    };
    report.warn(Position::default(), "", why);
    (new, secrets.into_keys().collect())
}

fn routes_of_routers<'a>(tree: &'a YamlNode, report: &mut Report) -> Vec<RouterRoute<'a>> {
    let settings = TraefikSettings::read(tree, report);
    let labels = TraefikLabels::collect(tree, &settings, report);
    let context = RouterContext {
        tree,
        labels,
        settings,
    };
    let mut all = Vec::new();
    for (name, router) in &context.labels.routers {
        let first = &router.first;
        match context.routes(name, router) {
            Ok(routes) if routes.is_empty() => {
                report.warn(first.at, &first.path, "its router is left out with Traefik")
            }
            Ok(routes) => all.extend(routes),
            Err(Unexpressed(label, why)) => report.problem(label.at, &label.path, why),
        }
        if all.len() > ROUTES_MAX {
            report.problem(
                first.at,
                &first.path,
                format!("the labels make more than {ROUTES_MAX} routes: split the stack"),
            );
            return Vec::new();
        }
    }
    all
}

/// The files without the labels of Traefik, and without the services that run it.
fn without_traefik(tree: &YamlNode, report: &mut Report) -> YamlNode {
    let mut new = tree.clone();
    for proxy in tree.entries_of("services").iter().filter(|s| is_traefik(s)) {
        let why = "is no longer needed, and is left out: it holds the ports 80 and 443, so remove it from the cluster with this deploy";
        report.warn(proxy.at, &format!("services.{}", proxy.key), why);
        new.edit(&["services"], &mut |all| drop(all.take(&proxy.key)));
        new.edit(&["services", "*"], &mut |service| {
            remove_keys(service, "depends_on", |key| key == proxy.key);
        });
    }
    new.edit(&["services", "*"], &mut |service| {
        let is_own = |key: &str| own_key(key).is_some();
        remove_keys(service, "labels", is_own);
        service.edit(&["deploy"], &mut |deploy| remove_keys(deploy, "labels", is_own));
    });
    new
}

/// Removes entries from the mapping at `key`, and the key with the last one.
fn remove_keys(node: &mut YamlNode, key: &str, is_unwanted: impl Fn(&str) -> bool) {
    let mut kept = node.entries_of(key).to_vec();
    kept.retain(|entry| !is_unwanted(&entry.key));
    if kept.is_empty() {
        node.take(key);
    } else {
        set(node, key, YamlValue::Map(kept));
    }
}

fn set(node: &mut YamlNode, key: &str, value: YamlValue) {
    if let (YamlValue::Map(more), YamlValue::Map(all)) = (mapping(node.at, [(key, value)]), &mut node.value) {
        maps(all, more, |_, old, new| old.value = new.value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_routes_is_bounded() {
        let hosts = "`a`,".repeat(199);
        let labels = (0..11).map(|n| format!("traefik.http.routers.r{n}.rule: 'Host({hosts}`a`)'"));
        let text = format!(
            "services: {{a: {{labels: {{{}}}}}}}",
            Vec::from_iter(labels).join(", ")
        );
        let mut report = Report::default();
        let tree = crate::yaml::parse(0, &text, &mut report).unwrap().remove(0).tree;
        rewrite(&tree, true, &mut report);
        assert!(report.problems[0].message.contains("more than 2000 routes"));
    }
}
