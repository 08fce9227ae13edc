//! The parts of a request that all endpoints share: the API version and the name in the path, the query, filters, and JSON.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::{self, FromRequest, FromRequestParts, Query, Request};
use axum::http::request::Parts;
use axum::http::uri::{PathAndQuery, Uri};
use axum::http::{StatusCode, header};
use proto::control::Filter;
use serde_json::Value;

pub(crate) use client::api_version::Version;

use crate::error::ApiError;

/// Maximum size of a request with JSON, in bytes. A config has at most 1 MB, which is longer in base64.
pub(crate) const BODY_MAX: usize = 8 << 20;
/// Deepest nesting of JSON that the parser reads.
const DEPTH_MAX: usize = 127;

/// Removes the version from the path `/v1.43/services` and returns it. A path without a version means the newest one.
pub(crate) fn take_version(uri: &mut Uri) -> Result<Version, ApiError> {
    let parse = |text: &str| {
        let (major, minor) = text.strip_prefix('v')?.split_once('.')?;
        Some(Version(major.parse().ok()?, minor.parse().ok()?))
    };
    let path = uri.path().trim_start_matches('/');
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    let Some(version) = parse(first) else {
        return Ok(Version::MAX);
    };
    if version < Version::MIN {
        return Err(ApiError::bad_request(format!(
            "client version {version} is too old. Minimum supported API version is {}, please upgrade your client to a newer version",
            Version::MIN
        )));
    }
    if version > Version::MAX {
        return Err(ApiError::bad_request(format!(
            "client version {version} is too new. Maximum supported API version is {}",
            Version::MAX
        )));
    }
    let query = uri.query().map(|q| format!("?{q}")).unwrap_or_default();
    let target: PathAndQuery = format!("/{rest}{query}")
        .parse()
        .map_err(|_| ApiError::bad_request("the path of the request is not valid"))?;
    let mut parts = std::mem::take(uri).into_parts();
    parts.path_and_query = Some(target);
    *uri =
        Uri::from_parts(parts).map_err(|_| ApiError::bad_request("the path of the request is not valid"))?;
    Ok(version)
}

/// The query of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Params(pub(crate) BTreeMap<String, String>);

impl Params {
    /// A value; empty if the client did not send it.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// A boolean value, as Go's and Python's clients write it.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        let text = self.text(name).trim().to_ascii_lowercase();
        !matches!(text.as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// The version of an object that an update expects. Docker's clients always send it.
    pub(crate) fn version(&self) -> Result<u64, ApiError> {
        let text = self.text("version");
        text.parse().map_err(|_| {
            ApiError::bad_request(format!(
                "invalid version '{text}': the query must contain the version of the object"
            ))
        })
    }

    /// The filters of a list, each with one value. Clients send them as `{"label":{"a=b":true}}` or as `{"label":["a=b"]}`.
    pub(crate) fn filters(&self) -> Result<Vec<Filter>, ApiError> {
        let text = self.text("filters");
        if text.is_empty() {
            return Ok(Vec::new());
        }
        let invalid = || {
            ApiError::bad_request(format!(
                "invalid filter: {text:.200} is not a JSON object of filters"
            ))
        };
        let Ok(Value::Object(filters)) = serde_json::from_str(text) else {
            return Err(invalid());
        };
        let mut all = Vec::new();
        for (key, values) in filters {
            let values = match values {
                Value::Object(values) => values.into_iter().map(|(value, _)| value).collect(),
                Value::Array(values) => (values.into_iter())
                    .map(|value| match value {
                        Value::String(value) => Ok(value),
                        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
                        Value::Null | Value::Array(_) | Value::Object(_) => Err(invalid()),
                    })
                    .collect::<Result<Vec<_>, _>>()?,
                Value::String(value) => vec![value],
                Value::Null => Vec::new(),
                Value::Bool(_) | Value::Number(_) => return Err(invalid()),
            };
            all.extend(values.into_iter().map(|value| Filter {
                key: key.clone(),
                value,
            }));
        }
        Ok(all)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Params {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        // The query may contain passwords, so errors do not repeat it.
        let Query(pairs) = Query::<Vec<(String, String)>>::from_request_parts(parts, state)
            .await
            .map_err(|_| ApiError::bad_request("the query of the request is not valid"))?;
        // As in Docker, the first value of a repeated parameter counts.
        let mut values = BTreeMap::new();
        for (name, value) in pairs {
            values.entry(name).or_insert(value);
        }
        Ok(Self(values))
    }
}

/// The variable part of a path, such as the name of a container.
pub(crate) struct Path(pub(crate) String);

impl<S: Send + Sync> FromRequestParts<S> for Path {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match extract::Path::<String>::from_request_parts(parts, state).await {
            Ok(extract::Path(text)) => Ok(Self(text)),
            Err(error) => Err(ApiError::new(error.status(), error.body_text())),
        }
    }
}

/// The body of a request, with at most [`BODY_MAX`] bytes.
pub(crate) struct WholeBody(pub(crate) Bytes);

impl<S: Send + Sync> FromRequest<S> for WholeBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        match <Bytes as FromRequest<S>>::from_request(request, state).await {
            Ok(body) => Ok(Self(body)),
            Err(error) if error.status() == StatusCode::PAYLOAD_TOO_LARGE => Err(ApiError::new(
                error.status(),
                format!(
                    "the body of the request has more than {BODY_MAX} bytes, which is the maximum: send less data, or put it into a volume"
                ),
            )),
            Err(_) => Err(ApiError::bad_request(
                "the body of the request broke off: send the request again",
            )),
        }
    }
}

