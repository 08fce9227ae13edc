//! Reads the folders that the real releases have written on a host. `tests/stored/README.md` describes the files.

use std::fs;
use std::path::{Path, PathBuf};

use agent_core::single::Record;
use image::ImageStore;
use proto::host::ContainerConfig;
use proto::identity::Keychain;
use runtime::{Runtime, RuntimeConfig};

use crate::records;
use crate::tasks::AssignmentCache;
use crate::volumes::Volumes;

/// The levels of the releases.
const LEVELS: std::ops::RangeInclusive<u32> = 3..=8;

fn fixture(level: u32, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/stored/{level}/{name}"))
}

fn unpacked_host(level: u32) -> tempfile::TempDir {
    let (dir, file) = (tempfile::tempdir().unwrap(), fixture(level, "host.tar.gz"));
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(fs::File::open(file).unwrap()));
    archive.unpack(dir.path()).unwrap();
    dir
}

fn volume_lines(host: &Path) -> Vec<String> {
    let volumes = Volumes::new(host.join("volumes"));
    let reported = volumes.contents().unwrap();
    Vec::from_iter(volumes.list().unwrap().into_iter().map(|listed| {
        let name = listed.name;
        format!(
            "volume {name}: labels {:?}, home {}, reported {}, {} saved, rows {:?}",
            volumes.read(&name).unwrap().unwrap().labels,
            volumes.is_home(&name),
            reported.contains_key(&name),
            volumes.saved(&name).list().unwrap().len(),
            fs::read_to_string(volumes.path(&name).join("table")).unwrap_or_default(),
        )
    }))
}

fn assignment_lines(host: &Path) -> Vec<String> {
    let set = AssignmentCache::new(host.join("assigned")).last_known().unwrap();
    let tasks = (set.tasks.values()).map(|own| {
        format!(
            "task {}: {}, desired {:?}",
            own.name(),
            own.id.short(),
            own.desired
        )
    });
    let networks = (set.networks.values()).map(|own| format!("network {}: {:?}", own.spec.name, own.subnets));
    let configs = (set.configs.values()).map(|own| {
        format!(
            "config {}: {:?}",
            own.spec.name,
            String::from_utf8_lossy(&own.spec.data)
        )
    });
    tasks.chain(networks).chain(configs).collect()
}

fn single_container_lines(host: &Path) -> Vec<String> {
    let folders = fs::read_dir(host.join("host-containers")).into_iter().flatten();
    Vec::from_iter(folders.map(|folder| {
        let path = folder.unwrap().path();
        let config: ContainerConfig = records::read_message(&path.join("config")).unwrap().unwrap();
        let record: Record = records::read_json(&path.join("record")).unwrap().unwrap();
        format!(
            "single container {}: {:?}, restart {:?}",
            config.name, record.phase, record.policy
        )
    }))
}

#[test]
fn the_folder_of_each_release_opens_to_its_objects() {
    for level in LEVELS {
        let host = unpacked_host(level);
        let host = host.path();
        let keychain = Keychain::new(&host.join("identity"));
        keychain.stored().unwrap().unwrap();
        let image = ImageStore::open(&host.join("images"))
            .unwrap()
            .resolve("box.test/box:1")
            .unwrap();
        let mut lines = vec![
            format!("identity: address {}", keychain.addresses().address),
            format!(
                "image box.test/box:1: {}, {} layers",
                image.id,
                image.layers.len()
            ),
        ];
        lines.extend(
            [
                volume_lines(host),
                assignment_lines(host),
                single_container_lines(host),
            ]
            .concat(),
        );
        lines.sort();
        let (path, found) = (fixture(level, "host.txt"), lines.join("\n") + "\n");
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, &found).unwrap();
        }
        assert_eq!(
            found,
            fs::read_to_string(&path).unwrap(),
            "level {level}: UPDATE=1 writes the file"
        );
    }
}

#[tokio::test]
async fn the_runtime_finds_the_container_of_each_assigned_task() {
    // The runtime needs cgroups and mounts.
    if !rustix::process::geteuid().is_root() {
        return;
    }
    for level in LEVELS {
        let host = unpacked_host(level);
        let runtime = Runtime::open(RuntimeConfig {
            root: host.path().join("containers"),
            exe: std::env::current_exe().unwrap(),
            cgroup_parent: "rswarm/stored".into(),
            docker_root: None,
        })
        .unwrap();
        let set = AssignmentCache::new(host.path().join("assigned"))
            .last_known()
            .unwrap();
        let live = Vec::from_iter(set.tasks.values().filter(|task| task.is_live()));
        assert!(live.len() >= 3, "level {level}");
        for task in live {
            let found = runtime.inspect(&task.runtime_id());
            assert!(
                found.is_some_and(|own| own.started_ms > 0),
                "level {level}: {}",
                task.name()
            );
        }
    }
}

#[test]
fn a_damaged_volume_of_each_release_is_listed_with_its_damage() {
    for level in LEVELS {
        let host = unpacked_host(level);
        let record = host.path().join("volumes/ledger/volume.json");
        fs::write(&record, &fs::read(&record).unwrap()[..40]).unwrap();
        let volumes = Volumes::new(host.path().join("volumes"));
        let message = volumes.read("ledger").map(drop).unwrap_err().to_string();
        assert!(
            message.contains("ledger/volume.json is damaged"),
            "level {level}: {message}"
        );
        assert!(
            volumes.contents().unwrap().contains_key("ledger"),
            "level {level}"
        );
    }
}
