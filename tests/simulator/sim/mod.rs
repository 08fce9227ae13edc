//! Simulates a whole cluster on one thread with virtual time. The seed of the random numbers determines all events.

pub mod cluster;
pub mod faults;
pub mod heal;
pub mod host;
pub mod lead;
pub mod log;
pub mod losses;
pub mod manager;
pub mod members;
pub mod operator;
pub mod pairs;
pub mod reboots;
pub mod releases;
pub mod results;
pub mod rng;
pub mod script;
pub mod session;
pub mod silent_daemons;
pub mod single;
pub mod tenants;
pub mod timing;
pub mod traffic;
pub mod volumes;
pub mod workload;

use std::collections::BTreeMap;

/// The result of one run of the simulation.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Kind of event → number of these events.
    pub counts: BTreeMap<&'static str, u64>,
    /// A hash of all events. Runs with the same seed have the same hash.
    pub trace: u64,
    /// Descriptions of the last events, the oldest first.
    pub last: Vec<String>,
    /// Why the run failed. `None` if it succeeded.
    pub problem: Option<String>,
}

/// A bug that a test adds to the simulation on purpose. The invariants must find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plant {
    /// The leader accepts reports from sessions that have ended.
    NoSessionCheck,
    /// The leader stores the failed slots of a rollout only in its memory, so the next leader does not know them.
    CountersInRam,
    /// An agent ends the running containers when it starts.
    KillsOnStart,
    /// The leader measures the time since the last heartbeat with its wall clock, which can jump.
    WallClock,
    /// A node keeps secrets after the last task that needed them.
    KeptSecrets,
    /// A new leader declares nodes down without giving them time to register again.
    NoGrace,
    /// The managers replace a task with `stop_after` as soon as its node is down, before the node has stopped the task.
    EarlyReplacement,
    /// A new leader places tasks on nodes that have not registered yet.
    TrustsUnregistered,
    /// A task stops without waiting until the other nodes have stopped sending connections to it.
    StopsAtOnce,
    /// The managers assign the address of a task to another task as soon as the first one is asked to stop.
    FreesEarly,
    /// Scaling a service deletes the state of its rollout, so a paused rollout goes on. Docker has this fault (D4 in
    /// `docs/design/requirements.md`).
    ScaleResumes,
    /// Scaling a service replaces the spec that a rollback restores. Docker has this fault (D5).
    ScaleOverwrites,
    /// A manager that installs a snapshot does not get the last object in it.
    ShortSnapshot,
    /// The managers do not tell a node that one of its tasks was deleted.
    KeepsForgotten,
    /// Draining a node stops all its tasks at once and ignores the drain settings, as in Docker.
    DrainStopsFirst,
    /// Only the daemon stops a task with `stop_after`, so the task runs on while the daemon is away.
    NoLease,
}

impl Plant {
    /// All planted bugs.
    pub const ALL: [Self; 16] = [
        Self::NoSessionCheck,
        Self::CountersInRam,
        Self::KillsOnStart,
        Self::WallClock,
        Self::KeptSecrets,
        Self::NoGrace,
        Self::EarlyReplacement,
        Self::TrustsUnregistered,
        Self::StopsAtOnce,
        Self::FreesEarly,
        Self::ScaleResumes,
        Self::ScaleOverwrites,
        Self::ShortSnapshot,
        Self::KeepsForgotten,
        Self::DrainStopsFirst,
        Self::NoLease,
    ];

    /// Texts of the properties that should find the bug. The problem of the run must contain one of them.
    pub const fn found_by(self) -> &'static [&'static str] {
        match self {
            Self::NoSessionCheck => &["I39"],
            Self::CountersInRam => &["I35"],
            Self::KillsOnStart => &["I41"],
            Self::WallClock | Self::NoGrace => &["I42"],
            // The assignments of the node differ from the expected ones as well.
            Self::KeptSecrets => &["I43", "I10"],
            Self::EarlyReplacement | Self::NoLease => &["I21b"],
            Self::TrustsUnregistered => &["I26"],
            Self::StopsAtOnce => &["I33"],
            Self::FreesEarly => &["I28"],
            Self::ScaleResumes => &["(D4): "],
            Self::ScaleOverwrites => &["(D5): "],
            Self::ShortSnapshot => &[
                "applied the same log, but their states differ",
                "but a manager does not have it",
            ],
            Self::KeepsForgotten => &["I10", "I40"],
            Self::DrainStopsFirst => &["(D18): "],
        }
    }
}

/// Number of random events in a run, such as faults and requests of users. After them, all faults end.
const STEPS: u32 = 180;
/// One of this many seeds is a quiet run: its services are healthy, and only faults happen that must not affect tasks.
const QUIET_EVERY: u64 = 8;
/// One of this many seeds has so little room in its log entries that a plan ends after one to four tasks of a service.
const CUT_EVERY: u64 = 3;

/// Runs the simulation with one seed.
pub fn run(seed: u64) -> Report {
    run_with(seed, None)
}

/// Runs the simulation with one seed and a planted bug.
pub fn run_with(seed: u64, plant: Option<Plant>) -> Report {
    let mut cluster = cluster::Cluster::new(seed);
    cluster.plant = plant;
    cluster.quiet = seed % QUIET_EVERY == QUIET_EVERY - 1;
    if seed % CUT_EVERY == 1 {
        cluster.plan_limits.service = 500 * usize::from(1 + seed.to_le_bytes()[0] % 4);
    }
    let outcome = (|| {
        cluster.begin()?;
        for _ in 0..STEPS {
            cluster.step()?;
        }
        cluster.heal()
    })();
    cluster.into_report(outcome)
}
