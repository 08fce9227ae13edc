//! The simulated managers: elections, slow followers, restarts from a snapshot, and leaders that are cut off.
//!
//! All managers share one log, which replaces Raft. It has one order of entries and one leader per term, and a new
//! leader has every committed entry before it makes decisions.

use std::time::Duration;

use manager_core::clocks::log_time::LogClock;
use manager_core::network::confirmations::Confirmations;
use manager_core::network::connection_drains::ConnectionDrains;
use manager_core::nodes::node_health::{HeartbeatMonitor, STALE_LEADER_MAX};
use manager_core::{Dirty, Entry, State};
use model::Timestamp;
use model::object::Object;

use super::Plant;
use super::cluster::Cluster;
use super::volumes::leader::UpkeepLead;
use crate::invariants;

/// Shortest and longest time of an election, in ms. There is no leader in this time.
const ELECTION: (u64, u64) = (1_500, 3_000);

/// One simulated manager.
#[derive(Debug, Clone)]
pub struct Manager {
    /// When the manager starts again. `None` while it is running.
    pub down_until: Option<Timestamp>,
    /// When the other managers can reach this one again. Agents can reach it all the time. `None` if the connection
    /// works.
    pub cut_until: Option<Timestamp>,
    /// How many milliseconds the wall clock of the manager is ahead of the simulated time.
    pub wall: i64,
    state: State,
    /// Number of log entries that the manager has applied.
    applied: usize,
    /// The snapshot on the disk of the manager: number of applied entries, index, time and objects.
    snapshot: (usize, u64, Timestamp, Vec<Object>),
    /// The stored answers in the snapshot.
    snapshot_answers: Vec<(u64, std::sync::Arc<manager_core::Answer>)>,
    clock: LogClock,
}

impl Manager {
    fn new(now: Timestamp) -> Self {
        Self {
            down_until: None,
            cut_until: None,
            wall: 0,
            state: State::new(),
            applied: 0,
            snapshot: (0, 0, Timestamp(0), Vec::new()),
            snapshot_answers: Vec::new(),
            clock: LogClock::new(now, now),
        }
    }

    /// Whether the manager is running and the other managers can reach it.
    pub fn in_quorum(&self) -> bool {
        self.down_until.is_none() && self.cut_until.is_none()
    }

    /// Applies the missing log entries before the position `to`.
    fn catch_up(&mut self, log: &[Option<Entry>], to: usize, now: Timestamp) {
        for entry in log.iter().take(to).skip(self.applied).flatten() {
            self.clock.applied(entry.now, now);
            // A stale entry is refused by every manager in the same way.
            let _ = self.state.apply(entry);
        }
        self.applied = self.applied.max(to.min(log.len()));
    }

    /// Starts the manager again. Its state comes from the snapshot, and its time from its wall clock.
    fn restart(&mut self, now: Timestamp) {
        let (applied, index, time, objects) = &self.snapshot;
        self.state = State::from_snapshot(*index, *time, objects.iter().cloned())
            .with_answers(self.snapshot_answers.clone());
        self.applied = *applied;
        self.clock = LogClock::new(set(now, self.wall), now);
        self.clock.applied(*time, now);
        self.down_until = None;
    }

    fn take_snapshot(&mut self) {
        self.snapshot_answers = self.state.answers().collect();
        self.snapshot = (
            self.applied,
            self.state.index(),
            self.state.time(),
            self.state.objects().collect(),
        );
    }
}

/// The time on a clock that is `wall` ms ahead of `now`, but never before 1970.
pub fn set(now: Timestamp, wall: i64) -> Timestamp {
    Timestamp(now.0.saturating_add_signed(wall))
}

/// The state that only the leader has, in its memory.
#[derive(Debug, Clone)]
pub struct Lead {
    /// The index of the manager that is the leader.
    pub manager: usize,
    /// The Raft term of the leader.
    pub term: u64,
    /// When the manager became the leader.
    pub since: Timestamp,
    /// Monitors the heartbeats of the nodes.
    pub watch: HeartbeatMonitor,
}

