//! Reads the folder of a container when the daemon starts. A container with a damaged record keeps its program and its files.

use agent_core::single::{Found, LOST_EXIT, Phase, Record};
use proto::host as w;
use runtime::ContainerState;

use super::create::policy;
use super::{CONFIG, HostContainers, LiveNetwork, NETWORK, RECORD};
use crate::container_labels::{IMAGE_ID_LABEL, IMAGE_LABEL, NAME_LABEL};
use crate::records::{self, DamagedRecord, Stored};

/// What the records say about a container.
pub(super) struct StoredContainer {
    pub(super) config: w::ContainerConfig,
    pub(super) record: Record,
    pub(super) live: LiveNetwork,
    /// Why the configuration cannot be read. `config` then has only what the runtime knows.
    pub(super) damage: Option<DamagedRecord>,
}

impl HostContainers {
    /// Reads the records of a container. `None` if its folder is the rest of an interrupted creation or removal.
    pub(super) fn stored(&self, id: &str) -> Option<StoredContainer> {
        let path = |name: &str| self.folder.join(id).join(name);
        let runtime = &self.tasks.runtime;
        let record: Stored<Record> = records::read_json(&path(RECORD));
        let config = match records::read_message::<w::ContainerConfig>(&path(CONFIG)) {
            // Records of earlier releases have no checksum, and may end between two fields.
            Ok(Some(config)) if config.task.is_none() || config.image_id.is_empty() => {
                Err(DamagedRecord::new(&path(CONFIG), "it is incomplete"))
            }
            Ok(Some(config)) => Ok(config),
            Ok(None) if self.has_nothing_to_keep(id, &record) => return None,
            Ok(None) => Err(DamagedRecord::new(&path(CONFIG), "it is missing")),
            Err(damage) => Err(damage),
        };
        let live = records::read_message(&path(NETWORK)).unwrap_or_else(|damage| {
            tracing::error!(%damage, container = id, "the addresses and ports of a container are unknown: restart it");
            None
        });
        let live = live.unwrap_or_default();
        let damage = config.as_ref().err().cloned();
        let config = config.unwrap_or_else(|damage| {
            tracing::error!(%damage, container = id, "a container keeps its program and its files, but cannot start again: restore the file, or create the container again");
            self.known_config(id, &live)
        });
        let record =
            record.and_then(|found| found.ok_or_else(|| DamagedRecord::new(&path(RECORD), "it is missing")));
        let mut record = record.unwrap_or_else(|damage| {
            tracing::error!(%damage, container = id, "the state of a container is taken from its program: if it should run and does not, start it");
            self.known_state(id, &config)
        });
        let is_unknown = runtime.has_folder(id) && !runtime.has_identity(id);
        if is_unknown {
            let damage = DamagedRecord::new(&runtime.identity_path(id), "it cannot be read");
            tracing::error!(%damage, container = id, "a container keeps its files, and its next start writes this file again");
        }
        // A start that fails because of the damage must not remove the container.
        record.auto_remove &= damage.is_none() && !is_unknown;
        Some(StoredContainer {
            config,
            record,
            live,
            damage,
        })
    }

    /// Whether the files of a container are removed already, or its program has never run.
    fn has_nothing_to_keep(&self, id: &str, record: &Stored<Record>) -> bool {
        let runtime = &self.tasks.runtime;
        let is_new = runtime
            .inspect(id)
            .is_some_and(|info| info.state == ContainerState::Created);
        let has_no_start = matches!(record, Ok(None | Some(Record { starts: 0, .. })));
        !runtime.has_folder(id) || (is_new && has_no_start && runtime.has_identity(id))
    }

    /// The name, the image and the networks of a container, so that users find it and its clients still reach it.
    fn known_config(&self, id: &str, live: &LiveNetwork) -> w::ContainerConfig {
        let labels = self
            .tasks
            .runtime
            .inspect(id)
            .map(|info| info.labels)
            .unwrap_or_default();
        let label = |key: &str| labels.get(key).cloned();
        let all = self.networks.list();
        let mut names: Vec<String> = (live.addresses.iter())
            .filter_map(|address| address.parse::<std::net::IpAddr>().ok())
            .filter_map(|address| {
                all.iter()
                    .find(|n| n.subnets.iter().any(|s| s.contains(&address)))
            })
            .map(|network| network.spec.name.clone())
            .collect();
        names.dedup();
        let attachment = |name: &String| (&super::place::to_network(name)).into();
        w::ContainerConfig {
            name: label(NAME_LABEL).unwrap_or_else(|| id.to_owned()),
            image_id: label(IMAGE_ID_LABEL).unwrap_or_default(),
            network_mode: names.first().map_or("none", String::as_str).to_owned(),
            networks: names.iter().map(attachment).collect(),
            task: Some(proto::types::TaskSpec {
                container: Some(proto::types::ContainerSpec {
                    image: label(IMAGE_LABEL).unwrap_or_default(),
                    ..Default::default()
                }),
                restart: Some(Default::default()),
                ..Default::default()
            }),
            ..w::ContainerConfig::default()
        }
    }

    /// The state of a container as its program shows it. An ended program stays ended, because a user may have stopped it.
    fn known_state(&self, id: &str, config: &w::ContainerConfig) -> Record {
        let runtime = &self.tasks.runtime;
        let (phase, exit_code, finished_ms) = match self.found(id) {
            Found::Running if runtime.is_frozen(id) => (Phase::Paused, 0, 0),
            Found::Running => (Phase::Running, 0, 0),
            Found::Ended(exit) => (Phase::Exited, exit.code, exit.at_ms),
            Found::Lost { at_ms } => (Phase::Exited, LOST_EXIT, at_ms),
            Found::Nothing => (Phase::Created, 0, 0),
        };
        Record {
            phase,
            policy: policy(config.restart),
            starts: u64::from(phase != Phase::Created),
            started_ms: runtime.inspect(id).map_or(0, |info| info.started_ms),
            finished_ms,
            exit_code,
            ..Record::default()
        }
    }
}
