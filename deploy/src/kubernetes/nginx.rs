//! Turns the annotations of ingress-nginx into the keys of a route.

use super::field::Field;
use super::{KubeObject, StackDraft, annotations, data, route_annotation, traefik_annotations};
use crate::node::YamlNode;

const PREFIX: &str = "nginx.ingress.kubernetes.io/";
/// Beginnings of the annotations that only tune nginx.
const TUNING: &str = "proxy-buffer proxy-busy-buffers-size proxy-request-buffering proxy-max-temp-file-size proxy-connect-timeout \
    proxy-send-timeout proxy-http-version proxy-next-upstream client-body-buffer-size session-cookie- affinity-mode auth-realm \
    load-balance service-upstream enable-access-log enable-opentelemetry";

/// What the annotations of an Ingress say about all its paths.
pub(super) struct NginxSettings<'a> {
    pub route: YamlNode,
    pub rewrite: Option<Field<'a>>,
    /// Whether nginx would read the paths as regular expressions.
    pub has_patterns: bool,
    /// Whether plain HTTP is forbidden, even without `tls`.
    pub needs_tls: bool,
}

/// The annotations that are not read yet.
struct UnreadAnnotations<'a>(Vec<(&'a str, Field<'a>)>);

impl<'a> UnreadAnnotations<'a> {
    fn take(&mut self, name: &str) -> Option<Field<'a>> {
        let index = self
            .0
            .iter()
            .position(|(key, _)| key.strip_prefix(PREFIX) == Some(name))?;
        Some(self.0.remove(index).1).filter(|field| !field.is_empty())
    }

    fn is_true(&mut self, name: &str) -> bool {
        self.take(name).is_some_and(Field::is_true)
    }
}

pub(super) fn read<'a>(object: KubeObject<'a>, draft: &mut StackDraft<'a>) -> NginxSettings<'a> {
    let (mut all, mut route) = (
        UnreadAnnotations(object.annotations().entries()),
        YamlNode::mapping(object.root.at()),
    );
    // Charts repeat annotations with the prefix of older versions.
    let written = object.annotations().entries();
    all.0.retain(|(key, field)| {
        !written
            .iter()
            .any(|(other, same)| other.strip_prefix("nginx.") == Some(key) && same.text() == field.text())
    });
    login(&mut all, draft, &mut route);
    limits(&mut all, &mut route);
    transport(&mut all, &mut route);
    cors(&mut all, &mut route);
    route_annotation::take(&mut all.0, draft, &mut route);
    traefik_annotations::add_timeout(object, &mut route);
    let has_secure_router = traefik_annotations::take(&mut all.0);
    if let Some(field) = all.take("ssl-redirect")
        && !field.is_true()
        && !object.spec().get("tls").is_empty()
    {
        field.warn("ignored: a host with TLS always redirects HTTP to HTTPS");
    }
    let rewrite = all.take("rewrite-target");
    let (has_patterns, needs_tls) = (
        all.is_true("use-regex") || rewrite.is_some(),
        all.is_true("force-ssl-redirect") || has_secure_router,
    );
    let other_way = format!(
        ", or replace it by keys of a route, such as auth or allow, in the annotation {}",
        route_annotation::KEY
    );
    for (key, field) in all.0 {
        if key
            .strip_prefix(PREFIX)
            .is_some_and(|name| TUNING.split(' ').any(|start| name.starts_with(start)))
        {
            field.warn("ignored: rswarm's proxy has no such setting");
        } else {
            annotations::check(key, field, &other_way);
        }
    }
    NginxSettings {
        route,
        rewrite,
        has_patterns,
        needs_tls,
    }
}

fn list_to(field: Field<'_>, out: &mut YamlNode, path: &str) {
    for item in field.or_empty().trim().trim_end_matches(',').split(',') {
        out.push_text(path, field.at(), item.trim());
    }
}

fn login(all: &mut UnreadAnnotations<'_>, draft: &mut StackDraft<'_>, out: &mut YamlNode) {
    let Some(kind) = all.take("auth-type") else { return };
    kind.word(&["basic"]);
    if let Some(form) = all.take("auth-secret-type") {
        form.word(&["auth-file"]);
    }
    let Some(field) = all.take("auth-secret") else {
        return kind.problem("needs the annotation auth-secret with the name of a Secret");
    };
    let (namespace, name) = field
        .or_empty()
        .split_once('/')
        .unwrap_or((draft.namespace, field.or_empty()));
    if namespace != draft.namespace {
        return field.problem("names another namespace: add the Secret to these manifests");
    }
    let key = match draft
        .find("Secret", name)
        .map(|secret| (secret, data::entry(secret, "auth")))
    {
        Some((secret, Some(users))) => draft.declare(secret, users.key, users.field.at(), users.bytes()),
        Some((_, None)) => return field.problem(&format!("Secret/{name} has no key auth")),
        None => draft.external("secrets", &data::key_in_file(name, "auth"), field.at()),
    };
    out.put("auth.basic", field.at(), &key);
}

