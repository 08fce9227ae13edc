//! The image store of one host. It has the configs of images by image ID, layers by digest, and the names of images.

mod blob;
pub(crate) mod build_contexts;
mod change_notifier;
mod describe;
pub(crate) mod index;
mod layer_jobs;
mod layer_sizes;
mod manifests;
mod namings;
mod needed_layers;
pub(crate) mod packed;
mod paths;
mod prune;
mod prune_plan;
mod share;
mod spare_file;
mod task_names;
mod unlisted_folders;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::config::{ConfigDocument, ImageConfig};
use crate::digest::{digest_of, is_digest};
use crate::layer::{UnpackError, unpack};
use crate::platform::Platform;
use crate::reference::{Reference, ReferenceError, normalise_keys};

pub use build_contexts::ContextFile;
pub use describe::{HistoryLine, ImageSummary};
pub use layer_jobs::LayerJob;
pub use layer_sizes::bytes_below;
pub use namings::UnsentNaming;
pub use prune::{DiskShare, Pruned};
pub use prune_plan::{Disk, PruneRequest};
pub use share::{ImageOffer, InventoryImage, OfferedLayer};

use blob::BlobFile;
use build_contexts::PendingContexts;
use change_notifier::ChangeNotifier;
use index::{NoteIndex, NoteKind};
use layer_jobs::LayerJobs;
use needed_layers::ContainerCheck;

/// Maximum size of an image config in bytes.
pub(crate) const CONFIG_MAX: u64 = 4 << 20;
/// Maximum number of layers of an image, as in overlayfs.
const LAYERS_MAX: usize = 500;

/// Why an operation of the image store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file or folder of the image store cannot be read or written.
    #[error("the image store cannot read or write {path}")]
    Io {
        /// Path of the file or folder.
        path: String,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
    /// The config of an image is damaged or cannot be read.
    #[error("cannot read image {id} (pull or load it again, or remove it with `rswarm image rm`)")]
    UnreadableImage {
        /// The image ID.
        id: String,
        /// Why the config cannot be read.
        #[source]
        source: Box<StoreError>,
    },
    /// A container uses the image with this ID, whose config cannot be read. So the container may need any layer.
    #[error(
        "cannot delete any layer, because a container uses image {0}, whose list of layers cannot be read: pull or load that image again, or remove its containers"
    )]
    UnknownLayersInUse(String),
    /// The image does not exist on this host.
    #[error(
        "image {0} not found on this node: load or build it here (`rswarm image load`, `rswarm image build`)"
    )]
    NotFound(String),
    /// The store cannot send this layer to other hosts, because it has no packed form of the layer.
    #[error(
        "the layer {0} cannot be sent from this node: the image store does not have the layer, or an older version of rswarm stored it"
    )]
    NoBlob(String),
    /// Several image IDs begin with the text that the user wrote.
    #[error("image {0} is ambiguous: several image IDs begin with this text, so write more digits")]
    Ambiguous(String),
    /// The text is not a valid image name.
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    /// The image cannot be removed, because a container or a service uses it.
    #[error(
        "image {0} is in use by a container or a service: remove the container or service first, or use --force"
    )]
    InUse(String),
    /// The image cannot be removed, not even by force, because a container of it is running.
    #[error("image {0} is in use by a running container: stop the container first")]
    Running(String),
    /// The user wants to remove an image by its ID, but the image has several names.
    #[error("image {0} has several names: remove each name, or use --force")]
    SeveralReferences(String),
    /// The config of an image, or another file of the store, is invalid.
    #[error("{0}")]
    Config(String),
}

/// An image that containers can use.
#[derive(Debug, Clone)]
pub struct Image {
    /// The image ID: `sha256:…`, the digest of the image config.
    pub id: String,
    /// Settings that containers of this image get by default.
    pub config: ImageConfig,
    /// Folders of the image layers, the top layer first.
    pub layers: Vec<PathBuf>,
    /// Processor architecture of the image, with the name that Go uses.
    pub architecture: String,
    /// Operating system of the image.
    pub os: String,
}

/// What the removal of an image has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removed {
    /// The image lost this name.
    Untagged(String),
    /// The image with this ID was deleted.
    Deleted(String),
}

/// The image store of one host. Clones share the same store.
#[derive(Debug, Clone)]
pub struct ImageStore {
    inner: Arc<StoreInner>,
}

