//! The rules in an entry of `routes`, and its TLS to the tasks.

use std::time::Duration;

use model::spec::{
    Cors, ErrorPage, HeaderRules, Hsts, Maintenance, PageSource, RateLimit, RouteRules, TaskTls,
};

use super::lookup::{duration, flag, items, pairs, parsed, text, texts};
use crate::grammar::{parse_statuses, parse_subnet};
use crate::node::YamlNode;

/// The paths of the files with the pages of a route; empty for a page from another source.
#[derive(Debug)]
pub(crate) struct PageFiles {
    /// One for each error page.
    pub errors: Vec<String>,
    pub maintenance: String,
}

pub(super) fn read_page_files(route: &YamlNode) -> PageFiles {
    let file = |page: &YamlNode| text(page, "file");
    PageFiles {
        errors: items(route, "error_pages", file),
        maintenance: route.get("maintenance").map(file).unwrap_or_default(),
    }
}

/// The value of a key that is `true` or a mapping.
fn switched_on<'a>(route: &'a YamlNode, key: &str) -> Option<&'a YamlNode> {
    route.get(key).filter(|node| node.scalar() != Some("false"))
}

pub(super) fn read_task_tls(route: &YamlNode) -> Option<TaskTls> {
    switched_on(route, "task_tls").map(|node| TaskTls {
        server_name: text(node, "server_name"),
        ca_secret: text(node, "ca"),
        insecure_skip_verify: flag(node, "insecure_skip_verify"),
    })
}

/// A folded text of YAML ends with a line break, which is no part of the value.
fn headers(route: &YamlNode, side: &str) -> HeaderRules {
    let all = route.get("headers").map(|node| pairs(node, side));
    (all.into_iter().flatten())
        .map(|(name, value)| (name, value.trim().to_owned()))
        .collect()
}

/// Reads the rules. A page from a file is still empty.
pub(super) fn read_rules(route: &YamlNode) -> RouteRules {
    RouteRules {
        request_headers: headers(route, "request"),
        response_headers: headers(route, "response"),
        hsts: switched_on(route, "hsts").map(|node| Hsts {
            max_age: duration(node, "max_age").unwrap_or(Hsts::default().max_age),
            include_subdomains: flag(node, "include_subdomains"),
            preload: flag(node, "preload"),
        }),
        cors: route.get("cors").map(|node| Cors {
            origins: texts(node, "origins"),
            methods: texts(node, "methods"),
            headers: texts(node, "headers"),
            expose: texts(node, "expose"),
            credentials: flag(node, "credentials"),
            max_age: duration(node, "max_age"),
        }),
        compress: flag(route, "compress"),
        error_pages: items(route, "error_pages", |node| ErrorPage {
            statuses: parse_statuses(&text(node, "status")).unwrap_or_default(),
            source: match text(node, "url") {
                url if url.is_empty() => PageSource::Html(text(node, "html")),
                url => PageSource::Url(url),
            },
        }),
        maintenance: switched_on(route, "maintenance").map(|node| Maintenance {
            page: text(node, "html"),
            except: (texts(node, "except").iter())
                .filter_map(|text| parse_subnet(text).ok())
                .collect(),
        }),
        rate_limit: route.get("rate_limit").map(|node| {
            let average = parsed(node, "average").unwrap_or(0);
            RateLimit {
                average,
                period: duration(node, "period").unwrap_or(Duration::from_secs(1)),
                burst: parsed(node, "burst").unwrap_or(average),
            }
        }),
        max_body: parsed(route, "max_body"),
        raw_path: flag(route, "raw_path"),
        add_prefix: text(route, "add_prefix"),
    }
}
