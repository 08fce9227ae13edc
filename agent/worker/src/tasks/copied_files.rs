//! Renews the copied files of a project's container from the folder on this node, before a start, an exec and a signal.
//! The leader stores them, and the other nodes renew their containers from there.
//!
//! The managers say which paths an administrator has named. An entry that cannot be read keeps its copy, and holds no other back.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use model::assignment::AssignmentSet;
use model::object::{CopiedPath, CopyRenewal, RenewedCopy, RenewedFile, Task};
use model::spec::{CONFIG_MAX, ContainerSpec};
use runtime::FileMount;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use tokio::sync::Semaphore;

use super::container_files::{SECRETS_FOLDER, secrets_and_configs, target_path};
use super::context::TaskContext;
use super::described::Described;
use crate::blocking::blocking;
use crate::file_servers::{self, SHORT_PATIENCE};

/// Longest wait for the files, and for the container that gets them.
const WAIT_LIMIT: Duration = Duration::from_secs(3);
/// Most files and folders in one path, as at a deploy.
const ENTRIES_MAX: usize = model::object::COPIED_ENTRIES_MAX;
/// The bytes that the paths of a service share. A path may outgrow the limit of a deploy, and is then not stored.
const BYTES_MAX: usize = 8 << 20;
/// The threads that may wait for a disk.
static THREADS: Semaphore = Semaphore::const_new(16);

/// The present files of one path.
#[derive(Clone)]
pub(super) struct PresentCopy {
    path: CopiedPath,
    files: Vec<FileMount>,
    /// The paths in the container at and below which all other files stay as they are.
    kept: Vec<String>,
}

impl PresentCopy {
    /// Replaces the stored copies among the files of a new container.
    pub(super) fn replace_in(self, files: &mut Vec<FileMount>) {
        files.retain(|file| {
            let at = Path::new(&file.target);
            let stays = !at.starts_with(&self.path.target) || self.kept.iter().any(|own| at.starts_with(own));
            // A file may have become a folder, or the reverse.
            stays
                && !self
                    .files
                    .iter()
                    .any(|new| at.starts_with(&new.target) || Path::new(&new.target).starts_with(at))
        });
        files.extend(self.files);
    }
}

/// Gives a view the files of its task in `set`. After a stored renewal, that set lacks the earlier versions.
pub(super) fn follow_stored_files(view: &mut Arc<Task>, set: &AssignmentSet) {
    let name = view.viewed_name().to_owned();
    let found = set.tasks.get(&view.id).and_then(|task| {
        task.spec
            .named_containers()
            .find(|(own, ..)| name.is_empty() || *own == name)
    });
    if let Some((_, new, _)) = found
        && (new.secrets != view.spec.container.secrets || new.configs != view.spec.container.configs)
    {
        let own = &mut Arc::make_mut(&mut Arc::make_mut(view).spec).container;
        own.secrets.clone_from(&new.secrets);
        own.configs.clone_from(&new.configs);
    }
}

/// The files of a path, in the order of their names.
fn files_at(path: &CopiedPath, files: &[FileMount]) -> Vec<FileMount> {
    let mut found = Vec::from_iter(
        files
            .iter()
            .filter(|file| Path::new(&file.target).starts_with(&path.target))
            .cloned(),
    );
    found.sort_by(|a, b| a.target.cmp(&b.target));
    found
}

impl TaskContext {
    /// Tells the leader how `copy` changes the `stored` files of a container.
    fn report_copy(&self, view: &Task, stored: &[FileMount], copy: &PresentCopy, is_signalled: bool) {
        let mut present = stored.to_vec();
        copy.clone().replace_in(&mut present);
        let [was, files] = [stored, present.as_slice()].map(|all| {
            Vec::from_iter(files_at(&copy.path, all).into_iter().map(|file| RenewedFile {
                target: file.target,
                data: file.content,
                uid: file.uid,
                gid: file.gid,
                mode: file.mode,
            }))
        });
        let is_stored = was == files;
        let renewed = RenewedCopy {
            service: view.service,
            revision: view.spec_version,
            path: copy.path.clone(),
            files,
            is_signalled,
        };
        if renewed.fits() {
            self.unsent_copies.put(renewed, is_stored);
        } else {
            tracing::warn!(path = %copy.path.source, "a path is empty or too large, so other nodes keep its earlier copy: run `rswarm up`");
        }
    }

