//! Sends the long lists in assignments, the tasks of services and the peers, as parts that their digests name.
//!
//! The leader cuts and encodes a list once for all nodes. A node receives only the parts that its previous version of the
//! list lacks. The node keeps its parts between sessions, so a new leader sends little more than digests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use model::assignment::{AssignmentDiff, Peer, ServiceEndpoints};
use model::object::Key;
use model::{NodeId, ServiceId, TaskId};
use prost::Message;

use crate::convert::WireError;
use crate::dispatch as w;
use crate::shared_specs::SharedSpecs;

/// Length of a digest in bytes: the first half of the SHA-256 of a part.
const DIGEST_BYTES: usize = 16;
/// Average number of entries in a part. A part ends after each entry whose ID is a multiple of this number. IDs are
/// random, so a new or a removed entry does not move the ends of the other parts.
const PART_ENTRIES: u128 = 64;
/// Maximum size of a part in bytes, so that it fits into a frame. Only a part with a single entry may be larger.
const PART_BYTES: usize = 15_000;

type Digest = [u8; DIGEST_BYTES];
/// The subject of a list: the tasks of a service, or with `None` the peers.
type ListKey = Option<ServiceId>;

fn digests(bytes: &[u8]) -> &[Digest] {
    bytes.as_chunks().0
}

fn digest_of(data: &[u8]) -> Digest {
    digests(ring::digest::digest(&ring::digest::SHA256, data).as_ref())[0]
}

/// What the access of a service says about one of its tasks. It travels in the part of that task.
fn access_of(service: &ServiceEndpoints, task: TaskId) -> Option<w::ServiceAccess> {
    let port = service.access.exposed_ports.get(&task);
    let is_canary = service.access.canaries.contains(&task);
    let moved_ports = w::MovedPort::of(&service.access, task);
    let unfit = w::UnfitPorts::of(&service.access, task);
    let closed = w::ClosedPorts::of(&service.access, task);
    let has_ports = port.is_some() || unfit.is_some() || closed.is_some() || !moved_ports.is_empty();
    (is_canary || has_ports).then(|| w::ServiceAccess {
        closed_ports: Vec::from_iter(closed),
        moved_ports,
        unfit_ports: Vec::from_iter(unfit),
        canaries: Vec::from_iter(is_canary.then(|| task.to_string())),
        exposed_ports: BTreeMap::from_iter(port.map(|port| (task.to_string(), (*port).into()))),
        ..w::ServiceAccess::default()
    })
}

fn key_of(list: &w::PartList) -> Result<ListKey, WireError> {
    let id = Some(&list.service).filter(|id| !id.is_empty());
    id.map(|id| id.parse()).transpose().map_err(invalid)
}

fn part_list(key: ListKey, digests: Bytes) -> w::PartList {
    w::PartList {
        service: key.map(|id| id.to_string()).unwrap_or_default(),
        digests,
    }
}

fn invalid(error: impl std::fmt::Display) -> WireError {
    WireError {
        field: "lists",
        problem: format!("is invalid: {error}"),
    }
}

/// One version of a list, cut into encoded parts.
#[derive(Debug)]
pub struct CutList {
    key: ListKey,
    digests: Bytes,
    parts: Vec<Bytes>,
}

