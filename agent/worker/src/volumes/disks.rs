//! Tells the disks that an operator has mounted at or in the folder of a volume from the mounts of the agent, and remembers them. So an
//! empty mount point never counts as an empty volume.
//!
//! Each call blocks, and its error is a sentence without the name of the volume.

use std::collections::BTreeSet;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use files::unless_missing;
use parking_lot::Mutex;
use runtime::boot_id;
use rustix::mount::{OpenTreeFlags, open_tree};
use serde::{Deserialize, Serialize};

use super::loss::is_broken_link;
use super::saved::{failed, names_in};
use super::{DATA, RECORD, Volumes};
use crate::disk_state::{BrokenDisks, HostDisks};
use crate::{mount_table, records};

/// The note in the folder of a volume with the boot in which the agent has mounted `_data`. It is empty while the agent has no mount there.
pub(super) const MOUNT_NOTE: &str = "mounted";
/// The ending of the empty note which says that a volume lies on a disk at the folder of all volumes.
const SHARED_DISK_NOTE: &str = "disk";

/// Two threads must not write a [`DiskRecord`] at the same time.
static WRITING: Mutex<()> = Mutex::new(());

/// The disks that a volume needs on this node.
#[derive(Default, Serialize, Deserialize)]
struct DiskRecord {
    /// Relative to the folder of the volume.
    mount_points: BTreeSet<PathBuf>,
}

/// Whether a folder has more than a new file system has.
fn has_files(folder: &Path) -> Result<bool, String> {
    Ok(names_in(folder)?.iter().any(|name| name != "lost+found"))
}

/// Refuses an empty disk that hides the files of a volume. `data` leads to them from the parent of the mount point.
fn check_nothing_hidden(mount_point: &Path, data: &Path) -> Result<(), String> {
    // Such a clone lacks the mounts in the folder. A kernel that refuses it shows nothing that is hidden.
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let parent = mount_point.parent().unwrap_or(mount_point);
    let Ok(bare) = open_tree(rustix::fs::CWD, parent, flags) else {
        return Ok(());
    };
    let hidden = PathBuf::from(format!("/proc/self/fd/{}", bare.as_raw_fd())).join(data);
    if has_files(&hidden)? && !has_files(mount_point)? {
        return Err(format!(
            "the empty disk at {} hides its files: unmount the disk, move the files onto it, and mount it again",
            mount_point.display()
        ));
    }
    Ok(())
}

impl Volumes {
    /// Notes whether the agent has a mount at `_data`. This comes before a mount, and after an unmount.
    pub(super) fn note_mount(&self, name: &str, is_mounted: bool) -> io::Result<()> {
        let boot = if is_mounted { boot_id() } else { String::new() };
        records::write_note(&self.folder_of(name).join(MOUNT_NOTE), &boot)
    }

    /// Whether a mount at `_data` is that of the agent.
    pub(super) fn owns_mount(&self, name: &str) -> bool {
        match records::read_note(&self.folder_of(name).join(MOUNT_NOTE)) {
            Ok(Some(boot)) if !boot.is_empty() => boot == boot_id(),
            Ok(Some(_)) if !self.is_note_outdated(name) => false,
            // Earlier releases wrote no note, and mounted only what a driver or options describe.
            Ok(_) => self.get(name).is_some_and(|record| record.is_mount()),
            Err(_) => false,
        }
    }

    /// Whether an earlier release may have mounted the volume since the note was written. Each of its mounts writes only the record.
    fn is_note_outdated(&self, name: &str) -> bool {
        let written = |file: &str| fs::metadata(self.folder_of(name).join(file)).and_then(|m| m.modified());
        matches!((written(MOUNT_NOTE), written(RECORD)), (Ok(note), Ok(record)) if note < record)
    }

    /// The mount points of the operator, relative to the folder of the volume.
    fn disks(&self, name: &str) -> Result<BTreeSet<PathBuf>, String> {
        let mut all = mount_table::mount_points_in(&self.folder_of(name)).map_err(|e| e.to_string())?;
        if all.contains(Path::new(DATA)) && self.owns_mount(name) {
            all.retain(|at| !at.starts_with(DATA));
        }
        Ok(all)
    }

    fn full_path(&self, name: &str, mount_point: &Path) -> PathBuf {
        self.folder_of(name).join(mount_point).components().collect()
    }

    /// The record is outside of the folder of the volume, which may be on the disk. No volume has a name with a dot in front.
    fn disk_folder(&self, name: &str) -> PathBuf {
        self.root.join(".disks").join(name)
    }

