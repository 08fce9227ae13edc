//! Clients of a UDP service reach only the tasks that listen.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, equal, is, until};

/// The tasks open no socket. The test opens it for them, when it chooses.
const SERVICE: &str = "service create -q --name dns --network back --replicas 2 --publish 5353:53/udp \
--update-order start-first --update-monitor 0s web:v1 sleep 1d";
/// So many datagrams in a row reach each of three tasks, unless one is left out.
const DATAGRAMS: usize = 60;

fn network_of(pid: u64) -> PathBuf {
    format!("/proc/{pid}/ns/net").into()
}

fn listen_in(pid: u64) -> Result<UdpSocket, Failed> {
    let socket = hosts::inside(&network_of(pid), || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 53)))??;
    socket.set_read_timeout(Some(Duration::from_millis(1)))?;
    Ok(socket)
}

/// Sends each datagram from a new port. Returns the indexes of the `servers` that got some; `None` if one was lost.
fn receivers(
    (from, to): &(PathBuf, SocketAddr),
    servers: &[UdpSocket],
) -> Result<Option<BTreeSet<usize>>, Failed> {
    let mut reached = BTreeSet::new();
    // Open sockets keep their ports, so no datagram belongs to the flow of another.
    let mut clients = Vec::new();
    for _ in 0..DATAGRAMS {
        let client = hosts::inside(from, || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))??;
        client.send_to(b"?", to)?;
        clients.push(client);
        let receiver = || servers.iter().position(|server| server.recv(&mut [0]).is_ok());
        match (0..300).find_map(|_| receiver()) {
            Some(index) => reached.insert(index),
            None => return Ok(None),
        };
    }
    Ok(Some(reached))
}

/// A task without a check gets no datagram before it listens, and an update keeps its old task until then.
pub(crate) fn only_listeners_get_datagrams(bed: &Bed) -> Outcome {
    let pids = |name| Ok::<_, Failed>(BTreeSet::from_iter(bed.all_containers(name)?.into_values()));
    bed.ok(1, "network create -d overlay back")?;
    let of_host = "--publish published=5354,target=53,protocol=udp,mode=host";
    bed.ok(
        1,
        &format!("service create -q --name own --update-monitor 0s {of_host} web:v1"),
    )?;
    // The name server of rswarm leaves the port to this task too.
    listen_in(pids("own")?.pop_first().ok_or("no container")?)?;
    bed.ok(1, SERVICE)?;
    bed.ok(
        1,
        "service create -q --name ask --network back --update-monitor 0s web:v1",
    )?;
    let subnet = bed.ok(
        1,
        "service inspect --format '{{(index .Endpoint.VirtualIPs 0).Addr}}' dns",
    )?;
    let virtual_address = subnet.split('/').next().unwrap_or_default().parse()?;
    let asker = pids("ask")?.pop_first().ok_or("no container asks")?;
    let ways = [
        (bed.hosts.outside(), (bed.host(2).address(), 5353).into()),
        (network_of(asker), SocketAddr::new(virtual_address, 53)),
    ];
    let mut servers = Vec::new();
    let old = pids("dns")?;
    for pid in &old {
        servers.push(listen_in(*pid)?);
        for way in &ways {
            until(
                "all listeners, and no other task, get datagrams",
                PATIENCE,
                || Ok(is(receivers(way, &servers)?, Some((0..servers.len()).collect()))),
            )?;
        }
    }

    bed.ok(1, "service update -d --force dns")?;
    bed.runs(1, "dns", 3)?;
    for way in &ways {
        equal("receivers", receivers(way, &servers)?, Some([0, 1].into()))?;
    }
    let new = Vec::from_iter(&pids("dns")? - &old);
    equal("new tasks", new.len(), 1)?;
    equal("the old tasks run", pids("dns")?.is_superset(&old), true)?;
    servers.push(listen_in(new[0])?);
    until("an old task ends", PATIENCE / 2, || {
        Ok(is((&pids("dns")? & &old).len(), 1))
    })?;
    Ok(())
}
