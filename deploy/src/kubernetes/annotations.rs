//! Judges the annotations and classes that instruct a proxy or load balancer. One that may protect something is refused.

use super::KubeObject;
use super::field::Field;

/// Beginnings of the annotations that change no request.
const BOOKKEEPING: &str = "kubectl.kubernetes.io/ helm.sh/ meta.helm.sh/ argocd.argoproj.io/ app.kubernetes.io/ prometheus.io/ \
    cert-manager.io/ acme.cert-manager.io/ kubernetes.io/tls-acme kubernetes.io/description kompose. checksum/";
/// Parts of the keys of other proxies, and of settings that protect.
const PROTECTING: &str = "ingress nginx haproxy traefik konghq contour apisix zalando auth- /auth. oauth allow deny whitelist \
    source-range security firewall -acl ssl tls cert";
/// Parts of the names of proxies that only some clients reach.
const PRIVATE: &str = "internal private intranet tailscale vpn";

fn has_any(text: &str, parts: &str) -> bool {
    let text = text.to_lowercase();
    parts.split(' ').any(|part| text.contains(part))
}

pub(super) fn check_all(object: KubeObject<'_>) {
    for (key, field) in object.annotations().entries() {
        check(key, field, "");
    }
}

/// Reports an annotation that has no effect here. A refusal ends with `other_way`.
pub(super) fn check(key: &str, field: Field<'_>, other_way: &str) {
    if field.is_empty() || BOOKKEEPING.split(' ').any(|start| key.starts_with(start)) {
        return;
    }
    let is_setting = has_any(key, "balancer pool scheme");
    if key == "kubernetes.io/ingress.class" {
        check_class(field);
    } else if has_any(key, PROTECTING)
        || has_any(key, PRIVATE)
        || (is_setting && has_any(field.or_empty(), PRIVATE))
    {
        field.problem(&format!(
            "is not supported, and may protect something: remove it if the application is safe without it{other_way}"
        ));
    } else {
        field.warn("ignored: rswarm does not know this annotation");
    }
}

/// Reports a class, unless it is that of a usual public proxy.
pub(super) fn check_class(field: Field<'_>) {
    if !matches!(field.or_empty(), "" | "nginx" | "traefik") {
        check_name(field);
    }
}

/// Reports the name of a proxy that the manifests do not describe.
pub(super) fn check_name(field: Field<'_>) {
    if has_any(field.or_empty(), PRIVATE) {
        field.problem("seems to admit only some clients, but the nodes admit all: limit them by a source range or a firewall, and change this name");
    } else {
        field.warn("its settings are unknown, so the nodes admit all clients");
    }
}
