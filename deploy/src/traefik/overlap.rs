//! Joins the routers for HTTP and HTTPS of one address, and checks that each request still meets the router that Traefik chose.

use std::collections::BTreeMap;

use super::candidate::{OmittedRouter, RouterRoute, Schemes};
use super::expression::{RuleExpression, parse};
use super::router::ROUTES_MAX;
use super::rule::covers;
use super::setting::Remark;
use crate::problem::Report;

/// A router for one of these paths serves the login of oauth2-proxy or Authentik and protects nothing, so a site stays open without it.
const LOGIN_PATHS: [&str; 2] = ["/oauth2", "/outpost.goauthentik.io"];

/// The routes that stay, each with its own host and path.
pub(super) fn join<'a>(
    mut all: Vec<RouterRoute<'a>>,
    omitted: &[OmittedRouter<'_>],
    report: &mut Report,
) -> Vec<RouterRoute<'a>> {
    let mut by_host: BTreeMap<String, Vec<RouterRoute<'a>>> = BTreeMap::new();
    // These add no route, but their priorities and prefixes count.
    let mut twins: Vec<RouterRoute<'a>> = Vec::new();
    let copies = copies_for_hosts(&all, omitted);
    all.extend(copies);
    close_redirected(&mut all);
    // A router for HTTPS comes before its twin for plain HTTP.
    all.sort_by_key(|new| new.schemes);
    for mut new in all {
        for other in omitted {
            if !takes_requests(other, &new) {
                continue;
            }
            let is_harmless = |path: &&str| new.route.auth.is_some() || LOGIN_PATHS.contains(path);
            if let Some(path) = shared_path(other).filter(is_harmless) {
                let why = format!(
                    "Traefik may prefer {} for {}{path}: convert the stack of that router with --traefik-config and this file, so that the login can return there",
                    other.rule.path, new.route.host
                );
                new.notes.push(new.rule.remark(why));
            } else {
                let why = format!(
                    "Traefik may prefer {}, which gets no route here: check whether that router protects this one",
                    other.rule.path
                );
                new.doubts.push(new.rule.remark(why));
                break;
            }
        }
        let kept = by_host.entry(new.route.host.to_ascii_lowercase()).or_default();
        match is_needed(&new, kept, report) {
            Ok(true) => kept.push(new),
            Ok(false) if new.wants_https && new.schemes != Schemes::Https => {}
            Ok(false) => {
                if let Some(old) = kept.iter().find(|old| old.route == new.route) {
                    new.priority = new.priority.max(old.priority);
                    twins.push(new);
                }
            }
            Err(remark) => remark.refuse(report),
        }
    }
    for (host, routes) in &by_host {
        let wider = by_host
            .iter()
            .filter(|(other, _)| *other != host && covers(other, host));
        let has_copy = |wide: &RouterRoute<'_>| {
            routes
                .iter()
                .any(|one| one.rule.path == wide.rule.path && one.matched == wide.matched)
        };
        let wider: Vec<&RouterRoute<'a>> = wider
            .flat_map(|(_, routes)| routes)
            .filter(|wide| !has_copy(wide))
            .collect();
        let has = |prefix: &str| {
            routes
                .iter()
                .any(|one| one.matched.prefix == prefix && !one.route.exact)
        };
        let twins_here = twins
            .iter()
            .filter(|twin| covers(&twin.route.host.to_ascii_lowercase(), host));
        let (own_twins, wider_twins): (Vec<&RouterRoute<'a>>, Vec<&RouterRoute<'a>>) =
            twins_here.partition(|twin| twin.route.host.eq_ignore_ascii_case(host));
        let routers = routes.iter().chain(own_twins.iter().copied());
        for inner in routers.clone() {
            let rank = |one: &RouterRoute<'_>| (one.route.path.len(), one.route.exact);
            let outer = routers.clone().filter(|outer| rank(outer) < rank(inner));
            for outer in outer.chain(wider.iter().chain(&wider_twins).copied()) {
                compare(inner, outer, report);
            }
            for path in &inner.matched.excluded {
                if !has(path) || path.trim_end_matches('/').len() <= inner.route.path.len() {
                    let why = format!(
                        "leaves out {path}, which a route can do only if a router of this stack has that PathPrefix: add one"
                    );
                    inner.rule.remark(why).refuse(report);
                }
            }
        }
        for outer in wider
            .iter()
            .filter(|_| !routes.is_empty() && !has("") && !has("/"))
        {
            outer
                .rule
                .remark(format!(
                    "no longer serves {host}, because that host has routes of its own"
                ))
                .warn(report);
        }
    }
    by_host.into_values().flat_map(keep_plain).collect()
}

