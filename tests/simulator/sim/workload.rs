//! Random requests of users. They create, change, scale, roll back and remove services, drain nodes, and deploy stacks.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use manager_core::admit::{Steer, Switch};
use manager_core::{Action, Admitted, Refusal, RefusalKind, admit};
use model::NanoCpus;
use model::object::{Availability, Drain, Node, NodeState, Object, Service, StackPoint, Task, UpdateState};
use model::spec::{
    Companion, CompanionRole, Concurrency, Dependency, DependencyCondition, FailureAction, FileTarget,
    Healthcheck, Mount, MountKind, NetProbe, NetworkAttachment, NetworkSpec, OnDisconnect, Placement,
    PlacementStrategy, PortSpec, PublishMode, Rebalance, RestartCondition, Route, RouteTls, STACK_LABEL,
    Schedule, SecretRef, SecretSpec, ServiceMode, ServiceSpec, StackSpec, Starts, TaskSpec, UpdateOrder,
};
use model::task_state::DesiredState;
use model::{NetworkId, SecretId, ServiceId};

use super::Plant;
use super::cluster::Cluster;
use super::log::Source;
use super::operator;

/// Maximum number of services at the same time.
const SERVICES_MAX: usize = 4;
/// Maximum number of replicas of one service. Four services with this number of replicas fit on one node.
const REPLICAS_MAX: u64 = 4;

impl Cluster {
    /// Sends one random request of a user to the leader.
    ///
    /// # Errors
    /// A property that does not hold.
    pub(super) fn work(&mut self) -> Result<(), String> {
        if self.quiet {
            return Ok(());
        }
        if self.managers.lead.is_none() {
            self.note(
                "requests without a leader",
                "nobody leads: a request is refused".into(),
            );
            return Ok(());
        }
        let now = self.managers.log_now(self.now);
        let services: Vec<_> = self.state.services().cloned().collect();
        let some = self.rng.pick(&services);
        let is_stack_removed = self.state.stacks().any(|stack| stack.removed_at().is_some());
        let choice = self.rng.below(28);
        match (choice, some) {
            (20, Some(s)) => {
                let run = admit::run_job(&self.state, &s.spec.name, now);
                self.ask("jobs run by hand", run)
            }
            (0..=3, _) if services.len() < SERVICES_MAX => self.create(),
            (4..=8, Some(s)) => self.update(&s),
            (9..=11, Some(s)) => {
                let replicas = u32::try_from(self.rng.below(REPLICAS_MAX + 1)).unwrap_or(1);
                self.disturbed_by(s.id);
                let scaled = admit::scale_services(&self.state, &[(s.spec.name.clone(), replicas)]);
                let scaled = scaled.map(|admitted| self.as_docker_scales(admitted, &s));
                self.ask("scales", scaled)
            }
            (12, Some(s)) => {
                self.disturbed_by(s.id);
                let known: Vec<u64> = s.history.iter().map(|r| r.number).collect();
                let to = self.rng.pick(&known).filter(|_| self.rng.percent(50));
                let back = admit::rollback_service(&self.state, &s.spec.name, None, to, now);
                self.ask("rollbacks asked", back)
            }
            (13, Some(s)) => {
                let gone = admit::remove_services(&self.state, std::slice::from_ref(&s.spec.name));
                self.ask("services removed", gone)
            }
            (14..=16, _) => self.change_node(),
            (17, _) if services.len() < SERVICES_MAX && (is_stack_removed || self.rng.percent(30)) => {
                self.roll_stack_back()
            }
            (17, _) => {
                let gone = admit::remove_stacks(&self.state, &["shop".into()]);
                self.ask("stacks removed", gone)
            }
            (18..=19, _) if services.len() < SERVICES_MAX => {
                let image = self.image();
                self.disturbed();
                let six = self.six();
                let mut wanted = stack(&image, six);
                wanted.secrets[0].data = self.rng.below(3).to_string().into();
                let made = admit::deploy_stack(&self.state, wanted, true, now, &mut self.rng);
                let kind = match six {
                    Six::None => "stacks deployed",
                    Six::Chosen => "stacks with IPv6 deployed",
                    Six::Asked => "stacks with an IPv6 address deployed",
                };
                self.ask(kind, made)
            }
            (21..=24, Some(s)) if s.is_between_specs() => self.steer(&s),
            (21, Some(s)) => self.rebalance(&s),
            (22, _) => self.reset_volume(),
            (23, Some(s)) if !s.spec.mode.is_job() => self.change_routes(&s),
            (25, Some(s)) => self.switch(&[s], Switch::Stop),
            (26, Some(s)) if self.rng.percent(30) => self.switch(&[s], Switch::Restart),
            (26, Some(_)) => self.switch(&services, Switch::Start),
            (27, _) => self.up_again(),
            _ => Ok(()),
        }
    }

