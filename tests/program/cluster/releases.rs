//! The real programs of earlier releases, as daemons and as commands: up, back, up again, and their backups.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, text_of, until};

/// The level and the commit of each release.
const RELEASES: &str = include_str!("../../../tests/releases.txt");

/// An earlier release.
pub(crate) struct Release {
    level: u32,
    pub(crate) scenario: &'static str,
}

pub(crate) const LEVEL_4: Release = Release {
    level: 4,
    scenario: "a cluster of the real release of level 4 is upgraded",
};
pub(crate) const LEVEL_5: Release = Release {
    level: 5,
    scenario: "a cluster of the real release of level 5 is upgraded",
};
pub(crate) const LEVEL_6: Release = Release {
    level: 6,
    scenario: "a cluster of the real release of level 6 is upgraded",
};
pub(crate) const LEVEL_7: Release = Release {
    level: 7,
    scenario: "a cluster of the real release of level 7 is upgraded",
};

pub(crate) const PASSWORDS: Release = Release {
    level: 6,
    scenario: "stacks and backups of the real release of level 6 keep their passwords",
};

impl Release {
    /// Its program, if the folder in `RSWARM_RELEASES` has it.
    pub(crate) fn program(&self) -> Option<PathBuf> {
        let folder = PathBuf::from(std::env::var_os("RSWARM_RELEASES")?);
        let level = format!("{} ", self.level);
        let commit = RELEASES.lines().find_map(|line| line.strip_prefix(&level))?;
        folder.join(format!("rswarm-{commit}")).canonicalize().ok()
    }
}

/// Whether a scenario needs a program that is not at hand.
pub(crate) fn lacks_program(scenario: &str) -> bool {
    ([LEVEL_4, LEVEL_5, LEVEL_6, LEVEL_7, PASSWORDS].iter())
        .any(|release| release.scenario == scenario && release.program().is_none())
}

const SHOP: &str = r#"
services:
  web:
    image: shop:v1
    ports: ["8080:8080"]
    secrets: [word]
    deploy: {replicas: 3, update_config: {monitor: 0s, parallelism: 0}}
  db:
    image: shop:v1
    command: [sh, -c, "[ -f /data/rows ] || echo fresh >/data/rows; exec sleep 1000000"]
    volumes: ["data:/data"]
volumes: {data: {}}
secrets:
  word: {file: word}
"#;
/// Releases up to level 6 give each of these services a restart policy that the file does not have.
const BLOG: &str = r#"
x-app: &app
  image: shop:v1
  command: [sh, -c, "until [ -e /crash ]; do sleep 0.2; done; busybox rm /crash; echo >>/crashes; exit 1"]
  stop_grace_period: 0s
services:
  plain: *app
  scaled: {<<: *app, deploy: {replicas: 1}}
  kept: {<<: *app, restart: always}
  vpn: *app
  guest: {<<: *app, network_mode: "service:vpn"}
"#;
const JOB: &str = "--mode replicated-job --schedule @yearly shop:v1 sleep 0";
const NEW: &str = env!("CARGO_BIN_EXE_rswarm");

/// A cluster of the managers h1 and h2 and the worker h3.
struct Upgrade<'a> {
    bed: &'a Bed,
    old: &'a Path,
    level: u32,
    /// The processes of the containers that must outlive each step.
    containers: BTreeMap<String, u64>,
}

/// Asks for a page at a port of a host, under the name of the route.
fn page(bed: &Bed, number: u8, port: u16) -> Result<Result<(), String>, Failed> {
    let host = bed.host(number);
    let answer = host.inside(|| {
        let mut stream = TcpStream::connect_timeout(&(host.address(), port).into(), PATIENCE / 20)?;
        stream.set_read_timeout(Some(PATIENCE / 20))?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map(|_| answer)
    })?;
    let answer = answer.unwrap_or_else(|error| error.to_string());
    Ok(if answer.contains("hello") {
        Ok(())
    } else {
        Err(answer)
    })
}

/// Repeats a line until it prints `wanted`.
fn prints(bed: &Bed, number: u8, line: &str, wanted: &str) -> Outcome {
    until(line, PATIENCE, || {
        let printed = bed.ok(number, line).map_err(|failed| text_of(&failed));
        Ok(printed.and_then(|printed| is(printed.trim(), wanted)))
    })?;
    Ok(())
}

