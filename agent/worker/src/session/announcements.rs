//! The service by which a new leader makes itself known to this node, and asks which daemon runs here.

use model::NodeId;
use proto::authz::Caller;
use proto::dispatch::announcements_server::{Announcements, AnnouncementsServer};
use proto::dispatch::{IdentifyReply, IdentifyRequest, NewLeaderReply, NewLeaderRequest};
use proto::identity::Keychain;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// The manager that last announced itself as the leader. All clones share it.
#[derive(Clone)]
pub(crate) struct AnnouncedLeader {
    leader: watch::Sender<Option<NodeId>>,
    keychain: Keychain,
}

impl AnnouncedLeader {
    pub(crate) fn new(keychain: Keychain) -> Self {
        let leader = watch::Sender::default();
        Self { leader, keychain }
    }

    pub(crate) fn service(&self) -> AnnouncementsServer<Self> {
        AnnouncementsServer::new(self.clone())
    }

    /// Returns a channel that changes with each later announcement.
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<NodeId>> {
        self.leader.subscribe()
    }
}

impl Announcements for AnnouncedLeader {
    async fn new_leader(
        &self,
        request: Request<NewLeaderRequest>,
    ) -> Result<Response<NewLeaderReply>, Status> {
        let Some(Caller::Node(leader)) = request.extensions().get::<Caller>() else {
            return Err(Status::unauthenticated(
                "this call needs the certificate of a node",
            ));
        };
        self.leader.send_replace(Some(*leader));
        Ok(Response::new(NewLeaderReply {}))
    }

    async fn identify(&self, _: Request<IdentifyRequest>) -> Result<Response<IdentifyReply>, Status> {
        Ok(Response::new(IdentifyReply {
            run: self.keychain.run(),
            address: self.keychain.addresses().address,
        }))
    }
}
