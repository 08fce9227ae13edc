//! Reads the volumes, containers and settings that Docker keeps on this host. Docker need not run, and nothing here writes.
//!
//! Each call blocks. A missing file means that Docker has no such thing; each other failure is an error.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use files::unless_missing;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::file_servers::{self, LONG_PATIENCE};

/// The settings and the default data folder of Docker's packages, and of its snap.
const INSTALLATIONS: [(&str, &str); 2] = [
    ("/etc/docker/daemon.json", "/var/lib/docker"),
    (
        "/var/snap/docker/current/config/daemon.json",
        "/var/snap/docker/common/var-lib-docker",
    ),
];
const PID_FILE: &str = "/run/docker.pid";
/// Largest file of Docker, in bytes. The variables and arguments of a container take at most a few MiB.
const FILE_MAX: u64 = 16 << 20;
/// Most keys of a `daemon.json` that are reported. Docker knows about a hundred.
const KEYS_MAX: usize = 200;
/// The keys of `daemon.json` that name the data folder. rswarm follows no other key.
const ROOT_KEYS: [&str; 2] = ["data-root", "graph"];
/// The option of Docker's bridges with the default address of published ports.
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";

/// A file or folder of Docker that exists, and cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {why}", path.display())]
pub(crate) struct DockerFileError {
    path: PathBuf,
    why: String,
}

fn unreadable<E: ToString>(path: &Path) -> impl Fn(E) -> DockerFileError {
    move |error| DockerFileError {
        path: path.to_owned(),
        why: error.to_string(),
    }
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, DockerFileError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_MAX).read_to_end(&mut bytes));
    Ok(unless_missing(read).map_err(unreadable(path))?.map(|_| bytes))
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DockerFileError> {
    let parsed = read(path)?.map(|bytes| serde_json::from_slice(&bytes));
    parsed.transpose().map_err(unreadable(path))
}

/// Reads a `daemon.json`. Docker accepts an empty file, and a byte order mark.
fn read_settings(settings: &Path) -> Result<serde_json::Value, DockerFileError> {
    let bytes = read(settings)?.unwrap_or_default();
    let text = model::bom::decode(&bytes).map_err(unreadable(settings))?;
    if text.trim_ascii().is_empty() {
        return Ok(serde_json::Value::Null);
    }
    serde_json::from_str(&text).map_err(unreadable(settings))
}

/// The value of `data-root` in a `daemon.json`.
fn configured_root(settings: &Path) -> Result<Option<PathBuf>, DockerFileError> {
    let json = read_settings(settings)?;
    let root = ROOT_KEYS.into_iter().find_map(|key| json[key].as_str());
    Ok(root.filter(|root| !root.is_empty()).map(PathBuf::from))
}

/// The arguments of dockerd, with a NUL after each. `None`: it does not run.
fn dockerd_arguments() -> Option<String> {
    let pid: u32 = fs::read_to_string(PID_FILE).ok()?.trim().parse().ok()?;
    let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    let (program, arguments) = line.split_once('\0')?;
    program.ends_with("dockerd").then(|| arguments.to_owned())
}

fn flag<'a>(arguments: &'a str, name: &str) -> Option<&'a str> {
    let mut words = arguments.split('\0').flat_map(|word| word.splitn(2, '='));
    words.find(|word| *word == name)?;
    words.next()
}

/// The settings of dockerd that rswarm does not follow. It has no values, because those may be passwords.
#[derive(Debug, Default)]
struct IgnoredDockerSettings {
    /// The keys of `daemon.json`.
    keys: BTreeSet<String>,
    /// Why a port that is closed in Docker may be open in rswarm.
    gaps: BTreeSet<String>,
}

impl IgnoredDockerSettings {
    fn of_host(has_docker: bool) -> Self {
        if !has_docker {
            return Self::default();
        }
        let (arguments, mut ignored) = (dockerd_arguments().unwrap_or_default(), Self::default());
        for (settings, _) in INSTALLATIONS {
            let settings = flag(&arguments, "--config-file").unwrap_or(settings);
            ignored.add(Path::new(settings), &arguments);
        }
        ignored
    }

    /// Refuses a port without an address, and names the ways out.
    fn refusal(&self) -> Option<String> {
        self.gaps.first().map(|gap| format!(
            "{gap}. Give the port one address, as in 127.0.0.1:8080:80, or in 0.0.0.0:8080:80 for all clients, without a second line for ::. If Docker no longer needs that setting, remove it"
        ))
    }

