//! The worker of one task. It repeats these steps: read the state of the container, let `agent-core` decide the next
//! step, execute the step, and report the status.

pub(super) mod attachment;
mod checks;
mod clients;
mod disk_limit;
mod earlier_files;
mod former_writers;
mod hooks;
mod image_fetch;
mod late_mounts;
mod member;
mod pod;
mod ports;
mod secrets;
mod slow_steps;
mod sockets;
mod volume_arrival;

use std::sync::Arc;
use std::time::Duration;

use agent_core::drain::{self, Clients, ConnectionDrain};
use agent_core::ended_files::loses_files;
use agent_core::health::Health;
use agent_core::hooks::{is_restart_by_policy, needs_post_start, time_before_grace};
use agent_core::listening::ports_of_service;
use agent_core::offline_restart::{OFFLINE_AFTER, OfflineRestarts};
use agent_core::outbox::{has_lost_changes, is_unconfirmed, status_time, watch_answer};
use agent_core::port_plan::PortPlan;
use agent_core::readiness::{Readiness, was_unready};
use agent_core::single::{Event, LOST_EXIT};
use agent_core::step::{RETRY, out_of_memory, restart_at, without_container};
use agent_core::{LocalTask, Seen, Step, is_unready, keeps_files, next_step, state_of};
use model::assignment::AssignmentSet;
use model::object::{Activity, ContainerStatus, QuotedText, StatusOutput, Task, TaskStatus};
use model::spec::{OnDisconnect, RestartPolicy, SecretRef};
use model::task_state::{DesiredState, TaskState};
use model::{TaskId, Timestamp};
use runtime::{ContainerState, ExitStatus, NetworkNamespace};
use tokio::sync::{mpsc, watch};

use super::container_config;
use super::context::{STAGE_LIMIT, TaskContext};
use super::described::Described;
use super::host_paths::StartProgress;
use super::stop::StopOptions;
use crate::blocking::{blocking, with_permit};
use crate::clock::{boottime, now};
use crate::container_labels::HOSTNAME_LABEL;
use crate::exposed_ports::exposed_ports;
use crate::file_servers::{self, LONG_PATIENCE};
use crate::manager_contact::ManagerAbsence;
use causes::chain;
use checks::Checks;
pub(super) use hooks::pre_stop;

/// The error of a task whose lease has ended.
const CUT_OFF: &str = "stopped, because its node could not reach a manager for too long (on-disconnect)";

/// What the managers want for one task, with all assignments of this node.
#[derive(Clone)]
pub(super) struct TaskOrder {
    /// The task as the managers want it. `None` if the managers do not know the task any more.
    pub(super) task: Option<Arc<Task>>,
    pub(super) set: Arc<AssignmentSet>,
}

impl TaskOrder {
    /// Whether the worker of task `id` must react to this order at once. `known` is the last order of the worker.
    pub(super) fn is_news_to(&self, known: &Self, id: TaskId) -> bool {
        let drain = |order: &Self| {
            let clients = (order.task.as_ref()).map(|task| {
                (
                    Clients::of(task, &order.set),
                    drain::is_routed(task, &order.set),
                    drain::blocks_visitors(task, &order.set),
                )
            });
            (order.set.held.contains(&id), clients)
        };
        let ports = |order: &Self| {
            let task = order.task.as_ref()?;
            let exposed = task.status.container.as_ref().and_then(|c| c.exposed_port);
            let declared = ports_of_service(task, &order.set).cloned();
            Some((PortPlan::of(task, &order.set, exposed), declared))
        };
        self.task != known.task || drain(self) != drain(known) || ports(self) != ports(known)
    }
}

/// An event in the container that its worker must react to.
enum ContainerEvent {
    Ended(Option<ExitStatus>),
    /// All post_start hooks succeeded, or one failed.
    PostStart(Result<(), QuotedText>),
    /// A pre_stop hook failed with this error.
    PreStopFailed(QuotedText),
}

/// Result of the preparation of a container.
enum Preparation {
    Done,
    /// The preparation failed with this error, and the task is rejected.
    Failed(String),
    /// The managers do not want the task any more.
    NotWanted,
    /// The agent is stopping, so the next agent continues with the task.
    AgentStops,
}

