//! Volumes, folders of the host and file systems in memory of a container. Docker has four ways to write them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use model::spec::{ImageMount, Mount, MountKind};
use serde_json::Value;

use super::{Parts, binds, host_config, tmpfs};
use crate::spec::SpecError;
use crate::spec::form::{Form, forms, null_if_empty};
use crate::spec::mount::{self, MountJson};

forms! {
    struct MountsJson for Parts {
        #[serde(serialize_with = "null_if_empty")]
        binds: Vec<String> => form.binds,
        mounts: Vec<MountJson>,
        tmpfs: BTreeMap<String, String> => form.tmpfs,
        #[serde(serialize_with = "null_if_empty")]
        volumes_from: Vec<String> => options.volumes_from,
        volume_driver: String => form.volume_driver,
    }
}

/// Reads all mounts. The paths of the field `Volumes` are in `parts.form` already.
pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: MountsJson = host_config(body)?;
    json.store(parts);
    let mut all: Vec<Mount> = Vec::new();
    for text in &json.binds {
        all.push(binds::read(text, &json.volume_driver)?);
    }
    let (images, others): (Vec<_>, Vec<_>) = json.mounts.into_iter().partition(MountJson::is_image);
    for json in others {
        let mut mount = mount::mount(json)?;
        mount.target = target(&mount.target)?;
        all.push(mount);
    }
    for (path, options) in &json.tmpfs {
        all.push(tmpfs::read(path, options)?);
    }
    for json in images {
        let mut mount = json.into_image()?;
        mount.target = target(&mount.target)?;
        parts.options.image_mounts.push(mount);
    }
    for path in &parts.form.volumes {
        let target = binds::clean(&from_root(path)).map_or_else(|| target(path), Ok)?;
        let volume = Mount {
            kind: binds::volume("", &json.volume_driver, false),
            target,
            read_only: false,
        };
        add_anonymous_volume(volume, &mut all, &parts.options.image_mounts);
    }
    parts.task.container.mounts = all;
    for text in &mut parts.options.volumes_from {
        *text = source(text)?;
    }
    Ok(())
}

/// Adds the volume of `-v PATH` to the mounts, unless another mount has this path. That mount then says which volume it is.
pub fn add_anonymous_volume(volume: Mount, mounts: &mut Vec<Mount>, images: &[ImageMount]) {
    let is_same = |target: &str| Path::new(target) == Path::new(&volume.target);
    if !mounts.iter().any(|m| is_same(&m.target)) && !images.iter().any(|m| is_same(&m.target)) {
        mounts.push(volume);
    }
}

/// Docker takes a relative path of the field `Volumes` as a path from the root. All other mounts need an absolute path.
fn from_root(path: &str) -> String {
    let words = path.split('/').filter(|word| !["", "."].contains(word));
    words.flat_map(|word| ["/", word]).collect()
}

fn target(path: &str) -> Result<String, SpecError> {
    binds::clean(path).ok_or_else(|| {
        SpecError::Invalid(format!(
            "invalid mount path: '{path}': the path in the container must be absolute, and not /"
        ))
    })
}

/// Reads a container whose volumes are mounted, `CONTAINER[:OPTIONS]`, and returns `CONTAINER[:ro]`.
fn source(text: &str) -> Result<String, SpecError> {
    let (container, mode) = text.split_once(':').unwrap_or((text, "rw"));
    match mode {
        "rw" | "z" | "Z" | "rw,z" | "rw,Z" if !container.is_empty() => Ok(container.to_owned()),
        "ro" | "ro,z" | "ro,Z" if !container.is_empty() => Ok(format!("{container}:ro")),
        _ => Err(SpecError::Invalid(format!(
            "the entry \"{text}\" of VolumesFrom is not valid: write the name of a container, and :ro after it for a read-only mount"
        ))),
    }
}

pub(super) fn shown(parts: &Parts) -> MountsJson {
    let form = &parts.form;
    let volumes: BTreeSet<String> = form.volumes.iter().map(|path| from_root(path)).collect();
    let in_memory: BTreeSet<String> = form.tmpfs.keys().filter_map(|path| binds::clean(path)).collect();
    let binds = form.binds.iter().filter_map(|text| binds::read(text, "").ok());
    let binds: BTreeSet<String> = binds.map(|mount| mount.target).collect();
    // The driver of a volume that another field than `Mounts` describes.
    let driver = |mount: &Mount| match &mount.kind {
        MountKind::Volume { name, driver, .. } => {
            let is_short =
                binds.contains(&mount.target) || (name.is_empty() && volumes.contains(&mount.target));
            is_short.then(|| driver.clone())
        }
        MountKind::Bind { .. } | MountKind::Tmpfs(_) | MountKind::Scratch { .. } => None,
    };
    let mounts = &parts.task.container.mounts;
    let has_own_field =
        |m: &Mount| binds.contains(&m.target) || in_memory.contains(&m.target) || driver(m).is_some();
    let others = mounts.iter().filter(|mount| !has_own_field(mount));
    let images = parts.options.image_mounts.iter().map(mount::shown_image);
    MountsJson {
        mounts: others.map(mount::shown).chain(images).collect(),
        volume_driver: (mounts.iter().find_map(driver)).unwrap_or_else(|| form.volume_driver.clone()),
        ..Form::of(parts)
    }
}
