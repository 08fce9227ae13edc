//! What is left when most is lost: a backup, one manager of several, hosts without any.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};

/// A backup taken while the cluster goes on is the cluster again on a new disk; hosts of the old one are refused until
/// they join it, by the token they had.
pub(crate) fn backup_and_restore(bed: &Bed) -> Outcome {
    bed.ok(1, "network create before")?;
    bed.ok(
        1,
        "service create -q --name web --replicas 2 --constraint node.hostname==h2 web:v1 sleep 1000000",
    )?;
    bed.runs(1, "web", 2)?;
    let token = bed.ok(1, "swarm join-token -q worker")?;
    let (file, key) = (
        bed.hosts.dir().join("backup").display().to_string(),
        bed.hosts.dir().join("key").display().to_string(),
    );
    bed.ok(1, &format!("swarm backup -o {file} --key-file {key}"))?;
    bed.refused(1, &format!("swarm backup -o {file} --key-file {key}"), "exist")?;
    bed.ok(1, "network create after")?;
    bed.refused(
        1,
        &format!("swarm restore --key-file {key} {file}"),
        "part of a cluster",
    )?;
    bed.host(1).kill();
    bed.host(1).wipe()?;
    bed.host(1).start()?;
    // Half a backup, and another key, change nothing.
    let bytes = std::fs::read(&file)?;
    let half = format!("{file}.half");
    std::fs::write(&half, &bytes[..bytes.len() / 2])?;
    let said = bed.types(1, &format!("swarm restore --key-file {key} {half}"))?;
    equal("half a backup", said.code, Some(1))?;
    let other = format!("{key}.other");
    let text = std::fs::read_to_string(&key)?;
    std::fs::write(&other, text.chars().rev().collect::<String>())?;
    let said = bed.types(1, &format!("swarm restore --key-file {other} {file}"))?;
    equal("another key", said.code, Some(1))?;
    bed.refused(1, "node ls", "not part of a cluster")?;
    bed.ok(1, &format!("swarm restore --key-file {key} {file}"))?;
    let networks = bed.ok(1, "network ls --format {{.Name}}")?;
    contains(&networks, "before")?;
    equal("what came after the backup", networks.contains("after"), false)?;
    let damaged = bed.host(2).data().join("raft.damaged");
    std::fs::create_dir(&damaged)?;
    bed.ok(2, "swarm leave")?;
    equal("a damaged log is kept", damaged.exists(), false)?;
    bed.join(2, token.trim())?;
    bed.settled(1, 1)?;
    bed.runs(1, "web", 2)?;
    bed.ok(1, "service scale web=3")?;
    bed.runs(1, "web", 3).map(drop)
}

/// Two of three managers are lost for ever: the third goes on alone when it is told to, and nothing stops.
pub(crate) fn forced_new_cluster(bed: &Bed) -> Outcome {
    bed.ok(
        1,
        "service create -q --name web --replicas 2 --constraint node.hostname==h4 web:v1 sleep 1000000",
    )?;
    bed.runs(1, "web", 2)?;
    let containers = bed.containers(4, "web")?;
    // The survivor misses an update, so it counts a stopped task as running.
    bed.ok(
        1,
        "service create -q --name missed --restart-delay 100ms --stop-grace-period 100ms --constraint node.hostname==h4 web:v1 sleep 1000000",
    )?;
    bed.runs(1, "missed", 1)?;
    let replaced = |old: BTreeMap<String, u64>| {
        until("another container of missed runs alone", PATIENCE, || {
            let found = bed.containers(4, "missed")?;
            Ok(is((found.len(), found == old), (1, false)))
        })?;
        bed.containers(4, "missed")
    };
    let first = bed.containers(4, "missed")?;
    bed.host(1).kill();
    bed.ok(2, "service update -d --force missed")?;
    let updated = replaced(first)?;
    bed.host(2).kill();
    bed.host(3).kill();
    bed.host(1).start()?;
    bed.refused(1, "network create nowhere", "E_NO_QUORUM")?;
    // The operator can see and save what the new cluster will begin with.
    contains(&bed.old(1, "service ps web")?.out, "web.2")?;
    equal(
        "a leader is shown",
        bed.old(1, "node ls")?.out.contains("Leader"),
        false,
    )?;
    let file = bed.host(1).data().join("without-quorum.backup");
    let saved = bed.old(1, &format!("swarm backup -o {}", file.display()))?;
    contains(&saved.out, "written to")?;
    bed.ok(1, "swarm init --force-new-cluster")?;
    bed.ok(1, "network create again")?;
    until("the worker is Ready, the others are not", PATIENCE, || {
        let nodes = bed.nodes(1)?;
        let of = |name: &str| nodes.get(name).map(|n| n.status.clone()).unwrap_or_default();
        Ok(is(
            (of("h4"), of("h2") == "Ready", of("h3") == "Ready"),
            ("Ready".to_owned(), false, false),
        ))
    })?;
    bed.runs(1, "web", 2)?;
    equal("containers", bed.containers(4, "web")?, containers.clone())?;
    replaced(updated)?;
    // The others come back with the old log, and elect a leader before they reach the survivor.
    bed.ok(1, "node promote h2")?;
    let old = [bed.host(2), bed.host(3)];
    bed.hosts.cut(&old, &[bed.host(1), bed.host(4)])?;
    for host in old {
        host.start()?;
    }
    until("the old managers have a leader", PATIENCE, || {
        Ok(is(matches!(bed.leader_by(2), Ok(Some(_))), true))
    })?;
    bed.ok(1, "network create third")?;
    bed.hosts.heal()?;
    bed.settled_as(1, &["h1", "h2"], 2)?;
    contains(&bed.ok(2, "network ls")?, "third")?;
    let is_kept = bed.host(2).data().join("raft.superseded").exists();
    equal("the old log is kept", is_kept, true)?;
    // A manager joins again as a new one, and the cluster outlives that (Swarm does not).
    let token = bed.ok(1, "swarm join-token -q manager")?;
    bed.host(3).kill();
    bed.host(3).wipe()?;
    bed.host(3).start()?;
    bed.join(3, token.trim())?;
    bed.settled(3, 1)?;
    bed.ok(3, "network create fourth")?;
    equal("containers", bed.containers(4, "web")?, containers)
}

