//! A host with the real Kubernetes, which answers many lives at once, each in a namespace of its own.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use serde_json::{Value, json};

use super::draw_files::draw_manifests;
use super::life::{Life, Record, Verb};
use super::player::{Player, System, folder_of_helm};
use crate::dice::Dice;
use crate::observation::Observation;
use crate::record::{Answer, failure};
use crate::registry::ADDRESS;
use crate::site::{COMMAND_LIMIT, POLL_INTERVAL, Site, succeeded};

/// `node.sh` gives up earlier, and tells why.
const START_LIMIT: Duration = Duration::from_secs(300);
/// No status tells when kube-proxy and CoreDNS have followed a change. So an observation must last this long.
const REST: Duration = Duration::from_secs(3);
/// Interval between two questions to the API.
const API_INTERVAL: Duration = Duration::from_secs(1);
const SOCKET: &str = "api.sock";

pub(super) struct Node {
    script: Child,
    versions: String,
    /// The number of lives so far.
    lives: AtomicUsize,
    site: Site,
}

impl Node {
    pub(super) fn start(programs: &Path) -> io::Result<Self> {
        let mut site = Site::new(programs, 1)?;
        site.add_programs(programs);
        site.add_programs(&folder_of_helm()?);
        let host = site.hosts.host(1);
        let file = host.dir().join("node.sh");
        fs::write(&file, include_str!("node.sh"))?;
        let mut command = site.command(host, "env");
        command
            .arg("--chdir")
            .arg(host.data())
            .arg("bash")
            .arg(file)
            .args([
                host.address().to_string(),
                format!("rswarm/{}", host.dataplane),
                format!("{ADDRESS}/fork:1"),
            ])
            .arg(env::var_os("CNI_PATH").unwrap_or_else(|| "/usr/lib/cni".into()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(fs::File::create(host.dir().join("daemon.log"))?);
        let script = host.inside(|| command.spawn()).map_err(io::Error::other)??;
        let mut node = Self {
            script,
            versions: String::new(),
            lives: AtomicUsize::new(0),
            site,
        };
        let began = Instant::now();
        let version = loop {
            if let Ok(version) = node.site.call(SOCKET, "GET", "/version") {
                break version;
            }
            if node.script.try_wait()?.is_some() || began.elapsed() > START_LIMIT {
                return Err(io::Error::other(node.site.hosts.host(1).whole_log()));
            }
            thread::sleep(POLL_INTERVAL);
        };
        node.versions = format!(
            "Helm {}, Kubernetes {}",
            node.run("helm version --template {{.Version}}")?,
            version["gitVersion"].as_str().unwrap_or_default()
        );
        node.prove()?;
        Ok(node)
    }

    /// Two broken systems would agree, so the judge must show that one pod reaches another by the name of its Service.
    fn prove(&self) -> io::Result<()> {
        let record = self.ask(&Life {
            files: draw_manifests(&mut Dice(0)),
            steps: vec![Verb::Apply.with("-f .")],
        })?;
        if record.answers[0].seen.values("worker", "answer api") == ["web"] {
            return Ok(());
        }
        Err(io::Error::other(format!("no Service answers here:\n{record}")))
    }

    fn run(&self, line: &str) -> io::Result<String> {
        succeeded(line, self.site.run(self.site.hosts.host(1), "env", line)?)
    }

    fn list(&self, api: &str, namespace: &str, kind: &str) -> io::Result<Vec<Value>> {
        let mut list = self
            .site
            .call(SOCKET, "GET", &format!("/{api}/namespaces/{namespace}/{kind}"))?;
        Ok(serde_json::from_value(list["items"].take())?)
    }

    fn folder_of(&self, volume: &str) -> PathBuf {
        self.site.hosts.host(1).data().join("volumes").join(volume)
    }

    pub(super) fn ask(&self, life: &Life) -> io::Result<Record> {
        let namespace = format!("life{}", self.lives.fetch_add(1, Ordering::Relaxed));
        self.prepare(&namespace, life)?;
        let answers = self.play(&namespace, life);
        let removal = self
            .site
            .call(SOCKET, "DELETE", &format!("/api/v1/namespaces/{namespace}"));
        let record = Record {
            judge: self.versions.clone(),
            life: life.clone(),
            answers: answers?,
        };
        // A mistake in a drawn template would fail on both sides, and they would agree.
        if let Some(why) = record.answers.first().and_then(|first| first.failure.as_ref()) {
            return Err(io::Error::other(format!(
                "the first step has failed in Kubernetes: {why}"
            )));
        }
        removal.and(Ok(record))
    }

    /// Makes the namespace, and adds volumes to the pool of the node. A volume serves only one claim, as with a provisioner.
    fn prepare(&self, namespace: &str, life: &Life) -> io::Result<()> {
        let mut items =
            vec![json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})];
        for number in 0..=life.steps.len() {
            let name = format!("{namespace}-{number}");
            fs::create_dir_all(self.folder_of(&name))?;
            items.push(json!({
                "apiVersion": "v1",
                "kind": "PersistentVolume",
                "metadata": {"name": name},
                "spec": {
                    "capacity": {"storage": "1Gi"},
                    "accessModes": ["ReadWriteOnce"],
                    "hostPath": {"path": self.folder_of(&name)},
                },
            }));
        }
        let file = self.site.hosts.host(1).data().join(format!("{namespace}.json"));
        fs::write(
            &file,
            json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string(),
        )?;
        self.run(&format!("kubectl create --validate=false -f {}", file.display()))
            .map(drop)
    }