#[derive(Debug)]
struct StoreInner {
    root: PathBuf,
    /// Names of the images, each with its image ID. The file `references.json` has the same content, and is always
    /// rewritten as a whole.
    references: Mutex<BTreeMap<String, String>>,
    /// Tells the agent that names or images have changed.
    changes: ChangeNotifier,
    container_check: ContainerCheck,
    layer_jobs: LayerJobs,
    index: NoteIndex,
    contexts: PendingContexts,
    /// Configs of images that were read before, by image ID. An ID is the digest of its config, so they never change.
    configs: Mutex<BTreeMap<String, Arc<ConfigDocument>>>,
    /// The packed sizes of the layers that had no room for their packed form, in bytes, by diff ID.
    packed_sizes: Mutex<BTreeMap<String, u64>>,
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.display().to_string();
    move |source| StoreError::Io { path, source }
}

impl StoreError {
    /// Whether the config of an image was read, and is invalid. Unlike an I/O error, this does not pass by itself.
    fn is_damaged_image(&self) -> bool {
        matches!(self, Self::UnreadableImage { source, .. } if matches!(**source, Self::Config(_)))
    }
}

/// Whether a path exists. Unlike [`Path::exists`], this does not take an error for a missing file.
fn exists(path: &Path) -> Result<bool, StoreError> {
    path.try_exists().map_err(|error| at(path)(error))
}

/// Maximum number of image configs that the store keeps in memory. Few are longer than 20 kB.
const CONFIGS_MAX: usize = 512;

impl ImageStore {
    /// Opens the image store in the folder `root`. Files that interrupted operations have left are removed.
    ///
    /// # Errors
    /// [`StoreError::Io`] if the folder cannot be read or written.
    pub fn open(root: &Path) -> Result<Self, StoreError> {
        for folder in ["images", "layers", "blobs", "manifests", "partial"] {
            fs::create_dir_all(root.join(folder)).map_err(at(&root.join(folder)))?;
        }
        files::make_empty_folder(&root.join("tmp"), 0o755).map_err(at(&root.join("tmp")))?;
        let file = root.join("references.json");
        let references = match fs::read(&file) {
            Ok(text) => serde_json::from_slice(&text)
                .map(normalise_keys)
                .map_err(|e| StoreError::Config(format!("{}: {e}", file.display())))?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(e) => return Err(at(&file)(e)),
        };
        let store = Self {
            inner: Arc::new(StoreInner {
                root: root.to_owned(),
                references: Mutex::new(references),
                changes: ChangeNotifier::default(),
                container_check: ContainerCheck::default(),
                layer_jobs: LayerJobs::default(),
                index: NoteIndex::open(&root.join("index")),
                contexts: PendingContexts::default(),
                configs: Mutex::default(),
                packed_sizes: Mutex::default(),
            }),
        };
        store.sweep_blobs();
        if let Ok(names) = fs::metadata(&file) {
            // The store must also open on a full disk.
            let _ = spare_file::reserve(&file, usize::try_from(names.len()).unwrap_or(0));
        }
        Ok(store)
    }

    /// Returns the notifier that reports changes of names and images.
    pub(crate) fn changes(&self) -> &ChangeNotifier {
        &self.inner.changes
    }

    /// Returns the folder of the store.
    pub fn root(&self) -> &Path {
        &self.inner.root
    }

    pub(crate) fn layer_jobs(&self) -> &LayerJobs {
        &self.inner.layer_jobs
    }

    pub(crate) fn pending_contexts(&self) -> &PendingContexts {
        &self.inner.contexts
    }

    pub(crate) fn index(&self) -> &NoteIndex {
        &self.inner.index
    }

