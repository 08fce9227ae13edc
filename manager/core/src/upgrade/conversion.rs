//! Converts the state that an earlier release has stored, from level 3 on.
//!
//! A step only adds records. It changes no spec of a service or task, so nothing restarts. Where an earlier release has not recorded
//! what its user wanted, a step keeps data and refuses access. `tests/stored/` has a state of each release.

mod logins;
mod stacks;
mod volumes;

use std::sync::Arc;

use model::object::{Cluster, Object, OpenedPort, UpdateState};
use model::spec::{BalancerSettings, Labels};
use model::{Level, Timestamp};

use crate::orchestrate::first_start;
use crate::state::{Scratch, State};
use crate::txn::Txn;

/// The first level whose state has the volumes and their homes.
const WITH_HOMES: Level = Level::new(5);
/// The first level whose state has the hooks that an upgrade of a stack has passed.
const WITH_PASSED_HOOKS: Level = Level::new(8);

/// The transaction that brings the state to [`Level::OURS`] at the time `now`. It is empty for a state of that level.
pub fn conversion(state: &State, now: Timestamp) -> Txn {
    let mut scratch = Scratch::new(state);
    convert(&mut scratch, now);
    scratch.into_txn()
}

fn convert(scratch: &mut Scratch, now: Timestamp) {
    let Some(cluster) = scratch.cluster().filter(|own| own.level < Level::OURS).cloned() else {
        return;
    };
    let mut ingress = cluster.ingress.clone();
    let confirms = |labels: &Labels| {
        labels
            .get(BalancerSettings::ANSWER_LABEL)
            .is_some_and(|own| own == "true")
    };
    if !scratch.nodes().any(|node| confirms(&node.spec.labels)) {
        ingress.balancer.unconfirmed_proxies = ingress.trusted_proxies.clone();
    }
    scratch.put(Object::Cluster(Arc::new(Cluster {
        ingress,
        level: Level::OURS,
        converted_at: Some(now),
        ..(*cluster).clone()
    })));
    if cluster.level < WITH_HOMES {
        volumes::record_homes(scratch);
    }
    if cluster.level < WITH_PASSED_HOOKS {
        stacks::pass_hooks(scratch);
    }
    // A cluster of level 8 may have been raised to it, so it needs these steps too.
    volumes::record_owners(scratch);
    volumes::record_path_homes(scratch);
    stacks::begin_histories(scratch);
    stacks::keep_undeclared_files(scratch);
    stacks::record_successes(scratch);
    logins::bind_to_registries(scratch);
    record_opened_ports(scratch);
    first_start::record_stored(scratch);
}

/// Level 8 has the shared ports of one revision: the target of an incomplete rollback, or else the previous one.
fn record_opened_ports(scratch: &mut Scratch) {
    let known = scratch
        .services()
        .filter(|s| !s.shared_ports.is_empty() && s.opened_ports.is_empty());
    for id in Vec::from_iter(known.map(|s| s.id)) {
        scratch.edit_service(id, |s| {
            let state = s.update.as_ref().map(|u| u.state);
            let is_rollback = matches!(
                state,
                Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused)
            );
            let revision = if is_rollback {
                s.spec_version
            } else {
                s.previous_number()
            };
            let opened = s.shared_ports.iter().map(|&port| OpenedPort {
                revision,
                port,
                is_shared: true,
            });
            s.opened_ports = opened.collect();
            if !s.is_between_specs() {
                s.shared_ports.clear();
            }
        });
    }
}

/// As [`conversion`], for the state in a backup, whose nodes will never report their volumes.
pub(crate) fn convert_backup(scratch: &mut Scratch, now: Timestamp) {
    let lacks_homes = scratch.level() < WITH_HOMES;
    convert(scratch, now);
    volumes::await_unseen_paths(scratch);
    if lacks_homes {
        volumes::await_unseen_files(scratch);
    }
}
