//! Waits until a new setting of the floating address has its effect.

use std::time::{Duration, Instant};

use proto::control::FloatingStatus;
use tonic::Status;

use super::check::inspect;
use crate::calls::{CallError, Client};

/// Longest wait: an election, and one run of a driver.
const WAIT_MAX: Duration = Duration::from_secs(40);
/// Time before each question to the nodes.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Waits until the candidates work with the present setting, and returns their remaining problems. Without `needs_holder`, the address
/// may stay free.
pub async fn wait<E: CallError>(client: &Client<E>, needs_holder: bool) -> Result<Vec<String>, E> {
    let (began, cluster) = (Instant::now(), client.cluster().await?);
    let Some(address) = cluster.ingress.floating_address.map(|net| net.addr().to_string()) else {
        return Ok(Vec::new());
    };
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
        if has_effect(
            &statuses,
            &address,
            &cluster.ingress.floating_driver,
            needs_holder,
        ) {
            return Ok(if needs_holder { problems } else { Vec::new() });
        }
        if began.elapsed() > WAIT_MAX {
            let text = format!(
                "the floating address {address} is stored, but is not ready after {} s: solve the problems of the nodes, or run \
                 `rswarm swarm update --floating-address none`\n{}",
                WAIT_MAX.as_secs(),
                problems.join("\n")
            );
            return Err(Status::failed_precondition(text.trim_end()).into());
        }
    }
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
