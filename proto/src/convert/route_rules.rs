//! Converts the rules of a route, and its TLS to the tasks.

use std::ops::RangeInclusive;

use model::spec as m;

use super::small;
use crate::secrets::classify;
use crate::types as w;

classify! {
    w::StatusRange { first, last }
}

specs! {
    t: m::TaskTls, w::RouteTaskTls
    write { ca_version: t.ca_version.map(|id| id.to_string()).unwrap_or_default() }
    read { ca_version: t.ca_version.parse().ok() }
    classify { ca_version };

    h: m::Hsts, w::RouteHsts;
    c: m::Cors, w::RouteCors;
    l: m::RateLimit, w::RouteRateLimit;
}

checked_specs! {
    r: m::RouteRules, w::RouteRules, in "routes.rules";

    p: m::ErrorPage, w::RouteErrorPage, in "routes.rules.error_pages"
    write {
        html: if let m::PageSource::Html(html) = &p.source { html.clone() } else { String::new() },
        url: if let m::PageSource::Url(url) = &p.source { url.clone() } else { String::new() }
    }
    read { source: if p.url.is_empty() { m::PageSource::Html(p.html) } else { m::PageSource::Url(p.url) } }
    classify { html, url };

    c: m::Maintenance, w::RouteMaintenance, in "routes.rules.maintenance";
}

checked_values! {
    RangeInclusive<u16>, w::StatusRange:
        |range| w::StatusRange { first: (*range.start()).into(), last: (*range.end()).into() },
        |range, name| Ok(small(range.first, name)?..=small(range.last, name)?);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::Classified;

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
