//! Shows folders of the host to a container with its own users. Through these idmapped mounts, a file has the same owner in the
//! container as on the disk.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use overlayfs::Overlay;
use rustix::fs::{CWD, OFlags};
use rustix::mount::{MountAttrFlags, MountPropagationFlags};

use crate::config::{ContainerConfig, MountConfig, MountSource, NetworkNamespace};
use crate::filesystem::mounts::{Step, at, attach, clone_beneath, clone_tree, detach, file_system, open};
use crate::plan::RootfsPlan;
use crate::sys;

/// Lets this process build the root of a container as that container's root user. Its mounts must be separate from the host's.
/// Returns the mapped source of each mount that has one on the host.
pub(crate) fn prepare(plan: &RootfsPlan, users: BorrowedFd<'_>) -> Result<Vec<Option<OwnedFd>>, String> {
    // These come first: a source may contain the folders below, and no mount is mapped twice.
    let sources = plan.mounts.iter().map(|mount| source(mount, users));
    let sources = sources.collect::<Result<_, _>>()?;
    // The target contains the upper and the work folder, which overlayfs wants on one mount.
    let mut folders = BTreeSet::from_iter(plan.layers.iter().chain([&plan.target]));
    for mount in &plan.mounts {
        if let MountSource::Layers { layers, scratch, .. } = &mount.source {
            folders.extend(layers.iter().chain([scratch]));
        }
    }
    // Older kernels accept only attached layers, so each folder is covered by its own mapping.
    for folder in folders {
        let place = open(&folder.to_string_lossy(), OFlags::PATH)?;
        attach(copy(folder, false, users)?.as_fd(), place.as_fd(), "")?;
    }
    act_as_root()?;
    Ok(sources)
}

/// Like [`prepare`], for a process that still shares the host's mounts and needs only its layers. `leave_host` gives it a writable
/// root in memory, where `overlay` finds them for a moment.
pub(crate) fn overlay_apart<T>(
    plan: &RootfsPlan,
    users: BorrowedFd<'_>,
    leave_host: impl FnOnce() -> Result<T, String>,
    overlay: fn(&[PathBuf], &Path, &Path) -> Result<OwnedFd, String>,
) -> Result<(OwnedFd, T), String> {
    let (what, top) = ("map the image layers", "/mapped");
    let mut seen = BTreeSet::new();
    let folders = [&plan.target]
        .into_iter()
        .chain(&plan.layers)
        .filter(|folder| seen.insert(*folder));
    let trees = folders
        .map(|folder| copy(folder, false, users))
        .collect::<Result<Vec<_>, _>>()?;
    let of_host = leave_host()?;
    let shelf = file_system("tmpfs", &[], MountAttrFlags::empty())?;
    std::fs::create_dir(top).map_err(at(what))?;
    attach(shelf.as_fd(), CWD, top)?;
    let mut layers = Vec::new();
    for (number, tree) in trees.iter().enumerate() {
        let place = format!("{top}/{number}");
        std::fs::create_dir(&place).map_err(at(what))?;
        attach(tree.as_fd(), CWD, &place)?;
        layers.push(PathBuf::from(place));
    }
    let own = layers.remove(0);
    let [upper, work] =
        [&plan.upper, &plan.work].map(|folder| own.join(folder.file_name().unwrap_or_default()));
    act_as_root()?;
    let root = overlay(&layers, &upper, &work)?;
    detach(shelf.as_fd())?;
    Ok((root, of_host))
}

/// The root of the host cannot create files in mapped folders, and an overlay of them that it mounts is read-only.
fn act_as_root() -> Step {
    let what = "create files as the root of the container";
    let held = rustix::thread::capabilities(None).map_err(at(what))?;
    sys::set_file_ids(userns::SHIFT);
    rustix::thread::set_capabilities(None, held).map_err(at(what))
}

fn source(mount: &MountConfig, users: BorrowedFd<'_>) -> Result<Option<OwnedFd>, String> {
    match &mount.source {
        MountSource::Bind { path, recursive } | MountSource::Propagated { path, recursive, .. } => {
            copy(path, *recursive, users).map(Some)
        }
        MountSource::Beneath { folder, path } => map(clone_beneath(folder, path)?, folder, users).map(Some),
        MountSource::Layers { .. } | MountSource::Tmpfs(_) => Ok(None),
    }
}

fn copy(path: &Path, recursive: bool, users: BorrowedFd<'_>) -> Result<OwnedFd, String> {
    let source = path.to_string_lossy();
    let tree = clone_tree(CWD, &source, recursive).map_err(at(format!("open the host path {source}")))?;
    map(tree, path, users)
}

fn map(tree: OwnedFd, path: &Path, users: BorrowedFd<'_>) -> Result<OwnedFd, String> {
    sys::mount_mapped(tree.as_fd(), users).map_err(|error| {
        format!(
            "cannot map the owners of {} into a user namespace: {error}: all file systems there must support idmapped mounts, \
             as ext4, XFS and btrfs do; tmpfs needs Linux 6.3, and NFS, /dev, /proc and /sys have none",
            path.display()
        )
    })?;
    Ok(tree)
}

/// Tries to map the sources of a container's mounts. An update creates a container before it stops the old one, so a refusal here
/// stops no service. Nothing is attached.
pub(crate) fn try_sources(config: &ContainerConfig) -> Step {
    for mount in &config.mounts {
        let (path, recursive) = match &mount.source {
            MountSource::Bind { path, recursive } | MountSource::Propagated { path, recursive, .. } => {
                (path, *recursive)
            }
            // The subpath may be created later.
            MountSource::Beneath { folder, .. } => (folder, false),
            MountSource::Layers { .. } | MountSource::Tmpfs(_) => continue,
        };
        // A source need not exist before the start, which maps it again.
        if !path.exists() {
            continue;
        }
        let network = match &config.network {
            NetworkNamespace::New => userns::new_network(),
            NetworkNamespace::Path(file) => std::fs::File::open(file).map(OwnedFd::from),
        };
        let users = network.and_then(|network| userns::owner_of(network.as_fd()));
        let users = users.map_err(at("open the user namespace of the container"))?;
        copy(path, recursive, users.as_fd())?;
    }
    Ok(())
}

/// Tries whether overlayfs accepts a mapping of `folder`. Nothing is written there. The calling thread must end afterwards.
pub(crate) fn probe(folder: &Path) -> Step {
    let users = userns::new_network().and_then(|network| userns::owner_of(network.as_fd()));
    let users = users.map_err(at("create a user namespace"))?;
    sys::unshare(libc::CLONE_NEWNS).map_err(at("create a mount namespace"))?;
    let alone = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    rustix::mount::mount_change("/", alone).map_err(at("separate the mounts from the host"))?;
    let tree = copy(folder, false, users.as_fd())?;
    let shelf = file_system("tmpfs", &[], MountAttrFlags::empty())?;
    attach(
        shelf.as_fd(),
        open(&folder.to_string_lossy(), OFlags::PATH)?.as_fd(),
        "",
    )?;
    let (mapped, empty) = (folder.join("mapped"), folder.join("empty"));
    let lower = [mapped.as_path(), empty.as_path()];
    lower
        .iter()
        .try_for_each(std::fs::create_dir)
        .map_err(at("create a folder in memory"))?;
    attach(tree.as_fd(), shelf.as_fd(), "mapped")?;
    let overlay = Overlay {
        lower: &lower,
        upper: None,
    };
    let mounted = overlay.mount_alone(MountAttrFlags::MOUNT_ATTR_RDONLY);
    mounted.map(drop).map_err(at(
        "mount image layers for a user namespace, which needs Linux 5.19",
    ))
}
