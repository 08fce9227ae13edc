//! Shows the files of containers in the folders of Docker, where cAdvisor and similar programs look for them:
//!
//! - `overlay2/ID/diff` has the files that a container has changed.
//! - `image/overlay2/layerdb/mounts/ID/mount-id` contains the name of its folder in `overlay2`.
//! - `containers/ID` exists.
//!
//! All folders with the name ID are links to the folder of the container. They are relative, because such programs often see the files of the
//! host below another folder.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// Folder with a link for each container.
const LINKS: &str = "overlay2";
/// The file in the folder of a container that tells its name in [`LINKS`].
const MOUNT_ID: &str = "mount-id";

/// The folders of Docker. They are next to the folder with all containers.
#[derive(Debug)]
pub(crate) struct DockerLayout<'a> {
    /// Folder that Docker calls its root.
    pub(crate) root: &'a Path,
    /// Folder with the folders of all containers.
    pub(crate) containers: &'a Path,
}

impl DockerLayout<'_> {
    fn link(&self, docker_id: &str) -> PathBuf {
        self.root.join(LINKS).join(docker_id)
    }

    /// Creates the folders, and removes the links of containers that no longer exist.
    pub(crate) fn prepare(&self) -> io::Result<()> {
        let layers = self.root.join("image/overlay2/layerdb");
        fs::create_dir_all(&layers)?;
        fs::create_dir_all(self.root.join(LINKS))?;
        for (link, up) in [
            (layers.join("mounts"), "../../.."),
            (self.root.join("containers"), ""),
        ] {
            if !link.is_symlink() {
                symlink(Path::new(up).join(LINKS), link)?;
            }
        }
        for link in fs::read_dir(self.root.join(LINKS))?.flatten() {
            if !link.path().exists() {
                fs::remove_file(link.path())?;
            }
        }
        Ok(())
    }

    /// Adds the container with the folder `id`. `docker_id` is the ID that the Docker API shows.
    pub(crate) fn add(&self, id: &str, docker_id: &str) -> io::Result<()> {
        fs::write(self.containers.join(id).join(MOUNT_ID), docker_id)?;
        let containers = self.containers.file_name().unwrap_or_default();
        let link = self.link(docker_id);
        let _ = fs::remove_file(&link);
        symlink(Path::new("../..").join(containers).join(id), link)
    }

    /// Removes a container. Its folder may be gone.
    pub(crate) fn remove(&self, docker_id: &str) {
        // Without a link there is nothing to do.
        let _ = fs::remove_file(self.link(docker_id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_for_docker_find_the_changed_files_of_a_container() {
        let data = tempfile::tempdir().unwrap();
        let (root, containers) = (data.path().join("docker"), data.path().join("containers"));
        let layout = DockerLayout {
            root: &root,
            containers: &containers,
        };
        fs::create_dir_all(containers.join("task1/diff")).unwrap();
        layout.prepare().unwrap();
        for _ in 0..2 {
            layout.add("task1", "0a1b").unwrap();
        }
        // Another program sees the folder at another path.
        let seen = data.path().join("rootfs");
        fs::create_dir(&seen).unwrap();
        for folder in ["docker", "containers"] {
            fs::rename(data.path().join(folder), seen.join(folder)).unwrap();
        }
        let mount = seen.join("docker/image/overlay2/layerdb/mounts/0a1b/mount-id");
        let name = fs::read_to_string(mount).unwrap();
        assert!(seen.join("docker/overlay2").join(name).join("diff").is_dir());
        assert!(seen.join("docker/containers/0a1b").is_dir());

        fs::rename(seen.join("docker"), &root).unwrap();
        layout.prepare().unwrap();
        assert!(!layout.link("0a1b").is_symlink(), "the container is gone");
    }
}