impl CutList {
    /// Cuts the endpoint information of a service.
    pub fn of_service(service: &ServiceEndpoints) -> Self {
        let mut head = w::ServiceEndpoints::from(service);
        let backends = std::mem::take(&mut head.backends).into_iter();
        let others = std::mem::take(&mut head.others).into_iter();
        let routes = head.access.as_mut().map(|access| {
            (access.canaries, access.exposed_ports, access.moved_ports) = Default::default();
            access.unfit_ports.clear();
            access.closed_ports.clear();
            std::mem::take(&mut access.routes)
        });
        let routes = routes.into_iter().flatten().map(|route| {
            let id = u128::from_le_bytes(digest_of(format!("{}{}", route.host, route.path).as_bytes()));
            let access = w::ServiceAccess {
                routes: vec![route],
                ..w::ServiceAccess::default()
            };
            (
                id,
                w::ServiceEndpoints {
                    access: Some(access),
                    ..w::ServiceEndpoints::default()
                },
            )
        });
        // The routes end with a part, so that a new task does not send them again.
        let end = (!service.access.routes.is_empty()).then(|| (0, w::ServiceEndpoints::default()));
        let entries = backends
            .map(|b| (vec![b], Vec::new()))
            .chain(others.map(|o| (Vec::new(), vec![o])));
        let tasks = service.tasks().zip(entries).map(|(backend, (backends, others))| {
            let access = access_of(service, backend.task);
            (
                backend.task.0,
                w::ServiceEndpoints {
                    backends,
                    others,
                    access,
                    ..w::ServiceEndpoints::default()
                },
            )
        });
        Self::new(Some(service.id), &head, routes.chain(end).chain(tasks))
    }

    /// Cuts the addresses of the nodes.
    pub fn of_peers(peers: &Arc<BTreeMap<NodeId, Peer>>) -> Self {
        let mut diff = AssignmentDiff::default();
        diff.update.peers = peers.clone();
        let entries = w::AssignmentsMessage::from(&diff).peers.into_iter();
        let entries = entries.map(|peer| w::AssignmentsMessage {
            peers: vec![peer],
            ..w::AssignmentsMessage::default()
        });
        let ids = peers.keys().map(|id| id.0);
        Self::new(None, &w::AssignmentsMessage::default(), ids.zip(entries))
    }

    /// Encoded messages that follow each other are one message, whose repeated fields have the entries of all of them.
    fn new<M: Message>(key: ListKey, head: &M, entries: impl Iterator<Item = (u128, M)>) -> Self {
        let (mut parts, mut digests) = (Vec::new(), Vec::new());
        let mut end = |open: &mut Vec<u8>| {
            if !open.is_empty() {
                digests.extend_from_slice(&digest_of(open));
                parts.push(Bytes::copy_from_slice(open));
                open.clear();
            }
        };
        let mut open = head.encode_to_vec();
        for (id, entry) in entries {
            let entry = entry.encode_to_vec();
            if open.len() + entry.len() > PART_BYTES {
                end(&mut open);
            }
            open.extend_from_slice(&entry);
            if id.is_multiple_of(PART_ENTRIES) {
                end(&mut open);
            }
        }
        end(&mut open);
        Self {
            key,
            digests: digests.into(),
            parts,
        }
    }
}

/// The lists that one node holds, as the leader knows them.
#[derive(Debug, Default)]
pub struct SentLists(BTreeMap<ListKey, Bytes>);

impl SentLists {
    /// Begins with the lists that a node holds from an earlier session. A malformed list counts as missing.
    pub fn new(held: Vec<w::PartList>) -> Self {
        let readable = |list: w::PartList| Some((key_of(&list).ok()?, list.digests));
        Self(held.into_iter().filter_map(readable).collect())
    }

    /// Adds everything to `message` that the node needs to hold exactly the lists in `wanted`. A `full` message names every
    /// list, another message only the changed ones.
    pub fn update(&mut self, wanted: &[Arc<CutList>], full: bool, message: &mut w::AssignmentsMessage) {
        let mut before = std::mem::take(&mut self.0);
        for list in wanted {
            self.0.insert(list.key, list.digests.clone());
            let held = before.remove(&list.key);
            let is_same = held.as_ref() == Some(&list.digests);
            if full || !is_same {
                message.lists.push(part_list(list.key, list.digests.clone()));
            }
            if is_same {
                continue;
            }
            let held: BTreeSet<&Digest> = held.iter().flat_map(|held| digests(held)).collect();
            for (digest, data) in digests(&list.digests).iter().zip(&list.parts) {
                if !held.contains(digest) {
                    message.parts.push(w::Part {
                        digest: list.digests.slice_ref(digest),
                        data: data.clone(),
                    });
                }
            }
        }
        if !full {
            let gone = before.into_keys().flatten().map(Key::Service);
            message.removed.extend(gone.map(crate::types::Key::from));
        }
    }
}

