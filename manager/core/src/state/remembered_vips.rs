//! An index of the virtual addresses in the histories of stacks. A removed service may return to its address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use model::object::{Object, Stack};
use model::{NetworkId, ServiceId, StackId};

use super::{State, replace_keys};

/// An address, the service that had it, and the stack that remembers this.
pub(super) type RememberedVip = (NetworkId, IpAddr, ServiceId, StackId);

fn vips_in(stack: &Stack) -> BTreeSet<RememberedVip> {
    let mut all = BTreeSet::new();
    for object in stack.history.iter().flat_map(|revision| &revision.before) {
        if let Object::Service(old) = object {
            let vips = old.endpoint.vips.iter();
            all.extend(vips.map(|(network, address)| (*network, *address, old.id, stack.id)));
        }
    }
    all
}

impl State {
    /// Updates the index. Call this before the record of the stack is replaced or removed.
    pub(super) fn index_vips(&mut self, id: StackId, new: Option<&Stack>) {
        let old = self.stacks.get(&id).map(|old| &**old);
        if old.map(|stack| &stack.history) != new.map(|stack| &stack.history) {
            let [was, is] = [old, new].map(|stack| stack.map(vips_in).unwrap_or_default());
            replace_keys(&was, &is, &mut self.remembered_vips);
        }
    }

    /// Whether the history of a stack has an address of this network.
    pub fn remembers_vips(&self, network: NetworkId) -> bool {
        let first = (
            network,
            IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            ServiceId(0),
            StackId(0),
        );
        self.remembered_vips
            .range(first..)
            .next()
            .is_some_and(|(of, ..)| *of == network)
    }

    /// Whether a removed service may return to this address.
    pub fn address_is_awaited(&self, network: NetworkId, address: IpAddr) -> bool {
        let key = |id: u128| (network, address, ServiceId(id), StackId(id));
        let mut holders = self.remembered_vips.range(key(0)..=key(u128::MAX));
        holders.any(|(_, _, service, _)| self.service(*service).is_none())
    }
}
