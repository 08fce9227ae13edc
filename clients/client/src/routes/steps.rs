//! Judges the facts about a URL, step by step. This module does no I/O.

mod floating;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use model::Timestamp;
use proto::control::{ProxyStatus, RouteStatus, ServingNode};

use super::request::RequestOutcome;
use super::{NoCertificate, is_in_maintenance, is_tcp, rough, validity};

/// The most nodes that a sentence names.
const NAMES_MAX: usize = 5;

/// One result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckStep {
    /// The part that was checked, such as `DNS`.
    pub part: &'static str,
    /// What the check found.
    pub finding: String,
    /// What the operator can do about a problem; absent: there is no problem.
    pub way_out: Option<String>,
}

/// Everything that a check has learned.
pub(super) struct CheckFacts {
    pub now: Timestamp,
    pub host: String,
    pub path: String,
    pub is_https: bool,
    /// The addresses of the host, or why it has none.
    pub addresses: Result<Vec<IpAddr>, String>,
    pub route: Option<RouteStatus>,
    pub nodes: Vec<ServingNode>,
    /// The answer of each of `nodes`; empty without a route.
    pub proxies: Vec<Result<ProxyStatus, String>>,
    pub request: Option<RequestFacts>,
}

/// The real request of a check.
pub(super) struct RequestFacts {
    pub url: String,
    pub outcome: RequestOutcome,
    /// Whether a proxy of the cluster counted a request of the route meanwhile.
    pub was_counted: bool,
    /// Whether all those requests came from a trusted proxy that named no client.
    pub was_unnamed: bool,
}

impl RequestFacts {
    /// Whether something else than the route has answered. The list of routes has only the stacks that the user may read.
    fn has_bypassed_route(&self) -> bool {
        !self.was_counted && matches!(self.outcome, RequestOutcome::Answered { .. })
    }
}

impl CheckFacts {
    fn node_at(&self, address: IpAddr) -> Option<&ServingNode> {
        let own = self.nodes.iter().find(|node| node.address.parse() == Ok(address));
        own.or_else(|| floating::holder_of(self, address))
    }

    fn serving_nodes(&self) -> impl Iterator<Item = &ServingNode> {
        let nodes = self.nodes.iter().zip(&self.proxies);
        nodes
            .filter(|(node, proxy)| proxy_problem(node, proxy).is_none())
            .map(|(node, _)| node)
    }

    /// The addresses for the real request. A name without an address is tried at a node, so that all else is checked.
    pub(super) fn request_targets(&self) -> Vec<IpAddr> {
        let at_a_node = |_| {
            self.serving_nodes()
                .filter_map(|node| node.address.parse().ok())
                .take(1)
                .collect()
        };
        self.addresses.clone().unwrap_or_else(at_a_node)
    }
}

/// A finding, and the way out if it is a problem.
type Verdict = (String, Option<String>);

fn problem(finding: impl Into<String>, way_out: impl Into<String>) -> Verdict {
    (finding.into(), Some(way_out.into()))
}

