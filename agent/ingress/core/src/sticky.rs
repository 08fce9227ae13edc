//! The cookie that keeps a client at one backend.

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};

/// The content of the cookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StickyCookie {
    /// The [`fingerprint`] of the backend's ID.
    pub backend: u64,
    /// A random number that tells clients apart when errors are counted.
    pub client: u64,
}

/// Returns a number for a name that is the same in every process and every build (FNV-1a).
pub fn fingerprint(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Returns the name of a pool's cookie. Pools behind one host name need different cookies.
pub fn cookie_name(pool: &str) -> String {
    format!("rswarm-{:08x}", fingerprint(pool) & 0xffff_ffff)
}

impl StickyCookie {
    /// Finds the cookie among the headers of a request.
    pub fn read(headers: &HeaderMap, name: &str) -> Option<Self> {
        let mut cookies = headers
            .get_all(COOKIE)
            .iter()
            .flat_map(|field| field.as_bytes().split(|b| *b == b';'));
        let value = cookies.find_map(|cookie| {
            cookie
                .trim_ascii()
                .strip_prefix(name.as_bytes())?
                .strip_prefix(b"=")
        })?;
        let (backend, client) = str::from_utf8(value).ok()?.split_at_checked(16)?;
        Some(Self {
            backend: u64::from_str_radix(backend, 16).ok()?,
            client: u64::from_str_radix(client, 16).ok()?,
        })
    }

    /// Returns the value of `Set-Cookie`, for a name from [`cookie_name`].
    pub fn to_header(self, name: &str, is_https: bool) -> HeaderValue {
        let (Self { backend, client }, secure) = (self, if is_https { "; Secure" } else { "" });
        let text = format!("{name}={backend:016x}{client:016x}; Path=/; HttpOnly; SameSite=Lax{secure}");
        HeaderValue::try_from(text).expect("the cookie consists of visible characters")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cookie_has_the_same_form_in_every_build() {
        let (name, cookie) = (
            cookie_name("a"),
            StickyCookie {
                backend: fingerprint("a"),
                client: 7,
            },
        );
        let pair = "rswarm-8601ec8c=af63dc4c8601ec8c0000000000000007";
        assert_eq!(
            cookie.to_header(&name, true),
            format!("{pair}; Path=/; HttpOnly; SameSite=Lax; Secure")
        );
        for (sent, wanted) in [
            (format!("x=ä; {pair}; y=2"), Some(cookie)),
            (format!("x{pair}"), None),
            (format!("{name}=1"), None),
        ] {
            let headers = HeaderMap::from_iter([(COOKIE, sent.parse().unwrap())]);
            assert_eq!(StickyCookie::read(&headers, &name), wanted, "{sent}");
        }
    }
}
