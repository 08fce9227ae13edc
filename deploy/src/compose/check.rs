//! The health, readiness and startup checks of a container.

use std::time::Duration;

use model::spec::NetProbe;

use super::lookup::{duration, flag, items, parsed, text, texts};
use crate::healthcheck::parse_status;
use crate::node::{Positioned, YamlNode};
use crate::schema::{CHECK, GRPC, HTTP, HTTP_HEADER};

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
        let tcp = parsed(node, CHECK.tcp).map(|port| NetProbe::Tcp { port });
        let grpc = node.get(CHECK.grpc).map(|grpc| NetProbe::Grpc {
            port: parsed(grpc, GRPC.port).unwrap_or(0),
            service: text(grpc, GRPC.service),
        });
        let probes = [
            probe(CHECK.test, Some(ComposeProbe::Test(texts(node, CHECK.test)))),
            probe(
                CHECK.http,
                node.get(CHECK.http).and_then(http).map(ComposeProbe::Net),
            ),
            probe(CHECK.tcp, tcp.map(ComposeProbe::Net)),
            probe(CHECK.grpc, grpc.map(ComposeProbe::Net)),
        ];
        Self {
            disable: flag(node, CHECK.disable),
            probes: probes.into_iter().flatten().collect(),
            interval: duration(node, CHECK.interval),
            timeout: duration(node, CHECK.timeout),
            retries: parsed(node, CHECK.retries),
            start_period: duration(node, CHECK.start_period),
            start_interval: duration(node, CHECK.start_interval),
            delay: duration(node, CHECK.delay),
            successes: parsed(node, CHECK.successes),
            assume_healthy: flag(node, CHECK.assume_healthy),
        }
    }
}

fn http(node: &YamlNode) -> Option<NetProbe> {
    let value = |key| node.get(key).and_then(YamlNode::scalar);
    Some(NetProbe::Http {
        port: parsed(node, HTTP.port)?,
        path: value(HTTP.path).unwrap_or("/").to_owned(),
        status: value(HTTP.status)
            .and_then(|text| parse_status(text).ok())
            .unwrap_or(NetProbe::STATUS),
        headers: items(node, HTTP.headers, |header| {
            (text(header, HTTP_HEADER.name), text(header, HTTP_HEADER.value))
        }),
        https: value(HTTP.scheme) == Some("https"),
    })
}
