//! The tasks of this host. Each task has a worker, which executes the steps of this task one after the other.

mod assignment_cache;
mod attachments;
pub(crate) mod container_config;
mod container_files;
mod context;
mod copied_files;
mod copy_watcher;
mod described;
mod devices;
mod disconnect_guard;
mod ended_files;
mod folder_access;
mod health;
mod hidden_folders;
mod host_facts;
mod host_paths;
mod host_resolver_copies;
mod host_shutdown;
mod own_image;
pub(crate) mod probes;
mod project_files;
mod resolvers;
mod scratch;
mod secret_values;
mod status_queue;
mod stop;
mod unsent_copies;
mod variables;
mod volume_writers;
mod volumes;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_core::assignments::serving_tasks;
use agent_core::offline_restart::is_resumed_after_its_end;
use model::TaskId;
use model::assignment::AssignmentSet;
use model::task_state::DesiredState;
use runtime::{ContainerState, HOLDER_SUFFIX};
use tokio::sync::watch;

use crate::build_containers;
use crate::container_labels::{is_host_container, task_of};
use worker::{TaskOrder, Worker, attachment};

pub(crate) use assignment_cache::AssignmentCache;
use attachments::is_attachment;
pub(crate) use attachments::{Attachments, container_of};
pub(crate) use container_files::OWN_NAME_ADDRESS;
pub(crate) use context::{HostSettings, StartLimits, TaskContext};
pub(crate) use described::{Described, Identity};
pub use devices::{MissingDevice, check_devices};
pub(crate) use health::HealthReports;
pub(crate) use host_paths::StartProgress;
pub(crate) use host_shutdown::{GRACE_MAX, stop_containers};
pub(crate) use resolvers::{Resolvers, file as resolver_file};
pub(crate) use status_queue::StatusQueue;
pub(crate) use stop::StopOptions;
pub(crate) use unsent_copies::UnsentCopies;
pub(crate) use volume_writers::PausedWriters;

/// The workers of all tasks of this host.
pub(crate) struct Tasks {
    context: Arc<TaskContext>,
    workers: BTreeMap<TaskId, watch::Sender<TaskOrder>>,
    /// The last assignments from a manager. `None` before the first ones.
    set: Option<Arc<AssignmentSet>>,
    guard: tokio::task::AbortHandle,
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.guard.abort();
    }
}

/// The tasks that an earlier agent left running, also those that have ended since.
pub(crate) struct RunningTasks {
    /// The last assignments of the earlier agent.
    pub(crate) set: AssignmentSet,
    tasks: BTreeSet<TaskId>,
    /// Tasks that continue to receive connections.
    pub(crate) serving: Vec<TaskId>,
}

impl RunningTasks {
    pub(crate) fn find(context: &TaskContext) -> Self {
        let (mut running, mut ended) = (BTreeSet::<TaskId>::new(), BTreeSet::<TaskId>::new());
        for container in context.runtime.list() {
            match container.state {
                // After a restart of the host, a program has no process.
                ContainerState::Running { pid: 0 } | ContainerState::Exited(_) => {
                    ended.extend(task_of(&container.id))
                }
                ContainerState::Running { .. } => running.extend(task_of(&container.id)),
                ContainerState::Created => {}
            }
        }
        let stored = context.cache.load().unwrap_or_default();
        ended.retain(|id| {
            stored
                .set
                .tasks
                .get(id)
                .is_some_and(|task| is_resumed_after_its_end(task))
        });
        let is_needed = stored.is_of_this_boot || !ended.is_empty();
        let set = if is_needed {
            stored.set
        } else {
            AssignmentSet::default()
        };
        // A running task without an assignment shows that the file is old. Then nothing is resumed.
        let is_current = running.iter().all(|id| set.tasks.contains_key(id));
        let mut tasks = if is_current { running } else { BTreeSet::new() };
        // Containers without a service keep their addresses too.
        let attachments = set
            .tasks
            .values()
            .filter(|t| stored.is_of_this_boot && is_attachment(t) && t.desired.is_live());
        tasks.extend(attachments.map(|t| t.id));
        let serving = serving_tasks(&set, &tasks);
        tasks.extend(ended.into_iter().filter(|_| is_current));
        Self { set, tasks, serving }
    }
}

/// Whether the secrets, configs and networks are the same in both sets of assignments.
fn has_same_files(old: &AssignmentSet, new: &AssignmentSet) -> bool {
    old.secrets == new.secrets && old.configs == new.configs && old.networks == new.networks
}

impl Tasks {
    /// Supervises the running tasks of an earlier agent, by the stored assignments, until a manager sends new
    /// assignments. Begins no new task, but restarts ended ones if no manager answers.
    pub(crate) async fn resume(context: Arc<TaskContext>) -> Self {
        crash::point("agent.before_resume");
        let RunningTasks {
            set,
            tasks: resumed,
            serving,
        } = RunningTasks::find(&context);
        let absence = context.contact.absence();
        let guard = disconnect_guard::run(context.runtime.clone(), absence, resumed.clone());
        let mut tasks = Self {
            guard: tokio::spawn(guard).abort_handle(),
            context,
            workers: BTreeMap::new(),
            set: None,
        };
        if resumed.is_empty() {
            return tasks;
        }
        tasks.context.network.set_assignments(set.clone(), &serving);
        if let Err(error) = tasks.context.restore_network().await {
            tracing::error!(%error, "cannot restore the network of the tasks that ran before the daemon started");
        }
        let set = Arc::new(set);
        // A proxy that still runs has the secrets, which the stored assignments lack. Routes that need one admit nobody.
        if tasks.context.ingress.state().pid.is_none() {
            tasks.context.ingress.assign(set.clone()).await;
        }
        for id in resumed {
            let order = TaskOrder {
                task: set.tasks.get(&id).cloned(),
                set: set.clone(),
            };
            tasks.begin(id, order, serving.contains(&id));
        }
        tasks
    }

