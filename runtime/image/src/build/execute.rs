//! Runs a build plan: finds the base images, builds the stages in parallel, and creates the image.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use chrono::{DateTime, SecondsFormat};
use image_spec::PlanError;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::cache::BuildCache;
use super::context;
use super::dockerfile;
use super::plan::{
    self, BaseImage, BuildPlan, ImageName, PlanOptions, PlanResult, PlannedStage, StageOrigin,
};
use super::{BuildError, BuildEvent, BuildHost, BuildRequest, StepEvent};
use crate::config::{ConfigDocument, HistoryEntry, RootFs};
use crate::platform::Platform;
use crate::reference::Reference;
use crate::store::build_contexts::ContextDigests;
use crate::store::{CONFIG_MAX, ImageStore, LayerJob, StoreError, id_of};

/// Unused steps are removed from the build cache after this time.
const UNUSED_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Number of stages that are built in parallel.
const STAGES_AT_ONCE: usize = 4;
/// Time between two checks whether the build was cancelled, while a worker waits for other stages.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The result of a stage.
#[derive(Debug, Clone, Default)]
pub(crate) struct BuiltStage {
    /// Digests of the layers, the lowest first.
    pub(crate) layers: Vec<String>,
    /// End of the newest step, in seconds since 1970; 0 if unknown.
    pub(crate) time: i64,
    pub(crate) history: Vec<HistoryEntry>,
    pub(crate) document: ConfigDocument,
}

/// State that all stages of a build share.
pub(crate) struct Build<'a> {
    pub(crate) store: &'a ImageStore,
    pub(crate) host: &'a dyn BuildHost,
    pub(crate) request: &'a BuildRequest,
    pub(crate) cache: BuildCache,
    pub(crate) scratch: PathBuf,
    pub(crate) context: PathBuf,
    pub(crate) context_digests: &'a ContextDigests,
    /// Images that the build uses in `FROM` or `--from`.
    pub(crate) images: BTreeMap<ImageName, ConfigDocument>,
    /// Protects the layers of the build from removal.
    layers: Mutex<LayerJob>,
    file: String,
    numbers: AtomicU32,
    folders: AtomicU32,
}

/// Running and finished stages, by number.
#[derive(Default)]
struct StageProgress {
    begun: BTreeSet<usize>,
    done: BTreeMap<usize, BuiltStage>,
    failed: Option<BuildError>,
}

impl ImageStore {
    /// Builds an image from a context, which is sent as a tar archive. Returns the image ID.
    ///
    /// # Errors
    /// [`BuildError`] with file, line and column. In that case no name changes.
    pub fn build(
        &self,
        context: impl Read,
        request: &BuildRequest,
        host: &dyn BuildHost,
    ) -> Result<String, BuildError> {
        let scratch = self.scratch()?;
        if request.context.is_empty() {
            let folder = scratch.path.join("context");
            fs::create_dir(&folder).map_err(BuildError::Context)?;
            context::unpack(context, &folder).map_err(BuildError::Context)?;
            return self.build_in(&folder, &ContextDigests::default(), &scratch.path, request, host);
        }
        let kept = self.take_context(&request.context).ok_or_else(|| {
            BuildError::Request("the build context has expired: start the build again".into())
        })?;
        context::unpack(context, &kept.folder()).map_err(BuildError::Context)?;
        let built = self.build_in(&kept.folder(), &kept.digests, &scratch.path, request, host);
        // The context is kept even after a mistake. The user will fix it, and most files stay the same.
        if let Err(error) = kept.keep() {
            tracing::warn!(%error, "the build context cannot be kept: the next build sends all files");
        }
        built
    }

    /// Builds an image from a folder with the files of the context.
    fn build_in(
        &self,
        folder: &Path,
        digests: &ContextDigests,
        scratch: &Path,
        request: &BuildRequest,
        host: &dyn BuildHost,
    ) -> Result<String, BuildError> {
        let tags: Vec<Reference> = request
            .tags
            .iter()
            .map(|t| t.parse())
            .collect::<Result<_, _>>()
            .map_err(StoreError::from)?;
        let file = request.file();
        let text = match &request.dockerfile_text {
            Some(text) => bom::decode(text.as_bytes())
                .map_err(|e| BuildError::Request(format!("cannot read {file}: {e}")))?,
            None => {
                let text = context::text(folder, file).map_err(|e| {
                    BuildError::Request(format!("cannot read {file} of the build context: {e}"))
                })?;
                context::remove_ignored(folder, file).map_err(BuildError::Request)?;
                text.ok_or_else(|| {
                    BuildError::Request(format!(
                        "there is no {file} in the build context: specify the Dockerfile with --file"
                    ))
                })?
            }
        };
        let parsed = dockerfile::parse(&text).map_err(|m| PlanError::mistakes(file, m))?;
        let options = request.plan_options()?;
        let cache = BuildCache::of(self).within(request.cache_scope);
        let announced = match request.cache_scope {
            0 => None,
            _ => Some(request.needs(&text)?.images),
        };
        let mut build = Build {
            store: self,
            host,
            request,
            cache,
            scratch: scratch.to_owned(),
            context: folder.to_owned(),
            context_digests: digests,
            images: BTreeMap::new(),
            layers: Mutex::new(self.layer_job()),
            file: file.to_owned(),
            numbers: AtomicU32::new(1),
            folders: AtomicU32::new(0),
        };
        let plan = build.plan(&parsed, &options, announced.as_ref())?;
        let built = build.stages(&plan)?;
        build.finish(&plan, built, &tags)
    }
}

