//! The stacks of branches, and stacks that expire, come and go beside production.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use libtest_mimic::Failed;
use proto::control::ListRequest;
use proto::types::Kind;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, text_of, until, with_control};
use crate::certificates::Pebble;
use crate::git_http::HttpRepository;

pub(crate) const LONG_SCENARIO: &str = "100 branches come and go while leaders die";

/// Longest time for the builds of ten branches, or for their removal.
const ROUND_LIMIT: Duration = Duration::from_secs(300);
/// Production and the branches have the same files, and so the same name for their image.
const PROJECT: &str = "
services:
  web:
    image: shop:latest
    build: .
    restart: always
    volumes: ['data:/www/data']
    routes: [{host: '${COMPOSE_PROJECT_NAME}.example.test', port: 8080}]
    deploy:
      replicas: ${REPLICAS:-1}
      placement: {constraints: ['${PLACE:-node.role==manager}']}
      update_config: {monitor: 1ms}
volumes:
  data: {}
";
const DOCKERFILE: &str = "FROM web:v1
COPY page /www/
RUN --mount=type=cache,target=/cache cat /proc/self/oom_score_adj >/score; \
    cd /sys/fs/cgroup; (cat cpu/cpu.shares || cat cpu.weight) >/weight
";

/// Makes the repository, and deploys its main branch as the stack `shop`.
fn start_production(bed: &Bed) -> Result<HttpRepository, Failed> {
    let git = HttpRepository::start(&bed.hosts)?;
    git.push(&[
        ("compose.yaml", PROJECT),
        ("Dockerfile", DOCKERFILE),
        ("page", "main\n"),
    ])?;
    bed.ok(
        1,
        &format!(
            "stack follow --build --interval 168h '{}#main' shop",
            git.url("shop")
        ),
    )?;
    bed.ok(1, "exec shop_web.1 sh -c 'echo 42 >/www/data/orders'")?;
    bed.ok(1, "policy allow pre --managers --route '*.example.test'")?;
    Ok(git)
}

/// The processes, the data and the tagged images of production.
fn production(bed: &Bed) -> Result<(BTreeMap<String, u64>, String), Failed> {
    let mut facts = bed.ok(1, "exec shop_web.1 cat /www/page /www/data/orders")?;
    for host in bed.hosts.all() {
        facts += &bed.ok(host.number, "image ls -q shop")?;
    }
    Ok((bed.all_containers("shop_")?, facts))
}

/// Lets the branch `try/NAME` be the main branch with one other file.
fn push_branch(git: &HttpRepository, name: &str, file: (&str, &str)) -> Outcome {
    git.git("checkout -q --detach main")?;
    git.push(&[file])?;
    git.git(&format!("branch -f try/{name}"))?;
    Ok(())
}

/// The places that have something of a stack `pre-NAME`.
fn traces(bed: &Bed) -> Result<BTreeSet<&'static str>, Failed> {
    let mut found = BTreeSet::new();
    for list in [
        "stack ls",
        "stack history",
        "service ls",
        "volume ls --cluster",
        "network ls",
        "route ls",
        "policy ls",
        "follow ls",
    ] {
        found.extend(bed.ok(1, list)?.contains("pre-").then_some(list));
    }
    let request = ListRequest {
        kind: Kind::Certificate.into(),
        ..ListRequest::default()
    };
    let certificates = with_control(bed.host(1), async |mut control| control.list(request).await)??;
    found.extend(
        format!("{certificates:?}")
            .contains("\"pre-")
            .then_some("certificates"),
    );
    for host in bed.hosts.all() {
        let volumes = bed.ok(host.number, "volume ls")?;
        found.extend(volumes.contains("pre-").then_some("volume ls"));
        let images = bed.ok(host.number, "image ls -a -q --filter label=rswarm.transient")?;
        found.extend((!images.trim().is_empty()).then_some("images"));
        found.extend((!bed.containers(host.number, "pre-")?.is_empty()).then_some("containers"));
        // The folder of a cache mount ends with the birth of its stack.
        for (folder, part) in [("volumes", "pre-"), ("images/build-cache", ".")] {
            let path = host.data().join(folder);
            if path.try_exists()? {
                for entry in fs::read_dir(path)? {
                    found.extend(
                        entry?
                            .file_name()
                            .to_string_lossy()
                            .contains(part)
                            .then_some(folder),
                    );
                }
            }
        }
    }
    Ok(found)
}

