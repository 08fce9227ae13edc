//! `rswarm demo --nodes N`: a cluster of simulated hosts that serves clients while hosts and containers fail.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hosts::{Host, Hosts, HostsError};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

use super::load::{Load, Requests, request, request_within};
use super::route::RouteDemo;
use super::{Args, DemoError, PORT, STEP_TIMEOUT, line};

mod ledger;
mod writes;

use ledger::Ledger;
use writes::Writer;

/// Number of managers. With three, the cluster works without one of them.
const MANAGERS: u8 = 3;
/// Interval between checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Tasks of the web service in the stack file.
const WEB_TASKS: usize = 3;
/// Tasks of the web service after the demo scaled it.
const SCALED_WEB_TASKS: usize = 10;
/// Tasks of the API service.
const API_TASKS: usize = 2;
/// Number of successful requests in a row that show that a host reaches all tasks. Requests go to the tasks in turn.
const REQUESTS_TO_ALL_TASKS: usize = 2 * SCALED_WEB_TASKS;
/// Time limit of these requests. A slower one was sent to a task on the lost host.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The results of the demo; durations are in seconds.
#[derive(Default)]
struct Measurements {
    join: f64,
    deploy: f64,
    scale: f64,
    /// From the loss of the leader to the next write.
    failover: f64,
    /// From the loss of a worker until its tasks run on other hosts.
    rescheduled: f64,
    /// From the loss of a worker until every host answers every request.
    served: f64,
    /// From the end of the loss until the old tasks of the worker have stopped.
    heal: f64,
    update: f64,
    replace: f64,
    /// The containers that restarted because of the loss of the leader.
    restarted: Vec<String>,
    requests: Requests,
    writes: writes::Counts,
    ledger: Ledger,
}

impl Measurements {
    fn report(&self) -> Value {
        let Requests {
            sent,
            failed,
            failed_during_loss,
            ..
        } = self.requests;
        json!({
            "requests": sent, "failed": failed, "deploy_s": self.deploy, "scale_s": self.scale,
            "update_s": self.update, "replace_s": self.replace, "join_s": self.join,
            "leader_failover_s": self.failover, "node_loss_s": self.rescheduled, "node_loss_served_s": self.served,
            "node_loss_failed_requests": failed_during_loss, "heal_s": self.heal,
            "writes": self.writes.acknowledged, "failed_writes": self.writes.failed, "lost_writes": self.writes.lost,
            "restarted_tasks": self.restarted.len(), "failed_requests": failed,
            "volume_move_s": self.ledger.moved, "volume_promote_s": self.ledger.promoted,
            "volume_writes": self.ledger.acknowledged.len(), "lost_volume_writes": self.ledger.lost.len(),
        })
    }

    /// Why the demo has failed: a request failed without a lost host, a write was lost, or a container restarted needlessly.
    fn faults(&self) -> Vec<String> {
        let (requests, lost) = (&self.requests, &self.ledger.lost);
        let first = requests.first_failure.as_deref().unwrap_or_default();
        let all = [
            (
                requests.failed > 0,
                format!("{} requests failed; the first: {first}", requests.failed),
            ),
            (
                self.writes.lost > 0,
                format!("{} writes to the managers were lost", self.writes.lost),
            ),
            (!lost.is_empty(), format!("the volume has lost {lost:?}")),
            (
                !self.restarted.is_empty(),
                format!("the loss of the leader has restarted {:?}", self.restarted),
            ),
        ];
        all.into_iter()
            .filter_map(|(is_true, fault)| is_true.then_some(fault))
            .collect()
    }
}

