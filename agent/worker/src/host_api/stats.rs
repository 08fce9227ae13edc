//! The commands `stats` and `top`: the resource use and the processes of containers.

use proto::host as w;
use runtime::{ContainerInfo, ContainerState};
use tonic::Status;

use super::HostService;
use crate::blocking::blocking;
use crate::container_labels::{NAME_LABEL, shown_id};
use crate::hardware;

/// The resource use of the named containers, or of all containers if none is named. Containers that are not running are
/// left out, unless the request asks for them.
pub(super) async fn stats(host: &HostService, r: w::StatsRequest) -> Result<w::StatsReply, Status> {
    let references = r.containers;
    let with_stopped = r.with_stopped && !references.is_empty();
    let (runtime, known) = (host.runtime.clone(), host.containers.clone());
    let named: Vec<ContainerInfo> = references
        .iter()
        .map(|r| host.find(r))
        .collect::<Result<_, _>>()?;
    let memory = hardware::memory().0;
    blocking(move || {
        let infos = if references.is_empty() {
            runtime.list()
        } else {
            named
        };
        let containers = infos.into_iter().filter_map(|info| {
            let name = info.labels.get(NAME_LABEL).cloned().unwrap_or_default();
            let compose_name = known.compose_name_of(&info.id);
            let id = shown_id(&info.id);
            if !matches!(info.state, ContainerState::Running { .. }) {
                return with_stopped.then(|| w::ContainerStats {
                    name,
                    id,
                    compose_name,
                    ..w::ContainerStats::default()
                });
            }
            let used = runtime.stats(&info.id)?;
            Some(w::ContainerStats {
                name,
                id,
                compose_name,
                cpu_ns: used.cpu_ns,
                memory_bytes: used.memory,
                memory_limit_bytes: if used.memory_limit == 0 {
                    memory
                } else {
                    used.memory_limit.min(memory)
                },
                pids: used.pids,
                received_bytes: used.network.0,
                sent_bytes: used.network.1,
                disk_read_bytes: used.disk.map(|d| d.0),
                disk_written_bytes: used.disk.map(|d| d.1),
                cache_bytes: used.cache_bytes,
                pids_limit: used.pids_limit,
                user_cpu_ns: used.user_cpu_ns,
                interfaces: used.interfaces.into_iter().map(interface).collect(),
                throttled_ns: used.throttled_ns,
                throttled_periods: used.throttled_periods,
                cpu_periods: used.cpu_periods,
                cpu_limit: Some(used.cpu_limit),
                memory_kills: Some(used.memory_kills),
            })
        });
        w::StatsReply {
            containers: containers.collect(),
            read_at_ns: uptime_ns(),
            host_cpu_ns: hardware::cpu_time_ns(),
            cpus: u32::try_from(hardware::cpus().0 / 1_000_000_000).unwrap_or(1),
        }
    })
    .await
    .map_err(Status::from)
}

fn interface(found: runtime::InterfaceStats) -> w::InterfaceStats {
    w::InterfaceStats {
        name: found.name,
        received_bytes: found.received_bytes,
        received_packets: found.received_packets,
        received_errors: found.received_errors,
        received_dropped: found.received_dropped,
        sent_bytes: found.sent_bytes,
        sent_packets: found.sent_packets,
        sent_errors: found.sent_errors,
        sent_dropped: found.sent_dropped,
    }
}

fn uptime_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    seconds * 1_000_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0)
}

/// The processes of a container.
pub(super) async fn top(host: &HostService, reference: &str) -> Result<w::TopReply, Status> {
    let (runtime, info) = (host.runtime.clone(), host.find(reference)?);
    let id = info.id.clone();
    let processes = blocking(move || runtime.processes(&id)).await?;
    let processes = processes.ok_or_else(|| host.not_running(&info.id))?;
    let process = |p: runtime::Process| w::Process {
        pid: p.pid,
        inner_pid: p.inner_pid,
        parent: p.parent,
        uid: p.uid,
        user: p.user,
        state: p.state,
        terminal_major: p.terminal.0,
        terminal_minor: p.terminal.1,
        cpu_ms: p.cpu_ms,
        started_at_ms: p.started_ms,
        threads: p.threads,
        nice: p.nice,
        virtual_bytes: p.virtual_bytes,
        resident_bytes: p.resident_bytes,
        name: p.name,
        command: p.command,
    };
    Ok(w::TopReply {
        processes: processes.into_iter().map(process).collect(),
        host_memory_bytes: hardware::memory().0,
    })
}
