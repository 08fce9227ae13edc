//! Reads the requests of routes from all nodes that serve them, and sorts them by time.

use std::time::Duration;

use futures::future::join_all;
use proto::control::{RouteLogLine, RouteLogPage, RouteLogsRequest, RouteStatus, ServingNode};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::{Code, Status, Streaming};

use super::ask;
use crate::calls::{CallError, Client};

/// Pause before a node that did not answer is asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Time for which new lines are gathered and sorted. Each node sends its lines five times a second.
const GATHER: Duration = Duration::from_millis(250);
/// Number of pages that wait for a slow reader. After that, the proxies drop lines.
const QUEUE: usize = 64;

/// What the nodes had to tell.
#[derive(Debug, Default, PartialEq)]
pub struct RouteLogBatch {
    /// Requests, each with the host name of its node; the oldest first.
    pub lines: Vec<(String, RouteLogLine)>,
    /// Sentences about lines that are missing.
    pub warnings: Vec<String>,
}

impl RouteLogBatch {
    fn of_page(node: &ServingNode, page: RouteLogPage) -> Self {
        let (name, dropped) = (&node.hostname, page.dropped);
        let warning =
            format!("node {name} dropped {dropped} lines, because requests came faster than they were read");
        Self {
            lines: page.lines.into_iter().map(|line| (name.clone(), line)).collect(),
            warnings: (dropped > 0).then_some(warning).into_iter().collect(),
        }
    }

    fn of_failure(node: &ServingNode, status: &Status) -> Self {
        let warning = format!(
            "the requests of node {} are missing: {}",
            node.hostname,
            status.message()
        );
        Self {
            lines: Vec::new(),
            warnings: vec![warning],
        }
    }

    /// Joins batches, and keeps the last `tail` lines.
    fn merge(batches: impl IntoIterator<Item = Self>, tail: Option<u64>) -> Self {
        let mut all = Self::default();
        for batch in batches {
            all.lines.extend(batch.lines);
            all.warnings.extend(batch.warnings);
        }
        all.lines.sort_by_key(|(_, line)| line.unix_micros);
        let kept = tail
            .and_then(|tail| usize::try_from(tail).ok())
            .unwrap_or(usize::MAX);
        all.lines.drain(..all.lines.len().saturating_sub(kept));
        all
    }
}

/// Returns the names of the routes that a user means: one route by its name, or all routes of a service.
fn routes_named(routes: &[RouteStatus], subject: &str) -> Result<Vec<String>, Status> {
    let names = |is_meant: &dyn Fn(&RouteStatus) -> bool| -> Vec<String> {
        routes
            .iter()
            .filter(|route| is_meant(route))
            .map(super::name)
            .collect()
    };
    let mut found = names(&|route| super::name(route) == subject.trim_end_matches('/'));
    if found.is_empty() {
        found = names(&|route| route.service == subject);
    }
    if found.is_empty() {
        return Err(Status::not_found(format!(
            "{subject} is neither a route nor a service with routes: rswarm route ls shows them"
        )));
    }
    Ok(found)
}

/// The requests that come after those of the past.
pub struct RouteLog {
    queue: mpsc::Receiver<RouteLogBatch>,
    /// The tasks that read the nodes. They end with this log.
    _readers: JoinSet<()>,
}

impl RouteLog {
    /// Returns the requests of the past, and the log that continues them. `subject` is a route or a service; absent: all requests.
    pub async fn open<E: CallError>(
        client: &Client<E>,
        subject: Option<&str>,
        mut request: RouteLogsRequest,
    ) -> Result<(RouteLogBatch, Self), E> {
        let listed = super::list(client, &[]).await?;
        if let Some(subject) = subject {
            request.routes = routes_named(&listed.routes, subject)?;
        }
        let opened = join_all(
            listed
                .nodes
                .iter()
                .map(|node| read_past(client, node, request.clone())),
        )
        .await;
        let (sender, queue) = mpsc::channel(QUEUE);
        let (mut past, mut readers) = (Vec::new(), JoinSet::new());
        for (node, opened) in listed.nodes.into_iter().zip(opened) {
            let (batch, stream) = match opened {
                Ok((batch, stream)) => (batch, Some(stream)),
                Err(status) if status.code() == Code::PermissionDenied => return Err(status.into()),
                Err(status) => (RouteLogBatch::of_failure(&node, &status), None),
            };
            if request.follow {
                let mut request = request.clone();
                // A node that is asked again sends what this log has not shown since it began.
                request.since_micros = request.since_micros.max(crate::time::now_ns() / 1000);
                request.tail = None;
                let node = ServingNode {
                    is_down: false,
                    ..node
                };
                readers.spawn(follow(client.clone(), node, request, stream, sender.clone()));
            }
            past.push(batch);
        }
        Ok((
            RouteLogBatch::merge(past, request.tail),
            Self {
                queue,
                _readers: readers,
            },
        ))
    }

