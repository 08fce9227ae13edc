//! Tells a waiting command how its change stands. The command decides nothing: it shows the report, and exits with its outcome.
//!
//! A change that has made a revision of a stack ends with the stored result of that revision. Any other change is judged by the
//! same rule for each of its services.

mod started;
mod versions;
mod words;

use std::collections::BTreeSet;

use model::access::Role;
use model::object::{DeployRecord, DeployResult, Key, Service, Stack, StackPoint};
use model::standing::{ServiceStanding, ServiceView};
use model::{ServiceId, TaskId, Timestamp};

use self::versions::Versions;
use crate::access::Sight;
use crate::deploys::{self, ServiceResult};
use crate::state::deploy_records::has_steps_left;
use crate::state::migrations::is_job;
use crate::state::{Kind, State, stack_of_service};

/// What a command waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Goal {
    /// The whole change has a result.
    #[default]
    Result,
    /// The named services have a result. The rest of their revision may go on.
    Services,
    /// The containers of the named services have started, as for `up -d`.
    Start,
    /// The runs that the change has begun have ended.
    Run,
}

/// The change that a command has made.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AwaitedChange {
    /// Its services, by name or ID.
    pub services: Vec<String>,
    /// The time at which the leader decided it, by the clock of the log.
    pub since: Timestamp,
    /// The index of its log entry, by which the revisions of a command for single services are found; 0: it has made none.
    pub index: u64,
    /// The stack and the revision that a deploy has made or joined.
    pub revision: Option<(String, u64)>,
    /// What the command waits for.
    pub goal: Goal,
    /// Whether the named services count although their revision has not touched them.
    pub awaits_untouched: bool,
    /// A further service whose dependencies must be met, for [`Goal::Start`].
    pub dependent: String,
}

/// How a change, or one of its services, has ended. Among several outcomes, the last variant counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The new version serves, or its canaries wait for a promotion.
    Succeeded,
    /// A task or a run has failed, or a later change has replaced this one.
    Failed,
    /// The earlier version serves again.
    RolledBack,
    /// A rollout waits for a user.
    Paused,
    /// A deadline has passed.
    TimedOut,
    /// There is no result yet.
    Running,
}

/// How one service of a change stands.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ServiceReport {
    /// The service.
    pub id: ServiceId,
    /// Its outcome. It may still change while the change has none.
    pub outcome: Outcome,
    /// A sentence about the outcome; empty while the service works.
    pub text: String,
    /// What the user should know at once; empty: nothing.
    pub warning: String,
    /// A task of this change whose log may show why the service has not succeeded.
    pub task: Option<TaskId>,
    /// The end of the watch of its tasks, if only that is left.
    pub stable_at: Option<Timestamp>,
}

/// How a change stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The outcome of the whole change.
    pub outcome: Outcome,
    /// The services that count, those with the cause of a failure first.
    pub services: Vec<ServiceReport>,
    /// The versions that serve now; empty if the change has only jobs, or has succeeded.
    pub serving: String,
    /// Causes of the outcome that belong to no present service.
    pub causes: Vec<String>,
    /// The command that comes next, if the change has not succeeded.
    pub next: String,
    /// The index of the last log entry that has changed one of the named services or their tasks.
    pub index: u64,
}

/// One service of the change.
struct Part<'a> {
    view: ServiceView<'a>,
    versions: Versions<'a>,
    result: ServiceResult,
    /// Whether it is a job, with or without a job mode.
    is_job: bool,
    /// The result that the goal [`Goal::Start`] has turned into a success.
    excused: Option<ServiceResult>,
    /// Whether a later change has replaced the spec of this one or has stopped its tasks, and no stored result says so.
    is_replaced: bool,
}

