//! Looks for the address of this host before each registration, and again and again while the node waits for it.

use std::time::Duration;

use proto::identity::Keychain;

use crate::blocking::blocking;
use crate::network::HostNetwork;

/// Time limit for detecting the address of this host.
const ADDRESS_LIMIT: Duration = Duration::from_secs(2);
/// Time between two looks while the address is missing.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Detects the address of this host again, because it may have changed, for example by DHCP.
pub(super) async fn renew(keychain: &Keychain, network: &HostNetwork) {
    let (keychain, network) = (keychain.clone(), network.tasks.clone());
    let renewed = blocking(move || {
        let has_waited = keychain.address_problem().is_some();
        match keychain.renew_address() {
            Ok(Some(address)) => tracing::info!(address, "the address of this host has changed"),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot renew the address of this host"),
        }
        if has_waited && keychain.address_problem().is_none() {
            tracing::info!("this node has an address again");
            // The devices between hosts take their source and their MTU from its link.
            network.repair_soon();
        }
    });
    // Without an answer, the known address stays.
    let _ = tokio::time::timeout(ADDRESS_LIMIT, renewed).await;
}

/// Returns when the missing address of this node has come, or when the node has another address than `known`.
pub(super) async fn changed(keychain: &Keychain, network: &HostNetwork, known: &str) {
    keychain.moved_from(known).await;
    while keychain.address_problem().is_some() {
        tokio::time::sleep(LOOK_EVERY).await;
        renew(keychain, network).await;
    }
}
