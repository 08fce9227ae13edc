//! The disk space that the volumes of stacks can take, also those that no task has created yet.

use std::collections::{BTreeMap, BTreeSet};

use model::quota::QuotaResource;
use model::spec::{DiskVolume, Mount, VolumeScope};
use model::units::counted;
use model::{ServiceId, template};

use super::demand::{QuotaAmount, QuotaPart, ServiceDemand};
use crate::state::volumes::{on_disk, owner};
use crate::state::{State, stack_of_service};

/// The facts about one volume, from its record and its mounts.
#[derive(Default)]
struct VolumeSpace<'a> {
    stack: Option<&'a str>,
    size: u64,
    /// Whether a task can write more than the size.
    is_unbounded: bool,
    /// Whether each node of its tasks has a folder.
    is_per_node: bool,
    /// Whether the name is a template that gives each task a folder.
    is_per_task: bool,
    standbys: u32,
    /// The number of tasks that each service has on the volume.
    users: BTreeMap<ServiceId, u64>,
}

type VolumeSpaces<'a> = BTreeMap<String, VolumeSpace<'a>>;

/// The volumes that these services mount, and those of the stacks for which `counts` is true.
pub(super) fn parts<'a>(
    state: &'a State,
    demands: &[ServiceDemand<'a>],
    counts: &dyn Fn(Option<&str>) -> bool,
) -> Vec<QuotaPart<'a>> {
    let mut all = VolumeSpaces::new();
    for volume in state.volumes() {
        let stack = owner::of(state, &volume.name).stack();
        if counts(stack) {
            let space = all.entry(volume.name.clone()).or_default();
            (space.stack, space.size) = (stack, volume.size.0);
            space.standbys = volume.upkeep.protection.copies();
            space.is_per_node = volume.scope == VolumeScope::Node;
        }
    }
    let mut groups: BTreeSet<Vec<String>> = BTreeSet::new();
    for demand in demands {
        for spec in &demand.specs {
            let slots = if on_disk(spec).any(|volume| volume.is_named_by_slot()) {
                demand.slots.max(1)
            } else {
                1
            };
            for slot in 1..=u32::try_from(slots).unwrap_or(u32::MAX) {
                let mounts = spec.mounts();
                groups.insert(
                    mounts
                        .filter_map(|mount| add_mount(state, &mut all, demand, mount, slot))
                        .collect(),
                );
            }
        }
    }
    // All volumes of a task get the standbys of any of them. Each round raises a number, so the loop ends.
    let mut is_raised = true;
    while std::mem::take(&mut is_raised) {
        for names in &groups {
            let most = names.iter().map(|name| all[name].standbys).max().unwrap_or(0);
            for name in names {
                if let Some(space) = all.get_mut(name).filter(|space| space.standbys < most) {
                    (space.standbys, is_raised) = (most, true);
                }
            }
        }
    }
    all.into_iter()
        .map(|(name, space)| part(state, name, &space))
        .collect()
}

/// Adds the mount of one slot. Returns the name of its volume, if that counts.
fn add_mount<'a>(
    state: &State,
    all: &mut VolumeSpaces<'a>,
    demand: &ServiceDemand<'a>,
    mount: &Mount,
    slot: u32,
) -> Option<String> {
    let (volume, service) = (mount.disk_volume()?, demand.service);
    let name = template::volume_name_in(volume.name, service.id, &service.spec, slot);
    let is_per_task = name.is_none();
    let name = name.unwrap_or_else(|| format!("{} of {}", volume.name, service.spec.name));
    let (known, size) = (state.volume(&name), volume.size.unwrap_or_default().0);
    // A foreign volume counts for its owner, unless this mount enlarges it.
    if !all.contains_key(&name) && known.is_some_and(|known| size <= known.size.0) {
        return None;
    }
    let space = all.entry(name.clone()).or_insert_with(|| VolumeSpace {
        stack: stack_of_service(service),
        ..VolumeSpace::default()
    });
    let is_shared = is_per_task || !volume.is_named_by_slot();
    let is_spread = is_shared && (demand.parallel.min(demand.slots) > 1 || service.spec.mode.is_global());
    let scope = volume.scope.or(known.map(|known| known.scope));
    space.size = space.size.max(size);
    // A node stops only the tasks that name the size.
    space.is_unbounded |= !mount.read_only && (size == 0 || is_new_for_each_task(volume));
    space.is_per_node |= scope.map_or(is_spread, |scope| scope == VolumeScope::Node);
    space.is_per_task |= is_per_task;
    space.standbys = space
        .standbys
        .max(mount.protection().map_or(0, |protection| protection.copies()));
    if !demand.is_at_rest() {
        space
            .users
            .insert(service.id, if is_shared { demand.slots } else { 1 });
    }
    Some(name)
}

/// Whether each restart leaves a further folder behind.
fn is_new_for_each_task(volume: DiskVolume<'_>) -> bool {
    let name = volume.name.replace(".Node.", "");
    DiskVolume {
        name: &name,
        scope: None,
        size: None,
    }
    .is_named_by_node_or_task()
}

fn part<'a>(state: &State, name: String, space: &VolumeSpace<'a>) -> QuotaPart<'a> {
    let tasks = space.users.values().sum::<u64>().max(1);
    let (folders, places) = if space.is_per_task {
        (tasks, ", one for each task")
    } else if space.is_per_node {
        let present = state.nodes_with_files(&name).count() as u64;
        (
            tasks.min(state.node_count() as u64).max(present),
            ", one for each node",
        )
    } else {
        (1 + u64::from(space.standbys), ", with the standbys")
    };
    let is_unbounded = space.is_unbounded || space.size == 0;
    let size = match is_unbounded {
        true => "without a size".to_owned(),
        false => format!("of {}", QuotaResource::VolumeSpace.show(space.size)),
    };
    QuotaPart {
        stack: space.stack,
        name,
        amount: QuotaAmount {
            most: space.size.saturating_mul(folders),
            reserved: 0,
            unbounded: if is_unbounded { folders } else { 0 },
        },
        reason: format!(
            "{} {size}{}",
            counted(folders, "folder"),
            if folders > 1 { places } else { "" }
        ),
    }
}