impl Upgrade<'_> {
    /// Restarts daemons with a program, one by one.
    fn install(&self, numbers: &[u8], program: &Path) -> Outcome {
        for host in numbers.iter().map(|number| self.bed.host(*number)) {
            host.stop();
            host.install(program);
            host.start()?;
            let version = self.bed.ok(host.number, "info --format {{.ServerVersion}}")?;
            let registered = format!("node ls -f name={} --format {{{{.EngineVersion}}}}", host.name);
            prints(self.bed, 1, &registered, version.trim())?;
            self.bed.settled(2, 1)?;
        }
        Ok(())
    }

    /// Makes later lines at the managers use the command of a program.
    fn type_with(&self, program: &Path) {
        (1..=2).for_each(|number| self.bed.host(number).install(program));
    }

    /// The old workloads serve with their old processes, and both commands change the cluster at both managers.
    fn works(&self, step: &str) -> Outcome {
        let bed = self.bed;
        for (number, program) in [(1, self.old), (2, Path::new(NEW))] {
            self.type_with(program);
            bed.ok(
                number,
                &format!("service create -d --name {step}-job{number} {JOB}"),
            )?;
            bed.ok(
                number,
                &format!("service update -d --env-add {step}={number} nightly"),
            )?;
            bed.ok(
                3 - number,
                &format!("service update -d --label-add {step}={number} shop_web"),
            )?;
        }
        bed.ok(
            1,
            &format!("service create -d --name {step} --network shop_default shop:v1"),
        )?;
        bed.runs(1, step, 1)?;
        // Two name servers in one container would each answer a part of the queries.
        let lookups = format!(
            "for n in 1 2 3 4 5 6 7 8 9 10 11 12; do nslookup -type=a {step} >/dev/null || exit 1; done; cat /run/secrets/word"
        );
        for number in 1..=3 {
            prints(
                bed,
                1,
                &format!("exec shop_web.{number} sh -c '{lookups}'"),
                "sesame",
            )?;
            until("the port answers", PATIENCE, || page(bed, number, 8080))?;
            if self.level >= 5 {
                until("the route answers", PATIENCE, || page(bed, number, 80))?;
            }
        }
        prints(bed, 1, "exec shop_db.1 cat /data/rows", "precious")?;
        bed.ok(1, &format!("service rm {step}"))?;
        equal(step, self.running()?, self.containers.clone())
    }

    fn running(&self) -> Result<BTreeMap<String, u64>, Failed> {
        self.bed.all_containers("shop")
    }

    /// Until the level is raised, the project keeps its containers with either program.
    fn up_restarts_nothing(&self, program: &Path) -> Outcome {
        let before = self.bed.all_containers("blog")?;
        self.type_with(program);
        self.bed.ok(1, "up -f blog.yml -p blog")?;
        equal("containers after up", self.bed.all_containers("blog")?, before)
    }

    /// The first `up` of a project of the old release restarts nothing, and its containers then live as in Compose.
    fn project_gets_the_life_of_compose(&self, name: &str) -> Outcome {
        let bed = self.bed;
        let before = bed.all_containers(name)?;
        equal("containers of the project", before.len(), 5)?;
        for program in [Path::new(NEW), self.old] {
            self.type_with(program);
            bed.ok(1, &format!("up -f blog.yml -p {name}"))?;
            equal("containers after up", bed.all_containers(name)?, before.clone())?;
        }
        self.type_with(Path::new(NEW));
        let hostname = bed.ok(1, &format!("exec {name}_kept.1 busybox hostname"))?;
        for key in ["plain", "scaled", "guest", "kept"] {
            // The container may end before the command does.
            bed.types(
                1,
                &format!("compose -f blog.yml -p {name} exec -T {key} busybox touch /crash"),
            )?;
        }
        let after_crash = |key| format!("exec {name}_{key}.1 sh -c 'test -e /crashes && busybox hostname'");
        prints(bed, 1, &after_crash("kept"), hostname.trim())?;
        equal("containers after the crashes", bed.all_containers(name)?.len(), 2)?;
        bed.ok(1, &format!("up -d -f blog.yml -p {name} plain"))?;
        bed.ok(1, &after_crash("plain"))?;
        bed.ok(1, &format!("stack rm {name}")).map(drop)
    }

    /// While h1 is old and h2 is new, the new command says what is too new.
    fn tells_what_is_too_new(&self) -> Outcome {
        let bed = self.bed;
        self.type_with(Path::new(NEW));
        for number in 1..=2 {
            if self.level < model::Level::OURS.number() {
                bed.refused(number, "swarm update --level newest", "does not know")?;
            }
            bed.refused(
                number,
                "stack follow --dialect swarm http://localhost:1/shop.git other",
                "E_LEVEL",
            )?;
            if self.level < 8 {
                bed.refused(
                    number,
                    "notify create --remind 4h chat http://192.0.2.100",
                    "E_LEVEL",
                )?;
            }
            if self.level < 6 {
                bed.refused(number, "notify create chat http://192.0.2.100", "E_LEVEL")?;
            }
            if self.level < 5 {
                bed.refused(number, "volume ls --cluster", "E_LEVEL")?;
                bed.refused(number, "route ls", "E_LEVEL")?;
            }
        }
        if self.level < 5 {
            bed.refused(1, "stack diff -c shop.yml shop", "too old")?;
        }
        Ok(())
    }

    /// The old command keeps the settings that it does not know, and removes those that it knows.
    fn old_command_loses_nothing(&self) -> Outcome {
        let bed = self.bed;
        let routes = "route ls --format {{.Service}}";
        self.type_with(Path::new(NEW));
        if self.level < 5 {
            bed.ok(
                1,
                "service update -d --route-add shop.test,port=8080,tls=off shop_web",
            )?;
        }
        self.type_with(self.old);
        bed.ok(2, "service update -d --label-add team=blue shop_web")?;
        if self.level < 5 {
            for part in ["would lose settings", "with rswarm 0.8 or newer"] {
                bed.refused(1, "stack deploy -d -c shop.yml shop", part)?;
            }
        }
        self.type_with(Path::new(NEW));
        prints(bed, 1, routes, "shop_web")?;
        until("the route answers", PATIENCE, || page(bed, 3, 80))?;
        if self.level >= 5 {
            self.type_with(self.old);
            bed.ok(2, "service update -d --route-rm shop.test shop_web")?;
            prints(bed, 1, routes, "")?;
        }
        Ok(())
    }

    /// The database of a backup of the old release waits for its files, and gets them when their host joins.
    fn restores(&self, backup: &str) -> Outcome {
        let bed = self.bed;
        let node = bed
            .running(1, "shop_db")?
            .pop()
            .ok_or("the database does not run")?
            .node;
        let home = bed.hosts.all().iter().find(|host| host.name == node);
        let home = home.ok_or("the database runs on no host")?.number;
        let said = bed.types(4, &format!("swarm restore --key-file {backup}.key {backup}"))?;
        contains(&said.all(), "tasks with volumes wait")?;
        bed.runs(4, "shop_web", 3)?;
        equal("tasks of the database", bed.running(4, "shop_db")?, Vec::new())?;
        bed.host(home).install(Path::new(NEW));
        bed.ok(home, "swarm leave --force")?;
        let token = bed.ok(4, "swarm join-token -q worker")?;
        bed.ok(
            home,
            &format!("swarm join --token {} {}", token.trim(), bed.host(4).peer()),
        )?;
        let adopt = format!("volume adopt shop_data {node}");
        until("the database runs", PATIENCE, || {
            if bed.ok(4, "service why shop_db")?.contains(&adopt) {
                bed.types(4, &adopt)?;
            }
            Ok(is(bed.running(4, "shop_db")?.len(), 1))
        })?;
        prints(bed, 4, "exec shop_db.1 cat /data/rows", "precious")
    }
}