    fn disk_file(&self, name: &str) -> PathBuf {
        self.disk_folder(name).join("disks.json")
    }

    /// The folders that may lie on a disk of their own, each with its volume: the folder of all volumes without a name, and each
    /// disk of an operator at the folder of a volume or at its files.
    pub(crate) fn disk_folders(&self, host: &HostDisks) -> Vec<(PathBuf, String)> {
        let root = host.without_links(&self.root);
        let of_operator = |at: &&Path| {
            let mut parts = at.strip_prefix(&root).ok()?.iter();
            let (name, rest) = (parts.next()?.to_str()?, parts.as_path());
            let is_own = rest.as_os_str().is_empty() || rest == Path::new(DATA) && !self.owns_mount(name);
            is_own.then(|| (at.to_path_buf(), name.to_owned()))
        };
        let own = Vec::from_iter(host.mount_points().iter().filter_map(of_operator));
        [(root, String::new())].into_iter().chain(own).collect()
    }

    pub(crate) fn is_data_folder_broken(&self) -> bool {
        self.broken.lock().has_data_folder
    }

    pub(crate) fn set_broken_disks(&self, disks: BrokenDisks) {
        let mut known = self.broken.lock();
        if *known != disks {
            *known = disks;
            self.changes.send_replace(());
        }
    }

    /// Why nothing can be written to the folder of a volume. The disk of all volumes counts only for those without one of their own.
    pub(crate) fn why_disk_is_broken(&self, name: &str) -> Option<String> {
        let broken = self.broken.lock().of_volumes.clone();
        let has_own = || self.disks(name).is_ok_and(|own| own.contains(Path::new("")));
        let shared = || {
            broken
                .iter()
                .find(|disk| disk.volume.is_empty())
                .filter(|_| !has_own())
        };
        let disk = broken.iter().find(|disk| disk.volume == name).or_else(shared)?;
        Some(format!("the disk at {} {}", disk.path, disk.fault))
    }

    /// Whether the node remembers a disk of a volume. Nothing else may be left of the volume while this disk is not mounted.
    pub(crate) fn remembers_disk(&self, name: &str) -> bool {
        model::spec::check_name("volume", name).is_ok() && self.disk_file(name).exists()
    }

    fn needed_disks(&self, name: &str) -> Result<BTreeSet<PathBuf>, String> {
        let record = records::read_json::<DiskRecord>(&self.disk_file(name));
        let record = record
            .map_err(|damage| format!("{damage}: mount all disks of the volume, and delete this file"))?;
        Ok(record.unwrap_or_default().mount_points)
    }

    /// Checks that all disks which the volume has had on this node are mounted, and that no empty one hides its folder.
    pub(super) fn check_disks(&self, name: &str) -> Result<(), String> {
        // Such a disk hides the records too, so the next start would create the volume anew.
        let folder = self.folder_of(name);
        if folder.is_dir() && !has_files(&folder)? {
            check_nothing_hidden(&folder, &Path::new(name).join(DATA))?;
        }
        let needed = self.needed_disks(name)?;
        if needed.is_empty() {
            return Ok(());
        }
        let mounted = self.disks(name)?;
        needed.difference(&mounted).next().map_or(Ok(()), |missing| {
            Err(format!(
                "its disk is not mounted at {}: mount it. To go on without this disk, put its files into that folder or remove the folder, \
                 and then delete {}",
                self.full_path(name, missing).display(),
                self.disk_file(name).display()
            ))
        })
    }

    /// Remembers the disks of a volume that has data on this node, unless one hides that data.
    pub(super) fn remember_disks(&self, name: &str) -> Result<(), String> {
        self.note_shared_disk(name);
        let mut mount_points = self.disks(name)?;
        if mount_points.is_empty() {
            return Ok(());
        }
        // The agent may have unmounted its own file system since the mounts were read.
        if self.get(name).is_some_and(|record| record.is_mount()) {
            mount_points.retain(|at| !at.starts_with(DATA));
        }
        if mount_points.contains(Path::new(DATA)) {
            check_nothing_hidden(&self.path(name), Path::new(DATA))?;
        }
        let _turn = WRITING.lock();
        let (known, file) = (self.needed_disks(name)?, self.disk_file(name));
        if mount_points.is_subset(&known) {
            return Ok(());
        }
        mount_points.extend(known);
        records::create_folder(&self.disk_folder(name))
            .and_then(|()| records::write_json(&file, &DiskRecord { mount_points }))
            .map_err(failed("write", &file))
    }

