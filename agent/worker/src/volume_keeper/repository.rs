//! The requests of a node to the repository of a volume. Each call blocks.

use std::path::Path;
use std::time::{Duration, Instant};

use agent_core::volume_upkeep::StepSuccess;
use model::node_facts::HiddenFolder;
use model::object::{ANCESTRY_MAX, LATEST, Moment, REMOVED_MAX, RestoreSource};
use model::spec::BackupSpec;
use model::volume_duty::VolumeDuty;
use model::{Bytes, Timestamp};
use proto::copies::{ListSavedReply, ListSavedRequest, SavedSecret};
use proto::types::{SavedContents, SavedKind};
use volume_backup::{
    BackupAuthor, NewBackup, RepositoryAnswer, RepositoryOperation, RepositoryRequest, Retention,
    StackSecret, StoredBackup, ask_repository,
};
use volume_copies::{FolderScanner, Replica};

use super::running::{RunningStep, StepResult, copy_failure, lasting, proof_failure};

/// Longest time for a list of backups. The manager and a user wait for it.
const LIST_LIMIT: Duration = Duration::from_secs(25);

/// The volume and the life for which a node writes and removes backups.
fn author(duty: &VolumeDuty) -> BackupAuthor {
    BackupAuthor {
        lineage: duty.volume.meta.created_at.0,
        life: duty.life.clone(),
        is_first_life: duty.is_first_life,
    }
}

/// Does an operation on the repository of a volume. Its errors name the repository.
fn ask(
    (spec, volume): (&BackupSpec, &str),
    secret: &[u8],
    operation: RepositoryOperation,
    watcher: &dyn Fn(u64, u64) -> bool,
) -> Result<RepositoryAnswer, String> {
    spec.check()?;
    let request = RepositoryRequest {
        repository: spec.repository(volume),
        secret: secret.to_vec(),
        operation,
    };
    ask_repository(&request, watcher).map_err(|why| format!("{}: {}", request.repository, causes::chain(why)))
}

/// Adds the backups to `reply`, if the request asks for them. After an error, it may have added those that can be read.
pub(super) fn list_backups(request: &ListSavedRequest, reply: &mut ListSavedReply) -> Result<(), String> {
    let Some(spec) = &request.backup else {
        return Ok(());
    };
    let spec = BackupSpec {
        to: spec.to.clone(),
        secret: spec.secret.clone(),
        ..BackupSpec::default()
    };
    let (place, name) = ((&spec, request.volume.as_str()), spec.repository(&request.volume));
    let began = Instant::now();
    let is_in_time = |_: u64, _: u64| began.elapsed() < LIST_LIMIT;
    let operation = match request.secrets_of.as_str() {
        "" => RepositoryOperation::List,
        id => RepositoryOperation::Secrets { id: id.into() },
    };
    let answer = ask(place, &request.secret, operation, &is_in_time);
    if answer.is_err() && began.elapsed() >= LIST_LIMIT {
        return Err(format!("{name} does not answer in time: check it"));
    }
    let RepositoryAnswer {
        backups,
        damaged,
        secrets,
    } = answer?;
    reply.has_secrets = backups.iter().any(|backup| backup.has_secrets);
    for StackSecret { stack, name, value } in secrets {
        reply.secrets.push(SavedSecret { stack, name, value });
    }
    reply
        .saved
        .extend(backups.into_iter().map(|backup| SavedContents {
            note: backup.lineage.map_or("made by another program", |_| "").into(),
            id: backup.id,
            kind: SavedKind::Backup.into(),
            at_ms: backup.at_ms,
            bytes: backup.bytes,
            restic_id: backup.restic_id,
            life: backup.life,
            lineage: Some(backup.lineage.unwrap_or_default()),
            ..SavedContents::default()
        }));
    match damaged {
        0 => Ok(()),
        count => Err(format!(
            "{count} in {name} cannot be read: examine the repository with `restic check`"
        )),
    }
}

