//! Checks the rules of a route, its TLS, and that its keys fit each other.

use std::net::Ipv4Addr;
use std::time::Duration;

use super::{FRAMING_HEADERS, HEADERS_MAX, SUBNETS_MAX, URL_MAX, host, is_token, path, rules_size};
use crate::check::duration;
use crate::spec::{
    Cors, ErrorPage, HeaderRules, Hsts, LoginAddress, PageSource, ROUTE_PAGE_MAX, ROUTE_RULES_MAX, RateLimit,
    Route, RouteProtocol, RouteTls, TaskTls,
};

/// Maximum size of the headers that a route adds to one message, in bytes. Many servers and clients refuse a larger head.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// Maximum number of entries in a list of `cors` or `error_pages`. The proxy walks through them for a request.
const ENTRIES_MAX: usize = 64;
/// Maximum average and burst of a rate limit. With the shortest period, two requests are one nanosecond apart.
const REQUESTS_MAX: u32 = 1_000_000;
/// Shortest period of a rate limit.
const PERIOD_MIN: Duration = Duration::from_millis(1);
/// Longest time for which browsers are asked to remember something. Messages store it in nanoseconds.
const AGE_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
/// The rules that have an effect only if tasks answer.
const KEYS_FOR_TASKS: [&str; 5] = [
    "headers.request",
    "compress",
    "max_body",
    "raw_path",
    "add_prefix",
];

fn refuse_if(is_wrong: bool, why: &str) -> Result<(), String> {
    if is_wrong { Err(why.into()) } else { Ok(()) }
}

fn at_most(count: usize, max: usize, what: &str, unit: &str) -> Result<(), String> {
    if count > max {
        return Err(format!("{what} has more than {max} {unit}, which is the maximum"));
    }
    Ok(())
}

pub(super) fn total_size(routes: &[Route]) -> Result<(), String> {
    let size = routes.iter().map(rules_size).sum();
    at_most(
        size,
        ROUTE_RULES_MAX,
        "the service",
        "bytes of pages and rules in its routes",
    )
    .map_err(|why| format!("{why}: let a service deliver the pages, with url"))
}

pub(super) fn check(route: &Route) -> Result<(), String> {
    unused_keys(route)?;
    client_tls(route)?;
    (route.task_tls.iter()).try_for_each(|tls| task_tls(tls, &route.host))?;
    let rules = &route.rules;
    headers("headers.request", &rules.request_headers, true)?;
    headers("headers.response", &rules.response_headers, false)?;
    if let Some(hsts) = &rules.hsts {
        refuse_if(
            hsts.max_age > AGE_MAX,
            "the max_age of hsts is longer than 100 years",
        )?;
        refuse_if(
            rules.response_headers.contains_key(Hsts::HEADER),
            "hsts and headers.response both set Strict-Transport-Security: remove one",
        )?;
    }
    rules.cors.iter().try_for_each(cors)?;
    at_most(rules.error_pages.len(), ENTRIES_MAX, "error_pages", "pages")?;
    rules.error_pages.iter().try_for_each(error_page)?;
    if let Some(maintenance) = &rules.maintenance {
        html("the page of maintenance", &maintenance.page)?;
        at_most(maintenance.except.len(), SUBNETS_MAX, "maintenance", "subnets")?;
    }
    rules.rate_limit.iter().try_for_each(rate_limit)?;
    refuse_if(
        rules.max_body == Some(0),
        "max_body is 0: give a size such as 10m, or remove the key for no limit",
    )?;
    path(&rules.add_prefix).map_err(|why| format!("add_prefix: {why}"))
}

