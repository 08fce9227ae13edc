//! The volume plugins that are installed on this host, and the volumes that they have.
//!
//! A plugin may have volumes of which this host has no description, for example because another host has created them. They are listed,
//! and get a description when they are used.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::error::VolumeError;
use super::plugin::{Plugin, PluginVolume};
use super::saved::names_in;
use super::{VolumeRecord, Volumes};
use crate::blocking::in_place;

/// Time limit of a question that goes to all plugins. A plugin that hangs must not stop lists or local volumes.
const SEARCH_LIMIT: Duration = Duration::from_secs(5);

/// The folders in which plugins announce themselves. The default has no plugins.
#[derive(Debug, Default)]
pub(crate) struct VolumeDrivers {
    /// Folder with the Unix sockets of plugins.
    sockets: PathBuf,
    /// Folders with files that contain the addresses of plugins.
    addresses: Vec<PathBuf>,
}

/// Waits for the answers of plugins.
fn wait<T>(answer: impl Future<Output = T>) -> T {
    in_place(|| tokio::runtime::Handle::current().block_on(answer))
}

impl VolumeDrivers {
    /// The folders in which Docker looks for plugins.
    pub(crate) fn of_host() -> Self {
        Self {
            sockets: "/run/docker/plugins".into(),
            addresses: vec!["/etc/docker/plugins".into(), "/usr/lib/docker/plugins".into()],
        }
    }

    async fn open(&self, driver: &str) -> Result<Option<Plugin>, VolumeError> {
        let addresses: Vec<&Path> = self.addresses.iter().map(PathBuf::as_path).collect();
        Plugin::open(driver, &self.sockets, &addresses).await
    }

    /// Sends requests to one plugin, and waits for the replies. Blocks.
    pub(super) fn ask<T>(
        &self,
        driver: &str,
        question: impl AsyncFnOnce(Plugin) -> Result<T, VolumeError>,
    ) -> Result<T, VolumeError> {
        wait(async {
            let other = || VolumeError::NoDriver {
                driver: driver.into(),
                why: "this plugin is not a volume driver".into(),
            };
            question(self.open(driver).await?.ok_or_else(other)?).await
        })
    }

    /// The names of all plugins, also of those that are no volume drivers.
    fn names(&self) -> io::Result<BTreeSet<String>> {
        let files = |folder: &PathBuf| names_in(folder).map_err(io::Error::other);
        let by_socket =
            files(&self.sockets)?
                .into_iter()
                .filter_map(|file| match file.strip_suffix(".sock") {
                    Some(name) => Some(name.to_owned()),
                    None => self
                        .sockets
                        .join(&file)
                        .join(format!("{file}.sock"))
                        .exists()
                        .then_some(file),
                });
        let addresses = self.addresses.iter().map(files).collect::<io::Result<Vec<_>>>()?;
        let by_address = addresses.into_iter().flatten().filter_map(|file| {
            let name = file.strip_suffix(".spec").or_else(|| file.strip_suffix(".json"));
            name.map(str::to_owned)
        });
        Ok(by_socket.chain(by_address).collect())
    }

    /// Asks all plugins at the same time for one volume, or for all. Returns the volumes, and the error of each plugin that failed.
    /// Blocks.
    fn search(&self, name: Option<&str>, limit: Duration) -> (Vec<VolumeRecord>, Vec<VolumeError>) {
        let drivers = match self.names() {
            Ok(drivers) => drivers,
            Err(error) => return (Vec::new(), vec![error.into()]),
        };
        let (mut found, mut problems) = (Vec::new(), Vec::new());
        if drivers.is_empty() {
            return (found, problems);
        }
        let ask = async |driver: &String| {
            let volumes = async {
                match (self.open(driver).await?, name) {
                    (None, _) => Ok(Vec::new()),
                    (Some(plugin), None) => plugin.list().await,
                    (Some(plugin), Some(name)) => Ok(plugin
                        .get(name)
                        .await
                        .filter(|v| v.name == name)
                        .into_iter()
                        .collect()),
                }
            };
            let answer = tokio::time::timeout(limit, volumes).await;
            answer.unwrap_or_else(|_| {
                let (driver, why) = (driver.clone(), format!("no answer in {} s", limit.as_secs()));
                Err(VolumeError::NoDriver { driver, why })
            })
        };
        let answers = wait(futures::future::join_all(drivers.iter().map(&ask)));
        for (driver, answer) in drivers.iter().zip(answers) {
            match answer {
                Ok(volumes) => found.extend(volumes.into_iter().filter_map(|v| description(driver, v))),
                Err(problem) => problems.push(problem),
            }
        }
        (found, problems)
    }

