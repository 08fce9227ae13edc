//! Orders the jobs that are hooks of Helm or Argo CD, with `depends_on`.

use ordered::OrderBy;

use super::kinds::hook_events;
use super::{StackDraft, Workload};
use crate::node::YamlValue;

const COMPLETED: &str = "service_completed_successfully";

pub(super) fn add(draft: &mut StackDraft<'_>) {
    let (mut before, mut others, mut after) = (Vec::new(), Vec::new(), Vec::new());
    for workload in &mut draft.workloads {
        let (object, events) = (workload.object, hook_events(workload.object));
        let has = |event| events.contains(&event);
        let (at_install, at_upgrade) = (
            has("pre-install") || has("post-install"),
            has("pre-upgrade") || has("post-upgrade"),
        );
        if !is_job(workload) || object.kind == "CronJob" {
            // A database that is a hook itself must not wait for the job that needs it.
            if !has("pre-install") && !has("PreSync") {
                others.push(workload);
            }
            continue;
        }
        if at_install && !at_upgrade {
            workload
                .service
                .put("deploy.install_only", object.root.at(), "true");
        }
        // One order serves all deploys. It must be one with which the first deploy ends.
        let is_before = has("pre-install") || has("PreSync");
        if (at_upgrade && !at_install)
            || (!is_before && has("pre-upgrade"))
            || (is_before && (has("post-install") || has("post-upgrade")))
        {
            object.root.warn(&format!(
                "the hook runs {} the workloads, both at the first deploy and at later ones",
                if is_before { "before" } else { "after" }
            ));
        }
        if is_before {
            before.push(workload);
        } else if at_install || at_upgrade || has("PostSync") {
            after.push(workload);
        } else {
            others.push(workload);
        }
    }
    for hooks in [&mut before, &mut after] {
        hooks.order_by(|a, b| (weight(a), &a.key).cmp(&(weight(b), &b.key)));
        for i in 1..hooks.len() {
            let (earlier, later) = hooks.split_at_mut(i);
            wait(later[0], &earlier[i - 1].key, COMPLETED, false);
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
        for workload in others.iter().filter(|workload| !is_job(workload)) {
            wait(hook, &workload.key, "service_healthy", repeats);
        }
    }
}

fn is_job(workload: &Workload<'_>) -> bool {
    workload
        .service
        .get("deploy")
        .and_then(|deploy| deploy.text_of("mode"))
        == Some("replicated-job")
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
        entries.order_by(|a, b| a.key.cmp(&b.key));
    }
}
