//! An operator examines a task on another node: with `debug`, and by the effects of its limits.

use std::fs;
use std::process::{Child, Stdio};

use libtest_mimic::Failed;

use crate::check::{contains, equal};
use crate::wait::until;
use crate::{Cluster, end_of};

const CREATE: &str =
    "service create -q --constraint node.hostname==h3 --stop-signal KILL --update-monitor 1ms";
const DEBUG: &str = "debug --image box";

/// An image without a shell, whose file only its own user may read.
const BARE: &str = r#"FROM scratch
COPY bin/busybox /app/busybox
COPY --chown=1000:1000 --chmod=600 etc/passwd /www/own
USER 1000
CMD ["/app/busybox", "httpd", "-f", "-p", "127.0.0.1:8080", "-h", "/www"]
"#;

const SHARED: &str = "services:
  app:
    image: bare
    stop_signal: SIGKILL
    share_processes: true
    deploy: {placement: {constraints: [node.hostname==h3]}, update_config: {monitor: 1ms}}
    companions: [{name: side, image: box, stop_signal: SIGKILL, command: [sleep, '600']}]
";

fn tools(c: &Cluster) -> Result<String, Failed> {
    c.ok(3, "ps -a --filter name=debug- --format {{.State}}")
}

/// Starts tools that run until somebody ends them.
fn stay(c: &Cluster, task: &str) -> Result<Child, Failed> {
    let mut command = c.command(1, &["debug", "--image", "box", task, "sleep", "654"]);
    let child = command.stderr(Stdio::piped()).spawn()?;
    until("the tools run", || Ok(tools(c)? == "running\n"))?;
    Ok(child)
}

/// Removes the target of some tools, and expects that they end with it.
fn end_target(c: &Cluster, task: &str, removal: &str) -> Result<(), Failed> {
    let mut child = stay(c, task)?;
    let errors = child.stderr.take().ok_or("no output")?;
    c.ok(1, removal)?;
    equal(end_of(child)?, Some(137))?;
    contains(
        &std::io::read_to_string(errors)?,
        "has ended, and the debug container with it",
    )?;
    equal(tools(c)?.as_str(), "")
}

pub(crate) fn debug(c: &mut Cluster) -> Result<(), Failed> {
    fs::write(c.path("image/Bare"), BARE)?;
    c.ok(3, "image build -q -t bare -f image/Bare image")?;
    c.ok(1, &format!("{CREATE} --name bare bare"))?;
    contains(
        &c.ok(1, &format!("{DEBUG} bare.1 cat /proc/1/root/www/own"))?,
        "app:x:1000",
    )?;
    contains(
        &c.ok(1, &format!("{DEBUG} bare busybox wget -qO- 127.0.0.1:8080/own"))?,
        "app:x:1000",
    )?;
    let shell = c.piped(&format!("{DEBUG} bare.1"), b"cat /proc/1/cmdline; exit 7\n")?;
    contains(&String::from_utf8_lossy(&shell.stdout), "httpd")?;
    equal(shell.status.code(), Some(7))?;
    let failed = |target, program| c.code(1, &["debug", "--image", "box", target, program], 125);
    contains(&failed("bare.1", "nosuch")?, "cannot run nosuch")?;
    contains(&failed("nosuch.1", "id")?, "No such container")?;
    equal(tools(c)?.as_str(), "")?;
    contains(&c.ok(1, "audit")?, "debug")?;

    let mut child = stay(c, "bare.1")?;
    child.kill()?;
    child.wait()?;
    until("the tools went with their client", || Ok(tools(c)?.is_empty()))?;
    let child = stay(c, "bare.1")?;
    c.kill(3)?;
    c.boot(3)?;
    equal(end_of(child)?, Some(125))?;
    until("the next daemon has removed the tools", || {
        Ok(tools(c)?.is_empty())
    })?;
    until("the manager reaches the node", || {
        Ok(c.run(1, &["top", "bare.1"])?.status.success())
    })?;
    end_target(c, "bare.1", "service rm bare")?;

    fs::write(c.path("shared.yml"), SHARED)?;
    c.ok(1, "stack deploy --detach=false -c shared.yml shared")?;
    let said = String::from_utf8(c.piped(&format!("{DEBUG} shared_app.1 id"), b"")?.stderr)?;
    let root = said.split_whitespace().last().ok_or("no path")?;
    contains(
        &c.ok(1, &format!("{DEBUG} -c side shared_app.1 cat {root}/www/own"))?,
        "app:x:1000",
    )?;
    end_target(c, "shared_app.1", "stack rm shared")?;

    c.ok(3, "run -d --name wide --pid host box sleep 600")?;
    let refusal = c.code(1, &["debug", "--image", "box", "wide", "id"], 125);
    c.ok(3, "rm -f wide")?;
    contains(&refusal?, "it uses the process namespace of its host")
}

