//! Keeps `up` and `down` in one folder from harming the stack of another: they leave no data behind, and touch no namesake.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use model::Level;
use model::spec::{
    DataOrigin, ImageRef, Mount, MountKind, Reading, STACK_LABEL, ServiceSpec, StackOrigin, StackSource,
    StackSpec, template_prefix,
};

use super::{Refusal, RefusalKind};
use crate::schedule::filter;
use crate::stacks::{last_services, remembered_services};
use crate::state::State;

/// The project in whose folder a `down` runs.
#[derive(Debug, Clone, Default)]
pub struct RemovedProject {
    /// The place of its files.
    pub source: StackSource,
    /// The image of each service, by the name of the service. An empty image is unknown.
    pub images: BTreeMap<String, String>,
    /// Whether the command goes on to remove volumes.
    pub removes_volumes: bool,
}

/// A stack of the cluster, beside the source of a command that names it.
struct OriginCheck<'a> {
    state: &'a State,
    name: &'a str,
    /// The services of the stack, also if it is removed.
    services: Vec<Arc<ServiceSpec>>,
    /// Also the services that it had earlier, because their data may still exist.
    remembered: Vec<Arc<ServiceSpec>>,
    /// Absent: the stack has no source, so only its services tell where it came from.
    known: Option<&'a StackSource>,
    here: &'a StackSource,
}

/// Refuses the deploy of a Compose project that would replace a namesake, or start a service without its files.
pub(super) fn check_deploy(state: &State, stack: &StackSpec) -> Result<(), Refusal> {
    if stack.reading != Reading::Compose || stack.changes_origin {
        return Ok(());
    }
    let Some(here) = stack.source.as_deref() else {
        return check_without_source(state, stack);
    };
    let check = OriginCheck::new(state, &stack.namespace, here);
    check.renamed_folder("deployed")?;
    let by_name: BTreeMap<&str, &ServiceSpec> = (stack.services.iter())
        .map(|s| (s.one_off_of().unwrap_or(&s.name), s))
        .collect();
    let unsent = stack.starts.iter().flat_map(|starts| &starts.kept);
    let mut images = BTreeMap::from_iter(unsent.map(|name| (name.clone(), String::new())));
    images.extend((by_name.iter()).map(|(name, s)| ((*name).to_owned(), s.task.container.image.clone())));
    let shares_volume = || {
        let kept = check.volumes();
        stack
            .services
            .iter()
            .flat_map(volume_names)
            .any(|name| kept.contains(name))
    };
    // The user of the console has chosen the stack, and reads the plan first.
    if here.origin != StackOrigin::Console
        && check.is_namesake(&images)
        && (state.has_stack(check.name) || shares_volume())
    {
        return Err(check.refusal(
            "deployed",
            "these files have other services or images, so they seem to be another project with the same name. Give it another name with -p NAME, or add --change-origin to let it take the stack and its volumes",
        ));
    }
    let mut added = by_name.clone();
    for old in &check.remembered {
        added.remove(old.name.as_str());
    }
    for old in &check.remembered {
        let left = match by_name.get(old.name.as_str()) {
            Some(new) => check.data_left_behind(old, new, stack),
            None if images.contains_key(&old.name) || check.services.iter().all(|s| s.name != old.name) => {
                None
            }
            // The service may have got another name.
            None => (added.values())
                .filter(|new| repository(&new.task.container.image) == repository(&old.task.container.image))
                .find_map(|new| check.data_left_behind(old, new, stack)),
        };
        if let Some(why) = left {
            return Err(check.refusal("deployed", &why));
        }
    }
    Ok(())
}

/// An older client does not tell its folder, so only the paths of its services show that it runs in another one.
fn check_without_source(state: &State, stack: &StackSpec) -> Result<(), Refusal> {
    let Some(known) = state.stack(&stack.namespace).and_then(|record| record.source()) else {
        return Ok(());
    };
    let check = OriginCheck::new(state, &stack.namespace, known);
    for old in &check.remembered {
        let Some(new) = stack.services.iter().find(|new| new.name == old.name) else {
            continue;
        };
        let (Some(was_on), Some(is_on)) = (old.task.placement.bound_node(), new.task.placement.bound_node())
        else {
            continue;
        };
        let is_inside = |path: &str| Path::new(path).starts_with(&known.folder);
        let left = check.first_left_folder(old, new, |was, is| {
            is_inside(was) && is.is_some_and(|is| was_on != is_on || !is_inside(is))
        });
        if let Some(why) = left {
            return Err(check.refusal("deployed", &format!("{why} with a newer rswarm")));
        }
    }
    Ok(())
}