    /// Waits for further requests; absent if the log is not followed.
    pub async fn next(&mut self) -> Option<RouteLogBatch> {
        let mut batches = vec![self.queue.recv().await?];
        tokio::time::sleep(GATHER).await;
        batches.extend(std::iter::from_fn(|| self.queue.try_recv().ok()).take(QUEUE));
        Some(RouteLogBatch::merge(batches, None))
    }
}

async fn read_past<E: CallError>(
    client: &Client<E>,
    node: &ServingNode,
    request: RouteLogsRequest,
) -> Result<(RouteLogBatch, Streaming<RouteLogPage>), Status> {
    ask(client, node, |mut host| async move {
        let (mut stream, mut pages) = (host.route_logs(request).await?.into_inner(), Vec::new());
        while let Some(page) = stream.message().await? {
            let is_last = page.is_up_to_date;
            pages.push(RouteLogBatch::of_page(node, page));
            if is_last {
                break;
            }
        }
        Ok((RouteLogBatch::merge(pages, None), stream))
    })
    .await
}

/// Passes on the pages of one node, and connects again when its stream breaks.
async fn follow<E: CallError>(
    client: Client<E>,
    node: ServingNode,
    mut request: RouteLogsRequest,
    mut open: Option<Streaming<RouteLogPage>>,
    batches: mpsc::Sender<RouteLogBatch>,
) {
    loop {
        let batch = if let Some(stream) = &mut open {
            let ended = || Status::unavailable("its daemon has stopped");
            match stream.message().await.and_then(|page| page.ok_or_else(ended)) {
                Ok(page) => RouteLogBatch::of_page(&node, page),
                Err(status) => {
                    open = None;
                    RouteLogBatch::of_failure(&node, &status)
                }
            }
        } else {
            tokio::time::sleep(RETRY_PAUSE).await;
            let Ok((batch, stream)) = read_past(&client, &node, request.clone()).await else {
                continue;
            };
            open = Some(stream);
            batch
        };
        let after_each = batch.lines.iter().map(|(_, line)| line.unix_micros + 1);
        request.since_micros = after_each.fold(request.since_micros, u64::max);
        if batches.send(batch).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_taken_from_the_sorted_lines_of_all_nodes() {
        let page = |name: &str, times: &[u64], dropped| {
            let line = |at: &u64| RouteLogLine {
                unix_micros: *at,
                ..RouteLogLine::default()
            };
            let node = ServingNode {
                hostname: name.into(),
                ..ServingNode::default()
            };
            let lines = times.iter().map(line).collect();
            RouteLogBatch::of_page(
                &node,
                RouteLogPage {
                    lines,
                    is_up_to_date: true,
                    dropped,
                },
            )
        };
        for (tail, wanted) in [(None, "a1 b2 b3 a4"), (Some(2), "b3 a4"), (Some(0), "")] {
            let all = RouteLogBatch::merge([page("a", &[1, 4], 0), page("b", &[2, 3], 7)], tail);
            let lines: Vec<_> = all
                .lines
                .iter()
                .map(|(node, line)| format!("{node}{}", line.unix_micros))
                .collect();
            assert_eq!(lines.join(" "), wanted);
            assert!(matches!(&all.warnings[..], [one] if one.starts_with("node b dropped 7 lines")));
        }
    }

    #[test]
    fn a_subject_is_a_route_or_a_service() {
        let routes = [
            ("a.test", "", "web"),
            ("a.test", "/api", "api"),
            ("b.test", "", "web"),
        ];
        let routes = routes.map(|(host, path, service)| RouteStatus {
            route: Some(proto::types::Route {
                host: host.into(),
                path: path.into(),
                ..Default::default()
            }),
            service: service.into(),
            ..RouteStatus::default()
        });
        for (subject, wanted) in [
            ("a.test/", Some("a.test")),
            ("a.test/api", Some("a.test/api")),
            ("web", Some("a.test b.test")),
            ("c.test", None),
            ("", None),
        ] {
            let found = routes_named(&routes, subject).ok().map(|names| names.join(" "));
            assert_eq!(found.as_deref(), wanted, "{subject}");
        }
    }
}