/// A host stays at plain HTTP if Traefik has no TLS for it. Else all its routes get TLS, because a host has one setting.
fn keep_plain(mut routes: Vec<RouterRoute<'_>>) -> Vec<RouterRoute<'_>> {
    let is_plain = routes.iter().all(|one| one.lacks_tls && !one.wants_https);
    for one in &mut routes {
        if is_plain {
            one.schemes = Schemes::Http;
        } else if one.lacks_tls && !one.wants_https && one.schemes == Schemes::Both {
            let why =
                "has no TLS, and another router of its host has: its route redirects plain HTTP to HTTPS";
            one.notes.push(one.rule.remark(why));
        }
    }
    routes
}

/// The path that a router of another stack takes from all hosts, if it takes nothing else from them.
fn shared_path<'a>(other: &'a OmittedRouter<'_>) -> Option<&'a str> {
    let matches = other.matches.as_ref().filter(|_| other.is_converted_elsewhere)?;
    let mut wide = matches.iter().filter(|one| one.host.starts_with('*'));
    let path = wide.next()?.path();
    (!path.is_empty() && wide.next().is_none()).then_some(path)
}

/// A route for one host, in this stack or in another one.
struct HostPath<'a> {
    path: &'a str,
    priority: i64,
    schemes: Schemes,
}

/// A host with routes of its own gets none of a wildcard. So it gets a copy of each one with a path that Traefik prefers there, such
/// as the path to which a login returns.
fn copies_for_hosts<'a>(all: &[RouterRoute<'a>], omitted: &[OmittedRouter<'_>]) -> Vec<RouterRoute<'a>> {
    let own = all.iter().map(|one| {
        (
            &one.route.host,
            one.route.path.as_str(),
            one.priority,
            one.schemes,
        )
    });
    let of_others = omitted
        .iter()
        .filter(|other| other.is_converted_elsewhere)
        .flat_map(|other| {
            let matches = other.matches.iter().flatten();
            matches.map(|one| (&one.host, one.path(), other.priority, other.schemes))
        });
    let mut by_host: BTreeMap<String, Vec<HostPath<'_>>> = BTreeMap::new();
    for (host, path, priority, schemes) in own.chain(of_others).filter(|one| !one.0.starts_with('*')) {
        by_host
            .entry(host.to_ascii_lowercase())
            .or_default()
            .push(HostPath {
                path,
                priority,
                schemes,
            });
    }
    let pairs = (all.iter())
        .filter(|wide| {
            wide.route.host.starts_with('*')
                && !wide.route.path.is_empty()
                && wide.route.redirect_to.is_empty()
        })
        .flat_map(|wide| by_host.iter().map(move |(host, own)| (wide, host, own)));
    let preferred = pairs.filter(|(wide, host, own)| {
        let (pattern, path) = (wide.route.host.to_ascii_lowercase(), &wide.route.path);
        let is_served =
            pattern == "*" || host.split_once('.').map(|(_, rest)| rest) == pattern.strip_prefix("*.");
        let mut around = own.iter().filter(|one| path.starts_with(one.path));
        let has_scheme =
            own.iter().all(|one| one.schemes == Schemes::Http) == (wide.schemes == Schemes::Http);
        is_served && has_scheme && around.all(|one| one.priority < wide.priority && one.path != path)
    });
    let copies = preferred.take(ROUTES_MAX).map(|(wide, host, _)| {
        let mut copy = wide.clone();
        copy.route.host.clone_from(host);
        copy
    });
    copies.collect()
}

/// Whether a route adds something to the `kept` ones of its host.
fn is_needed<'a>(
    new: &RouterRoute<'a>,
    kept: &[RouterRoute<'a>],
    report: &mut Report,
) -> Result<bool, Remark> {
    let is_plain = new.schemes == Schemes::Http;
    if is_plain && new.wants_https {
        let is_for_all = new.route.host == "*" && new.route.path.is_empty();
        if is_for_all || kept.iter().any(|old| old.schemes != Schemes::Http) {
            return Ok(false);
        }
        // Its login, if any, belongs to a router that is not in these files.
        return new
            .rule
            .fail("only redirects to HTTPS, and no router of these files serves that");
    }
    let is_target = |old: &RouterRoute<'a>| {
        old.schemes == Schemes::Https && old.route.service == new.route.service && !new.is_stricter_than(old)
    };
    if new.schemes == Schemes::Both && new.wants_https && kept.iter().any(is_target) {
        return Ok(false);
    }
    let twin = kept
        .iter()
        .find(|old| old.route.path == new.route.path && old.route.exact == new.route.exact);
    let loses_plain_http =
        |twin: &RouterRoute<'a>| new.lacks_tls && !new.wants_https && twin.schemes == Schemes::Https;
    match twin {
        None => Ok(true),
        Some(twin) if twin.route == new.route && !new.is_stricter_than(twin) && !loses_plain_http(twin) => {
            Ok(false)
        }
        Some(twin)
            if (is_plain && twin.schemes == Schemes::Https)
                || (new.schemes == Schemes::Both && is_target(twin)) =>
        {
            let why = format!(
                "is left out: the route of {} redirects plain HTTP to HTTPS",
                twin.rule.path
            );
            new.rule.remark(why).warn(report);
            Ok(false)
        }
        Some(twin) => new.rule.fail(format!(
            "{} has the same host and path with other settings, and there can be only one route",
            twin.rule.path
        )),
    }
}