/// Whether a running stack is another project than the one with this source and these images.
pub fn is_other_project(
    state: &State,
    name: &str,
    here: &StackSource,
    images: &BTreeMap<String, String>,
) -> bool {
    let check = OriginCheck::new(state, name, here);
    state.has_stack(name) && check.is_namesake(images)
}

/// Lets the volumes of a stack keep their origin, so that an `up` in a clone does not allow a `down -v` there. A followed repository takes
/// them over, because no folder describes the stack from then on.
pub(super) fn keep_data_origin(state: &State, stack: &mut StackSpec) {
    let Some(here) = stack.source.as_mut().map(Arc::make_mut) else {
        return;
    };
    let takes_over = stack.changes_origin || matches!(here.origin, StackOrigin::Commit { .. });
    let check = OriginCheck::new(state, &stack.namespace, here);
    let first = check
        .other_data_origin()
        .filter(|_| !takes_over && !check.volumes().is_empty());
    here.data_origin = first.map(|first| DataOrigin {
        origin: first.origin,
        folder: first.folder,
        folder_id: first.folder_id,
    });
}

/// The warning for a deploy whose files differ from those that the console has edited.
pub(super) fn replaced_edit(state: &State, name: &str, new: Option<&StackSource>) -> Option<String> {
    let (record, new) = (state.stack(name)?, new?);
    let old = record.source()?;
    let number = record.history.iter().rfind(|r| r.source.is_some())?.number;
    (old.is_edited && !new.is_edited && !old.has_texts_of(new)).then(|| format!(
"stack {name} was edited in the console, and these files replace the edit: `rswarm stack source --revision {number} {name}` shows the edited files"))
}

/// Checks that a `down` in the folder of `project` may remove the stack `name`.
///
/// # Errors
/// [`Refusal`] if the stack is another project, or if the command would delete the volumes of a stack that came from elsewhere.
pub fn check_down(state: &State, name: &str, project: &RemovedProject, purge: bool) -> Result<(), Refusal> {
    let check = OriginCheck::new(state, name, &project.source);
    check.renamed_folder("removed")?;
    let deletes_data = project.removes_volumes && !check.volumes().is_empty();
    let is_of_swarm = state
        .stack(name)
        .is_none_or(|stack| stack.reading() == Reading::Swarm);
    // A stack file may lie beside the files of a project.
    let is_namesake = check.is_namesake(&project.images)
        || (is_of_swarm && check.has_none_of(&project.images))
        || (deletes_data && check.known.is_none() && check.mostly_differs(&project.images));
    let is_elsewhere = match check.known {
        Some(_) => check.other_data_origin().is_some(),
        None => is_of_swarm || (check.services.iter()).any(|spec| check.is_bound_elsewhere(spec)),
    };
    let why = if is_namesake && (state.has_stack(name) || deletes_data || purge) {
        "these files have other services or images, so they seem to be another project with the same name. Add --change-origin if you mean that stack"
    } else if is_elsewhere && deletes_data {
        "-v would delete its data, and it was not created from this folder. Run the command where it was created, leave out -v, or add --change-origin"
    } else if deletes_data && check.has_unknown_origin() {
        "-v would delete its data, and the cluster does not know the folder from which it was created. If this is that folder and not a copy, add --change-origin; else leave out -v"
    } else {
        return Ok(());
    };
    Err(check.refusal("removed", why))
}

impl<'a> OriginCheck<'a> {
    fn new(state: &'a State, name: &'a str, here: &'a StackSource) -> Self {
        let (last, remembered) = (last_services(state, name), remembered_services(state, name));
        Self {
            state,
            name,
            // A one-off job alone may have made the stack again.
            services: if last.is_empty() { remembered.clone() } else { last },
            remembered,
            known: state
                .stack(name)
                .and_then(|stack| stack.source())
                .map(|source| &**source),
            here,
        }
    }

    fn refusal(&self, verb: &str, why: &str) -> Refusal {
        let from = self.known.map(|source| match source.data_origin {
            Some(_) => format!(
                " (from {}, last deployed from {})",
                source.place_of_data().place(),
                source.place()
            ),
            None => format!(" (from {})", source.place()),
        });
        let text = format!(
            "stack {}{} was not {verb}: {why}",
            self.name,
            from.unwrap_or_default()
        );
        Refusal::new(RefusalKind::AlreadyExists, text)
    }

    fn is_foreign(&self) -> bool {
        self.known.is_some_and(|known| !known.has_place_of(self.here))
    }

