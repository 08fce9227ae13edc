//! Decides which callers may call which gRPC method. The .proto files declare the permitted callers and the permission of each
//! method. Nobody may call a method without them.

use std::net::IpAddr;

use model::NodeId;
use model::access::Role;
use model::object::TokenDigest;

use crate::roles::{self, AnsweredBy, Audited, Confined, Permission};

/// All gRPC methods.
pub static TABLE: &[Rpc] = include!(concat!(env!("OUT_DIR"), "/authz_table.rs"));

include!(concat!(env!("OUT_DIR"), "/host_rpc.rs"));

impl HostRpc {
    /// The declaration of the call.
    pub fn rpc(self) -> &'static Rpc {
        let found = TABLE.iter().find(|rpc| rpc.of_host == Some(self));
        found.expect("the table and the enum are made from the same file")
    }
}

/// Returns an encoded reply without its secrets.
pub type HideSecrets = fn(&[u8]) -> Result<Vec<u8>, prost::DecodeError>;

/// A gRPC method, as its .proto file declares it.
#[derive(Debug)]
pub struct Rpc {
    /// HTTP/2 path of the method.
    pub path: &'static str,
    allow: &'static [roles::Caller],
    /// The role of a user needs all of these. No user may call a method without any.
    pub permissions: &'static [Permission],
    /// The node to which the call of a user goes.
    pub answered_by: AnsweredBy,
    /// Whether the call of a user gets an audit record.
    pub audited: Audited,
    /// How a call to a host stays inside the stacks of a token.
    pub confined: Confined,
    /// Present if the call goes to a host.
    pub of_host: Option<HostRpc>,
    /// Present if viewers may call the method.
    pub hide_secrets: Option<HideSecrets>,
    /// Whether the request or the reply is a stream.
    pub is_stream: bool,
}

/// Finds a gRPC method by its HTTP/2 path.
pub fn rpc(path: &str) -> Option<&'static Rpc> {
    TABLE.iter().find(|rpc| rpc.path == path)
}

impl Permission {
    /// The weakest role with this permission; `None`: no role has it.
    pub fn least_role(self) -> Option<Role> {
        match self {
            Self::View | Self::LogIn | Self::OwnToken => Some(Role::Read),
            Self::ReadLogs | Self::OperateServices => Some(Role::Operate),
            Self::Deploy | Self::ContainerExec | Self::ContainerFiles => Some(Role::Deploy),
            Self::ManageImages | Self::ManageHost | Self::ManageCluster => Some(Role::Admin),
            Self::NoPermission | Self::NodeProtocol => None,
        }
    }
}

/// Caller of a gRPC method. The connection identifies the caller; the content of a message never does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// A caller without a certificate.
    Anyone,
    /// A node with a certificate of the cluster. The permissions of the node depend on its role in the cluster state,
    /// not on its certificate.
    Node(NodeId),
    /// An operator who uses the Unix socket of this host.
    Operator,
}

/// The user who makes a call, as the connection shows it. The history of changes names them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum User {
    /// A user of this host, by user ID.
    Local(u32),
    /// The owner of a certificate, at another host.
    Remote {
        /// Common name in the certificate.
        name: String,
        /// IP address of the client.
        address: IpAddr,
    },
    /// A client of the port for users. Only the gateway decides whether its token is valid.
    Visitor {
        /// Digest of the token or of the key that the client showed; absent: it showed none.
        token: Option<TokenDigest>,
        /// IP address of the client.
        address: IpAddr,
    },
    /// The author of a following, for whom the leader calls itself. The login of the author may have ended.
    Author {
        /// The token with which the author has set the following up.
        token: model::AccessId,
        /// IP address from which the author has done so.
        address: IpAddr,
    },
}

/// Permissions of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// A caller that is not a member of the cluster.
    Anyone,
    /// A worker of the cluster.
    Worker,
    /// A manager of the cluster.
    Manager,
    /// A user with this role, in at least one stack. The users of the full socket are administrators.
    Operator(Role),
    /// A user of the socket that only reads.
    Viewer,
    /// A client of the port for users who has no token yet.
    Visitor,
}

impl Rpc {
    /// The weakest role with all permissions of this method; `None`: no user may call it.
    pub fn least_role(&self) -> Option<Role> {
        let mut roles = self.permissions.iter().map(|needed| needed.least_role());
        let first = roles.next()??;
        roles.try_fold(first, |strongest, role| Some(strongest.max(role?)))
    }

    /// Whether this is the only permission of the method.
    pub fn needs_only(&self, permission: Permission) -> bool {
        self.permissions == [permission]
    }

