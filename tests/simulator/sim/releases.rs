//! The releases of a stack with a migration, a job and a published server, beside silent daemons and a service that preempts them.

use std::time::Duration;

use manager_core::access::Sight;
use manager_core::admit::{self, atomic};
use manager_core::results::{AwaitedChange, Outcome, report};
use model::access::{Rights, Role};
use model::audit::Actor;
use model::object::{DeployRecord, DeployResult};
use model::spec::{
    Dependency, DependencyCondition, Labels, NetworkAttachment, NetworkSpec, PublishMode, RestartCondition,
    STACK_LABEL, ServiceMode, ServiceSpec, StackSpec, UpdateOrder,
};
use model::{NanoCpus, NetworkId};

use super::Report;
use super::cluster::{Cluster, NODE_CPUS};
use super::results::ResultFlaw;
use super::workload::{base, port};
use crate::invariants::check_reported_success;

const STACK: &str = "shop";
const NETWORK: &str = "shop_net";
const MIGRATION: &str = "shop_migrate";
const IMPORT: &str = "shop_import";
const WEB: &str = "shop_web";
/// A server outside the stack, whose updates have no stored result.
const SITE: &str = "site";
/// The service that takes the room of the stack.
const URGENT: &str = "urgent";
/// Number of changes between the first deploy and the last one.
const CHANGES: u32 = 5;
const TICK: Duration = Duration::from_millis(450);
/// Without faults, a release succeeds within this time. It may have to wait for the attempts of an earlier one.
const RELEASE_MAX: Duration = Duration::from_secs(180);

/// Runs the releases of one seed.
pub fn run(seed: u64, flaw: Option<ResultFlaw>) -> Report {
    let mut cluster = Cluster::new(seed);
    cluster.result_flaw = flaw;
    let file = draw_file(&mut cluster);
    let mut life = Releases {
        cluster,
        file,
        number: 0,
    };
    let outcome = life.live();
    life.cluster.into_report(outcome)
}

fn draw_file(cluster: &mut Cluster) -> StackSpec {
    let labels = Labels::from([(STACK_LABEL.to_owned(), STACK.to_owned())]);
    let service = |name: &str, image: &str| ServiceSpec {
        labels: labels.clone(),
        mode: ServiceMode::Replicated { replicas: 1 },
        ..base(name, image)
    };
    let job = |name: &str, has_job_mode: bool| {
        let mut job = service(name, "exit");
        job.task.restart.condition = RestartCondition::None;
        if has_job_mode {
            job.mode = ServiceMode::ReplicatedJob {
                completions: 1,
                max_concurrent: 1,
            };
        }
        job
    };
    let rng = &mut cluster.rng;
    let mut web = service(WEB, "a");
    web.mode = (rng.pick(&[Some(1), Some(2), Some(2), None]).flatten())
        .map_or(ServiceMode::Global, |replicas| ServiceMode::Replicated {
            replicas,
        });
    web.update.monitor = Some(Duration::from_secs(1));
    if rng.percent(50) {
        web.update.order = UpdateOrder::StartFirst;
    }
    if rng.percent(75) {
        web.endpoint.ports = vec![port(8080, PublishMode::Ingress)];
    }
    web.task.networks = vec![NetworkAttachment {
        encrypted: false,
        network: NetworkId::NIL,
        name: NETWORK.into(),
        aliases: Vec::new(),
        address: None,
        address6: None,
    }];
    web.task.depends_on = vec![Dependency {
        service: MIGRATION.into(),
        condition: DependencyCondition::Completed,
        ..Dependency::default()
    }];
    let mut services = vec![job(MIGRATION, rng.percent(40)), web];
    services.extend(rng.percent(40).then(|| job(IMPORT, true)));
    StackSpec {
        namespace: STACK.into(),
        networks: vec![NetworkSpec {
            name: NETWORK.into(),
            labels,
            ..NetworkSpec::default()
        }],
        services,
        ..StackSpec::default()
    }
}

struct Releases {
    cluster: Cluster,
    /// The stack file, as its user has last edited it.
    file: StackSpec,
    /// Counts the edits of the file.
    number: u32,
}

