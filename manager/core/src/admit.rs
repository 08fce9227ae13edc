//! Decides about user requests: turns a request and the state into one transaction, or into a refusal that tells the
//! user what to do.
//!
//! Each subject imports only the subjects below it.

mod stack;

mod project;

mod service;

mod cluster;

mod files;
mod network;

mod route;

mod owner;
mod validate;

pub use cluster::floating::end_floating_trial;
pub use cluster::join::{
    JoinRequest, Revival, TokenRequest, begin_rotation, end_rotation, join, leave, loss_by_leaving,
    make_token, registered, renewed, revive, rotate_token,
};
pub use cluster::node::{remove_nodes, update_node};
pub use cluster::{ClusterChanges, ClusterRequest, EXPIRY_DEFAULT, init_cluster, update_cluster};
pub use cluster::{duplicate, join, join_address, node_effects};
pub use files::secrets_and_configs::{create_file, relabel_file, renew_login};
pub use files::unused::remove_unused;
pub use network::{advice as network_advice, create_network, network_user, remove_networks, update_network};
pub use project::copied_files::{CopyVerdict, judge_copies, keep_named_copies, switch_with_copies};
pub use project::planner;
pub use project::planner::{ProjectRequest, check_service, judge_project};
pub use project::renewed_copies::store_copy;
pub use project::replaced_files::{FileReplacement, replace_file};
pub use route::balancer::{BalancerChanges, new_default_certificate};
pub use route::{SecretOfRoute, new_secrets_of_logins, new_secrets_of_routes};
pub use service::attachment::{AttachRequest, attach_container, detach_container};
pub use service::docker_deploy::{join_docker_deploy, version_of_same_spec};
pub use service::hook_jobs::{expired_jobs, has_failed_hook, is_installed};
pub use service::job::run_job;
pub(crate) use service::pin::record_architecture;
pub use service::pin::{Pinning, ResolveImage, changes_containers};
pub use service::rebalance::{rebalance_all, rebalance_service};
pub use service::rollout::{Steer, follow_ruling, rollback_service, steer_rollout};
pub use service::sleep::{put_to_sleep, wake_service};
pub use service::switch::{Switch, switch_services};
pub use service::{
    create_service, create_service_with, remove_services, scale_services, update_service, update_service_with,
};
pub use stack::deploy::deploy_stack;
pub use stack::dialect::deploy_stack_in_its_reading;
pub use stack::stack_removal::{remove_stacks, take_down_manifests, take_down_stacks};
pub use stack::stack_rollback::{
    RollbackOptions, find_revision, rollback_stack, rollback_with, stack_record,
};
pub use stack::stale::DeployBasis;
pub use stack::{atomic, moved_names, steps, turns};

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