/// Refuses the keys that the kind of the route would ignore.
fn unused_keys(route: &Route) -> Result<(), String> {
    let is_redirect = !route.redirect_to.is_empty();
    let mut rules = route.rules.keys();
    let (unused, kind) = if route.protocol == RouteProtocol::Tcp {
        let of_http = [
            (!route.path.is_empty(), "path"),
            (route.exact, "exact"),
            (route.strip_path, "strip_path"),
            (route.sticky, "sticky"),
            (is_redirect, "redirect_to"),
            (route.auth.is_some(), "auth"),
        ];
        let own = of_http
            .into_iter()
            .find_map(|(is_set, key)| is_set.then_some(key));
        (own.or(rules.next()), "a TCP route, which reads no requests")
    } else if is_redirect {
        let own = route.task_tls.as_ref().map(|_| "task_tls");
        (
            own.or(rules.find(|key| KEYS_FOR_TASKS.contains(key))),
            "a redirect, which reaches no task",
        )
    } else {
        return Ok(());
    };
    unused.map_or(Ok(()), |key| {
        Err(format!("{key} has no effect on {kind}: remove it"))
    })
}

fn client_tls(route: &Route) -> Result<(), String> {
    let is_tcp = route.protocol == RouteProtocol::Tcp;
    let is_address = route.host.starts_with('[') || route.host.parse::<Ipv4Addr>().is_ok();
    refuse_if(
        is_tcp && (is_address || route.tls == RouteTls::Off),
        "clients choose a TCP route by the name in their TLS handshake: give it a host name and TLS, or publish a port",
    )?;
    refuse_if(
        route.tls == RouteTls::Passthrough && (!is_tcp || route.task_tls.is_some()),
        "with tls passthrough, the tasks get the bytes of the client unchanged: use the protocol tcp, without task_tls",
    )?;
    refuse_if(
        route.is_for_any_host() && route.tls_secret().is_some(),
        "a route for any host has the default certificate: name the secret with `rswarm swarm update --default-certificate`",
    )
}

fn task_tls(tls: &TaskTls, route_host: &str) -> Result<(), String> {
    let name = &tls.server_name;
    refuse_if(
        !name.is_empty() && (name.contains('*') || host(name).is_err()),
        "the server_name of task_tls must be one host name, such as api.internal",
    )?;
    refuse_if(
        name.is_empty() && route_host.contains('*') && !tls.insecure_skip_verify,
        "the host is a wildcard, so task_tls needs the name in the certificate of the tasks: add server_name",
    )?;
    refuse_if(
        tls.insecure_skip_verify && !tls.ca_secret.is_empty(),
        "task_tls has a ca, but insecure_skip_verify accepts any certificate: remove one",
    )
}

/// A value may be secret, so no message shows it.
fn headers(key: &str, all: &HeaderRules, is_request: bool) -> Result<(), String> {
    at_most(all.len(), HEADERS_MAX.0, key, "headers")?;
    let size = all.iter().map(|(name, value)| name.len() + value.len()).sum();
    at_most(size, HEADER_BYTES_MAX, key, "bytes")?;
    for (name, value) in all {
        let is = |other: &str| name.eq_ignore_ascii_case(other);
        let why = if !is_token(name) {
            "is not the name of a header, such as X-User"
        } else if value.contains(|c: char| c.is_control() && c != '\t') {
            "has a line break or another control character in its value: write it as one line"
        } else if value.trim() != value.as_str() {
            "has a space at an end of its value: remove it"
        } else if is_request && is("host") {
            if is_authority(value) {
                continue;
            }
            "needs the value HOST[:PORT], and cannot be removed"
        } else if is("proxy-connection") || FRAMING_HEADERS.into_iter().any(is) {
            "describes the connection or the length of a message, so only the proxy sets it: remove it"
        } else {
            continue;
        };
        let name = name.escape_debug().to_string();
        return Err(format!("{key}: \"{name:.80}\" {why}"));
    }
    Ok(())
}

/// Whether a text is `HOST[:PORT]`.
fn is_authority(text: &str) -> bool {
    let with_port = (text.rsplit_once(':')).filter(|(_, port)| port.parse::<u16>().is_ok());
    !text.contains('*') && host(with_port.map_or(text, |(name, _)| name)).is_ok()
}

