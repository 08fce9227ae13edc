//! Tells a folder that never existed from one that is on another node, or on a disk that is not mounted.

use std::collections::BTreeSet;
use std::path::Path;

use proto::host::MakeFoldersRequest;

use crate::calls::{ANSWER_LIMIT, CallError, Client};

/// Those of the `paths` that are new to the cluster. A node that is silent, too old or closed to this user may have any of them.
pub(super) async fn find<E: CallError>(
    client: &Client<E>,
    mut paths: Vec<String>,
    mut mounted: Vec<String>,
) -> Result<BTreeSet<String>, E> {
    for (service, ..) in client.services(&[]).await? {
        mounted.extend(service.spec.task.host_paths());
    }
    paths.retain(|path| {
        !mounted
            .iter()
            .any(|old| was_lost(Path::new(path), Path::new(old)))
    });
    let nodes = client.nodes(&[]).await?;
    if paths.is_empty() || nodes.iter().any(|(node, _)| node.status.is_away()) {
        return Ok(BTreeSet::new());
    }
    let mut questions = Vec::new();
    for (node, _) in nodes {
        let mut host = client.host_of(Some(node.id));
        let request = MakeFoldersRequest {
            paths: paths.clone(),
            is_dry_run: true,
        };
        questions.push(async move { tokio::time::timeout(ANSWER_LIMIT, host.make_folders(request)).await });
    }
    for answer in futures::future::join_all(questions).await {
        paths.retain(|path| matches!(&answer, Ok(Ok(reply)) if reply.get_ref().missing.contains(path)));
    }
    Ok(BTreeSet::from_iter(paths))
}

/// Whether a `missing` path is at, above or below a `mounted` one that has vanished.
fn was_lost(missing: &Path, mounted: &Path) -> bool {
    mounted.starts_with(missing) || (missing.starts_with(mounted) && !mounted.exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_new_path_brings_a_vanished_folder_back() {
        let disk = tempfile::tempdir().unwrap();
        for (missing, mounted, wanted) in [
            ("db", "db", true),
            ("db", "db/rows", true),
            ("db/logs", "db", true),
            ("db2", "db", false),
            ("db", "", false),
        ] {
            let is_lost = was_lost(&disk.path().join(missing), &disk.path().join(mounted));
            assert_eq!(is_lost, wanted, "{missing} {mounted}");
        }
    }
}
