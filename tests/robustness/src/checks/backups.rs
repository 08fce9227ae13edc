//! It can be read again: the backups of the volume and of the cluster restore.

use std::collections::BTreeSet;

use hosts::Host;

use super::rows;
use crate::cluster::text;
use crate::violation::{Check, Outcome, Violation};
use crate::workloads::{VOLUME, Workload};
use crate::world::World;

fn unreadable(symptom: &'static str, subject: &'static str) -> impl Fn(Violation) -> Violation {
    move |cause| Check::ItCanBeReadAgain.broken(symptom, subject, cause.detail)
}

/// The newest backup of the ledger has each write that was acknowledged before it began.
pub(crate) fn of_volume(world: &World) -> Outcome {
    // A bad backup is reported once.
    let Some((id, began)) = world.expected.lock().backup.take() else {
        return Ok(());
    };
    let (host, name) = (world.cluster.first(), format!("check{}", world.fresh()));
    let restore = format!(
        "rswarm volume restore {VOLUME} {id} --to {name} --node {}",
        host.name
    );
    world
        .insist(host, &restore)
        .map_err(unreadable("backup-does-not-restore", "bank_db"))?;
    let rows = std::fs::read_to_string(host.data().join(format!("volumes/{name}/_data/log/rows")));
    let missing = rows::missing(world, "bank_db", &rows.unwrap_or_default(), began).len();
    world.attempt(host, &format!("rswarm volume rm --cluster {name}"))?;
    if missing == 0 {
        world.expected.lock().backup = Some((id, began));
        return Ok(());
    }
    let detail = format!("the backup {id} lacks {missing} writes that were acknowledged before it");
    Err(Check::ItCanBeReadAgain.broken("backup-lacks-rows", "bank_db", detail))
}

/// A backup of the cluster restores on the spare host, with all services. `rehearse` runs there before the host is erased.
pub(crate) fn of_cluster(world: &World, rehearse: impl Fn(&Host) -> Outcome) -> Outcome {
    let (_held, spare) = (world.spare.lock(), world.cluster.spare());
    let restore = || {
        let backup = "rswarm swarm backup -o $LAN/cluster.backup --key-file $LAN/cluster.key";
        world.insist(world.manager(), &format!("rm -f $LAN/cluster.backup; {backup}"))?;
        world.start(spare)?;
        let restore = "rswarm swarm restore --key-file $LAN/cluster.key $LAN/cluster.backup";
        world
            .insist(spare, restore)
            .map_err(unreadable("backup-does-not-restore", "cluster"))?;
        let services = world
            .patience
            .until(|| world.cluster.read(spare, "service ls --format json"))?;
        let names: BTreeSet<&str> = services.iter().map(|service| text(service, "Name")).collect();
        // A project or a release may be down at this moment.
        let mut lasting = world
            .services()
            .filter(|service| ![Workload::Project, Workload::Chart].contains(&service.workload));
        match lasting.find(|service| !names.contains(service.name)) {
            Some(service) => {
                Err(Check::ItCanBeReadAgain.broken("backup-lacks-a-service", "cluster", service.name))
            }
            None => rehearse(spare),
        }
    };
    let outcome = restore();
    world.cluster.erase(spare)?;
    outcome
}
