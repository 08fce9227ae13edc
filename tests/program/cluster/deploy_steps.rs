//! The leader ends a deploy without its client: it takes the later steps, or goes back.

use std::fs;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::laptop::Laptop;
use crate::project::typed;

pub(crate) const SCENARIO: &str = "the leader finishes a deploy, drops it, or takes it back";

/// The hook of version 4 ends at once. The others wait for [`end_hook`].
const SHOP: &str = r#"apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "web:v1", env: [{name: VERSION, value: "NUMBER"}]}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade}}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: migrate
          image: "web:v1"
          command: [sh, -c, "echo to-NUMBER; until [ NUMBER = 4 -o -e /go ]; do sleep 0.2; done"]
"#;

const BLOG: &str = r#"services:
  db: {image: "web:v1", environment: [VERSION=NUMBER], volumes: ["data:/data"]}
  web: {image: "web:v1", environment: [VERSION=NUMBER], command: [PROGRAM, 1d], depends_on: [db]}
volumes: {data: {}}
"#;

const JOB: &str = r#"apiVersion: batch/v1
kind: Job
metadata: {name: ttl-SECONDS}
spec:
  ttlSecondsAfterFinished: SECONDS
  template:
    spec:
      restartPolicy: Never
      containers: [{name: dump, image: "web:v1", command: [sh, -c, "exit 0"]}]
"#;

fn runs_version(bed: &Bed, service: &str, version: &str) -> Outcome {
    until(&format!("{service} runs version {version}"), PATIENCE, || {
        let said = bed.types(1, &format!("exec {service}.1 sh -c 'echo $VERSION'"))?;
        Ok(is(said.out.trim(), version))
    })
    .map(drop)
}

fn shop_has_result(bed: &Bed, revision: u64, result: &str) -> Outcome {
    let row = format!("{revision} {result}");
    until(&format!("revision {row}"), PATIENCE, || {
        let rows = bed.ok(1, "stack history --format '{{.Revision}} {{.Result}}' shop")?;
        let is_there = rows.lines().any(|line| line == row);
        Ok(is_there.then_some(()).ok_or(rows))
    })
    .map(drop)
}

fn end_hook(bed: &Bed) -> Outcome {
    let (name, _) = bed
        .containers(1, "shop_migrate")?
        .pop_first()
        .ok_or("no hook runs")?;
    // The end of the container may cut the command off.
    bed.types(1, &format!("exec {name} sh -c 'echo >/go'")).map(drop)
}

fn replace_leader(bed: &Bed) -> Outcome {
    let (leader, other) = (bed.leader()?, bed.followers(3)?[0]);
    leader.kill();
    // A write proves that another manager leads.
    bed.ok(other.number, "network create after")?;
    leader.start()?;
    bed.settled(3, 0)
}

fn steps_outlast_client_and_leader_but_not_their_token(bed: &Bed) -> Outcome {
    let (laptop, address) = (Laptop(bed), bed.host(1).address());
    bed.ok(1, &format!("swarm update --api-host {address}"))?;
    let login = |name: &str| {
        let token = bed.ok(1, &format!("token create {name} --grant deploy:shop"));
        token.map(|token| {
            format!(
                "export RSWARM_SOCKET=https://{address}:2378 RSWARM_TOKEN={}",
                token.trim()
            )
        })
    };
    let (first, second) = (login("first")?, login("second")?);
    laptop.soon(&format!("{first}; rswarm auth status"), true, "deploy:shop")?;
    fs::write(bed.hosts.dir().join("laptop/template"), SHOP)?;
    let up = |login: &str, version: u8| {
        format!("{login}; sed s/NUMBER/{version}/g template >shop.yaml; rswarm up -p shop -f shop.yaml")
    };
    let kill_during_hook = |version: u8| {
        let wait =
            format!("until rswarm service logs shop_migrate | grep -q to-{version}; do sleep 0.2; done");
        laptop.ok(&format!("{} & {wait}; kill -9 $!", up(&first, version)), "")?;
        until("the hook runs", PATIENCE, || {
            let tasks = bed.tasks(1, "shop_migrate")?;
            Ok(is(tasks.iter().filter(|t| t.state == "Running").count(), 1))
        })
    };
    laptop.ok(&up(&first, 1), "")?;

    kill_during_hook(2)?;
    bed.refused(1, "stack rollback shop", "service scale shop_migrate=0")?;
    replace_leader(bed)?;
    runs_version(bed, "shop_web", "1")?;
    end_hook(bed)?;
    shop_has_result(bed, 2, "succeeded")?;
    runs_version(bed, "shop_web", "2")?;

    kill_during_hook(3)?;
    bed.ok(1, "token rm first")?;
    end_hook(bed)?;
    shop_has_result(bed, 3, "failed")?;
    bed.status_is(1, "", 1, "the token of its author was revoked")?;
    runs_version(bed, "shop_web", "2")?;

    laptop.ok(&up(&second, 4), "")?;
    runs_version(bed, "shop_web", "4")?;
    let status = bed.types(1, "status")?.all();
    equal(&status, status.contains("of stack shop has failed"), false)?;

    // The hook of this version fails, which is no failure of a later command.
    fs::write(
        bed.hosts.dir().join("laptop/template"),
        SHOP.replace("echo to-NUMBER", "exit 1")
            .replace("spec:\n  template:", "spec:\n  backoffLimit: 0\n  template:"),
    )?;
    laptop.refused(&up(&second, 5), "migrate")?;
    bed.ok(1, "compose -p shop start")?;
    bed.ok(1, "compose -p shop restart")?;
    runs_version(bed, "shop_web", "4")
}

