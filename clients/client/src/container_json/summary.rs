//! The description of a container for `docker ps`.

use std::collections::BTreeMap;

use model::Timestamp;
use proto::host::{Container, MountPoint};
use serde::Serialize;

use super::network_settings::{self, Networks, PortJson};
use super::state::status;
use crate::api_version::Version;

/// Disk usage in bytes: of the changed files of each container, and of each image, by their IDs.
#[derive(Debug, Default)]
pub struct Sizes {
    /// Changed files, by the ID of the container.
    pub containers: BTreeMap<String, u64>,
    /// Images, by their IDs.
    pub images: BTreeMap<String, u64>,
}

impl Sizes {
    pub(super) fn of(&self, container: &str, image: &str) -> SizeJson {
        let size_rw = self.containers.get(container).copied().unwrap_or(0);
        let size_root_fs = size_rw.saturating_add(self.images.get(image).copied().unwrap_or(0));
        SizeJson {
            size_rw,
            size_root_fs,
        }
    }
}

/// The bytes of the changed files of a container, without and with its image.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SizeJson {
    size_rw: u64,
    size_root_fs: u64,
}

/// A container in a list.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SummaryJson<'a> {
    id: &'a str,
    names: [String; 1],
    image: &'a str,
    #[serde(rename = "ImageID")]
    image_id: &'a str,
    command: String,
    created: u64,
    ports: Vec<PortJson<'a>>,
    labels: &'a BTreeMap<String, String>,
    state: &'a str,
    status: String,
    host_config: ModeJson<'a>,
    network_settings: NetworksJson<'a>,
    mounts: Vec<MountPointJson<'a>>,
    #[serde(flatten)]
    size: Option<SizeJson>,
}

/// The part of `HostConfig` that lists have.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ModeJson<'a> {
    network_mode: &'a str,
}

/// The part of `NetworkSettings` that lists have.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NetworksJson<'a> {
    networks: Networks<'a>,
}

/// A mount of a container. Only a volume has a name and a driver.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct MountPointJson<'a> {
    r#type: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    source: &'a str,
    destination: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    driver: Option<&'a str>,
    mode: &'a str,
    #[serde(rename = "RW")]
    is_writable: bool,
    propagation: &'a str,
}

/// A container in Docker's form for lists.
pub fn summary<'a>(
    container: &'a Container,
    sizes: Option<&Sizes>,
    now: Timestamp,
    version: Version,
) -> impl Serialize + use<'a> {
    SummaryJson {
        id: &container.id,
        names: [format!("/{}", select::containers::shown_name(container))],
        image: given(&container.image).unwrap_or(&container.image_id),
        image_id: &container.image_id,
        command: command(&container.command),
        created: container.created_at_ms / 1000,
        ports: container.ports.iter().map(network_settings::port).collect(),
        labels: &container.labels,
        state: &container.state,
        status: status(container, now),
        host_config: ModeJson {
            network_mode: network_settings::mode(container),
        },
        network_settings: NetworksJson {
            networks: network_settings::networks(container, version),
        },
        mounts: container.mounts.iter().map(mount).collect(),
        size: sizes.map(|sizes| sizes.of(&container.id, &container.image_id)),
    }
}

fn given(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

/// The program and its arguments in one line. Arguments with spaces are in quotation marks.
fn command(argv: &[String]) -> String {
    let quoted = |(n, word): (usize, &String)| {
        let has_quotes = n > 0 && word.contains(' ');
        if has_quotes {
            format!("'{word}'")
        } else {
            word.clone()
        }
    };
    argv.iter().enumerate().map(quoted).collect::<Vec<_>>().join(" ")
}

/// A mount of a container, as lists and inspections show it.
pub(super) fn mount(mount: &MountPoint) -> MountPointJson<'_> {
    let mode = match mount.mode.as_str() {
        "" if mount.read_only => "ro",
        mode => mode,
    };
    let propagation = match (mount.kind.as_str(), mount.propagation.as_str()) {
        ("bind" | "image", "") => "rprivate",
        (_, propagation) => propagation,
    };
    MountPointJson {
        r#type: &mount.kind,
        name: given(&mount.name),
        source: &mount.source,
        destination: &mount.target,
        driver: given(&mount.name).map(|_| given(&mount.driver).unwrap_or("local")),
        mode,
        is_writable: !mount.read_only,
        propagation,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_container_has_the_fields_that_clients_read() {
        let container = Container {
            id: "4f1e".into(),
            name: "web".into(),
            image_id: "sha256:aa".into(),
            command: ["sh", "-c", "sleep 9"].map(Into::into).into(),
            created_at_ms: 61_999,
            state: "running".into(),
            mounts: vec![MountPoint {
                kind: "volume".into(),
                name: "data".into(),
                target: "/data".into(),
                read_only: true,
                ..MountPoint::default()
            }],
            ..Container::default()
        };
        let sizes = Sizes {
            containers: [("4f1e".to_owned(), 5)].into(),
            images: [("sha256:aa".to_owned(), 70)].into(),
        };
        let shown = json!(summary(&container, Some(&sizes), Timestamp(62_000), Version::MAX));
        for (field, expected) in [
            ("/Names/0", json!("/web")),
            ("/Image", json!("sha256:aa")),
            ("/Command", json!("sh -c 'sleep 9'")),
            ("/Created", json!(61)),
            ("/HostConfig/NetworkMode", json!("bridge")),
            ("/NetworkSettings/Networks", json!({})),
            ("/Mounts/0/Name", json!("data")),
            ("/Mounts/0/RW", json!(false)),
            ("/Ports", json!([])),
            ("/SizeRw", json!(5)),
            ("/SizeRootFs", json!(75)),
        ] {
            assert_eq!(shown.pointer(field), Some(&expected), "{field}");
        }
    }
}