/// The worker of one task, or of one of its several containers.
pub(super) struct Worker {
    context: Arc<TaskContext>,
    id: TaskId,
    order: watch::Receiver<TaskOrder>,
    task: Arc<Task>,
    local: LocalTask,
    container: Option<ContainerStatus>,
    /// Whether the container that this worker has created has mounts. Without them, its start needs no volume.
    has_mounts: bool,
    /// The only TCP port that the image of that container exposes.
    exposed_port: Option<u16>,
    /// Whether that image has a `VOLUME` without a mount.
    has_unmounted_volume: bool,
    checks: Checks,
    ports: ports::PortProbes,
    sockets: sockets::TaskSockets,
    secrets: secrets::TaskSecrets,
    post_start: Option<tokio::task::AbortHandle>,
    /// Whether the container has had its post_start hooks. In Compose, a restart by the policy does not repeat them.
    is_past_post_start: bool,
    /// The error of a pre_stop hook that failed.
    pre_stop_error: Option<QuotedText>,
    /// The output of the probe or hook that has ended this run of the container.
    error_output: String,
    /// Why the task is not ready: the first failure since the task was last ready.
    not_ready: Option<QuotedText>,
    /// Whether this agent has already got a result of the readiness check.
    has_readiness_verdict: bool,
    events: (mpsc::Sender<ContainerEvent>, mpsc::Receiver<ContainerEvent>),
    /// What the task is doing at present: as a value for programs, and as a text for people.
    activity: (Activity, QuotedText),
    /// Why the task counts as failed when its program ends, even with exit code 0.
    unhealthy: Option<QuotedText>,
    /// Tells whether the agent is without a session with the managers, and since when.
    absence: watch::Receiver<ManagerAbsence>,
    /// Changes when a disk of the node breaks or is repaired.
    volume_changes: watch::Receiver<()>,
    /// Begin and end of the last long disconnection from the managers that this worker has handled.
    last_gap: Option<(Timestamp, Timestamp)>,
    /// Message for the status of the task: how often this node restarted it without a manager.
    restarts: Option<QuotedText>,
    /// The last status that this worker added to the reports.
    reported: Option<TaskStatus>,
    /// The workers of the containers of a task that has several, until all have ended.
    pod: Option<Box<pod::Pod>>,
    /// Present in each of those workers. Its `task` is a view for its container.
    seat: Option<Box<member::PodSeat>>,
}

impl Worker {
    pub(super) fn new(
        context: Arc<TaskContext>,
        id: TaskId,
        mut order: watch::Receiver<TaskOrder>,
        serving: bool,
    ) -> Self {
        let first = order.borrow_and_update().clone();
        let task = first.task.unwrap_or_else(|| unreachable_task(id));
        let local = LocalTask {
            desired: Some(task.desired),
            seen: Seen::Nothing,
            in_net: serving,
            served: serving || task.status.state == TaskState::Running,
            readiness: readiness_of(&task, serving),
            released: false,
            stopped_by_us: false,
            on_disconnect: task.spec.on_disconnect,
            away_since: None,
            overdue_since: None,
            killed_by: None,
            retry_at: None,
            drain: drain_of(&task, &first.set),
            offline: OfflineRestarts {
                policy: offline_restart_policy(&task, &first.set),
                outlives_host: task.spec.rules().has_docker_restarts && task.iteration == 0,
                ..OfflineRestarts::default()
            },
        };
        Self {
            absence: context.contact.absence(),
            volume_changes: context.volumes.changes(),
            last_gap: None,
            error_output: String::new(),
            ports: ports::PortProbes::of(&task),
            sockets: sockets::TaskSockets::of(&task),
            context,
            id,
            order,
            task,
            local,
            container: None,
            has_mounts: false,
            exposed_port: None,
            has_unmounted_volume: false,
            checks: Checks::default(),
            secrets: secrets::TaskSecrets::default(),
            post_start: None,
            is_past_post_start: false,
            pre_stop_error: None,
            not_ready: None,
            has_readiness_verdict: false,
            // Each container sends at most one event of each kind.
            events: mpsc::channel(4),
            activity: (Activity::Other, "accepted".into()),
            unhealthy: None,
            restarts: None,
            reported: None,
            pod: None,
            seat: None,
        }
    }

    pub(super) async fn run(mut self) {
        if self.is_pod() {
            self.adopt_pod().await;
        } else {
            self.adopt().await;
        }
        loop {
            // The agent stops, so no further step begins.
            if self.order.has_changed().is_err() {
                return;
            }
            self.note_absence();
            self.review_pod();
            self.review_ports();
            let next_look = self.review_sockets().await;
            self.report();
            let step = match next_step(&self.local, boottime()) {
                // Nothing is taken from a container that may still start.
                Step::Release | Step::Forget if self.pod.is_some() => Step::Wait(None),
                step => step,
            };
            match step {
                Step::Wait(until) => {
                    if !self.wait(until.into_iter().chain(next_look).min()).await {
                        return;
                    }
                }
                Step::Forget => {
                    self.forget().await;
                    return;
                }
                Step::Prepare if !self.has_room().await => self.reject_for_space(),
                Step::Prepare => {
                    let goes_on = if self.is_pod() {
                        self.prepare_pod().await
                    } else {
                        self.prepare().await
                    };
                    if !goes_on {
                        return;
                    }
                }
                Step::Start if self.is_pod() => self.local.seen = Seen::Running(Health::Starting),
                Step::Start => self.start().await,
                Step::AddEndpoint => self.serve(true).await,
                Step::DropEndpoint => self.serve(false).await,
                Step::LookAtConnections => self.look_at_connections().await,
                Step::Stop => self.stop(),
                Step::Release => self.release().await,
                Step::Restart => self.restart().await,
            }
        }
    }

