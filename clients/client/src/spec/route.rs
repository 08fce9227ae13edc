//! Routes of a service, which Docker does not have.

use deploy::grammar::{ROUTE_PROTOCOLS, parse_subnet};
use model::spec::{Route, RouteAuth, RouteTls};

use super::SpecError;
use super::choice::{choice, word};
use super::form::{Form, forms, is_default};
use super::route_rules::{self, RouteRulesJson, TaskTlsJson};

forms! {
    struct RouteJson for Route {
        host: String => host,
        path: String => path,
        port: u16 => port,
        protocol: String,
        strip_path: bool => strip_path,
        sticky: bool => sticky,
        redirect_to: String => redirect_to,
        timeout: Option<u64> => timeout,
        allow: Vec<String>,
        auth: Option<RouteAuthJson>,
        tls as "TLS": String,
        tls_secret as "TLSSecret": Option<String>,
        #[serde(skip_serializing_if = "is_default")]
        exact: bool => exact,
        #[serde(skip_serializing_if = "Option::is_none")]
        task_tls as "TaskTLS": Option<TaskTlsJson> => task_tls,
        #[serde(skip_serializing_if = "Option::is_none")]
        rules: Option<RouteRulesJson>,
    }

    struct RouteAuthJson {
        basic: Option<String>,
        forward: Option<String>,
        headers: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        name as "Use": Option<String>,
    }
}

pub(super) fn shown(route: &Route) -> RouteJson {
    let (tls, tls_secret) = match &route.tls {
        RouteTls::Auto => ("auto", None),
        RouteTls::Off => ("off", None),
        RouteTls::Passthrough => ("passthrough", None),
        RouteTls::Secret(name) => ("secret", Some(name.clone())),
    };
    let auth = route.auth.as_ref().map(shown_login);
    RouteJson {
        protocol: word(route.protocol, &ROUTE_PROTOCOLS).into(),
        allow: route.allow.iter().map(ToString::to_string).collect(),
        auth,
        tls: tls.into(),
        tls_secret,
        rules: (!route.rules.is_empty()).then(|| route_rules::shown(&route.rules)),
        ..Form::of(route)
    }
}

pub(super) fn route(json: &RouteJson) -> Result<Route, SpecError> {
    let invalid = |why: &str| SpecError::Invalid(format!("Routes.{why}"));
    let auth = json.auth.as_ref().map(|auth| login("Routes.Auth", auth));
    let tls = match (json.tls.as_str(), filled(json.tls_secret.as_ref())) {
        ("" | "auto", None) => RouteTls::Auto,
        ("off", None) => RouteTls::Off,
        ("passthrough", None) => RouteTls::Passthrough,
        ("" | "secret", Some(name)) => RouteTls::Secret(name),
        _ => {
            return Err(invalid(
                "TLS is not valid: use auto, off, passthrough, or secret with TLSSecret",
            ));
        }
    };
    let allow = json.allow.iter().map(|text| parse_subnet(text));
    let rules = json.rules.as_ref().map(route_rules::rules).transpose();
    Ok(json.onto(Route {
        protocol: choice("Routes.Protocol", &json.protocol, &ROUTE_PROTOCOLS)?,
        allow: (allow.collect::<Result<_, _>>()).map_err(|why| invalid(&format!("Allow: {why}")))?,
        auth: auth.transpose()?,
        tls,
        rules: rules
            .map_err(|why| invalid(&format!("Rules: {why}")))?
            .unwrap_or_default(),
        ..Route::default()
    }))
}

pub(super) fn shown_login(login: &RouteAuth) -> RouteAuthJson {
    let mut json = RouteAuthJson::default();
    match login.clone() {
        RouteAuth::Basic { secret } => json.basic = Some(secret),
        RouteAuth::Forward { url, headers } => (json.forward, json.headers) = (Some(url), Some(headers)),
        RouteAuth::Named { name } => json.name = Some(name),
    }
    json
}

pub(super) fn login(field: &str, json: &RouteAuthJson) -> Result<RouteAuth, SpecError> {
    let headers = json.headers.clone().unwrap_or_default();
    match [&json.basic, &json.forward, &json.name].map(|text| filled(text.as_ref())) {
        [Some(secret), None, None] if headers.is_empty() => Ok(RouteAuth::Basic { secret }),
        [None, Some(url), None] => Ok(RouteAuth::Forward { url, headers }),
        [None, None, Some(name)] if headers.is_empty() => Ok(RouteAuth::Named { name }),
        _ => Err(SpecError::Invalid(format!(
            "{field} needs either Basic, or Forward with its Headers, or Use"
        ))),
    }
}

fn filled(text: Option<&String>) -> Option<String> {
    text.filter(|text| !text.is_empty()).cloned()
}
