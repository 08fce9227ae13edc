//! Writes the routes and logins of a service.

use ipnet::IpNet;
use model::Bytes;
use model::spec::{PageSource, Route, RouteAuth, RouteRules, RouteTls, ServiceSpec, format_statuses};
use serde_yaml::Value;

use super::declarations::Declarations;
use super::mapping::{YamlMapping, duration, pairs, size};
use crate::grammar::protocol_word;

/// URLs keep the full names of their services, which a file may use too.
pub(super) fn routes(all: &[Route], declarations: &mut Declarations<'_>) -> Vec<YamlMapping> {
    all.iter().map(|one| route(one, declarations)).collect()
}

pub(super) fn logins(spec: &ServiceSpec, declarations: &mut Declarations<'_>) -> YamlMapping {
    (spec.logins.iter()).fold(YamlMapping::default(), |all, (name, auth)| {
        all.with(name, login(auth, declarations))
    })
}

fn login(auth: &RouteAuth, declarations: &mut Declarations<'_>) -> YamlMapping {
    let new = YamlMapping::default();
    match auth {
        RouteAuth::Basic { secret } => new.with("basic", declarations.secret(secret)),
        RouteAuth::Forward { url, headers } => {
            new.with("forward", url.as_str()).with("headers", headers.clone())
        }
        RouteAuth::Named { name } => new.with("use", name.as_str()),
    }
}

fn subnets(all: &[IpNet]) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}

fn route(route: &Route, declarations: &mut Declarations<'_>) -> YamlMapping {
    let new = YamlMapping::default;
    let auth = route.auth.as_ref().map(|auth| login(auth, declarations));
    let tls: Value = match &route.tls {
        RouteTls::Auto => "".into(),
        RouteTls::Off => "off".into(),
        RouteTls::Passthrough => "passthrough".into(),
        RouteTls::Secret(name) => new().with("secret", declarations.secret(name)).into(),
    };
    let task_tls = route.task_tls.as_ref().map(|checks| {
        new()
            .with("server_name", checks.server_name.as_str())
            .maybe("ca", route.ca_secret().map(|name| declarations.secret(name)))
            .with("insecure_skip_verify", checks.insecure_skip_verify)
    });
    new()
        .with("host", route.host.as_str())
        .with("path", route.path.as_str())
        .with("exact", route.exact)
        .with("port", route.port)
        .maybe("protocol", protocol_word(route))
        .with("strip_path", route.strip_path)
        .with("sticky", route.sticky)
        .with("redirect_to", route.redirect_to.as_str())
        .maybe("timeout", route.timeout.map(duration))
        .with("allow", subnets(&route.allow))
        .maybe("auth", auth)
        .with("tls", tls)
        .maybe("task_tls", task_tls)
        .and(rules(&route.rules))
}

fn rules(rules: &RouteRules) -> YamlMapping {
    let new = YamlMapping::default;
    let headers = new()
        .with("request", pairs(&rules.request_headers))
        .with("response", pairs(&rules.response_headers));
    let hsts = rules.hsts.map(|hsts| {
        new()
            .with("max_age", duration(hsts.max_age))
            .with("include_subdomains", hsts.include_subdomains)
            .with("preload", hsts.preload)
    });
    let cors = rules.cors.clone().map(|cors| {
        new()
            .with("origins", cors.origins)
            .with("methods", cors.methods)
            .with("headers", cors.headers)
            .with("expose", cors.expose)
            .with("credentials", cors.credentials)
            .maybe("max_age", cors.max_age.map(duration))
    });
    let pages = rules.error_pages.iter().map(|page| {
        let entry = new().with("status", format_statuses(&page.statuses));
        match &page.source {
            PageSource::Html(html) => entry.with("html", html.as_str()),
            PageSource::Url(url) => entry.with("url", url.as_str()),
        }
    });
    let maintenance = rules.maintenance.as_ref().map(|closed| {
        new()
            .with("html", closed.page.as_str())
            .with("except", subnets(&closed.except))
    });
    let rate_limit = rules.rate_limit.map(|limit| {
        new()
            .with("average", limit.average)
            .duration("period", limit.period)
            .unless("burst", limit.burst, &limit.average)
    });
    new()
        .with("headers", headers)
        .maybe("hsts", hsts)
        .maybe("cors", cors)
        .with("compress", rules.compress)
        .with("error_pages", pages.collect::<Vec<_>>())
        .maybe("maintenance", maintenance)
        .maybe("rate_limit", rate_limit)
        .maybe("max_body", rules.max_body.map(Bytes).map(size))
        .with("raw_path", rules.raw_path)
        .with("add_prefix", rules.add_prefix.as_str())
}
