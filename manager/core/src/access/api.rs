//! Decides about the settings of the port for users.

use std::sync::Arc;

use model::check;
use model::object::{Access, AccessEntry, ApiSettings, Key, Meta, Object};
use model::spec::{PortSpec, Protocol};

use crate::admit::{Admitted, Refusal, RefusalKind};
use crate::network::routes::covers;
use crate::state::{API_ID, Scratch, State};

/// The URL of the port for users, such as `https://prod.example.com:2378`; `None` while the port is closed.
pub fn api_url(state: &State) -> Option<String> {
    // Browsers leave the default port out of the headers `Host` and `Origin`.
    state.api().map(|api| match api.port {
        443 => format!("https://{}", api.host),
        port => format!("https://{}:{port}", api.host),
    })
}

fn check_host(state: &State, host: &str) -> Result<(), Refusal> {
    let wrong = |why: &str| Refusal::invalid(format!("the API host {host:.260?} cannot be used: {why}"));
    if host.starts_with('*') {
        return Err(wrong("it is a wildcard: give one name"));
    }
    if host.contains('/') || (host.contains(':') && !host.ends_with(']') && host.matches(':').count() == 1) {
        return Err(wrong(
            "give only a name such as prod.example.com, and the port with --api-port",
        ));
    }
    check::route_host(host).map_err(|why| wrong(&why.0))?;
    for service in state.services() {
        if let Some(route) = (service.spec.effective_routes().iter()).find(|route| covers(route, host)) {
            let message = format!(
                "service {} has a route for {}, and would get the logins of the console: choose an API host that no route has",
                service.spec.name, route.host
            );
            return Err(Refusal::new(RefusalKind::AlreadyExists, message));
        }
    }
    Ok(())
}

/// Opens, moves or closes the port for users. An absent setting stays as it is, and an empty host closes the port.
///
/// # Errors
/// [`Refusal`] if a setting is not valid, or a route has the host name.
pub fn update_api(state: &State, host: Option<&str>, port: Option<u32>) -> Result<Admitted, Refusal> {
    let old = state.api();
    let host = host.map(|host| host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase());
    let host = host
        .or_else(|| old.map(|old| old.host.clone()))
        .unwrap_or_default();
    let mut scratch = Scratch::new(state);
    if host.is_empty() && port.is_some() {
        return Err(Refusal::invalid(
            "the port for users needs a host name: give it with --api-host",
        ));
    } else if host.is_empty() {
        scratch.delete(Key::Access(API_ID));
    } else {
        check_host(state, &host)?;
        let port = port.unwrap_or(old.map_or(ApiSettings::PORT, |old| old.port).into());
        let port = (u16::try_from(port).ok().filter(|port| *port != 0))
            .ok_or_else(|| Refusal::invalid(format!("the API port {port} is not between 1 and 65535")))?;
        let publishes = |p: &PortSpec| p.protocol == Protocol::Tcp && p.published == port;
        if let Some(service) = state
            .services()
            .find(|s| s.spec.endpoint.ports.iter().any(publishes))
        {
            let name = &service.spec.name;
            let message =
                format!("E_PORT_IN_USE: service {name} publishes port {port}/tcp: choose another --api-port");
            return Err(Refusal::new(RefusalKind::AlreadyExists, message));
        }
        let host = host.clone();
        scratch.put(Object::Access(Arc::new(Access {
            id: API_ID,
            meta: state.access(API_ID).map_or(Meta::default(), |old| old.meta),
            entry: AccessEntry::Api(ApiSettings { host, port }),
        })));
    }
    // Workers may know the key of a former route with the new name, and must not get the key of the old name.
    let old_host = old.map_or("", |old| &old.host);
    for name in [old_host, &host].into_iter().filter(|_| old_host != host) {
        scratch.delete(Key::Certificate(State::certificate_id(name)));
    }
    Ok(Admitted {
        txn: scratch.into_txn(),
        keys: vec![Key::Access(API_ID)],
        ..Admitted::default()
    })
}
