//! The version of this program, as nodes and clients show it, and the calls that earlier releases lack.

use std::sync::OnceLock;

use model::Level;

/// Key of the gRPC metadata with the highest level that the client knows. The clients of the levels 4 and 5 do not send it.
pub const CLIENT_LEVEL: &str = "rswarm-level";

/// The calls of clients that a daemon of level 4 lacks, by the beginning of their paths, each with the first level that has it.
const LATER_CALLS: &[(&str, Level)] = &[
    ("/rswarm.control.Audit/", Level::ACCESS),
    ("/rswarm.control.Control/CompareCopies", Level::RENEWED_COPIES),
    ("/rswarm.control.Control/CompareStack", Level::PROJECTS),
    ("/rswarm.control.Control/GetRelease", Level::RELEASES),
    ("/rswarm.control.Control/GetStackSource", Level::SOURCES),
    ("/rswarm.control.Control/ListClusterVolumes", Level::HOMES),
    ("/rswarm.control.Control/ListRoutes", Level::ROUTES),
    ("/rswarm.control.Control/PlanStack", Level::PROJECTS),
    ("/rswarm.control.Control/RehomeVolume", Level::HOMES),
    ("/rswarm.control.Control/RenewCertificate", Level::ROUTES),
    ("/rswarm.control.Control/ReplaceFile", Level::REPLACED_FILES),
    ("/rswarm.control.Control/RollbackStack", Level::PROJECTS),
    ("/rswarm.control.Control/StackHistory", Level::PROJECTS),
    (
        "/rswarm.control.Control/StoreRegistryLogin",
        Level::REPLACED_FILES,
    ),
    ("/rswarm.control.Control/UpdateAcme", Level::ROUTES),
    ("/rswarm.control.Follows/ClaimStack", Level::TRANSIENT_STACKS),
    ("/rswarm.control.Follows/", Level::FOLLOW),
    ("/rswarm.control.Logins/", Level::ACCESS),
    ("/rswarm.control.Policies/", Level::ACCESS),
    ("/rswarm.control.Problems/", Level::PROBLEMS),
    ("/rswarm.control.Receivers/AddSilences", Level::SILENCES),
    ("/rswarm.control.Receivers/EndSilences", Level::SILENCES),
    ("/rswarm.control.Receivers/", Level::NOTIFY),
    ("/rswarm.control.Tokens/", Level::ACCESS),
    ("/rswarm.control.Usage/", Level::ACCESS),
    ("/rswarm.control.Volumes/", Level::COPIES),
    ("/rswarm.host.Host/ForwardPort", Level::COMPANIONS),
    ("/rswarm.host.Host/InspectProxy", Level::ROUTES),
    ("/rswarm.host.Host/Prune", Level::PROJECTS),
    ("/rswarm.host.Host/RouteLogs", Level::ROUTES),
];

/// The reads that find nothing in a cluster below the level of their call, each with its subject.
const LATER_SUBJECTS: &[(&str, &str)] = &[
    (
        "/rswarm.control.Control/ListClusterVolumes",
        "volumes assigned to nodes",
    ),
    ("/rswarm.control.Control/ListRoutes", "routes"),
    (
        "/rswarm.control.Follows/ListFollows",
        "stacks and services that follow",
    ),
    ("/rswarm.control.Policies/ListPolicies", "policies"),
    ("/rswarm.control.Receivers/ListReceivers", "notifications"),
    ("/rswarm.control.Tokens/ListAccess", "tokens and issuers"),
    (
        "/rswarm.control.Volumes/DescribeVolumes",
        "volumes assigned to nodes",
    ),
    (
        "/rswarm.control.Volumes/VolumeHistory",
        "snapshots and backups of volumes",
    ),
];

/// The lowest level whose builds know the gRPC method `path`; absent: every release knows it.
pub fn first_level_of(path: &str) -> Option<Level> {
    let has = |name: &str| path == name || (name.ends_with('/') && path.starts_with(name));
    let found = LATER_CALLS.iter().find(|(name, _)| has(name));
    found.map(|(_, level)| *level)
}

/// The subject of the read `path`, and the level below which a cluster has none of it; absent: the call works at every level.
pub fn subject_of(path: &str) -> Option<(&'static str, Level)> {
    let (_, subject) = LATER_SUBJECTS.iter().find(|(name, _)| *name == path)?;
    Some((subject, first_level_of(path)?))
}

/// Only the crate of the binary knows the commit. Otherwise each commit would compile the whole workspace again.
static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Sets the commit from which this program was built. The program calls this once, at its start.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The commit from which this program was built. Empty if it is not known.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

/// The version with the commit, such as `0.6.0+24afbdeb`, or the version alone if the commit is not known.
pub fn version() -> String {
    match commit() {
        "" => env!("CARGO_PKG_VERSION").to_owned(),
        commit => format!("{}+{commit}", env!("CARGO_PKG_VERSION")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authz::TABLE;

    #[test]
    fn the_tables_name_calls_that_exist() {
        for (name, _) in LATER_CALLS {
            assert!(TABLE.iter().any(|rpc| rpc.path.starts_with(name)), "{name}");
        }
        for (path, _) in LATER_SUBJECTS {
            let exists = TABLE.iter().any(|rpc| rpc.path == *path);
            assert!(exists && subject_of(path).is_some(), "{path}");
        }
        assert_eq!(first_level_of("/rswarm.control.Control/List"), None);
    }
}
