//! Reads those annotations of Traefik that keep no visitor out.

use super::KubeObject;
use super::field::Field;
use crate::grammar::TRAEFIK_TIMEOUT;
use crate::node::YamlNode;

const PREFIX: &str = "traefik.ingress.kubernetes.io/router.";

/// Removes the annotations with a known key and value from the `unread` ones. Returns whether they ask for TLS.
pub(super) fn take(unread: &mut Vec<(&str, Field<'_>)>) -> bool {
    let (mut needs_tls, mut plain) = (false, None);
    unread.retain(|(key, field)| {
        match key.strip_prefix(PREFIX) {
            Some("tls") => needs_tls |= field.is_true(),
            Some("tls.certresolver") => needs_tls |= !field.is_empty(),
            Some("entrypoints") => {
                let names = Vec::from_iter(field.or_empty().split(',').map(str::trim));
                // Another entry point may be a private one.
                if names.iter().any(|name| !["web", "websecure"].contains(name)) {
                    return true;
                }
                needs_tls |= names.contains(&"websecure");
                plain = names.contains(&"web").then_some(*field);
            }
            Some("priority") => field
                .warn("ignored: the route with the longest path answers, with only its own login and rules"),
            None if *key == "ingress.kubernetes.io/ssl-redirect" && field.or_empty() == "false" => {
                field.warn("ignored: a host with TLS always redirects HTTP to HTTPS");
            }
            Some(_) | None => return true,
        }
        false
    });
    if let Some(field) = plain.filter(|_| needs_tls) {
        field.warn("a host with TLS always redirects HTTP to HTTPS: name only web if another proxy ends TLS");
    }
    needs_tls
}

/// Lets the routes of an Ingress for Traefik wait for slow answers, unless they have a timeout.
pub(super) fn add_timeout(object: KubeObject<'_>, route: &mut YamlNode) {
    let is_for_traefik = object.spec().get("ingressClassName").text() == Some("traefik")
        || object.annotations().entries().iter().any(|(key, field)| {
            key.starts_with(PREFIX)
                || (*key == "kubernetes.io/ingress.class" && field.or_empty() == "traefik")
        });
    let is_tcp = route.text_of("protocol") == Some("tcp") || route.text_of("tls") == Some("passthrough");
    if is_for_traefik && !is_tcp && route.get("redirect_to").is_none() {
        route.set_default("timeout", TRAEFIK_TIMEOUT);
    }
}
