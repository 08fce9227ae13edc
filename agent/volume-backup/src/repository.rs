//! Finds, creates and opens a repository.

use std::sync::Arc;

use bytes::Bytes;
use rustic_core::repofile::{Chunker, ConfigFile, MasterKey, SnapshotFile};
use rustic_core::{
    ConfigOptions, Credentials, FileType, IndexedFullStatus, KeyOptions, OpenStatus, Repository,
    RepositoryBackends, RepositoryOptions,
};

use crate::activity::{Activity, damaged};
use crate::backend::Backend;
use crate::cipher::Cipher;
use crate::folder_store::FolderStore;
use crate::s3_store::S3Store;
use crate::secret::ResticVariables;
use crate::store::{CONFIG, Store};

/// Files are cut at multiples of this size. Databases write in place, so cuts by content would find nothing more, and rustic computes
/// the tables for such cuts again for each file.
const CHUNK_SIZE: usize = 1 << 20;
/// The size of packs in a small repository. Five of them can be in memory.
const PACK_SIZE: u32 = 8 << 20;
/// Packs grow with the repository up to this size, which is restic's.
const PACK_SIZE_MAX: u32 = 16 << 20;

/// The place of a repository, which may not exist yet.
pub(crate) struct RepositoryPlace {
    store: Arc<dyn Store>,
    password: Credentials,
    activity: Activity,
}

/// A repository whose key is known.
pub(crate) struct OpenRepository {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) activity: Activity,
    pub(crate) cipher: Cipher,
    key: MasterKey,
    config: ConfigFile,
}

fn connect(backend: Backend) -> Result<Repository<()>, String> {
    let activity = backend.activity.clone();
    let backends = RepositoryBackends::new(Arc::new(backend), None);
    let options = RepositoryOptions::default().no_cache(true);
    activity.judge(Repository::new_with_progress(
        &options,
        &backends,
        activity.clone(),
    ))
}

impl RepositoryPlace {
    pub(crate) fn new(repository: &str, secret: &[u8], activity: &Activity) -> Result<Self, String> {
        let bucket = repository.strip_prefix("s3:");
        let variables = ResticVariables::parse(secret, bucket.is_some())?;
        let store: Arc<dyn Store> = match bucket {
            Some(place) => Arc::new(S3Store::new(place, &variables)?),
            None => Arc::new(FolderStore(repository.into())),
        };
        Ok(Self {
            store,
            password: Credentials::Password(variables.password),
            activity: activity.clone(),
        })
    }

    fn connect(&self, config: Option<Bytes>) -> Result<Repository<()>, String> {
        connect(Backend::new(
            self.store.clone(),
            self.activity.clone(),
            config,
            None,
        ))
    }

    fn opened(&self, repository: &Repository<OpenStatus>) -> OpenRepository {
        OpenRepository {
            store: self.store.clone(),
            activity: self.activity.clone(),
            cipher: Cipher::new(&repository.key()),
            key: repository.key(),
            config: repository.config().clone(),
        }
    }

    /// Opens the repository. `None`: the place is readable and has no repository, nor data of one.
    pub(crate) fn open(&self) -> Result<Option<OpenRepository>, String> {
        if let Some(config) = self.store.read(CONFIG, None)? {
            let opened = self
                .activity
                .judge(self.connect(Some(config))?.open(&self.password))?;
            return Ok(Some(self.opened(&opened)));
        }
        for kind in [FileType::Snapshot, FileType::Index, FileType::Pack] {
            if !self.store.list(kind.dirname())?.is_empty() {
                return Err(damaged("it has data, but the file config is missing"));
            }
        }
        Ok(None)
    }

    pub(crate) fn open_or_create(&self) -> Result<OpenRepository, String> {
        if let Some(opened) = self.open()? {
            return Ok(opened);
        }
        // An interrupted creation leaves a key, which has the same password as the new one and opens nothing.
        for (name, _) in self.store.list("keys")? {
            if name.parse::<rustic_core::Id>().is_ok() {
                self.store.remove(&format!("keys/{name}"))?;
            }
        }
        let created =
            self.connect(None)?
                .init(&self.password, &KeyOptions::default(), &ConfigOptions::default());
        Ok(self.opened(&self.activity.judge(created)?))
    }
}

impl OpenRepository {
    /// The repository for calls of rustic. rustic takes its sizes from the file `config`, so it gets one with the sizes of this crate,
    /// whichever program has created the repository.
    pub(crate) fn rustic(&self, is_for_backup: bool) -> Result<Repository<OpenStatus>, String> {
        let config = self.cipher.seal_json(&ConfigFile {
            chunker: Some(Chunker::FixedSize),
            chunk_size: Some(CHUNK_SIZE),
            datapack_size: Some(PACK_SIZE),
            datapack_size_limit: Some(PACK_SIZE_MAX),
            treepack_size: Some(PACK_SIZE / 4),
            treepack_size_limit: Some(PACK_SIZE),
            ..self.config.clone()
        })?;
        let backup_key = is_for_backup.then(|| self.cipher.clone());
        let backend = Backend::new(
            self.store.clone(),
            self.activity.clone(),
            Some(config.into()),
            backup_key,
        );
        self.activity
            .judge(connect(backend)?.open(&Credentials::Masterkey(self.key.clone())))
    }

    /// The repository with its whole index, for reading trees and files.
    pub(crate) fn indexed(&self) -> Result<Repository<IndexedFullStatus>, String> {
        self.activity.judge(self.rustic(false)?.to_indexed())
    }

    /// All snapshots that can be read, oldest first, and the number of the damaged ones.
    pub(crate) fn snapshots(&self) -> Result<(Vec<SnapshotFile>, usize), String> {
        let repository = self.rustic(false)?;
        let (mut all, mut damaged) = (Vec::new(), 0);
        for read in self.activity.judge(repository.stream_files::<SnapshotFile>())? {
            match read {
                Ok((id, snapshot)) => all.push(SnapshotFile { id, ..snapshot }),
                Err(_) => damaged += 1,
            }
        }
        self.activity.step()?;
        all.sort_by_key(|snapshot| (snapshot.time.timestamp(), snapshot.id));
        Ok((all, damaged))
    }
}
