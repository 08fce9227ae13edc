//! The leader's side of OpenID Connect. The rules about claims are in `manager_core::access::logins`.

mod attempts;
mod provider;
mod signature;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use manager_core::State;
use model::object::IdProvider;
use parking_lot::Mutex;

pub(crate) use attempts::{ATTEMPT_LIFETIME, AttemptKey, Confirmations};
pub(crate) use provider::ProviderClient;
pub(crate) use signature::SignedClaims;

/// What the leader keeps in memory for logins. A new leader begins without it.
#[derive(Default)]
pub(crate) struct LoginMemory {
    clients: Mutex<BTreeMap<String, Arc<ProviderClient>>>,
    pub(crate) confirmations: Mutex<Confirmations>,
}

impl LoginMemory {
    /// The client for a provider of this state.
    pub(crate) fn client(&self, state: &State, provider: &IdProvider) -> Arc<ProviderClient> {
        let mut clients = self.clients.lock();
        clients.retain(|name, client| state.provider(name) == Some(&client.settings));
        let new = || Arc::new(ProviderClient::new(provider.clone()));
        clients.entry(provider.name.clone()).or_insert_with(new).clone()
    }
}
