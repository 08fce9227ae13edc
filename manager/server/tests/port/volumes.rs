//! Tests of the duties and reports of nodes, and of the service `Volumes`, with a worker that the test plays.

use proto::control::volumes_client::VolumesClient;
use proto::copies::{ListSavedReply, ListSavedRequest};
use proto::dispatch::dispatcher_client::DispatcherClient;
use proto::dispatch::{self, FolderState, VolumeReport};

use super::*;

const NAME: &str = "shop_data";
const PASSWORD: &[u8] = b"RESTIC_PASSWORD=s3cret";

/// Answers `ListSaved`: the folder `/backups` has one backup for the right secret, and nothing else can be read.
async fn list_saved(call: http::Request<Body>) -> Result<http::Response<Body>, std::convert::Infallible> {
    let request =
        ListSavedRequest::decode(&call.into_body().collect().await.unwrap().to_bytes()[5..]).unwrap();
    let mut reply = ListSavedReply::default();
    match request.backup {
        Some(backup) if backup.to == "/backups" && request.secret == PASSWORD => {
            reply.saved.push(types::SavedContents {
                id: "b1".into(),
                kind: types::SavedKind::Backup.into(),
                ..Default::default()
            })
        }
        Some(_) => reply.backup_problem = "the disk fails".into(),
        None => {}
    }
    let length = u32::try_from(reply.encoded_len()).unwrap().to_be_bytes();
    let body = http_body_util::Full::new(bytes::Bytes::from(
        [&[0][..], &length, &reply.encode_to_vec()].concat(),
    ));
    let end = http::HeaderMap::from_iter([(http::HeaderName::from_static("grpc-status"), 0.into())]);
    Ok(http::Response::new(Body::new(
        body.with_trailers(std::future::ready(Some(Ok(end)))),
    )))
}

struct Worker {
    client: DispatcherClient<Channel>,
    session: String,
    messages: tonic::Streaming<dispatch::SessionMessage>,
}

impl Worker {
    /// Returns the worker, and the duties in the first message of its session.
    async fn register(mut client: DispatcherClient<Channel>) -> (Self, Option<dispatch::VolumeDuties>) {
        let description = types::NodeDescription {
            hostname: "joiner".into(),
            level: model::Level::OURS.number(),
            ..Default::default()
        };
        let request = dispatch::SessionRequest {
            description: Some(description),
            ..Default::default()
        };
        let mut messages = client.session(request).await.unwrap().into_inner();
        let first = messages.message().await.unwrap().unwrap();
        (
            Self {
                client,
                session: first.session,
                messages,
            },
            first.volume_duties,
        )
    }

    /// Waits for a duty whose volume is as wanted.
    async fn duty(&mut self, is_wanted: impl Fn(&types::Volume) -> bool) -> dispatch::VolumeDuty {
        loop {
            let message = tokio::time::timeout(Duration::from_secs(20), self.messages.message()).await;
            let duties = message
                .unwrap()
                .unwrap()
                .unwrap()
                .volume_duties
                .unwrap_or_default()
                .duties;
            if let Some(duty) = duties
                .into_iter()
                .find(|duty| is_wanted(duty.volume.as_ref().unwrap()))
            {
                return duty;
            }
        }
    }

    async fn report(&mut self, report: VolumeReport) -> Result<(), Code> {
        let request = dispatch::ReportVolumesRequest {
            session: self.session.clone(),
            volumes: [(NAME.into(), report)].into(),
            ..Default::default()
        };
        self.client
            .report_volumes(request)
            .await
            .map(drop)
            .map_err(|status| status.code())
    }
}

/// A cluster with the secret `key`, and a worker that lists backups.
async fn cluster() -> (Node, DispatcherClient<Channel>) {
    let mut node = Node::init().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let token = node.token(false).await;
    let (mut join, key, id) = request(token.rsplit('-').next().unwrap().to_owned());
    join.address = listener.local_addr().unwrap().to_string();
    let reply = node.issue(join).await.unwrap();
    let member = Member::new(id, key, reply.certificates, reply.authorities);
    let client = DispatcherClient::new(member.channel(&node).await.unwrap());
    let incoming =
        tokio_stream::wrappers::ReceiverStream::new(proto::listener::accept(listener, member.keychain));
    tokio::spawn(proto::listener::server().serve_with_incoming(tower::service_fn(list_saved), incoming));
    let secret = types::SecretSpec {
        name: "key".into(),
        data: PASSWORD.into(),
        ..Default::default()
    };
    let spec = Some(control::Spec {
        spec: Some(control::spec::Spec::Secret(secret)),
    });
    node.control
        .create(control::CreateRequest {
            spec,
            no_resolve_image: false,
        })
        .await
        .unwrap();
    (node, client)
}

