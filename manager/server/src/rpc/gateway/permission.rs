//! Decides whether a caller may make a call, and hides the secrets in the replies to a viewer.

use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use model::object::NodeRole;
use proto::authz::{self, Caller, HideSecrets, Rpc, Standing, UserRole};
use tonic::Status;
use tonic::body::Body;

use super::{ANSWER_MAX, Gateway, ListenerKind};

/// Size of the head of a gRPC message: one byte that marks compression, and four with the length.
const HEAD: usize = 5;

impl Gateway {
    /// Returns the permissions of a caller for the gRPC method `path`. The permissions of a node depend on its role in
    /// the cluster state and not on its certificate, so a demoted or removed node loses them at once.
    ///
    /// # Errors
    /// PERMISSION_DENIED for a node that is no longer part of the cluster.
    pub(super) fn standing(&self, caller: Caller, path: &str) -> Result<Standing, Status> {
        let node = match caller {
            Caller::Anyone => return Ok(Standing::Anyone),
            Caller::Operator if self.listener == ListenerKind::Socket => {
                return Ok(Standing::Operator(UserRole::Admin));
            }
            Caller::Operator => return Ok(Standing::Operator(UserRole::Viewer)),
            Caller::Node(node) => node,
        };
        let is_named_by_session =
            || (self.manager.keychain().addresses().managers.iter()).any(|(known, _)| *known == node);
        let Some(state) = self.manager.known_state() else {
            // This node is a worker, or a new manager without the state. It knows the managers only from its session.
            return Ok(if is_named_by_session() {
                Standing::Manager
            } else {
                Standing::Worker
            });
        };
        // A member of the log takes part in Raft until it is removed from the members, even if it is already demoted. A
        // manager whose log is behind also accepts the managers that its session names: it must listen to the leader to
        // learn from the log who the managers are.
        let is_member_of_log = path.starts_with("/rswarm.raft.")
            && (is_named_by_session()
                || (self.manager.cluster()).is_some_and(|c| c.log.members().iter().any(|m| m.1 == node)));
        match state.node(node) {
            _ if is_member_of_log => Ok(Standing::Manager),
            Some(known) if known.spec.role == NodeRole::Manager => Ok(Standing::Manager),
            Some(_) => Ok(Standing::Worker),
            None => Err(Status::permission_denied(format!(
                "E_NODE_REMOVED: node {node} is not part of this cluster any more: leave with rswarm swarm leave, and \
                 join again"
            ))),
        }
    }
}

/// Returns the gRPC method `path`, if the caller may call it. Nobody may call an unknown method.
pub(super) fn check(path: &str, standing: Standing) -> Result<&'static Rpc, Status> {
    authz::rpc(path)
        .filter(|rpc| rpc.allows(standing))
        .ok_or_else(|| refusal(path, standing))
}

fn refusal(path: &str, standing: Standing) -> Status {
    let who = match standing {
        Standing::Anyone => return Status::unauthenticated("this call needs the certificate of a node"),
        Standing::Worker => "a worker",
        Standing::Manager => "a manager",
        Standing::Operator(UserRole::Admin) => "an operator",
        Standing::Operator(UserRole::Viewer) => "a viewer",
    };
    Status::permission_denied(format!("{path} may not be called by {who}"))
}

/// Hides the secrets in each message of a reply. This node does it for the replies of other nodes too, because they may run a
/// release without viewers.
pub(super) fn without_secrets(reply: Body, hide: HideSecrets) -> Body {
    let mut pending = BytesMut::new();
    let frames = BodyStream::new(reply).map(move |frame| {
        let mut frame = frame?;
        if let Some(data) = frame.data_mut() {
            pending.extend_from_slice(data);
            *data = take_messages(&mut pending, hide)?;
        }
        Ok::<_, Status>(frame)
    });
    Body::new(StreamBody::new(frames))
}

/// Takes the complete messages from `pending`, and returns them without their secrets.
fn take_messages(pending: &mut BytesMut, hide: HideSecrets) -> Result<Bytes, Status> {
    let unreadable =
        |why: &str| Status::internal(format!("the reply cannot be shown without its secrets: {why}"));
    let mut shown = Vec::new();
    while let Some(&[compressed, ref length @ ..]) = pending.first_chunk::<HEAD>() {
        let length = u32::from_be_bytes(*length) as usize;
        if compressed != 0 || length > ANSWER_MAX {
            return Err(unreadable(&format!(
                "it is compressed, or has more than {ANSWER_MAX} bytes"
            )));
        }
        if pending.len() < HEAD + length {
            break;
        }
        let message =
            hide(&pending.split_to(HEAD + length)[HEAD..]).map_err(|e| unreadable(&e.to_string()))?;
        shown.put_u8(0);
        shown.put_u32(u32::try_from(message.len()).map_err(|e| unreadable(&e.to_string()))?);
        shown.extend(message);
    }
    Ok(shown.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_messages_reach_a_viewer_however_a_stream_is_cut() {
        let first_byte: HideSecrets = |message| Ok(message.iter().copied().take(1).collect());
        let stream = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x02de\0\0\0\0\x09cut";
        for size in 1..=stream.len() {
            let (mut pending, mut shown) = (BytesMut::new(), Vec::new());
            for piece in stream.chunks(size) {
                pending.extend_from_slice(piece);
                shown.extend(take_messages(&mut pending, first_byte).unwrap());
            }
            assert_eq!(shown, b"\0\0\0\0\x01a\0\0\0\0\0\0\0\0\0\x01d", "{size}");
        }
        for head in [b"\x01\0\0\0\0", b"\0\xff\0\0\0"] {
            assert!(take_messages(&mut head[..].into(), first_byte).is_err());
        }
    }
}
