//! The requests of a node to the repository of a volume.

use std::path::Path;
use std::time::{Duration, Instant};

use model::Bytes;
use model::spec::BackupSpec;
use model::volume_duty::VolumeDuty;
use proto::types::{SavedContents, SavedKind};
use volume_backup::{
    BackupAuthor, NewBackup, RepositoryAnswer, RepositoryOperation, RepositoryRequest, Retention,
    StoredBackup, ask_repository,
};

/// Longest time for a list of backups. The manager and a user wait for it.
const LIST_LIMIT: Duration = Duration::from_secs(25);

type Watch<'a> = &'a dyn Fn(u64, u64) -> bool;

/// The volume and the life for which a node writes and removes backups.
pub(super) fn author(duty: &VolumeDuty) -> BackupAuthor {
    BackupAuthor {
        lineage: duty.volume.meta.created_at.0,
        life: duty.life.clone(),
        is_first_life: duty.is_first_life,
    }
}

/// A repository and its secret. Errors name the repository.
pub(super) struct VolumeRepository<'a> {
    name: String,
    secret: &'a [u8],
}

impl<'a> VolumeRepository<'a> {
    pub(super) fn new(spec: &BackupSpec, volume: &str, secret: &'a [u8]) -> Result<Self, String> {
        spec.check()?;
        Ok(Self {
            name: spec.repository(volume),
            secret,
        })
    }

    fn ask(&self, operation: RepositoryOperation, watcher: Watch<'_>) -> Result<RepositoryAnswer, String> {
        let (repository, secret) = (self.name.clone(), self.secret.to_vec());
        let answer = ask_repository(
            &RepositoryRequest {
                repository,
                secret,
                operation,
            },
            watcher,
        );
        answer.map_err(|why| format!("{}: {why}", self.name))
    }

    fn ask_for_one(
        &self,
        operation: RepositoryOperation,
        watcher: Watch<'_>,
    ) -> Result<StoredBackup, String> {
        let backup = self.ask(operation, watcher)?.backups.pop();
        backup.ok_or_else(|| "the process for backups has named no backup".into())
    }

    pub(super) fn back_up(&self, new: NewBackup, watcher: Watch<'_>) -> Result<Bytes, String> {
        let made = self.ask_for_one(RepositoryOperation::BackUp(new), watcher)?;
        Ok(Bytes(made.added))
    }

    pub(super) fn thin_out(&self, rules: Retention, watcher: Watch<'_>) -> Result<(), String> {
        for old in self.ask(RepositoryOperation::ThinOut(rules), watcher)?.backups {
            tracing::info!(
                repository = self.name,
                id = old.id,
                "removed a backup that the rules do not keep"
            );
        }
        Ok(())
    }

    pub(super) fn restore(&self, id: &str, into: &Path, watcher: Watch<'_>) -> Result<Bytes, String> {
        let (id, into) = (id.into(), into.into());
        Ok(Bytes(
            self.ask_for_one(RepositoryOperation::Restore { id, into }, watcher)?
                .bytes,
        ))
    }

    pub(super) fn read_back(&self, id: &str, author: BackupAuthor, watcher: Watch<'_>) -> Result<(), String> {
        let id = (id != model::object::LATEST).then(|| id.to_owned());
        self.ask_for_one(RepositoryOperation::ReadBack { id, author }, watcher)
            .map(drop)
    }

    /// Adds the backups to `all`. After an error, it may have added those that can be read.
    pub(super) fn list(&self, all: &mut Vec<SavedContents>) -> Result<(), String> {
        let deadline = Instant::now() + LIST_LIMIT;
        let is_in_time = || Instant::now() < deadline;
        let answer = self.ask(RepositoryOperation::List, &|_, _| is_in_time());
        let answer = answer.map_err(|why| {
            if is_in_time() {
                why
            } else {
                format!("{} does not answer in time: check it", self.name)
            }
        })?;
        all.extend(answer.backups.into_iter().map(|backup| {
            SavedContents {
                note: if backup.lineage.is_some() {
                    ""
                } else {
                    "made by another program"
                }
                .into(),
                id: backup.id,
                kind: SavedKind::Backup.into(),
                at_ms: backup.at_ms,
                bytes: backup.bytes,
                restic_id: backup.restic_id,
                life: backup.life,
                ..SavedContents::default()
            }
        }));
        match answer.damaged {
            0 => Ok(()),
            count => Err(format!(
                "{count} in {} cannot be read: examine the repository with `restic check`",
                self.name
            )),
        }
    }
}
