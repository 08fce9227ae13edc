//! Opens the files of a container: through its first process if it runs, otherwise through a mount.

use std::fs::Permissions;
use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use rustix::fs::{FlockOperation, Mode, OFlags};

use super::mounted_view::MountedView;
use super::{CopyError, CopyOptions, FileOwner, RootFolder, local, unpack};
use crate::config::MountConfig;
use crate::filesystem::rootfs;
use crate::operations::container::{ContainerState, Runtime};
use crate::privileges::user::UserSpec;
use crate::state::run_record;
use crate::state::state_dir;

impl Runtime {
    /// Opens the files of a container; with `write`, also for writing.
    ///
    /// For a running container, the files include its volumes and file systems in memory. For another container, they
    /// are only the files of the image with the changes by the container. Only one copy at a time may write to them, and
    /// the container starts when the returned value is dropped.
    ///
    /// # Errors
    /// [`CopyError::Container`] if the container does not exist or its files were removed.
    pub fn tree(&self, id: &str, write: bool) -> Result<RootFolder, CopyError> {
        self.mounted_tree(id, write, &[], false)
    }

    /// Opens the files of a running container, with all its mounts. `None` if the container does not run.
    ///
    /// # Errors
    /// [`CopyError::Container`] if the container does not exist, or ends at this moment.
    pub fn running_tree(&self, id: &str) -> Result<Option<RootFolder>, CopyError> {
        let failed = |problem: String| CopyError::Container {
            id: id.into(),
            problem,
        };
        let none = || failed("no such container exists".into());
        let state = self.inspect(id).ok_or_else(none)?.state;
        let (ContainerState::Running { .. }, Some(running)) = (state, run_record::running(&self.dir(id)))
        else {
            return Ok(None);
        };
        let path = format!("/proc/{}/root", running.pid);
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(path, flags, Mode::empty());
        // Checked after opening: if another process had received the process id by then, this check would
        // notice it.
        if !state_dir::alive(running.pid, running.pid_start) {
            return Err(failed("the container has just ended: try again".into()));
        }
        let root = RootFolder::new(root.map_err(|e| failed(e.to_string()))?);
        Ok(Some(
            root.shifted(self.shift(id).map_err(|e| failed(e.to_string()))?),
        ))
    }

    /// Like [`Self::tree`], but a container that does not run gets these mounts for the time of the copy. Its file systems in memory
    /// are empty and read-only. Keep the returned value until a copy into the container has ended. A container whose files were
    /// removed has only its mounts.
    ///
    /// # Errors
    /// [`CopyError::Container`] if the container does not exist, its files were removed, or a mount fails.
    pub fn mounted_tree(
        &self,
        id: &str,
        write: bool,
        mounts: &[MountConfig],
        is_root_read_only: bool,
    ) -> Result<RootFolder, CopyError> {
        if let Some(tree) = self.running_tree(id)? {
            return Ok(tree);
        }
        let failed = |problem: String| CopyError::Container {
            id: id.into(),
            problem,
        };
        let dir = self.dir(id);
        let none = || failed("no such container exists".into());
        let identity = state_dir::identity(&dir).map_err(|damage| failed(damage.to_string()))?;
        let identity = identity.ok_or_else(none)?;
        let has_files = state_dir::changes_folder(&dir).exists();
        if !has_files && mounts.is_empty() {
            return Err(failed(
                "the files were deleted after the container had ended".into(),
            ));
        }
        let lock = |dir: &std::path::Path| -> Result<OwnedFd, CopyError> {
            let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
            let folder = rustix::fs::open(dir, flags, Mode::empty()).map_err(|e| failed(e.to_string()))?;
            rustix::fs::flock(&folder, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
                failed("another copy to the container is in progress: try again later".into())
            })?;
            Ok(folder)
        };
        let busy = || failed("its files are in use, by another copy or by its start: try again later".into());
        let reserve = || Ok::<_, CopyError>((self.use_files(id).ok_or_else(busy)?, lock(&dir)?));
        let held = write.then(reserve).transpose()?;
        let root = if mounts.is_empty() && !is_root_read_only {
            rootfs::view(&identity.layers, &dir, write).map_err(|e| e.to_string())
        } else {
            let view = MountedView {
                dir: &dir,
                layers: &identity.layers,
                mounts,
                write,
                is_root_read_only: is_root_read_only || !has_files,
                has_files,
            };
            view.open()
        };
        Ok(RootFolder::new(root.map_err(failed)?).holding(held))
    }
}

