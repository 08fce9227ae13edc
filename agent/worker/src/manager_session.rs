//! Gives other parts of the agent access to the current session with a manager, so that they can send requests and
//! reports.

use std::time::Duration;

use proto::dispatch as w;
use proto::dispatch::dispatcher_client::DispatcherClient;
use proto::identity::Keychain;
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;

/// Longest wait for a manager before a volume is created or removed. It covers an election.
pub(crate) const VOLUME_ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// A session with a manager: the gRPC client and the session ID.
#[derive(Clone)]
pub(crate) struct ManagerSession {
    pub(crate) client: DispatcherClient<Channel>,
    pub(crate) session: String,
}

impl ManagerSession {
    async fn find_volumes(mut self, names: Vec<String>) -> Result<w::FindVolumesReply, Status> {
        let request = w::FindVolumesRequest {
            session: self.session,
            names,
        };
        Ok(self.client.find_volumes(request).await?.into_inner())
    }
}

/// The current session with a manager, or `None` while the agent is not registered.
pub(crate) struct CurrentSession {
    current: watch::Sender<Option<ManagerSession>>,
    keychain: Keychain,
}

/// When this value is dropped, the other parts of the agent cannot use the session any more.
pub(crate) struct SessionGuard<'a>(&'a CurrentSession);

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        self.0.current.send_replace(None);
    }
}

impl CurrentSession {
    pub(crate) fn new(keychain: Keychain) -> Self {
        Self {
            current: watch::Sender::default(),
            keychain,
        }
    }

    /// Whether this host belongs to a cluster. If not, it never has a session.
    pub(crate) fn is_expected(&self) -> bool {
        self.keychain.node().is_some()
    }

    /// Makes a session available to the other parts of the agent, until the returned guard is dropped.
    pub(crate) fn begin(&self, session: ManagerSession) -> SessionGuard<'_> {
        self.current.send_replace(Some(session));
        SessionGuard(self)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<ManagerSession>> {
        self.current.subscribe()
    }

    /// The current session with a manager. If there is none, this waits for the next session.
    ///
    /// # Errors
    /// FAILED_PRECONDITION if this host belongs to no cluster; UNAVAILABLE if the agent is stopping.
    pub(crate) async fn get(&self) -> Result<ManagerSession, Status> {
        if !self.is_expected() {
            return Err(Status::failed_precondition("this node belongs to no cluster"));
        }
        let mut sessions = self.subscribe();
        let session = sessions.wait_for(Option::is_some).await;
        let session = session.ok().and_then(|s| s.clone());
        session.ok_or_else(|| Status::unavailable("the agent of this node is stopping"))
    }

    /// What the cluster knows of these volumes; nothing on a host without a cluster.
    pub(crate) async fn find_volumes(
        &self,
        names: Vec<String>,
        limit: Duration,
    ) -> Result<w::FindVolumesReply, Status> {
        if names.is_empty() || !self.is_expected() {
            return Ok(w::FindVolumesReply::default());
        }
        let asked = async { self.get().await?.find_volumes(names).await };
        let answer = tokio::time::timeout(limit, asked).await;
        answer.unwrap_or_else(|_| Err(Status::unavailable("no answer in time")))
    }

    /// The images that services need for their present version or for a rollback, and the transient stacks that exist.
    pub(crate) async fn needed_images(&self) -> Result<w::NeededImagesReply, Status> {
        let ManagerSession {
            mut client, session, ..
        } = self.get().await?;
        let reply = client.needed_images(w::NeededImagesRequest { session }).await?;
        Ok(reply.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tonic::Code;
    use tonic::body::Body;
    use tonic::transport::server::TcpIncoming;

    use super::*;

    #[tokio::test]
    async fn a_refusal_of_the_leader_is_no_empty_list_of_volumes() {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let leader = Channel::from_shared(format!("http://{}", incoming.local_addr().unwrap())).unwrap();
        let deny = |_| async { Ok::<_, Infallible>(Status::permission_denied("no").into_http::<Body>()) };
        tokio::spawn(proto::listener::server().serve_with_incoming(tower::service_fn(deny), incoming));
        let session = ManagerSession {
            client: DispatcherClient::new(leader.connect_lazy()),
            session: String::new(),
        };
        let found = session.find_volumes(vec!["data".into()]).await;
        assert_eq!(found.unwrap_err().code(), Code::PermissionDenied);
    }
}
