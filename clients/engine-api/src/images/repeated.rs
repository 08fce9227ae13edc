//! Parameters that a request may contain several times, such as the names of a build.

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;

use crate::error::ApiError;

/// All parameters of a request, in their order.
pub(crate) struct Repeated(Vec<(String, String)>);

impl Repeated {
    /// The values of a parameter that are not empty.
    pub(crate) fn all(&self, name: &str) -> Vec<String> {
        let values = self
            .0
            .iter()
            .filter(|(key, value)| key == name && !value.is_empty());
        values.map(|(_, value)| value.clone()).collect()
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Repeated {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        // The query may contain passwords, so errors do not repeat it.
        let pairs = Query::from_request_parts(parts, state).await;
        pairs
            .map(|Query(pairs)| Self(pairs))
            .map_err(|_| ApiError::bad_request("the query of the request is not valid"))
    }
}
