//! The service `LLBBridge` of BuildKit. Clients that control a build themselves start its parts with it, and then give back one result.

use std::pin::Pin;
use std::sync::Arc;

use bollard_buildkit_proto::moby::buildkit::v1::apicaps::ApiCap;
use bollard_buildkit_proto::moby::buildkit::v1::frontend::llb_bridge_server::LlbBridge;
use bollard_buildkit_proto::moby::buildkit::v1::frontend::{self as api, Ref, result};
use tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

use super::jobs::Job;
use super::{Shared, build, control, results};
use crate::daemon::Daemon;

/// Key of the metadata with the reference of the build.
const REFERENCE: &str = "buildkit-controlapi-buildid";
/// What this service can do, by the names that clients look for.
const ABILITIES: [&str; 10] = [
    "solve.base",
    "solve.inlinereturn",
    "return",
    "returnmap",
    "proto.refarray",
    "reference.output",
    "frontend.inputs",
    "frontend.caps",
    "gateway.evaluate",
    "gateway.solve.evaluate",
];

/// Carries out the calls of one connection.
pub(super) struct Gateway {
    daemon: Daemon,
    shared: Arc<Shared>,
}

impl Gateway {
    pub(super) fn new(daemon: Daemon, shared: Arc<Shared>) -> Self {
        Self { daemon, shared }
    }

    async fn job(&self, metadata: &MetadataMap) -> Result<Arc<Job>, Status> {
        let reference = metadata.get(REFERENCE).and_then(|value| value.to_str().ok());
        self.shared.jobs.get(reference.unwrap_or_default()).await
    }
}

fn unsupported<T>(call: &str) -> Result<Response<T>, Status> {
    Err(Status::unimplemented(format!(
        "builds of rswarm do not support the call {call}"
    )))
}

/// Returns the ID of the image in a result; empty if there is none.
fn image(result: Option<result::Result>) -> Result<String, Status> {
    let images: Vec<String> = match result {
        None => Vec::new(),
        Some(result::Result::RefDeprecated(id)) => vec![id],
        Some(result::Result::Ref(image)) => vec![image.id],
        Some(result::Result::RefsDeprecated(all)) => all.refs.into_values().collect(),
        Some(result::Result::Refs(all)) => all.refs.into_values().map(|image| image.id).collect(),
    };
    match images.as_slice() {
        [] => Ok(String::new()),
        [image] => Ok(image.clone()),
        _ => Err(Status::unimplemented("a build can have only one image")),
    }
}

#[tonic::async_trait]
impl LlbBridge for Gateway {
    async fn ping(&self, _: Request<api::PingRequest>) -> Result<Response<api::PongResponse>, Status> {
        let ability = |id: &str| ApiCap {
            id: id.to_owned(),
            enabled: true,
            ..ApiCap::default()
        };
        Ok(Response::new(api::PongResponse {
            frontend_api_caps: ABILITIES.map(ability).into(),
            llb_caps: Vec::new(),
            workers: vec![control::worker()],
        }))
    }

    async fn solve(
        &self,
        request: Request<api::SolveRequest>,
    ) -> Result<Response<api::SolveResponse>, Status> {
        let job = self.job(request.metadata()).await?;
        let request = request.into_inner();
        if request
            .definition
            .is_some_and(|definition| !definition.def.is_empty())
        {
            return Err(control::only_dockerfiles());
        }
        let mut attributes = request.frontend_opt;
        results::resolve(&mut attributes, &request.frontend_inputs)?;
        let id = build::build(&self.daemon, &job, &request.frontend, &attributes).await?;
        let image = Ref {
            def: Some(results::definition(&id)),
            id,
        };
        Ok(Response::new(api::SolveResponse {
            result: Some(api::Result {
                result: Some(result::Result::Ref(image)),
                ..api::Result::default()
            }),
            ..api::SolveResponse::default()
        }))
    }

    async fn r#return(
        &self,
        request: Request<api::ReturnRequest>,
    ) -> Result<Response<api::ReturnResponse>, Status> {
        let job = self.job(request.metadata()).await?;
        let request = request.into_inner();
        job.give_back(match request.error {
            Some(error) => Err(Status::new(Code::from(error.code), error.message)),
            None => image(request.result.and_then(|result| result.result)),
        });
        Ok(Response::new(api::ReturnResponse {}))
    }

    async fn evaluate(
        &self,
        _: Request<api::EvaluateRequest>,
    ) -> Result<Response<api::EvaluateResponse>, Status> {
        // A build ends before the client gets its result.
        Ok(Response::new(api::EvaluateResponse {}))
    }

    async fn inputs(&self, _: Request<api::InputsRequest>) -> Result<Response<api::InputsResponse>, Status> {
        Ok(Response::new(api::InputsResponse::default()))
    }

    async fn warn(&self, _: Request<api::WarnRequest>) -> Result<Response<api::WarnResponse>, Status> {
        Ok(Response::new(api::WarnResponse {}))
    }

    async fn resolve_image_config(
        &self,
        _: Request<api::ResolveImageConfigRequest>,
    ) -> Result<Response<api::ResolveImageConfigResponse>, Status> {
        unsupported("ResolveImageConfig")
    }

    async fn resolve_source_meta(
        &self,
        _: Request<api::ResolveSourceMetaRequest>,
    ) -> Result<Response<api::ResolveSourceMetaResponse>, Status> {
        unsupported("ResolveSourceMeta")
    }

    async fn read_file(
        &self,
        _: Request<api::ReadFileRequest>,
    ) -> Result<Response<api::ReadFileResponse>, Status> {
        unsupported("ReadFile")
    }

    async fn read_dir(
        &self,
        _: Request<api::ReadDirRequest>,
    ) -> Result<Response<api::ReadDirResponse>, Status> {
        unsupported("ReadDir")
    }

    async fn stat_file(
        &self,
        _: Request<api::StatFileRequest>,
    ) -> Result<Response<api::StatFileResponse>, Status> {
        unsupported("StatFile")
    }

    async fn new_container(
        &self,
        _: Request<api::NewContainerRequest>,
    ) -> Result<Response<api::NewContainerResponse>, Status> {
        unsupported("NewContainer")
    }

    async fn release_container(
        &self,
        _: Request<api::ReleaseContainerRequest>,
    ) -> Result<Response<api::ReleaseContainerResponse>, Status> {
        unsupported("ReleaseContainer")
    }

    type ExecProcessStream = Pin<Box<dyn Stream<Item = Result<api::ExecMessage, Status>> + Send>>;

    async fn exec_process(
        &self,
        _: Request<Streaming<api::ExecMessage>>,
    ) -> Result<Response<Self::ExecProcessStream>, Status> {
        unsupported("ExecProcess")
    }

    async fn read_file_container(
        &self,
        _: Request<api::ReadFileRequest>,
    ) -> Result<Response<api::ReadFileResponse>, Status> {
        unsupported("ReadFileContainer")
    }

    async fn read_dir_container(
        &self,
        _: Request<api::ReadDirRequest>,
    ) -> Result<Response<api::ReadDirResponse>, Status> {
        unsupported("ReadDirContainer")
    }

    async fn stat_file_container(
        &self,
        _: Request<api::StatFileRequest>,
    ) -> Result<Response<api::StatFileResponse>, Status> {
        unsupported("StatFileContainer")
    }
}
