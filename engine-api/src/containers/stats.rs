//! `GET /containers/{id}/stats`: the resource use of a container.

use std::time::Duration;

use axum::Extension;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use proto::host::{ContainerStats, InterfaceStats, StatsReply, StatsRequest};
use serde_json::{Map, Value, json};

use crate::containers::attach::id_of;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::growing;
use crate::http::request::{Params, Path};
use client::time::{self, NEVER};

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_secs(1);

/// A measurement of one container.
#[derive(Debug, Clone, Default)]
struct Sample {
    /// In nanoseconds since 1970.
    read_at: u64,
    /// CPU time that the host had since its boot, on all CPUs, in nanoseconds.
    host_cpu: u64,
    cpus: u32,
    container: ContainerStats,
}

impl Sample {
    /// `None` if the container is not running.
    fn new(mut reply: StatsReply, read_at: u64) -> Option<Self> {
        Some(Self {
            read_at,
            host_cpu: reply.host_cpu_ns,
            cpus: reply.cpus,
            container: reply.containers.pop()?,
        })
    }
}

/// The CPU time at a measurement. Clients compute the use from two of them.
fn cpu(sample: Option<&Sample>) -> Value {
    let Some(Sample {
        host_cpu,
        cpus,
        container,
        ..
    }) = sample
    else {
        return json!({
            "cpu_usage": {"total_usage": 0, "usage_in_kernelmode": 0, "usage_in_usermode": 0},
            "throttling_data": {"periods": 0, "throttled_periods": 0, "throttled_time": 0},
        });
    };
    json!({
        "cpu_usage": {
            "total_usage": container.cpu_ns, "usage_in_usermode": container.user_cpu_ns,
            "usage_in_kernelmode": container.cpu_ns.saturating_sub(container.user_cpu_ns),
        },
        "system_cpu_usage": host_cpu, "online_cpus": cpus,
        "throttling_data": {
            "periods": container.cpu_periods, "throttled_periods": container.throttled_periods, "throttled_time": container.throttled_ns,
        },
    })
}

/// The memory use. Clients subtract `inactive_file`, the file cache that the kernel can free.
fn memory(container: &ContainerStats) -> Value {
    json!({
        "usage": container.memory_bytes + container.cache_bytes, "limit": container.memory_limit_bytes,
        "stats": {"inactive_file": container.cache_bytes, "file": container.cache_bytes, "anon": container.memory_bytes},
    })
}

fn disk(container: &ContainerStats) -> Value {
    let entry =
        |op: &str, bytes: Option<u64>| Some(json!({"major": 0, "minor": 0, "op": op, "value": bytes?}));
    let traffic = [
        entry("read", container.disk_read_bytes),
        entry("write", container.disk_written_bytes),
    ];
    let traffic: Vec<Value> = traffic.into_iter().flatten().collect();
    json!({
        "io_service_bytes_recursive": traffic, "io_serviced_recursive": [], "io_queue_recursive": [], "io_service_time_recursive": [],
        "io_wait_time_recursive": [], "io_merged_recursive": [], "io_time_recursive": [], "sectors_recursive": [],
    })
}

fn interface(i: &InterfaceStats) -> (String, Value) {
    let numbers = json!({
        "rx_bytes": i.received_bytes, "rx_packets": i.received_packets, "rx_errors": i.received_errors, "rx_dropped": i.received_dropped,
        "tx_bytes": i.sent_bytes, "tx_packets": i.sent_packets, "tx_errors": i.sent_errors, "tx_dropped": i.sent_dropped,
    });
    (i.name.clone(), numbers)
}

/// The JSON of a measurement, with the CPU time of the measurement before it.
fn shown(id: &str, name: &str, before: Option<&Sample>, now: Option<&Sample>) -> Value {
    // The numbers of a container that does not run are all zero, and those of clients must not become negative.
    let before = before.filter(|_| now.is_some());
    let time =
        |sample: Option<&Sample>| sample.map_or_else(|| NEVER.to_owned(), |s| time::rfc3339(s.read_at));
    let mut shown = json!({
        "id": id, "name": format!("/{name}"), "read": time(now), "preread": time(before), "num_procs": 0, "storage_stats": {},
        "cpu_stats": cpu(now), "precpu_stats": cpu(before), "pids_stats": {}, "memory_stats": {}, "blkio_stats": disk(&ContainerStats::default()),
    });
    let Some(Sample { container, .. }) = now else {
        return shown;
    };
    // Docker's number for "no limit".
    let pids_limit = Some(container.pids_limit)
        .filter(|limit| *limit > 0)
        .unwrap_or(u64::MAX);
    shown["pids_stats"] = json!({"current": container.pids, "limit": pids_limit});
    shown["memory_stats"] = memory(container);
    shown["blkio_stats"] = disk(container);
    // A container in the network of its host has no interfaces, and clients expect no field then.
    if !container.interfaces.is_empty() {
        let networks: Map<String, Value> = container.interfaces.iter().map(interface).collect();
        shown["networks"] = networks.into();
    }
    shown
}

/// How often a client wants measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// One each second, until the client leaves.
    Stream,
    /// One, after a first one for the CPU time before it.
    Two,
    /// One, at once, without the CPU time before it.
    OneShot,
}

fn mode(params: &Params) -> Result<Mode, ApiError> {
    let is_stream = params.text("stream").is_empty() || params.is_set("stream");
    match (is_stream, params.is_set("one-shot")) {
        (true, true) => Err(ApiError::bad_request("cannot have stream=true and one-shot=true")),
        (true, false) => Ok(Mode::Stream),
        (false, false) => Ok(Mode::Two),
        (false, true) => Ok(Mode::OneShot),
    }
}