    /// The origin of the stack's volumes, unless the command runs there.
    fn other_data_origin(&self) -> Option<StackSource> {
        self.known
            .map(StackSource::place_of_data)
            .filter(|first| !first.has_place_of(self.here))
    }

    fn is_here(&self, node: &str) -> bool {
        matches!(&self.here.origin, StackOrigin::Node { id, .. } if id.to_string() == node)
    }

    fn mounts_this_folder(&self, spec: &ServiceSpec) -> bool {
        let paths = spec.task.host_paths();
        spec.task
            .placement
            .bound_node()
            .is_some_and(|node| self.is_here(node))
            && paths
                .iter()
                .any(|path| Path::new(path).starts_with(&self.here.folder))
    }

    /// Whether a service is bound to the folders of another project.
    fn is_bound_elsewhere(&self, spec: &ServiceSpec) -> bool {
        let has_others = !spec.task.host_paths().is_empty() && !self.mounts_this_folder(spec);
        spec.task
            .placement
            .bound_node()
            .is_some_and(|node| !self.is_here(node) || has_others)
    }

    /// Whether nothing tells this folder from a copy. At a lower level no stack has a source, so each `down -v` would be refused.
    fn has_unknown_origin(&self) -> bool {
        self.state.level() >= Level::SOURCES
            && self.known.is_none()
            && !self.services.iter().any(|spec| self.mounts_this_folder(spec))
    }

    fn has_none_of(&self, images: &BTreeMap<String, String>) -> bool {
        !self.services.is_empty() && self.services.iter().all(|s| !images.contains_key(&s.name))
    }

    /// Whether files with these services are another project. Many projects have a `db` with the same image, so most services of the
    /// smaller side must agree.
    fn is_namesake(&self, images: &BTreeMap<String, String>) -> bool {
        let Some(known) = self.known else {
            return self.has_none_of(images);
        };
        let has_same_files = !known.files.is_empty() && known.files == self.here.files;
        self.is_foreign() && !has_same_files && self.mostly_differs(images)
    }

    fn mostly_differs(&self, images: &BTreeMap<String, String>) -> bool {
        let agreeing = self.services.iter().filter(|s| {
            (images.get(&s.name)).is_some_and(|image| {
                image.is_empty() || repository(image) == repository(&s.task.container.image)
            })
        });
        !self.services.is_empty() && agreeing.count() * 2 <= self.services.len().min(images.len())
    }

    /// The volumes of the stack that may have data.
    fn volumes(&self) -> BTreeSet<&str> {
        let is_running = self.state.has_stack(self.name);
        let mut names = BTreeSet::new();
        for spec in &self.remembered {
            for mount in spec.task.mounts() {
                let Some(name) = own_volume(mount) else { continue };
                // The managers have no record of these volumes.
                let is_unknown = spec.mode.is_global() || mount.disk_volume().is_none();
                let mut all = self.state.volumes().filter(|volume| !volume.is_removed());
                let is_meant = |other: &str| {
                    template_prefix(name).map_or(name == other, |start| other.starts_with(start))
                };
                if is_running || is_unknown || all.any(|volume| is_meant(&volume.name)) {
                    names.insert(name);
                }
            }
        }
        names
    }

    /// A project has the name of its folder. After a renaming, it would run a second time: with empty volumes, or on the same files.
    fn renamed_folder(&self, verb: &str) -> Result<(), Refusal> {
        if self.state.stack(self.name).is_some() || !self.services.is_empty() {
            return Ok(());
        }
        for stack in self.state.stacks() {
            let mut places = stack
                .source()
                .into_iter()
                .flat_map(|last| [last.without_texts(), last.place_of_data()]);
            if let Some(source) = places.find(|place| place.has_place_of(self.here))
                && matches!(
                    source.origin,
                    StackOrigin::Node { .. } | StackOrigin::Outside { .. }
                )
                && stack.reading() == Reading::Compose
                && Path::new(&source.folder).file_name() != Path::new(&self.here.folder).file_name()
                && (stack.removed_at().is_none()
                    || !OriginCheck::new(self.state, &stack.name, self.here)
                        .volumes()
                        .is_empty())
            {
                let (name, place) = (&stack.name, source.place());
                let why = format!(
                    "this folder was {place}, and its project is the stack {name}, which has its data. Write `name: {name}` into the compose file, or add --change-origin if you mean a second stack"
                );
                return Err(self.refusal(verb, &why));
            }
        }
        Ok(())
    }

