//! A task with several containers, from its first init container to its removal.

use std::fs;
use std::process::{Command, Stdio};

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};

const STACK: &str = "
x-container: &container
  image: web:v1
  stop_signal: SIGTERM
  volumes: ['LAB:/lab', {type: scratch, source: work, target: /work, scratch: {memory: true}}]
services:
  app:
    <<: *container
    command: sh /lab/run main
    deploy: {restart_policy: {delay: 100ms}, placement: {constraints: [node.hostname==h2]}}
    companions:
      - {<<: *container, name: fill, role: init, command: sh /lab/run fill, secrets: [{source: word, variable: WORD}]}
      - <<: *container
        name: tunnel
        role: early
        command: sh /lab/run tunnel
        startup: {test: [CMD, cat, /name], interval: 200ms, retries: 300}
      - {<<: *container, name: side, command: sh /lab/run side}
  alone:
    <<: *container
    command: sh /lab/alone
    deploy: {restart_policy: {delay: 100ms}, placement: {constraints: [node.hostname==h2]}}
secrets:
  word: {content: sesame}
";

/// The program of all containers. It notes its start and its stop, and ends when it finds the file `end-NAME`.
const PROGRAM: &str = r#"
trap 'echo "stop $1" >>/lab/events; exit' TERM
echo "start $1" >>/lab/events
echo "$1$WORD" >/name
echo "this is $1"
[ "$1" != fill ] || echo "$WORD" >/work/index.html
[ "$1" != side ] || httpd -p 127.0.0.1:9000 -h /work
until busybox rm "/lab/end-$1" 2>/dev/null; do sleep 0.1; done
"#;

/// The program of a task's only container. It counts its runs in the scratch folder.
const ALONE: &str = "
trap exit TERM
echo run >>/work/runs
until busybox rm /lab/end-alone 2>/dev/null; do sleep 0.1; done
exit 1
";

/// Gets the page that the sidecar serves only on its loopback, through the other host.
fn forwards_a_port(bed: &Bed) -> Outcome {
    let host = bed.host(1);
    host.inside(|| -> Outcome {
        let mut command = host.command(&["port-forward", "pod_app", "9001:9000"]);
        let mut forwarder = command.stdout(Stdio::null()).spawn()?;
        let served = until("the forwarded port serves the page", PATIENCE, || {
            let wget = ["10", "/bin/busybox", "wget", "-qO-", "http://127.0.0.1:9001/"];
            let page = Command::new("/usr/bin/timeout")
                .env_clear()
                .args(wget)
                .output()?
                .stdout;
            Ok(is(String::from_utf8(page)?.as_str(), "sesame\n"))
        });
        forwarder.kill()?;
        forwarder.wait()?;
        served.map(drop)
    })?
}

fn chooses_containers(bed: &Bed) -> Outcome {
    // Only the init container has the secret.
    for (option, name) in [
        ("", "main"),
        ("--container tunnel", "tunnel"),
        ("--container side", "side"),
    ] {
        let said = bed.ok(1, &format!("exec {option} pod_app.1 cat /name"))?;
        equal("the container of exec", said.trim(), name)?;
    }
    let log = bed.ok(1, "service logs --raw --container fill pod_app")?;
    equal("the log of the init container", log.trim(), "this is fill")?;
    let copy = bed.hosts.dir().join("copy");
    bed.ok(
        1,
        &format!("cp --container side pod_app.1:/name {}", copy.display()),
    )?;
    equal("the copied file", fs::read_to_string(copy)?.trim(), "side")?;
    contains(
        &bed.types(1, "exec --container nobody pod_app.1 cat /name")?.err,
        "tunnel",
    )
}

fn leaves_nothing(bed: &Bed) -> Outcome {
    let worker = bed.host(2);
    let folders = ["containers", "scratch", "net/netns"].map(|folder| worker.data().join(folder));
    until("nothing of the task is left", PATIENCE, || {
        let mut mounts = bed.hosts.left().mounts;
        mounts.retain(|mount| folders.iter().any(|folder| mount.starts_with(folder)));
        let scratch = fs::read_dir(worker.data().join("scratch"))?.count();
        Ok(is(
            (worker.container_processes(), mounts, scratch),
            (Vec::new(), Vec::new(), 0),
        ))
    })
    .map(drop)
}

/// The init container and later a sidecar end while their daemon is dead. The next daemon starts only the containers that are due.
pub(crate) fn outlives_its_daemon(bed: &Bed) -> Outcome {
    let (worker, lab) = (bed.host(2), bed.hosts.dir().join("lab"));
    fs::create_dir_all(&lab)?;
    fs::write(lab.join("run"), PROGRAM)?;
    fs::write(lab.join("alone"), ALONE)?;
    fs::write(lab.join("events"), "")?;
    fs::write(
        lab.join("stack.yml"),
        STACK.replace("LAB", &lab.to_string_lossy()),
    )?;
    let events = || Ok::<_, Failed>(fs::read_to_string(lab.join("events"))?.replace('\n', ","));
    let mut expected = String::new();
    let mut then = |next: &str| {
        expected.push_str(next);
        until(next, PATIENCE, || {
            // These two have no order.
            let seen = events()?
                .replace("start side,start main", "start main,start side")
                .replace("stop side,stop main", "stop main,stop side");
            Ok(is(&seen, &expected))
        })
    };
    let end_without_daemon = |name: &str| -> Outcome {
        worker.kill();
        fs::write(lab.join(format!("end-{name}")), "")?;
        until(&format!("{name} has ended"), PATIENCE, || {
            let mut processes = worker.container_processes();
            processes.retain(|(_, line)| line.contains(&format!("/lab/run {name}")));
            Ok(is(processes, Vec::new()))
        })?;
        Ok(worker.start()?)
    };

    bed.ok(1, &format!("stack deploy -d -c {}/stack.yml pod", lab.display()))?;
    then("start fill,")?;
    end_without_daemon("fill")?;
    then("start tunnel,start main,start side,")?;
    let tasks = bed.runs(1, "pod_app", 1)?;
    forwards_a_port(bed)?;
    chooses_containers(bed)?;
    let spec = bed.ok(1, "service inspect pod_app")?;
    equal("the spec shows the secret", spec.contains("sesame"), false)?;

    let alone = bed.runs(1, "pod_alone", 1)?;
    end_without_daemon("side")?;
    then("start side,")?;
    until("the new sidecar serves the old folder", PATIENCE, || {
        let said = bed.types(1, "exec pod_app.1 wget -qO- http://127.0.0.1:9000/")?;
        Ok((said.out == "sesame\n").then_some(()).ok_or_else(|| said.all()))
    })?;
    equal("the tasks", bed.runs(1, "pod_app", 1)?, tasks)?;
    for command in ["service ps pod_app", "service why pod_app"] {
        until(command, PATIENCE, || {
            let shown = bed.ok(1, command)?;
            Ok(shown
                .contains("1 restart of container side")
                .then_some(())
                .ok_or(shown))
        })?;
    }

    fs::write(lab.join("end-alone"), "")?;
    until(
        "the only container keeps its folder after a crash",
        PATIENCE,
        || {
            let said = bed.types(1, "exec pod_alone.1 cat /work/runs")?;
            Ok(said
                .out
                .starts_with("run\nrun\n")
                .then_some(())
                .ok_or_else(|| said.all()))
        },
    )?;
    equal("the task with one container", bed.runs(1, "pod_alone", 1)?, alone)?;

    bed.ok(1, "stack rm pod")?;
    then("stop main,stop side,stop tunnel,")?;
    leaves_nothing(bed)
}
