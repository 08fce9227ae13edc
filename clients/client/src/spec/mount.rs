//! Mounts of containers: volumes, folders of the node, and memory.

use std::collections::BTreeMap;

use model::Bytes;
use model::spec::{ImageMount, Labels, LogDriver, Mount, MountKind, TmpfsMount};

use super::choice::choice;
use super::form::{forms, is_default};
use super::{SpecError, refuse};

forms! {
    /// Docker's field `Consistency` is for Docker Desktop and has no effect on Linux, so it is not read.
    struct MountJson {
        kind as "Type": String,
        #[serde(skip_serializing_if = "Option::is_none")]
        source: Option<String>,
        target: String,
        read_only: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        bind_options: Option<BindOptionsJson>,
        #[serde(skip_serializing_if = "Option::is_none")]
        volume_options: Option<VolumeOptionsJson>,
        #[serde(skip_serializing_if = "Option::is_none")]
        tmpfs_options: Option<TmpfsOptionsJson>,
        #[serde(skip_serializing_if = "Option::is_none")]
        image_options: Option<ImageOptionsJson>,
        #[serde(skip_serializing_if = "Option::is_none")]
        scratch_options: Option<ScratchOptionsJson>,
    }

    struct ScratchOptionsJson {
        memory: bool,
        size_bytes: u64,
        subpath: String,
    }

    struct ImageOptionsJson {
        subpath: String,
    }

    #[derive(PartialEq)]
    struct BindOptionsJson {
        propagation: String,
        non_recursive: bool,
        create_mountpoint: bool,
        #[serde(skip_serializing)]
        read_only_non_recursive: bool,
        #[serde(skip_serializing)]
        read_only_force_recursive: bool,
    }

    #[derive(PartialEq)]
    struct VolumeOptionsJson {
        no_copy: bool,
        subpath: String,
        labels: Labels,
        driver_config: DriverJson,
    }

    /// A driver of volumes or logs, with its options.
    #[derive(PartialEq)]
    struct DriverJson for LogDriver {
        name: String => name,
        options: BTreeMap<String, String> => options,
    }

    struct TmpfsOptionsJson {
        size_bytes: Option<u64>,
        mode: Option<u32>,
        #[serde(skip_serializing_if = "is_default")]
        options: Vec<Vec<String>>,
    }
}

pub(super) fn shown(mount: &Mount) -> MountJson {
    let mut json = MountJson {
        target: mount.target.clone(),
        read_only: mount.read_only,
        ..MountJson::default()
    };
    match mount.kind.clone() {
        MountKind::Volume {
            name,
            no_copy,
            subpath,
            driver,
            options,
            labels,
        } => {
            (json.kind, json.source) = ("volume".into(), Some(name));
            json.volume_options = Some(VolumeOptionsJson {
                no_copy,
                subpath,
                labels,
                driver_config: DriverJson {
                    name: driver,
                    options,
                },
            });
        }
        MountKind::Bind {
            source,
            propagation,
            non_recursive,
            create_source,
        } => {
            (json.kind, json.source) = ("bind".into(), Some(source));
            json.bind_options = Some(BindOptionsJson {
                propagation,
                non_recursive,
                create_mountpoint: create_source,
                ..BindOptionsJson::default()
            });
        }
        MountKind::Tmpfs(tmpfs) => {
            // These options have no field of their own.
            let exec = tmpfs.exec.then(|| vec!["exec".to_owned()]);
            let owner = [("uid", tmpfs.uid), ("gid", tmpfs.gid)]
                .into_iter()
                .filter(|(_, id)| *id != 0);
            let owner = owner.map(|(name, id)| vec![name.to_owned(), id.to_string()]);
            json.kind = "tmpfs".into();
            json.tmpfs_options = Some(TmpfsOptionsJson {
                size_bytes: tmpfs.size.map(|size| size.0),
                mode: tmpfs.mode,
                options: exec.into_iter().chain(owner).collect(),
            });
        }
        MountKind::Scratch {
            name,
            in_memory,
            size,
            subpath,
        } => {
            (json.kind, json.source) = ("scratch".into(), Some(name));
            json.scratch_options = Some(ScratchOptionsJson {
                memory: in_memory,
                size_bytes: size.0,
                subpath,
            });
        }
    }
    json
}

