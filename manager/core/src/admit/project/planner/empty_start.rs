//! The guard "no empty start": a service gets no empty place where its data was, or while that data lies elsewhere.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::path::Path;

use model::object::WorkKind;
use model::spec::{DockerFolder, ImageRef, Mount, Reading, START_EMPTY_LABEL, ServiceSpec};

use super::case::{ProjectCase, is_kept};
use super::places::{self, DataPlace};
use crate::admit::project::anonymous_volumes::is_anonymous;
use crate::decision::{Refusal, RefusalKind};
use crate::schedule::filter;
use crate::state::{Kind, State};
use crate::volumes::admission::paths;

/// Says for each way in whether a change would start a task without its data.
pub(super) fn check(case: &ProjectCase<'_>) -> Vec<Refusal> {
    let (state, facts) = (case.state, case.request.facts);
    let Some(stack) = case.request.deploy.filter(|stack| !stack.starts_empty) else {
        return Vec::new();
    };
    let written_by = |spec| places::written(state, stack, spec);
    let remembered = || case.remembered.iter().map(|old| &**old);
    // Most deploys change no place.
    let data = LazyCell::new(|| {
        let mut data = Vec::from_iter(remembered().flat_map(written_by));
        data.retain(|was| was.may_have_data(state) && !(stack.changes_origin && was.is_folder()));
        data
    });
    let kept = remembered().filter(|old| is_kept(stack, &old.name));
    let written = LazyCell::new(|| Vec::from_iter(kept.chain(&stack.services).flat_map(written_by)));
    let mut elsewhere = facts.map(|facts| facts.elsewhere.clone()).unwrap_or_default();
    let mut reasons = Vec::new();
    for new in &stack.services {
        let name = new.one_off_of().unwrap_or(&new.name);
        let old = remembered().find(|old| old.name == name);
        let stays = old.is_some_and(|old| places::stay(old, new));
        if stays && state.named(Kind::Service, &new.name).is_some() {
            continue;
        }
        if let Some((place, harm)) = paths::doubt(state, stack, new) {
            let kind = RefusalKind::InUse;
            reasons.extend(EmptyStart { place, harm, kind }.refusal(case, new, [old, None]));
        }
        let had = old.map_or(Vec::new(), |old| places::of(state, stack, old));
        let mounted = places::of(state, stack, new);
        for was in data.iter() {
            let found = if stack.reading == Reading::Compose || has_claims(new) {
                other_place(case, was, (new, &had, &mounted), &written)
                    .or_else(|| other_subpath(case, was, (&had, &mounted), &written))
            } else {
                other_place_in_swarm(case, was, (&had, &mounted))
            };
            reasons.extend(found.and_then(|found| found.refusal(case, new, [old, Some(was.service)])));
        }
        if old.is_none() {
            let in_docker = facts.into_iter().flat_map(|facts| &facts.docker_folders);
            let own = in_docker.filter(|folder| folder.service == new.name);
            elsewhere.extend(BTreeSet::from_iter(
                own.filter_map(|folder| left_in_docker(state, folder, &mounted)),
            ));
            let half = half_restored(state, &mounted).filter(|_| has_claims(new));
            reasons.extend(half.and_then(|half| half.refusal(case, new, [None; 2])));
        }
    }
    let refusal =
        |data: &String| Refusal::invalid(format!("{data}. To start without that data, add --start-empty"));
    elsewhere.iter().map(refusal).chain(reasons).collect()
}

/// One place that a service would get instead of its data.
struct EmptyStart {
    /// The word for it in [`START_EMPTY_LABEL`].
    place: String,
    /// What would happen, and how to keep the data.
    harm: String,
    /// It tells a followed stack whether to try again.
    kind: RefusalKind,
}

