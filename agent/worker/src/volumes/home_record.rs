//! The file `home.json`: the epoch of the folder that tasks use, its seal, and how far its arrival or departure is.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::{fs, io};

use agent_core::volume_upkeep::EpochGap;
use serde::{Deserialize, Serialize};

use super::Volumes;
use crate::records;

/// So many gaps fit into the one sector of a sealed record.
const GAPS_MAX: usize = 4;
/// The gaps of eight epochs. A standby is replaced long before it has missed so many moves.
const KEPT_GAPS_MAX: usize = 8 * GAPS_MAX;

/// The file `gaps.json`: the gaps of the folders from which the folder or the copy of this node descends.
#[derive(Default, Serialize, Deserialize)]
struct GapsRecord {
    gaps: Vec<EpochGap>,
}

/// The record beside the folder of a volume whose home this node is or was.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct HomeRecord {
    pub(super) epoch: u64,
    pub(super) was_reset: bool,
    /// When the folder got this epoch, in the time of the cluster.
    #[serde(default)]
    pub(super) since_ms: u64,
    /// The time of the last moment that a round or a seal has given out.
    pub(super) last_moment_ms: Option<u64>,
    /// Pairs of times between which this folder has given out no moment.
    #[serde(default)]
    pub(super) gaps: Vec<(u64, u64)>,
    pub(super) seal: Option<SealRecord>,
    #[serde(default)]
    pub(super) stage: FolderStage,
    /// Whether the files came without the labels of the volume. The first task gives them.
    #[serde(default)]
    pub(super) needs_labels: bool,
}

/// A later state of `home.json` that its disk has not taken. It lies in the data folder of the node.
#[derive(Serialize, Deserialize)]
struct SpareRecord {
    /// The [`HomeRecord::version`] of the file that this record replaces. It says nothing about a later one.
    replaces: (u64, u64, Option<u64>),
    home: HomeRecord,
}

impl HomeRecord {
    fn version(&self) -> (u64, u64, Option<u64>) {
        (self.epoch, self.since_ms, self.last_moment_ms)
    }

    /// After a reboot, a broken disk may show an earlier version than its cache had.
    fn is_at_or_before(&self, (epoch, since_ms, last_moment_ms): (u64, u64, Option<u64>)) -> bool {
        (self.epoch, self.since_ms) == (epoch, since_ms) && self.last_moment_ms <= last_moment_ms
    }

    /// Records a moment, and the gap before it. Short and old gaps go first, because a disk that was put back leaves a long one.
    pub(super) fn give_out(&mut self, at_ms: u64) {
        if self.last_moment_ms >= Some(at_ms) {
            return;
        }
        self.gaps.sort_by_key(|(from, to)| {
            let (length, age) = (to.saturating_sub(*from), at_ms.saturating_sub(*from));
            Reverse(u128::from(length).pow(2) / u128::from(age.max(1)))
        });
        self.gaps.truncate(GAPS_MAX - 1);
        // The first gap has no beginning: a disk from before the volume's first task makes the folder of this epoch a second time.
        self.gaps.push((self.last_moment_ms.unwrap_or(0), at_ms));
        self.last_moment_ms = Some(at_ms);
    }
}

/// Nothing writes to a folder with this record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SealRecord {
    pub(super) handover: u64,
    pub(super) at_ms: u64,
    /// Empty until it is computed.
    pub(super) checksum: String,
}

/// A rename cannot change the record too. So the record announces it first, and the folders show whether it has happened.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FolderStage {
    /// The folder with this path, below the folder of the volume, is renamed to `_data`.
    Arriving(PathBuf),
    #[default]
    Here,
    /// `_data` is renamed to a copy or a snapshot.
    Leaving,
    /// A later folder `_data` has nothing to do with the epoch.
    Gone,
}

/// What is at the place `_data`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DataPresence {
    Missing,
    Empty,
    Files,
}