fn nothing_is_left(bed: &Bed) -> Outcome {
    until("nothing of a branch is left", ROUND_LIMIT, || {
        Ok(is(traces(bed)?, BTreeSet::new()))
    })
    .map(drop)
}

/// Waits until `KIND ls` has so many names that begin with `pre-`.
fn lists(bed: &Bed, kind: &str, count: usize) -> Outcome {
    until(&format!("{kind} ls has {count} of branches"), ROUND_LIMIT, || {
        let names = bed.ok(1, &format!("{kind} ls --format {{{{.Name}}}}"));
        let names = names.map_err(|failed| text_of(&failed));
        Ok(names.and_then(|names| is(names.matches("pre-").count(), count)))
    })
    .map(drop)
}

/// Kills the leader, and starts it again when another manager leads.
fn replace_leader(bed: &Bed) -> Outcome {
    let old = bed.leader()?;
    old.kill();
    until("another manager leads", PATIENCE, || {
        Ok(is(bed.leader()?.number == old.number, false))
    })?;
    Ok(old.start()?)
}

/// In each round, `width` branches come and go. The leader dies in every `kill_every`th half of a round.
fn come_and_go(bed: &Bed, rounds: usize, width: usize, kill_every: usize) -> Outcome {
    let (pebble, workers) = (Pebble::start(bed, 80, 86_400)?, &bed.hosts.all()[3..]);
    bed.ok(1, &(pebble.update() + " --acme-check-dns=false"))?;
    let shows = |stack: &str, page: &str| {
        let curl = format!(
            "curl -sSf -m 10 --cacert root.pem --connect-to ::{}:",
            bed.host(1).address()
        );
        pebble.eventually(&format!(
            "sh -c '{curl} https://{stack}.example.test/page | grep -x {page}'"
        ))
    };
    let git = start_production(bed)?;
    shows("shop", "main")?;
    let before = production(bed)?;
    let options = "--build --interval 1s -e REPLICAS=2 -e PLACE=node.platform.os==linux";
    bed.ok(
        1,
        &format!(
            "stack follow --branches 'try/*' {options} {} pre",
            git.url("shop")
        ),
    )?;
    for round in 0..rounds {
        let mut names = Vec::from_iter((1..width).map(|number| format!("r{round}n{number}")));
        names.push("back".to_owned());
        for name in &names {
            push_branch(&git, name, ("page", &format!("{name}-{round}\n")))?;
        }
        lists(bed, "follow", width)?;
        if (2 * round).is_multiple_of(kill_every) {
            replace_leader(bed)?;
        }
        lists(bed, "service", width)?;
        bed.settled(3, workers.len().try_into()?)?;
        for name in &names {
            shows(&format!("pre-{name}"), &format!("{name}-{round}"))?;
            bed.runs(1, &format!("pre-{name}_web"), 2)?;
        }
        // A name that returns has none of its earlier data.
        bed.ok(
            1,
            "exec pre-back_web.1 sh -c 'test ! -e /www/data/mark && echo >/www/data/mark'",
        )?;
        let found = traces(bed)?;
        for place in [
            "volume ls",
            "volume ls --cluster",
            "network ls",
            "certificates",
            "images",
            "volumes",
            "images/build-cache",
        ] {
            equal(
                &format!("living branches show in {place}"),
                found.contains(place),
                true,
            )?;
        }
        equal("production beside the branches", &production(bed)?, &before)?;

        let away = workers.first().filter(|_| round == rounds / 2);
        if let Some(host) = away {
            host.kill();
            until("the worker is away", PATIENCE, || {
                Ok(is(bed.nodes(1)?[&host.name].status == "Ready", false))
            })?;
        }
        git.git(&format!("branch -D try/{}", names.join(" try/")))?;
        lists(bed, "follow", 0)?;
        if (2 * round + 1).is_multiple_of(kill_every) {
            replace_leader(bed)?;
        }
        if let Some(host) = away {
            lists(bed, "service", 0)?;
            host.start()?;
        }
        // The next round does not wait for the removal.
        bed.settled(3, workers.len().try_into()?)?;
    }
    nothing_is_left(bed)?;
    shows("shop", "main")?;
    equal("production after the branches", production(bed)?, before)
}

/// One leader dies while branches come, and one while they go.
pub(crate) fn some_come_and_go(bed: &Bed) -> Outcome {
    come_and_go(bed, 2, 2, 3)
}

