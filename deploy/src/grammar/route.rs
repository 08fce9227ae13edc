//! The short forms of routes, and of the settings for canaries.

mod rules;

pub use rules::parse_statuses;
pub(crate) use rules::{parse_rate, read_page};

use std::net::IpAddr;

use ipnet::IpNet;
use model::InvalidValue;
use model::spec::{Route, RouteAuth, RouteProtocol, RouteTls};
use model::units::parse_duration;

use super::{fields, yes};
use crate::files::Files;

/// The words for the protocols of tasks.
pub const ROUTE_PROTOCOLS: [(&str, RouteProtocol); 3] = [
    ("http1", RouteProtocol::Http1),
    ("http2", RouteProtocol::Http2),
    ("tcp", RouteProtocol::Tcp),
];

/// Gives a route whose TLS is known the protocol for a word. An empty word means the default, and `https` HTTP/1.1 with TLS.
pub(crate) fn set_protocol(route: &mut Route, word: &str) {
    if let Some((_, protocol)) = ROUTE_PROTOCOLS.iter().find(|(known, _)| *known == word) {
        route.protocol = *protocol;
    } else if word == "https" {
        route.task_tls.get_or_insert_default();
    } else if route.tls == RouteTls::Passthrough {
        route.protocol = RouteProtocol::Tcp;
    }
}

/// The word for the protocol of a route; `None` for the default.
pub(crate) fn protocol_word(route: &Route) -> Option<&'static str> {
    let mut others = ROUTE_PROTOCOLS.into_iter().skip(1);
    others.find_map(|(word, protocol)| (protocol == route.protocol).then_some(word))
}

/// Splits `HOST[/PATH]`. A URL stays whole, so that the check of the host can name its scheme.
pub(crate) fn split_route(text: &str) -> (&str, &str) {
    match text.find('/') {
        Some(slash) if !text.contains("://") => text.split_at(slash),
        Some(_) | None => (text, ""),
    }
}

/// A route with default settings. Host and path get their one spelling.
pub(crate) fn route_at(host: &str, path: &str) -> Route {
    let mut route = Route {
        host: host.to_owned(),
        path: path.to_owned(),
        ..Route::default()
    };
    route.normalize();
    route
}

/// Parses a subnet, or an address that stands for itself alone.
///
/// # Errors
/// One sentence about the form.
pub fn parse_subnet(text: &str) -> Result<IpNet, InvalidValue> {
    let subnet = text.parse::<IpNet>().map(|subnet| subnet.trunc());
    (subnet.or_else(|_| text.parse::<IpAddr>().map(IpNet::from))).map_err(|_| {
        InvalidValue(format!(
            "\"{text}\" is neither an IP address nor a subnet such as 10.0.0.0/8"
        ))
    })
}

/// Parses `HOST[/PATH]`, with further fields after commas, such as `port=8080,sticky`.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_route(text: &str) -> Result<Route, InvalidValue> {
    parse_route_with_files(text, None)
}

