//! Shows what a change of a stack would do, and what the loss of a host would do to it.
//!
//! This module has no rules of its own. It applies an admitted request to a copy of the state, runs the planner on that
//! copy, and compares the result with the original.

pub mod capacity;
mod check_index;
pub mod effects;
pub mod simulation;
pub mod survival;

use std::collections::BTreeSet;
use std::sync::Arc;

use model::ids::IdSource;
use model::object::{Object, Service};
use model::spec::ServiceSpec;
use model::{ConfigId, NetworkId, SecretId, Timestamp};

pub use check_index::check;
pub use effects::{TaskEffects, TasksByHost};
pub use survival::{Risk, RiskKind, Survival, survive};

use crate::admit::{Admitted, StackChange, StackVerdict};
use crate::state::State;
use simulation::{Simulation, WORK_MAX};

/// Maximum number of hosts that one list of a preview names. Further hosts are only counted.
pub const HOSTS_MAX: usize = 20;

/// What a change of a stack would do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Preview {
    /// The number that stands for this change; see [`check`].
    pub index: u64,
    /// The objects that would change.
    pub objects: Vec<ObjectChange>,
    /// What would happen to tasks, also to those of services outside the stack. Ordered by the name of the service.
    pub tasks: Vec<TaskEffects>,
    /// Names of the services of the stack that the request lacks, and that would stay.
    pub kept: Vec<String>,
    /// Whether rollouts were simulated in larger groups than they have, so that tasks may get other nodes.
    pub is_estimate: bool,
    /// Whether the simulation reached its limit before the rollouts ended.
    pub is_incomplete: bool,
}

/// One object that would change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectChange {
    /// What would happen to the object.
    pub effect: Effect,
    /// The object as it is; absent: it would be created.
    pub before: Option<Object>,
    /// The object as it would be; absent: it would be removed. A service refers to new objects with the id `NIL`.
    pub after: Option<Object>,
}

/// What would happen to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The object would be created.
    Create,
    /// The object would change, and no task would be replaced for it.
    Change,
    /// The tasks of a service would be replaced, or the content of a secret or config.
    Replace,
    /// The object would be removed.
    Remove,
}

/// The parts of a request that its admission does not tell.
#[derive(Debug, Clone, Default)]
pub struct StackRequest {
    /// Name of the stack.
    pub namespace: String,
    /// Names of the services in the files; absent: the request has no files.
    pub services: Option<BTreeSet<String>>,
    /// Names of the services whose images the client builds before it deploys.
    pub built: Vec<String>,
}

/// Shows what an admitted change of a stack would do.
pub fn change(
    state: &State,
    admitted: &Admitted,
    request: &StackRequest,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Preview {
    let mut simulation = Simulation::new(state, now);
    simulation.apply(admitted.txn.clone());
    let deployed = simulation.state().clone();
    let is_estimate = simulation.widen_rollouts();
    let is_complete = simulation.run(&mut { WORK_MAX }, ids);
    let namespace = &request.namespace;
    let names = services_of(&deployed, namespace).map(|service| service.spec.name.clone());
    let is_lacking = |name: &String| {
        request
            .services
            .as_ref()
            .is_some_and(|given| !given.contains(name))
    };
    let mut kept: Vec<String> = names.filter(is_lacking).collect();
    kept.sort();
    Preview {
        index: check_index::of(state, &deployed, admitted, namespace, &request.built),
        objects: (admitted.changes.iter())
            .filter_map(|change| object_change(state, &deployed, change))
            .collect(),
        tasks: effects::all(state, &deployed, &simulation, namespace),
        kept,
        is_estimate,
        is_incomplete: !is_complete,
    }
}

fn is_in(service: &Arc<Service>, namespace: &str) -> bool {
    Object::Service(service.clone()).stack() == Some(namespace)
}

fn services_of<'a>(state: &'a State, namespace: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
    state.services().filter(move |service| is_in(service, namespace))
}

/// An object of the stack before and after the request.
fn versions(state: &State, deployed: &State, change: &StackChange) -> [Option<Object>; 2] {
    // New content of a secret is a new object with the same name.
    let named = (change.key.parts()).and_then(|(kind, _)| state.named(kind, &change.name));
    let after = (deployed.object(change.key)).filter(|_| change.verdict != StackVerdict::Removed);
    [named.and_then(|key| state.object(key)), after]
}

fn object_change(state: &State, deployed: &State, change: &StackChange) -> Option<ObjectChange> {
    let [before, mut after] = versions(state, deployed, change);
    let mut replaces = before.as_ref().is_some_and(|old| old.key() != change.key);
    if let Some(Object::Service(service)) = &mut after {
        replaces = (state.tasks_of_service(service.id)).any(|t| t.is_live() && !service.is_current(t))
            && state.service(service.id).map(|old| old.spec_version) != Some(service.spec_version);
        Arc::make_mut(service).spec = Arc::new(without_new_ids(state, &service.spec));
    }
    let effect = match change.verdict {
        StackVerdict::Unchanged => return None,
        StackVerdict::Created => Effect::Create,
        StackVerdict::Updated if replaces => Effect::Replace,
        StackVerdict::Updated => Effect::Change,
        StackVerdict::Removed => Effect::Remove,
    };
    Some(ObjectChange {
        effect,
        before,
        after,
    })
}

/// A spec with `NIL` for each object that `state` lacks, because the real request would give it another id.
fn without_new_ids(state: &State, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    let networks = &mut spec.task.networks;
    for new in networks.iter_mut().filter(|n| state.network(n.network).is_none()) {
        new.network = NetworkId::NIL;
    }
    for new in spec.task.secrets_mut().filter(|s| state.secret(s.id).is_none()) {
        new.id = SecretId::NIL;
    }
    let versions = spec.authorities_mut().filter_map(|tls| tls.ca_version.as_mut());
    for new in versions.filter(|id| state.secret(**id).is_none()) {
        *new = SecretId::NIL;
    }
    for new in spec.task.configs_mut().filter(|c| state.config(c.id).is_none()) {
        new.id = ConfigId::NIL;
    }
    spec
}
