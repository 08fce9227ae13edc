//! Shows operators the proxy of this node: its state, and its latest requests.

use std::collections::BTreeSet;
use std::time::Duration;

use ingress_core::{AccessLine, micros};
use proto::control::{ProxyStatus, RouteLogLine, RouteLogPage, RouteLogsRequest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{Events, HostService, admit};
use crate::ingress::{Ingress, tls_problem};

/// Time between two looks at the access log of the proxy.
const POLL: Duration = Duration::from_millis(200);
/// The most lines in one message. A line has about 1 KiB at most.
const PAGE_MAX: usize = 500;

/// Returns the state of the proxy, and what it knows of a route.
pub(super) async fn inspect(ingress: &Ingress, route: &str) -> ProxyStatus {
    let (state, counters) = (ingress.state(), ingress.counters().await);
    let counted = counters.as_ref().and_then(|counters| counters.routes.get(route));
    let of_route = ingress.route_problems().remove(route);
    let table = ingress.table();
    let known = table.hosts.values().flatten().find(|known| known.id == route);
    let of_pool = known.and_then(|known| tls_problem(counters.as_ref()?.pools.get(&known.pool)?));
    ProxyStatus {
        floating: ingress.floating().status(),
        is_serving: counters.is_some(),
        problems: state
            .problems
            .into_iter()
            .chain(of_route)
            .chain(of_pool)
            .collect(),
        has_route: known.is_some(),
        unnamed: counted.map_or(0, |counted| counted.unnamed),
        requests: counted.map_or(0, |counted| counted.by_class.iter().sum()),
    }
}

/// Sends the requests that the proxy keeps, and then new ones if the client follows.
pub(super) fn logs(host: &HostService, request: RouteLogsRequest) -> Result<Events<RouteLogPage>, Status> {
    let slot = admit(&host.readers, 1, "readers of logs")?;
    let (sender, receiver) = mpsc::channel(1);
    let ingress = host.ingress.clone();
    tokio::spawn(async move {
        tokio::select! {
            () = send_pages(&ingress, request, &sender) => {}
            () = sender.closed() => {}
        }
        drop(slot);
    });
    Ok(ReceiverStream::new(receiver))
}

async fn send_pages(
    ingress: &Ingress,
    request: RouteLogsRequest,
    sender: &mpsc::Sender<Result<RouteLogPage, Status>>,
) {
    let routes: BTreeSet<String> = request.routes.into_iter().collect();
    let is_wanted = |line: &AccessLine| {
        line.unix_micros >= request.since_micros && (routes.is_empty() || routes.contains(&line.route))
    };
    let (mut process, mut from, mut is_first) = (None, 0, true);
    loop {
        // A new process numbers its lines from the beginning.
        if let Some(pid) = ingress.state().pid
            && process.replace(pid) != Some(pid)
        {
            from = 0;
        }
        let (mut lines, mut dropped) = (Vec::new(), 0);
        if let Some(page) = ingress.access_log(from).await {
            (lines, from, dropped) = (page.lines, page.next, if from == 0 { 0 } else { page.dropped });
        }
        lines.retain(is_wanted);
        if is_first || dropped > 0 || !lines.is_empty() {
            for page in pages(lines, request.tail.filter(|_| is_first), dropped) {
                // The caller ends this function when the client has gone.
                let _ = sender.send(Ok(page)).await;
            }
        }
        if !request.follow {
            return;
        }
        is_first = false;
        tokio::time::sleep(POLL).await;
    }
}

/// Puts the last `tail` lines into messages. There is at least one, so that the client learns that it has all lines.
fn pages(lines: Vec<AccessLine>, tail: Option<u64>, dropped: u64) -> Vec<RouteLogPage> {
    let kept = tail
        .and_then(|tail| usize::try_from(tail).ok())
        .unwrap_or(usize::MAX);
    let skipped = lines.len().saturating_sub(kept);
    let (mut pages, mut page) = (
        Vec::new(),
        RouteLogPage {
            dropped,
            ..RouteLogPage::default()
        },
    );
    for line in lines.into_iter().skip(skipped) {
        if page.lines.len() == PAGE_MAX {
            pages.push(std::mem::take(&mut page));
        }
        page.lines.push(RouteLogLine {
            unix_micros: line.unix_micros,
            client: line.client.map(|client| client.to_string()).unwrap_or_default(),
            method: line.method,
            host: line.host,
            path: line.path,
            route: line.route,
            task: line.backend,
            status: line.status.into(),
            bytes: line.bytes,
            duration_micros: micros(line.duration),
            attempts: line.attempts,
            cause: line.cause,
        });
    }
    page.is_up_to_date = true;
    pages.push(page);
    pages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_a_bound_and_the_last_one_says_so() {
        for (count, tail, wanted) in [
            (0, None, vec![(0, true)]),
            (PAGE_MAX, None, vec![(PAGE_MAX, true)]),
            (PAGE_MAX + 1, None, vec![(PAGE_MAX, false), (1, true)]),
            (PAGE_MAX + 1, Some(3), vec![(3, true)]),
        ] {
            let pages = pages(vec![AccessLine::default(); count], tail, 0);
            let sizes: Vec<_> = pages
                .iter()
                .map(|page| (page.lines.len(), page.is_up_to_date))
                .collect();
            assert_eq!(sizes, wanted);
        }
    }
}
