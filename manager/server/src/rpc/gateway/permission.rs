//! Decides whether a node or the user of a socket may make a call.

use model::access::Role;
use model::object::NodeRole;
use proto::authz::{self, Caller, Rpc, Standing};
use proto::release;
use tonic::Status;

use super::{Gateway, ListenerKind};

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
                return Ok(Standing::Operator(Role::Admin));
            }
            Caller::Operator if self.listener == ListenerKind::ReadSocket => return Ok(Standing::Viewer),
            Caller::Operator => return Err(Status::unauthenticated("this call does not name its client")),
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

/// Returns the gRPC method `path`, if the caller may call it. An unknown method is UNIMPLEMENTED for the users and nodes of
/// the cluster, because it comes from a newer release.
pub(super) fn check(path: &str, standing: Standing) -> Result<&'static Rpc, Status> {
    match authz::rpc(path) {
        Some(rpc) if rpc.allows(standing) => Ok(rpc),
        None if standing != Standing::Anyone => Err(Status::unimplemented(format!(
            "rswarm {} does not know the call {path:.200}: upgrade the hosts; `rswarm node ls` shows their versions",
            release::version()
        ))),
        Some(_) | None => Err(refusal(path, standing)),
    }
}

fn refusal(path: &str, standing: Standing) -> Status {
    let who = match standing {
        Standing::Anyone => return Status::unauthenticated("this call needs the certificate of a node"),
        Standing::Worker => "a worker",
        Standing::Manager => "a manager",
        Standing::Operator(_) => "an operator",
        Standing::Viewer => "a user of the read-only socket",
        Standing::Visitor => "a user who is not logged in",
    };
    Status::permission_denied(format!("{path} may not be called by {who}"))
}
