//! The settings of a cluster for a load balancer in front of its nodes.

use ipnet::IpNet;

/// What the proxies do for a load balancer. The default does nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BalancerSettings {
    /// Subnets of senders that must name the client of each connection with the PROXY protocol.
    pub proxy_protocol: Vec<IpNet>,
    /// The trusted proxies that may pass TCP, because nobody has said that they read HTTP. No client that they name passes `allow`.
    pub unconfirmed_proxies: Vec<IpNet>,
    /// Name of the secret with the certificate for clients that name no host with a certificate.
    pub default_certificate: Option<String>,
    /// The path at which each proxy tells whether its node should get traffic.
    pub health_path: Option<String>,
}

impl BalancerSettings {
    /// The label of a node by which an operator says `true` or `false` before the upgrade from 0.8, which has no such setting: whether
    /// the trusted proxies write `X-Forwarded-For` themselves.
    pub const ANSWER_LABEL: &str = "rswarm.proxies-read-http";

    /// A warning about the unconfirmed proxies; `None` if all of them use the PROXY protocol.
    pub fn trust_warning(&self) -> Option<String> {
        let passes_tcp = |net: &IpNet| self.proxy_protocol.iter().any(|senders| senders.contains(net));
        let net = self.unconfirmed_proxies.iter().find(|net| !passes_tcp(net))?;
        Some(format!(
            "routes with allow refuse the clients of {net}, because behind a balancer that passes TCP each client could name any address. If the trusted proxies write X-Forwarded-For themselves, run `rswarm swarm update --proxies-read-http`; else use --proxy-protocol instead"
        ))
    }
}
