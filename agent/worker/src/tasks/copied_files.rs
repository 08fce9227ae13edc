//! Renews the copied files of a project's container from the folder on this node, before a start, an exec and a signal.
//!
//! The managers say which paths an administrator has named. A path that cannot be read keeps its copy, and fails nothing.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use model::Timestamp;
use model::assignment::AssignmentSet;
use model::object::{CopiedPath, CopyRenewal, Task};
use model::spec::{CONFIG_MAX, ContainerSpec};
use runtime::FileMount;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use tokio::sync::Semaphore;

use super::container_files::{SECRETS_FOLDER, target_path};
use super::context::TaskContext;
use crate::blocking::blocking;
use crate::file_servers::{self, SHORT_PATIENCE};

/// Longest wait for the files, and for the container that gets them.
const WAIT_LIMIT: Duration = Duration::from_secs(3);
/// Most files and folders in one path, as at a deploy.
const ENTRIES_MAX: usize = 100;
/// The bytes that the paths of a service share. These copies are not stored, so a path may outgrow the limit of a deploy.
const BYTES_MAX: usize = 8 << 20;
/// The threads that may wait for a disk.
static THREADS: Semaphore = Semaphore::const_new(16);

/// The present files of one path.
pub(super) struct PresentCopy {
    path: CopiedPath,
    files: Vec<FileMount>,
}

impl PresentCopy {
    /// Replaces the stored copies among the files of a new container.
    pub(super) fn replace_in(self, files: &mut Vec<FileMount>) {
        files.retain(|file| !Path::new(&file.target).starts_with(&self.path.target));
        files.extend(self.files);
    }
}

impl TaskContext {
    /// Reads the paths that this node renews for the container of `view`.
    pub(super) async fn present_copies(&self, view: &Task, set: &AssignmentSet) -> Vec<PresentCopy> {
        let renewal = set
            .services
            .get(&view.service)
            .and_then(|own| own.access.copy_renewal.clone());
        let Some(renewal) = renewal
            .filter(|own| view.node == Some(own.origin.node) && own.revisions.contains(&view.spec_version))
        else {
            return Vec::new();
        };
        let (task, spec, companion) = (view.id, view.spec.clone(), view.viewed_name().to_owned());
        in_time(move || {
            let paths = renewal.origin.paths.iter().filter(|path| path.companion == companion);
            Vec::from_iter(paths.filter_map(|path| {
                read(&renewal, path, &spec.container).unwrap_or_else(|error| {
                    tracing::warn!(%task, %error, path = %path.source, "cannot read a path of the project, so the container keeps its copy: run `rswarm up`");
                    None
                })
            }))
        })
        .await
    }

