//! The logs of all services of a stack, which share one stream from each node.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, equal, is, until};

/// Deploys three services, two of them on one host. They print their name and the version.
fn deploy(bed: &Bed, version: u8) -> Outcome {
    let service = |name: &str, host: &str| {
        format!(
            "  {name}: {{image: 'web:v1', command: [sh, -c, 'echo {name}{version}; exec sleep 1d'], \
             deploy: {{update_config: {{monitor: 1ms}}, placement: {{constraints: [node.hostname == {host}]}}}}}}\n"
        )
    };
    let file = bed.hosts.dir().join("both.yml");
    let services = [service("a", "h2"), service("b", "h2"), service("c", "h1")];
    std::fs::write(&file, format!("services:\n{}", services.concat()))?;
    bed.ok(1, &format!("stack deploy -q -c {} shop", file.display()))?;
    Ok(())
}

/// The sorted lines of `stack logs`, without spaces.
fn lines(bed: &Bed, options: &str) -> Result<Vec<String>, Failed> {
    let said = bed.ok(1, &format!("stack logs {options} shop"))?;
    let mut lines = Vec::from_iter(said.lines().map(|line| line.replace(' ', "")));
    lines.sort();
    Ok(lines)
}

fn wanted(versions: &[u8]) -> Vec<String> {
    let of = |name| (versions.iter()).map(move |version| format!("shop_{name}-1|{name}{version}"));
    ["a", "b", "c"].into_iter().flat_map(of).collect()
}

/// Each service keeps its own earlier lines and its own `--tail`, and a followed log lasts as long as any of them.
pub(crate) fn services_stay_apart(bed: &Bed) -> Outcome {
    bed.ok(1, "swarm update --task-history-limit 1")?;
    (1..=3).try_for_each(|version| deploy(bed, version))?;
    until(
        "the nodes have only the logs of the first tasks",
        PATIENCE,
        || {
            let containers = bed.ok(1, "ps -aq")? + &bed.ok(2, "ps -aq")?;
            Ok(is(containers.lines().count(), 6))
        },
    )?;
    until("all lines are there", PATIENCE, || {
        Ok(is(lines(bed, "")?, wanted(&[1, 2, 3])))
    })?;
    equal("the last lines", lines(bed, "--tail 1")?, wanted(&[3]))?;

    let mut follow = bed
        .host(1)
        .command(&["stack", "logs", "-f", "--raw", "--tail", "1", "shop"]);
    let mut follower = follow.stdout(Stdio::piped()).spawn()?;
    let mut shown = BufReader::new(follower.stdout.take().ok_or("no output")?).lines();
    equal("old lines", shown.by_ref().take(3).count(), 3)?;
    bed.ok(1, "service rm shop_a shop_c")?;
    bed.ok(1, "service update -q --force shop_b")?;
    equal("the new line", shown.next().transpose()?, Some("b3".to_owned()))?;
    let later = "--name shop_d --label com.docker.stack.namespace=shop --update-monitor 0s web:v1";
    bed.ok(
        1,
        &format!("service create -q {later} sh -c 'echo d; exec sleep 1d'"),
    )?;
    equal("a later service", shown.next().transpose()?, Some("d".to_owned()))?;
    bed.ok(1, "service rm shop_b shop_d")?;
    until("the command ends with the last service", PATIENCE, || {
        Ok(is(follower.try_wait()?.map(|end| end.code()), Some(Some(0))))
    })?;
    Ok(())
}

/// A migration fails once beside a service that goes on, and is restarted. Its log ends after the second run, with all lines.
pub(crate) fn project_log_ends(bed: &Bed) -> Outcome {
    const PROJECT: &str = "
services:
  db: {image: 'web:v1'}
  migrate:
    image: 'web:v1'
    command: [sh, -c, 'cat /data/tried 2>/dev/null && exit; echo second >/data/tried; echo first; sleep 2; exit 1']
    restart: on-failure
    volumes: ['data:/data']
volumes: {data: {}}
";
    let file = bed.hosts.dir().join("ending.yml");
    std::fs::write(&file, PROJECT)?;
    let compose = format!("compose -p shop -f {}", file.display());
    bed.ok(1, &format!("{compose} up --detach"))?;
    let said = bed.ok(1, &format!("{compose} logs -f --no-log-prefix migrate"))?;
    equal("the lines", said.as_str(), "first\nsecond\n")?;
    bed.ok(1, &format!("{compose} up --detach --force-recreate migrate"))?;
    let said = bed.ok(1, &format!("{compose} logs -f --no-log-prefix migrate"))?;
    equal("the lines of the new container", said.as_str(), "second\n")?;

    std::fs::write(
        &file,
        "services: {job: {image: 'web:v1', command: [sh, -c, 'sleep 2; exit 2']}}",
    )?;
    let said = bed.types(
        1,
        &format!("compose -p other -f {} up --foreground", file.display()),
    )?;
    crate::bed::contains(&said.all(), "job-1 exited with code 2")
}
