//! Divides an upgrade in two, as Helm does: its hooks run beside the old objects, and only their success changes the others.
//!
//! The client sends the whole request in each phase, so the guards judge all of it before a hook runs. It asks for a plan first, which
//! has the verdict of policies and quotas.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{ObjectKind, Service};
use model::spec::{DeployPhase, Release, StackSpec};

use crate::state::{Kind, State};

/// Leaves the part of a request that its phase deploys.
pub(super) fn narrow(state: &State, stack: &mut StackSpec) {
    let Some(release) = stack.release.clone() else {
        stack.phase = DeployPhase::Whole;
        return;
    };
    match stack.phase {
        DeployPhase::Whole => {}
        DeployPhase::Hooks => keep_hooks(state, stack, &release),
        DeployPhase::Rest => {
            let (starts, hooks) = (stack.starts.get_or_insert_default(), &release.before_upgrade);
            let done = stack.services.extract_if(.., |spec| hooks.contains(&spec.name));
            starts.kept.extend(done.map(|spec| spec.name));
            starts.started.retain(|name| !hooks.contains(name));
        }
    }
}

fn keep_hooks(state: &State, stack: &mut StackSpec, new: &Release) {
    let is_hook = |name: &String| new.before_upgrade.contains(name);
    stack.services.retain(|spec| is_hook(&spec.name));
    let tasks = || stack.services.iter().map(|spec| &spec.task);
    let secrets = BTreeSet::from_iter(tasks().flat_map(|task| task.secrets()).map(|used| &used.name));
    let configs = BTreeSet::from_iter(tasks().flat_map(|task| task.configs()).map(|used| &used.name));
    let known = state.release(&stack.namespace).cloned().unwrap_or_default();
    // A hook sees the old content of each ordinary file. Unlike in Helm, it also gets one that no finished deploy has made.
    let is_sent = |kind, used: &BTreeSet<&String>, name: &String| {
        used.contains(name)
            && (is_hook(name) || known.before_upgrade.contains(name) || state.named(kind, name).is_none())
    };
    (stack.secrets).retain(|spec| is_sent(Kind::Secret, &secrets, &spec.name));
    (stack.configs).retain(|spec| is_sent(Kind::Config, &configs, &spec.name));

    let sent = BTreeSet::from_iter(stack.services.iter().map(|spec| &spec.name));
    let mut others = Vec::from_iter(state.stack_objects(&stack.namespace).filter_map(Service::of));
    others.retain(|old| !sent.contains(&old.spec.name));
    let starts = stack.starts.get_or_insert_default();
    // A hook may need a workload that is stopped.
    let must_start = |old: &&Arc<Service>| old.is_stopped && !old.spec.mode.is_job();
    let stopped = BTreeSet::from_iter(others.iter().filter(must_start).map(|old| &old.spec.name));
    (starts.started).retain(|name| sent.contains(name) || stopped.contains(name));
    starts.kept = others.iter().map(|old| old.spec.name.clone()).collect();

    // The values and objects stay those of the last deploy, and the next one may remove the hooks.
    let with = |old: &[String], added: &mut dyn Iterator<Item = &String>| {
        Vec::from_iter(BTreeSet::from_iter(old.iter().cloned().chain(added.cloned())))
    };
    let hooks = |old, own: &[String]| with(old, &mut own.iter().filter(|name| sent.contains(name)));
    let secrets = stack.secrets.iter().map(|spec| &spec.name);
    let files = secrets.chain(stack.configs.iter().map(|spec| &spec.name));
    let early = Vec::from_iter(sent.iter().copied().chain(files));
    stack.release = Some(Arc::new(Release {
        revision: new.revision,
        parts: with(&known.parts, &mut early.iter().copied()),
        deploy_hooks: hooks(&known.deploy_hooks, &new.deploy_hooks),
        rollback_hooks: hooks(&known.rollback_hooks, &new.rollback_hooks),
        before_upgrade: with(&known.before_upgrade, &mut early.iter().copied()),
        ..(*known).clone()
    }));
    (stack.source, stack.takes_routes) = (None, false);
}
