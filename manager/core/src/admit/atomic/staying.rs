//! Decides which changes of a failed deploy the leader may undo without a user.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{
    DeployRecord, DeployResult, Key, Object, ObjectKind, RevisionKind, Service, Stack, Task,
};
use model::spec::{Route, ServiceMode, ServiceSpec};
use model::standing::has_failed;
use model::task_state::{DesiredState, TaskState};

use crate::admit::generated_secrets::is_made_up;
use crate::stacks::way_back::{common_place, written_places};
use crate::stacks::{changes_by_revision, differences, objects_at};
use crate::state::deploy_records::keeps_version;
use crate::state::{Kind, State, refers_to};
use crate::txn::Change;

/// Maximum number of objects in one list of a result.
const NAMED_MAX: usize = 20;

/// The identity of an object across revisions.
pub(super) type ObjectName = (Option<Kind>, String);

pub(super) fn name_of(object: &Object) -> ObjectName {
    (
        object.key().parts().map(|(kind, _)| kind),
        object.name().to_owned(),
    )
}

fn changed_name(change: &Change) -> ObjectName {
    change
        .after
        .as_ref()
        .or(change.before.as_ref())
        .map(name_of)
        .unwrap_or_default()
}

/// What users have done beside a deploy, since the target of its way back.
#[derive(Default)]
struct ChangesBeside {
    /// The last scaling of each service.
    scaled: BTreeMap<String, ServiceMode>,
    /// The objects that got another version after the deploy.
    later: BTreeSet<ObjectName>,
}

impl ChangesBeside {
    fn of(state: &State, stack: &Stack, target: u64, revision: u64) -> Self {
        let mut found = Self::default();
        let all = stack.history.iter().zip(changes_by_revision(state, stack));
        for (other, changes) in
            all.filter(|(r, _)| r.number > target && r.number != revision && !r.is_automatic)
        {
            for change in &changes {
                if !keeps_version(change) {
                    found
                        .later
                        .extend((other.number > revision).then(|| changed_name(change)));
                } else if let (Some(Object::Service(was)), Some(Object::Service(is))) =
                    (&change.before, &change.after)
                    && was.spec.mode != is.spec.mode
                {
                    found.scaled.insert(is.spec.name.clone(), is.spec.mode.clone());
                }
            }
        }
        found
    }
}

/// The changes from the target of a rollback up to a deploy, parted into those that go back and those that stay.
pub(super) struct StackParting {
    /// The objects that become as they were at the target.
    pub(super) returning: BTreeSet<ObjectName>,
    /// The modes of the services that a user has scaled since.
    pub(super) scaled: BTreeMap<String, ServiceMode>,
    /// Whether the whole stack becomes as it was.
    pub(super) is_whole: bool,
    /// Whether the source and the release stay, with a workload or with a later change.
    pub(super) keeps_files: bool,
    /// What stays, and which secrets return, as the end of a cause.
    pub(super) notes: String,
}

impl StackParting {
    pub(super) fn new(state: &State, stack: &Stack, target: u64, revision: u64) -> Self {
        let at = |number| objects_at(state, stack, number).into_values();
        let own = BTreeSet::from_iter(differences(at(target), at(revision)).iter().map(changed_name));
        let mut changes = differences(at(target), at(u64::MAX));
        let count = changes.len();
        let ChangesBeside { scaled, later } = ChangesBeside::of(state, stack, target, revision);
        // A service of a later change takes part, because others may have to stay with it.
        let mut own = &own - &later;
        own.extend(later.iter().filter(|name| name.0 == Some(Kind::Service)).cloned());
        changes.retain(|change| {
            own.contains(&changed_name(change)) && !stack.manual_files.contains(&change.key)
        });
        let since = stack.history.iter().filter(|r| r.number > target);
        let mut replaced = Vec::from_iter(since.flat_map(|r| &r.before).cloned().filter_map(Service::of));
        for old in at(target).filter_map(Service::of) {
            replaced.retain(|s| s.spec.name != old.spec.name || !old.spec.task.runs_like(&s.spec.task));
        }
        let specs = Vec::from_iter(at(target).chain(at(u64::MAX)).filter_map(Service::of));
        let services = Vec::from_iter(
            changes
                .iter()
                .filter_map(|c| UndoneService::of(state, c, &specs, &later)),
        );
        let releases = (target + 1..=revision).filter_map(|number| stack.release_at(number));
        let hooks = Vec::from_iter(releases.flat_map(|r| &r.before_upgrade).cloned());
        let staying = staying(state, &services, &replaced, &hooks);
        let is_needed = |object: &Object| {
            let mut users = staying.iter().filter_map(|(s, _)| s.new.as_ref());
            users.any(|s| refers_to(&s.spec, object))
                || (matches!(object, Object::Secret(_))
                    && (state.is_secret_of_follow(object.name())
                        || specs.iter().any(|s| guards_with(&s.spec, object.name()))))
        };
        let mut kept = Vec::from_iter(
            staying
                .iter()
                .map(|(s, why)| format!("service {} ({why})", s.name)),
        );
        let (mut returning, mut secrets) = (BTreeSet::new(), Vec::new());
        for change in &changes {
            let (kind, name) = changed_name(change);
            if change.after.as_ref().is_some_and(is_needed) {
                kept.push(format!("{} {name}", kind.map_or("", Kind::as_str)));
            } else if kind != Some(Kind::Service) || staying.iter().all(|(s, _)| s.name != name) {
                if matches!(&change.before, Some(Object::Secret(old)) if !is_made_up(&old.spec)) {
                    secrets.push(name.clone());
                }
                returning.insert((kind, name));
            }
        }
        let left = format!(
            "left as deployed, until you run `rswarm stack rollback --to {target} {}`",
            stack.name
        );
        Self {
            is_whole: returning.len() == count && scaled.is_empty(),
            keeps_files: staying.iter().any(|(s, _)| !s.is_job || s.is_overtaken),
            notes: listed(&left, &kept) + &listed("secrets with their earlier content", &secrets),
            returning,
            scaled,
        }
    }

