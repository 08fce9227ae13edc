//! The guard "no empty start": a service gets no new, empty place while data loses its mount, or lies elsewhere.

use std::collections::BTreeMap;

use model::object::{Object, SourceRole, WorkKind};
use model::spec::{Reading, ServiceSpec, StackSpec};

use super::case::{CommandOrigin, ProjectCase, ProjectCommand, is_kept};
use super::places::{self, DataPlace};
use crate::admit::anonymous_volumes::is_anonymous;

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
    let checked = stack
        .services
        .iter()
        .filter(|new| stack.reading == Reading::Compose || has_claims(new));
    reasons.extend(checked.flat_map(|new| guard.check_service(new)));
    reasons
}

/// Whether a service is a workload of manifests, whose volumes a chart may rename unnoticed.
fn has_claims(spec: &ServiceSpec) -> bool {
    spec.slots.is_ordered() || !spec.discovery.namespace.is_empty()
}

/// The names of the services that were removed since the last whole deploy, as by `down`. Only the files of that deploy can drop them.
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
    /// The services that are deployed, or were until a `down`, each with whether it stays if the files lack it.
    present: BTreeMap<&'a str, bool>,
    /// The places with data, each with the service that wrote it.
    data: Vec<(&'a str, DataPlace<'a>)>,
    /// The places to which the services of the files write after the deploy.
    written: Vec<DataPlace<'a>>,
}

impl<'a> EmptyStart<'a> {
    fn new(case: &'a ProjectCase<'a>, stack: &'a StackSpec, prune: bool) -> Self {
        let written_by = |spec: &'a ServiceSpec| places::written(case.state, stack, spec);
        let mut present = BTreeMap::from_iter(taken_down(case).into_iter().map(|name| (name, false)));
        present.extend(case.deployed.iter().map(|s| (s.spec.name.as_str(), !prune)));
        let mut written = Vec::from_iter(stack.services.iter().flat_map(written_by));
        let mut data = Vec::new();
        for old in &case.remembered {
            data.extend(written_by(old).into_iter().map(|was| (old.name.as_str(), was)));
            if is_kept(stack, &old.name) {
                written.extend(written_by(old));
            }
        }
        data.retain(|(_, was)| !(was.is_empty(case) || (stack.changes_origin && was.is_folder())));
        Self {
            case,
            stack,
            present,
            data,
            written,
        }
    }

    fn check_service(&self, new: &ServiceSpec) -> Vec<String> {
        let (case, state, stack) = (self.case, self.case.state, self.stack);
        // A job of `compose run` would fill the new place, and the next `up` would take that for the data.
        let name = new.one_off_of().unwrap_or(&new.name);
        let old = case.remembered.iter().find(|old| old.name == name);
        let had = old.map_or(Vec::new(), |old| places::of(state, stack, old));
        let mounted = places::of(state, stack, new);
        let mut gained = Vec::from_iter(mounted.iter().filter(|is| !is.is_among(&had)));
        if new.one_off_of().is_some() {
            // The user has chosen the volumes of `--volume` for this run alone.
            let declared = &case.request.facts.services;
            gained.retain(|is| is.is_folder() || declared.iter().any(|own| own.volumes.contains(&is.name)));
        }
        let lacked = self.data.iter().filter(|(_, was)| !was.is_kept_in(&mounted));
        // A job has anonymous volumes of its own, unless the files now mount something else there.
        let lacked = lacked.filter(|(_, was)| {
            new.one_off_of().is_none()
                || !is_anonymous(&was.name)
                || gained.iter().any(|is| is.mount.target == was.mount.target)
        });
        let mut reasons = Vec::new();
        for (writer, was) in lacked {
            // The folder of a clone is at best a copy of unknown age.
            let is_foreign = || was.is_folder() && case.origin() == CommandOrigin::Other;
            let mut successors = gained.iter().filter(|is| self.replaces((writer, was), (new, is)));
            let empty = successors
                .find(|is| is.is_empty(case) || is.is_made_unseen(stack) || (is.is_folder() && is_foreign()));
            // Without its claim, a slot writes into its container.
            let is_of_slot = || {
                was.mount
                    .disk_volume()
                    .is_some_and(|v| v.is_named_by_slot() && !is_anonymous(v.name))
            };
            if empty.is_some() || (*writer == name && gained.is_empty() && has_claims(new) && is_of_slot()) {
                let way_on = if is_foreign() {
                    "Run the command in the folder that has the data; or stop the service, copy the data with `rsync -a`, and add --change-origin"
                } else {
                    "Keep the earlier name or path; or stop the service, and copy the data on its node: `rswarm run --rm -v OLD:/from -v NEW:/to busybox cp -a /from/. /to`"
                };
                reasons.push(format!(
                    "service {writer} has its data in {}, and {name} would start with {} instead. {way_on}. --start-empty starts without the data, and leaves it where it is",
                    was.describe(state),
                    empty.map_or("no volume".into(), |is| is.describe(state))
                ));
            }
        }
        if old.is_none() && has_claims(new) {
            reasons.extend(self.half_restored(name, &gained));
        }
        reasons
    }

    /// Whether the new place `is` stands for the data that `writer` has in `was`.
    fn replaces(
        &self,
        (writer, was): (&str, &DataPlace<'_>),
        (new, is): (&ServiceSpec, &DataPlace<'_>),
    ) -> bool {
        let name = new.one_off_of().unwrap_or(&new.name);
        // A renamed workload of a chart takes the clients of the old one, also if that stays.
        let is_dropped = self.present.get(writer) == Some(&false)
            || (has_claims(new) && is.mount.target == was.mount.target);
        let succeeds = is_dropped
            && !self.present.contains_key(name)
            && self.case.is_orphan(writer)
            && !was.is_kept_in(&self.written);
        (!is.mount.read_only && (writer == name || succeeds)) || is.has_project_path_of(was, self.case)
    }

    /// The data of a missing volume beside a restored one is in the same backup. A new cluster does not know the groups of its backups.
    fn half_restored(&self, service: &str, gained: &[&DataPlace<'_>]) -> Option<String> {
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