    pub(super) fn switch(&mut self, services: &[Arc<Service>], switch: Switch) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        self.disturbed();
        let names = Vec::from_iter(services.iter().map(|s| s.spec.name.clone()));
        let kind = match switch {
            Switch::Stop | Switch::DropFiles => "services stopped",
            Switch::Start => "services started",
            Switch::Restart | Switch::RestartAlone => "services restarted",
        };
        let made = admit::switch_services(&self.state, &names, switch, now);
        self.ask_to_switch(kind, made, services.iter().map(|s| s.id), switch)
    }

    /// Sends a request that stops or starts services, and notes the command if it reaches the log.
    fn ask_to_switch(
        &mut self,
        kind: &'static str,
        answer: Result<Admitted, Refusal>,
        services: impl Iterator<Item = ServiceId>,
        switch: Switch,
    ) -> Result<(), String> {
        let last = self.state.index();
        self.ask(kind, answer)?;
        let is_written = self.acked.values().any(|index| *index > last);
        for id in services.filter(|_| is_written) {
            self.commands.switched.insert(id);
            if switch == Switch::Stop {
                self.commands.stopped.insert(id);
            } else {
                self.commands.stopped.remove(&id);
            }
        }
        Ok(())
    }

    /// Deploys the services of the stack as they are, with an `up` that starts what is stopped or has ended.
    fn up_again(&mut self) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        let mut wanted = stack("a", self.six());
        let own = self.state.services().filter(|s| s.spec.name.starts_with("shop_"));
        let ids: Vec<ServiceId>;
        (ids, wanted.services) = own.map(|s| (s.id, (*s.spec).clone())).unzip();
        if wanted.services.is_empty() {
            return Ok(());
        }
        // Files refer to secrets by name.
        let used = (wanted.services.iter_mut()).flat_map(|s| s.task.secrets_mut());
        used.for_each(|secret| secret.id = SecretId::NIL);
        wanted.secrets[0].data = self.rng.below(3).to_string().into();
        wanted.starts = Some(Starts {
            started: wanted.services.iter().map(|s| s.name.clone()).collect(),
            ..Starts::default()
        });
        self.disturbed();
        let made = admit::deploy_stack(&self.state, wanted, true, now, &mut self.rng);
        self.ask_to_switch("stacks started again", made, ids.into_iter(), Switch::Start)
    }

    /// Gives a service a route or takes it away. Services compete for two hosts, and those of the stack name its secret.
    fn change_routes(&mut self, service: &Service) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        let mut spec = (*service.spec).clone();
        if spec.routes.pop().is_none() {
            let secret = service.spec.task.secrets().next();
            spec.routes.push(Route {
                host: format!("h{}.test", service.id.0 % 2),
                port: 80,
                tls: secret.map_or(RouteTls::Off, |secret| RouteTls::Secret(secret.name.clone())),
                ..Route::default()
            });
        }
        let made = admit::update_service(&self.state, &service.spec.name, None, spec, now);
        self.ask("routes changed", made)
    }

    /// Returns the stack to its previous revision, or to any other one. The stack may be a removed one.
    fn roll_stack_back(&mut self) -> Result<(), String> {
        let Some(stack) = self.state.stack("shop").cloned() else {
            return Ok(());
        };
        let now = self.managers.log_now(self.now);
        self.disturbed();
        let known: Vec<_> = stack
            .history
            .iter()
            .map(|r| StackPoint::Revision(r.number))
            .collect();
        let to = self.rng.pick(&known).filter(|_| self.rng.percent(50));
        let back = admit::rollback_stack(&self.state, "shop", to, now, &mut self.rng);
        let kind = match stack.removed_at() {
            Some(_) => "stacks brought back",
            None => "stacks rolled back",
        };
        self.ask(kind, back)
    }

    /// For the planted bugs [`Plant::ScaleResumes`] and [`Plant::ScaleOverwrites`], changes the same fields as Docker
    /// when a service is scaled.
    fn as_docker_scales(&self, mut admitted: Admitted, before: &Service) -> Admitted {
        for action in &mut admitted.txn.actions {
            if let Action::Put(Object::Service(service)) = action {
                let service = Arc::make_mut(service);
                match self.plant {
                    Some(Plant::ScaleResumes) => service.update = None,
                    Some(Plant::ScaleOverwrites) => service.previous_spec = Some(before.spec.clone()),
                    Some(_) | None => {}
                }
            }
        }
        admitted
    }

    fn steer(&mut self, service: &Service) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        self.disturbed_by(service.id);
        let all = [Steer::Pause, Steer::Resume, Steer::Promote, Steer::Abort];
        let steer = self.rng.pick(&all).unwrap_or(Steer::Resume);
        let kind = match steer {
            Steer::Pause => "rollouts paused",
            Steer::Resume => "rollouts resumed",
            Steer::Promote => "rollouts promoted",
            Steer::Abort => "rollouts aborted",
            Steer::IgnoreBudget => "budgets ignored",
        };
        let made = admit::steer_rollout(&self.state, &service.spec.name, None, steer, now);
        self.ask(kind, made)
    }

    pub(super) fn ask(
        &mut self,
        kind: &'static str,
        answer: Result<Admitted, Refusal>,
    ) -> Result<(), String> {
        match answer {
            Ok(admitted) => {
                self.note(kind, kind.into());
                self.commit(Source::Admit, admitted.txn)?;
            }
            Err(refusal) => {
                let named = refusal.kind() != RefusalKind::Conflict && !refusal.to_string().is_empty();
                if !named {
                    return Err(format!(
                        "the managers rejected a request without a reason: {refusal}"
                    ));
                }
                self.note("requests refused", format!("{kind} refused: {refusal}"));
            }
        }
        Ok(())
    }

    fn image(&mut self) -> String {
        let kinds = ["a", "b", "c", "d", "missing", "crash", "exit"];
        if self.rng.percent(4) {
            return "unready".into();
        }
        self.rng.pick(&kinds).unwrap_or("a").to_owned()
    }

    /// The IPv6 setting of the stack's network. If the network exists already, its setting is kept.
    fn six(&mut self) -> Six {
        let there = self.state.networks().find(|n| n.spec.name == "shop_net");
        let Some(there) = there else {
            let kinds = [Six::None, Six::Chosen, Six::Asked];
            return self.rng.pick(&kinds).unwrap_or(Six::None);
        };
        match (
            there.spec.ipv6,
            there.subnets.iter().any(|s| s.to_string() == SIX),
        ) {
            (false, _) => Six::None,
            (true, false) => Six::Chosen,
            (true, true) => Six::Asked,
        }
    }

    fn create(&mut self) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        let image = self.image();
        let number = self.rng.below(6);
        let mut spec = base(&format!("s{number}"), &image);
        spec.mode = ServiceMode::Replicated {
            replicas: u32::try_from(self.rng.below(REPLICAS_MAX + 1)).unwrap_or(1),
        };
        match self.rng.below(11) {
            8..=10 => self.job(&mut spec),
            0 => spec.mode = ServiceMode::Global,
            1 => {
                spec.mode = ServiceMode::Global;
                spec.endpoint.ports = vec![port(9000, PublishMode::Host)];
            }
            2 => spec.endpoint.ports = vec![port(8080, PublishMode::Ingress)],
            3 => spec.endpoint.ports = vec![port(0, PublishMode::Ingress)],
            _ => {}
        }
        let restart = &mut spec.task.restart;
        restart.delay = Duration::from_secs(self.rng.below(6));
        restart.max_attempts = self.rng.below(4);
        restart.window = Duration::from_secs(self.rng.below(3) * 10);
        if self.rng.percent(30) {
            restart.max_delay = restart.delay + Duration::from_secs(self.rng.below(10));
            restart.reset_after = Duration::from_secs(1 + self.rng.below(20));
        }
        let conditions = [
            RestartCondition::Any,
            RestartCondition::Any,
            RestartCondition::OnFailure,
            RestartCondition::None,
        ];
        restart.condition = self.rng.pick(&conditions).unwrap_or_default();
        if spec.mode.is_job() && restart.condition == RestartCondition::Any {
            restart.condition = RestartCondition::OnFailure;
        }
        spec.task.on_disconnect = self.on_disconnect();
        if self.rng.percent(25) {
            spec.task.container.readiness = Some(Healthcheck {
                net: Some(NetProbe::Tcp { port: 80 }),
                ..Healthcheck::default()
            });
        }
        if self.rng.percent(15) {
            spec.task.placement.max_replicas_per_node = u32::try_from(1 + self.rng.below(2)).unwrap_or(1);
        }
        self.place(&mut spec);
        self.rollout_knobs(&mut spec);
        self.depend(&mut spec);
        self.mount(&mut spec);
        if spec.name.ends_with(['1', '4', '7']) {
            give_to_companions(&mut spec.task);
        }
        // One name in six has the life of Compose.
        spec.task.available_at_start = number == 5;
        let waits = !spec.task.depends_on.is_empty();
        let kind = match (spec.mode.is_job(), spec.schedule.is_some()) {
            (false, _) if waits => "dependents created",
            (false, _) => "services created",
            (true, false) => "jobs created",
            (true, true) => "schedules created",
        };
        let made = admit::create_service(&self.state, spec, now, &mut self.rng);
        self.ask(kind, made)
    }

    /// Makes the service a job, and gives half of the jobs a schedule. Runs of a job never overlap, because the
    /// invariants could not find mistakes if a slot may have several processes.
    fn job(&mut self, spec: &mut ServiceSpec) {
        let number = |n| u32::try_from(n).unwrap_or(1);
        spec.mode = match self.rng.below(3) {
            0 => ServiceMode::GlobalJob,
            _ => ServiceMode::ReplicatedJob {
                completions: number(self.rng.below(REPLICAS_MAX + 1)),
                max_concurrent: number(self.rng.below(4)),
            },
        };
        if self.rng.percent(60) {
            spec.task.container.image = "exit".into();
        }
        if self.rng.percent(50) {
            let rules = [Concurrency::Forbid, Concurrency::Replace];
            spec.schedule = Some(Schedule {
                cron: "*/9 * * * * *".into(),
                concurrency: self.rng.pick(&rules).unwrap_or_default(),
                history: number(1 + self.rng.below(4)),
                starting_deadline: Duration::from_secs(self.rng.below(2) * 5),
                ..Schedule::default()
            });
        }
    }

    /// Sets a random placement strategy, affinity, generic resources and priority.
    fn place(&mut self, spec: &mut ServiceSpec) {
        let exclusive = spec.is_exclusive(&spec.task);
        let task = &mut spec.task;
        if self.rng.percent(30) {
            task.placement.strategy = PlacementStrategy::Binpack;
        } else if self.rng.percent(40) && spec.mode.as_str() == "replicated" && !exclusive {
            spec.rebalance = Rebalance::OnJoin;
        }
        if self.rng.percent(30) {
            task.resources
                .reservations
                .generic
                .insert("gpu".into(), 1 + self.rng.below(2));
        }
        if self.rng.percent(15) {
            let other = self.rng.below(6);
            let operator = if self.rng.percent(50) { "==" } else { "!=" };
            if !spec.name.ends_with(&other.to_string()) {
                task.placement.affinity = vec![format!("service{operator}s{other}")];
            }
        }
        if self.rng.percent(30) {
            task.priority = u32::try_from((1 + self.rng.below(3)) * 30).unwrap_or(0);
            // Preempted services may have fewer running tasks.
            self.disturbed();
        }
    }

    /// Gives some services a volume: one that other services may have too, or one for each slot.
    fn mount(&mut self, spec: &mut ServiceSpec) {
        if spec.mode.is_global() || !self.rng.percent(30) {
            return;
        }
        let name = match self.rng.below(3) {
            0 => format!("{}-{{{{.Task.Slot}}}}", spec.name),
            number => format!("data{number}"),
        };
        spec.task.container.mounts.push(Mount {
            kind: MountKind::Volume {
                name,
                no_copy: false,
                subpath: String::new(),
                driver: String::new(),
                options: Default::default(),
                labels: Default::default(),
            },
            target: "/data".into(),
            read_only: false,
        });
        self.note("volumes mounted", format!("{} mounts a volume", spec.name));
    }

    /// Gives up the data of a random volume. The managers refuse this while a task uses the volume.
    fn reset_volume(&mut self) -> Result<(), String> {
        let names: Vec<String> = self.state.volumes().map(|v| v.name.clone()).collect();
        let Some(name) = self.rng.pick(&names) else {
            return Ok(());
        };
        self.ask("volumes reset", admit::rehome_volume(&self.state, &name, None))
    }

    /// Adds random dependencies. The managers reject some of them, because they would form a circle.
    fn depend(&mut self, spec: &mut ServiceSpec) {
        let others: Vec<Arc<Service>> = self.state.services().cloned().collect();
        for _ in 0..self.rng.below(3) {
            let Some(other) = self.rng.pick(&others).filter(|_| self.rng.percent(40)) else {
                continue;
            };
            let condition = match self.rng.below(3) {
                0 => DependencyCondition::Started,
                _ if other.spec.mode.is_job() => DependencyCondition::Completed,
                _ => DependencyCondition::Healthy,
            };
            let service = other.spec.name.clone();
            if spec.task.depends_on.iter().all(|d| d.service != service) {
                spec.task.depends_on.push(Dependency {
                    service,
                    condition,
                    optional: self.rng.percent(30),
                    // Derived from the ID, so that the seeds keep their random numbers.
                    restart: other.id.0 % 2 == 0,
                });
            }
        }
    }

    fn on_disconnect(&mut self) -> OnDisconnect {
        let after = |s| OnDisconnect::StopAfter(Duration::from_secs(s));
        let rules = [
            OnDisconnect::Keep,
            OnDisconnect::Keep,
            after(10),
            after(14),
            after(25),
        ];
        self.rng.pick(&rules).unwrap_or_default()
    }

    /// Creates healthy services at the beginning of a quiet run, before any fault happens.
    ///
    /// # Errors
    /// A property that does not hold, or a service that does not start.
    pub(super) fn begin_quietly(&mut self) -> Result<(), String> {
        for number in 0..1 + self.rng.below(3) {
            let mut spec = base(&format!("s{number}"), "a");
            if self.rng.percent(30) {
                spec.mode = ServiceMode::Global;
            } else {
                spec.mode = ServiceMode::Replicated {
                    replicas: u32::try_from(1 + self.rng.below(REPLICAS_MAX)).unwrap_or(1),
                };
            }
            // Longer than any time without a leader in this simulation.
            let rules = [
                OnDisconnect::Keep,
                OnDisconnect::StopAfter(Duration::from_secs(600)),
            ];
            spec.task.on_disconnect = self.rng.pick(&rules).unwrap_or_default();
            let now = self.managers.log_now(self.now);
            let made = admit::create_service(&self.state, spec, now, &mut self.rng);
            self.ask("services created", made)?;
        }
        self.advance(Duration::from_secs(20))?;
        self.untouched = self.state.tasks().map(|t| t.id).collect();
        match self.wrong() {
            Some(what) => Err(format!(
                "before the first fault, the services of the run did not start: {what}"
            )),
            None => Ok(()),
        }
    }

    fn rollout_knobs(&mut self, spec: &mut ServiceSpec) {
        if spec.mode.is_job() {
            return;
        }
        let actions = [
            FailureAction::Pause,
            FailureAction::Rollback,
            FailureAction::Continue,
        ];
        let orders = [
            UpdateOrder::StopFirst,
            UpdateOrder::StopFirst,
            UpdateOrder::StartFirst,
        ];
        for config in [&mut spec.update, &mut spec.rollback] {
            config.parallelism = u32::try_from(self.rng.below(3)).unwrap_or(1);
            config.delay = Duration::from_secs(self.rng.below(3));
            // A third of the services leave the time to the default.
            config.monitor = Some(self.rng.below(6))
                .filter(|s| *s < 4)
                .map(Duration::from_secs);
            config.order = self.rng.pick(&orders).unwrap_or_default();
            let deadlines = [
                Duration::ZERO,
                Duration::from_secs(600),
                Duration::from_secs(1 + self.rng.below(30)),
            ];
            config.progress_deadline = self.rng.pick(&deadlines).unwrap_or_default();
        }
        spec.update.canary = if self.rng.percent(25) {
            1 + u32::try_from(self.rng.below(2)).unwrap_or(0)
        } else {
            0
        };
        spec.update.failure_action = self.rng.pick(&actions).unwrap_or_default();
        spec.update.max_failure_ratio = if self.rng.percent(30) { 0.5 } else { 0.0 };
    }

    fn update(&mut self, service: &Service) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        let mut spec = (*service.spec).clone();
        match self.rng.below(9) {
            8 => spec.task.on_disconnect = self.on_disconnect(),
            0 => spec.task.force_update += 1,
            1 => spec.task.resources.reservations.cpu = NanoCpus((1 + self.rng.below(2)) * 100_000_000),
            2 => self.rollout_knobs(&mut spec),
            3 => spec.task.placement.constraints = vec!["node.labels.disk==ssd".into()],
            _ => spec.task.container.image = self.image(),
        }
        let higher = |s: &Arc<Service>| s.spec.task.priority > spec.task.priority;
        // Tasks that must leave a node stop at the deadline, whatever else happens.
        let deadline = |n: &Arc<Node>| n.spec.drain.is_some_and(|d| d.deadline.is_some());
        let safe = !self.state.services().any(higher) && !self.state.nodes().any(deadline);
        let well = safe && self.is_well(service) && spec.task != service.spec.task;
        let (id, name) = (service.id, spec.name.clone());
        self.disturbed_by(id);
        let moved = spec.task.placement != service.spec.task.placement;
        let forced = spec.task.force_update;
        let made = admit::update_service(&self.state, &name, None, spec, now);
        if well && !moved && made.is_ok() {
            self.note(
                "updates of healthy services",
                format!("update of {name}, which is well"),
            );
            self.healthy_updates.insert(id, forced);
        }
        self.ask("services updated", made)?;
        // The request may have been lost.
        if let (Some(forced), Some(service)) = (self.healthy_updates.get_mut(&id), self.state.service(id)) {
            *forced = service.spec.task.force_update;
        }
        Ok(())
    }

    /// Whether every slot of a replicated service has a running task with the wanted spec, and the service has no
    /// active rollout.
    pub(super) fn is_well(&self, service: &Service) -> bool {
        let ServiceMode::Replicated { replicas } = service.spec.mode else {
            return false;
        };
        let idle = !service.update.as_ref().is_some_and(|u| u.state.is_active());
        let running = self
            .state
            .tasks_of_service(service.id)
            .filter(|t| t.is_ready() && t.desired == DesiredState::Running)
            .count();
        idle && !service.is_stopped && running == replicas as usize && self.dirty.is_empty()
    }

    /// Activates, pauses or drains a random node, or changes its labels.
    fn change_node(&mut self) -> Result<(), String> {
        let nodes: Vec<_> = self
            .state
            .nodes()
            .filter(|n| self.hosts.contains_key(&n.id))
            .cloned()
            .collect();
        let Some(node) = self.rng.pick(&nodes) else {
            return Ok(());
        };
        let now = self.managers.log_now(self.now);
        let mut spec = node.spec.clone();
        if self.rng.percent(15) {
            let had = spec.labels.remove("disk").is_some();
            if !had {
                spec.labels.insert("disk".into(), "ssd".into());
            }
            self.healthy_updates.clear();
            self.begin_moves();
            let made = admit::update_node(
                &self.state,
                &node.id.to_string(),
                None,
                spec,
                &Default::default(),
                now,
            );
            return self.ask("nodes relabelled", made);
        }
        let choices = [
            Availability::Active,
            Availability::Active,
            Availability::Pause,
            Availability::Drain,
        ];
        spec.availability = self.rng.pick(&choices).unwrap_or_default();
        spec.drain = None;
        let kind = match spec.availability {
            Availability::Active => "nodes activated",
            Availability::Pause => "nodes paused",
            Availability::Drain => {
                let (kind, drain) = self.how_to_drain();
                spec.drain = drain;
                kind
            }
        };
        self.healthy_updates.clear();
        if spec.drain.is_some() {
            self.disturbed();
        } else {
            self.begin_moves();
        }
        let made = admit::update_node(
            &self.state,
            &node.id.to_string(),
            None,
            spec,
            &Default::default(),
            now,
        );
        self.ask(kind, made)
    }

    /// Chooses random drain settings. Without settings, the replacements start before the tasks of the node stop.
    pub(super) fn how_to_drain(&mut self) -> (&'static str, Option<Drain>) {
        let until = Drain {
            order: UpdateOrder::StartFirst,
            deadline: Some(Duration::from_secs(1 + self.rng.below(20))),
            deadline_at: None,
        };
        let all = [
            ("nodes drained", None),
            ("nodes drained", None),
            ("nodes drained at once", Some(Drain::default())),
            ("nodes drained in time", Some(until)),
        ];
        self.rng.pick(&all).unwrap_or_default()
    }

    fn rebalance(&mut self, service: &Service) -> Result<(), String> {
        let parallelism = u32::try_from(1 + self.rng.below(2)).unwrap_or(1);
        self.begin_moves();
        let made = admit::rebalance_service(&self.state, &service.spec.name, parallelism, false);
        let moves = made.as_ref().is_ok_and(|m| !m.txn.is_empty());
        let kind = if moves { "rebalances" } else { "rebalances of none" };
        self.commands.rebalanced.insert(service.id);
        self.ask(kind, made)?;
        let marked = |t: &Arc<Task>| t.moving > 0;
        if moves && !self.state.tasks_of_service(service.id).any(marked) {
            // No manager accepted the request.
            return Ok(());
        }
        let again = admit::rebalance_service(&self.state, &service.spec.name, parallelism, false);
        match again {
            Ok(again) if !again.txn.is_empty() => Err(format!(
                "a second rebalance of service {} moves further tasks before the first one has moved any",
                service.spec.name
            )),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Marks the healthy services before a request that moves tasks to other nodes. These services must keep all their
    /// running tasks, unless a deadline passes or a task is preempted.
    fn begin_moves(&mut self) {
        let services: Vec<_> = self.state.services().cloned().collect();
        let priorities: BTreeSet<u32> = services.iter().map(|s| s.spec.task.priority).collect();
        let deadline = |n: &Arc<Node>| n.spec.drain.is_some_and(|d| d.deadline.is_some());
        if priorities.len() > 1 || self.state.nodes().any(deadline) {
            return;
        }
        // A task on a silent node serves no clients, whatever its last report says.
        let heard = |t: &Arc<Task>| {
            let node = t.node.and_then(|id| self.state.node(id));
            node.is_some_and(|n| n.status.state == NodeState::Ready)
        };
        // A service that must not run twice stops its task first.
        let single = |s: &Service| {
            (self.state.tasks_of_service(s.id)).any(|t| operator::stops_first(&s.spec, &t.spec))
        };
        let well = (services.iter())
            .filter(|s| !single(s) && self.is_well(s) && self.state.tasks_of_service(s.id).all(heard));
        let well: Vec<_> = well.map(|s| s.id).collect();
        self.healthy_moves.extend(well);
    }

    /// A stopped service cannot start while another one has its port, so its user removes that port.
    fn give_up_taken_ports(&mut self) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        for service in Vec::from_iter(self.state.services().filter(|s| s.is_stopped).cloned()) {
            let others = self.state.services().filter(|s| s.id != service.id);
            let taken = BTreeSet::from_iter(others.flat_map(|s| &s.spec.endpoint.ports).map(|p| p.published));
            let mut spec = (*service.spec).clone();
            spec.endpoint
                .ports
                .retain(|p| p.published == 0 || !taken.contains(&p.published));
            if spec.endpoint.ports.len() < service.spec.endpoint.ports.len() {
                let made = admit::update_service(&self.state, &service.id.to_string(), None, spec, now);
                self.ask("ports given up", made)?;
            }
        }
        Ok(())
    }

    /// Corrects the mistakes of users: afterwards, all nodes accept tasks, and all services have an image that works.
    pub(super) fn repair(&mut self) -> Result<(), String> {
        self.disturbed();
        let now = self.managers.log_now(self.now);
        let nodes: Vec<_> = self
            .state
            .nodes()
            .filter(|n| self.hosts.contains_key(&n.id))
            .cloned()
            .collect();
        for node in nodes {
            let mut spec = node.spec.clone();
            spec.availability = Availability::Active;
            let made = admit::update_node(
                &self.state,
                &node.id.to_string(),
                None,
                spec,
                &Default::default(),
                now,
            );
            self.ask("nodes activated", made)?;
        }
        self.give_up_taken_ports()?;
        self.start_stopped()?;
        let services: Vec<_> = self.state.services().cloned().collect();
        for service in services {
            let mut spec = (*service.spec).clone();
            spec.task.container.image = "healed".into();
            spec.task.placement = Placement::default();
            spec.task.resources.reservations.generic.clear();
            spec.task.restart.condition = RestartCondition::Any;
            spec.task.restart.max_attempts = 0;
            if spec.mode.is_job() {
                spec.task.container.image = "exit".into();
                spec.task.restart.condition = RestartCondition::OnFailure;
                spec.schedule = None;
                // A run that a scaling to 0 has ended never completes, so the job needs a new one.
                if matches!(spec.mode, ServiceMode::ReplicatedJob { completions: 0, .. }) {
                    spec.task.force_update += 1;
                }
            } else {
                spec.autoscale = None;
                (spec.update.canary, spec.update.canary_weight) = (0, None);
                spec.update.judges_canaries = false;
                spec.update.progress_deadline = Duration::ZERO;
            }
            // The cluster would wait for missing nodes.
            let comes = |d: &Dependency| {
                let other = self.state.services().find(|s| s.spec.name == d.service);
                other.map_or(d.optional, |s| match (d.condition, &s.spec.mode) {
                    (DependencyCondition::Completed, mode) => mode.is_job(),
                    (_, ServiceMode::Replicated { replicas }) => *replicas > 0,
                    (_, mode) => !mode.is_job(),
                })
            };
            spec.task.depends_on.retain(comes);
            if service
                .spec
                .task
                .placement
                .affinity
                .iter()
                .any(|a| a.contains("!="))
            {
                // Dependencies, affinities and priorities may make a service wait forever. That is correct, so they are
                // removed.
                spec.task.depends_on.clear();
            }
            let name = service.id.to_string();
            let made = admit::update_service(&self.state, &name, None, spec, now);
            self.ask("services repaired", made)?;
            let mut tasks = self.state.tasks_of_service(service.id);
            let hangs = tasks.any(|t| t.iteration > 0 && t.is_live() && t.spec.container.image != "exit");
            drop(tasks);
            if hangs {
                let made = admit::switch_services(
                    &self.state,
                    std::slice::from_ref(&name),
                    admit::Switch::RestartAlone,
                    now,
                );
                self.ask("attempts ended", made)?;
            }
            let stands = (self.state.service(service.id)).and_then(|s| s.update.as_ref().map(|u| u.state));
            let steer = match stands {
                Some(UpdateState::Canary) => Steer::Promote,
                Some(UpdateState::Paused | UpdateState::RollbackPaused) => Steer::Resume,
                Some(_) | None => continue,
            };
            let made = admit::steer_rollout(&self.state, &name, None, steer, now);
            self.ask("rollouts repaired", made)?;
        }
        // The first start is refused if a service would wait for one that had failed.
        self.start_stopped()
    }

    fn start_stopped(&mut self) -> Result<(), String> {
        let stopped = Vec::from_iter(self.state.services().filter(|s| s.is_stopped).cloned());
        if !stopped.is_empty() {
            self.switch(&stopped, Switch::Start)?;
        }
        Ok(())
    }
}

