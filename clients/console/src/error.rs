//! The error of a page, and how errors of the daemon become such errors.

use axum::http::StatusCode;
use client::calls::{self, CallError};
use tonic::{Code, Status};

/// Why a page cannot be shown, or an action was not carried out. As a response, it is a page that says so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct PageError {
    /// Status of the response.
    pub(crate) status: StatusCode,
    /// The cause and the way out, for the visitor.
    pub(crate) message: String,
}

impl PageError {
    /// Creates an error with this status.
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { status, message }
    }

    /// Creates the error for an object or page that does not exist.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// The heading above the message.
    pub(crate) fn title(&self) -> &'static str {
        match self.status {
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::UNAUTHORIZED => "You are not logged in",
            StatusCode::FORBIDDEN => "Not allowed",
            StatusCode::BAD_GATEWAY => "No answer from the daemon",
            StatusCode::SERVICE_UNAVAILABLE => "The cluster is not available",
            status if status.is_client_error() => "The request was refused",
            _ => "The request failed",
        }
    }
}

impl From<Status> for PageError {
    fn from(status: Status) -> Self {
        if calls::is_unreachable(&status) {
            return Self::new(StatusCode::BAD_GATEWAY, status.message());
        }
        // Only an error of the connection has a source. An error that the daemon returns has none.
        if std::error::Error::source(&status).is_some() {
            let message = "The connection to the daemon is lost. Check that the daemon runs.";
            return Self::new(StatusCode::BAD_GATEWAY, message);
        }
        let http = match status.code() {
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition => StatusCode::CONFLICT,
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unavailable | Code::DeadlineExceeded => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(http, status.message())
    }
}

impl From<proto::convert::WireError> for PageError {
    fn from(error: proto::convert::WireError) -> Self {
        let message = format!("The answer of the daemon cannot be read: {error}");
        Self::new(StatusCode::BAD_GATEWAY, message)
    }
}

impl From<client::stack::StackError> for PageError {
    fn from(error: client::stack::StackError) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error.to_string())
    }
}

impl CallError for PageError {}
