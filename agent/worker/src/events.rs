//! The events of this host, in the order in which they happened: for clients that watch it, from any time on.
//!
//! The time of an event is unique and always grows, so it is also its position. The last events are in memory, and two files keep more of
//! them for clients that ask for the past.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use agent_core::host_network::HostAddress;
use agent_core::single::Event as ProgramEvent;
use model::object::{Network, Task};
use parking_lot::Mutex;
use proto::host::Event;
use tokio::sync::watch;

use crate::clock::now;
use crate::container_labels::{NAME_LABEL, NODE_LABEL, SERVICE_ID_LABEL, SERVICE_LABEL, TASK_LABEL};
use crate::records::{RecordSeries, SeriesFile};

/// Number of events in memory. A client that falls further behind continues in the files.
const RECENT_MAX: usize = 4096;

/// The events of this host.
pub(crate) struct EventLog {
    state: Mutex<State>,
    /// Position of the last event.
    last: watch::Sender<u64>,
}

struct State {
    recent: VecDeque<Arc<Event>>,
    files: RecordSeries,
    /// Whether the last write failed. The log of the daemon names only the first failure in a row.
    is_failing: bool,
    /// Position of the last event that is missing in the files.
    unwritten_ns: u64,
    last_ns: u64,
}

/// Too many events happened since a client read the last one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the client reads events too slowly, and this host no longer has the next one: connect again with the time of the last one"
)]
pub(crate) struct FellBehind;

/// A client that reads events.
pub(crate) struct EventReader {
    log: Arc<EventLog>,
    last: watch::Receiver<u64>,
    position: u64,
    /// Events from the files that come first.
    past: VecDeque<Arc<Event>>,
    /// Present if wanted events may be lost: the time from which the host has all, in nanoseconds since 1970.
    pub(crate) kept_since_ns: Option<u64>,
}

/// A container about which there are events.
pub(crate) trait EventSubject: Sync {
    /// The ID for clients, and the name, image and labels as Docker reports them.
    fn id_and_attributes(&self) -> (String, BTreeMap<String, String>);
}

impl<T: EventSubject + Send> EventSubject for Arc<T> {
    fn id_and_attributes(&self) -> (String, BTreeMap<String, String>) {
        T::id_and_attributes(self)
    }
}

impl EventSubject for Task {
    fn id_and_attributes(&self) -> (String, BTreeMap<String, String>) {
        let node = self.node.map(|node| node.to_string());
        let own = [
            (TASK_LABEL, self.id.to_string()),
            (NAME_LABEL, self.runtime_name()),
            (SERVICE_LABEL, self.service_name.clone()),
            (SERVICE_ID_LABEL, self.service.to_string()),
            (NODE_LABEL, node.unwrap_or_default()),
            ("image", self.spec.container.image.clone()),
            ("name", self.runtime_name()),
        ];
        let mut attributes = self.spec.container.labels.clone();
        attributes.extend(own.map(|(key, value)| (key.to_owned(), value)));
        if let Some(of_project) = model::compose_names::ProjectContainer::of_view(self) {
            of_project.add_labels(self.slot, &mut attributes);
            let given = of_project.given_name.map(str::to_owned);
            let name = of_project.name(self.slot).or(given);
            attributes.extend(name.map(|name| ("name".to_owned(), name)));
        }
        (self.container_number().container_id(), attributes)
    }
}

impl EventLog {
    /// Continues the events in the file `path`.
    pub(crate) fn open(path: PathBuf) -> Arc<Self> {
        let (files, stored) = RecordSeries::open::<Event>(path);
        let mut recent: VecDeque<_> = stored.into_iter().map(Arc::new).collect();
        recent.drain(..recent.len().saturating_sub(RECENT_MAX));
        let last_ns = recent.back().map_or(0, |event| event.time_ns);
        Arc::new(Self {
            state: Mutex::new(State {
                recent,
                files,
                is_failing: false,
                unwritten_ns: 0,
                last_ns,
            }),
            last: watch::Sender::new(last_ns),
        })
    }

