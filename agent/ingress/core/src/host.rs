//! Reads the host name of a request, and finds the entry for a name.

use std::borrow::Cow;
use std::net::Ipv6Addr;

use http::header::HOST;
use http::{HeaderMap, HeaderValue, Uri};

/// The longest name that DNS allows.
const MAX_NAME: usize = 253;

/// Returns the host and port that a request asks for. `None` means that the request names no host, or more than one.
pub fn request_authority(uri: &Uri, headers: &HeaderMap) -> Option<HeaderValue> {
    let mut fields = headers.get_all(HOST).iter();
    match (uri.authority(), fields.next(), fields.next()) {
        (_, _, Some(_)) | (None, None, _) => None,
        (None, Some(field), None) => Some(field.clone()),
        (Some(target), None, _) => HeaderValue::from_str(target.as_str()).ok(),
        (Some(target), Some(field), None) => field
            .as_bytes()
            .eq_ignore_ascii_case(target.as_str().as_bytes())
            .then(|| field.clone()),
    }
}

/// Returns the name in `host[:port]`, in lower case and without a final dot. `None` means that the text is malformed.
pub fn host_name(authority: &str) -> Option<Cow<'_, str>> {
    let (name, port) = if let Some(rest) = authority.strip_prefix('[') {
        let (address, _) = rest.split_once(']')?;
        address.parse::<Ipv6Addr>().ok()?;
        authority.split_at(address.len() + 2)
    } else {
        let end = authority
            .bytes()
            .position(|b| !(b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_')));
        let (name, port) = authority.split_at(end.unwrap_or(authority.len()));
        (name.strip_suffix('.').unwrap_or(name), port)
    };
    let is_port = |digits: &str| digits.len() <= 5 && digits.bytes().all(|b| b.is_ascii_digit());
    let is_name = !name.is_empty() && name.len() <= MAX_NAME && !name.ends_with('.');
    if !is_name || !(port.is_empty() || port.strip_prefix(':').is_some_and(is_port)) {
        return None;
    }
    Some(if name.bytes().any(|b| b.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    })
}

/// Looks up the name itself, and then the wildcard that stands for its first label.
pub fn find_by_name<T>(name: &str, lookup: impl Fn(&str) -> Option<T>) -> Option<T> {
    lookup(name).or_else(|| {
        let (_, parent) = name.split_once('.').filter(|(label, _)| !label.is_empty())?;
        lookup(&format!("*.{parent}"))
    })
}

/// Looks up the routes of a host: its own, or else those of its wildcard, or else those of `*`.
pub fn find_host<T>(name: &str, lookup: impl Fn(&str) -> Option<T>) -> Option<T> {
    find_by_name(name, &lookup).or_else(|| lookup("*"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_loses_its_port_case_and_final_dot() {
        let long = "a".repeat(MAX_NAME + 1);
        for (authority, wanted) in [
            ("a.test", Some("a.test")),
            ("A.Test.:8080", Some("a.test")),
            ("10.0.0.1:80", Some("10.0.0.1")),
            ("[::1]:80", Some("[::1]")),
            ("", None),
            (":80", None),
            ("a.test..", None),
            ("*.a.test", None),
            ("a.test:80@b.test", None),
            ("a.test,b.test", None),
            ("a.test/x", None),
            ("a.test:123456", None),
            ("[a.test]", None),
            ("ä.test", None),
            (&long, None),
        ] {
            assert_eq!(host_name(authority).as_deref(), wanted, "{authority}");
        }
    }

    #[test]
    fn a_request_names_exactly_one_host() {
        for (target, fields, wanted) in [
            ("/", &["a"][..], Some("a")),
            ("http://a/", &[], Some("a")),
            ("http://A/", &["a"], Some("a")),
            ("http://a/", &["b"], None),
            ("/", &["a", "a"], None),
            ("/", &[], None),
        ] {
            let headers = fields
                .iter()
                .map(|f| (HOST, HeaderValue::from_static(f)))
                .collect();
            let found = request_authority(&Uri::from_static(target), &headers);
            assert_eq!(found, wanted.map(HeaderValue::from_static), "{target} {fields:?}");
        }
    }
}
