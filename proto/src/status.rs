//! Metadata of gRPC calls: which node must answer, whether the client can try again, which manager is the leader, and whether the state is old.

use model::NodeId;
use tonic::Status;

/// Key of the gRPC metadata with the leader, in the error of a manager that is not the leader.
const LEADER: &str = "rswarm-leader";
/// Key of the gRPC metadata with the ID of the node that must answer a call of the Host service.
pub const NODE: &str = "rswarm-node";
/// Key of the gRPC metadata with the user of a socket who makes a call, as `user@host`. A node accepts it only from managers.
pub const OPERATOR: &str = "rswarm-operator";
/// Key of the gRPC metadata that tells the client to try the same request again.
pub const RETRY: &str = "rswarm-retry";
/// Key of the metadata that marks the error of a manager which has waited in vain for a leader or a quorum.
pub const NO_LEADER: &str = "rswarm-no-leader";
/// Key of the gRPC metadata by which a client accepts the last known state if there is no quorum.
pub const ACCEPT_OLD: &str = "rswarm-accept-old";
/// Key of the gRPC metadata by which a client says that this manager has just answered it a read, so no quorum need confirm the state again.
pub const AFTER_READ: &str = "rswarm-after-read";
/// Key of the gRPC metadata that marks an error as one of the caller's token. A registry or a wrong key cause the same code.
pub const BAD_TOKEN: &str = "rswarm-bad-token";
/// Key of the gRPC metadata that marks a reply as old. The value is a warning for the user.
pub const OLD: &str = "rswarm-old";
/// Key of the gRPC metadata of a stream of events that does not reach back far enough. The value is the time from which the host has all
/// events, in nanoseconds since 1970.
pub const EVENTS_KEPT_SINCE: &str = "rswarm-events-kept-since";
/// Key of the gRPC metadata with the service whose stop or unfinished run is the cause of a refusal.
pub const WAITS_FOR: &str = "rswarm-waits-for";
/// Key of the gRPC metadata with a random number that all calls of one `docker stack deploy` share.
pub const DOCKER_DEPLOY: &str = "rswarm-docker-deploy";

/// Creates the error of a manager that is not the leader.
pub fn not_leader(text: impl Into<String>, leader: Option<(NodeId, String)>) -> Status {
    let mut status = Status::unavailable(text);
    if let Some((node, address)) = leader
        && let Ok(value) = format!("{node}@{address}").parse()
    {
        status.metadata_mut().insert(LEADER, value);
    }
    may_retry(status)
}

/// Marks an error, so that the client tries the same request again.
pub fn may_retry(mut status: Status) -> Status {
    status
        .metadata_mut()
        .insert(RETRY, tonic::metadata::MetadataValue::from_static("1"));
    status
}

/// Whether an error tells the client to try the same request again.
pub fn may_be_retried(status: &Status) -> bool {
    status.metadata().contains_key(RETRY)
}

/// Returns the leader that an error names.
pub fn leader_of(status: &Status) -> Option<(NodeId, String)> {
    let text = status.metadata().get(LEADER)?.to_str().ok()?;
    let (node, address) = text.split_once('@')?;
    Some((node.parse().ok()?, address.to_owned()))
}