fn rfc3339(seconds: i64) -> Option<String> {
    let time = DateTime::from_timestamp_secs(seconds).filter(|_| seconds > 0)?;
    Some(time.to_rfc3339_opts(SecondsFormat::Secs, true))
}

impl Build<'_> {
    /// Creates the plan. Repeats it until all images that it needs were found. If images were `announced`, it reads no other.
    fn plan(
        &mut self,
        file: &dockerfile::Dockerfile,
        options: &PlanOptions,
        announced: Option<&BTreeSet<String>>,
    ) -> Result<BuildPlan, BuildError> {
        let mut bases = BTreeMap::new();
        loop {
            match plan::plan(file, options, &bases).map_err(|m| PlanError::mistakes(&self.file, m))? {
                PlanResult::Ready(plan) => return Ok(plan),
                PlanResult::Needs(images) => {
                    for image in images {
                        if announced.is_some_and(|names| !names.contains(&image.name)) {
                            return Err(BuildError::Request(format!(
                                "a base image adds the image {} to the build, which this stack may not do: name that image in the Dockerfile itself",
                                image.name
                            )));
                        }
                        let base = match self.look_up(&image) {
                            Ok(document) => {
                                let config = document.config.clone().unwrap_or_default();
                                self.images.insert(image.clone(), document);
                                BaseImage::Found(Box::new(config))
                            }
                            Err(problem) => BaseImage::Missing(problem),
                        };
                        bases.insert(image, base);
                    }
                }
            }
        }
    }

    fn look_up(&self, image: &ImageName) -> Result<ConfigDocument, String> {
        let find = || -> Result<ConfigDocument, StoreError> {
            let id = self.store.resolve(&image.name)?.id;
            Ok(ConfigDocument::clone(&*self.store.document(&id)?))
        };
        // An image that was built or loaded here is always up to date, whatever the registry has under this name.
        let is_pulled = || {
            let id = self.store.find(&image.name).unwrap_or_default();
            let name = image.name.parse().map_or(String::new(), |r: Reference| r.name());
            let known = self.store.references().clone();
            (known.iter()).any(|(key, of)| *of == id && key.starts_with(&format!("{name}@")))
        };
        let fits = |d: &ConfigDocument| {
            let own = Platform {
                os: d.os.clone(),
                architecture: d.architecture.clone(),
                variant: d.variant.clone().unwrap_or_default(),
            };
            d.architecture.is_empty() || image.platform.rank(&own).is_some()
        };
        // The deploy of another stack must not change the base of a build.
        let here = find().ok().filter(|_| !self.store.is_task_name(&image.name));
        if let Some(document) = here
            .clone()
            .filter(|d| fits(d) && !(self.request.pull && is_pulled()))
        {
            return Ok(self.hold_all(document));
        }
        let (number, begun) = (self.number(), Instant::now());
        self.event(
            number,
            StepEvent::Started(format!("[internal] pull {}", image.name)),
        );
        let newest = here.is_some();
        match self
            .host
            .fetch_image(&image.name, &image.platform, newest)
            .map_err(|e| causes::chain(&*e))
        {
            Ok(()) => self.event(number, StepEvent::Done(begun.elapsed())),
            Err(problem) => {
                self.event(number, StepEvent::Failed(problem.clone()));
                return Err(problem);
            }
        }
        let document = find().map_err(|e| e.to_string())?;
        if !fits(&document) {
            return Err(format!(
                "image {} is for linux/{}, not for {}",
                image.name, document.architecture, image.platform
            ));
        }
        Ok(self.hold_all(document))
    }

    /// Protects the layers of an image while the build runs.
    fn hold_all(&self, document: ConfigDocument) -> ConfigDocument {
        for layer in &document.rootfs.diff_ids {
            self.hold(layer);
        }
        document
    }

    /// Protects a layer while the build runs. Returns whether the layer exists.
    pub(crate) fn hold(&self, layer: &str) -> bool {
        self.layers.lock().hold(layer)
    }

    /// Returns the number for a new step.
    fn number(&self) -> u32 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Creates an empty temporary folder.
    pub(crate) fn folder(&self) -> io::Result<PathBuf> {
        use std::os::unix::fs::PermissionsExt;
        let number = self.folders.fetch_add(1, Ordering::Relaxed);
        let path = self.scratch.join(number.to_string());
        fs::create_dir(&path)?;
        // The umask of the process must not matter, because this folder becomes the root of an image.
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(path)
    }

    /// Builds all stages. A stage starts as soon as the stages that it needs are finished.
    fn stages(&self, plan: &BuildPlan) -> Result<BuiltStage, BuildError> {
        let (progress, changed) = (Mutex::new(StageProgress::default()), Condvar::new());
        let lock = || progress.lock();
        let workers = plan.stages.len().min(STAGES_AT_ONCE);
        std::thread::scope(|scope| {
            for _ in 0..workers {
                scope.spawn(|| self.work(plan, &lock, &changed));
            }
        });
        let mut progress = lock();
        match progress.failed.take() {
            Some(error) => Err(error),
            None => Ok(progress.done.remove(&plan.target).unwrap_or_default()),
        }
    }

    fn work<'p>(
        &self,
        plan: &BuildPlan,
        lock: &dyn Fn() -> MutexGuard<'p, StageProgress>,
        changed: &Condvar,
    ) {
        let mut progress = lock();
        while progress.failed.is_none() && progress.begun.len() < plan.stages.len() {
            let Some((number, stage)) = ready(plan, &progress) else {
                changed.wait_for(&mut progress, LOOK_EVERY);
                continue;
            };
            progress.begun.insert(number);
            let done = progress.done.clone();
            drop(progress);
            let several = plan.stages.len() > 1;
            let failed = || lock().failed.is_some();
            let result = self.stage(stage, if several { Some(number) } else { None }, &done, &failed);
            progress = lock();
            match result {
                Ok(built) => drop(progress.done.insert(number, built)),
                Err(error) => drop(progress.failed.get_or_insert(error)),
            }
            changed.notify_all();
        }
    }

    pub(crate) fn event(&self, step: u32, what: StepEvent) {
        self.host.event(&BuildEvent { step, what });
    }

    fn stage(
        &self,
        stage: &PlannedStage,
        number: Option<usize>,
        done: &BTreeMap<usize, BuiltStage>,
        failed: &dyn Fn() -> bool,
    ) -> Result<BuiltStage, BuildError> {
        let label = match number {
            Some(_) if !stage.name.is_empty() => format!("{} ", stage.name),
            Some(number) => format!("stage-{number} "),
            None => String::new(),
        };
        let total = stage.steps.len() + 1;
        let mut built = match &stage.origin {
            StageOrigin::Scratch => BuiltStage::default(),
            StageOrigin::Stage(number) => done.get(number).cloned().unwrap_or_default(),
            StageOrigin::Image(image) => {
                let document = self.images.get(image).cloned().unwrap_or_default();
                let created = document
                    .created
                    .as_deref()
                    .and_then(|t| DateTime::parse_from_rfc3339(t).ok());
                BuiltStage {
                    layers: document.rootfs.diff_ids.clone(),
                    time: created.map_or(0, |t| t.timestamp()),
                    history: document.history.clone(),
                    document,
                }
            }
        };
        let first = self.number();
        self.event(
            first,
            StepEvent::Started(format!("[{label}1/{total}] {}", stage.title)),
        );
        self.event(first, StepEvent::Done(Duration::ZERO));
        let mut entries = stage.history.iter().peekable();
        for (index, step) in stage.steps.iter().enumerate() {
            let number = self.number();
            self.event(
                number,
                StepEvent::Started(format!("[{label}{}/{total}] {}", index + 2, step.title)),
            );
            let begun = Instant::now();
            let result = if failed() || self.host.cancelled() {
                Err("the build was cancelled".to_owned())
            } else {
                self.step(stage, step, &built.layers, done, number)
            };
            let (result, cached) = result.map_err(|problem| {
                let first = problem.lines().next().unwrap_or_default();
                self.event(number, StepEvent::Failed(first.to_owned()));
                BuildError::Step {
                    file: self.file.clone(),
                    line: step.position.line,
                    column: step.position.column,
                    title: step.title.clone(),
                    problem,
                }
            })?;
            self.event(
                number,
                if cached {
                    StepEvent::Cached
                } else {
                    StepEvent::Done(begun.elapsed())
                },
            );
            let time = self.epoch().unwrap_or(result.time);
            built.time = built.time.max(time);
            // History entries of settings before this step come first.
            while let Some(entry) = entries.next_if(|e| e.step.is_none_or(|s| s <= index)) {
                let layer = result.layer.is_some() && entry.step == Some(index);
                built
                    .history
                    .push(history(&entry.created_by, layer.then_some(time)));
            }
            built.layers.extend(result.layer);
        }
        built
            .history
            .extend(entries.map(|e| history(&e.created_by, None)));
        Ok(built)
    }

    /// Returns the fixed creation time of `--build-arg SOURCE_DATE_EPOCH=SECONDS`.
    pub(crate) fn epoch(&self) -> Option<i64> {
        self.request.build_args.get("SOURCE_DATE_EPOCH")?.parse().ok()
    }

    fn finish(
        &self,
        plan: &BuildPlan,
        mut built: BuiltStage,
        tags: &[Reference],
    ) -> Result<String, BuildError> {
        let started = Instant::now();
        let number = self.number();
        self.event(number, StepEvent::Started("exporting to image".into()));
        let Some(stage) = plan.stages.get(&plan.target) else {
            return Err(BuildError::Request("the Dockerfile has no FROM".into()));
        };
        let mut config = stage.config.clone();
        if !self.request.labels.is_empty() {
            config
                .labels
                .get_or_insert_default()
                .extend(self.request.labels.clone());
        }
        if built.layers.is_empty() {
            // An image needs at least one layer, which may be empty.
            let folder = self.folder().map_err(BuildError::Context)?;
            let empty = super::commit::keep(self.store, &folder, |layer| self.hold(layer))
                .map_err(BuildError::Context)?;
            built.layers.push(empty);
            built.history.push(history("an empty layer", Some(built.time)));
        }
        date_settings(&mut built.history);
        let document = ConfigDocument {
            created: rfc3339(built.time),
            author: stage.author.clone().or(built.document.author),
            architecture: stage.platform.architecture.clone(),
            variant: Some(stage.platform.variant.clone()).filter(|v| !v.is_empty()),
            os: stage.platform.os.clone(),
            config: Some(config),
            rootfs: RootFs {
                kind: "layers".into(),
                diff_ids: built.layers,
            },
            history: built.history,
            ..ConfigDocument::default()
        };
        let text = serde_json::to_vec(&document).map_err(|e| BuildError::Request(e.to_string()))?;
        if text.len() as u64 > CONFIG_MAX {
            return Err(BuildError::Request(format!(
                "the config of the image is larger than {} MiB, so no other host could load it: use fewer or shorter variables, labels and instructions",
                CONFIG_MAX >> 20
            )));
        }
        let id = id_of(&text);
        // If the image already has these names, nothing is written, and nobody is notified.
        let known = |tag: &Reference| self.store.references().get(&tag.to_string()) == Some(&id);
        let is_stored = fs::read(self.store.config_path(&id)).is_ok_and(|stored| stored == text);
        if !is_stored || !tags.iter().all(known) {
            self.store.add_image(&text, tags)?;
        }
        self.event(
            number,
            StepEvent::Output(started.elapsed(), format!("writing image {id} done")),
        );
        for tag in tags {
            self.event(
                number,
                StepEvent::Output(started.elapsed(), format!("naming to {tag} done")),
            );
        }
        self.event(number, StepEvent::Done(started.elapsed()));
        self.store.expire_builds(UNUSED_MAX);
        Ok(id)
    }
}

fn history(created_by: &str, layer: Option<i64>) -> HistoryEntry {
    HistoryEntry {
        created: layer.and_then(rfc3339),
        created_by: Some(created_by.to_owned()),
        empty_layer: layer.is_none(),
        ..HistoryEntry::default()
    }
}

/// Sets the missing times of history entries, such as that of an `ENV`: the time of the next entry that has one, or
/// of the last one.
fn date_settings(history: &mut [HistoryEntry]) {
    let mut next = history.iter().rev().find_map(|e| e.created.clone());
    for entry in history.iter_mut().rev() {
        match &entry.created {
            Some(time) => next = Some(time.clone()),
            None => entry.created.clone_from(&next),
        }
    }
}

/// Returns a stage that has not started and whose dependencies are finished.
fn ready<'p>(plan: &'p BuildPlan, progress: &StageProgress) -> Option<(usize, &'p PlannedStage)> {
    let mut waiting = plan.stages.iter().filter(|(n, _)| !progress.begun.contains(n));
    let found = waiting.find(|(_, stage)| stage.needs().iter().all(|n| progress.done.contains_key(n)));
    found.map(|(number, stage)| (*number, stage))
}
