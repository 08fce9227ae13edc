//! Waits until a new setting of the floating address has its effect. The cluster decides, so the wait may end at any time.

use std::time::{Duration, Instant};

use model::spec::{FloatingTrial, IngressSettings};
use proto::control::{FloatingStatus, ServingNode};
use tonic::Status;

use super::check::inspect;
use crate::calls::{CallError, Client};

/// Longest wait: an election, and one run of a driver.
const WAIT_MAX: Duration = Duration::from_secs(40);
/// Time before each question to the nodes.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Number of questions in a row after which the problems of all candidates count as final. A proxy starts sooner.
const STUCK_ROUNDS: u32 = 5;

/// Waits until the candidates work with the newest setting in `stored`, and returns their remaining problems. Without `needs_holder`,
/// the address may stay free.
pub async fn wait<E: CallError>(
    client: &Client<E>,
    stored: &IngressSettings,
    needs_holder: bool,
) -> Result<Vec<String>, E> {
    let (address, driver) = match (&stored.floating_trial, stored.floating_address) {
        (Some(trial), _) => (trial.address.addr().to_string(), &trial.driver),
        (None, Some(net)) => (net.addr().to_string(), &stored.floating_driver),
        (None, None) => return Ok(Vec::new()),
    };
    let nodes = super::list(client, &[]).await?.nodes;
    if let Some(trial) = &stored.floating_trial {
        wait_for_trial(client, &nodes, trial).await?;
    }
    let (began, mut stuck_rounds) = (Instant::now(), 0);
    loop {
        let (statuses, problems) = ask(client, &nodes, |status| status.problem).await;
        if has_effect(&statuses, &address, driver, needs_holder) {
            return Ok(if needs_holder { problems } else { Vec::new() });
        }
        stuck_rounds = if needs_holder && is_stuck(&statuses, &address) {
            stuck_rounds + 1
        } else {
            0
        };
        if stuck_rounds >= STUCK_ROUNDS || began.elapsed() > WAIT_MAX {
            let result = "the nodes keep trying: solve their problems, or run `rswarm swarm update --floating-address none`";
            return Err(not_ready(result, &problems).into());
        }
    }
}

/// Waits until the setting of a trial is that of the cluster.
async fn wait_for_trial<E: CallError>(
    client: &Client<E>,
    nodes: &[ServingNode],
    trial: &FloatingTrial,
) -> Result<(), E> {
    let (began, mut stuck_rounds, mut last_problems) = (Instant::now(), 0, Vec::new());
    loop {
        let (statuses, problems) = ask(client, nodes, |status| status.trial_problem).await;
        let cluster = client.cluster().await?;
        let present = &cluster.ingress;
        if present.floating_address == Some(trial.address) && present.floating_driver == trial.driver {
            return Ok(());
        }
        if present.floating_trial.as_ref() != Some(trial) {
            let result = "the cluster has dropped it: see the present one with `rswarm info`, solve the problems of the nodes, and try again";
            return Err(not_ready(result, &last_problems).into());
        }
        let may_succeed = statuses.iter().any(|status| status.trial_problem.is_empty());
        stuck_rounds = if may_succeed { 0 } else { stuck_rounds + 1 };
        if stuck_rounds >= STUCK_ROUNDS || began.elapsed() > FloatingTrial::TIME_MAX + WAIT_MAX {
            let seconds = FloatingTrial::TIME_MAX.as_secs();
            let result = format!(
                "the earlier one stays unless a node can hold the new one within {seconds} s: solve the problems of the nodes, and try again"
            );
            return Err(not_ready(&result, &problems).into());
        }
        last_problems = problems;
    }
}

fn not_ready(result: &str, problems: &[String]) -> Status {
    let problems = problems.join("\n");
    let text = format!("the new setting of the floating address is not ready, and {result}\n{problems}");
    Status::failed_precondition(text.trim_end())
}

/// Pauses, and returns the statuses of the candidates and a line for each node with a problem.
async fn ask<E: CallError>(
    client: &Client<E>,
    nodes: &[ServingNode],
    problem_of: fn(FloatingStatus) -> String,
) -> (Vec<FloatingStatus>, Vec<String>) {
    tokio::time::sleep(ASK_EVERY).await;
    let proxies = inspect(client, nodes, "").await;
    let (mut statuses, mut problems) = (Vec::new(), Vec::new());
    for (node, proxy) in nodes.iter().zip(proxies) {
        let problem = match proxy.map(|proxy| proxy.floating) {
            Ok(None) => continue,
            Ok(Some(status)) => {
                statuses.push(status.clone());
                problem_of(status)
            }
            Err(why) => why,
        };
        if !problem.is_empty() {
            problems.push(format!("node {}: {problem}", node.hostname));
        }
    }
    (statuses, problems)
}

/// Whether each candidate that answers has a reason not to hold the address.
fn is_stuck(statuses: &[FloatingStatus], address: &str) -> bool {
    !statuses.is_empty()
        && (statuses.iter())
            .all(|status| status.address == address && status.holder.is_empty() && !status.problem.is_empty())
}

fn has_effect(statuses: &[FloatingStatus], address: &str, driver: &str, needs_holder: bool) -> bool {
    let holders = statuses.iter().filter(|status| status.is_holder).count();
    (holders == 1 || (holders == 0 && !needs_holder))
        && (statuses.iter())
            .all(|status| status.is_settled && status.address == address && status.driver == driver)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_ends_early_only_if_no_candidate_is_left() {
        for (name, problems, holder, wanted) in [
            ("another subnet", ["no", "no"], "", true),
            ("one node may still win", ["no", ""], "", false),
            ("a driver tries again", ["no", "no"], "h1", false),
        ] {
            let statuses = problems.map(|problem| FloatingStatus {
                address: "192.0.2.10".into(),
                holder: holder.into(),
                problem: problem.into(),
                ..FloatingStatus::default()
            });
            assert_eq!(is_stuck(&statuses, "192.0.2.10"), wanted, "{name}");
            assert!(!is_stuck(&statuses, "192.0.2.11"), "{name}");
        }
    }

    #[test]
    fn a_setting_has_its_effect_with_one_holder_and_settled_nodes() {
        for (name, holders, is_settled, driver, needs_holder, wanted) in [
            ("all is well", [true, false], true, "d", true, true),
            ("a firewall", [true, false], false, "d", true, false),
            ("an earlier driver", [true, false], true, "c", true, false),
            ("two holders", [true, true], true, "d", false, false),
            ("no holder", [false, false], true, "d", true, false),
            ("no proxy yet", [false, false], true, "d", false, true),
        ] {
            let statuses = holders.map(|is_holder| FloatingStatus {
                address: "192.0.2.10".into(),
                driver: driver.into(),
                is_holder,
                is_settled,
                ..FloatingStatus::default()
            });
            assert_eq!(
                has_effect(&statuses, "192.0.2.10", "d", needs_holder),
                wanted,
                "{name}"
            );
        }
    }
}