impl Releases {
    fn live(&mut self) -> Result<(), String> {
        let nodes = 2 + self.cluster.rng.below(3);
        let managers = self.cluster.rng.pick(&[1, 3]).unwrap_or(1);
        self.cluster.begin_with(nodes, managers)?;
        self.create_site()?;
        self.release_without_faults()?;
        // These faults also fail a good release now and then, so some lives do without them.
        self.cluster.faults = self.cluster.rng.percent(50);
        for _ in 0..CHANGES {
            self.disturb()?;
            // A user may give up early, or outwait a silent node.
            let patience = self.cluster.rng.pick(&[4, 30, 30, 30, 30, 140]).unwrap_or(0);
            if self.cluster.rng.percent(15) {
                self.update_site(Duration::from_secs(patience))?;
            } else {
                self.change()?;
                self.wait(Duration::from_secs(patience))?;
            }
            if self.cluster.rng.percent(70) {
                self.cluster.end_faults();
            }
        }
        if self.cluster.results.has_taken_over {
            let kind = "deploys beside unfinished services";
            self.cluster.note(kind, kind.into());
        }
        self.cluster.faults = false;
        self.cluster.end_faults();
        self.cluster.advance(Duration::from_secs(4))?;
        self.remove_urgent()?;
        self.release_without_faults()
    }

    /// A result that never says "succeeded" would keep the invariant too.
    fn release_without_faults(&mut self) -> Result<(), String> {
        self.edit(&[MIGRATION, IMPORT, WEB], false);
        self.deploy(false)?;
        self.wait(RELEASE_MAX)?;
        match self.last_result() {
            Some(record) if record.result == DeployResult::Succeeded => Ok(()),
            other => Err(format!(
                "converges (I48): a good release without faults has not succeeded: {other:?}"
            )),
        }
    }

    fn last_result(&self) -> Option<&DeployRecord> {
        self.cluster.state.stack(STACK)?.results.last()
    }

