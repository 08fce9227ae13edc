//! One run while it lasts: the cluster, the record of its clients, and what the steps so far let the checks expect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use hosts::{CommandOutput, Host};
use parking_lot::Mutex;
use serde_json::Value;

use crate::alarms::AlarmRecord;
use crate::clients::Request;
use crate::cluster::{Cluster, last_words};
use crate::patience::Patience;
use crate::routes::Probe;
use crate::violation::{Check, Outcome};
use crate::workloads::{IMAGE, POD, Service, VOLUME, WIKI, Workload};

/// The question of a fact that the kernel answers. All other questions are paths of requests.
pub(crate) const REPLICAS: &str = "replicas";
pub(crate) const VERSION: &str = "/version";

/// The longest stop grace period of a workload. A command may wait for it.
const GRACE_MAX: Duration = Duration::from_secs(40);

/// A service, a question about it, and the answer.
pub(crate) type Fact = (&'static str, &'static str, String);

/// The right answers to one question. A command that has failed may have had its effect or not, so there can be several.
#[derive(Debug, Default, Clone)]
pub(crate) struct Answers {
    pub(crate) allowed: BTreeSet<String>,
    /// A command has failed in this round. It may still have its effect after later ones.
    is_doubtful: bool,
}

/// A snapshot of the ledger, and the return to it.
#[derive(Debug, Clone)]
pub(crate) struct Restore {
    /// The start of the command for the snapshot.
    pub(crate) began: Instant,
    /// A time after the snapshot and before the restore.
    pub(crate) between: Range<Instant>,
    /// The end of the restore. Absent if its command has failed: it may have its effect at any later time.
    pub(crate) ended: Option<Instant>,
}

impl Restore {
    pub(crate) fn may_undo(&self, write: &Request) -> bool {
        write.ended >= self.began && self.ended.is_none_or(|ended| write.began <= ended)
    }

    pub(crate) fn must_undo(&self, write: &Request) -> bool {
        self.ended.is_some() && self.between.contains(&write.began) && self.between.contains(&write.ended)
    }
}

/// What the checks expect when the cluster is at rest.
#[derive(Debug, Default)]
pub(crate) struct Expected {
    pub(crate) facts: BTreeMap<(&'static str, &'static str), Answers>,
    /// The workloads for which a command has failed in this round.
    pub(crate) failed: BTreeSet<Workload>,
    /// The workloads that may have a failed deploy: a step has accepted a failure, and none has repaired it.
    pub(crate) unrepaired: BTreeSet<Workload>,
    /// The features of routes that steps have begun, and what clients must see of each.
    pub(crate) routes: BTreeMap<&'static str, &'static [Probe]>,
    /// The route and the node that have admitted a client without a password.
    pub(crate) open_login: Option<String>,
    /// The floating address of the cluster.
    pub(crate) floating: Option<Ipv4Addr>,
    /// The restores of the ledger in this round.
    pub(crate) restores: Vec<Restore>,
    /// ID and start of the newest backup of the ledger.
    pub(crate) backup: Option<(String, Instant)>,
    /// The times of the losses that the managers have reported in earlier rounds.
    pub(crate) seen_losses: BTreeSet<String>,
    /// The jobs of this round, and whether their creation succeeded.
    pub(crate) jobs: Vec<(String, bool)>,
    /// The versions of the followed stack whose one-time service has no reason to run twice.
    pub(crate) pushed: BTreeSet<String>,
    /// Whether a step has set up the receiver, and has shortened the waiting times of problems.
    pub(crate) has_receiver: bool,
    /// Whether a clone has booted. Its problem lasts for an hour.
    pub(crate) had_clone: bool,
    /// Commands that tidy up after the checks of this round.
    pub(crate) afterwards: Vec<String>,
}