fn upgrade_from(bed: &Bed, release: &Release) -> Outcome {
    let old = release
        .program()
        .ok_or("RSWARM_RELEASES does not have the program")?;
    let (old, new) = (old.as_path(), Path::new(NEW));
    for host in &bed.hosts.all()[..3] {
        host.stop();
        host.install(old);
        host.start()?;
    }
    bed.form(2, 1)?;
    // Services are pinned to one image, and a backup has no images. The builds of `web:v1` may differ from host to host.
    bed.ok(1, "image tag web:v1 shop:v1")?;
    let image = bed.hosts.dir().join("web.tar").display().to_string();
    bed.ok(1, &format!("image save -o {image} shop:v1"))?;
    for number in 2..=4 {
        bed.ok(number, &format!("image load -i {image}"))?;
    }
    // An old leader replaces the tasks of a daemon that misses three heartbeats, which a restart on a busy machine may do.
    bed.ok(1, "swarm update --dispatcher-heartbeat 5s")?;
    fs::write(bed.host(1).dir().join("shop.yml"), SHOP)?;
    fs::write(bed.host(1).dir().join("word"), "sesame")?;
    bed.ok(1, "stack deploy -d -c shop.yml shop")?;
    bed.ok(1, &format!("service create -d --name nightly {JOB}"))?;
    bed.ok(3, "run -d --name shop-single shop:v1")?;
    if release.level >= 5 {
        bed.ok(
            1,
            "service update -d --route-add shop.test,port=8080,tls=off shop_web",
        )?;
    }
    bed.runs(1, "shop_web", 3)?;
    bed.runs(1, "shop_db", 1)?;
    prints(bed, 1, "exec shop_db.1 cat /data/rows", "fresh")?;
    bed.ok(1, "exec shop_db.1 sh -c 'echo precious >/data/rows'")?;
    if release.level >= 6 {
        fs::write(bed.host(1).dir().join("blog.yml"), BLOG)?;
        for name in ["blog", "wiki"] {
            bed.ok(1, &format!("up -d -f blog.yml -p {name}"))?;
        }
    }
    let upgrade = Upgrade {
        bed,
        old,
        level: release.level,
        containers: bed.all_containers("shop")?,
    };
    equal("containers", upgrade.containers.len(), 5)?;

    upgrade.install(&[3, 2], new)?;
    upgrade.works("mixed")?;
    upgrade.tells_what_is_too_new()?;
    if release.level >= 6 {
        upgrade.up_restarts_nothing(new)?;
    }
    upgrade.install(&[1], new)?;
    upgrade.works("upgraded")?;
    if release.level >= 6 {
        upgrade.up_restarts_nothing(new)?;
    }
    if release.level < 5 {
        bed.refused(1, "stack plan --survive 1-node shop", "E_LEVEL")?;
    }
    upgrade.install(&[3, 2, 1], old)?;
    upgrade.works("back")?;
    if release.level >= 6 {
        upgrade.up_restarts_nothing(old)?;
        bed.ok(1, "stack rm blog")?;
    }
    upgrade.type_with(old);
    let backup = bed.hosts.dir().join("backup").display().to_string();
    bed.ok(1, &format!("swarm backup -o {backup} --key-file {backup}.key"))?;

    upgrade.install(&[1, 2, 3], new)?;
    let newest = format!("level {} now", model::Level::OURS);
    contains(&bed.ok(2, "swarm update --level newest")?, &newest)?;
    upgrade.works("raised")?;
    if release.level >= 6 {
        upgrade.project_gets_the_life_of_compose("wiki")?;
    }
    upgrade.old_command_loses_nothing()?;
    // Tasks that the old release has stored are replaced by tasks in the new format.
    bed.ok(1, "service update -q --force shop_web")?;
    until("the port answers", PATIENCE, || page(bed, 3, 8080))?;
    upgrade.restores(&backup)
}

