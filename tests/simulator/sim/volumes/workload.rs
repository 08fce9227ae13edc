//! Random requests of users about volumes, and the faults that matter to volumes.

use std::sync::Arc;
use std::time::Duration;

use agent_core::volume_upkeep::{PullRequest, PullSource};
use manager_core::admit::{self, RestoreRequest, SavedVolume, VolumeHistories, VolumeHistory, WorkDecision};
use model::object::{Availability, Volume};
use model::spec::{
    Mount, MountKind, OnDisconnect, PROTECTION_LABEL_PREFIX, SecretSpec, ServiceMode, ServiceSpec,
};
use model::{NodeId, SecretId};

use super::STOP_AFTER;
use crate::sim::cluster::Cluster;
use crate::sim::workload::{base, give_to_companions};

/// The volumes that the database writes to together.
const GROUP: [&str; 2] = ["rows", "wal"];
pub(in crate::sim) const STANDBY: &str = "standby.interval=10s,standby.max_loss=20s";
const BACKUP: &str = "backup.to=/backups,backup.secret=key";

fn pairs(settings: &str) -> impl Iterator<Item = (String, String)> {
    settings
        .split(',')
        .filter_map(|setting| setting.split_once('='))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
}

pub(in crate::sim) fn service(name: &str, volumes: &[&str], settings: &str, read_only: bool) -> ServiceSpec {
    let mut spec = base(name, "a");
    spec.task.on_disconnect = OnDisconnect::StopAfter(STOP_AFTER);
    spec.task.restart.delay = Duration::from_secs(1);
    let mount = |name: &&str| Mount {
        kind: MountKind::Volume {
            name: (*name).to_owned(),
            no_copy: false,
            subpath: String::new(),
            driver: String::new(),
            options: Default::default(),
            labels: pairs(settings)
                .map(|(key, value)| (format!("{PROTECTION_LABEL_PREFIX}{key}"), value))
                .collect(),
        },
        target: format!("/{name}"),
        read_only,
    };
    spec.task.container.mounts = volumes.iter().map(mount).collect();
    if volumes.len() > 1 {
        give_to_companions(&mut spec.task);
    }
    spec
}

impl Cluster {
    /// Starts a database with a group of two volumes, and sometimes a service with a third one.
    pub(super) fn begin_with_data(&mut self) -> Result<(), String> {
        let key = SecretSpec {
            name: "key".into(),
            data: b"RESTIC_PASSWORD=x".to_vec(),
            ..SecretSpec::default()
        };
        let made = admit::create_file::<SecretId, true>(&self.state, key, self.now, &mut self.rng);
        self.ask("secrets created", made)?;
        let copies = 1 + self.rng.below(2);
        let settings = match self.rng.below(6) {
            0 => String::new(),
            1 => format!("{BACKUP},backup.schedule=*/40 * * * * *"),
            2 => format!("{STANDBY},standby.copies={copies},{BACKUP}"),
            _ => format!("{STANDBY},standby.copies={copies},standby.failover=auto,{BACKUP}"),
        };
        let mut db = service("db", &GROUP, &settings, false);
        if !settings.contains("auto") && self.rng.percent(50) {
            db.task.on_disconnect = OnDisconnect::Keep;
        }
        self.start(db)?;
        if self.rng.percent(50) {
            self.start(service("web", &["pages"], "", false))?;
        }
        let time = self.rng.pick(&[0, 6, 6, 6]).unwrap_or(0);
        self.advance(Duration::from_secs(time))
    }

