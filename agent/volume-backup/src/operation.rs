//! Does the operation of a request in this process.

use crate::activity::Activity;
use crate::lock::RepositoryLock;
use crate::repository::RepositoryPlace;
use crate::request::{RepositoryAnswer, RepositoryOperation, RepositoryRequest};
use crate::{back_up, read_back, restore, retention, stack_secrets, tags};

/// Maximum number of backups in an answer, so that it fits into one message between nodes.
const LISTED_MAX: usize = 10_000;
const GONE: &str = "the repository with the earlier backups is not there: mount its share or bring it back; to begin again, set backup.to to another place";

pub(crate) fn perform(request: &RepositoryRequest, activity: &Activity) -> Result<RepositoryAnswer, String> {
    let place = RepositoryPlace::new(&request.repository, &request.secret, activity)?;
    let existing = || {
        place
            .open()?
            .ok_or_else(|| "there is no repository: check the place and the name of the volume".to_owned())
    };
    let mut secrets = Vec::new();
    let (mut backups, damaged) = match &request.operation {
        RepositoryOperation::BackUp(new) => {
            let repository = match new.has_repository {
                true => place.open()?.ok_or(GONE)?,
                false => place.open_or_create()?,
            };
            (vec![back_up::back_up(&repository, new)?], 0)
        }
        RepositoryOperation::ThinOut(rules) => (retention::thin_out(&existing()?, rules)?, 0),
        RepositoryOperation::List => {
            let (all, damaged) = place
                .open()?
                .map(|opened| opened.snapshots())
                .transpose()?
                .unwrap_or_default();
            (all.iter().map(tags::describe).collect(), damaged)
        }
        RepositoryOperation::Secrets { id } => {
            let repository = existing()?;
            let snapshot = restore::find(&repository, id)?;
            secrets = stack_secrets::read(&repository, &snapshot)?;
            (vec![tags::describe(&snapshot)], 0)
        }
        RepositoryOperation::Restore { id, into } => {
            let repository = existing()?;
            // A restore checks all that it reads. So it does without a lock if its key may not write, or if a lost host has left one.
            let _lock = RepositoryLock::take(&repository, false);
            (vec![restore::restore(&repository, id, into)?], 0)
        }
        RepositoryOperation::ReadBack { id, author, last_ms } => {
            let repository = existing()?;
            let _lock = RepositoryLock::take(&repository, false);
            let read = read_back::read_back(&repository, id.as_deref(), author, *last_ms)?;
            (vec![read], 0)
        }
    };
    backups.drain(..backups.len().saturating_sub(LISTED_MAX));
    Ok(RepositoryAnswer {
        backups,
        damaged,
        secrets,
    })
}
