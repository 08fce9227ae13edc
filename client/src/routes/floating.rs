//! Waits until a new setting of the floating address has its effect, and restores the earlier one if it has none.

use std::time::{Duration, Instant};

use model::spec::IngressSettings;
use proto::control::{FloatingStatus, UpdateClusterRequest};
use tonic::Status;

use super::check::inspect;
use crate::calls::{CallError, Client};

/// Longest wait: an election, and one run of a driver.
const WAIT_MAX: Duration = Duration::from_secs(40);
/// Time before each question to the nodes.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Number of questions in a row after which the problems of all candidates count as final. A proxy starts sooner.
const STUCK_ROUNDS: u32 = 5;

/// Waits until the candidates work with the present setting, and returns their remaining problems. Without `needs_holder`, the address
/// may stay free. A failure restores the address and the driver of `earlier`, if that has an address.
pub async fn wait_or_restore<E: CallError>(
    client: &Client<E>,
    earlier: &IngressSettings,
    needs_holder: bool,
) -> Result<Vec<String>, E> {
    let cluster = client.cluster().await?;
    let problems = match wait(client, &cluster.ingress, needs_holder).await? {
        Ok(problems) => return Ok(problems),
        Err(problems) => problems.join("\n"),
    };
    let present = client.cluster().await.unwrap_or_else(|_| cluster.clone());
    let result = match way_back(earlier, &cluster.ingress, &present.ingress) {
        Some(setting) => {
            let request = UpdateClusterRequest {
                version: present.meta.version,
                floating_address: Some(setting.clone()),
                floating_driver: Some(earlier.floating_driver.clone()),
                ..UpdateClusterRequest::default()
            };
            let restored = client.control().update_cluster(request).await;
            if let Err(status) = restored {
                format!("{setting} could not be restored ({}): set it and its driver with `rswarm swarm update` on a manager", status.message())
            } else if matches!(wait(client, earlier, needs_holder).await, Ok(Ok(_))) {
                format!("the earlier setting with {setting} is restored: solve the problems of the nodes, and try again")
            } else {
                format!("the earlier setting with {setting} is restored, but is not ready either: see `rswarm route check`")
            }
        }
        None => "the nodes keep trying: solve their problems, or run `rswarm swarm update --floating-address none`".to_owned(),
    };
    let text = format!("the new setting of the floating address is not ready, and {result}\n{problems}");
    Err(Status::failed_precondition(text.trim_end()).into())
}

/// The address to restore after `tried` has failed. A later change by another command stays.
fn way_back(earlier: &IngressSettings, tried: &IngressSettings, present: &IngressSettings) -> Option<String> {
    let is_tried = |other: &IngressSettings| {
        other.floating_address == tried.floating_address && other.floating_driver == tried.floating_driver
    };
    let address = earlier.floating_address?;
    (is_tried(present) && !is_tried(earlier)).then(|| address.to_string())
}

/// Returns the problems of the nodes: as `Ok` if the settings have their effect.
async fn wait<E: CallError>(
    client: &Client<E>,
    settings: &IngressSettings,
    needs_holder: bool,
) -> Result<Result<Vec<String>, Vec<String>>, E> {
    let Some(address) = settings.floating_address.map(|net| net.addr().to_string()) else {
        return Ok(Ok(Vec::new()));
    };
    let (began, mut stuck_rounds) = (Instant::now(), 0);
    let nodes = super::list(client, &[]).await?.nodes;
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let proxies = inspect(client, &nodes, "").await;
        let (mut statuses, mut problems) = (Vec::new(), Vec::new());
        for (node, proxy) in nodes.iter().zip(proxies) {
            let problem = match proxy.map(|proxy| proxy.floating) {
                Ok(None) => continue,
                Ok(Some(status)) => {
                    statuses.push(status.clone());
                    status.problem
                }
                Err(why) => why,
            };
            if !problem.is_empty() {
                problems.push(format!("node {}: {problem}", node.hostname));
            }
        }
        if has_effect(&statuses, &address, &settings.floating_driver, needs_holder) {
            return Ok(Ok(if needs_holder { problems } else { Vec::new() }));
        }
        stuck_rounds = if needs_holder && is_stuck(&statuses, &address) {
            stuck_rounds + 1
        } else {
            0
        };
        if stuck_rounds >= STUCK_ROUNDS || began.elapsed() > WAIT_MAX {
            return Ok(Err(problems));
        }
    }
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
    fn a_failure_takes_back_only_its_own_change() {
        let (old, new) = ("192.0.2.10/24", "192.0.2.11/32");
        for (name, addresses, wanted) in [
            ("a change", [old, new, new], Some(old)),
            ("the first address", ["", new, new], None),
            ("no change", [old, old, old], None),
            ("removed meanwhile", [old, new, ""], None),
        ] {
            let [earlier, tried, present] = addresses.map(|text| IngressSettings {
                floating_address: text.parse().ok(),
                ..IngressSettings::default()
            });
            assert_eq!(way_back(&earlier, &tried, &present).as_deref(), wanted, "{name}");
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