/// Runs the demo on its own thread; Ctrl-C stops it and removes the hosts.
pub(super) async fn run(args: Args) -> Result<u8, DemoError> {
    if args.nodes <= MANAGERS {
        return Err(DemoError::new(format!(
            "a cluster of the demo has {MANAGERS} managers and at least one worker: use --nodes {} or more",
            MANAGERS + 1
        )));
    }
    let stop = Arc::new(AtomicBool::new(false));
    let stop_on_signal = stop.clone();
    let signal = tokio::spawn(async move {
        // The terminal sends the signal to running commands as well, so the demo does not wait for them.
        if tokio::signal::ctrl_c().await.is_ok() {
            stop_on_signal.store(true, Ordering::SeqCst);
        }
    });
    let result = tokio::task::spawn_blocking(move || run_on_hosts(&args, &stop)).await;
    signal.abort();
    result.map_err(|e| DemoError::new(format!("the demo ended unexpectedly: {e}")))?
}

/// Creates the hosts, runs the demo on them, removes them, and returns the exit code.
fn run_on_hosts(args: &Args, stop: &AtomicBool) -> Result<u8, DemoError> {
    line(format!(
        "# creating {} hosts: each is a network namespace with its own daemon; clients run in another namespace",
        args.nodes
    ));
    let hosts = Hosts::make(&std::env::current_exe()?, args.nodes, "info,openraft=error")?;
    let demo = ClusterDemo { hosts: &hosts, stop };
    let mut outcome = demo.run();
    if let (Ok(results), Some(path)) = (&outcome, &args.report) {
        let text = format!("{}\n", results.report());
        std::fs::write(path, text).map_err(|e| DemoError::new(format!("write {}: {e}", path.display())))?;
    }
    if outcome.is_ok() && !args.once {
        demo.wait_for_ctrl_c();
    }
    if !outcome.as_ref().is_ok_and(|results| results.faults().is_empty()) {
        for host in hosts.all() {
            eprintln!("# last log lines of the daemon on {}:\n{}", host.name, host.log());
        }
    }
    if outcome.is_ok()
        && let Err(error) = demo.leave()
    {
        outcome = Err(error);
    }
    let left = hosts.end();
    let results = outcome?;
    if !left.is_empty() {
        return Err(DemoError::new(format!("left behind: {left:?}")));
    }
    line("# the demo removed everything that it created");
    let faults = results.faults();
    if faults.is_empty() {
        Ok(0)
    } else {
        Err(DemoError::new(faults.join("; ")))
    }
}

/// A running demo.
struct ClusterDemo<'a> {
    hosts: &'a Hosts,
    /// Set by Ctrl-C.
    stop: &'a AtomicBool,
}

