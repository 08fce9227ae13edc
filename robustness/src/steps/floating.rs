//! Steps on the floating address.

use crate::action::{Action, Turn};
use crate::checks::floating::{ADDRESSES, STEP};
use crate::violation::Outcome;
use crate::workloads::Workload;
use crate::world::World;

pub(crate) const STEPS: &[Action] = &[Action {
    name: STEP,
    variants: &["other", "none"],
    workload: Some(Workload::Web),
    run: change,
    ..Action::USUAL
}];

const UPDATE: &str = "swarm update --floating-address";

fn is_known(world: &World) -> Outcome<bool> {
    world.knows(&format!("{UPDATE} none"))
}

/// Gives a new cluster its address, so that every fault meets one.
pub(crate) fn set_up(world: &World) -> Outcome {
    if is_known(world)? {
        world.insist(world.manager(), &format!("rswarm {UPDATE} {}", ADDRESSES[0]))?;
        world.expected.lock().floating = Some(ADDRESSES[0]);
    }
    Ok(())
}

fn change(turn: &Turn) -> Outcome {
    if !is_known(turn.world)? {
        turn.skip();
        return Ok(());
    }
    let old = turn.world.expected.lock().floating;
    let new = ADDRESSES
        .into_iter()
        .find(|address| turn.variant == "other" && Some(*address) != old);
    let value = new.map_or_else(|| "none".to_owned(), |address| address.to_string());
    turn.insist(&format!("rswarm {UPDATE} {value}"))?;
    turn.world.expected.lock().floating = new;
    Ok(())
}
