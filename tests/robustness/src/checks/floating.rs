//! One holder: exactly one node has the floating address, and a client at that address is served.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};

use hosts::Host;

use crate::action::{Harm, Round, Turn};
use crate::clients::{self, Answer};
use crate::violation::{Check, Outcome};
use crate::workloads::Workload;
use crate::world::World;

/// The name of the step that changes the address, of the record of its client, and the subject of violations.
pub(crate) const STEP: &str = "floating-address";
/// A daemon that is away for so many seconds may lose the address, which ends open connections.
const MOVES_AFTER: u32 = 15;

/// The addresses that the cluster gets in turn.
pub(crate) fn addresses(world: &World) -> [Ipv4Addr; 2] {
    [100, 101].map(|number| world.cluster.hosts.public_address(number))
}

/// The nodes whose kernels have this address.
pub(crate) fn holders(world: &World, address: Ipv4Addr) -> Outcome<Vec<&Host>> {
    let mut holders = Vec::new();
    for host in world.cluster.nodes() {
        if host.inside(|| UdpSocket::bind((address, 0)).is_ok())? {
            holders.push(host);
        }
    }
    Ok(holders)
}

/// The client at the floating address.
pub(crate) fn visit(world: &World, is_running: &AtomicBool) {
    for number in (0..).take_while(|_| is_running.load(Ordering::Relaxed)) {
        let address = world.expected.lock().floating;
        if let Some((address, service)) = address.zip(Workload::Web.services().next()) {
            let request = clients::visit(service, address, number);
            world.requests.lock().entry(STEP).or_default().push(request);
        }
        world.patience.tick();
    }
}

/// Waits until one kernel has the address and none has a former one, and until clients are served there. The host `lost` does not count.
pub(crate) fn settles(world: &World, lost: Option<u8>) -> Outcome {
    world.patience.until(|| {
        let wanted = world.expected.lock().floating;
        for address in addresses(world) {
            let counted = holders(world, address)?
                .into_iter()
                .filter(|host| Some(host.number) != lost);
            let holders = Vec::from_iter(counted.map(|host| &host.name));
            if holders.len() != usize::from(wanted == Some(address)) {
                let detail = format!("{holders:?} have {address}, and the setting is {wanted:?}");
                return Err(Check::OneHolder.broken("wrong-holders", STEP, detail));
            }
        }
        let Some((address, service)) = wanted.zip(Workload::Web.services().next()) else {
            return Ok(());
        };
        let door = clients::Door::of(service);
        let dead = |detail: String| Check::OneHolder.broken("address-is-dead", STEP, detail);
        // The lost host may have had all tasks.
        if lost.is_some() {
            return clients::open(address, door, "/")
                .map(drop)
                .map_err(|error| dead(error.to_string()));
        }
        match clients::get(address, door, "/") {
            Answer::Body(_) => Ok(()),
            answer => Err(dead(format!("{answer:?}"))),
        }
    })
}

fn is_changed(round: &Round) -> bool {
    round.events.iter().any(|planned| planned.action.name == STEP)
}

/// Another node has the address while the host of the turn has no power, with or without a quorum.
pub(crate) fn fails_over(turn: &Turn) -> Outcome {
    if is_changed(turn.round) {
        return Ok(());
    }
    settles(turn.world, Some(turn.host.number))
}

/// Only another node has the address, and serves its clients, while the host of the turn lacks one of its links.
pub(crate) fn serves_elsewhere(turn: &Turn) -> Outcome {
    let mut services = Workload::Web.services();
    if is_changed(turn.round) || !services.all(|service| turn.round.leaves_alone(service)) {
        return Ok(());
    }
    fails_over(turn).and_then(|()| settles(turn.world, None))
}

/// The client at the address is turned away only if those at the hosts may be, or if the address may move.
pub(crate) fn keeps_its_clients(round: &Round) -> Outcome {
    let may_move = (round.events.iter()).any(|planned| {
        planned.action.harm == Harm::Daemon
            && (planned.action.is_solitary || planned.event.seconds >= MOVES_AFTER)
    });
    let service = Workload::Web.services().next();
    let Some(service) =
        service.filter(|service| !(may_move || is_changed(round) || round.may_refuse(service, None)))
    else {
        return Ok(());
    };
    let requests = round.world.requests.lock();
    let mut all = requests
        .get(STEP)
        .into_iter()
        .flatten()
        .filter(|request| !round.stall_excuses(request.began, request.ended));
    match all.find(|request| request.began > round.began && matches!(request.answer, Answer::Refused(_))) {
        Some(first) => {
            let detail = format!(
                "at the floating address, after {:.1?} of the round: {:?}",
                first.began - round.began,
                first.answer
            );
            Err(Check::BystandersAreSpared.broken("turned-away", service.name, detail))
        }
        None => Ok(()),
    }
}
