//! A client with files, secrets and an SSH agent, as the docker command has them.

use std::collections::BTreeMap;
use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue};
use bollard_buildkit_proto::fsutil::types::packet::PacketType;
use bollard_buildkit_proto::fsutil::types::{Packet, Stat};
use bollard_buildkit_proto::moby::buildkit::secrets::v1 as secrets;
use bollard_buildkit_proto::moby::filesync::packet::file_sync_server::{FileSync, FileSyncServer};
use bollard_buildkit_proto::moby::sshforward::v1 as ssh;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use proto::host::BuildOptions;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::attributes::DockerfileSource;
use super::folder::Selection;
use super::progress::Progress;
use super::session::{Session, SessionName, Sessions};
use super::{connection, context, definition};
use crate::daemon::Daemon;
use crate::go_mode;

type Files = Vec<(Stat, Vec<u8>)>;
type Packets = Pin<Box<dyn Stream<Item = Result<Packet, Status>> + Send>>;

/// The folders of a client, by their names, and what this side asked for.
#[derive(Clone, Default)]
struct Client {
    folders: BTreeMap<String, Files>,
    asked: Arc<Mutex<Vec<MetadataMap>>>,
}

fn file(path: &str, mode: u32, link: &str, content: &[u8]) -> (Stat, Vec<u8>) {
    let stat = Stat {
        path: path.into(),
        mode: go_mode::from_unix(mode),
        size: i64::try_from(content.len()).unwrap(),
        linkname: link.into(),
        ..Stat::default()
    };
    (stat, content.to_vec())
}

fn packet(kind: PacketType, id: u32, data: &[u8]) -> Result<Packet, Status> {
    Ok(Packet {
        r#type: kind.into(),
        id,
        data: data.to_vec(),
        ..Packet::default()
    })
}

#[tonic::async_trait]
impl FileSync for Client {
    type DiffCopyStream = Packets;