    /// Removes the packed forms of layers that are not in the store. A crash between the two steps of storing a layer
    /// leaves such files.
    fn sweep_blobs(&self) {
        let Ok(entries) = fs::read_dir(self.inner.root.join("blobs")) else {
            return;
        };
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let may_exist = |hex| exists(&self.layer_path(hex)).unwrap_or(true);
            if !packed::layer_of(&name).is_some_and(may_exist) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    pub(crate) fn references(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.inner.references.lock()
    }

    pub(crate) fn config_path(&self, id: &str) -> PathBuf {
        self.inner.root.join("images").join(hex(id))
    }

    fn layer_path(&self, diff_id: &str) -> PathBuf {
        self.inner.root.join("layers").join(hex(diff_id))
    }

    pub(crate) fn blob_path(&self, diff_id: &str) -> PathBuf {
        self.packed_path(diff_id, packed::Packing::Zstd)
    }

    /// Returns the folder with the files of a layer.
    pub(crate) fn layer_folder(&self, diff_id: &str) -> PathBuf {
        self.layer_path(diff_id)
    }

    /// Creates a temporary folder on the file system of the image store.
    pub(crate) fn scratch(&self) -> Result<ScratchFolder, StoreError> {
        let tmp = self.inner.root.join("tmp");
        let mut random = [0u8; 12];
        let source = Path::new("/dev/urandom");
        fs::File::open(source)
            .and_then(|mut f| f.read_exact(&mut random))
            .map_err(at(source))?;
        let path = tmp.join(hex::encode(random));
        fs::create_dir(&path).map_err(at(&path))?;
        Ok(ScratchFolder { path })
    }

    /// Unpacks a layer into the store, if the store does not have it yet. If `wanted` is given, the layer must have
    /// this digest. Returns the digest.
    pub(crate) fn add_layer(&self, source: impl Read, wanted: Option<&str>) -> Result<String, UnpackError> {
        self.unpack_layer(wanted, |blob, folder| {
            blob.packing(source, |tar| unpack::unpack(tar, folder))
        })
    }

    /// Adds a layer to the store: calls `work` to unpack it and to write its packed form. The store keeps both if the
    /// digest is right.
    ///
    /// If an older version of rswarm stored the layer without its packed form, the layer is unpacked again to create
    /// this form.
    pub(crate) fn unpack_layer(
        &self,
        wanted: Option<&str>,
        work: impl FnOnce(BlobFile, &Path) -> io::Result<Result<String, UnpackError>>,
    ) -> Result<String, UnpackError> {
        let io = |source: io::Error| UnpackError::Io {
            entry: "a layer".into(),
            source,
        };
        if let Some(wanted) = wanted
            && self.layer_path(wanted).exists()
            && self.blob_path(wanted).exists()
        {
            return Ok(wanted.to_owned());
        }
        let scratch = self.scratch().map_err(|e| io(io::Error::other(e.to_string())))?;
        let (folder, packed) = (scratch.path.join("layer"), scratch.path.join("blob"));
        fs::create_dir(&folder).map_err(io)?;
        let blob = BlobFile::create(&packed).map_err(io)?;
        let found = work(blob, &folder).map_err(|source| UnpackError::Io {
            entry: "a layer, because its packed form cannot be written".into(),
            source,
        })??;
        if let Some(wanted) = wanted.filter(|w| *w != found) {
            return Err(UnpackError::Digest {
                wanted: wanted.to_owned(),
                found,
            });
        }
        self.keep_layer(&folder, &packed, &self.blob_path(&found), &found)
            .map_err(io)?;
        Ok(found)
    }

    /// Moves an unpacked layer and its packed form to their final paths. From then on, both count as complete.
    fn keep_layer(
        &self,
        folder: &Path,
        packed: &Path,
        packed_target: &Path,
        diff_id: &str,
    ) -> io::Result<()> {
        // A layer with its final name counts as complete forever. So its files must be on the disk before, or a
        // power cut would leave empty files. One syncfs for all files is cheap; a sync of each file costs a commit
        // of its own.
        packed::sync(folder)?;
        // The packed form comes first. Without its layer it is removed at the next start.
        fs::rename(packed, packed_target)?;
        let target = self.layer_path(diff_id);
        match fs::rename(folder, &target) {
            // Another load was faster, and the content is the same.
            Err(_) if target.exists() => Ok(()),
            other => other.and_then(|()| files::sync_parent(&target)),
        }
    }

    /// Adds an image to the store, which must already have its layers. Returns the image ID.
    ///
    /// # Errors
    /// [`StoreError::Config`] if the config is invalid or a layer is missing; [`StoreError::Io`].
    pub fn add_image(&self, config: &[u8], references: &[Reference]) -> Result<String, StoreError> {
        self.add_named(config, references.iter().map(ToString::to_string))
    }

    pub(crate) fn add_named(
        &self,
        config: &[u8],
        names: impl Iterator<Item = String>,
    ) -> Result<String, StoreError> {
        let id = id_of(config);
        let document = parse(config)?;
        // A removal also needs this lock, so no layer disappears from here on.
        let mut known = self.references();
        for layer in &document.rootfs.diff_ids {
            if !exists(&self.layer_path(layer))? {
                return Err(StoreError::Config(format!(
                    "the layer {layer} of the image is missing"
                )));
            }
        }
        self.write(&self.config_path(&id), config)?;
        let mut next = known.clone();
        next.extend(names.map(|name| (name, id.clone())));
        self.save_names(&next)?;
        *known = next;
        drop(known);
        // This may read all folders of a layer, and should not delay the first container.
        self.layer_stack(&document.rootfs.diff_ids);
        self.changes().notify();
        Ok(id)
    }

    /// Changes the names of images. All changes become visible at the same time, also after a crash.
    fn change_names(&self, change: impl FnOnce(&mut BTreeMap<String, String>)) -> Result<(), StoreError> {
        let mut known = self.references();
        let mut next = known.clone();
        change(&mut next);
        self.save_names(&next)?;
        *known = next;
        drop(known);
        self.changes().notify();
        Ok(())
    }

    pub(crate) fn write(&self, path: &Path, content: &[u8]) -> Result<(), StoreError> {
        let scratch = self.scratch()?;
        let aside = scratch.path.join("file");
        files::replace(path, aside, files::ORDINARY, content, files::AfterPowerCut::New).map_err(at(path))
    }

    pub(crate) fn save_names(&self, references: &BTreeMap<String, String>) -> Result<(), StoreError> {
        let text = serde_json::to_vec_pretty(references).map_err(|e| StoreError::Config(e.to_string()))?;
        let path = self.inner.root.join("references.json");
        match self.write(&path, &text) {
            Ok(()) => {
                // Without room for the spare file the names are still saved, and the next change tries again.
                let _ = spare_file::reserve(&path, text.len());
                Ok(())
            }
            // Removing images is the way out of a full disk, so it must not need space.
            Err(StoreError::Io { source, .. })
                if matches!(
                    source.kind(),
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
                ) =>
            {
                spare_file::replace(&path, &text).map_err(|_| at(&path)(source))
            }
            Err(other) => Err(other),
        }
    }

    /// Returns the image ID for an image name, an image ID or its first digits (at least 4). A name with a digest finds
    /// only the image with this image ID or manifest digest, even if the name belongs to another image now.
    pub(crate) fn lookup(&self, text: &str) -> Result<String, StoreError> {
        let missing = || StoreError::NotFound(text.to_owned());
        if is_digest(text) && self.has_image(text)? {
            return Ok(text.to_owned());
        }
        if let Some((_, digest)) = text.split_once('@') {
            if is_digest(digest) && self.has_image(digest)? {
                return Ok(digest.to_owned());
            }
            // Registries identify an image by the digest of its manifest or of the index above it.
            let references = self.references();
            let named = references
                .iter()
                .find(|(name, _)| name.ends_with(digest) && name.contains('@'));
            return match named {
                Some((_, id)) if is_digest(digest) => Ok(id.clone()),
                Some(_) | None => Err(missing()),
            };
        }
        if let Ok(reference) = text.parse::<Reference>() {
            let (name, known) = (reference.to_string(), self.references());
            if let Some(id) = known.get(&name).or_else(|| known.get(&task_names::key(&name))) {
                return Ok(id.clone());
            }
        }
        let digits = text.strip_prefix("sha256:").unwrap_or(text);
        if digits.len() < 4 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(missing());
        }
        let mut matches = self.ids()?.into_iter().filter(|id| hex(id).starts_with(digits));
        match (matches.next(), matches.next()) {
            (Some(id), None) => Ok(id),
            (Some(_), Some(_)) => Err(StoreError::Ambiguous(text.to_owned())),
            (None, _) => Err(missing()),
        }
    }

