//! Counts the connections of each worker and of each client address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use ingress_core::counted_address;
use parking_lot::Mutex;

use crate::postgres::PostgresSessions;

/// The open client connections of the process.
pub(crate) struct Admissions {
    by_worker: Vec<AtomicUsize>,
    by_address: Mutex<HashMap<IpAddr, (usize, Arc<AddressLoad>)>>,
    pub(crate) refused: AtomicU64,
}

/// What all connections of one address share.
#[derive(Default)]
pub(crate) struct AddressLoad {
    pub(crate) requests: AtomicUsize,
    /// An address has one password checked at a time, so its guesses delay other clients by one check at most.
    pub(crate) password_turn: tokio::sync::Mutex<()>,
    pub(crate) postgres: PostgresSessions,
}

/// The place of one connection. Dropping it frees the place.
pub(crate) struct ConnectionPermit {
    admissions: Arc<Admissions>,
    key: IpAddr,
    pub(crate) worker: usize,
    pub(crate) load: Arc<AddressLoad>,
    /// The most connections and requests of this address.
    pub(crate) limit: usize,
}

impl Admissions {
    pub(crate) fn new(workers: usize) -> Self {
        let by_worker = (0..workers).map(|_| AtomicUsize::new(0)).collect();
        Self {
            by_worker,
            by_address: Mutex::default(),
            refused: AtomicU64::new(0),
        }
    }

    pub(crate) fn connections(&self) -> usize {
        self.by_worker.iter().map(|count| count.load(Relaxed)).sum()
    }

    /// Gives a connection to the worker with the fewest, unless its address already has `limit` connections.
    pub(crate) fn admit(self: &Arc<Self>, address: IpAddr, limit: usize) -> Option<ConnectionPermit> {
        let worker = (0..self.by_worker.len()).min_by_key(|worker| self.by_worker[*worker].load(Relaxed))?;
        self.admit_at(worker, address, limit)
    }

    fn admit_at(self: &Arc<Self>, worker: usize, address: IpAddr, limit: usize) -> Option<ConnectionPermit> {
        let (key, mut by_address) = (counted_address(address), self.by_address.lock());
        let (connections, load) = by_address.entry(key).or_default();
        if *connections >= limit {
            self.refused.fetch_add(1, Relaxed);
            return None;
        }
        *connections += 1;
        self.by_worker[worker].fetch_add(1, Relaxed);
        Some(ConnectionPermit {
            admissions: self.clone(),
            key,
            worker,
            load: load.clone(),
            limit,
        })
    }
}

impl ConnectionPermit {
    /// Returns a place at the same worker for the client of a balancer, unless that client already has `limit` connections.
    pub(crate) fn for_client(&self, address: IpAddr, limit: usize) -> Option<Self> {
        self.admissions.admit_at(self.worker, address, limit)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut by_address = self.admissions.by_address.lock();
        match by_address.get_mut(&self.key) {
            Some((connections @ 2.., _)) => *connections -= 1,
            _ => drop(by_address.remove(&self.key)),
        }
        self.admissions.by_worker[self.worker].fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_an_ipv4_address_or_an_ipv6_subnet() {
        let admissions = Arc::new(Admissions::new(2));
        let addresses = [
            "1.1.1.1",
            "::ffff:1.1.1.1",
            "::ffff:1.1.1.2",
            "fd00::1",
            "fd00::2",
            "fd00:0:0:1::1",
        ];
        let permits = addresses.map(|address| admissions.admit(address.parse().unwrap(), 1));
        let workers = permits
            .each_ref()
            .map(|permit| permit.as_ref().map(|permit| permit.worker));
        assert_eq!(workers, [Some(0), None, Some(1), Some(0), None, Some(1)]);
        drop(permits);
        assert_eq!(
            (admissions.connections(), admissions.by_address.lock().len()),
            (0, 0)
        );
    }
}