    /// Reads whether the agent has a session with the managers.
    fn note_absence(&mut self) {
        let absence = *self.absence.borrow_and_update();
        if self.local.away_since.is_some() && absence.since.is_none() {
            self.reported.take_if(|status| is_unconfirmed(&self.task, status));
        }
        self.local.away_since = absence.since;
        if self.last_gap != absence.last_gap
            && let Some((since, until)) = absence.last_gap
        {
            self.local.reached(since, until);
        }
        self.last_gap = absence.last_gap;
    }

    /// Takes over the container of this task if an earlier agent created it.
    async fn adopt(&mut self) {
        let name = self.task.runtime_id();
        let over = self.task.status.state.is_terminal();
        let Some(info) = self.context.runtime.inspect(&name) else {
            self.local.seen = without_container(&self.task);
            self.local.released = over;
            if self.local.seen != Seen::Nothing {
                // The status must still show that the program has run.
                let lost = self.task.status.container.clone();
                self.container = lost.map(|lost| ContainerStatus { pid: 0, ..lost });
            }
            return;
        };
        let pid = match info.state {
            ContainerState::Running { pid } => pid,
            ContainerState::Created | ContainerState::Exited(_) => 0,
        };
        let (exposed_port, has_unmounted_volume) = self.read_image().await;
        self.container = Some(ContainerStatus {
            id: name.clone(),
            pid,
            exit_code: None,
            oom_killed: false,
            exposed_port,
            has_unmounted_volume,
            route_ports: None,
            check: self.task.check_standing(),
            has_earlier_files: self.task.has_earlier_files(),
            ..ContainerStatus::default()
        });
        // The managers take a reported container for one that has started.
        if info.state == ContainerState::Created && self.task.status.container.is_none() {
            self.container = None;
        }
        self.is_past_post_start = !needs_post_start(self.task.status.state)
            || (self.task.has_earlier_files() && is_restart_by_policy(&self.task));
        match info.state {
            // The config of this container was only in the memory of the earlier agent, so the container is created
            // again.
            ContainerState::Created if self.seat.is_some() => {}
            ContainerState::Created => {
                self.remove_unstarted(&self.task).await;
                self.local.seen = without_container(&self.task);
            }
            ContainerState::Running { .. } => {
                if self.seat.is_none()
                    && let Err(error) = self.context.network.attach(&self.task, &[]).await
                {
                    tracing::warn!(%error, task = name, "cannot restore the network of a running task");
                }
                if let Err(error) = self.grant_lease().await {
                    tracing::error!(task = name, "{error}");
                }
                let healthy = self.local.in_net;
                self.local.seen = Seen::Running(if healthy {
                    Health::Healthy
                } else {
                    Health::Starting
                });
                self.watch_end();
                self.set_activity(Activity::Other, "started");
                self.not_ready = self.reported_not_ready();
                if self.seat.is_none() && self.task.is_unhealthy() {
                    self.local.readiness.observe_health(false, boottime());
                }
                if !healthy && needs_post_start(self.task.status.state) {
                    self.begin_post_start();
                } else {
                    self.begin_checks(healthy);
                }
            }
            ContainerState::Exited(exit) => {
                self.ended(Some(exit));
                // The managers may have replaced the task while no agent ran, so they get their time to say so.
                self.local.offline.ended_at = Some(boottime() + OFFLINE_AFTER);
                self.local.released = over;
            }
        }
    }

    fn take_order(&mut self) {
        let order = self.order.borrow_and_update().clone();
        self.local.desired = order.task.as_ref().map(|t| t.desired);
        self.local
            .drain
            .hold(order.set.held.contains(&self.id), boottime());
        self.local.drain.grace = (order.task.as_deref()).map_or(Duration::ZERO, drain::grace);
        if let Some(task) = order.task {
            self.local.drain.note_clients(&task, &order.set);
            self.local.offline.policy = offline_restart_policy(&task, &order.set);
            // The earlier agent reported the task as unready, but this agent has no own verdict yet.
            if was_unready(&task) && !self.has_readiness_verdict {
                self.local.readiness = Readiness::unproven();
                self.not_ready = Some(task.status.quoted_message());
            }
            if has_lost_changes(&self.task, &task) {
                self.reported = None;
            }
            let is_hurried = self.local.seen == Seen::Stopping && task.stop_grace != self.task.stop_grace;
            self.task = task;
            if is_hurried {
                self.stop();
            }
        }
    }

