//! The real programs of earlier releases, and a shop with clients that must outlive each change of the program.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use hosts::Host;
use libtest_mimic::Failed;
use model::Level;

use crate::bed::{Bed, Outcome, PATIENCE, equal, fail, is, text_of, until};

/// The version and the commit of each release that tests run. The name of such a test has "real" and the version.
const RELEASES: &str = include_str!("../../../tests/releases.txt");
/// The pause of the clients between two rounds of requests.
const PACE: Duration = Duration::from_millis(50);

/// An earlier release, by its version.
#[derive(Clone, Copy)]
pub(crate) struct Release(&'static str);

/// The oldest release whose data still opens.
pub(crate) const FIRST: Release = Release("0.1.0");
/// The only release that may run beside this one.
pub(crate) const PREVIOUS: Release = Release("0.8.0");

impl Release {
    /// Its program in the folder `RSWARM_RELEASES`.
    pub(crate) fn program(self) -> Result<PathBuf, Failed> {
        let folder = std::env::var_os("RSWARM_RELEASES").ok_or("RSWARM_RELEASES is not set")?;
        let commit = RELEASES.lines().find_map(|line| line.strip_prefix(self.0));
        let commit = commit.ok_or("tests/releases.txt lacks the release")?.trim();
        Ok(Path::new(&folder)
            .join(format!("rswarm-{commit}"))
            .canonicalize()?)
    }
}

/// Whether a scenario needs a program that is not at hand.
pub(crate) fn lacks_program(scenario: &str) -> bool {
    let is_needed = |release: &Release| scenario.contains(&format!("real {}", release.0));
    ([FIRST, PREVIOUS].iter()).any(|release| is_needed(release) && release.program().is_err())
}

/// The program under test.
pub(crate) fn ours() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_rswarm"))
}

/// Repeats a line until it prints `wanted`.
pub(crate) fn prints(bed: &Bed, number: u8, line: &str, wanted: &str) -> Outcome {
    until(line, PATIENCE, || {
        let printed = bed.ok(number, line).map_err(|failed| text_of(&failed));
        Ok(printed.and_then(|printed| is(printed.trim(), wanted)))
    })
    .map(drop)
}

/// Waits until the state of a manager has this level.
pub(crate) fn has_level(bed: &Bed, number: u8, level: Level) -> Outcome {
    prints(bed, number, "info --format {{.Level}}", &level.to_string())
}

/// Restarts the daemon of a host with a program. Later lines on that host use its command.
pub(crate) fn restart(host: &Host, program: &Path) -> Outcome {
    host.stop();
    host.install(program);
    Ok(host.start()?)
}

/// Waits until the managers, as h1 tells, know the program that the daemon of `host` runs.
pub(crate) fn registers(bed: &Bed, host: &Host) -> Outcome {
    let version = bed.ok(host.number, "info --format {{.ServerVersion}}")?;
    let line = format!("node ls -f name={} --format {{{{.EngineVersion}}}}", host.name);
    prints(bed, 1, &line, version.trim())
}

/// The database appends each line that it gets to a file, and confirms it.
const SHOP: &str = r#"
services:
  web:
    image: web:v1
    ports: ["8080:8080"]
    secrets: [word]
    deploy: {replicas: 3, update_config: {monitor: 0s, parallelism: 0}}
  db:
    image: web:v1
    command: [busybox, nc, -ll, -p, "8081", -e, sh, -c, "read row && echo $$row >>/data/rows && echo stored"]
    ports: ["8081:8081"]
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 0s}}
volumes: {data: {}}
secrets:
  word: {file: word}
"#;
const PAGE: &str = "GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n\r\n";

/// A web service, a database on the last node, and a container without a service.
pub(crate) struct Shop<'a> {
    bed: &'a Bed,
    nodes: &'a [Host],
    /// The ports at which each node serves the page.
    ports: &'static [u16],
    containers: BTreeMap<String, u64>,
    /// The number of rows that the database has confirmed. Each row is the number of those before it.
    rows: AtomicUsize,
}

