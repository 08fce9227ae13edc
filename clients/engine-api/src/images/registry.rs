//! `POST /auth` and `GET /distribution/{name}/json`: questions to registries.

use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use client::images::registry;
use model::spec::ImageRef;
use proto::host::{CheckLoginRequest, ResolveImageReply, ResolveImageRequest};
use serde_json::{Value, json};
use tonic::Code;

use super::credentials;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Path};

/// Media type of an image for several platforms. Most images in registries have it.
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// `POST /auth`: checks a login. The client stores it.
pub(super) async fn login(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<Json<Value>, ApiError> {
    let address = body.as_object().and_then(|fields| {
        let mut fields = fields.iter();
        fields.find(|(key, _)| key.eq_ignore_ascii_case("serveraddress"))
    });
    let address = address.and_then(|(_, value)| value.as_str()).unwrap_or_default();
    let request = CheckLoginRequest {
        registry: registry(address),
        auth: credentials::from_json(&body),
    };
    let checked = daemon.host().check_login(request).await;
    checked.map_err(|status| match status.code() {
        // The docker command asks for another password after this status.
        Code::Unauthenticated => ApiError::new(StatusCode::UNAUTHORIZED, status.message()),
        // As in Docker, so that clients report a failed login.
        Code::Unavailable => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, status.message()),
        _ => status.into(),
    })?;
    Ok(Json(json!({"Status": "Login Succeeded", "IdentityToken": ""})))
}

/// The description of an image at its registry.
fn shown(found: &ResolveImageReply, digest: &str) -> Value {
    let platform = |name: &String| {
        let mut parts = name.split('/');
        let mut part = || parts.next().unwrap_or_default().to_owned();
        let mut platform = json!({"os": part(), "architecture": part()});
        let variant = part();
        if !variant.is_empty() {
            platform["variant"] = variant.into();
        }
        platform
    };
    let media_type = Some(found.media_type.as_str()).filter(|kind| !kind.is_empty());
    json!({
        "Descriptor": {"mediaType": media_type.unwrap_or(INDEX), "digest": digest, "size": found.size_bytes},
        "Platforms": found.platforms.iter().map(platform).collect::<Vec<_>>(),
    })
}

/// `GET /distribution/{name}/json`. The docker command asks for the digest of an image before it creates a service.
pub(super) async fn distribution(
    Extension(daemon): Extension<Daemon>,
    Path(path): Path,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let name = path
        .strip_suffix("/json")
        .ok_or_else(|| ApiError::unsupported("GET", &format!("/distribution/{path}")))?;
    let request = ResolveImageRequest {
        reference: name.into(),
        auth: credentials::login(&headers),
        ..ResolveImageRequest::default()
    };
    let found = daemon.host().resolve_image(request).await?.into_inner();
    // The daemon does not look up a name that already has a digest.
    let own = ImageRef::parse(name).digest;
    let digest = own.or(Some(found.digest.as_str()).filter(|d| !d.is_empty()));
    let reason = Some(found.warning.as_str()).filter(|w| !w.is_empty());
    let reason = reason.unwrap_or("no registry was asked, because the image belongs to this cluster");
    let digest = digest.ok_or_else(|| {
        ApiError::new(
            StatusCode::NOT_FOUND,
            format!("no registry knows the digest of {name}: {reason}"),
        )
    })?;
    Ok(Json(shown(&found, digest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_at_a_registry_has_dockers_fields() {
        const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
        for (media_type, shown_type) in [("", INDEX), (MANIFEST, MANIFEST)] {
            let found = ResolveImageReply {
                platforms: vec!["linux/amd64".into(), "linux/arm/v7".into()],
                size_bytes: 7,
                media_type: media_type.into(),
                ..ResolveImageReply::default()
            };
            let wanted = json!({
                "Descriptor": {"mediaType": shown_type, "digest": "sha256:00", "size": 7},
                "Platforms": [
                    {"os": "linux", "architecture": "amd64"},
                    {"os": "linux", "architecture": "arm", "variant": "v7"},
                ],
            });
            assert_eq!(shown(&found, "sha256:00"), wanted);
        }
    }
}