impl Expected {
    /// Notes the effect of a command, which is certain only if it has succeeded.
    pub(crate) fn learn(&mut self, facts: &[Fact], has_succeeded: bool) {
        for (service, question, answer) in facts {
            let key = (*service, *question);
            // Without an earlier answer, a failure leaves every answer possible.
            if !has_succeeded && !self.facts.contains_key(&key) {
                continue;
            }
            let answers = self.facts.entry(key).or_default();
            answers.is_doubtful |= !has_succeeded;
            if !answers.is_doubtful {
                answers.allowed.clear();
            }
            answers.allowed.insert(answer.clone());
        }
    }

    pub(crate) fn begin_round(&mut self) {
        self.facts
            .values_mut()
            .for_each(|answers| answers.is_doubtful = false);
        self.failed.clear();
        self.restores.clear();
    }
}

/// What holds after a deploy of a workload from its files.
pub(crate) fn deployed(workload: Workload, version: &str) -> Vec<Fact> {
    let mut facts = Vec::new();
    for service in workload.services() {
        facts.push((service.name, REPLICAS, service.replicas.to_string()));
        if service.has_version {
            facts.push((service.name, VERSION, version.to_owned()));
        }
        if service.has_rows() {
            facts.push((service.name, "/file/data/table", "accounts".to_owned()));
        }
    }
    match workload {
        Workload::Web => facts.push(("site_web", "/call/feed", "reached".to_owned())),
        Workload::Project => facts.push(("notes_app", "/call/db", "reached".to_owned())),
        Workload::Pod => facts.extend([
            // The init container has run once in each task.
            (POD, "/file/work/runs", "begun\n".to_owned()),
            (POD, "/variable/WORD", "sesame".to_owned()),
            (POD, "/neighbor/8081", "reached".to_owned()),
            (POD, "/neighbor/8082", "reached".to_owned()),
        ]),
        Workload::Chart => facts.push((WIKI, "/variable/TITLE", "kept".to_owned())),
        Workload::Ledger | Workload::Tenant | Workload::Follow => {}
    }
    facts
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) workloads: Vec<Workload>,
    pub(crate) patience: Patience,
    pub(crate) expected: Mutex<Expected>,
    /// The requests of the client of each service, in their order.
    pub(crate) requests: Mutex<BTreeMap<&'static str, Vec<Request>>>,
    pub(crate) alarms: AlarmRecord,
    /// The rows that are gone for a good reason, for each service.
    pub(crate) excused_rows: Mutex<BTreeSet<(&'static str, usize)>>,
    /// The hosts that have a fault or a drain at this moment.
    pub(crate) troubled: Mutex<BTreeSet<u8>>,
    /// Held while somebody uses the spare host.
    pub(crate) spare: Mutex<()>,
    /// The number of downloads that the git server has begun.
    pub(crate) fetches: AtomicU32,
    counter: AtomicU32,
}

impl World {
    pub(crate) fn new(cluster: Cluster, workloads: &[Workload], patience: Patience) -> Self {
        Self {
            cluster,
            workloads: workloads.to_vec(),
            patience,
            expected: Mutex::default(),
            requests: Mutex::default(),
            alarms: AlarmRecord::default(),
            excused_rows: Mutex::default(),
            troubled: Mutex::default(),
            spare: Mutex::default(),
            fetches: AtomicU32::new(0),
            counter: AtomicU32::new(1),
        }
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = &'static Service> {
        self.workloads.iter().flat_map(|workload| workload.services())
    }

    pub(crate) fn has(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }

    /// A number that this run has not used yet, for a version or a name.
    pub(crate) fn fresh(&self) -> String {
        self.counter.fetch_add(1, Ordering::Relaxed).to_string()
    }

    /// The manager that an operator would choose now: one without trouble, if there is one.
    pub(crate) fn manager(&self) -> &Host {
        let troubled = self.troubled.lock();
        let well = (self.cluster.managers().iter()).find(|host| !troubled.contains(&host.number));
        well.unwrap_or(self.cluster.first())
    }

    /// Types a command once. It may fail.
    pub(crate) fn attempt(&self, host: &Host, line: &str) -> Outcome<CommandOutput> {
        self.cluster.type_on(host, line, self.patience.limit + GRACE_MAX)
    }

