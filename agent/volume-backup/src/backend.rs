//! Shows a store to rustic, in the layout of restic.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticResult, WriteBackend};

use crate::activity::{Activity, damaged};
use crate::cipher::Cipher;
use crate::store::{CONFIG, Store};

/// Bytes that are read before and after a tree. The trees of neighbouring folders are there, and each would cost a request.
const MARGIN: u64 = 128 << 10;
/// Number of such reads that are kept.
const WINDOWS_MAX: usize = 16;

/// A store as rustic uses it.
pub(crate) struct Backend {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) activity: Activity,
    /// The file `config` as rustic sees it; absent: the repository does not exist yet.
    config: Option<Bytes>,
    /// The key, if rustic makes a backup. rustic ignores a damaged tree and refers to it again, so trees are checked here. It also
    /// writes a snapshot that lacks files, so its snapshot is dropped here.
    backup_key: Option<Cipher>,
    /// Recent reads of trees: the pack, the offset and the bytes.
    windows: Mutex<VecDeque<(Id, u64, Bytes)>>,
}

/// The name of a file in the repository.
pub(crate) fn name_of(kind: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    match kind {
        FileType::Config => CONFIG.to_owned(),
        FileType::Pack => format!("data/{}/{}", &hex[..2], hex.as_str()),
        FileType::Index | FileType::Key | FileType::Snapshot => {
            format!("{}/{}", kind.dirname(), hex.as_str())
        }
    }
}

/// The error for a pack with other bytes than were written.
pub(crate) fn changed(pack: &Id) -> String {
    format!(
        "the repository is damaged (a pack was changed): run `restic repair packs {}` with restic 0.17 or newer, or change backup.to; then make a new backup",
        pack.to_hex().as_str()
    )
}

/// The part of `bytes`, which begin at the offset `start` of a file, that has a range of this file.
pub(crate) fn cut(bytes: &Bytes, start: u64, range: &Range<u64>) -> Option<Bytes> {
    let index = |offset: u64| usize::try_from(offset.checked_sub(start)?).ok();
    Some(bytes.slice_ref(bytes.get(index(range.start)?..index(range.end)?)?))
}

impl Backend {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        activity: Activity,
        config: Option<Bytes>,
        backup_key: Option<Cipher>,
    ) -> Self {
        Self {
            store,
            activity,
            config,
            backup_key,
            windows: Mutex::default(),
        }
    }

    fn read(&self, kind: FileType, id: &Id, range: Option<Range<u64>>) -> Result<Bytes, String> {
        let name = name_of(kind, id);
        self.store
            .read(&name, range)?
            .ok_or_else(|| damaged(&format!("{name} is missing")))
    }

    fn read_trees(&self, pack: &Id, range: &Range<u64>) -> Result<Option<Bytes>, String> {
        let find = |(id, start, bytes): &(Id, u64, Bytes)| cut(bytes, *start, range).filter(|_| id == pack);
        if let Some(found) = self.windows.lock().iter().find_map(find) {
            return Ok(Some(found));
        }
        let start = range.start.saturating_sub(MARGIN);
        let window = (
            *pack,
            start,
            self.read(FileType::Pack, pack, Some(start..range.end + MARGIN))?,
        );
        let found = find(&window);
        if range.end - range.start <= 2 * MARGIN {
            let mut windows = self.windows.lock();
            windows.push_front(window);
            windows.truncate(WINDOWS_MAX);
        }
        Ok(found)
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        "repository".into()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if kind == FileType::Config {
            return Ok(self.config.iter().map(|_| (Id::default(), 0)).collect());
        }
        let files = self.activity.attempt(|| self.store.list(kind.dirname()))?;
        let read = |(name, size): (String, u64)| Some((name.parse().ok()?, u32::try_from(size).ok()?));
        Ok(files.into_iter().filter_map(read).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        match &self.config {
            Some(config) if kind == FileType::Config => Ok(config.clone()),
            Some(_) | None => self.activity.attempt(|| self.read(kind, id, None)),
        }
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        is_tree: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let range = u64::from(offset)..u64::from(offset) + u64::from(length);
        self.activity.attempt(|| {
            let found = match is_tree {
                true => self.read_trees(id, &range)?,
                false => cut(&self.read(kind, id, Some(range.clone()))?, range.start, &range),
            };
            let is_sound = |bytes: &Bytes| {
                self.backup_key
                    .as_ref()
                    .is_none_or(|key| key.open(bytes).is_some())
            };
            found.filter(is_sound).ok_or_else(|| changed(id))
        })
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        name_of(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, content: BytesList) -> RusticResult<()> {
        if kind == FileType::Snapshot && self.backup_key.is_some() {
            return Ok(());
        }
        self.activity
            .attempt(|| self.store.write(&name_of(kind, id), content.into_vec()))
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.activity.attempt(|| self.store.remove(&name_of(kind, id)))
    }
}
