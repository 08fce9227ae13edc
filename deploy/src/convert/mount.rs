//! Converts the mounts of a service, and the volumes that they use.

use std::collections::BTreeMap;

use model::spec::{
    Mount, MountKind, TmpfsMount, VOLUME_SCOPE_LABEL, VOLUME_SIZE_LABEL, VolumeScope, is_local_driver,
    volume_mount,
};

use super::context::StackContext;
use crate::compose::{ComposeMount, ComposeMountKind, ComposeService, ComposeVolume, ComposeVolumeOptions};

pub(super) fn mounts(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<Mount> {
    let mut all = Vec::new();
    for (i, mount) in service.volumes.iter().enumerate() {
        let kind = match &mount.kind {
            ComposeMountKind::Volume(options) => {
                let path = format!("services.{}.volumes[{i}]", service.key);
                volume(mount, options, &path, stack)
            }
            ComposeMountKind::Bind {
                propagation,
                create_host_path,
            } => MountKind::Bind {
                source: stack.path(&mount.source),
                propagation: propagation.clone(),
                non_recursive: false,
                create_source: *create_host_path,
            },
            ComposeMountKind::Tmpfs { size, mode } => MountKind::Tmpfs(TmpfsMount {
                size: *size,
                mode: *mode,
                ..TmpfsMount::default()
            }),
        };
        all.push(Mount {
            kind,
            target: mount.target.clone(),
            read_only: mount.read_only,
        });
    }
    for (i, tmpfs) in service.tmpfs.iter().enumerate() {
        match parse_tmpfs(&tmpfs.value) {
            Ok(mount) => all.push(mount),
            Err(e) => {
                let path = format!("services.{}.tmpfs[{i}]", service.key);
                stack.report.problem(tmpfs.at, &path, e);
            }
        }
    }
    all
}

/// A mount of a volume. A volume of the stack gets its driver and its labels from the top-level key `volumes`.
fn volume(
    mount: &ComposeMount,
    own: &ComposeVolumeOptions,
    path: &str,
    stack: &mut StackContext<'_>,
) -> MountKind {
    let source = &mount.source;
    let declared = stack.file.volumes.iter().find(|v| v.object.key == *source);
    let mut labels = own.labels.clone();
    let (mut name, mut driver, mut options) = (String::new(), String::new(), BTreeMap::new());
    if let Some(volume) = declared {
        name = stack.name(&volume.object);
        if !volume.object.external {
            stack.check_name("volume", source, volume.object.at, &name);
            check_options(volume, &name, stack);
            driver.clone_from(&volume.driver);
            options = volume
                .driver_opts
                .as_ref()
                .map(|o| o.value.clone())
                .unwrap_or_default();
            labels.extend(volume.labels.clone());
            labels = stack.labels(&labels);
        }
        labels.extend(
            volume
                .size
                .map(|size| (VOLUME_SIZE_LABEL.into(), size.0.to_string())),
        );
        if let Some(word) = &volume.scope {
            match VolumeScope::parse(&word.value) {
                Ok(scope) => drop(labels.insert(VOLUME_SCOPE_LABEL.into(), scope.as_str().into())),
                Err(why) => stack
                    .report
                    .problem(word.at, &format!("volumes.{source}.scope"), why),
            }
        }
    } else if !source.is_empty() {
        let message = format!("undefined volume \"{source}\"");
        stack.report.problem(mount.at, path, message);
    }
    MountKind::Volume {
        name,
        no_copy: own.nocopy,
        subpath: own.subpath.clone(),
        driver,
        options,
        labels,
    }
}

/// Reports unsupported options of the local driver: as a problem for a new volume, and as a warning for an existing one.
fn check_options(volume: &ComposeVolume, name: &str, stack: &mut StackContext<'_>) {
    let Some(options) = volume
        .driver_opts
        .as_ref()
        .filter(|_| is_local_driver(&volume.driver))
    else {
        return;
    };
    let Err(why) = volume_mount(&options.value) else {
        return;
    };
    let path = format!("volumes.{}.driver_opts", volume.object.key);
    let is_same = |m: &Mount| matches!(&m.kind, MountKind::Volume { name: n, options: o, .. } if n == name && *o == options.value);
    if stack.environment.stored.iter().any(is_same) {
        stack.report.warn(options.at, &path, why);
    } else {
        stack.report.problem(options.at, &path, why);
    }
}

/// Parses `PATH[:size=64m,mode=1777,…]`.
fn parse_tmpfs(text: &str) -> Result<Mount, String> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let (tmpfs, read_only) = TmpfsMount::parse(options).map_err(|why| format!("{text}: {why}"))?;
    Ok(Mount {
        kind: MountKind::Tmpfs(tmpfs),
        target: target.to_owned(),
        read_only,
    })
}
