//! The history of a volume: where its snapshots, diverged copies and backups are, and which of them an ID means.
//!
//! The state does not contain the history. The leader asks the nodes for it before it decides about a request.

use std::collections::BTreeSet;
use std::sync::Arc;

pub use model::object::LATEST;
use model::object::{Key, Secret};
use model::spec::{BackupSpec, SecretSpec, VolumeScope, check_name};
use model::{NodeId, Timestamp};

use super::home::missing;
use super::protection;
use crate::decision::{Refusal, RefusalKind};
use crate::network::routes::secret_named;
use crate::state::volumes::host_name;
use crate::state::{Kind, State};
use crate::volumes::replication::{Group, VolumeReports};

/// Maximum number of nodes that are asked for the history of one volume. A volume with standbys and former homes has about ten.
const NODES_MAX: usize = 32;
/// Minimum length of the start of restic's ID, so that a typing error selects no backup.
const RESTIC_ID_MIN: usize = 4;

/// Earlier contents of a volume: a snapshot or a diverged copy on a node, or a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedVolume {
    /// The ID that users give.
    pub id: String,
    /// The time of the contents.
    pub at: Timestamp,
    /// The node with the files; absent for a backup.
    pub node: Option<NodeId>,
    /// The ID of a backup in its repository; empty for the other kinds.
    pub restic_id: String,
    /// The life of the cluster that made a backup; empty if the line names none.
    pub life: String,
}

/// What the nodes have answered about the history of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VolumeHistory {
    /// The lines, in any order.
    pub saved: Vec<SavedVolume>,
    /// The nodes and repositories that could not be read, each with the reason.
    pub problems: Vec<String>,
    /// Whether the repository may have backups that could not be read.
    pub has_unread_backups: bool,
    /// Whether any backup has generated secrets.
    pub has_secrets: bool,
    /// The generated secrets of the backup that a restore has chosen, each with the label of its stack.
    pub secrets: Vec<SecretSpec>,
}

impl VolumeHistory {
    /// Takes the secrets from the answer to [`HistorySources::secrets_of`].
    ///
    /// # Errors
    /// [`Refusal`] if the backup could not be read, or has lost its secrets.
    pub fn take_secrets(&mut self, name: &str, answer: Self) -> Result<(), Refusal> {
        if answer.saved.is_empty() || answer.has_secrets && answer.secrets.is_empty() {
            return Err(answer.lacks(
                name,
                "generated secrets for this backup",
                "restore only the files with --keep-secrets",
            ));
        }
        self.secrets = answer.secrets;
        Ok(())
    }

    /// The lines that an ID means. The contents on nodes come before backups.
    pub(super) fn find(&self, id: &str) -> Vec<&SavedVolume> {
        let rules: [&dyn Fn(&SavedVolume) -> bool; 3] = [
            &|line| line.id == id && line.node.is_some(),
            &|line| line.id == id,
            &|line| id.len() >= RESTIC_ID_MIN && line.restic_id.starts_with(id),
        ];
        let mut found = rules
            .iter()
            .map(|rule| Vec::from_iter(self.saved.iter().filter(|line| rule(line))));
        found.find(|lines| !lines.is_empty()).unwrap_or_default()
    }

    /// The refusal for contents that this history lacks. `what` follows the words "has no".
    pub(super) fn lacks(&self, name: &str, what: &str, way_out: &str) -> Refusal {
        match self.problems.first() {
            None => Refusal::new(
                RefusalKind::NotFound,
                format!("volume {name} has no {what}: {way_out}"),
            ),
            Some(problem) => Refusal::not_now(format!(
                "volume {name} has no {what} in the part of its history that can be read: {problem}. Repair that and try again, or {way_out}"
            )),
        }
    }
}

/// The backups that a request means. An empty field stands for the setting of the volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BackupChoice {
    /// The place, as in `backup.to`.
    pub from: String,
    /// Name of the secret.
    pub secret: String,
}

impl BackupChoice {
    /// The place and the secret for the volume `name`; `None` if neither the request nor the volume has a place.
    ///
    /// # Errors
    /// [`Refusal`] if the place is malformed, or only one of both is known.
    pub fn of(&self, state: &State, name: &str) -> Result<Option<BackupSpec>, Refusal> {
        let own = state.volume(name).and_then(|volume| volume.backup());
        if own.is_none() && *self == Self::default() {
            return Ok(None);
        }
        let choose = |given: &String, own: Option<&String>| {
            Some(given).filter(|text| !text.is_empty()).or(own).cloned()
        };
        let (Some(to), Some(secret)) = (
            choose(&self.from, own.map(|b| &b.to)),
            choose(&self.secret, own.map(|b| &b.secret)),
        ) else {
            return Err(Refusal::invalid(format!(
                "volume {name:.80} has no settings for backups: give both --from PLACE and --secret NAME"
            )));
        };
        let backup = BackupSpec {
            to,
            secret,
            ..BackupSpec::default()
        };
        backup
            .check()
            .map_err(|why| Refusal::invalid(format!("volume {name:.80}: --from or --secret: {why}")))?;
        Ok(Some(backup))
    }
}

