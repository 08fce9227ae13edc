//! The gRPC services of a manager, and the gateway in front of them.

// Every call passes the gateway first.
pub(crate) mod gateway;

// One module for each service.
mod audit;
pub(crate) mod certificates;
pub(crate) mod control;
pub(crate) mod dispatcher;
mod follows;
mod logins;
mod policies;
mod problems;
mod reboots;
mod receivers;
pub(crate) mod tokens;
mod usage;
mod volumes;

// The user behind a call, and the way of changes into the log.
pub(crate) mod writes;

mod capacity;
mod join_address;
mod join_rate_limit;
mod registries;
mod relay;
mod route_secrets;
mod status;
mod stream_body;
mod volume_rows;

use std::sync::Arc;

use proto::ca::ca_server::CaServer;
use proto::control::audit_server::AuditServer;
use proto::control::control_server::ControlServer;
use proto::control::follows_server::FollowsServer;
use proto::control::logins_server::LoginsServer;
use proto::control::policies_server::PoliciesServer;
use proto::control::problems_server::ProblemsServer;
use proto::control::reboots_server::RebootsServer;
use proto::control::receivers_server::ReceiversServer;
use proto::control::tokens_server::TokensServer;
use proto::control::usage_server::UsageServer;
use proto::control::volumes_server::VolumesServer;
use proto::dispatch::dispatcher_server::DispatcherServer;
use proto::raft::raft_server::RaftServer;
use tonic::service::{LayerExt, Routes};
use tonic::{Response, Status};
use tower::util::MapResponseLayer;

use crate::membership::Membership;
use crate::node::{ManagedCluster, Manager};
use crate::raft::{MESSAGE_MAX, RaftRpc};

use certificates::CaRpc;
use control::ControlRpc;
use dispatcher::DispatcherRpc;

/// Maximum size of a request in bytes. A stack with its secrets and configs fits.
const REQUEST_MAX: usize = 32 * 1024 * 1024;

type RpcResult<T> = Result<Response<T>, Status>;

impl Manager {
    /// Returns the gRPC services for the operators of this host.
    pub fn socket_services(&self) -> Routes {
        let control = ControlServer::new(ControlRpc::new(self.clone()));
        Routes::new(control.max_decoding_message_size(REQUEST_MAX))
            .add_service(TokensServer::new(tokens::TokensRpc::new(self.clone())))
            .add_service(LoginsServer::new(logins::LoginsRpc::new(self.clone())))
            .add_service(PoliciesServer::new(policies::PoliciesRpc::new(self.clone())))
            .add_service(ReceiversServer::new(receivers::ReceiversRpc(self.clone())))
            .add_service(FollowsServer::new(follows::FollowsRpc(self.clone())))
            .add_service(AuditServer::new(audit::AuditRpc::new(self.clone())))
            .add_service(ProblemsServer::new(problems::ProblemsRpc(self.clone())))
            .add_service(RebootsServer::new(reboots::RebootsRpc(self.clone())))
            .add_service(UsageServer::new(usage::UsageRpc::new(self.clone())))
            .add_service(VolumesServer::new(volumes::VolumesRpc::new(self.clone())))
    }

    /// Returns the gRPC services for other nodes, and for the operators of their hosts.
    pub fn port_services(&self) -> Routes {
        let manager = self.clone();
        let raft = RaftRpc::new(move || Some(manager.cluster()?.log.clone()));
        let raft = RaftServer::new(raft)
            .max_decoding_message_size(MESSAGE_MAX)
            .max_encoding_message_size(MESSAGE_MAX);
        let dispatcher = DispatcherServer::new(DispatcherRpc::new(self.clone()));
        let dispatcher = dispatcher.max_decoding_message_size(REQUEST_MAX);
        self.socket_services()
            .add_service(CaServer::new(CaRpc::new(self.clone())))
            .add_service(raft)
            .add_service(MapResponseLayer::new(stream_body::install).named_layer(dispatcher))
    }

    /// Returns the manager's parts. If no manager runs on this node, the error tells the user why.
    fn require_cluster(&self) -> Result<Arc<ManagedCluster>, Status> {
        self.working_cluster().ok_or_else(|| {
            if self.has_stopped() || *self.membership().borrow() != Membership::Manager {
                return self.refusal();
            }
            // A manager that has forwarded the call sends it to the next leader.
            proto::status::may_retry(Status::unavailable(
                "this manager is stopping: ask another manager",
            ))
        })
    }

    fn refusal(&self) -> Status {
        if self.has_stopped() {
            let why = if self.cluster().is_some_and(|cluster| cluster.log.has_failed()) {
                "because it cannot write to its disk"
            } else {
                "after an error"
            };
            return proto::status::may_retry(Status::unavailable(format!(
                "this manager has stopped {why}: run `rswarm doctor` on its host; other managers may still answer"
            )));
        }
        let duplicate = self.keychain().duplicate().borrow().clone();
        Status::failed_precondition(duplicate.unwrap_or_else(|| self.membership().borrow().refusal().into()))
    }
}
