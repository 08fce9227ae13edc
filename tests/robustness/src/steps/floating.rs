//! Steps on the floating address.

use crate::action::{Action, Turn};
use crate::checks::floating::{STEP, addresses};
use crate::violation::Outcome;
use crate::workloads::Workload;
use crate::world::World;

pub(crate) const STEPS: &[Action] = &[Action {
    name: STEP,
    variants: &["other", "none", "reserved", "reserved-with-warning"],
    workload: Some(Workload::Web),
    run: change,
    ..Action::USUAL
}];

const UPDATE: &str = "swarm update --floating-address";
/// The last number of the broadcast address of the hosts. Only the nodes can tell that, so the managers admit it.
const RESERVED: u8 = 255;

/// Gives a new cluster its address, so that every fault meets one.
pub(crate) fn set_up(world: &World) -> Outcome {
    let [address, _] = addresses(world);
    world.insist(world.manager(), &format!("rswarm {UPDATE} {address}"))?;
    world.expected.lock().floating = Some(address);
    Ok(())
}

fn change(turn: &Turn) -> Outcome {
    let old = turn.world.expected.lock().floating;
    let new = match turn.variant {
        "other" => addresses(turn.world)
            .into_iter()
            .find(|address| Some(*address) != old),
        "none" => None,
        _ => {
            mistake(turn)?;
            old
        }
    };
    let value = new.map_or_else(|| "none".to_owned(), |address| address.to_string());
    turn.insist(&format!("rswarm {UPDATE} {value}"))?;
    turn.world.expected.lock().floating = new;
    Ok(())
}

/// An address that no node can hold fails, even if another option warns.
fn mistake(turn: &Turn) -> Outcome {
    let warns = turn.variant == "reserved-with-warning";
    let option = if warns {
        "--trusted-proxies 10.99.0.200/32"
    } else {
        ""
    };
    let reserved = turn.world.cluster.hosts.public_address(RESERVED);
    let line = format!("rswarm {UPDATE} {reserved} {option}");
    // The schedule must not interrupt this command: a frozen daemon could apply it after its correction.
    let output = turn.world.attempt(turn.world.manager(), &line)?;
    turn.expect_code(&output, 1, STEP);
    if warns {
        turn.insist("rswarm swarm update --trusted-proxies none")?;
    }
    Ok(())
}
