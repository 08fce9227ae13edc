//! Keeps the long lists in assignments in their encoded form, once for all nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use model::assignment::{AssignmentSet, Peer, ServiceEndpoints};
use model::{NodeId, ServiceId};
use proto::parts::CutList;

/// A list in parts, and the object from which it was cut. An unchanged view stays the same object in memory.
type CutFrom<T> = (Weak<T>, Arc<CutList>);

/// The newest version of each list that a node has needed.
#[derive(Default)]
pub(super) struct SharedLists {
    services: BTreeMap<ServiceId, CutFrom<ServiceEndpoints>>,
    peers: Option<CutFrom<BTreeMap<NodeId, Peer>>>,
}

impl SharedLists {
    /// Returns the lists in the assignments of a node.
    pub(super) fn of(&mut self, set: &AssignmentSet) -> Vec<Arc<CutList>> {
        let mut lists = Vec::with_capacity(set.services.len() + 1);
        for (id, view) in &set.services {
            let cut = || (Arc::downgrade(view), Arc::new(CutList::of_service(view)));
            let known = self.services.entry(*id).or_insert_with(cut);
            if !is_cut_from(known, view) {
                *known = cut();
            }
            lists.push(known.1.clone());
        }
        let known = self.peers.as_ref().filter(|known| is_cut_from(known, &set.peers));
        let known = known.map(|known| known.1.clone());
        let peers = known.unwrap_or_else(|| Arc::new(CutList::of_peers(&set.peers)));
        // A node without networks gets at most its own entry, which no other node needs.
        if set.peers.len() > 1 {
            self.peers = Some((Arc::downgrade(&set.peers), peers.clone()));
        }
        lists.push(peers);
        lists
    }

    /// Forgets the lists of services whose views no longer exist.
    pub(super) fn forget_unused(&mut self) {
        self.services.retain(|_, (view, _)| view.strong_count() > 0);
    }
}

/// A `Weak` keeps the address of its object from being used again, so equal addresses mean the same object.
fn is_cut_from<T>(known: &CutFrom<T>, object: &Arc<T>) -> bool {
    std::ptr::eq(known.0.as_ptr(), Arc::as_ptr(object))
}
