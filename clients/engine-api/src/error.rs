//! The errors of the Docker Engine API.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tonic::Code;

use client::spec::SpecError;

/// An error response: an HTTP status, and the message that Docker's clients print.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
        }
    }

    /// rswarm does not have this call. The query may contain passwords, so only the path is repeated.
    pub(crate) fn unsupported(method: &str, path: &str) -> Self {
        let message =
            format!("rswarm does not support this call of the Docker Engine API: {method} {path:.200}");
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }

    /// The request cannot be understood or contains a wrong value.
    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }
}

impl From<tonic::Status> for ApiError {
    fn from(status: tonic::Status) -> Self {
        let http = match status.code() {
            _ if status.metadata().contains_key(proto::status::BAD_TOKEN) => StatusCode::UNAUTHORIZED,
            Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists => StatusCode::CONFLICT,
            Code::FailedPrecondition => StatusCode::CONFLICT,
            Code::PermissionDenied | Code::Unauthenticated => StatusCode::FORBIDDEN,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        // Docker's clients recognize an outdated version by this text.
        if status.code() == Code::Aborted {
            let message = format!("rpc error: code = Unknown desc = {}", status.message());
            return Self::new(http, message);
        }
        Self::new(http, status.message())
    }
}

impl From<SpecError> for ApiError {
    fn from(error: SpecError) -> Self {
        let status = match &error {
            SpecError::Invalid(_) => StatusCode::BAD_REQUEST,
            SpecError::Missing { .. } => StatusCode::NOT_FOUND,
        };
        Self::new(status, error.to_string())
    }
}

impl From<proto::convert::WireError> for ApiError {
    fn from(error: proto::convert::WireError) -> Self {
        let message = format!("the daemon sent an object that this API cannot read: {error}");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, Json(json!({ "message": self.message }))).into_response()
    }
}