impl Volumes {
    pub(super) fn home_file(&self, name: &str) -> PathBuf {
        self.root.join(name).join("home.json")
    }

    /// Reads what is at `_data`, and its record. A departure that has happened shows as [`FolderStage::Gone`].
    pub(super) fn read_home(&self, name: &str) -> Result<(DataPresence, Option<HomeRecord>), String> {
        let mut home = records::read_json::<HomeRecord>(&self.home_file(name)).map_err(|e| e.to_string())?;
        if let Some(own) = &mut home
            && let Some(spare) =
                records::read_link::<SpareRecord>(&self.spare_file(name)).map_err(|e| e.to_string())?
            && own.is_at_or_before(spare.replaces)
        {
            *own = spare.home;
        }
        let presence = match fs::read_dir(self.path(name)).map(|mut entries| entries.next()) {
            Ok(Some(_)) => DataPresence::Files,
            Ok(None) => DataPresence::Empty,
            Err(e) if e.kind() == io::ErrorKind::NotFound => DataPresence::Missing,
            Err(e) => return Err(format!("cannot read {}: {e}", self.path(name).display())),
        };
        if let Some(home) = &mut home
            && home.stage == FolderStage::Leaving
            && presence != DataPresence::Files
        {
            home.stage = FolderStage::Gone;
        }
        Ok((presence, home))
    }

    /// The record of a folder that exists and has its epoch.
    pub(super) fn claimed(&self, name: &str) -> Result<Option<HomeRecord>, String> {
        let (presence, home) = self.read_home(name)?;
        let is_here = |home: &HomeRecord| matches!(home.stage, FolderStage::Here | FolderStage::Leaving);
        Ok(home.filter(|home| is_here(home) && presence != DataPresence::Missing))
    }

    pub(super) fn gaps_file(&self, name: &str) -> PathBuf {
        self.root.join(name).join("gaps.json")
    }

    /// The gaps of the folder that tasks use, and those of earlier epochs.
    pub(crate) fn gaps(&self, name: &str) -> Result<Vec<EpochGap>, String> {
        Ok(self
            .claimed(name)?
            .map(|home| self.gaps_up_to(name, &home))
            .unwrap_or_default())
    }

    /// The gaps of a record, and those of earlier epochs. With a damaged file, each copy of an earlier epoch may have lost writes.
    pub(super) fn gaps_up_to(&self, name: &str, home: &HomeRecord) -> Vec<EpochGap> {
        let mut gaps = match records::read_json::<GapsRecord>(&self.gaps_file(name)) {
            Ok(kept) => kept.unwrap_or_default().gaps,
            Err(damage) => {
                tracing::warn!(
                    volume = name,
                    "{damage}, so copies of earlier epochs become diverged copies: remove the file when all standbys are up to date"
                );
                vec![(home.epoch.saturating_sub(1), 0, u64::MAX)]
            }
        };
        gaps.retain(|(epoch, ..)| *epoch < home.epoch);
        gaps.extend(home.gaps.iter().map(|(from, to)| (home.epoch, *from, *to)));
        gaps
    }

    /// Stores the newest gaps for a later epoch on this node. A failure, as on a full disk, must not keep the volume from its tasks.
    pub(crate) fn keep_gaps(&self, name: &str, mut gaps: Vec<EpochGap>) {
        if gaps.is_empty() {
            return;
        }
        gaps.sort_by_key(|gap| Reverse(*gap));
        gaps.truncate(KEPT_GAPS_MAX);
        let file = self.gaps_file(name);
        if let Err(error) = records::write_json(&file, &GapsRecord { gaps }) {
            tracing::warn!(volume = name, %error, "cannot write {}", file.display());
        }
    }

    /// Whether a take has renamed its source, and has not finished the record yet.
    pub(super) fn has_arrived(&self, name: &str, home: &HomeRecord) -> bool {
        let is_gone = |source| matches!(self.root.join(name).join(source).try_exists(), Ok(false));
        matches!(&home.stage, FolderStage::Arriving(source) if is_gone(source)) && self.path(name).exists()
    }

