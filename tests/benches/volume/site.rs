//! A manager and two workers with one volume, and the figures that are measured there.

use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use hosts::Hosts;
use serde_json::{Map, Value};

use crate::bed::{Bed, text_of, until};

pub(crate) const VOLUME: &str = "bench_data";
pub(crate) const SERVICE: &str = "bench_db";
pub(crate) const PASSWORD: &str = "bench";
/// The daemons also log how long each step for volumes takes.
const LOG: &str = "info,openraft=error,agent_worker::volume_keeper::worker=debug";
/// The longest time for one step.
const LIMIT: Duration = Duration::from_secs(900);

pub(crate) struct Site {
    pub(crate) bed: Bed,
    figures: RefCell<Map<String, Value>>,
}

/// A size or a time, after `PERCENT`.
pub(crate) fn scaled(full: u64) -> u64 {
    (full * std::env::var("PERCENT").map_or(100, |percent| percent.parse().unwrap()) / 100).max(1)
}

pub(crate) fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}

pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Runs a program that must succeed, and returns what it printed.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

impl Site {
    pub(crate) fn new() -> Self {
        Self::with_disks(|_| ())
    }

    /// `mount` gets the folder for the volumes of each worker, before its daemon starts.
    pub(crate) fn with_disks(mount: impl Fn(&Path)) -> Self {
        let program = crate::bed::program();
        let bed = Bed {
            hosts: Hosts::without_daemons(&program, 3, LOG).unwrap(),
        };
        [2, 3]
            .into_iter()
            .for_each(|host| mount(&bed.host(host).data().join("volumes")));
        bed.hosts.all().iter().for_each(|host| host.start().unwrap());
        bed.form(1, 2).map_err(|e| text_of(&e)).unwrap();
        Self {
            bed,
            figures: RefCell::default(),
        }
    }

    /// Restarts each daemon with another program.
    pub(crate) fn upgrade(&self, program: &Path) {
        for host in self.bed.hosts.all() {
            host.stop();
            host.install(program);
            host.start().unwrap();
        }
        self.bed.settled(1, 2).map_err(|e| text_of(&e)).unwrap();
    }

    /// Types a line on the manager.
    pub(crate) fn ok(&self, line: &str) -> String {
        let words: Vec<&str> = line.split(' ').collect();
        let said = self.bed.host(1).run_within(&words, None, LIMIT).unwrap();
        assert!(said.ok(), "rswarm {line}:\n{}\n{}", said.all(), self.bed.logs());
        said.out
    }

    pub(crate) fn wait(&self, what: &str, mut is_so: impl FnMut() -> bool) {
        let waited = until(what, LIMIT, || {
            Ok(is_so().then_some(()).ok_or_else(|| self.volume().to_string()))
        });
        waited.map_err(|e| text_of(&e)).unwrap();
    }

    /// A path for the bench's own files.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.bed.hosts.dir().join(name)
    }

    /// Starts the service, which has these keys and further mounts, on a worker. Returns when it has the volume.
    pub(crate) fn deploy(&self, keys: &str, mounts: &str) {
        let text = format!(
            "services:\n  db:\n    {keys}\n    volumes: [data:/data, {mounts}]\n    deploy:\n      \
             labels: {{rswarm.volume.scope: node}}\n      \
             placement: {{constraints: [node.hostname != h1]}}\n      restart_policy: {{delay: 0s}}\n      \
             update_config: {{monitor: 0s}}\nvolumes: {{data: {{}}}}\n"
        );
        fs::write(self.path("bench.yml"), text).unwrap();
        self.ok(&format!(
            "stack deploy -c {} bench",
            self.path("bench.yml").display()
        ));
        self.bed.runs(1, SERVICE, 1).map_err(|e| text_of(&e)).unwrap();
    }

    pub(crate) fn volume(&self) -> Value {
        let shown: Value =
            serde_json::from_str(&self.ok(&format!("volume inspect --cluster {VOLUME}"))).unwrap();
        shown.get(0).unwrap_or(&shown).clone()
    }

    /// A number in the outcome of the last work.
    pub(crate) fn outcome(&self, field: &str) -> f64 {
        self.volume()["Outcomes"].as_array().unwrap().last().unwrap()[field]
            .as_f64()
            .unwrap()
    }

    pub(crate) fn home(&self) -> u8 {
        self.volume()["Home"].as_str().unwrap()[1..].parse().unwrap()
    }

    /// The worker that is not the home.
    pub(crate) fn other(&self) -> u8 {
        5 - self.home()
    }

    /// A folder of the volume on its home, such as `_data`.
    pub(crate) fn folder(&self, name: &str) -> PathBuf {
        self.bed
            .host(self.home())
            .data()
            .join("volumes")
            .join(VOLUME)
            .join(name)
    }

    pub(crate) fn set(&self, settings: &str) {
        self.ok(&format!("volume update {VOLUME} {settings}"));
    }

    /// Gives the volume a standby, and waits until that has a whole copy from after this call.
    pub(crate) fn add_standby(&self, settings: &str) {
        let began = Instant::now();
        self.set(&format!("standby.copies=1 {settings}"));
        self.wait("the standby has a copy", || {
            let volume = self.volume();
            let mut standbys = volume["Copies"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|copy| copy["Standby"] == true);
            standbys.any(|copy| {
                copy["LagMs"]
                    .as_u64()
                    .is_some_and(|lag| u128::from(lag) <= began.elapsed().as_millis())
            })
        });
    }

    /// Returns when the standby has applied its next round. It only reads a file meanwhile, because commands would slow the database.
    pub(crate) fn wait_for_sync(&self) {
        let folder = self.bed.host(self.other()).data().join("volumes").join(VOLUME);
        let label = || {
            let state: Value =
                serde_json::from_slice(&fs::read(folder.join("copy/state.json")).unwrap()).unwrap();
            state["whole"]["label"]["at_ms"].as_u64()
        };
        let (began, mut first) = (Instant::now(), None);
        while label().is_none_or(|now| *first.get_or_insert(now) == now) {
            assert!(began.elapsed() < LIMIT, "no new round: {}", self.volume());
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    pub(crate) fn add_backup(&self) {
        fs::write(self.path("secret"), format!("RESTIC_PASSWORD={PASSWORD}\n")).unwrap();
        self.ok(&format!("secret create backup {}", self.path("secret").display()));
        fs::create_dir(self.path("backups")).unwrap();
        self.set(&format!(
            "backup.to={} backup.secret=backup",
            self.path("backups").display()
        ));
    }

    pub(crate) fn note(&self, name: &str, value: f64) {
        println!("{name}: {value:.3}");
        self.figures
            .borrow_mut()
            .insert(name.to_owned(), ((value * 1000.0).round() / 1000.0).into());
    }

    /// Notes a figure, the same of another program, and their ratio.
    pub(crate) fn compare(&self, name: &str, ours: f64, other: &str, theirs: f64) {
        self.note(name, ours);
        self.note(&format!("{name}_{other}"), theirs);
        self.note(&format!("{name}_ratio"), ours / theirs);
    }

    pub(crate) fn end(self) -> Map<String, Value> {
        self.bed.end().map_err(|e| text_of(&e)).unwrap();
        self.figures.into_inner()
    }
}