/// All simulated managers, and their common log.
#[derive(Debug, Default)]
pub struct Managers {
    /// The managers.
    pub all: Vec<Manager>,
    /// All committed log entries. The first entry of each term is empty.
    pub log: Vec<Option<Entry>>,
    /// The newest Raft term.
    pub term: u64,
    /// The present leader. `None` during an election.
    pub lead: Option<Lead>,
    /// An earlier leader that has not noticed yet that it was replaced: its leadership, its state, and the time when it
    /// notices.
    pub stale: Option<(Lead, State, Timestamp)>,
    /// When the next election ends.
    election_at: Timestamp,
}

impl Managers {
    /// Creates this number of managers, without a leader.
    pub fn new(count: usize, now: Timestamp) -> Self {
        Self {
            all: vec![Manager::new(now); count],
            ..Self::default()
        }
    }

    /// Whether a majority of the managers is running and can reach each other.
    pub fn has_quorum(&self) -> bool {
        self.all.iter().filter(|m| m.in_quorum()).count() > self.all.len() / 2
    }

    /// The time that the leader writes into the next log entry.
    pub fn log_now(&mut self, now: Timestamp) -> Timestamp {
        let Some(lead) = &self.lead else { return now };
        let manager = &mut self.all[lead.manager];
        manager.clock.now(set(now, manager.wall), now)
    }

    /// Stores that the leader has applied the newest log entry.
    pub fn applied(&mut self, entry: &Entry, state: &State, now: Timestamp) {
        let Some(lead) = &self.lead else { return };
        let manager = &mut self.all[lead.manager];
        manager.clock.applied(entry.now, now);
        manager.state = state.clone();
        manager.applied = self.log.len();
    }
}

/// How a leader loses its leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fall {
    /// Another manager is elected, and the old leader continues as a follower.
    Moves,
    /// The process of the leader ends, and starts again after this time.
    Dies(Duration),
    /// The other managers cannot reach the leader for this time.
    CutOff(Duration),
}

impl Cluster {
    /// Ends the leadership of the present leader. Returns `false` if there is no leader.
    pub fn depose(&mut self, how: Fall) -> bool {
        let Some(lead) = self.managers.lead.take() else {
            return false;
        };
        let manager = &mut self.managers.all[lead.manager];
        let kind = match how {
            Fall::Moves => "leaders that moved",
            Fall::Dies(time) => {
                manager.down_until = Some(self.now + time);
                "leaders that died"
            }
            Fall::CutOff(time) => {
                manager.cut_until = Some(self.now + time);
                let state = manager.state.clone();
                let until = self.now + Duration::from_millis(self.rng.below(as_ms(STALE_LEADER_MAX)));
                self.managers.stale = Some((lead.clone(), state, until));
                "leaders in a minority"
            }
        };
        let wait = ELECTION.0 + self.rng.below(ELECTION.1 - ELECTION.0);
        self.managers.election_at = self.now + Duration::from_millis(wait);
        // Messages to the old leader are lost.
        self.flights.clear();
        self.note(kind, format!("{kind}: manager {}", lead.manager));
        true
    }

