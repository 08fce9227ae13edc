//! The events of all nodes as one stream, sorted by time.
//!
//! Each manager records the events of the cluster beside those of its host. The timeline asks all of them, so that it has no hole where
//! one was down, and shows each such event once: at the time of the manager that recorded it first.

mod reader;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::NodeId;
use model::merge::{Merge, MergeTimeouts, Next};
use model::object::Node;
use proto::control::Filter;
use proto::host::{Event, EventsRequest};
use select::Selection;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Status;

use crate::calls::{CallError, Client};
use crate::time::now_ns;
use reader::{NodeReader, NodeReport, ReadEvent};

/// Capacity of the queue for the reports of all nodes.
const QUEUE: usize = 64;
/// The reader of a node limits the wait for its past itself. New events wait briefly for earlier ones that are still on their way.
const PATIENCE: MergeTimeouts = MergeTimeouts {
    first_ms: u64::MAX,
    past_ms: u64::MAX,
    later_ms: 100,
};
/// Pause between two looks for nodes that have joined.
const NODES_EVERY: Duration = Duration::from_secs(5);
/// Maximum number of remembered events of the cluster. The files of a manager hold about as many.
const REMEMBERED_MAX: usize = 100_000;

/// What a timeline has to tell.
#[derive(Debug)]
pub enum TimelineItem {
    /// An event and its node. An event of the cluster has no node.
    Event(Option<Arc<Node>>, Event),
    /// Events of a node are missing. The text names the node and the cause.
    Gap(String),
}

/// Reads the events of all nodes that the user may see.
pub struct Timeline {
    client: Client<Status>,
    request: EventsRequest,
    /// The filters `node` of the request. A node that they name sends all its events, so those of the cluster are filtered here.
    about_nodes: Selection<Event>,
    began: Instant,
    began_ns: u64,
    /// The nodes by the numbers of their streams.
    nodes: BTreeMap<u64, Arc<Node>>,
    merge: Merge<(u64, ReadEvent)>,
    repeats: RepeatedEvents,
    reports: mpsc::Sender<(u64, NodeReport)>,
    queue: mpsc::Receiver<(u64, NodeReport)>,
    node_lists: mpsc::Receiver<Vec<Arc<Node>>>,
    /// The tasks that call the daemon. They end with this timeline.
    tasks: JoinSet<()>,
}

impl Timeline {
    /// Begins to read the events of `request` from each node, also from those that join later.
    ///
    /// # Errors
    /// The nodes cannot be listed, for example on a worker.
    pub async fn open<E: CallError>(client: &Client<E>, request: EventsRequest) -> Result<Self, E> {
        let (nodes, info) = tokio::try_join!(client.nodes(&[]), client.info())?;
        let names = Vec::from_iter(request.filters.iter().filter(|own| names_node(own)).cloned());
        let about_nodes = select::events::selection(&names).map_err(Status::from)?;
        let (reports, queue) = mpsc::channel(QUEUE);
        let (lists, node_lists) = mpsc::channel(1);
        let mut timeline = Self {
            client: client.with_errors().on_one_connection(),
            request,
            about_nodes,
            began: Instant::now(),
            began_ns: now_ns(),
            nodes: BTreeMap::new(),
            merge: Merge::new(PATIENCE),
            repeats: RepeatedEvents::new(info.node_id.parse().ok()),
            reports,
            queue,
            node_lists,
            tasks: JoinSet::new(),
        };
        for (node, _) in nodes {
            timeline.add(node, timeline.request.since_ns);
        }
        timeline.tasks.spawn(list_nodes(client.with_errors(), lists));
        Ok(timeline)
    }

