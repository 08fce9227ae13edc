//! Probes of health and readiness checks, in the short forms of compose files and flags.

use std::ops::RangeInclusive;

use model::InvalidValue;
use model::spec::NetProbe;

/// Parses an HTTP probe `PORT[/PATH]`; the default path is `/`.
///
/// # Errors
/// One sentence for the user.
pub fn parse_http(text: &str) -> Result<NetProbe, InvalidValue> {
    let (port, path) = split(text);
    Ok(NetProbe::Http {
        port: parse_port(port).map_err(|e| format!("{text}: {e}: write PORT[/PATH]"))?,
        path: path.to_owned(),
        status: NetProbe::STATUS,
        headers: Vec::new(),
        https: false,
    })
}

/// Parses the port of a probe.
///
/// # Errors
/// One sentence for the user.
pub fn parse_port(text: &str) -> Result<u16, InvalidValue> {
    let port = text.parse().ok().filter(|port| *port != 0);
    port.ok_or_else(|| InvalidValue(format!("\"{text}\" is not a port from 1 to 65535")))
}

/// Splits the short form into port and path.
pub(crate) fn split(text: &str) -> (&str, &str) {
    match text.find('/') {
        Some(at) => text.split_at(at),
        None => (text, "/"),
    }
}

/// Parses one status or a range: `200` or `200-399`.
pub(crate) fn parse_status(text: &str) -> Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let one = |t: &str| t.trim().parse().ok().filter(|n| (100..=599).contains(n));
    match (one(first), one(last)) {
        (Some(first), Some(last)) if first <= last => Ok(first..=last),
        _ => Err(format!(
            "\"{text}\" is not an HTTP status or range such as 200 or 200-399"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_in_the_form_of_flags() {
        let http = |port, path: &str| NetProbe::Http {
            port,
            path: path.into(),
            status: 200..=399,
            headers: Vec::new(),
            https: false,
        };
        for (text, want) in [
            ("8080", Some(http(8080, "/"))),
            ("8080/", Some(http(8080, "/"))),
            ("1/a/b?c=/d", Some(http(1, "/a/b?c=/d"))),
            ("0/x", None),
            ("65536", None),
            ("/x", None),
            ("http://x:80/", None),
        ] {
            assert_eq!(parse_http(text).ok(), want, "{text}");
        }
        for (text, want) in [
            ("204", Some(204..=204)),
            ("200-399", Some(200..=399)),
            ("200 - 299", Some(200..=299)),
            ("399-200", None),
            ("99", None),
            ("200-600", None),
            ("2xx", None),
            ("", None),
        ] {
            assert_eq!(parse_status(text).ok(), want, "{text}");
        }
    }
}
