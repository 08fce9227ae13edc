//! Health checks, readiness checks and hooks.

use model::spec::{Healthcheck, Hook, NetProbe};

use super::SpecError;
use super::decode::{Extension, Kept};
use super::form::{Form, forms, is_default};

forms! {
    struct HealthConfigJson for Healthcheck {
        test: Vec<String> => test,
        #[serde(skip_serializing_if = "is_default")]
        interval: u64 => interval,
        #[serde(skip_serializing_if = "is_default")]
        timeout: u64 => timeout,
        #[serde(skip_serializing_if = "is_default")]
        retries: u32 => retries,
        #[serde(skip_serializing_if = "is_default")]
        start_period: u64 => start_period,
        #[serde(skip_serializing_if = "is_default")]
        start_interval: u64 => start_interval,
        #[serde(skip_serializing_if = "Extension::is_absent")]
        probe: Extension<ProbeJson>,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        delay: Kept<u64> => delay,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        assume_healthy: Kept<bool> => assume_healthy,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        successes: Kept<u32> => successes,
    }

    /// A probe over the network: one of the three.
    struct ProbeJson {
        #[serde(skip_serializing_if = "Option::is_none")]
        http as "HTTP": Option<HttpProbeJson>,
        #[serde(skip_serializing_if = "Option::is_none")]
        tcp as "TCP": Option<TcpProbeJson>,
        #[serde(skip_serializing_if = "Option::is_none")]
        grpc as "GRPC": Option<GrpcProbeJson>,
    }

    struct HttpProbeJson {
        port: u16,
        path: String,
        status: String,
        /// Each as `NAME: VALUE`.
        #[serde(skip_serializing_if = "is_default")]
        headers: Vec<String>,
        #[serde(skip_serializing_if = "is_default")]
        https as "HTTPS": bool,
    }

    struct TcpProbeJson {
        port: u16,
    }

    struct GrpcProbeJson {
        port: u16,
        service: String,
    }

    struct HookJson for Hook {
        command: Vec<String> => command,
        user: String => user,
        dir: String => dir,
        env: Vec<String> => env,
    }
}

pub(super) fn shown(check: &Healthcheck) -> HealthConfigJson {
    let probe = check.net.clone().map(|net| {
        let mut json = ProbeJson::default();
        match net {
            NetProbe::Http {
                port,
                path,
                status,
                headers,
                https,
            } => {
                let status = format!("{}-{}", status.start(), status.end());
                let headers = headers
                    .iter()
                    .map(|(name, value)| format!("{name}: {value}"))
                    .collect();
                json.http = Some(HttpProbeJson {
                    port,
                    path,
                    status,
                    headers,
                    https,
                });
            }
            NetProbe::Tcp { port } => json.tcp = Some(TcpProbeJson { port }),
            NetProbe::Grpc { port, service } => json.grpc = Some(GrpcProbeJson { port, service }),
        }
        json
    });
    HealthConfigJson {
        probe: probe.into(),
        ..Form::of(check)
    }
}

/// The check of a single container. No update can remove its probe, so it shows no null for one.
pub(super) fn shown_alone(check: &Healthcheck) -> HealthConfigJson {
    match check.net {
        Some(_) => shown(check),
        None => Form::of(check),
    }
}

pub(super) fn check(json: HealthConfigJson, old: Option<&Healthcheck>) -> Result<Healthcheck, SpecError> {
    let mut check = json.onto(old.cloned().unwrap_or_default());
    // A new command replaces the stored probe over the network.
    let stored = old.and_then(|h| h.net.clone()).filter(|_| json.test.is_empty());
    check.net = json.probe.or(stored, probe)?;
    Ok(check)
}

fn probe(json: ProbeJson) -> Result<NetProbe, SpecError> {
    match (json.http, json.tcp, json.grpc) {
        (None, None, Some(GrpcProbeJson { port, service })) => Ok(NetProbe::Grpc { port, service }),
        (None, Some(tcp), None) => Ok(NetProbe::Tcp { port: tcp.port }),
        (Some(http), None, None) => {
            let status = match http.status.as_str() {
                "" => Some(NetProbe::STATUS),
                text => {
                    let (first, last) = text.split_once('-').unwrap_or((text, text));
                    first.parse().ok().zip(last.parse().ok()).map(|(a, b)| a..=b)
                }
            };
            let header = |line: &String| {
                let (name, value) = line.split_once(':').unwrap_or((line, ""));
                (
                    name.to_owned(),
                    value.strip_prefix(' ').unwrap_or(value).to_owned(),
                )
            };
            Ok(NetProbe::Http {
                headers: http.headers.iter().map(header).collect(),
                https: http.https,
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
        _ => Err(SpecError::Invalid(
            "a Probe needs HTTP, TCP or GRPC: set one of them, or leave out the probe".into(),
        )),
    }
}