    /// Returns the next item; absent after the time `until_ns`.
    ///
    /// A node that is known to be away delays nothing, and any other silent node at most 5 s. While the timeline is followed, the events
    /// of such a node come when it is back, and so after later ones.
    ///
    /// # Errors
    /// A node refuses the user or the filters.
    pub async fn next(&mut self) -> Result<Option<TimelineItem>, Status> {
        loop {
            let now = self.now();
            let (stream, report) = match self.queue.try_recv() {
                Ok(report) => report,
                Err(_) => match self.merge.next(now) {
                    Next::End => return Ok(None),
                    Next::Item((stream, read)) => {
                        let node = &self.nodes[&stream];
                        let is_chosen = !read.event.cluster || self.about_nodes.matches(&read.event);
                        if self.repeats.is_first(node.id, &read.event) && read.is_wanted && is_chosen {
                            let node = (!read.event.cluster).then(|| node.clone());
                            return Ok(Some(TimelineItem::Event(node, read.event)));
                        }
                        continue;
                    }
                    Next::Wait { until_ms } => {
                        let pause = Duration::from_millis(until_ms.unwrap_or(u64::MAX).saturating_sub(now));
                        tokio::select! {
                            Some(report) = self.queue.recv() => report,
                            Some(nodes) = self.node_lists.recv() => {
                                self.add_joined(nodes);
                                continue;
                            }
                            () = tokio::time::sleep(pause.min(NODES_EVERY)) => continue,
                        }
                    }
                },
            };
            match report {
                NodeReport::Event(read) => self.merge.push(stream, read.event.time_ns, (stream, read)),
                NodeReport::Gap(text) => return Ok(Some(TimelineItem::Gap(text))),
                NodeReport::PastEnded => self.merge.end_past(stream),
                NodeReport::Ended => self.merge.end(stream),
                NodeReport::Refused(status) => return Err(status),
            }
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn add_joined(&mut self, listed: Vec<Arc<Node>>) {
        let known = HashSet::<NodeId>::from_iter(self.nodes.values().map(|node| node.id));
        for node in listed.into_iter().filter(|node| !known.contains(&node.id)) {
            self.add(node, self.request.since_ns.max(self.began_ns));
        }
    }

    fn add(&mut self, node: Arc<Node>, since_ns: u64) {
        /// Number of nodes whose streams share a connection. At the port for users, one carries at most 256.
        const NODES_OF_CONNECTION: u64 = 128;
        let stream = self.nodes.len() as u64;
        if (stream + 1).is_multiple_of(NODES_OF_CONNECTION) {
            self.client = self.client.on_one_connection();
        }
        let mut request = EventsRequest {
            since_ns,
            ..self.request.clone()
        };
        let names = [node.description.hostname.clone(), node.id.to_string()];
        let is_this = |own: &Filter| names_node(own) && names.contains(&own.value);
        if request.filters.iter().any(is_this) {
            request.filters.retain(|own| !names_node(own));
        }
        let host = self.client.host_of(Some(node.id));
        let reader = NodeReader::new(host, node.clone(), request, stream, self.reports.clone());
        self.merge.add(stream, self.now());
        self.nodes.insert(stream, node);
        self.tasks.spawn(reader.run());
    }
}

fn names_node(filter: &Filter) -> bool {
    filter.key == "node"
}

/// Sends the nodes from time to time. A failure needs no report, because the readers of the nodes meet it too.
async fn list_nodes(client: Client<Status>, lists: mpsc::Sender<Vec<Arc<Node>>>) {
    loop {
        tokio::time::sleep(NODES_EVERY).await;
        if let Ok(nodes) = client.nodes(&[]).await {
            let nodes = Vec::from_iter(nodes.into_iter().map(|(node, _)| node));
            let _ = lists.send(nodes).await;
        }
    }
}

/// Recognizes the events of the cluster that another manager has already reported.
struct RepeatedEvents {
    /// The manager that the client calls.
    own: Option<NodeId>,
    seen: HashSet<u64>,
    oldest_first: VecDeque<u64>,
}

impl RepeatedEvents {
    fn new(own: Option<NodeId>) -> Self {
        Self {
            own,
            seen: HashSet::new(),
            oldest_first: VecDeque::new(),
        }
    }

    fn is_first(&mut self, node: NodeId, event: &Event) -> bool {
        if !event.cluster || event.summary {
            return !event.summary;
        }
        // Release 0.8 did not record the entry, so its copies cannot be compared.
        if event.entry == 0 {
            return Some(node) == self.own;
        }
        let mut hasher = DefaultHasher::new();
        (
            event.entry,
            &event.kind,
            &event.action,
            &event.id,
            &event.attributes,
        )
            .hash(&mut hasher);
        if !self.seen.insert(hasher.finish()) {
            return false;
        }
        self.oldest_first.push_back(hasher.finish());
        if self.oldest_first.len() > REMEMBERED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.seen.remove(&oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_cluster(entry: u64, id: &str) -> Event {
        Event {
            cluster: true,
            entry,
            id: id.into(),
            ..Event::default()
        }
    }

    #[test]
    fn an_event_of_the_cluster_is_shown_once() {
        let summary = Event {
            summary: true,
            ..of_cluster(0, "db")
        };
        let mut repeats = RepeatedEvents::new(Some(NodeId(1)));
        for (row, node, event, is_shown) in [
            ("the first copy", 2, of_cluster(7, "web"), true),
            ("the copy of another manager", 1, of_cluster(7, "web"), false),
            ("another event of the entry", 1, of_cluster(7, "db"), true),
            ("the same change in a later entry", 2, of_cluster(9, "web"), true),
            (
                "an entry that only one manager has",
                3,
                of_cluster(8, "web"),
                true,
            ),
            ("a summary of missed entries", 1, summary, false),
            ("no entry, from the own manager", 1, of_cluster(0, "web"), true),
            ("no entry, from another manager", 2, of_cluster(0, "web"), false),
            ("an event of a host", 2, Event::default(), true),
            ("the same event of another host", 3, Event::default(), true),
        ] {
            assert_eq!(repeats.is_first(NodeId(node), &event), is_shown, "{row}");
        }
    }

    #[test]
    fn only_the_last_events_are_remembered() {
        let mut repeats = RepeatedEvents::new(None);
        for entry in 1..=REMEMBERED_MAX as u64 + 1 {
            assert!(repeats.is_first(NodeId(1), &of_cluster(entry, "")));
        }
        assert_eq!(repeats.seen.len(), REMEMBERED_MAX);
        assert!(!repeats.is_first(NodeId(2), &of_cluster(2, "")));
    }
}
