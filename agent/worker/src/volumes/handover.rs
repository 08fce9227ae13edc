//! The steps on the disk by which a folder stops or begins to be the home of its volume: seal, retire and take.
//!
//! Each call blocks, is on the disk when it returns, and may be repeated after a crash. Errors are sentences without the name of the volume.

use std::path::{Path, PathBuf};
use std::{fs, io};

use agent_core::volume_upkeep::{DataFolder, FolderSeal, HomeFolder, LocalCopy, LocalVolume};
use causes::chain;
use files::unless_missing;
use model::Timestamp;
use model::object::{Moment, Origin};
use model::volume_duty::Contents;
use volume_copies::{CopyLabel, CopyProgress, Replica, WholeCopy};

use super::disks::MOUNT_NOTE;
use super::home_record::{DataPresence, FolderStage, HomeRecord, SealRecord};
use super::saved::{Shelf, failed, names_in, restores_among};
use super::subvolume::WITNESS;
use super::{COPY_FILES, DATA, RECORD, VolumeRecord, Volumes};
use crate::clock::now;
use crate::{mount_table, records};

/// The description of a volume of which this node has only copies. A take makes it the `volume.json`.
const DESCRIPTION: &str = "description.json";

/// The label of a copy with this moment.
pub(crate) fn label_of(moment: Moment) -> CopyLabel {
    let (epoch, at_ms) = (moment.epoch, moment.at.0);
    CopyLabel { epoch, at_ms }
}

pub(super) fn moment_of(label: CopyLabel) -> Moment {
    let (epoch, at) = (label.epoch, Timestamp(label.at_ms));
    Moment { epoch, at }
}

fn contents_of(WholeCopy { label, checksum }: WholeCopy) -> Contents {
    let moment = moment_of(label);
    Contents { moment, checksum }
}

impl HomeRecord {
    fn folder(self) -> HomeFolder {
        let epoch = self.epoch;
        let moment = |at_ms| Moment {
            epoch,
            at: Timestamp(at_ms),
        };
        let seal = |seal: SealRecord| FolderSeal {
            number: seal.handover,
            contents: Contents {
                moment: moment(seal.at_ms),
                checksum: seal.checksum,
            },
        };
        HomeFolder {
            epoch,
            last_moment: self.last_moment_ms.map(moment),
            seal: self.seal.map(seal),
        }
    }
}