/// The stored assignments of h2 still name the old task, and no manager corrects them.
pub(crate) fn crash_after_an_update(bed: &Bed) -> Outcome {
    for (name, options) in [("web", "h3 --publish 8000:8080"), ("other", "h2")] {
        let line = format!(
            "service create -q --name {name} --update-monitor 0s --constraint node.hostname=={options} web:v1"
        );
        bed.ok(1, &line)?;
    }
    bed.ok(2, "run -d web:v1")?;
    bed.ok(1, "service update -q --force web")?;
    let port = (bed.host(2).address(), 8000).into();
    let ask = || hosts::inside(&bed.hosts.outside(), || crate::rolling::ask_at_once(port));
    until("h2 leads to the new task", PATIENCE, || {
        Ok(ask()?.map_err(|error| error.to_string()))
    })?;
    bed.host(2).kill();
    bed.host(1).kill();
    bed.host(2).start()?;
    for _ in 0..200 {
        ask()??;
    }
    bed.host(1).start()?;
    bed.settled(1, 2)
}

/// A container ends while no manager is there: its host restarts it, and the manager that comes back agrees.
pub(crate) fn restarted_without_a_manager(bed: &Bed) -> Outcome {
    bed.ok(
        1,
        "service create -q --name web --restart-delay 100ms --constraint node.hostname==h2 web:v1 sleep 1000000",
    )?;
    bed.runs(1, "web", 1)?;
    let before = bed.containers(2, "web")?;
    // What was assigned is kept within a second.
    let kept = bed.host(2).data().join("assigned");
    until("the host keeps what it was assigned", PATIENCE, || {
        let text = std::fs::read(&kept).unwrap_or_default();
        Ok(is(String::from_utf8_lossy(&text).contains("sleep"), true))
    })?;
    bed.host(1).kill();
    // Its daemon knows by the file alone what there is to do.
    bed.host(2).kill();
    bed.host(2).start()?;
    equal("containers", bed.containers(2, "web")?, before.clone())?;
    let (_, pid) = before.iter().next().ok_or("web does not run")?;
    let pid = rustix::process::Pid::from_raw(i32::try_from(*pid)?).ok_or("no process")?;
    rustix::process::kill_process(pid, rustix::process::Signal::KILL)?;
    until("its host restarts it", PATIENCE, || {
        let now = bed.containers(2, "web")?;
        Ok(is((now.len(), now != before), (1, true)))
    })?;
    // The program ends while no daemon runs, as in a power cut.
    let second = bed.containers(2, "web")?;
    bed.host(2).kill();
    let pid = second.values().next().ok_or("web does not run")?;
    let pid = rustix::process::Pid::from_raw(i32::try_from(*pid)?).ok_or("no process")?;
    rustix::process::kill_process(pid, rustix::process::Signal::KILL)?;
    bed.host(2).start()?;
    until("the host that returns starts it", PATIENCE, || {
        let now = bed.containers(2, "web")?;
        Ok(is((now.len(), now != second), (1, true)))
    })?;
    let restarted = bed.containers(2, "web")?;
    bed.host(1).start()?;
    bed.settled(1, 1)?;
    bed.runs(1, "web", 1)?;
    equal("containers", bed.containers(2, "web")?, restarted)
}

/// A restarted daemon first takes over a container without a service, and only later the tasks of its host: their clients do not notice.
pub(crate) fn restarted_with_both_kinds_of_containers(bed: &Bed) -> Outcome {
    bed.ok(
        1,
        "service create -q --name web --constraint node.hostname==h2 -p 8000:80 web:v1 httpd -f -p 80 -h /",
    )?;
    bed.runs(1, "web", 1)?;
    bed.ok(2, "run -d --name single web:v1 sleep 1000000")?;
    let host = bed.host(2);
    let ask = || {
        let address = (host.address(), 8000).into();
        let connected = hosts::inside(&bed.hosts.outside(), || {
            TcpStream::connect_timeout(&address, Duration::from_secs(1))
        });
        Ok::<_, Failed>(connected?.map(drop).map_err(|e| e.to_string()))
    };
    until("the port is published", PATIENCE, ask)?;
    // At its end, the daemon writes down its tasks for the next one.
    equal("the daemon ends with", host.stop(), Some(0))?;
    host.boot_with(&[("FAILPOINTS", "agent.before_resume=sleep(2000)")])?;
    host.answers()?;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(3) {
        ask()??;
        std::thread::sleep(Duration::from_millis(20));
    }
    bed.ok(2, "rm -f single").map(drop)
}