pub(crate) fn from_level_4(bed: &Bed) -> Outcome {
    upgrade_from(bed, &LEVEL_4)
}

pub(crate) fn from_level_5(bed: &Bed) -> Outcome {
    upgrade_from(bed, &LEVEL_5)
}

pub(crate) fn from_level_6(bed: &Bed) -> Outcome {
    upgrade_from(bed, &LEVEL_6)
}

pub(crate) fn from_level_7(bed: &Bed) -> Outcome {
    upgrade_from(bed, &LEVEL_7)
}

/// Its database remembers the first password.
const VAULT: &str = r#"
services:
  db:
    image: web:v1
    command: [sh, -c, "[ -f /data/word ] || cat /run/secrets/word >/data/word; exec sleep 1000000"]
    stop_grace_period: 0s
    secrets: [word]
    volumes: ["data:/data"]
volumes: {data: {}}
secrets:
  word: {file: word, generated: true}
"#;

/// Each deploy offers another password. Both commands meet both daemons, and each daemon restores a backup of the other.
pub(crate) fn keeps_passwords(bed: &Bed) -> Outcome {
    let old = PASSWORDS
        .program()
        .ok_or("RSWARM_RELEASES does not have the program")?;
    let (old, new, host) = (old.as_path(), Path::new(NEW), bed.host(1));
    let restart = |program: &Path| -> Outcome {
        host.stop();
        host.install(program);
        host.start()?;
        Ok(())
    };
    let up = |word: &str, options: &str, wanted: &str| {
        fs::write(host.dir().join("word"), word)?;
        bed.ok(1, &format!("up -d -f vault.yml -p vault {options}"))?;
        prints(
            bed,
            1,
            "exec vault_db.1 cat /data/word /run/secrets/word",
            &format!("first{wanted}"),
        )
    };
    restart(old)?;
    bed.form(1, 0)?;
    let folder = bed.hosts.dir().display();
    fs::write(host.dir().join("vault.yml"), VAULT)?;
    fs::write(host.dir().join("restic.env"), "RESTIC_PASSWORD=test")?;
    bed.ok(1, "secret create restic restic.env")?;
    up("first", "", "first")?;
    bed.ok(
        1,
        &format!("volume update vault_data backup.to={folder} backup.secret=restic"),
    )?;
    for (daemon, command) in [(new, old), (old, new)] {
        bed.ok(1, "volume backup vault_data")?;
        bed.ok(1, "stack rm vault")?;
        restart(daemon)?;
        bed.settled(1, 0)?;
        for program in [command, daemon] {
            host.install(program);
            up("other", "", "first")?;
        }
        up("wrong", "--new-secrets", "wrong")?;
        bed.ok(1, "service rm vault_db")?;
        bed.ok(1, "volume restore vault_data latest")?;
        up("other", "", "first")?;
    }
    Ok(())
}
