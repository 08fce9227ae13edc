//! Gives containers the devices that vendors describe in files (Container Device Interface, CDI), such as GPUs with the
//! libraries of their driver.

mod file;

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use model::spec::is_cdi_device;
use runtime::ContainerConfig;

use file::DeviceFile;

/// The folders with the files, as for every container runtime. A file in a later folder takes precedence.
const FOLDERS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// Maximum number of files in a folder, and of bytes in a file. A host with eight GPUs has one file with 20 kB.
const FILES_MAX: usize = 256;
const BYTES_MAX: u64 = 4 << 20;

/// Adds devices to the configuration of a container. Names that are not those of CDI devices are left out.
///
/// # Errors
/// A sentence for the operator, if no file describes a device, or if its file is invalid.
pub(crate) fn add_devices<'a>(
    config: &mut ContainerConfig,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), String> {
    add_from(&FOLDERS.map(PathBuf::from), config, names)
}

fn add_from<'a>(
    folders: &[PathBuf],
    config: &mut ContainerConfig,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), String> {
    let mut names = names.filter(|name| is_cdi_device(name)).peekable();
    if names.peek().is_none() {
        return Ok(());
    }
    let (files, problems) = read(folders);
    let mut used = vec![false; files.len()];
    for name in names {
        let (kind, device) = name.split_once('=').unwrap_or_default();
        let mut all = files.iter().enumerate().rev();
        let found = all.find_map(|(place, file)| Some((place, file.edits(kind, device)?)));
        let Some((place, edits)) = found else {
            return Err(missing(name, folders, &files, &problems));
        };
        let context = |problem| format!("cannot give the container the device {name}: {problem}");
        if !std::mem::replace(&mut used[place], true) {
            files[place].container_edits.apply(config).map_err(context)?;
        }
        edits.apply(config).map_err(context)?;
    }
    Ok(())
}

/// Reads all files. Returns those that are valid, and the problems of the others.
fn read(folders: &[PathBuf]) -> (Vec<DeviceFile>, Vec<String>) {
    let (mut files, mut problems) = (Vec::new(), Vec::new());
    for folder in folders {
        let entries =
            ::files::entries_in(folder).inspect_err(|e| problems.push(format!("{}: {e}", folder.display())));
        let mut paths: Vec<PathBuf> = entries
            .unwrap_or_default()
            .iter()
            .map(|entry| entry.path())
            .collect();
        paths.retain(|path| path.extension().is_some_and(|e| e == "yaml" || e == "json"));
        paths.sort();
        for path in paths.into_iter().take(FILES_MAX) {
            match text_of(&path)
                .map_err(|e| e.to_string())
                .and_then(|text| DeviceFile::parse(&text))
            {
                Ok(file) => files.push(file),
                Err(problem) => problems.push(format!("{}: {problem}", path.display())),
            }
        }
    }
    (files, problems)
}

fn text_of(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    model::bom::decode(&bytes).map_err(io::Error::other)
}

