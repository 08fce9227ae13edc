//! Counts the restarts of each service. The state keeps only the last tasks of a slot, so the count follows the changes of the log.

use std::collections::BTreeMap;
use std::time::Duration;

use manager_core::Changes;
use manager_core::orchestrate::ended_by_itself;
use model::object::{Object, SlotKey};
use model::{ServiceId, Timestamp};
use parking_lot::Mutex;

/// The restarts of each existing service, since the start of this daemon.
static SERVICES: Mutex<BTreeMap<ServiceId, ServiceRestarts>> = Mutex::new(BTreeMap::new());

/// Time without a restart that ends a series.
const SERIES_GAP: Duration = Duration::from_secs(15 * 60);

/// Restarts of one revision that follow each other closely. The times are those of the log.
#[derive(Clone, Copy)]
pub(crate) struct RestartSeries {
    pub(crate) count: u64,
    pub(crate) first: Timestamp,
    pub(crate) last: Timestamp,
    /// The revision of the tasks that have ended.
    pub(crate) revision: u64,
}

#[derive(Default)]
struct ServiceRestarts {
    count: u64,
    series: Option<RestartSeries>,
    /// Slots whose task ended by itself and has no successor yet, each with the run of its job and the revision of that task.
    ended: BTreeMap<SlotKey, (u64, u64)>,
}

impl ServiceRestarts {
    fn series_at(&self, now: Timestamp) -> Option<RestartSeries> {
        self.series.filter(|series| now.since(series.last) < SERIES_GAP)
    }

    fn add(&mut self, last: Timestamp, revision: u64) {
        let (count, first) = self
            .series_at(last)
            .filter(|series| series.revision == revision)
            .map_or((1, last), |series| (series.count + 1, series.first));
        self.series = Some(RestartSeries {
            count,
            first,
            last,
            revision,
        });
        self.count += 1;
    }
}

/// Counts the restarts in one log entry.
pub(crate) fn count(changes: &Changes) {
    let mut services = SERVICES.lock();
    // One entry may have both the end of a task and its successor, in any order.
    for change in &changes.items {
        if let (Some(Object::Task(before)), Some(Object::Task(after))) = (&change.before, &change.after)
            && before.is_live()
            && ended_by_itself(after)
        {
            let restarts = services.entry(after.service).or_default();
            restarts
                .ended
                .insert(after.slot, (after.iteration, after.spec_version));
        }
    }
    for change in &changes.items {
        match (&change.before, &change.after) {
            (None, Some(Object::Task(new))) => {
                if let Some(restarts) = services.get_mut(&new.service)
                    && let Some((iteration, revision)) = restarts.ended.remove(&new.slot)
                    && iteration == new.iteration
                {
                    restarts.add(new.meta.created_at, revision);
                }
            }
            (Some(Object::Service(removed)), None) => drop(services.remove(&removed.id)),
            _ => {}
        }
    }
}

/// The number of restarts of a service.
pub(crate) fn of(service: ServiceId) -> u64 {
    SERVICES.lock().get(&service).map_or(0, |restarts| restarts.count)
}

/// The series of restarts that have not ended.
pub(crate) fn recent(now: Timestamp) -> Vec<(ServiceId, RestartSeries)> {
    let services = SERVICES.lock();
    (services.iter())
        .filter_map(|(id, restarts)| Some((*id, restarts.series_at(now)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use manager_core::Change;
    use model::object::{Key, Task};
    use model::task_state::{DesiredState, TaskState};

    use super::*;

    #[test]
    fn a_quiet_time_or_another_revision_ends_a_series_of_restarts() {
        let mut restarts = ServiceRestarts::default();
        for (minute, revision, count, first) in [
            (1, 1, 1, 1),
            (10, 1, 2, 1),
            (20, 1, 3, 1),
            (40, 1, 1, 40),
            (41, 2, 1, 41),
        ] {
            let now = Timestamp(minute * 60_000);
            restarts.add(now, revision);
            let series = restarts.series_at(now).unwrap();
            assert_eq!((series.count, series.first.0 / 60_000), (count, first));
        }
    }

    #[test]
    fn a_task_that_died_with_its_host_is_no_restart() {
        for (service, was_lost, wanted) in [(ServiceId(901), false, 1), (ServiceId(902), true, 0)] {
            let live = Task {
                service,
                was_lost,
                desired: DesiredState::Running,
                ..Task::default()
            };
            let mut failed = live.clone();
            failed.status.state = TaskState::Failed;
            let change = |before: Option<Task>, after: Task| Change {
                key: Key::Task(after.id),
                before: before.map(|task| Object::Task(task.into())),
                after: Some(Object::Task(after.into())),
            };
            let items = vec![change(Some(live.clone()), failed), change(None, live)];
            count(&Changes { index: 1, items });
            assert_eq!(of(service), wanted, "lost: {was_lost}");
        }
    }
}