impl Part<'_> {
    /// Whether a user has stopped the service after the change.
    fn is_stopped_since(&self) -> bool {
        self.view.standing() == ServiceStanding::Stopped
            && self.view.service.stopped_at > Some(self.view.since)
    }

    fn outcome(&self) -> Outcome {
        if self.is_replaced {
            return Outcome::Failed;
        }
        match self.result {
            ServiceResult::Waits | ServiceResult::Works => Outcome::Running,
            ServiceResult::Succeeded if self.versions.is_undone() => Outcome::RolledBack,
            ServiceResult::Succeeded | ServiceResult::AwaitsPromotion => Outcome::Succeeded,
            ServiceResult::Paused => Outcome::Paused,
            ServiceResult::Blocked | ServiceResult::Crashes => Outcome::Failed,
            ServiceResult::Failed(_) => {
                let standing = self.view.standing();
                if let ServiceStanding::Paused(update) = standing {
                    if update.timed_out {
                        Outcome::TimedOut
                    } else if self.is_job {
                        Outcome::Failed
                    } else {
                        Outcome::Paused
                    }
                } else if matches!(standing, ServiceStanding::Failed(_)) || self.view.has_passed_failures() {
                    Outcome::Failed
                } else {
                    Outcome::TimedOut
                }
            }
        }
    }
}

