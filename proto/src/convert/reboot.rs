//! Converts the round of reboots, and the orders of its hosts.

use model::object as m;

use crate::{dispatch as d, types as w};

enums! {
    m::RebootOutcome, w::reboot_round::Outcome { Running: Running, Done: Done, Failed: Failed, Cancelled: Cancelled }
    m::RebootPhase, w::reboot_turn::Phase {
        Waiting: Waiting, Emptying: Emptying, Stopping: Stopping, Rebooting: Rebooting, Recovering: Recovering, Done: Done, Skipped: Skipped
    }
}

checked_messages! {
    r: m::RebootRound, w::RebootRound, in "reboots" { outcome, reason, turns, notes; started_at: started_at_ms, ended_at: ended_at_ms };
    t: m::RebootTurn, w::RebootTurn, in "reboots.turns" { node, hostname, phase; since: since_ms };
    n: m::TurnNotes, w::TurnNotes, in "reboots.notes" {
        node, availability, leaving_tasks, leaving_volumes, held, ready, unreached, boot_id; well_since: well_since_ms
    };
    h: m::HeldSlot, w::HeldSlot, in "reboots.held" { service, number };
    r: m::ReadySlots, w::ReadySlots, in "reboots.ready" { service, count };
}

messages! {
    o: m::RebootOrder, d::RebootOrder { number, boot_id };
    f: m::RebootFailure, d::RebootFailure { number, reason };
}