    /// The last revision after `target` and before `revision` that must last, and of which a change would go back.
    pub(super) fn undone_revision(
        &self,
        state: &State,
        stack: &Stack,
        target: u64,
        revision: u64,
    ) -> Option<u64> {
        let mut all = stack.history.iter().zip(changes_by_revision(state, stack));
        let found = all.rfind(|(r, changes)| {
            (target + 1..revision).contains(&r.number)
                && !r.is_automatic
                && stack.result(r.number).is_some_and(|own| must_last(own, changes))
                && changes
                    .iter()
                    .any(|c| !keeps_version(c) && self.returning.contains(&changed_name(c)))
        });
        found.map(|(r, _)| r.number)
    }
}

/// Whether only a user may undo a revision. The leader undoes only deploys that are unfinished, or have failed by their own changes.
fn must_last(record: &DeployRecord, changes: &[Change]) -> bool {
    let is_changed = |id| {
        changes
            .iter()
            .any(|c| c.key == Key::Service(id) && !keeps_version(c))
    };
    let blames_other = record.blamed.is_some_and(|id| !is_changed(id));
    record.result != DeployResult::RolledBack
        && (record.result == DeployResult::Succeeded || record.kind != RevisionKind::Deploy || blames_other)
}

fn listed(heading: &str, names: &[String]) -> String {
    match names.len() {
        0 => String::new(),
        1..=NAMED_MAX => format!("; {heading}: {}", names.join(", ")),
        all => format!(
            "; {heading}: {} and {} more",
            names[..NAMED_MAX].join(", "),
            all - NAMED_MAX
        ),
    }
}

/// Whether a route or a login reads this secret. Its earlier content may let someone in.
fn guards_with(spec: &ServiceSpec, secret: &str) -> bool {
    spec.routes
        .iter()
        .flat_map(Route::secrets)
        .any(|name| name == secret)
        || spec.secrets_of_logins().any(|name| name == secret)
}

/// A service that the deploy has created, changed or removed.
struct UndoneService {
    name: String,
    old: Option<Arc<Service>>,
    new: Option<Arc<Service>>,
    /// Whether it runs to its end, so that its old spec would run again.
    is_job: bool,
    /// Whether a user has changed it after the deploy.
    is_overtaken: bool,
}

impl UndoneService {
    fn of(
        state: &State,
        change: &Change,
        others: &[Arc<Service>],
        later: &BTreeSet<ObjectName>,
    ) -> Option<Self> {
        let (old, new) = (
            change.before.clone().and_then(Service::of),
            change.after.clone().and_then(Service::of),
        );
        let service = new.as_ref().or(old.as_ref())?;
        let (name, tasks) = (
            service.spec.name.clone(),
            Vec::from_iter(state.tasks_of_service(service.id)),
        );
        let has_completed =
            tasks.iter().all(|t| !t.is_live()) && tasks.iter().any(|t| t.status.state == TaskState::Complete);
        let is_job = old.iter().chain(&new).any(|s| {
            s.spec
                .runs_once(has_completed, others.iter().map(|other| &*other.spec))
        });
        Some(Self {
            name,
            old,
            new,
            is_job,
            is_overtaken: later.contains(&changed_name(change)),
        })
    }

