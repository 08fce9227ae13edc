//! Enforces the limits for the bytes that a task writes to the disk of its host: in its container, and in its volumes.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::object::{Activity, Task};
use model::spec::MountKind;
use model::template;
use model::units::Bytes;
use runtime::Runtime;
use tokio::sync::{Semaphore, oneshot};

use super::{Preparation, Worker};
use crate::blocking::{blocking, with_permit};
use crate::file_servers::{FileServers, SHORT_PATIENCE};
use crate::tasks::context::TaskContext;
use crate::tasks::scratch;

/// Allows only one measurement at a time on this host, because a measurement loads the disk.
static SCANS: Semaphore = Semaphore::const_new(1);
/// Time after which a measurement lets the next one begin, because it may hang.
const TURN_LIMIT: Duration = Duration::from_secs(60);
/// Shortest time between two measurements of the same task.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Pause after a measurement, as a multiple of its duration: after a measurement of 1 s, the pause is 50 s.
const PAUSE: u32 = 50;

/// The most bytes that a task may have in one place.
#[derive(Debug, Clone)]
struct WriteLimit {
    place: WrittenPlace,
    most: Bytes,
}

/// The files that count for a limit.
#[derive(Debug, Clone)]
enum WrittenPlace {
    /// The files of the container, and the scratch folders with these names.
    Container(Vec<String>),
    Volume(String),
    Scratch(String),
}

/// A limit that a task has exceeded, or may have exceeded.
#[derive(Debug)]
pub(super) struct Excess {
    limit: WriteLimit,
    used: Bytes,
    /// Why the measurement is incomplete. Present only if the readable files are within the limit.
    error: Option<std::io::Error>,
}

impl fmt::Display for Excess {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (used, most) = (self.used, self.limit.most);
        match (&self.limit.place, &self.error) {
            (place, Some(error)) => write!(
                out,
                "the size of {} cannot be measured: {error}: check the disk of the node",
                match place {
                    WrittenPlace::Volume(name) | WrittenPlace::Scratch(name) => name.as_str(),
                    WrittenPlace::Container(_) => "the container",
                }
            ),
            (WrittenPlace::Scratch(name), None) => write!(
                out,
                "scratch folder {name} holds {used}, which is more than its size of {most}: raise the size"
            ),
            (WrittenPlace::Volume(name), None) => write!(
                out,
                "volume {name} holds {used}, which is more than its size of {most}: raise the size, or delete files in its folder"
            ),
            (WrittenPlace::Container(_), None) => write!(
                out,
                "the container wrote {used} to the disk of its host, and its limit is {most} (--limit-disk, storage_opt): keep data in a volume, \
                 or raise the limit"
            ),
        }
    }
}

/// Receives the first limit that a task exceeds. Dropping this value ends the measurements.
pub(super) type DiskWatch = oneshot::Receiver<Excess>;

/// The sizes of the volumes to which a task can write.
fn volume_limits(context: &TaskContext, task: &Task) -> Vec<WriteLimit> {
    let writable = task.spec.container.mounts.iter().filter(|mount| !mount.read_only);
    let limits = writable.filter_map(|mount| {
        let volume = mount.disk_volume()?;
        let most = volume.size?;
        let name = template::expand(volume.name, task, context.facts().for_templates()).ok()?;
        model::spec::check_name("volume", &name).ok()?;
        Some(WriteLimit {
            place: WrittenPlace::Volume(name),
            most,
        })
    });
    limits.collect()
}

/// Returns the first limit that the task exceeds, else one that cannot be measured, and the time until the next measurement.
async fn measure(
    context: &Arc<TaskContext>,
    task: &Task,
    limits: &[WriteLimit],
) -> (Option<Excess>, Duration) {
    let (context, id, limits) = (context.clone(), task.runtime_id(), limits.to_vec());
    let scratch = scratch::of_task(&context.host.scratch, task.id);
    let scan = blocking(move || {
        let began = Instant::now();
        let all = limits.into_iter().filter_map(|limit| {
            let (used, error) = match &limit.place {
                WrittenPlace::Volume(name) => {
                    let folder = context.volumes.path(name);
                    match FileServers::of_host().check_tree(&folder, SHORT_PATIENCE) {
                        Ok(()) => Runtime::used_below(&folder),
                        Err(silent) => (0, Some(std::io::Error::other(silent))),
                    }
                }
                WrittenPlace::Scratch(name) => Runtime::used_below(&scratch.join(name)),
                WrittenPlace::Container(folders) => folders
                    .iter()
                    .map(|name| Runtime::used_below(&scratch.join(name)))
                    .fold(context.runtime.written(&id), |sum, more| {
                        (sum.0 + more.0, sum.1.or(more.1))
                    }),
            };
            let (used, is_over) = (Bytes(used), used > limit.most.0);
            let error = if is_over { None } else { Some(error?) };
            Some(Excess { limit, used, error })
        });
        (all.min_by_key(|excess| excess.error.is_some()), began.elapsed())
    });
    let (excess, took) = with_permit(&SCANS, TURN_LIMIT, scan).await.unwrap_or_default();
    (excess, LOOK_EVERY.max(took * PAUSE))
}