    /// The copies for the container of `view`: from the folder if this node has it, and otherwise the stored ones.
    pub(super) async fn present_copies(
        &self,
        view: &Task,
        set: &AssignmentSet,
        is_signalled: bool,
    ) -> Vec<PresentCopy> {
        let renewal = set
            .services
            .get(&view.service)
            .and_then(|own| own.access.copy_renewal.clone());
        let Some(renewal) = renewal.filter(|own| own.revisions.contains(&view.spec_version)) else {
            return Vec::new();
        };
        let (task, spec, companion) = (view.id, view.spec.clone(), view.viewed_name().to_owned());
        // After its restart, an agent has no contents until a manager answers.
        let stored = secrets_and_configs(&Described::of_task(view), set, &self.facts()).ok();
        if view.node != Some(renewal.origin.node) {
            let paths = renewal
                .origin
                .paths
                .iter()
                .filter(|path| path.companion == companion);
            return Vec::from_iter(paths.filter_map(|path| {
                Some(PresentCopy {
                    path: path.clone(),
                    files: files_at(path, stored.as_ref()?),
                    kept: Vec::new(),
                })
            }));
        }
        let copies = in_time(move || {
            let paths = renewal.origin.paths.iter().filter(|path| path.companion == companion);
            Vec::from_iter(paths.filter_map(|path| {
                read(&renewal, path, &spec.container).inspect_err(|error| {
                    tracing::warn!(%task, %error, path = %path.source, "cannot read a path of the project, so the container keeps its copy: run `rswarm up`");
                }).ok()
            }))
        })
        .await;
        if let Some(stored) = &stored {
            for copy in &copies {
                self.report_copy(view, stored, copy, is_signalled);
            }
        }
        copies
    }

    /// Renews the copies in the running container of `view`.
    pub(crate) async fn renew_copies(&self, view: &Task, is_signalled: bool) {
        let Some(set) = self.cache.last_known() else {
            return;
        };
        let copies = self.present_copies(view, &set, is_signalled).await;
        if copies.is_empty() {
            return;
        }
        let (runtime, container) = (self.runtime.clone(), view.runtime_id());
        in_time(move || {
            for PresentCopy { path, files, kept } in copies {
                let folder = path.is_folder.then_some(path.target.as_str());
                if let Err(error) = runtime.renew_files(&container, folder, &files, &kept) {
                    tracing::warn!(%container, %error, path = %path.target, "cannot renew a copied file: run `rswarm up`");
                }
            }
        })
        .await;
    }
}

async fn in_time<T: Default + Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    let work = async {
        let place = THREADS.acquire().await;
        blocking(move || {
            let _place = place;
            job()
        })
        .await
    };
    let done = tokio::time::timeout(WAIT_LIMIT, work).await;
    done.ok().and_then(Result::ok).unwrap_or_else(|| {
        tracing::warn!("the copied files of a container were not renewed in time");
        T::default()
    })
}

/// Reads the entries of one path. Their names are empty for the path itself, and otherwise start with a slash.
struct PathReader<'a> {
    root: File,
    target: &'a str,
    entries_left: usize,
    bytes_left: usize,
    /// The files by their names, each with the time of its last change in milliseconds.
    found: BTreeMap<String, (FileMount, i128)>,
}

