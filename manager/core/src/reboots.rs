//! The round in which the leader reboots hosts one by one. The leader calls [`plan`] in a loop of its own.
//!
//! The round only changes the availability of one node, and records which tasks and volumes leave it. The orchestrator, the scheduler and
//! the replication of volumes do the work.

// Requests of operators.
mod admission;
mod outages;

// The steps of the leader.
mod steps;

// What a step waits for, and what it decides.
mod departures;
mod waits;

pub use admission::{RebootChoice, RoundPreview, begin, cancel, preview};
pub use outages::Outage;
pub(crate) use steps::end_by_restore;
pub use steps::{plan, summary};
pub use waits::{MONITOR, PATIENCE, RebootFacts, RoundWait, STOPPED_PATIENCE, waits_for};
