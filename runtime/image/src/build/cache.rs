//! The build cache of an image store: results of earlier build steps, and the folders of cache mounts.
//!
//! If the cache is lost, the next builds run all steps again.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::plan::run_spec::Sharing;
use crate::digest::Sha256;
use crate::store::index::{NoteKind, StepNote, is_use_due, now_ms};
use crate::store::{ImageStore, bytes_below};

/// Maximum number of folders for one cache mount with `sharing=private`. Each step that runs at the same time gets its
/// own folder.
const PRIVATE_MAX: usize = 64;
/// Time between two checks whether the build was cancelled, while a step waits for a cache folder.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Identifies a build step in the cache. Steps with equal keys create equal files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StepKey(pub(crate) [u8; 32]);

/// The result of a build step, as the cache stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StepResult {
    /// Digest of the layer that the step created. `None` if the step changed no file.
    pub(crate) layer: Option<String>,
    /// Time when the step ended, in seconds since 1970.
    pub(crate) time: i64,
}

/// The build cache of an image store. The index of the store has the results of steps, and a folder has the files of
/// cache mounts.
#[derive(Debug, Clone)]
pub(crate) struct BuildCache {
    store: ImageStore,
    folders: PathBuf,
    /// The scope in which steps and folders are looked up and stored.
    scope: u64,
}

/// The scope of the folder of a cache mount is the extension of its name.
fn scope_of(folder: &Path) -> u64 {
    let scope = folder.extension().and_then(|text| text.to_str()?.parse().ok());
    scope.unwrap_or(0)
}

impl BuildCache {
    /// Returns the cache of a store. This writes nothing, so the cache can be emptied on a full disk.
    pub(crate) fn of(store: &ImageStore) -> Self {
        Self {
            store: store.clone(),
            folders: store.root().join("build-cache"),
            scope: 0,
        }
    }

    /// Returns the cache for the builds of one scope.
    pub(crate) fn within(self, scope: u64) -> Self {
        Self { scope, ..self }
    }

    /// The scopes that have a step or a folder.
    pub(crate) fn scopes(&self) -> BTreeSet<u64> {
        let steps = self.store.index().all::<StepNote>(NoteKind::Step);
        let mut scopes = BTreeSet::from_iter(steps.iter().map(|(_, note)| note.scope));
        scopes.extend(self.mounted_folders().iter().map(|path| scope_of(path)));
        scopes
    }

    fn note_name(&self, key: StepKey) -> Vec<u8> {
        let mut name = key.0.to_vec();
        if self.scope != 0 {
            name.extend(self.scope.to_le_bytes());
        }
        name
    }

    /// Returns the cached result of a build step; `None` if the cache has no result for this key.
    pub(crate) fn find(&self, key: StepKey) -> Option<StepResult> {
        let note: StepNote = self.store.index().get(NoteKind::Step, &self.note_name(key))?;
        let result = StepResult {
            layer: note.layer,
            time: note.time,
        };
        if is_use_due(note.used_ms) {
            self.remember(key, &result);
        }
        Some(result)
    }

    /// Stores the result of a build step in the cache.
    pub(crate) fn remember(&self, key: StepKey, result: &StepResult) {
        let note = StepNote {
            layer: result.layer.clone(),
            time: result.time,
            used_ms: now_ms(),
            scope: self.scope,
        };
        self.store
            .index()
            .put(NoteKind::Step, &self.note_name(key), &note);
    }