impl RunningStep {
    /// [`ask`] with the secret in the duty. It shows the progress, and ends when the step is cancelled.
    fn ask(
        &self,
        duty: &VolumeDuty,
        place: (&BackupSpec, &str),
        operation: RepositoryOperation,
    ) -> Result<Vec<StoredBackup>, String> {
        let name = &place.0.secret;
        let missing = || format!("the secret {name} does not exist: create it with `rswarm secret create`");
        let secret = &duty.secret.as_ref().ok_or_else(missing)?.spec.data;
        Ok(ask(place, secret, operation, &|done, total| self.count(done, total))?.backups)
    }

    fn backup_settings(&self, name: &str) -> StepResult<(&VolumeDuty, &BackupSpec)> {
        let (duty, _) = self.view.member(name).map_err(lasting)?;
        let spec = duty.volume.upkeep.protection.backup.as_ref();
        let spec = spec.ok_or_else(|| lasting("it has no backup settings any more"))?;
        Ok((duty, spec))
    }

    /// Backs up the mirror that is lent to the order `number`, and removes old backups. With `of_folder`, it reads the folder itself.
    pub(super) fn back_up(&self, name: &str, number: u64, id: &str, of_folder: Option<Moment>) -> StepResult {
        self.begin("backing up");
        let (duty, spec) = self.backup_settings(name)?;
        let (folder, (epoch, at_ms), totals, locks) = if let Some(moment) = of_folder {
            // The mount of a container can be writable although that of the daemon is not.
            let gate = self.without_writers(&self.group.names())?;
            let folder = self.store().path(name);
            let scan = FolderScanner::new(&folder, &self.store().folder_of(name)).scan_sealed(&self.progress);
            (
                folder,
                (moment.epoch, moment.at.0),
                scan.map_err(copy_failure)?.totals(),
                (Some(gate), None),
            )
        } else {
            let mut mirror = Replica::open(&self.store().lent_folder(name, number)).map_err(copy_failure)?;
            let whole = mirror.verify(&self.progress).map_err(proof_failure)?;
            (
                mirror.files(),
                (whole.label.epoch, whole.label.at_ms),
                mirror.status().totals,
                (None, Some(mirror)),
            )
        };
        let secrets = duty
            .generated_secrets
            .iter()
            .chain(&duty.earlier_secrets)
            .map(|secret| StackSecret {
                stack: secret.owner.clone().unwrap_or_default(),
                name: secret.spec.name.clone(),
                value: secret.spec.data.clone(),
            });
        // A broken disk may damage the folder, and a program of the host may write to it, so it replaces no older backup.
        let keeps_all = of_folder.is_some()
            || (duty.volume.upkeep.orders.iter()).any(|own| own.number == number && own.keeps_all);
        let is_snapshot = locks.1.as_ref().is_some_and(|mirror| mirror.status().is_snapshot);
        // A moment has the time of the cluster, and a ctime that of this host.
        let age = self.store().clock.now().since(Timestamp(at_ms));
        let new = RepositoryOperation::BackUp(NewBackup {
            taken_ms: is_snapshot.then(|| (crate::clock::now() - age).0),
            id: id.into(),
            volume: name.into(),
            author: author(duty),
            folder,
            at_ms,
            epoch: Some(epoch),
            has_repository: duty.volume.upkeep.has_repository(),
            expected: Some((totals.entries, totals.bytes)),
            secrets: secrets.collect(),
            is_by_hand: keeps_all,
        });
        let made = self.ask(duty, (spec, name), new).map_err(lasting)?;
        crash::point("volume.after_backup");
        self.note(name, "backup", "stored a backup", ("id", id.into()));
        let removed = if keeps_all {
            Ok(Vec::new())
        } else {
            self.thin_out(duty, spec, id)
        };
        let warning = removed.as_ref().err();
        let warning = warning.map(|why| format!("old backups stay until the next backup: {why}"));
        let warnings = self.lacking_folder(name).into_iter().chain(warning);
        let warning = warnings.reduce(|first, second| format!("{first}; {second}"));
        Ok(StepSuccess {
            bytes: Bytes(made.iter().map(|backup| backup.added).sum()),
            warning: warning.inspect(|why| tracing::warn!(volume = name, "{why}")),
            removed: removed.unwrap_or_default(),
            ..StepSuccess::default()
        })
    }