    /// Makes a random manager the leader. It first applies all missing log entries. It has no sessions and timers of
    /// the earlier leader.
    ///
    /// # Errors
    /// Its state differs from the state of the other managers.
    pub fn elect(&mut self) -> Result<(), String> {
        let able: Vec<usize> = (0..self.managers.all.len())
            .filter(|m| self.managers.all[*m].in_quorum())
            .collect();
        if !self.managers.has_quorum() {
            return Ok(());
        }
        let Some(winner) = self.rng.pick(&able) else {
            return Ok(());
        };
        self.managers.log.push(None);
        self.managers.term += 1;
        let (log, now) = (&self.managers.log, self.now);
        let manager = &mut self.managers.all[winner];
        manager.catch_up(log, log.len(), now);
        invariants::same_state(&manager.state, &self.state, &self.acked)?;
        self.state = manager.state.clone();
        let began = if self.plant == Some(Plant::NoGrace) {
            now - Duration::from_secs(60)
        } else {
            now
        };
        self.managers.lead = Some(Lead {
            manager: winner,
            term: self.managers.term,
            since: now,
            watch: HeartbeatMonitor::new(began),
        });
        self.dirty = Dirty::everything();
        self.dirty.add_joined();
        self.wake.clear();
        self.probation_ends_at = None;
        self.views.clear();
        self.asked.clear();
        self.drains = ConnectionDrains::default();
        self.drains.restart(&self.state);
        self.confirmations = Confirmations::default();
        self.heard.clear();
        self.counters.clear();
        self.upkeep = UpkeepLead::new(self.managers.log_now(now));
        self.note(
            "leader changes",
            format!("manager {winner} leads term {}", self.managers.term),
        );
        Ok(())
    }

    /// Lets the managers do the work that is due: restarts, elections, and applying log entries.
    ///
    /// # Errors
    /// Two managers have different states after the same log.
    pub(super) fn manage(&mut self) -> Result<(), String> {
        let now = self.now;
        if self
            .managers
            .stale
            .as_ref()
            .is_some_and(|(_, _, until)| *until <= now)
        {
            self.managers.stale = None;
        }
        for at in 0..self.managers.all.len() {
            let manager = &mut self.managers.all[at];
            if manager.cut_until.is_some_and(|until| until <= now) {
                manager.cut_until = None;
            }
            if manager.down_until.is_some_and(|until| until <= now) {
                manager.restart(now);
                self.note("manager restarts", format!("manager {at} starts from its disk"));
            }
            self.follow(at);
        }
        if self.managers.lead.is_some() && !self.managers.has_quorum() {
            self.depose(Fall::Moves);
        }
        if self.managers.lead.is_none() && self.managers.election_at <= now {
            self.elect()?;
        }
        Ok(())
    }

    /// Lets a follower apply some of the missing log entries, or install a snapshot instead.
    fn follow(&mut self, at: usize) {
        let leads = self.managers.lead.as_ref().is_some_and(|l| l.manager == at);
        let (end, now) = (self.managers.log.len(), self.now);
        let manager = &mut self.managers.all[at];
        if leads || !manager.in_quorum() || !self.rng.percent(30) {
            return;
        }
        let choice = self.rng.below(100);
        if choice < 4 {
            let mut objects: Vec<Object> = self.state.objects().collect();
            if self.plant == Some(Plant::ShortSnapshot) {
                objects.pop();
            }
            manager.state = State::from_snapshot(self.state.index(), self.state.time(), objects)
                .with_answers(self.state.answers());
            manager.clock.applied(self.state.time(), now);
            manager.applied = end;
            manager.take_snapshot();
            self.note("snapshots installed", format!("manager {at} is given a snapshot"));
            return;
        }
        let behind = u64::try_from(end - manager.applied).unwrap_or(0);
        let some = manager.applied + usize::try_from(self.rng.below(behind + 1)).unwrap_or(0);
        manager.catch_up(&self.managers.log, some, now);
        if choice < 12 {
            manager.take_snapshot();
        }
    }

    /// Lets all managers apply the whole log, and checks that they have the same state.
    ///
    /// # Errors
    /// A manager has a different state.
    pub(super) fn managers_agree(&mut self) -> Result<(), String> {
        let (log, now) = (&self.managers.log, self.now);
        for manager in &mut self.managers.all {
            manager.catch_up(log, log.len(), now);
            invariants::same_state(&manager.state, &self.state, &self.acked)?;
        }
        Ok(())
    }
}

fn as_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
