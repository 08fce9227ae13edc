//! The problem of a round of reboots that has failed, or that has waited for long.

use std::time::Duration;

use model::object::{NodeRole, RebootOutcome};
use model::problem::ProblemKind as K;

use super::findings::{Findings, limited, object};
use super::observed::Observed;
use crate::reboots::{RebootFacts, waits_for};
use crate::state::State;
use crate::state::volumes::host_name;

/// Time that one step of a round may take without a problem. Few servers need longer for a reboot.
const STEP_TIME: Duration = Duration::from_secs(600);

impl Observed<'_> {
    /// The facts that a round of reboots needs. A manager whose lag is unknown counts as lagging.
    pub fn reboot_facts(&self, state: &State) -> RebootFacts {
        let others = (state.nodes())
            .filter(|node| node.spec.role == NodeRole::Manager && Some(node.id) != self.leader);
        let lags = |id: &model::NodeId| self.manager_lags.get(id).is_none_or(|lag| !lag.is_zero());
        let failures =
            (self.node_facts.iter()).filter_map(|(id, own)| Some((*id, own.reboot_failure.clone()?)));
        RebootFacts {
            leader: self.leader,
            lagging: others.map(|node| node.id).filter(lags).collect(),
            failures: failures.collect(),
        }
    }
}

pub(super) fn find(state: &State, observed: &Observed<'_>, out: &mut Findings) {
    let Some(round) = state.reboot_round() else { return };
    let (summary, cause, command) = match round.outcome {
        RebootOutcome::Failed => (
            "The round of reboots has failed".to_owned(),
            round.reason.clone(),
            "rswarm node reboot --cancel",
        ),
        RebootOutcome::Running if observed.now.since(round.stepped_at()) >= limited(state, STEP_TIME) => {
            let wait = waits_for(state, &observed.reboot_facts(state), observed.now);
            let Some((node, reason)) = wait.and_then(|wait| Some((wait.node?, wait.reason))) else {
                return;
            };
            let summary = format!(
                "The round of reboots waits in the turn of {}",
                host_name(state, node)
            );
            (summary, reason, "rswarm node reboot --follow")
        }
        RebootOutcome::Running | RebootOutcome::Done | RebootOutcome::Cancelled => return,
    };
    let subject = object("cluster", "reboots", None);
    (out.add(K::RebootStalled, subject, summary, command.to_owned()))
        .because(&cause)
        .since(round.ended_at.unwrap_or_else(|| round.stepped_at()));
}