    /// Adds an event of this host that happens now.
    pub(crate) fn add(&self, kind: &str, action: &str, id: &str, attributes: BTreeMap<String, String>) {
        self.add_all(vec![Event {
            kind: kind.into(),
            action: action.into(),
            id: id.into(),
            attributes,
            ..Event::default()
        }]);
    }

    /// Adds an event about a container. `more` has the attributes of this event alone.
    pub(crate) fn container(&self, subject: &dyn EventSubject, action: &str, more: &[(&str, String)]) {
        let (id, mut attributes) = subject.id_and_attributes();
        attributes.extend(more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
        self.add("container", action, &id, attributes);
    }

    /// Adds an event about the program of a container.
    pub(crate) fn program(&self, subject: &dyn EventSubject, event: ProgramEvent) {
        let (action, more) = match event {
            ProgramEvent::Start => ("start", vec![]),
            ProgramEvent::Kill { signal } => ("kill", vec![("signal", signal.to_string())]),
            ProgramEvent::Die { code, seconds } => (
                "die",
                vec![
                    ("exitCode", code.to_string()),
                    ("execDuration", seconds.to_string()),
                ],
            ),
            ProgramEvent::Oom => ("oom", vec![]),
            ProgramEvent::Stop => ("stop", vec![]),
            ProgramEvent::Restart => ("restart", vec![]),
            ProgramEvent::Pause => ("pause", vec![]),
            ProgramEvent::Unpause => ("unpause", vec![]),
        };
        self.container(subject, action, &more);
    }

    /// Whether there is an event for the end of a program that ran from `started_ms` to `finished_ms`. A restarted daemon finds each ended
    /// container again, and must not repeat its end.
    pub(crate) fn has_end(&self, subject: &dyn EventSubject, started_ms: u64, finished_ms: u64) -> bool {
        let (id, _) = subject.id_and_attributes();
        let state = self.state.lock();
        // A daemon that has added all events in memory since that end has seen it too.
        let is_old = state.recent.len() >= RECENT_MAX && state.recent[0].time_ns / 1_000_000 > finished_ms;
        let newest_first = state.recent.iter().rev();
        is_old
            || newest_first
                .take_while(|event| event.time_ns / 1_000_000 >= started_ms)
                .any(|event| event.action == "die" && event.id == id)
    }

    /// Adds an event about a network of this host, or about a container in it.
    pub(crate) fn network(&self, network: &Network, action: &str, member: Option<&str>) {
        let mut attributes = BTreeMap::from([
            ("name".to_owned(), network.spec.name.clone()),
            ("type".to_owned(), network.spec.driver.clone()),
        ]);
        attributes.extend(member.map(|id| ("container".to_owned(), id.to_owned())));
        self.add("network", action, &network.id.to_string(), attributes);
    }

    /// Adds an event for each network in which a container begins or ends.
    pub(crate) fn memberships(&self, container: &str, action: &str, addresses: &[HostAddress]) {
        for of_network in addresses.chunk_by(|a, b| a.network.id == b.network.id) {
            self.network(&of_network[0].network, action, Some(container));
        }
    }

    /// Adds an event about an image. `id` is what Docker reports: the ID of the image, or its name in a pull or push.
    pub(crate) fn image(&self, action: &str, id: &str, name: &str) {
        let attributes = BTreeMap::from([("name".to_owned(), name.to_owned())]);
        self.add("image", action, id, attributes);
    }

    /// Adds events that happen now, and sets their times.
    pub(crate) fn add_all(&self, mut events: Vec<Event>) {
        let mut state = self.state.lock();
        let (now_ns, mut time_ns) = (now().0.saturating_mul(1_000_000), state.last_ns);
        for event in &mut events {
            // The wall clock may stand still or jump back, but positions must grow.
            time_ns = now_ns.max(time_ns + 1);
            event.time_ns = time_ns;
        }
        let written = state.files.append(&events);
        if let (Err(error), false) = (&written, state.is_failing) {
            tracing::warn!(%error, "cannot write the events of this host to its data folder: clients that ask for the past will miss them");
        }
        state.is_failing = written.is_err();
        if state.is_failing {
            state.unwritten_ns = time_ns;
        }
        for event in events {
            if state.recent.len() >= RECENT_MAX {
                state.recent.pop_front();
            }
            state.recent.push_back(Arc::new(event));
        }
        state.last_ns = time_ns;
        drop(state);
        self.last.send_replace(time_ns);
    }

    /// Begins to read events: those after `since_ns`, or only new ones if it is 0.
    pub(crate) fn reader(self: &Arc<Self>, since_ns: u64) -> EventReader {
        let last = self.last.subscribe();
        let state = self.state.lock();
        let is_in_memory = state.recent.front().is_none_or(|event| event.time_ns <= since_ns);
        let position = if since_ns == 0 { state.last_ns } else { since_ns };
        let is_past = since_ns > 0 && !is_in_memory;
        let files = is_past.then(|| state.files.files());
        let (last_ns, mut kept_since_ns) = (state.last_ns, state.unwritten_ns);
        drop(state);
        let (mut past, mut follows_damage) = (VecDeque::new(), false);
        for (number, file) in files.into_iter().flatten().enumerate() {
            let (events, damage) = file.read::<Event>();
            // The older file exists only after a rotation, which may have replaced an even older one.
            if let Some(first) = events.first().filter(|_| number == 0 || follows_damage) {
                kept_since_ns = kept_since_ns.max(first.time_ns);
            }
            follows_damage = damage.is_some();
            if let Some(damage) = damage {
                tracing::warn!("a client misses some past events: {damage}");
            }
            past.extend(
                events
                    .into_iter()
                    .filter(|event| event.time_ns > since_ns)
                    .map(Arc::new),
            );
        }
        if follows_damage {
            kept_since_ns = last_ns;
        }
        EventReader {
            kept_since_ns: (is_past && kept_since_ns > since_ns).then_some(kept_since_ns),
            log: self.clone(),
            last,
            position,
            past,
        }
    }
}

impl EventReader {
    /// Returns the next event that has already happened.
    ///
    /// # Errors
    /// [`FellBehind`] if events after the last one of this client are neither in memory nor in the files.
    pub(crate) fn ready(&mut self) -> Result<Option<Arc<Event>>, FellBehind> {
        if let Some(event) = self.past.pop_front() {
            self.position = event.time_ns;
            return Ok(Some(event));
        }
        let state = self.log.state.lock();
        let next = state
            .recent
            .partition_point(|event| event.time_ns <= self.position);
        if next == 0 && state.recent.len() >= RECENT_MAX {
            let files = (state.unwritten_ns <= self.position).then(|| state.files.files());
            drop(state);
            self.past = stored_after(files.ok_or(FellBehind)?, self.position)?;
            return self.ready();
        }
        let event = state.recent.get(next).cloned();
        if let Some(event) = &event {
            self.position = event.time_ns;
        }
        Ok(event)
    }

