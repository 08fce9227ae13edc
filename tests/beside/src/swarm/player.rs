//! Sends the requests of a life to either system, and waits for their effects.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{io, thread};

use serde_json::Value;

use super::life::{ApiCall, Life, MANAGER, WORKER, edit};
use super::roles::Roles;
use crate::observation::{KEPT, NEW, Observation};
use crate::record::Answer;
use crate::site::{POLL_INTERVAL, Site, exchange};
use crate::verdict::HOLD;

/// The subjects of an observation: the status and the body of the answer, the inspections of its IDs, and the fates of the tasks.
pub(super) const STATUS: &str = "status";
pub(super) const BODY: &str = "body";
pub(super) const IDS: &str = "ids";
pub(super) const TASKS: &str = "tasks";

/// The newest version that rswarm speaks.
const VERSION: &str = "/v1.51";

pub(super) struct ApiPlayer<'a> {
    site: &'a Site,
    patience: Duration,
    roles: Roles,
    /// The containers of tasks that have run after an earlier step.
    earlier: BTreeSet<String>,
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

impl<'a> ApiPlayer<'a> {
    pub(super) fn new(site: &'a Site, patience: Duration) -> Self {
        Self {
            site,
            patience,
            roles: Roles::default(),
            earlier: BTreeSet::new(),
        }
    }

    fn send(&self, host: u8, method: &str, path: &str, body: &Value) -> io::Result<(u16, Value)> {
        let escape = |c: char| {
            if " \"<>{}[]".contains(c) {
                format!("%{:02X}", u32::from(c))
            } else {
                c.to_string()
            }
        };
        let path: String = self.roles.fill(path).chars().map(escape).collect();
        let body = if body.is_null() {
            String::new()
        } else {
            self.roles.fill(&body.to_string())
        };
        let socket = self.site.hosts.host(host).dir().join("docker.sock");
        let (status, answer) = exchange(&socket, method, &format!("{VERSION}{path}"), &body)?;
        Ok((
            status,
            serde_json::from_str(&answer).unwrap_or(Value::String(answer)),
        ))
    }

    /// Sends a request that the test itself needs.
    pub(super) fn need(&self, host: u8, method: &str, path: &str, body: &Value) -> io::Result<Value> {
        match self.send(host, method, path, body)? {
            (200, answer) => Ok(answer),
            (status, answer) => Err(io::Error::other(format!(
                "ask h{host} to {method} {path}: {status} {answer}"
            ))),
        }
    }

    fn list(&self, host: u8, path: &str) -> io::Result<Vec<Value>> {
        Ok(serde_json::from_value(self.need(
            host,
            "GET",
            path,
            &Value::Null,
        )?)?)
    }

    pub(super) fn play(&mut self, life: &Life) -> io::Result<Vec<Answer>> {
        self.settle()?;
        for kind in ["node", "network"] {
            self.learn(kind)?;
        }
        let (mut answers, mut is_moving) = (Vec::new(), false);
        for (index, call) in life.steps.iter().enumerate() {
            let (status, body) = self.take(call)?;
            let mut seen = Observation::default();
            is_moving |= call.method != "GET" && matches!(call.collection(), "services" | "nodes");
            // Terraform removes the old config as soon as the update is accepted.
            let hurries = life
                .steps
                .get(index + 1)
                .is_some_and(|next| next.verb() == "DELETE configs");
            if is_moving && !hurries {
                is_moving = false;
                self.settle()
                    .map_err(|error| io::Error::other(format!("step {index}: {error}")))?;
                seen.add(TASKS, self.fates()?);
                self.learn("network")?;
            }
            if call.path.ends_with("/create") && call.collection() != "volumes" {
                self.learn(call.collection().trim_end_matches('s'))?;
            }
            seen.add(STATUS, [(call.verb(), status.to_string())]);
            let mut aspects = Vec::new();
            self.roles.flatten(call.collection(), &body, &mut aspects);
            seen.add(BODY, aspects);
            for (role, path) in self.roles.inspections(&body.to_string()) {
                let (status, _) = self.send(call.host, "GET", &path, &Value::Null)?;
                seen.add(
                    IDS,
                    [(format!("h{} inspects {role}", call.host), status.to_string())],
                );
            }
            answers.push(Answer {
                failure: (status >= 400).then(|| text(&body, "/message").to_owned()),
                seen,
            });
        }
        Ok(answers)
    }

