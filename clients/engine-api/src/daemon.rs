//! The calls of the daemon behind this API, with errors in Docker's form.

use axum::http::StatusCode;
use client::calls::{CallError, Client};
use tonic::{Code, Status};

use crate::error::ApiError;

pub use client::calls::Services;

/// The calls of one user to the daemon.
pub(crate) type Daemon = Client<ApiError>;

impl CallError for ApiError {
    /// A node that is no manager answers every call about the cluster in the same way.
    async fn explain(daemon: &Daemon, status: Status) -> Self {
        if !matches!(status.code(), Code::FailedPrecondition | Code::Unavailable) {
            return status.into();
        }
        let advice = match daemon.info().await {
            Ok(info) if !info.active => {
                "Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again."
            }
            Ok(info) if !info.manager => {
                "Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the \
                 current node to a manager."
            }
            Ok(_) | Err(_) => return status.into(),
        };
        let message = format!("This node is not a swarm manager. {advice}");
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}
