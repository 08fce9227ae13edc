//! The fields of `--route` for the rules of a route and its TLS to the tasks, and the values that files write in the same way.

use std::ops::RangeInclusive;

use model::spec::{ErrorPage, HeaderRules, PageSource, ROUTE_PAGE_MAX, RateLimit, Route, format_statuses};
use model::units::{format_duration, parse_duration};
use model::{Bytes, InvalidValue};

use super::parse_subnet;
use crate::files::Files;
use crate::grammar::yes;
use crate::healthcheck::parse_status;

/// Parses statuses such as `404,500-599`.
///
/// # Errors
/// One sentence about the form.
pub fn parse_statuses(text: &str) -> Result<Vec<RangeInclusive<u16>>, InvalidValue> {
    text.split(',').map(|part| Ok(parse_status(part)?)).collect()
}

/// Parses a rate such as `100/s` or `5/10m`. All requests of a period may come at once.
pub(crate) fn parse_rate(text: &str) -> Result<RateLimit, String> {
    let limit = text.split_once('/').and_then(|(count, time)| {
        let one = if ["s", "m", "h"].contains(&time) { "1" } else { "" };
        let average = count.parse().ok()?;
        Some(RateLimit {
            average,
            period: parse_duration(&[one, time].concat()).ok()?,
            burst: average,
        })
    });
    limit.ok_or_else(|| format!("\"{text}\" is not a rate such as 100/s or 5/10m"))
}

/// Reads a page for errors or maintenance.
pub(crate) fn read_page(files: &dyn Files, path: &str) -> Result<String, String> {
    let bytes = files.read(path, ROUTE_PAGE_MAX);
    bytes
        .and_then(|bytes| Ok(model::bom::decode(&bytes)?))
        .map_err(|why| format!("read {path}: {why}"))
}

/// Turns a group of settings on or off.
fn switch<T: Default>(group: &mut Option<T>, is_on: bool) {
    *group = is_on.then(|| group.take().unwrap_or_default());
}

fn add_header(headers: &mut HeaderRules, key: &str, text: &str) -> Result<(), String> {
    let parts = text.split_once(':');
    let (name, value) =
        parts.ok_or_else(|| format!("{key} needs NAME:VALUE, or NAME: to remove the header"))?;
    match headers.insert(name.to_ascii_lowercase(), value.trim().to_owned()) {
        Some(_) => Err(format!("{key} has {name} twice: join the values")),
        None => Ok(()),
    }
}

/// Sets one field. A field of a group, such as `hsts_preload`, turns its group on.
pub(super) fn set_field(
    route: &mut Route,
    key: &str,
    value: &str,
    files: Option<&dyn Files>,
) -> Result<(), String> {
    let is_on = || yes(key, value);
    let text = || match value {
        "" => Err(format!("{key} has no value")),
        _ => Ok(value.to_owned()),
    };
    let time = || parse_duration(value).map_err(|why| format!("{key}: {why}"));
    let page = |path: &str| match files {
        Some(files) => read_page(files, path),
        None => Err(format!("{key}: this option cannot read files")),
    };
    let (rules, tls) = (&mut route.rules, &mut route.task_tls);
    match key {
        "task_tls" => switch(tls, is_on()?),
        "task_tls_server_name" => tls.get_or_insert_default().server_name = text()?,
        "task_tls_ca" => tls.get_or_insert_default().ca_secret = text()?,
        "task_tls_insecure_skip_verify" => tls.get_or_insert_default().insecure_skip_verify = is_on()?,
        "request_header" => add_header(&mut rules.request_headers, key, value)?,
        "response_header" => add_header(&mut rules.response_headers, key, value)?,
        "hsts" => switch(&mut rules.hsts, is_on()?),
        "hsts_max_age" => rules.hsts.get_or_insert_default().max_age = time()?,
        "hsts_include_subdomains" => rules.hsts.get_or_insert_default().include_subdomains = is_on()?,
        "hsts_preload" => rules.hsts.get_or_insert_default().preload = is_on()?,
        "cors" => rules.cors.get_or_insert_default().origins.push(text()?),
        "cors_method" => rules.cors.get_or_insert_default().methods.push(text()?),
        "cors_header" => rules.cors.get_or_insert_default().headers.push(text()?),
        "cors_expose" => rules.cors.get_or_insert_default().expose.push(text()?),
        "cors_credentials" => rules.cors.get_or_insert_default().credentials = is_on()?,
        "cors_max_age" => rules.cors.get_or_insert_default().max_age = Some(time()?),
        "compress" => rules.compress = is_on()?,
        "error_html" | "error_file" | "error_url" => {
            let parts = value.split_once(':').filter(|(_, rest)| !rest.is_empty());
            let (statuses, rest) = parts.ok_or_else(|| format!("{key} needs STATUS:VALUE"))?;
            let statuses = parse_statuses(statuses)?;
            let source = match key {
                "error_url" => PageSource::Url(rest.to_owned()),
                "error_file" => PageSource::Html(page(rest)?),
                _ => PageSource::Html(rest.to_owned()),
            };
            rules.error_pages.push(ErrorPage { statuses, source });
        }
        "maintenance" => switch(&mut rules.maintenance, is_on()?),
        "maintenance_html" => rules.maintenance.get_or_insert_default().page = text()?,
        "maintenance_file" => rules.maintenance.get_or_insert_default().page = page(value)?,
        "maintenance_except" => (rules.maintenance.get_or_insert_default().except).push(parse_subnet(value)?),
        "rate_limit" => rules.rate_limit = Some(parse_rate(value)?),
        "rate_burst" => {
            let limit = rules.rate_limit.as_mut().ok_or("rate_burst needs rate_limit")?;
            limit.burst = (value.parse()).map_err(|_| format!("{key}={value} is not a number"))?;
        }
        "max_body" => rules.max_body = Some(value.parse::<Bytes>().map_err(|why| why.to_string())?.0),
        "raw_path" => rules.raw_path = is_on()?,
        "add_prefix" => rules.add_prefix = text()?,
        _ => {
            return Err(format!(
                "there is no field {key}; each host needs a route of its own, and a value with a comma needs double quotes"
            ));
        }
    }
    Ok(())
}

