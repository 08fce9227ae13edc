//! `GET /containers/{id}/top`: the processes of a container.

use axum::{Extension, Json};
use proto::host::ContainerRequest;
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Path};
use client::process_table::process_table;
use client::time::now_ns;

/// `GET /containers/{id}/top`, with the options of `ps` in `ps_args`.
pub(crate) async fn top(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let request = ContainerRequest {
        container: id.trim_start_matches('/').into(),
    };
    let options: Vec<String> = params
        .text("ps_args")
        .split_whitespace()
        .map(str::to_owned)
        .collect();
    let reply = daemon.host().top(request).await?.into_inner();
    let table = process_table(&reply, &options, now_ns() / 1_000_000)?;
    Ok(Json(json!({"Titles": table.titles, "Processes": table.rows})))
}