    /// Waits for new assignments, an event in the container, or the time `until`. Returns `false` if the agent is
    /// stopping.
    async fn wait(&mut self, until: Option<model::Timestamp>) -> bool {
        let pause = until.map(|t| t.since(boottime()));
        let sleep = async {
            match pause {
                Some(pause) => tokio::time::sleep(pause).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            changed = self.order.changed() => {
                if changed.is_err() {
                    return false;
                }
                self.take_order();
            }
            event = self.events.1.recv() => match event {
                Some(ContainerEvent::Ended(exit)) => self.ended(exit),
                Some(ContainerEvent::PostStart(result)) => self.post_started(result),
                Some(ContainerEvent::PreStopFailed(problem)) => self.pre_stop_error = Some(problem),
                None => return false,
            },
            verdict = self.checks.next() => self.judge(verdict),
            () = self.ports.take_result() => {}
            () = pod::news(&mut self.pod) => {}
            Ok(()) = self.volume_changes.changed(), if !self.task.volumes.is_empty() => {}
            // The sender is dropped when the agent stops.
            changed = self.absence.changed() => return changed.is_ok(),
            () = sleep => {}
        }
        true
    }

    fn set_activity(&mut self, activity: Activity, message: impl Into<QuotedText>) {
        self.activity = (activity, message.into());
    }

    /// Whether the disk has space for this task. A pod asks once, before its containers have workers.
    async fn has_room(&self) -> bool {
        if self.pod.is_some() || self.seat.is_some() {
            return true;
        }
        let _permit = self.context.start_limits.look.acquire().await;
        let context = self.context.clone();
        blocking(move || context.make_room_for_container())
            .await
            .unwrap_or(true)
    }

    /// Ends the task before it is prepared, so that an update keeps the old one, and the managers can choose another node.
    fn reject_for_space(&mut self) {
        self.set_activity(Activity::Blocked, "no space");
        self.local.seen = Seen::Failed {
            error: "the disk of its node is full or read-only: free some space there. `rswarm ps --all --size` on that node shows \
                whether a container has filled it: its files go when you scale its service to 0, or with `compose rm --stop`".into(),
            rejected: true,
        };
    }

    /// Fetches the image and creates the container. Returns `false` if the agent is stopping.
    async fn prepare(&mut self) -> bool {
        self.set_activity(Activity::Other, "preparing");
        self.report();
        let mut preparation = self.fetch_image().await;
        // The activity of a rejected task tells the managers whether notifications may quote its error.
        if let Preparation::Failed(_) = preparation {
            self.set_activity(Activity::Fetching, "fetching image");
        } else {
            self.set_activity(Activity::Other, "preparing");
        }
        if let Preparation::Done = preparation {
            preparation = self.wait_for_host_paths().await;
        }
        if let Preparation::Done = preparation {
            preparation = self.wait_for_former_writers().await;
        }
        if let Preparation::Done = preparation {
            preparation = self.wait_for_volume_folders().await;
        }
        if let Preparation::Done = preparation {
            preparation = self.wait_for_volume_space().await;
        }
        if let Preparation::Done = preparation {
            preparation = self.wait_for_secrets().await;
        }
        if let Preparation::Done = preparation {
            preparation = self.make_container().await;
        }
        if let Preparation::Done = preparation {
            preparation = self.check_late_mounts().await;
        }
        match preparation {
            Preparation::NotWanted => {}
            Preparation::AgentStops => return false,
            Preparation::Done => {
                crash::point("agent.after_create");
                self.local.seen = Seen::Prepared;
                self.local.retry_at = None;
                self.set_activity(Activity::Other, "ready to start");
            }
            Preparation::Failed(error) => {
                self.local.seen = Seen::Failed {
                    error,
                    rejected: true,
                }
            }
        }
        true
    }

    /// Reports the activity, and waits for `pause` or a new order. Returns the result of a preparation that must end.
    async fn pause_preparation(&mut self, pause: Duration) -> Option<Preparation> {
        self.report();
        tokio::select! {
            order = self.order.changed() => {
                if order.is_err() {
                    return Some(Preparation::AgentStops);
                }
                self.take_order();
            }
            () = tokio::time::sleep(pause) => {}
        }
        self.local.away_since = self.absence.borrow().since;
        (!self.local.wanted(boottime())).then_some(Preparation::NotWanted)
    }

    /// Creates the network namespace, runs the pre_start hooks and creates the container.
    async fn make_container(&mut self) -> Preparation {
        let (image, namespace) = match self.attach().await {
            Ok(both) => both,
            Err(error) => return Preparation::Failed(error),
        };
        self.note_image(&image);
        if self.seat.is_none()
            && let Some(error) = self.missing_port()
        {
            return Preparation::Failed(error);
        }
        match self.pre_start(&image, &namespace).await {
            Preparation::Done => self.set_activity(Activity::Other, "preparing"),
            other => return other,
        }
        match self.create(image, namespace).await {
            Ok(has_mounts) => {
                self.has_mounts = has_mounts;
                Preparation::Done
            }
            Err(error) => Preparation::Failed(error),
        }
    }

    /// Reads the image from the store and creates the network namespace of the task.
    async fn attach(&self) -> Result<(Arc<image::Image>, NetworkNamespace), String> {
        let _counted = self.context.statuses.count_start();
        let _permit = self.context.start_limits.attach.acquire().await;
        let image = self.look_for_image().await?.map_err(|e| e.to_string())?;
        if let Some(seat) = &self.seat {
            return Ok((Arc::new(image), seat.holder.network()));
        }
        let exposed = exposed_ports(Some(&image), &[]);
        let namespace = self
            .context
            .network
            .attach(&self.task, &exposed)
            .await
            .map_err(chain)?;
        crash::point("agent.after_attach");
        Ok((Arc::new(image), namespace))
    }

    /// Creates the container. Returns whether it has mounts.
    async fn create(&self, image: Arc<image::Image>, namespace: NetworkNamespace) -> Result<bool, String> {
        let _counted = self.context.statuses.count_start();
        let (context, mut task) = (self.context.clone(), self.task.clone());
        let set = self.files();
        super::copied_files::follow_stored_files(&mut task, &set);
        let holder = self.seat.as_ref().map(|seat| seat.holder);
        let hostname = self.earlier_hostname();
        let copies = context.present_copies(&task, &set, false).await;
        // A server with most of its files is better than none, but a job would report success for old data.
        if task.iteration > 0
            && let Some(why) = super::copied_files::outdated_copy(&task, &set, &copies, false)
        {
            return Err(why);
        }
        let create = blocking(move || {
            let mut of = Described::of_task(&task);
            if let Some(name) = &hostname {
                Arc::make_mut(&mut of.spec).container.hostname.clone_from(name);
            }
            file_servers::check(&context.host_paths(&of), LONG_PATIENCE).map_err(chain)?;
            let mut config =
                container_config::container(&of, &image, &set, &context.volumes, &context.facts(), namespace)
                    .map_err(chain)?;
            for copy in copies {
                copy.replace_in(&mut config.files);
            }
            config.labels.remove(HOSTNAME_LABEL);
            config
                .labels
                .extend(hostname.map(|name| (HOSTNAME_LABEL.to_owned(), name)));
            config.mount_points = context.mount_points(task.spec.rules().keeps_files);
            let has_mounts = !config.mounts.is_empty();
            let created = match holder {
                Some(holder) => holder.create(&context.runtime, config),
                None if task.spec.rules().keeps_files && context.runtime.inspect(&config.id).is_some() => {
                    context.runtime.renew(config)
                }
                None => context.runtime.create(config),
            };
            created.map_err(chain)?;
            if task.spec.rules().keeps_files {
                context.runtime.make_durable(&task.runtime_id()).map_err(chain)?;
            }
            context.events.container(&task, "create", &[]);
            Ok(has_mounts)
        });
        with_permit(&self.context.start_limits.create, STAGE_LIMIT, create).await?
    }

    async fn start(&mut self) {
        if !self.freshen_secrets().await {
            return;
        }
        let name = self.task.runtime_id();
        if let Err(error) = self.grant_lease().await {
            self.local.seen = Seen::Failed {
                error,
                rejected: false,
            };
            return;
        }
        let (context, progress) = (self.context.clone(), StartProgress::default());
        let mut arrival = None;
        if self.has_mounts {
            let described = Described::of_task(&self.task);
            let mount = async {
                context.wait_for_file_servers(&described, &progress).await?;
                context.prepare_volumes(&described, &name, &progress).await
            };
            match self.attend(&progress, mount).await {
                Ok(gate) => arrival = Some(gate),
                Err(Preparation::Failed(error)) => {
                    self.local.seen = Seen::Failed {
                        error,
                        rejected: false,
                    };
                    return;
                }
                Err(Preparation::Done | Preparation::NotWanted | Preparation::AgentStops) => return,
            }
            // The order may have changed during a long wait.
            if next_step(&self.local, boottime()) != Step::Start {
                return;
            }
            self.context.report_volumes(&described, &name, "mount");
        }
        let has_earlier_files = match self.take_earlier_files().await {
            // A container that restarts in its pod has taken the files at its first start.
            Ok(found) => found || self.container.as_ref().is_some_and(|c| c.has_earlier_files),
            Err(error) => {
                self.local.seen = Seen::Failed {
                    error,
                    rejected: false,
                };
                return;
            }
        };
        let counted = self.context.statuses.count_start();
        let result = self.context.start_program(&name).await;
        drop((counted, arrival));
        match result {
            Ok(started) => {
                crash::point("agent.after_start");
                self.context.events.program(&self.task, Event::Start);
                self.container = Some(ContainerStatus {
                    id: name,
                    pid: started.pid,
                    exit_code: None,
                    oom_killed: false,
                    exposed_port: self.exposed_port,
                    has_unmounted_volume: self.has_unmounted_volume,
                    has_earlier_files,
                    route_ports: None,
                    check: self.task.check_standing(),
                    ..ContainerStatus::default()
                });
                self.local.seen = Seen::Running(Health::Starting);
                let started = self.restarts.clone().unwrap_or_else(|| "started".into());
                self.set_activity(Activity::Other, started);
                self.local.readiness = readiness_of(&self.task, false);
                self.not_ready = None;
                self.watch_end();
                self.is_past_post_start |= has_earlier_files && is_restart_by_policy(&self.task);
                self.begin_post_start();
            }
            Err(error) => {
                self.local.seen = Seen::Failed {
                    error: chain(error),
                    rejected: false,
                }
            }
        }
    }

    /// Lets the shim stop a task that must not run without a manager, in case this agent cannot.
    async fn grant_lease(&self) -> Result<(), String> {
        let OnDisconnect::StopAfter(after) = self.task.spec.on_disconnect else {
            return Ok(());
        };
        let (signal, _) = StopOptions::default().or_those_of(
            &self.context,
            &self.task.runtime_id(),
            &self.task.spec.container,
        );
        self.context
            .leases
            .grant(self.task.runtime_id(), after, signal)
            .await
    }

    fn watch_end(&self) {
        (self.context).watch_end(
            self.task.runtime_id(),
            self.events.0.clone(),
            ContainerEvent::Ended,
        );
    }

    fn stop(&mut self) {
        let now = boottime();
        let hurried = self.local.seen == Seen::Stopping;
        self.local.stopped_by_us |= !self.local.wanted(now);
        self.local.seen = Seen::Stopping;
        // A container whose post_start hooks have not succeeded must not count as started while it stops.
        let is_in_hook = self.activity.0 == Activity::Hook && self.task.spec.rules().counts_from_start;
        self.set_activity(
            if is_in_hook {
                Activity::Hook
            } else {
                Activity::Other
            },
            "stopping",
        );
        if self.local.cut_off(now) {
            self.unhealthy = Some(CUT_OFF.into());
        }
        self.checks = Checks::default();
        self.end_post_start();
        let asked = StopOptions {
            signal: None,
            grace: self.task.stop_grace,
        };
        let (signal, grace) =
            asked.or_those_of(&self.context, &self.task.runtime_id(), &self.task.spec.container);
        let grace = self.local.stop_grace(grace, now);
        let hook_time = time_before_grace(&self.task).filter(|_| !hurried && !self.local.cut_off(now));
        self.local.killed_by = Some(now + hook_time.unwrap_or_default() + grace);
        if self.is_pod() {
            return;
        }
        crash::point("agent.before_stop");
        let (context, name) = (self.context.clone(), self.task.runtime_id());
        let (task, events) = (self.task.clone(), self.events.0.clone());
        tokio::spawn(async move {
            let grace = match hurried {
                true => grace,
                false => {
                    let (rest, error) = pre_stop(&context, &task, grace, hook_time).await;
                    if let Some(error) = error {
                        let _ = events.send(ContainerEvent::PreStopFailed(error)).await;
                    }
                    rest
                }
            };
            // The hook may have ended the program.
            let state = context.runtime.inspect(&name).map(|info| info.state);
            if !hurried && matches!(state, Some(ContainerState::Running { .. })) {
                context.events.program(&task, Event::Kill { signal });
            }
            // `watch_end` reports the end of the program.
            if let Err(error) = context.runtime.stop(&name, signal, grace).await {
                tracing::error!(%error, task = name, "cannot stop a task");
            }
        });
    }

    fn ended(&mut self, exit: Option<ExitStatus>) {
        crash::point("agent.after_end");
        self.checks = Checks::default();
        let code = exit.and_then(|e| e.code);
        let started_ms = self
            .context
            .runtime
            .inspect(&self.task.runtime_id())
            .map(|info| info.started_ms);
        let ran_ms = exit
            .zip(started_ms)
            .map(|(exit, started)| exit.finished_ms.saturating_sub(started));
        let die = Event::Die {
            code: code.unwrap_or(LOST_EXIT),
            seconds: ran_ms.unwrap_or(0) / 1000,
        };
        let was_stopped = self.local.seen == Seen::Stopping;
        // The kernel counts all kills of a run, but an old one does not explain its end.
        let oom = exit.is_some_and(|e| e.oom_killed) && {
            let (kills, id) = (&self.context.memory_kills, self.task.runtime_id());
            kills.report(&id, &self.task);
            started_ms.is_none_or(|ms| kills.is_recent(&id, ms))
        };
        let finished_ms = exit.map_or(u64::MAX, |exit| exit.finished_ms);
        let is_told = started_ms.is_some_and(|ms| self.context.events.has_end(&self.task, ms, finished_ms));
        for event in [(!is_told).then_some(die), was_stopped.then_some(Event::Stop)]
            .into_iter()
            .flatten()
        {
            self.context.events.program(&self.task, event);
        }
        let has_lease = self.task.spec.on_disconnect != OnDisconnect::Keep;
        if has_lease && self.context.runtime.lease_has_ended(&self.task.runtime_id()) {
            // The program did not end by itself, even if its exit code is 0.
            (self.local.stopped_by_us, self.unhealthy) = (true, Some(CUT_OFF.into()));
        }
        let keeps_files = self.task.spec.rules().keeps_files;
        // The next container must run the hooks that this crash has cut off.
        if keeps_files && self.post_start.is_some() && !self.is_past_post_start && code != Some(0) {
            self.unhealthy
                .get_or_insert_with(|| "post_start: the program failed before the hooks had ended".into());
        }
        self.end_post_start();
        let activity = if self.unhealthy.is_some() {
            Activity::NotReady
        } else if keeps_files && self.pre_stop_error.is_some() {
            Activity::Hook
        } else {
            Activity::Other
        };
        let (of_memory, finished) = if oom {
            out_of_memory(code, self.task.spec.resources.limits.memory)
        } else {
            (None, "finished".to_owned())
        };
        let reason = self
            .unhealthy
            .take()
            .map(|why| self.keep_output(why))
            .or(of_memory);
        if let Some(container) = &mut self.container {
            container.pid = 0;
            container.exit_code = code;
            container.oom_killed = oom;
        }
        self.local.seen = Seen::Ended { code, reason };
        self.local.offline.ended_at = Some(boottime());
        let finished = match self.pre_stop_error.take() {
            Some(problem) => problem.about("finished; pre_stop"),
            None => finished.into(),
        };
        self.set_activity(activity, finished);
    }

    async fn release(&mut self) {
        if !self.remove_holder().await {
            self.local.retry_at = Some(boottime() + RETRY);
            return;
        }
        if let Err(error) = self.context.network.detach(self.id).await {
            tracing::warn!(%error, task = %self.id, "cannot remove the network of a task");
        }
        crash::point("agent.mid_release");
        // The managers do not know of this end yet, as after the end of a lease.
        let may_continue = self.task.spec.rules().keeps_files && self.task.desired.is_live();
        // A task that has filled the disk may also keep the managers from recording its end.
        let (context, task) = (self.context.clone(), self.task.clone());
        let has_failed = !matches!(self.local.seen, Seen::Ended { code: Some(0), .. });
        let makes_room = move || {
            context
                .space_need()
                .is_some_and(|need| loses_files(&task, has_failed, need))
        };
        let shows_files = keeps_files(&self.local) && !blocking(makes_room).await.unwrap_or(false);
        let mut unneeded = Vec::new();
        for view in self.views() {
            let (context, name) = (self.context.clone(), view.runtime_id());
            context.release_volumes(&Described::of_task(&view), &name).await;
            let is_unstarted = if self.is_pod() {
                context.runtime.state(&name) == ContainerState::Created
            } else {
                matches!(self.local.seen, Seen::Prepared | Seen::Failed { .. })
            };
            if is_unstarted {
                self.remove_unstarted(&view).await;
            } else if !self.task.keeps_files && !shows_files && !may_continue {
                unneeded.push(name);
            }
        }
        self.context.remove_scratch(self.id).await;
        self.local.released = true;
        // The successor need not wait until the files are deleted.
        self.report();
        let context = self.context.clone();
        let _ = blocking(move || unneeded.iter().for_each(|name| context.runtime.trim(name))).await;
    }

    /// Restarts the task on this host, because no manager can be reached to replace it.
    async fn restart(&mut self) {
        let replaced = if self.restarts_in_place() {
            Vec::new()
        } else {
            self.is_past_post_start = false;
            self.views()
        };
        for view in replaced {
            let name = view.runtime_id();
            self.context.kept_logs.keep(&self.context.runtime, &name).await;
            if let Err(error) = self.context.runtime.remove(&name).await {
                tracing::error!(error = chain(error), task = %self.id, "cannot remove the old container of a task that must be restarted, trying again");
                self.local.retry_at = Some(boottime() + RETRY);
                return;
            }
        }
        self.local.offline.restarted(boottime());
        let times = self.local.offline.attempts.len();
        tracing::warn!(task = %self.id, times, "restarting a task on this node, because no manager can be reached");
        self.restarts =
            Some(format!("restarted {times} times by its node, which could not reach a manager").into());
        self.error_output.clear();
        self.local.seen = Seen::Nothing;
        self.local.released = false;
        self.container = None;
        self.unhealthy = None;
    }

    async fn forget(&mut self) {
        self.remove_holder().await;
        let _ = self.context.network.detach(self.id).await;
        crash::point("agent.mid_forget");
        for view in self.views() {
            let name = view.runtime_id();
            self.context.health.forget(view.container_number());
            self.context.kept_logs.keep(&self.context.runtime, &name).await;
            if let Err(error) = self.context.runtime.remove(&name).await {
                tracing::error!(
                    error = chain(error),
                    task = name,
                    "cannot remove the container of a task"
                );
            }
            self.context.logs.forget_if_removed(&name);
            self.context.events.container(&view, "destroy", &[]);
        }
        self.context.remove_own_volumes(&self.id.to_string()).await;
        self.context.remove_scratch(self.id).await;
    }

    /// Adds the present status of the task to the next report, if the managers do not know it yet.
    fn report(&mut self) {
        if self.seat.is_some() {
            return self.report_to_pod();
        }
        if self.local.desired.is_none() || self.task.status.state.is_terminal() {
            return;
        }
        // The task has not ended for the managers while this host may restart it.
        if restart_at(&self.local, boottime()).is_some() {
            return;
        }
        let state = state_of(&self.local);
        let error = match &self.local.seen {
            Seen::Failed { error, .. } => error.clone(),
            Seen::Ended {
                reason: Some(reason), ..
            } => reason.clone(),
            Seen::Ended { code, .. } if state == TaskState::Failed => match code {
                Some(code) => format!("task: non-zero exit ({code})"),
                None => {
                    "task: its exit code is unknown, because its node was restarted or the shim of its container was killed".into()
                }
            },
            Seen::Nothing | Seen::Prepared | Seen::Running(_) => {
                let mismatch = self.ports.mismatch().filter(|_| self.local.served);
                mismatch.or_else(|| self.secrets.problem.clone()).unwrap_or_default()
            }
            Seen::Ended { .. } | Seen::Stopping => String::new(),
        };
        let unready = is_unready(&self.local, boottime());
        let (activity, message) = match self.not_ready_yet() {
            Some(why) => (Activity::NotReady, why),
            None => self.activity.clone(),
        };
        let known = self.reported.as_ref().unwrap_or(&self.task.status);
        let mut status = TaskStatus {
            state,
            unready,
            at: known.at,
            message: message.text,
            activity,
            // Only a manager knows this and fills it in.
            preempted_by: None,
            quote: StatusOutput::boxed(message.output, self.error_output.clone()),
            error,
            container: self.container_status(),
            has_outlived_watch: known.has_outlived_watch,
        };
        // Lists show this time as the start of the task, so the answer alone does not change it.
        if status.is_news_to(known) {
            status.at = status_time(now(), known);
        }
        // After a pause of the agent, the question may come before the event of an exit.
        let runs = || {
            self.pod.is_some()
                || matches!(
                    self.context.runtime.state(&self.task.runtime_id()),
                    ContainerState::Running { .. }
                )
        };
        status.has_outlived_watch = watch_answer(&self.task, known, &self.local, runs);
        // The managers have the last reported status or will get it, because it waits until it is acknowledged.
        if status.is_news_to(known) {
            self.reported = Some(status.clone());
            self.context.statuses.add(&self.task, status);
        }
    }
}

/// The readiness of a task before the first probe of this agent. A task that already receives connections stays ready.
fn readiness_of(task: &Task, serves: bool) -> Readiness {
    if serves || task.spec.container.readiness.is_none() {
        Readiness::default()
    } else {
        Readiness::unproven()
    }
}

/// The connection drain of a task when its worker starts.
fn drain_of(task: &Task, set: &AssignmentSet) -> ConnectionDrain {
    ConnectionDrain {
        held: set.held.contains(&task.id),
        since: drain::served(task).then(boottime),
        grace: drain::grace(task),
        clients: Clients::of(task, set),
        is_routed: drain::is_routed(task, set),
        blocks_visitors: drain::blocks_visitors(task, set),
        ..ConnectionDrain::default()
    }
}

/// The restart policy that this host follows while it reaches no manager. `None` if the host lacks a secret of the
/// task: secrets are only in the memory of the agent, so a restarted agent does not have them.
fn offline_restart_policy(task: &Task, set: &AssignmentSet) -> Option<RestartPolicy> {
    let here = |secret: &SecretRef| set.secrets.contains_key(&secret.id);
    (task.spec.containers().flat_map(|own| &own.secrets).all(here)).then(|| task.spec.restart.clone())
}

fn unreachable_task(id: TaskId) -> Arc<Task> {
    // Every worker begins with a task, so this value is never used. It keeps the type simple.
    Arc::new(Task {
        id,
        desired: DesiredState::Remove,
        ..Task::default()
    })
}