impl EmptyStart {
    /// The service `new` would get the place `is`, or no mount at all.
    fn new(
        case: &ProjectCase<'_>,
        was: &DataPlace<'_>,
        new: &ServiceSpec,
        is: Option<&DataPlace<'_>>,
    ) -> Self {
        let (state, target, mut kind) = (case.state, &was.mount.target, RefusalKind::Invalid);
        let way_on = if was.has_lost_its_node(state) {
            "A host is a new node after a restore or a new join: check that the folder has the data, or copy it there with `rsync -a`, and add --change-origin".to_owned()
        } else if is_copied(case, was) {
            "Run the command in the folder that has the data; or stop the service, and then copy the data with `rsync -a`. If the copy differs, cannot be read, or is on another host, add --change-origin".to_owned()
        } else if is.is_some_and(|is| is.is_silent() && Mount::may_become_folder(&is.name)) {
            kind = RefusalKind::InUse;
            "No node has said whether that folder has files: try again when its node answers and its disk is mounted".to_owned()
        } else {
            let is_beside = |is: &&DataPlace<'_>| was.node.zip(is.node).is_none_or(|(old, new)| old == new);
            let copy = is.filter(is_beside).map(|is| format!(
                ".\n  To move the data, stop the service, and run on its node: `rswarm run --rm -v '{}:/from' -v '{}:/to' busybox cp -a /from/. /to`",
                was.name, is.name
            ));
            format!(
                "To use the data where it is, keep the earlier mount, name, path or image{}",
                copy.unwrap_or_default()
            )
        };
        Self {
            place: is.map_or(target, |is| &is.name).clone(),
            harm: format!(
                "service {} has its data in {}, and {} would start with {} instead.\n  {way_on}",
                was.service.name,
                was.describe(state),
                new.one_off_of().unwrap_or(&new.name),
                is.map_or_else(|| format!("an empty {target}"), |is| is.describe(state))
            ),
            kind,
        }
    }

    /// The refusal, unless this change adds the place to the label. The `earlier` specs have had their consent.
    fn refusal(
        self,
        case: &ProjectCase<'_>,
        new: &ServiceSpec,
        earlier: [Option<&ServiceSpec>; 2],
    ) -> Option<Refusal> {
        let Self { place, harm, kind } = self;
        let names_it = |spec: &ServiceSpec| {
            let list = spec.labels.get(START_EMPTY_LABEL);
            list.is_some_and(|list| list.split(',').any(|own| own.trim() == place))
        };
        let had_label = earlier.into_iter().flatten().any(names_it);
        let is_refused = case.goes_back || !names_it(new) || had_label;
        let label = format!("the service label {START_EMPTY_LABEL}={place} in the same change");
        // A request without the name of a stack changes one service, and has no such option.
        let consent = if case.request.name.is_empty() {
            format!("{label} (--label-add, or deploy.labels in a file)")
        } else {
            format!("--start-empty, or {label}")
        };
        let used_up = if had_label {
            ". A label from an earlier change does not count: remove it first"
        } else {
            ""
        };
        let text =
            format!("{harm}.\n  To start without the data, which stays where it is, add {consent}{used_up}");
        is_refused.then(|| Refusal::new(kind, text))
    }
}

/// Whether the command comes from a clone, whose folder is at best a copy of unknown age.
fn is_copied(case: &ProjectCase<'_>, was: &DataPlace<'_>) -> bool {
    was.is_folder() && (case.is_foreign_to(was) || case.is_in_other_checkout(&was.name))
}

