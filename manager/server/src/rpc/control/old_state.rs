//! Answers reads from the last known state while the cluster has no quorum, if the client accepts that.

use std::sync::Arc;

use manager_core::State;
use proto::status::{ACCEPT_OLD, AFTER_READ, OLD};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Response, Status};

use crate::raft::{Log, ProposeError};

/// The state from which a call is answered.
pub(super) struct StateRead {
    pub(super) state: Arc<State>,
    /// The warning if the state may lack acknowledged writes.
    warning: Option<MetadataValue<Ascii>>,
}

impl StateRead {
    /// Reads the newest state. Without a quorum, reads the state of this manager if the metadata of the call allow it.
    pub(super) async fn of(log: &Log, call: &MetadataMap) -> Result<Self, Status> {
        if call.contains_key(AFTER_READ) {
            let state = log.read();
            return Ok(Self { state, warning: None });
        }
        let accepts_old = call.contains_key(ACCEPT_OLD);
        // A command makes several calls, and only the first one waits long for the missing managers.
        let latest = if accepts_old && let Some(error) = log.still_missing_quorum().await {
            Err(error)
        } else {
            log.read_latest().await
        };
        let error = match latest {
            Ok(state) => return Ok(Self { state, warning: None }),
            Err(error) => error,
        };
        let state = log.read();
        if !accepts_old || state.cluster().is_none() || !matches!(error, ProposeError::NoQuorum { .. }) {
            return Err(error.into());
        }
        let warning = format!(
            "this is the last known state, from {}, and it may be old. {error}",
            state.time().rfc3339()
        );
        let warning = Some(MetadataValue::try_from(warning.as_bytes()).map_err(|_| Status::from(error))?);
        Ok(Self { state, warning })
    }

    /// Whether a quorum confirmed that the state is the newest one.
    pub(super) fn is_confirmed(&self) -> bool {
        self.warning.is_none()
    }

    /// Makes the reply to the call, which is marked if the state may be old.
    pub(super) fn reply<T>(&self, message: T) -> Response<T> {
        let mut reply = Response::new(message);
        if let Some(warning) = &self.warning {
            reply.metadata_mut().insert(OLD, warning.clone());
        }
        reply
    }
}
