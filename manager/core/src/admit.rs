//! Decides about user requests: turns a request and the state into one transaction, or into a refusal that tells the
//! user what to do.

mod anonymous_volumes;
pub mod atomic;
mod attachment;
mod balancer;
mod claim_sizes;
mod cluster;
mod copied_files;
mod dependencies;
mod deploy_phases;
mod docker_deploy;
pub mod duplicate;
mod first_home;
mod floating;
mod generated_secrets;
mod health_notice;
mod hook_jobs;
mod job;
pub mod join;
pub mod join_address;
mod joined_services;
mod limits;
mod manual_files;
mod manual_guards;
pub mod moved_names;
mod network;
mod node;
pub mod node_effects;
mod own_users;
mod owner;
mod pin;
mod placement;
pub mod planner;
mod project_networks;
mod project_warnings;
mod reach;
mod rebalance;
mod releases;
mod renewed_copies;
mod replaced_files;
mod rollout;
mod route;
mod route_handover;
mod route_sharing;
mod secrets_and_configs;
mod service;
mod sleep;
mod spelling;
mod stack;
mod stack_removal;
mod stack_rollback;
mod stale;
pub mod steps;
mod switch;
pub mod turns;
mod validate;

use model::object::Object;

use crate::state::{Kind, Scratch, State, user_of_object};
use crate::volumes::admission::protection;

pub use attachment::{AttachRequest, attach_container, detach_container};
pub use balancer::{BalancerChanges, new_default_certificate};
pub use cluster::{ClusterChanges, ClusterRequest, EXPIRY_DEFAULT, init_cluster, update_cluster};
pub use copied_files::{is_renewed_by_node, keep_named_copies, outdated_copies, switch_with_copies};
pub use docker_deploy::{join_docker_deploy, version_of_same_spec};
pub use floating::end_floating_trial;
pub use hook_jobs::{expired_jobs, has_failed_hook, is_installed};
pub use job::run_job;
pub use join::{
    JoinRequest, Revival, TokenRequest, begin_rotation, end_rotation, join, leave, loss_by_leaving,
    make_token, registered, renewed, revive, rotate_token,
};
pub use network::{advice as network_advice, create_network, network_user, remove_networks, update_network};
pub use node::{remove_nodes, update_node};
pub(crate) use pin::record_architecture;
pub use pin::{Pinning, ResolveImage, changes_containers};
pub use planner::{ProjectRequest, judge_project};
pub use rebalance::rebalance_service;
pub use renewed_copies::store_copy;
pub use replaced_files::{FileReplacement, replace_file};
pub use rollout::{Steer, follow_ruling, rollback_service, steer_rollout};
pub use route::{SecretOfRoute, new_secrets_of_logins, new_secrets_of_routes};
pub use secrets_and_configs::{create_file, relabel_file, renew_login};
pub use service::{create_service, remove_services, scale_services, update_service};
pub use sleep::{put_to_sleep, wake_service};
pub use stack::{deploy_stack, deploy_stack_in_its_reading};
pub use stack_removal::{purge_stacks, remove_stacks, take_down_manifests, take_down_stacks};
pub use stack_rollback::{RollbackOptions, find_revision, rollback_stack, rollback_with, stack_record};
pub use stale::DeployBasis;
pub use switch::{Switch, switch_services};

pub use crate::decision::{Admitted, Refusal, RefusalKind};
pub use crate::txn::{StackChange, StackVerdict};
pub use crate::volumes::admission::history::{
    BackupChoice, HistorySources, LATEST, SavedVolume, VolumeHistory, history_sources,
};
pub use crate::volumes::admission::home::{
    adopt_volume, missing as missing_volume, rehome_volume, remove_volumes,
};
pub use crate::volumes::admission::owner::reassign_volume;
pub use crate::volumes::admission::protection::check_sizes;
pub use crate::volumes::admission::restore::{RestoreRequest, VolumeHistories, restore_volume};
pub use crate::volumes::admission::work::{
    BegunWork, PromotionRisks, WorkDecision, back_up_volume, cancel_backups, cancel_handover,
    cancel_verifications, move_volume, promote_volume, remove_snapshot, snapshot_volume, update_volume,
    verify_volume,
};

/// Refuses the request if it was based on another version of the object: if `expected` is given and differs from
/// `found`.
fn check_version(kind: Kind, name: &str, expected: Option<u64>, found: u64) -> Result<(), Refusal> {
    match expected {
        Some(expected) if expected != found => Err(Refusal::outdated(kind, name, expected, found)),
        Some(_) | None => Ok(()),
    }
}

/// Removes objects of a kind that has no rules of its own for that. If one of them cannot be removed, none is.
///
/// # Errors
/// [`Refusal`] if one of the objects is missing or in use.
pub fn remove_unused(state: &State, kind: Kind, references: &[String]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut keys = Vec::new();
    for reference in references {
        let key = scratch.find(kind, reference)?;
        if let Some(earlier) = scratch.object(key).filter(Object::is_earlier) {
            let (kind, name) = (kind.as_str(), earlier.name());
            let message = format!(
                "{kind} {reference} is an earlier version of {name}, which a service or a rollback needs: it goes by itself when none does"
            );
            return Err(Refusal::new(RefusalKind::InUse, message));
        }
        if let Some(object) = scratch.object(key) {
            balancer::check_removal(&scratch, &object)?;
        }
        if let Some(user) = user_of_object(&scratch, key) {
            let kept =
                replaced_config(&scratch, key).ok_or_else(|| Refusal::in_use(kind, reference, &user))?;
            scratch.put(kept);
        } else {
            protection::check_secret_removal(&scratch, key)?;
            scratch.delete(key);
        }
        keys.push(key);
    }
    Ok(Admitted::new(scratch, keys))
}

/// A config that no present spec names, as an earlier version. Its name is free then, and old tasks and a rollback keep its content.
fn replaced_config(state: &State, key: model::object::Key) -> Option<Object> {
    let config = state
        .object(key)
        .filter(|object| matches!(object, Object::Config(_)))?;
    let mut named = state
        .services()
        .flat_map(|s| crate::state::references(&s.spec.task));
    crate::stacks::as_earlier(config).filter(|_| !named.any(|used| used == key))
}
