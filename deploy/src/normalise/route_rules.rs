//! Brings the rules of a route into their long form, and reports the mistakes that a spec could not show.

use std::collections::BTreeSet;

use model::units::format_duration;

use super::trail::KeyTrail;
use super::{entry, long_form, map};
use crate::grammar::parse_rate;
use crate::node::{YamlNode, YamlValue};
use crate::problem::Report;
use crate::schema::{CORS, ERROR_PAGE, KeyRef, MAINTENANCE, RATE_LIMIT, ROUTE, TASK_TLS};

pub(super) fn cors(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    if matches!(node.value, YamlValue::Map(_)) {
        return long_form(node, &CORS.shape, path, report);
    }
    let origins = YamlValue::Map(vec![entry(CORS.origins.name, node.at, node.clone())]);
    long_form(&YamlNode::new(node.at, origins), &CORS.shape, path, report)
}

pub(super) fn rate_limit(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    let Some(text) = node.scalar() else {
        return long_form(node, &RATE_LIMIT.shape, path, report);
    };
    let limit = parse_rate(text).map_err(|why| report.problem(node.at, &path.to_string(), why));
    let limit = limit.ok()?;
    let parts = vec![
        (RATE_LIMIT.average, limit.average.to_string()),
        (RATE_LIMIT.period, format_duration(limit.period)),
    ];
    long_form(&map(node, parts), &RATE_LIMIT.shape, path, report)
}

/// The number of keys that name the page of a mapping.
fn page_sources(node: &YamlNode, keys: &[KeyRef]) -> usize {
    let values = keys.iter().filter_map(|key| node.text_of(key));
    values.filter(|text| !text.is_empty()).count()
}

/// Checks a route whose single values are right.
pub(super) fn check(written: &YamlNode, long: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) {
    let mut problem =
        |node: &YamlNode, key: &str, why: &str| report.problem(node.at, &format!("{path}.{key}"), why);
    // A value that was forgotten must not turn a protection off.
    for key in [
        ROUTE.task_tls,
        ROUTE.maintenance,
        ROUTE.rate_limit,
        ROUTE.max_body,
    ] {
        if let Some(node) = written.get(key).filter(|node| node.value == YamlValue::Null) {
            problem(node, key.name, "has no value: give one, or remove the key");
        }
    }
    let authority = written.get(ROUTE.task_tls).and_then(|tls| tls.get(TASK_TLS.ca));
    if let Some(node) = authority.filter(|name| name.scalar().is_none_or(str::is_empty)) {
        problem(node, "task_tls.ca", "is empty: name a secret, or remove the key");
    }
    for side in long.entries_of(ROUTE.headers) {
        let mut names = BTreeSet::new();
        for header in side.node.entries() {
            if !names.insert(header.key.to_ascii_lowercase()) {
                let key = format!("headers.{}.{}", side.key, header.key);
                problem(&header.node, &key, "is given twice: join the values");
            }
        }
    }
    for (i, page) in long.items_of(ROUTE.error_pages).iter().enumerate() {
        if page_sources(page, &[ERROR_PAGE.html, ERROR_PAGE.file, ERROR_PAGE.url]) != 1 {
            let key = format!("error_pages[{i}]");
            problem(page, &key, "needs exactly one of html, file and url");
        }
    }
    if let Some(node) = long
        .get(ROUTE.maintenance)
        .filter(|node| page_sources(node, &[MAINTENANCE.html, MAINTENANCE.file]) > 1)
    {
        problem(node, ROUTE.maintenance.name, "has html and file: remove one");
    }
}
