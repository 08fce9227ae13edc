//! Keeps the logs of tasks after the removal of their containers. Each log is a folder with hard links to the files of the container.
//! The name of the folder has all facts, so no record can be damaged.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};

use agent_core::kept_logs::{KeptLogBounds, KeptLogUse, OF_SERVICE_MAX, surplus};
use model::{ServiceId, TaskId};
use runtime::Runtime;

use crate::blocking::blocking;
use crate::container_labels::{NAME_LABEL, SERVICE_ID_LABEL, TASK_LABEL};

/// Interval at which the bounds are applied after new logs, and while the disk is short.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// Interval at which old logs are deleted, and at which a failure is reported.
const SWEEP_EVERY: Duration = Duration::from_secs(600);
/// Kept logs leave this multiple of [`files::disk_reserve`] free, so they are gone before tasks or copies of volumes lack space.
const RESERVES: u64 = 3;

/// Bounds for the logs of ended tasks on this host: the table `[logs]` of the settings file. A bound of 0 keeps no logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSettings {
    /// Days that a log stays after the removal of its container.
    pub keep_days: u32,
    /// Maximum size of all kept logs in MiB.
    pub keep_mib: u32,
    /// Maximum number of kept logs.
    pub keep_tasks: u32,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self {
            keep_days: 7,
            keep_mib: 1024,
            keep_tasks: 1000,
        }
    }
}

/// The log of one removed container.
pub(crate) struct KeptLog {
    pub(crate) folder: PathBuf,
    pub(crate) service: ServiceId,
    /// Creation time of the container. A task that its node restarts has several containers.
    pub(crate) created_ms: u64,
    /// Name of the task, such as `web.1`.
    pub(crate) name: String,
    pub(crate) task: TaskId,
    /// Name of the companion; empty for the first container of the task.
    pub(crate) companion: String,
}

impl KeptLog {
    /// Reads the name `SERVICE.CREATED.NAME.TASK[-COMPANION]`; `None` for a folder of somebody else.
    fn at(folder: PathBuf) -> Option<Self> {
        let (service, rest) = folder.file_name()?.to_str()?.split_once('.')?;
        let (created_ms, rest) = rest.split_once('.')?;
        let (name, id) = rest.rsplit_once('.')?;
        let (task, companion) = TaskId::of_runtime_id(id)?;
        Some(Self {
            service: service.parse().ok()?,
            created_ms: created_ms.parse().ok()?,
            name: name.to_owned(),
            task,
            companion: companion.to_owned(),
            folder,
        })
    }

    fn measure(&self) -> io::Result<KeptLogUse<'_>> {
        let entries = files::entries_in(&self.folder)?;
        let sizes = entries
            .iter()
            .map(|file| file.metadata().map(|found| found.len()));
        let kept_at = fs::metadata(&self.folder)?.modified()?;
        Ok(KeptLogUse {
            service: self.service,
            name: &self.name,
            bytes: sizes.sum::<io::Result<u64>>()?,
            // The clock may have been set back.
            age: kept_at.elapsed().unwrap_or(Duration::ZERO),
        })
    }
}

/// The kept logs of this node.
pub(crate) struct KeptLogs {
    root: PathBuf,
    settings: LogSettings,
    has_grown: AtomicBool,
}

impl KeptLogs {
    pub(crate) fn new(root: PathBuf, settings: LogSettings) -> Arc<Self> {
        Arc::new(Self {
            root,
            settings,
            has_grown: AtomicBool::new(true),
        })
    }

    /// Keeps the log of a task's container, which the caller removes next. A second call changes nothing.
    pub(crate) async fn keep(self: &Arc<Self>, runtime: &Runtime, container: &str) {
        let (logs, runtime, id) = (self.clone(), runtime.clone(), container.to_owned());
        if let Ok(Err(error)) = blocking(move || logs.link(&runtime, &id)).await {
            tracing::warn!(%error, container, "cannot keep the log of an ended task");
        }
        self.has_grown.store(true, Ordering::SeqCst);
    }

    fn link(&self, runtime: &Runtime, id: &str) -> io::Result<()> {
        let LogSettings {
            keep_days,
            keep_mib,
            keep_tasks,
        } = self.settings;
        if ![keep_days, keep_mib, keep_tasks].contains(&0)
            && let Some(info) = runtime.inspect(id)
            && let [Some(_), Some(service), Some(name)] =
                [TASK_LABEL, SERVICE_ID_LABEL, NAME_LABEL].map(|key| info.labels.get(key))
        {
            runtime.link_log(
                id,
                &self.root.join(format!("{service}.{}.{name}", info.created_ms)),
            )?;
        }
        Ok(())
    }