/// Whether Traefik matches some path with both of two paths, each with whether it is exact.
fn are_nested(a: (&str, bool), b: (&str, bool)) -> bool {
    a.0 == b.0 || (!b.1 && a.0.starts_with(b.0)) || (!a.1 && b.0.starts_with(a.0))
}

/// Whether a rule that no route can express may match a request for `host`.
fn may_match_host(rule: &RuleExpression, host: &str) -> bool {
    match rule {
        RuleExpression::All(parts) => parts.iter().all(|part| may_match_host(part, host)),
        RuleExpression::Any(parts) => parts.iter().any(|part| may_match_host(part, host)),
        RuleExpression::Call(name, values) if name.eq_ignore_ascii_case("host") => values
            .iter()
            .map(|value| value.to_ascii_lowercase())
            .any(|value| value.contains("{{") || covers(&value, host) || covers(host, &value)),
        RuleExpression::Call(..) | RuleExpression::Not(_) => true,
    }
}

/// Closes the routes for plain HTTP that would serve requests which Traefik redirects to HTTPS, where a login may wait.
fn close_redirected(all: &mut [RouterRoute<'_>]) {
    let redirects = all
        .iter()
        .filter(|one| one.wants_https && one.schemes != Schemes::Https);
    let redirects: Vec<RouterRoute<'_>> = redirects.cloned().collect();
    for redirect in redirects {
        let theirs = &redirect.route;
        let host = theirs.host.to_ascii_lowercase();
        // A route for HTTPS with a longer path still redirects its own requests.
        let is_replaced = all.iter().any(|one| {
            one.schemes != Schemes::Http && (&one.route.host, &one.route.path) == (&theirs.host, &theirs.path)
        });
        for plain in all
            .iter_mut()
            .filter(|one| one.schemes == Schemes::Http && !one.wants_https && one.doubts.is_empty())
        {
            let own = &plain.route;
            let still_redirects = is_replaced && theirs.path.len() > own.path.len();
            if !still_redirects
                && redirect.priority >= plain.priority
                && covers(&host, &own.host.to_ascii_lowercase())
                && are_nested((&own.path, own.exact), (&theirs.path, theirs.exact))
            {
                let why = format!(
                    "Traefik may prefer {}, which redirects to HTTPS: check that plain HTTP should be served",
                    redirect.rule.path
                );
                plain.doubts.push(plain.rule.remark(why));
            }
        }
    }
}

/// Whether Traefik may give some requests of a route to a router that is left out.
fn takes_requests(other: &OmittedRouter<'_>, found: &RouterRoute<'_>) -> bool {
    let are_apart = other.schemes != Schemes::Both
        && (other.schemes == Schemes::Http) != (found.schemes == Schemes::Http);
    if are_apart || other.priority < found.priority {
        return false;
    }
    let (route, host) = (&found.route, found.route.host.to_ascii_lowercase());
    let Some(matches) = &other.matches else {
        return parse(&other.rule.value)
            .ok()
            .is_none_or(|rule| may_match_host(&rule, &host));
    };
    matches.iter().any(|one| {
        let theirs = one.host.to_ascii_lowercase();
        let still_wins = covers(&host, &theirs) && (theirs != host || one.path().len() > route.path.len());
        let is_further = one.has_further_hosts
            && theirs != host
            && (host.starts_with('*')
                || host
                    .replace('-', ".")
                    .contains(&theirs.trim_start_matches('*').replace('-', ".")));
        if other.is_converted_elsewhere && still_wins && !is_further {
            return false;
        }
        (is_further || covers(&theirs, &host) || covers(&host, &theirs))
            && are_nested((one.path(), one.exact), (&route.path, route.exact))
    })
}

/// Reports the requests that would go another way, now that the more exact route `inner` always wins over `outer`.
fn compare<'a>(inner: &RouterRoute<'a>, outer: &RouterRoute<'a>, report: &mut Report) {
    let (own, theirs) = (&inner.route, &outer.route);
    let (path, other) = (own.path.as_str(), &outer.rule.path);
    let are_apart =
        inner.schemes != outer.schemes && ![inner.schemes, outer.schemes].contains(&Schemes::Both);
    if are_apart || !are_nested((path, own.exact), (&theirs.path, theirs.exact)) || inner.rule.path == *other
    {
        return;
    }
    let is_excluded = outer
        .matched
        .excluded
        .iter()
        .any(|prefix| inner.matched.prefix.starts_with(prefix.as_str()));
    let is_weaker = outer.is_stricter_than(inner);
    if !is_excluded && inner.priority == outer.priority {
        let why = format!(
            "has the same priority as {other}, which Traefik may prefer: among routes the more exact one wins"
        );
        inner.rule.remark(why).warn(report);
    }
    // Traefik also matches a longer last segment.
    let has_open_end = !own.exact && !path.is_empty() && path == inner.matched.prefix;
    let is_fallback =
        (is_excluded || own.service == theirs.service) && own.host.eq_ignore_ascii_case(&theirs.host);
    if !is_excluded && (inner.priority < outer.priority || (inner.priority == outer.priority && is_weaker)) {
        let why = format!(
            "Traefik prefers {other}, and among routes the more exact one wins: give this router a higher priority, or remove it"
        );
        inner.rule.remark(why).refuse(report);
    } else if has_open_end && is_fallback && inner.is_stricter_than(outer) {
        let why = format!(
            "also protects paths such as {path}.php, and a route matches whole segments: if only {path} and the paths below it need protection, write {path}/"
        );
        inner.rule.remark(why).refuse(report);
    } else if !has_open_end && is_weaker && !path.is_empty() {
        let why = format!("its route serves both {path} and {path}/ without the protection of {other}");
        inner.rule.remark(why).warn(report);
    } else if own.host.starts_with("*.")
        && theirs.host == "*"
        && own.service == theirs.service
        && inner.is_stricter_than(outer)
    {
        let why = format!(
            "may also protect names with several more labels, which would go to {other}: give that router its hosts"
        );
        inner.rule.remark(why).refuse(report);
    }
}
