//! Checks the routes and the network policy of one service.

mod rules;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::{Problems, SpecPart, SpecProblem, duration, is_on_host};
use crate::InvalidValue;
use crate::fields::EncodedSize;
use crate::spec::{
    LoginAddress, ROUTE_HOST_LABEL, ROUTE_PATH_LABEL, ROUTE_PORT_LABEL, ROUTE_PORTS, Route, RouteAuth,
    ServiceSpec, check_name,
};

/// Maximum number of routes of one service. The service is one object in the log.
const ROUTES_MAX: usize = 1_000;
/// Maximum length of a host name, and of one of its labels (RFC 1035).
const HOST_MAX: (usize, usize) = (253, 63);
/// Maximum length of a path or URL in a route, in bytes. Every node keeps all routes in memory.
const URL_MAX: usize = 1_024;
/// Maximum number of subnets in `allow`. The proxy compares each request with all of them.
const SUBNETS_MAX: usize = 256;
/// Maximum number of headers that a forward login passes on or that a rule sets, and the maximum length of their names.
const HEADERS_MAX: (usize, usize) = (32, 128);
/// Maximum number of names in `allow_from`: as many as a stack has services.
const ALLOWED_MAX: usize = 500;
/// Shortest timeout of a route. With a shorter one, hardly any request could succeed.
const TIMEOUT_MIN: Duration = Duration::from_millis(10);
/// Headers that describe a message or its connection. A copy from the answer of a login would damage the request.
const FRAMING_HEADERS: [&str; 8] = [
    "connection",
    "content-length",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Checks the routes of a service, and the settings that need routes or exclude them.
pub fn routes(spec: &ServiceSpec) -> Vec<SpecProblem> {
    let mut out = Problems::of("service", &spec.name);
    check(spec, &mut out);
    out.all
}

/// The part of a spec and its entry from which the route at `index` of the effective routes comes.
pub(super) fn source(spec: &ServiceSpec, index: usize) -> (SpecPart, String) {
    match spec.routes.get(index) {
        Some(route) => (SpecPart::Routes, route.name()),
        None => (SpecPart::Labels, ROUTE_HOST_LABEL.to_owned()),
    }
}

pub(super) fn check(spec: &ServiceSpec, out: &mut Problems<'_>) {
    labels(spec, out);
    out.note(SpecPart::Autoscale, scaling(spec));
    out.note_entry(SpecPart::Update, "canary_judge", judge(spec));
    let routes = spec.effective_routes();
    if routes.is_empty() {
        return;
    }
    let (part, _) = source(spec, 0);
    if routes.len() > ROUTES_MAX {
        return out.add(part, format!(
            "the service has more than {ROUTES_MAX} routes, which is the maximum: use a wildcard such as *.example.com"
        ));
    }
    if let Some(why) = cannot_answer(spec) {
        return out.add(part, format!("the service cannot have routes, because it {why}"));
    }
    out.note(part, rules::total_size(&routes));
    let mut names = BTreeSet::new();
    for (index, route) in routes.iter().enumerate() {
        let name = route.name();
        let problem = if names.insert(name.clone()) {
            one(spec, route).err()
        } else {
            Some("the service has this route twice: remove one, but keep its login and other rules, which apply to both HTTP and HTTPS".into())
        };
        if let Some(why) = problem {
            let (part, entry) = source(spec, index);
            let name = name.escape_debug().to_string();
            out.add_entry(part, entry, format!("route \"{name:.300}\": {why}"));
        }
    }
}

/// The size of the rules of a route, in bytes.
pub(super) fn rules_size(route: &Route) -> usize {
    if route.rules.is_empty() {
        0
    } else {
        route.rules.encoded_size()
    }
}

/// Why the tasks of a service can get no requests, as the end of a sentence.
pub fn cannot_answer(spec: &ServiceSpec) -> Option<&'static str> {
    if spec.mode.is_job() {
        Some("is a job, whose tasks end: use the mode replicated or global")
    } else if spec.task.no_network {
        Some("is in the network none: give it a network")
    } else {
        None
    }
}