    /// All logs, the newest first.
    fn list(&self) -> io::Result<Vec<KeptLog>> {
        let entries = files::entries_in(&self.root)?;
        let mut logs = Vec::from_iter(entries.iter().filter_map(|entry| KeptLog::at(entry.path())));
        logs.sort_by_key(|log| Reverse(log.created_ms));
        Ok(logs)
    }

    /// The newest logs of each of these services. A later service with the same name has another ID.
    pub(crate) fn of_services(&self, services: &[ServiceId]) -> io::Result<Vec<KeptLog>> {
        let mut counts = BTreeMap::from_iter(services.iter().map(|id| (*id, 0)));
        let mut logs = self.list()?;
        logs.retain(|log| {
            counts.get_mut(&log.service).is_some_and(|count| {
                *count += 1;
                *count <= OF_SERVICE_MAX
            })
        });
        Ok(logs)
    }

    /// Holds the logs within their bounds. Never returns.
    pub(crate) async fn run(self: &Arc<Self>) {
        let (mut swept, mut has_warned) = (Instant::now(), false);
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let mut is_due = self.has_grown.swap(false, Ordering::SeqCst);
            if swept.elapsed() >= SWEEP_EVERY {
                (swept, has_warned, is_due) = (Instant::now(), false, true);
            }
            let logs = self.clone();
            let look = move || -> io::Result<()> {
                let disk = rustix::fs::statvfs(&logs.root)?;
                let reserve = RESERVES * files::disk_reserve(disk.f_blocks * disk.f_frsize);
                let lacking = reserve.saturating_sub(disk.f_bavail * disk.f_frsize);
                if is_due || lacking > 0 {
                    logs.prune(lacking)
                } else {
                    Ok(())
                }
            };
            if let Ok(Err(error)) = blocking(look).await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, folder = %self.root.display(), "cannot delete old logs of ended tasks");
            }
        }
    }

    /// Deletes the logs that `goes` selects by the creation time of their container. Returns the size of each in bytes, or its error.
    pub(crate) fn remove(&self, goes: impl Fn(u64) -> bool) -> Vec<io::Result<u64>> {
        let remove = |log: &KeptLog| {
            let bytes = log.measure()?.bytes;
            fs::remove_dir_all(&log.folder).map(|()| bytes)
        };
        match self.list() {
            Ok(logs) => Vec::from_iter(logs.iter().filter(|log| goes(log.created_ms)).map(remove)),
            Err(error) => vec![Err(error)],
        }
    }

    /// Deletes the logs above the bounds, and at least `lacking` bytes. A folder that fails holds up no other.
    pub(crate) fn prune(&self, lacking: u64) -> io::Result<()> {
        let logs = self.list()?;
        let (mut uses, mut folders, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
        for log in &logs {
            match log.measure() {
                Ok(used) => {
                    uses.push(used);
                    folders.push(&log.folder);
                }
                Err(error) => outcome = Err(error),
            }
        }
        let total: u64 = uses.iter().map(|used| used.bytes).sum();
        let bounds = KeptLogBounds {
            age: Duration::from_secs(u64::from(self.settings.keep_days) * 24 * 3600),
            bytes: (u64::from(self.settings.keep_mib) << 20).min(total.saturating_sub(lacking)),
            count: self.settings.keep_tasks.into(),
        };
        for index in surplus(&uses, bounds) {
            outcome = outcome.and(fs::remove_dir_all(folders[index]));
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_belong_to_the_id_of_a_service_and_give_way_to_a_short_disk() {
        let root = tempfile::tempdir().unwrap();
        for (service, task) in [(1, 1), (2, 2), (2, 3), (2, 4)] {
            let folder = root
                .path()
                .join(format!("{}.{task}.my.web.1.{}", ServiceId(service), TaskId(task)));
            fs::create_dir(&folder).unwrap();
            fs::write(folder.join("log.json"), "0123456789").unwrap();
        }
        let logs = KeptLogs::new(root.path().to_owned(), LogSettings::default());
        let of = |service| logs.of_services(&[ServiceId(service)]).unwrap();
        assert_eq!(of(1)[0].name, "my.web.1");
        let pruned = logs.remove(|created_ms| created_ms == 4);
        assert_eq!(Vec::from_iter(pruned.into_iter().map(Result::unwrap)), [10]);
        for (lacking, left) in [(0, vec![3, 2]), (1, vec![3]), (u64::MAX, vec![])] {
            logs.prune(lacking).unwrap();
            assert_eq!(Vec::from_iter(of(2).iter().map(|log| log.task.0)), left);
        }
    }
}
