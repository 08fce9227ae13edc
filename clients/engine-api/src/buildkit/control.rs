//! The service `Control` of BuildKit: clients start builds with it and follow them.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bollard_buildkit_proto::moby::buildkit::v1 as api;
use bollard_buildkit_proto::moby::buildkit::v1::control_server;
use bollard_buildkit_proto::moby::buildkit::v1::types::{BuildkitVersion, WorkerRecord};
use bollard_buildkit_proto::pb::Platform;
use hyper_util::rt::TokioIo;
use proto::host::{DiskUseRequest, PruneBuildsRequest};
use tokio::io::AsyncWriteExt;
use tokio_stream::{Stream, StreamExt};
use tokio_util::io::ReaderStream;
use tonic::{Request, Response, Status, Streaming};

use super::attributes::GATEWAY_PLACEHOLDER;
use super::session::SessionName;
use super::{Shared, build, output};
use crate::daemon::Daemon;
use crate::platform::architecture;

/// Number of bytes that wait between the messages of a session and its calls.
const PIPE: usize = 64 << 10;

/// The messages of an answer.
type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Carries out the calls of one connection.
pub(super) struct Control {
    daemon: Daemon,
    shared: Arc<Shared>,
}

impl Control {
    pub(super) fn new(daemon: Daemon, shared: Arc<Shared>) -> Self {
        Self { daemon, shared }
    }
}

fn version() -> BuildkitVersion {
    BuildkitVersion {
        package: "rswarm".into(),
        version: concat!("v", env!("CARGO_PKG_VERSION")).into(),
        ..BuildkitVersion::default()
    }
}

/// Describes this node as the only worker.
pub(super) fn worker() -> WorkerRecord {
    let platform = Platform {
        os: "linux".into(),
        architecture: architecture().into(),
        ..Platform::default()
    };
    // Clients replace the name `host-gateway` by this address.
    let gateway = (
        "org.mobyproject.buildkit.worker.moby.host-gateway-ip",
        GATEWAY_PLACEHOLDER,
    );
    WorkerRecord {
        id: "rswarm".into(),
        labels: HashMap::from([(gateway.0.into(), gateway.1.into())]),
        platforms: vec![platform],
        buildkit_version: Some(version()),
        ..WorkerRecord::default()
    }
}

/// The error for definitions in LLB, the language of BuildKit. With them, the docker command also looks for a policy in a build context
/// that is not on its host. If the message has the words "not found", it builds without a policy.
pub(super) fn only_dockerfiles() -> Status {
    Status::unimplemented("only Dockerfiles can be built, and a Dockerfile was not found in the request")
}

/// The build cache as a whole.
fn cache(bytes: u64) -> api::UsageRecord {
    api::UsageRecord {
        id: "cache".into(),
        mutable: true,
        size: i64::try_from(bytes).unwrap_or(i64::MAX),
        record_type: "regular".into(),
        description: "results of build steps, folders of cache mounts, and build contexts".into(),
        ..api::UsageRecord::default()
    }
}

#[tonic::async_trait]
impl control_server::Control for Control {
    async fn solve(
        &self,
        request: Request<api::SolveRequest>,
    ) -> Result<Response<api::SolveResponse>, Status> {
        let request = request.into_inner();
        let outputs = output::read(&request)?;
        if request
            .definition
            .as_ref()
            .is_some_and(|definition| !definition.def.is_empty())
        {
            return Err(only_dockerfiles());
        }
        let session = self.shared.sessions.get(&request.session).await?;
        let running = self.shared.jobs.begin(request.r#ref, session, outputs);
        let image = if request.frontend.is_empty() {
            running.job.returned().await?
        } else {
            build::build(
                &self.daemon,
                &running.job,
                &request.frontend,
                &request.frontend_attrs,
            )
            .await?
        };
        let exporter_response = output::carry_out(&self.daemon, &running.job, &image).await?;
        Ok(Response::new(api::SolveResponse { exporter_response }))
    }

    type StatusStream = Messages<api::StatusResponse>;

    async fn status(
        &self,
        request: Request<api::StatusRequest>,
    ) -> Result<Response<Self::StatusStream>, Status> {
        let job = self.shared.jobs.get(&request.into_inner().r#ref).await?;
        Ok(Response::new(Box::pin(job.progress.follow().map(Ok))))
    }

    async fn list_workers(
        &self,
        _: Request<api::ListWorkersRequest>,
    ) -> Result<Response<api::ListWorkersResponse>, Status> {
        Ok(Response::new(api::ListWorkersResponse {
            record: vec![worker()],
        }))
    }

    async fn info(&self, _: Request<api::InfoRequest>) -> Result<Response<api::InfoResponse>, Status> {
        Ok(Response::new(api::InfoResponse {
            buildkit_version: Some(version()),
        }))
    }

    async fn disk_usage(
        &self,
        _: Request<api::DiskUsageRequest>,
    ) -> Result<Response<api::DiskUsageResponse>, Status> {
        let used = self
            .daemon
            .host()
            .disk_use(DiskUseRequest::default())
            .await?
            .into_inner();
        let bytes = used.builds.map_or(0, |builds| builds.bytes);
        Ok(Response::new(api::DiskUsageResponse {
            record: vec![cache(bytes)],
        }))
    }

    type PruneStream = Messages<api::UsageRecord>;

    async fn prune(
        &self,
        request: Request<api::PruneRequest>,
    ) -> Result<Response<Self::PruneStream>, Status> {
        let unused = Duration::from_nanos(request.into_inner().keep_duration.try_into().unwrap_or(0));
        let reply = self
            .daemon
            .host()
            .prune_builds(PruneBuildsRequest {
                unused_ms: u64::try_from(unused.as_millis()).unwrap_or(u64::MAX),
            })
            .await?
            .into_inner();
        let record = cache(reply.freed_bytes);
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(record)))))
    }

    type SessionStream = Messages<api::BytesMessage>;

    async fn session(
        &self,
        request: Request<Streaming<api::BytesMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        // This session does what `POST /session` does, without a connection of its own.
        let name = SessionName::read(request.metadata().as_ref())?;
        let mut messages = request.into_inner();
        let (near, far) = tokio::io::duplex(PIPE);
        let (reader, mut writer) = tokio::io::split(far);
        tokio::spawn(async move {
            while let Some(Ok(message)) = messages.next().await {
                if writer.write_all(&message.data).await.is_err() {
                    break;
                }
            }
            let _ = writer.shutdown().await;
        });
        let shared = self.shared.clone();
        tokio::spawn(async move { shared.sessions.hold(name, TokioIo::new(near)).await });
        let pieces = ReaderStream::new(reader);
        Ok(Response::new(Box::pin(
            pieces.map(|piece| Ok(api::BytesMessage { data: piece?.into() })),
        )))
    }

    type ListenBuildHistoryStream = Messages<api::BuildHistoryEvent>;

    async fn listen_build_history(
        &self,
        _: Request<api::BuildHistoryRequest>,
    ) -> Result<Response<Self::ListenBuildHistoryStream>, Status> {
        Err(Status::unimplemented("rswarm keeps no history of builds"))
    }

    async fn update_build_history(
        &self,
        _: Request<api::UpdateBuildHistoryRequest>,
    ) -> Result<Response<api::UpdateBuildHistoryResponse>, Status> {
        Err(Status::unimplemented("rswarm keeps no history of builds"))
    }
}
