//! The guard "only what is named": files in another folder do not reach a stack only because their project has its name.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use model::Level;
use model::spec::{
    DataOrigin, MountKind, Reading, STACK_LABEL, ServiceSpec, StackOrigin, StackSource, StackSpec,
    template_prefix,
};

use super::case::{CommandOrigin, ProjectCase, ProjectCommand, repository};
use super::places;
use crate::stacks::{last_services, remembered_services};
use crate::state::State;

pub(super) fn check(case: &ProjectCase<'_>) -> Vec<String> {
    let (state, name) = (case.state, case.request.name);
    let Some(here) = case.request.source else {
        return Vec::new();
    };
    let volumes = own_volumes(state, name, &case.remembered);
    let (reaches_remains, deletes_data) = match case.request.command {
        ProjectCommand::Deploy { stack, .. } if stack.changes_origin || stack.reading != Reading::Compose => {
            return Vec::new();
        }
        ProjectCommand::Deploy { stack, .. } => {
            let mut mounts = stack.services.iter().flat_map(|spec| spec.task.mounts());
            (
                mounts.any(|m| matches!(&m.kind, MountKind::Volume { name, .. } if volumes.contains(&name))),
                false,
            )
        }
        ProjectCommand::Operate {
            removes_volumes,
            purge,
            ..
        } => (purge, removes_volumes && !volumes.is_empty()),
    };
    let from = case
        .known
        .map_or("an unknown folder".into(), |known| known.place_of_data().place());
    let mut reasons = Vec::new();
    // The user of the console has chosen the stack.
    if !case.request.facts.is_named && here.origin != StackOrigin::Console {
        // A project has the name of its folder, so it would run a second time, with empty volumes.
        reasons.extend(before_renaming(case).first().map(|(name, was)| format!(
            "this folder was {}, and its project is the stack {name}, which has its data. Write `name: {name}` into the compose file, or add --change-origin if you mean a second stack",
            was.place()
        )));
        if (state.has_stack(name) || reaches_remains)
            && let Some(difference) = difference(case, here)
        {
            reasons.push(format!(
                "it comes from {from}, and these files seem to be another project with the same name: {difference}. Choose another name with -p NAME. If you mean that stack, add -p {name}, or --change-origin to `up` and `down`"
            ));
        }
    }
    let may_delete = match case.origin() {
        CommandOrigin::Same => true,
        CommandOrigin::Other => false,
        // At a lower level no stack has a source, so each `down -v` would be refused.
        CommandOrigin::Unknown => state.level() < Level::SOURCES && case.is_project(),
    };
    if deletes_data && !may_delete {
        reasons.push(format!(
            "-v would delete its data, such as volume {}, which was created from {from}. Run the command there, leave out -v, or add --change-origin",
            volumes[0]
        ));
    }
    reasons
}

/// Says why files in another folder are not those of the stack: they have none of its services, or would exchange one for another program.
fn difference(case: &ProjectCase<'_>, here: &StackSource) -> Option<String> {
    let is_proven = case.origin() == CommandOrigin::Same
        || case.known.is_some_and(|known| {
            let is_known = |(path, text): (&String, &String)| known.files.get(path) == Some(text);
            known.has_place_of(here) || (!here.files.is_empty() && here.files.iter().all(is_known))
        });
    // A stack file may lie beside the files of a project.
    if is_proven && case.is_project() {
        return None;
    }
    let last = last_services(case.state, case.request.name);
    // A job of `compose run` alone may have made the stack again.
    let services = if last.is_empty() { &case.remembered } else { &last };
    let removes_orphans = match case.request.command {
        ProjectCommand::Deploy { prune, .. } => prune,
        ProjectCommand::Operate { removes_stack, .. } => removes_stack,
    };
    if services.iter().all(|old| case.is_orphan(&old.name)) {
        // A second file of the project, in its clone on another manager, leaves the other services alone.
        let is_clone = case.is_project() && case.known.is_some_and(|known| known.folder == here.folder);
        let first = services.first().filter(|_| removes_orphans || !is_clone)?;
        return Some(format!("they have none of its services, such as {}", first.name));
    }
    if is_proven || case.known.is_none() {
        return None;
    }
    let declared = &case.request.facts.services;
    let theirs = BTreeMap::from_iter(
        services
            .iter()
            .map(|s| (&s.name, repository(&s.task.container.image))),
    );
    let ours = BTreeMap::from_iter(declared.iter().map(|s| (&s.name, repository(&s.image))));
    let lacks = |side: &BTreeMap<&String, &str>, name: &String, image: &str| match side.get(name) {
        Some(other) => *other != image,
        None => side.values().all(|other| *other != image),
    };
    let (old, was) = theirs.iter().find(|(name, image)| lacks(&ours, name, image))?;
    let new = declared
        .iter()
        .find(|s| s.is_active && lacks(&theirs, &s.name, repository(&s.image)))?;
    Some(format!(
        "its service {old} runs \"{was}\", and their {} would run \"{}\"",
        new.name,
        repository(&new.image)
    ))
}

