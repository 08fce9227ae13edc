//! Managers that have all moved cannot write their new addresses to the log. The operator names one, and they exchange the others.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use model::NodeId;
use proto::raft as w;
use proto::raft::raft_client::RaftClient;

use super::Log;

/// Time limit for another manager to check the addresses and to answer.
const EXCHANGE_LIMIT: Duration = Duration::from_secs(3);

impl Log {
    /// Exchanges addresses with the member at `address`, and then with the members that it knows. Returns whether a member is there.
    pub(crate) async fn meet_member_at(&self, address: &str) -> bool {
        let guesses = self
            .members()
            .into_iter()
            .map(|(id, ..)| (id, address.to_owned()));
        let first = self.take_hints(guesses.collect()).await;
        let Some((node, address)) = first.first() else {
            return false;
        };
        let others = self.exchange_addresses(*node, address).await;
        let mut told = Vec::new();
        for (other, at) in &others {
            if other != node {
                told.push(self.exchange_addresses(*other, at));
            }
        }
        join_all(told).await;
        true
    }

    /// Returns the members that answer where `node` says.
    async fn exchange_addresses(&self, node: NodeId, address: &str) -> Vec<(NodeId, String)> {
        let mut client = RaftClient::new(self.connections.shared(node, address));
        let asked = client.exchange_addresses(self.member_addresses());
        let Ok(Ok(reply)) = tokio::time::timeout(EXCHANGE_LIMIT, asked).await else {
            return Vec::new();
        };
        self.take_hints(reply.into_inner().addresses).await
    }

    /// Where this manager is, and where it looks for the others.
    pub(super) fn member_addresses(&self) -> w::MemberAddresses {
        let own = self.connections.keychain().addresses().address;
        let others = self.members().into_iter().filter(|(id, ..)| *id != self.id);
        let others = others.map(|(id, _, address, _)| (id, address));
        w::MemberAddresses {
            addresses: others.chain([(self.id, own)]).collect(),
        }
    }

    /// Uses each offered address at which the member proves itself, unless it also answers at its known address: then one of the two
    /// may be a clone. Returns the members that have proved themselves, with the addresses in use.
    pub(super) async fn take_hints(&self, offered: BTreeMap<u64, String>) -> Vec<(NodeId, String)> {
        let mut checks = Vec::new();
        for (id, node, known, _) in self.members() {
            if let Some(hint) = offered.get(&id).filter(|_| id != self.id) {
                checks.push(self.take_hint(id, node, known, hint.clone()));
            }
        }
        join_all(checks).await.into_iter().flatten().collect()
    }

    async fn take_hint(
        &self,
        id: u64,
        node: NodeId,
        known: String,
        hint: String,
    ) -> Option<(NodeId, String)> {
        match tokio::join!(
            self.is_member_at(id, node, &hint),
            self.is_member_at(id, node, &known)
        ) {
            (false, _) => None,
            (true, true) => Some((node, known)),
            (true, false) => {
                tracing::info!(%node, address = %hint, "a manager answers at a new address");
                self.connections.set_hint(node, &hint);
                // The agent of this node looks for the leader there.
                if let Err(error) = self.connections.keychain().set_manager(node, &hint) {
                    tracing::warn!(%error, "cannot store the addresses of the managers");
                }
                Some((node, hint))
            }
        }
    }

    /// Whether the host at `address` has the certificate of `node` and the log of the member `id`.
    async fn is_member_at(&self, id: u64, node: NodeId, address: &str) -> bool {
        let reply = self.connections.status(node, address, false).await;
        reply.is_some_and(|reply| reply.raft_id == id)
    }
}