pub(crate) fn limits(c: &mut Cluster) -> Result<(), Failed> {
    const EAT: &str = "busybox dd if=/dev/zero of=/dev/null bs=200M count=1";
    let figures = |c: &Cluster, service: &str| {
        c.ok(1, &format!("stats --no-stream --format '{{{{.CPULimit}}}} {{{{.Throttled}}}} {{{{.OOMKills}}}}' {service}"))
    };
    c.ok(
        1,
        &format!("{CREATE} --name busy --limit-cpu 0.05 box sh -c 'while :; do :; done'"),
    )?;
    until("it is throttled for most of the time", || {
        let text = figures(c, "busy")?;
        let share = text
            .strip_prefix("5% ")
            .and_then(|rest| rest.strip_suffix("% 0\n"));
        Ok(share.ok_or_else(|| text.clone())?.parse::<u32>()? > 50)
    })?;
    c.ok(1, "service rm busy")?;

    // The master starts a worker at each SIGUSR1, and becomes one at SIGUSR2.
    let master = format!(
        "trap \"{EAT}; echo ended\" USR1; trap \"exec {EAT}\" USR2; echo up; while sleep 0.1; do :; done"
    );
    c.ok(
        1,
        &format!("{CREATE} --name api --limit-memory 32M --restart-condition none box sh -c '{master}'"),
    )?;
    until("it is up", || Ok(c.ok(3, "logs api.1")? == "up\n"))?;
    let pid = c.ok(3, "inspect -f {{.State.Pid}} api.1")?;
    let pid = rustix::process::Pid::from_raw(pid.trim().parse()?).ok_or("no pid")?;
    let send = |signal| rustix::process::kill_process(pid, signal);
    let events = |c: &Cluster| {
        let filters =
            "--filter label=com.docker.swarm.service.name=api --filter event=oom --filter event=die";
        c.ok(
            3,
            &format!("events --since 5m --until 0s {filters} --format {{{{.Action}}}}"),
        )
    };
    send(crate::Signal::USR1)?;
    until("the kill is an event", || Ok(events(c)? == "oom\n"))?;
    equal(figures(c, "api")?.as_str(), "none 0% 1\n")?;
    until("the first kill is a problem", || {
        let status = c.run(1, &["status"])?.stdout;
        Ok(String::from_utf8(status)?.contains("A task of api loses processes"))
    })?;
    c.kill(3)?;
    send(crate::Signal::USR1)?;
    c.boot(3)?;
    until("the second kill is an event", || {
        Ok(events(c)?.len() > "oom\n".len())
    })?;
    send(crate::Signal::USR2)?;
    until("the task has ended", || Ok(events(c)?.contains("die")))?;
    equal(events(c)?.as_str(), "oom\noom\noom\ndie\n")?;
    until("the manager reaches the node", || {
        Ok(c.run(1, &["top", &c.on("h3")?])?.status.success())
    })?;
    c.ok(1, "service rm api").map(drop)
}
