//! Keeps the volumes whose home is this node: records the epoch of each folder, and reports the volumes of the node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use agent_core::volume_home::{Folder, HomeStep, next};
use causes::chain;
use model::object::{NodeVolumes, VolumeClaim, VolumeContent, VolumeRole};
use model::spec::NODE_VOLUMES_MAX;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::error::VolumeError;
use super::{VolumeRecord, Volumes, is_empty};
use crate::blocking::blocking;
use crate::clock::now;
use crate::{mount_table, records};

/// Shortest time between two looks at the volumes of the node.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// A look is followed by a pause of this many times its duration, so that many volumes cost at most 1 % of a core.
const PAUSE: u32 = 100;

/// The epoch of a folder: the file `home.json` beside it.
#[derive(Debug, Serialize, Deserialize)]
struct HomeRecord {
    epoch: u64,
    was_reset: bool,
}

/// Why a task must not start with a volume whose home is this node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("volume {name}: {why}: {}", way_out(name))]
    Unreadable { name: String, why: String },
    #[error(
        "the data of volume {name} is not on its node any more, and the task does not start without it: restore the folder {}; or {}",
        folder.display(),
        way_out(name)
    )]
    Lost { name: String, folder: PathBuf },
    #[error("cannot prepare the folder of volume {0}")]
    Folder(String, #[source] VolumeError),
}

fn way_out(name: &str) -> String {
    format!(
        "after `rswarm service scale SERVICE=0`, `rswarm volume adopt {name} NODE` takes the files that a node has, and `rswarm volume reset {name}` starts empty"
    )
}

impl Volumes {
    fn home_file(&self, name: &str) -> PathBuf {
        self.root.join(name).join("home.json")
    }

    /// Where the record of a home stays after a user has removed the volume. No volume has a name with a dot in front.
    fn removal_file(&self, name: &str) -> PathBuf {
        self.root.join(".removed").join(name)
    }

    /// Whether a task has used this node as the home of the volume.
    pub(crate) fn is_home(&self, name: &str) -> bool {
        self.home_file(name).exists()
    }

    /// Remembers that a user removes a volume, so that its next task may begin with an empty one.
    pub(super) fn note_removal(&self, name: &str) -> io::Result<()> {
        let Ok(Some(home)) = records::read_json::<HomeRecord>(&self.home_file(name)) else {
            return Ok(());
        };
        records::create_folder(&self.root.join(".removed"))?;
        records::write_json(&self.removal_file(name), &home)
    }

    /// What this node has for a task that claims `epoch`.
    fn folder(&self, name: &str, epoch: u64) -> Result<Folder, String> {
        let read =
            |path: PathBuf| records::read_json::<HomeRecord>(&path).map_err(|damage| damage.to_string());
        let has_folder = self
            .path(name)
            .try_exists()
            .map_err(|e| format!("cannot read its folder: {e}"))?;
        if has_folder && let Some(HomeRecord { epoch, was_reset }) = read(self.home_file(name))? {
            return Ok(Folder::Claimed { epoch, was_reset });
        }
        Ok(match read(self.removal_file(name))? {
            Some(removed) if removed.epoch == epoch || !has_folder => Folder::Removed(removed.epoch),
            Some(_) | None if has_folder => Folder::Unclaimed,
            Some(_) | None => Folder::Missing,
        })
    }

    /// Makes the folder of a volume ready for a task with this claim. May block.
    ///
    /// # Errors
    /// [`ClaimError`]: the data is not on this node, or the disk failed. The task must not start then.
    pub(crate) fn claim(&self, wanted: &VolumeRecord, claim: &VolumeClaim) -> Result<(), ClaimError> {
        let name = &claim.name;
        let failed = |e: io::Error| ClaimError::Folder(name.clone(), e.into());
        self.alone(name, || {
            let folder = match self.folder(name, claim.epoch) {
                // The operator has decided about the contents, so the damaged record has no meaning any more.
                Err(_)
                    if matches!(claim.role, VolumeRole::Adopt | VolumeRole::Reset)
                        && self.path(name).exists() =>
                {
                    Folder::Unclaimed
                }
                found => found.map_err(|why| ClaimError::Unreadable {
                    name: name.clone(),
                    why,
                })?,
            };
            match next(folder, claim) {
                HomeStep::Use => return Ok(()),
                HomeStep::Claim => {}
                HomeStep::Empty => self.set_files_aside(name).map_err(failed)?,
                HomeStep::Refuse | HomeStep::Wait => {
                    let (name, folder) = (name.clone(), self.root.join(name));
                    return Err(ClaimError::Lost { name, folder });
                }
            }
            records::create_folder(&self.path(name)).map_err(failed)?;
            let home = HomeRecord {
                epoch: claim.epoch,
                was_reset: claim.role == VolumeRole::Reset,
            };
            records::write_json(&self.home_file(name), &home).map_err(failed)?;
            match fs::remove_file(self.removal_file(name)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => Err(failed(e)),
                Ok(()) | Err(_) => Ok(()),
            }
        })?;
        let wanted = VolumeRecord {
            must_be_local: wanted.must_be_local || claim.role != VolumeRole::Create,
            ..wanted.clone()
        };
        self.ensure(&wanted)
            .map_err(|e| ClaimError::Folder(name.clone(), e))
    }

