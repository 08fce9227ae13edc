//! `POST /images/{name}/push`.

use axum::http::HeaderMap;
use axum::response::Response;
use model::spec::ImageRef;
use proto::host::{ImageEvent, PushImageRequest};
use serde_json::{Value, json};

use super::progress::{Direction, layer};
use super::{answer, credentials, inspect, names};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;

/// The lines about an event. The last line about a tag has the digest for programs.
fn lines(event: &ImageEvent) -> Vec<Value> {
    let mut lines: Vec<Value> = (event.layer.iter())
        .filter_map(|progress| layer(progress, Direction::Push))
        .collect();
    if !event.status.is_empty() {
        lines.push(json!({"status": event.status}));
    }
    if event.manifest_bytes > 0 {
        let digest = event
            .references
            .iter()
            .find_map(|name| ImageRef::parse(name).digest);
        let pushed = json!({"Tag": event.tag, "Digest": digest, "Size": event.manifest_bytes});
        lines.push(json!({"progressDetail": {}, "aux": pushed}));
    }
    lines
}

pub(super) async fn push(
    daemon: &Daemon,
    name: &str,
    params: &Params,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let reference = names::join(name, params.text("tag"));
    inspect::check_platform(daemon, &reference, params.text("platform")).await?;
    let parts = ImageRef::parse(&reference);
    let request = PushImageRequest {
        // Clients leave out the tag to push all tags.
        all_tags: parts.tag.is_none() && parts.digest.is_none(),
        auth: credentials::login(headers),
        reference,
    };
    let events = daemon.host().push_image(request).await?.into_inner();
    Ok(answer::follow(events, 1, |event| lines(&event)).await?)
}
