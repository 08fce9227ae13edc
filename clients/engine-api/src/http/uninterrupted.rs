//! Calls that go on when their client disconnects.

use std::future::Future;

use axum::http::StatusCode;

use crate::error::ApiError;

/// Runs a call that changes something to its end.
///
/// The server drops the handler of a request as soon as the client disconnects. A stop, for example, would then end without a kill.
pub(crate) async fn uninterrupted<T: Send + 'static>(
    call: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    let ended = tokio::spawn(call).await;
    ended.unwrap_or_else(|e| {
        Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("the call failed: {e}"),
        ))
    })
}
