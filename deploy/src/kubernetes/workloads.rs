//! Turns Deployments, StatefulSets, DaemonSets, Jobs, CronJobs and Pods into services.

use model::spec::{HISTORY_MAX, SUSPENDED_LABEL};

use super::field::Field;
use super::{KubeObject, StackDraft, Workload, api_users, pod, selector};
use crate::node::YamlNode;

/// The kinds with pods. Of two objects with one name, the later kind gets its kind as a suffix.
pub(super) const KINDS: [&str; 8] = [
    "StatefulSet",
    "Deployment",
    "DaemonSet",
    "ReplicaSet",
    "ReplicationController",
    "CronJob",
    "Job",
    "Pod",
];

/// Adds a workload for each object with pods.
pub(super) fn add(draft: &mut StackDraft<'_>) {
    for kind in KINDS {
        for object in draft.all(kind) {
            let workload = workload(object, draft);
            draft.workloads.push(workload);
        }
    }
}

/// The `spec` that governs the pods of an object, and their template.
fn spec_and_template(object: KubeObject<'_>) -> (Field<'_>, Field<'_>) {
    let spec = if object.kind == "CronJob" {
        object.spec().get("jobTemplate").get("spec")
    } else {
        object.spec()
    };
    let template = if object.kind == "Pod" {
        object.root
    } else {
        spec.get("template")
    };
    (spec, template)
}

/// Whether Kubernetes may give the pods of an object a token for its API.
pub(super) fn may_get_token(object: KubeObject<'_>) -> bool {
    let pod = || spec_and_template(object).1.get("spec");
    KINDS.contains(&object.kind) && pod().get("automountServiceAccountToken").flag() != Some(false)
}

/// The key of a workload whose name another one has too.
pub(super) fn key_with_kind(name: &str, kind: &str) -> String {
    format!("{name}_{}", kind.to_lowercase())
}

fn workload<'a>(object: KubeObject<'a>, draft: &mut StackDraft<'a>) -> Workload<'a> {
    let (at, kind) = (object.root.at(), object.kind);
    let (spec, template) = spec_and_template(object);
    let pod = template.get("spec");
    let is_taken = draft.workloads.iter().any(|other| other.key == object.name);
    let mut workload = Workload {
        object,
        key: if is_taken {
            key_with_kind(object.name, kind)
        } else {
            object.name.to_owned()
        },
        labels: template.get("metadata").get("labels").pairs(),
        pod,
        subdomain: pod.get("subdomain").text(),
        ports: Vec::new(),
        service: YamlNode::mapping(at),
    };
    if kind == "StatefulSet" {
        workload.subdomain = spec.get("serviceName").text();
    }
    let writes_claim = pod::write(&mut workload, template.get("metadata"), draft);
    api_users::warn_of_token(pod);
    if !workload.is_in_host_network() {
        for stack in draft.reached() {
            workload.service.push_text("reach", at, stack);
        }
    }
    let (out, restart) = (&mut workload.service, pod.get("restartPolicy"));
    for (key, value) in object.root.get("metadata").get("labels").pairs() {
        out.put_pair("deploy.labels", at, key, value);
    }
    out.put("deploy.restart_policy.delay", at, "1s");
    out.put("deploy.restart_policy.max_delay", at, "5m");
    match kind {
        "Job" | "CronJob" => {
            restart.word(&["Never", "OnFailure"]);
            job(spec, out);
            if kind == "CronJob" {
                schedule(object.spec(), out);
            }
        }
        "Pod" => match restart.word(&["Always", "Never", "OnFailure"]) {
            "Always" => rollout(object, true, out),
            policy => {
                time_limit(pod, out);
                out.put("deploy.mode", at, "replicated-job");
                out.put(
                    "deploy.restart_policy.condition",
                    at,
                    if policy == "Never" { "none" } else { "on-failure" },
                );
            }
        },
        _ => {
            restart.word(&["Always"]);
            let own = spec.get("selector");
            if kind == "ReplicationController" {
                own.accept();
            } else if own.is_set() && !selector::matches(own, &workload.labels) {
                own.problem("does not fit the labels of the template: give both the same labels");
            }
            if kind == "DaemonSet" {
                out.put("deploy.mode", at, "global");
            } else {
                spec.get("replicas").number_to(out, "deploy.replicas", 1);
                let name = crate::service_name(draft.options.stack, &workload.key);
                let open = &mut draft.gaps.get_mut().without_replicas;
                open.extend(spec.get("replicas").number().is_none().then_some(name));
            }
            rollout(object, writes_claim, out);
        }
    }
    workload
}

