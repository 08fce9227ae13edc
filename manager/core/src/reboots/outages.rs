//! Predicts which services are down during the reboots of a round.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Availability, Node, NodeRole, Service, Task};
use model::spec::{ATTACHMENT_LABEL, OnDisconnect};
use model::{ServiceId, Timestamp};

use super::departures::{Departures, is_among_members, volumes_here};
use crate::nodes::members::quorum;
use crate::state::State;
use crate::volumes::replication::{Group, VolumeReports};

/// A service that does not work while some hosts reboot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// Name of the service.
    pub service: String,
    /// The hosts, in the order of their turns.
    pub hostnames: Vec<String>,
    /// Why the service cannot avoid them.
    pub reason: String,
}

/// The outages by the names of their services, and the warnings. Each node is judged by the tasks that it has now.
pub(super) fn predict(
    state: &State,
    nodes: &[Arc<Node>],
    reports: &VolumeReports,
    now: Timestamp,
) -> (Vec<Outage>, Vec<String>) {
    let mut hosts: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    let mut warnings = Vec::new();
    let managers = state.managers().count();
    for node in nodes {
        let host = &node.description.hostname;
        let mut found = BTreeMap::new();
        if node.spec.role == NodeRole::Manager && managers - 1 < quorum(managers) {
            warnings.push(format!(
                "the managers have no quorum while {host} reboots: no command works then, and nothing replaces a failed task"
            ));
            let leased = state
                .tasks()
                .filter(|t| t.is_live() && t.spec.on_disconnect != OnDisconnect::Keep);
            let reason = "it has stop_after, and the managers have no quorum";
            found.extend(leased.map(|task| (task.service, reason.to_owned())));
        }
        if node.spec.availability != Availability::Drain {
            found.extend(of_node(state, node, (reports, now), &mut warnings));
        }
        for (id, reason) in found {
            let service = state
                .service(id)
                .filter(|own| !own.spec.labels.contains_key(ATTACHMENT_LABEL));
            if let Some(service) = service.filter(|own| !own.spec.mode.is_job()) {
                hosts
                    .entry((service.spec.name.clone(), reason))
                    .or_default()
                    .push(host.clone());
            }
        }
    }
    let outages = hosts.into_iter().map(|((service, reason), hostnames)| Outage {
        service,
        hostnames,
        reason,
    });
    (outages.collect(), warnings)
}

/// The services that stop with a node, each with the reason.
fn of_node(
    state: &State,
    node: &Node,
    (reports, now): (&VolumeReports, Timestamp),
    warnings: &mut Vec<String>,
) -> Vec<(ServiceId, String)> {
    let departures = Departures::of(state, node);
    let mut staying: BTreeMap<ServiceId, (Vec<&Arc<Task>>, String)> = BTreeMap::new();
    for task in state.tasks_of_node(node.id) {
        let is_job = state
            .service(task.service)
            .is_some_and(|own| own.spec.mode.is_job());
        if !task.is_live() || is_job || departures.tasks.contains(&task.id) {
            continue;
        }
        let copied = volumes_here(state, task).find(|volume| departures.volumes.contains(&volume.id));
        let reason = if let Some(name) = copied.map(|volume| &volume.name) {
            let Err(why) = Group::of(state, reports, name, now).and_then(|group| group.choose_node()) else {
                let warning = format!(
                    "service {} stops briefly while volume {name} moves",
                    task.service_name
                );
                warnings.extend((!warnings.contains(&warning)).then_some(warning));
                continue;
            };
            why
        } else if is_among_members(state, task) {
            "its members stay with their hosts".to_owned()
        } else if let Some(volume) = volumes_here(state, task).next() {
            format!("its volume {} has no standby", volume.name)
        } else if departures.held.iter().any(|slot| slot.service == task.service) {
            "its tasks cannot move without a loss".to_owned()
        } else {
            "no other node can run its tasks".to_owned()
        };
        staying
            .entry(task.service)
            .or_insert((Vec::new(), reason))
            .0
            .push(task);
    }
    let outages = staying
        .into_iter()
        .filter_map(|(id, (tasks, reason))| Some((id, outage(state, state.service(id)?, &tasks, reason)?)));
    outages.collect()
}

/// Why a service does not work without these tasks: they are all that it has, or more members than it can do without.
fn outage(state: &State, service: &Service, stopped: &[&Arc<Task>], reason: String) -> Option<String> {
    let mut others =
        (state.tasks_of_service(service.id)).filter(|task| !stopped.iter().any(|own| own.id == task.id));
    if !others.any(|task| task.is_live() && task.is_ready()) {
        return Some(reason);
    }
    let (count, all) = (stopped.len() as u64, u64::from(service.spec.mode.replicas()?));
    let allowed = service.spec.slots.missing_max(&service.spec.update, all).max(1);
    (count > allowed && is_among_members(state, stopped.first()?))
        .then(|| format!("{count} of its {all} members share the host"))
}
