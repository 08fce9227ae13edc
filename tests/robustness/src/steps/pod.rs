//! Steps on the stack `pod`, whose tasks have several containers.

use std::collections::BTreeSet;

use rustix::process::{Pid, Signal, kill_process};

use crate::action::{Action, Harm, Place, Turn};
use crate::cluster::Server;
use crate::violation::{Check, Outcome};
use crate::workloads::{POD, Workload};
use crate::world::deployed;

pub(crate) const STEPS: &[Action] = &[
    Action {
        name: "pod-deploy",
        workload: Some(Workload::Pod),
        harm: Harm::Rollout,
        run: deploy,
        ..Action::USUAL
    },
    Action {
        name: "pod-kill",
        variants: &["main", "early", "sidecar", "holder"],
        workload: Some(Workload::Pod),
        place: Place::Node,
        harm: Harm::Outage,
        run: kill,
        ..Action::USUAL
    },
    Action {
        name: "pod-port-forward",
        workload: Some(Workload::Pod),
        harm: Harm::None,
        commands: &["port-forward"],
        run: forward,
        ..Action::USUAL
    },
];

/// Asks the sidecar for its port, at the address that the command prints.
fn forward(turn: &Turn) -> Outcome {
    let output = turn.attempt(&format!(
        "sh -c 'echo $$; exec rswarm port-forward --address 127.0.0.1 {POD} :8082' | \
         (read pid && read a b address rest || exit; curl -q -sS -m 20 --noproxy '*' http://$address/variable/PORT; kill $pid)"
    ))?;
    let is_calm = turn.time.is_zero() && turn.round.troubles() == 0 && turn.has_its_workload_alone();
    if is_calm && output.out.trim() != "8082" {
        return Err(Check::ItHeals.broken("port-is-not-forwarded", POD, output.all()));
    }
    Ok(())
}

fn deploy(turn: &Turn) -> Outcome {
    let version = turn.world.fresh();
    turn.change(
        &Workload::Pod.deploy(&version),
        &deployed(Workload::Pod, &version),
    )
    .map(drop)
}

fn servers(turn: &Turn) -> BTreeSet<Server> {
    let mut servers = turn.world.cluster.servers();
    servers.retain(|server| server.belongs_to(POD));
    servers
}

/// Kills one container, by preference on the host of the event. It restarts alone, but the holder of the namespaces ends its task.
fn kill(turn: &Turn) -> Outcome {
    let (argument, expected) = match turn.variant {
        "main" => (POD.to_owned(), 1),
        "holder" => ("__namespaces".to_owned(), 3),
        companion => (format!("{POD}.{companion}"), 1),
    };
    let is_calm = || turn.round.troubles() == 0 && turn.has_its_workload_alone();
    let before = servers(turn);
    let victim = std::iter::once(turn.host)
        .chain(turn.world.cluster.nodes())
        .find_map(|host| {
            let mut processes = host.container_processes().into_iter();
            let (pid, _) = processes.find(|(_, line)| line.split(' ').any(|word| word == argument))?;
            kill_process(Pid::from_raw(pid)?, Signal::KILL)
                .is_ok()
                .then_some((host, pid))
        });
    let Some((host, pid)) = victim else {
        if is_calm() {
            return Err(Check::ItHeals.broken("container-is-missing", POD, argument));
        }
        turn.skip();
        return Ok(());
    };
    turn.world
        .cluster
        .note(&format!("{}# kill -KILL {pid} # {argument}", host.name));
    turn.world.patience.until(|| {
        let now = servers(turn);
        let ended = before.difference(&now).count();
        if !is_calm() || (ended == expected && now.len() == before.len()) {
            return Ok(());
        }
        let detail = format!("after the kill of {argument}, {before:?} became {now:?}");
        Err(if ended > expected {
            Check::BystandersAreSpared.broken("restarted", POD, detail)
        } else {
            Check::ItHeals.broken("container-is-not-replaced", POD, detail)
        })
    })
}