impl Volumes {
    /// The folder with everything that this node has of a volume.
    pub(crate) fn folder_of(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// The folder of the copy. On the home, this is the mirror.
    pub(crate) fn copy_folder(&self, name: &str) -> PathBuf {
        self.folder_of(name).join("copy")
    }

    /// The names of all folders, also of those with only a copy or snapshots.
    pub(crate) fn folder_names(&self) -> io::Result<Vec<String>> {
        let mut names = names_in(&self.root).map_err(io::Error::other)?;
        names.retain(|name| model::spec::check_name("volume", name).is_ok());
        Ok(names)
    }

    /// Whether the node has a copy, a snapshot or a diverged copy of a volume.
    pub(crate) fn has_copies(&self, name: &str) -> bool {
        model::spec::check_name("volume", name).is_ok()
            && (self.copy_folder(name).exists()
                || self.lent_mirror(name) != Ok(None)
                || self.saved(name).has_any())
    }

    /// The space that the copy of a volume takes, by its record.
    pub(crate) fn used_by_copy(&self, name: &str) -> u64 {
        let status = Replica::status_of(&self.copy_folder(name));
        status.ok().flatten().map_or(0, |status| status.totals.used)
    }

    /// Reads what the node has of a volume.
    pub(crate) fn look(&self, name: &str) -> LocalVolume {
        if let Some(why) = self.why_disk_is_broken(name) {
            return LocalVolume {
                folder: DataFolder::Unreadable(why),
                has_broken_disk: true,
                ..LocalVolume::default()
            };
        }
        let read = || {
            self.check_disks(name)?;
            let (saved, folder) = (self.saved(name), self.data_folder(name)?);
            let epoch = if let DataFolder::Claimed(home) = &folder {
                home.epoch
            } else {
                0
            };
            let snapshots = saved.shelf(Shelf::Snapshots)?.into_iter();
            let (names, copy) = (names_in(&self.folder_of(name))?, self.local_copy(name)?);
            if matches!(folder, DataFolder::Claimed(_)) || copy.whole.is_some() {
                self.remember_disks(name)?;
            }
            Ok(LocalVolume {
                disk: if folder == DataFolder::Mounted {
                    None
                } else {
                    self.disk_in_data(name)?
                },
                folder,
                has_broken_disk: false,
                missing_disk: None,
                is_on_btrfs: self.is_on_btrfs(name),
                is_on_broken_node: self.is_data_folder_broken(),
                copy,
                lent: self.lent_among(name, &names)?,
                restoring: restores_among(&names),
                snapshots: snapshots.map(|(id, at)| (id, Moment { epoch, at })).collect(),
                diverged: saved.shelf(Shelf::Diverged)?.into_keys().collect(),
                is_read: false,
                hindrance: None,
                is_disk_full: false,
                has_room_for_snapshot: false,
            })
        };
        read().unwrap_or_else(|why| LocalVolume {
            folder: DataFolder::Unreadable(why),
            ..LocalVolume::default()
        })
    }

    /// What the home can still read on a disk that takes no writes; `None` unless that is the folder of this epoch.
    pub(crate) fn look_read_only(&self, name: &str, epoch: u64) -> Option<LocalVolume> {
        self.check_disks(name).ok()?;
        let is_lost = self.alone(name, || self.detect_loss(name, epoch)).ok()?;
        let home = self
            .claimed(name)
            .ok()?
            .filter(|home| home.epoch == epoch && !is_lost)?;
        let no_seal = "its node has no disk on which it could note that the volume has left; with its services scaled to 0, `rswarm volume backup` still saves all writes";
        Some(LocalVolume {
            folder: DataFolder::Claimed(home.folder()),
            has_broken_disk: true,
            is_on_btrfs: self.is_on_btrfs(name),
            disk: self.disk_in_data(name).ok()?,
            hindrance: self.is_data_folder_broken().then(|| no_seal.into()),
            ..LocalVolume::default()
        })
    }

    /// The epoch of the folder that tasks use, and when the folder got it.
    pub(crate) fn epoch_start(&self, name: &str) -> Option<Moment> {
        let home = self.claimed(name).ok()??;
        let (epoch, at) = (home.epoch, Timestamp(home.since_ms));
        (home.stage == FolderStage::Here).then_some(Moment { epoch, at })
    }

    fn data_folder(&self, name: &str) -> Result<DataFolder, String> {
        if self
            .read(name)
            .map_err(|e| e.to_string())?
            .is_some_and(|record| record.is_mount())
        {
            return Ok(DataFolder::Mounted);
        }
        if let Some(home) = self.claimed(name)? {
            return Ok(DataFolder::Claimed(home.folder()));
        }
        Ok(match self.read_home(name)? {
            (_, Some(home)) if self.has_arrived(name, &home) => DataFolder::Arriving,
            (DataPresence::Files, _) => DataFolder::Stray,
            (DataPresence::Missing | DataPresence::Empty, _) => DataFolder::Missing,
        })
    }

    fn local_copy(&self, name: &str) -> Result<LocalCopy, String> {
        let Some(status) = Replica::status_of(&self.copy_folder(name)).map_err(chain)? else {
            return Ok(LocalCopy::default());
        };
        // A crash may have come after the files got another name.
        let files = self.folder_of(name).join(COPY_FILES);
        let is_there = files.try_exists().map_err(failed("read", &files))?;
        // Without a time of birth, the first check comes at once.
        let born = fs::metadata(self.copy_folder(name)).and_then(|folder| folder.created());
        let born = born
            .ok()
            .and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
        let born = born.and_then(|since| self.clock.of_wall(u64::try_from(since.as_millis()).ok()?));
        Ok(LocalCopy {
            has_files: true,
            is_snapshot: status.is_snapshot,
            proven_at: status.proven_at_ms.and_then(|at| self.clock.of_wall(at)),
            made_at: Some(born.unwrap_or_default()),
            whole: status.whole.filter(|_| is_there).map(contents_of),
            last_whole: status.last_whole.filter(|_| is_there).map(moment_of),
            staged: status.staged.filter(|_| is_there).map(|to| moment_of(to.label)),
        })
    }

    /// Changes the record of a folder, if it still has this epoch.
    fn change_home(
        &self,
        name: &str,
        epoch: u64,
        allows_spare: bool,
        change: impl FnOnce(&mut HomeRecord),
    ) -> Result<(), String> {
        self.alone(name, || {
            // A round that has read an empty mount point must not become a moment.
            self.check_disks(name)?;
            let is_lost = self.detect_loss(name, epoch)?;
            let home = self.claimed(name)?.filter(|home| home.epoch == epoch && !is_lost);
            let mut home = home.ok_or("its folder was removed or replaced in the meantime")?;
            let was_sealed = home.seal.is_some();
            change(&mut home);
            let is_sealed = home.seal.is_some();
            let written = if was_sealed || is_sealed {
                self.write_seal(name, &home, allows_spare)
            } else {
                self.write_home_file(name, &home)
            };
            // Nobody waits for a moment or a checksum, and each round has one.
            if written.is_ok() && was_sealed != is_sealed {
                self.changes.send_replace(());
            }
            written.map_err(failed("write", &self.home_file(name)))
        })
    }

    fn store_home(&self, name: &str, home: &HomeRecord) -> Result<(), String> {
        self.write_home(name, home)
            .map_err(failed("write", &self.home_file(name)))
    }

    /// Records that a round has given out a moment.
    pub(crate) fn note_moment(&self, name: &str, moment: Moment) -> Result<(), String> {
        self.change_home(name, moment.epoch, false, |home| home.give_out(moment.at.0))
    }

    /// Seals a folder, or adds the checksum to its seal. The caller keeps all writers away.
    pub(crate) fn seal(&self, name: &str, seal: &FolderSeal, allows_spare: bool) -> Result<(), String> {
        let Contents { moment, checksum } = seal.contents.clone();
        self.change_home(name, moment.epoch, allows_spare, |home| {
            home.give_out(moment.at.0);
            home.seal = Some(SealRecord {
                handover: seal.number,
                at_ms: moment.at.0,
                checksum,
            });
        })
    }

    /// Lets containers use the folder of this epoch again.
    pub(crate) fn unseal(&self, name: &str, epoch: u64, allows_spare: bool) -> Result<(), String> {
        self.change_home(name, epoch, allows_spare, |home| home.seal = None)
    }

    /// Lets `rename` give the folder of this epoch, or a stray one, another name. The caller keeps all writers away.
    pub(crate) fn retire(
        &self,
        name: &str,
        epoch: Option<u64>,
        rename: impl FnOnce(&Path) -> Result<(), String>,
    ) -> Result<(), String> {
        self.alone(name, || {
            let (home, data) = (self.claimed(name)?, self.path(name));
            let is_mounted = mount_table::is_mounted(&data).map_err(|e| e.to_string())?;
            if home.as_ref().map(|home| home.epoch) != epoch || is_mounted {
                return Err("its folder was replaced in the meantime".into());
            }
            let since_ms = self.clock.now().0;
            let set_stage = |stage| {
                let home = home.clone().map(|home| HomeRecord {
                    stage,
                    since_ms,
                    ..home
                });
                home.map_or(Ok(()), |home| self.store_home(name, &home))
            };
            set_stage(FolderStage::Leaving)?;
            let (listed, kept) = (
                self.folder_of(name).join(RECORD),
                self.folder_of(name).join(DESCRIPTION),
            );
            // The labels of a stray folder are not those of the volume.
            let unlisted = if home.is_some() {
                fs::rename(&listed, kept)
            } else {
                fs::remove_file(&listed)
            };
            unless_missing(unlisted).map_err(failed("remove", &listed))?;
            crash::point("volume.before_retire");
            rename(&data)?;
            crash::point("volume.after_retire");
            set_stage(FolderStage::Gone)
        })
    }

    /// Creates the folder of a volume for its copy, and keeps the description that the home has sent.
    pub(crate) fn describe_copy(&self, record: &VolumeRecord) -> Result<(), String> {
        let file = self.folder_of(&record.name).join(DESCRIPTION);
        let known = records::read_json::<VolumeRecord>(&file).ok().flatten();
        if known.is_some_and(|known| (&known.labels, known.created_ms) == (&record.labels, record.created_ms))
        {
            return Ok(());
        }
        let created = self.create_folder(&self.folder_of(&record.name));
        (created.and_then(|()| records::write_json(&file, record))).map_err(failed("write", &file))
    }

    /// Makes the copy or a restored folder the folder of this epoch. `is_checked`: a pull has just looked at all files of the copy.
    pub(crate) fn take(
        &self,
        name: &str,
        epoch: u64,
        origin: Origin,
        is_checked: bool,
    ) -> Result<(), String> {
        let (folder, data) = (self.folder_of(name), self.path(name));
        let source = match origin {
            Origin::Copy(_) => folder.join(COPY_FILES),
            Origin::Restored(number) => self.saved(name).restored(number),
        };
        self.alone(name, || {
            if self.data_folder(name)? != DataFolder::Missing || !source.exists() {
                return Err("its folders have changed in the meantime".into());
            }
            unless_missing(fs::remove_dir(&data)).map_err(failed("remove", &data))?;
            // After a restore in place or on the way back, no pull has brought the gaps of the record that is replaced now.
            let is_ancestor = |old: &HomeRecord| match origin {
                Origin::Copy(moment) => old.epoch == moment.epoch,
                Origin::Restored(_) => old.epoch < epoch,
            };
            if let Some(old) = self.read_home(name)?.1.filter(is_ancestor) {
                self.keep_gaps(name, self.gaps_up_to(name, &old));
            }
            let below = source.strip_prefix(&folder).unwrap_or(&source).to_owned();
            let (stage, since_ms) = (FolderStage::Arriving(below), self.clock.now().0);
            self.store_home(
                name,
                &HomeRecord {
                    epoch,
                    since_ms,
                    stage,
                    ..HomeRecord::default()
                },
            )?;
            crash::point("volume.before_take");
            match origin {
                Origin::Copy(_) => Replica::open(&self.copy_folder(name))
                    .and_then(|mut copy| {
                        if is_checked {
                            copy.skip_next_look();
                        }
                        let unwritten = self.unwritten_copy(name);
                        let taken = copy.into_folder(&data, &CopyProgress::default())?;
                        if unwritten == Some(taken) {
                            self.note_unwritten(name);
                        }
                        Ok(())
                    })
                    .map_err(chain),
                Origin::Restored(_) => (fs::rename(&source, &data).and_then(|()| files::sync_parent(&data)))
                    .map_err(failed("rename", &source)),
            }
        })?;
        crash::point("volume.after_take");
        self.finish_take(name)
    }

    /// Lists a volume whose folder has arrived, and lets containers use it.
    pub(crate) fn finish_take(&self, name: &str) -> Result<(), String> {
        self.alone(name, || {
            let Some(home) = self
                .read_home(name)?
                .1
                .filter(|home| self.has_arrived(name, home))
            else {
                return Ok(());
            };
            if home.stage == FolderStage::Arriving(COPY_FILES.into()) {
                volume_copies::remove_folder(&self.copy_folder(name)).map_err(chain)?;
            }
            let described = records::read_json(&self.folder_of(name).join(DESCRIPTION));
            let known: Option<VolumeRecord> = described.ok().flatten().or_else(|| self.read(name).ok()?);
            let needs_labels = known.as_ref().is_none_or(|known| known.labels.is_empty());
            let (labels, created_ms) =
                known.map_or((Default::default(), now().0), |k| (k.labels, k.created_ms));
            let record = VolumeRecord {
                name: name.into(),
                labels,
                created_ms,
                mounts: true,
                ..VolumeRecord::default()
            };
            self.remember(&record)
                .map_err(failed("write", &self.folder_of(name).join(RECORD)))?;
            (self.renew_witness(name)).map_err(failed("renew the subvolume in", &self.folder_of(name)))?;
            (self.forget_loss(name)).map_err(failed("remove", &self.loss_file(name)))?;
            let removal = self.removal_file(name);
            unless_missing(fs::remove_file(&removal)).map_err(failed("remove", &removal))?;
            self.store_home(
                name,
                &HomeRecord {
                    stage: FolderStage::Here,
                    needs_labels,
                    ..home
                },
            )
        })
    }

    /// Lets `remove` delete or rename the source of a take. A take that has not renamed it is forgotten first: without its source,
    /// any folder `_data` would seem to have arrived.
    pub(crate) fn give_up_source(
        &self,
        name: &str,
        remove: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), String> {
        self.alone(name, || match self.read_home(name)?.1 {
            Some(home)
                if matches!(home.stage, FolderStage::Arriving(_)) && !self.has_arrived(name, &home) =>
            {
                let file = self.home_file(name);
                (fs::remove_file(&file).and_then(|()| files::sync_parent(&file)))
                    .map_err(failed("remove", &file))
            }
            Some(_) | None => Ok(()),
        })?;
        remove()
    }

    /// Whether the node has a volume or files under this name that never had an epoch.
    pub(crate) fn has_stray_folder(&self, name: &str) -> bool {
        self.is_stray(name) || self.data_folder(name) == Ok(DataFolder::Stray)
    }

    /// Deletes the copies, snapshots and records of a removed volume, and spares the stray volume with its name.
    pub(crate) fn remove_beside_stray(&self, name: &str) -> Result<(), String> {
        let folder = self.folder_of(name);
        let mut others = names_in(&folder)?;
        others.retain(|own| ![DATA, RECORD, MOUNT_NOTE, WITNESS].contains(&own.as_str()));
        for other in others {
            self.check_removable(name)?;
            volume_copies::remove_folder(&folder.join(other)).map_err(chain)?;
        }
        self.changes.send_replace(());
        Ok(())
    }

    /// Deletes the copy or the mirror.
    pub(crate) fn drop_copy(&self, name: &str) -> Result<(), String> {
        self.give_up_source(name, || {
            volume_copies::remove_folder(&self.copy_folder(name)).map_err(chain)
        })?;
        let description = self.folder_of(name).join(DESCRIPTION);
        unless_missing(fs::remove_file(&description)).map_err(failed("remove", &description))?;
        if !self.home_file(name).exists() {
            let gaps = self.gaps_file(name);
            unless_missing(fs::remove_file(&gaps)).map_err(failed("remove", &gaps))?;
        }
        Ok(())
    }

    /// Deletes the diverged copies of a group if none has a file, and returns whether it did. A restore needs all of them or none.
    pub(crate) fn drop_empty_diverged(&self, names: &[String], id: &str) -> Result<bool, String> {
        let are_empty = names.iter().all(|name| self.saved(name).is_empty_diverged(id));
        if are_empty {
            names.iter().try_for_each(|name| self.saved(name).remove(id))?;
        }
        Ok(are_empty)
    }

    /// Makes the copy, whose contents have the time `at`, a diverged copy.
    pub(crate) fn set_copy_aside(&self, name: &str, id: &str, at: Timestamp) -> Result<(), String> {
        let (files, note) = (
            self.folder_of(name).join(COPY_FILES),
            "a copy that may have writes that the volume's node lacks",
        );
        self.give_up_source(name, || {
            self.saved(name)
                .keep(Shelf::Diverged, id, &files, at, note)
                .map(drop)
        })?;
        crash::point("volume.after_set_aside");
        self.drop_copy(name)
    }
}

#[cfg(test)]
mod tests {
    use model::object::{VolumeClaim, VolumeRole};
    use volume_copies::FolderScanner;