fn labels(spec: &ServiceSpec, out: &mut Problems<'_>) {
    for (key, value) in (spec.labels.iter()).filter(|(key, _)| key.starts_with("rswarm.http.")) {
        let why = if ![ROUTE_HOST_LABEL, ROUTE_PATH_LABEL, ROUTE_PORT_LABEL].contains(&key.as_str()) {
            format!("is unknown: a route has {ROUTE_HOST_LABEL}, {ROUTE_PATH_LABEL} and {ROUTE_PORT_LABEL}")
        } else if !spec.labels.contains_key(ROUTE_HOST_LABEL) {
            format!("has no effect without a host: add the label {ROUTE_HOST_LABEL}")
        } else if key == ROUTE_PORT_LABEL && !value.parse::<u16>().is_ok_and(|port| port != 0) {
            "is not a port: give a number from 1 to 65535".into()
        } else {
            continue;
        };
        out.add_entry(SpecPart::Labels, key, format!("the label {key:.80} {why}"));
    }
}

fn scaling(spec: &ServiceSpec) -> Result<(), String> {
    let Some(rule) = &spec.autoscale else {
        return Ok(());
    };
    let why = if rule.requests.is_some() && !spec.has_routes() {
        "autoscale by requests counts the requests of routes: add a route"
    } else if rule.min == 0 && !spec.has_routes() {
        "autoscale with min 0 needs a route, whose first request wakes the service: add one, or set min to at least 1"
    } else if rule.min == 0 && !spec.endpoint.ports.is_empty() {
        "autoscale with min 0 does not work with published ports, whose clients cannot wake the service: remove them, or set min to at least 1"
    } else {
        return Ok(());
    };
    Err(why.into())
}

fn judge(spec: &ServiceSpec) -> Result<(), String> {
    if spec.update.judges_canaries && !spec.has_routes() {
        return Err("canary_judge auto judges canaries by the requests of routes: add a route, or promote them yourself".into());
    }
    Ok(())
}

fn one(spec: &ServiceSpec, route: &Route) -> Result<(), String> {
    if !route.is_for_any_host() {
        host(&route.host)?;
    }
    path(&route.path)?;
    rules::check(route)?;
    if is_on_host(spec) && ROUTE_PORTS.contains(&route.port) {
        return Err(format!(
            "in the network host, port {} is that of the proxy itself: let the service listen on another port",
            route.port
        ));
    }
    if !route.redirect_to.is_empty() {
        redirect(route)?;
    }
    if let Some(timeout) = route.timeout {
        duration("timeout", timeout)?;
        if timeout < TIMEOUT_MIN {
            return Err("the timeout is shorter than 10ms: give a longer time, such as 30s".into());
        }
    }
    if route.allow.len() > SUBNETS_MAX {
        return Err(format!(
            "allow has more than {SUBNETS_MAX} subnets, which is the maximum"
        ));
    }
    for secret in route.secrets() {
        check_name("secret", secret).map_err(|error| error.to_string())?;
    }
    match &route.auth {
        Some(RouteAuth::Forward { url, headers }) => login(url, headers),
        Some(RouteAuth::Named { name }) => check_name("login", name).map_err(|error| error.to_string()),
        Some(RouteAuth::Basic { .. }) | None => Ok(()),
    }
}