fn cors(cors: &Cors) -> Result<(), String> {
    let is_origin = |text: &str| {
        let parts = text.split_once("://");
        parts.is_some_and(|(scheme, rest)| is_token(scheme) && is_authority(rest))
            && !text.contains(|c: char| c.is_ascii_uppercase())
    };
    let origin = "an origin in lower case and without a path, such as https://app.example.com";
    cors_list("cors.origins", &cors.origins, is_origin, origin)?;
    cors_list("cors.methods", &cors.methods, is_token, "one method, such as PUT")?;
    for (key, names) in [("cors.headers", &cors.headers), ("cors.expose", &cors.expose)] {
        cors_list(key, names, is_token, "the name of one header, such as X-User")?;
    }
    refuse_if(
        cors.origins.is_empty(),
        "cors has no origin: name one, such as https://app.example.com, or * for all",
    )?;
    refuse_if(
        cors.credentials && cors.origins.iter().any(|origin| origin == "*"),
        "cors with credentials and the origin * would let every site act as your users: name the origins",
    )?;
    refuse_if(
        cors.max_age > Some(AGE_MAX),
        "the max_age of cors is longer than 100 years",
    )
}

fn cors_list(key: &str, all: &[String], is_valid: fn(&str) -> bool, wanted: &str) -> Result<(), String> {
    at_most(all.len(), ENTRIES_MAX, key, "entries")?;
    let wrong = all.iter().find(|text| *text != "*" && !is_valid(text));
    let wrong = wrong.map(|text| text.escape_debug().to_string());
    wrong.map_or(Ok(()), |text| {
        Err(format!("{key}: \"{text:.80}\" is not {wanted}"))
    })
}

fn error_page(page: &ErrorPage) -> Result<(), String> {
    at_most(
        page.statuses.len(),
        ENTRIES_MAX,
        "an error page",
        "statuses and ranges",
    )?;
    let has_other =
        (page.statuses.iter()).any(|all| all.is_empty() || *all.start() < 400 || *all.end() > 599);
    refuse_if(
        has_other || page.statuses.is_empty(),
        "an error page needs statuses from 400 to 599, such as 404,500-599",
    )?;
    match &page.source {
        PageSource::Html(text) => html("an error page", text),
        PageSource::Url(url) => {
            at_most(url.len(), URL_MAX, "the url of an error page", "characters")?;
            let has_odd_character = url
                .replace("{status}", "")
                .replace("{url}", "")
                .contains(['{', '}', '"', '<', '>', '`']);
            refuse_if(
                has_odd_character || LoginAddress::parse(url).is_none(),
                "the url of an error page must be http://SERVICE[:PORT]/PATH with a service of the cluster; its placeholders are {status} and {url}",
            )
        }
    }
}

fn html(what: &str, text: &str) -> Result<(), String> {
    at_most(text.len(), ROUTE_PAGE_MAX, what, "bytes")?;
    if text.contains(|c: char| c.is_ascii_control() && !c.is_ascii_whitespace()) {
        return Err(format!(
            "{what} has a control character: write it as HTML in UTF-8"
        ));
    }
    Ok(())
}

fn rate_limit(limit: &RateLimit) -> Result<(), String> {
    if [limit.average, limit.burst]
        .iter()
        .any(|n| !(1..=REQUESTS_MAX).contains(n))
    {
        return Err(format!(
            "the average and the burst of rate_limit must be from 1 to {REQUESTS_MAX}"
        ));
    }
    refuse_if(
        limit.period < PERIOD_MIN,
        "the period of rate_limit is shorter than 1ms",
    )?;
    duration("period of rate_limit", limit.period)?;
    duration(
        "time in which rate_limit regains its burst",
        limit.period / limit.average * limit.burst,
    )
}