pub(crate) fn a_hundred_come_and_go(bed: &Bed) -> Outcome {
    come_and_go(bed, 10, 10, 1)
}

pub(crate) fn only_its_branch_or_its_time_ends_a_stack(bed: &Bed) -> Outcome {
    let git = start_production(bed)?;
    let of_step = |file: &str| bed.ok(1, &format!("exec shop_web.1 cat /{file}"));
    equal("the OOM score of a step", of_step("score")?.trim(), "1000")?;
    // The default is 1024 with cgroup v1, and 100 with v2.
    let weight: u32 = of_step("weight")?.trim().parse()?;
    equal(
        &format!("the CPU weight {weight} is low"),
        weight == 128 || weight < 100,
        true,
    )?;

    let before = production(bed)?;
    let follow = format!(
        "stack follow --build --interval 168h --branches 'try/*' {}",
        git.url("shop")
    );
    let up = format!("up --build -f {}/compose.yaml", git.folder.display());
    push_branch(&git, "cart", ("page", "cart\n"))?;
    bed.refused(1, &format!("{follow} shop"), "cannot be the parent")?;
    bed.refused(1, &format!("{up} --expires 1s -p shop"), "not available")?;
    contains(&bed.ok(1, &format!("{follow} pre"))?, "stack pre-cart has commit")?;
    bed.ok(1, &format!("{up} --expires 1h --parent pre -p pre-7"))?;
    contains(&bed.ok(1, "stack ls")?, "with the branch try/cart")?;
    let diff = up.replace("up --build -f", "stack diff --compose --build -c");
    let compared = bed.types(1, &format!("{diff} pre-7"))?;
    equal(&compared.all(), matches!(compared.code, Some(0 | 5)), true)?;

    // Mistakes of the user, of a branch and of the server.
    bed.refused(
        1,
        &format!("{up} --change-origin -p pre-cart"),
        "ends with its branch",
    )?;
    bed.refused(1, &format!("{up} -p pre-7"), "--expires and --parent pre")?;
    let build = |stack: &str| {
        format!(
            "compose -f {}/compose.yaml -p {stack} build",
            git.folder.display()
        )
    };
    bed.refused(1, &build("pre-7"), "--expires and --parent")?;
    bed.refused(1, &(build("shop") + " --expires 1h"), "not available")?;
    equal(
        "production's image after the refusals",
        &production(bed)?,
        &before,
    )?;
    bed.refused(1, "stack follow --branches 'tyr/*' pre", "--purge")?;
    bed.refused(1, "stack unfollow pre", "--purge")?;
    let fixed = PROJECT.replace("data: {}", "data: {name: shop_data}");
    push_branch(&git, "fixed", ("compose.yaml", &fixed))?;
    push_branch(&git, "7", ("page", "taken\n"))?;
    let said = bed.refused(1, "follow poll pre", "stack pre-fixed: failed")?;
    contains(&said.all(), "the branch try/7 has no stack")?;
    git.git("config transfer.hideRefs refs/heads")?;
    bed.refused(1, "follow poll pre", "no branch at all")?;
    git.git("config --unset transfer.hideRefs")?;
    lists(bed, "service", 2)?;
    bed.ok(1, "stack rm --detach=false pre-cart")?;
    contains(&bed.ok(1, "volume ls")?, "pre-cart_data")?;

    bed.ok(1, "stack unfollow --purge pre")?;
    lists(bed, "stack", 1)?;
    bed.runs(1, "pre-7_web", 1)?;
    bed.ok(1, &(build("pre-8") + " --expires 1h --parent pre"))?;
    contains(&bed.ok(1, "image ls")?, "pre-8-web-")?;
    equal(
        "production after a build before the first deploy",
        &production(bed)?,
        &before,
    )?;
    bed.ok(1, &format!("{up} -d --expires 1h --parent pre -p pre-8"))?;
    bed.ok(1, "down -p pre-8")?;
    lists(bed, "stack", 2)?;
    bed.ok(1, "down -v -p pre-8")?;
    lists(bed, "stack", 1)?;
    // On a busy machine, the stack may end before this command does.
    bed.types(1, &format!("{up} -d --expires 1s --parent pre -p pre-7"))?;
    nothing_is_left(bed)?;
    equal("production", production(bed)?, before)
}
