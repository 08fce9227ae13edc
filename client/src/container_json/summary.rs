//! The description of a container for `docker ps`.

use std::collections::BTreeMap;

use model::Timestamp;
use proto::host::{Container, MountPoint};
use serde_json::{Value, json};

use super::network_settings;
use super::state::status;
use crate::api_version::Version;
use crate::docker::with;

/// Disk usage in bytes: of the changed files of each container, and of each image, by their IDs.
#[derive(Debug, Default)]
pub struct Sizes {
    /// Changed files, by the ID of the container.
    pub containers: BTreeMap<String, u64>,
    /// Images, by their IDs.
    pub images: BTreeMap<String, u64>,
}

/// A container in Docker's form for lists.
pub fn summary(container: &Container, sizes: Option<&Sizes>, now: Timestamp, version: Version) -> Value {
    let shown = json!({
        "Id": container.id, "Names": [format!("/{}", container.name)],
        "Image": if container.image.is_empty() { &container.image_id } else { &container.image }, "ImageID": container.image_id,
        "Command": command(&container.command), "Created": container.created_at_ms / 1000,
        "State": container.state, "Status": status(container, now), "Labels": container.labels,
        "HostConfig": {"NetworkMode": network_settings::mode(container)},
        "NetworkSettings": {},
    });
    let networks = network_settings::networks(container, &[], version);
    let mounts = container.mounts.iter().map(mount).collect();
    let ports = network_settings::ports(&container.ports);
    let mut shown = with(shown, [("Mounts", mounts), ("Ports", ports)]);
    shown["NetworkSettings"]["Networks"] = networks;
    if let Some(sizes) = sizes {
        let changed = sizes.containers.get(&container.id).copied().unwrap_or(0);
        let image = sizes.images.get(&container.image_id).copied().unwrap_or(0);
        shown["SizeRw"] = json!(changed);
        shown["SizeRootFs"] = json!(image.saturating_add(changed));
    }
    shown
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
pub(super) fn mount(mount: &MountPoint) -> Value {
    let mode = match mount.mode.as_str() {
        "" if mount.read_only => "ro",
        mode => mode,
    };
    let propagation = match (mount.kind.as_str(), mount.propagation.as_str()) {
        ("bind" | "image", "") => "rprivate",
        (_, propagation) => propagation,
    };
    let mut shown = json!({
        "Type": mount.kind, "Source": mount.source, "Destination": mount.target, "Mode": mode,
        "RW": !mount.read_only, "Propagation": propagation,
    });
    if !mount.name.is_empty() {
        shown["Name"] = json!(mount.name);
        shown["Driver"] = json!(if mount.driver.is_empty() {
            "local"
        } else {
            &mount.driver
        });
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let shown = summary(&container, Some(&sizes), Timestamp(62_000), Version::MAX);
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