/// The error about a device that no file describes.
fn missing(name: &str, folders: &[PathBuf], files: &[DeviceFile], problems: &[String]) -> String {
    let folders: Vec<_> = folders
        .iter()
        .map(|folder| folder.display().to_string())
        .collect();
    let folders = folders.join(" and ");
    if let Some(problem) = problems.first() {
        return format!("this host has no device {name}, because a file is invalid: {problem}");
    }
    let devices = files
        .iter()
        .flat_map(|file| file.devices.iter().map(|device| (&file.kind, &device.name)));
    let known: Vec<_> = devices
        .map(|(kind, device)| format!("{kind}={device}"))
        .take(20)
        .collect();
    if known.is_empty() {
        return format!(
            "this host has no device {name}: no file in {folders} describes devices. The tools of the driver write such a file, for NVIDIA \
             with: nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml"
        );
    }
    format!(
        "this host has no device {name}. The files in {folders} describe: {}",
        known.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::MountSource;

    /// Written like the file of a driver for two GPUs.
    const GPUS: &str = r#"
cdiVersion: 0.5.0
kind: nvidia.com/gpu
containerEdits:
  deviceNodes:
  - path: /dev/nvidiactl
  env:
  - NVIDIA_VISIBLE_DEVICES=void
  hooks:
  - hookName: createContainer
    path: /usr/bin/nvidia-cdi-hook
    args: [nvidia-cdi-hook, update-ldcache, --folder, /usr/lib64]
  mounts:
  - hostPath: /usr/bin/nvidia-smi
    containerPath: /usr/bin/nvidia-smi
    options: [ro, nosuid, nodev, bind]
devices:
- name: "0"
  containerEdits:
    deviceNodes:
    - path: /dev/nvidia0
- name: "1"
  containerEdits:
    deviceNodes:
    - {path: /dev/nvidia1, hostPath: /dev/second, permissions: rw}
    additionalGids: [44]
- name: broken
  containerEdits:
    hooks: [{hookName: poststart, path: /bin/true}]
"#;

    #[test]
    fn a_container_gets_the_devices_libraries_and_hooks_of_its_gpus() {
        let dir = tempfile::tempdir().expect("a folder");
        fs::write(dir.path().join("nvidia.yaml"), GPUS).expect("a file");
        let folders = [dir.path().join("missing"), dir.path().to_owned()];
        let add = |names: &[&str]| {
            let mut config = ContainerConfig {
                env: vec!["NVIDIA_VISIBLE_DEVICES=all".into(), "A=1".into()],
                ..ContainerConfig::default()
            };
            add_from(&folders, &mut config, names.iter().copied()).map(|()| config)
        };
        let config =
            add(&["nvidia.com/gpu=1", "/dev/null", "GPU-1", "nvidia.com/gpu=0"]).expect("both exist");
        let devices = config
            .devices
            .iter()
            .map(|d| (d.host.to_str(), d.container.as_str(), d.access.as_str()));
        assert_eq!(
            devices.collect::<Vec<_>>(),
            [
                (Some("/dev/nvidiactl"), "/dev/nvidiactl", ""),
                (Some("/dev/second"), "/dev/nvidia1", "rw"),
                (Some("/dev/nvidia0"), "/dev/nvidia0", ""),
            ]
        );
        assert_eq!(config.env, ["A=1", "NVIDIA_VISIBLE_DEVICES=void"]);
        assert_eq!(config.groups, ["44"]);
        let [mount] = &config.mounts[..] else {
            panic!("{:?}", config.mounts)
        };
        assert!(mount.read_only && matches!(&mount.source, MountSource::Bind { recursive: false, .. }));
        let [hook] = &config.hooks[..] else {
            panic!("{:?}", config.hooks)
        };
        assert_eq!(
            (hook.path.as_str(), hook.args.len()),
            ("/usr/bin/nvidia-cdi-hook", 4)
        );
        for (name, part) in [
            ("nvidia.com/gpu=2", "describe: nvidia.com/gpu=0, nvidia.com/gpu=1"),
            ("amd.com/gpu=0", "this host has no device amd.com/gpu=0"),
            ("nvidia.com/gpu=broken", "at the moment poststart"),
        ] {
            let problem = add(&[name]).expect_err(name);
            assert!(problem.contains(part), "{problem}");
        }
        fs::write(dir.path().join("broken.json"), "{\"kind\": 5, \"devices\": 7}").expect("a file");
        assert!(add(&["nvidia.com/gpu=0"]).is_ok(), "the other file is still used");
        let problem = add(&["a.b/c=0"]).expect_err("no such device");
        assert!(problem.contains("broken.json: "), "{problem}");
    }

    #[test]
    fn a_file_may_have_nulls_tabs_and_merge_keys() {
        for text in [
            "{\n\t\"kind\": \"a.b/c\",\n\t\"devices\": [{\"name\": \"0\", \"containerEdits\": {\"env\": null}}]\n}",
            "kind: a.b/c\nfirst: &first {name: 0}\ndevices:\n- <<: *first\n",
            "kind: a.b/c\na: &a {name: 0}\nb: &b {<<: *a}\ndevices:\n- <<: *b\n",
            "\u{feff}kind: a.b/c\nunknown: .nan\ndevices:\n- name: 0\n",
        ] {
            let saved = tempfile::NamedTempFile::new().unwrap();
            fs::write(saved.path(), text).unwrap();
            let parsed = file::DeviceFile::parse(&text_of(saved.path()).unwrap()).expect(text);
            assert!(parsed.edits("a.b/c", "0").is_some(), "{text}");
        }
    }

    #[test]
    fn without_files_the_error_says_how_to_write_one() {
        let problem = add_from(
            &[],
            &mut ContainerConfig::default(),
            ["nvidia.com/gpu=all"].into_iter(),
        );
        assert!(problem.is_err_and(|e| e.contains("nvidia-ctk cdi generate")));
    }
}