impl Runtime {
    /// Opens the files of a container as `docker export` sees them: those of its image with its changes, and without mounts.
    ///
    /// # Errors
    /// [`CopyError::Container`] if the container does not exist or its files were removed.
    pub fn own_files(&self, id: &str) -> Result<RootFolder, CopyError> {
        let failed = |problem: String| CopyError::Container {
            id: id.into(),
            problem,
        };
        let dir = self.dir(id);
        let identity = state_dir::identity(&dir).map_err(|damage| failed(damage.to_string()))?;
        let identity = identity.ok_or_else(|| failed("no such container exists".into()))?;
        let root = rootfs::view(&identity.layers, &dir, false);
        Ok(RootFolder::new(root.map_err(|e| failed(e.to_string()))?))
    }

    /// Copies the content of a folder of a stopped container into an empty folder of this host. Owners, times and modes
    /// are kept, also the owner and mode of the folder itself. If the container has no such folder, nothing happens.
    ///
    /// # Errors
    /// [`CopyError`]; the empty folder may then contain a part of the files.
    pub fn copy_folder(&self, id: &str, folder: &str, into: &Path) -> Result<(), CopyError> {
        let tree = self.tree(id, false)?;
        let source = match tree.source(&format!("{}/.", folder.trim_end_matches('/')), true) {
            Ok(source) => source,
            Err(CopyError::Missing { .. } | CopyError::Path { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        let (here, path) = local(into)?;
        let target = here.folder(&path)?;
        let options = CopyOptions {
            owner: FileOwner::Kept,
            privileges: true,
            devices: true,
        };
        let failed = |source| CopyError::Io {
            what: format!("copy the folder {folder} of the container"),
            source,
        };
        let (owner, mode) = (source.owner(), source.mode() & 0o7777);
        let (reader, writer) = std::io::pipe().map_err(failed)?;
        std::thread::scope(|scope| {
            let packing = scope.spawn(|| source.pack(std::io::BufWriter::new(writer)));
            // The reader is moved into this call, so it is closed if unpacking fails, and the packing thread stops.
            let unpacked = unpack(std::io::BufReader::new(reader), &target, options);
            let packed = packing.join().unwrap_or(Ok(()));
            unpacked.map(drop).and(packed)
        })?;
        match set_owner(into, owner, mode) {
            // The server of a mounted folder decides about its owner.
            Err(error)
                if [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem].contains(&error.kind()) =>
            {
                Ok(())
            }
            changed => changed.map_err(failed),
        }
    }
}

/// Sets the owner and the mode of a folder, if they differ.
fn set_owner(folder: &Path, owner: (u32, u32), mode: u32) -> std::io::Result<()> {
    let current = std::fs::metadata(folder)?;
    if (current.uid(), current.gid()) != owner {
        chown(folder, Some(owner.0), Some(owner.1))?;
    }
    if current.mode() & 0o7777 != mode {
        std::fs::set_permissions(folder, Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Returns the user and group ID that a user of the container has, given as `user[:group]` with names or IDs.
///
/// # Errors
/// [`CopyError::Path`] if the container has no such user or group.
pub fn owner_in(tree: &RootFolder, user: &str) -> Result<(u32, u32), CopyError> {
    let text = |path| tree.text(path).unwrap_or_default();
    let found = UserSpec::parse(user).and_then(|u| u.resolve(&text("/etc/passwd"), &text("/etc/group")));
    let found = found.map_err(|_| CopyError::Path {
        path: user.to_owned(),
        rule: "the container has no such user or group",
    })?;
    Ok((found.uid, found.gid))
}
