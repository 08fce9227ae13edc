//! The state of each container in tasks that have several. The managers record one state for a task, so its node is asked.

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::Task;
use model::{NodeId, Timestamp};
use proto::host::{Container, ListContainersRequest};

use crate::calls::{CallError, Client};

/// Time limit for the answers of all nodes. A list of tasks is needed most when a node is silent.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// Maximum number of nodes that are asked, each through its own connection.
const NODES_MAX: usize = 64;

/// The containers of the nodes that have answered.
#[derive(Default)]
pub struct ContainerStates(Vec<(NodeId, Vec<Container>)>);

impl ContainerStates {
    /// Asks the nodes of the tasks that have companions.
    pub async fn of<E: CallError>(client: &Client<E>, tasks: &[&Task]) -> Self {
        let (mut nodes, mut calls) = (BTreeSet::new(), Vec::new());
        for task in tasks {
            if let Some(node) = task.node
                && !task.spec.companions.is_empty()
                && nodes.len() < NODES_MAX
                && nodes.insert(node)
            {
                let mut host = client.host_of(Some(node));
                calls.push(tokio::spawn(async move {
                    let request = ListContainersRequest {
                        all: true,
                        filters: Vec::new(),
                    };
                    let reply = tokio::time::timeout(ANSWER_LIMIT, host.list_containers(request)).await;
                    Some((node, reply.ok()?.ok()?.into_inner().containers))
                }));
            }
        }
        let mut answers = Vec::new();
        for call in calls {
            answers.extend(call.await.ok().flatten());
        }
        Self(answers)
    }

    /// The container with a name in a task, or the word for its absence.
    fn find(&self, task: &Task, name: &str) -> Result<&Container, &'static str> {
        let node = task.node.ok_or("Absent")?;
        let (_, all) = self.0.iter().find(|(id, _)| *id == node).ok_or("Unknown")?;
        let companion = if name == task.spec.main_name() { "" } else { name };
        let id = task.id.number_of(companion).container_id();
        all.iter().find(|container| container.id == id).ok_or("Absent")
    }

    /// The state of a container, such as `Up 2 minutes (healthy)`. It is `Unknown` without an answer of the node.
    pub fn status(&self, task: &Task, name: &str, now: Timestamp) -> String {
        (self.find(task, name)).map_or_else(str::to_owned, |found| crate::container_json::status(found, now))
    }

    /// The states of all containers in few words, such as `main: running, migrate: exited (0)`. Empty for a task with one container.
    pub fn summary(&self, task: &Task) -> String {
        if task.spec.companions.is_empty() {
            return String::new();
        }
        let states = task
            .spec
            .named_containers()
            .map(|(name, ..)| match self.find(task, name) {
                Err(word) => format!("{name}: {}", word.to_lowercase()),
                Ok(Container {
                    exit_code: Some(code),
                    ..
                }) => format!("{name}: exited ({code})"),
                Ok(found) if matches!(found.health.as_str(), "starting" | "unhealthy") => {
                    format!("{name}: {}", found.health)
                }
                Ok(found) => format!("{name}: {}", found.state),
            });
        Vec::from_iter(states).join(", ")
    }

    /// The name of the container that failed first. The others may have been killed because of it.
    pub(crate) fn first_failure<'a>(&self, task: &'a Task) -> Option<&'a str> {
        let failures = task.spec.named_containers().filter_map(|(name, ..)| {
            let found = self.find(task, name).ok()?;
            (found.exit_code? != 0).then_some((found.finished_at_ms, name))
        });
        failures.min().map(|(_, name)| name)
    }
}

#[cfg(test)]
mod tests {
    use model::spec::Companion;

    use super::*;

    #[test]
    fn each_container_has_its_state_and_a_silent_node_leaves_it_unknown() {
        let mut task = Task {
            node: Some(NodeId(1)),
            ..Task::default()
        };
        let companion = |name: &str| Companion {
            name: name.into(),
            ..Companion::default()
        };
        std::sync::Arc::make_mut(&mut task.spec).companions = vec![companion("a"), companion("b")];
        let ended = |name: &str, code, finished_at_ms| Container {
            id: task.id.number_of(name).container_id(),
            exit_code: Some(code),
            finished_at_ms,
            ..Container::default()
        };
        let states = ContainerStates(vec![(NodeId(1), vec![ended("", 143, 9), ended("a", 1, 5)])]);
        assert_eq!(
            states.summary(&task),
            "main: exited (143), a: exited (1), b: absent"
        );
        assert_eq!(states.first_failure(&task), Some("a"));
        assert_eq!(
            ContainerStates::default().status(&task, "a", Timestamp(0)),
            "Unknown"
        );
    }
}