/// The limits for the files that end with the task.
fn own_limits(task: &Task) -> Vec<WriteLimit> {
    let mut limits = Vec::new();
    let most = task.spec.resources.limits.disk;
    let mut folders = Vec::new();
    for mount in task.spec.container.mounts.iter().filter(|mount| !mount.read_only) {
        if let MountKind::Scratch {
            name,
            in_memory: false,
            size,
            ..
        } = &mount.kind
            && !folders.contains(name)
        {
            folders.push(name.clone());
            limits.extend((size.0 > 0).then(|| WriteLimit {
                place: WrittenPlace::Scratch(name.clone()),
                most: *size,
            }));
        }
    }
    let place = WrittenPlace::Container(folders);
    limits.extend((most.0 > 0).then_some(WriteLimit { place, most }));
    limits
}

/// Starts to measure how many bytes a task has written. `None` if the task has no limit.
pub(super) fn watch(context: &Arc<TaskContext>, task: &Arc<Task>) -> Option<DiskWatch> {
    let mut limits = volume_limits(context, task);
    limits.extend(own_limits(task));
    if limits.is_empty() {
        return None;
    }
    let (mut sender, watch) = oneshot::channel();
    let (context, task) = (context.clone(), task.clone());
    tokio::spawn(async move {
        let mut rest = LOOK_EVERY;
        loop {
            tokio::select! {
                () = sender.closed() => return,
                () = tokio::time::sleep(rest) => {}
            }
            let (excess, pause) = measure(&context, &task, &limits).await;
            rest = pause;
            match excess {
                Some(excess) if excess.error.is_none() => return drop(sender.send(excess)),
                Some(doubt) => tracing::warn!("task {} runs on, but {doubt}", task.name()),
                None => {}
            }
        }
    });
    Some(watch)
}

/// Waits until the task has exceeded a limit. Waits for ever if there is no limit.
pub(super) async fn exceeded(watch: &mut Option<DiskWatch>) -> Excess {
    if let Some(told) = watch {
        let excess = told.await;
        *watch = None;
        if let Ok(excess) = excess {
            return excess;
        }
    }
    std::future::pending().await
}

impl Worker {
    /// Waits until no volume to which the task can write holds more than its size.
    pub(super) async fn wait_for_volume_space(&mut self) -> Preparation {
        let mut limits = volume_limits(&self.context, &self.task);
        // A reset moves the present files aside.
        let resets = self
            .task
            .volumes
            .iter()
            .filter(|c| c.role == model::object::VolumeRole::Reset);
        limits.retain(|limit| {
            !resets
                .clone()
                .any(|claim| matches!(&limit.place, WrittenPlace::Volume(name) if *name == claim.name))
        });
        while !limits.is_empty() {
            let (Some(excess), pause) = measure(&self.context, &self.task, &limits).await else {
                break;
            };
            self.set_activity(Activity::Other, format!("waits, because {excess}"));
            if let Some(end) = self.pause_preparation(pause).await {
                return end;
            }
        }
        Preparation::Done
    }
}

#[cfg(test)]
mod tests {
    use model::spec::Mount;

    use super::*;

    #[test]
    fn a_writable_scratch_folder_on_the_disk_counts_once() {
        let mut task = Task::default();
        let spec = Arc::make_mut(&mut task.spec);
        spec.resources.limits.disk = Bytes(9);
        for (name, in_memory, read_only, size) in [
            ("a", false, false, 5),
            ("a", false, false, 5),
            ("b", false, false, 0),
            ("c", true, false, 5),
            ("d", false, true, 5),
        ] {
            spec.container.mounts.push(Mount {
                kind: MountKind::Scratch {
                    name: name.into(),
                    in_memory,
                    size: Bytes(size),
                    subpath: String::new(),
                },
                target: "/work".into(),
                read_only,
            });
        }
        let found = own_limits(&task)
            .into_iter()
            .map(|limit| format!("{:?} {}", limit.place, limit.most.0));
        assert_eq!(
            Vec::from_iter(found),
            [r#"Scratch("a") 5"#, r#"Container(["a", "b"]) 9"#]
        );
    }
}
