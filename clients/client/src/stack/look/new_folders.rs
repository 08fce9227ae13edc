//! Tells a folder that never existed from one that is on another node, or on a disk that is not mounted.

use std::collections::BTreeMap;
use std::path::Path;

use proto::host::MakeFoldersRequest;

use crate::calls::{ANSWER_LIMIT, CallError, Client};
use crate::stack::decide::view::FolderSurvey;

/// Asks the nodes for the `paths`. A node that is silent, too old or closed to this user may have any of them.
pub(super) async fn find<E: CallError>(
    client: &Client<E>,
    mut paths: Vec<String>,
    mut mounted: Vec<String>,
) -> Result<FolderSurvey, E> {
    for (service, ..) in client.services(&[]).await? {
        mounted.extend(service.spec.task.host_paths());
    }
    let nodes = client.nodes(&[]).await?;
    let mut questions = Vec::new();
    let mut silent = BTreeMap::new();
    for (node, _) in &nodes {
        silent.insert(node.id, node.description.hostname.clone());
        if node.status.is_away() {
            continue;
        }
        let id = node.id;
        let mut host = client.host_of(Some(id));
        let request = MakeFoldersRequest {
            paths: paths.clone(),
            is_dry_run: true,
        };
        questions.push(async move {
            (
                id,
                tokio::time::timeout(ANSWER_LIMIT, host.make_folders(request)).await,
            )
        });
    }
    let mut survey = FolderSurvey {
        is_answered: true,
        ..FolderSurvey::default()
    };
    for (id, answer) in futures::future::join_all(questions).await {
        let Ok(Ok(reply)) = answer else {
            survey.is_answered = false;
            continue;
        };
        silent.remove(&id);
        let reply = reply.into_inner();
        let present = paths.iter().filter(|path| !reply.missing.contains(path));
        survey.present.extend(present.map(|path| (path.clone(), id)));
        survey
            .with_data
            .extend(reply.with_data.into_iter().map(|path| (path, id)));
    }
    survey.silent.extend(silent.into_values());
    if survey.silent.is_empty() {
        paths.retain(|path| {
            survey.present.iter().all(|(own, _)| own != path)
                && !mounted
                    .iter()
                    .any(|old| was_lost(Path::new(path), Path::new(old)))
        });
        survey.new.extend(paths);
    }
    Ok(survey)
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