/// The places from which the leader collects the history of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HistorySources {
    /// The nodes that may have snapshots or diverged copies and are not down, the home first.
    pub nodes: Vec<NodeId>,
    /// The place of the backups.
    pub backup: Option<BackupSpec>,
    /// The node that reads the repository, and the secret for that.
    pub reader: Option<(NodeId, Arc<Secret>)>,
    /// The nodes that cannot be asked, each with the reason.
    pub node_problems: Vec<String>,
    /// Why no node can read the repository.
    pub backup_problem: Option<String>,
    /// Whether the managers know of a backup at this place. Then a place without any is a problem.
    pub expects_backups: bool,
    /// The user may read only the backups of the volume that was created at this time.
    pub hidden_before: Option<Timestamp>,
    /// restic's ID of the only backup to list, with its generated secrets; empty: all are listed, without secrets.
    pub secrets_of: String,
}

/// The node that a request names; `None` if the text is empty.
pub(super) fn named_node(state: &State, volume: &str, reference: &str) -> Result<Option<NodeId>, Refusal> {
    if reference.is_empty() {
        return Ok(None);
    }
    let key = state.find(Kind::Node, reference).map_err(|error| {
        let refusal = Refusal::from(error);
        Refusal::new(refusal.kind(), format!("volume {volume}: {refusal}"))
    })?;
    Ok(if let Key::Node(id) = key { Some(id) } else { None })
}

/// Finds the places with the history of the volume `name`. With a place in `backups`, the cluster need not know the volume.
///
/// The repository is read on the node that a restore would use, because only that node may have its folder: on `node`, if it is not
/// empty, or else on the home, or on the successor of a lost home.
///
/// # Errors
/// [`Refusal`] if the volume or the node is unknown, the volume has the scope `node`, or `backups` is incomplete.
pub fn history_sources(
    state: &State,
    reports: &VolumeReports,
    (name, node): (&str, &str),
    backups: &BackupChoice,
    now: Timestamp,
) -> Result<HistorySources, Refusal> {
    check_name("volume", name)?;
    let mut sources = HistorySources {
        backup: backups.of(state, name)?,
        ..HistorySources::default()
    };
    let volume = state.volume(name);
    match volume {
        _ if sources.backup.is_some() => {}
        None => {
            return Err(Refusal::new(
                RefusalKind::NotFound,
                format!(
                    "{}. For the backups of an earlier volume, give --from PLACE and --secret NAME",
                    missing(name)
                ),
            ));
        }
        Some(known) if known.scope == VolumeScope::Node => {
            drop(Group::of(state, reports, name, now).map_err(Refusal::invalid)?)
        }
        Some(_) => {}
    }
    let is_up = |node: &NodeId| state.node(*node).is_some_and(|n| !n.status.is_away());
    let home = volume.and_then(|volume| volume.home);
    let mut seen = BTreeSet::new();
    let known = volume.into_iter().flat_map(|volume| volume.nodes());
    let all = known.chain(reports.nodes_with(name).map(|(node, _)| node));
    let all = Vec::from_iter(all.filter(|node| state.node(*node).is_some() && seen.insert(*node)));
    for node in all.iter().take(NODES_MAX) {
        if is_up(node) {
            sources.nodes.push(*node);
        } else {
            sources.node_problems.push(format!(
                "{} is down, so its snapshots are not listed",
                host_name(state, *node)
            ));
        }
    }
    if all.len() > NODES_MAX {
        sources.node_problems.push(format!(
            "only {NODES_MAX} of the {} nodes with files of the volume are listed",
            all.len()
        ));
    }
    let named = named_node(state, name, node)?;
    let Some(backup) = &sources.backup else {
        return Ok(sources);
    };
    sources.expects_backups = volume.is_some_and(|volume| {
        let own = volume.backup();
        volume.upkeep.has_repository() && own.is_some_and(|own| own.to == backup.to)
    });
    let successor = || {
        let group =
            Group::of(state, reports, name, now).or_else(|_| Group::of_new(state, reports, name, name, now));
        group.and_then(|group| group.choose_node()).ok()
    };
    let reader = (named.filter(is_up).or(home.filter(is_up)).or_else(successor))
        .or_else(|| state.nodes().map(|node| node.id).find(is_up));
    sources.backup_problem = protection::check_secret(state, name, backup)
        .err()
        .map(|refusal| refusal.to_string());
    if sources.backup_problem.is_none() {
        sources.reader = reader.zip(secret_named(state, &backup.secret).cloned());
        sources.backup_problem = reader
            .is_none()
            .then(|| "no node is up that could read the repository".into());
    }
    Ok(sources)
}
