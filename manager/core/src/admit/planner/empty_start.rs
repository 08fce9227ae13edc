//! The guard "no empty start": a service gets no new, empty place while data loses its mount, or lies elsewhere.

use std::sync::Arc;

use model::object::{Object, SourceRole, WorkKind};
use model::spec::{Reading, ServiceSpec, StackSpec};

use super::case::{CommandOrigin, ProjectCase, ProjectCommand, is_kept};
use super::places::{self, DataPlace};

pub(super) fn check(case: &ProjectCase<'_>) -> Vec<String> {
    let ProjectCommand::Deploy { stack, prune } = case.request.command else {
        return Vec::new();
    };
    let elsewhere = case.request.facts.elsewhere.iter();
    let mut reasons =
        Vec::from_iter(elsewhere.filter_map(|data| data.refusal(stack.starts_empty, stack.changes_origin)));
    if stack.starts_empty {
        return reasons;
    }
    let guard = EmptyStart::new(case, stack, prune);
    for new in &stack.services {
        if stack.reading == Reading::Compose || has_claims(new) {
            reasons.extend(guard.check_service(new));
        }
    }
    reasons
}

/// Whether a service is a workload of manifests, whose volumes a chart may rename unnoticed.
fn has_claims(spec: &ServiceSpec) -> bool {
    spec.slots.is_ordered() || !spec.discovery.namespace.is_empty()
}

/// The names of the services that were removed since the last whole deploy, as by `down`. Other files lack them without dropping them.
fn taken_down<'a>(case: &ProjectCase<'a>) -> Vec<&'a str> {
    let sources = case.known.zip(case.request.source);
    if sources.is_some_and(|(known, here)| known.compose_files.first() != here.compose_files.first()) {
        return Vec::new();
    }
    let record = case.state.stack(case.request.name);
    let revisions = record.into_iter().flat_map(|stack| stack.history.iter().rev());
    let recent = revisions.take_while(|revision| revision.source_role == SourceRole::Bypassed);
    let objects = recent.flat_map(|revision| &revision.before);
    let services = objects.filter(|object| matches!(object, Object::Service(_)));
    services.map(Object::name).collect()
}

struct EmptyStart<'a> {
    case: &'a ProjectCase<'a>,
    stack: &'a StackSpec,
    is_of_other_origin: bool,
    /// The services that are deployed, or were until a `down`.
    present: Vec<&'a str>,
    /// The data that only orphans write, each with its service and with whether this deploy drops that service.
    orphaned: Vec<(&'a Arc<ServiceSpec>, DataPlace<'a>, bool)>,
}

impl<'a> EmptyStart<'a> {
    fn new(case: &'a ProjectCase<'a>, stack: &'a StackSpec, prune: bool) -> Self {
        let deployed = Vec::from_iter(case.deployed.iter().map(|service| service.spec.name.as_str()));
        let down = taken_down(case);
        let kept = case.remembered.iter().filter(|old| is_kept(stack, &old.name));
        let staying = stack.services.iter().chain(kept.map(|spec| &**spec));
        let written = Vec::from_iter(staying.flat_map(|spec| places::written(case.state, stack, spec)));
        let mut orphaned = Vec::new();
        for old in case.remembered.iter().filter(|old| case.is_orphan(&old.name)) {
            let name = old.name.as_str();
            let is_dropped = if deployed.contains(&name) {
                prune
            } else {
                down.contains(&name)
            };
            let lost = lost_data(case, stack, old, &written);
            orphaned.extend(lost.into_iter().map(|place| (old, place, is_dropped)));
        }
        Self {
            case,
            stack,
            is_of_other_origin: case.origin() == CommandOrigin::Other,
            present: [deployed, down].concat(),
            orphaned,
        }
    }

    /// Whether the folder `lost` belongs to another origin. A folder of this one is then at best a copy of unknown age.
    fn is_foreign(&self, lost: &DataPlace<'_>) -> bool {
        self.is_of_other_origin && lost.is_folder()
    }

    fn lacks_data_of(&self, lost: &DataPlace<'_>, gained: &DataPlace<'_>) -> bool {
        gained.is_empty(self.case) || (self.is_foreign(lost) && gained.is_folder())
    }