fn a_token_repeats_only_the_job_that_has_expired(bed: &Bed) -> Outcome {
    let (laptop, address) = (Laptop(bed), bed.host(1).address());
    let token = bed.ok(1, "token create dumps --grant deploy:dumps")?;
    let rswarm = format!(
        "export RSWARM_SOCKET=https://{address}:2378 RSWARM_TOKEN={}; rswarm",
        token.trim()
    );
    laptop.soon(&format!("{rswarm} auth status"), true, "deploy:dumps")?;
    let jobs = ["0", "3600"].map(|seconds| JOB.replace("SECONDS", seconds));
    fs::write(bed.hosts.dir().join("laptop/dumps.yaml"), jobs.join("---\n"))?;
    let up = || laptop.ok(&format!("{rswarm} up -p dumps -f dumps.yaml"), "");
    let tasks = |seconds: u32| bed.ok(1, &format!("service ps -q dumps_ttl-{seconds}"));
    up()?;
    let (expired, kept) = (tasks(0)?, tasks(3600)?);
    until("the expired job has a new task", PATIENCE, || {
        up()?;
        Ok(is(tasks(0)?.lines().any(|id| !expired.contains(id)), true))
    })?;
    equal("the tasks of the other job", tasks(3600)?, kept)
}

fn an_atomic_deploy_goes_back_unless_its_database_has_changed(bed: &Bed) -> Outcome {
    let folder = bed.hosts.dir().join("blog");
    fs::create_dir_all(&folder)?;
    let write = |version: &str, program: &str| {
        let text = BLOG.replace("NUMBER", version).replace("PROGRAM", program);
        fs::write(folder.join("compose.yaml"), text)
    };
    write("1", "sleep")?;
    typed(bed, 1, &folder, "up --timeout 1m", 0)?;
    write("2", "missing")?;
    let said = typed(bed, 1, &folder, "up --atomic --timeout 1m", 1)?;
    contains(&said, "service blog_db may have changed the data")?;
    contains(&said, "rswarm stack rollback --to 1 blog")?;
    runs_version(bed, "blog_db", "2")?;
    let said = typed(bed, 1, &folder, "stack rollback --timeout 1m --to 1 blog", 0)?;
    contains(&said, "revision 1 (db web:v1, web web:v1)")?;
    write("1", "missing")?;
    let said = typed(bed, 1, &folder, "up --atomic --timeout 1m", 2)?;
    contains(&said, "returns to revision 3 (web web:v1)")?;
    contains(&said, "of stack blog has failed (")?;
    runs_version(bed, "blog_web", "1")
}

pub(crate) fn end_without_the_client(bed: &Bed) -> Outcome {
    // All tasks run on the first host.
    for host in ["h2", "h3"] {
        bed.ok(1, &format!("node update --availability pause {host}"))?;
    }
    steps_outlast_client_and_leader_but_not_their_token(bed)?;
    a_token_repeats_only_the_job_that_has_expired(bed)?;
    an_atomic_deploy_goes_back_unless_its_database_has_changed(bed)
}