impl<'a> Shop<'a> {
    /// Forms a cluster, and deploys the shop. With `has_route`, the page is also at port 80.
    pub(crate) fn open(bed: &'a Bed, (managers, workers): (u8, u8), has_route: bool) -> Result<Self, Failed> {
        bed.form(managers, workers)?;
        let nodes = &bed.hosts.all()[..usize::from(managers + workers)];
        fs::write(bed.host(1).dir().join("shop.yml"), SHOP)?;
        fs::write(bed.host(1).dir().join("word"), "sesame")?;
        // No constraint ties the database to its node, so only its volume can keep it there.
        let set_others = |availability: &str| {
            let line = |number| format!("node update --availability {availability} h{number}");
            (1..nodes.len()).try_for_each(|number| bed.ok(1, &line(number)).map(drop))
        };
        set_others("pause")?;
        bed.ok(1, "stack deploy -d -c shop.yml shop")?;
        bed.runs(1, "shop_db", 1)?;
        bed.runs(1, "shop_web", 3)?;
        set_others("active")?;
        if has_route {
            bed.ok(
                1,
                "service update -q --route-add shop.test,port=8080,tls=off shop_web",
            )?;
        }
        bed.ok(1, "service update -q --force shop_web")?;
        bed.ok(1, "run -d --name shop-single web:v1")?;
        let mut shop = Self {
            bed,
            nodes,
            ports: if has_route { &[8080, 80] } else { &[8080] },
            containers: BTreeMap::new(),
            rows: AtomicUsize::new(0),
        };
        until("the shop has its containers", PATIENCE, || {
            shop.containers = bed.all_containers("shop")?;
            Ok(is(shop.containers.len(), 5))
        })?;
        shop.answers()?;
        shop.is_stored()?;
        Ok(shop)
    }

    /// Waits until each node has stored the present tasks. A daemon of 0.8 that is killed earlier leads clients to those before them.
    fn is_stored(&self) -> Outcome {
        // A published port is among the assignments of all nodes.
        let create = "service create -d --name afterwards --replicas 0 --publish 8099:80 web:v1";
        self.bed.ok(1, create)?;
        for host in self.nodes {
            until("the node stores its assignments", PATIENCE, || {
                let stored = fs::read(host.data().join("assigned")).unwrap_or_default();
                Ok(is(String::from_utf8_lossy(&stored).contains("afterwards"), true))
            })?;
        }
        self.bed.ok(1, "service rm afterwards")?;
        Ok(())
    }

    /// Sends a request from outside the cluster. Its answer must have `part`.
    fn ask(&self, (host, port): (&Host, u16), request: &str, part: &str) -> Result<(), String> {
        let answer = hosts::inside(&self.bed.hosts.outside(), || -> io::Result<String> {
            let mut stream = TcpStream::connect_timeout(&(host.address(), port).into(), PATIENCE / 6)?;
            stream.set_read_timeout(Some(PATIENCE / 6))?;
            stream.write_all(request.as_bytes())?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).map(|_| answer)
        });
        match answer {
            Ok(Ok(answer)) if answer.contains(part) => Ok(()),
            other => Err(format!("{} at port {port}: {other:?}", host.name)),
        }
    }

    /// Asks a node for the page at each port, and stores a row through it.
    fn visit(&self, host: &Host) -> Result<(), String> {
        for port in self.ports {
            self.ask((host, *port), PAGE, "hello")?;
        }
        let row = format!("{}\n", self.rows.load(Ordering::Relaxed));
        self.ask((host, 8081), &row, "stored")?;
        self.rows.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Waits until each node has served a visit.
    fn answers(&self) -> Outcome {
        for host in self.nodes {
            until("the shop answers", PATIENCE, || Ok(self.visit(host)))?;
        }
        Ok(())
    }

    /// Does `work` while clients visit each node in turn. No request may fail, no row may be lost, and no container may restart.
    pub(crate) fn serves_during(&self, work: impl FnOnce() -> Outcome) -> Outcome {
        /// Ends the clients, also after a panic.
        struct Work<'a>(&'a AtomicBool);
        impl Drop for Work<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let is_over = AtomicBool::new(false);
        let clients = || loop {
            let is_last = is_over.load(Ordering::Relaxed);
            self.nodes.iter().try_for_each(|host| self.visit(host))?;
            if is_last {
                return Ok::<_, String>(());
            }
            std::thread::sleep(PACE);
        };
        let (worked, served) = std::thread::scope(|scope| {
            let (clients, guard) = (scope.spawn(clients), Work(&is_over));
            let worked = work();
            drop(guard);
            (worked, clients.join())
        });
        worked?;
        if let Err(why) = served.map_err(|_| "the clients have panicked")? {
            return fail(format!("a request has failed: {why}"));
        }
        self.is_untouched()?;
        self.has_all_rows()
    }

    /// The containers have the processes with which they began.
    pub(crate) fn is_untouched(&self) -> Outcome {
        equal("containers", &self.bed.all_containers("shop")?, &self.containers)
    }

    fn has_all_rows(&self) -> Outcome {
        let rows = Vec::from_iter((0..self.rows.load(Ordering::Relaxed)).map(|row| row.to_string()));
        prints(self.bed, 1, "exec shop_db.1 cat /data/rows", &rows.join("\n"))
    }

    /// New tasks replace those of the earlier release, and have its secret and its rows.
    pub(crate) fn check_renewal(self) -> Outcome {
        for service in ["shop_web", "shop_db"] {
            self.bed.ok(1, &format!("service update -q --force {service}"))?;
        }
        prints(self.bed, 1, "exec shop_web.1 cat /run/secrets/word", "sesame")?;
        self.answers()?;
        self.has_all_rows()
    }
}
