//! The Watch call: it sends all objects of the selected kinds first, and then each committed change.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use manager_core::access::Sight;
use manager_core::{Changes, State};
use model::ServiceId;
use model::access::Rights;
use model::object::Object;
use proto::control::{WatchEvent, WatchRequest};
use proto::types;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::reads::service_named;
use super::shown::{for_reply, too_many};
use super::{dependencies, filter, kind_of};
use crate::dispatcher::ResponseStream;
use crate::raft::{Log, LogEvent, Subscription};

/// Maximum number of events that wait for a slow client. A client that is too slow to get every event gets all objects
/// again.
const EVENTS_QUEUED: usize = 64;

/// Selects the objects that a client wants to watch.
struct WatchSelection {
    /// Kinds of objects to watch. An empty list means all kinds.
    kinds: Vec<types::Kind>,
    /// If there are any, only these services and their tasks are watched.
    services: BTreeSet<ServiceId>,
    /// Whether an event says only that something has changed.
    is_bare: bool,
    /// Whether the client reads tasks that name the spec of another task.
    shares_specs: bool,
    /// The gateway ends the stream when the user loses one of them.
    rights: Rights,
    /// The services of the user that were removed during the stream and still have tasks. The state no longer knows their stack.
    removed: BTreeSet<ServiceId>,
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
        // Only a watch that names these kinds gets them.
        let is_opt_in = [types::Kind::Stack, types::Kind::Certificate, types::Kind::Issuers].contains(&kind);
        let of_all = self.kinds.is_empty() && !is_opt_in;
        of_service && !object.is_earlier() && (of_all || self.kinds.contains(&kind))
    }

    fn shown(&self, sight: Sight<'_>, objects: &[Object]) -> Result<Vec<types::Object>, Status> {
        let shown = for_reply(sight, objects, self.shares_specs);
        if shown.len() < objects.len() {
            return Err(too_many(objects.len()));
        }
        Ok(shown)
    }

    fn snapshot(&self, state: &State) -> Result<WatchEvent, Status> {
        let (sight, mut kinds) = (Sight::new(state, &self.rights), self.kinds.clone());
        if self.is_bare {
            kinds.clear();
        } else if kinds.is_empty() {
            kinds.push(types::Kind::Cluster);
            let others = model::object::Kind::ALL
                .iter()
                .map(|kind| types::Kind::from(*kind));
            kinds.extend(others.filter(|kind| *kind != types::Kind::Volume));
        }
        let objects = kinds
            .iter()
            .flat_map(|kind| filter::all(sight, *kind))
            .filter(|o| self.takes(o));
        Ok(WatchEvent {
            index: state.index(),
            snapshot: true,
            changed: self.shown(sight, &objects.collect::<Vec<_>>())?,
            removed: Vec::new(),
        })
    }

    /// Updates [`Self::removed`]. `state` may be newer than the changes.
    fn note_removed(&mut self, state: &State, changes: &Changes) {
        let sight = Sight::new(state, &self.rights);
        if sight.sees_all() {
            return;
        }
        for object in changes.items.iter().filter_map(|change| change.before.as_ref()) {
            if let Object::Service(service) = object
                && state.service(service.id).is_none()
                && sight.sees(object)
            {
                self.removed.insert(service.id);
            }
        }
    }

    fn changes(&mut self, state: &State, changes: &Changes) -> Option<Result<WatchEvent, Status>> {
        self.note_removed(state, changes);
        let sight = Sight::new(state, &self.rights);
        let takes = |object: &Object| {
            let was_own = matches!(object, Object::Task(task) if self.removed.contains(&task.service));
            self.takes(object) && (was_own || sight.sees(object))
        };
        let (mut changed, mut removed) = (Vec::new(), Vec::new());
        for change in &changes.items {
            match (&change.before, &change.after) {
                (_, Some(after)) if takes(after) => changed.push(after.clone()),
                (Some(before), after) if takes(before) && after.as_ref().is_none_or(Object::is_earlier) => {
                    removed.push(change.key.into());
                }
                _ => {}
            }
        }
        let again =
            (self.services.iter()).flat_map(|id| dependencies::with_changed_reason(state, changes, *id));
        changed.extend(again.filter(takes));
        if state.index() == changes.index {
            (self.removed).retain(|id| state.tasks_of_service(*id).next().is_some());
        }
        if changed.is_empty() && removed.is_empty() {
            return None;
        }
        if self.is_bare {
            (changed, removed) = (Vec::new(), Vec::new());
        }
        Some(self.shown(sight, &changed).map(|changed| WatchEvent {
            index: changes.index,
            snapshot: false,
            changed,
            removed,
        }))
    }
}

/// Starts a stream of events for a client. The stream ends when the client disconnects or the Raft log is closed.
pub(super) fn start(
    log: &Arc<Log>,
    sight: Sight<'_>,
    request: &WatchRequest,
) -> Result<ResponseStream<WatchEvent>, Status> {
    let kinds = (request.kinds.iter().map(|kind| kind_of(*kind))).collect::<Result<_, _>>()?;
    let named = Some(&request.service).filter(|reference| !reference.is_empty());
    let named = named.map(|reference| service_named(sight, reference).map(|service| service.id));
    let more = (request.services.iter()).map(|reference| {
        (reference.parse()).or_else(|_| service_named(sight, reference).map(|service| service.id))
    });
    let wanted = WatchSelection {
        kinds,
        services: named.into_iter().chain(more).collect::<Result<_, _>>()?,
        is_bare: request.without_objects,
        shares_specs: request.shares_specs,
        rights: sight.rights.clone(),
        removed: BTreeSet::new(),
    };
    let (send, stream) = mpsc::channel(EVENTS_QUEUED);
    let (state, subscription) = log.read_and_subscribe();
    // A weak reference, because a watching client must not keep a closed log in memory.
    tokio::spawn(follow(Arc::downgrade(log), state, subscription, wanted, send));
    Ok(ReceiverStream::new(stream))
}

async fn follow(
    log: Weak<Log>,
    first: Arc<State>,
    mut subscription: Subscription,
    mut wanted: WatchSelection,
    send: mpsc::Sender<Result<WatchEvent, Status>>,
) {
    let mut next = Some(wanted.snapshot(&first));
    drop(first);
    loop {
        if let Some(event) = next
            && send.send(event).await.is_err()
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
