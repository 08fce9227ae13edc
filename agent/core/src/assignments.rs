//! The assignments of this node: the tasks, networks, secrets, configs and services that the managers send to it. The
//! managers send the full set first and then only changes. Both are split into frames.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::assignment::{AssignmentDiff, AssignmentSet, IngressAssignment, Peer};
use model::object::Task;
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, TaskId};

/// Applies a change from the managers to the assignments of this node.
pub fn apply(set: &mut AssignmentSet, diff: AssignmentDiff) {
    set.tasks.extend(diff.update.tasks);
    set.networks.extend(diff.update.networks);
    set.secrets.extend(diff.update.secrets);
    set.configs.extend(diff.update.configs);
    set.services.extend(diff.update.services);
    add_peers(&mut set.peers, &diff.update.peers);
    diff.remove_tasks.iter().for_each(|id| drop(set.tasks.remove(id)));
    diff.remove_networks
        .iter()
        .for_each(|id| drop(set.networks.remove(id)));
    diff.remove_secrets
        .iter()
        .for_each(|id| drop(set.secrets.remove(id)));
    diff.remove_configs
        .iter()
        .for_each(|id| drop(set.configs.remove(id)));
    diff.remove_services
        .iter()
        .for_each(|id| drop(set.services.remove(id)));
    for id in &diff.remove_peers {
        Arc::make_mut(&mut set.peers).remove(id);
    }
    set.held.extend(diff.update.held);
    for id in &diff.release {
        set.held.remove(id);
    }
    add_ingress(&mut set.ingress, diff.update.ingress);
    let removal = diff.remove_ingress;
    if removal.all {
        set.ingress = None;
    }
    if let Some(ingress) = &mut set.ingress {
        for name in &removal.secrets {
            Arc::make_mut(ingress).secrets.remove(name);
        }
        for host in &removal.certificates {
            Arc::make_mut(ingress).certificates.remove(host);
        }
    }
}

fn add_ingress(ingress: &mut Option<Arc<IngressAssignment>>, more: Option<Arc<IngressAssignment>>) {
    if let Some(more) = more.map(Arc::unwrap_or_clone) {
        let ingress = Arc::make_mut(ingress.get_or_insert_default());
        ingress.trusted_proxies = more.trusted_proxies;
        ingress.api_host = more.api_host;
        ingress.balancer = more.balancer;
        ingress.secrets.extend(more.secrets);
        ingress.certificates.extend(more.certificates);
        ingress.floating = more.floating;
    }
}

type Peers = Arc<BTreeMap<NodeId, Peer>>;

fn add_peers(peers: &mut Peers, more: &Peers) {
    if !more.is_empty() {
        let more = more.iter().map(|(id, address)| (*id, address.clone()));
        Arc::make_mut(peers).extend(more);
    }
}

/// The tasks in `run` that received connections when the managers sent the assignments. After a restart of the agent,
/// they continue to receive connections before their first health check.
pub fn serving_tasks(set: &AssignmentSet, run: &BTreeSet<TaskId>) -> Vec<TaskId> {
    let behind: BTreeSet<TaskId> = (set.services.values())
        .flat_map(|service| service.backends.iter().map(|backend| backend.task))
        .collect();
    let serves = |task: &&Arc<Task>| {
        task.desired == DesiredState::Running
            && !task.status.unready
            && (task.status.state == TaskState::Running || behind.contains(&task.id))
    };
    let tasks = run.iter().filter_map(|id| set.tasks.get(id));
    tasks.filter(serves).map(|task| task.id).collect()
}

/// Collects frames from the managers until a change of the assignments is complete.
#[derive(Debug, Default)]
pub struct AssignmentFrames {
    collected: Option<AssignmentDiff>,
    full: bool,
}

