//! Warns when the loss of one node would take all replicas of a service, although the cluster has other nodes.

use std::collections::BTreeMap;

use model::ServiceId;
use model::object::{Node, Object, Service};
use model::problem::ProblemKind;

use super::findings::{Findings, service_object};
use super::slots::SlotSurvey;
use crate::orchestrate::even_out;
use crate::schedule::{filter, managers, path_homes, rebalance};
use crate::state::volumes::{self, host_name};
use crate::state::{State, stack_of_service};
use crate::txn::{Action, Txn};

/// Adds the problems. Returns the number of services for which it has searched the nodes.
pub(super) fn find(state: &State, surveys: &BTreeMap<ServiceId, SlotSurvey>, out: &mut Findings) -> usize {
    if state.node_count() < 2 {
        return 0;
    }
    let awaits_node = even_out::arrivals(state).next().is_some();
    let mut searched = 0;
    for (id, survey) in surveys {
        let (Some(node), Some(service)) = (survey.shared_node, state.service(*id)) else {
            continue;
        };
        if survey.crowd.is_some() || !even_out::wants_spread(service) || service.is_between_specs() {
            continue;
        }
        searched += 1;
        let name = &service.spec.name;
        let (command, cause) = if only_worker(state, service).is_some_and(|own| own.id == node) {
            (
                "rswarm swarm join-token worker".to_owned(),
                worker_advice(service),
            )
        } else if (awaits_node && even_out::is_movable(state, service))
            || rebalance::first_moves(state, *id, 1).is_empty()
        {
            continue;
        } else {
            let verb = if service.spec.is_exclusive(&service.spec.task) {
                "update --force"
            } else {
                "rebalance"
            };
            (
                format!("rswarm service {verb} {name}"),
                "the loss of that node would stop the service, and another node has room for a replica"
                    .to_owned(),
            )
        };
        let summary = format!("Node {} runs all replicas of {name}", host_name(state, node));
        out.add(
            ProblemKind::ReplicasShareNode,
            service_object(service),
            summary,
            command,
        )
        .because(&cause)
        .needs(&[node]);
    }
    searched
}

/// The warnings about the new specs in a transaction that the policy leaves only one node for several replicas.
pub fn one_worker_warnings(state: &State, txn: &Txn) -> Vec<String> {
    let warning = |action: &Action| {
        let Action::Put(Object::Service(service)) = action else {
            return None;
        };
        let node = only_worker(state, service)?;
        let is_new = state
            .service(service.id)
            .is_none_or(|old| old.spec != service.spec);
        is_new.then(|| {
            format!(
                "all replicas of {} run on {}, and stop with that node: {}",
                service.spec.name,
                node.description.hostname,
                worker_advice(service)
            )
        })
    };
    txn.actions.iter().filter_map(warning).collect()
}

/// The one node for the replicas of a service, if only the policy keeps them off the others.
fn only_worker<'a>(state: &'a State, service: &Service) -> Option<&'a Node> {
    let (spec, task) = (&service.spec, &service.spec.task);
    // Replicas that share a volume stay together on any number of workers.
    let shares_data = volumes::on_disk(task).any(|v| !v.is_named_by_slot() && !v.is_named_by_node_or_task());
    if !spec.is_confined || spec.mode.replicas() < Some(2) || !even_out::wants_spread(service) || shares_data
    {
        return None;
    }
    let (kept_off, open): (Vec<_>, Vec<_>) = (state.nodes())
        .filter(|node| {
            filter::suits(node, task) && path_homes::path_elsewhere(state, node, service).is_none()
        })
        .partition(|node| managers::is_kept_off(state, node, service));
    match open[..] {
        [only] if !kept_off.is_empty() => Some(&**only),
        _ => None,
    }
}

fn worker_advice(service: &Service) -> String {
    let stack = stack_of_service(service).unwrap_or(model::policy::NO_STACK);
    format!(
        "the services of tokens stay off managers, and only one worker suits this one. Add a second worker, or let an administrator run \
         `rswarm policy allow {stack} --managers`"
    )
}
