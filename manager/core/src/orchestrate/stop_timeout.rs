//! Carries the `-t` of a command to the tasks that the command stops or replaces.

use std::time::Duration;

use model::ServiceId;
use model::object::StopTimeout;

use crate::state::{Scratch, State};

/// Longest timeout, as for the grace period in a spec. It also stands for a stop without a limit.
const GRACE_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Records the timeout in those of the `services` that a command has stopped, or has given a new spec since `before`.
pub(crate) fn record(before: &State, scratch: &mut Scratch, services: &[ServiceId], grace: Option<Duration>) {
    let Some(grace) = grace else {
        return;
    };
    for old in services.iter().filter_map(|id| before.service(*id)) {
        scratch.edit_service(old.id, |s| {
            if s.is_stopped || s.spec_version != old.spec_version {
                s.stop_timeout = Some(StopTimeout {
                    grace: grace.min(GRACE_MAX),
                    spec_version: s.spec_version,
                });
            }
        });
    }
}

/// Gives the timeout to the tasks that stop for its command. A node must get it with the order to stop, so it never waits for the next plan.
pub(super) fn hand_down(scratch: &mut Scratch, id: ServiceId) {
    let Some(service) = scratch.service(id) else {
        return;
    };
    let Some(timeout) = service
        .stop_timeout
        .filter(|t| t.spec_version == service.spec_version)
    else {
        return;
    };
    // As in Docker, a second command can only shorten a stop.
    let stopping = scratch.tasks_of_service(id).filter(|t| {
        !t.desired.is_live()
            && !t.status.state.is_terminal()
            && (service.is_stopped || !service.is_current(t))
            && t.stop_grace.is_none_or(|grace| grace > timeout.grace)
    });
    for task in Vec::from_iter(stopping.map(|t| t.id)) {
        scratch.edit_task(task, |t| t.stop_grace = Some(timeout.grace));
    }
}