    /// Removes the results of build steps of some scopes, and their cache folders that no running step uses. Returns the layers
    /// that no other cached step has, and the total size of the removed folders in bytes.
    pub(crate) fn clear(&self, scopes: impl Fn(u64) -> bool) -> io::Result<(Vec<String>, u64)> {
        let layers = self.forget(|note| scopes(note.scope));
        let in_use = IN_USE.lock();
        let mut bytes = 0;
        let entries = match fs::read_dir(&self.folders) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((layers, 0)),
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            if scopes(scope_of(&path)) && in_use.iter().all(|(used, _)| *used != path) {
                bytes += bytes_below(&path);
                fs::remove_dir_all(&path)?;
            }
        }
        Ok((layers, bytes))
    }

    /// Removes the results of build steps that no build has used for the duration `unused`. Returns the layers that no
    /// other cached step has.
    pub(crate) fn expire(&self, unused: Duration) -> Vec<String> {
        let unused = u64::try_from(unused.as_millis()).unwrap_or(u64::MAX);
        let since = now_ms().saturating_sub(unused);
        self.forget(|note| note.used_ms < since)
    }

    fn forget(&self, which: impl Fn(&StepNote) -> bool) -> Vec<String> {
        let index = self.store.index();
        let all = index.all::<StepNote>(NoteKind::Step);
        let gone = all.into_iter().filter(|(_, note)| which(note));
        let mut layers = Vec::from_iter(gone.filter_map(|(key, note)| {
            index.remove(NoteKind::Step, &key);
            note.layer
        }));
        if !layers.is_empty() {
            let known = self.store.layers_of_steps();
            layers.retain(|layer| !known.contains(layer));
        }
        layers
    }

    /// Returns the folders of all cache mounts.
    pub(crate) fn mounted_folders(&self) -> Vec<PathBuf> {
        let entries = files::entries_in(&self.folders)
            .inspect_err(|error| tracing::warn!(%error, "cannot list the cache mounts of builds"));
        entries.unwrap_or_default().iter().map(|e| e.path()).collect()
    }
}

/// Paths of the cache folders that running steps use, and how the steps share them.
static IN_USE: Mutex<Vec<(PathBuf, Sharing)>> = Mutex::new(Vec::new());
static RETURNED: Condvar = Condvar::new();

/// A cache folder that a running step uses. Other steps can use it after this value is dropped.
pub(crate) struct CacheFolder {
    pub(crate) path: PathBuf,
    /// Whether the folder was just created, so that it needs its initial content.
    pub(crate) new: bool,
}

impl Drop for CacheFolder {
    fn drop(&mut self) {
        let mut in_use = IN_USE.lock();
        if let Some(at) = in_use.iter().position(|(path, _)| *path == self.path) {
            in_use.swap_remove(at);
        }
        drop(in_use);
        RETURNED.notify_all();
    }
}

impl BuildCache {
    /// Reserves the folder of a cache mount for a build step. Waits while another step uses the folder exclusively.
    pub(crate) fn folder(
        &self,
        id: &str,
        sharing: Sharing,
        cancelled: &dyn Fn() -> bool,
    ) -> Result<CacheFolder, String> {
        let hash = Sha256::of(id).hex();
        let end = match self.scope {
            0 => String::new(),
            scope => format!(".{scope}"),
        };
        let mut in_use = IN_USE.lock();
        let path = loop {
            let count = if sharing == Sharing::Private {
                PRIVATE_MAX
            } else {
                1
            };
            let free = (0..count)
                .map(|n| self.folders.join(format!("{hash}-{n}{end}")))
                .find(|path| {
                    let mut users = in_use.iter().filter(|(p, _)| p == path);
                    users.all(|(_, other)| sharing == Sharing::Shared && *other == Sharing::Shared)
                });
            if let Some(path) = free {
                break path;
            }
            if cancelled() {
                return Err("the build was cancelled".into());
            }
            RETURNED.wait_for(&mut in_use, LOOK_EVERY);
        };
        in_use.push((path.clone(), sharing));
        drop(in_use);
        let new = !path.exists();
        let folder = CacheFolder { path, new };
        fs::create_dir_all(&folder.path)
            .map_err(|e| format!("cannot create the folder of the cache mount {id}: {e}"))?;
        Ok(folder)
    }
}

/// Returns the current time in seconds since 1970.
pub(crate) fn now() -> i64 {
    i64::try_from(now_ms() / 1000).unwrap_or(0)
}
