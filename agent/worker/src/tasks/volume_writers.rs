//! Finds the writers of volumes, and keeps them away for a snapshot or a seal. The writers are containers, and copies with `cp`.

use std::sync::Arc;
use std::time::Duration;

use causes::chain;
use model::units::format_duration;
use runtime::{ContainerInfo, Hold};

use super::context::TaskContext;
use crate::clock::boottime;
use crate::container_labels::{NAME_LABEL, SERVICE_ID_LABEL};
use crate::mount_table::{self, MountKinds};
use crate::volume_gates::{VolumeWriters, WriterGate};

/// How long a snapshot or a seal waits for starts and copies that have begun.
const ARRIVAL_WAIT: Duration = Duration::from_secs(5);
/// The name of a writer that is no running container.
const ARRIVING: &str = "a container that starts, or `cp`";

/// The paused writers of volumes. They continue when this value is dropped.
#[derive(Debug)]
pub(crate) struct PausedWriters {
    hold: Option<Hold>,
    containers: Vec<String>,
    limit: Duration,
    writers: Arc<VolumeWriters>,
    _gate: WriterGate,
}

impl PausedWriters {
    /// Lets the writers continue, and returns the time of their pause.
    ///
    /// # Errors
    /// One sentence, if a writer has continued earlier. Files that were read meanwhile are not those of one moment.
    pub(crate) fn resume(mut self) -> Result<Duration, String> {
        self.hold.take().map_or(Some(Duration::ZERO), Hold::end).ok_or_else(|| {
            let limit = format_duration(self.limit);
            format!("a container did not stay paused, because it was stopped or the pause took more than {limit} (max_pause)")
        })
    }
}

impl Drop for PausedWriters {
    fn drop(&mut self) {
        self.hold = None;
        self.writers.note_pause(&self.containers, boottime());
    }
}

impl TaskContext {
    /// Counts the caller as a writer of volumes until the result is dropped. A container must run by then. Blocks during a snapshot.
    ///
    /// # Errors
    /// One sentence, if a volume is sealed.
    pub(crate) fn arrive_at(&self, volumes: &[String]) -> Result<WriterGate, String> {
        let arrival = self.writers.arrive(volumes.to_vec());
        match volumes.iter().find(|name| self.volumes.is_sealed(name)) {
            Some(name) => Err(format!(
                "volume {name} blocks writes for a move or a restore: `rswarm volume ls --cluster` shows when that has ended, and where the volume is"
            )),
            None => Ok(arrival),
        }
    }

    /// Lets no container start with these volumes, and no copy into them begin, until the result is dropped. Blocks for up to
    /// [`ARRIVAL_WAIT`].
    pub(crate) fn hold_writers(&self, volumes: &[String]) -> WriterGate {
        self.writers.close(volumes, ARRIVAL_WAIT)
    }

    /// The running containers that have one of these volumes. An error says which part could not be read.
    fn containers_that_mount(
        &self,
        volumes: &[String],
        kinds: MountKinds,
    ) -> Result<Vec<ContainerInfo>, String> {
        let locate = |name: &String| {
            let location = self.volumes.location(name).map_err(|error| error.to_string())?;
            location.map(|at| ((), at)).ok_or_else(|| {
                format!(
                    "cannot tell which containers use {}: check this folder",
                    self.volumes.path(name).display()
                )
            })
        };
        let locations = volumes.iter().map(locate).collect::<Result<Vec<_>, _>>()?;
        let users = mount_table::users(self.runtime.try_list(), &locations, kinds).map_err(chain)?;
        Ok(users.into_iter().map(|(_, user)| user).collect())
    }

    /// The names of the containers that run with one of these volumes, and words for a start or copy in progress. May block.
    ///
    /// # Errors
    /// One sentence, if the folder of a volume or the mounts of a container cannot be read.
    pub(crate) fn containers_with(&self, volumes: &[String]) -> Result<Vec<String>, String> {
        let arriving = self.writers.has_arrivals(volumes).then(|| ARRIVING.to_owned());
        let running = self.containers_that_mount(volumes, MountKinds::All)?.into_iter();
        let names = running.map(|mut c| c.labels.remove(NAME_LABEL).unwrap_or(c.id));
        Ok(names.chain(arriving).collect())
    }

    /// Checks that a volume will be free when the managers have stopped its tasks. May block.
    ///
    /// # Errors
    /// One sentence that names a single container, or the part that cannot be read.
    pub(crate) fn check_only_tasks_use(&self, volume: &str) -> Result<(), String> {
        let users = self.containers_that_mount(&[volume.to_owned()], MountKinds::All)?;
        let single = users.iter().find(|c| !c.labels.contains_key(SERVICE_ID_LABEL));
        single.map_or(Ok(()), |c| {
            let name = c.labels.get(NAME_LABEL).unwrap_or(&c.id);
            Err(format!(
                "it is still in use by {name}: stop that container, or scale its service to 0"
            ))
        })
    }

    /// Pauses all containers that can write to these volumes, for at most `limit`. May block.
    ///
    /// # Errors
    /// One sentence about a writer that cannot be found or paused. All continue then.
    pub(crate) fn pause_writers(&self, volumes: &[String], limit: Duration) -> Result<PausedWriters, String> {
        let gate = self.hold_writers(volumes);
        if self.writers.has_arrivals(volumes) {
            return Err(format!(
                "{ARRIVING} writes to the volume, and cannot be paused: try again when it has ended"
            ));
        }
        let writers = self.containers_that_mount(volumes, MountKinds::Writable)?;
        let containers: Vec<String> = writers.into_iter().map(|container| container.id).collect();
        self.writers.note_pause(&containers, boottime() + limit);
        let mut paused = PausedWriters {
            hold: None,
            containers,
            limit,
            writers: self.writers.clone(),
            _gate: gate,
        };
        if !paused.containers.is_empty() {
            paused.hold = Some(self.runtime.hold(&paused.containers, limit).map_err(chain)?);
        }
        Ok(paused)
    }
}