async fn measure(daemon: &Daemon, id: &str) -> Result<Option<Sample>, ApiError> {
    let containers = vec![id.to_owned()];
    let reply = daemon
        .host()
        .stats(StatsRequest {
            containers,
            with_stopped: false,
        })
        .await?;
    Ok(Sample::new(reply.into_inner(), time::now_ns()))
}

/// `GET /containers/{id}/stats`. A stream ends when the container is removed. While the container does not run, all numbers are zero.
pub(crate) async fn stats(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<Response, ApiError> {
    let mode = mode(&params)?;
    let details = daemon.container(&id).await?;
    let id = id_of(&details);
    let name = details.container.map(|c| c.name).unwrap_or_default();
    let mut before = None;
    let mut now = measure(&daemon, &id).await?;
    if mode == Mode::Two && now.is_some() {
        tokio::time::sleep(INTERVAL).await;
        before = std::mem::replace(&mut now, measure(&daemon, &id).await?);
    }
    let first = format!("{}\n", shown(&id, &name, before.as_ref(), now.as_ref()));
    let json = [(header::CONTENT_TYPE, "application/json")];
    if mode != Mode::Stream {
        return Ok((json, first).into_response());
    }
    let body = growing(|out| async move {
        out.write(first).await;
        let mut clock = tokio::time::interval(INTERVAL);
        clock.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        clock.tick().await;
        loop {
            clock.tick().await;
            let next = match measure(&daemon, &id).await {
                Err(error) if error.status == StatusCode::NOT_FOUND => return Ok(()),
                measured => measured?,
            };
            out.write(format!("{}\n", shown(&id, &name, now.as_ref(), next.as_ref())))
                .await;
            now = next;
        }
    });
    Ok((json, body).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(read_at: u64, cpu_ns: u64, host_cpu: u64) -> Sample {
        let container = ContainerStats {
            cpu_ns,
            user_cpu_ns: cpu_ns / 4,
            memory_bytes: 300,
            cache_bytes: 100,
            memory_limit_bytes: 1000,
            disk_read_bytes: Some(7),
            interfaces: vec![InterfaceStats {
                name: "eth0".into(),
                received_bytes: 5,
                ..InterfaceStats::default()
            }],
            ..ContainerStats::default()
        };
        Sample {
            read_at,
            host_cpu,
            cpus: 4,
            container,
        }
    }

    /// The calculation of `docker stats`.
    fn cpu_percent(stats: &Value) -> f64 {
        let number = |path: &str| stats.pointer(path).and_then(Value::as_f64).unwrap_or(0.0);
        let used = number("/cpu_stats/cpu_usage/total_usage") - number("/precpu_stats/cpu_usage/total_usage");
        let host = number("/cpu_stats/system_cpu_usage") - number("/precpu_stats/system_cpu_usage");
        if host > 0.0 {
            used / host * number("/cpu_stats/online_cpus") * 100.0
        } else {
            0.0
        }
    }

    #[test]
    fn clients_compute_the_use_of_cpus() {
        // Four CPUs have 4 s of time in each second.
        for (row, before, now, expected) in [
            (
                "one CPU",
                Some(sample(1, 1_000, 10_000)),
                Some(sample(2, 2_000, 14_000)),
                100.0,
            ),
            (
                "idle",
                Some(sample(1, 1_000, 10_000)),
                Some(sample(2, 1_000, 14_000)),
                0.0,
            ),
            ("since the boot", None, Some(sample(2, 1_000, 10_000)), 40.0),
            ("ended", Some(sample(1, 1_000, 10_000)), None, 0.0),
            ("never started", None, None, 0.0),
        ] {
            let stats = shown("abc", "web", before.as_ref(), now.as_ref());
            assert!((cpu_percent(&stats) - expected).abs() < 1e-6, "{row}: {stats}");
        }
    }

    #[test]
    fn numbers_have_the_places_of_docker() {
        let stats = shown(
            "abc",
            "web",
            Some(&sample(0, 0, 0)),
            Some(&sample(1_000_000_000, 8, 9)),
        );
        for (path, expected) in [
            ("/name", json!("/web")),
            ("/read", json!("1970-01-01T00:00:01.000000000Z")),
            ("/cpu_stats/cpu_usage/usage_in_kernelmode", json!(6)),
            ("/memory_stats/usage", json!(400)),
            ("/memory_stats/stats/inactive_file", json!(100)),
            ("/memory_stats/limit", json!(1000)),
            ("/pids_stats/limit", json!(u64::MAX)),
            ("/networks/eth0/rx_bytes", json!(5)),
            (
                "/blkio_stats/io_service_bytes_recursive",
                json!([{"major": 0, "minor": 0, "op": "read", "value": 7}]),
            ),
        ] {
            assert_eq!(stats.pointer(path), Some(&expected), "{path}");
        }
        let stopped = shown("abc", "web", None, None);
        assert_eq!((&stopped["read"], stopped.get("networks")), (&json!(NEVER), None));
    }

    #[test]
    fn a_stream_is_the_default() {
        for (pairs, expected) in [
            (&[][..], Some(Mode::Stream)),
            (&[("stream", "1")], Some(Mode::Stream)),
            (&[("stream", "false")], Some(Mode::Two)),
            (&[("stream", "0"), ("one-shot", "1")], Some(Mode::OneShot)),
            (&[("one-shot", "1")], None),
        ] {
            let params = Params(pairs.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect());
            assert_eq!(mode(&params).ok(), expected, "{pairs:?}");
        }
    }
}
