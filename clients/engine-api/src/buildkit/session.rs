//! Clients that wait for calls about their files, secrets and logins.

use axum::http::{HeaderMap, Uri};
use bollard_buildkit_proto::moby::buildkit::secrets::v1::GetSecretRequest;
use bollard_buildkit_proto::moby::buildkit::secrets::v1::secrets_client::SecretsClient;
use bollard_buildkit_proto::moby::filesync::packet;
use bollard_buildkit_proto::moby::filesync::packet::file_sync_client::FileSyncClient;
use bollard_buildkit_proto::moby::filesync::v1::CredentialsRequest;
use bollard_buildkit_proto::moby::filesync::v1::auth_client::AuthClient;
use bollard_buildkit_proto::moby::filesync::v1::file_send_client::FileSendClient;
use bollard_buildkit_proto::moby::sshforward::v1::ssh_client::SshClient;
use bollard_buildkit_proto::moby::sshforward::v1::{BytesMessage, CheckAgentRequest};
use bollard_buildkit_proto::moby::upload::v1::upload_client::UploadClient;
use hyper::rt::{Read, Write};
use proto::host::RegistryAuth;
use tokio_stream::Stream;
use tonic::{Code, Request, Status, Streaming};

use super::arrivals::Arrivals;
use super::connection::ReversedCalls;

/// How a client calls its session.
pub(super) struct SessionName {
    id: String,
    /// Tells the folders of clients apart; empty if the client has none.
    key: String,
}

impl SessionName {
    /// Reads the name from the headers of a request.
    pub(super) fn read(headers: &HeaderMap) -> Result<Self, Status> {
        let header = |name: &str| {
            let value = headers.get(name).and_then(|value| value.to_str().ok());
            value.unwrap_or_default().to_owned()
        };
        let id = header("x-docker-expose-session-uuid");
        if id.is_empty() {
            return Err(Status::invalid_argument(
                "the session has no ID: send it in the header X-Docker-Expose-Session-Uuid",
            ));
        }
        let key = header("x-docker-expose-session-sharedkey");
        Ok(Self { id, key })
    }
}

/// The sessions of all clients, by their IDs.
#[derive(Default)]
pub(super) struct Sessions(Arrivals<Session>);

impl Sessions {
    /// Keeps a session until its client leaves.
    pub(super) async fn hold<C>(&self, name: SessionName, connection: C)
    where
        C: Read + Write + Unpin + Send + 'static,
    {
        let Ok((calls, connection)) = ReversedCalls::new(connection).await else {
            return;
        };
        let SessionName { id, key } = name;
        let session = Session { calls, key };
        self.0.add(id.clone(), session);
        connection.await;
        self.0.remove(&id, |_| true);
    }

    /// Returns a session as soon as its client has connected.
    pub(super) async fn get(&self, id: &str) -> Result<Session, Status> {
        let session = self.0.get(id).await;
        session.ok_or_else(|| {
            Status::failed_precondition(
                "the client of the build has left, or has not opened its session in time",
            )
        })
    }
}

/// A client that answers calls.
#[derive(Clone)]
pub(super) struct Session {
    calls: ReversedCalls,
    /// Tells the folders of clients apart; empty if the client has none.
    pub(super) key: String,
}

/// Whether the client does not have what a call asked for, or does not know the call.
fn is_missing(status: &Status) -> bool {
    matches!(status.code(), Code::NotFound | Code::Unimplemented)
}

impl Session {
    fn origin() -> Uri {
        Uri::from_static("http://session")
    }

    pub(super) fn files(&self) -> FileSyncClient<ReversedCalls> {
        FileSyncClient::with_origin(self.calls.clone(), Self::origin())
    }

    pub(super) fn uploads(&self) -> UploadClient<ReversedCalls> {
        UploadClient::with_origin(self.calls.clone(), Self::origin())
    }

    /// For results that are one archive.
    pub(super) fn results(&self) -> FileSendClient<ReversedCalls> {
        FileSendClient::with_origin(self.calls.clone(), Self::origin())
    }

    /// For results that are files in a folder.
    pub(super) fn folder_results(&self) -> packet::file_send_client::FileSendClient<ReversedCalls> {
        packet::file_send_client::FileSendClient::with_origin(self.calls.clone(), Self::origin())
    }

    /// Returns a secret; `None` if the user did not give it.
    pub(super) async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>, Status> {
        let mut client = SecretsClient::with_origin(self.calls.clone(), Self::origin());
        let request = GetSecretRequest {
            id: id.to_owned(),
            ..GetSecretRequest::default()
        };
        match client.get_secret(request).await {
            Ok(reply) => Ok(Some(reply.into_inner().data)),
            Err(status) if is_missing(&status) => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// Whether the user offers an SSH agent with this ID.
    pub(super) async fn has_ssh_agent(&self, id: &str) -> bool {
        let mut client = SshClient::with_origin(self.calls.clone(), Self::origin());
        let request = CheckAgentRequest { id: id.to_owned() };
        // Clients have no particular code for an agent that the user does not offer.
        client.check_agent(request).await.is_ok()
    }

    /// Connects to an SSH agent of the user. The call returns when the agent sends its first data.
    pub(super) async fn ssh_agent(
        &self,
        id: &str,
        input: impl Stream<Item = BytesMessage> + Send + 'static,
    ) -> Result<Streaming<BytesMessage>, Status> {
        let mut client = SshClient::with_origin(self.calls.clone(), Self::origin());
        let mut request = Request::new(input);
        let id = id.parse();
        let id = id.map_err(|_| {
            Status::invalid_argument("the ID of an SSH agent must have only ASCII characters")
        })?;
        request.metadata_mut().insert("buildkit.ssh.id", id);
        Ok(client.forward_agent(request).await?.into_inner())
    }

    /// Returns the user's login for a registry; `None` if there is none.
    pub(super) async fn login(&self, registry: &str) -> Result<Option<RegistryAuth>, Status> {
        let mut client = AuthClient::with_origin(self.calls.clone(), Self::origin());
        let host = match registry {
            "docker.io" => "registry-1.docker.io",
            host => host,
        };
        let request = CredentialsRequest {
            host: host.to_owned(),
        };
        let found = match client.credentials(request).await {
            Ok(reply) => reply.into_inner(),
            Err(status) if is_missing(&status) => return Ok(None),
            Err(status) => return Err(status),
        };
        if found.secret.is_empty() {
            return Ok(None);
        }
        // Without a name, the secret is a token.
        Ok(Some(if found.username.is_empty() {
            RegistryAuth {
                identity_token: found.secret,
                ..RegistryAuth::default()
            }
        } else {
            RegistryAuth {
                username: found.username,
                password: found.secret,
                ..RegistryAuth::default()
            }
        }))
    }
}
