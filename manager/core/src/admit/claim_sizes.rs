//! Gives the volumes of claims their sizes where a quota needs them.
//!
//! A node stops a task whose volume outgrows its size, and reserves the whole size on its disk. Charts ask for gigabytes by default,
//! so the size of a claim has no effect without a quota. A volume that exists without a size may hold more already, and gets none.

use model::quota::QuotaResource;
use model::spec::{MountKind, StackSpec, VOLUME_SIZE_LABEL};
use model::{ServiceId, template};

use crate::schedule::quota::policy_for;
use crate::state::State;

/// Writes [`StackSpec::claim_sizes`] into the mounts that have no size.
pub(super) fn apply(state: &State, stack: &mut StackSpec) {
    let policy = policy_for(state, Some(&stack.namespace));
    if !policy.is_some_and(|policy| policy.quota.contains_key(&QuotaResource::VolumeSpace)) {
        return;
    }
    for spec in &mut stack.services {
        let mut sizes = stack.claim_sizes.clone();
        // The first slot stands for all slots of a claim template.
        sizes.retain(|name, _| {
            let first = template::volume_name_in(name, ServiceId::NIL, spec, 1);
            let known = first.and_then(|name| state.volume(&name));
            known.is_none_or(|volume| volume.size.0 > 0)
        });
        for mount in spec.task.containers_mut().flat_map(|own| &mut own.mounts) {
            let size = mount.disk_volume().and_then(|volume| sizes.get(volume.name));
            if let (Some(size), MountKind::Volume { labels, .. }) = (size, &mut mount.kind) {
                labels
                    .entry(VOLUME_SIZE_LABEL.into())
                    .or_insert_with(|| size.to_string());
            }
        }
    }
}
