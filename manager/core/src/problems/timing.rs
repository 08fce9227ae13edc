//! Opens a problem after its waiting time, and closes it after a quiet time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::{Access, AccessEntry, Key, Object};
use model::problem::{ClusterProblem, Severity};
use model::{AccessId, Timestamp};

use super::findings::{AFFECTED_MAX, Findings, ProblemKey, key_of, limited};
use crate::state::{State, problem_id};
use crate::txn::{Action, Txn};

/// Time without a problem after which it is closed, and the time between two changes of its objects.
pub const QUIET: Duration = Duration::from_secs(60);
/// Maximum number of transitions in one log entry.
pub const WRITES_MAX: usize = 32;
/// Number of open problems from which only critical ones are opened, up to twice as many. Nobody reads more.
const OPEN_MAX: usize = 500;

/// The times that one leader has measured.
#[derive(Debug, Default)]
pub(super) struct ProblemTimes {
    /// The problems of the last review, each with the beginning of its waiting time; absent before the first review.
    present: Option<BTreeMap<ProblemKey, (ClusterProblem, Timestamp)>>,
    /// The problems that went away while they waited, each with the time at which its absence outweighs that wait.
    /// So a service that answers for a moment each minute is still told.
    interrupted: BTreeMap<ProblemKey, Timestamp>,
    /// The beginning of the quiet time of open problems.
    quiet: BTreeMap<ProblemKey, Timestamp>,
}

impl ProblemTimes {
    /// Returns the present problems, the worst first, and the transitions that are due.
    pub(super) fn advance(
        &mut self,
        state: &State,
        mut findings: Findings,
        now: Timestamp,
    ) -> (Vec<ClusterProblem>, Txn) {
        let open = BTreeMap::from_iter(state.problem_records().map(|pair| (key_of(pair.1), pair)));
        let is_new_leader = self.present.is_none();
        let mut earlier = (self.present.take()).unwrap_or_else(|| {
            state
                .problems()
                .map(|p| (key_of(p), (p.clone(), p.since)))
                .collect()
        });
        self.interrupted.retain(|_, until| *until > now);
        let mut present = BTreeMap::new();
        for (key, mut problem) in findings.fold() {
            let told = if problem.since.0 == 0 {
                now
            } else {
                problem.since.min(now)
            };
            let waited = self.interrupted.remove(&key).unwrap_or(now).since(now);
            // An old beginning shortens no later wait: the consequences of a cause that has just ended need time to end, too.
            let fresh = (told, if is_new_leader { told } else { now - waited });
            let (since, waits_from) = earlier
                .remove(&key)
                .map_or(fresh, |(known, from)| (known.since, from));
            problem.since = open.get(&key).map_or(since, |(_, stored)| stored.since);
            present.insert(key, (problem, waits_from));
        }
        earlier.retain(|key, (_, waits_from)| {
            let (is_unknown, is_hidden) = (findings.is_unknown(key), findings.hidden.contains(key));
            if !is_unknown && !is_hidden && !open.contains_key(key) {
                self.interrupted
                    .insert(key.clone(), now + now.since(*waits_from).min(key.0.wait()));
            }
            is_unknown && !is_hidden
        });

        let quiet_time = limited(state, QUIET);
        let mut due: Vec<&ClusterProblem> = Vec::new();
        for (key, (problem, waits_from)) in &present {
            let is_due = match open.get(key) {
                Some((record, stored)) => {
                    problem.severity > stored.severity
                        || (now.since(record.meta.updated_at) >= quiet_time
                            && has_other_objects(problem, stored))
                }
                None => {
                    let shares = 1 + usize::from(problem.severity == Severity::Critical);
                    open.len() < shares * OPEN_MAX
                        && now.since(*waits_from) >= limited(state, problem.kind.wait())
                }
            };
            due.extend(is_due.then_some(problem));
        }
        due.sort_by_key(|problem| Reverse(problem.severity));
        let mut txn = Txn::default();
        let mut objects = 0;
        for problem in due.into_iter().take(WRITES_MAX) {
            objects += problem.affected.len();
            if objects > AFFECTED_MAX {
                break;
            }
            write(
                state,
                &mut txn,
                problem_id(problem.kind, &problem.subject),
                Some(problem),
            );
        }

        present.append(&mut earlier);
        let quiet = std::mem::take(&mut self.quiet);
        for (key, (record, _)) in open {
            let began = quiet.get(&key).copied();
            if present.contains_key(&key)
                || findings.hidden.contains(&key)
                || (began.is_none() && findings.is_unknown(&key))
            {
                continue;
            }
            let began = began.unwrap_or(now);
            if now.since(began) >= quiet_time {
                write(state, &mut txn, record.id, None);
            }
            self.quiet.insert(key, began);
        }
        let mut list = Vec::from_iter(present.values().map(|(problem, _)| problem.clone()));
        list.sort_by_key(|problem| Reverse(problem.severity));
        self.present = Some(present);
        (list, txn)
    }
}

/// Whether an object was added or removed, or suffers more. The receivers of its stack must learn that.
fn has_other_objects(new: &ClusterProblem, old: &ClusterProblem) -> bool {
    if new.affected == old.affected {
        return false;
    }
    let known = BTreeMap::from_iter(
        old.affected
            .iter()
            .map(|o| ((&o.name, &o.kind, &o.stack), o.severity)),
    );
    new.affected.len() != old.affected.len()
        || new
            .affected
            .iter()
            .any(|o| known.get(&(&o.name, &o.kind, &o.stack)) < Some(&o.severity))
}

fn write(state: &State, txn: &mut Txn, id: AccessId, problem: Option<&ClusterProblem>) {
    if txn.actions.len() >= WRITES_MAX {
        return;
    }
    let key = Key::Access(id);
    txn.expect.push((key, state.version(key)));
    txn.actions.push(match problem {
        Some(problem) => Action::Put(Object::Access(Arc::new(Access {
            id,
            meta: state.access(id).map(|old| old.meta).unwrap_or_default(),
            entry: AccessEntry::Problem(Box::new(problem.clone())),
        }))),
        None => Action::Delete(key),
    });
}