    /// Whether a caller with the permissions `standing` may call this method. A manager that forwards the call of a user has
    /// already checked the role of that user.
    pub fn allows(&self, standing: Standing) -> bool {
        let names = |caller| self.allow.contains(&caller);
        match standing {
            Standing::Anyone => names(roles::Caller::Anyone),
            Standing::Worker => names(roles::Caller::Worker) || names(roles::Caller::Anyone),
            Standing::Manager => names(roles::Caller::Manager) || names(roles::Caller::Anyone),
            Standing::Operator(role) => {
                names(roles::Caller::Operator) && self.least_role().is_some_and(|least| role >= least)
            }
            Standing::Viewer => names(roles::Caller::Operator) && self.needs_only(Permission::View),
            Standing::Visitor => names(roles::Caller::Visitor) && self.needs_only(Permission::LogIn),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(path: &str, standing: Standing) -> bool {
        rpc(path).is_some_and(|rpc| rpc.allows(standing))
    }

    #[test]
    fn every_rpc_declares_its_callers_its_permission_and_who_answers() {
        assert!(TABLE.len() > 40, "{}", TABLE.len());
        for rpc in TABLE {
            let is_for_users = rpc.allow.contains(&roles::Caller::Operator);
            let is_forwarded = rpc.answered_by != AnsweredBy::Receiver;
            for (holds, problem) in [
                (!rpc.allow.is_empty(), "has no option rswarm.roles.allow"),
                (
                    !rpc.permissions.is_empty() && !rpc.permissions.contains(&Permission::NoPermission),
                    "has no option rswarm.roles.permission",
                ),
                (
                    rpc.answered_by != AnsweredBy::Undeclared,
                    "has no option rswarm.roles.answered_by",
                ),
                (
                    rpc.permissions
                        .iter()
                        .all(|p| is_for_users == p.least_role().is_some()),
                    "has a permission for other callers",
                ),
                (
                    !is_forwarded || rpc.allows(Standing::Manager),
                    "cannot be forwarded by a manager",
                ),
                (
                    rpc.of_host.is_some() == (rpc.answered_by == AnsweredBy::NamedHost),
                    "must be in host.proto exactly if a named host answers",
                ),
                (
                    rpc.of_host.is_some()
                        || (rpc.confined == Confined::ToAdmins
                            && matches!(rpc.audited, Audited::IfChanging | Audited::Always)),
                    "has an option for calls to a host",
                ),
                (
                    rpc.confined != Confined::ByReply || rpc.hide_secrets.is_some(),
                    "has BY_REPLY, but only the replies of VIEW are filtered",
                ),
            ] {
                assert!(holds, "{} {problem}", rpc.path);
            }
        }
    }

    #[test]
    fn a_prune_needs_the_permission_of_each_removal() {
        let prune = rpc("/rswarm.host.Host/Prune").unwrap();
        for removal in [
            "host.Host/RemoveContainer",
            "host.Host/RemoveHostNetwork",
            "host.Host/RemoveVolumes",
            "host.Host/PruneImages",
            "host.Host/PruneBuilds",
            "control.Control/Remove",
        ] {
            let needed = rpc(&format!("/rswarm.{removal}")).unwrap().permissions;
            assert!(needed.iter().all(|p| prune.permissions.contains(p)), "{removal}");
        }
    }

    #[test]
    fn a_user_needs_all_permissions_of_a_call() {
        for (permissions, wanted) in [
            (&[Permission::View][..], true),
            (&[Permission::View, Permission::ManageImages], false),
            (&[], false),
        ] {
            let call = Rpc {
                permissions,
                ..*rpc("/rswarm.host.Host/Prune").unwrap()
            };
            let found = call.allows(Standing::Operator(Role::Deploy));
            assert_eq!(found, wanted, "{permissions:?}");
        }
    }

    #[test]
    fn writes_need_the_leader_and_reads_do_not() {
        for (path, wanted) in [
            ("/rswarm.control.Control/Create", AnsweredBy::Leader),
            ("/rswarm.control.Control/DeployStack", AnsweredBy::Leader),
            ("/rswarm.control.Control/JoinToken", AnsweredBy::Leader),
            ("/rswarm.control.Control/List", AnsweredBy::Receiver),
            ("/rswarm.control.Control/Watch", AnsweredBy::Receiver),
            ("/rswarm.control.Control/InitCluster", AnsweredBy::Receiver),
            ("/rswarm.host.Host/Exec", AnsweredBy::NamedHost),
        ] {
            assert_eq!(rpc(path).unwrap().answered_by, wanted, "{path}");
        }
    }

    #[test]
    fn viewers_may_call_only_what_changes_nothing() {
        let allowed = TABLE.iter().filter(|rpc| rpc.allows(Standing::Viewer));
        let mut names: Vec<&str> = allowed.filter_map(|rpc| rpc.path.rsplit('/').next()).collect();
        names.sort_unstable();
        assert_eq!(
            names.join(" "),
            "AwaitResult CompareStack DescribeVolumes DiskUse Events FindContainer Get GetCapacity GetInfo GetReboots InspectContainer InspectImage InspectProxy List ListClusterVolumes \
             ListContainers ListHostNetworks ListImages ListProblems ListRoutes ListVolumes ServiceHistory ServiceWhy StackHistory Stats Top \
             UsageHistory VolumeHistory WaitContainer Watch"
        );
    }

    #[test]
    fn an_unknown_rpc_is_forbidden_for_everyone() {
        for standing in [
            Standing::Anyone,
            Standing::Worker,
            Standing::Manager,
            Standing::Operator(Role::Admin),
        ] {
            assert!(!allows("/rswarm.control.Control/Unknown", standing));
        }
    }

    #[test]
    fn workers_may_call_only_the_services_for_nodes() {
        let worker: Vec<&str> = (TABLE.iter().map(|rpc| rpc.path))
            .filter(|path| allows(path, Standing::Worker))
            .collect();
        for path in worker {
            let meant = [
                "/rswarm.ca.",
                "/rswarm.dispatch.",
                "/rswarm.images.",
                "/rswarm.copies.Copies/Pull",
            ];
            assert!(meant.iter().any(|m| path.starts_with(m)), "{path}");
        }
        assert!(!allows("/rswarm.raft.Raft/Append", Standing::Worker));
        assert!(allows("/rswarm.ca.Ca/Issue", Standing::Anyone));
        assert!(!allows("/rswarm.ca.Ca/Renew", Standing::Anyone));
    }
}