    fn play(&self, namespace: &str, life: &Life) -> io::Result<Vec<Answer>> {
        let mut player = Player::new(&self.site, System::Kubernetes { namespace }, &life.files)?;
        let mut answers = Vec::new();
        for step in &life.steps {
            let output = player.take(step)?;
            let rest = if output.is_some() { REST } else { Duration::ZERO };
            answers.push(Answer {
                failure: failure(step, output)?,
                seen: self.settle(namespace, &mut player, rest)?,
            });
            player.watch.end_step();
        }
        Ok(answers)
    }

    /// Waits until Kubernetes has nothing left to do. Its API only tells when to look, and which folder a claim has.
    fn settle(&self, namespace: &str, player: &mut Player, rest: Duration) -> io::Result<Observation> {
        let (began, mut last) = (Instant::now(), None);
        while began.elapsed() < COMMAND_LIMIT {
            player.watch.look();
            let is_done = !player.watch.has_unfinished_runs()
                && self.is_done(namespace, player.watch.running().len())?;
            let claims = if is_done { self.claims(namespace)? } else { None };
            last = match (claims.map(|claims| player.observe(&claims)), last) {
                (Some(seen), Some((earlier, since))) if seen == earlier => {
                    if Instant::now() >= since + rest {
                        return Ok(seen);
                    }
                    Some((seen, since))
                }
                (seen, _) => seen.map(|seen| (seen, Instant::now())),
            };
            thread::sleep(API_INTERVAL);
        }
        let state = self.run(&format!("kubectl -n {namespace} get pods,pvc,events"))?;
        Err(io::Error::other(format!(
            "the pods do not come to rest in step {}:\n{state}",
            player.watch.step
        )))
    }

    fn is_done(&self, namespace: &str, processes: usize) -> io::Result<bool> {
        let number = |value: &Value| value.as_u64().unwrap_or_default();
        let mut replicas = 0;
        for kind in ["deployments", "statefulsets"] {
            for workload in self.list("apis/apps/v1", namespace, kind)? {
                let (wanted, status) = (number(&workload["spec"]["replicas"]), &workload["status"]);
                if status["observedGeneration"] != workload["metadata"]["generation"]
                    || ["replicas", "updatedReplicas", "readyReplicas"]
                        .iter()
                        .any(|count| number(&status[count]) != wanted)
                {
                    return Ok(false);
                }
                replicas += wanted;
            }
        }
        let has_ended =
            |job: &Value| number(&job["status"]["succeeded"]) + number(&job["status"]["failed"]) > 0;
        Ok(replicas == processes as u64
            && self
                .list("apis/batch/v1", namespace, "jobs")?
                .iter()
                .all(has_ended))
    }

    /// The claims with their folders, or nothing while one comes or goes.
    fn claims(&self, namespace: &str) -> io::Result<Option<Vec<(String, PathBuf)>>> {
        let place = |claim: &Value| {
            let (name, volume) = (
                claim["metadata"]["name"].as_str()?,
                claim["spec"]["volumeName"].as_str()?,
            );
            claim["metadata"]["deletionTimestamp"]
                .is_null()
                .then(|| (name.to_owned(), self.folder_of(volume)))
        };
        Ok(self
            .list("api/v1", namespace, "persistentvolumeclaims")?
            .iter()
            .map(place)
            .collect())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The script may have ended already. All programs and pods end with it.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}
