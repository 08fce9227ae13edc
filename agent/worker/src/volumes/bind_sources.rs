//! Keeps a service from starting with an empty folder after its project was moved or replaced, or while its disk is not mounted.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use super::Volumes;

/// Maximum number of remembered mounts. A node runs far fewer, and each start reads them all.
const BIND_SOURCES_MAX: usize = 2000;
/// Tasks start side by side, and share one file.
static FILE_LOCK: Mutex<()> = Mutex::new(());

/// A mount that a service has had on this node.
#[derive(serde::Serialize, serde::Deserialize)]
struct KnownBindSource {
    service: String,
    source: PathBuf,
    /// The nearest folder that existed above `source` at the first start.
    above: PathBuf,
    /// The id of that folder at the last start.
    #[serde(default)]
    above_id: Option<String>,
}

fn read_known(file: &Path) -> std::io::Result<Vec<KnownBindSource>> {
    match files::unless_missing(fs::read(file))? {
        Some(bytes) => Ok(serde_json::from_slice(&bytes)?),
        None => Ok(Vec::new()),
    }
}

/// Only this step takes the lock, because a hanging disk of one service must not block the starts of others.
fn remember(file: &Path, newest: KnownBindSource) -> std::io::Result<()> {
    let _guard = FILE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let mut known = read_known(file)?;
    known.retain(|k| k.service != newest.service || k.source != newest.source);
    known.insert(0, newest);
    known.truncate(BIND_SOURCES_MAX);
    let (draft, kept) = (file.with_extension("new"), files::AfterPowerCut::OldOrNew);
    files::replace(file, draft, files::PRIVATE, &serde_json::to_vec(&known)?, kept)
}

impl Volumes {
    /// Checks that the nearest folder that existed above `source` at the first start of a service is still there, and that no fresh
    /// copy without the written data has replaced it. May block.
    ///
    /// # Errors
    /// One sentence that names the folder.
    pub(crate) fn check_folder_above(
        &self,
        service_id: &str,
        source: &Path,
        is_written: bool,
    ) -> Result<(), String> {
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
            let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id");
            key.push_str(&boot.map_err(|error| format!("cannot read the boot ID of this host: {error}"))?);
        }
        let is_empty = files::lacks_data(source);
        let file = self.root.with_file_name("bind-sources.json");
        let mut known = match read_known(&file) {
            Ok(known) => known,
            Err(error) if is_empty => {
                return Err(format!(
                    "{} has no files, and {}, which tells whether they were moved, cannot be read: {error}; check that the data is in its place, and remove that file",
                    source.display(),
                    file.display()
                ));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read {}: restore or remove it", file.display());
                return Ok(());
            }
        };
        let above = if let Some(at) = known.iter().position(|k| k.service == key && k.source == source) {
            let KnownBindSource { above, above_id, .. } = known.remove(at);
            if !nearest.starts_with(&above) {
                return Err(format!(
                    "the service had its files in {}, but the folder {} is gone: mount its disk, or run `rswarm up` in the moved project; to start without the files, create that folder",
                    source.display(),
                    above.display()
                ));
            }
            if above_id == files::folder_id(&above) {
                return Ok(());
            }
            // Another id alone proves nothing: a restore from a backup gives one, too.
            let earlier = above_id.filter(|_| is_written && is_empty);
            let found = earlier.map_or(Ok(None), |id| files::data_set_aside(source, &above, &id));
            let found = found.map_err(|error| {
                format!(
                    "cannot look for the earlier files of {}: {error}",
                    source.display()
                )
            })?;
            if let Some(data) = found.filter(|data| !files::lacks_data(data)) {
                return Err(format!(
                    "the service had its files in {}, but they are in {} now: move them back; to start without the files, rename that folder",
                    source.display(),
                    data.display()
                ));
            }
            above
        } else {
            // A folder that this node has made for another mount may go again.
            let others = known.iter().filter(|k| k.source.starts_with(nearest));
            others
                .map(|k| k.above.as_path())
                .fold(nearest, std::cmp::min)
                .to_owned()
        };
        let newest = KnownBindSource {
            service: key,
            source: source.to_owned(),
            above_id: files::folder_id(&above),
            above,
        };
        if let Err(error) = remember(&file, newest) {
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
                .check_folder_above(id, &data, true)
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

    #[test]
    fn neither_a_fresh_copy_nor_a_damaged_record_lets_a_service_start_empty() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        let volumes = Volumes::new(at("volumes"));
        let starts = || {
            volumes
                .check_folder_above("db", &at("shop/files/db"), true)
                .is_ok()
        };
        let rows = at("shop/files/db/rows");
        fs::create_dir_all(at("shop/files/db")).unwrap();
        assert!(starts());
        fs::write(&rows, "").unwrap();
        fs::rename(at("shop"), at("old")).unwrap();
        fs::create_dir_all(at("shop/files/db")).unwrap();
        fs::write(at("shop/files/db/.gitkeep"), "").unwrap();
        assert_eq!(starts(), files::folder_id(at("shop")).is_none());
        fs::write(&rows, "").unwrap();
        assert!(starts(), "restored");
        fs::remove_file(&rows).unwrap();
        assert!(starts(), "wiped");

        fs::write(at("bind-sources.json"), "[").unwrap();
        assert!(!starts());
        fs::write(&rows, "").unwrap();
        assert!(starts());
        assert_eq!(fs::read_to_string(at("bind-sources.json")).unwrap(), "[");
    }
}
