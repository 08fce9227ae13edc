//! A host with the real dockerd, which answers one life after the other.

use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, io, thread};

use serde_json::{Value, json};

use super::draw_project::plain_service;
use super::life::{Life, MAIN_FILE, Record, Step};
use super::player::Player;
use super::traffic::Traffic;
use crate::dockerd::Dockerd;
use crate::observation::{FATE, NEW, Observation};
use crate::record::{Answer, failure};
use crate::site::{COMMAND_LIMIT, POLL_INTERVAL, Site, succeeded};

/// These pools begin as the default pools do, but leave out the subnet that drawn projects name.
const ADDRESS_POOLS: [(&str, u8); 3] = [
    ("172.17.0.0/16", 16),
    ("172.18.0.0/15", 16),
    ("172.20.0.0/14", 20),
];

pub(super) struct Docker {
    _daemon: Dockerd,
    compose: PathBuf,
    versions: String,
    site: Site,
}

impl Docker {
    pub(super) fn start(compose: &Path) -> io::Result<Self> {
        let site = Site::new(compose, 1)?;
        let host = site.hosts.host(1);
        let version = succeeded(
            "docker-compose version",
            site.run(host, compose, "version --short")?,
        )?;
        let daemon = Dockerd::start(&site, 1, &ADDRESS_POOLS)?;
        let docker = Self {
            versions: format!("Compose {}, dockerd {}", version.trim(), daemon.version),
            _daemon: daemon,
            compose: compose.to_owned(),
            site,
        };
        docker.prove()?;
        Ok(docker)
    }

    /// Two broken systems would agree, so the judge must show that it runs a container.
    fn prove(&self) -> io::Result<()> {
        let record = self.ask(
            &Life {
                files: [(
                    MAIN_FILE.to_owned(),
                    json!({"services": {"web": plain_service("web")}}),
                )]
                .into(),
                steps: vec![Step::Command {
                    compose: "up -d".to_owned(),
                    manager: 0,
                }],
            },
            None,
        )?;
        if record.answers[0].seen.values("web", FATE) == [NEW] {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "Compose runs no container here:\n{record}"
        )))
    }

    fn call(&self, method: &str, path: &str) -> io::Result<Value> {
        self.site.call("docker.sock", method, path)
    }

    pub(super) fn ask(&self, life: &Life, traffic: Option<Traffic>) -> io::Result<Record> {
        let mut player = Player::new(&self.site, (&self.compose, ""), &life.files, traffic)?;
        let mut answers = Vec::new();
        for step in &life.steps {
            let failure = failure(step, player.take(step)?)?;
            answers.push(Answer {
                failure,
                seen: self.settle(&mut player)?,
            });
            player.watch.end_step();
        }
        self.clear()?;
        Ok(Record {
            judge: self.versions.clone(),
            life: life.clone(),
            answers,
        })
    }

    /// Waits until dockerd has nothing left to do. Its list only tells when to look: it includes containers that it is about to restart.
    fn settle(&self, player: &mut Player) -> io::Result<Observation> {
        let (began, mut last) = (Instant::now(), None);
        while began.elapsed() < COMMAND_LIMIT {
            let seen = player.observe();
            let is_settled = !player.watch.has_unfinished_runs()
                && texts(&self.call("GET", "/containers/json")?, "Id").count()
                    == player.watch.running().len();
            if is_settled && last.as_ref() == Some(&seen) {
                return Ok(seen);
            }
            last = is_settled.then_some(seen);
            thread::sleep(POLL_INTERVAL);
        }
        Err(io::Error::other(format!(
            "the containers of dockerd do not come to rest:\n{}",
            player.observe()
        )))
    }

    fn clear(&self) -> io::Result<()> {
        for id in texts(&self.call("GET", "/containers/json?all=1")?, "Id") {
            self.call("DELETE", &format!("/containers/{id}?force=1"))?;
        }
        for name in texts(&self.call("GET", "/volumes")?["Volumes"], "Name") {
            self.call("DELETE", &format!("/volumes/{name}"))?;
        }
        self.call("POST", "/networks/prune")?;
        self.call("POST", r#"/images/prune?filters={"dangling":["false"]}"#)?;
        self.site.registry.reset();
        fs::remove_dir_all(Site::project_on(self.site.hosts.host(1)))
    }
}

fn texts<'a>(list: &'a Value, field: &'a str) -> impl Iterator<Item = &'a str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(move |entry| entry[field].as_str())
}