/// As [`parse_route`]. With `files`, fields may name files with pages. Their paths reach `files` as they are written.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_route_with_files(text: &str, files: Option<&dyn Files>) -> Result<Route, InvalidValue> {
    let mut all = fields(text);
    let has_short_form = !text.split(',').next().unwrap_or_default().contains('=');
    let first = if has_short_form {
        all.remove(0).0
    } else {
        String::new()
    };
    let (mut host, mut path) = split_route(&first);
    let (mut route, mut headers) = (Route::default(), Vec::new());
    let mut protocol = "";
    // A burst changes a limit that may be written after it.
    all.sort_by_key(|(key, _)| key == "rate_burst");
    for (key, value) in &all {
        let filled = || match value.as_str() {
            "" => Err(InvalidValue(format!("{key} has no value"))),
            _ => Ok(value.clone()),
        };
        match (key.as_str(), value.as_str()) {
            ("host", _) if host.is_empty() => host = value,
            ("path", _) if path.is_empty() => path = value,
            ("host" | "path", _) => return Err(InvalidValue(format!("{key} is given twice"))),
            ("port", _) => {
                let port = value.parse().ok().filter(|port| *port != 0);
                route.port = port.ok_or_else(|| format!("port={value} is not a port"))?;
            }
            ("protocol", "http1" | "http2" | "https" | "tcp") => protocol = value,
            ("protocol", _) => {
                return Err(InvalidValue(format!(
                    "protocol={value}: write http1, http2, https or tcp"
                )));
            }
            ("exact", _) => route.exact = yes(key, value)?,
            ("strip_path", _) => route.strip_path = yes(key, value)?,
            ("sticky", _) => route.sticky = yes(key, value)?,
            ("redirect_to", _) => route.redirect_to = filled()?,
            ("timeout", _) => route.timeout = Some(parse_duration(value).map_err(|e| e.to_string())?),
            ("allow", _) => route.allow.push(parse_subnet(value)?),
            ("basic_auth" | "forward_auth" | "login", _) if route.auth.is_some() => {
                return Err("a route has one login: give basic_auth, forward_auth or login, once".into());
            }
            ("basic_auth", _) => route.auth = Some(RouteAuth::Basic { secret: filled()? }),
            ("forward_auth", _) => {
                let (url, headers) = (filled()?, Vec::new());
                route.auth = Some(RouteAuth::Forward { url, headers });
            }
            ("login", _) => route.auth = Some(RouteAuth::Named { name: filled()? }),
            ("forward_header", _) => headers.push(filled()?),
            ("tls" | "tls_secret", _) if route.tls != RouteTls::Auto => {
                return Err("give either tls or tls_secret, once".into());
            }
            ("tls", "auto") => {}
            ("tls", "off") => route.tls = RouteTls::Off,
            ("tls", "passthrough") => route.tls = RouteTls::Passthrough,
            ("tls", _) => {
                return Err(InvalidValue(format!(
                    "tls={value}: write tls=auto, tls=off, tls=passthrough or tls_secret=SECRET"
                )));
            }
            ("tls_secret", _) => route.tls = RouteTls::Secret(filled()?),
            _ => rules::set_field(&mut route, key, value, files)?,
        }
    }
    match &mut route.auth {
        Some(RouteAuth::Forward { headers: own, .. }) => *own = headers,
        Some(RouteAuth::Basic { .. } | RouteAuth::Named { .. }) | None if headers.is_empty() => {}
        Some(RouteAuth::Basic { .. } | RouteAuth::Named { .. }) | None => {
            return Err("forward_header needs forward_auth".into());
        }
    }
    if host.is_empty() {
        return Err("the host is missing: write HOST[/PATH], such as shop.example.com".into());
    }
    (route.host, route.path) = (host.to_owned(), path.to_owned());
    set_protocol(&mut route, protocol);
    route.normalize();
    Ok(route)
}

/// The fields of a route that do not have their default, as [`parse_route`] reads them.
pub fn route_fields(route: &Route) -> Vec<String> {
    let mut all = Vec::new();
    all.extend(route.exact.then(|| "exact".to_owned()));
    all.extend((route.port != 0).then(|| format!("port={}", route.port)));
    all.extend(protocol_word(route).map(|word| format!("protocol={word}")));
    all.extend(route.strip_path.then(|| "strip_path".to_owned()));
    all.extend(route.sticky.then(|| "sticky".to_owned()));
    all.extend((!route.redirect_to.is_empty()).then(|| format!("redirect_to={}", route.redirect_to)));
    all.extend((route.timeout).map(|time| format!("timeout={}", model::units::format_duration(time))));
    all.extend(route.allow.iter().map(|subnet| format!("allow={subnet}")));
    all.extend(route.auth.iter().flat_map(login_fields));
    match &route.tls {
        RouteTls::Auto => {}
        RouteTls::Off => all.push("tls=off".to_owned()),
        RouteTls::Passthrough => all.push("tls=passthrough".to_owned()),
        RouteTls::Secret(name) => all.push(format!("tls_secret={name}")),
    }
    all.extend(rules::fields(route));
    for field in all.iter_mut().filter(|field| field.contains([',', '"'])) {
        *field = format!("\"{}\"", field.replace('"', "\"\""));
    }
    all
}

