//! The record that says what the files of a replica are, and the manifest that it names.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use rustix::fs::{AtFlags, CWD};
use serde::{Deserialize, Serialize};

use crate::entry::FolderTotals;
use crate::error::{Attempt, CopyError, Result};
use crate::manifest::{FolderManifest, HashFile, RecordFile};
use crate::progress::spread;
use crate::tree::descriptor_path;

pub(crate) const FILES: &str = "files";
pub(crate) const STATE: &str = "state.json";
/// This file exists after a reader has found a wrong block.
pub(crate) const DAMAGE_MARK: &str = "damaged";
const MANIFEST_PARTS: [&str; 3] = ["entries", "notes", "hashes"];

/// The caller's name for one state of a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct CopyLabel {
    /// The epoch of the volume.
    pub epoch: u64,
    /// Milliseconds since 1970.
    pub at_ms: u64,
}

/// The contents of a whole copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeCopy {
    /// The state of the source that the copy has.
    pub label: CopyLabel,
    /// The hash over all names, properties and data, in hexadecimal digits.
    pub checksum: String,
}

/// What a replica has on its disk.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// The contents of the files; absent: they are incomplete, half patched or damaged.
    pub whole: Option<WholeCopy>,
    /// The contents that [`crate::Replica::apply`] will give. If `whole` is absent, a crash has interrupted that call.
    pub staged: Option<WholeCopy>,
    /// The label with which the replica was last whole.
    pub last_whole: Option<CopyLabel>,
    /// The counts and sizes after the last complete pass.
    pub totals: FolderTotals,
    /// When [`crate::Replica::verify`] last began to read all bytes and found them right, in milliseconds since 1970. Renewals and pulls
    /// keep it, because they hash what they write. Damage ends it.
    pub proven_at_ms: Option<u64>,
    /// Whether the files are a snapshot of btrfs. It takes more space with each block that the live folder overwrites.
    #[serde(default)]
    pub is_snapshot: bool,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct ReplicaState {
    #[serde(flatten)]
    pub status: ReplicaStatus,
    /// The number in the names of the manifest's files.
    pub generation: u64,
    /// The checksums of the manifest's entries and notes; absent: it must not be used.
    pub manifest: Option<[String; 2]>,
    /// The boot in which files were changed and not synced. After a power cut, their stamps prove nothing.
    pub unsynced_in: Option<String>,
    /// The boot in which the stamps of live files were taken.
    pub renewed_in: Option<String>,
}

/// The kernel's name for this boot; empty: it is not known.
pub(crate) fn boot() -> &'static str {
    static BOOT: OnceLock<String> = OnceLock::new();
    BOOT.get_or_init(|| {
        fs::read_to_string("/proc/sys/kernel/random/boot_id")
            .unwrap_or_default()
            .trim()
            .to_owned()
    })
}

pub(crate) fn checksums(manifest: &FolderManifest) -> [String; 2] {
    [manifest.checksum(), manifest.notes.checksum.to_string()]
}

/// Makes the next pull or renewal read all bytes of a replica, and replace those that differ.
pub(crate) fn mark_damaged(folder: &Path) -> Result<()> {
    let mark = folder.join(DAMAGE_MARK);
    fs::write(&mark, "")
        .and_then(|()| files::sync_parent(&mark))
        .at("create", folder, DAMAGE_MARK.as_bytes())
}

pub(crate) fn remove_file(folder: &Path, name: &str) -> Result<()> {
    match fs::remove_file(folder.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.at("remove", folder, name.as_bytes()),
    }
}

/// Syncs a file without a name, and gives it one. The caller syncs the folder.
pub(crate) fn keep_file(file: &File, folder: &Path, name: &str) -> Result<()> {
    file.sync_all().at("sync", folder, name.as_bytes())?;
    remove_file(folder, name)?;
    let (from, to) = (descriptor_path(file.as_fd()), folder.join(name));
    rustix::fs::linkat(CWD, from, CWD, to, AtFlags::SYMLINK_FOLLOW).at("create", folder, name.as_bytes())
}

/// The status of the replica in `folder`, which is not whole while it has a mark of damage.
pub(crate) fn visible_status(folder: &Path, mut status: ReplicaStatus) -> ReplicaStatus {
    if folder.join(DAMAGE_MARK).exists() {
        (status.whole, status.staged, status.proven_at_ms) = (None, None, None);
    }
    status
}

impl ReplicaState {
    /// `None`: the file is missing.
    pub(crate) fn read(folder: &Path) -> Result<Option<Self>> {
        match fs::read(folder.join(STATE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            // Without its label, nobody can tell whether the files may be overwritten.
            text => serde_json::from_slice(&text.at("read", folder, STATE.as_bytes())?)
                .map(Some)
                .map_err(|_| CopyError::StateUnreadable(folder.join(STATE))),
        }
    }

    pub(crate) fn write(&self, folder: &Path) -> Result<()> {
        let text = serde_json::to_vec_pretty(self).expect("the state has only texts and numbers");
        let (path, temporary) = (folder.join(STATE), folder.join("state.new"));
        files::replace(&path, temporary, files::PRIVATE, &text, files::AfterPowerCut::New)
            .at("write", &path, b"")
    }

    /// Whether the stamps of live files in the manifest are from this boot. A power cut can keep a write and lose its ctime.
    pub(crate) fn has_live_stamps(&self) -> bool {
        self.renewed_in.as_deref() == Some(boot())
    }

    /// Whether the stored manifest has the same entries.
    pub(crate) fn has_entries_of(&self, manifest: &FolderManifest) -> bool {
        (self.manifest.as_ref()).is_some_and(|[entries, _]| *entries == manifest.checksum())
    }

    /// `None`: the manifest is missing or damaged.
    pub(crate) fn read_manifest(&self, folder: &Path) -> Option<FolderManifest> {
        let open = |part| {
            File::options()
                .read(true)
                .write(true)
                .open(folder.join(format!("{part}.{}", self.generation)))
        };
        let [entries, notes, hashes] = MANIFEST_PARTS.map(|part| open(part).ok());
        let manifest = FolderManifest {
            entries: RecordFile::new(Arc::new(entries?), folder).ok()?,
            notes: RecordFile::new(Arc::new(notes?), folder).ok()?,
            hashes: HashFile::new(hashes?, folder).ok()?,
            totals: self.status.totals,
        };
        (self.manifest == Some(checksums(&manifest))).then_some(manifest)
    }

    /// Writes this state with a new manifest, and removes the old manifests.
    pub(crate) fn write_with(&mut self, manifest: &FolderManifest, folder: &Path) -> Result<()> {
        self.generation += 1;
        self.manifest = Some(checksums(manifest));
        self.status.totals = manifest.totals;
        let names = MANIFEST_PARTS.map(|part| format!("{part}.{}", self.generation));
        let parts = [
            &*manifest.entries.file,
            &*manifest.notes.file,
            &manifest.hashes.file,
        ];
        let parts: Vec<_> = parts.into_iter().zip(&names).collect();
        spread(&parts, parts.len(), |(file, name)| keep_file(file, folder, name))?;
        crash::point("volume.replica.before_state");
        self.write(folder)?;
        crash::point("volume.replica.after_state");
        for file in fs::read_dir(folder).at("read", folder, b"")?.flatten() {
            let name = file.file_name().to_string_lossy().into_owned();
            if name
                .split_once('.')
                .is_some_and(|(part, _)| MANIFEST_PARTS.contains(&part))
                && !names.contains(&name)
            {
                remove_file(folder, &name)?;
            }
        }
        Ok(())
    }
}