/// The outcome of services together. After a failure, the wait goes on while others work, so that the report tells how they have ended.
/// Jobs do not hold it then, because they may take hours.
fn of_parts(parts: &[&Part<'_>]) -> Outcome {
    let live = || parts.iter().filter(|part| !part.is_replaced);
    let worst = live().map(|part| part.result).max();
    let has_failed = matches!(worst, Some(ServiceResult::Failed(_)));
    let works = live().any(|part| part.result == ServiceResult::Works && !(has_failed && part.is_job));
    if works || worst == Some(ServiceResult::Waits) {
        return Outcome::Running;
    }
    let ended = parts
        .iter()
        .map(|part| part.outcome())
        .filter(|own| *own != Outcome::Running);
    ended.max().unwrap_or(Outcome::Succeeded)
}

/// The outcome of an atomic deploy that has gone back, and why the way back has failed, if it has.
fn of_way_back(stack: &Stack, record: &DeployRecord) -> (Outcome, String) {
    let last = record.way_back.last();
    for back in record.way_back.iter().filter_map(|number| stack.result(*number)) {
        let end = match back.result {
            DeployResult::Running => return (Outcome::Running, String::new()),
            DeployResult::Succeeded => continue,
            DeployResult::Superseded if last != Some(&back.revision) => continue,
            DeployResult::Superseded => "was superseded by a later change",
            DeployResult::Paused => "is paused",
            DeployResult::Failed | DeployResult::RolledBack => "has failed too",
        };
        let why = format!("the rollback to the earlier version {end} ({})", back.cause);
        return (Outcome::Failed, why);
    }
    (Outcome::RolledBack, String::new())
}

/// The outcome of a change with the stored result `record`. `services` is the outcome of its services.
fn of_record(stack: &Stack, record: &DeployRecord, services: Outcome) -> Outcome {
    let at_least = |own: Outcome| services.max(own);
    match record.result {
        DeployResult::Running => Outcome::Running,
        DeployResult::Succeeded => Outcome::Succeeded,
        DeployResult::Superseded => Outcome::Failed,
        DeployResult::Paused if has_steps_left(stack, record) => Outcome::Failed,
        DeployResult::Paused if record.blamed.is_none() => Outcome::Succeeded,
        DeployResult::Paused => Outcome::Paused,
        DeployResult::Failed | DeployResult::RolledBack if record.may_go_back => Outcome::Running,
        DeployResult::RolledBack if record.is_atomic => of_way_back(stack, record).0,
        DeployResult::Failed if record.is_atomic || !record.is_open() => Outcome::Failed,
        DeployResult::Failed => at_least(Outcome::Failed),
        DeployResult::RolledBack => at_least(Outcome::RolledBack),
    }
}

/// The stacks of these services.
fn stacks_of<'a>(state: &'a State, services: &[&'a Service]) -> impl Iterator<Item = &'a Stack> {
    let names = BTreeSet::from_iter(services.iter().filter_map(|service| stack_of_service(service)));
    names.into_iter().filter_map(|name| Some(&**state.stack(name)?))
}

/// Whether a revision has changed or started a service, or has taken it over.
fn touches(stack: &Stack, record: &DeployRecord, id: ServiceId) -> bool {
    let revision = stack.revision(StackPoint::Revision(record.revision));
    record.awaited.contains(&id) || revision.is_some_and(|own| own.changed.contains(&Key::Service(id)))
}

/// The stored results of a change. A command for single services has one in each of their stacks.
fn records_of<'a>(
    sight: Sight<'a>,
    change: &AwaitedChange,
    services: &[&'a Service],
) -> Vec<(&'a Stack, &'a DeployRecord)> {
    if let Some((name, revision)) = &change.revision {
        let stack = sight.state.stack(name).filter(|_| sight.sees_stack(Some(name)));
        return Vec::from_iter(stack.and_then(|stack| Some((&**stack, stack.result(*revision)?))));
    }
    Vec::from_iter(stacks_of(sight.state, services).filter_map(|stack| {
        let is_own = |record: &&DeployRecord| {
            record.index == change.index
                && record.started_at >= change.since
                && services.iter().any(|service| touches(stack, record, service.id))
        };
        Some((stack, stack.results.iter().find(is_own)?))
    }))
}

/// Whether the leader has stored all results about these services, so that the history does not lag behind the command.
fn is_stored(state: &State, services: &[&Service], own: &Records<'_>, now: Timestamp) -> bool {
    let others = stacks_of(state, services).flat_map(|stack| {
        let awaits = |record: &&DeployRecord| services.iter().any(|s| record.awaited.contains(&s.id));
        stack
            .results
            .iter()
            .filter(awaits)
            .map(move |record| (stack, record))
    });
    let mut open = others
        .chain(own.iter().copied())
        .filter(|(_, record)| record.is_open());
    open.all(|(stack, record)| deploys::judged(state, stack, record, now).result == record.result)
}

fn parts_of<'a>(
    sight: Sight<'a>,
    change: &AwaitedChange,
    (services, records): (&[&'a Service], &Records<'_>),
    now: Timestamp,
) -> Vec<Part<'a>> {
    let views = Vec::from_iter(services.iter().map(|service| {
        let view = sight.state.view_since(service, change.since);
        ServiceView {
            awaits_run: change.goal == Goal::Run,
            ..view
        }
    }));
    let results = deploys::of_all(sight.state, &views, now);
    let job = find(sight, &change.dependent);
    Vec::from_iter(views.into_iter().zip(results).map(|(view, result)| {
        let is_excused =
            change.goal == Goal::Start && started::is_enough(sight.state, &view, result, services, job);
        let mut part = Part {
            versions: Versions::of(view.service, change.since),
            is_job: is_job(sight.state, view.service),
            view,
            result: if is_excused {
                ServiceResult::Succeeded
            } else {
                result
            },
            excused: is_excused.then_some(result),
            is_replaced: false,
        };
        part.is_replaced = records.is_empty() && (part.versions.is_replaced() || part.is_stopped_since());
        for (_, record) in records.iter().filter(|(_, own)| !own.way_back.is_empty()) {
            part.versions.is_stack_undone = true;
            part.versions.has_caused_way_back = record.blamed == Some(part.view.service.id);
        }
        part
    }))
}

fn find<'a>(sight: Sight<'a>, reference: &str) -> Option<&'a Service> {
    let key = Some(reference).filter(|text| !text.is_empty());
    let Key::Service(id) = sight.find(Kind::Service, key?).ok()? else {
        return None;
    };
    sight.state.service(id).map(|service| &**service)
}

/// The stored results of a change, each with its stack.
type Records<'a> = [(&'a Stack, &'a DeployRecord)];

impl AwaitedChange {
    /// Whether the command leaves before its revision has a result.
    fn leaves_early(&self) -> bool {
        matches!(self.goal, Goal::Services | Goal::Start)
    }

    /// Whether the named services count, whatever the revisions have touched.
    fn counts_all(&self, records: &Records<'_>) -> bool {
        records.is_empty() || self.leaves_early() || self.awaits_untouched
    }