fn restore(from: &str, request_id: &str) -> tonic::Request<control::RestoreVolumeRequest> {
    let [name, id, node, from, secret] = [NAME, "latest", "joiner", from, "key"].map(String::from);
    let mut request = tonic::Request::new(control::RestoreVolumeRequest {
        name,
        id,
        node,
        from,
        secret,
        ..Default::default()
    });
    request
        .metadata_mut()
        .insert(manager_server::REQUEST, request_id.parse().unwrap());
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_goes_from_the_history_through_duties_and_reports_to_a_home() {
    let (node, client) = cluster().await;
    let mut volumes = VolumesClient::new(
        node.manager
            .gateway(ListenerKind::Socket)
            .layer(node.manager.socket_services()),
    );
    let (mut worker, first) = Worker::register(client.clone()).await;
    assert_eq!(first, None);
    let refusal = volumes.restore_volume(restore("/broken", "a")).await.unwrap_err();
    assert!(
        refusal
            .message()
            .contains("joiner cannot list the backups: the disk fails"),
        "{refusal}"
    );

    let work = volumes
        .restore_volume(restore("/backups", "b"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((&*work.id, &*work.node), ("b1", "joiner"));
    let again = volumes.restore_volume(restore("/backups", "b")).await;
    assert_eq!(
        again.unwrap().into_inner(),
        work,
        "a repeated request gets the same work"
    );
    let duty = worker.duty(|_| true).await;
    assert_eq!(duty.secret.unwrap().spec.unwrap().data, PASSWORD);

    let (mut old, (mut worker, first)) = (worker, Worker::register(client.clone()).await);
    assert_eq!(first.unwrap().duties.len(), 1);
    let prepared = VolumeReport {
        prepared_for: work.number,
        folder: FolderState::Missing.into(),
        ..Default::default()
    };
    assert_eq!(old.report(prepared.clone()).await, Err(Code::FailedPrecondition));
    worker.report(prepared).await.unwrap();
    let duty = worker.duty(|volume| volume.home.is_some()).await;
    assert_eq!(
        duty.secret, None,
        "the node has the secret only while it needs it"
    );

    let (folder, folder_epoch) = (FolderState::Claimed.into(), duty.volume.unwrap().epoch);
    worker
        .report(VolumeReport {
            folder,
            folder_epoch,
            used: 4096,
            ..Default::default()
        })
        .await
        .unwrap();
    let mut details = async || {
        let described = volumes
            .describe_volumes(control::DescribeVolumesRequest {
                names: vec![NAME.into()],
            })
            .await;
        described.unwrap().into_inner().volumes.remove(0).details.unwrap()
    };
    let found = details().await;
    assert_eq!(
        (
            found.has_reports,
            found.used_bytes,
            found.outcomes[0].number,
            &*found.outcomes[0].node
        ),
        (true, 4096, work.number, "joiner")
    );
    let (mut registry, mut text) = (prometheus_client::registry::Registry::default(), String::new());
    node.manager.add_metrics(&mut registry);
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    assert!(
        text.contains(r#"rswarm_volume_used_bytes{volume="shop_data",stack=""} 4096"#),
        "{text}"
    );
    let _next = Worker::register(client).await;
    assert_eq!(details().await.used_bytes, 0, "a new session has no report");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_viewer_sends_no_node_to_a_place_of_its_choice_even_through_another_manager() {
    let (mut node, _) = cluster().await;
    let manager = node.joined(true).await;
    let mut volumes = VolumesClient::new(manager.channel(&node).await.unwrap());
    for (keys, wanted) in [
        (&[USER, "rswarm-viewer"][..], Code::PermissionDenied),
        (&[USER], Code::InvalidArgument),
    ] {
        let [name, from, secret] = [NAME, "no place", "key"].map(String::from);
        let mut request = tonic::Request::new(control::VolumeHistoryRequest { name, from, secret });
        keys.iter()
            .for_each(|key| drop(request.metadata_mut().insert(*key, "ann@h9".parse().unwrap())));
        assert_eq!(volumes.volume_history(request).await.unwrap_err().code(), wanted);
    }
}