    /// Records the epoch of a volume whose files this node adopts, without the start of a task. From now on, a prune spares the volume.
    pub(crate) fn claim_late(&self, claim: &VolumeClaim) {
        let is_open = claim.role == VolumeRole::Adopt && !self.is_home(&claim.name);
        if let Some(record) = self.get(&claim.name).filter(|_| is_open)
            && let Err(error) = self.claim(&record, claim)
        {
            tracing::warn!(
                volume = claim.name,
                error = chain(error),
                "cannot record that this node is the home of a volume"
            );
        }
    }

    /// Gives the folder with the files of a volume another name.
    fn set_files_aside(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        if !path.exists() || is_empty(&path) || mount_table::is_mounted(&path) {
            return Ok(());
        }
        let aside = self.root.join(name).join(format!("former-{}", now().0));
        fs::rename(&path, &aside)?;
        tracing::warn!(
            volume = name,
            "the volume was reset: its former files are in {}",
            aside.display()
        );
        Ok(())
    }

    /// The named volumes of this node that have files, a driver or options.
    pub(crate) fn contents(&self) -> NodeVolumes {
        let named = self.list().into_iter().filter(|v| v.anonymous_of.is_none());
        let content = |v: VolumeRecord| {
            if !v.driver.is_empty() || (v.mounts && !v.options.is_empty()) {
                return Some((v.name, VolumeContent::Mount));
            }
            (!is_empty(&self.path(&v.name))).then_some((v.name, VolumeContent::Files))
        };
        named.filter_map(content).take(NODE_VOLUMES_MAX).collect()
    }

    /// Watches the named volumes of this node, as long as the result has a receiver. The value is `None` until the first
    /// look has ended.
    pub(crate) fn watch(self: Arc<Self>) -> watch::Receiver<Option<NodeVolumes>> {
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(async move {
            while !sender.is_closed() {
                let (volumes, began) = (self.clone(), tokio::time::Instant::now());
                let found = blocking(move || volumes.contents()).await.ok();
                if found.is_some() && *sender.borrow() != found {
                    sender.send_replace(found);
                }
                tokio::time::sleep(LOOK_EVERY.max(began.elapsed() * PAUSE)).await;
            }
        });
        receiver
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_refuses_a_lost_folder_and_deletes_nothing_at_a_reset() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().to_owned());
        let record = VolumeRecord {
            name: "data".into(),
            ..VolumeRecord::default()
        };
        let claim = |epoch, role| {
            let name = "data".into();
            volumes.claim(&record, &VolumeClaim { name, epoch, role })
        };
        assert!(matches!(claim(1, VolumeRole::Home), Err(ClaimError::Lost { .. })));
        assert!(volumes.list().is_empty());
        claim(1, VolumeRole::Create).unwrap();
        assert!(volumes.contents().is_empty());
        fs::write(volumes.path("data").join("rows"), "1").unwrap();
        assert_eq!(volumes.contents()["data"], VolumeContent::Files);

        fs::write(volumes.home_file("data"), "").unwrap();
        assert!(chain(claim(1, VolumeRole::Home).unwrap_err()).contains("home.json is damaged"));
        claim(2, VolumeRole::Reset).unwrap();
        assert!(is_empty(&volumes.path("data")));
        let beside = fs::read_dir(dir.path().join("data")).unwrap().flatten();
        assert_eq!(beside.filter(|e| e.path().join("rows").exists()).count(), 1);

        volumes.remove("data", false).unwrap();
        claim(2, VolumeRole::Home).unwrap();
        fs::remove_dir(volumes.path("data")).unwrap();
        claim(2, VolumeRole::Home).unwrap_err();

        // A former home gets the files back.
        volumes.remove("data", false).unwrap();
        volumes.ensure(&record).unwrap();
        volumes.claim_late(&VolumeClaim {
            name: "data".into(),
            epoch: 4,
            role: VolumeRole::Adopt,
        });
        assert!(volumes.is_home("data"));
        claim(4, VolumeRole::Home).unwrap();
    }
}
