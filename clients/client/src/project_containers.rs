//! Lets the commands for single containers act on Compose projects: the container of a service with one replica stands for that service.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::TaskId;
use model::compose_names::{ProjectContainer, slot_in};
use model::object::{Service, SlotKey, Task};
use model::spec::{ServiceMode, StackSpec};
use model::task_state::DesiredState;
use proto::control::Switch;
use proto::host::change_container_request::Change;
use proto::host::{ChangeContainerReply, Container, ContainerConfig, ContainerDetails, StopContainer};
use tonic::{Code, Status};

use crate::calls::Client;
use crate::stack;

mod settings;

/// Time between two looks at a task that starts.
const POLL: Duration = Duration::from_millis(100);
/// Longest wait for a start, beyond the stop before it. The node may have to fetch the image.
const START_LIMIT: Duration = Duration::from_secs(120);

/// A service whose container a user has named.
pub struct NamedService {
    /// The service.
    pub service: Arc<Service>,
    /// The companion that runs the named container; empty: the first container.
    pub companion: String,
    /// Whether the name is one that Compose gives to a container, and not only that of the service.
    pub has_compose_name: bool,
    /// The named replica; absent: the name means all.
    slot: Option<SlotKey>,
    /// The task of the container, if a host has found it.
    found_task: Option<TaskId>,
    tasks: Vec<Arc<Task>>,
}

/// Whether the cluster could not be asked: this host is no manager, or has no quorum.
fn is_unanswered(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::FailedPrecondition | Code::Unavailable | Code::DeadlineExceeded
    )
}

/// The grace period of a request. A negative one has no end.
fn timeout_of(how: &StopContainer) -> Option<Duration> {
    (how.timeout_s).map(|s| u64::try_from(s).map_or(Duration::MAX, Duration::from_secs))
}

async fn tasks_of(client: &Client<Status>, service: &Service) -> Result<Vec<Arc<Task>>, Status> {
    let mut tasks = client.tasks(&[format!("service={}", service.id)]).await?;
    tasks.retain(|task| task.desired != DesiredState::Remove);
    Ok(tasks)
}

fn runs(task: &Task) -> bool {
    task.has_started() && !task.status.state.is_terminal()
}

impl NamedService {
    /// The service, if `name` is its name or that of one of its containers.
    fn called(service: &Arc<Service>, name: &str) -> Option<Self> {
        let slot = slot_in(name);
        let exists = matches!((&service.spec.mode, slot), (&ServiceMode::Replicated { replicas }, SlotKey::Replica(n)) if (1..=replicas).contains(&n));
        let mut all = ProjectContainer::of_service(&service.spec).into_iter();
        let own = all.find(|own| own.is_called(slot, name) && (exists || own.given_name.is_some()));
        (own.is_some() || service.spec.name == name).then(|| Self {
            service: service.clone(),
            companion: own.map_or("", |own| own.companion).to_owned(),
            has_compose_name: own.is_some(),
            slot: own.is_some_and(|own| own.given_name.is_none()).then_some(slot),
            found_task: None,
            tasks: Vec::new(),
        })
    }

    /// Finds a service by its `container_name`, by a name such as `shop-db-1`, or by its own name. It need not run.
    ///
    /// # Errors
    /// Several services have the name, or the managers do not answer.
    pub async fn find(client: &Client<Status>, name: &str) -> Result<Option<Self>, Status> {
        let services = client.services(&[format!("container={name}")]).await?;
        // No project takes the name of another task, such as `web.1`.
        if let Some((start, slot)) = name.rsplit_once('.')
            && slot.parse::<u32>().is_ok()
            && services.iter().any(|(service, ..)| service.spec.name == start)
        {
            return Ok(None);
        }
        let mut found = Vec::from_iter(
            services
                .iter()
                .filter_map(|(service, ..)| Self::called(service, name)),
        );
        if let [first, second, ..] = &found[..] {
            return Err(Status::invalid_argument(format!(
                "{name} is ambiguous: name one task, such as {}.1 or {}.1",
                first.service.spec.name, second.service.spec.name
            )));
        }
        let Some(mut named) = found.pop() else {
            return Ok(None);
        };
        named.tasks = tasks_of(client, &named.service).await?;
        Ok(Some(named))
    }