    use super::*;

    const MOMENT: Moment = Moment {
        epoch: 1,
        at: Timestamp(7),
    };

    fn claim(epoch: u64, role: VolumeRole) -> VolumeClaim {
        VolumeClaim {
            name: "data".into(),
            epoch,
            role,
        }
    }

    fn record() -> VolumeRecord {
        VolumeRecord {
            name: "data".into(),
            labels: [("stack".into(), "shop".into())].into(),
            ..VolumeRecord::default()
        }
    }

    /// A node whose sealed folder of epoch 1 has become its copy.
    fn former_home(root: &Path) -> Volumes {
        let volumes = Volumes::new(root.to_owned());
        volumes
            .claim(&record(), &claim(1, VolumeRole::Create), Timestamp(1))
            .unwrap();
        fs::write(volumes.path("data").join("rows"), "1").unwrap();
        let contents = Contents {
            moment: MOMENT,
            checksum: String::new(),
        };
        volumes
            .seal("data", &FolderSeal { number: 5, contents }, false)
            .unwrap();
        assert!(Volumes::new(root.to_owned()).is_sealed("data"));
        assert!(
            volumes
                .why_not_ready(&claim(1, VolumeRole::Home), Timestamp(1))
                .unwrap()
                .contains("blocks writes")
        );
        volumes.retire("data", Some(2), |_| Ok(())).unwrap_err();
        // The first attempt ends before its rename.
        volumes
            .retire("data", Some(1), |_| Err("killed".into()))
            .unwrap_err();
        assert!(volumes.look("data").seal().is_some() && volumes.is_sealed("data"));
        let source = FolderScanner::new(&volumes.path("data"), root)
            .scan_sealed(&CopyProgress::default())
            .unwrap();
        let adopt = |_: &Path| {
            Replica::adopt(&volumes.copy_folder("data"), &source, label_of(MOMENT))
                .map(drop)
                .map_err(chain)
        };
        volumes.retire("data", Some(1), adopt).unwrap();
        volumes
    }

