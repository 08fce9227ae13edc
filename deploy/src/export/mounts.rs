//! Writes the mounts, secrets and configs of a service.

use model::spec::{FileTarget, Mount, MountKind, STACK_LABEL, TmpfsMount};
use serde_yaml::Value;

use super::declarations::Declarations;
use super::mapping::{YamlMapping, labels, pairs, size};

/// The keys `volumes` and `tmpfs`.
pub(super) fn mounts(all: &[Mount], declarations: &mut Declarations<'_>) -> YamlMapping {
    let (mut volumes, mut memory) = (Vec::new(), Vec::new());
    for mount in all {
        match &mount.kind {
            MountKind::Volume {
                name,
                no_copy,
                subpath,
                driver,
                options,
                labels: given,
            } => {
                let settings = YamlMapping::default()
                    .with("driver", driver.as_str())
                    .with("driver_opts", pairs(options));
                // Only a volume of the stack can have a driver in a file.
                let is_own = !name.is_empty() && (given.contains_key(STACK_LABEL) || !settings.is_empty());
                let settings = is_own.then(|| settings.with("labels", labels(given)));
                let key = (!name.is_empty()).then(|| declarations.declare("volumes", name, settings));
                let of_mount = YamlMapping::default()
                    .with("nocopy", *no_copy)
                    .with("subpath", subpath.as_str())
                    .with(
                        "labels",
                        if is_own {
                            YamlMapping::default()
                        } else {
                            labels(given)
                        },
                    );
                volumes.push(entry(mount, "volume", &key.unwrap_or_default(), of_mount));
            }
            MountKind::Bind {
                source,
                propagation,
                create_source,
                non_recursive: _,
            } => {
                let of_mount = YamlMapping::default()
                    .with("propagation", propagation.as_str())
                    .with("create_host_path", *create_source);
                volumes.push(entry(mount, "bind", source, of_mount));
            }
            MountKind::Scratch {
                name,
                in_memory,
                size: bytes,
                subpath,
            } => {
                let of_mount = YamlMapping::default()
                    .with("memory", *in_memory)
                    .with("size", size(*bytes))
                    .with("subpath", subpath.as_str());
                volumes.push(entry(mount, "scratch", name, of_mount));
            }
            MountKind::Tmpfs(tmpfs) => memory.push(tmpfs_entry(mount, tmpfs)),
        }
    }
    YamlMapping::default()
        .with("volumes", volumes)
        .with("tmpfs", memory)
}

/// An entry of `volumes`, in short form if that can express it.
fn entry(mount: &Mount, kind: &str, source: &str, options: YamlMapping) -> Value {
    let target = mount.target.as_str();
    let is_plain = kind != "scratch" && !source.is_empty() && !source.contains(':') && !target.contains(':');
    if options.is_empty() && is_plain && source.starts_with('/') == (kind == "bind") {
        return format!("{source}:{target}{}", if mount.read_only { ":ro" } else { "" }).into();
    }
    YamlMapping::default()
        .with("type", kind)
        .with("source", source)
        .with("target", target)
        .with("read_only", mount.read_only)
        .with(kind, options)
        .into()
}

fn tmpfs_entry(mount: &Mount, tmpfs: &TmpfsMount) -> String {
    let options = [
        tmpfs.size.map(|bytes| format!("size={}", size(bytes))),
        tmpfs.mode.map(|mode| format!("mode={mode:o}")),
        (tmpfs.uid != 0).then(|| format!("uid={}", tmpfs.uid)),
        (tmpfs.gid != 0).then(|| format!("gid={}", tmpfs.gid)),
        tmpfs.exec.then(|| "exec".to_owned()),
        mount.read_only.then(|| "ro".to_owned()),
    ];
    let options: Vec<String> = options.into_iter().flatten().collect();
    let colon = if options.is_empty() { "" } else { ":" };
    format!("{}{colon}{}", mount.target, options.join(","))
}

/// An entry of `secrets` or `configs`. `default_target` is the file that the key alone stands for.
pub(super) fn file(key: &str, default_target: &str, target: &FileTarget) -> Value {
    let id = |id: u32| (id != 0).then(|| id.to_string());
    let settings = YamlMapping::default()
        .unless("target", target.name.as_str(), &default_target)
        .maybe("uid", id(target.uid))
        .maybe("gid", id(target.gid))
        .unless("mode", format!("{:04o}", target.mode), &"0444".to_owned());
    if settings.is_empty() {
        return key.into();
    }
    YamlMapping::default().with("source", key).and(settings).into()
}
