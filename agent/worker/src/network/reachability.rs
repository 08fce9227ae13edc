//! Checks by probes which other hosts can be reached over the container network. If a host does not answer, its tasks
//! get no connections, as long as other tasks can receive them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_core::peer_probes::{self, OverlayPath, PeerProbes};
use model::NodeId;
use net::{Dataplane, Probe};
use parking_lot::Mutex;

use super::apply::TaskNetwork;
use crate::clock::boottime;
use causes::chain;

/// The result of the probes: which nodes do not answer.
pub(crate) struct Reachability {
    plane: Dataplane,
    network: Arc<TaskNetwork>,
    /// Nodes that do not answer. `None` before the first probe, and while the agent cannot send probes.
    unreached: Mutex<Option<BTreeSet<NodeId>>>,
}

impl Reachability {
    pub(super) fn new(plane: Dataplane, network: Arc<TaskNetwork>) -> Self {
        Self {
            plane,
            network,
            unreached: Mutex::default(),
        }
    }

    /// Nodes that do not answer over the container network. `None` if no probe has had a result yet.
    pub(crate) fn unreached(&self) -> Option<BTreeSet<NodeId>> {
        self.unreached.lock().clone()
    }

    /// Probes other hosts at regular intervals, and stores which nodes do not answer. The heartbeats report them to the
    /// managers.
    pub(super) async fn probe_peers(&self) {
        let (mut probes, mut small_only, mut has_failed) = (PeerProbes::default(), BTreeSet::new(), false);
        let mut round = 0u32;
        loop {
            tokio::time::sleep(peer_probes::PROBE_EVERY).await;
            round = round.wrapping_add(1);
            let sizes: &[bool] = if round.is_multiple_of(peer_probes::LARGE_PROBE_EVERY) {
                &[false, true]
            } else {
                &[false]
            };
            let paths = self.network.paths();
            let wanted = paths.keys().flat_map(|path| {
                sizes.iter().map(|large| Probe {
                    host: path.host,
                    encrypted: path.encrypted,
                    large: *large,
                })
            });
            let answered = match self
                .plane
                .probe_peers(wanted.collect(), peer_probes::ANSWER_LIMIT)
                .await
            {
                Ok(answered) => answered,
                Err(error) => {
                    // Results of earlier probes say nothing about the present.
                    *self.unreached.lock() = None;
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(
                            "cannot send probes to other hosts, so this host does not notice unreachable ones: {}",
                            chain(&error)
                        );
                    }
                    continue;
                }
            };
            let now = boottime();
            let path = |p: Probe| OverlayPath {
                host: p.host,
                encrypted: p.encrypted,
            };
            let answered = answered.into_iter().map(|p| (path(p), p.large)).collect();
            probes.take(&paths.keys().copied().collect(), &answered, now);
            let now_small_only = probes.small_packets_only(now);
            for path in now_small_only.difference(&small_only) {
                tracing::warn!(
                    "large packets to the host {} are lost, because a device on the way accepts only smaller ones: set the MTU of \
                     this host's network interface to the size that passes",
                    path.host
                );
            }
            small_only = now_small_only;
            self.note_unreached(probes.unreached(now), &paths).await;
        }
    }

    async fn note_unreached(&self, unreached: BTreeSet<OverlayPath>, paths: &BTreeMap<OverlayPath, NodeId>) {
        let nodes = unreached.iter().filter_map(|path| paths.get(path).copied());
        *self.unreached.lock() = Some(nodes.collect());
        let before = self.network.unreached_paths();
        if before == unreached {
            return;
        }
        for path in unreached.difference(&before) {
            tracing::warn!(
                "the host {} does not answer over the container network",
                path.host
            );
        }
        for path in before.difference(&unreached) {
            tracing::info!(
                "the host {} answers over the container network again, or no task needs it any more",
                path.host
            );
        }
        if let Err(error) = self.network.set_unreached_paths(unreached).await {
            tracing::warn!(
                "cannot remove hosts that do not answer from load balancing: {}",
                chain(&error)
            );
        }
    }
}