    #[test]
    fn a_folder_that_has_left_serves_no_stale_task_and_comes_back_with_its_labels() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = former_home(dir.path());
        assert_eq!(volumes.look("data").copy_moment(), Some(MOMENT));
        assert!(
            volumes.list().unwrap().is_empty() && volumes.has_copies("data") && !volumes.is_sealed("data")
        );
        volumes
            .claim(&record(), &claim(1, VolumeRole::Create), Timestamp(1))
            .unwrap_err();

        fs::create_dir(volumes.path("data")).unwrap();
        fs::write(volumes.path("data").join("stray"), "").unwrap();
        volumes.take("data", 3, Origin::Copy(MOMENT), false).unwrap_err();
        fs::remove_file(volumes.path("data").join("stray")).unwrap();
        assert!(
            volumes
                .why_not_ready(&claim(3, VolumeRole::Take), now())
                .is_some()
        );
        volumes.take("data", 3, Origin::Copy(MOMENT), false).unwrap();
        volumes
            .claim(
                &VolumeRecord {
                    labels: [].into(),
                    ..record()
                },
                &claim(3, VolumeRole::Take),
                now(),
            )
            .unwrap();
        assert_eq!(fs::read(volumes.path("data").join("rows")).unwrap(), b"1");
        assert_eq!(volumes.get("data").unwrap().labels, record().labels);
        assert!(!volumes.has_copies("data"));
    }