impl ClusterDemo<'_> {
    fn run(&self) -> Result<Measurements, DemoError> {
        let mut results = Measurements {
            join: self.join()?,
            ..Measurements::default()
        };
        let file = self.build_images()?;
        let file = file.display().to_string();
        line("\n# every manager accepts commands and forwards them to the leader");
        results.deploy = self.timed(2, &["stack", "deploy", "-c", &file, "shop"])?;
        self.run_shown(2, &["stack", "services", "shop"])?;
        self.run_shown(2, &["stack", "ps", "shop"])?;
        line(format!(
            "\n# every host accepts requests on port {PORT} and distributes them to all tasks of the cluster"
        ));
        let targets: Vec<SocketAddr> = self.hosts.all().iter().map(address).collect();
        let load = Load::start(&targets, Some(self.hosts.outside()));
        let writer = Writer::new(self.hosts, MANAGERS);
        let changed = std::thread::scope(|scope| {
            let thread = scope.spawn(|| writer.run());
            let changed = self.change_under_load(&load, &mut results);
            writer.stop();
            // The thread returns no result; `counts` below reads the numbers.
            let _ = thread.join();
            changed
        });
        results.requests = load.end();
        changed?;
        results.writes = writer.counts(self.host(1))?;
        let route = RouteDemo {
            prompt: "h1$",
            command: |words: &[&str]| self.host(1).command(words),
            address: SocketAddr::from((self.host(2).address(), model::spec::ROUTE_PORTS[1])),
        };
        hosts::inside(&self.hosts.outside(), || route.run()).map_err(HostsError::from)??;
        print_summary(&results);
        Ok(results)
    }

    /// Changes and damages the cluster while clients and the writer use it.
    fn change_under_load(&self, load: &Load, results: &mut Measurements) -> Result<(), DemoError> {
        line(
            "\n# from now on, clients send requests to every host, and another client writes to the managers",
        );
        let last = self
            .hosts
            .all()
            .last()
            .ok_or_else(|| DemoError::new("the demo has no hosts"))?;
        results.ledger = self.move_a_volume(last)?;
        results.scale = self.timed(3, &["service", "scale", &format!("shop_web={SCALED_WEB_TASKS}")])?;
        self.lose_the_leader(results)?;
        self.wait_for_the_standby(&results.ledger)?;
        self.lose_a_worker(last, load, results)?;
        line(
            "\n# rolling out a new version: each old task serves until its replacement is ready and its connections have ended",
        );
        let update = ["service", "update", "--image", "shop/web:v2", "shop_web"];
        results.update = self.timed(1, &update)?;
        let hosts = self.hosts.all();
        self.wait_for("hosts respond with the new version", hosts.len(), |done| {
            let response = hosts::inside(&self.hosts.outside(), || request(address(&hosts[done])));
            let is_new = response
                .map_err(HostsError::from)??
                .contains("\"version\":\"v2\"");
            Ok((done + usize::from(is_new), String::new()))
        })?;
        self.kill_a_container(results)
    }

    /// Creates the cluster and joins all hosts; returns the duration in seconds.
    fn join(&self) -> Result<f64, DemoError> {
        let began = Instant::now();
        self.run_shown(
            1,
            &[
                "swarm",
                "init",
                "--advertise-addr",
                &self.host(1).address().to_string(),
            ],
        )?;
        let token = |role: &str| self.run_quietly(self.host(1), &["swarm", "join-token", "-q", role]);
        let (manager, worker) = (token("manager")?, token("worker")?);
        let hosts = self.hosts.all();
        for host in &hosts[1..] {
            let token = if host.number <= MANAGERS {
                &manager
            } else {
                &worker
            };
            self.run_shown(
                host.number,
                &["swarm", "join", "--token", token.trim(), &self.host(1).peer()],
            )?;
        }
        let count = hosts.len();
        self.wait_for("nodes are ready", count, |_| {
            let nodes = self.nodes(self.host(1))?;
            let is_usable = |n: &&Node| n.manager.is_empty() || n.is_reachable_manager();
            let ready = nodes
                .values()
                .filter(|n| n.status == "Ready")
                .filter(is_usable)
                .count();
            let managers = nodes.values().filter(|n| n.is_reachable_manager()).count();
            // A new manager is listed as a worker until the leader has promoted it, so missing managers reduce the count.
            let missing = usize::from(MANAGERS).saturating_sub(managers);
            Ok((ready.min(count - missing.min(count)), String::new()))
        })?;
        let took = began.elapsed().as_secs_f64();
        self.run_shown(1, &["node", "ls"])?;
        Ok(took)
    }

    /// Builds both versions of the image on every host; returns the path of the stack file.
    fn build_images(&self) -> Result<PathBuf, DemoError> {
        let context = self.hosts.dir().join("shop");
        super::write_example(&context)?;
        let folder = context.display().to_string();
        line("\n# on each host: rswarm image build -t shop/web:v1 …, and v2");
        let hosts = self.hosts.all();
        self.wait_for("images are built", 2 * hosts.len(), |done| {
            let (host, version) = (&hosts[done / 2], if done % 2 == 0 { "v1" } else { "v2" });
            let (tag, argument) = (format!("shop/web:{version}"), format!("VERSION={version}"));
            let command = [
                "image",
                "build",
                "-q",
                "-t",
                &tag,
                "--build-arg",
                &argument,
                &folder,
            ];
            self.run_quietly(host, &command)?;
            Ok((done + 1, format!("{tag} on {}", host.name)))
        })?;
        Ok(context.join("stack.yml"))
    }

    fn lose_the_leader(&self, results: &mut Measurements) -> Result<(), DemoError> {
        let before = self.containers()?;
        let leader = self.leader(self.host(1))?;
        let other = self.host(if leader.number == 1 { 2 } else { 1 });
        line(format!(
            "\n# killing the daemon of the leader {}: a write through {} waits until a new leader is elected",
            leader.name, other.name
        ));
        leader.kill();
        let began = Instant::now();
        self.run_quietly_with(
            other,
            &["config", "create", "failover", "-"],
            Some("written without a leader"),
        )?;
        results.failover = began.elapsed().as_secs_f64();
        line(format!("# the write succeeded after {:.2} s", results.failover));
        self.run_shown(other.number, &["node", "ls"])?;
        leader.start()?;
        self.wait_for("managers are reachable again", MANAGERS.into(), |_| {
            let nodes = self.nodes(other)?;
            let reachable = nodes.values().filter(|n| n.is_reachable_manager()).count();
            Ok((reachable, String::new()))
        })?;
        let after = self.containers()?;
        let changed = before.iter().filter(|(name, pid)| after.get(*name) != Some(*pid));
        results.restarted = changed.map(|(name, _)| name.clone()).collect();
        line(format!(
            "# {} of {} containers restarted because of the lost leader",
            results.restarted.len(),
            before.len()
        ));
        Ok(())
    }

    /// Disconnects a worker, and waits until its tasks run elsewhere and no request goes to them.
    fn disconnect(&self, lost: &Host, results: &mut Measurements) -> Result<(), DemoError> {
        let manager = self.host(1);
        line(format!(
            "\n# disconnecting the worker {} from the other hosts; clients can still reach it",
            lost.name
        ));
        self.hosts.isolate(&[lost])?;
        let began = Instant::now();
        self.wait_for("tasks of shop_web run on other hosts", SCALED_WEB_TASKS, |_| {
            let tasks = self.tasks(manager, "shop_web")?;
            let elsewhere = (tasks.iter().filter(|t| t.is_running() && t.node != lost.name)).count();
            let status = self.nodes(manager)?.remove(&lost.name).map(|n| n.status);
            let status = status.unwrap_or_default();
            Ok((elsewhere, format!("{} is {status}", lost.name)))
        })?;
        results.rescheduled = began.elapsed().as_secs_f64();
        let hosts = self.hosts.all();
        self.wait_for(
            "hosts answer every request, including the disconnected one",
            hosts.len(),
            |done| {
                let answers = self.answers_all_requests(&hosts[done])?;
                Ok((done + usize::from(answers), String::new()))
            },
        )?;
        results.served = began.elapsed().as_secs_f64();
        Ok(())
    }

    fn lose_a_worker(&self, lost: &Host, load: &Load, results: &mut Measurements) -> Result<(), DemoError> {
        load.during_loss(|| self.disconnect(lost, results))?;
        self.run_shown(1, &["node", "ls"])?;
        self.run_shown(1, &["service", "ps", "shop_web"])?;
        self.promote_the_standby(&mut results.ledger)?;
        line(format!(
            "\n# reconnecting {}: its replaced tasks stop, and its clients reach the tasks on other hosts",
            lost.name
        ));
        // The volume of shop_store has no standby. So no other host replaces its task, which runs on.
        let is_replaced = |name: &String| !name.starts_with("shop_store.");
        let old = self.containers_of(lost)?.into_keys();
        let old: BTreeSet<String> = old.filter(is_replaced).collect();
        load.enable(address(lost), false);
        let began = Instant::now();
        self.hosts.heal()?;
        let count = old.len();
        self.wait_for("replaced containers have stopped", count, |_| {
            let now = self.containers_of(lost)?;
            let running: Vec<&str> = (old.iter().map(String::as_str))
                .filter(|name| now.contains_key(*name))
                .collect();
            Ok((count - running.len(), running.join(", ")))
        })?;
        self.wait_for("reconnected hosts answer every request", 1, |_| {
            Ok((usize::from(self.answers_all_requests(lost)?), String::new()))
        })?;
        results.heal = began.elapsed().as_secs_f64();
        load.enable(address(lost), true);
        self.run_shown(1, &["node", "ps", &lost.name])
    }

    /// Whether a host answers enough requests in a row to have used every task.
    fn answers_all_requests(&self, host: &Host) -> Result<bool, DemoError> {
        let send =
            || (0..REQUESTS_TO_ALL_TASKS).all(|_| request_within(address(host), RESPONSE_TIMEOUT).is_ok());
        Ok(hosts::inside(&self.hosts.outside(), send).map_err(HostsError::from)?)
    }

    fn kill_a_container(&self, results: &mut Measurements) -> Result<(), DemoError> {
        let found = self.hosts.all().iter().find_map(|host| {
            let containers = self.containers_of(host).ok()?;
            let (name, pid) = containers.into_iter().find(|(n, _)| n.starts_with("shop_api."))?;
            Some((host, name, pid))
        });
        let (host, name, pid) = found.ok_or_else(|| DemoError::new("no container of shop_api is running"))?;
        line(format!("\n# killing the container {name} on {}", host.name));
        let raw = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw);
        let raw = raw.ok_or_else(|| DemoError::new(format!("{name} has no process")))?;
        let began = Instant::now();
        rustix::process::kill_process(raw, rustix::process::Signal::KILL)
            .map_err(|e| DemoError::new(format!("kill {name}: {e}")))?;
        // The name of the container ends with the id of its task.
        let id = name.rsplit('.').next().unwrap_or_default();
        self.wait_for("tasks of shop_api are running", API_TASKS, |_| {
            let tasks = self.tasks(self.host(1), "shop_api")?;
            let others = tasks.iter().filter(|t| t.is_running() && !id.starts_with(&t.id));
            Ok((others.count(), String::new()))
        })?;
        results.replace = began.elapsed().as_secs_f64();
        Ok(())
    }

    /// Keeps the cluster running until Ctrl-C.
    fn wait_for_ctrl_c(&self) {
        let host = self.host(1);
        let _console = super::DemoConsole::start(&host.socket());
        line(format!(
            "\n# The cluster is running: try `rswarm -H {} node ls` and `nsenter --net={} curl http://{}/`. Press Ctrl-C to end the demo.",
            host.socket().display(),
            self.hosts.outside().display(),
            address(host),
        ));
        while !self.stop.load(Ordering::SeqCst) {
            std::thread::sleep(POLL_INTERVAL);
        }
        // `leave` runs commands, which refuse to start while `stop` is set.
        self.stop.store(false, Ordering::SeqCst);
    }

    /// Removes all hosts from the cluster, managers last, and waits until nothing of the cluster is left.
    fn leave(&self) -> Result<(), DemoError> {
        line("\n# all hosts leave the cluster");
        for host in self.hosts.all().iter().rev() {
            self.run_quietly(host, &["swarm", "leave", "--force"])?;
        }
        self.wait_for("clean-ups of the cluster are complete", 1, |_| {
            let left = self.hosts.left();
            let text = if left.is_empty() {
                String::new()
            } else {
                format!("{left:?}")
            };
            Ok((usize::from(left.is_empty()), text))
        })?;
        for host in self.hosts.all() {
            if host.stop() != Some(0) {
                return Err(DemoError::new(format!(
                    "the daemon of {} did not exit with code 0",
                    host.name
                )));
            }
        }
        Ok(())
    }
}

