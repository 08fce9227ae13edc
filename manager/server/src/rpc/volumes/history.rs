//! Collects the history of a volume from the nodes that have its snapshots, and from its repository.

use std::time::Duration;

use futures::future::{OptionFuture, join_all};
use manager_core::State;
use manager_core::admit::{HistorySources, SavedVolume, VolumeHistory};
use manager_core::state::volumes::host_name;
use model::spec::{STACK_LABEL, SecretSpec};
use model::{NodeId, Timestamp};
use proto::copies::copies_client::CopiesClient;
use proto::copies::{ListSavedReply, ListSavedRequest, SavedSecret};
use proto::types;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::raft::Log;

/// Time in which a node lists its snapshots.
const NODE_LIMIT: Duration = Duration::from_secs(3);
/// Time in which a node reads a repository. The node gives up a little earlier, and says why.
const REPOSITORY_LIMIT: Duration = Duration::from_secs(30);
/// Maximum number of repositories that nodes read at the same time. Each reader is a process that derives a key.
const READERS_MAX: usize = 8;
/// Maximum length of the reason of a problem, in characters. A refusal that contains it travels in a header.
const REASON_MAX: usize = 1_000;
const GONE: &str =
    "the volume has made backups, but their place has none: mount its share, or bring the repository back";
const HIDDEN: &str = "a secret from outside the stack opens only backups that the present volume has made: ask an administrator to restore an earlier one";

/// The history of a volume, as the nodes have sent it.
#[derive(Debug, Default)]
pub(super) struct CollectedHistory {
    /// The lines, oldest first, each with its node.
    pub(super) lines: Vec<(Option<NodeId>, types::SavedContents)>,
    pub(super) problems: Vec<String>,
    has_unread_backups: bool,
    has_secrets: bool,
    secrets: Vec<SecretSpec>,
}

impl CollectedHistory {
    /// Keeps only the backups of the volume that was created at `start`.
    fn hide_other_backups(&mut self, start: Timestamp) {
        let count = self.lines.len();
        self.lines
            .retain(|(node, line)| node.is_some() || line.lineage == Some(start.0));
        if self.lines.len() < count && self.lines.iter().all(|(node, _)| node.is_some()) {
            self.problems.push(HIDDEN.to_owned());
        }
    }
}

impl From<CollectedHistory> for VolumeHistory {
    fn from(
        CollectedHistory {
            lines,
            problems,
            has_unread_backups,
            has_secrets,
            secrets,
        }: CollectedHistory,
    ) -> Self {
        let read = |(node, line): (_, types::SavedContents)| SavedVolume {
            id: line.id,
            at: Timestamp(line.at_ms),
            node,
            restic_id: line.restic_id,
            life: line.life,
        };
        Self {
            saved: lines.into_iter().map(read).collect(),
            problems,
            has_unread_backups,
            has_secrets,
            secrets,
        }
    }
}

/// Asks nodes for histories.
pub(super) struct HistoryReader {
    readers: Semaphore,
}

impl HistoryReader {
    pub(super) fn new() -> Self {
        Self {
            readers: Semaphore::new(READERS_MAX),
        }
    }

