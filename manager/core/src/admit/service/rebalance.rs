//! Spreads the tasks of one service, or of all services, again over the nodes that are available now.

use model::object::{Key, Service};
use model::spec::{PlacementStrategy, ServiceMode};

use crate::decision::{Admitted, Refusal};
use crate::orchestrate::even_out;
use crate::schedule::rebalance;
use crate::state::{Kind, Scratch, State};

/// Marks the tasks of a service that should move to nodes with fewer tasks of this service. At most `parallelism` of
/// them move at the same time. With `dry_run`, the tasks are only listed.
///
/// # Errors
/// [`Refusal`] if the service is missing, its tasks cannot move, or a rollout is in progress.
pub fn rebalance_service(
    state: &State,
    reference: &str,
    parallelism: u32,
    dry_run: bool,
) -> Result<Admitted, Refusal> {
    let key = state.find(Kind::Service, reference)?;
    let Key::Service(id) = key else {
        return Err(Refusal::invalid(format!("{reference} is not a service")));
    };
    let Some(service) = state.service(id) else {
        return Err(Refusal::invalid(format!("service {reference} was removed")));
    };
    let name = &service.spec.name;
    if !matches!(service.spec.mode, ServiceMode::Replicated { .. }) {
        return Err(Refusal::invalid(format!(
            "service {name} cannot be rebalanced: only the tasks of replicated services can move to other nodes"
        )));
    }
    if service.spec.task.placement.strategy == PlacementStrategy::Binpack {
        return Err(Refusal::invalid(format!(
            "service {name} has the strategy binpack, which keeps its tasks on few nodes: update it with --strategy spread first"
        )));
    }
    if service.spec.is_exclusive(&service.spec.task) {
        return Err(Refusal::invalid(format!(
            "service {name} has on disconnect: stop-after, so a slot must never have two live tasks, but a moving task starts on the new node first: use rswarm service update --force {name}, which stops each task before its successor starts"
        )));
    }
    if service.update.as_ref().is_some_and(|u| u.state.is_active()) {
        return Err(Refusal::invalid(format!(
            "service {name} is being updated: try again after the rollout (rswarm service ps {name})"
        )));
    }
    let moves = rebalance::moves(state, id);
    let mut scratch = Scratch::new(state);
    for task in moves.iter().filter(|_| !dry_run) {
        even_out::mark(&mut scratch, task, parallelism, false);
    }
    Ok(Admitted::new(
        scratch,
        moves.iter().map(|t| Key::Task(t.id)).collect(),
    ))
}

/// Maximum number of services that the warning of [`rebalance_all`] names.
const NAMED_MAX: usize = 10;

/// As [`rebalance_service`], for each chosen service whose tasks are interchangeable. The result also has the tasks that are moving
/// already, so that a client can wait for all. A warning names the uneven services that stay as they are.
pub fn rebalance_all(
    state: &State,
    is_chosen: impl Fn(&Service) -> bool,
    parallelism: u32,
    dry_run: bool,
) -> Admitted {
    let chosen = || state.services().filter(|service| is_chosen(service));
    let movable = chosen().filter(|service| even_out::is_movable(state, service));
    let tasks = movable.flat_map(|service| state.tasks_of_service(service.id));
    let moving = tasks.filter(|t| t.is_moving());
    let mut scratch = Scratch::new(state);
    let marked = even_out::mark_all(&mut scratch, &is_chosen, parallelism);
    let keys = moving.chain(&marked).map(|t| Key::Task(t.id)).collect();
    let mut admitted = Admitted::new(if dry_run { Scratch::new(state) } else { scratch }, keys);
    let mut staying = chosen().filter(|service| {
        even_out::wants_spread(service)
            && even_out::is_uneven(state, service.id)
            && !even_out::is_movable(state, service)
            && !rebalance::first_moves(state, service.id, 1).is_empty()
    });
    let names = Vec::from_iter(staying.by_ref().take(NAMED_MAX).map(|own| own.spec.name.as_str()));
    if !names.is_empty() {
        admitted.warnings.push(format!(
            "these services stay uneven, because their tasks are not interchangeable or a rollout is incomplete: {}{}. \
             `rswarm service rebalance NAME` moves the tasks of one",
            names.join(", "),
            if staying.next().is_some() { " and more" } else { "" }
        ));
    }
    admitted
}