    /// Lets time pass until the newest revision has a result, and no way back is due.
    fn wait(&mut self, limit: Duration) -> Result<(), String> {
        let end = self.cluster.now + limit;
        while self.cluster.now < end {
            self.tick()?;
            let ended = self
                .last_result()
                .filter(|r| r.result != DeployResult::Running && !r.may_go_back);
            if let Some(result) = ended.map(|record| record.result.as_str()) {
                self.cluster
                    .note(result, format!("the newest revision: {result}"));
                break;
            }
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), String> {
        if self.cluster.faults && self.cluster.rng.percent(2) {
            self.cluster.fault();
        }
        self.cluster.tick(TICK)
    }

    fn create_site(&mut self) -> Result<(), String> {
        let (cluster, mut spec) = (&mut self.cluster, base(SITE, "a"));
        spec.mode = ServiceMode::Replicated { replicas: 1 };
        spec.endpoint.ports = vec![port(8081, PublishMode::Ingress)];
        spec.update.monitor = Some(Duration::from_secs(1));
        let now = cluster.managers.log_now(cluster.now);
        let made = admit::create_service(&cluster.state, spec, now, &mut cluster.rng);
        cluster.ask("services created", made)
    }

    /// Updates the site, and asks the leader for the result as a command does.
    fn update_site(&mut self, limit: Duration) -> Result<(), String> {
        let site = |cluster: &Cluster| cluster.state.services().find(|s| s.spec.name == SITE).cloned();
        let old = site(&self.cluster).ok_or("the site is gone")?;
        let mut spec = (*old.spec).clone();
        self.number += 1;
        spec.task.container.env = vec![format!("RELEASE={}", self.number)];
        let since = self.cluster.managers.log_now(self.cluster.now);
        let made = admit::update_service(&self.cluster.state, SITE, None, spec, since);
        self.cluster.ask("services updated", made)?;
        // The request may have been lost.
        let Some(new) = site(&self.cluster).filter(|new| new.spec_version > old.spec_version) else {
            return Ok(());
        };
        let change = AwaitedChange {
            services: vec![SITE.to_owned()],
            since,
            ..AwaitedChange::default()
        };
        let (end, rights) = (self.cluster.now + limit, Rights::everywhere(Role::Admin));
        while self.cluster.now < end {
            self.tick()?;
            if self.cluster.managers.lead.is_none() {
                continue;
            }
            let now = self.cluster.managers.log_now(self.cluster.now);
            let outcome = report(Sight::new(&self.cluster.state, &rights), &change, now).outcome;
            if outcome == Outcome::Succeeded {
                let kind = "updates reported as successes";
                self.cluster.note(kind, kind.into());
                return check_reported_success(&self.cluster, &new);
            }
            if outcome != Outcome::Running {
                break;
            }
        }
        Ok(())
    }

    /// Silences a daemon, or lets the urgent service come or go.
    fn disturb(&mut self) -> Result<(), String> {
        let cluster = &mut self.cluster;
        match cluster.rng.below(10) {
            0..=3 => {
                let node = cluster.rng.pick(&Vec::from_iter(cluster.hosts.keys().copied()));
                let time = Duration::from_secs(5 + cluster.rng.below(150));
                if let Some(host) = node.and_then(|id| cluster.hosts.get_mut(&id)) {
                    host.daemon_ends = Some((time, cluster.rng.percent(30)));
                }
                // The leader may or may not have noticed the silence when the change comes.
                let head_start = Duration::from_millis(cluster.rng.below(6_000));
                cluster.advance(head_start)
            }
            4 | 5 if cluster.state.services().all(|s| s.spec.name != URGENT) => {
                let mut spec = base(URGENT, "a");
                let replicas =
                    u32::try_from(cluster.hosts.len()).unwrap_or(1) - u32::from(cluster.rng.percent(60));
                spec.mode = ServiceMode::Replicated { replicas };
                spec.task.resources.reservations.cpu = NanoCpus(NODE_CPUS);
                spec.task.priority = 90;
                let now = cluster.managers.log_now(cluster.now);
                let made = admit::create_service(&cluster.state, spec, now, &mut cluster.rng);
                cluster.ask("urgent services", made)
            }
            _ => self.remove_urgent(),
        }
    }

    fn remove_urgent(&mut self) -> Result<(), String> {
        if self.cluster.state.services().all(|s| s.spec.name != URGENT) {
            return Ok(());
        }
        let gone = admit::remove_services(&self.cluster.state, &[URGENT.into()]);
        self.cluster.ask("services removed", gone)
    }

    fn change(&mut self) -> Result<(), String> {
        let (kind, names): (_, &[&str]) = match self.cluster.rng.below(10) {
            0 => {
                let cluster = &mut self.cluster;
                let now = cluster.managers.log_now(cluster.now);
                let back = admit::rollback_stack(&cluster.state, STACK, None, now, &mut cluster.rng);
                return cluster.ask("stacks rolled back", back);
            }
            1..=3 => ("new migrations alone", &[MIGRATION]),
            4..=6 => ("new servers alone", &[WEB]),
            _ => ("whole releases", &[MIGRATION, IMPORT, WEB]),
        };
        self.cluster.note(kind, kind.into());
        self.edit(names, true);
        let is_atomic = self.cluster.rng.percent(40);
        self.deploy(is_atomic)
    }

    /// Gives services a new version, and the server sometimes other replicas. A job may work for longer than the watch of a new task.
    fn edit(&mut self, names: &[&str], may_fail: bool) {
        self.number += 1;
        let rng = &mut self.cluster.rng;
        for service in self
            .file
            .services
            .iter_mut()
            .filter(|s| names.contains(&s.name.as_str()))
        {
            let (container, is_server) = (&mut service.task.container, service.name == WEB);
            let image = match (may_fail && rng.percent(20), is_server) {
                (true, true) => rng.pick(&["crash", "missing"]).unwrap_or_default(),
                (true, false) => "crash",
                (false, true) => "a",
                (false, false) => "exit",
            };
            let work = rng
                .pick(&[0, 0, 9])
                .filter(|_| may_fail && !is_server)
                .unwrap_or(0);
            if let ServiceMode::Replicated { replicas } = &mut service.mode
                && is_server
                && rng.percent(30)
            {
                *replicas = rng.pick(&[1, 2, 3]).unwrap_or(1);
            }
            container.image = image.into();
            container.env = vec![format!("RELEASE={}", self.number), format!("WORKS_FOR={work}")];
        }
    }

    fn deploy(&mut self, is_atomic: bool) -> Result<(), String> {
        let cluster = &mut self.cluster;
        let now = cluster.managers.log_now(cluster.now);
        let made = admit::deploy_stack(&cluster.state, self.file.clone(), true, now, &mut cluster.rng);
        if !is_atomic {
            return cluster.ask("stacks deployed", made);
        }
        let limit = cluster
            .rng
            .percent(50)
            .then(|| Duration::from_secs(5 + cluster.rng.below(25)));
        let armed = made.map(|made| atomic::arm(made, &Actor::default(), limit));
        cluster.ask("atomic deploys", armed)
    }
}