    /// Types a command until it succeeds, which it must do in time.
    pub(crate) fn insist(&self, host: &Host, line: &str) -> Outcome<CommandOutput> {
        self.patience.until(|| {
            let output = self.attempt(host, line)?;
            if output.ok() {
                return Ok(output);
            }
            Err(Check::ItHeals.broken(
                "command-fails",
                &host.name,
                format!("{line}: {}", last_words(&output)),
            ))
        })
    }

    /// Starts a daemon, and waits until it answers.
    pub(crate) fn start(&self, host: &Host) -> Outcome {
        self.cluster
            .note(&format!("{}# systemctl start rswarm", host.name));
        self.cluster.boot(host)?;
        self.patience.until(|| match self.cluster.ask(host, "info")? {
            output if output.ok() => Ok(()),
            _ => Err(Check::ItCanBeReadAgain.broken("daemon-does-not-start", &host.name, host.log())),
        })
    }

    /// Builds the image of the workloads on a host, and two kinds of it.
    pub(crate) fn build_images(&self, host: &Host) -> Outcome {
        let build = format!("rswarm image build -q -t {IMAGE}");
        let from = format!("FROM {IMAGE}:1\\n");
        self.insist(host, &format!("{build}:1 image"))?;
        self.insist(host, &format!("printf '{from}VOLUME /unused' | {build}:volume -"))?;
        self.insist(host, &format!("printf '{from}EXPOSE 9090' | {build}:two-ports -"))
            .map(drop)
    }

    /// Lets a host join in the role that its number gives it.
    pub(crate) fn join(&self, host: &Host, through: &Host) -> Outcome {
        let role = if self.cluster.is_manager(host) {
            "manager"
        } else {
            "worker"
        };
        self.insist(
            through,
            &format!("rswarm swarm join-token -q {role} >$LAN/{}.token", host.name),
        )?;
        let join = format!(
            "rswarm swarm join --token $(cat $LAN/{}.token) {}",
            host.name,
            through.peer()
        );
        self.insist(host, &join).map(drop)
    }

    /// What the managers say about the volume of the ledger.
    pub(crate) fn volume(&self) -> Outcome<Value> {
        self.volume_named(VOLUME)
    }

    pub(crate) fn volume_named(&self, name: &str) -> Outcome<Value> {
        let lists = self
            .cluster
            .read(self.manager(), &format!("volume inspect --cluster {name}"))?;
        Ok(lists.first().map_or(Value::Null, |list| list[0].clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_undoes_only_the_writes_of_its_own_time() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        // The end of the restore, the start of a write of one second, and whether the write may and must be gone.
        for (ended, began, wanted) in [
            (Some(9), 0, (false, false)),
            (Some(9), 2, (true, false)),
            (Some(9), 4, (true, true)),
            (Some(9), 8, (true, false)),
            (Some(9), 10, (false, false)),
            (None, 4, (true, false)),
            (None, 10, (true, false)),
        ] {
            let restore = Restore {
                began: at(2),
                between: at(3)..at(6),
                ended: ended.map(at),
            };
            let write = Request {
                number: 0,
                began: at(began),
                ended: at(began + 1),
                answer: crate::clients::Answer::Silence,
            };
            let found = (restore.may_undo(&write), restore.must_undo(&write));
            assert_eq!(found, wanted, "{ended:?} {began}");
        }
    }

    #[test]
    fn a_failed_command_may_have_had_its_effect() {
        // Each word is a version that was deployed, with `?` after a failure. `|` begins a round.
        for (commands, allowed) in [
            ("1 2", "2"),
            ("1 2?", "12"),
            ("1 2? 3", "123"),
            ("1 2? | 3", "3"),
            ("1?", ""),
        ] {
            let mut expected = Expected::default();
            for word in commands.split(' ') {
                match word {
                    "|" => expected.begin_round(),
                    _ => expected.learn(&[("web", VERSION, word.replace('?', ""))], !word.ends_with('?')),
                }
            }
            let found: String = expected
                .facts
                .into_values()
                .flat_map(|answers| answers.allowed)
                .collect();
            assert_eq!(found, allowed, "{commands}");
        }
    }
}