    fn check_service(&self, new: &ServiceSpec) -> Option<String> {
        let (case, state, stack) = (self.case, self.case.state, self.stack);
        // A job of `compose run` would fill the new place, and the next `up` would take that for the data.
        let name = new.one_off_of().unwrap_or(&new.name);
        let old = case.remembered.iter().find(|old| old.name == name);
        let mut gained = places::written(state, stack, new);
        if new.one_off_of().is_some() {
            // The user has chosen the volumes of `--volume` for this run alone.
            let declared = &case.request.facts.services;
            gained.retain(|place| {
                place.is_folder() || declared.iter().any(|own| own.volumes.contains(&place.name))
            });
        }
        if let Some(old) = old {
            let had = places::of(state, stack, old);
            gained.retain(|place| !had.iter().any(|was| was.is_kept_by(place)));
            for lost in lost_data(case, stack, old, &places::of(state, stack, new)) {
                let empty = gained.iter().find(|place| self.lacks_data_of(&lost, place));
                // Without its claim, a slot writes into its container.
                let is_of_slot = lost.mount.disk_volume().is_some_and(|v| v.is_named_by_slot());
                if empty.is_some() || (gained.is_empty() && is_of_slot && has_claims(new)) {
                    return Some(self.reason((old, &lost), name, empty));
                }
            }
        }
        if self.present.contains(&name) {
            return None;
        }
        for (old, lost, is_dropped) in &self.orphaned {
            // An orphan that stays keeps its mount, unless a chart or a clone gives its job to the new service.
            let takes_over = |place: &DataPlace<'_>| {
                (has_claims(new) || self.is_foreign(lost)) && place.mount.target == lost.mount.target
            };
            let mut successors = gained.iter().filter(|place| *is_dropped || takes_over(place));
            if let Some(empty) = successors.find(|place| self.lacks_data_of(lost, place)) {
                return Some(self.reason((old, lost), name, Some(empty)));
            }
        }
        self.half_restored(name, &gained).filter(|_| has_claims(new))
    }

    fn reason(
        &self,
        (old, lost): (&Arc<ServiceSpec>, &DataPlace<'_>),
        new: &str,
        empty: Option<&DataPlace<'_>>,
    ) -> String {
        let state = self.case.state;
        let way_on = if self.is_foreign(lost) {
            "Run the command in the folder that has the data; or stop the service, copy the data, and add --change-origin"
        } else {
            "Keep the earlier name or path; or stop the service, and copy the data"
        };
        format!(
            "service {} has its data in {}, and {new} would start with {} instead. {way_on}. --start-empty starts without the data, and leaves it where it is",
            old.name,
            lost.describe(state),
            empty.map_or("no volume".into(), |place| place.describe(state))
        )
    }

    /// The data of a missing volume beside a restored one is in the same backup. A new cluster does not know the groups of its backups.
    fn half_restored(&self, service: &str, gained: &[DataPlace<'_>]) -> Option<String> {
        let state = self.case.state;
        let restored = gained
            .iter()
            .filter_map(|place| state.volume(&place.name))
            .find(|volume| {
                let ended = volume.upkeep.outcomes.iter().map(|outcome| outcome.kind);
                let mut works = ended.chain(volume.upkeep.handover.iter().map(|handover| handover.kind));
                !volume.is_removed() && works.any(|kind| kind == WorkKind::Restore)
            })?;
        let mut unknown = gained.iter().filter(|place| state.volume(&place.name).is_none());
        let missing = &unknown.find(|place| place.is_empty(self.case))?.name;
        Some(format!(
            "service {service} would start with the restored volume {} and the empty volume {missing}. Run `rswarm volume restore {missing} ID` with the same ID, --from and --secret, also for its other volumes and slots, or add --start-empty",
            restored.name
        ))
    }
}

/// The places with data that `old` writes, and that are not among the `mounted` ones. `--change-origin` gives up the folders.
fn lost_data<'a>(
    case: &ProjectCase<'_>,
    stack: &StackSpec,
    old: &'a ServiceSpec,
    mounted: &[DataPlace<'_>],
) -> Vec<DataPlace<'a>> {
    let mut lost = places::written(case.state, stack, old);
    lost.retain(|was| !mounted.iter().any(|is| was.is_kept_by(is)) && !was.is_empty(case));
    lost.retain(|was| !(stack.changes_origin && was.is_folder()));
    lost
}
