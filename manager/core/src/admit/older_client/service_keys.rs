//! Keeps the logins, the names, the exposed ports, the user namespace and the rules for slots of a service, which an older client does not know.

use model::Level;
use model::object::Key;
use model::spec::{ServiceSpec, SlotRules};

use crate::state::State;

/// The spec of a client with these keys of the `stored` service. `None` if the client loses none by mistake.
pub(super) fn completed(
    state: &State,
    client: Option<Level>,
    stored: Option<Key>,
    sent: &ServiceSpec,
) -> Option<ServiceSpec> {
    let Key::Service(id) = stored? else { return None };
    let old = &state.service(id)?.spec;
    let is_below = |needed: Level| client.is_none_or(|level| level < needed);
    let mut whole = sent.clone();
    if is_below(Level::SHARED_ROUTES) && sent.logins.is_empty() {
        whole.logins.clone_from(&old.logins);
    }
    if is_below(Level::NAMES_AND_SLOTS) && sent.discovery.is_empty() && sent.slots == SlotRules::default() {
        whole.discovery.clone_from(&old.discovery);
        whole.slots.clone_from(&old.slots);
    }
    if is_below(Level::REACH) && sent.discovery.reach.is_empty() && sent.discovery.allow_stacks.is_empty() {
        whole.discovery.reach.clone_from(&old.discovery.reach);
        whole
            .discovery
            .allow_stacks
            .clone_from(&old.discovery.allow_stacks);
    }
    if is_below(Level::LISTENING) && sent.exposed_ports.is_empty() {
        whole.exposed_ports.clone_from(&old.exposed_ports);
    }
    whole.task.own_users |= is_below(Level::OWN_USERS) && old.task.own_users;
    let differs = (&whole.logins, &whole.discovery, &whole.slots)
        != (&sent.logins, &sent.discovery, &sent.slots)
        || whole.exposed_ports != sent.exposed_ports
        || whole.task.own_users != sent.task.own_users;
    differs.then_some(whole)
}
