//! Mounts of containers: volumes, folders of the node, and memory.

use std::collections::BTreeMap;

use model::Bytes;
use model::spec::{Labels, Mount, MountKind, TmpfsMount};
use proto::host::ImageMount;
use serde::Deserialize;

use super::choice::choice;
use super::{SpecError, refuse};

/// Docker's field `Consistency` is for Docker Desktop and has no effect on Linux, so it is not read.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct MountJson {
    #[serde(rename = "Type")]
    kind: String,
    source: String,
    target: String,
    read_only: bool,
    bind_options: BindOptionsJson,
    volume_options: VolumeOptionsJson,
    tmpfs_options: TmpfsOptionsJson,
    image_options: ImageOptionsJson,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ImageOptionsJson {
    subpath: String,
}

impl MountJson {
    /// Whether the mount shows the files of an image. Only containers without a service can have such a mount.
    pub(super) fn is_image(&self) -> bool {
        self.kind == "image"
    }

    /// Converts a mount of the type `image`.
    pub(super) fn into_image(self) -> Result<ImageMount, SpecError> {
        let has_others = self.bind_options != BindOptionsJson::default()
            || self.volume_options != VolumeOptionsJson::default()
            || self.tmpfs_options != TmpfsOptionsJson::default();
        let what = format!(
            "BindOptions, VolumeOptions or TmpfsOptions of the mount {}",
            self.target
        );
        refuse(has_others, &what, "the mount has another type, so leave it out")?;
        Ok(ImageMount {
            image: self.source,
            subpath: self.image_options.subpath,
            target: self.target,
            image_id: String::new(),
        })
    }
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BindOptionsJson {
    propagation: String,
    non_recursive: bool,
    create_mountpoint: bool,
    read_only_non_recursive: bool,
    read_only_force_recursive: bool,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VolumeOptionsJson {
    no_copy: bool,
    subpath: String,
    labels: Labels,
    driver_config: DriverJson,
}

/// A driver with its options.
#[derive(Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DriverJson {
    pub(super) name: String,
    pub(super) options: BTreeMap<String, String>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TmpfsOptionsJson {
    size_bytes: u64,
    mode: u32,
    options: Vec<Vec<String>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Bind,
    Volume,
    Tmpfs,
}

/// Converts the mounts of a container. The docker command sorts them in each update, and another order alone must not
/// restart tasks. So equal mounts keep the stored order.
pub(super) fn mounts(list: Vec<MountJson>, old: &[Mount]) -> Result<Vec<Mount>, SpecError> {
    let new: Vec<Mount> = list.into_iter().map(mount).collect::<Result<_, _>>()?;
    let is_equal =
        new.len() == old.len() && new.iter().all(|m| old.contains(m)) && old.iter().all(|m| new.contains(m));
    Ok(if is_equal { old.to_vec() } else { new })
}

fn mount(json: MountJson) -> Result<Mount, SpecError> {
    let kinds = [
        ("bind", Kind::Bind),
        ("volume", Kind::Volume),
        ("tmpfs", Kind::Tmpfs),
    ];
    let what = |setting: &str| format!("{setting} of the mount {}", json.target);
    let kind = choice(&what("Type"), &json.kind, &kinds)?;
    for (setting, of, is_set) in [
        (
            "BindOptions",
            Kind::Bind,
            json.bind_options != BindOptionsJson::default(),
        ),
        (
            "VolumeOptions",
            Kind::Volume,
            json.volume_options != VolumeOptionsJson::default(),
        ),
        (
            "TmpfsOptions",
            Kind::Tmpfs,
            json.tmpfs_options != TmpfsOptionsJson::default(),
        ),
    ] {
        refuse(
            is_set && kind != of,
            &what(setting),
            "the mount has another type, so leave it out",
        )?;
    }
    refuse(
        !json.image_options.subpath.is_empty(),
        &what("ImageOptions"),
        "the mount has another type, so leave it out",
    )?;
    refuse(
        kind == Kind::Tmpfs && !json.source.is_empty(),
        &what("Source"),
        "a tmpfs mount has none",
    )?;
    let kind = match kind {
        Kind::Bind => bind(json.source, json.bind_options, what)?,
        Kind::Volume => MountKind::Volume {
            name: json.source,
            no_copy: json.volume_options.no_copy,
            subpath: json.volume_options.subpath,
            driver: json.volume_options.driver_config.name,
            options: json.volume_options.driver_config.options,
            labels: json.volume_options.labels,
        },
        Kind::Tmpfs => tmpfs(&json.tmpfs_options, what)?,
    };
    Ok(Mount {
        kind,
        target: json.target,
        read_only: json.read_only,
    })
}

fn bind(
    source: String,
    options: BindOptionsJson,
    what: impl Fn(&str) -> String,
) -> Result<MountKind, SpecError> {
    refuse(
        options.read_only_non_recursive,
        &what("ReadOnlyNonRecursive"),
        "mounts below a read-only source are read-only as well, or set NonRecursive to leave them out",
    )?;
    // Without NonRecursive, a read-only mount always includes the mounts below it.
    refuse(
        options.read_only_force_recursive && options.non_recursive,
        &what("ReadOnlyForceRecursive together with NonRecursive"),
        "use one of them",
    )?;
    let known = ["rprivate", "private", "rshared", "shared", "rslave", "slave"].map(|p| (p, p));
    if !options.propagation.is_empty() {
        choice(&what("Propagation"), &options.propagation, &known)?;
    }
    Ok(MountKind::Bind {
        source,
        propagation: options.propagation.to_ascii_lowercase(),
        non_recursive: options.non_recursive,
        create_source: options.create_mountpoint,
    })
}

fn tmpfs(json: &TmpfsOptionsJson, what: impl Fn(&str) -> String) -> Result<MountKind, SpecError> {
    let has_field = |option: &&Vec<String>| {
        let name = option.first().map_or("", String::as_str);
        ["size", "mode", "ro", "rw"].contains(&name)
    };
    if let Some(option) = json.options.iter().find(has_field) {
        let setting = what(&format!("the option {} in TmpfsOptions", option.join("=")));
        return Err(SpecError::unsupported(
            &setting,
            "use SizeBytes, Mode and ReadOnly",
        ));
    }
    // Each option is a list: its name, and possibly its value.
    let options: Vec<String> = json.options.iter().map(|option| option.join("=")).collect();
    let (parsed, _) = TmpfsMount::parse(&options.join(","))
        .map_err(|why| SpecError::Invalid(format!("{}: {why}", what("TmpfsOptions"))))?;
    Ok(MountKind::Tmpfs(TmpfsMount {
        size: Some(Bytes(json.size_bytes)).filter(|size| size.0 > 0),
        mode: Some(json.mode).filter(|mode| *mode > 0),
        ..parsed
    }))
}