    #[test]
    fn a_seal_that_the_disk_refuses_holds_after_a_restart_and_a_repair() {
        let dir = tempfile::tempdir().unwrap();
        let restarted = || Volumes::new(dir.path().join("volumes"));
        let volumes = restarted();
        volumes
            .claim(&record(), &claim(1, VolumeRole::Create), Timestamp(1))
            .unwrap();
        // A folder in the place of the temporary file fails each write of the record.
        let obstacle = volumes.home_file("data").with_extension("new");
        for is_repaired in [false, true] {
            fs::create_dir_all(&obstacle).unwrap();
            let contents = Contents {
                moment: MOMENT,
                checksum: "ab".into(),
            };
            let seal = FolderSeal { number: 5, contents };
            volumes.seal("data", &seal, false).unwrap_err();
            assert!(!restarted().is_sealed("data"));
            volumes.seal("data", &seal, true).unwrap();
            if is_repaired {
                fs::remove_dir(&obstacle).unwrap();
            }
            restarted()
                .claim(&record(), &claim(1, VolumeRole::Home), Timestamp(1))
                .unwrap_err();
            volumes.unseal("data", 1, true).unwrap();
            assert!(!restarted().is_sealed("data"));
            assert_eq!(volumes.look("data").home().unwrap().last_moment, Some(MOMENT));
            assert_eq!(volumes.outer_file("data", "home").is_symlink(), !is_repaired);
        }
    }