pub(super) fn base(name: &str, image: &str) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: name.into(),
        ..ServiceSpec::default()
    };
    spec.task.container.image = image.into();
    spec.task.resources.reservations.cpu = NanoCpus(100_000_000);
    spec
}

pub(super) fn companion(role: CompanionRole) -> Companion {
    let mut own = Companion {
        name: role.as_str().into(),
        role,
        ..Companion::default()
    };
    own.container.image = "a".into();
    own
}

/// Leaves the first container without volumes, secrets and reserved CPUs, so that a rule which reads only that one breaks an invariant.
pub(super) fn give_to_companions(task: &mut TaskSpec) {
    let [mut init, mut sidecar] = [CompanionRole::Init, CompanionRole::Sidecar].map(companion);
    init.resources.reservations.cpu = std::mem::take(&mut task.resources.reservations.cpu);
    init.container.secrets = std::mem::take(&mut task.container.secrets);
    sidecar.container.mounts = std::mem::take(&mut task.container.mounts);
    task.companions = vec![init, sidecar];
}

pub(super) fn port(published: u16, mode: PublishMode) -> PortSpec {
    PortSpec {
        name: String::new(),
        protocol: Default::default(),
        target: 80,
        published,
        mode,
        host_ip: String::new(),
        proxy: false,
    }
}

