//! The logs of services and tasks, which come from all nodes of the cluster.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Response;
use client::logs::{AT_ONCE, Follower, LogItem, SORTED, Subject};
use model::object::Object;
use proto::host::LogsRequest;
use proto::types::Kind;

use crate::containers::logs::{LogFormat, answer, query};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::growing;
use crate::http::frames::{Source, frame};
use crate::http::request::{Params, Path, Version};

/// `GET /services/{id}/logs`.
pub(crate) async fn service(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Response, ApiError> {
    let request = query(&params)?;
    let service = daemon.service(&id).await?;
    let subject = Subject {
        service: service.id,
        task: None,
    };
    let format = LogFormat::new(&params, service.spec.task.container.tty);
    open(daemon, subject, request, format, version).await
}

/// `GET /tasks/{id}/logs`.
pub(crate) async fn task(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Response, ApiError> {
    let request = query(&params)?;
    let Object::Task(task) = daemon.get(Kind::Task, &id).await? else {
        let message = format!("task {id} not found");
        return Err(ApiError::new(StatusCode::NOT_FOUND, message));
    };
    let subject = Subject {
        service: task.service,
        task: Some(task.id),
    };
    let format = LogFormat::new(&params, task.spec.container.tty);
    open(daemon, subject, request, format, version).await
}

async fn open(
    daemon: Daemon,
    subject: Subject,
    request: LogsRequest,
    format: LogFormat,
    version: Version,
) -> Result<Response, ApiError> {
    let follow = request.follow;
    let patience = if follow { AT_ONCE } else { SORTED };
    let mut follower = Follower::open(&daemon, &[subject], request, patience).await?;
    let shown = format.clone();
    let body = growing(|out| async move {
        let mut warnings = Vec::new();
        while let Some(item) = follower.next().await? {
            match item {
                LogItem::Line(node, entry) => {
                    // `docker service logs` finds the names of task and node by this text.
                    let details = format!(
                        "com.docker.swarm.node.id={node},com.docker.swarm.service.id={},com.docker.swarm.task.id={}",
                        subject.service, entry.task
                    );
                    out.write(shown.encode(&entry, Some(&details))).await;
                }
                // With `follow`, the log continues when the node is back.
                LogItem::Warning(text) if !follow && !shown.raw => warnings.push(text),
                _ => {}
            }
        }
        // A client stops reading at the first message about an error, so these come last.
        for warning in warnings {
            let text = format!("Error grabbing logs: {warning}\n");
            out.write(frame(Source::Daemon, text.as_bytes())).await;
        }
        Ok(())
    });
    Ok(answer(version, &format, body))
}