    /// Applies new assignments: starts workers for new tasks, and informs the workers of changed tasks. Returns whether
    /// the kernel has their network, and the ingress proxy their routes.
    pub(crate) async fn assign(&mut self, set: &AssignmentSet) -> bool {
        self.guard.abort();
        self.context.cache.mark_behind();
        let is_first = self.set.is_none();
        let serving = if is_first {
            self.adopt(set).await
        } else {
            Vec::new()
        };
        let applied = self.context.network.assign(set.clone(), &serving).await;
        if let Err(error) = &applied {
            tracing::error!(%error, "cannot configure the network for new assignments of this node");
        }
        let set = Arc::new(set.clone());
        // No task stops while the proxy of this node may still choose it.
        let has_routes = self.context.ingress.assign(set.clone()).await;
        let others = self.set.as_ref().is_none_or(|old| !has_same_files(old, &set));
        self.set = Some(set.clone());
        self.context.cache.store(set.clone());
        self.workers.retain(|_, w| !w.is_closed());
        for task in set.tasks.values() {
            let order = TaskOrder {
                task: Some(task.clone()),
                set: set.clone(),
            };
            match self.workers.get(&task.id) {
                // Only workers with news wake up. Otherwise hundreds of starting tasks would wake each other.
                Some(worker) => {
                    worker.send_if_modified(|known| {
                        let is_news = others || order.is_news_to(known, task.id);
                        *known = order;
                        is_news
                    });
                }
                None => self.begin(task.id, order, serving.contains(&task.id)),
            }
        }
        for (_, worker) in self.workers.iter().filter(|(id, _)| !set.tasks.contains_key(id)) {
            let _ = worker.send(TaskOrder {
                task: None,
                set: set.clone(),
            });
        }
        applied.is_ok() && has_routes
    }

    fn has_worker(&self, id: TaskId) -> bool {
        self.workers.get(&id).is_some_and(|worker| !worker.is_closed())
    }

    fn begin(&mut self, id: TaskId, order: TaskOrder, serving: bool) {
        let (sender, receiver) = watch::channel(order);
        let has_no_container = receiver.borrow().task.as_ref().is_some_and(|t| is_attachment(t));
        if has_no_container {
            self.context
                .workers
                .spawn(attachment::run(self.context.clone(), id, receiver));
        } else {
            let worker = Worker::new(self.context.clone(), id, receiver, serving);
            self.context.workers.spawn(worker.run());
        }
        self.workers.insert(id, sender);
    }

    /// Compares the containers of an earlier agent with the first assignments from a manager. Removes containers
    /// without an assigned task. Returns the tasks that continue to receive connections.
    async fn adopt(&self, set: &AssignmentSet) -> Vec<TaskId> {
        let mut serving = Vec::new();
        // In this order the first container of a task is the last, and its removal includes the anonymous volumes of all.
        for container in self.context.runtime.list_with_holders().into_iter().rev() {
            let id = task_of(container.id.trim_end_matches(HOLDER_SUFFIX));
            match id.and_then(|id| set.tasks.get(&id)) {
                // Its worker learns that the manager does not know the task, and removes the container.
                None if id.is_some_and(|id| self.has_worker(id)) => {}
                None if build_containers::is_running(&container.id) => {}
                None if is_host_container(&container.id) => {}
                None => {
                    self.context
                        .kept_logs
                        .keep(&self.context.runtime, &container.id)
                        .await;
                    if let Err(error) = self.context.runtime.remove(&container.id).await {
                        tracing::warn!(
                            error = causes::chain(error),
                            container = container.id,
                            "cannot remove a container that no longer belongs to a task"
                        );
                    }
                    self.context.logs.forget_if_removed(&container.id);
                    self.context.remove_own_volumes(&container.id).await;
                }
                Some(task) => {
                    let runs = matches!(container.state, ContainerState::Running { .. });
                    // A worker already decides whether its task receives connections.
                    if runs
                        && container.id == task.runtime_id()
                        && !self.has_worker(task.id)
                        && task.is_ready()
                        && task.desired == DesiredState::Running
                    {
                        serving.push(task.id);
                    }
                }
            }
        }
        self.context
            .remove_scratch_except(|id| set.tasks.contains_key(&id) || self.has_worker(id))
            .await;
        for id in self.context.network.namespaces() {
            if !id.parse::<TaskId>().is_ok_and(|t| set.tasks.contains_key(&t))
                && let Err(error) = self.context.network.remove_namespace(&id).await
            {
                tracing::warn!(%error, id, "cannot remove a network namespace that no longer belongs to a task");
            }
        }
        serving
    }
}