    /// The outcome by the stored results. That of the services stands in where the command asks for less or more than its revision.
    fn outcome(&self, records: &Records<'_>, of_services: Outcome) -> Outcome {
        let each = records.iter().map(|(stack, record)| {
            let has_ended_badly = !record.is_open() && record.result != DeployResult::Succeeded;
            let decides_way_back =
                record.may_go_back && !matches!(of_services, Outcome::Succeeded | Outcome::Running);
            let stored = of_record(stack, record, of_services);
            let asks_less = self.leaves_early() && !has_ended_badly && !decides_way_back;
            let asks_more = self.counts_all(records) && stored == Outcome::Succeeded;
            if asks_less || asks_more {
                of_services
            } else {
                stored
            }
        });
        each.max().unwrap_or(of_services)
    }
}

/// What the stored results say about a change that has not succeeded. `has_cause`: one of its services names a cause already.
fn stored_causes(records: &Records<'_>, has_cause: bool) -> Vec<String> {
    let mut causes = Vec::new();
    for (stack, record) in records {
        if record.is_atomic || !record.is_open() || !has_cause {
            causes.extend(words::of_record(stack, record));
        }
        if record.is_atomic && record.result == DeployResult::RolledBack {
            causes.extend(Some(of_way_back(stack, record).1).filter(|text| !text.is_empty()));
        }
    }
    causes
}

/// Reports how a change stands at the time `now`, as far as the user of `sight` may know.
pub fn report(sight: Sight<'_>, change: &AwaitedChange, now: Timestamp) -> Report {
    let (state, mut seen) = (sight.state, BTreeSet::new());
    let found = change
        .services
        .iter()
        .filter_map(|reference| find(sight, reference));
    let services = Vec::from_iter(found.filter(|own| seen.insert(own.id)));
    let records = records_of(sight, change, &services);
    let parts = parts_of(sight, change, (&services, &records), now);
    let gone = (change.services.iter()).filter(|own| records.is_empty() && find(sight, own).is_none());
    let mut causes = Vec::from_iter(gone.map(|own| format!("service {own:.100} was removed meanwhile")));
    let counts = |part: &&Part<'_>| {
        change.counts_all(&records)
            || (records.iter()).any(|(stack, record)| touches(stack, record, part.view.service.id))
    };
    let mut of_services = of_parts(&Vec::from_iter(parts.iter().filter(counts)));
    if !causes.is_empty() {
        of_services = of_services.max(Outcome::Failed);
    }
    let mut outcome = change.outcome(&records, of_services);
    if outcome != Outcome::Running && !change.leaves_early() && !is_stored(state, &services, &records, now) {
        outcome = Outcome::Running;
    }

    // A stored success is final, whatever has happened to its services since.
    let has_succeeded = outcome == Outcome::Succeeded;
    let is_listed = |part: &&Part<'_>| {
        let is_good = part.outcome() == Outcome::Succeeded;
        is_good || (!has_succeeded && counts(part))
    };
    let mut listed = Vec::from_iter(parts.iter().filter(is_listed));
    listed.sort_by_key(|part| (words::rank(part), &part.view.service.spec.name));
    let has_cause = listed
        .iter()
        .any(|part| !matches!(part.outcome(), Outcome::Succeeded | Outcome::Running));
    if !has_succeeded {
        causes.extend(stored_causes(&records, has_cause));
    }
    let may_quote = |part: &Part<'_>| sight.role_for_service(part.view.service) >= Some(Role::Operate);
    let versions = parts.iter().flat_map(|part| {
        let tasks = part.view.tasks.iter().map(|task| task.meta.version);
        tasks.chain([part.view.service.meta.version])
    });
    let (serving, next) = if has_succeeded {
        Default::default()
    } else {
        let deploy = records.first().copied().filter(|_| change.revision.is_some());
        (
            words::serving(&parts),
            words::next(state, listed.first().copied(), deploy),
        )
    };
    Report {
        outcome,
        services: Vec::from_iter(
            listed
                .iter()
                .map(|part| words::of_part(state, part, may_quote(part), now)),
        ),
        serving,
        causes,
        next,
        index: versions.max().unwrap_or(0),
    }
}
