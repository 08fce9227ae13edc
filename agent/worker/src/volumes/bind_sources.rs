//! Keeps a service from starting with an empty folder after its project was moved, or while its disk is not mounted.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use super::Volumes;

/// Maximum number of remembered mounts. A node runs far fewer, and each start reads them all.
const BIND_SOURCES_MAX: usize = 2000;
/// Tasks start side by side, and share one file.
static FILE_LOCK: Mutex<()> = Mutex::new(());

impl Volumes {
    /// Checks that the nearest folder that existed above `source` at the first start of a service is still there. May block.
    ///
    /// # Errors
    /// One sentence that names the folder.
    pub(crate) fn check_folder_above(&self, service_id: &str, source: &Path) -> Result<(), String> {
        // A boot empties these folders.
        if ["/run", "/var/run", "/var/lock", "/dev"]
            .iter()
            .any(|folder| source.starts_with(folder))
        {
            return Ok(());
        }
        let Some(nearest) = source.ancestors().skip(1).find(|folder| folder.exists()) else {
            return Ok(());
        };
        // A boot may empty /tmp, but a project can lie there.
        let mut key = service_id.to_owned();
        if source.starts_with("/tmp") {
            key.push_str(&fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default());
        }
        let _guard = FILE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let file = self.root.with_file_name("bind-sources.json");
        let mut known: Vec<(String, PathBuf, PathBuf)> =
            serde_json::from_slice(&fs::read(&file).unwrap_or_default()).unwrap_or_default();
        if let Some((_, _, above)) = known.iter().find(|(id, path, _)| *id == key && path == source) {
            if nearest.starts_with(above) {
                return Ok(());
            }
            return Err(format!(
                "the service had its files in {}, but the folder {} is gone: mount its disk, or run `rswarm up` in the moved project; to start without the files, create that folder",
                source.display(),
                above.display()
            ));
        }
        // A folder that this node has made for another mount may go again.
        let above = known
            .iter()
            .filter(|(_, path, _)| path.starts_with(nearest))
            .map(|(_, _, above)| above.as_path())
            .fold(nearest, std::cmp::min)
            .to_owned();
        known.insert(0, (key, source.to_owned(), above));
        known.truncate(BIND_SOURCES_MAX);
        let draft = file.with_extension("new");
        let written = serde_json::to_vec(&known)
            .map_err(std::io::Error::other)
            .and_then(|bytes| fs::write(&draft, bytes))
            .and_then(|()| fs::rename(&draft, &file));
        if let Err(error) = written {
            tracing::warn!(%error, "cannot write {}", file.display());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_may_lose_its_data_folder_but_not_its_project() {
        let dir = tempfile::tempdir().unwrap();
        let project = dir.path().join("shop");
        let data = project.join("files/db");
        let starts = |id: &str| {
            Volumes::new(dir.path().join("volumes"))
                .check_folder_above(id, &data)
                .is_ok()
        };
        fs::create_dir(&project).unwrap();
        assert!(starts("first"));
        fs::create_dir_all(&data).unwrap();
        assert!(starts("first") && starts("later"));
        fs::remove_dir_all(project.join("files")).unwrap();
        assert!(starts("first") && starts("later"));
        fs::rename(&project, dir.path().join("moved")).unwrap();
        assert!(!starts("first") && !starts("later"));
        assert!(starts("second"));
    }
}