impl PathReader<'_> {
    /// Reads a file, or returns the names in a folder.
    fn visit(&mut self, name: &str) -> io::Result<Vec<String>> {
        if self.found.contains_key(name) {
            return Ok(Vec::new());
        }
        let entry = if name.is_empty() {
            self.root.try_clone()?
        } else {
            // As in a mount, a link reaches nothing of the host outside of the path.
            let inside = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
            let flags = OFlags::PATH | OFlags::CLOEXEC;
            File::from(files::open_confined(
                &self.root,
                format!(".{name}"),
                flags,
                Mode::empty(),
                inside,
            )?)
        };
        let (meta, opened) = (entry.metadata()?, format!("/proc/self/fd/{}", entry.as_raw_fd()));
        let too_large = || io::Error::other("it is too large for a copy");
        if meta.is_dir() {
            let entries = fs::read_dir(&opened)?.take(self.entries_left + 1);
            let names = entries.map(|own| Ok(format!("{name}/{}", own?.file_name().to_string_lossy())));
            let names = names.collect::<io::Result<Vec<_>>>()?;
            self.entries_left = self.entries_left.checked_sub(names.len()).ok_or_else(too_large)?;
            return Ok(names);
        }
        if !meta.is_file() {
            return Err(io::Error::other("it is a socket, a pipe or a device"));
        }
        if meta.len() > self.bytes_left as u64 {
            return Err(too_large());
        }
        let mut content = Vec::new();
        File::open(&opened)?
            .take(self.bytes_left as u64 + 1)
            .read_to_end(&mut content)?;
        self.bytes_left = self.bytes_left.checked_sub(content.len()).ok_or_else(too_large)?;
        let file = FileMount {
            target: format!("{}{name}", self.target),
            content,
            uid: meta.uid(),
            gid: meta.gid(),
            mode: meta.mode() & 0o7777,
            writable: false,
        };
        self.found.insert(name.to_owned(), (file, changed_ms(&meta)));
        Ok(Vec::new())
    }
}

fn changed_ms(meta: &fs::Metadata) -> i128 {
    i128::from(meta.ctime()) * 1000 + i128::from(meta.ctime_nsec()) / 1_000_000
}

