//! Keeps the logins of a service, which a client below [`Level::SHARED_ROUTES`] does not know.

use model::Level;
use model::object::Key;
use model::spec::ServiceSpec;

use crate::state::State;

/// The spec of a client with the logins of the `stored` service. `None` if the client loses none by mistake.
pub(super) fn completed(
    state: &State,
    client: Option<Level>,
    stored: Option<Key>,
    sent: &ServiceSpec,
) -> Option<ServiceSpec> {
    let Key::Service(id) = stored? else { return None };
    let logins = &state.service(id)?.spec.logins;
    let is_older = client.is_none_or(|level| level < Level::SHARED_ROUTES);
    (is_older && sent.logins.is_empty() && !logins.is_empty()).then(|| ServiceSpec {
        logins: logins.clone(),
        ..sent.clone()
    })
}