impl AssignmentFrames {
    /// Adds a frame. `full` means that the change replaces all assignments, and `more` that further frames of this
    /// change follow. Returns the new assignments after the last frame.
    pub fn take(
        &mut self,
        set: &AssignmentSet,
        frame: AssignmentDiff,
        full: bool,
        more: bool,
    ) -> Option<AssignmentSet> {
        let collected = self.collected.get_or_insert_default();
        self.full |= full;
        collected.update.tasks.extend(frame.update.tasks);
        collected.update.networks.extend(frame.update.networks);
        collected.update.secrets.extend(frame.update.secrets);
        collected.update.configs.extend(frame.update.configs);
        collected.update.services.extend(frame.update.services);
        add_peers(&mut collected.update.peers, &frame.update.peers);
        collected.remove_tasks.extend(frame.remove_tasks);
        collected.remove_networks.extend(frame.remove_networks);
        collected.remove_secrets.extend(frame.remove_secrets);
        collected.remove_configs.extend(frame.remove_configs);
        collected.remove_services.extend(frame.remove_services);
        collected.remove_peers.extend(frame.remove_peers);
        collected.update.held.extend(frame.update.held);
        collected.release.extend(frame.release);
        add_ingress(&mut collected.update.ingress, frame.update.ingress);
        let removal = &mut collected.remove_ingress;
        removal.all |= frame.remove_ingress.all;
        removal.secrets.extend(frame.remove_ingress.secrets);
        removal.certificates.extend(frame.remove_ingress.certificates);
        if more {
            return None;
        }
        let full = std::mem::take(&mut self.full);
        let change = self.collected.take().unwrap_or_default();
        let mut next = if full {
            AssignmentSet::default()
        } else {
            set.clone()
        };
        apply(&mut next, change);
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::assignment::{Backend, ServiceEndpoints};
    use model::object::TaskStatus;
    use model::spec::EndpointMode;
    use model::{ServiceId, Timestamp};

    fn task(id: u128, desired: DesiredState, state: TaskState) -> Task {
        let mut status = TaskStatus::new(Timestamp(0));
        status.state = state;
        Task {
            id: TaskId(id),
            service: ServiceId(9),
            service_name: "web".into(),
            desired,
            status,
            ..Task::default()
        }
    }

    fn unready(mut task: Task) -> Task {
        task.status.unready = true;
        task
    }

    #[test]
    fn the_keys_of_routes_add_up_over_frames_and_go_when_the_node_stops_serving() {
        let frame = |added: &[&str], removed: &[&str]| {
            let mut diff = AssignmentDiff::default();
            diff.update.ingress = Some(Arc::new(IngressAssignment {
                certificates: added
                    .iter()
                    .map(|host| ((*host).to_owned(), Arc::default()))
                    .collect(),
                ..IngressAssignment::default()
            }));
            diff.remove_ingress.certificates = removed.iter().map(ToString::to_string).collect();
            diff
        };
        let mut stop = AssignmentDiff::default();
        stop.remove_ingress.all = true;
        let (mut frames, mut set) = (AssignmentFrames::default(), AssignmentSet::default());
        for (first, last, is_full, wanted) in [
            (frame(&["a"], &[]), frame(&["b"], &[]), true, Some("ab")),
            (
                frame(&["c"], &["a"]),
                AssignmentDiff::default(),
                false,
                Some("bc"),
            ),
            (stop, AssignmentDiff::default(), false, None),
            (frame(&[], &[]), AssignmentDiff::default(), false, Some("")),
            (AssignmentDiff::default(), AssignmentDiff::default(), true, None),
        ] {
            assert_eq!(frames.take(&set, first, is_full, true), None);
            set = frames.take(&set, last, is_full, false).unwrap();
            let hosts = (set.ingress.as_ref()).map(|i| i.certificates.keys().cloned().collect::<String>());
            assert_eq!(hosts.as_deref(), wanted);
        }
    }

    #[test]
    fn running_tasks_that_received_connections_continue_to_do_so() {
        use DesiredState::{Running, Shutdown};
        let mut set = AssignmentSet::default();
        for one in [
            task(1, Running, TaskState::Running),
            // The set contains this task as Starting, but also as a backend of its service.
            task(2, Running, TaskState::Starting),
            task(3, Running, TaskState::Starting),
            task(4, Shutdown, TaskState::Running),
            task(5, Running, TaskState::Running),
            unready(task(7, Running, TaskState::Running)),
        ] {
            set.tasks.insert(one.id, Arc::new(one));
        }
        let backend = |id| Backend {
            task: TaskId(id),
            node: None,
            name: format!("web.{id}"),
            hostname: String::new(),
            addresses: Vec::new(),
            earlier: Vec::new(),
            is_early: false,
        };
        let service = ServiceEndpoints {
            id: ServiceId(9),
            name: "web".into(),
            stack: String::new(),
            is_single: false,
            mode: EndpointMode::Vip,
            networks: Vec::new(),
            ports: Vec::new(),
            backends: vec![backend(2), backend(4), backend(7), backend(77)],
            others: vec![backend(3)],
            encrypted: Vec::new(),
            gone: false,
            access: Default::default(),
        };
        set.services.insert(service.id, Arc::new(service));
        // Task 5 does not run any more, and task 6 was never assigned.
        let run = [1, 2, 3, 4, 6, 7].map(TaskId).into_iter().collect();
        assert_eq!(serving_tasks(&set, &run), [1, 2].map(TaskId));
    }
}