/// Joins the first few names.
fn some_of(names: impl Iterator<Item = String>) -> String {
    let names: Vec<String> = names.collect();
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Returns the steps in the order in which a request meets them.
pub(super) fn judge(facts: &CheckFacts) -> Vec<CheckStep> {
    let mut verdicts = vec![("DNS", dns(facts)), ("route", route(facts))];
    if let Some(route) = &facts.route {
        verdicts.extend(balancer(facts, route).map(|verdict| ("balancer", verdict)));
        verdicts.extend(
            floating::judge(facts)
                .into_iter()
                .map(|verdict| ("address", verdict)),
        );
        verdicts.extend(proxies(facts).into_iter().map(|verdict| ("proxy", verdict)));
        verdicts.push(("certificate", certificate(facts, route)));
        verdicts.push(("tasks", tasks(route)));
        if is_tcp(route) {
            let host = &facts.host;
            let finding = format!("a TCP route gets no request: try openssl s_client -connect {host}:443");
            verdicts.push(("request", (finding, None)));
        }
        verdicts.extend(facts.request.iter().map(|sent| ("request", request(sent, route))));
    }
    let step = |(part, (finding, way_out))| CheckStep {
        part,
        finding,
        way_out,
    };
    verdicts.into_iter().map(step).collect()
}

fn dns(facts: &CheckFacts) -> Verdict {
    let host = &facts.host;
    let live = facts.nodes.iter().filter(|node| !node.is_down);
    let way_out = match some_of(live.map(|node| node.address.clone())) {
        addresses if addresses.is_empty() => format!("point {host} to a node"),
        addresses => {
            format!("point {host} to a node ({addresses}), or to a load balancer in front of the nodes")
        }
    };
    let addresses = match &facts.addresses {
        Ok(addresses) => addresses,
        Err(cause) => return problem(format!("{host} has no address: {cause}"), way_out),
    };
    let shown = some_of(addresses.iter().map(|address| match facts.node_at(*address) {
        Some(node) => format!("{address} (node {})", node.hostname),
        None => address.to_string(),
    }));
    let nodes: Vec<_> = addresses
        .iter()
        .filter_map(|address| facts.node_at(*address))
        .collect();
    let leads = format!("{host} leads to {shown}");
    if let Some(down) = nodes.iter().find(|node| node.is_down) {
        let name = &down.hostname;
        return problem(
            format!("{leads}, and {name} is down"),
            format!("start {name}, or remove its address from DNS"),
        );
    }
    // A node may have further addresses that the cluster does not know, so only the request can tell.
    match &facts.request {
        _ if nodes.len() == addresses.len() => (leads, None),
        Some(sent) if sent.was_counted => (
            format!("{leads}, and requests from there reach the cluster"),
            None,
        ),
        _ if !nodes.is_empty() => (
            format!("{leads}; the cluster does not know all of these addresses"),
            None,
        ),
        Some(_) => problem(
            format!("{leads}: no node advertises this, and the request did not reach the route"),
            way_out,
        ),
        None => (
            format!("{leads}, which no node advertises; without an HTTP route, no request can test this way"),
            None,
        ),
    }
}

fn route(facts: &CheckFacts) -> Verdict {
    let (host, path) = (&facts.host, &facts.path);
    let is_bypassed = facts
        .request
        .as_ref()
        .is_some_and(RequestFacts::has_bypassed_route);
    match &facts.route {
        Some(route) if is_in_maintenance(route) => problem(
            format!("{} is closed for maintenance", super::name(route)),
            format!("remove maintenance from the route of service {}", route.service),
        ),
        Some(route) if is_bypassed => (
            format!(
                "{} of service {} is the closest route that you may see, but no proxy counted the request for it",
                super::name(route),
                route.service
            ),
            None,
        ),
        Some(route) => (
            format!("{} leads to service {}", super::name(route), route.service),
            None,
        ),
        None => problem(
            format!("no route matches {host}{path}"),
            format!("see rswarm route ls, or add one: rswarm service update --route-add {host} SERVICE"),
        ),
    }
}

/// Finds a balancer that passes TCP, and is taken for a proxy that writes headers.
fn balancer(facts: &CheckFacts, status: &RouteStatus) -> Option<Verdict> {
    let is_direct = facts
        .request_targets()
        .iter()
        .any(|address| facts.node_at(*address).is_some());
    let is_guarded = !status.route.as_ref()?.allow.is_empty();
    (facts.request.as_ref()?.was_unnamed && is_guarded && !is_direct).then(|| {
        problem(
            "a trusted proxy added no X-Forwarded-For, so its clients can name any address and get past allow",
            "remove a balancer that passes TCP from --trusted-proxies, and name it with rswarm swarm update --proxy-protocol",
        )
    })
}

fn proxy_problem(node: &ServingNode, proxy: &Result<ProxyStatus, String>) -> Option<Verdict> {
    let name = &node.hostname;
    let doctor = format!("run rswarm doctor on {name}, and read the log of its daemon");
    Some(match proxy {
        Err(cause) => problem(
            format!("node {name} does not answer: {cause}"),
            "see rswarm node ls",
        ),
        Ok(proxy) if !proxy.problems.is_empty() => {
            problem(format!("node {name}: {}", proxy.problems.join("; ")), doctor)
        }
        Ok(proxy) if !proxy.is_serving => problem(format!("node {name} runs no proxy"), doctor),
        Ok(proxy) if !proxy.has_route => problem(
            format!("node {name} does not have the route yet"),
            format!("check again in a few seconds; if it stays so, {doctor}"),
        ),
        Ok(_) => return None,
    })
}

fn proxies(facts: &CheckFacts) -> Vec<Verdict> {
    if facts.nodes.is_empty() {
        return vec![problem(
            "no node is chosen to serve routes",
            "change the constraints: rswarm swarm update --ingress-constraint",
        )];
    }
    let serving = some_of(facts.serving_nodes().map(|node| node.hostname.clone()));
    let serving = (!serving.is_empty()).then(|| (format!("the route is served by {serving}"), None));
    let problems =
        (facts.nodes.iter().zip(&facts.proxies)).filter_map(|(node, proxy)| proxy_problem(node, proxy));
    serving.into_iter().chain(problems).collect()
}

fn certificate(facts: &CheckFacts, status: &RouteStatus) -> Verdict {
    let (Some(route), Some(certificate)) = (&status.route, &status.certificate) else {
        return match NoCertificate::of(status) {
            NoCertificate::Passthrough => ("the tasks have the certificate".into(), None),
            NoCertificate::AnyHost => ("the route is for any host, so HTTPS uses the certificate of rswarm swarm update --default-certificate, or else one of the cluster".into(), None),
            NoCertificate::Off if facts.is_https => problem(
                "the route has tls: off",
                "use http://, or remove tls: off from the route",
            ),
            NoCertificate::Off => ("the route has tls: off, and needs none".into(), None),
        };
    };
    let state = match certificate.expires_at_ms {
        0 => "there is no certificate".into(),
        _ => format!(
            "signed by {}, {}",
            certificate.issuer,
            validity(certificate, facts.now)
        ),
    };
    let parts = [
        state.as_str(),
        certificate.flaw.as_str(),
        certificate.note.as_str(),
    ];
    let state = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("; ");
    let way_out = match route.tls_secret.as_str() {
        "" => format!("remove the cause, and run rswarm route renew {}", route.host),
        secret => {
            format!("give the route another secret than {secret}, with a valid certificate and its key")
        }
    };
    if !certificate.error.is_empty() {
        let failures = match certificate.failures {
            0 => String::new(),
            number => format!("attempt {number} failed: "),
        };
        let retry = match certificate.retry_at_ms {
            0 => String::new(),
            at => format!(
                "; the next attempt is in {}",
                rough(Timestamp(at).since(facts.now))
            ),
        };
        return problem(
            format!("{state}; {failures}{}{retry}", certificate.error),
            way_out,
        );
    }
    if certificate.is_stand_in || certificate.expires_at_ms == 0 {
        return problem(
            format!("{state}; the authority has not issued one yet"),
            "check again in a minute",
        );
    }
    if Timestamp(certificate.expires_at_ms) <= facts.now || !certificate.flaw.is_empty() {
        return problem(state, way_out);
    }
    (state, None)
}

fn tasks(status: &RouteStatus) -> Verdict {
    let (service, ready, wanted) = (&status.service, status.ready_tasks, status.wanted_tasks);
    if let Some(route) = status
        .route
        .as_ref()
        .filter(|route| !route.redirect_to.is_empty())
    {
        return (
            format!("the route redirects to {}, and needs no task", route.redirect_to),
            None,
        );
    }
    match (ready, wanted) {
        (0, _) if status.is_asleep => (format!("{service} is asleep, and a request wakes it"), None),
        (0, 0) => problem(
            format!("{service} wants no task"),
            format!("run rswarm service scale {service}=1"),
        ),
        (0, _) => problem(
            format!("no task of {service} is ready"),
            format!("run rswarm service why {service}"),
        ),
        _ if status.ports.contains(&0) => problem(
            format!("the route has no port, and the image of {service} does not expose exactly one"),
            "give the route the port on which the tasks listen",
        ),
        _ => {
            let ports = some_of(status.ports.iter().map(u32::to_string));
            (format!("{ready} of {wanted} are ready, at port {ports}"), None)
        }
    }
}

fn request(sent: &RequestFacts, status: &RouteStatus) -> Verdict {
    let (url, service) = (&sent.url, &status.service);
    let (code, location, took) = match &sent.outcome {
        RequestOutcome::Answered {
            status,
            location,
            took,
        } => (*status, location, took.as_millis()),
        RequestOutcome::Untrusted(cause) => {
            return problem(
                format!("GET {url}: {cause}"),
                "the certificate must be for this host, and this machine must trust its authority",
            );
        }
        RequestOutcome::Failed(cause) => {
            return problem(
                format!("GET {url} got no answer: {cause}"),
                "open the port in the firewalls of the nodes and in front of them; if the daemons have --ingress-https-port or --ingress-http-port, add that port to the URL; if --proxy-protocol names this machine, check through the balancer",
            );
        }
    };
    let mut answered = format!("GET {url} answered {code} in {took} ms");
    if sent.has_bypassed_route() {
        answered = format!(
            "{answered} (no proxy counted it for service {service}: a route of another stack or a cache may have answered)"
        );
    }
    let route = status.route.clone().unwrap_or_default();
    let has_login =
        route.login.is_some() || !route.basic_auth_secret.is_empty() || !route.forward_auth_url.is_empty();
    match code {
        503 if is_in_maintenance(status) => (format!("{answered}: the route is closed"), None),
        429 if route
            .rules
            .as_ref()
            .is_some_and(|rules| rules.rate_limit.is_some()) =>
        {
            (format!("{answered}: the route has a rate limit"), None)
        }
        502 if route.task_tls.is_some() => problem(
            answered,
            "the tasks must speak TLS at the port of the route, with a certificate that fits server_name and ca of task_tls",
        ),
        502 | 504 => problem(
            answered,
            format!(
                "the tasks must listen at the port of the route, on all addresses and with its protocol: see rswarm service logs {service}"
            ),
        ),
        503 if route.login.is_some() => problem(
            answered,
            "if the login of the route is a forward login, its service needs a ready task: see rswarm service ls",
        ),
        503 if !route.forward_auth_url.is_empty() => problem(
            answered,
            format!(
                "the login service at {} needs a ready task: see rswarm service ls",
                route.forward_auth_url
            ),
        ),
        500.. => problem(
            answered,
            format!("see rswarm route logs {service} and rswarm service logs {service}"),
        ),
        403 if !route.allow.is_empty() => (
            format!("{answered}: the route allows only {}", route.allow.join(", ")),
            None,
        ),
        401 | 403 if has_login => (format!("{answered}: the route has a login"), None),
        300..=399 if !location.is_empty() => (format!("{answered}, and leads to {location}"), None),
        _ => (answered, None),
    }
}