/// The parts that this node holds. They outlive a session.
#[derive(Debug, Default)]
pub struct HeldParts {
    lists: BTreeMap<ListKey, Vec<(Digest, Bytes)>>,
    /// Parts of the message whose frames are arriving.
    arrived: BTreeMap<Digest, Bytes>,
    /// Lists that this message has named so far.
    named: BTreeSet<ListKey>,
    /// The specs in the frames of this message so far.
    specs: SharedSpecs,
}

impl HeldParts {
    /// Begins a new stream of assignments. Returns the request for it, which names the parts that this node holds.
    pub fn request(&mut self, session: String) -> w::AssignmentsRequest {
        self.arrived.clear();
        self.named.clear();
        self.specs = SharedSpecs::default();
        let held = self.lists.iter().map(|(key, parts)| {
            let digests: Vec<u8> = parts.iter().flat_map(|(digest, _)| *digest).collect();
            part_list(*key, digests.into())
        });
        w::AssignmentsRequest {
            session,
            takes_parts: true,
            held: held.collect(),
        }
    }

    /// Reads the next frame of the stream, with or without parts.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed, or names a part that this node lacks. All parts are forgotten then, so the
    /// next stream brings everything.
    pub fn read(&mut self, frame: w::AssignmentsMessage) -> Result<AssignmentDiff, WireError> {
        self.expand(frame).inspect_err(|_| *self = Self::default())
    }

    fn expand(&mut self, mut frame: w::AssignmentsMessage) -> Result<AssignmentDiff, WireError> {
        for part in std::mem::take(&mut frame.parts) {
            let digest = Digest::try_from(&part.digest[..]).map_err(invalid)?;
            // The received bytes share their memory with the whole frame.
            self.arrived.insert(digest, Bytes::copy_from_slice(&part.data));
        }
        for list in std::mem::take(&mut frame.lists) {
            self.replace(&list, &mut frame)?;
        }
        let tasks = std::mem::take(&mut frame.tasks).into_iter();
        let tasks = tasks.map(|task| self.specs.read_task(task, |_| None).map(|task| (task.id, task)));
        let tasks = tasks.collect::<Result<_, _>>()?;
        if !frame.more {
            self.specs = SharedSpecs::default();
            self.arrived.clear();
            let named = std::mem::take(&mut self.named);
            self.lists.retain(|key, _| !frame.full || named.contains(key));
        }
        let mut diff = AssignmentDiff::try_from(frame)?;
        diff.update.tasks = tasks;
        for service in &diff.remove_services {
            self.lists.remove(&Some(*service));
        }
        Ok(diff)
    }