    /// Waits until there may be a new event.
    pub(crate) async fn wait(&mut self) {
        // The sender lives as long as the log, which this reader keeps.
        let position = self.position;
        let _ = self.last.wait_for(|last| *last > position).await;
    }
}

/// Returns the events after `position`, which are at least one, if the files have all of them.
fn stored_after(
    files: impl IntoIterator<Item = SeriesFile>,
    position: u64,
) -> Result<VecDeque<Arc<Event>>, FellBehind> {
    let (mut later, mut reaches_back) = (VecDeque::new(), false);
    for file in files {
        let (events, None) = file.read::<Event>() else {
            return Err(FellBehind);
        };
        reaches_back |= events.first().is_some_and(|event| event.time_ns <= position);
        let events = events.into_iter().filter(|event| event.time_ns > position);
        later.extend(events.map(Arc::new));
    }
    (reaches_back && !later.is_empty())
        .then_some(later)
        .ok_or(FellBehind)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(log: &EventLog, id: &str) {
        log.add("container", "start", id, BTreeMap::new());
    }

    fn ids(reader: &mut EventReader) -> Vec<String> {
        std::iter::from_fn(|| reader.ready().expect("fast enough"))
            .map(|event| event.id.clone())
            .collect()
    }

    #[test]
    fn events_are_read_once_and_from_any_time_on() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("events");
        let log = EventLog::open(path.clone());
        add(&log, "a");
        let mut new = log.reader(0);
        add(&log, "b");
        add(&log, "c");
        assert_eq!(ids(&mut new), ["b", "c"]);
        assert_eq!(ids(&mut new), [""; 0]);
        assert_eq!(ids(&mut log.reader(1)), ["a", "b", "c"]);
        let second = log.reader(1).ready().unwrap().unwrap().time_ns;
        assert_eq!(ids(&mut log.reader(second)), ["b", "c"]);
        drop((log, new));
        let log = EventLog::open(path);
        add(&log, "d");
        assert_eq!(ids(&mut log.reader(second)), ["b", "c", "d"], "after a restart");
    }