    /// Whether the folder of all volumes is on another disk than the data folder.
    fn has_shared_disk(&self) -> bool {
        let device = |path: &Path| Some(path.metadata().ok()?.dev());
        device(&self.root).is_some_and(|own| Some(own) != self.root.parent().and_then(device))
    }

    /// Notes whether a volume lies on such a disk. The note only improves advice, so its failure stops nothing.
    fn note_shared_disk(&self, name: &str) {
        let note = self.outer_file(name, SHARED_DISK_NOTE);
        let noted = match (self.has_shared_disk(), note.exists()) {
            (true, false) => {
                records::create_folder(&note.with_file_name("")).and_then(|()| fs::write(&note, ""))
            }
            (false, true) => fs::remove_file(&note),
            (true, true) | (false, false) => Ok(()),
        };
        if let Err(error) = noted {
            tracing::debug!(%error, "cannot change {}", note.display());
        }
    }

    /// The place at which a volume had a disk, and has none now: a disk of its own, that of all volumes, or one behind a link.
    pub(super) fn missing_disk(&self, name: &str) -> Option<PathBuf> {
        if let Some(link) = self.path(name).ancestors().find(|at| is_broken_link(at)) {
            return fs::read_link(link).ok();
        }
        if self.outer_file(name, SHARED_DISK_NOTE).exists() && !self.has_shared_disk() {
            return Some(self.root.clone());
        }
        let (needed, mounted) = (self.needed_disks(name).ok()?, self.disks(name).ok()?);
        needed
            .difference(&mounted)
            .next()
            .map(|at| self.full_path(name, at))
    }

    /// Forgets the mounts of a volume that is removed.
    pub(super) fn forget_disks(&self, name: &str) -> io::Result<()> {
        unless_missing(fs::remove_file(self.folder_of(name).join(MOUNT_NOTE)))?;
        unless_missing(fs::remove_file(self.outer_file(name, SHARED_DISK_NOTE)))?;
        unless_missing(fs::remove_dir_all(self.disk_folder(name))).map(drop)
    }

    /// A disk at `_data` or in it. The folder cannot be renamed or replaced then.
    pub(super) fn disk_in_data(&self, name: &str) -> Result<Option<String>, String> {
        let found = self.disks(name)?.into_iter().find(|at| at.starts_with(DATA));
        Ok(found.map(|at| self.full_path(name, &at).display().to_string()))
    }