/// Of two annotations for one key, the second stays unread, and so is refused.
fn limits(all: &mut UnreadAnnotations<'_>, out: &mut YamlNode) {
    if let Some(field) = all
        .take("allowlist-source-range")
        .or_else(|| all.take("whitelist-source-range"))
    {
        list_to(field, out, "allow");
    }
    if let Some(field) = all
        .take("proxy-body-size")
        .filter(|size| !matches!(size.or_empty(), "0" | "0m"))
    {
        field.copy_to(out, "max_body");
    }
    let mut rates = [("limit-rps", "1s"), ("limit-rpm", "1m")].into_iter();
    if let Some((field, period)) = rates.find_map(|(name, period)| Some((all.take(name)?, period)))
        && let Some(average @ 1..) = field.number()
    {
        let factor = all
            .take("limit-burst-multiplier")
            .and_then(Field::number)
            .unwrap_or(5);
        out.put("rate_limit.average", field.at(), &average.to_string());
        out.put("rate_limit.period", field.at(), period);
        out.put(
            "rate_limit.burst",
            field.at(),
            &average.saturating_mul(factor).to_string(),
        );
    }
}

fn transport(all: &mut UnreadAnnotations<'_>, out: &mut YamlNode) {
    let protocol = all.take("backend-protocol");
    if all.is_true("ssl-passthrough") {
        out.put("protocol", out.at, "tcp");
        out.put("tls", out.at, "passthrough");
    } else if let Some(field) = protocol {
        let word = field.or_empty().to_uppercase();
        match word.as_str() {
            "HTTP" | "HTTPS" => {}
            "GRPC" | "GRPCS" => out.put("protocol", field.at(), "http2"),
            _ => field.problem("must be one of HTTP, HTTPS, GRPC, GRPCS"),
        }
        if word.ends_with('S') {
            // nginx checks a certificate only with proxy-ssl-verify, which is refused.
            out.put("task_tls.insecure_skip_verify", field.at(), "true");
        }
    }
    if let Some(field) = all.take("affinity") {
        field.word(&["cookie"]);
        out.put("sticky", field.at(), "true");
    }
    if let Some(field) = all.take("proxy-read-timeout") {
        out.put(
            "timeout",
            field.at(),
            &format!("{}s", field.or_empty().trim_end_matches('s')),
        );
    }
    for (name, path) in [
        ("permanent-redirect", "redirect_to"),
        ("upstream-vhost", "headers.request.host"),
    ] {
        let Some(field) = all.take(name) else { continue };
        let text = field.or_empty().trim_end_matches("$request_uri");
        if text.contains('$') {
            field.problem("variables of nginx are not supported: write a fixed text");
        }
        out.put(path, field.at(), text);
    }
}

fn cors(all: &mut UnreadAnnotations<'_>, out: &mut YamlNode) {
    if !all.is_true("enable-cors") {
        return;
    }
    let has_credentials = all.take("cors-allow-credentials").is_none_or(Field::is_true);
    match all
        .take("cors-allow-origin")
        .filter(|field| field.or_empty() != "*")
    {
        Some(field) => {
            list_to(field, out, "cors.origins");
            out.put("cors.credentials", field.at(), &has_credentials.to_string());
        }
        None => out.push_text("cors.origins", out.at, "*"),
    }
    // Without a list a route allows all, so these are the defaults of nginx.
    for (name, path, default) in [
        (
            "cors-allow-methods",
            "cors.methods",
            "GET PUT POST DELETE PATCH OPTIONS",
        ),
        (
            "cors-allow-headers",
            "cors.headers",
            "DNT Keep-Alive User-Agent X-Requested-With If-Modified-Since Cache-Control Content-Type Range Authorization",
        ),
        ("cors-expose-headers", "cors.expose", ""),
    ] {
        match all.take(name) {
            Some(field) => list_to(field, out, path),
            None => default
                .split_whitespace()
                .for_each(|word| out.push_text(path, out.at, word)),
        }
    }
    if let Some(field) = all.take("cors-max-age") {
        field.seconds_to(out, "cors.max_age", 0);
    }
}