    #[test]
    fn an_end_before_all_events_in_memory_is_not_told_again() {
        struct Ended;
        impl EventSubject for Ended {
            fn id_and_attributes(&self) -> (String, BTreeMap<String, String>) {
                ("ended".into(), BTreeMap::new())
            }
        }
        let folder = tempfile::tempdir().expect("a folder");
        let log = EventLog::open(folder.path().join("events"));
        add(&log, "first");
        assert!(!log.has_end(&Ended, 1, 2));
        (0..RECENT_MAX).for_each(|_| add(&log, "later"));
        assert!(log.has_end(&Ended, 1, 2) && !log.has_end(&Ended, 1, u64::MAX));
    }

    #[test]
    fn a_slow_reader_continues_in_the_files_and_is_told_if_they_lack_events() {
        let folder = tempfile::tempdir().expect("a folder");
        let log = EventLog::open(folder.path().join("events"));
        add(&log, "before");
        let (mut slow, mut slower) = (log.reader(0), log.reader(0));
        for _ in 0..=RECENT_MAX {
            add(&log, "a");
        }
        assert_eq!(ids(&mut slow), ["a"; RECENT_MAX + 1]);
        assert_eq!(ids(&mut log.reader(1)).len(), RECENT_MAX + 2);
        for _ in 0..20 {
            add(&log, &"x".repeat(1 << 20));
        }
        assert_eq!(slower.ready(), Err(FellBehind));
    }

    #[test]
    fn a_reader_learns_that_the_history_does_not_reach_back() {
        let folder = tempfile::tempdir().expect("a folder");
        let log = EventLog::open(folder.path().join("events"));
        add(&log, "first");
        assert_eq!(log.reader(1).kept_since_ns, None, "a young host has lost nothing");
        for _ in 0..20 {
            add(&log, &"x".repeat(1 << 20));
        }
        drop(log);
        let log = EventLog::open(folder.path().join("events"));
        let mut reader = log.reader(1);
        let oldest = reader.ready().unwrap().unwrap();
        assert!(oldest.id != "first");
        assert_eq!(reader.kept_since_ns, Some(oldest.time_ns));
        assert_eq!(log.reader(oldest.time_ns).kept_since_ns, None);
        std::fs::write(folder.path().join("events.1"), "damage").unwrap();
        assert!(log.reader(oldest.time_ns).kept_since_ns > Some(oldest.time_ns));
    }

    #[test]
    fn events_that_are_added_together_are_stored_with_positions_of_their_own() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("events");
        EventLog::open(path.clone()).add_all(vec![Event::default(); 3]);
        let (_, stored) = RecordSeries::open::<Event>(path);
        assert_eq!(stored.len(), 3);
        assert!(stored.is_sorted_by(|a, b| a.time_ns < b.time_ns));
    }
}