/// Prints the results of the demo as a table.
fn print_summary(results: &Measurements) {
    let requests = &results.requests;
    let (writes, ledger) = (&results.writes, &results.ledger);
    line("");
    for (label, value) in [
        ("all hosts joined", format!("{:.2} s", results.join)),
        ("application deployed", format!("{:.2} s", results.deploy)),
        (
            &format!("scaled from {WEB_TASKS} to {SCALED_WEB_TASKS} tasks") as &str,
            format!("{:.2} s", results.scale),
        ),
        (
            "leader lost: time to the next write",
            format!("{:.2} s", results.failover),
        ),
        ("  restarted containers", results.restarted.len().to_string()),
        (
            "worker lost: tasks run on other hosts",
            format!("{:.2} s", results.rescheduled),
        ),
        (
            "  every request answered again",
            format!(
                "{:.2} s, {} requests failed before",
                results.served, requests.failed_during_loss
            ),
        ),
        ("  reconnected", format!("{:.2} s", results.heal)),
        ("volume moved", format!("{:.2} s", ledger.moved)),
        (
            "  its host lost: standby promoted",
            format!("{:.2} s", ledger.promoted),
        ),
        (
            "  entries acknowledged / lost",
            format!("{} / {}", ledger.acknowledged.len(), ledger.lost.len()),
        ),
        ("new version rolled out", format!("{:.2} s", results.update)),
        ("killed container replaced", format!("{:.3} s", results.replace)),
        (
            "requests / other failed requests",
            format!("{} / {}", requests.sent, requests.failed),
        ),
        (
            "writes acknowledged / lost / failed",
            format!("{} / {} / {}", writes.acknowledged, writes.lost, writes.failed),
        ),
    ] {
        line(format!("  {label:<40} {value}"));
    }
}

