//! Registries, logins and platforms of images.

use model::spec::{ImageRef, SecretSpec};
use prost::Message;
use proto::control::{CreateRequest, Spec, spec};
use proto::host::RegistryAuth;
use proto::types::Kind;
use serde_json::Value;
use tonic::Code;

use crate::calls::{CallError, Client};

/// The registry of image names without a registry.
pub const HUB: &str = "docker.io";

/// Returns the registry in a name or an address, as `host[:port]`. All names of Docker Hub become `docker.io`.
pub fn registry(text: &str) -> String {
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest);
    let host = bare.split('/').next().unwrap_or(bare).to_ascii_lowercase();
    match host.as_str() {
        "" | HUB | "index.docker.io" | "registry-1.docker.io" => HUB.to_owned(),
        _ => host,
    }
}

/// Whether the image, described as by `docker image inspect`, has the platform `OS/ARCH[/VARIANT]`.
pub fn has_platform(image: &Value, platform: &str) -> bool {
    let mut parts = platform.split('/').zip(["Os", "Architecture", "Variant"]);
    parts.all(|(wanted, field)| wanted.is_empty() || image[field] == wanted)
}

/// Keeps the login for the registry of an image in the cluster, because all nodes need it to fetch the image. It replaces an earlier one.
pub async fn share_login<E: CallError>(
    client: &Client<E>,
    image: &str,
    login: &RegistryAuth,
) -> Result<(), E> {
    let secret = SecretSpec {
        name: ImageRef::parse(image).login_secret(),
        data: login.encode_to_vec(),
        ..SecretSpec::default()
    };
    let wanted = || spec::Spec::Secret((&secret).into());
    let request = CreateRequest {
        spec: Some(Spec { spec: Some(wanted()) }),
        no_resolve_image: false,
    };
    match client.control().create(request).await {
        Err(status) if status.code() == Code::AlreadyExists => {}
        created => return client.reply(created).await.map(drop),
    }
    // The data of a secret never changes, so only the same login is accepted here. Nodes that fetch an image now keep it.
    if client.update(secret.name.clone(), 0, wanted()).await.is_ok() {
        return Ok(());
    }
    client.remove(Kind::Secret, secret.name.clone(), false).await?;
    client.create(wanted()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn registries_are_recognized_in_names_and_urls() {
        for (text, want) in [
            ("", HUB),
            ("docker.io", HUB),
            ("https://index.docker.io/v1/", HUB),
            ("Registry.Example:5000", "registry.example:5000"),
            ("https://registry.example/v2/", "registry.example"),
            ("https://R.io:5000/v2/", "r.io:5000"),
            ("localhost:5000", "localhost:5000"),
        ] {
            assert_eq!(registry(text), want, "{text}");
        }
    }

    #[test]
    fn an_image_fits_a_platform_by_each_given_part() {
        let image = json!({"Os": "linux", "Architecture": "arm", "Variant": "v7"});
        for (platform, wanted) in [
            ("", true),
            ("linux", true),
            ("linux/arm", true),
            ("linux/arm/v7", true),
            ("linux/arm/v6", false),
            ("linux/arm64", false),
            ("windows/arm", false),
        ] {
            assert_eq!(has_platform(&image, platform), wanted, "{platform}");
        }
        assert!(has_platform(
            &json!({"Os": "linux", "Architecture": "amd64"}),
            "linux/amd64"
        ));
    }
}