    /// Refuses a removal that would reach the files on a disk of the operator.
    pub(crate) fn check_removable(&self, name: &str) -> Result<(), String> {
        self.disks(name)?.last().map_or(Ok(()), |at| {
            Err(format!(
                "a disk is mounted at {}: unmount it first. Its files stay on it",
                self.full_path(name, at).display()
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use agent_core::volume_upkeep::DataFolder;
    use causes::chain;
    use model::object::{VolumeClaim, VolumeRole};
    use model::{TaskId, Timestamp};

    use super::super::{VolumeRecord, mount};
    use super::*;

    fn record() -> VolumeRecord {
        VolumeRecord {
            name: "data".into(),
            mounts: true,
            ..VolumeRecord::default()
        }
    }

    #[test]
    fn a_disk_of_the_operator_is_not_unmounted_or_emptied_and_its_absence_is_no_empty_volume() {
        for place in ["data", "data/_data", "data/_data/wal"] {
            let dir = tempfile::tempdir().unwrap();
            let (disk, at) = (dir.path().join("disk"), dir.path().join("volumes").join(place));
            let volumes = Volumes::new(dir.path().join("volumes"));
            for folder in [&disk, &at] {
                fs::create_dir_all(folder).unwrap();
            }
            rustix::mount::mount_bind(&disk, &at).expect("this test needs root");
            let claim = VolumeClaim {
                name: "data".into(),
                epoch: 1,
                role: VolumeRole::Create,
            };
            volumes.claim(&record(), &claim, Timestamp(1)).unwrap();
            volumes.mount(&record(), TaskId(1), &|_| false).unwrap();
            fs::write(at.join("rows"), "1").unwrap();
            volumes.release("data", TaskId(1), &|_| false);
            let shown = at.display().to_string();
            assert!(
                volumes
                    .remove("data", true)
                    .unwrap_err()
                    .to_string()
                    .contains(&shown)
            );
            assert!(at.join("rows").exists(), "{place}");
            assert_eq!(volumes.look("data").disk.is_some(), place != "data");
            assert_eq!(volumes.missing_disk("data"), None);

            mount::unmount(&at).unwrap();
            assert_eq!(volumes.missing_disk("data").as_ref(), Some(&at));
            assert!(
                volumes
                    .why_not_ready(&claim, Timestamp(1))
                    .unwrap()
                    .contains(&shown)
            );
            volumes.claim(&record(), &claim, Timestamp(1)).unwrap_err();
            volumes.ensure(&record()).unwrap_err();
            assert!(chain(volumes.mount(&record(), TaskId(2), &|_| false).unwrap_err()).contains(&shown));
            assert!(matches!(volumes.look("data").folder, DataFolder::Unreadable(_)));
            assert_eq!(fs::read_dir(&at).unwrap().count(), 0, "{place}");

            volumes.remove("data", false).unwrap();
            assert!(disk.join("rows").exists() && !volumes.remembers_disk("data"));
        }
    }

    #[test]
    fn a_missing_disk_is_found_behind_a_link_and_at_the_folder_of_all_volumes() {
        let dir = tempfile::tempdir().unwrap();
        let (root, disk) = (dir.path().join("volumes"), dir.path().join("disk"));
        let volumes = Volumes::new(root.clone());
        volumes.ensure(&record()).unwrap();
        assert_eq!(volumes.missing_disk("data"), None);

        std::os::unix::fs::symlink(&disk, volumes.folder_of("linked")).unwrap();
        assert_eq!(volumes.missing_disk("linked"), Some(disk));

        let note = volumes.outer_file("data", SHARED_DISK_NOTE);
        fs::create_dir_all(note.parent().unwrap()).unwrap();
        fs::write(note, "").unwrap();
        assert_eq!(volumes.missing_disk("data"), Some(root));
    }

    #[test]
    fn an_empty_disk_over_the_files_is_no_empty_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"));
        let (disk, data) = (dir.path().join("disk"), volumes.path("data"));
        volumes.ensure(&record()).unwrap();
        fs::write(data.join("rows"), "1").unwrap();
        fs::create_dir_all(disk.join("lost+found")).unwrap();
        rustix::mount::mount_bind(&disk, &data).expect("this test needs root");
        let start = || volumes.mount(&record(), TaskId(1), &|_| false).map_err(chain);
        let (empty, is_remembered) = (start(), volumes.remembers_disk("data"));
        fs::write(disk.join("rows"), "1").unwrap();
        let filled = start();
        mount::unmount(&data).unwrap();
        assert!(empty.unwrap_err().contains("hides its files") && !is_remembered);
        assert_eq!(filled, Ok(()));
    }

    #[test]
    fn an_empty_disk_over_the_whole_folder_gets_no_new_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"));
        let (disk, folder) = (dir.path().join("disk"), volumes.folder_of("data"));
        volumes.ensure(&record()).unwrap();
        fs::write(volumes.path("data").join("rows"), "1").unwrap();
        fs::create_dir_all(disk.join("lost+found")).unwrap();
        rustix::mount::mount_bind(&disk, &folder).expect("this test needs root");
        let created = volumes.ensure(&record());
        mount::unmount(&folder).unwrap();
        assert!(chain(created.unwrap_err()).contains("hides its files"));
        assert_eq!(names_in(&disk).unwrap(), ["lost+found"]);
        volumes.ensure(&record()).unwrap();
    }

    #[test]
    fn the_agent_knows_its_mounts_after_a_restart_and_an_upgrade() {
        let dir = tempfile::tempdir().unwrap();
        let start = || Volumes::new(dir.path().to_owned());
        let options = [("type", "tmpfs"), ("device", "tmpfs")].map(|(k, v)| (k.to_owned(), v.to_owned()));
        let record = VolumeRecord {
            options: options.into(),
            ..record()
        };
        let data = start().path("data");
        start().ensure(&record).unwrap();
        for has_note in [true, false] {
            start().mount(&record, TaskId(1), &|_| false).unwrap();
            if !has_note {
                fs::remove_file(dir.path().join("data").join(MOUNT_NOTE)).unwrap();
            }
            start().release("data", TaskId(1), &|_| false);
            assert!(!mount_table::is_mounted(&data).unwrap());
        }
        // After a downgrade, the earlier release mounts the volume and leaves the empty note as it is.
        start().mount(&record, TaskId(1), &|_| false).unwrap();
        let note = fs::File::create(dir.path().join("data").join(MOUNT_NOTE)).unwrap();
        note.set_modified(std::time::UNIX_EPOCH).unwrap();
        start().release("data", TaskId(1), &|_| false);
        assert!(!mount_table::is_mounted(&data).unwrap());

        rustix::mount::mount_bind(&data, &data).unwrap();
        start().release("data", TaskId(1), &|_| false);
        mount::unmount(&data).expect("the mount of the operator is still there");
    }
}
