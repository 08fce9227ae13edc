//! A host with the real Kubernetes, which answers many lives at once, each in a namespace of its own.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::draw_files::draw_manifests;
use super::life::{Life, Record, Verb};
use super::player::{NOBODY, PASSWORD, Player, System, folder_of};
use crate::dice::Dice;
use crate::observation::{Observation, View};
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
/// Words of a command, and reasons of events, which tell that the node was too slow or broken. No drawn life causes them.
const TROUBLE_WORDS: [&str; 8] = [
    "timed out",
    "timeout",
    "deadline",
    "connection re",
    "unreachable",
    "etcdserver",
    "the server is currently unable",
    "has been modified",
];
const TROUBLE_EVENTS: [&str; 4] = ["Failed", "BackOff", "Evicted", "TaintManagerEviction"];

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
        site.add_programs(&folder_of("helm")?);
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
            packaged: false,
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
        let mut player = Player::new(&self.site, System::Kubernetes { namespace }, life)?;
        let mut answers = Vec::new();
        for step in &life.steps {
            let output = player.take(step)?;
            let rest = if output.is_some() { REST } else { Duration::ZERO };
            let failure = failure(step, output)?;
            if let Some(why) = failure.as_ref().filter(|why| tells_of_trouble(why)) {
                return Err(io::Error::other(format!(
                    "the node is disturbed in {step}: {why}"
                )));
            }
            answers.push(Answer {
                failure,
                seen: self.settle(namespace, &mut player, rest)?,
            });
            player.watch.end_step();
        }
        let events = self.list("api/v1", namespace, "events")?;
        match events
            .iter()
            .find(|event| TROUBLE_EVENTS.iter().any(|reason| event["reason"] == *reason))
        {
            Some(event) => Err(io::Error::other(format!(
                "the node is disturbed: {}",
                event["message"]
            ))),
            None => Ok(answers),
        }
    }

    /// Waits until Kubernetes has nothing left to do. Its API tells when to look, which folder a claim has, and what a new pod would get.
    fn settle(&self, namespace: &str, player: &mut Player, rest: Duration) -> io::Result<Observation> {
        let (began, mut last) = (Instant::now(), None);
        while began.elapsed() < COMMAND_LIMIT {
            player.watch.look();
            let is_done = !player.watch.has_unfinished_runs()
                && self.is_done(namespace, player.watch.running().len())?;
            let claims = if is_done { self.claims(namespace)? } else { None };
            let mut seen = None;
            if let Some(claims) = claims {
                let services = self.list("api/v1", namespace, "services")?;
                seen = Some(player.observe(&claims, self.keys(namespace)?))
                    .filter(|seen| answers_fit(seen, &services));
            }
            last = match (seen, last) {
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

    /// The keys of the drawn ConfigMap and Secret.
    fn keys(&self, namespace: &str) -> io::Result<View> {
        let read = |kind: &str, name: &str, key: &str| -> io::Result<Option<String>> {
            let found = self.list(
                "api/v1",
                namespace,
                &format!("{kind}?fieldSelector=metadata.name={name}"),
            )?;
            Ok(found
                .first()
                .and_then(|object| object["data"][key].as_str().map(str::to_owned)))
        };
        let mut keys = View::from_iter(
            read("configmaps", "settings", "color")?.map(|color| ("color".to_owned(), color)),
        );
        if let Some(encoded) = read("secrets", "login", PASSWORD)? {
            let password = BASE64_STANDARD.decode(encoded).map_err(io::Error::other)?;
            keys.insert(
                PASSWORD.to_owned(),
                String::from_utf8_lossy(&password).into_owned(),
            );
        }
        Ok(keys)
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

fn tells_of_trouble(failure: &str) -> bool {
    TROUBLE_WORDS
        .iter()
        .any(|words| failure.to_lowercase().contains(words))
}

/// Whether exactly those addresses answer that name a Service with a running pod. Otherwise a call was too slow, or kube-proxy or CoreDNS lags.
fn answers_fit(seen: &Observation, services: &[Value]) -> bool {
    let has_server = |address: &str| {
        services.iter().any(|service| {
            address
                .split(['.', ':'])
                .any(|name| service["metadata"]["name"] == name)
                && service["spec"]["selector"]["app"]
                    .as_str()
                    .is_some_and(|app| seen.0.contains_key(app))
        })
    };
    seen.0.values().flatten().all(|(aspect, answers)| {
        aspect.strip_prefix("answer ").is_none_or(|address| {
            answers
                .iter()
                .all(|answer| (answer != NOBODY) == has_server(address))
        })
    })
}

impl Drop for Node {
    fn drop(&mut self) {
        // The script may have ended already. All programs and pods end with it.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_call_or_a_late_proxy_is_no_answer() {
        let services = [json!({"metadata": {"name": "api"}, "spec": {"selector": {"app": "web"}}})];
        for (text, fits) in [
            ("{web: {}, worker: {answer api.shop: [web]}}", true),
            ("{web: {}, worker: {answer api.shop: [nobody]}}", false),
            ("{worker: {answer api.shop: [nobody]}}", true),
            ("{web: {}, worker: {answer gone: [web]}}", false),
        ] {
            assert_eq!(
                answers_fit(&serde_yaml::from_str(text).unwrap(), &services),
                fits,
                "{text}"
            );
        }
    }

    #[test]
    fn a_slow_api_is_no_failure_of_a_command() {
        assert!(tells_of_trouble(
            "Error: UPGRADE FAILED: etcdserver: request timed out"
        ));
        assert!(!tells_of_trouble(
            "Error: UPGRADE FAILED: pre-upgrade hooks failed"
        ));
    }
}
