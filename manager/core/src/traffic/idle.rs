//! Finds the services that have had no request for so long that they fall asleep.
//!
//! A new leader counts from the beginning of its leadership. Times come from a monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use model::spec::IDLE_AFTER;
use model::{ServiceId, Timestamp};

use crate::orchestrate::sleep::may_sleep;
use crate::state::State;
use crate::traffic::Traffic;

/// After a node was silent, the leader must have heard all nodes for this time, or for the shorter idle time of a service.
const HEARD_MIN: Duration = Duration::from_secs(30);

/// A service that should fall asleep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Idle {
    /// The service.
    pub service: ServiceId,
    /// Its version when it was found idle.
    pub version: u64,
    /// The time that has passed without a request.
    pub after: Duration,
}

/// Measures for how long services have been idle.
#[derive(Debug, Default)]
pub struct IdleWatch {
    /// The version of each awake service that may sleep, and the time since which it has been watched with this version.
    since: BTreeMap<ServiceId, (u64, Timestamp)>,
    /// The time since which all nodes have been in contact; absent: one is not.
    heard_since: Option<Timestamp>,
}

impl IdleWatch {
    /// The services that should fall asleep now. `hears_all` tells whether every node that is not down is in contact with
    /// the leader: another node may have requests that nobody reports.
    pub fn review(&mut self, state: &State, traffic: &Traffic, hears_all: bool, now: Timestamp) -> Vec<Idle> {
        let before = std::mem::take(&mut self.since);
        self.heard_since = hears_all.then(|| self.heard_since.unwrap_or(now));
        let mut idle = Vec::new();
        for service in (state.services()).filter(|s| !s.is_asleep && may_sleep(state, s)) {
            // A slow start is not idle time. A service that fails again and again stays visible as such.
            if !(state.tasks_of_service(service.id)).any(|t| t.is_live() && t.is_ready()) {
                continue;
            }
            let (id, version) = (service.id, service.meta.version);
            let known = before.get(&id).filter(|(known, _)| *known == version);
            let since = known.map_or(now, |(_, since)| *since);
            self.since.insert(id, (version, since));
            let rule = service.spec.autoscale.as_ref();
            let after = rule.and_then(|rule| rule.idle_after).unwrap_or(IDLE_AFTER);
            let is_sure = (self.heard_since).is_some_and(|at| now.since(at) >= after.min(HEARD_MIN));
            if is_sure && now.since(since.max(traffic.last_request(id).unwrap_or(since))) >= after {
                idle.push(Idle {
                    service: id,
                    version,
                    after,
                });
            }
        }
        idle
    }
}