    /// The service of a `container` that a host has found by `name`; without one, as [`Self::find`]. Absent also if only the host answers.
    ///
    /// # Errors
    /// Several services have the name, or the user may not read them.
    pub async fn of(
        client: &Client<Status>,
        name: &str,
        container: Option<&Container>,
    ) -> Result<Option<Self>, Status> {
        let found = match container {
            None => Self::find(client, name).await,
            Some(container) if container.task.is_empty() => Ok(None),
            Some(container) => Self::with_container(client, name, container).await,
        };
        match found {
            Err(status) if is_unanswered(&status) || status.code() == Code::NotFound => Ok(None),
            found => found,
        }
    }

    async fn with_container(
        client: &Client<Status>,
        name: &str,
        container: &Container,
    ) -> Result<Option<Self>, Status> {
        // A project on another node may have the same name, or a newer container.
        if container.compose_name == name
            && let Some(named) = Self::find(client, name).await?
        {
            return Ok(Some(named));
        }
        let service = client.service(&container.service).await?;
        let tasks = tasks_of(client, &service).await?;
        let Some(task) = tasks.iter().find(|task| task.id.to_string() == container.task) else {
            return Ok(None);
        };
        Ok(Some(Self {
            companion: task
                .companion_called(&container.name)
                .unwrap_or_default()
                .to_owned(),
            has_compose_name: container.compose_name == name,
            slot: Self::called(&service, name).map_or(Some(task.slot), |named| named.slot),
            found_task: Some(task.id),
            service,
            tasks,
        }))
    }