/// The rule for projects and manifests. The service `new` has `had` some places, and has the `mounted` ones after the change.
fn other_place(
    case: &ProjectCase<'_>,
    was: &DataPlace<'_>,
    (new, had, mounted): (&ServiceSpec, &[DataPlace<'_>], &[DataPlace<'_>]),
    written: &[DataPlace<'_>],
) -> Option<EmptyStart> {
    if was.is_kept_in(mounted) {
        return None;
    }
    let gained = || mounted.iter().filter(|is| !is.is_among(had));
    let empty = gained().find(|is| {
        replaces(case, (was, is), || was.is_kept_in(written))
            && (is.is_empty(case.state)
                || is.is_silent()
                || is.is_out_of_sight()
                || (is.is_folder() && is_copied(case, was)))
    });
    let is_dropped = || {
        was.service.name == new.name
            && gained().next().is_none()
            && (case.may_overlook(was) || is_needed(was, mounted, written))
    };
    (empty.is_some() || is_dropped()).then(|| EmptyStart::new(case, was, new, empty))
}

/// The rule for Swarm, whose names say nothing about a successor: at the target of its data, an existing service gets an empty place or a silent folder.
fn other_place_in_swarm(
    case: &ProjectCase<'_>,
    was: &DataPlace<'_>,
    (had, mounted): (&[DataPlace<'_>], &[DataPlace<'_>]),
) -> Option<EmptyStart> {
    let empty = mounted.iter().find(|is| {
        is.service.name == was.service.name
            && !(is.mount.read_only || is.service.mode.is_job() || is.is_among(had))
            && is_at_target(was, is)
            && (is.is_empty(case.state) || is.is_silent())
    })?;
    let exists = case.state.named(Kind::Service, &was.service.name).is_some();
    (exists && !was.is_kept_in(mounted)).then(|| EmptyStart::new(case, was, empty.service, Some(empty)))
}

/// No manager sees into a volume, so another folder of it in the place of `was` counts as empty.
fn other_subpath(
    case: &ProjectCase<'_>,
    was: &DataPlace<'_>,
    (had, mounted): (&[DataPlace<'_>], &[DataPlace<'_>]),
    written: &[DataPlace<'_>],
) -> Option<EmptyStart> {
    let (volume, target, old) = (&was.name, &was.mount.target, was.subpath());
    let mut after = Vec::from_iter(mounted.iter().filter(|is| is.name == *volume));
    if after.iter().any(|is| is.mount.target == *target) {
        after.retain(|is| is.mount.target == *target);
    }
    if after
        .iter()
        .any(|is| is.subpath() == old || is.shows_files_as(was) || was.shows_files_as(is))
    {
        return None;
    }
    let is_written = || written.iter().any(|is| is.name == *volume && is.subpath() == old);
    let is = after.into_iter().find(|is| {
        let new = is.subpath();
        // The containers of a pod can have different folders at one target.
        let is_same = |own: &DataPlace<'_>| {
            own.name == *volume && own.mount.target == is.mount.target && own.subpath() == new
        };
        // Compose creates no subpath, so a folder beside the old one was prepared, as for a release.
        let is_doubtful = has_claims(was.service) || new.starts_with(&old) || old.starts_with(&new);
        // A job often writes each result to a new folder.
        is_doubtful
            && !is.service.mode.is_job()
            && !had.iter().any(is_same)
            && replaces(case, (was, is), is_written)
    })?;
    Some(EmptyStart {
        place: format!("{volume}{}", is.subpath().display()),
        harm: format!(
            "service {} has the data of {target} in the folder {} of volume {volume}, and {} would start with its folder {} instead.\n  Keep the earlier subpath; or stop the service, and move the files, after which this refusal still needs your consent",
            was.service.name,
            old.display(),
            is.service.name,
            is.subpath().display()
        ),
        kind: RefusalKind::Invalid,
    })
}

/// Describes a folder of Docker in whose place a new service would get another folder, or that of another host.
fn left_in_docker(state: &State, folder: &DockerFolder, mounted: &[DataPlace<'_>]) -> Option<String> {
    let DockerFolder {
        service,
        host,
        path,
        target,
        ..
    } = folder;
    let is_there = |is: &DataPlace<'_>| {
        let mut nodes = state.nodes().filter(|node| node.description.hostname == *host);
        let is_global = is.service.mode.is_global();
        (is.name == *path || is.identity == folder.real_path)
            && nodes
                .any(|node| is.node == Some(node.id) || (is_global && filter::suits(node, &is.service.task)))
    };
    let ours = mounted
        .iter()
        .filter(|is| is.is_folder() && Path::new(&is.mount.target) == Path::new(target));
    (!ours.map(is_there).max()?).then(|| format!(
        "on {host}, Docker has data of service {service} in {path}: mount that absolute path at {target}, and give the service `deploy.placement.constraints: [node.hostname=={host}]`"
    ))
}

/// Names the data that a service loses at its target by an admitted change, and that of the removed services of a project.
pub(super) fn left_behind(case: &ProjectCase<'_>) -> Vec<String> {
    let (state, mut all) = (case.state, BTreeSet::new());
    let Some(stack) = case.request.deploy else {
        return Vec::new();
    };
    let sent = |name: &String| stack.services.iter().find(|new| new.name == *name);
    let is_gone = |name: &String| {
        case.is_orphan(name) && (case.removes(name) || state.named(Kind::Service, name).is_none())
    };
    let mounted = LazyCell::new(|| {
        let staying = case
            .last
            .iter()
            .filter(|old| sent(&old.name).is_none() && !is_gone(&old.name));
        let specs = staying.map(|old| &**old).chain(&stack.services);
        Vec::from_iter(specs.flat_map(|spec| places::of(state, stack, spec)))
    });
    for old in &case.last {
        let own = match sent(&old.name) {
            Some(new) if !places::stay(old, new) => Some(places::of(state, stack, new)),
            None if stack.is_plain_project() && is_gone(&old.name) => None,
            Some(_) | None => continue,
        };
        for was in places::written(state, stack, old) {
            let target = Path::new(&was.mount.target);
            let is_same = |is: &DataPlace<'_>| was.is_kept_by(is) && Path::new(&is.mount.target) == target;
            let stays = own
                .as_ref()
                .map_or_else(|| was.is_kept_in(&mounted), |own| own.iter().any(is_same));
            if !(stays || is_anonymous(&was.name) || was.is_empty(state)) {
                all.insert(format!(
                    "service {} no longer mounts {} at {}; its data is not deleted",
                    old.name,
                    was.describe(state),
                    target.display()
                ));
            }
        }
    }
    Vec::from_iter(all)
}

/// Whether a service is a workload of manifests, whose volumes a chart may rename unnoticed.
fn has_claims(spec: &ServiceSpec) -> bool {
    spec.slots.is_ordered() || !spec.discovery.namespace.is_empty()
}

/// Whether the target of `is` lies at, above or below that of `was`.
fn is_at_target(was: &DataPlace<'_>, is: &DataPlace<'_>) -> bool {
    let (from, to) = (Path::new(&was.mount.target), Path::new(&is.mount.target));
    from.starts_with(to) || to.starts_with(from)
}

/// Whether the new place `is` stands for the data in `was`. `is_written` tells whether a service of the files goes on writing that data.
fn replaces(
    case: &ProjectCase<'_>,
    (was, is): (&DataPlace<'_>, &DataPlace<'_>),
    is_written: impl Fn() -> bool,
) -> bool {
    let (writer, new) = (&was.service.name, is.service);
    let name = new.one_off_of().unwrap_or(&new.name);
    let (from, to) = (Path::new(&was.mount.target), Path::new(&is.mount.target));
    let is_at_target = is_at_target(was, is);
    let has_same_image = image_name(was.service) == image_name(new);
    // A chart or a clone changes mounts that the user has not edited.
    let is_unnoticed = has_claims(new) || case.may_overlook(was);
    let succeeds = if writer == name {
        is_at_target || is_unnoticed || !has_same_image || has_variable_in(new, to)
    } else if !case.is_new(name) || !case.is_orphan(writer) || is_written() {
        false
    } else if is_unnoticed {
        is_at_target || (case.removes(writer) && case.state.named(Kind::Service, writer).is_some())
    } else {
        is_at_target && (!case.is_new(writer) || (has_same_image && case.was_taken_down(writer)))
    };
    // The other mounts of a job are those of `run --volume`.
    let is_for_data = !is.mount.read_only && (from == to || new.one_off_of().is_none());
    let is_same_project_path = case.known.zip(case.request.source).is_some_and(|(known, here)| {
        let inside = Path::new(&is.name).strip_prefix(&here.folder);
        is.is_folder()
            && is.is_in_sight
            && inside.is_ok()
            && inside == Path::new(&was.name).strip_prefix(known.place_of_data().folder)
    });
    (is_for_data && succeeds) || is_same_project_path
}

fn image_name(spec: &ServiceSpec) -> &str {
    ImageRef::parse(&spec.task.container.image).name
}

/// Whether a variable such as `PGDATA` sends the program into this folder.
fn has_variable_in(spec: &ServiceSpec, folder: &Path) -> bool {
    let mut variables = spec
        .task
        .containers()
        .flat_map(|container| &container.env)
        .filter_map(|entry| entry.split_once('='));
    variables.any(|(_, value)| Path::new(value).starts_with(folder))
}

/// Whether a service still writes at the target of a lost volume: that of a claim, or that of an image inside another mount.
fn is_needed(was: &DataPlace<'_>, mounted: &[DataPlace<'_>], written: &[DataPlace<'_>]) -> bool {
    let is_claim = has_claims(was.service) && !was.is_folder() && !is_anonymous(&was.name);
    let covers = |is: &DataPlace<'_>| Path::new(&was.mount.target).starts_with(&is.mount.target);
    (is_claim && !was.is_kept_in(written)) || (was.mount.is_of_image() && mounted.iter().any(covers))
}

/// The data of a missing volume beside a restored one is in the same backup. A new cluster does not know the groups of its backups.
fn half_restored(state: &State, mounted: &[DataPlace<'_>]) -> Option<EmptyStart> {
    let mut known = mounted.iter().filter_map(|place| state.volume(&place.name));
    let restored = known.find(|volume| {
        let ended = volume.upkeep.outcomes.iter().map(|outcome| outcome.kind);
        let mut works = ended.chain(volume.upkeep.handover.iter().map(|handover| handover.kind));
        !volume.is_removed() && works.any(|kind| kind == WorkKind::Restore)
    })?;
    let mut unknown = mounted.iter().filter(|is| state.volume(&is.name).is_none());
    let DataPlace { name, service, .. } = unknown.find(|is| is.is_empty(state))?;
    let harm = format!(
        "service {} would start with the restored volume {} and the empty volume {name}. Run `rswarm volume restore {name} ID` with the same ID, --from and --secret, also for its other volumes and slots",
        service.name, restored.name
    );
    let (place, kind) = (name.clone(), RefusalKind::Invalid);
    Some(EmptyStart { place, harm, kind })
}