/// Parses the definition of a login: its name, and after commas the fields that a route has for its own login.
///
/// # Errors
/// One sentence about the form.
pub fn parse_login(text: &str) -> Result<(String, RouteAuth), InvalidValue> {
    const FORM: &str = "write NAME,basic_auth=SECRET or NAME,forward_auth=URL[,forward_header=NAME]";
    let (name, rest) = text.split_once(',').ok_or(FORM)?;
    let is_known = |key: &str| matches!(key, "basic_auth" | "forward_auth" | "forward_header");
    if name.is_empty() || name.contains('=') || !fields(rest).iter().all(|(key, _)| is_known(key)) {
        return Err(FORM.into());
    }
    Ok((name.to_owned(), parse_route(text)?.auth.ok_or(FORM)?))
}

/// The fields of a login, as [`parse_route`] reads them.
pub fn login_fields(login: &RouteAuth) -> Vec<String> {
    match login {
        RouteAuth::Basic { secret } => vec![format!("basic_auth={secret}")],
        RouteAuth::Forward { url, headers } => {
            let headers = headers.iter().map(|name| format!("forward_header={name}"));
            [format!("forward_auth={url}")]
                .into_iter()
                .chain(headers)
                .collect()
        }
        RouteAuth::Named { name } => vec![format!("login={name}")],
    }
}

/// Parses the weight of canaries: per cent such as `10` or `10%`, or `none`.
///
/// # Errors
/// One sentence about the form.
pub fn parse_canary_weight(text: &str) -> Result<Option<u32>, InvalidValue> {
    let weight = (text != "none").then(|| text.trim_end_matches('%').parse());
    (weight.transpose()).map_err(|_| "write a percentage such as 10%, or none".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_is_printed_as_it_is_read() {
        let login = "a.test,forward_auth=http://sso:80/check?a=b,forward_header=X-User,forward_header=X-Mail";
        let all = "a.test/api,port=9000,protocol=http2,strip_path,sticky,timeout=30s,allow=10.0.0.0/8,basic_auth=users,tls_secret=pem";
        for (text, wanted) in [
            ("Shop.Example.com/", "shop.example.com"),
            ("a.test/API/,sticky=false,tls=auto", "a.test/API"),
            ("path=/api,host=*.a.test,tls=off", "*.a.test/api,tls=off"),
            (
                "a.test,allow=10.1.2.3/8,allow=::1",
                "a.test,allow=10.0.0.0/8,allow=::1/128",
            ),
            (
                "a.test,redirect_to=https://b.test/x",
                "a.test,redirect_to=https://b.test/x",
            ),
            (login, login),
            ("a.test,login=staff", "a.test,login=staff"),
            ("a.test,tls=passthrough", "a.test,protocol=tcp,tls=passthrough"),
            ("a.test,protocol=https", "a.test,task_tls"),
            (all, all),
        ] {
            let route = parse_route(text).unwrap();
            let address = vec![route.name()];
            assert_eq!([address, route_fields(&route)].concat().join(","), wanted);
        }
        assert_eq!(parse_route("https://a.test/x").unwrap().host, "https://a.test/x");
    }

    #[test]
    fn a_login_has_a_name_and_only_the_fields_of_a_login() {
        let (name, login) = parse_login("Staff,basic_auth=users").unwrap();
        assert_eq!((name.as_str(), login.secret()), ("Staff", Some("users")));
        for wrong in [
            "a",
            "basic_auth=b",
            "a,login=b",
            "a,basic_auth=b,allow=::1",
            "a,forward_header=X",
        ] {
            assert!(parse_login(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_field_without_effect_is_refused() {
        for (text, why) in [
            ("", "the host is missing"),
            ("port=80", "the host is missing"),
            ("a.test,b.test", "there is no field b.test"),
            ("a.test,host=b.test", "twice"),
            ("a.test,port=0", "not a port"),
            ("a.test,request_header=X", "NAME:VALUE"),
            ("a.test,request_header=X:a,request_header=x:b", "twice"),
            ("a.test,rate_burst=5", "needs rate_limit"),
            ("a.test,rate_limit=5", "100/s"),
            ("a.test,task_tls_ca=", "has no value"),
            ("a.test,error_file=404:page.html", "cannot read files"),
            ("a.test,allow=", "neither an IP address"),
            ("a.test,basic_auth=", "has no value"),
            ("a.test,forward_auth=", "has no value"),
            ("a.test,basic_auth=a,forward_auth=http://b:1", "one login"),
            ("a.test,basic_auth=a,forward_header=X", "needs forward_auth"),
            ("a.test,tls=off,tls_secret=a", "either tls or tls_secret"),
        ] {
            let error = parse_route(text).unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