    fn add(&mut self, settings: &Path, arguments: &str) {
        let json = read_settings(settings).unwrap_or_else(|error| {
            self.gaps.insert(format!(
                "a port that Docker's settings close may be open here ({error})"
            ));
            serde_json::Value::Null
        });
        let keys = json.as_object().into_iter().flat_map(serde_json::Map::keys);
        let keys = keys.filter(|key| !ROOT_KEYS.contains(&key.as_str()));
        self.keys
            .extend(keys.take(KEYS_MAX).map(|key| format!("{key:.100}")));
        let is_off = |key: &str| {
            json[key].as_bool() == Some(false)
                || matches!(flag(arguments, &format!("--{key}")), Some("false" | "0"))
        };
        let is_narrow = |address: Option<&str>| !matches!(address, None | Some("" | "0.0.0.0"));
        let binding = json["default-network-opts"]["bridge"][HOST_BINDING].as_str();
        for (name, closes_ports) in [
            ("iptables=false", is_off("iptables")),
            ("ip6tables=false", is_off("ip6tables")),
            (
                "ip",
                is_narrow(json["ip"].as_str()) || is_narrow(flag(arguments, "--ip")),
            ),
            (
                HOST_BINDING,
                is_narrow(binding) || arguments.contains(HOST_BINDING),
            ),
        ] {
            if closes_ports {
                self.gaps.insert(format!(
                    "rswarm ignores `{name}` of dockerd or its daemon.json, so a port that is closed in Docker may be open to all"
                ));
            }
        }
    }
}

/// A volume of Docker's local driver.
#[derive(Debug)]
pub(crate) struct StoredDockerVolume {
    pub(crate) folder: PathBuf,
    /// The driver options of a volume whose files are elsewhere, such as on a file server.
    pub(crate) options: BTreeMap<String, String>,
    /// Whether it has files or options.
    pub(crate) has_data: bool,
}

