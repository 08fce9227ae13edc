//! The service by which a new leader makes itself known to this node.

use model::NodeId;
use proto::authz::Caller;
use proto::dispatch::announcements_server::{Announcements, AnnouncementsServer};
use proto::dispatch::{NewLeaderReply, NewLeaderRequest};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// The manager that last announced itself as the leader. All clones share it.
#[derive(Clone, Default)]
pub(crate) struct AnnouncedLeader(watch::Sender<Option<NodeId>>);

impl AnnouncedLeader {
    pub(crate) fn service(&self) -> AnnouncementsServer<Self> {
        AnnouncementsServer::new(self.clone())
    }

    /// Returns a channel that changes with each later announcement.
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<NodeId>> {
        self.0.subscribe()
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
        self.0.send_replace(Some(*leader));
        Ok(Response::new(NewLeaderReply {}))
    }
}