/// The IPv6 setting of the stack's network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Six {
    None,
    Chosen,
    /// The user sets the subnet [`SIX`], and a fixed address for one service.
    Asked,
}

/// The IPv6 subnet that a user sets for the stack's network. It is small, so that addresses are used again.
const SIX: &str = "fd00:77::/120";

fn stack(image: &str, six: Six) -> StackSpec {
    let labels = || model::spec::Labels::from([(STACK_LABEL.to_owned(), "shop".to_owned())]);
    let services = ["web", "db"].map(|name| {
        let mut s = ServiceSpec {
            labels: labels(),
            ..base(&format!("shop_{name}"), image)
        };
        s.mode = ServiceMode::Replicated { replicas: 2 };
        if name == "web" {
            s.task.depends_on = vec![Dependency {
                service: "shop_db".into(),
                condition: DependencyCondition::Healthy,
                optional: false,
                restart: false,
            }];
        }
        s.task.networks = vec![NetworkAttachment {
            encrypted: false,
            network: NetworkId::NIL,
            name: "shop_net".into(),
            aliases: Vec::new(),
            address: None,
            address6: (name == "db" && six == Six::Asked)
                .then(|| Ipv6Addr::new(0xfd00, 0x77, 0, 0, 0, 0, 0, 0x77)),
        }];
        s.task.container.secrets = vec![SecretRef {
            variable: String::new(),
            id: SecretId::NIL,
            name: "shop_key".into(),
            target: FileTarget {
                name: "key".into(),
                uid: 0,
                gid: 0,
                mode: 0o400,
            },
        }];
        if name == "db" {
            give_to_companions(&mut s.task);
        }
        s
    });
    StackSpec {
        namespace: "shop".into(),
        networks: vec![NetworkSpec {
            name: "shop_net".into(),
            labels: labels(),
            ipv6: six != Six::None,
            // A small subnet, so that it is sometimes full.
            subnets: (Some("10.77.0.0/28").into_iter())
                .chain((six == Six::Asked).then_some(SIX))
                .filter_map(|subnet| subnet.parse().ok())
                .collect(),
            ..NetworkSpec::default()
        }],
        secrets: vec![SecretSpec {
            name: "shop_key".into(),
            labels: labels(),
            data: b"k".to_vec(),
            ..SecretSpec::default()
        }],
        services: services.into(),
        ..StackSpec::default()
    }
}
