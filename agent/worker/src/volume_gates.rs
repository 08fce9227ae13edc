//! Keeps starts of containers and copies with `cp` apart from the snapshots and seals of their volumes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::{TaskId, Timestamp};
use parking_lot::{Condvar, Mutex};
use tokio_util::sync::CancellationToken;

use crate::clock::boottime;

/// How long the end of a pause is remembered. No probe takes longer.
const PAUSE_MEMORY: Duration = Duration::from_secs(3600);

/// The writers that no list of running containers shows, and the gates that stop them.
#[derive(Debug, Default)]
pub(crate) struct VolumeWriters {
    state: Mutex<WritersState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct WritersState {
    /// A volume is here once for each start or copy that uses it.
    arriving: Vec<String>,
    /// A volume is here once for each gate.
    closed: Vec<String>,
    /// The tokens that the next writer of one of these volumes cancels.
    watches: Vec<(Vec<String>, Weak<CancellationToken>)>,
    /// For each container, when its last pause ended or will end.
    paused_until: BTreeMap<String, Timestamp>,
}

fn overlap(some: &[String], others: &[String]) -> bool {
    some.iter().any(|name| others.contains(name))
}

/// While this value lives, its volumes are in one of the lists of [`WritersState`].
#[derive(Debug)]
pub(crate) struct WriterGate {
    writers: Arc<VolumeWriters>,
    volumes: Vec<String>,
    list: fn(&mut WritersState) -> &mut Vec<String>,
}

impl Drop for WriterGate {
    fn drop(&mut self) {
        let mut state = self.writers.state.lock();
        let list = (self.list)(&mut state);
        for name in &self.volumes {
            if let Some(at) = list.iter().position(|own| own == name) {
                list.swap_remove(at);
            }
        }
        self.writers.changed.notify_all();
    }
}

impl VolumeWriters {
    /// Waits until no gate is closed for these volumes, and counts the caller as their writer.
    pub(crate) fn arrive(self: &Arc<Self>, volumes: Vec<String>) -> WriterGate {
        let mut state = self.state.lock();
        let watches = state.watches.iter().filter(|(own, _)| overlap(own, &volumes));
        watches
            .filter_map(|(_, token)| token.upgrade())
            .for_each(|token| token.cancel());
        (self.changed).wait_while(&mut state, |state| overlap(&state.closed, &volumes));
        state.arriving.extend_from_slice(&volumes);
        WriterGate {
            writers: self.clone(),
            volumes,
            list: |state| &mut state.arriving,
        }
    }

    /// Lets no further writer arrive, and waits up to `patience` for those that have.
    pub(crate) fn close(self: &Arc<Self>, volumes: &[String], patience: Duration) -> WriterGate {
        let mut state = self.state.lock();
        state.closed.extend_from_slice(volumes);
        (self.changed).wait_while_for(&mut state, |state| overlap(&state.arriving, volumes), patience);
        WriterGate {
            writers: self.clone(),
            volumes: volumes.to_vec(),
            list: |state| &mut state.closed,
        }
    }

    /// A token that the next writer of these volumes cancels, before it waits at a gate.
    pub(crate) fn watch(&self, volumes: Vec<String>) -> Arc<CancellationToken> {
        let (mut state, token) = (self.state.lock(), Arc::new(CancellationToken::new()));
        state.watches.retain(|(_, token)| token.strong_count() > 0);
        state.watches.push((volumes, Arc::downgrade(&token)));
        token
    }

    /// Whether a start or a copy uses one of these volumes.
    pub(crate) fn has_arrivals(&self, volumes: &[String]) -> bool {
        overlap(&self.state.lock().arriving, volumes)
    }

    /// Records when the pause of containers ends, at a time of [`boottime`].
    pub(crate) fn note_pause(&self, containers: &[String], until: Timestamp) {
        let (mut state, now) = (self.state.lock(), boottime());
        state.paused_until.retain(|_, end| now.since(*end) < PAUSE_MEMORY);
        state
            .paused_until
            .extend(containers.iter().map(|id| (id.clone(), until)));
    }

    /// Whether a snapshot has paused a container, or another one of its task, at or after a time of [`boottime`]. The probe of a
    /// sidecar often needs the first container.
    pub(crate) fn has_paused(&self, container: &str, since: Timestamp) -> bool {
        let task_of = |id: &str| TaskId::of_runtime_id(id).map(|(task, _)| task);
        let (task, state) = (task_of(container), self.state.lock());
        let is_related = |id: &str| id == container || (task.is_some() && task_of(id) == task);
        state
            .paused_until
            .iter()
            .any(|(id, until)| *until >= since && is_related(id))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_closed_gate_sees_earlier_writers_and_lets_later_ones_wait() {
        let writers = Arc::new(VolumeWriters::default());
        let names = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned));
        let (first, second) = (writers.arrive(names("data wal")), writers.arrive(names("data")));
        let gate = writers.close(&names("data"), Duration::from_millis(1));
        let watch = writers.watch(names("data"));
        drop(first);
        assert!(writers.has_arrivals(&names("data")) && !writers.has_arrivals(&names("wal")));
        drop((second, writers.arrive(names("other"))));
        assert!(!watch.is_cancelled());
        let (sender, arrived) = mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| sender.send(writers.arrive(names("wal data"))));
            assert!(arrived.recv_timeout(Duration::from_millis(20)).is_err());
            assert!(!writers.has_arrivals(&names("data")));
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(watch.cancelled());
            drop(gate);
            let _arrival = arrived.recv().unwrap();
            assert!(writers.has_arrivals(&names("data")));
        });
    }

    #[test]
    fn a_pause_excuses_all_containers_of_the_task() {
        let (writers, task) = (VolumeWriters::default(), TaskId(1));
        writers.note_pause(&[task.to_string(), "a.b".into()], Timestamp(5));
        for (id, since, wanted) in [
            (format!("{task}-side"), 5, true),
            (format!("{task}-side"), 6, false),
            (TaskId(2).to_string(), 5, false),
            ("a.b".into(), 5, true),
            ("c.d".into(), 5, false),
        ] {
            assert_eq!(writers.has_paused(&id, Timestamp(since)), wanted, "{id}");
        }
    }
}
