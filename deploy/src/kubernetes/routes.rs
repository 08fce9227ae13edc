//! Collects the routes of Ingresses and HTTPRoutes, and gives all routes of a host the same TLS.

use super::field::Field;
use super::services::KubeService;
use super::{KubeObject, StackDraft, data};
use crate::node::YamlNode;

/// Bounds the product of hosts and paths, which a short manifest can make very large.
const ROUTES_MAX: usize = 5_000;

/// The routes of the stack, before their TLS is known.
pub(super) struct KubeRoutes<'a> {
    services: Vec<KubeService<'a>>,
    /// Each with the index of its workload.
    routes: Vec<(usize, YamlNode)>,
    /// The hosts with TLS, each with the key of its secret, unless the cluster gets the certificate.
    pub secured: Vec<(&'a str, Option<String>)>,
    /// The routes that reach all paths of their workload, while ingress-nginx would only show `/`.
    pub widened: Vec<(Field<'a>, usize, YamlNode)>,
}

impl<'a> KubeRoutes<'a> {
    pub(super) fn new(services: Vec<KubeService<'a>>) -> Self {
        Self {
            services,
            routes: Vec::new(),
            secured: Vec::new(),
            widened: Vec::new(),
        }
    }

    /// Writes the port of the container behind a port of a Service, and returns its workload. A route with a login or a source
    /// range is never left out for its backend, because a shorter path without them would get the requests.
    pub(super) fn backend(
        &self,
        name: Field<'_>,
        port: Field<'_>,
        draft: &StackDraft<'_>,
        out: &mut YamlNode,
    ) -> Option<usize> {
        let (text, wanted) = (name.required().text()?, port.required().text()?);
        let may_wait = out.get("auth").is_none() && out.get("allow").is_none();
        let Some(service) = self.services.iter().find(|service| service.object.name == text) else {
            let fact = format!("the manifests have no Service/{text} with a selector");
            draft.lacks_target((name, may_wait), &fact, "add a file with it");
            return None;
        };
        let mut ports = service.ports.iter().filter(|own| own.protocol == "TCP");
        let Some(found) = ports.find(|own| own.name == wanted || own.number.to_string() == wanted) else {
            port.problem(&format!("Service/{text} has no TCP port {wanted}"));
            return None;
        };
        // Some proxies take their logins and source ranges from the Service.
        super::annotations::check_all(service.object);
        let (workload, target) = found.only_target(name, may_wait, draft)?;
        out.put("port", port.at(), &target.to_string());
        if found.field.get("appProtocol").text() == Some("kubernetes.io/h2c") {
            out.set_default("protocol", "http2");
        }
        Some(workload)
    }

    /// Adds a route for one host. The checks of the stack refuse different routes with the same host and path.
    pub(super) fn add(&mut self, field: Field<'_>, host: &str, workload: usize, route: &YamlNode) {
        if self.routes.len() >= ROUTES_MAX {
            return field.problem(&format!(
                "the manifests have more than {ROUTES_MAX} routes, which is the maximum"
            ));
        }
        let mut route = route.clone();
        route.at = field.at();
        route.put("host", field.at(), host);
        if !self
            .of_host(host)
            .any(|(i, other)| *i == workload && other.means_the_same(&route))
        {
            self.routes.push((workload, route));
        }
    }

    fn of_host(&self, host: &str) -> impl Iterator<Item = &(usize, YamlNode)> {
        self.routes
            .iter()
            .filter(move |(_, route)| route.text_of("host") == Some(host))
    }

    pub(super) fn has_all_paths(&self, host: &str) -> bool {
        self.of_host(host)
            .any(|(_, route)| route.get("path").is_none() && route.get("exact").is_none())
    }

    /// Refuses a widened route that leads around the login or the source ranges of another one.
    fn check_widened(&self) {
        for (field, workload, route) in self.widened.iter().take(ROUTES_MAX) {
            let lacks = |other: &YamlNode, key: &str| {
                other
                    .get(key)
                    .is_some_and(|guard| route.get(key).is_none_or(|own| !own.means_the_same(guard)))
            };
            let bypasses = self.routes.iter().any(|(i, other)| {
                i == workload
                    && other.text_of("port") == route.text_of("port")
                    && (lacks(other, "auth") || lacks(other, "allow"))
            });
            if bypasses {
                field.problem("with rewrite-target: /, only the prefix is removed, so this path would open the protected paths of its backend: write pathType: Exact, or give it the same protection");
            } else {
                field.warn("with rewrite-target: /, only the prefix is removed, so this path reaches all paths of its backend: pathType: Exact shows only /");
            }
        }
    }

    /// Writes the routes into their services.
    pub(super) fn finish(self, draft: &mut StackDraft<'_>) {
        self.check_widened();
        for object in draft.all("Certificate") {
            object.spec().accept();
            object.root.warn(
                "left out: the cluster gets the certificates of routes itself, and makes no Secret of them",
            );
        }
        for (workload, mut route) in self.routes {
            let host = route.text_of("host").unwrap_or_default();
            let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
            let fitting = self
                .secured
                .iter()
                .filter(|(name, _)| name.eq_ignore_ascii_case(host) || *name == wildcard);
            match fitting.min_by_key(|(name, secret)| (secret.is_none(), *name != host)) {
                _ if route.get("tls").is_some() => {}
                Some((_, Some(secret))) => route.put("tls.secret", route.at, secret),
                Some((_, None)) => route.put("tls", route.at, "auto"),
                None => route.put("tls", route.at, "off"),
            }
            draft.workloads[workload].service.push("routes", route);
        }
    }
}

/// The host of `--host`, for a rule that has none.
pub(super) fn given_host<'a>(rule: Field<'_>, draft: &StackDraft<'a>) -> Option<&'a str> {
    if draft.options.host.is_none() {
        draft.gaps.borrow_mut().lacks_host = true;
        rule.warn("left out, because it has no host: add --host NAME");
    }
    draft.options.host
}

/// Writes a path, and refuses a regular expression.
pub(super) fn write_path(field: Field<'_>, path: &str, is_exact: bool, out: &mut YamlNode) {
    let path = path.trim_end_matches('/');
    if path.contains(|c| "*?+|^$()[]{}\\".contains(c)) {
        field.problem("regular expressions are not supported: write a prefix such as /api");
    } else if !path.is_empty() {
        out.put("path", field.at(), path);
    }
    if is_exact {
        out.put("exact", field.at(), "true");
    }
}

/// Declares the chain and key of the Secret `name` as one secret. `None` if the cluster gets the certificate.
pub(super) fn certificate(
    user: KubeObject<'_>,
    name: Field<'_>,
    draft: &mut StackDraft<'_>,
) -> Option<String> {
    let text = name.text()?;
    let asks_issuer = |(key, value): &(&str, &str)| {
        key.starts_with("cert-manager.io/") || (*key, *value) == ("kubernetes.io/tls-acme", "true")
    };
    if user.annotations().pairs().iter().any(asks_issuer)
        || draft
            .all("Certificate")
            .any(|object| object.spec().get("secretName").text() == Some(text))
    {
        return None;
    }
    let Some(secret) = draft.find("Secret", text) else {
        let external = data::key_in_file(text, "chain-and-key");
        if draft.options.certificates.contains(&external) {
            return Some(draft.external("secrets", &external, name.at()));
        }
        // A token may create only the secrets of its stack.
        let own = format!("{}_{external}", draft.options.stack);
        if draft.options.certificates.contains(&own) {
            // Earlier manifests may have left this secret.
            name.warn(&format!(
                "the route uses the secret {own}, which the cluster does not renew. For an automatic certificate, add the annotation kubernetes.io/tls-acme: \"true\""
            ));
            return Some(draft.external("secrets", &own, name.at()));
        }
        name.warn(&format!(
            "the manifests have no Secret/{text}, so the cluster gets a certificate itself, unless it has the secret {external}"
        ));
        draft.gaps.borrow_mut().certificates.extend([external, own]);
        return None;
    };
    let [Some(chain), Some(key)] = ["tls.crt", "tls.key"].map(|key| data::entry(secret, key)) else {
        name.problem(&format!("Secret/{text} needs the keys tls.crt and tls.key"));
        return None;
    };
    Some(draft.declare(
        secret,
        "chain-and-key",
        chain.field.at(),
        [chain.bytes(), key.bytes()].join(&b'\n'),
    ))
}
