//! `POST /build`: builds with BuildKit for clients without `/grpc`, and classic builds.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bollard_buildkit_proto::moby::buildkit::v1::StatusResponse;
use prost::Message;
use proto::host::BuildOptions;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::attributes::{Attributes, ContextSource, DockerfileSource};
use super::{Shared, build as kit, output};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;
use crate::images::{self, Repeated};

/// Maximum number of lines that wait for the client.
const QUEUE: usize = 16;

/// `POST /build`.
pub(super) async fn build(
    Extension(daemon): Extension<Daemon>,
    Extension(shared): Extension<Arc<Shared>>,
    params: Params,
    repeated: Repeated,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    if params.text("version") != "2" {
        return images::build(Extension(daemon), params, repeated, headers, body).await;
    }
    let options = images::build_options(&params, &repeated)?;
    let outputs = output::of_request(params.text("outputs"), options.tags.clone())?;
    let session = shared.sessions.get(params.text("session")).await?;
    let running = shared
        .jobs
        .begin(params.text("buildid").to_owned(), session, outputs);
    let attributes = attributes(params.text("remote"), options)?;
    let is_quiet = params.is_set("q");
    let (lines, receiver) = mpsc::channel(QUEUE);
    tokio::spawn(async move {
        let mut progress = running.job.progress.follow();
        let show = async {
            while let Some(message) = progress.next().await {
                let _ = lines.send(trace(&message)).await;
            }
        };
        let work = async {
            let built = async {
                let image = kit::carry_out(&daemon, &running.job, attributes, Some(body)).await?;
                output::carry_out(&daemon, &running.job, &image).await?;
                Ok::<_, Status>(image)
            };
            let built = built.await;
            running.job.progress.end();
            built
        };
        tokio::select! {
            ((), built) = async { tokio::join!(show, work) } => {
                if let (true, Ok(image)) = (is_quiet, &built) {
                    let _ = lines.send(images::stream(image)).await;
                }
                let _ = lines.send(last(built)).await;
            }
            // The build ends if the client disconnects.
            () = lines.closed() => {}
        }
    });
    let lines = ReceiverStream::new(receiver).map(|line| Ok::<_, Infallible>(format!("{line}\r\n")));
    let headers = [(header::CONTENT_TYPE, "application/json")];
    Ok((headers, Body::from_stream(lines)).into_response())
}

/// Adds where the files of a build are. `remote` says whether they are in folders of the client, else they are in the body.
fn attributes(remote: &str, options: BuildOptions) -> Result<Attributes, ApiError> {
    let file = match options.dockerfile.as_str() {
        "" => "Dockerfile",
        file => file,
    };
    match remote {
        "client-session" => Ok(Attributes {
            dockerfile: Some(DockerfileSource {
                folder: "dockerfile".into(),
                file: file.to_owned(),
            }),
            context: ContextSource::Folder("context".into()),
            named: BTreeMap::new(),
            options,
        }),
        "" => Ok(Attributes {
            dockerfile: None,
            context: ContextSource::Body,
            named: BTreeMap::new(),
            options,
        }),
        "upload-request" => Err(ApiError::bad_request(
            "this version of BuildKit's protocol cannot send an archive: build without BuildKit (DOCKER_BUILDKIT=0), or from a folder",
        )),
        address => Ok(Attributes {
            dockerfile: None,
            context: ContextSource::read(address)?,
            named: BTreeMap::new(),
            options,
        }),
    }
}

fn trace(message: &StatusResponse) -> Value {
    json!({"id": "moby.buildkit.trace", "aux": BASE64_STANDARD.encode(message.encode_to_vec())})
}

fn last(built: Result<String, Status>) -> Value {
    match built {
        Ok(image) => json!({"id": "moby.image.id", "aux": {"ID": image}}),
        Err(status) => images::failure(status.message()),
    }
}