    fn take(&self, call: &ApiCall) -> io::Result<(u16, Value)> {
        let Some((object, query)) = call.path.split_once("/update") else {
            return self.send(call.host, &call.method, &call.path, &call.body);
        };
        let (status, mut shown) = self.send(call.host, "GET", object, &Value::Null)?;
        if status != 200 {
            return Ok((status, shown));
        }
        edit(&mut shown["Spec"], &call.body);
        let path = format!(
            "{object}/update?version={}{}",
            shown["Version"]["Index"],
            query.replace('?', "&")
        );
        self.send(call.host, &call.method, &path, &shown["Spec"])
    }

    fn learn(&mut self, kind: &str) -> io::Result<()> {
        let (hosts, id, name): (&[u8], _, _) = match kind {
            "network" => (&[WORKER, MANAGER], "/Id", "/Name"),
            "node" => (&[MANAGER], "/ID", "/Description/Hostname"),
            _ => (&[MANAGER], "/ID", "/Spec/Name"),
        };
        for host in hosts {
            for object in self.list(*host, &format!("/{kind}s"))? {
                self.roles.learn(text(&object, id), kind, text(&object, name));
            }
        }
        Ok(())
    }

    /// Names each running task `SERVICE.HOST.SLOT`, and tells whether its container is new.
    fn fates(&mut self) -> io::Result<Vec<(String, String)>> {
        let (mut fates, manager) = (Vec::new(), self.roles.fill("<node h1>"));
        for task in self.list(MANAGER, "/tasks")?.iter().filter(|task| runs(task)) {
            let host = if text(task, "/NodeID") == manager {
                MANAGER
            } else {
                WORKER
            };
            let name = format!(
                "{}.h{host}.{}",
                text(task, "/Spec/ContainerSpec/Args/1"),
                task["Slot"].as_u64().unwrap_or(0)
            );
            let container = text(task, "/Status/ContainerStatus/ContainerID");
            self.roles.learn(text(task, "/ID"), "task", &name);
            self.roles.learn(container, "container", &name);
            let fate = if self.earlier.insert(container.to_owned()) {
                NEW
            } else {
                KEPT
            };
            fates.push((format!("fate of <task {name}>"), fate.to_owned()));
        }
        Ok(fates)
    }

    /// What the cluster has yet to do. Two broken systems would agree, so a task may wait only while a node is closed.
    fn unfinished(&self) -> io::Result<Option<String>> {
        let nodes = self.list(MANAGER, "/nodes")?;
        if nodes
            .iter()
            .filter(|node| node["Status"]["State"] == "ready")
            .count()
            < 2
        {
            return Ok(Some("a node is not ready".to_owned()));
        }
        let is_open = nodes.iter().all(|node| node["Spec"]["Availability"] == "active");
        for service in self.list(MANAGER, "/services?status=true")? {
            let (update, counts) = (text(&service, "/UpdateStatus/State"), &service["ServiceStatus"]);
            if matches!(update, "updating" | "rollback_started")
                || is_open && counts["RunningTasks"] != counts["DesiredTasks"]
            {
                return Ok(Some(format!(
                    "{} {update} {counts}",
                    text(&service, "/Spec/Name")
                )));
            }
        }
        let wanted = self
            .list(MANAGER, "/tasks")?
            .iter()
            .filter(|task| runs(task))
            .count();
        let found =
            self.list(MANAGER, "/containers/json")?.len() + self.list(WORKER, "/containers/json")?.len();
        Ok((found != wanted).then(|| format!("{found} containers run for {wanted} tasks")))
    }

    fn settle(&self) -> io::Result<()> {
        let (began, mut calm) = (Instant::now(), None);
        loop {
            match self.unfinished()? {
                Some(work) if began.elapsed() > self.patience => {
                    let tasks = self.list(MANAGER, "/tasks")?;
                    let errors = BTreeSet::from_iter(
                        tasks
                            .iter()
                            .map(|task| (text(task, "/Status/State"), text(task, "/Status/Err"))),
                    );
                    return Err(io::Error::other(format!(
                        "the cluster does not come to rest: {work}: {errors:?}"
                    )));
                }
                Some(_) => calm = None,
                None if calm.get_or_insert_with(Instant::now).elapsed() >= HOLD => return Ok(()),
                None => {}
            }
            thread::sleep(POLL_INTERVAL * 2);
        }
    }
}

fn runs(task: &Value) -> bool {
    task["DesiredState"] == "running" && task["Status"]["State"] == "running"
}