/// Address of the published port of a host.
fn address(host: &Host) -> SocketAddr {
    SocketAddr::from((host.address(), PORT))
}

/// A row of `node ls`.
struct Node {
    status: String,
    manager: String,
}

impl Node {
    fn is_reachable_manager(&self) -> bool {
        matches!(self.manager.as_str(), "Leader" | "Reachable")
    }
}

/// A row of `service ps`.
struct Task {
    id: String,
    node: String,
    state: String,
    desired: String,
}

impl Task {
    fn is_running(&self) -> bool {
        self.desired == "Running" && self.state.starts_with("Running")
    }
}

/// Commands on the hosts, and their parsed output.
impl ClusterDemo<'_> {
    fn host(&self, number: u8) -> &Host {
        self.hosts.host(number)
    }

    /// Returns an error after Ctrl-C.
    fn check_interrupted(&self) -> Result<(), DemoError> {
        if self.stop.load(Ordering::SeqCst) {
            return Err(DemoError::new("interrupted"));
        }
        Ok(())
    }

    /// Prints an rswarm command, runs it on a host and lets it print its output.
    fn run_shown(&self, number: u8, words: &[&str]) -> Result<(), DemoError> {
        self.timed(number, words).map(drop)
    }

    /// Like [`Self::run_shown`]; returns the duration in seconds.
    fn timed(&self, number: u8, words: &[&str]) -> Result<f64, DemoError> {
        let host = self.host(number);
        line(format!("\n{}$ rswarm {}", host.name, words.join(" ")));
        self.check_interrupted()?;
        let began = Instant::now();
        let status = host.command(words).status()?;
        self.check_interrupted()?;
        if status.success() {
            return Ok(began.elapsed().as_secs_f64());
        }
        Err(DemoError::new(format!("this command ended with {status}")))
    }

    /// Runs a command without showing it; returns its standard output.
    fn run_quietly(&self, host: &Host, words: &[&str]) -> Result<String, DemoError> {
        self.run_quietly_with(host, words, None)
    }

    /// Like [`Self::run_quietly`], with standard input.
    fn run_quietly_with(
        &self,
        host: &Host,
        words: &[&str],
        input: Option<&str>,
    ) -> Result<String, DemoError> {
        self.check_interrupted()?;
        let output = host.run_within(words, input, STEP_TIMEOUT)?;
        if output.ok() {
            return Ok(output.out);
        }
        let text = format!("`rswarm {}` on {}: {}", words.join(" "), host.name, output.all());
        Err(DemoError::new(text))
    }

    /// Runs a command with one JSON object for each line of its output.
    fn rows(&self, host: &Host, words: &[&str]) -> Result<Vec<Value>, DemoError> {
        let text = self.run_quietly(host, words)?;
        let rows: Result<Vec<Value>, _> = text.lines().map(serde_json::from_str).collect();
        rows.map_err(|e| DemoError::new(format!("`rswarm {}` printed no JSON: {e}", words.join(" "))))
    }

    /// Returns the nodes by host name, as this manager lists them.
    fn nodes(&self, manager: &Host) -> Result<BTreeMap<String, Node>, DemoError> {
        let rows = self.rows(manager, &["node", "ls", "--format", "json"])?;
        let nodes = rows.iter().map(|row| {
            let node = Node {
                status: text(row, "Status"),
                manager: text(row, "ManagerStatus"),
            };
            (text(row, "Hostname"), node)
        });
        Ok(nodes.collect())
    }

    fn leader(&self, manager: &Host) -> Result<&Host, DemoError> {
        let nodes = self.nodes(manager)?;
        let is_leader = |h: &&Host| nodes.get(&h.name).is_some_and(|n| n.manager == "Leader");
        let found = self.hosts.all().iter().find(is_leader);
        found.ok_or_else(|| DemoError::new("the cluster has no leader"))
    }

    fn tasks(&self, manager: &Host, service: &str) -> Result<Vec<Task>, DemoError> {
        let rows = self.rows(manager, &["service", "ps", "--format", "json", service])?;
        let tasks = rows.iter().map(|row| Task {
            id: text(row, "ID"),
            node: text(row, "Node"),
            state: text(row, "CurrentState"),
            desired: text(row, "DesiredState"),
        });
        Ok(tasks.collect())
    }

    /// Returns the name and process id of each running container of a host.
    fn containers_of(&self, host: &Host) -> Result<BTreeMap<String, u64>, DemoError> {
        let rows = self.rows(host, &["ps", "--format", "json"])?;
        Ok((rows.iter())
            .filter_map(|row| Some((text(row, "Names"), row["Pid"].as_u64()?)))
            .collect())
    }

    /// Returns the name and process id of each running container of the cluster.
    fn containers(&self) -> Result<BTreeMap<String, u64>, DemoError> {
        let mut all = BTreeMap::new();
        for host in self.hosts.all() {
            all.append(&mut self.containers_of(host)?);
        }
        Ok(all)
    }

    /// Repeats a check until it counts `total`, and shows the progress.
    ///
    /// `check` gets its last count and returns the new one with a note for the progress line.
    fn wait_for(
        &self,
        what: &str,
        total: usize,
        mut check: impl FnMut(usize) -> Result<(usize, String), DemoError>,
    ) -> Result<(), DemoError> {
        let began = Instant::now();
        let mut progress = Progress::new(what, total);
        let mut count = 0;
        loop {
            self.check_interrupted()?;
            let (new_count, note) = check(count)?;
            count = new_count;
            progress.set(count, &note);
            if count >= total {
                progress.end(began.elapsed());
                return Ok(());
            }
            if began.elapsed() > STEP_TIMEOUT {
                return Err(DemoError::new(format!(
                    "only {count} of {total} {what} after {STEP_TIMEOUT:?}; {note}"
                )));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn text(row: &Value, field: &str) -> String {
    row[field].as_str().unwrap_or_default().to_owned()
}

/// Progress of a wait: a bar on a terminal; otherwise one line at the end.
struct Progress {
    what: String,
    total: usize,
    bar: Option<ProgressBar>,
}

impl Progress {
    fn new(what: &str, total: usize) -> Self {
        let bar = std::io::stdout().is_terminal().then(|| {
            let style =
                ProgressStyle::with_template("  [{bar:20}] {pos}/{len} {prefix} {elapsed} {wide_msg}");
            let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
            let bar = ProgressBar::new(total as u64).with_style(style.progress_chars("=> "));
            bar.set_prefix(what.to_owned());
            bar
        });
        Self {
            what: what.to_owned(),
            total,
            bar,
        }
    }

    fn set(&mut self, count: usize, note: &str) {
        if let Some(bar) = &self.bar {
            bar.set_position(count as u64);
            bar.set_message(note.to_owned());
            bar.tick();
        }
    }

    fn end(&self, took: Duration) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
        line(format!(
            "  {}/{} {} after {:.2} s",
            self.total,
            self.total,
            self.what,
            took.as_secs_f64()
        ));
    }
}
