//! Finds out whether this node could hold a new setting of the floating address, without disturbing the present one.

use agent_core::floating::ROUND;
use causes::chain;
use model::spec::FloatingTrial;
use net::FloatingLink;

use super::candidacy::taken_by;
use super::order::KeeperOrder;
use super::{driver, proxy_check};

/// Number of probes without an answer after which an address is free. A bidder sends fewer.
const PROBES: u32 = 10;

/// Tries once. `holder` has the address of `present`. Returns false if another node must try, and the problem as an error.
pub(super) async fn attempt(
    present: KeeperOrder,
    trial: &FloatingTrial,
    holder: Option<u128>,
) -> Result<bool, String> {
    let is_new_address = trial.address.addr() != present.address.addr();
    let order = KeeperOrder {
        address: trial.address,
        driver: trial.driver.clone(),
        ..present
    };
    let mut link = FloatingLink::open(order.address).map_err(chain)?;
    let obstacle = link.survey().map_err(chain)?;
    if let Some(obstacle) = obstacle.filter(|found| order.is_stopped_by(*found)) {
        return Err(obstacle.to_string());
    }
    if let Some((_, text)) = proxy_check::trouble(&order.folders.proxies, order.address.addr()).await {
        return Err(text.to_owned());
    }
    if !order.driver.is_empty() {
        driver::find(&order)?;
        // On another node, the driver could lead the clients away from the holder.
        let oldest = order.eligible.first().map(|(node, _)| *node);
        if holder.or(oldest) != Some(order.own) {
            return Ok(false);
        }
        driver::run(order).await?;
    } else if is_new_address {
        for _ in 0..PROBES {
            link.probe().map_err(chain)?;
            tokio::time::sleep(ROUND).await;
            if let Some((mac, _)) = link.other_owner() {
                return Err(taken_by(mac));
            }
        }
    }
    Ok(true)
}