    fn start(&mut self, spec: ServiceSpec) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        let made = admit::create_service(&self.state, spec, now, &mut self.rng);
        self.ask("services created", made)
    }

    fn some_volume(&mut self) -> Option<Arc<Volume>> {
        self.rng.pick(&Vec::from_iter(self.state.volumes().cloned()))
    }

    fn some_node(&mut self) -> NodeId {
        NodeId((1 + self.rng.below(self.hosts.len() as u64)).into())
    }

    /// The snapshots, diverged copies and backups of a volume, as far as their nodes answer.
    fn history(&self, name: &str) -> VolumeHistory {
        let line = |id: &String, at, node| SavedVolume {
            id: id.clone(),
            at,
            node,
            restic_id: id.clone(),
            life: String::new(),
        };
        let mut saved = Vec::new();
        for (node, host) in self.hosts.iter().filter(|(node, _)| self.is_connected(**node)) {
            let Some(stored) = host.disk.volumes.get(name) else {
                continue;
            };
            saved.extend(
                stored
                    .local
                    .snapshots
                    .iter()
                    .map(|(id, moment)| line(id, moment.at, Some(*node))),
            );
            saved.extend(
                stored
                    .local
                    .diverged
                    .iter()
                    .map(|id| line(id, stored.since, Some(*node))),
            );
        }
        let backups = self.ledger.backups.iter().filter(|((own, _), _)| own == name);
        saved.extend(backups.map(|((_, id), (at, _))| line(id, *at, None)));
        saved.sort_by_key(|line| line.at);
        VolumeHistory {
            saved,
            ..VolumeHistory::default()
        }
    }

    pub(super) fn ask_work(&mut self, kind: &'static str, decision: WorkDecision) -> Result<(), String> {
        self.ask(kind, decision.map(|(admitted, _)| admitted))
    }

    /// Sends one random request about a volume, its services or its nodes.
    pub(super) fn work_on_data(&mut self) -> Result<(), String> {
        let Some(volume) = self.some_volume() else {
            return Ok(());
        };
        let (now, name) = (self.managers.log_now(self.now), volume.name.as_str());
        let node = if self.rng.percent(50) {
            format!("n{}", self.some_node().0)
        } else {
            String::new()
        };
        let history = self.history(name);
        let id = self
            .rng
            .pick(&history.saved)
            .map(|line| line.id)
            .unwrap_or_default();
        let (state, reports) = (&self.state, &self.upkeep.reports);
        let (kind, decision) = match self.rng.below(24) {
            0..=4 => (
                "moves asked",
                admit::move_volume(state, reports, name, &node, now),
            ),
            5 => (
                "handovers cancelled",
                admit::cancel_handover(state, reports, name, now),
            ),
            6..=8 => (
                "promotions asked",
                admit::promote_volume(state, reports, name, &node, admit::PromotionRisks::LOSS, now),
            ),
            9 => (
                "snapshots asked",
                admit::snapshot_volume(state, reports, name, "", &VolumeHistory::default(), now),
            ),
            10 => (
                "snapshots asked",
                admit::snapshot_volume(state, reports, name, "mine", &history, now),
            ),
            12 if self.rng.percent(40) => {
                let backup = if self.rng.percent(50) { admit::LATEST } else { "" };
                (
                    "verifications asked",
                    admit::verify_volume(state, reports, name, backup, now),
                )
            }
            11 | 12 => ("backups asked", admit::back_up_volume(state, reports, name, now)),
            13 => (
                "removals asked",
                admit::remove_snapshot(state, reports, name, (&id, ""), &history, now),
            ),
            14..=16 => {
                return self.restore(RestoreRequest {
                    name: name.into(),
                    id,
                    node,
                    ..RestoreRequest::default()
                });
            }
            17 => {
                let settings = self
                    .rng
                    .pick(&[STANDBY, BACKUP, "standby=,backup="])
                    .unwrap_or_default();
                return self.ask(
                    "volumes updated",
                    admit::update_volume(state, reports, name, &pairs(settings).collect(), now),
                );
            }
            18 | 19 => return self.drain_or_activate(),
            20 => {
                let made = admit::rehome_volume(state, name, None);
                self.ledger.has_mixed_groups |= made.is_ok();
                return self.ask("volumes reset", made);
            }
            _ => return self.change_users(),
        };
        self.ask_work(kind, decision)
    }

    fn restore(&mut self, mut request: RestoreRequest) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        match self.rng.below(12) {
            0 => request.only = true,
            1 => request.to = format!("new{}", self.managers.log.len()),
            _ => {}
        }
        let histories: VolumeHistories = self
            .state
            .volumes()
            .map(|volume| (volume.name.clone(), self.history(&volume.name)))
            .collect();
        let decision = admit::restore_volume(&self.state, &self.upkeep.reports, &request, &histories, now);
        let restored = decision.iter().flat_map(|(_, work)| &work.volumes);
        self.ledger.has_mixed_groups |= restored.filter(|name| GROUP.contains(&name.as_str())).count() == 1;
        self.ask_work("restores asked", decision)
    }

    fn drain_or_activate(&mut self) -> Result<(), String> {
        let (now, id) = (self.managers.log_now(self.now), self.some_node());
        let Some(mut spec) = self.state.node(id).map(|node| node.spec.clone()) else {
            return Ok(());
        };
        let kind;
        (spec.availability, (kind, spec.drain)) = match spec.availability {
            Availability::Active => (Availability::Drain, self.how_to_drain()),
            Availability::Drain | Availability::Pause => (Availability::Active, ("nodes activated", None)),
        };
        self.ask(
            kind,
            admit::update_node(&self.state, &id.to_string(), None, spec, &Default::default(), now),
        )
    }

    /// Updates, stops or starts the database, or joins and parts the two groups with a service that reads both.
    fn change_users(&mut self) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        let named = |name: &str| {
            self.state
                .services()
                .find(|service| service.spec.name == name)
                .map(|service| (*service.spec).clone())
        };
        match (self.rng.below(4), named("db"), named("reader")) {
            (0, _, None) => self.start(service("reader", &["pages", "rows"], "", true)),
            (0, _, Some(_)) => self.ask(
                "services removed",
                admit::remove_services(&self.state, &["reader".into()]),
            ),
            (choice, Some(mut spec), _) => {
                spec.mode = ServiceMode::Replicated {
                    replicas: u32::from(choice > 1),
                };
                spec.task.force_update += u64::from(choice == 2);
                self.ask(
                    "services updated",
                    admit::update_service(&self.state, "db", None, spec, now),
                )
            }
            (_, None, _) => Ok(()),
        }
    }

    /// Takes the power or the network from the home of a volume, or gives both back to all hosts.
    pub(super) fn lose_home(&mut self) {
        let (now, home, how) = (
            self.now,
            self.some_volume().and_then(|volume| volume.home),
            self.rng.below(3),
        );
        if self.hosts.values().any(|host| !host.up || !host.heard) && self.rng.percent(70) {
            self.hosts.values_mut().for_each(|host| {
                (host.up, host.hears, host.heard, host.is_isolated) = (true, true, true, false)
            });
            return self.note("hosts back", "all hosts are back".into());
        }
        let Some((id, host)) = home.and_then(|id| Some((id, self.hosts.get_mut(&id)?))) else {
            return;
        };
        if how == 0 {
            host.up = false;
            host.reboot(now);
        } else {
            // In one case the standbys still reach the home.
            (host.hears, host.heard, host.is_isolated) = (false, false, how == 1);
        }
        self.note("homes lost", format!("the home {} is lost in way {how}", id.0));
    }

    /// A fault of the whole simulation, or one that only volumes feel.
    pub(super) fn volume_fault(&mut self) {
        let (now, node, volume) = (self.now, self.some_node(), self.some_volume());
        match (self.rng.below(20), volume) {
            (0, _) => {
                let host = self.host_mut(node);
                host.reboot(now);
                let lost = host.disk.wipe();
                self.ledger.given_up.extend(lost);
                self.ledger.wiped.insert(node);
                self.note(
                    "disks wiped",
                    format!("node {} starts with an empty disk", node.0),
                );
            }
            (1 | 2, _) => {
                self.host_mut(node).is_isolated ^= true;
                self.note(
                    "peers cut off",
                    format!("the link of node {} to its peers changes", node.0),
                );
            }
            (3 | 4, Some(volume)) => {
                let request = PullRequest {
                    volumes: vec![(volume.name.clone(), volume.epoch)],
                    source: PullSource::Mirror(None),
                };
                volume
                    .home
                    .into_iter()
                    .for_each(|home| drop(self.serve(home, node, &request)));
                self.note(
                    "pulls without a duty",
                    format!("node {} asks for {}", node.0, volume.name),
                );
            }
            (5 | 6, _) if self.hosts[&node].is_awake() => {
                let old = self
                    .rng
                    .pick(&Vec::from(self.hosts[&node].keeper.earlier.clone()))
                    .unwrap_or_default();
                let host = self.host_mut(node);
                host.keeper.accept(node, old, &mut host.disk);
                self.upkeep
                    .duties
                    .entry(node)
                    .and_modify(|(_, is_new)| *is_new = true);
                self.note("old duties", format!("node {} gets old duties", node.0));
            }
            (7, _) => {
                // The next leader begins with its wall clock, so leftovers expire.
                self.managers
                    .all
                    .iter_mut()
                    .for_each(|manager| manager.wall = manager.wall.saturating_add(25 * 3_600_000));
                self.power_off_everything();
                self.note("days passed", "a day passes".into());
            }
            _ => self.fault(),
        }
    }
}
