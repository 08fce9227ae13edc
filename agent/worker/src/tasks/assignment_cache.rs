//! A file with the last assignments of this node. An agent that starts without contact to a manager reads it, to
//! restore DNS names and to restart tasks. The file contains no secrets, because secrets must stay in memory.

use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::assignment::{AssignmentDiff, AssignmentSet, IngressAssignment};
use parking_lot::Mutex;
use proto::dispatch::AssignmentsMessage;
use runtime::boot_id;
use tokio::sync::watch;

use crate::blocking::blocking;
use crate::records::{self, DamagedRecord, Stored};

/// Shortest time between two writes of the file. In a busy cluster, the assignments change all the time.
const WRITE_EVERY: Duration = Duration::from_secs(1);

/// The assignments that an earlier agent has stored.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct StoredAssignments {
    pub(crate) set: AssignmentSet,
    /// Whether the host was not restarted since.
    pub(crate) is_of_this_boot: bool,
}

/// How the file relates to the assignments in the kernel.
#[derive(Debug, Default, PartialEq)]
enum Lag {
    #[default]
    None,
    /// New assignments are being applied.
    Applying,
    /// They wait for the next write.
    Unwritten,
}

/// The file with the last assignments, and the assignments to write to it next.
pub(crate) struct AssignmentCache {
    path: PathBuf,
    newest: Arc<watch::Sender<Option<Arc<AssignmentSet>>>>,
    /// Locked while the file is written or removed.
    file: Arc<Mutex<()>>,
    lag: Arc<Mutex<Lag>>,
}

impl AssignmentCache {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path,
            newest: Arc::new(watch::Sender::new(None)),
            file: Arc::default(),
            lag: Arc::default(),
        }
    }

    /// The present assignments. `None` until a manager has sent them.
    pub(crate) fn current(&self) -> Option<Arc<AssignmentSet>> {
        self.newest.borrow().clone()
    }

    /// The present assignments, or the stored ones while no manager has sent any.
    pub(crate) fn last_known(&self) -> Option<Arc<AssignmentSet>> {
        self.current()
            .or_else(|| self.load().map(|stored| Arc::new(stored.set)))
    }

    /// Tells of each change of the present assignments.
    pub(super) fn changes(&self) -> watch::Receiver<Option<Arc<AssignmentSet>>> {
        self.newest.subscribe()
    }

    /// Records that the kernel is about to get newer assignments than the file has. [`Self::store`] must follow.
    pub(super) fn mark_behind(&self) {
        let mut lag = self.lag.lock();
        if std::mem::replace(&mut *lag, Lag::Applying) == Lag::None {
            // On a full disk, the next write removes the old file.
            let mut options = std::fs::File::options();
            options
                .write(true)
                .create(true)
                .truncate(true)
                .mode(files::PRIVATE);
            let _ =
                (options.open(mark_of(&self.path))).and_then(|mut mark| mark.write_all(boot_id().as_bytes()));
        }
    }

    /// Whether an earlier agent of this boot has ended before it wrote its last assignments.
    pub(super) fn is_behind(&self) -> bool {
        std::fs::read_to_string(mark_of(&self.path)).is_ok_and(|boot| boot == boot_id())
    }

    /// Writes these assignments to the file soon, in the background.
    pub(super) fn store(&self, set: Arc<AssignmentSet>) {
        let mut lag = self.lag.lock();
        self.newest.send_replace(Some(set));
        *lag = Lag::Unwritten;
    }

    /// Reads the assignments of an earlier agent.
    pub(crate) fn load(&self) -> Option<StoredAssignments> {
        match read(&self.path) {
            Ok(set) => set,
            Err(error) => {
                tracing::warn!(%error, "cannot read the file with the last assignments of this node: a manager will send them again");
                None
            }
        }
    }

    /// Removes the file, because the node leaves its cluster.
    pub(crate) fn remove(&self) {
        self.newest.send_replace(None);
        let _held = self.file.lock();
        let _ = std::fs::remove_file(&self.path);
        let _ = std::fs::remove_file(mark_of(&self.path));
    }

    /// Writes the newest assignments to the file, unless [`Self::remove`] was called.
    async fn write_newest(&self) -> Result<(), String> {
        let (path, newest, file) = (self.path.clone(), self.newest.clone(), self.file.clone());
        let lag = self.lag.clone();
        let write_one = move || -> io::Result<()> {
            let _held = file.lock();
            let Some(set) = newest.borrow().clone() else {
                return Ok(());
            };
            // No file is better than an old one.
            let written = write(&path, &set).inspect_err(|_| drop(std::fs::remove_file(&path)));
            let mut lag = lag.lock();
            if *lag == Lag::Unwritten && newest.borrow().as_ref().is_none_or(|now| Arc::ptr_eq(now, &set)) {
                let _ = std::fs::remove_file(mark_of(&path));
                *lag = Lag::None;
            }
            written
        };
        blocking(write_one).await?.map_err(|e| e.to_string())
    }

    /// Writes the newest assignments when the agent stops, for the next agent.
    pub(crate) async fn flush(&self) {
        if let Err(error) = self.write_newest().await {
            self.log_failure(&error);
        }
    }

    fn log_failure(&self, error: &str) {
        tracing::warn!(error, path = %self.path.display(), "cannot write the file with the last assignments of this node");
    }

    /// Writes changed assignments to the file at regular intervals. Runs as long as the agent.
    pub(crate) async fn run(&self) {
        let mut newest = self.newest.subscribe();
        let mut is_failing = false;
        loop {
            newest.mark_unchanged();
            let written = self.write_newest().await;
            // Only the first failure is logged. Running tasks do not need the file while there is a manager.
            if let (Err(error), false) = (&written, is_failing) {
                self.log_failure(error);
            }
            is_failing = written.is_err();
            tokio::time::sleep(WRITE_EVERY).await;
            if newest.changed().await.is_err() {
                return;
            }
        }
    }
}

