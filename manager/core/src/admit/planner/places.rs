//! The volumes and folders that a service mounts, as one kind of thing.

use std::path::Path;

use model::object::VolumeContent;
use model::spec::{Mount, MountKind, ServiceSpec, StackSpec};
use model::{ServiceId, template};

use super::case::{ProjectCase, is_on_node};
use crate::admit::anonymous_volumes::without_renewal;
use crate::schedule::filter;
use crate::state::State;
use crate::state::volumes::host_name;

/// A volume of the first slot, or a path of a node.
pub(super) struct DataPlace<'a> {
    pub(super) mount: &'a Mount,
    /// The name of the volume, or the path.
    pub(super) name: String,
    /// The name without the number of a renewal, or the path without links.
    identity: String,
    /// The id of the node that has the path; absent: any node.
    node: Option<String>,
    /// Whether the client could look at the place.
    is_in_sight: bool,
}

/// The places of a service. Paths such as `/etc/localtime` hold no data, and are left out.
pub(super) fn of<'a>(state: &State, stack: &StackSpec, spec: &'a ServiceSpec) -> Vec<DataPlace<'a>> {
    let paths = spec.task.host_paths();
    let place = |mount: &'a Mount| match (mount.node_path(), &mount.kind) {
        (Some(path), _) if paths.contains(&path) => {
            let node = only_node(state, spec);
            let pair = stack.source.as_ref().zip(node.as_ref());
            let is_in_sight = pair.is_some_and(|(source, node)| is_on_node(source, node));
            let real = stack.real_paths.get(&path).filter(|_| is_in_sight);
            Some(DataPlace {
                mount,
                identity: real.unwrap_or(&path).trim_end_matches('/').to_owned(),
                name: path,
                node,
                is_in_sight,
            })
        }
        (None, MountKind::Volume { name, .. }) if !name.is_empty() => {
            let name = template::volume_name_in(name, ServiceId::NIL, spec, 1)?;
            Some(DataPlace {
                mount,
                identity: without_renewal(&name),
                name,
                node: None,
                is_in_sight: true,
            })
        }
        _ => None,
    };
    spec.task.mounts().filter_map(place).collect()
}

/// The places to which a service can write.
pub(super) fn written<'a>(state: &State, stack: &StackSpec, spec: &'a ServiceSpec) -> Vec<DataPlace<'a>> {
    let mut all = of(state, stack, spec);
    all.retain(|place| !place.mount.read_only);
    all
}

/// The only node on which a service may run. Different constraints can name the same one.
fn only_node(state: &State, spec: &ServiceSpec) -> Option<String> {
    if let Some(node) = spec.task.placement.bound_node() {
        return Some(node.to_owned());
    }
    let mut suitable = state.nodes().filter(|node| filter::suits(node, &spec.task));
    let first = suitable.next()?;
    suitable.next().is_none().then(|| first.id.to_string())
}

impl DataPlace<'_> {
    pub(super) fn is_folder(&self) -> bool {
        self.name.starts_with('/')
    }

    /// Whether a service with the place `new` has the files of this one.
    fn is_kept_by(&self, new: &DataPlace<'_>) -> bool {
        match self.node {
            Some(_) => self.node == new.node && self.identity == new.identity,
            None => self.identity == new.identity || self.name == new.name,
        }
    }

    pub(super) fn is_kept_in(&self, new: &[DataPlace<'_>]) -> bool {
        new.iter().any(|is| self.is_kept_by(is))
    }

    pub(super) fn is_among(&self, old: &[DataPlace<'_>]) -> bool {
        old.iter().any(|was| was.is_kept_by(self))
    }

    /// Follows a path of the project from its `earlier` folder to the folder of the deploy.
    pub(super) fn follow_move(&mut self, earlier: &str, stack: &StackSpec) {
        if let (Ok(inside), Some(here)) = (Path::new(&self.name).strip_prefix(earlier), &stack.source) {
            self.name = Path::new(&here.folder).join(inside).display().to_string();
            self.identity = stack.real_paths.get(&self.name).unwrap_or(&self.name).clone();
        }
    }

    /// Whether two places may have a file in common.
    pub(super) fn overlaps(&self, other: &DataPlace<'_>) -> bool {
        let (a, b) = (Path::new(&self.identity), Path::new(&other.identity));
        let nodes = self.node.as_ref().zip(other.node.as_ref());
        nodes.is_none_or(|(a, b)| a == b) && (a.starts_with(b) || b.starts_with(a))
    }

    /// Whether this place is `./NAME` for the command, and `was` is `./NAME` for an earlier origin.
    pub(super) fn has_project_path_of(&self, was: &DataPlace<'_>, case: &ProjectCase<'_>) -> bool {
        let Some((known, here)) = case.known.zip(case.request.source).filter(|_| self.is_in_sight) else {
            return false;
        };
        let first = known
            .data_origin
            .as_ref()
            .map_or(&known.folder, |first| &first.folder);
        let inside = Path::new(&self.name).strip_prefix(&here.folder);
        inside.is_ok()
            && [first, &known.folder]
                .iter()
                .any(|folder| Path::new(&was.name).strip_prefix(folder) == inside)
    }

    /// Whether the place is known to have no data. Nobody sees into the storage of a driver.
    pub(super) fn is_empty(&self, case: &ProjectCase<'_>) -> bool {
        (self.is_in_sight && case.request.facts.empty.contains(&self.name))
            || (self.mount.disk_volume().is_some() && !may_have_data(case.state, &self.name))
    }

    /// Whether a node would make this folder, and the client could not look at it. An earlier release does not tell what it could see.
    pub(super) fn is_made_unseen(&self, stack: &StackSpec) -> bool {
        let is_edit = stack.source.as_ref().is_some_and(|source| source.is_edited);
        let is_unseen = is_edit || (stack.facts.is_some() && !self.is_in_sight);
        is_unseen
            && matches!(
                self.mount.kind,
                MountKind::Bind {
                    create_source: true,
                    ..
                }
            )
    }

    pub(super) fn describe(&self, state: &State) -> String {
        match self.node.as_ref().and_then(|id| id.parse().ok()) {
            Some(node) => format!("{} on {}", self.name, host_name(state, node)),
            None if self.is_folder() => self.name.clone(),
            None => format!("volume {}", self.name),
        }
    }
}

/// Whether a volume exists, and may have more than the files of its image.
pub(super) fn may_have_data(state: &State, name: &str) -> bool {
    let reports = state
        .nodes()
        .filter_map(|node| node.description.volumes.get(name));
    let is_written = reports.map(|report| !matches!(report.content, VolumeContent::Unwritten { .. }));
    let is_recorded = state.volume(name).is_some_and(|volume| !volume.is_removed());
    is_written.max().unwrap_or(is_recorded)
}
