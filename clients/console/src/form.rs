//! The fields of a small form or of a query.

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, Request};
use axum::http::{Method, StatusCode};

use crate::error::PageError;

/// Maximum size of a form, in bytes. The largest one names some hundred services of a stack.
const FORM_MAX: usize = 16 << 10;
/// Maximum size of the largest form, which has the content of a config, in bytes. A browser sends six for the end of a line.
pub(crate) const LARGEST_FORM_MAX: usize = 6 * model::spec::CONFIG_MAX + 1024;

/// Reads a body of at most `limit` bytes.
pub(crate) async fn read_body(body: Body, limit: usize) -> Result<Bytes, PageError> {
    axum::body::to_bytes(body, limit).await.map_err(|_| {
        let message = "The form is too large, so nothing was changed.";
        PageError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    })
}

/// The fields in the body of a POST request, or in the query of another request.
pub(crate) struct FormFields(Vec<(String, String)>);

impl FormFields {
    /// Reads fields that are encoded as in a query.
    pub(crate) fn parse(text: &[u8]) -> Self {
        Self(form_urlencoded::parse(text).into_owned().collect())
    }

    /// Reads a body of at most `limit` bytes.
    pub(crate) async fn of_body(request: Request, limit: usize) -> Result<Self, PageError> {
        Ok(Self::parse(&read_body(request.into_body(), limit).await?))
    }

    /// Whether one of the fields with this name has this value.
    pub(crate) fn has(&self, name: &str, value: &str) -> bool {
        self.0.iter().any(|(key, own)| key == name && own == value)
    }

    /// Returns the value of a field, without spaces around it; empty if the field is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.exact(name).trim()
    }

    /// Refuses a form in which the visitor has not typed the name of the object.
    pub(crate) fn confirm_name(&self, name: &str) -> Result<(), PageError> {
        if self.get("confirm") == name {
            return Ok(());
        }
        Err(PageError::new(
            StatusCode::BAD_REQUEST,
            format!("Type the name `{name}` to confirm."),
        ))
    }

    /// Returns the value of a field as it was typed; empty if the field is missing.
    pub(crate) fn exact(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| value.as_str())
    }

    /// Returns the number in a field; absent if the field is empty.
    pub(crate) fn number<N: std::str::FromStr>(&self, name: &str) -> Result<Option<N>, PageError> {
        let text = Some(self.get(name)).filter(|text| !text.is_empty());
        text.map(str::parse).transpose().map_err(|_| {
            let message =
                format!("The field `{name}` needs a whole number that is not negative, and not huge.");
            PageError::new(StatusCode::BAD_REQUEST, message)
        })
    }
}

impl<S: Sync> FromRequest<S> for FormFields {
    type Rejection = PageError;

    async fn from_request(request: Request, _: &S) -> Result<Self, PageError> {
        if request.method() != Method::POST {
            return Ok(Self::parse(request.uri().query().unwrap_or_default().as_bytes()));
        }
        Self::of_body(request, FORM_MAX).await
    }
}

/// Returns `path` with those of these fields in its query that are not empty.
pub(crate) fn with_query(path: &str, fields: &[(&str, &str)]) -> String {
    let given = fields.iter().filter(|(_, value)| !value.is_empty());
    match form_urlencoded::Serializer::new(String::new())
        .extend_pairs(given)
        .finish()
    {
        query if query.is_empty() => path.into(),
        query => format!("{path}?{query}"),
    }
}