    /// The service in the terms of its project; absent: it belongs to none.
    pub fn in_project(&self) -> Option<ProjectContainer<'_>> {
        ProjectContainer::of_service(&self.service.spec).first().copied()
    }

    fn slots(&self) -> usize {
        if let ServiceMode::Replicated { replicas } = self.service.spec.mode {
            return replicas as usize;
        }
        BTreeSet::from_iter(self.tasks.iter().map(|task| task.slot)).len()
    }

    /// Whether the container is the only one of a Compose service, so that it starts and stops with that service.
    pub fn is_whole(&self) -> bool {
        self.in_project().is_some()
            && self.companion.is_empty()
            && self.slots() == 1
            && !self.service.spec.mode.is_job()
    }

    /// Checks that the name means one container.
    ///
    /// # Errors
    /// The service has more tasks. The message names the commands that reach them.
    pub fn check_one(&self) -> Result<(), Status> {
        let (name, count) = (&self.service.spec.name, self.slots());
        if self.slot.is_some() || count <= 1 {
            return Ok(());
        }
        let ways = match self.in_project() {
            Some(own) => format!("`{}`", own.command("start|stop|restart|kill|logs|exec|cp")),
            None => format!(
                "`rswarm service restart {name}` to restart them, `rswarm service scale {name}=0` to stop them, or `rswarm service logs|exec {name}`"
            ),
        };
        Err(Status::invalid_argument(format!(
            "{name} is ambiguous: the service has {count} tasks, and this command reaches one container. Name a task of `rswarm service ps {name}`, or use {ways}"
        )))
    }

    /// The task that has the container; absent: the service is only created.
    pub fn task(&self) -> Option<&Arc<Task>> {
        let started = self
            .tasks
            .iter()
            .filter(|task| task.has_started() && self.slot.is_none_or(|slot| slot == task.slot));
        started.max_by_key(|task| (runs(task), task.fence))
    }

    /// Whether a deploy or a move has given the container a successor, which a script that stops or removes old containers must not reach.
    fn is_replaced(&self) -> bool {
        let Some((found, newest)) = self.found_task.zip(self.task()) else {
            return false;
        };
        let earlier_runs = std::iter::successors(Some(newest), |run| {
            self.tasks
                .iter()
                .find(|task| run.files_from == Some(task.id) && run.node == task.node)
        });
        !earlier_runs.take(self.tasks.len()).any(|task| task.id == found)
    }

    /// The [`Self::task`], if it is on another node than this earlier container.
    pub fn moved_from(&self, container: &Container) -> Option<&Arc<Task>> {
        let earlier = self
            .tasks
            .iter()
            .find(|task| task.id.to_string() == container.task)?;
        self.task().filter(|task| task.node != earlier.node)
    }

    /// What an inspection shows while there is no [`Self::task`].
    pub fn as_created(&self, name: &str) -> ContainerDetails {
        let task = Task {
            spec: Arc::new(self.service.spec.task.clone()),
            ..Task::default()
        };
        let view = task.view_of(&self.companion);
        let own = view.spec.containers().next().cloned().unwrap_or_default();
        let container = Container {
            // Docker's clients send the ID in their next call.
            id: name.into(),
            name: name.into(),
            state: "created".into(),
            image: own.image,
            labels: own.labels,
            created_at_ms: self.service.meta.created_at.0,
            ..Container::default()
        };
        ContainerDetails {
            container: Some(container),
            config: Some(ContainerConfig::default().with_spec(&view.spec)),
            env: own.env,
            is_task: true,
            ..ContainerDetails::default()
        }
    }

    /// Starts, stops, restarts or kills the container by its service. A start takes new `copies` of files. Absent: this change is for the host.
    ///
    /// # Errors
    /// The name means several containers, the manager refuses, or the change has no effect in time.
    pub async fn change(
        &self,
        client: &Client<Status>,
        change: &Change,
        copies: Option<&StackSpec>,
    ) -> Result<Option<ChangeContainerReply>, Status> {
        self.check_one()?;
        let names = [self.service.spec.name.clone()];
        let was_running = self.tasks.iter().any(|task| runs(task) && task.is_live());
        let (changed, warnings) = match change {
            Change::Update(update) => return self.update(client, update).await,
            _ if !self.is_whole() => return Ok(None),
            Change::Start(_) if was_running => (false, Vec::new()),
            Change::Start(_) => (true, self.start(client, Switch::Start, None, copies).await?),
            Change::Restart(how) if how.signal.is_empty() => {
                let timeout = timeout_of(how);
                (
                    true,
                    self.start(client, Switch::RestartAlone, timeout, copies).await?,
                )
            }
            Change::Restart(how) => {
                let stopped = self.stop(client, how).await?;
                let started = self.start(client, Switch::RestartAlone, None, copies).await?;
                (true, [stopped, started].concat())
            }
            Change::Stop(_) | Change::Kill(_) if self.is_replaced() => return Ok(None),
            Change::Stop(how) => (was_running, self.stop(client, how).await?),
            Change::Kill(signal)
                if stack::is_kill(signal)
                    && self.tasks.iter().any(|task| !task.status.state.is_terminal()) =>
            {
                (true, stack::kill(client, &names).await?)
            }
            Change::Kill(_) | Change::Pause(_) | Change::Unpause(_) | Change::Rename(_) => return Ok(None),
        };
        Ok(Some(ChangeContainerReply { changed, warnings }))
    }

    async fn stop(&self, client: &Client<Status>, how: &StopContainer) -> Result<Vec<String>, Status> {
        let name = &self.service.spec.name;
        let limit = timeout_of(how);
        stack::stop_with(client, std::slice::from_ref(name), &how.signal, limit).await
    }

    /// Returns when the program has started, so that an `exec` can follow.
    async fn start(
        &self,
        client: &Client<Status>,
        how: Switch,
        timeout: Option<Duration>,
        copies: Option<&StackSpec>,
    ) -> Result<Vec<String>, Status> {
        let name = &self.service.spec.name;
        let warnings = stack::switch_with_copies(client, std::slice::from_ref(name), how, timeout, copies)
            .await?
            .warnings;
        self.await_start(client, timeout).await?;
        Ok(warnings)
    }

    /// Waits for the start of a task that had not started when the service was found.
    async fn await_start(&self, client: &Client<Status>, timeout: Option<Duration>) -> Result<(), Status> {
        let name = &self.service.spec.name;
        let is_new = |task: &Task| {
            !self
                .tasks
                .iter()
                .any(|old| old.id == task.id && (old.has_started() || !old.is_live()))
        };
        let (began, limit) = (
            Instant::now(),
            (START_LIMIT + self.service.spec.task.stop_hook_time()).saturating_add(
                self.service
                    .spec
                    .task
                    .longest_stop()
                    .max(timeout.unwrap_or_default()),
            ),
        );
        while began.elapsed() < limit {
            for task in tasks_of(client, &self.service).await? {
                if is_new(&task) && task.has_started() {
                    return Ok(());
                }
                if is_new(&task) && task.status.state.is_terminal() && !task.status.error.is_empty() {
                    return Err(Status::failed_precondition(format!(
                        "{} did not start: {}",
                        task.name(),
                        task.status.error
                    )));
                }
            }
            tokio::time::sleep(POLL).await;
        }
        Err(Status::deadline_exceeded(format!(
            "service {name} still waits for its start: `rswarm service ps {name}` says why"
        )))
    }

    /// Stops the service and drops the files of its container. Absent: the removal is for the host.
    ///
    /// # Errors
    /// As for [`Self::change`].
    pub async fn remove(&self, client: &Client<Status>, force: bool) -> Result<Option<Vec<String>>, Status> {
        self.check_one()?;
        if !self.is_whole() || self.is_replaced() || !(force || self.service.is_stopped) {
            return Ok(None);
        }
        let names = [self.service.spec.name.clone()];
        let mut warnings = stack::kill(client, &names).await?;
        warnings.extend(stack::drop_files(client, &names).await?);
        Ok(Some(warnings))
    }
}

