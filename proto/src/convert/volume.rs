//! Converts volumes, and the claims of tasks to them.

use model::object as m;
use model::spec::{NODE_VOLUMES_MAX, VolumeScope, check_name};

use crate::types as w;

checked_messages! {
    v: m::Volume, w::Volume { id, meta, name, scope, home, epoch, role, may_have_data; size: size_bytes }
        write { upkeep: (v.upkeep != m::Upkeep::default()).then(|| (&v.upkeep).into()) }
        read { upkeep: v.upkeep.map(TryInto::try_into).transpose()?.unwrap_or_default() };
}

messages! {
    c: m::VolumeClaim, w::VolumeClaim { name, epoch, role };
}

enums! {
    VolumeScope, w::VolumeScope { Cluster: Cluster, Node: Node }
    m::VolumeRole, w::VolumeRole { Create: Create, Reset: Reset, Adopt: Adopt, Home: Home, Take: Take }
}

impl From<&m::NodeVolumes> for w::NodeVolumes {
    fn from(volumes: &m::NodeVolumes) -> Self {
        let with = |wanted| {
            let found = volumes.iter().filter(|(_, content)| **content == wanted);
            found.map(|(name, _)| name.clone()).collect()
        };
        Self {
            files: with(m::VolumeContent::Files),
            mounts: with(m::VolumeContent::Mount),
        }
    }
}

/// Leaves out names that no volume can have, and those beyond the limit.
impl From<w::NodeVolumes> for m::NodeVolumes {
    fn from(volumes: w::NodeVolumes) -> Self {
        let files = volumes
            .files
            .into_iter()
            .map(|name| (name, m::VolumeContent::Files));
        let mounts = volumes
            .mounts
            .into_iter()
            .map(|name| (name, m::VolumeContent::Mount));
        let valid = files
            .chain(mounts)
            .filter(|(name, _)| check_name("volume", name).is_ok());
        valid.take(NODE_VOLUMES_MAX).collect()
    }
}