    /// Stores the new version of a list, and writes its content to the fields that `frame` has for it.
    fn replace(&mut self, list: &w::PartList, frame: &mut w::AssignmentsMessage) -> Result<(), WireError> {
        let key = key_of(list)?;
        let mut before: BTreeMap<Digest, Bytes> = self.lists.remove(&key).into_iter().flatten().collect();
        let (mut parts, mut content) = (Vec::new(), Vec::new());
        for digest in digests(&list.digests) {
            let kept = before.remove(digest);
            // A difference contains a whole service, but only the changed peers.
            let is_known = kept.is_some() && key.is_none() && !frame.full;
            let data = kept.or_else(|| self.arrived.remove(digest));
            let data = data.ok_or_else(|| invalid("it names a part that this node has not received"))?;
            if !is_known {
                content.extend_from_slice(&data);
            }
            parts.push((*digest, data));
        }
        self.lists.insert(key, parts);
        self.named.insert(key);
        if key.is_some() {
            let service = w::ServiceEndpoints::decode(Bytes::from(content)).map_err(invalid)?;
            frame.services.push(service);
            return Ok(());
        }
        let peers_in =
            |bytes: &[u8]| w::AssignmentsMessage::decode(Bytes::copy_from_slice(bytes)).map(|m| m.peers);
        let peers = peers_in(&content).map_err(invalid)?;
        let staying: BTreeSet<&String> = peers.iter().map(|peer| &peer.node_id).collect();
        for dropped in before.values().filter(|_| !frame.full) {
            let ids = peers_in(dropped).map_err(invalid)?.into_iter().map(|p| p.node_id);
            frame.removed_peers.extend(ids.filter(|id| !staying.contains(id)));
        }
        frame.peers.extend(peers);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use model::assignment::{AssignmentSet, Backend};
    use model::spec::EndpointMode;

    use super::*;

    /// Assignments with one service. The numbers are the IDs of its backends, of its other tasks, and of the peers.
    fn set(service: u128, backends: &[u128], others: &[u128], peers: &[u128]) -> AssignmentSet {
        let backend = |id: &u128| Backend {
            task: TaskId(*id),
            node: Some(NodeId(*id)),
            name: format!("web.{id}"),
            hostname: String::new(),
            addresses: Vec::new(),
            earlier: Vec::new(),
            is_early: false,
        };
        let service = ServiceEndpoints {
            id: ServiceId(service),
            name: "web".into(),
            stack: String::new(),
            is_single: false,
            mode: EndpointMode::Vip,
            networks: Vec::new(),
            ports: Vec::new(),
            backends: backends.iter().map(backend).collect(),
            others: others.iter().map(backend).collect(),
            encrypted: Vec::new(),
            gone: false,
            access: Default::default(),
        };
        let peer = |id: &u128| (NodeId(*id), Peer::default());
        AssignmentSet {
            services: [(service.id, Arc::new(service))].into(),
            peers: Arc::new(peers.iter().map(peer).collect()),
            ..AssignmentSet::default()
        }
    }

    fn message(sent: &mut SentLists, set: &AssignmentSet, full: bool) -> w::AssignmentsMessage {
        let services = set.services.values().map(|s| CutList::of_service(s));
        let lists = services.chain([CutList::of_peers(&set.peers)]);
        let mut message = w::AssignmentsMessage {
            full,
            ..w::AssignmentsMessage::default()
        };
        sent.update(&lists.map(Arc::new).collect::<Vec<_>>(), full, &mut message);
        message
    }

    #[test]
    fn a_node_gets_only_the_parts_that_it_lacks_and_reads_whole_lists() {
        let all: Vec<u128> = (1..=640).collect();
        let without = |gone: u128| all.iter().copied().filter(|id| *id != gone).collect::<Vec<_>>();
        let odd: Vec<u128> = (0..400).map(|id| id * 2 + 1).collect();
        let (less, joined) = (without(100), without(128));
        let (mut node, mut sent) = (HeldParts::default(), SentLists::default());
        let mut known = AssignmentSet::default();
        for (name, is_new_session, wanted, parts) in [
            ("the first session", true, set(1, &all, &[], &all), 20),
            ("no change", false, set(1, &all, &[], &all), 0),
            ("a new leader", true, set(1, &all, &[], &all), 0),
            ("a task stops", false, set(1, &less, &[100], &all), 2),
            ("a node leaves", false, set(1, &less, &[100], &less), 1),
            ("changes between two leaders", true, set(1, &all, &[], &all), 2),
            ("the end of a part leaves", false, set(1, &all, &[], &joined), 1),
            (
                "another service, without ends",
                false,
                set(2, &odd, &[], &joined),
                2,
            ),
            ("the first service again", true, set(1, &all, &[], &joined), 10),
            ("no tasks and no peers", false, set(1, &[], &[], &[]), 1),
        ] {
            if is_new_session {
                sent = SentLists::new(node.request(String::new()).held);
                known = AssignmentSet::default();
            }
            let message = message(&mut sent, &wanted, is_new_session);
            assert_eq!(message.parts.len(), parts, "{name}");
            assert!(message.parts.iter().all(|p| p.data.len() <= PART_BYTES), "{name}");
            assert_eq!(message.lists.is_empty(), name == "no change", "{name}");
            let diff = node.read(message).unwrap();
            known.services.extend(diff.update.services);
            known.services.retain(|id, _| !diff.remove_services.contains(id));
            let peers = Arc::make_mut(&mut known.peers);
            peers.extend((*diff.update.peers).clone());
            peers.retain(|id, _| !diff.remove_peers.contains(id));
            assert_eq!(known, wanted, "{name}");
            assert_eq!((node.lists.len(), node.arrived.len()), (2, 0), "{name}");
        }
    }

    #[test]
    fn one_change_among_many_routes_and_tasks_sends_one_part() {
        let tasks: Vec<u128> = (1..=640).collect();
        let mut wanted = set(1, &tasks, &[], &[]);
        let (mut node, mut sent) = (HeldParts::default(), SentLists::default());
        type Change = fn(&mut model::assignment::ServiceAccess);
        let changes: [(Change, bool); 5] = [
            (
                |access| {
                    let route = |n| model::spec::Route {
                        host: format!("h{n}.test"),
                        ..Default::default()
                    };
                    access.routes = (0..1_000).map(route).collect();
                    access.allow_from = Some(Vec::new());
                },
                true,
            ),
            (|access| access.routes[500].sticky = true, false),
            (|access| access.exposed_ports.extend([(TaskId(1), 8080)]), false),
            (
                |access| {
                    access.moved_ports.extend([(
                        TaskId(1),
                        BTreeMap::from([(model::spec::TaskPort::plain(81), Default::default())]),
                    )])
                },
                false,
            ),
            (|access| access.canaries.extend([TaskId(300)]), false),
        ];
        for (change, is_first) in changes {
            change(&mut Arc::make_mut(wanted.services.get_mut(&ServiceId(1)).unwrap()).access);
            let message = message(&mut sent, &wanted, is_first);
            assert_eq!(message.parts.len() > 1, is_first);
            assert!(is_first || message.parts[0].data.len() < 8_000);
            assert_eq!(node.read(message).unwrap().update.services, wanted.services);
        }
    }

    #[test]
    fn a_broken_stream_an_older_leader_and_a_missing_part_leave_no_wrong_parts() {
        let (one, other) = (set(1, &[1], &[], &[1]), set(1, &[2], &[], &[2]));
        let resume = |node: &mut HeldParts, set: &AssignmentSet| {
            let mut sent = SentLists::new(node.request(String::new()).held);
            message(&mut sent, set, true)
        };
        let mut node = HeldParts::default();
        let first = resume(&mut node, &one);
        node.read(first).unwrap();

        // The stream breaks after the list of the service, and before that of the peers.
        let mut half = resume(&mut node, &other);
        half.lists.truncate(1);
        half.more = true;
        node.read(half).unwrap();
        let rest = resume(&mut node, &other);
        assert_eq!(rest.parts.len(), 1);
        assert_eq!(node.read(rest).unwrap().update, other);

        let mut lacking = resume(&mut node, &one);
        lacking.parts.pop();
        assert!(node.read(lacking).is_err());
        let again = resume(&mut node, &one);
        assert_eq!(again.parts.len(), 2);
        node.read(again).unwrap();

        let without_parts = w::AssignmentsMessage {
            full: true,
            ..w::AssignmentsMessage::from(&AssignmentDiff {
                update: other.clone(),
                ..AssignmentDiff::default()
            })
        };
        assert_eq!(node.read(without_parts).unwrap().update, other);
        assert_eq!(node.request(String::new()).held, []);
    }
}
