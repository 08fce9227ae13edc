//! What the clients of a socket may do: everything, or only read what is no secret.

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::{Method, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use crate::error::ApiError;

/// Maximum size of an answer from which environments are removed, in bytes. A list of 20,000 tasks has about 40 MB.
const ANSWER_MAX: usize = 256 << 20;
/// The text in place of a value that may be secret.
const HIDDEN: &str = "(hidden)";

/// The paths that a reading client may ask for. A star stands for one name. Logs, files, join tokens and the build steps of images
/// are missing, because they may be secret.
const READABLE: [&str; 24] = [
    "/_ping",
    "/version",
    "/info",
    "/events",
    "/plugins",
    "/system/df",
    "/containers/json",
    "/containers/*/json",
    "/containers/*/stats",
    "/containers/*/top",
    "/images/json",
    "/images/*/json",
    "/networks",
    "/networks/*",
    "/volumes",
    "/volumes/*",
    "/services",
    "/services/*",
    "/tasks",
    "/tasks/*",
    "/nodes",
    "/nodes/*",
    "/secrets",
    "/configs",
];

/// What the clients of a socket may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Every call: the clients are root on all nodes.
    Full,
    /// Calls that change nothing. The values of environment variables, and of the options of volumes and log drivers, are hidden.
    Read,
}

fn is_readable(path: &str) -> bool {
    let words: Vec<&str> = path.trim_matches('/').split('/').collect();
    READABLE.iter().any(|known| {
        let known: Vec<&str> = known.trim_matches('/').split('/').collect();
        // Names of images contain slashes, and `docker inspect` first asks for a container with that name.
        let is_image = matches!(known[..], ["images" | "containers", "*", "json"]) && words.len() > 3;
        let fits = |(known, word): (&&str, &&str)| *known == "*" || known == word;
        if is_image {
            return words.first() == known.first() && words.last() == known.last();
        }
        known.len() == words.len() && known.iter().zip(&words).all(fits)
    })
}

impl Access {
    /// Refuses a request that is not permitted.
    pub(crate) fn check<B>(self, request: &Request<B>) -> Result<(), ApiError> {
        let reads = matches!(*request.method(), Method::GET | Method::HEAD);
        if self == Self::Full || (reads && is_readable(request.uri().path())) {
            return Ok(());
        }
        Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!(
                "this socket only reads, and not what may be secret: {} {:.200} needs the full socket of rswarm",
                request.method(),
                request.uri().path()
            ),
        ))
    }

    /// Removes secrets from an answer. Streams have none.
    pub(crate) async fn hide(self, response: Response) -> Response {
        let kind = response.headers().get(header::CONTENT_TYPE);
        let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
        let is_whole = response.body().size_hint().exact().is_some();
        if self == Self::Full || !is_json || !is_whole {
            return response;
        }
        let (mut parts, body) = response.into_parts();
        let bytes = to_bytes(body, ANSWER_MAX).await.unwrap_or_default();
        let Ok(mut value) = serde_json::from_slice::<Value>(&bytes) else {
            let message = "the answer of the daemon cannot be shown without secrets";
            return ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message).into_response();
        };
        hide_secrets(&mut value);
        parts.headers.remove(header::CONTENT_LENGTH);
        Response::from_parts(parts, Body::from(value.to_string()))
    }
}

/// Removes the values of the options of a volume or log driver. Passwords and tokens can be in any of them, also inside
/// an address, so only the type of the file system stays.
fn hide_options(options: Option<&mut Value>) {
    let options = options.and_then(Value::as_object_mut).into_iter().flatten();
    for (_, value) in options.filter(|(name, _)| *name != "type") {
        *value = HIDDEN.into();
    }
}

/// Removes the values of all environment variables, the content of configs, and the options of drivers from a JSON value.
fn hide_secrets(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide_secrets),
        Value::Object(members) => {
            let is_volume = members.contains_key("Mountpoint");
            for (key, member) in members {
                match key.as_str() {
                    "Options" if is_volume => hide_options(Some(member)),
                    "DriverConfig" | "LogDriver" => hide_options(member.get_mut("Options")),
                    "LogConfig" => hide_options(member.get_mut("Config")),
                    _ => {}
                }
                match member {
                    Value::Array(variables) if key == "Env" => {
                        for variable in variables {
                            let name = variable.as_str().and_then(|text| text.split('=').next());
                            *variable = format!("{}={HIDDEN}", name.unwrap_or_default()).into();
                        }
                    }
                    // The content of a config.
                    Value::String(data) if key == "Data" => data.clear(),
                    other => hide_secrets(other),
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reading_client_changes_nothing_and_sees_no_secrets() {
        let allows = |method: &str, path: &str| {
            let request = Request::builder().method(method).uri(path).body(()).unwrap();
            Access::Full.check(&request).unwrap();
            Access::Read.check(&request).is_ok()
        };
        for path in [
            "/version",
            "/containers/json?all=1",
            "/containers/web/json",
            "/images/a/b/c:1/json",
            "/services/x",
            "/containers/shop/web:1/json",
            "/events",
        ] {
            assert!(allows("GET", path), "{path}");
        }
        for (method, path) in [
            ("POST", "/containers/create"),
            ("DELETE", "/services/x"),
            ("GET", "/swarm"),
            ("GET", "/swarm/unlockkey"),
            ("GET", "/containers/web/logs"),
            ("GET", "/containers/web/archive"),
            ("GET", "/containers/web/attach/ws"),
            ("GET", "/containers/web/export"),
            ("GET", "/services/web/logs"),
            ("GET", "/images/a/get"),
            ("GET", "/images/search"),
            ("GET", "/images/a/history"),
        ] {
            assert!(!allows(method, path), "{method} {path}");
        }
        let mut value = json!([{"Spec": {"Env": ["A=secret", "B"], "Data": "c2VjcmV0"}, "Name": "A=1"}]);
        hide_secrets(&mut value);
        assert_eq!(
            value,
            json!([{"Spec": {"Env": ["A=(hidden)", "B=(hidden)"], "Data": ""}, "Name": "A=1"}])
        );
    }

    #[test]
    fn a_reading_client_sees_no_options_of_volumes_and_log_drivers() {
        let options = json!({"type": "cifs", "o": "username=me,password=s3cret"});
        for mut value in [
            json!({"Volumes": [{"Mountpoint": "/v", "Options": options}]}),
            json!({"Mounts": [{"VolumeOptions": {"DriverConfig": {"Options": options}}}]}),
            json!({"TaskTemplate": {"LogDriver": {"Options": options}}}),
            json!({"HostConfig": {"LogConfig": {"Config": options}}}),
        ] {
            hide_secrets(&mut value);
            let text = value.to_string();
            assert!(!text.contains("s3cret") && text.contains("cifs"), "{text}");
        }
    }
}
