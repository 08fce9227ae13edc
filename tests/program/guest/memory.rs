//! A whole host that runs out of memory.

use libtest_mimic::Failed;

use crate::check::{contains, equal};
use crate::qemu::Guest;
use crate::{CGROUPS, PATIENCE};

const CREATE: &str = "rswarm service create --update-monitor 0s --stop-signal KILL --restart-condition none";

/// A figure of /proc/meminfo, in MiB.
fn mebibytes(guest: &mut Guest, name: &str) -> Result<u64, Failed> {
    let text = guest.ok(&format!("awk '/^{name}:/ {{print $2}}' /proc/meminfo"))?;
    Ok(text.trim().parse::<u64>()? >> 10)
}

/// Starts a service with one process that holds so many MiB.
fn hold(guest: &mut Guest, name: &str, flags: &str, size: u64) -> Result<(), Failed> {
    guest.ok(&format!(
        "{CREATE} --name {name} {flags} box:1 sh -c 'dd if=/dev/zero bs={size}M count=1 | {{ dd of=/dev/null count=1; echo full; sleep 10000; }}'"
    ))?;
    let logs = format!("rswarm service logs {name}");
    guest.until("it has its memory", PATIENCE, &logs, |text| text.contains("full"))?;
    Ok(())
}

/// The database is the largest process, and keeps to its reservation.
pub(crate) fn a_leak_ends_itself(guest: &mut Guest) -> Result<(), Failed> {
    // The unit of systemd gives the daemon this score.
    guest.ok("for pid in $(pidof rswarm); do echo -500 >/proc/$pid/oom_score_adj; done; true")?;
    let total = mebibytes(guest, "MemTotal")?;
    let size = mebibytes(guest, "MemAvailable")? * 55 / 100;
    let reserved = size + 8;
    hold(guest, "db", &format!("--reserve-memory {reserved}m"), size)?;
    let lows = guest.ok(&format!(
        "cat {CGROUPS}/../memory.low {CGROUPS}/memory.low {CGROUPS}/*/memory.low"
    ))?;
    equal(lows, format!("{}\n", reserved << 20).repeat(3))?;
    let scores = guest.ok("rswarm exec db.1 cat /proc/1/oom_score_adj /proc/self/oom_score_adj")?;
    equal(scores.matches('-').count(), 2)?;

    let rest = mebibytes(guest, "MemAvailable")?.saturating_sub(total * 7 / 100);
    hold(guest, "leak", "", rest)?;
    let status = guest.until(
        "the shortage is reported",
        PATIENCE,
        "rswarm status; true",
        |text| text.contains("short of memory"),
    )?;
    contains(&status, "task leak.1 is furthest above its reservation")?;

    guest.run(&format!(
        "rswarm exec leak.1 dd if=/dev/zero of=/dev/null bs={}M count=1",
        total / 4
    ))?;
    for (task, is_hit) in [("db.1", false), ("leak.1", true)] {
        let events = guest.ok(&format!("rswarm exec {task} cat /sys/fs/cgroup/memory.events"))?;
        equal((task, !events.contains("oom_kill 0\n")), (task, is_hit))?;
        let kills = guest.ok(&format!(
            "rswarm stats --no-stream --format '{{{{.OOMKills}}}}' {task}"
        ))?;
        equal((task, kills != "0\n"), (task, is_hit))?;
    }

    guest.ok("rswarm service rm db leak")?;
    let low = format!("cat {CGROUPS}/memory.low");
    guest.until("the parent has no reservation", PATIENCE, &low, |text| {
        text == "0\n"
    })?;
    Ok(())
}

/// The kernel kills a child, and its parent would go on.
pub(crate) fn a_pod_ends_as_a_whole(guest: &mut Guest) -> Result<(), Failed> {
    let container = r#"{name: a, image: "box:1", resources: {limits: {memory: 16Mi}}, command: [sh, -c, "sleep 2; dd if=/dev/zero of=/dev/null bs=32M count=1; sleep 10000"]}"#;
    let job = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: work}}, spec: {{backoffLimit: 0, template: {{spec: {{restartPolicy: Never, containers: [{container}]}}}}}}}}"
    );
    guest.ok(&format!(
        "echo '{job}' >/job.yaml && rswarm stack deploy --detach -c /job.yaml pod"
    ))?;
    let tasks = "rswarm stack ps --no-trunc --format '{{.CurrentState}} {{.Error}}' pod";
    let why = guest.until("the container ends", PATIENCE, tasks, |text| {
        text.contains("Failed")
    })?;
    contains(&why.to_lowercase(), "memory")
}