/// The file that has the ID of the boot while the file at `path` is older than the state of the kernel.
fn mark_of(path: &Path) -> PathBuf {
    path.with_extension("behind")
}

/// Writes the boot ID of the host, and then the assignments in the format in which managers send them.
fn write(path: &Path, set: &AssignmentSet) -> io::Result<()> {
    let update = AssignmentSet {
        secrets: Default::default(),
        ingress: set.ingress.as_ref().map(|ingress| {
            let mut balancer = ingress.balancer.clone();
            let has_keys = !(ingress.secrets.is_empty() && ingress.certificates.is_empty());
            balancer.lacks_keys |= has_keys && balancer.settings.health_path.is_some();
            Arc::new(IngressAssignment {
                balancer,
                api_host: ingress.api_host.clone(),
                trusted_proxies: ingress.trusted_proxies.clone(),
                ..IngressAssignment::default()
            })
        }),
        ..set.clone()
    };
    let diff = AssignmentDiff {
        update,
        ..AssignmentDiff::default()
    };
    records::write_titled(path, &boot_id(), &AssignmentsMessage::from(&diff))
}

fn read(path: &Path) -> Stored<StoredAssignments> {
    let Some((boot, message)) = records::read_titled::<AssignmentsMessage>(path)? else {
        return Ok(None);
    };
    let diff = AssignmentDiff::try_from(message).map_err(|e| DamagedRecord::new(path, e))?;
    Ok(Some(StoredAssignments {
        set: diff.update,
        is_of_this_boot: boot == boot_id(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::{Config, Meta, Secret};
    use model::{ConfigId, SecretId};
    use std::os::unix::fs::PermissionsExt;

    fn set() -> AssignmentSet {
        let mut set = AssignmentSet::default();
        let secret = Secret {
            owner: None,
            is_earlier: false,
            id: SecretId(1),
            meta: Meta::default(),
            spec: Arc::new(model::spec::SecretSpec {
                data: b"hunter2-hunter2".to_vec(),
                ..Default::default()
            }),
        };
        set.secrets.insert(SecretId(1), Arc::new(secret));
        let config = Config {
            owner: None,
            is_earlier: false,
            id: ConfigId(2),
            meta: Meta::default(),
            spec: Arc::new(model::spec::ConfigSpec {
                data: b"listen 80".to_vec(),
                ..Default::default()
            }),
        };
        set.configs.insert(ConfigId(2), Arc::new(config));
        set.ingress = Some(Arc::new(model::assignment::IngressAssignment {
            secrets: [("pem".into(), set.secrets[&SecretId(1)].clone())].into(),
            ..Default::default()
        }));
        set
    }

    #[test]
    fn the_file_keeps_the_settings_for_a_balancer_and_says_that_keys_are_missing() {
        let (dir, mut set) = (tempfile::tempdir().unwrap(), set());
        let path = dir.path().join("assigned");
        let balancer = &mut Arc::make_mut(set.ingress.as_mut().unwrap()).balancer;
        balancer.settings.health_path = Some("/up".into());
        balancer.settings.proxy_protocol = vec!["192.0.2.0/24".parse().unwrap()];
        balancer.drained.insert(model::NodeId(1));
        let mut wanted = balancer.clone();
        wanted.lacks_keys = true;
        write(&path, &set).unwrap();
        assert_eq!(
            read(&path)
                .unwrap()
                .unwrap()
                .set
                .ingress
                .as_ref()
                .unwrap()
                .balancer,
            wanted
        );
    }

    #[test]
    fn the_file_contains_no_secrets_and_tells_whether_the_host_restarted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("assigned");
        assert_eq!(read(&path).unwrap(), None, "none yet");
        write(&path, &set()).unwrap();
        let bytes = std::fs::read(&path).unwrap();
        let has = |text: &[u8]| bytes.windows(text.len()).any(|w| w == text);
        assert!(has(b"listen 80") && !has(b"hunter2"));
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let wanted = AssignmentSet {
            secrets: Default::default(),
            ingress: Some(Arc::default()),
            ..set()
        };
        let stored = |is_of_this_boot| {
            Some(StoredAssignments {
                set: wanted.clone(),
                is_of_this_boot,
            })
        };
        assert_eq!(read(&path).unwrap(), stored(true));
        let mut other = b"another-boot".to_vec();
        other.extend_from_slice(&bytes[12..]);
        std::fs::write(&path, other).unwrap();
        assert_eq!(read(&path).unwrap(), stored(false));
    }

    #[test]
    fn assignments_from_a_manager_stay_known_without_a_readable_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("assigned");
        let cache = AssignmentCache::new(path.clone());
        write(&path, &set()).unwrap();
        assert_eq!(cache.last_known().unwrap().configs, set().configs);
        std::fs::write(&path, "").unwrap();
        assert_eq!(cache.last_known(), None);
        cache.store(Arc::new(set()));
        assert_eq!(cache.last_known(), Some(Arc::new(set())));
    }

    #[tokio::test]
    async fn the_file_is_behind_until_the_last_assignments_are_written() {
        let dir = tempfile::tempdir().unwrap();
        let next_agent = || AssignmentCache::new(dir.path().join("assigned"));
        let cache = next_agent();
        for _ in 0..2 {
            cache.mark_behind();
            let mark = std::fs::metadata(dir.path().join("assigned.behind")).unwrap();
            assert_eq!(std::os::unix::fs::MetadataExt::mode(&mark) & 0o077, 0);
            cache.flush().await;
            assert!(next_agent().is_behind(), "the kernel is being changed");
            cache.store(Arc::new(set()));
            assert!(next_agent().is_behind());
            cache.flush().await;
            assert!(!next_agent().is_behind());
        }
    }

    #[test]
    fn an_incomplete_file_is_never_taken_for_fewer_assignments() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("assigned");
        write(&path, &set()).unwrap();
        let bytes = std::fs::read(&path).unwrap();
        for length in 0..bytes.len() {
            std::fs::write(&path, &bytes[..length]).unwrap();
            assert!(read(&path).is_err(), "{length} bytes");
        }
        let cache = AssignmentCache::new(path.clone());
        std::fs::write(&path, [boot_id().as_bytes(), b"\n\xff\xff"].concat()).unwrap();
        assert_eq!(cache.load(), None);
        cache.remove();
        assert!(!path.exists());
    }
}
