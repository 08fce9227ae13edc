//! `node reboot` with real daemons. Their reboot commands only write to a file, and the test cuts the power.

use std::path::PathBuf;

use hosts::Host;
use rustix::mount::MountPropagationFlags;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};

/// The file to which the reboot command of a host adds a line.
fn orders(host: &Host) -> PathBuf {
    host.dir().join("reboot-orders")
}

fn count_orders(host: &Host) -> usize {
    std::fs::read_to_string(orders(host)).map_or(0, |text| text.lines().count())
}

fn start(host: &Host, reboot_command: &str) -> Outcome {
    host.boot_with(&[("RSWARM_REBOOT_COMMAND", reboot_command)])?;
    Ok(host.answers()?)
}

fn start_counting(host: &Host) -> Outcome {
    start(host, &format!("echo >> '{}'", orders(host).display()))
}

fn await_order(host: &Host) -> Outcome {
    until("the host has its order", PATIENCE, || {
        Ok(is(count_orders(host), 1))
    })
    .map(drop)
}

fn power_cycle(bed: &Bed, host: &Host) -> Outcome {
    bed.hosts.cut_power(host)?;
    bed.hosts.restore_power(host)?;
    start_counting(host)
}

/// A worker and the only manager reboot, although the daemon of the worker restarts in its turn.
pub(crate) fn a_round_reboots_each_host_once(bed: &Bed) -> Outcome {
    let (manager, worker) = (bed.host(1), bed.host(2));
    for host in [manager, worker] {
        host.stop();
        host.wipe()?;
        std::fs::create_dir_all(host.data())?;
        // Each boot has its own mount namespace.
        rustix::mount::mount_bind(host.data(), host.data())?;
        rustix::mount::mount_change(host.data(), MountPropagationFlags::SHARED)?;
    }
    start_counting(manager)?;
    start(worker, "")?;
    bed.form(1, 1)?;
    let create = "service create -d --stop-grace-period 0s";
    bed.ok(1, &format!("{create} --name web --replicas 2 web:v1"))?;
    bed.ok(
        1,
        &format!("{create} --name db --constraint node.hostname==h2 --mount src=data,dst=/data web:v1"),
    )?;
    bed.runs(1, "web", 2)?;
    bed.runs(1, "db", 1)?;
    bed.refused(1, "node reboot --all --force", "h2 has no reboot command")?;

    let restart_worker = |start: &dyn Fn() -> Outcome| {
        worker.stop();
        start()?;
        until("the worker has a reboot command", PATIENCE, || {
            Ok(is(bed.types(1, "node reboot --dry-run --all")?.code, Some(0)))
        })
    };
    restart_worker(&|| start(worker, "echo no way >&2; exit 3"))?;
    let asked = bed.refused(1, "node reboot --all", "use --force")?;
    for part in [
        "Order: h2, h1",
        "its volume data has no standby",
        "no quorum while h1",
    ] {
        contains(&asked.all(), part)?;
    }
    bed.refused(1, "node reboot --force h2", "failed (exit status: 3): no way")?;
    bed.runs(1, "db", 1)?;
    bed.status_is(1, "", 1, "the reboot command of h2 failed")?;

    restart_worker(&|| start_counting(worker))?;
    bed.ok(1, "node reboot --all --force --detach")?;
    await_order(worker)?;
    contains(&bed.ok(1, "node ls")?, "rebooting")?;
    bed.refused(1, "node reboot --force h1", "another round")?;
    restart_worker(&|| start_counting(worker))?;
    until("the worker has registered again", PATIENCE, || {
        Ok(is(
            bed.ok(1, "node inspect -f {{.Status.State}} h2")?.trim(),
            "ready",
        ))
    })?;
    power_cycle(bed, worker)?;
    await_order(manager)?;
    power_cycle(bed, manager)?;
    bed.settled(1, 1)?;
    contains(&bed.ok(1, "node reboot --follow")?, "2 of 2 hosts rebooted")?;
    equal("orders", [manager, worker].map(count_orders), [1, 1])?;
    for (number, name) in [(1, "web"), (2, "web"), (2, "db")] {
        until("the work is spread", PATIENCE, || {
            Ok(is(bed.containers(number, name)?.len(), 1))
        })?;
    }
    contains(
        &bed.ok(1, "events --since 10m --until 0s --filter event=reboot")?,
        "phase=recovering",
    )?;
    contains(&bed.ok(1, "audit")?, "node reboot")
}
