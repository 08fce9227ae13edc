//! Makes a volume from a folder of Docker. The volume appears by one rename, so it is whole or absent.
//!
//! Each call blocks, and its error is a sentence without the name of the volume.

use std::fs;
use std::path::{Path, PathBuf};

use causes::chain;
use serde::{Deserialize, Serialize};
use volume_copies::{CopyProgress, copy_folder, remove_folder};

use super::unwritten::{ChangeTimes, change_times};
use super::{DATA, RECORD, VolumeRecord, Volumes};
use crate::records;

/// The folder of the one copy that is under way. No volume has a name with a dot in front.
pub(crate) const IMPORT_FOLDER: &str = ".import";
/// The file with the [`ImportRecord`], in the folder of a volume.
const IMPORT_RECORD: &str = "imported.json";
/// The folder with the [`ImportRecord`] of each removed volume, under its name.
const REMOVED_IMPORTS: &str = ".imported";

/// Where the first files of a volume came from.
#[derive(Serialize, Deserialize)]
pub(crate) struct ImportRecord {
    pub(crate) folder: PathBuf,
    contents: ChangeTimes,
}

impl ImportRecord {
    /// Whether the folder has changed since the copy. Looks at each of its files.
    pub(crate) fn is_outdated(&self) -> bool {
        !change_times(&self.folder, self.contents.names).is_ok_and(|sum| sum.as_ref() == Some(&self.contents))
    }
}

fn contents_of(folder: &Path) -> Result<ChangeTimes, String> {
    let sum =
        change_times(folder, usize::MAX).map_err(|e| format!("cannot read {}: {e}", folder.display()))?;
    Ok(sum.unwrap_or_default())
}

impl Volumes {
    /// A damaged record proves no import, so the volume then counts as one with other data.
    fn import_record(&self, name: &str) -> Option<ImportRecord> {
        self.get(name)?;
        records::read_json(&self.folder_of(name).join(IMPORT_RECORD)).ok()?
    }

    /// The imported volumes of this host.
    pub(crate) fn imports(&self) -> std::io::Result<Vec<(String, ImportRecord)>> {
        let describe = |name: String| self.import_record(&name).map(|record| (name, record));
        Ok(self.folder_names()?.into_iter().filter_map(describe).collect())
    }

    /// Keeps the origin of a volume that is about to be removed, so that its move from Docker stays finished.
    pub(super) fn remember_import(&self, name: &str) -> std::io::Result<()> {
        let Some(record) = self.import_record(name) else {
            return Ok(());
        };
        let folder = self.root.join(REMOVED_IMPORTS);
        records::create_folder(&folder)?;
        records::write_json(&folder.join(name), &record)
    }

    /// The imported volumes that were removed. An unreadable record proves no import.
    pub(crate) fn removed_imports(&self) -> Vec<(String, ImportRecord)> {
        let describe = |entry: fs::DirEntry| {
            let record = records::read_json::<ImportRecord>(&entry.path()).ok()??;
            Some((entry.file_name().into_string().ok()?, record))
        };
        let Ok(entries) = fs::read_dir(self.root.join(REMOVED_IMPORTS)) else {
            return Vec::new();
        };
        entries.flatten().filter_map(describe).collect()
    }

    /// Whether a volume is still to be made from `from`. It is not if it began with the files that this folder has now.
    pub(crate) fn needs_import(&self, wanted: &VolumeRecord, from: &Path) -> Result<bool, String> {
        let name = &wanted.name;
        self.check_disks(name)?;
        if !self.folder_of(name).try_exists().map_err(|e| e.to_string())? {
            return Ok(true);
        }
        let why = match self.import_record(name) {
            Some(record) if record.contents == contents_of(from)? => return Ok(false),
            Some(_) => "its files in Docker have changed since they were copied",
            None if wanted.is_mount() && self.get(name).is_some_and(|own| own.options == wanted.options) => {
                return Ok(false);
            }
            None => "rswarm has a volume with this name already",
        };
        Err(format!(
            "{why}, and no volume is overwritten. If Docker has the right data, delete rswarm's with `rswarm volume rm --cluster {name}` (without a cluster: `rswarm volume rm {name}`), and try again"
        ))
    }

