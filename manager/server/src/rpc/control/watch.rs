//! The Watch call: it sends all objects of the selected kinds first, and then each committed change.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use manager_core::{Changes, State};
use model::ServiceId;
use model::object::Object;
use proto::control::WatchEvent;
use proto::types;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{dependencies, filter, without_secrets};
use crate::dispatcher::ResponseStream;
use crate::raft::{Log, LogEvent, Subscription};

/// Maximum number of events that wait for a slow client. A client that is too slow to get every event gets all objects
/// again.
const EVENTS_QUEUED: usize = 64;

/// Selects the objects that a client wants to watch.
pub(super) struct WatchSelection {
    /// Kinds of objects to watch. An empty list means all kinds.
    pub(super) kinds: Vec<types::Kind>,
    /// If there are any, only these services and their tasks are watched.
    pub(super) services: BTreeSet<ServiceId>,
}

impl WatchSelection {
    fn takes(&self, object: &Object) -> bool {
        let kind = types::Key::from(object.key()).kind();
        let of_service = match object {
            _ if self.services.is_empty() => true,
            Object::Service(service) => self.services.contains(&service.id),
            Object::Task(task) => self.services.contains(&task.service),
            _ => false,
        };
        // Older clients, which ask for all kinds, cannot read these kinds.
        let is_new = [types::Kind::Stack, types::Kind::Certificate, types::Kind::Issuers].contains(&kind);
        let of_all = self.kinds.is_empty() && !is_new;
        of_service && !object.is_earlier() && (of_all || self.kinds.contains(&kind))
    }

    fn snapshot(&self, state: &State) -> WatchEvent {
        let mut kinds = self.kinds.clone();
        if kinds.is_empty() {
            kinds.push(types::Kind::Cluster);
            let others = model::object::Kind::ALL
                .iter()
                .map(|kind| types::Kind::from(*kind));
            kinds.extend(others.filter(|kind| *kind != types::Kind::Volume));
        }
        let objects = kinds
            .iter()
            .flat_map(|kind| filter::all(state, *kind))
            .filter(|o| self.takes(o));
        WatchEvent {
            index: state.index(),
            snapshot: true,
            changed: objects.map(|o| client_view(state, &o)).collect(),
            removed: Vec::new(),
        }
    }

    fn changes(&self, state: &State, changes: &Changes) -> Option<WatchEvent> {
        let mut event = WatchEvent {
            index: changes.index,
            ..WatchEvent::default()
        };
        for change in &changes.items {
            match (&change.before, &change.after) {
                (_, Some(after)) if self.takes(after) => event.changed.push(client_view(state, after)),
                (Some(before), after)
                    if self.takes(before) && after.as_ref().is_none_or(Object::is_earlier) =>
                {
                    event.removed.push(change.key.into())
                }
                _ => {}
            }
        }
        let again =
            (self.services.iter()).flat_map(|id| dependencies::with_changed_reason(state, changes, *id));
        event
            .changed
            .extend(again.filter(|o| self.takes(o)).map(|o| client_view(state, &o)));
        (!event.changed.is_empty() || !event.removed.is_empty()).then_some(event)
    }
}

/// Converts an object to a message for clients, and adds the reason if the object waits for another service.
fn client_view(state: &State, object: &Object) -> types::Object {
    let mut object = without_secrets(object);
    dependencies::add_reason(state, &mut object);
    object
}

/// Starts a stream of events for a client. The stream ends when the client disconnects or the Raft log is closed.
pub(super) fn start(log: &Arc<Log>, wanted: WatchSelection) -> ResponseStream<WatchEvent> {
    let (send, stream) = mpsc::channel(EVENTS_QUEUED);
    let subscription = log.subscribe();
    // A weak reference, because a watching client must not keep a closed log in memory.
    tokio::spawn(follow(Arc::downgrade(log), subscription, wanted, send));
    ReceiverStream::new(stream)
}

async fn follow(
    log: Weak<Log>,
    mut subscription: Subscription,
    wanted: WatchSelection,
    send: mpsc::Sender<Result<WatchEvent, Status>>,
) {
    let mut next = Some(wanted.snapshot(&subscription.state));
    loop {
        if let Some(event) = next
            && send.send(Ok(event)).await.is_err()
        {
            return;
        }
        next = tokio::select! {
            event = subscription.next() => match event {
                Some(LogEvent::Applied(changes)) => log.upgrade().and_then(|log| wanted.changes(&log.read(), &changes)),
                Some(LogEvent::Replaced) => log.upgrade().map(|log| wanted.snapshot(&log.read())),
                None => return,
            },
            () = send.closed() => return,
        };
    }
}