    /// Asks all sources at the same time. A source that does not answer in time is a problem.
    pub(super) async fn collect(
        &self,
        log: &Log,
        state: &State,
        name: &str,
        sources: HistorySources,
    ) -> CollectedHistory {
        let (began, expects_backups) = (Instant::now(), sources.expects_backups);
        let request = || ListSavedRequest {
            volume: name.to_owned(),
            ..ListSavedRequest::default()
        };
        let nodes = sources
            .nodes
            .iter()
            .map(|node| in_time(began, NODE_LIMIT, ask(log, *node, request())));
        let repository =
            sources
                .reader
                .as_ref()
                .zip(sources.backup.as_ref())
                .map(|((node, secret), backup)| {
                    let request = ListSavedRequest {
                        backup: Some(backup.into()),
                        secret: secret.spec.data.clone(),
                        secrets_of: sources.secrets_of.clone(),
                        ..request()
                    };
                    in_time(began, REPOSITORY_LIMIT, async {
                        let _turn = self.readers.acquire().await;
                        let reply = ask(log, *node, request).await?;
                        let is_backup = |line: &types::SavedContents| line.kind() == types::SavedKind::Backup;
                        if expects_backups
                            && reply.backup_problem.is_empty()
                            && !reply.saved.iter().any(is_backup)
                        {
                            Err(GONE.to_owned())
                        } else {
                            Ok(reply)
                        }
                    })
                });
        let (replies, backups) = tokio::join!(join_all(nodes), OptionFuture::from(repository));

        let mut history = CollectedHistory {
            problems: sources.backup_problem.into_iter().collect(),
            ..CollectedHistory::default()
        };
        let of_repository = sources
            .reader
            .map(|(node, _)| node)
            .zip(backups)
            .map(|answer| (true, answer));
        let of_nodes = sources
            .nodes
            .into_iter()
            .zip(replies)
            .map(|answer| (false, answer));
        for (is_repository, (node, reply)) in of_repository.into_iter().chain(of_nodes) {
            let (host, what) = (
                host_name(state, node),
                if is_repository {
                    "the backups"
                } else {
                    "its snapshots"
                },
            );
            let (lines, problem) = match reply {
                Ok(reply) => {
                    if is_repository {
                        history.has_secrets = reply.has_secrets;
                        history.secrets = reply.secrets.into_iter().map(spec_of).collect();
                    }
                    (
                        reply.saved,
                        Some(reply.backup_problem).filter(|why| !why.is_empty()),
                    )
                }
                Err(why) => (Vec::new(), Some(why)),
            };
            if let Some(why) = problem {
                history.has_unread_backups |= is_repository;
                history
                    .problems
                    .push(format!("{host} cannot list {what}: {why:.REASON_MAX$}"));
            }
            for line in lines
                .into_iter()
                .filter(|line| is_repository == (line.kind() == types::SavedKind::Backup))
            {
                let holder = (!is_repository).then_some(node);
                let node = holder.map(|_| host.clone()).unwrap_or_default();
                history
                    .lines
                    .push((holder, types::SavedContents { node, ..line }));
            }
        }
        if let Some(start) = sources.hidden_before {
            history.hide_other_backups(start);
        }
        history.problems.extend(sources.node_problems);
        history.lines.sort_by_key(|(_, line)| line.at_ms);
        history
    }
}

fn spec_of(saved: SavedSecret) -> SecretSpec {
    let mut spec = SecretSpec {
        name: saved.name,
        data: saved.value,
        ..SecretSpec::default()
    };
    spec.labels.insert(STACK_LABEL.into(), saved.stack);
    spec
}

async fn in_time<T>(
    began: Instant,
    limit: Duration,
    call: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let late = |_| Err(format!("there was no answer within {}s", limit.as_secs()));
    timeout_at(began + limit, call).await.unwrap_or_else(late)
}

async fn ask(log: &Log, node: NodeId, request: ListSavedRequest) -> Result<ListSavedReply, String> {
    let connections = log.connections();
    let address = match connections.keychain().node() == Some(node) {
        true => connections.keychain().local_address(),
        false => connections.address(node, ""),
    };
    let (channel, _open) = connections.separate(node, &address);
    let reply = CopiesClient::new(channel).list_saved(request).await;
    reply
        .map(tonic::Response::into_inner)
        .map_err(|status| status.message().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lent_secret_opens_only_the_backups_of_the_present_volume() {
        let mut history = CollectedHistory::default();
        for (id, at_ms, lineage) in [
            ("own", 9, Some(5)),
            ("removed volume", 4, Some(1)),
            ("other cluster", 9, Some(7)),
            ("other program", 9, Some(0)),
            ("unknown", 9, None),
        ] {
            let line = types::SavedContents {
                id: id.into(),
                at_ms,
                lineage,
                ..Default::default()
            };
            history.lines.push((None, line));
        }
        history.hide_other_backups(Timestamp(5));
        let shown = Vec::from_iter(history.lines.iter().map(|(_, line)| line.id.as_str()));
        assert_eq!(shown, ["own"]);
        assert!(history.problems.is_empty());
        // The second call has nothing left to hide.
        for _ in 0..2 {
            history.hide_other_backups(Timestamp(u64::MAX));
            assert_eq!(history.problems, [HIDDEN]);
        }
    }
}