/// The stacks that came from the folder of a new project before it was renamed, each with that earlier place.
pub(super) fn before_renaming<'a>(case: &ProjectCase<'a>) -> Vec<(&'a String, StackSource)> {
    let (state, source) = (case.state, case.request.source);
    let Some(here) = source
        .filter(|here| case.remembered.is_empty() && !matches!(here.origin, StackOrigin::Commit { .. }))
    else {
        return Vec::new();
    };
    let projects = state.stacks().filter(|stack| stack.reading() == Reading::Compose);
    Vec::from_iter(projects.filter_map(|stack| {
        let (name, last) = (&stack.name, stack.source()?);
        let was = [last.without_texts(), last.place_of_data()]
            .into_iter()
            .find(|was| was.has_place_of(here))?;
        let is_renamed = Path::new(&was.folder).file_name() != Path::new(&here.folder).file_name();
        let has_remains =
            state.has_stack(name) || !own_volumes(state, name, &remembered_services(state, name)).is_empty();
        (is_renamed && has_remains).then_some((name, was))
    }))
}

/// The volumes that a stack has made, and that may still exist.
fn own_volumes<'a>(state: &State, stack: &str, specs: &'a [Arc<ServiceSpec>]) -> Vec<&'a String> {
    let is_deployed = state.has_stack(stack);
    let exists = |name: &str| match template_prefix(name) {
        Some(start) => state
            .volumes()
            .any(|v| !v.is_removed() && v.name.starts_with(start)),
        None => places::may_have_data(state, name),
    };
    let mut names = Vec::new();
    for spec in specs {
        for mount in spec.task.mounts() {
            let has_no_record = spec.mode.is_global() || mount.disk_volume().is_none();
            if let MountKind::Volume { name, labels, .. } = &mount.kind
                && labels.contains_key(STACK_LABEL)
                && (is_deployed || has_no_record || exists(name))
            {
                names.push(name);
            }
        }
    }
    names
}

/// The origin that the data keeps after a deploy from another one, so that an `up` in a clone does not allow a `down -v` there. A followed
/// repository takes the data over, because no folder describes the stack from then on.
pub(super) fn of_data_after(case: &ProjectCase<'_>, stack: &StackSpec) -> Option<DataOrigin> {
    let (first, here) = (case.known?.place_of_data(), case.request.source?);
    if first.has_place_of(here) || stack.changes_origin || matches!(here.origin, StackOrigin::Commit { .. }) {
        return None;
    }
    let mut written = case
        .remembered
        .iter()
        .flat_map(|old| places::written(case.state, stack, old));
    let has_data = written.any(|place| Path::new(&place.name).starts_with(&first.folder))
        || !own_volumes(case.state, case.request.name, &case.remembered).is_empty();
    has_data.then_some(DataOrigin {
        origin: first.origin,
        folder: first.folder,
        folder_id: first.folder_id,
    })
}
