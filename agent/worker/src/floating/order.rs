//! The lines of JSON between an agent and its keeper. Both sides are the same program, so the format can change freely.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use agent_core::floating::Electorate;
use ipnet::IpNet;
use model::NodeId;
use model::assignment::FloatingAssignment;
use net::LinkObstacle;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::OwnedWriteHalf;

/// The folders that a keeper reads.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct FloatingFolders {
    pub(crate) claims: PathBuf,
    /// The control sockets of the ingress proxy.
    pub(crate) proxies: PathBuf,
    pub(crate) drivers: PathBuf,
}

/// Everything that a keeper knows. It has no `Debug`, so that the key cannot get into a log.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct KeeperOrder {
    pub(super) folders: FloatingFolders,
    pub(super) address: IpNet,
    pub(super) driver: String,
    pub(super) key: Vec<u8>,
    pub(super) own: u128,
    pub(super) hostname: String,
    /// The advertised addresses of this node, and of the other candidates.
    pub(super) own_address: Option<SocketAddr>,
    pub(super) others: Vec<SocketAddr>,
    pub(super) version: u64,
    /// Whether the daemon has a session with the leader.
    pub(super) has_session: bool,
    /// The IDs and host names of the candidates that are not away, the oldest first.
    pub(super) eligible: Vec<(u128, String)>,
}

impl KeeperOrder {
    pub(super) fn new(own: NodeId, told: &FloatingAssignment, folders: FloatingFolders) -> Self {
        let all = || told.candidates.iter();
        let this = all().find(|c| c.node == own);
        Self {
            folders,
            address: told.address,
            driver: told.driver.clone(),
            key: told.key.clone(),
            own: own.0,
            hostname: this.map(|c| c.hostname.clone()).unwrap_or_default(),
            own_address: this.and_then(|c| c.address.parse().ok()),
            others: all()
                .filter(|c| c.node != own)
                .filter_map(|c| c.address.parse().ok())
                .collect(),
            version: told.version,
            has_session: false,
            eligible: all()
                .filter(|c| !c.is_away)
                .map(|c| (c.node.0, c.hostname.clone()))
                .collect(),
        }
    }

    /// Whether an obstacle keeps this node from holding the address. A driver needs no subnet.
    pub(super) fn is_stopped_by(&self, obstacle: LinkObstacle) -> bool {
        self.driver.is_empty() || obstacle == LinkObstacle::NoCarrier
    }

    pub(super) fn electorate(&self) -> Electorate {
        Electorate {
            own: self.own,
            address: self.address.addr(),
            version: self.version,
            eligible: self.eligible.iter().map(|(node, _)| *node).collect(),
            arbiter: self
                .eligible
                .first()
                .filter(|_| !self.driver.is_empty())
                .map(|(node, _)| *node),
        }
    }
}

/// The state of a keeper after a round.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct KeeperReport {
    pub(super) holder: Option<u128>,
    pub(super) is_holder: bool,
    /// Empty if there is none.
    pub(super) problem: String,
    /// The address and the driver, once the other candidates answer and the driver of a holder has succeeded.
    pub(super) settled: Option<(IpNet, String)>,
}

pub(super) async fn write_line(to: &mut OwnedWriteHalf, value: &impl Serialize) -> io::Result<()> {
    let line = serde_json::to_string(value)? + "\n";
    to.write_all(line.as_bytes()).await
}
