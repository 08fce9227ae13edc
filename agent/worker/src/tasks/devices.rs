//! Devices of this host as generic resources, such as `gpu=/dev/nvidia0`. A task that reserves a device finds it at the
//! same path in its container.

use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use model::spec::{GenericResources, Names};
use runtime::{MountConfig, MountSource};

/// A generic resource is a device if its name begins with this folder.
const FOLDER: &str = "/dev/";

/// A generic resource below `/dev/` that is not a device of this host.
#[derive(Debug, thiserror::Error)]
#[error(
    "generic resource {resource} is not on this host ({problem}): start its daemon with devices that exist (--node-generic-resource)"
)]
pub struct MissingDevice {
    resource: String,
    problem: String,
}

/// Checks that the generic resources below `/dev/` are devices of this host.
///
/// # Errors
/// The first resource that is not a device.
pub fn check_devices(resources: &GenericResources) -> Result<(), MissingDevice> {
    devices(&resources.named).try_for_each(|(kind, path)| check(kind, path))
}

/// Mounts for the devices that a task has reserved. The runtime allows a container to open the devices in its bind
/// mounts.
pub(crate) fn mounts(granted: &Names) -> Result<Vec<MountConfig>, MissingDevice> {
    devices(granted)
        .map(|(kind, path)| {
            check(kind, path)?;
            Ok(MountConfig {
                target: path.clone(),
                source: MountSource::Bind {
                    path: path.into(),
                    recursive: false,
                },
                read_only: false,
            })
        })
        .collect()
}

fn devices(named: &Names) -> impl Iterator<Item = (&String, &String)> {
    let all = named
        .iter()
        .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name)));
    all.filter(|(_, name)| name.starts_with(FOLDER))
}

fn check(kind: &str, path: &str) -> Result<(), MissingDevice> {
    let is_clean = path
        .split('/')
        .skip(1)
        .all(|part| !matches!(part, "" | "." | ".."));
    let is_device = || {
        let kind = fs::metadata(Path::new(path)).map(|m| m.file_type());
        kind.map(|k| k.is_char_device() || k.is_block_device())
    };
    let problem = match is_clean.then(is_device) {
        Some(Ok(true)) => return Ok(()),
        Some(Ok(false)) => "it is not a device".to_owned(),
        Some(Err(e)) => e.to_string(),
        None => "the path contains \".\", \"..\" or an empty part".to_owned(),
    };
    let resource = format!("{kind}={path}");
    Err(MissingDevice { resource, problem })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_with_the_name_of_a_device_must_be_one() {
        let file = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file in /dev");
        let file = format!("k={}", file.path().display());
        for (text, problem) in [
            ("k=/dev/null", None),
            ("k=GPU-1", None),
            ("k=/srv/not/looked/at", None),
            ("k=/dev/no-such-device", Some("No such file")),
            ("k=/dev/../dev/null", Some("the path contains")),
            ("k=/dev//null", Some("the path contains")),
            ("k=/dev/", Some("the path contains")),
            ("k=/dev/pts", Some("not a device")),
            (file.as_str(), Some("not a device")),
        ] {
            let resources = GenericResources::parse([text]).expect("resources");
            let got = check_devices(&resources).map_err(|e| e.to_string());
            match problem {
                None => assert_eq!(got, Ok(()), "{text}"),
                Some(part) => assert!(got.is_err_and(|e| e.contains(part)), "{text}"),
            }
        }
    }

    #[test]
    fn a_task_gets_only_its_own_devices() {
        let granted: Names = [("gpu", vec!["/dev/null", "/dev/zero"]), ("licence", vec!["A-1"])]
            .map(|(kind, names)| (kind.to_owned(), names.into_iter().map(str::to_owned).collect()))
            .into();
        let found: Vec<String> = mounts(&granted)
            .expect("both are there")
            .into_iter()
            .map(|m| m.target)
            .collect();
        assert_eq!(found, ["/dev/null", "/dev/zero"]);
    }
}