    /// Whether the store has the image with this ID. The folder still lists a config that cannot be examined.
    fn has_image(&self, id: &str) -> Result<bool, StoreError> {
        exists(&self.config_path(id)).or_else(|_| Ok(self.ids()?.iter().any(|listed| listed == id)))
    }

    /// Returns the IDs of all images, sorted.
    fn ids(&self) -> Result<Vec<String>, StoreError> {
        let folder = self.inner.root.join("images");
        let mut ids = Vec::new();
        for entry in fs::read_dir(&folder).map_err(at(&folder))? {
            let name = entry.map_err(at(&folder))?.file_name();
            ids.push(format!("sha256:{}", name.to_string_lossy()));
        }
        ids.retain(|id| is_digest(id));
        ids.sort();
        Ok(ids)
    }

    /// Reads the config of an image from [`Self::ids`]. `None` if the image was removed since.
    fn listed_document(&self, id: &str) -> Result<Option<Arc<ConfigDocument>>, StoreError> {
        match self.document(id) {
            Ok(document) => Ok(Some(document)),
            Err(StoreError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads the config of an image.
    pub(crate) fn document(&self, id: &str) -> Result<Arc<ConfigDocument>, StoreError> {
        if let Some(known) = self.inner.configs.lock().get(id) {
            return Ok(known.clone());
        }
        let path = self.config_path(id);
        let unreadable = |cause: StoreError| StoreError::UnreadableImage {
            id: id.to_owned(),
            source: Box::new(cause),
        };
        let text = fs::read(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => at(&path)(error),
            _ => unreadable(at(&path)(error)),
        })?;
        let document: Arc<ConfigDocument> = ConfigDocument::read(&text)
            .map(Arc::new)
            .map_err(|e| unreadable(StoreError::Config(format!("{}: {e}", path.display()))))?;
        let mut known = self.inner.configs.lock();
        if known.len() >= CONFIGS_MAX {
            known.clear();
        }
        known.insert(id.to_owned(), document.clone());
        Ok(document)
    }

    /// Deletes the config of an image, after which the store does not have the image any more.
    fn remove_document(&self, id: &str) -> Result<(), StoreError> {
        let path = self.config_path(id);
        files::unless_missing(fs::remove_file(&path)).map_err(at(&path))?;
        self.inner.configs.lock().remove(id);
        Ok(())
    }

    /// Returns the ID of an image. `reference` is an image name, an ID or its first digits.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] when the image is not on this host.
    pub fn find(&self, reference: &str) -> Result<String, StoreError> {
        self.lookup(reference)
    }

    /// Like [`Self::find`], but returns `None` if `reference` means no image, or several.
    ///
    /// # Errors
    /// [`StoreError::Io`] if the folder of the images cannot be read.
    pub fn find_if_present(&self, reference: &str) -> Result<Option<String>, StoreError> {
        match self.lookup(reference) {
            Err(StoreError::NotFound(_) | StoreError::Ambiguous(_)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns an image by name or ID, and records that it was used now.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] when the image is not on this host.
    pub fn resolve(&self, reference: &str) -> Result<Image, StoreError> {
        let id = self.lookup(reference)?;
        self.mark_used(&id);
        self.image(&id)
    }

    /// Returns the image with an ID. Unlike [`Self::resolve`], this is no use of the image.
    ///
    /// # Errors
    /// [`StoreError`] if the image is not on this host.
    pub fn image(&self, id: &str) -> Result<Image, StoreError> {
        Ok(Image {
            layers: self.layer_stack(&self.document(id)?.rootfs.diff_ids),
            ..self.without_layers(id)?
        })
    }

    /// Returns the settings of an image, for the description of a container. Only the search for the layers would need the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the image is not on this host.
    pub fn without_layers(&self, id: &str) -> Result<Image, StoreError> {
        let document = self.document(id)?;
        Ok(Image {
            layers: Vec::new(),
            config: document.config.clone().unwrap_or_default(),
            architecture: document.architecture.clone(),
            os: document.os.clone(),
            id: id.to_owned(),
        })
    }

    /// Gives an existing image another name.
    ///
    /// # Errors
    /// [`StoreError`] if the image does not exist or the new name is invalid.
    pub fn tag(&self, source: &str, target: &str) -> Result<(), StoreError> {
        let id = self.lookup(source)?;
        let target = Reference::new_name(target)?;
        self.change_names(|names| {
            names.insert(target.to_string(), id);
        })
    }

    /// Removes the name of an image. If the image has no name left and is not in use, it is deleted.
    ///
    /// # Errors
    /// [`StoreError`] if the image does not exist or is in use. It is also an error if `reference` is an ID, the image
    /// has several names, and `force` is not set. [`StoreError::UnknownLayersInUse`] if its layers cannot be deleted.
    pub fn remove(
        &self,
        reference: &str,
        force: bool,
        in_use: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Removed>, StoreError> {
        let id = self.lookup(reference)?;
        let mut known = self.references();
        let names: Vec<String> = task_names::shown(&known)
            .into_iter()
            .filter(|(name, of)| *of == id && !name.contains('@'))
            .map(|(name, _)| name)
            .collect();
        // A reference with a digest identifies an image, not a name.
        let named = (!reference.contains('@'))
            .then(|| reference.parse::<Reference>().ok())
            .flatten()
            .map(|r| r.to_string())
            .filter(|r| names.contains(r));
        let untag: Vec<String> = match named {
            Some(name) => vec![name],
            None if names.iter().filter(|name| known.contains_key(*name)).count() > 1 && !force => {
                return Err(StoreError::SeveralReferences(reference.to_owned()));
            }
            None => names.clone(),
        };
        let last = untag.len() == names.len();
        if last && in_use(&id) && !force {
            return Err(StoreError::InUse(reference.to_owned()));
        }
        let deleted = last && !in_use(&id);
        if deleted && self.document(&id).is_ok() {
            // The user must learn if the removal can free no space. An image that cannot be read can always be removed.
            self.needed_layers()?;
        }
        let mut next = known.clone();
        for name in &untag {
            next.remove(name);
            next.remove(&task_names::key(name));
        }
        next.retain(|_, of| !deleted || *of != id);
        self.save_names(&next)?;
        *known = next;
        let mut gone = None;
        let mut removed: Vec<Removed> = untag.into_iter().map(Removed::Untagged).collect();
        if deleted {
            // A user must be able to remove a damaged image. `remove_leftovers` finds its layers later.
            let mut layers = self
                .document(&id)
                .map(|document| document.rootfs.diff_ids.clone())
                .unwrap_or_default();
            // The next build reuses the layers of build steps.
            let steps = self.layers_of_steps();
            layers.retain(|layer| !steps.contains(layer));
            self.remove_document(&id)?;
            self.index().remove(NoteKind::Image, id.as_bytes());
            gone = self.remove_layers(layers);
            self.sweep_manifests(known.keys());
            removed.push(Removed::Deleted(id));
        }
        drop(known);
        drop(gone);
        self.changes().notify();
        Ok(removed)
    }
}

/// A temporary folder. It is deleted when this value is dropped.
#[derive(Debug)]
pub(crate) struct ScratchFolder {
    pub(crate) path: PathBuf,
}

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Returns the ID of an image, which is the digest of its config.
pub fn id_of(config: &[u8]) -> String {
    digest_of(config)
}

/// Whether this host can run an image with this config. If the config names no platform, the image counts as suitable.
pub fn runs_here(config: &[u8]) -> bool {
    let Ok(document) = ConfigDocument::read(config) else {
        return true;
    };
    let own = Platform {
        os: if document.os.is_empty() {
            "linux".into()
        } else {
            document.os
        },
        architecture: document.architecture,
        variant: String::new(),
    };
    own.architecture.is_empty() || Platform::host().rank_for_pull(&own).is_some()
}

/// Parses the config of an image, and checks its list of layers.
pub(crate) fn parse(config: &[u8]) -> Result<ConfigDocument, StoreError> {
    let document = ConfigDocument::read(config)
        .map_err(|e| StoreError::Config(format!("the image config is invalid: {e}")))?;
    check(&document)?;
    Ok(document)
}

fn hex(digest: &str) -> &str {
    digest.strip_prefix("sha256:").unwrap_or(digest)
}

fn check(document: &ConfigDocument) -> Result<(), StoreError> {
    let layers = &document.rootfs.diff_ids;
    if layers.len() > LAYERS_MAX {
        return Err(StoreError::Config(format!(
            "E_LAYER_LIMIT: the image has {} layers, but the limit is {LAYERS_MAX}",
            layers.len()
        )));
    }
    if let Some(bad) = layers.iter().find(|l| !is_digest(l)) {
        let bad: String = bad.chars().take(80).collect();
        return Err(StoreError::Config(format!(
            "the image config has \"{bad}\" where the digest of a layer is expected"
        )));
    }
    Ok(())
}
