//! The health, readiness and startup checks of a container.

use std::time::Duration;

use model::spec::NetProbe;

use super::lookup::{duration, flag, items, parsed, text, texts};
use crate::healthcheck::parse_status;
use crate::node::{Positioned, YamlNode};

/// A health, readiness or startup check.
#[derive(Debug)]
pub(crate) struct ComposeCheck {
    pub disable: bool,
    /// The values of `test`, `http`, `tcp` and `grpc`. Only one of them is allowed.
    pub probes: Vec<Positioned<ComposeProbe>>,
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub retries: Option<u32>,
    pub start_period: Option<Duration>,
    pub start_interval: Option<Duration>,
    pub delay: Option<Duration>,
    pub successes: Option<u32>,
    pub assume_healthy: bool,
}

/// The probe of a check.
#[derive(Debug)]
pub(crate) enum ComposeProbe {
    /// A command in the container, in the form of `test`.
    Test(Vec<String>),
    /// A probe over the network.
    Net(NetProbe),
}

impl ComposeCheck {
    pub(super) fn read(node: &YamlNode) -> Self {
        let probe = |key, value: Option<ComposeProbe>| {
            let at = node.get(key)?.at;
            value.map(|value| Positioned { at, value })
        };
        let tcp = parsed(node, "tcp").map(|port| NetProbe::Tcp { port });
        let grpc = node.get("grpc").map(|grpc| NetProbe::Grpc {
            port: parsed(grpc, "port").unwrap_or(0),
            service: text(grpc, "service"),
        });
        let probes = [
            probe("test", Some(ComposeProbe::Test(texts(node, "test")))),
            probe("http", node.get("http").and_then(http).map(ComposeProbe::Net)),
            probe("tcp", tcp.map(ComposeProbe::Net)),
            probe("grpc", grpc.map(ComposeProbe::Net)),
        ];
        Self {
            disable: flag(node, "disable"),
            probes: probes.into_iter().flatten().collect(),
            interval: duration(node, "interval"),
            timeout: duration(node, "timeout"),
            retries: parsed(node, "retries"),
            start_period: duration(node, "start_period"),
            start_interval: duration(node, "start_interval"),
            delay: duration(node, "delay"),
            successes: parsed(node, "successes"),
            assume_healthy: flag(node, "assume_healthy"),
        }
    }
}

fn http(node: &YamlNode) -> Option<NetProbe> {
    let value = |key| node.get(key).and_then(YamlNode::scalar);
    Some(NetProbe::Http {
        port: parsed(node, "port")?,
        path: value("path").unwrap_or("/").to_owned(),
        status: value("status")
            .and_then(|text| parse_status(text).ok())
            .unwrap_or(NetProbe::STATUS),
        headers: items(node, "headers", |header| {
            (text(header, "name"), text(header, "value"))
        }),
        https: value("scheme") == Some("https"),
    })
}