/// With `stops_first`, an old task ends before its successor starts.
fn rollout(object: KubeObject<'_>, stops_first: bool, out: &mut YamlNode) {
    let (spec, at) = (object.spec(), object.root.at());
    out.put("deploy.patient", at, "true");
    for config in ["deploy.update_config", "deploy.rollback_config"] {
        spec.get("minReadySeconds")
            .seconds_to(out.below(config, at), "monitor", 0);
        spec.get("progressDeadlineSeconds")
            .seconds_to(out.below(config, at), "progress_deadline", 600);
    }
    let (key, other, surge, unavailable) = match object.kind {
        "Deployment" => ("strategy", "Recreate", "25%", "25%"),
        _ => ("updateStrategy", "OnDelete", "0", "1"),
    };
    let (how, rolling) = (spec.get(key).get("type"), spec.get(key).get("rollingUpdate"));
    let mut surge = rolling.get("maxSurge").text().unwrap_or(surge);
    let mut unavailable = rolling.get("maxUnavailable").text().unwrap_or(unavailable);
    match how.word(&["RollingUpdate", other]) {
        "Recreate" => (surge, unavailable) = ("0", "100%"),
        "OnDelete" => how.warn("ignored: a deploy replaces the tasks one after the other"),
        _ => {}
    }
    if object.kind == "StatefulSet" {
        let is_parallel = spec
            .get("podManagementPolicy")
            .word(&["OrderedReady", "Parallel"])
            == "Parallel";
        out.put("deploy.ordered", at, if is_parallel { "updates" } else { "all" });
        // The table of unused fields judges their content.
        spec.get("ordinals");
        spec.get("persistentVolumeClaimRetentionPolicy");
    }
    let is_zero = |amount| matches!(amount, "0" | "0%");
    if !stops_first && !is_zero(surge) {
        out.put("deploy.max_surge", rolling.at(), surge);
    } else if is_zero(unavailable) {
        unavailable = "1";
    }
    out.put("deploy.max_unavailable", rolling.at(), unavailable);
}

fn job(spec: Field<'_>, out: &mut YamlNode) {
    let (at, parallelism, limit) = (spec.at(), spec.get("parallelism"), spec.get("backoffLimit"));
    spec.get("selector").accept();
    out.put("deploy.mode", at, "replicated-job");
    spec.get("completions")
        .number_to(out, "deploy.replicas", parallelism.number().unwrap_or(1));
    parallelism.number_to(out, "deploy.max_concurrent", 1);
    out.put("deploy.restart_policy.delay", at, "10s");
    match limit.number() {
        Some(0) => out.put("deploy.restart_policy.condition", limit.at(), "none"),
        _ => limit.number_to(out, "deploy.restart_policy.max_attempts", 6),
    }
    time_limit(spec, out);
    if spec.get("suspend").is_true() {
        out.put("deploy.replicas", spec.get("suspend").at(), "0");
    }
}

fn time_limit(spec: Field<'_>, out: &mut YamlNode) {
    let limit = spec.get("activeDeadlineSeconds");
    if !limit.is_empty() {
        limit.seconds_to(out, "deploy.run_timeout", 0);
    }
}

fn schedule(spec: Field<'_>, out: &mut YamlNode) {
    if spec.get("suspend").is_true() {
        out.put_pair("deploy.labels", spec.at(), SUSPENDED_LABEL, "true");
    }
    let (cron, deadline) = (
        spec.get("schedule").required(),
        spec.get("startingDeadlineSeconds"),
    );
    let (at, out) = (cron.at(), out.below("deploy.schedule", cron.at()));
    out.put("cron", at, &cron.or_empty().replace('?', "*"));
    spec.get("timeZone").copy_to(out, "timezone");
    out.put(
        "concurrency",
        at,
        &spec
            .get("concurrencyPolicy")
            .word(&["Allow", "Forbid", "Replace"])
            .to_lowercase(),
    );
    let kept = |key, default| spec.get(key).number().unwrap_or(default);
    let history = kept("successfulJobsHistoryLimit", 3).saturating_add(kept("failedJobsHistoryLimit", 1));
    out.put("history", at, &history.clamp(1, HISTORY_MAX).to_string());
    if deadline.is_set() {
        deadline.seconds_to(out, "starting_deadline", 0);
    }
}