    /// Describes the volume with this name that a plugin has. Blocks.
    pub(crate) fn find(&self, name: &str) -> Option<VolumeRecord> {
        let (found, problems) = self.search(Some(name), SEARCH_LIMIT);
        for problem in problems {
            tracing::warn!(
                volume = name, %problem,
                "cannot ask a plugin whether it has a volume"
            );
        }
        found.into_iter().next()
    }

    /// Returns the description to store for a volume that is new to this host. The plugin that `wanted` names creates the volume.
    /// Without a driver and options, the name means the volume of a plugin if one says that it has it. Blocks.
    pub(super) fn provide(&self, wanted: &VolumeRecord) -> Result<VolumeRecord, VolumeError> {
        let mut record = wanted.clone();
        if !wanted.driver.is_empty() {
            self.ask(&wanted.driver, async |plugin| {
                plugin.ensure(&wanted.name, &wanted.options).await
            })?;
        } else if wanted.options.is_empty() && wanted.anonymous_of.is_none() && !wanted.must_be_local {
            record.driver = self
                .find(&wanted.name)
                .map(|found| found.driver)
                .unwrap_or_default();
        }
        Ok(record)
    }
}

/// Describes the volume of a plugin. `None` if no volume of this host can have its name.
fn description(driver: &str, volume: PluginVolume) -> Option<VolumeRecord> {
    model::spec::check_name("volume", &volume.name).ok()?;
    let created = volume
        .created_at
        .and_then(|text| chrono::DateTime::parse_from_rfc3339(&text).ok());
    Some(VolumeRecord {
        name: volume.name,
        driver: driver.to_owned(),
        created_ms: created
            .and_then(|time| time.timestamp_millis().try_into().ok())
            .unwrap_or(0),
        mounts: true,
        ..VolumeRecord::default()
    })
}

impl Volumes {
    /// Lists the volumes of this host and those of its plugins, with a warning for each plugin that failed. Blocks.
    pub(crate) fn list_with_plugins(&self) -> io::Result<(Vec<VolumeRecord>, Vec<String>)> {
        self.list_within(SEARCH_LIMIT)
    }

