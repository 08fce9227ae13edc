//! Steps on a volume that belongs to no workload, so that they can give its data up.

use hosts::Host;

use crate::action::{Action, Place, Turn};
use crate::checks::rest;
use crate::violation::{Check, Outcome};
use crate::workloads::{IMAGE, WITH_TOKEN, Workload};
use crate::world::World;

/// The beginning of the names of these volumes and their services, and the subject of violations about them.
pub(crate) const SCRATCH: &str = "scratch";

pub(crate) const STEPS: &[Action] = &[Action {
    name: "volume-life",
    variants: &["reset", "owner", "lost"],
    place: Place::Worker,
    commands: &[
        "volume create",
        "volume adopt",
        "volume update",
        "volume reset",
        "volume rm",
    ],
    run: live,
    ..Action::USUAL
}];

/// Makes a volume with the file `mark` on the first host, a service for it, and a standby. Returns the name of the volume and the service.
pub(crate) fn create(world: &World, standby: &Host) -> Outcome<String> {
    let (home, name) = (world.cluster.first(), format!("{SCRATCH}{}", world.fresh()));
    let others = world
        .cluster
        .nodes()
        .iter()
        .filter(|host| ![home.number, standby.number].contains(&host.number));
    let place =
        Vec::from_iter(others.map(|host| format!("--constraint node.hostname!={}", host.name))).join(" ");
    let service = format!("--name {name} {place} --mount src={name},dst=/data {IMAGE}:1 serve {name} /data");
    for line in [
        format!("rswarm volume create {name} && echo 1 >$DATA/volumes/{name}/_data/mark"),
        format!("rswarm volume adopt {name} {}", home.name),
        format!("rswarm service create -d {service} || rswarm service inspect {name}"),
        format!("rswarm exec {name}.1 /app copy /data/mark /copy"),
        format!("rswarm volume update {name} standby.copies=1 standby.interval=10s"),
    ] {
        world.insist(home, &line)?;
    }
    world.patience.until(|| {
        let volume = world.volume_named(&name)?;
        if rest::standbys(&volume).all(|node| node != standby.name) {
            return Err(Check::ItHeals.broken("standby-is-missing", SCRATCH, volume.to_string()));
        }
        Ok(())
    })?;
    Ok(name)
}

/// The host has neither the folder nor a copy of a removed volume.
pub(crate) fn has_left(name: &str, host: &Host) -> Outcome {
    let folder = host.data().join("volumes").join(name);
    if ["_data", "copy"].iter().any(|part| folder.join(part).exists()) {
        return Err(Check::NothingIsLeft.broken("files-are-left", SCRATCH, folder.display().to_string()));
    }
    Ok(())
}

/// The folder of a volume goes away and returns. Its task starts only after an adoption.
fn lose_and_adopt(world: &World, name: &str) -> Outcome {
    let (home, folder) = (world.cluster.first(), format!("$DATA/volumes/{name}"));
    let [stop, start] =
        [format!("{name}=0"), format!("-d {name}=1")].map(|end| format!("rswarm service scale {end}"));
    let insist = |line: &str| world.insist(home, line).map(drop);
    for (from, to) in [("_data", "away"), ("away", "_data")] {
        insist(&stop)?;
        insist(&format!("mv {folder}/{from} {folder}/{to}"))?;
        insist(&start)?;
        insist(&format!(
            "rswarm service why {name} | grep 'not on its node any more'"
        ))?;
    }
    insist(&stop)?;
    insist(&format!("rswarm volume adopt {name} {}", home.name))?;
    insist(&start)?;
    insist(&format!("rswarm exec {name}.1 /app copy /data/mark /copy"))
}

/// Makes a volume, empties it, loses it or gives it another owner, and removes it from all hosts.
fn live(turn: &Turn) -> Outcome {
    let world = turn.world;
    if turn.round.troubles() > 0 {
        turn.skip();
        return Ok(());
    }
    let name = create(world, turn.host)?;
    let insist = |line: String| world.insist(world.cluster.first(), &line).map(drop);
    insist(format!("rswarm volume snapshot {name} first"))?;
    insist(format!("rswarm volume snapshot --rm {name} first"))?;
    if turn.variant == "reset" {
        let read = |file: &str| format!("rswarm exec {name}.1 /app copy /data/{file} /copy");
        insist(format!("rswarm service scale {name}=0"))?;
        insist(format!("rswarm volume reset --force {name}"))?;
        insist(format!("rswarm service scale -d {name}=1"))?;
        insist(format!("{} && ! {}", read("table"), read("mark")))?;
    }
    if turn.variant == "lost" {
        lose_and_adopt(world, &name)?;
    }
    insist(format!("rswarm service rm {name}"))?;
    if turn.variant == "owner" && world.has(Workload::Tenant) {
        let inspect = format!("{WITH_TOKEN} rswarm volume inspect --cluster {name}");
        insist(format!(
            "rswarm volume update --owner stack:shop {name} && {inspect}"
        ))?;
        insist(format!("rswarm volume update --owner none {name}"))?;
        insist(format!("! {inspect}")).map_err(|cause| {
            Check::StrangersStayOutside.broken("token-reaches-outside", SCRATCH, cause.detail)
        })?;
    }
    insist(format!("rswarm volume rm --cluster {name}"))?;
    if turn.variant == "reset" {
        // A reset deletes no files, and the former home may have set them aside.
        return Ok(());
    }
    world
        .cluster
        .nodes()
        .iter()
        .try_for_each(|host| has_left(&name, host))
}