    /// Renews the copies in the running container of `view`.
    pub(crate) async fn renew_copies(&self, view: &Task) {
        let Some(set) = self.cache.last_known() else {
            return;
        };
        let copies = self.present_copies(view, &set).await;
        if copies.is_empty() {
            return;
        }
        let (runtime, container) = (self.runtime.clone(), view.runtime_id());
        in_time(move || {
            for PresentCopy { path, files } in copies {
                let folder = path.is_folder.then_some(path.target.as_str());
                if let Err(error) = runtime.renew_files(&container, folder, &files) {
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

/// A handle that opens no device and waits for no pipe.
fn handle(folder: impl std::os::fd::AsFd, path: &str, resolve: ResolveFlags) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    Ok(files::open_confined(
        folder,
        path,
        flags,
        Mode::empty(),
        resolve | ResolveFlags::NO_MAGICLINKS,
    )?
    .into())
}

/// Root reads for the owner of the folder, so no link may lead out of it, and a path outside of it may have no link.
fn open_source(renewal: &CopyRenewal, source: &str) -> io::Result<File> {
    let origin = &renewal.origin;
    let both = [
        origin.folder.clone().into(),
        Path::new(&origin.folder).join(source),
    ];
    file_servers::check(&both, SHORT_PATIENCE).map_err(|error| io::Error::other(error.to_string()))?;
    // Who owns a folder above it could put a link to another folder of the same owner, such as /etc, in its place.
    let folder = handle(rustix::fs::CWD, &origin.folder, ResolveFlags::NO_SYMLINKS)?;
    // Any user can make a deleted folder below /tmp again.
    if folder.metadata()?.uid() != origin.owner {
        return Err(io::Error::other(
            "the project's folder has another owner than at the deploy",
        ));
    }
    let resolve = if source.starts_with('/') {
        ResolveFlags::NO_SYMLINKS
    } else {
        ResolveFlags::BENEATH
    };
    handle(&folder, if source.is_empty() { "." } else { source }, resolve)
}

/// All files of a path; absent: the stored copies hold.
fn read(renewal: &CopyRenewal, path: &CopiedPath, spec: &ContainerSpec) -> io::Result<Option<PresentCopy>> {
    let root = open_source(renewal, &path.source)?;
    if root.metadata()?.is_dir() != path.is_folder {
        return Err(io::Error::other("it is another kind of file than at the deploy"));
    }
    let secrets = spec.secrets.iter().map(|own| (&own.target, SECRETS_FOLDER));
    let mut targets = secrets.chain(spec.configs.iter().map(|own| (&own.target, "/")));
    let access = targets.find(|(own, folder)| {
        path.keeps_access && Path::new(&target_path(own, folder)) == Path::new(&path.target)
    });
    let too_large = || io::Error::other("it is too large for a copy");
    let (mut todo, mut files) = (vec![(String::new(), root.try_clone()?)], Vec::new());
    let share = CONFIG_MAX.max(BYTES_MAX / renewal.origin.paths.len().max(1));
    let (mut entries_left, mut bytes_left, mut changed_ms) = (ENTRIES_MAX, share, 0_i128);
    while let Some((inner, found)) = todo.pop() {
        let (meta, opened) = (found.metadata()?, format!("/proc/self/fd/{}", found.as_raw_fd()));
        changed_ms =
            changed_ms.max(i128::from(meta.ctime()) * 1000 + i128::from(meta.ctime_nsec()) / 1_000_000);
        if meta.is_dir() {
            for entry in fs::read_dir(&opened)? {
                entries_left = entries_left.checked_sub(1).ok_or_else(too_large)?;
                let name = entry?.file_name().to_string_lossy().into_owned();
                // As in a mount, a link reaches nothing of the host outside of the path.
                let next = handle(&root, &format!(".{inner}/{name}"), ResolveFlags::BENEATH)?;
                todo.push((format!("{inner}/{name}"), next));
            }
        } else if meta.is_file() {
            let mut content = Vec::new();
            File::open(&opened)?
                .take(bytes_left as u64 + 1)
                .read_to_end(&mut content)?;
            bytes_left = bytes_left.checked_sub(content.len()).ok_or_else(too_large)?;
            let on_disk = (meta.uid(), meta.gid(), meta.mode() & 0o7777);
            let (uid, gid, mode) = access.map_or(on_disk, |(own, _)| (own.uid, own.gid, own.mode));
            files.push(FileMount {
                target: format!("{}{inner}", path.target),
                content,
                uid,
                gid,
                mode,
                writable: false,
            });
        } else {
            return Err(io::Error::other("it has a socket, a pipe or a device"));
        }
    }
    let has_changed = |since: Timestamp| changed_ms > i128::from(since.0);
    if files.is_empty() && !renewal.stored_at.is_some_and(has_changed) {
        return Err(io::Error::other("it is empty, so its disk may be missing"));
    }
    let is_newer = renewal.held_since.is_none_or(has_changed);
    Ok(is_newer.then(|| PresentCopy {
        path: path.clone(),
        files,
    }))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use model::NodeId;
    use model::object::CopyOrigin;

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
            held_since: None,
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
        let mut copy = read(renewal, &path, &ContainerSpec::default()).ok()??;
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
            ("conf", None),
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
            |renewal: &CopyRenewal| Some(read(renewal, &path, &ContainerSpec::default()).ok()??.files.len());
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
        assert_eq!(count(&renewal), None);
    }

    #[test]
    fn a_rollback_holds_until_the_file_changes() {
        let above = tempfile::tempdir().unwrap();
        let mut renewal = project(above.path());
        let written = fs::metadata(above.path().join("shop/conf/a"))
            .unwrap()
            .ctime()
            .unsigned_abs();
        for (rollback, wanted) in [(written + 1, None), (written - 1, Some("own"))] {
            renewal.held_since = Some(Timestamp(rollback * 1000));
            assert_eq!(content(&renewal, "conf").as_deref(), wanted);
        }
    }
}