#[cfg(test)]
mod tests {
    use model::compose_names::CONTAINER_NAME_LABEL;
    use model::spec::{STACK_LABEL, ServiceSpec};

    use super::*;

    #[test]
    fn a_container_has_moved_if_its_successor_has_started_on_another_node() {
        let spec = ServiceSpec {
            name: "db".into(),
            ..ServiceSpec::default()
        };
        let service = Arc::new(Service::new(model::ServiceId(1), Default::default(), spec));
        let mut named = NamedService::called(&service, "db").unwrap();
        let task = |fence: u64, node, has_started: bool| {
            Arc::new(Task {
                id: TaskId(fence.into()),
                fence,
                node: Some(model::NodeId(node)),
                running_at: has_started.then_some(model::Timestamp(1)),
                ..Task::default()
            })
        };
        let ended = Container {
            task: TaskId(1).to_string(),
            ..Container::default()
        };
        for (node, has_started, has_moved) in [(1, true, false), (2, false, false), (2, true, true)] {
            named.tasks = vec![task(1, 1, true), task(2, node, has_started)];
            assert_eq!(
                named.moved_from(&ended).is_some(),
                has_moved,
                "{node} {has_started}"
            );
        }
    }

    #[test]
    fn a_name_means_a_service_one_of_its_replicas_or_too_much() {
        for (is_compose, replicas, given, name, wanted) in [
            (true, 1, Some("pg-16"), "pg-16", "service"),
            (true, 1, None, "shop-db-1", "service"),
            (true, 1, None, "shop_db", "service"),
            (true, 1, None, "shop-db-2", "nothing"),
            (true, 1, None, "db", "nothing"),
            (true, 2, None, "shop-db-2", "task"),
            (true, 2, Some("pg"), "pg", "rswarm compose -p shop"),
            (false, 1, None, "shop_db", "task"),
            (false, 2, None, "shop_db", "service restart shop_db"),
        ] {
            let mut spec = ServiceSpec {
                name: "shop_db".into(),
                mode: ServiceMode::Replicated { replicas },
                ..ServiceSpec::default()
            };
            spec.task.available_at_start = is_compose;
            spec.task
                .container
                .labels
                .insert(STACK_LABEL.into(), "shop".into());
            spec.labels
                .extend(given.map(|name| (CONTAINER_NAME_LABEL.to_owned(), name.to_owned())));
            let service = Arc::new(Service::new(model::ServiceId(1), Default::default(), spec));
            match NamedService::called(&service, name).map(|named| (named.check_one(), named.is_whole())) {
                None => assert_eq!(wanted, "nothing", "{name}"),
                Some((Ok(()), is_whole)) => {
                    assert_eq!(wanted, if is_whole { "service" } else { "task" }, "{name}")
                }
                Some((Err(status), _)) => assert!(
                    wanted.contains(' ') && status.message().contains(wanted),
                    "{status}"
                ),
            }
        }
    }
}