    /// The warning about a folder of the volume that a task writes elsewhere. The list of problems has it only some seconds after a start.
    fn lacking_folder(&self, name: &str) -> Option<String> {
        let (tasks, assigned) = (&self.keeper.tasks, self.keeper.tasks.cache.current()?);
        let users =
            (assigned.tasks.values()).filter(|task| task.volumes.iter().any(|claim| claim.name == name));
        // A job, or a stopped service, has only ended tasks.
        let has_live = users.clone().any(|task| task.is_live());
        let mut hidden = users
            .filter(|task| task.is_live() == has_live)
            .flat_map(|task| tasks.hidden_folders(task));
        let path = hidden.find(|own| own.volume == name)?.path;
        Some(format!(
            "the last backup lacks the files in {path:.200}, because {}",
            HiddenFolder::ADVICE
        ))
    }

    /// Removes the backups that the rules of the volume do not keep. `newest` was just made. Returns their IDs.
    fn thin_out(&self, duty: &VolumeDuty, spec: &BackupSpec, newest: &str) -> Result<Vec<String>, String> {
        if spec.keep.counts() == [0; 6] {
            return Ok(Vec::new());
        }
        self.begin("removing old backups");
        let ends = &duty.volume.upkeep.ancestry;
        let ancestry = ends.iter().map(|end| (end.epoch, end.at.0));
        let first_known = ends.first().filter(|_| ends.len() >= ANCESTRY_MAX);
        let rules = Retention {
            ancestry: ancestry.chain([(duty.volume.epoch, u64::MAX)]).collect(),
            first_known_epoch: first_known.map_or(0, |end| end.epoch),
            author: author(duty),
            newest: newest.into(),
            counts: spec.keep.counts(),
            timezone: spec.timezone.clone(),
        };
        let volume = duty.volume.name.as_str();
        let removed = self.ask(duty, (spec, volume), RepositoryOperation::ThinOut(rules))?;
        for old in &removed {
            tracing::info!(volume, id = old.id, "removed a backup that the rules do not keep");
        }
        Ok(removed.into_iter().take(REMOVED_MAX).map(|old| old.id).collect())
    }

    /// Reads and checks all data of a backup, and stores none.
    pub(super) fn read_back(&self, name: &str, id: &str) -> StepResult {
        self.begin("reading the backup");
        let (duty, spec) = self.backup_settings(name)?;
        let read = RepositoryOperation::ReadBack {
            id: (id != LATEST).then(|| id.to_owned()),
            author: author(duty),
            last_ms: duty.volume.upkeep.last_backup.map(|at| at.0),
        };
        self.ask(duty, (spec, name), read).map_err(lasting)?;
        Ok(StepSuccess::default())
    }

    /// Makes the folder `into` from a backup, or from saved contents of any volume on this node. Returns the size of the files.
    pub(super) fn read_source(
        &self,
        name: &str,
        source: &RestoreSource,
        into: &Path,
    ) -> Result<Bytes, String> {
        let (id, volume) = (source.id.clone(), source.volume.as_str());
        model::spec::check_name("volume", volume).map_err(causes::chain)?;
        let Some(spec) = &source.backup else {
            return self.store().saved(volume).copy_out(&id, into, &self.progress);
        };
        let (duty, into) = (self.view.member(name)?.0, into.to_owned());
        let restored = self.ask(duty, (spec, volume), RepositoryOperation::Restore { id, into })?;
        Ok(Bytes(restored.iter().map(|backup| backup.bytes).sum()))
    }
}
