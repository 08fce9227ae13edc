//! A life of a Swarm file, and how a seed draws it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::dice::Dice;

/// The steps after the first deploy. Most of them deploy twice.
const STEPS: usize = 4;
/// A client has sent its request after about this time.
const KILL_DELAY_MAX_MS: usize = 300;
/// All other lives wait while the leader is killed, so only this share of the lives does it.
const KILLED_LEADER_PERCENT: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Way {
    /// `rswarm stack deploy` at the socket of the daemon.
    Command,
    Docker,
    /// The command at the port for users, with the role `deploy` for this stack.
    Token,
    /// The same with the role `admin`.
    Administrator,
    Console,
    Follow,
}

const WAYS: [Way; 6] = [
    Way::Command,
    Way::Docker,
    Way::Token,
    Way::Administrator,
    Way::Console,
    Way::Follow,
];

impl Way {
    /// Whether the client waits for the result of its deploy.
    pub(super) fn waits(self) -> bool {
        !matches!(self, Self::Docker | Self::Console)
    }
}

/// `docs/design/beside-ways.md` describes each act.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Act {
    SameFile,
    Release,
    Replicas,
    PushedTag,
    RebuiltImage,
    ForcedUpdate,
    FailedJob,
    FailedServer,
    FailedAtomic,
    Prune,
    NextSecret,
    Neighbour,
    Rollback,
    BackToGood,
    RolledBackMeanwhile,
    Superseded,
    Together,
    ClientKilledEarly,
    ClientKilledLate,
    KilledLeader,
}

const USUAL_ACTS: [Act; 19] = [
    Act::SameFile,
    Act::Release,
    Act::Replicas,
    Act::PushedTag,
    Act::RebuiltImage,
    Act::ForcedUpdate,
    Act::FailedJob,
    Act::FailedServer,
    Act::FailedAtomic,
    Act::Prune,
    Act::NextSecret,
    Act::Neighbour,
    Act::Rollback,
    Act::BackToGood,
    Act::RolledBackMeanwhile,
    Act::Superseded,
    Act::Together,
    Act::ClientKilledEarly,
    Act::ClientKilledLate,
];

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    pub(super) act: Act,
    pub(super) by: Way,
    /// The way of the second command, if the act has one.
    pub(super) then: Way,
}

impl Step {
    fn is_possible(self) -> bool {
        match self.act {
            // Only Docker's client sends the name of a build unresolved.
            Act::ForcedUpdate => self.by == Way::Docker,
            Act::FailedAtomic => matches!(self.by, Way::Command | Way::Token | Way::Administrator),
            Act::Together => self.by != Way::Console && self.by != self.then,
            Act::ClientKilledEarly => self.by != Way::Console,
            Act::ClientKilledLate => self.by.waits(),
            _ => true,
        }
    }
}

/// The steps of one stack. It prints as YAML, which can be edited and read again.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Life {
    pub(super) kill_delay_ms: u64,
    pub(super) steps: Vec<Step>,
}

impl Life {
    /// Draws the life of a seed.
    pub fn draw(seed: u64) -> Self {
        let mut dice = Dice(seed);
        // A fault at each change of the way would hide all others, so some teams have few ways.
        let ways = match dice.below(3) {
            0 => vec![dice.pick(&WAYS)],
            1 => vec![dice.pick(&WAYS), dice.pick(&WAYS)],
            _ => WAYS.to_vec(),
        };
        let mut steps = Vec::new();
        while steps.len() <= STEPS {
            let step = Step {
                act: dice.pick(&USUAL_ACTS),
                by: dice.pick(&ways),
                then: dice.pick(&ways),
            };
            if step.is_possible() {
                steps.push(step);
            }
        }
        steps[0].act = Act::Release;
        if dice.percent(KILLED_LEADER_PERCENT) {
            steps[1 + dice.below(STEPS)].act = Act::KilledLeader;
        }
        Self {
            kill_delay_ms: dice.below(KILL_DELAY_MAX_MS) as u64,
            steps,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{{act: {:?}, by: {:?}, then: {:?}}}",
            self.act, self.by, self.then
        )
    }
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "kill_delay_ms: {}\nsteps:", self.kill_delay_ms)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "  - {step}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_hundred_lives_have_each_act_by_each_of_its_ways() {
        let steps = Vec::from_iter((1..=200).flat_map(|seed| Life::draw(seed).steps));
        for (act, by) in USUAL_ACTS.into_iter().flat_map(|act| WAYS.map(|by| (act, by))) {
            let is_possible = WAYS.into_iter().any(|then| Step { act, by, then }.is_possible());
            let is_drawn = steps.iter().any(|step| step.act == act && step.by == by);
            assert_eq!(is_drawn, is_possible, "{act:?} by {by:?}");
        }
    }

    #[test]
    fn a_printed_life_can_be_read_again() {
        let text = Life::draw(1).to_string();
        assert_eq!(serde_yaml::from_str::<Life>(&text).unwrap().to_string(), text);
    }
}
