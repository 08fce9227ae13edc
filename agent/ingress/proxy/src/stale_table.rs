//! Finds out whether the table of a proxy without a daemon leads nowhere, for example because a rollout has replaced all tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The most backends that one check calls, so that it takes few descriptors from the clients.
const MAX_CALLED: usize = 64;

/// The addresses of the backends of pools, by the key of the pool.
pub(crate) type PoolAddresses = BTreeMap<String, Vec<SocketAddr>>;

/// Connects to the backends of pools whose requests have failed. Returns the addresses that have accepted within `limit`, and
/// whether one of the pools has none of them.
///
/// A balancer sends no requests to an unfit node, so only these connections can show that a backend is back.
pub(crate) async fn call_backends(failed: PoolAddresses, limit: Duration) -> (BTreeSet<SocketAddr>, bool) {
    let (mut calls, mut called) = (JoinSet::new(), Vec::new());
    for mut addresses in failed.into_values() {
        addresses.truncate(MAX_CALLED);
        if calls.len() + addresses.len() > MAX_CALLED {
            break;
        }
        for address in addresses.iter().copied() {
            calls.spawn(async move {
                let socket = tokio::time::timeout(limit, TcpStream::connect(address)).await;
                matches!(socket, Ok(Ok(_))).then_some(address)
            });
        }
        called.push(addresses);
    }
    let accepted = BTreeSet::from_iter(calls.join_all().await.into_iter().flatten());
    let is_lost = |pool: &Vec<SocketAddr>| !pool.iter().any(|address| accepted.contains(address));
    let has_lost_pool = called.iter().any(is_lost);
    (accepted, has_lost_pool)
}