/// The files of a path that can be read, and that no rollback holds.
fn read(renewal: &CopyRenewal, path: &CopiedPath, spec: &ContainerSpec) -> io::Result<PresentCopy> {
    let folder = Path::new(&renewal.origin.folder);
    file_servers::check(&[folder.to_owned(), folder.join(&path.source)], SHORT_PATIENCE)
        .map_err(|error| io::Error::other(error.to_string()))?;
    let root = files::open_project_path(folder, renewal.origin.owner, Path::new(&path.source))?;
    let meta = root.metadata()?;
    if meta.is_dir() != path.is_folder {
        return Err(io::Error::other("it is another kind of file than at the deploy"));
    }
    let mut reader = PathReader {
        root,
        target: &path.target,
        entries_left: ENTRIES_MAX,
        bytes_left: CONFIG_MAX.max(BYTES_MAX / renewal.origin.paths.len().max(1)),
        found: BTreeMap::new(),
    };
    // The deployed files come first, so that new ones cannot use up the limits. The walk below reports their errors.
    let secrets = spec.secrets.iter().map(|own| (&own.target, SECRETS_FOLDER));
    for (own, above) in secrets.chain(spec.configs.iter().map(|own| (&own.target, "/"))) {
        let at = target_path(own, above);
        let Ok(inner) = Path::new(&at).strip_prefix(&path.target) else {
            continue;
        };
        let name = format!("/{}", inner.display());
        let name = name.trim_end_matches('/');
        if reader.visit(name).is_ok()
            && path.keeps_access
            && let Some((file, _)) = reader.found.get_mut(name)
        {
            (file.uid, file.gid, file.mode) = (own.uid, own.gid, own.mode);
        }
    }
    let (mut todo, mut kept) = (VecDeque::from([String::new()]), Vec::new());
    while let Some(name) = todo.pop_front() {
        match reader.visit(&name) {
            Ok(names) => todo.extend(names),
            Err(error) => {
                tracing::warn!(%error, folder = %renewal.origin.folder, path = %path.source, entry = ?name, "cannot copy an entry of the project: run `rswarm up`");
                kept.push(format!("{}{name}", path.target));
            }
        }
    }
    let is_new = |changed: i128| renewal.stored_at.is_some_and(|at| changed > i128::from(at.0));
    if reader.found.is_empty() && kept.is_empty() && !is_new(changed_ms(&meta)) {
        return Err(io::Error::other("it is empty, so its disk may be missing"));
    }
    let held = renewal
        .taken_back
        .iter()
        .filter(|own| own.companion == path.companion);
    let held = Vec::from_iter(
        held.map(|own| Path::new(&own.target))
            .filter(|at| at.starts_with(&path.target)),
    );
    let is_held = |file: &FileMount| held.contains(&Path::new(&file.target));
    if !reader
        .found
        .values()
        .any(|(file, changed)| is_held(file) && is_new(*changed))
    {
        reader.found.retain(|_, (file, _)| !is_held(file));
        kept.extend(held.iter().map(|at| at.display().to_string()));
    }
    Ok(PresentCopy {
        path: path.clone(),
        files: reader.found.into_values().map(|(file, _)| file).collect(),
        kept,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use model::object::CopyOrigin;
    use model::{NodeId, Timestamp};

    use super::*;

    /// A project in `above` with the file `conf/a`.
    fn project(above: &Path) -> CopyRenewal {
        fs::create_dir_all(above.join("shop/conf")).unwrap();
        fs::write(above.join("shop/conf/a"), "own").unwrap();
        let origin = CopyOrigin {
            node: NodeId::NIL,
            folder: above.canonicalize().unwrap().join("shop").display().to_string(),
            owner: fs::metadata(above).unwrap().uid(),
            paths: Vec::new(),
        };
        CopyRenewal {
            origin,
            revisions: Vec::new(),
            taken_back: Vec::new(),
            stored_at: None,
        }
    }

    fn content(renewal: &CopyRenewal, source: &str) -> Option<String> {
        let path = CopiedPath {
            source: source.into(),
            target: "/in".into(),
            is_folder: source == "conf",
            ..CopiedPath::default()
        };
        let mut copy = read(renewal, &path, &ContainerSpec::default()).ok()?;
        String::from_utf8(copy.files.pop()?.content).ok()
    }

    #[test]
    fn no_link_leads_out_of_the_project_and_its_owner_stays() {
        let above = tempfile::tempdir().unwrap();
        let mut renewal = project(above.path());
        let at = |path: &str| {
            above
                .path()
                .canonicalize()
                .unwrap()
                .join(path)
                .display()
                .to_string()
        };
        fs::set_permissions(above.path(), fs::Permissions::from_mode(0o770)).unwrap();
        fs::write(at("other"), "other").unwrap();
        for (link, to) in [
            ("shop/in", "conf/a"),
            ("shop/out", "../other"),
            ("shop/up", ".."),
            ("shop/conf/b", "../../other"),
            ("link", "other"),
            ("alias", "shop"),
        ] {
            symlink(to, at(link)).unwrap();
        }
        for (source, wanted) in [
            ("in", Some("own")),
            ("out", None),
            ("up/other", None),
            ("conf", Some("own")),
            (at("other").as_str(), Some("other")),
            (at("link").as_str(), None),
        ] {
            assert_eq!(content(&renewal, source).as_deref(), wanted, "{source}");
        }
        let mut linked = renewal.clone();
        linked.origin.folder = at("alias");
        assert_eq!(content(&linked, "in"), None);
        renewal.origin.owner += 1;
        assert_eq!(content(&renewal, "in"), None);
    }

    #[test]
    fn a_folder_may_become_empty_or_large_and_gain_inner_links() {
        let above = tempfile::tempdir().unwrap();
        let (mut renewal, conf) = (project(above.path()), above.path().join("shop/conf"));
        let path = CopiedPath {
            source: "conf".into(),
            is_folder: true,
            ..CopiedPath::default()
        };
        let count =
            |renewal: &CopyRenewal| Some(read(renewal, &path, &ContainerSpec::default()).ok()?.files.len());
        fs::remove_file(conf.join("a")).unwrap();
        for (stored, wanted) in [(u64::MAX, None), (1, Some(0))] {
            renewal.stored_at = Some(Timestamp(stored));
            assert_eq!(count(&renewal), wanted);
        }
        fs::write(conf.join("photo"), vec![0_u8; CONFIG_MAX + 1]).unwrap();
        fs::create_dir(conf.join("live")).unwrap();
        symlink("../photo", conf.join("live/photo")).unwrap();
        assert_eq!(count(&renewal), Some(2));
        fs::write(conf.join("../.env"), "private").unwrap();
        symlink("../.env", conf.join("env")).unwrap();
        assert_eq!(count(&renewal), Some(2));
    }

    /// The files of a new container that has the stored copies `a` and `b` of the folder.
    fn started(renewal: &CopyRenewal) -> String {
        let (mut spec, mut files) = (ContainerSpec::default(), Vec::new());
        for at in ["/in/a", "/in/b"] {
            let (uid, gid, mode) = (0, 0, 0o444);
            spec.configs.push(model::spec::ConfigRef {
                id: model::ConfigId::NIL,
                name: String::new(),
                target: model::spec::FileTarget {
                    name: at.into(),
                    uid,
                    gid,
                    mode,
                },
            });
            files.push(FileMount {
                target: at.into(),
                content: b"stored".to_vec(),
                uid,
                gid,
                mode,
                writable: false,
            });
        }
        let path = CopiedPath {
            source: "conf".into(),
            target: "/in".into(),
            is_folder: true,
            ..CopiedPath::default()
        };
        read(renewal, &path, &spec).unwrap().replace_in(&mut files);
        files.sort_by(|a, b| a.target.cmp(&b.target));
        Vec::from_iter(files.iter().map(|file| String::from_utf8_lossy(&file.content))).join(" ")
    }

    #[test]
    fn an_entry_that_cannot_be_copied_holds_no_other_back() {
        let above = tempfile::tempdir().unwrap();
        let (renewal, conf) = (project(above.path()), above.path().join("shop/conf"));
        assert_eq!(started(&renewal), "own");
        symlink("gone", conf.join("b")).unwrap();
        File::create(conf.join("large"))
            .unwrap()
            .set_len(BYTES_MAX as u64)
            .unwrap();
        assert_eq!(started(&renewal), "own stored");
        for number in 0..ENTRIES_MAX {
            fs::write(conf.join(number.to_string()), "new").unwrap();
        }
        assert_eq!(started(&renewal), "own stored");
    }

    #[test]
    fn a_rollback_holds_until_a_file_changes_that_it_took_back() {
        let above = tempfile::tempdir().unwrap();
        let (mut renewal, conf) = (project(above.path()), above.path().join("shop/conf"));
        let written =
            |name: &str| u64::try_from(changed_ms(&fs::metadata(conf.join(name)).unwrap())).unwrap();
        // The kernel's clock for files has steps of some milliseconds.
        while !conf.join("b").exists() || written("b") <= written("a") {
            fs::write(conf.join("b"), "later").unwrap();
        }
        renewal.taken_back.push(CopiedPath {
            target: "/in/a".into(),
            ..CopiedPath::default()
        });
        for (rollback, wanted) in [(written("a"), "stored later"), (written("a") - 1, "own later")] {
            renewal.stored_at = Some(Timestamp(rollback));
            assert_eq!(started(&renewal), wanted);
        }
    }
}
