//! Turns HTTPRoutes into routes. Their Gateways tell the hosts and their TLS.

use super::field::Field;
use super::routes::{KubeRoutes, certificate, given_host, write_path};
use super::{KubeObject, StackDraft, annotations};
use crate::node::YamlNode;

/// Most hosts, parents, listeners or matches in one list. Kubernetes allows no more, and the work grows with their product.
const ITEMS_MAX: usize = 64;

#[derive(Default)]
struct GatewayListener<'a> {
    gateway: &'a str,
    name: &'a str,
    port: Option<u16>,
    host: Option<&'a str>,
    is_plain: bool,
    /// The key of the secret with its certificate.
    secret: Option<String>,
}

pub(super) fn add<'a>(routes: &mut KubeRoutes<'a>, draft: &mut StackDraft<'a>) {
    let mut listeners = Vec::new();
    for object in draft.all("Gateway") {
        annotations::check_all(object);
        annotations::check_class(object.spec().get("gatewayClassName"));
        for field in bounded(object.spec().get("listeners")) {
            listeners.push(listener(object, field, draft));
        }
    }
    for object in draft.all("HTTPRoute") {
        annotations::check_all(object);
        let hosts = hosts(object.spec(), &listeners, routes, draft);
        for field in object.spec().get("rules").required().items() {
            rule(field, &hosts, routes, draft);
        }
    }
}

fn bounded(list: Field<'_>) -> Vec<Field<'_>> {
    let mut items = list.items();
    if items.len() > ITEMS_MAX {
        list.refuse(&format!(
            "has more than {ITEMS_MAX} entries, which is the maximum"
        ));
        items.clear();
    }
    items
}

fn listener<'a>(object: KubeObject<'a>, field: Field<'a>, draft: &mut StackDraft<'a>) -> GatewayListener<'a> {
    let is_plain = field.get("protocol").required().word(&["HTTP", "HTTPS"]) == "HTTP";
    let port = field.get("port").required().port();
    if port.is_some_and(|port| port != if is_plain { 80 } else { 443 }) {
        field
            .get("port")
            .warn("ignored: routes are open at the ports 80 and 443");
    }
    field
        .get("allowedRoutes")
        .get("namespaces")
        .get("from")
        .word(&["Same", "All"]);
    let mut secret = None;
    for (i, reference) in field
        .get("tls")
        .get("certificateRefs")
        .items()
        .into_iter()
        .enumerate()
    {
        let name = local_name(reference, draft);
        if i == 0 {
            secret = certificate(object, name, draft);
        } else {
            name.warn("ignored: a host has one certificate");
        }
    }
    GatewayListener {
        gateway: object.name,
        name: field.get("name").or_empty(),
        port,
        host: field.get("hostname").text(),
        is_plain,
        secret,
    }
}

fn is_local(reference: Field<'_>, draft: &StackDraft<'_>) -> bool {
    reference
        .get("namespace")
        .text()
        .is_none_or(|name| name == draft.namespace)
}

fn local_name<'a>(reference: Field<'a>, draft: &StackDraft<'_>) -> Field<'a> {
    if !is_local(reference, draft) {
        reference
            .get("namespace")
            .problem("names another namespace: add the object to these manifests");
    }
    reference.get("name")
}

/// The hosts that an HTTPRoute and its listeners have in common. It notes their TLS.
fn hosts<'a>(
    spec: Field<'a>,
    listeners: &[GatewayListener<'a>],
    routes: &mut KubeRoutes<'a>,
    draft: &StackDraft<'a>,
) -> Vec<&'a str> {
    let (unknown, mut attached) = (GatewayListener::default(), Vec::new());
    for parent in bounded(spec.get("parentRefs")) {
        let (name, section, port) = (
            parent.get("name").required(),
            parent.get("sectionName").text(),
            parent.get("port").port(),
        );
        if is_local(parent, draft) && draft.find("Gateway", name.or_empty()).is_some() {
            attached.extend(listeners.iter().filter(|own| {
                own.gateway == name.or_empty()
                    && section.is_none_or(|name| name == own.name)
                    && (port.is_none() || port == own.port)
            }));
        } else {
            annotations::check_name(name);
            attached.push(&unknown);
        }
    }
    let written = Vec::from_iter(bounded(spec.get("hostnames")).into_iter().map(Field::or_empty));
    let (mut all, mut lacks_host) = (Vec::new(), false);
    for listener in attached {
        let common = match listener.host {
            None if written.is_empty() => {
                lacks_host = true;
                Vec::from_iter(given_host(spec, draft))
            }
            None => written.clone(),
            Some(own) if written.is_empty() => vec![own],
            Some(own) => written
                .iter()
                .filter_map(|host| narrower(own, host).or(narrower(host, own)))
                .collect(),
        };
        for host in common {
            let entry = (host, listener.secret.clone());
            if !listener.is_plain && !routes.secured.contains(&entry) {
                routes.secured.push(entry);
            }
            if !all.contains(&host) {
                all.push(host);
            }
        }
    }
    if all.is_empty() && !lacks_host {
        spec.get("parentRefs")
            .problem("no listener takes this route: name a Gateway with a listener for its hostnames");
    }
    all
}

/// `host`, if `pattern` covers it.
fn narrower<'a>(pattern: &str, host: &'a str) -> Option<&'a str> {
    (pattern == host || pattern.strip_prefix('*').is_some_and(|end| host.ends_with(end))).then_some(host)
}

