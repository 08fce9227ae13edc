//! Users with tokens on a cluster with the stacks `shop` and `blog`. They reach it through a manager that is not the leader.

#[path = "roles/calls.rs"]
mod calls;
#[path = "roles/docker_paths.rs"]
mod docker_paths;
#[path = "roles/team.rs"]
mod team;

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, text_of, until, within};
use team::{STACK_FILE, Team};

pub(crate) fn each_role_stays_in_its_stack(bed: &Bed) -> Outcome {
    let team = Team::form(bed)?;
    let blog = || bed.ok(1, "service inspect blog_web");
    let before = blog()?;
    // One run shows all wrong rows.
    let parts = [
        operators_keep_what_they_cannot_see,
        docker_paths::check,
        calls::check,
    ];
    let failures = parts.map(|part| part(&team).err().map(|failed| text_of(&failed)));
    equal(
        "the failures",
        Vec::from_iter(failures.into_iter().flatten()),
        Vec::new(),
    )?;
    equal("the foreign service", blog()?, before)?;
    a_pipeline_deploys(&team)?;
    streams_end(&team)
}

fn operators_keep_what_they_cannot_see(team: &Team<'_>) -> Outcome {
    team.ok("operate:shop", "service update -d --force shop_idle")?;
    let refusals = team.bed.ok(team.entry, "audit --refused --no-trunc")?;
    equal(&refusals, refusals.contains("image resolve"), false)?;
    let spec = team.bed.ok(1, "service inspect shop_idle")?;
    contains(&spec, "\"ForceUpdate\": 1")?;
    contains(&spec, "KEY=s3cret-shop")?;
    // A right guess gets the answer of a wrong one.
    for value in ["s3cret-shop", "other"] {
        let line = format!("service update -d --env-add KEY={value} shop_idle");
        team.refused("operate:shop", &line, "needs the role deploy:shop")?;
    }
    let preview = team.ok("read:shop", "compose -p shop --dry-run down")?;
    contains(&preview, "Would remove service shop_web")?;
    team.refused(
        "operate:shop",
        "compose -p shop down -t 0",
        "needs the role deploy",
    )?;
    team.ok("operate:shop", "compose -p shop down idle")?;
    team.ok("operate:shop", "compose -p shop start idle")?;
    team.refused("read:shop", "service logs shop_web", "needs the role operate")?;
    contains(&team.bed.ok(team.entry, "audit --refused --stack shop")?, "user0")?;
    team.refused("operate:shop", "restart shop_web", "service restart")?;
    team.refused("read:shop", "service restart shop_web", "needs the role operate")?;
    team.refused("read:shop", "stack logs shop", "needs the role operate")?;
    team.refused("operate:shop", "stack logs blog", "nothing found in stack")?;
    team.refused("deploy:shop", "run --rm web:v1", "needs the role admin")?;
    team.refused("deploy:shop", "build -q .", "push it to a registry")?;
    team.refused(
        "deploy:shop",
        &format!("exec --privileged --node h{} shop_web id", team.entry),
        "E_ROLE",
    )?;
    team.refused("deploy:shop", "service scale blog_idle=1", "not found")?;
    contains(&team.bed.ok(team.entry, "audit --stack blog")?, "refused")
}

fn a_pipeline_deploys(team: &Team<'_>) -> Outcome {
    let old = team.bed.ok(1, "token create wiki --grant deploy:wiki")?;
    team.bed.ok(1, "token rotate --keep-old 1h wiki")?;
    team.run(old.trim(), "service ls")?;
    let rows = team.bed.ok(1, "token ls -q --filter name=wiki")?;
    equal("the rows of a rotated token", rows.lines().count(), 1)?;
    let token = team.bed.ok(1, "token rotate wiki")?;
    equal(
        "the old secret works",
        team.run(old.trim(), "service ls").is_ok(),
        false,
    )?;
    let ok = |line: &str| team.run(token.trim(), line);
    std::fs::write(team.dir.join("wiki.yml"), STACK_FILE.replace("STACK", "wiki"))?;
    ok("stack deploy -d -c wiki.yml wiki")?;
    let login = "secret create wiki_registry-login.registry.test wiki.yml";
    ok(login)?;
    equal("the second creation fails", ok(login).is_err(), true)?;
    ok("secret rm wiki_registry-login.registry.test")?;
    let refusals = team.bed.ok(team.entry, "audit --refused --who wiki")?;
    equal(&refusals, refusals.contains("secret create"), false)?;
    until("the log has the first line", PATIENCE, || {
        let log = ok("service logs wiki_web")?;
        Ok(log.contains("started").then_some(()).ok_or(log))
    })?;
    contains(&ok("stack logs --grep started wiki")?, "wiki_web-")?;
    let exec = || ok("exec wiki_web.1 cat /www/index.html").unwrap_or_else(|failed| text_of(&failed));
    let shows = |part| {
        until(part, PATIENCE, || {
            Ok(contains(&exec(), part).map_err(|failed| text_of(&failed)))
        })
    };
    shows("hello")?;
    contains(&team.bed.ok(team.entry, "audit --stack wiki")?, "Command: cat")?;

    // With a folder of the host, a command in the task could be root there.
    let bind = format!("type=bind,src={},dst=/host", team.dir.display());
    team.bed
        .ok(1, &format!("service update -d --mount-add {bind} wiki_web"))?;
    shows("E_POLICY")?;
    ok("stack rm --detach=false wiki")?;
    ok("down -v -p wiki")?;
    equal("the stacks", &*ok("stack ls --format {{.Name}}")?, "")?;
    equal(
        "the volumes",
        team.bed.ok(1, "volume ls --cluster")?.contains("wiki"),
        false,
    )
}

/// Starts a command that follows a log, and waits for its first line.
fn follow(team: &Team<'_>, token: &str) -> Result<Child, Failed> {
    let mut command = team.command(token, "service logs -f blog_web")?;
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = team.outside(|| command.spawn())??;
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().ok_or("no output")?).read_line(&mut line)?;
    contains(&line, "started").map(|()| child)
}

fn ends(what: &str, mut child: Child, seconds: u64, reason: &str) -> Outcome {
    let began = Instant::now();
    let ended = until(what, PATIENCE, || {
        Ok(child.try_wait()?.map(drop).ok_or("it runs".into()))
    });
    let _ = child.kill();
    ended?;
    within(what, began.elapsed(), Duration::from_secs(seconds))?;
    contains(
        &String::from_utf8_lossy(&child.wait_with_output()?.stderr),
        reason,
    )
}

fn streams_end(team: &Team<'_>) -> Outcome {
    let token = team.bed.ok(1, "token create leaked --grant operate:blog")?;
    let child = follow(team, token.trim())?;
    team.bed.ok(1, "token rm leaked")?;
    ends("a stream ends after the revocation", child, 1, "E_TOKEN")?;
    equal(
        "a revoked token works",
        team.run(token.trim(), "service ls").is_ok(),
        false,
    )?;

    let child = follow(team, team.token("admin"))?;
    team.bed.leader()?.pause();
    ends("a stream ends without a quorum", child, 6, "E_NO_QUORUM")?;
    let refused = team.refused("admin", "ps", "E_NO_QUORUM");
    (1..=2).for_each(|number| team.bed.host(number).resume());
    refused
}
