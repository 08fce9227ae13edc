//! The three stacks of the scenario, as ordinary Swarm files.

use std::fs;
use std::path::{Path, PathBuf};

use libtest_mimic::Failed;
use serde_json::Value;

use crate::bed::{Bed, Outcome, equal};
use crate::volume_databases;

/// A member begins with a pause, as one with much data does.
const ETCD: &str = r#"
services:
  main:
    image: databases:1
    user: "0"
    hostname: "etcd-{{.Task.Slot}}"
    command: [sh, -c, "trap exit TERM; sleep 2; exec /etcd"]
    environment:
      VERSION: "@version"
      ETCD_NAME: "etcd-{{.Task.Slot}}"
      ETCD_DATA_DIR: /member/data
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_ADVERTISE_CLIENT_URLS: "http://etcd-{{.Task.Slot}}:2379"
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd-{{.Task.Slot}}:2380"
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
      ETCD_PRE_VOTE: "true"
    healthcheck:
      test: [CMD, busybox, wget, -qO-, "http://127.0.0.1:2379/health"]
      interval: 10s
      timeout: 3s
      retries: 6
      start_period: 2m
      start_interval: 300ms
    ports: ["2379:2379"]
    volumes: ["/usr:/usr:ro", "./etcd:/etcd:ro", "data:/member"]
    deploy: @deploy
volumes:
  data: {name: "etcd-{{.Task.Slot}}"}
"#;
const POSTGRES: &str = r#"
services:
  main:
    image: databases:1
    command: [postgres-server, -c, "listen_addresses=*", -c, hba_file=/hba, -c, shared_buffers=8MB]
    environment: {VERSION: "@version"}
    configs: [hba]
    ports: ["5432:5432"]
    volumes: ["/usr:/usr:ro", "data:/data", "wal:/wal"]
    deploy: @deploy
configs:
  hba: {file: ./hba}
volumes: {data: {}, wal: {}}
"#;
const WEB: &str = r#"
services:
  main:
    image: web:v1
    command: [sh, -c, "sleep 3; exec httpd -f -p 8080 -h /www"]
    environment: {VERSION: "@version"}
    ports: ["8000:8080"]
    deploy: @deploy
"#;
/// The settings of a rollout that does not wait longer than it must.
pub(super) const QUICK: &str = "monitor: 0s";

/// A stack with one service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum App {
    Etcd,
    Postgres,
    Web,
}

pub(super) const APPS: [App; 3] = [App::Etcd, App::Postgres, App::Web];

impl App {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Postgres => "postgres",
            Self::Web => "web",
        }
    }

    pub(super) fn service(self) -> String {
        format!("{}_main", self.name())
    }

    /// The volumes that move apart from each other.
    pub(super) fn volumes(self) -> &'static [&'static str] {
        match self {
            Self::Etcd => &["etcd-1", "etcd-2", "etcd-3"],
            Self::Postgres => &["postgres_data"],
            Self::Web => &[],
        }
    }

    pub(super) fn inspect(self, bed: &Bed) -> Result<Value, Failed> {
        let text = bed.ok(1, &format!("service inspect {}", self.service()))?;
        Ok(serde_json::from_str::<Value>(&text)?[0].take())
    }

    /// Writes a version of the stack file, and returns the command that deploys it.
    pub(super) fn deploy_line(
        self,
        bed: &Bed,
        version: u32,
        web_replicas: usize,
        rollout: &str,
    ) -> Result<String, Failed> {
        let (text, replicas) = match self {
            Self::Etcd => (ETCD, 3),
            Self::Postgres => (POSTGRES, 1),
            Self::Web => (WEB, web_replicas),
        };
        let deploy =
            format!("{{replicas: {replicas}, update_config: {{{rollout}}}, rollback_config: {{{rollout}}}}}");
        let file = bed.hosts.dir().join(format!("{}-{version}.yml", self.name()));
        fs::write(
            &file,
            text.replace("@version", &version.to_string())
                .replace("@deploy", &deploy),
        )?;
        Ok(format!("stack deploy -c {} {}", file.display(), self.name()))
    }
}

/// Debian's etcd, which `.ci/etcd` unpacks.
fn etcd() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/etcd/usr/bin/etcd")
}

pub(super) fn start(bed: &Bed) -> Outcome {
    volume_databases::prepare(bed)?;
    fs::copy(etcd(), bed.hosts.dir().join("etcd"))
        .map_err(|e| format!("cannot copy etcd ({e}): run .ci/etcd"))?;
    fs::write(bed.hosts.dir().join("hba"), "host all all all trust\n")?;
    for app in APPS {
        bed.ok(1, &format!("{} -d", app.deploy_line(bed, 0, 3, QUICK)?))?;
    }
    Ok(())
}

/// Gives each stack a version to which a rollback can return.
pub(super) fn update(bed: &Bed) -> Outcome {
    for app in APPS {
        bed.ok(1, &format!("{} -d", app.deploy_line(bed, 1, 3, QUICK)?))?;
    }
    Ok(())
}

/// The replicas in the result of [`App::inspect`].
pub(super) fn replicas(service: &Value) -> Result<usize, Failed> {
    let replicas = service["Spec"]["Mode"]["Replicated"]["Replicas"].as_u64();
    Ok(replicas.ok_or("the service has no replicas")?.try_into()?)
}

/// Fails while a volume moves.
pub(super) fn volumes_rest(bed: &Bed) -> Outcome {
    for volume in APPS.iter().flat_map(|app| app.volumes()) {
        let found: Value = serde_json::from_str(&bed.ok(1, &format!("volume inspect --cluster {volume}"))?)?;
        equal(
            &format!("the move of {volume}"),
            &found[0]["Handover"],
            &Value::Null,
        )?;
    }
    Ok(())
}

/// What an operator would look at after a fault.
pub(super) fn describe(bed: &Bed, manager: u8) -> String {
    let tasks = APPS.map(|app| format!("service ps --no-trunc {}", app.service()));
    let lines = tasks
        .iter()
        .map(String::as_str)
        .chain(["volume ls --cluster", "status"]);
    lines
        .filter_map(|line| Some(bed.types(manager, line).ok()?.out))
        .collect()
}
