//! Converts the rules of a route, and its TLS to the tasks.

use std::ops::RangeInclusive;

use model::spec as m;

use super::small;
use crate::secrets::{Classified, classify, field, header_values};
use crate::types as w;

// Headers of requests often carry a token for the tasks.
classify! {
    w::RouteRules {
        request_headers: header_values, response_headers, hsts, cors, compress, error_pages, maintenance, rate_limit, max_body_bytes,
        raw_path, add_prefix
    }
    w::RouteTaskTls { server_name, ca_secret, ca_version, insecure_skip_verify }
    w::RouteHsts { max_age_ns, include_subdomains, preload }
    w::RouteCors { origins, methods, headers, expose, credentials, max_age_ns }
    w::RouteErrorPage { statuses, html, url }
    w::StatusRange { first, last }
    w::RouteMaintenance { page, except }
    w::RouteRateLimit { average, period_ns, burst }
}

messages! {
    t: m::TaskTls, w::RouteTaskTls { server_name, ca_secret, insecure_skip_verify }
        write { ca_version: t.ca_version.map(|id| id.to_string()).unwrap_or_default() }
        read { ca_version: t.ca_version.parse().ok() };
    h: m::Hsts, w::RouteHsts { include_subdomains, preload; max_age: max_age_ns };
    c: m::Cors, w::RouteCors { origins, methods, headers, expose, credentials; max_age: max_age_ns };
    l: m::RateLimit, w::RouteRateLimit { average, burst; period: period_ns };
}

checked_messages! {
    r: m::RouteRules, w::RouteRules, in "routes.rules" {
        request_headers, response_headers, hsts, cors, compress, error_pages, maintenance, rate_limit, raw_path, add_prefix;
        max_body: max_body_bytes
    };

    p: m::ErrorPage, w::RouteErrorPage, in "routes.rules.error_pages" { statuses }
    write {
        html: if let m::PageSource::Html(html) = &p.source { html.clone() } else { String::new() },
        url: if let m::PageSource::Url(url) = &p.source { url.clone() } else { String::new() }
    }
    read { source: if p.url.is_empty() { m::PageSource::Html(p.html) } else { m::PageSource::Url(p.url) } };

    c: m::Maintenance, w::RouteMaintenance, in "routes.rules.maintenance" { page, except };
}

checked_values! {
    RangeInclusive<u16>, w::StatusRange:
        |range| w::StatusRange { first: (*range.start()).into(), last: (*range.end()).into() },
        |range, name| Ok(small(range.first, name)?..=small(range.last, name)?);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_comes_back_whole_and_a_viewer_sees_no_header_of_requests() {
        let mut route = m::Route {
            protocol: m::RouteProtocol::Tcp,
            tls: m::RouteTls::Passthrough,
            task_tls: Some(m::TaskTls::default()),
            ..m::Route::default()
        };
        assert_eq!(w::Route::from(&route).rules, None);
        let rules = &mut route.rules;
        rules.request_headers.insert("x-key".into(), "s3cret".into());
        rules.maintenance = Some(m::Maintenance::default());
        for source in [m::PageSource::Html("a".into()), m::PageSource::Url("b".into())] {
            let statuses = vec![404..=404, 500..=599];
            rules.error_pages.push(m::ErrorPage { statuses, source });
        }
        let wire = w::Route::from(&route);
        assert_eq!(m::Route::try_from(wire.clone()), Ok(route));
        assert_eq!(
            wire.for_viewer().rules.unwrap().request_headers["x-key"],
            "(hidden)"
        );
    }
}
