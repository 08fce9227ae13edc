//! Finds the problems of the cluster, and decides when each one is open.
//!
//! The leader calls [`ProblemTracker::review`] about once a second. [`State::problems`] gives the open problems, and
//! [`ClusterProblem::seen_by`] the part of a token or a stack.

// The waiting and quiet times.
pub mod timing;

// The rules.
mod certificates;
mod crowding;
mod ended_stacks;
mod failed_deploys;
mod hosts;
mod jobs;
mod nodes;
mod outside;
mod reboots;
mod services;
mod shared_node;
mod tokens;
mod volumes;

// What the rules read and write.
mod findings;
mod observed;
mod outdated_folders;
mod slots;
mod split_paths;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::problem::{ClusterProblem, ProblemKind as K};
use model::{NodeId, ServiceId, Timestamp};

use crate::state::State;
use crate::txn::Txn;
use findings::Findings;
pub(crate) use findings::limited;
pub use observed::{DEFAULT_CERTIFICATE, GivenCertificate, Observed};
pub use shared_node::one_worker_warnings;
use slots::SlotSurvey;
use timing::ProblemTimes;
pub use timing::QUIET;

/// Each review reads the changed tasks of a service up to this size. Larger services wait for the end of a rest.
const SMALL_SERVICE: usize = 100;
/// A volume, a certificate or a shared node takes as long to judge as this many tasks.
const TASKS_PER_OBJECT: usize = 20;
/// Time after which a new leader has all reports. The figures of routes cover a minute.
const INFORMED_AFTER: Duration = Duration::from_secs(60);
/// The kinds for which a missing report looks like a good one.
const REPORTED_KINDS: [K; 4] = [
    K::NodeDuplicate,
    K::MemoryNearLimit,
    K::RouteFails,
    K::LoginNotRenewed,
];

/// The rest after reading this many tasks. It keeps the reading below one per cent of a CPU.
fn rest(tasks: usize) -> Duration {
    Duration::from_micros(100 * tasks as u64)
}

/// The memory of one leader: waiting and quiet times, and the results that are costly to find again.
#[derive(Debug, Default)]
pub struct ProblemTracker {
    first_review: Option<Timestamp>,
    times: ProblemTimes,
    silent: BTreeSet<NodeId>,
    surveys: BTreeMap<ServiceId, SlotSurvey>,
    surveys_rest_until: Timestamp,
    /// The findings about volumes, certificates and shared nodes.
    costly: Findings,
    costly_rest_until: Timestamp,
}

/// The result of [`ProblemTracker::review`].
#[derive(Debug, Default)]
pub struct ProblemReview {
    /// The present problems, the worst first.
    pub problems: Vec<ClusterProblem>,
    /// Opens, changes and closes stored problems. It is mostly empty. If it is not written, the next review has it again.
    pub txn: Txn,
}

impl ProblemTracker {
    /// Finds the problems. The caller may also do this between its regular reviews.
    pub fn review(&mut self, state: &State, observed: &Observed<'_>) -> ProblemReview {
        let now = observed.now;
        self.survey(state, now);
        if now >= self.costly_rest_until {
            self.costly = Findings::default();
            let awaited = Vec::from_iter(self.surveys.values().flat_map(|survey| &survey.awaited));
            let volumes = volumes::find(state, observed, &awaited, &mut self.costly);
            let objects = volumes
                + certificates::find(state, observed, &mut self.costly)
                + shared_node::find(state, &self.surveys, &mut self.costly);
            // The group of a volume depends on the tasks of its home.
            let tasks = if volumes > 0 { state.task_count() } else { 0 };
            self.costly_rest_until = now + rest(tasks + TASKS_PER_OBJECT * objects);
        }
        let mut findings = self.costly.clone();
        nodes::find(state, observed, &mut findings);
        reboots::find(state, observed, &mut findings);
        services::find(state, observed, &self.surveys, &mut findings);
        failed_deploys::find(state, now, &mut findings);
        ended_stacks::find(state, now, &mut findings);
        outside::find(state, observed, &mut findings);
        tokens::find(state, observed, &mut findings);
        // The first reports to a new leader can show a problem, but not that one has ended.
        if now.since(*self.first_review.get_or_insert(now)) < INFORMED_AFTER {
            for open in state.problems().filter(|p| REPORTED_KINDS.contains(&p.kind)) {
                findings.cannot_tell(open.kind, &open.subject);
            }
        }
        let (problems, txn) = self.times.advance(state, findings, now);
        ProblemReview { problems, txn }
    }

    /// Reads the tasks of the services that have changed.
    fn survey(&mut self, state: &State, now: Timestamp) {
        let silent = BTreeSet::from_iter(state.nodes().filter(|n| n.status.is_silent()).map(|n| n.id));
        if silent != self.silent {
            self.silent = silent;
            self.surveys.values_mut().for_each(|survey| survey.index = None);
        }
        let (is_rested, mut read) = (now >= self.surveys_rest_until, 0);
        for service in state.services() {
            let survey = self.surveys.entry(service.id).or_default();
            let changed = service.meta.version.max(state.tasks_changed(service.id));
            if survey.index < Some(changed) && (is_rested || survey.tasks <= SMALL_SERVICE) {
                survey.renew(state, service, &self.silent, now);
                read += survey.tasks;
            }
            if survey.ready == 0 || !survey.lost_on.is_empty() {
                survey.unserved_at = Some(now);
            }
        }
        if is_rested {
            self.surveys_rest_until = now + rest(read);
        }
        if self.surveys.len() > state.service_count() {
            self.surveys.retain(|id, _| state.service(*id).is_some());
        }
    }
}
