//! What becomes of a built image: it stays on this node, goes to a registry, or goes to the client.

use std::collections::HashMap;

use bollard_buildkit_proto::moby::buildkit::v1::{Exporter, SolveRequest};
use model::spec::ImageRef;
use proto::host::{PushImageRequest, SaveImagesRequest};
use tokio_stream::StreamExt;
use tonic::Status;

use super::export::send;
use super::files_output;
use super::jobs::{Form, Job, Output};
use crate::daemon::Daemon;
use client::build_requests;

/// Reads the outputs that a client wants.
pub(super) fn read(request: &SolveRequest) -> Result<Vec<Output>, Status> {
    if !request.exporters.is_empty() {
        return request.exporters.iter().map(output).collect();
    }
    if request.exporter_deprecated.is_empty() {
        return Ok(Vec::new());
    }
    let only = Exporter {
        r#type: request.exporter_deprecated.clone(),
        attrs: request.exporter_attrs_deprecated.clone(),
    };
    Ok(vec![output(&only)?])
}

/// Reads the outputs of `POST /build`, where the names of the image are separate.
pub(super) fn of_request(text: &str, names: Vec<String>) -> Result<Vec<Output>, Status> {
    let image = Output {
        names,
        is_pushed: false,
        form: None,
    };
    if text.is_empty() {
        return Ok(vec![image]);
    }
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Wanted {
        r#type: String,
        #[serde(default)]
        attrs: Option<HashMap<String, String>>,
    }
    let wanted: Option<Vec<Wanted>> = serde_json::from_str(text)
        .map_err(|error| Status::invalid_argument(format!("the parameter outputs is not valid: {error}")))?;
    let wanted = wanted.unwrap_or_default().into_iter().map(|wanted| {
        output(&Exporter {
            r#type: wanted.r#type,
            attrs: wanted.attrs.unwrap_or_default(),
        })
    });
    let mut outputs = wanted.collect::<Result<Vec<_>, _>>()?;
    // The image stays here even if the client gets its files.
    outputs.push(image);
    Ok(outputs)
}

fn output(exporter: &Exporter) -> Result<Output, Status> {
    let form = match exporter.r#type.as_str() {
        // The docker command pushes images itself after it has built them.
        "moby" | "image" => None,
        "docker" | "oci" => Some(Form::Image),
        "tar" => Some(Form::Tar),
        "local" => Some(Form::Folder),
        other => {
            return Err(Status::invalid_argument(format!(
                "the output type {other:.50} is not supported: use image, docker, oci, tar or local"
            )));
        }
    };
    let text = |name: &str| exporter.attrs.get(name).map(String::as_str).unwrap_or_default();
    let names = text("name").split(',').filter(|name| !name.is_empty());
    Ok(Output {
        names: names.map(str::to_owned).collect(),
        is_pushed: exporter.r#type == "image" && text("push") == "true",
        form,
    })
}

/// Returns the names of an image in all its outputs.
pub(super) fn names(outputs: &[Output]) -> Vec<String> {
    outputs.iter().flat_map(|output| output.names.clone()).collect()
}

/// Carries out all outputs of a build. Returns what the client gets to know about the image.
pub(super) async fn carry_out(
    daemon: &Daemon,
    job: &Job,
    image: &str,
) -> Result<HashMap<String, String>, Status> {
    if image.is_empty() {
        return Ok(HashMap::new());
    }
    for (position, output) in job.outputs.iter().enumerate() {
        if output.is_pushed {
            for name in &output.names {
                push(daemon, job, name).await?;
            }
        }
        let Some(form) = output.form else {
            continue;
        };
        let step = job.progress.start("exporting to client").await;
        let sent = match form {
            Form::Image => {
                let mut references = output.names.clone();
                if references.is_empty() {
                    references.push(image.to_owned());
                }
                let request = SaveImagesRequest {
                    references,
                    ..SaveImagesRequest::default()
                };
                let parts = daemon.host().save_images(request).await?.into_inner();
                send(job, position, parts.map(|part| Ok(part?.data))).await
            }
            Form::Tar => files_output::tar(daemon, job, position, image).await,
            Form::Folder => files_output::folder(daemon, job, position, image).await,
        };
        let error = sent.as_ref().err().map(Status::message).unwrap_or_default();
        job.progress.finish(step, error).await;
        sent?;
    }
    Ok(build_requests::metadata(image, &names(&job.outputs))
        .into_iter()
        .collect())
}

async fn push(daemon: &Daemon, job: &Job, name: &str) -> Result<(), Status> {
    let step = job.progress.start(format!("pushing {name}")).await;
    let pushed = async {
        let request = PushImageRequest {
            auth: job
                .session
                .login(&client::images::registry(ImageRef::parse(name).registry()))
                .await?,
            reference: name.to_owned(),
            all_tags: false,
        };
        let mut events = daemon.host().push_image(request).await?.into_inner();
        while events.message().await?.is_some() {}
        Ok(())
    };
    let pushed: Result<(), Status> = pushed.await;
    let error = pushed.as_ref().err().map(Status::message).unwrap_or_default();
    job.progress.finish(step, error).await;
    pushed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exporter(kind: &str, attrs: &[(&str, &str)]) -> Exporter {
        let attrs = attrs.iter();
        Exporter {
            r#type: kind.into(),
            attrs: attrs.map(|&(key, value)| (key.into(), value.into())).collect(),
        }
    }

    #[test]
    fn outputs_are_read_in_both_forms() {
        let new = SolveRequest {
            exporters: vec![
                exporter("moby", &[("name", "a:1,r.io/b"), ("push", "true")]),
                exporter("local", &[]),
            ],
            // Clients repeat the first one here.
            exporter_deprecated: "moby".into(),
            ..SolveRequest::default()
        };
        let outputs = read(&new).unwrap();
        assert_eq!(names(&outputs), ["a:1", "r.io/b"]);
        assert!(!outputs[0].is_pushed);
        assert_eq!(outputs[1].form, Some(Form::Folder));
        let old = SolveRequest {
            exporter_deprecated: "image".into(),
            exporter_attrs_deprecated: exporter("", &[("name", "a"), ("push", "true")]).attrs,
            ..SolveRequest::default()
        };
        assert!(read(&old).unwrap()[0].is_pushed);
        assert_eq!(read(&SolveRequest::default()).unwrap(), []);
        let unknown = SolveRequest {
            exporters: vec![exporter("estargz", &[])],
            ..SolveRequest::default()
        };
        assert!(read(&unknown).unwrap_err().message().contains("estargz"));
    }
}