    /// Copies `from` into a new volume, if `last_check` agrees after the copy. The caller has the turn of [`IMPORT_FOLDER`].
    pub(crate) fn import(
        &self,
        record: &VolumeRecord,
        from: &Path,
        progress: &CopyProgress,
        last_check: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), String> {
        if record.is_mount() {
            return self.ensure(record).map_err(chain);
        }
        let (staged, home) = (self.root.join(IMPORT_FOLDER), self.folder_of(&record.name));
        let failed = |error: std::io::Error| format!("cannot create {}: {error}", home.display());
        let copy = || {
            remove_folder(&staged).map_err(chain)?;
            self.create_folder(&staged).map_err(failed)?;
            let origin = ImportRecord {
                folder: from.to_owned(),
                contents: contents_of(from)?,
            };
            // An operator may have replaced the folder by a link to another disk.
            let real = from.canonicalize().map_err(failed)?;
            copy_folder(&real, &staged.join(DATA), progress).map_err(chain)?;
            last_check()?;
            if origin.contents != contents_of(from)? {
                return Err(format!(
                    "{} has changed during the copy: stop the program that writes to it",
                    from.display()
                ));
            }
            records::write_json(&staged.join(IMPORT_RECORD), &origin).map_err(failed)?;
            records::write_json(&staged.join(RECORD), record).map_err(failed)?;
            let publish = || {
                // The kernel refuses this if a volume has got the name in the meantime.
                fs::rename(&staged, &home)?;
                files::sync_parent(&home)?;
                self.renew_witness(&record.name)?;
                self.forget_loss(&record.name)?;
                self.forget_removal(&record.name)
            };
            self.alone(&record.name, publish).map_err(failed)
        };
        // The first error is the cause, and the next import removes what is left.
        copy().inspect_err(|_| drop(remove_folder(&staged)))?;
        self.changes.send_replace(());
        // The next deploy waits until the managers know the volume.
        self.list_is_awaited.notify_one();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_is_whole_or_absent_and_overwrites_nothing() {
        let (ours, docker) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (volumes, from) = (Volumes::new(ours.path().into()), docker.path());
        let record = VolumeRecord {
            name: "data".into(),
            ..VolumeRecord::default()
        };
        let write = |text: &str| fs::write(from.join("rows"), text).map_err(chain);
        let (running, cancelled) = (CopyProgress::default(), CopyProgress::default());
        cancelled.cancel();
        write("1").unwrap();
        volumes.import(&record, from, &cancelled, || Ok(())).unwrap_err();
        volumes
            .import(&record, from, &running, || write("12"))
            .unwrap_err();
        assert_eq!(fs::read_dir(ours.path()).unwrap().count(), 0);

        // A killed daemon leaves this.
        fs::create_dir_all(ours.path().join(IMPORT_FOLDER).join("_data/half")).unwrap();
        assert_eq!(volumes.needs_import(&record, from), Ok(true));
        volumes.import(&record, from, &running, || Ok(())).unwrap();
        assert!(!volumes.path("data").join("half").exists());
        assert_eq!(volumes.needs_import(&record, from), Ok(false));

        let (_, origin) = volumes.imports().unwrap().remove(0);
        assert!(!origin.is_outdated());
        write("123").unwrap();
        assert!(origin.is_outdated());
        volumes.needs_import(&record, from).unwrap_err();
        volumes.import(&record, from, &running, || Ok(())).unwrap_err();
        assert_eq!(fs::read(volumes.path("data").join("rows")).unwrap(), b"12");

        volumes.remove("data", false).unwrap();
        let (name, removed) = volumes.removed_imports().remove(0);
        assert!(name == "data" && removed.contents == origin.contents);
    }
}
