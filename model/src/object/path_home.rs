//! The homes of host paths: which node has the files that a service mounts from its host.

use std::collections::BTreeSet;
use std::path::Path;

use super::{NodeDescription, Service};
use crate::NodeId;

/// Where one host path of a service is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathHome {
    /// The path or the device, as the spec has it.
    pub path: String,
    /// Whether the nodes are settled.
    pub stage: PathStage,
    /// The home; several nodes if tasks of an earlier release have used them. Before the first use: the choice, and empty for any node.
    pub nodes: BTreeSet<NodeId>,
    /// The network share that the home had at the path, as [`NodeDescription::share_at`] names it; empty: none.
    pub share: String,
}

/// The homes of the paths that a service has last written. They outlive the service, as its volumes do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptHomes {
    /// The name of the service.
    pub service: String,
    /// The homes, all of which are settled.
    pub homes: Vec<PathHome>,
}

/// How far the home of a path is settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathStage {
    /// No task has started with the path. The first one that does makes its node the home.
    Proposed,
    /// As [`Self::Proposed`], and no node has the folder, so the node of that task creates it.
    New,
    /// A task has started on the home, or was lost with it and may have started.
    Used,
    /// An operator has chosen the home.
    Adopted,
    /// The first tasks have expected a folder on each node, so the path has no home.
    PerNode,
}

impl PathHome {
    /// A record without a share.
    pub fn new(path: &str, stage: PathStage, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            path: path.to_owned(),
            stage,
            nodes: nodes.into_iter().collect(),
            share: String::new(),
        }
    }

    /// Whether [`Self::nodes`] may have files of the service.
    pub const fn is_settled(&self) -> bool {
        match self.stage {
            PathStage::Used | PathStage::Adopted => true,
            PathStage::Proposed | PathStage::New | PathStage::PerNode => false,
        }
    }
}

impl Service {
    /// Maximum number of homes that a service keeps of paths which it mounts no longer. A rollback needs them.
    pub const EARLIER_PATHS_MAX: usize = 32;

    /// The record of a path, also of one in an earlier spec.
    pub fn path_home(&self, path: &str) -> Option<&PathHome> {
        (self.path_homes.iter()).find(|home| Path::new(&home.path) == Path::new(path))
    }

    /// Stores the record of a path in place of its earlier one. The records that it has changed last come first.
    pub fn set_path_home(&mut self, home: PathHome) {
        if self.path_home(&home.path) == Some(&home) {
            return;
        }
        (self.path_homes).retain(|old| Path::new(&old.path) != Path::new(&home.path));
        self.path_homes.insert(0, home);
        let (mounted, mut earlier) = (self.spec.task.host_paths(), 0);
        self.path_homes.retain(|home| {
            let is_mounted = mounted
                .iter()
                .any(|path| Path::new(path) == Path::new(&home.path));
            earlier += usize::from(!is_mounted);
            is_mounted || earlier <= Self::EARLIER_PATHS_MAX
        });
    }
}

impl NodeDescription {
    /// Maximum number of [`NodeDescription::shares`]. A host with more reports none.
    pub const SHARES_MAX: usize = 64;

    /// The name of the folder on a file server that the host has at a path. Hosts with the same name have the same files.
    pub fn share_at(&self, path: &str) -> Option<String> {
        let mut above = (self.shares.iter().rev())
            .filter_map(|(at, share)| Some((share, Path::new(path).strip_prefix(at).ok()?)));
        let (share, inside) = above.next().filter(|(share, _)| !share.is_empty())?;
        let name = Path::new(share).join(inside);
        Some(name.to_string_lossy().trim_end_matches('/').to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceId;
    use crate::object::Meta;
    use crate::spec::ServiceSpec;

    #[test]
    fn the_nearest_mount_above_a_path_names_its_share() {
        let shares = [
            ("/mnt", "nfs:nas:/a"),
            ("/mnt/disk", ""),
            ("/srv/db", "nfs:nas:/a/db"),
        ];
        let host = NodeDescription {
            shares: shares.map(|(at, share)| (at.to_owned(), share.to_owned())).into(),
            ..NodeDescription::default()
        };
        for (path, wanted) in [
            ("/mnt/db/", Some("nfs:nas:/a/db")),
            ("/srv/db", Some("nfs:nas:/a/db")),
            ("/mnt/disk/db", None),
            ("/mnt2", None),
        ] {
            assert_eq!(host.share_at(path).as_deref(), wanted, "{path}");
        }
    }

    #[test]
    fn a_service_keeps_the_homes_of_its_last_paths() {
        let mut service = Service::new(ServiceId(1), Meta::default(), ServiceSpec::default());
        for number in 0..=Service::EARLIER_PATHS_MAX {
            service.set_path_home(PathHome::new(&format!("/{number}"), PathStage::Used, [NodeId(1)]));
        }
        assert_eq!(service.path_homes.len(), Service::EARLIER_PATHS_MAX);
        assert!(service.path_home("/0").is_none() && service.path_home("/1/").is_some());
    }
}
