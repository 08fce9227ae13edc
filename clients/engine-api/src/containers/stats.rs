//! `GET /containers/{id}/stats`: the resource use of a container.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Response;
use proto::host::{ContainerStats, InterfaceStats, StatsReply, StatsRequest};
use serde::Serialize;

use crate::containers::attach::id_of;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::{growing, json_text};
use crate::http::request::{Params, Path};
use client::spec::to_text;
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

/// Numbers by their names.
type Counters = BTreeMap<&'static str, u64>;

/// A measurement, with the CPU time of the measurement before it. A container in the network of its host has no interfaces, and clients
/// expect no field `networks` then.
#[derive(Serialize)]
struct StatsJson<'a> {
    id: &'a str,
    name: String,
    read: String,
    preread: String,
    num_procs: u32,
    storage_stats: Counters,
    cpu_stats: CpuJson,
    precpu_stats: CpuJson,
    pids_stats: Counters,
    memory_stats: MemoryJson,
    blkio_stats: BTreeMap<&'a str, Vec<DiskTrafficJson>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    networks: BTreeMap<&'a str, Counters>,
}

/// The CPU time at a measurement. Clients compute the use from two of them.
#[derive(Serialize)]
struct CpuJson {
    cpu_usage: Counters,
    throttling_data: Counters,
    #[serde(flatten)]
    of_host: Option<Counters>,
}

/// The memory use. Clients subtract `inactive_file`, the file cache that the kernel can free.
#[derive(Default, Serialize)]
struct MemoryJson {
    #[serde(flatten)]
    sums: Counters,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    stats: Counters,
}

/// The bytes that were read from all disks, or written to them.
#[derive(Serialize)]
struct DiskTrafficJson {
    major: u32,
    minor: u32,
    op: &'static str,
    value: u64,
}

fn cpu(sample: Option<&Sample>) -> CpuJson {
    let idle = ContainerStats::default();
    let c = sample.map_or(&idle, |sample| &sample.container);
    CpuJson {
        cpu_usage: Counters::from([
            ("total_usage", c.cpu_ns),
            ("usage_in_usermode", c.user_cpu_ns),
            ("usage_in_kernelmode", c.cpu_ns.saturating_sub(c.user_cpu_ns)),
        ]),
        throttling_data: Counters::from([
            ("periods", c.cpu_periods),
            ("throttled_periods", c.throttled_periods),
            ("throttled_time", c.throttled_ns),
        ]),
        of_host: sample.map(|s| [("system_cpu_usage", s.host_cpu), ("online_cpus", s.cpus.into())].into()),
    }
}

fn memory(container: &ContainerStats) -> MemoryJson {
    let (own, cache) = (container.memory_bytes, container.cache_bytes);
    MemoryJson {
        sums: [("usage", own + cache), ("limit", container.memory_limit_bytes)].into(),
        stats: [("inactive_file", cache), ("file", cache), ("anon", own)].into(),
    }
}

fn disk(container: Option<&ContainerStats>) -> BTreeMap<&str, Vec<DiskTrafficJson>> {
    let traffic = container.map(|c| [("read", c.disk_read_bytes), ("write", c.disk_written_bytes)]);
    let traffic = traffic.into_iter().flatten().filter_map(|(op, bytes)| {
        bytes.map(|value| DiskTrafficJson {
            major: 0,
            minor: 0,
            op,
            value,
        })
    });
    BTreeMap::from([
        ("io_service_bytes_recursive", traffic.collect()),
        ("io_serviced_recursive", Vec::new()),
        ("io_queue_recursive", Vec::new()),
        ("io_service_time_recursive", Vec::new()),
        ("io_wait_time_recursive", Vec::new()),
        ("io_merged_recursive", Vec::new()),
        ("io_time_recursive", Vec::new()),
        ("sectors_recursive", Vec::new()),
    ])
}

fn interface(i: &InterfaceStats) -> (&str, Counters) {
    let numbers = [
        ("rx_bytes", i.received_bytes),
        ("rx_packets", i.received_packets),
        ("rx_errors", i.received_errors),
        ("rx_dropped", i.received_dropped),
        ("tx_bytes", i.sent_bytes),
        ("tx_packets", i.sent_packets),
        ("tx_errors", i.sent_errors),
        ("tx_dropped", i.sent_dropped),
    ];
    (&i.name, numbers.into())
}

/// The line of JSON for a measurement.
fn line(id: &str, name: &str, before: Option<&Sample>, now: Option<&Sample>) -> String {
    // The numbers of a container that does not run are all zero, and those of clients must not become negative.
    let before = before.filter(|_| now.is_some());
    let time =
        |sample: Option<&Sample>| sample.map_or_else(|| NEVER.to_owned(), |s| time::rfc3339(s.read_at));
    let container = now.map(|now| &now.container);
    // Docker's number for "no limit".
    let limit = |pids: u64| if pids > 0 { pids } else { u64::MAX };
    let pids = container.map(|c| [("current", c.pids), ("limit", limit(c.pids_limit))].into());
    let shown = StatsJson {
        id,
        name: format!("/{name}"),
        read: time(now),
        preread: time(before),
        num_procs: 0,
        storage_stats: Counters::new(),
        cpu_stats: cpu(now),
        precpu_stats: cpu(before),
        pids_stats: pids.unwrap_or_default(),
        memory_stats: container.map(memory).unwrap_or_default(),
        blkio_stats: disk(container),
        networks: (container.iter().flat_map(|c| &c.interfaces).map(interface)).collect(),
    };
    to_text(&shown) + "\n"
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
    let name = details
        .container
        .map(|c| select::containers::shown_name(&c).to_owned())
        .unwrap_or_default();
    let mut before = None;
    let mut now = measure(&daemon, &id).await?;
    if mode == Mode::Two && now.is_some() {
        tokio::time::sleep(INTERVAL).await;
        before = std::mem::replace(&mut now, measure(&daemon, &id).await?);
    }
    let first = line(&id, &name, before.as_ref(), now.as_ref());
    if mode != Mode::Stream {
        return Ok(json_text(first));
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
            out.write(line(&id, &name, now.as_ref(), next.as_ref())).await;
            now = next;
        }
    });
    Ok(json_text(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn shown(id: &str, name: &str, before: Option<&Sample>, now: Option<&Sample>) -> Value {
        serde_json::from_str(&line(id, name, before, now)).expect("the line is JSON")
    }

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