/// A container of Docker: its file `config.v2.json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct StoredDockerContainer {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    state: DockerRunState,
    config: DockerLabels,
    mount_points: Option<BTreeMap<String, DockerMountPoint>>,
    has_been_manually_stopped: bool,
    has_been_started_before: bool,
    /// The file `hostconfig.json`.
    #[serde(skip)]
    host: serde_json::Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerRunState {
    running: bool,
    restarting: bool,
    pid: u32,
    exit_code: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerLabels {
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerMountPoint {
    name: String,
    source: PathBuf,
    #[serde(rename = "RW")]
    is_writable: bool,
}

impl DockerMountPoint {
    /// Whether it mounts a volume, by its name or by its folder.
    fn shows(&self, volume: &str, folder: &Path) -> bool {
        self.name == volume || self.source.starts_with(folder)
    }
}

impl StoredDockerContainer {
    pub(crate) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// The label `com.docker.compose.KEY`.
    pub(crate) fn compose_label(&self, key: &str) -> Option<&str> {
        let labels = self.config.labels.as_ref()?;
        labels
            .get(&format!("com.docker.compose.{key}"))
            .map(String::as_str)
    }

    /// Whether Compose has made it for this project. An image that Compose has built gives only the first label to its containers.
    pub(crate) fn is_of(&self, project: &str) -> bool {
        self.compose_label("project") == Some(project) && self.compose_label("oneoff").is_some()
    }

    /// Whether it runs, is paused, or waits for a restart. After a power cut the file still says so, so the kernel must agree.
    pub(crate) fn is_running(&self) -> bool {
        if self.state.restarting {
            return dockerd_arguments().is_some();
        }
        self.state.running
            && match fs::read_to_string(format!("/proc/{}/cgroup", self.state.pid)) {
                Ok(groups) => groups.contains(&self.id),
                Err(error) => error.kind() != io::ErrorKind::NotFound,
            }
    }

    /// Whether the next start of Docker starts it too.
    pub(crate) fn starts_with_docker(&self) -> bool {
        self.has_been_started_before
            && match self.host["RestartPolicy"]["Name"].as_str() {
                Some("always") => true,
                Some("unless-stopped") => !self.has_been_manually_stopped,
                Some("on-failure") => self.state.exit_code != 0,
                _ => false,
            }
    }

    fn mounts(&self) -> impl Iterator<Item = (&String, &DockerMountPoint)> {
        self.mount_points.iter().flatten()
    }

    pub(crate) fn uses(&self, volume: &str, folder: &Path) -> bool {
        self.mounts().any(|(_, mount)| mount.shows(volume, folder))
    }

    pub(crate) fn writes_to(&self, volume: &str, folder: &Path) -> bool {
        self.mounts()
            .any(|(_, mount)| mount.is_writable && mount.shows(volume, folder))
    }

    /// Path → name of each volume that Docker has named itself, except for those that `volumes_from` takes from one of `all`.
    pub(crate) fn anonymous_volumes(&self, all: &[Self]) -> BTreeMap<String, String> {
        let entries = self.host["VolumesFrom"].as_array().into_iter().flatten();
        let lenders = Vec::from_iter(entries.filter_map(|entry| entry.as_str()?.split(':').next()));
        let lenders = all
            .iter()
            .filter(|other| lenders.contains(&other.id.as_str()) || lenders.contains(&other.name()));
        let borrowed = Vec::from_iter(lenders.flat_map(Self::mounts).map(|(_, mount)| &mount.name));
        let is_random = |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let own = self
            .mounts()
            .filter(|(_, mount)| is_random(&mount.name) && !borrowed.contains(&&mount.name));
        own.map(|(path, mount)| (path.clone(), mount.name.clone()))
            .collect()
    }
}

/// The data folder of Docker.
#[derive(Debug)]
pub(crate) struct DockerFolder(pub(crate) PathBuf);

impl DockerFolder {
    /// Finds the folder as dockerd does. `None`: this host has none.
    pub(crate) fn of_host() -> Result<Option<Self>, DockerFileError> {
        let arguments = dockerd_arguments().unwrap_or_default();
        if let Some(root) = flag(&arguments, "--data-root") {
            return Self::at(root.into());
        }
        for (settings, default) in INSTALLATIONS {
            let settings = flag(&arguments, "--config-file").unwrap_or(settings);
            if let Some(found) = Self::at(configured_root(settings.as_ref())?.unwrap_or(default.into()))? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// `None`: Docker has never used this folder.
    pub(crate) fn at(root: PathBuf) -> Result<Option<Self>, DockerFileError> {
        let volumes = [root.join("volumes")];
        file_servers::check(&volumes, LONG_PATIENCE).map_err(unreadable(&root))?;
        let is_used = volumes[0].try_exists().map_err(unreadable(&root))?;
        Ok(is_used.then_some(Self(root)))
    }

    pub(crate) fn volume(&self, name: &str) -> Result<Option<StoredDockerVolume>, DockerFileError> {
        if model::spec::check_name("volume", name).is_err() {
            return Ok(None);
        }
        let home = self.0.join("volumes").join(name);
        let json: serde_json::Value = read_json(&home.join("opts.json"))?.unwrap_or_default();
        let mut options = BTreeMap::new();
        for (option, key) in [
            ("type", "MountType"),
            ("o", "MountOpts"),
            ("device", "MountDevice"),
        ] {
            let value = json[key].as_str().filter(|value| !value.is_empty());
            options.extend(value.map(|value| (option.to_owned(), value.to_owned())));
        }
        let (folder, mut has_data) = (home.join("_data"), true);
        if options.is_empty() {
            file_servers::check(std::slice::from_ref(&folder), LONG_PATIENCE).map_err(unreadable(&folder))?;
            let Some(mut entries) = unless_missing(fs::read_dir(&folder)).map_err(unreadable(&folder))?
            else {
                return Ok(None);
            };
            has_data = entries.next().is_some();
        }
        Ok(Some(StoredDockerVolume {
            folder,
            options,
            has_data,
        }))
    }

    /// The paths of the host to which a container can write, also through a volume that shows a folder, by their paths in the container.
    pub(crate) fn written_paths(&self, container: &StoredDockerContainer) -> BTreeMap<String, PathBuf> {
        let path = |mount: &DockerMountPoint| {
            if mount.name.is_empty() {
                return Some(mount.source.clone());
            }
            // dockerd mounts no volume whose options it cannot read.
            let options: serde_json::Value =
                read_json(&self.0.join("volumes").join(&mount.name).join("opts.json")).ok()??;
            options["MountDevice"].as_str().map(PathBuf::from)
        };
        let written = container.mounts().filter(|(_, mount)| mount.is_writable);
        written
            .filter_map(|(target, mount)| Some((target.clone(), path(mount)?)))
            .filter(|(_, path)| path.is_absolute())
            .collect()
    }

    /// Those of the [`Self::written_paths`] that are folders with files, or whose file server is silent.
    pub(crate) fn data_folders(&self, container: &StoredDockerContainer) -> BTreeMap<String, String> {
        let has_data = |path: &PathBuf| {
            file_servers::check(std::slice::from_ref(path), LONG_PATIENCE).is_err()
                || (path.is_dir() && !files::lacks_data(path))
        };
        self.written_paths(container)
            .into_iter()
            .filter(|(_, path)| has_data(path))
            .map(|(target, path)| (target, path.display().to_string()))
            .collect()
    }

    pub(crate) fn containers(&self) -> Result<Vec<StoredDockerContainer>, DockerFileError> {
        let (parent, mut all) = (self.0.join("containers"), Vec::new());
        let entries = unless_missing(fs::read_dir(&parent)).map_err(unreadable(&parent))?;
        for entry in entries.into_iter().flatten() {
            let folder = entry.map_err(unreadable(&parent))?.path();
            if folder.is_file() {
                continue;
            }
            let Some(config) = read(&folder.join("config.v2.json"))? else {
                continue;
            };
            let host = read(&folder.join("hostconfig.json"))?.unwrap_or_default();
            let host = serde_json::from_slice(&host).unwrap_or_default();
            match serde_json::from_slice(&config) {
                Ok(container) => all.push(StoredDockerContainer { host, ..container }),
                // A full disk leaves such files, and dockerd has no such container either.
                Err(error) if !error.is_data() => {
                    tracing::warn!(%error, "skipped the damaged container {} of Docker", folder.display())
                }
                Err(error) => return Err(unreadable(&folder)(error)),
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }
}

/// Whether this host has a data folder of Docker, or cannot tell.
pub fn may_have_docker() -> bool {
    !matches!(DockerFolder::of_host(), Ok(None))
}

/// Why the host's firewall rules, or Docker's settings, do not hold for the containers of rswarm.
pub fn firewall_warning() -> Option<String> {
    let has_docker = may_have_docker();
    let rules = net::DockerUserRules::of_host(has_docker);
    // The rules hold until a reload, so deploys do not warn of this.
    let jump = rules
        .need_own_jump
        .then(|| net::DockerUserRules::JUMP_WARNING.to_owned());
    let settings = IgnoredDockerSettings::of_host(has_docker).gaps;
    let warnings = Vec::from_iter(settings.into_iter().chain(rules.gap).chain(jump));
    (!warnings.is_empty()).then(|| warnings.join(". Also, "))
}

/// Why a new port of a single container needs an address on this host. Blocks.
pub(crate) fn open_port_refusal() -> Option<String> {
    IgnoredDockerSettings::of_host(may_have_docker()).refusal()
}

/// The part of a report that is the same for all projects: the host's firewall rules, and Docker's settings.
pub(crate) fn host_report(has_docker: bool) -> proto::host::DockerProject {
    let ignored = IgnoredDockerSettings::of_host(has_docker);
    let rules = net::DockerUserRules::of_host(has_docker);
    proto::host::DockerProject {
        open_port_refusal: ignored.refusal().unwrap_or_default(),
        firewall_warning: Vec::from_iter(ignored.gaps.into_iter().chain(rules.gap)).join(". Also, "),
        ignored_settings: Vec::from_iter(ignored.keys),
        has_firewall_rules: rules.exist,
        ..proto::host::DockerProject::default()
    }
}

/// Checks that Docker has no data under the name of a volume.
///
/// # Errors
/// One sentence with the command that takes the data over, or with the file that cannot be read.
pub(crate) fn check_no_data(volume: &str) -> Result<(), String> {
    match DockerFolder::of_host().and_then(|docker| docker.map_or(Ok(None), |docker| docker.volume(volume))) {
        Ok(Some(found)) if found.has_data => Err(format!(
            "Docker has data in its volume {volume} on this host: `rswarm migrate volume {volume}` takes it over"
        )),
        Ok(_) => Ok(()),
        Err(error) => Err(format!(
            "Docker may have data in a volume {volume} on this host: {error}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_data_folder_comes_from_the_settings_or_the_arguments() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("daemon.json");
        for (text, wanted) in [
            ("\n", Some(None)),
            ("{}", Some(None)),
            ("\u{feff}{\"data-root\": \"/srv\"}", Some(Some("/srv".into()))),
            ("{\"data-root\": ", None),
        ] {
            fs::write(&file, text).unwrap();
            assert_eq!(configured_root(&file).ok(), wanted, "{text}");
        }
        for arguments in ["-D\0--data-root\0/srv\0", "--data-root=/srv\0-D\0"] {
            assert_eq!(flag(arguments, "--data-root"), Some("/srv"));
        }
    }

    #[test]
    fn ignored_settings_are_named_without_their_values() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("daemon.json");
        let binding = json!({"default-network-opts": {"bridge": {HOST_BINDING: "127.0.0.1"}}}).to_string();
        // The file, the arguments of dockerd, the keys, and a part of the only gap.
        for (text, arguments, keys, gap) in [
            (r#"{"data-root": "/srv"}"#, "", "", None),
            (r#"{"proxies": {"http-proxy": "secret"}}"#, "", "proxies", None),
            (r#"{"iptables": true, "ip": "0.0.0.0"}"#, "", "ip iptables", None),
            (r#"{"iptables": false}"#, "", "iptables", Some("`iptables=false`")),
            (r#"{"ip": "127.0.0.1"}"#, "", "ip", Some("`ip`")),
            (binding.as_str(), "", "default-network-opts", Some(HOST_BINDING)),
            ("", "--ip6tables=false\0", "", Some("`ip6tables=false`")),
            ("[]", "--ip=127.0.0.1\0", "", Some("`ip`")),
            ("{", "", "", Some("cannot read")),
        ] {
            fs::write(&file, text).unwrap();
            let mut ignored = IgnoredDockerSettings::default();
            ignored.add(&file, arguments);
            assert_eq!(ignored.refusal().is_some(), gap.is_some(), "{text}");
            assert_eq!(Vec::from_iter(ignored.keys).join(" "), keys);
            assert_eq!(ignored.gaps.len(), usize::from(gap.is_some()), "{text}");
            assert!(
                ignored.gaps.iter().all(|found| found.contains(gap.unwrap())),
                "{text}"
            );
        }
    }

    #[test]
    fn an_unreadable_volume_or_container_is_not_missing() {
        let dir = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("volumes/full/_data/rows", ""),
            (
                "volumes/nfs/opts.json",
                r#"{"MountType":"nfs","MountDevice":":/a"}"#,
            ),
            ("volumes/broken/_data", ""),
            ("containers/a/config.v2.json", ""),
        ] {
            fs::create_dir_all(dir.path().join(path).parent().unwrap()).unwrap();
            fs::write(dir.path().join(path), text).unwrap();
        }
        fs::create_dir_all(dir.path().join("volumes/empty/_data")).unwrap();
        let docker = DockerFolder::at(dir.path().into()).unwrap().unwrap();
        for (name, wanted) in [
            ("full", Some(Some(true))),
            ("nfs", Some(Some(true))),
            ("empty", Some(Some(false))),
            ("absent", Some(None)),
            ("../volumes/full", Some(None)),
            ("broken", None),
        ] {
            let found = docker
                .volume(name)
                .map(|found| found.map(|volume| volume.has_data));
            assert_eq!(found.ok(), wanted, "{name}");
        }
        assert!(docker.containers().unwrap().is_empty(), "as in dockerd");
        fs::create_dir_all(dir.path().join("containers/b/config.v2.json")).unwrap();
        assert!(docker.containers().is_err());
    }

    #[test]
    fn a_reused_process_id_is_no_container_and_a_borrowed_volume_has_one_owner() {
        let container = |id: &str, host| {
            let file = json!({
                "ID": id,
                "State": {"Running": true, "Pid": std::process::id()},
                "MountPoints": {"/a": {"Name": "a".repeat(64)}, "/b": {"Name": "shop_b"}},
            });
            StoredDockerContainer {
                host,
                ..serde_json::from_value(file).unwrap()
            }
        };
        let all = [
            container("lender", json!({})),
            container("borrower", json!({"VolumesFrom": ["lender:ro"]})),
        ];
        assert!(!all[0].is_running());
        assert_eq!(
            all.each_ref().map(|own| own.anonymous_volumes(&all).len()),
            [1, 0]
        );
    }
}
