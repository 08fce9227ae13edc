//! Orders the jobs that are hooks of Helm or Argo CD, with `depends_on`.

use super::hook_events::{hook_events, is_deploy_hook, is_rollback_hook, precedes_upgrade};
use super::{ManifestHooks, StackDraft, Workload};
use crate::node::YamlValue;

const COMPLETED: &str = "service_completed_successfully";
/// Ends the key of the job for installs, if a hook becomes two jobs.
pub(super) const INSTALL_SUFFIX: &str = "_install";

/// When a workload starts in a deploy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HookPhase {
    Before,
    Regular,
    After,
    /// A database that is a hook itself must not wait for the job that needs it.
    Unordered,
}

/// The phase of each workload. A hook with one phase at installs and another at upgrades becomes two jobs.
fn phases(workloads: &mut Vec<Workload<'_>>, hooks: &mut ManifestHooks) -> Vec<HookPhase> {
    let (mut all, mut copies) = (Vec::new(), Vec::new());
    for workload in workloads.iter_mut() {
        let (object, events) = (workload.object, hook_events(workload.object));
        let has = |event| events.contains(&event);
        if !workload.runs_to_end() || object.kind == "CronJob" {
            all.push(if has("pre-install") || has("PreSync") {
                HookPhase::Unordered
            } else {
                HookPhase::Regular
            });
            continue;
        }
        let phase = |pre, post| {
            let (is_before, is_after) = (has(pre) || has("PreSync"), has(post) || has("PostSync"));
            if is_before && is_after {
                object
                    .root
                    .warn("the hook runs once in a deploy, before the workloads");
            }
            is_before
                .then_some(HookPhase::Before)
                .or(is_after.then_some(HookPhase::After))
        };
        let (install, upgrade) = (
            phase("pre-install", "post-install"),
            phase("pre-upgrade", "post-upgrade"),
        );
        let rollback = || phase("pre-rollback", "post-rollback");
        all.push(
            upgrade
                .or(install)
                .or_else(rollback)
                .unwrap_or(HookPhase::Regular),
        );
        hooks
            .of_deploys
            .extend(is_deploy_hook(object).then(|| workload.key.clone()));
        hooks
            .of_rollbacks
            .extend(is_rollback_hook(object).then(|| workload.key.clone()));
        if install == upgrade {
            continue;
        }
        if let (Some(phase), Some(_)) = (install, upgrade) {
            let mut copy = workload.clone();
            copy.key += INSTALL_SUFFIX;
            copy.service.put("deploy.install_only", object.root.at(), "true");
            hooks.of_deploys.push(copy.key.clone());
            copies.push((copy, phase));
        }
        let key = if upgrade.is_some() {
            "deploy.upgrade_only"
        } else {
            "deploy.install_only"
        };
        workload.service.put(key, object.root.at(), "true");
    }
    for (copy, phase) in copies {
        workloads.push(copy);
        all.push(phase);
    }
    all
}

pub(super) fn add(draft: &mut StackDraft<'_>) -> ManifestHooks {
    let mut found = ManifestHooks::default();
    let (mut before, mut others, mut after) = (Vec::new(), Vec::new(), Vec::new());
    for (phase, workload) in phases(&mut draft.workloads, &mut found)
        .into_iter()
        .zip(&mut draft.workloads)
    {
        // The weights make a job wait for all earlier ones, also for those that an upgrade skips.
        if phase == HookPhase::Before || (phase == HookPhase::Unordered && precedes_upgrade(workload.object))
        {
            found.before_upgrade.push(workload.key.clone());
        }
        match phase {
            HookPhase::Before => before.push(workload),
            HookPhase::Regular => others.push(workload),
            HookPhase::After => after.push(workload),
            HookPhase::Unordered => {}
        }
    }
    if before.iter().any(|hook| precedes_upgrade(hook.object)) {
        found.files_before_upgrade = std::mem::take(&mut draft.hook_files);
    } else {
        found.before_upgrade.clear();
    }
    for hooks in [&mut before, &mut after] {
        hooks.sort_by(|a, b| (weight(a), &a.key).cmp(&(weight(b), &b.key)));
        for i in 1..hooks.len() {
            let (earlier, later) = hooks.split_at_mut(i);
            // The hook just before may not run in this deploy.
            for hook in earlier {
                wait(later[0], &hook.key, COMPLETED, false);
            }
        }
    }
    for workload in others.iter_mut().chain(&mut after) {
        before
            .iter()
            .for_each(|hook| wait(workload, &hook.key, COMPLETED, false));
    }
    for hook in after {
        let repeats = hook
            .service
            .get("deploy")
            .is_some_and(|deploy| deploy.get("install_only").is_none());
        for workload in others.iter().filter(|workload| !workload.runs_to_end()) {
            wait(hook, &workload.key, "service_healthy", repeats);
        }
    }
    found
}

/// As in Helm, a weight that is no number counts as 0.
fn weight(hook: &Workload<'_>) -> i64 {
    let of = |key| hook.object.annotations().get(key).text();
    of("helm.sh/hook-weight")
        .or(of("argocd.argoproj.io/sync-wave"))
        .and_then(|text| text.parse().ok())
        .unwrap_or(0)
}

fn wait(workload: &mut Workload<'_>, other: &str, condition: &str, restarts: bool) {
    let at = workload.object.root.at();
    let entry = workload.service.child("depends_on", at).child(other, at);
    entry.put("condition", at, condition);
    if restarts {
        entry.put("restart", at, "true");
    }
    // The printed file has sorted keys, and must give the same spec.
    if let YamlValue::Map(entries) = &mut workload.service.child("depends_on", at).value {
        entries.sort_by(|a, b| a.key.cmp(&b.key));
    }
}