fn rule<'a>(field: Field<'a>, hosts: &[&'a str], routes: &mut KubeRoutes<'a>, draft: &StackDraft<'a>) {
    let mut out = YamlNode::mapping(field.at());
    let redirect = filters(field, &mut out);
    let timeouts = ["backendRequest", "request"].map(|key| field.get("timeouts").get(key));
    match timeouts.into_iter().find(|timeout| timeout.is_set()) {
        Some(timeout) if timeout.or_empty() == "0s" => {
            timeout.warn("ignored: a route always limits the silence of a task")
        }
        Some(timeout) => timeout.copy_to(&mut out, "timeout"),
        None => {}
    }
    let workload = match redirect {
        Some(redirect) => redirect_owner(redirect, hosts, routes, draft, &mut out),
        None => backend(field.get("backendRefs"), routes, draft, &mut out),
    };
    let mut all = Vec::new();
    for entry in bounded(field.get("matches")) {
        let (path, mut out) = (entry.get("path"), out.clone());
        let is_exact = path.get("type").word(&["PathPrefix", "Exact"]) == "Exact";
        write_path(path, path.get("value").or_empty(), is_exact, &mut out);
        all.push((entry, out));
    }
    if all.is_empty() {
        all.push((field, out));
    }
    let Some(workload) = workload else { return };
    for (entry, out) in all {
        hosts
            .iter()
            .for_each(|host| routes.add(entry, host, workload, &out));
    }
}

fn backend(
    list: Field<'_>,
    routes: &KubeRoutes<'_>,
    draft: &StackDraft<'_>,
    out: &mut YamlNode,
) -> Option<usize> {
    let mut used = Vec::new();
    for reference in list.items() {
        if reference.get("weight").number() == Some(0) {
            reference.accept();
        } else {
            used.push(reference);
        }
    }
    let [one] = used[..] else {
        list.refuse("a route leads to one Service: name exactly one with a weight above 0");
        return None;
    };
    routes.backend(local_name(one, draft), one.get("port"), draft, out)
}

/// Writes the filters of a rule, and returns its redirect.
fn filters<'a>(rule: Field<'a>, out: &mut YamlNode) -> Option<Field<'a>> {
    let mut redirect = None;
    for filter in rule.get("filters").items() {
        match filter.get("type").or_empty() {
            "RequestHeaderModifier" => headers(filter.get("requestHeaderModifier"), "headers.request", out),
            "ResponseHeaderModifier" => headers(filter.get("responseHeaderModifier"), "headers.response", out),
            "RequestRedirect" => redirect = Some(filter.get("requestRedirect")),
            "URLRewrite" => {
                let path = filter.get("urlRewrite").get("path");
                filter.get("urlRewrite").get("hostname").copy_to(out, "headers.request.host");
                if path.is_set() {
                    path.get("type").word(&["ReplacePrefixMatch"]);
                    out.put("strip_path", path.at(), "true");
                }
                let prefix = path.get("replacePrefixMatch").or_empty().trim_end_matches('/');
                if !prefix.is_empty() {
                    out.put("add_prefix", path.at(), prefix);
                }
            }
            _ => filter.refuse("is not supported, and may protect something: a filter can change headers, rewrite a prefix or redirect"),
        }
    }
    redirect
}

fn headers(field: Field<'_>, path: &str, out: &mut YamlNode) {
    let added = field.get("add");
    if !added.is_empty() {
        added.warn("replaces a header of the same name, as set does");
    }
    for header in [added.items(), field.get("set").items()].concat() {
        out.put_pair(
            path,
            header.at(),
            &header.get("name").required().or_empty().to_lowercase(),
            header.get("value").or_empty(),
        );
    }
    for name in field.get("remove").texts() {
        out.put_pair(path, field.at(), &name.to_lowercase(), "");
    }
}

/// Writes a redirect, and returns the workload that carries it. A redirect to HTTPS needs no route, only TLS.
fn redirect_owner<'a>(
    field: Field<'a>,
    hosts: &[&'a str],
    routes: &mut KubeRoutes<'a>,
    draft: &StackDraft<'a>,
    out: &mut YamlNode,
) -> Option<usize> {
    let (scheme, port, path) = (
        field.get("scheme").text(),
        field.get("port").port(),
        field.get("path"),
    );
    path.get("type").word(&["ReplaceFullPath"]);
    let (path, status) = (path.get("replaceFullPath").or_empty(), field.get("statusCode"));
    let host = match (field.get("hostname").text(), hosts) {
        (None, _) if scheme == Some("https") && path.is_empty() && port.is_none_or(|port| port == 443) => {
            routes.secured.extend(hosts.iter().map(|host| (*host, None)));
            return None;
        }
        (Some(host), _) | (None, &[host]) => host,
        (None, []) => return None,
        (None, _) => {
            field.problem("needs a hostname, because the route has several");
            return None;
        }
    };
    if !matches!(status.number(), Some(301 | 308)) {
        status.warn("the redirect is permanent, with the status 308");
    }
    let scheme = scheme.map_or(String::new(), |scheme| format!("{scheme}://"));
    let port = port.map_or(String::new(), |port| format!(":{port}"));
    out.put("redirect_to", field.at(), &format!("{scheme}{host}{port}{path}"));
    let owner = draft
        .workloads
        .iter()
        .position(|workload| !workload.runs_to_end());
    if owner.is_none() {
        field.problem("a redirect belongs to a workload that is no job: add one to the manifests");
    }
    owner
}
