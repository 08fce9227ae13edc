//! The rules of a route, and its TLS to the tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use deploy::grammar::{parse_statuses, parse_subnet};
use model::spec::{
    Cors, ErrorPage, Hsts, Maintenance, PageSource, RateLimit, RouteRules, TaskTls, format_statuses,
};

use super::decode::Kept;
use super::form::{Form, forms, nanoseconds};

forms! {
    struct TaskTlsJson for TaskTls {
        server_name: String => server_name,
        ca_secret as "CASecret": String => ca_secret,
        #[serde(skip_serializing_if = "String::is_empty")]
        ca_version as "CASecretID": String => ca_version,
        insecure_skip_verify: bool => insecure_skip_verify,
    }

    struct RouteRulesJson for RouteRules {
        request_headers: BTreeMap<String, String> => request_headers,
        response_headers: BTreeMap<String, String> => response_headers,
        hsts as "HSTS": Option<HstsJson> => hsts,
        cors as "CORS": Option<CorsJson> => cors,
        compress: bool => compress,
        error_pages: Vec<ErrorPageJson>,
        maintenance: Option<MaintenanceJson>,
        rate_limit: Option<RateLimitJson>,
        max_body: Option<u64> => max_body,
        raw_path: bool => raw_path,
        add_prefix: String => add_prefix,
    }

    struct HstsJson for Hsts {
        max_age: Kept<u64> => max_age,
        include_subdomains: bool => include_subdomains,
        preload: bool => preload,
    }

    struct CorsJson for Cors {
        origins: Vec<String> => origins,
        methods: Vec<String> => methods,
        headers: Vec<String> => headers,
        expose: Vec<String> => expose,
        credentials: bool => credentials,
        max_age: Option<u64> => max_age,
    }

    struct ErrorPageJson {
        status: String,
        html as "HTML": String,
        url as "URL": String,
    }

    struct MaintenanceJson {
        html as "HTML": String,
        except: Vec<String>,
    }

    struct RateLimitJson {
        average: u32,
        period: u64,
        burst: u32,
    }
}

pub(super) fn shown(rules: &RouteRules) -> RouteRulesJson {
    let page = |page: &ErrorPage| {
        let (html, url) = match page.source.clone() {
            PageSource::Html(html) => (html, String::new()),
            PageSource::Url(url) => (String::new(), url),
        };
        let status = format_statuses(&page.statuses);
        ErrorPageJson { status, html, url }
    };
    RouteRulesJson {
        error_pages: rules.error_pages.iter().map(page).collect(),
        maintenance: rules.maintenance.as_ref().map(|closed| MaintenanceJson {
            html: closed.page.clone(),
            except: closed.except.iter().map(ToString::to_string).collect(),
        }),
        rate_limit: rules.rate_limit.map(|limit| RateLimitJson {
            average: limit.average,
            period: nanoseconds(limit.period),
            burst: limit.burst,
        }),
        ..Form::of(rules)
    }
}

pub(super) fn rules(json: &RouteRulesJson) -> Result<RouteRules, String> {
    Ok(json.onto(RouteRules {
        error_pages: (json.error_pages.iter().map(error_page)).collect::<Result<_, _>>()?,
        maintenance: json.maintenance.as_ref().map(maintenance).transpose()?,
        rate_limit: json.rate_limit.as_ref().map(|limit| RateLimit {
            average: limit.average,
            period: Duration::from_nanos(limit.period),
            burst: limit.burst,
        }),
        ..RouteRules::default()
    }))
}

fn error_page(json: &ErrorPageJson) -> Result<ErrorPage, String> {
    let source = match (json.html.as_str(), json.url.as_str()) {
        (html, "") => PageSource::Html(html.into()),
        ("", url) => PageSource::Url(url.into()),
        _ => return Err("an error page has HTML and URL: remove one".into()),
    };
    let statuses = parse_statuses(&json.status)?;
    Ok(ErrorPage { statuses, source })
}

fn maintenance(json: &MaintenanceJson) -> Result<Maintenance, String> {
    let except = json.except.iter().map(|text| parse_subnet(text));
    Ok(Maintenance {
        page: json.html.clone(),
        except: except.collect::<Result<_, _>>()?,
    })
}