    async fn diff_copy(&self, request: Request<Streaming<Packet>>) -> Result<Response<Packets>, Status> {
        self.asked.lock().push(request.metadata().clone());
        let folder = request.metadata().get("dir-name").unwrap().to_str().unwrap();
        let files = self.folders.get(folder).cloned();
        let files = files.ok_or_else(|| Status::not_found(format!("no access allowed to dir {folder}")))?;
        let mut requests = request.into_inner();
        let (packets, receiver) = mpsc::channel(4);
        tokio::spawn(async move {
            for (stat, _) in &files {
                let listed = Packet {
                    stat: Some(stat.clone()),
                    ..Packet::default()
                };
                packets.send(Ok(listed)).await.unwrap();
            }
            packets.send(Ok(Packet::default())).await.unwrap();
            let mut wanted = Vec::new();
            loop {
                match tokio::time::timeout(Duration::from_millis(20), requests.next()).await {
                    Ok(Some(Ok(next))) if next.r#type() == PacketType::PacketReq => wanted.push(next.id),
                    Ok(_) => break,
                    // Files that this side asked for together arrive in the reverse order.
                    Err(_) => {
                        while let Some(id) = wanted.pop() {
                            for piece in files[id as usize].1.chunks(1000).chain([&[][..]]) {
                                packets
                                    .send(packet(PacketType::PacketData, id, piece))
                                    .await
                                    .unwrap();
                            }
                        }
                    }
                }
            }
            packets.send(packet(PacketType::PacketFin, 0, &[])).await.unwrap();
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    type TarStreamStream = Packets;

    async fn tar_stream(&self, _: Request<Streaming<Packet>>) -> Result<Response<Packets>, Status> {
        Err(Status::unimplemented(""))
    }
}

#[tonic::async_trait]
impl secrets::secrets_server::Secrets for Client {
    async fn get_secret(
        &self,
        request: Request<secrets::GetSecretRequest>,
    ) -> Result<Response<secrets::GetSecretResponse>, Status> {
        match request.into_inner().id.as_str() {
            "npm" => Ok(Response::new(secrets::GetSecretResponse {
                data: b"hidden".into(),
            })),
            _ => Err(Status::not_found("")),
        }
    }
}

#[tonic::async_trait]
impl ssh::ssh_server::Ssh for Client {
    async fn check_agent(
        &self,
        request: Request<ssh::CheckAgentRequest>,
    ) -> Result<Response<ssh::CheckAgentResponse>, Status> {
        match request.into_inner().id.as_str() {
            "default" => Ok(Response::new(ssh::CheckAgentResponse {})),
            // As the docker command.
            id => Err(Status::unknown(format!("unset ssh forward key {id}"))),
        }
    }

    type ForwardAgentStream = Pin<Box<dyn Stream<Item = Result<ssh::BytesMessage, Status>> + Send>>;

    /// The agent repeats what it gets, in capital letters.
    async fn forward_agent(
        &self,
        request: Request<Streaming<ssh::BytesMessage>>,
    ) -> Result<Response<Self::ForwardAgentStream>, Status> {
        self.asked.lock().push(request.metadata().clone());
        let answers = request.into_inner().map(|message| {
            let data = message?.data.to_ascii_uppercase();
            Ok(ssh::BytesMessage { data })
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

/// Connects a client. Its session has no key, so that all its files are sent.
async fn connect(client: Client) -> Session {
    let (near, far) = tokio::io::duplex(1 << 16);
    let services = Routes::new(FileSyncServer::new(client.clone()))
        .add_service(secrets::secrets_server::SecretsServer::new(client.clone()))
        .add_service(ssh::ssh_server::SshServer::new(client));
    tokio::spawn(connection::serve(TokioIo::new(far), services));
    let sessions = Arc::new(Sessions::default());
    let holder = sessions.clone();
    let headers = HeaderMap::from_iter([(
        "x-docker-expose-session-uuid".parse().unwrap(),
        HeaderValue::from_static("a"),
    )]);
    let name = SessionName::read(&headers).unwrap();
    tokio::spawn(async move { holder.hold(name, TokioIo::new(near)).await });
    sessions.get("a").await.unwrap()
}

#[tokio::test]
async fn a_definition_is_read_from_both_folders() {
    let dockerfile = file("Dockerfile", 0o120_777, "real", b"");
    let client = Client {
        folders: [
            (
                "dockerfile".into(),
                vec![dockerfile, file("real", 0o644, "", b"FROM a")],
            ),
            (
                "context".into(),
                vec![file(".dockerignore", 0o644, "", b"/docs/\n!a")],
            ),
        ]
        .into(),
        ..Client::default()
    };
    let session = connect(client.clone()).await;
    let source = DockerfileSource {
        folder: "dockerfile".into(),
        file: "Dockerfile".into(),
    };
    let progress = Progress::new("a");
    let found = definition::read(&session, &source, Some("context"), &progress).await;
    let found = found.unwrap();
    assert_eq!(found.dockerfile, "FROM a");
    assert_eq!(found.excluded, ["docs", "!a"]);
    let asked = client.asked.lock()[0].clone();
    let only: Vec<_> = asked.get_all("followpaths").iter().collect();
    assert_eq!(only, ["Dockerfile", "Dockerfile.dockerignore", "dockerfile"]);

    let missing = DockerfileSource {
        folder: "other".into(),
        file: "Dockerfile".into(),
    };
    let error = definition::read(&session, &missing, None, &progress)
        .await
        .err()
        .unwrap();
    assert!(error.message().contains("other"), "{}", error.message());
}

#[tokio::test]
async fn a_context_becomes_an_archive() {
    let large = vec![7; 1_500_000];
    let client = Client {
        folders: [(
            "context".into(),
            vec![
                file("a", 0o644, "", b"first"),
                file("b", 0o755, "", &large),
                file("c", 0o040_700, "", b""),
                file("c/empty", 0o600, "", b""),
                file("c/link", 0o120_777, "../a", b""),
                file("ü", 0o644, "", b"last"),
            ],
        )]
        .into(),
        ..Client::default()
    };
    let session = connect(client.clone()).await;
    let services = tower::util::BoxCloneSyncService::new(tower::service_fn(|_| async { unreachable!() }));
    let (chunks, mut receiver) = mpsc::channel(4);
    let excluded = ["ä*".to_owned(), "b c".to_owned()];
    let selection = Selection {
        folder: "context",
        excluded: &excluded,
        ..Selection::default()
    };
    let send = async {
        let options = BuildOptions::default();
        let daemon = Daemon::inside(services, None);
        context::send(
            &session,
            &selection,
            &daemon,
            options,
            &chunks,
            &Progress::new("a"),
        )
        .await
    };
    let receive = async {
        let mut bytes = Vec::new();
        assert!(receiver.recv().await.unwrap().build.is_some());
        while let Some(chunk) = receiver.recv().await {
            bytes.extend(chunk.data);
            if bytes.ends_with(&[0; 1024]) && bytes.len() > large.len() {
                break;
            }
        }
        bytes
    };
    let (sent, bytes) = tokio::join!(send, receive);
    sent.unwrap();
    let mut archive = tar::Archive::new(bytes.as_slice());
    let mut found = BTreeMap::new();
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let mut content = Vec::new();
        entry.read_to_end(&mut content).unwrap();
        let link = entry.link_name().unwrap().map(|link| link.display().to_string());
        let path = entry.path().unwrap().display().to_string();
        found.insert(path, (entry.header().mode().unwrap(), link, content));
    }
    let wanted = [
        ("a", 0o644, None, b"first".to_vec()),
        ("b", 0o755, None, large),
        ("c", 0o700, None, Vec::new()),
        ("c/empty", 0o600, None, Vec::new()),
        ("c/link", 0o777, Some("../a".to_owned()), Vec::new()),
        ("ü", 0o644, None, b"last".to_vec()),
    ];
    let wanted = wanted.map(|(path, mode, link, content)| (path.to_owned(), (mode, link, content)));
    assert!(found == BTreeMap::from(wanted), "{:?}", found.keys());
    // Patterns with other characters than ASCII are encoded.
    let asked = client.asked.lock()[0].clone();
    let excluded: Vec<_> = asked.get_all("exclude-patterns").iter().collect();
    assert_eq!(excluded, ["%C3%A4*", "b+c"]);
    assert_eq!(asked.get("exclude-patterns-encoded").unwrap(), "1");
}

#[tokio::test]
async fn secrets_and_logins_may_be_missing() {
    let session = connect(Client::default()).await;
    assert_eq!(session.secret("npm").await.unwrap(), Some(b"hidden".to_vec()));
    assert_eq!(session.secret("other").await.unwrap(), None);
    // This client does not know the call.
    assert_eq!(session.login("docker.io").await.unwrap(), None);
}

#[tokio::test]
async fn an_ssh_agent_of_the_client_answers() {
    let client = Client::default();
    let session = connect(client.clone()).await;
    assert!(session.has_ssh_agent("default").await);
    assert!(!session.has_ssh_agent("other").await);
    let question = ssh::BytesMessage {
        data: b"keys".to_vec(),
    };
    let answers = session.ssh_agent("default", tokio_stream::once(question)).await;
    let answer = answers.unwrap().message().await.unwrap().unwrap();
    assert_eq!(answer.data, b"KEYS");
    let asked = client.asked.lock()[0].clone();
    assert_eq!(asked.get("buildkit.ssh.id").unwrap(), "default");
}