    /// Why the service stays, whatever the others do. `replaced` has the versions between the target and the present.
    fn own_reason(&self, state: &State, replaced: &[Arc<Service>]) -> Option<&'static str> {
        if self.is_overtaken {
            return Some("a user has changed it since");
        }
        if self.is_job {
            return Some("it is a job");
        }
        let old = self.old.as_ref().map(|s| &*s.spec);
        let Some(new) = &self.new else {
            // A removed service has no tasks that could prove anything. Its later version may have had another name.
            let old = old?;
            return replaced
                .iter()
                .any(|s| common_place(old, &s.spec).is_some())
                .then_some("a later version may have written data before its removal");
        };
        let writes = self
            .old
            .iter()
            .chain(&self.new)
            .any(|s| !written_places(&s.spec).is_empty());
        if writes && may_have_started(state, old, new) {
            return Some("its new version may have written data");
        }
        has_new_guard(old, &new.spec).then_some("it has a new login or allow list")
    }

    /// Whether the service must stay because `other` does. All workloads depend on the `hooks`.
    fn is_tied_to(&self, other: &Self, hooks: &[String]) -> bool {
        let needs = |user: Option<&Arc<Service>>, name: &str| {
            user.is_some_and(|s| s.spec.task.depends_on.iter().any(|on| on.service == name))
        };
        let Some(staying) = &other.new else {
            return needs(self.old.as_ref(), &other.name);
        };
        (other.is_job && (needs(self.new.as_ref(), &other.name) || hooks.contains(&other.name)))
            || (self.old.is_none() && needs(Some(staying), &self.name))
            || self
                .old
                .as_ref()
                .is_some_and(|old| common_place(&old.spec, &staying.spec).is_some())
    }
}

/// The services that stay, each with the reason.
fn staying<'a>(
    state: &State,
    services: &'a [UndoneService],
    replaced: &[Arc<Service>],
    hooks: &[String],
) -> Vec<(&'a UndoneService, String)> {
    let (mut found, mut rest) = (Vec::new(), Vec::new());
    for service in services {
        match service.own_reason(state, replaced) {
            Some(why) => found.push((service, why.to_owned())),
            None => rest.push(service),
        }
    }
    let mut next = 0;
    while let Some(&(other, _)) = found.get(next) {
        let tied = rest.extract_if(.., |service| service.is_tied_to(other, hooks));
        found.extend(tied.map(|service| (service, format!("with {}", other.name))));
        next += 1;
    }
    found
}

/// Whether a task of the new spec may have run. A node that was told to start one may have died before its report.
fn may_have_started(state: &State, old: Option<&ServiceSpec>, new: &Service) -> bool {
    if old.is_some_and(|old| old.task.runs_like(&new.spec.task)) {
        return false;
    }
    let tasks = state.tasks_of_service(new.id).map(|task| &**task);
    let (later, earlier): (Vec<&Task>, Vec<&Task>) =
        tasks.partition(|t| old.is_none_or(|old| !t.spec.runs_like(&old.task)));
    // The last report of a task tells whether its program has started, but not whether a companion or a hook has.
    let is_fully_reported = |t: &Task| {
        has_failed(t) && !t.spec.is_pod() && t.spec.containers().all(|own| own.pre_start.is_empty())
    };
    let is_unstarted = |t: &Task| {
        !t.has_started() && (t.node.is_none() || t.desired == DesiredState::Ready || is_fully_reported(t))
    };
    // A slot forgets its oldest tasks first, so only a task of the old spec proves that none is missing.
    let is_known = |t: &Task| earlier.iter().any(|first| first.slot == t.slot);
    earlier.is_empty() || !later.iter().all(|t| is_unstarted(t) && is_known(t))
}

/// Whether the way back would drop or change a rule about who may reach the service.
fn has_new_guard(old: Option<&ServiceSpec>, new: &ServiceSpec) -> bool {
    let is_known = |route: &Route| {
        old.iter().flat_map(|old| &old.routes).any(|was| {
            (&was.host, &was.path, was.exact, &was.auth, &was.allow)
                == (&route.host, &route.path, route.exact, &route.auth, &route.allow)
        })
    };
    new.routes
        .iter()
        .any(|route| (route.auth.is_some() || !route.allow.is_empty()) && !is_known(route))
        || (!new.logins.is_empty() && old.is_none_or(|old| old.logins != new.logins))
        || old.is_some_and(|old| new.allow_from.is_some() && old.allow_from != new.allow_from)
}
