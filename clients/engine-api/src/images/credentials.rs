//! The logins for registries that clients send in headers. They are used for one request, and never logged or stored.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::engine::{DecodePaddingMode, Engine as _};
use client::images::registry;
use proto::host::RegistryAuth;
use serde_json::Value;

/// Decodes the texts of all clients: some leave out the padding.
const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// The login in `X-Registry-Auth`. As in Docker, a header that cannot be read counts as missing, because the registry may need no login.
pub(crate) fn login(headers: &HeaderMap) -> Option<RegistryAuth> {
    from_json(&header(headers, "x-registry-auth")?)
}

/// The logins in `X-Registry-Config`, by the host of their registry.
pub(super) fn logins(headers: &HeaderMap) -> BTreeMap<String, RegistryAuth> {
    let Some(Value::Object(all)) = header(headers, "x-registry-config") else {
        return BTreeMap::new();
    };
    all.iter()
        .filter_map(|(address, login)| Some((registry(address), from_json(login)?)))
        .collect()
}

fn header(headers: &HeaderMap, name: &str) -> Option<Value> {
    let text = headers.get(name)?.to_str().ok()?.trim();
    serde_json::from_slice(&decode(text)?).ok()
}

/// Decodes base64 in its usual alphabet and in that for addresses.
fn decode(text: &str) -> Option<Vec<u8>> {
    LENIENT.decode(text.replace('+', "-").replace('/', "_")).ok()
}

/// Reads a login in the form of Docker's configuration file. Unknown fields and fields of other types are ignored, because some clients
/// send more than the login. Returns `None` if the login is empty.
pub(super) fn from_json(json: &Value) -> Option<RegistryAuth> {
    let fields = json.as_object()?;
    let field = |name: &str| {
        let found = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found
            .and_then(|(_, value)| value.as_str())
            .unwrap_or_default()
            .to_owned()
    };
    let mut login = RegistryAuth {
        username: field("username"),
        password: field("password"),
        identity_token: field("identitytoken"),
        registry_token: field("registrytoken"),
    };
    if login.username.is_empty()
        && let Some(text) = decode(&field("auth")).and_then(|bytes| String::from_utf8(bytes).ok())
        && let Some((username, password)) = text.split_once(':')
    {
        login.username = username.to_owned();
        login.password = password.trim_end_matches('\0').to_owned();
    }
    (login != RegistryAuth::default()).then_some(login)
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD};
    use serde_json::json;

    use super::*;

    fn headers(name: &'static str, text: &str) -> HeaderMap {
        HeaderMap::from_iter([(name.parse().unwrap(), text.parse().unwrap())])
    }

    #[test]
    fn a_login_is_read_in_the_forms_of_all_clients() {
        let auth = BASE64_STANDARD.encode("me:a:b");
        for (json, wanted) in [
            (
                json!({"username": "me", "password": "ö?>a"}),
                Some(("me", "ö?>a")),
            ),
            (
                json!({"Username": "me", "Password": "p", "email": null, "serveraddress": "r.io"}),
                Some(("me", "p")),
            ),
            (json!({"auth": auth}), Some(("me", "a:b"))),
            (
                json!({"username": "me", "TaskTemplate": {"Networks": []}}),
                Some(("me", "")),
            ),
            (json!({"identitytoken": "t"}), Some(("", ""))),
            // With a new service, dockerode sends the whole request in place of a login.
            (json!({"authconfig": {"username": "me"}, "Name": "web"}), None),
            (json!({"username": 7}), None),
            (json!({}), None),
            (json!(null), None),
        ] {
            for text in [
                BASE64_URL_SAFE.encode(json.to_string()),
                BASE64_URL_SAFE_NO_PAD.encode(json.to_string()),
                BASE64_STANDARD.encode(json.to_string()),
            ] {
                let found = login(&headers("x-registry-auth", &text));
                let found = found.as_ref().map(|l| (l.username.as_str(), l.password.as_str()));
                assert_eq!(found, wanted, "{json}");
            }
        }
        assert_eq!(login(&headers("x-registry-auth", "%")), None);
        assert_eq!(login(&HeaderMap::new()), None);
    }

    #[test]
    fn the_logins_of_a_build_belong_to_hosts() {
        let all = json!({
            "https://index.docker.io/v1/": {"username": "hub"},
            "https://r.io:5000": {"username": "own"},
            "docker.io": {},
        });
        let found = logins(&headers(
            "x-registry-config",
            &BASE64_URL_SAFE.encode(all.to_string()),
        ));
        let found: Vec<_> = found
            .iter()
            .map(|(h, l)| (h.as_str(), l.username.as_str()))
            .collect();
        assert_eq!(found, [("docker.io", "hub"), ("r.io:5000", "own")]);
    }
}