    /// Stores the record, and wakes those who wait for a change.
    pub(super) fn write_home(&self, name: &str, home: &HomeRecord) -> io::Result<()> {
        self.write_home_file(name, home)?;
        self.changes.send_replace(());
        Ok(())
    }

    pub(super) fn write_home_file(&self, name: &str, home: &HomeRecord) -> io::Result<()> {
        records::write_sector(&self.home_file(name), home)?;
        self.forget_spare(name)
    }

    /// A file about a volume outside of the folder of all volumes, which may be a disk of its own.
    pub(super) fn outer_file(&self, name: &str, kind: &str) -> PathBuf {
        self.root
            .with_file_name("volume-notes")
            .join(format!("{name}.{kind}"))
    }

    fn spare_file(&self, name: &str) -> PathBuf {
        self.outer_file(name, "home")
    }

    /// Stores a record whose seal has changed: beside the folder, or else as a [`SpareRecord`], if that is allowed.
    pub(super) fn write_seal(&self, name: &str, home: &HomeRecord, allows_spare: bool) -> io::Result<()> {
        let stored = || {
            Some(
                records::read_json::<HomeRecord>(&self.home_file(name))
                    .ok()??
                    .version(),
            )
        };
        let before = stored();
        let Err(error) = self.write_home_file(name, home) else {
            return Ok(());
        };
        // If only the sync has failed, a reboot may show either version.
        let replaces = before
            .filter(|_| allows_spare && stored() == before)
            .ok_or(error)?;
        let (file, home) = (self.spare_file(name), home.clone());
        records::create_folder(&file.with_file_name(""))?;
        records::write_link(&file, &SpareRecord { replaces, home })
    }

    fn forget_spare(&self, name: &str) -> io::Result<()> {
        let file = self.spare_file(name);
        // A read-only disk refuses even the removal of a missing file.
        if file.is_symlink() {
            fs::remove_file(&file)?;
            files::sync_parent(&file)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_gap_outlasts_many_rounds_and_no_gap_has_a_moment() {
        let mut home = HomeRecord::default();
        let moments = Vec::from_iter((1..9).chain([3]).chain(400..900).map(|round| round * 10_000_u64));
        for at in &moments {
            home.give_out(*at);
        }
        assert!(home.gaps.contains(&(80_000, 4_000_000)));
        for (from, to) in &home.gaps {
            assert!(!moments.iter().any(|at| from < at && at < to));
        }
    }

    #[test]
    fn a_new_folder_has_given_out_no_moment_before_its_own_start() {
        let mut home = HomeRecord {
            since_ms: 1_700_000_000_000,
            ..HomeRecord::default()
        };
        (1..100).for_each(|round| home.give_out(home.since_ms + round * 60_000));
        assert!(home.gaps.contains(&(0, home.since_ms + 60_000)));
    }

    #[test]
    fn a_spare_record_replaces_earlier_versions_of_its_folder() {
        for (epoch, last, applies) in [(1, 4, true), (1, 5, true), (1, 6, false), (2, 4, false)] {
            let own = HomeRecord {
                epoch,
                last_moment_ms: Some(last),
                ..HomeRecord::default()
            };
            assert_eq!(own.is_at_or_before((1, 0, Some(5))), applies);
        }
    }

    #[test]
    fn damaged_gaps_are_not_missing_gaps() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().to_owned());
        let home = HomeRecord {
            epoch: 3,
            gaps: vec![(5, 9)],
            ..HomeRecord::default()
        };
        assert_eq!(volumes.gaps_up_to("data", &home), [(3, 5, 9)]);
        fs::create_dir(dir.path().join("data")).unwrap();
        fs::write(volumes.gaps_file("data"), "").unwrap();
        assert_eq!(volumes.gaps_up_to("data", &home), [(2, 0, u64::MAX), (3, 5, 9)]);
    }
}