/// Says why the parser refused a text as JSON.
pub(crate) fn json_problem(text: &[u8], error: &serde_json::Error) -> String {
    let (mut depth, mut is_string, mut is_escaped) = (0usize, false, false);
    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_string => is_escaped = true,
            b'"' => is_string = !is_string,
            b'[' | b'{' if !is_string => depth += 1,
            b']' | b'}' if !is_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return format!("the values are nested more than {DEPTH_MAX} levels deep, which is the maximum");
        }
    }
    error.to_string()
}

/// The JSON in the body of a request. As in Docker, an empty body means null.
pub(crate) struct JsonBody(pub(crate) Value);

impl<S: Send + Sync> FromRequest<S> for JsonBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let kind = request.headers().get(header::CONTENT_TYPE);
        let is_json = kind.and_then(|kind| kind.to_str().ok()).is_some_and(|kind| {
            let kind = kind.split(';').next().unwrap_or_default();
            kind.trim().eq_ignore_ascii_case("application/json")
        });
        let WholeBody(body) = WholeBody::from_request(request, state).await?;
        if body.is_empty() {
            return Ok(Self(Value::Null));
        }
        if !is_json {
            return Err(ApiError::bad_request(
                "the header Content-Type of the request must be application/json",
            ));
        }
        let json = serde_json::from_slice(&body);
        json.map(Self)
            .map_err(|error| ApiError::bad_request(format!("invalid JSON: {}", json_problem(&body, &error))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_taken_from_the_path() {
        for (path, rest, version) in [
            ("/v1.43/services?a=b", "/services?a=b", Version(1, 43)),
            ("/services", "/services", Version::MAX),
            ("/v1.24/_ping", "/_ping", Version(1, 24)),
            ("/volumes/v1", "/volumes/v1", Version::MAX),
            ("/", "/", Version::MAX),
        ] {
            let mut uri: Uri = path.parse().unwrap();
            assert_eq!(take_version(&mut uri), Ok(version), "{path}");
            assert_eq!(uri, rest, "{path}");
        }
        for (path, text) in [
            (
                "/v1.23/info",
                "client version 1.23 is too old. Minimum supported API version is 1.24",
            ),
            (
                "/v2.0/info",
                "client version 2.0 is too new. Maximum supported API version is 1.51",
            ),
        ] {
            let error = take_version(&mut path.parse().unwrap()).unwrap_err();
            assert!(error.message.starts_with(text), "{}", error.message);
        }
    }

    #[test]
    fn filters_are_read_in_the_forms_of_all_clients() {
        let read = |text: &str| {
            let params = Params([("filters".to_owned(), text.to_owned())].into());
            let filters = params.filters()?;
            Ok::<_, ApiError>(
                filters
                    .into_iter()
                    .map(|f| format!("{}={}", f.key, f.value))
                    .collect::<Vec<_>>(),
            )
        };
        for (text, expected) in [
            ("", &[][..]),
            (r#"{"label":{"a=b":true,"c":true}}"#, &["label=a=b", "label=c"]),
            (r#"{"label":["a=b"],"name":["x"]}"#, &["label=a=b", "name=x"]),
            (r#"{"dangling":[true]}"#, &["dangling=true"]),
            (r#"{"name":null}"#, &[]),
        ] {
            assert_eq!(read(text).unwrap(), expected, "{text}");
        }
        for text in ["[]", "label=a", r#"{"label":[["a"]]}"#, r#"{"label":7}"#] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn booleans_are_read_as_clients_write_them() {
        for (text, expected) in [
            ("1", true),
            ("True", true),
            ("true", true),
            ("0", false),
            ("False", false),
            ("None", false),
            ("", false),
        ] {
            let params = Params([("all".to_owned(), text.to_owned())].into());
            assert_eq!(params.is_set("all"), expected, "{text}");
        }
    }
}
