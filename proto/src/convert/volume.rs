//! Converts volumes, and the claims of tasks to them.

use model::object as m;
use model::spec::{NODE_VOLUMES_MAX, VolumeScope, check_name};

use super::{WireError, parse};
use crate::types as w;

impl From<&m::Volume> for w::Volume {
    fn from(v: &m::Volume) -> Self {
        let scope = match v.scope {
            VolumeScope::Cluster => w::VolumeScope::Cluster,
            VolumeScope::Node => w::VolumeScope::Node,
        };
        Self {
            id: v.id.to_string(),
            meta: Some(v.meta.into()),
            name: v.name.clone(),
            scope: scope.into(),
            home: v.home.map(|node| node.to_string()),
            epoch: v.epoch,
            role: w::VolumeRole::from(v.role).into(),
            may_have_data: v.may_have_data,
            size_bytes: v.size.0,
        }
    }
}

impl TryFrom<w::Volume> for m::Volume {
    type Error = WireError;
    fn try_from(v: w::Volume) -> Result<Self, WireError> {
        Ok(Self {
            id: parse(&v.id, "id")?,
            scope: match v.scope() {
                w::VolumeScope::Cluster => VolumeScope::Cluster,
                w::VolumeScope::Node => VolumeScope::Node,
            },
            role: v.role().into(),
            meta: super::object::meta(v.meta),
            name: v.name,
            home: v.home.map(|node| parse(&node, "home")).transpose()?,
            epoch: v.epoch,
            may_have_data: v.may_have_data,
            size: model::Bytes(v.size_bytes),
        })
    }
}

impl From<m::VolumeRole> for w::VolumeRole {
    fn from(role: m::VolumeRole) -> Self {
        match role {
            m::VolumeRole::Create => Self::Create,
            m::VolumeRole::Reset => Self::Reset,
            m::VolumeRole::Adopt => Self::Adopt,
            m::VolumeRole::Home => Self::Home,
        }
    }
}

impl From<w::VolumeRole> for m::VolumeRole {
    fn from(role: w::VolumeRole) -> Self {
        match role {
            w::VolumeRole::Create => Self::Create,
            w::VolumeRole::Reset => Self::Reset,
            w::VolumeRole::Adopt => Self::Adopt,
            w::VolumeRole::Home => Self::Home,
        }
    }
}

impl From<&m::VolumeClaim> for w::VolumeClaim {
    fn from(claim: &m::VolumeClaim) -> Self {
        Self {
            name: claim.name.clone(),
            epoch: claim.epoch,
            role: w::VolumeRole::from(claim.role).into(),
        }
    }
}

impl From<w::VolumeClaim> for m::VolumeClaim {
    fn from(claim: w::VolumeClaim) -> Self {
        Self {
            role: claim.role().into(),
            name: claim.name,
            epoch: claim.epoch,
        }
    }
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
