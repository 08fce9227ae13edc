//! Health checks, readiness checks and hooks.

use std::time::Duration;

use model::spec::{Healthcheck, Hook, NetProbe};
use serde::Deserialize;

use super::SpecError;
use super::decode::Extension;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HealthConfigJson {
    test: Vec<String>,
    interval: u64,
    timeout: u64,
    retries: u32,
    start_period: u64,
    start_interval: u64,
    probe: Extension<ProbeJson>,
}

/// A probe over the network: one of the two.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ProbeJson {
    http: Option<HttpProbeJson>,
    tcp: Option<TcpProbeJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HttpProbeJson {
    port: u16,
    path: String,
    status: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TcpProbeJson {
    port: u16,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HookJson {
    command: Vec<String>,
    user: String,
    dir: String,
    env: Vec<String>,
}

pub(super) fn check(json: HealthConfigJson, old: Option<&Healthcheck>) -> Result<Healthcheck, SpecError> {
    // A new command replaces the stored probe over the network.
    let stored = old.and_then(|h| h.net.clone()).filter(|_| json.test.is_empty());
    Ok(Healthcheck {
        net: json.probe.or(stored, probe)?,
        test: json.test,
        interval: Duration::from_nanos(json.interval),
        timeout: Duration::from_nanos(json.timeout),
        retries: json.retries,
        start_period: Duration::from_nanos(json.start_period),
        start_interval: Duration::from_nanos(json.start_interval),
    })
}

fn probe(json: ProbeJson) -> Result<NetProbe, SpecError> {
    match (json.http, json.tcp) {
        (None, Some(tcp)) => Ok(NetProbe::Tcp { port: tcp.port }),
        (Some(http), None) => {
            let status = match http.status.as_str() {
                "" => Some(NetProbe::STATUS),
                text => {
                    let (first, last) = text.split_once('-').unwrap_or((text, text));
                    first.parse().ok().zip(last.parse().ok()).map(|(a, b)| a..=b)
                }
            };
            Ok(NetProbe::Http {
                port: http.port,
                path: http.path,
                status: status.ok_or_else(|| {
                    SpecError::Invalid(format!(
                        "Status \"{}\" of a probe is not a range: write 200-399",
                        http.status
                    ))
                })?,
            })
        }
        (Some(_), Some(_)) | (None, None) => Err(SpecError::Invalid(
            "a Probe needs either HTTP or TCP: set one of them, or leave out the probe".into(),
        )),
    }
}

pub(super) fn hook(json: HookJson) -> Hook {
    Hook {
        command: json.command,
        user: json.user,
        dir: json.dir,
        env: json.env,
    }
}
