//! Reads the events of one node for a timeline: first its past, then its new events, also across restarts of its daemon.

use std::sync::Arc;
use std::time::Duration;

use model::object::{Node, NodeRole};
use proto::control::Filter;
use proto::host::{Event, EventsRequest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::calls::Host;
use crate::time::{now_ns, shown};

/// Longest wait for a node that owes an answer. It holds back the events of all others.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Pause before the next call to a node that has failed.
const RETRY: Duration = Duration::from_secs(2);
/// Maximum number of events of one node that wait for a slow reader, or for earlier events of other nodes.
const WAITING_MAX: usize = 64;

/// An event on its way into the timeline.
pub(super) struct ReadEvent {
    pub(super) event: Event,
    /// False for an event from before the beginning.
    pub(super) is_wanted: bool,
    _place: Option<OwnedSemaphorePermit>,
}

/// What the reader of a node has to tell.
pub(super) enum NodeReport {
    Event(ReadEvent),
    /// Events are missing.
    Gap(String),
    /// Other nodes need not wait for this one any more.
    PastEnded,
    Ended,
    /// Another attempt would be refused too.
    Refused(Status),
}

/// Reads the events of one node.
pub(super) struct NodeReader {
    host: Host,
    node: Arc<Node>,
    /// Its `since_ns` moves on with each event.
    request: EventsRequest,
    stream: u64,
    reports: mpsc::Sender<(u64, NodeReport)>,
    places: Arc<Semaphore>,
    /// Whether a failure was reported since the last answer of the node.
    is_named: bool,
    /// The time up to which lost events were reported, in nanoseconds since 1970.
    lost_until_ns: u64,
}

impl NodeReader {
    pub(super) fn new(
        host: Host,
        node: Arc<Node>,
        request: EventsRequest,
        stream: u64,
        reports: mpsc::Sender<(u64, NodeReport)>,
    ) -> Self {
        Self {
            host,
            node,
            request,
            stream,
            reports,
            places: Arc::new(Semaphore::new(WAITING_MAX)),
            is_named: false,
            lost_until_ns: 0,
        }
    }

    /// Reads until the end of the request, or until the node has left the cluster.
    pub(super) async fn run(mut self) {
        let (began_ns, until_ns) = (now_ns(), self.request.until_ns);
        let goes_on = |at_ns| until_ns == 0 || at_ns < until_ns;
        let mut result = self.read_past(began_ns).await;
        self.report(NodeReport::PastEnded).await;
        let mut is_due = goes_on(began_ns);
        loop {
            if let Err(status) = result {
                let code = status.code();
                if matches!(
                    code,
                    Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument
                ) {
                    return self.report(NodeReport::Refused(status)).await;
                }
                is_due = code != Code::NotFound && goes_on(now_ns());
                self.name_failure(status.message(), is_due).await;
                if self.request.since_ns == 0 {
                    self.request.since_ns = began_ns;
                }
                if is_due {
                    tokio::time::sleep(RETRY).await;
                }
            }
            if !is_due {
                return self.report(NodeReport::Ended).await;
            }
            result = match self.read(self.request.clone(), true).await {
                Ok(()) if until_ns == 0 => Err(Status::unavailable("its daemon has ended the stream")),
                result => result,
            };
            is_due = false;
        }
    }

    async fn read_past(&mut self, now_ns: u64) -> Result<(), Status> {
        if self.node.status.is_away() {
            let state = self.node.status.state.as_str();
            return Err(Status::unavailable(format!("it is {state}")));
        }
        let at_latest_now = |ns: u64| if ns == 0 { now_ns } else { ns.min(now_ns) };
        // A manager that returns or joins records earlier events of the cluster with the present time. To recognize them, the timeline
        // needs the first copies, also from before its beginning.
        if self.node.spec.role == NodeRole::Manager {
            let until_ns = at_latest_now(self.request.since_ns);
            let mut filters = self.request.filters.clone();
            filters.retain(|filter| filter.key != "scope");
            filters.push(Filter {
                key: "scope".into(),
                value: "swarm".into(),
            });
            let earlier = EventsRequest {
                since_ns: 1,
                until_ns,
                filters,
                only_past: true,
            };
            self.read(earlier, false).await?;
        }
        if self.request.since_ns == 0 {
            return Ok(());
        }
        let past = EventsRequest {
            until_ns: at_latest_now(self.request.until_ns),
            only_past: true,
            ..self.request.clone()
        };
        self.read(past, true).await
    }

    /// Reads one stream to its end.
    async fn read(&mut self, request: EventsRequest, is_wanted: bool) -> Result<(), Status> {
        let silent = |_| Status::unavailable(format!("no answer within {} s", ANSWER_LIMIT.as_secs()));
        let until_ns = request.until_ns;
        let reply = timeout(ANSWER_LIMIT, self.host.events(request)).await;
        let reply = reply.map_err(silent)??;
        self.is_named = false;
        let kept_since = reply.metadata().get(proto::status::EVENTS_KEPT_SINCE);
        let kept_since = kept_since.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if let Some(ns) = kept_since.filter(|ns| is_wanted && *ns > self.lost_until_ns) {
            self.lost_until_ns = ns;
            let (name, time) = (&self.node.description.hostname, shown(ns / 1_000_000));
            let text =
                format!("node {name} has kept its events only since {time}, so earlier ones are missing");
            self.report(NodeReport::Gap(text)).await;
        }
        let mut events = reply.into_inner();
        loop {
            let place = self.places.clone().acquire_owned().await.ok();
            let limit = match until_ns {
                0 => Duration::MAX,
                _ => ANSWER_LIMIT + Duration::from_nanos(until_ns.saturating_sub(now_ns())),
            };
            let Some(event) = timeout(limit, events.message()).await.map_err(silent)?? else {
                return Ok(());
            };
            if is_wanted {
                self.request.since_ns = event.time_ns;
            }
            let read = ReadEvent {
                event,
                is_wanted,
                _place: place,
            };
            self.report(NodeReport::Event(read)).await;
        }
    }

    async fn name_failure(&mut self, reason: &str, is_repeated: bool) {
        if !std::mem::replace(&mut self.is_named, true) {
            let name = &self.node.description.hostname;
            let rest = if is_repeated { " until it is back" } else { "" };
            let text = format!("node {name} does not answer ({reason}): its events are missing{rest}");
            self.report(NodeReport::Gap(text)).await;
        }
    }

    async fn report(&self, report: NodeReport) {
        let _ = self.reports.send((self.stream, report)).await;
    }
}
