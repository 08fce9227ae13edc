//! Decides which callers may call which gRPC method. The .proto files declare the permitted callers and the permission of each
//! method. Nobody may call a method without them.

use std::net::IpAddr;

use model::NodeId;

use crate::roles::{self, AnsweredBy, Permission};

/// All gRPC methods.
pub static TABLE: &[Rpc] = include!(concat!(env!("OUT_DIR"), "/authz_table.rs"));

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
    /// Present if viewers may call the method.
    pub hide_secrets: Option<HideSecrets>,
}

/// Finds a gRPC method by its HTTP/2 path.
pub fn rpc(path: &str) -> Option<&'static Rpc> {
    TABLE.iter().find(|rpc| rpc.path == path)
}

/// The role of a user. The socket through which a call arrives decides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserRole {
    /// Changes nothing, and sees no secrets.
    Viewer,
    /// May do everything, and so is root on all nodes.
    Admin,
}

impl UserRole {
    /// Whether users with this role have a permission.
    pub fn has(self, permission: Permission) -> bool {
        match permission {
            Permission::View => true,
            Permission::ReadLogs
            | Permission::OperateServices
            | Permission::Deploy
            | Permission::ContainerExec
            | Permission::ContainerFiles
            | Permission::ManageImages
            | Permission::ManageHost
            | Permission::ManageCluster => self == Self::Admin,
            Permission::NoPermission | Permission::NodeProtocol => false,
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
    /// An operator of this host.
    Operator(UserRole),
}

impl Rpc {
    /// Whether a caller with the permissions `standing` may call this method. A manager that forwards the call of a user has
    /// already checked the role of that user.
    pub fn allows(&self, standing: Standing) -> bool {
        let has_all = |role: UserRole| self.permissions.iter().all(|needed| role.has(*needed));
        let caller = match standing {
            Standing::Anyone => roles::Caller::Anyone,
            Standing::Worker => roles::Caller::Worker,
            Standing::Manager => roles::Caller::Manager,
            Standing::Operator(role) if !self.permissions.is_empty() && has_all(role) => {
                roles::Caller::Operator
            }
            Standing::Operator(_) => return false,
        };
        self.allow.contains(&caller) || self.allow.contains(&roles::Caller::Anyone)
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
                        .all(|p| is_for_users == UserRole::Admin.has(*p)),
                    "has a permission for other callers",
                ),
                (
                    !is_forwarded || rpc.allows(Standing::Manager),
                    "cannot be forwarded by a manager",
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
            let found = call.allows(Standing::Operator(UserRole::Viewer));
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
        let allowed = TABLE
            .iter()
            .filter(|rpc| rpc.allows(Standing::Operator(UserRole::Viewer)));
        let mut names: Vec<&str> = allowed.filter_map(|rpc| rpc.path.rsplit('/').next()).collect();
        names.sort_unstable();
        assert_eq!(
            names.join(" "),
            "CompareStack DiskUse Events FindContainer Get GetInfo InspectContainer InspectImage InspectProxy List ListClusterVolumes \
             ListContainers ListHostNetworks ListImages ListRoutes ListVolumes ServiceHistory ServiceWhy StackHistory Stats Top Watch"
        );
    }

    #[test]
    fn an_unknown_rpc_is_forbidden_for_everyone() {
        for standing in [
            Standing::Anyone,
            Standing::Worker,
            Standing::Manager,
            Standing::Operator(UserRole::Admin),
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
            let meant = ["/rswarm.ca.", "/rswarm.dispatch.", "/rswarm.images."];
            assert!(meant.iter().any(|m| path.starts_with(m)), "{path}");
        }
        assert!(!allows("/rswarm.raft.Raft/Append", Standing::Worker));
        assert!(allows("/rswarm.ca.Ca/Issue", Standing::Anyone));
        assert!(!allows("/rswarm.ca.Ca/Renew", Standing::Anyone));
    }
}
