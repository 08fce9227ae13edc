//! Finds the address of a host that joins without `--advertise-addr`, and warns of NAT.

use std::net::SocketAddr;
use std::time::Duration;

use manager_core::admit::join_address::{JoinAddress, choose};
use model::NodeId;
use proto::own_address::{NEEDS_IPV4, USE_VPN};
use tonic::Status;

use crate::raft::Log;

/// Time limit for the kernel of the host to accept a connection. The host listens before it asks to join.
const ACCEPT_LIMIT: Duration = Duration::from_secs(2);

/// `seen` is the source of the call with the port of the host, and `own` are the addresses that the host has.
pub(super) async fn find(
    log: &Log,
    node: NodeId,
    seen: SocketAddr,
    own: &[String],
    warnings: &mut Vec<String>,
) -> Result<String, Status> {
    let source = seen.ip();
    let chosen = choose(&log.read(), node, seen, own);
    let (address, obstacle) = match chosen {
        JoinAddress::Ipv6 => {
            return Err(Status::failed_precondition(format!(
                "this host reaches the manager from {source}, but {NEEDS_IPV4}. Give such an address with --advertise-addr, or {USE_VPN}"
            )));
        }
        JoinAddress::Seen => return Ok(seen.to_string()),
        JoinAddress::Taken(inner) => (seen.to_string(), format!("another node has its address {inner}")),
        JoinAddress::Inner(inner) => {
            let probed = tokio::time::timeout(ACCEPT_LIMIT, log.connections().probe(&inner)).await;
            if matches!(probed, Ok(Ok(()))) {
                return Ok(inner);
            }
            let obstacle = format!("does not reach it at {inner}");
            (inner, obstacle)
        }
    };
    // This is no refusal: tasks that need no other node work behind any NAT.
    warnings.push(format!(
        "this host is behind NAT: the manager sees it as {source}, and {obstacle}, so networks between nodes \
         may not work. If the router forwards all ports to it (1:1 NAT), run \
         `rswarm swarm join --token '' --advertise-addr {source} MANAGER` on it. Otherwise, {USE_VPN}"
    ));
    Ok(address)
}