/// The fields that [`set_field`] reads, without quotes.
pub(super) fn fields(route: &Route) -> Vec<String> {
    let flag = |key: &str, is_on: bool| is_on.then(|| key.to_owned());
    let text = |key: &str, text: &str| (!text.is_empty()).then(|| format!("{key}={text}"));
    let (mut all, rules) = (Vec::new(), &route.rules);
    if let Some(tls) = &route.task_tls {
        all.push("task_tls".to_owned());
        all.extend(text("task_tls_server_name", &tls.server_name));
        all.extend(text("task_tls_ca", &tls.ca_secret));
        all.extend(flag("task_tls_insecure_skip_verify", tls.insecure_skip_verify));
    }
    for (key, headers) in [
        ("request_header", &rules.request_headers),
        ("response_header", &rules.response_headers),
    ] {
        all.extend((headers.iter()).map(|(name, value)| format!("{key}={name}:{value}")));
    }
    if let Some(hsts) = &rules.hsts {
        all.push(format!("hsts_max_age={}", format_duration(hsts.max_age)));
        all.extend(flag("hsts_include_subdomains", hsts.include_subdomains));
        all.extend(flag("hsts_preload", hsts.preload));
    }
    if let Some(cors) = &rules.cors {
        for (key, list) in [
            ("cors", &cors.origins),
            ("cors_method", &cors.methods),
            ("cors_header", &cors.headers),
            ("cors_expose", &cors.expose),
        ] {
            all.extend(list.iter().map(|entry| format!("{key}={entry}")));
        }
        all.extend(flag("cors_credentials", cors.credentials));
        all.extend((cors.max_age).map(|age| format!("cors_max_age={}", format_duration(age))));
    }
    all.extend(flag("compress", rules.compress));
    for page in &rules.error_pages {
        let statuses = format_statuses(&page.statuses);
        all.push(match &page.source {
            PageSource::Html(html) => format!("error_html={statuses}:{html}"),
            PageSource::Url(url) => format!("error_url={statuses}:{url}"),
        });
    }
    if let Some(closed) = &rules.maintenance {
        all.push("maintenance".to_owned());
        all.extend(text("maintenance_html", &closed.page));
        all.extend((closed.except.iter()).map(|subnet| format!("maintenance_except={subnet}")));
    }
    if let Some(limit) = &rules.rate_limit {
        let period = format_duration(limit.period);
        all.push(format!("rate_limit={}/{period}", limit.average));
        all.extend((limit.burst != limit.average).then(|| format!("rate_burst={}", limit.burst)));
    }
    all.extend(rules.max_body.map(|bytes| format!("max_body={bytes}")));
    all.extend(flag("raw_path", rules.raw_path));
    all.extend(text("add_prefix", &rules.add_prefix));
    all
}
