//! Tells whether anything was written to the volume of an image since it got the files of that image.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use model::object::Moment;
use model::spec::IMAGE_VOLUME_LABEL;
use serde::{Deserialize, Serialize};
use volume_copies::WholeCopy;

use super::{VolumeRecord, Volumes, is_empty, label_of};
use crate::records;

/// A volume with more names counts as written. The node looks at all of them every few seconds.
const NAMES_MAX: usize = 1_000;

/// A sum over the names in a folder. Each write raises a ctime, and no program can set one back.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChangeTimes {
    pub(super) names: usize,
    bytes: u64,
    nanoseconds: i64,
}

/// A text that changes with each write in a folder. `None`: the folder cannot be read.
pub(crate) fn mark_of_files(folder: &Path) -> Option<String> {
    let sum = change_times(folder, usize::MAX).ok()??;
    Some(format!("{}-{}-{:x}", sum.names, sum.bytes, sum.nanoseconds))
}

/// The record of a copy that its home has offered as unwritten.
#[derive(Serialize, Deserialize)]
struct UnwrittenCopy {
    contents: WholeCopy,
}

/// `None` if the folder has more than `most` names.
pub(super) fn change_times(root: &Path, most: usize) -> io::Result<Option<ChangeTimes>> {
    let (mut sum, mut open) = (ChangeTimes::default(), vec![root.to_owned()]);
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let facts = entry.metadata()?;
            let ctime = (facts.ctime().wrapping_mul(1_000_000_000)).wrapping_add(facts.ctime_nsec());
            sum.names += 1;
            sum.bytes = sum.bytes.wrapping_add(facts.len());
            sum.nanoseconds = sum.nanoseconds.wrapping_add(ctime);
            if sum.names > most {
                return Ok(None);
            }
            open.extend(facts.is_dir().then(|| entry.path()));
        }
    }
    Ok(Some(sum))
}

impl Volumes {
    fn fill_file(&self, name: &str) -> PathBuf {
        self.root.join(name).join("filled.json")
    }

    /// Remembers the files that a volume has just got from its image. After an error, they count as written.
    pub(super) fn note_fill(&self, name: &str) {
        if self.get(name).is_some_and(|record| is_of_image(&record)) {
            self.note_unwritten(name);
        }
    }

    /// The file is in the folder of the copy, so it is deleted with the copy.
    fn unwritten_copy_file(&self, name: &str) -> PathBuf {
        self.copy_folder(name).join("unwritten.json")
    }

    /// Remembers that the home has offered these contents as unwritten. After an error, they count as written.
    pub(crate) fn note_unwritten_copy(&self, name: &str, moment: Moment, checksum: &str) {
        let contents = WholeCopy {
            label: label_of(moment),
            checksum: checksum.to_owned(),
        };
        if let Err(error) = records::write_json(&self.unwritten_copy_file(name), &UnwrittenCopy { contents })
        {
            tracing::warn!(volume = name, %error, "cannot record that a copy has only the files of an image");
        }
    }

    /// The contents of [`Self::note_unwritten_copy`]. The copy may have got other contents since.
    pub(super) fn unwritten_copy(&self, name: &str) -> Option<WholeCopy> {
        let record: UnwrittenCopy = records::read_json(&self.unwritten_copy_file(name)).ok()??;
        Some(record.contents)
    }

    /// Remembers the present files of a volume as those of its image. The caller keeps all writers away.
    pub(super) fn note_unwritten(&self, name: &str) {
        if let Ok(Some(sum)) = change_times(&self.path(name), NAMES_MAX)
            && sum.names > 0
            && let Err(error) = records::write_json(&self.fill_file(name), &sum)
        {
            tracing::warn!(volume = name, %error, "cannot record the files that a volume got from its image");
        }
        self.changes.send_replace(());
    }

    /// The epoch of the volume of an image, if it certainly has nothing but the files of that image. Zero: the folder has no epoch.
    pub(crate) fn unwritten_epoch(&self, record: &VolumeRecord) -> Option<u64> {
        // Without its disk, the folder of a volume looks empty.
        if !is_of_image(record) || self.remembers_disk(&record.name) {
            return None;
        }
        // The epoch is read first, because a folder with data may arrive during the look.
        let epoch = self.epoch_start(&record.name).map_or(0, |start| start.epoch);
        let path = self.path(&record.name);
        let is_as_filled = || {
            let filled = records::read_json::<ChangeTimes>(&self.fill_file(&record.name));
            let filled = filled.ok().flatten();
            filled.is_some_and(|sum| change_times(&path, sum.names).is_ok_and(|now| now == Some(sum)))
        };
        (is_empty(&path) || is_as_filled()).then_some(epoch)
    }
}

fn is_of_image(record: &VolumeRecord) -> bool {
    record.labels.contains_key(IMAGE_VOLUME_LABEL) && !record.is_mount()
}

#[cfg(test)]
mod tests {
    use model::object::VolumeContent::{Files, Unwritten};

    use super::*;

    #[test]
    fn the_files_of_an_image_are_no_writes() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().to_owned());
        let record = VolumeRecord {
            name: "data".into(),
            labels: [(IMAGE_VOLUME_LABEL.to_owned(), "web".to_owned())].into(),
            ..VolumeRecord::default()
        };
        volumes.ensure(&record).unwrap();
        assert_eq!(
            volumes.contents().unwrap()["data"].content,
            Unwritten { epoch: 0 }
        );
        let file = volumes.path("data").join("etc/settings");
        let copy = |folder: &Path| fs::create_dir(folder.join("etc")).and_then(|()| fs::write(&file, "a"));
        volumes.fill("data", copy).unwrap();
        assert_eq!(
            volumes.contents().unwrap()["data"].content,
            Unwritten { epoch: 0 }
        );
        fs::write(&file, "ab").unwrap();
        assert_eq!(volumes.contents().unwrap()["data"].content, Files);
    }
}