    #[test]
    fn a_taken_copy_is_unwritten_only_with_the_contents_that_were_offered_so() {
        let of_image = VolumeRecord {
            labels: [(model::spec::IMAGE_VOLUME_LABEL.into(), "web".into())].into(),
            ..record()
        };
        for (at, other_checksum, epoch) in [
            (MOMENT.at, None, Some(3)),
            (Timestamp(6), None, None),
            (MOMENT.at, Some("ab"), None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let volumes = former_home(dir.path());
            let whole = volumes.look("data").copy.whole.unwrap();
            let checksum = other_checksum.map_or(whole.checksum, str::to_owned);
            volumes.note_unwritten_copy("data", Moment { at, ..MOMENT }, &checksum);
            volumes.take("data", 3, Origin::Copy(MOMENT), false).unwrap();
            assert_eq!(volumes.unwritten_epoch(&of_image), epoch);
            fs::write(volumes.path("data").join("rows"), "12").unwrap();
            assert_eq!(volumes.unwritten_epoch(&of_image), None);
        }
    }

    #[test]
    fn an_interrupted_take_counts_only_after_its_rename() {
        for is_renamed in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let volumes = former_home(dir.path());
            let stage = FolderStage::Arriving(COPY_FILES.into());
            volumes
                .write_home(
                    "data",
                    &HomeRecord {
                        epoch: 3,
                        stage,
                        ..HomeRecord::default()
                    },
                )
                .unwrap();
            if is_renamed {
                fs::rename(volumes.folder_of("data").join(COPY_FILES), volumes.path("data")).unwrap();
                assert_eq!(volumes.look("data").folder, DataFolder::Arriving);
                assert!(volumes.is_sealed("data") && volumes.look("data").copy.whole.is_none());
            } else {
                volumes.ensure(&record()).unwrap();
                assert_eq!(volumes.look("data").folder, DataFolder::Missing);
                volumes.drop_copy("data").unwrap();
            }
            volumes.finish_take("data").unwrap();
            assert_eq!(volumes.look("data").home().is_some(), is_renamed);
        }
    }

