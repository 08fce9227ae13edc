//! `events --cluster` tells what happened on all nodes, once and in order, also if some of them were down.

use std::fs::{self, File};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use libtest_mimic::Failed;
use serde_json::Value;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, program, until, within};

const STACK: &str =
    "services: {web: {image: 'web:v1', deploy: {mode: global, update_config: {monitor: 1ms}}}}";

fn now() -> Result<String, Failed> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(format!("{}.{:09}", now.as_secs(), now.subsec_nanos()))
}

fn count(text: &str, part: &str) -> usize {
    text.lines().filter(|line| line.contains(part)).count()
}

/// Three managers. The leader is killed and returns, while a command follows the timeline on another one.
pub(crate) fn a_timeline_tells_the_story_of_a_night(bed: &Bed) -> Outcome {
    let leader = bed.leader()?;
    let others = Vec::from_iter((1..=3).filter(|number| *number != leader.number));
    let (here, third, lost) = (others[0], others[1], leader.number);
    let file = bed.hosts.dir().join("stack.yml");
    fs::write(&file, STACK)?;
    for stack in ["shop", "blog"] {
        bed.ok(here, &format!("stack deploy -c {} {stack}", file.display()))?;
    }
    let followed = bed.hosts.dir().join("followed");
    let output = File::create(&followed)?;
    let mut command = bed.host(here).command(&["events", "--cluster", "--since", "1h"]);
    let mut follower = command.stdout(output.try_clone()?).stderr(output).spawn()?;
    let has_followed = |part: &str| {
        let times = || Ok(is(count(&fs::read_to_string(&followed)?, part), 1));
        until(part, PATIENCE, times).map(drop)
    };
    let past = "events --cluster --since 1h --until 0s";
    let night = || {
        let once = format!("--name once --restart-condition none --constraint node.hostname==h{lost}");
        bed.ok(here, &format!("service create -d {once} web:v1 sh -c 'exit 3'"))?;
        has_followed("exitCode=3")?;
        bed.ok(lost, "volume create evening")?;
        has_followed(&format!(" h{lost} volume create evening"))?;
        leader.kill();
        has_followed(&format!("node h{lost} does not answer"))?;
        bed.ok(here, &format!("config create midnight {}", file.display()))?;
        has_followed("(name=midnight)")?;
        let said = bed.refused(here, past, &format!("node h{lost} does not answer"))?;
        contains(&said.out, &format!(" h{third} container start "))?;

        let morning = now()?;
        leader.start()?;
        bed.settled(3, 0)?;
        until("the manager has caught up", PATIENCE, || {
            let own = bed.ok(lost, &format!("events --since {morning} --until 0s"))?;
            Ok(is(count(&own, "(name=midnight)"), 1))
        })?;
        bed.ok(lost, "volume create morning")?;
        has_followed(&format!(" h{lost} volume create morning"))?;
        has_followed("volume create evening")?;
        has_followed("(name=midnight)")?;
        let late = bed.ok(lost, &format!("events --cluster --since {morning} --until 0s"))?;
        equal("late copies", count(&late, "midnight"), 0)
    };
    let result = night();
    follower.kill()?;
    follower.wait()?;
    result?;

    let all = bed.ok(lost, past)?;
    let times = all.lines().map(|line| line.split(' ').next());
    equal("the events are sorted", times.is_sorted(), true)?;
    for (part, wanted) in [
        ("(name=midnight)", 1),
        (" cluster service create ", 3),
        ("exitCode=3", 1),
    ] {
        equal(part, count(&all, part), wanted)?;
    }
    let chosen = format!("{past} --filter volume=evening --format");
    let name = bed.ok(here, &format!("{chosen} '{{{{.Node}}}}'"))?;
    equal("the node in a template", name, format!("h{lost}\n"))?;
    let json: Value = serde_json::from_str(&bed.ok(here, &format!("{chosen} json"))?)?;
    let id = bed.nodes(here)?[&format!("h{lost}")].id.clone();
    contains(json["NodeID"].as_str().unwrap_or_default(), &id)?;

    let of_node = bed.ok(here, &format!("{past} --filter node=h{lost}"))?;
    for (part, wanted) in [
        (" volume create evening", 1),
        (" cluster node create ", 1),
        (" service ", 0),
    ] {
        equal(part, count(&of_node, part), wanted)?;
    }

    a_token_sees_only_its_stacks(bed, here)?;

    // This is what two rotations leave of a history.
    leader.stop();
    fs::rename(leader.data().join("events"), leader.data().join("events.1"))?;
    leader.start()?;
    bed.settled(3, 0)?;
    bed.refused(
        here,
        past,
        &format!("node h{lost} has kept its events only since"),
    )?;

    leader.pause();
    let said = bed.refused(here, past, &format!("node h{lost} does not answer"));
    leader.resume();
    within(
        "a timeline with a frozen node",
        said?.took,
        Duration::from_secs(6),
    )
}

pub(crate) fn a_followed_timeline_includes_a_new_node(bed: &Bed) -> Outcome {
    bed.ok(1, "swarm init")?;
    let followed = bed.hosts.dir().join("followed");
    let mut command = bed.host(1).command(&["events", "--cluster", "--since", "1h"]);
    let mut follower = command.stdout(File::create(&followed)?).spawn()?;
    let has_followed = |part: &str| {
        let times = || Ok(is(count(&fs::read_to_string(&followed)?, part), 1));
        until(part, PATIENCE, times).map(drop)
    };
    let join = || {
        bed.ok(1, "volume create first")?;
        has_followed(" h1 volume create first")?;
        bed.join(2, bed.ok(1, "swarm join-token -q worker")?.trim())?;
        bed.ok(2, "volume create second")?;
        has_followed(" h2 volume create second")
    };
    let result = join();
    follower.kill()?;
    follower.wait()?;
    result?;
    bed.refused(2, "events --cluster", "manager").map(drop)
}

fn a_token_sees_only_its_stacks(bed: &Bed, here: u8) -> Outcome {
    let address = bed.host(here).address();
    bed.ok(here, &format!("swarm update --api-host {address}"))?;
    let token = bed.ok(here, "token create viewer --grant read:shop")?;
    let mut seen = String::new();
    until("the port answers", PATIENCE, || {
        let mut command = bed.host(here).program(program());
        command.args(["events", "--cluster", "--since", "1h", "--until", "0s"]);
        command.env("RSWARM_SOCKET", format!("https://{address}:2378"));
        command.env("RSWARM_TOKEN", token.trim());
        let said = hosts::inside(&bed.hosts.outside(), || command.output())??;
        seen = String::from_utf8(said.stdout)?;
        let error = String::from_utf8(said.stderr)?;
        Ok(said.status.success().then_some(()).ok_or(error))
    })?;
    for host in 1..=3 {
        contains(&seen, &format!(" h{host} container start "))?;
    }
    equal("its service", count(&seen, " cluster service create "), 1)?;
    for foreign in ["blog", "midnight", "evening"] {
        equal(foreign, count(&seen, foreign), 0)?;
    }
    Ok(())
}
