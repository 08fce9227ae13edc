//! Turns Ingresses into routes.

use super::field::Field;
use super::nginx::{self, NginxSettings};
use super::routes::{KubeRoutes, certificate, given_host, write_path};
use super::{StackDraft, annotations};
use crate::node::YamlNode;

pub(super) fn add<'a>(routes: &mut KubeRoutes<'a>, draft: &mut StackDraft<'a>) {
    let mut defaults = Vec::new();
    for object in draft.all("Ingress") {
        let (spec, settings, mut hosts) = (object.spec(), nginx::read(object, draft), Vec::new());
        annotations::check_class(spec.get("ingressClassName"));
        for rule in spec.get("rules").items() {
            let Some(host) = rule.get("host").text().or_else(|| given_host(rule, draft)) else {
                rule.get("http").accept();
                continue;
            };
            hosts.push(host);
            for entry in rule.get("http").get("paths").items() {
                let mut out = path(entry, &settings);
                if let Some(workload) = backend(entry.get("backend"), routes, draft, &mut out) {
                    routes.add(entry, host, workload, &out);
                    if settings.rewrite.is_some_and(|target| target.or_empty() == "/")
                        && out.get("strip_path").is_some()
                        && out.get("exact").is_none()
                    {
                        routes.widened.push((entry, workload, out));
                    }
                }
            }
        }
        let default = either(spec.get("defaultBackend"), spec.get("backend"));
        if default.is_set() {
            if hosts.is_empty() {
                hosts.extend(given_host(default, draft));
            }
            let mut out = settings.route;
            if let Some(workload) = backend(default, routes, draft, &mut out) {
                defaults.push((default, hosts.clone(), workload, out));
            }
        }
        for tls in spec.get("tls").items() {
            let (listed, secret) = (
                tls.get("hosts").texts(),
                certificate(object, tls.get("secretName"), draft),
            );
            let covered = if listed.is_empty() { &hosts } else { &listed };
            routes
                .secured
                .extend(covered.iter().map(|host| (*host, secret.clone())));
        }
        // `tls` cannot list the host of `--host`.
        hosts.retain(|host| {
            settings.needs_tls || (Some(*host) == draft.options.host && !spec.get("tls").is_empty())
        });
        routes.secured.extend(hosts.iter().map(|host| (*host, None)));
    }
    for (field, hosts, workload, out) in defaults {
        for host in hosts {
            if !routes.has_all_paths(host) {
                routes.add(field, host, workload, &out);
            }
        }
    }
}

fn either<'a>(usual: Field<'a>, other: Field<'a>) -> Field<'a> {
    if other.is_empty() {
        return usual;
    }
    if !usual.is_empty() {
        usual.refuse("is given in two ways: remove one");
    }
    other
}

/// Also reads the fields of `v1beta1`.
fn backend(
    field: Field<'_>,
    routes: &KubeRoutes<'_>,
    draft: &StackDraft<'_>,
    out: &mut YamlNode,
) -> Option<usize> {
    let service = field.get("service");
    let port = either(service.get("port").get("number"), service.get("port").get("name"));
    routes.backend(
        either(service.get("name"), field.get("serviceName")),
        either(port, field.get("servicePort")),
        draft,
        out,
    )
}

fn path(entry: Field<'_>, settings: &NginxSettings<'_>) -> YamlNode {
    let (field, mut out) = (entry.get("path"), settings.route.clone());
    let kind = entry
        .get("pathType")
        .word(&["ImplementationSpecific", "Prefix", "Exact"]);
    // The usual ways to say "and all below", each with the target that keeps only this rest.
    let endings = [
        ("(/|$)(.*)", "/$2"),
        ("/?(.*)", "/$1"),
        ("/(.*)", "/$1"),
        ("/.*", ""),
        ("/*", ""),
    ];
    let text = field.or_empty();
    let found = endings
        .iter()
        .find_map(|(end, rest)| Some((text.strip_suffix(end)?, *rest)));
    let (prefix, rest) = found.filter(|_| kind != "Exact").unwrap_or((text, "/"));
    write_path(field, prefix, kind == "Exact", &mut out);
    let has_path = out.get("path").is_some();
    if let Some(target) = settings.rewrite {
        if target.or_empty() != rest {
            target.problem("can only remove the prefix: write /$2 for a path such as /api(/|$)(.*)");
        } else if has_path {
            out.put("strip_path", target.at(), "true");
        }
    }
    let is_protected = out.get("auth").is_some() || out.get("allow").is_some();
    if is_protected && has_path && (kind == "ImplementationSpecific" || settings.has_patterns) {
        field.warn("protects only whole segments: /admin covers /admin/x, but not /admin.php");
    }
    out
}