    fn list_within(&self, limit: Duration) -> io::Result<(Vec<VolumeRecord>, Vec<String>)> {
        let (of_plugins, problems) = self.drivers.search(None, limit);
        let mut all = self.list()?;
        all.extend(of_plugins);
        // The sort is stable, so the description of this host is the one that stays.
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all.dedup_by(|a, b| a.name == b.name);
        let warning = |problem| format!("the list may lack volumes: {problem}");
        Ok((all, problems.into_iter().map(warning).collect()))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::super::plugin::tests::serve;
    use super::*;

    fn volumes(folder: &Path) -> Volumes {
        Volumes::new(folder.join("volumes")).with_drivers(VolumeDrivers {
            sockets: folder.to_owned(),
            addresses: Vec::new(),
        })
    }

    fn wanted(name: &str, driver: &str, option: &str) -> VolumeRecord {
        VolumeRecord {
            name: name.into(),
            driver: driver.into(),
            options: option
                .split_whitespace()
                .map(|key| (key.into(), "1".into()))
                .collect(),
            ..VolumeRecord::default()
        }
    }

    fn shown(all: &[VolumeRecord]) -> Vec<String> {
        all.iter().map(|v| format!("{}:{}", v.driver, v.name)).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_plugin_creates_its_volume_at_once_and_a_failure_leaves_no_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (asked, volumes) = (serve(&dir.path().join("acme.sock")), volumes(dir.path()));
        for (name, driver, option, refused, is_created) in [
            ("new", "acme", "size", "", true),
            ("new", "acme", "size", "", false),
            ("wrong", "acme", "colour", "no option colour", true),
            ("lost", "typo", "", "no such plugin", false),
            ("old", "", "", "", false),
            ("plain", "", "", "", false),
        ] {
            let error = volumes.ensure(&wanted(name, driver, option)).err();
            assert_eq!(
                matches!(error, Some(VolumeError::NoDriver { .. })),
                driver == "typo",
                "{name}"
            );
            let error = error.map(|e| e.to_string()).unwrap_or_default();
            assert!(
                error.contains(refused) && error.is_empty() == refused.is_empty(),
                "{name}: {error}"
            );
            assert_eq!(volumes.path(name).exists(), refused.is_empty(), "{name}");
            let creations = asked.try_iter().filter(|call| call.contains(".Create"));
            assert_eq!(creations.count(), usize::from(is_created), "{name}");
        }
        assert_eq!(
            shown(&volumes.list().unwrap()),
            ["acme:new", "acme:old", ":plain"]
        );
        assert_eq!(
            shown(&volumes.list_with_plugins().unwrap().0),
            shown(&volumes.list().unwrap())
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_driver_local_gives_a_folder_although_a_plugin_has_the_name() {
        for (must_be_local, expected) in [(false, "acme:old"), (true, ":old")] {
            let dir = tempfile::tempdir().unwrap();
            let (_asked, volumes) = (serve(&dir.path().join("acme.sock")), volumes(dir.path()));
            let record = VolumeRecord {
                must_be_local,
                ..wanted("old", "", "")
            };
            volumes.ensure(&record).unwrap();
            assert_eq!(shown(&volumes.list().unwrap()), [expected]);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reset_gives_an_empty_folder_and_not_the_volume_of_a_plugin() {
        let dir = tempfile::tempdir().unwrap();
        let (_asked, volumes) = (serve(&dir.path().join("acme.sock")), volumes(dir.path()));
        let claim = model::object::VolumeClaim {
            name: "old".into(),
            epoch: 2,
            role: model::object::VolumeRole::Reset,
        };
        volumes
            .claim(&wanted("old", "", ""), &claim, model::Timestamp(0))
            .unwrap();
        assert_eq!(shown(&volumes.list().unwrap()), [":old"]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn volumes_of_plugins_are_listed_and_a_failing_plugin_costs_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let (_asked, volumes) = (serve(&dir.path().join("acme.sock")), volumes(dir.path()));
        volumes.ensure(&wanted("plain", "", "")).unwrap();
        drop(UnixListener::bind(dir.path().join("ended.sock")).unwrap());
        let (all, warnings) = volumes.list_with_plugins().unwrap();
        assert_eq!(shown(&all), ["acme:old", ":plain"]);
        assert!(
            matches!(&warnings[..], [one] if one.contains("driver ended")),
            "{warnings:?}"
        );
        assert_eq!(volumes.drivers.find("old").map(|v| v.created_ms), Some(2000));
        assert!(volumes.drivers.find("other").is_none());
        let _silent = UnixListener::bind(dir.path().join("silent.sock")).unwrap();
        let (all, warnings) = volumes.list_within(Duration::from_millis(10)).unwrap();
        assert!(shown(&all).contains(&":plain".into()));
        assert!(
            warnings.iter().any(|w| w.contains("silent: no answer")),
            "{warnings:?}"
        );
    }
}
