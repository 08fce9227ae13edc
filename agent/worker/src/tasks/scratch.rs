//! The scratch folders of tasks. Each is `TASK/NAME` in one folder of the host, so it outlives containers and the daemon.

use std::ffi::CString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use model::{Bytes, TaskId};
use parking_lot::Mutex;
use rustix::mount::{MountFlags, UnmountFlags};

/// The folder with all scratch folders of a task. Names that begin with a dot are those of the agent.
pub(super) fn of_task(root: &Path, task: TaskId) -> PathBuf {
    root.join(task.to_string())
}

/// The path of one scratch folder.
pub(super) fn path(root: &Path, task: TaskId, name: &str) -> Result<PathBuf, String> {
    if name.is_empty() || name.starts_with('.') || name.contains('/') {
        return Err(format!(
            "{name:?} is no name for a scratch folder: use letters, digits and -"
        ));
    }
    Ok(of_task(root, task).join(name))
}

fn is_mounted(folder: &Path) -> io::Result<bool> {
    Ok(fs::metadata(folder)?.dev() != fs::metadata(folder.with_file_name(""))?.dev())
}

/// Creates a scratch folder, unless it exists. `memory` is the size of one in memory; zero: the default of the kernel.
pub(super) fn ensure(folder: &Path, memory: Option<Bytes>, group: Option<u32>) -> io::Result<()> {
    // The containers of a task may start at the same time.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    let mode = if group.is_some() { 0o2777 } else { 0o777 };
    if !folder.try_exists()? {
        let new = folder.with_file_name(".new");
        fs::create_dir_all(&new)?;
        chown(&new, None, group)?;
        fs::set_permissions(&new, Permissions::from_mode(mode))?;
        fs::rename(new, folder)?;
    }
    if let Some(Bytes(size)) = memory
        && !is_mounted(folder)?
    {
        let size = if size == 0 {
            String::new()
        } else {
            format!(",size={size}")
        };
        let options = CString::new(format!("mode={mode:o},gid={}{size}", group.unwrap_or(0)))?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        rustix::mount::mount("scratch", folder, "tmpfs", flags, options.as_c_str())?;
    }
    Ok(())
}

/// Removes the folder [`of_task`], if it exists.
pub(super) fn remove(of_task: &Path) -> io::Result<()> {
    for entry in files::entries_in(of_task)? {
        if is_mounted(&entry.path())? {
            rustix::mount::unmount(entry.path(), UnmountFlags::DETACH)?;
        }
    }
    files::unless_missing(fs::remove_dir_all(of_task)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_container_finds_the_files_until_the_task_ends() {
        let (root, task) = (tempfile::tempdir().unwrap(), TaskId(1));
        for (name, memory) in [("disk", None), ("memory", Some(Bytes(1 << 18)))] {
            let folder = path(root.path(), task, name).unwrap();
            ensure(&folder, memory, Some(2000)).unwrap();
            fs::write(folder.join("page"), "text").unwrap();
            ensure(&folder, memory, None).unwrap();
            assert_eq!(fs::metadata(folder.join("page")).unwrap().gid(), 2000);
            assert_eq!(
                fs::write(folder.join("big"), vec![1; 1 << 19]).is_err(),
                memory.is_some()
            );
        }
        for _ in 0..2 {
            remove(&of_task(root.path(), task)).unwrap();
            assert!(files::entries_in(root.path()).unwrap().is_empty());
        }
        assert!(path(root.path(), task, "../other").is_err());
    }
}