pub(super) fn shown_image(mount: &ImageMount) -> MountJson {
    let subpath = mount.subpath.clone();
    MountJson {
        kind: "image".into(),
        source: Some(mount.image.clone()),
        target: mount.target.clone(),
        read_only: true,
        image_options: Some(ImageOptionsJson { subpath }),
        ..MountJson::default()
    }
}

impl MountJson {
    /// Whether the mount shows the files of an image. Only containers without a service can have such a mount.
    pub(super) fn is_image(&self) -> bool {
        self.kind == "image"
    }

    /// The options of each type, and whether they have a value. Clients also send empty options of other types.
    fn options(&self) -> [(&'static str, Kind, bool); 3] {
        let bind = self.bind_options.as_ref().is_some_and(|o| !is_default(o));
        let volume = self.volume_options.as_ref().is_some_and(|o| !is_default(o));
        let tmpfs = (self.tmpfs_options.as_ref())
            .is_some_and(|o| o.size_bytes > Some(0) || o.mode > Some(0) || !o.options.is_empty());
        [
            ("BindOptions", Kind::Bind, bind),
            ("VolumeOptions", Kind::Volume, volume),
            ("TmpfsOptions", Kind::Tmpfs, tmpfs),
        ]
    }

    /// Converts a mount of the type `image`.
    pub(super) fn into_image(self) -> Result<ImageMount, SpecError> {
        let has_others = self.options().iter().any(|(.., is_set)| *is_set);
        let what = format!(
            "BindOptions, VolumeOptions or TmpfsOptions of the mount {}",
            self.target
        );
        refuse(has_others, &what, "the mount has another type, so leave it out")?;
        Ok(ImageMount {
            image: self.source.unwrap_or_default(),
            subpath: self.image_options.unwrap_or_default().subpath,
            target: self.target,
            image_id: String::new(),
        })
    }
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
    let convert = |json: MountJson| {
        if json.kind == "scratch" {
            Ok(scratch(json, old))
        } else {
            mount(json)
        }
    };
    let new: Vec<Mount> = list.into_iter().map(convert).collect::<Result<_, _>>()?;
    let is_equal =
        new.len() == old.len() && new.iter().all(|m| old.contains(m)) && old.iter().all(|m| new.contains(m));
    Ok(if is_equal { old.to_vec() } else { new })
}

/// Docker's clients keep the type and the source of a scratch folder, but drop its options.
fn scratch(json: MountJson, old: &[Mount]) -> Mount {
    let stored = || shown(old.iter().find(|was| was.target == json.target)?).scratch_options;
    let options = json.scratch_options.or_else(stored).unwrap_or_default();
    Mount {
        kind: MountKind::Scratch {
            name: json.source.unwrap_or_default(),
            in_memory: options.memory,
            size: Bytes(options.size_bytes),
            subpath: options.subpath,
        },
        target: json.target,
        read_only: json.read_only,
    }
}

pub(super) fn mount(json: MountJson) -> Result<Mount, SpecError> {
    let kinds = [
        ("bind", Kind::Bind),
        ("volume", Kind::Volume),
        ("tmpfs", Kind::Tmpfs),
    ];
    let what = |setting: &str| format!("{setting} of the mount {}", json.target);
    let kind = choice(&what("Type"), &json.kind, &kinds)?;
    for (setting, of, is_set) in json.options() {
        refuse(
            is_set && kind != of,
            &what(setting),
            "the mount has another type, so leave it out",
        )?;
    }
    refuse(
        json.image_options.is_some_and(|o| !o.subpath.is_empty()),
        &what("ImageOptions"),
        "the mount has another type, so leave it out",
    )?;
    let source = json.source.unwrap_or_default();
    refuse(
        kind == Kind::Tmpfs && !source.is_empty(),
        &what("Source"),
        "a tmpfs mount has none",
    )?;
    let volume = json.volume_options.unwrap_or_default();
    let kind = match kind {
        Kind::Bind => bind(source, json.bind_options.unwrap_or_default(), what)?,
        Kind::Volume => MountKind::Volume {
            name: source,
            no_copy: volume.no_copy,
            subpath: volume.subpath,
            driver: volume.driver_config.name,
            options: volume.driver_config.options,
            labels: volume.labels,
        },
        Kind::Tmpfs => tmpfs(&json.tmpfs_options.unwrap_or_default(), what)?,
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
        size: json.size_bytes.filter(|size| *size > 0).map(Bytes),
        mode: json.mode.filter(|mode| *mode > 0),
        ..parsed
    }))
}