    /// Says which folder of `old` the service `new` would lack. The stack's last origin alone does not decide this, because a deploy of
    /// other services may have changed it.
    fn data_left_behind(&self, old: &ServiceSpec, new: &ServiceSpec, stack: &StackSpec) -> Option<String> {
        let (was_on, is_on) = (old.task.placement.bound_node(), new.task.placement.bound_node());
        // Another constraint may name the same node.
        let is_only_choice = |id: &str| {
            let suitable = self.state.nodes().filter(|node| filter::suits(node, &new.task));
            Vec::from_iter(suitable.map(|node| node.id.to_string())) == [id]
        };
        let leaves_node = was_on != is_on
            && was_on.is_some_and(|id| !is_only_choice(id))
            && (self.is_foreign() || is_on.is_some_and(|node| self.is_here(node)));
        let real = |path: &str| stack.real_paths.get(path).map_or(path, String::as_str).to_owned();
        let was_here = was_on.is_some_and(|node| self.is_here(node));
        self.first_left_folder(old, new, |was, is| match is {
            _ if leaves_node => true,
            Some(is) if was_here && real(was) == real(is) => false,
            Some(is) => self.is_other_folder(Path::new(was), Path::new(is)),
            None => self.is_foreign(),
        })
    }

    /// Describes the first written path of `old` for which `is_left` holds. It also gets the path in `new`, which is absent for a volume.
    fn first_left_folder(
        &self,
        old: &ServiceSpec,
        new: &ServiceSpec,
        is_left: impl Fn(&str, Option<&str>) -> bool,
    ) -> Option<String> {
        let (was_on, is_on) = (old.task.placement.bound_node(), new.task.placement.bound_node());
        let own_paths = old.task.host_paths();
        let mut written = old.task.mounts().filter(|mount| !mount.read_only);
        written.find_map(|mount| {
            let was = mount.node_path().filter(|path| own_paths.contains(path))?;
            let is = successor(mount, old, new)?.node_path();
            is_left(&was, is.as_deref()).then(|| {
                format!(
                    "service {} has its data in {was}{}, and would start with {}{} instead. Run the command in the folder that has the data; or stop the service, copy the data, and add --change-origin",
                    old.name,
                    self.on_host(was_on),
                    is.as_deref().unwrap_or("a volume"),
                    self.on_host(is_on)
                )
            })
        })
    }

    /// Whether a mount has another path because the project is in another folder, and not because its own files were edited.
    fn is_other_folder(&self, was: &Path, is: &Path) -> bool {
        if was == is || self.is_foreign() {
            return was != is;
        }
        let folder = Path::new(&self.here.folder);
        match self.known.map(|known| Path::new(&known.folder)) {
            // A moved folder takes along only the data inside it.
            Some(before) if before != folder => !was.starts_with(before),
            Some(_) | None => {
                let shared = folder
                    .ancestors()
                    .take(2)
                    .find_map(|base| Some((base, is.strip_prefix(base).ok()?)));
                shared.is_some_and(|(base, inside)| !was.starts_with(base) && was.ends_with(inside))
            }
        }
    }

    fn on_host(&self, node: Option<&str>) -> String {
        let Some(id) = node else { return String::new() };
        let known = id.parse().ok().and_then(|id| self.state.node(id));
        format!(" on {}", known.map_or(id, |node| &node.description.hostname))
    }
}

/// The mount of `new` that replaces one of `old`. A new version of an image may want the same folder at another target.
fn successor<'a>(mount: &Mount, old: &'a ServiceSpec, new: &'a ServiceSpec) -> Option<&'a Mount> {
    let mut pairs = old.task.paired_with(&new.task);
    let (own, same) = pairs.find(|(own, same)| same.is_some() && own.mounts.contains(mount))?;
    let (had, has) = (&own.mounts, &same?.mounts);
    let folder = |m: &Mount| {
        m.node_path()
            .and_then(|path| Path::new(&path).file_name().map(ToOwned::to_owned))
    };
    has.iter().find(|other| other.target == mount.target).or_else(|| {
        (has.iter())
            .find(|other| folder(other) == folder(mount) && had.iter().all(|m| m.target != other.target))
    })
}

/// The last part of an image's name, which stays with another tag or registry.
fn repository(image: &str) -> &str {
    ImageRef::parse(image).name.rsplit('/').next().unwrap_or_default()
}

/// The name of a volume that the stack has made.
fn own_volume(mount: &Mount) -> Option<&str> {
    match &mount.kind {
        MountKind::Volume { name, labels, .. } if labels.contains_key(STACK_LABEL) => Some(name),
        MountKind::Volume { .. }
        | MountKind::Bind { .. }
        | MountKind::Tmpfs(_)
        | MountKind::Scratch { .. } => None,
    }
}

fn volume_names(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.task.mounts().filter_map(own_volume)
}