/// Checks the host name, wildcard or IP address of a route.
///
/// # Errors
/// Why it is none, and what to write.
pub fn host(host: &str) -> Result<(), InvalidValue> {
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if let Ok(address) = bare.unwrap_or(host).parse::<IpAddr>() {
        // Requests are matched by the text of their `Host` header.
        let form = match address {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("[{address}]"),
        };
        return (form == host)
            .then_some(())
            .ok_or(InvalidValue(format!("write the address as {form}")));
    }
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_label = |label: &str| {
        (1..=HOST_MAX.1).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && (label.bytes()).all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    let is_number = |label: &str| label.bytes().all(|b| b.is_ascii_digit());
    let why = if host.is_empty() {
        "the host is missing: give a name such as shop.example.com"
    } else if host.contains("://") || ["http:", "https:"].contains(&host) {
        "the host has a scheme: leave it out, a route serves HTTPS and HTTP"
    } else if host.contains(',') {
        "the host has a comma: write one route for each host"
    } else if host.contains('/') {
        "the host has a path: give the path as a setting of its own"
    } else if host.contains(':') {
        "the host has a port: leave it out, clients use 80 and 443, and the setting port names the port of the tasks"
    } else if !host.is_ascii() {
        "the host is not ASCII: write its Punycode form, such as xn--bcher-kva.example for bücher.example"
    } else if name.contains('*') {
        "a wildcard must be the whole first label, as in *.example.com"
    } else if host.len() > HOST_MAX.0 {
        "the host is longer than 253 characters"
    } else if !name.split('.').all(is_label) || name.rsplit('.').next().is_some_and(is_number) {
        "the host is not a DNS name or an IP address: each label has 1 to 63 letters, digits or inner hyphens"
    } else {
        return Ok(());
    };
    Err(why.into())
}

/// Accepts only paths that the proxy leaves as they are when it normalizes a request.
fn path(path: &str) -> Result<(), String> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"/-._~!$&'()+,;=:@".contains(&b);
    let is_odd = |segment: &str| matches!(segment, "" | ".") || segment.contains("..");
    let why = if path.is_empty() {
        return Ok(());
    } else if !path.starts_with('/') {
        "the path must begin with a slash, such as /api".into()
    } else if path.len() > URL_MAX {
        format!("the path is longer than {URL_MAX} characters")
    } else if path.contains('*') {
        "the path is no pattern: /api matches /api and everything below it".into()
    } else if !path.bytes().all(is_plain) {
        "the path can have only letters, digits and /-._~!$&'()+,;=:@, and no query".into()
    } else if path.split('/').skip(1).any(is_odd) {
        "the path has an empty segment, . or ..: write it in its shortest form".into()
    } else {
        return Ok(());
    };
    Err(why)
}

/// Whether a text can be the name of a header or a method.
fn is_token(text: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    (1..=HEADERS_MAX.1).contains(&text.len()) && text.bytes().all(is_plain)
}

fn redirect(route: &Route) -> Result<(), String> {
    let target = route.redirect_to.as_str();
    let plain = ["https://", "http://"]
        .iter()
        .find_map(|scheme| target.strip_prefix(scheme));
    let (authority, path) =
        (plain.unwrap_or(target).split_once('/')).unwrap_or((plain.unwrap_or(target), ""));
    let with_port = (authority.rsplit_once(':')).filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = with_port.map_or(authority, |(name, _)| name);
    let is_text = target.len() <= URL_MAX && target.bytes().all(|b| b.is_ascii_graphic());
    if !is_text || name.contains('*') || host(name).is_err() {
        return Err(format!(
            "redirect_to must be a host or a URL of at most {URL_MAX} characters, such as www.example.com or https://example.com/new"
        ));
    }
    if path.is_empty() && authority.eq_ignore_ascii_case(&route.host) {
        return Err("redirect_to leads back to this route: name another host, or a path. HTTP is redirected to HTTPS without it".into());
    }
    Ok(())
}

pub(super) fn login(url: &str, headers: &[String]) -> Result<(), String> {
    if url.len() > URL_MAX || LoginAddress::parse(url).is_none() {
        return Err(format!(
            "the forward login must be http://SERVICE[:PORT]/PATH with a service of the cluster, without TLS and with at most {URL_MAX} characters"
        ));
    }
    let (count, _) = HEADERS_MAX;
    if headers.len() > count {
        return Err(format!(
            "the forward login passes on more than {count} headers, which is the maximum"
        ));
    }
    for name in headers {
        if !is_token(name) {
            return Err(format!(
                "\"{name:.80}\" is not the name of a header, such as X-User"
            ));
        }
        if FRAMING_HEADERS.iter().any(|own| name.eq_ignore_ascii_case(own)) {
            return Err(format!(
                "the forward login cannot set the header {name}: remove it"
            ));
        }
    }
    Ok(())
}

pub(super) fn allow_from(spec: &ServiceSpec, out: &mut Problems<'_>) {
    let Some(names) = &spec.allow_from else { return };
    if names.len() > ALLOWED_MAX {
        let why = format!("allow_from names more than {ALLOWED_MAX} services, which is the maximum");
        return out.add(SpecPart::AllowFrom, why);
    }
    if is_on_host(spec) {
        let why = "allow_from cannot protect a service in the network host: remove it, and use the firewall of the hosts";
        return out.add(SpecPart::AllowFrom, why);
    }
    for name in names {
        let checked = check_name("service", name).map_err(|error| format!("allow_from: {error}"));
        out.note_entry(SpecPart::AllowFrom, name, checked);
    }
}