    #[test]
    fn the_removal_of_a_stray_volume_spares_the_copy_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = former_home(dir.path());
        volumes.set_needed("data", Some("standby"));
        volumes.ensure(&record()).unwrap();
        assert_eq!(volumes.why_needed("data"), None);
        volumes.set_needed("data", None);
        volumes.remove("data", false).unwrap();
        assert_eq!(volumes.look("data").copy_moment(), Some(MOMENT));
        volumes.set_needed("data", Some("standby"));
        assert_eq!(volumes.why_needed("data"), Some("standby"));
        volumes.set_needed("data", None);
        volumes.remove("data", false).unwrap();
        volumes
            .claim(&record(), &claim(1, VolumeRole::Home), now())
            .unwrap_err();
    }

    #[test]
    fn the_removal_of_the_copies_spares_a_stray_volume_also_when_it_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = former_home(dir.path());
        assert!(!volumes.has_stray_folder("data"));
        volumes.ensure(&record()).unwrap();
        let file = volumes.path("data").join("own");
        fs::write(&file, "1").unwrap();
        for _ in 0..2 {
            assert!(volumes.has_stray_folder("data"));
            volumes.remove_beside_stray("data").unwrap();
            assert!(file.exists() && volumes.get("data").is_some() && !volumes.has_copies("data"));
        }
    }
}
