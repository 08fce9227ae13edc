//! Converts the placement rules of a service, and the resources that it needs.

use model::spec::{Limits, Placement, Reservations, Resources};

use super::context::StackContext;
use crate::compose::{ComposePlacement, ComposeService};

pub(super) fn placement(rules: &ComposePlacement, stack: &StackContext<'_>) -> Placement {
    Placement {
        constraints: rules.constraints.clone(),
        spread: (rules.preferences.iter())
            .filter(|label| !label.is_empty())
            .cloned()
            .collect(),
        max_replicas_per_node: rules.max_replicas_per_node.unwrap_or(0),
        platforms: Vec::new(),
        strategy: rules.strategy.unwrap_or_default(),
        affinity: rules.affinity.iter().map(|rule| affinity(rule, stack)).collect(),
    }
}

/// An affinity rule. The name of a service of this file gets the prefix of the stack.
fn affinity(rule: &str, stack: &StackContext<'_>) -> String {
    let is_own = |name: &str| stack.file.services.iter().any(|s| s.key == name);
    match rule.rsplit_once('=') {
        Some((operator, name)) if is_own(name.trim()) => {
            format!("{operator}={}", stack.scoped(name.trim()))
        }
        Some(_) | None => rule.to_owned(),
    }
}

pub(super) fn resources(service: &ComposeService) -> Resources {
    let (limits, reservations) = (
        &service.deploy.resources.limits,
        &service.deploy.resources.reservations,
    );
    Resources {
        limits: Limits {
            cpu: limits.cpus.unwrap_or_default(),
            memory: limits.memory.unwrap_or_default(),
            // In Docker -1 means no limit; here it is 0.
            pids: limits.pids.and_then(|n| u64::try_from(n).ok()).unwrap_or(0),
            disk: service.storage_size.unwrap_or_default(),
            swap: None,
        },
        reservations: Reservations {
            cpu: reservations.cpus.unwrap_or_default(),
            memory: reservations.memory.unwrap_or_default(),
            generic: reservations.generic_resources.clone(),
            named: model::spec::Names::new(),
        },
    }
}
