//! The rules in an entry of `routes`, and its TLS to the tasks.

use std::time::Duration;

use model::spec::{
    Cors, ErrorPage, HeaderRules, Hsts, Maintenance, PageSource, RateLimit, RouteRules, TaskTls,
};

use super::lookup::{duration, flag, items, pairs, parsed, text, texts};
use crate::grammar::{parse_statuses, parse_subnet};
use crate::node::YamlNode;
use crate::schema::{CORS, ERROR_PAGE, HEADERS, HSTS, KeyRef, MAINTENANCE, RATE_LIMIT, ROUTE, TASK_TLS};

/// The paths of the files with the pages of a route; empty for a page from another source.
#[derive(Debug)]
pub(crate) struct PageFiles {
    /// One for each error page.
    pub errors: Vec<String>,
    pub maintenance: String,
}

pub(super) fn read_page_files(route: &YamlNode) -> PageFiles {
    PageFiles {
        errors: items(route, ROUTE.error_pages, |page| text(page, ERROR_PAGE.file)),
        maintenance: route
            .get(ROUTE.maintenance)
            .map(|page| text(page, MAINTENANCE.file))
            .unwrap_or_default(),
    }
}

/// The value of a key that is `true` or a mapping.
fn switched_on(route: &YamlNode, key: KeyRef) -> Option<&YamlNode> {
    route.get(key).filter(|node| node.scalar() != Some("false"))
}

pub(super) fn read_task_tls(route: &YamlNode) -> Option<TaskTls> {
    switched_on(route, ROUTE.task_tls).map(|node| TaskTls {
        server_name: text(node, TASK_TLS.server_name),
        ca_secret: text(node, TASK_TLS.ca),
        ca_version: None,
        insecure_skip_verify: flag(node, TASK_TLS.insecure_skip_verify),
    })
}

/// A folded text of YAML ends with a line break, which is no part of the value.
fn headers(route: &YamlNode, side: KeyRef) -> HeaderRules {
    let all = route.get(ROUTE.headers).map(|node| pairs(node, side));
    (all.into_iter().flatten())
        .map(|(name, value)| (name, value.trim().to_owned()))
        .collect()
}

/// Reads the rules. A page from a file is still empty.
pub(super) fn read_rules(route: &YamlNode) -> RouteRules {
    RouteRules {
        request_headers: headers(route, HEADERS.request),
        response_headers: headers(route, HEADERS.response),
        hsts: switched_on(route, ROUTE.hsts).map(|node| Hsts {
            max_age: duration(node, HSTS.max_age).unwrap_or(Hsts::default().max_age),
            include_subdomains: flag(node, HSTS.include_subdomains),
            preload: flag(node, HSTS.preload),
        }),
        cors: route.get(ROUTE.cors).map(|node| Cors {
            origins: texts(node, CORS.origins),
            methods: texts(node, CORS.methods),
            headers: texts(node, CORS.headers),
            expose: texts(node, CORS.expose),
            credentials: flag(node, CORS.credentials),
            max_age: duration(node, CORS.max_age),
        }),
        compress: flag(route, ROUTE.compress),
        error_pages: items(route, ROUTE.error_pages, |node| ErrorPage {
            statuses: parse_statuses(&text(node, ERROR_PAGE.status)).unwrap_or_default(),
            source: match text(node, ERROR_PAGE.url) {
                url if url.is_empty() => PageSource::Html(text(node, ERROR_PAGE.html)),
                url => PageSource::Url(url),
            },
        }),
        maintenance: switched_on(route, ROUTE.maintenance).map(|node| Maintenance {
            page: text(node, MAINTENANCE.html),
            except: (texts(node, MAINTENANCE.except).iter())
                .filter_map(|text| parse_subnet(text).ok())
                .collect(),
        }),
        rate_limit: route.get(ROUTE.rate_limit).map(|node| {
            let average = parsed(node, RATE_LIMIT.average).unwrap_or(0);
            RateLimit {
                average,
                period: duration(node, RATE_LIMIT.period).unwrap_or(Duration::from_secs(1)),
                burst: parsed(node, RATE_LIMIT.burst).unwrap_or(average),
            }
        }),
        max_body: parsed(route, ROUTE.max_body),
        raw_path: flag(route, ROUTE.raw_path),
        add_prefix: text(route, ROUTE.add_prefix),
    }
}
