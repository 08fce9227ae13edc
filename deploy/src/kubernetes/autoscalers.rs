//! Turns HorizontalPodAutoscalers into `deploy.autoscale`.

use super::field::Field;
use super::{StackDraft, resources};
use crate::node::YamlNode;

pub(super) fn add(draft: &mut StackDraft<'_>) {
    for object in draft.all("HorizontalPodAutoscaler") {
        let (spec, at) = (object.spec(), object.root.at());
        let [kind, name] =
            ["kind", "name"].map(|key| spec.get("scaleTargetRef").get(key).required().or_empty());
        let Some(workload) = draft
            .workloads
            .iter_mut()
            .find(|w| (w.object.kind, w.object.name) == (kind, name))
        else {
            spec.accept();
            spec.get("scaleTargetRef")
                .warn(&format!("left out: the manifests have no {kind}/{name}"));
            continue;
        };
        let deploy = workload.service.child("deploy", at);
        if deploy.get("autoscale").is_some() {
            spec.problem(&format!(
                "{kind}/{name} has another autoscaler: remove one of the two"
            ));
        }
        let min = spec.get("minReplicas").number().unwrap_or(1);
        let max = spec.get("maxReplicas").required().number().unwrap_or(min);
        let replicas = workload.object.spec().get("replicas").number().unwrap_or(1);
        deploy.put("replicas", at, &replicas.min(max).max(min).to_string());
        let out = deploy.child("autoscale", at);
        out.put("min", at, &min.to_string());
        out.put("max", at, &max.to_string());
        spec.get("behavior")
            .get("scaleDown")
            .get("stabilizationWindowSeconds")
            .seconds_to(out, "scale_down_after", 300);
        if spec.get("metrics").is_empty() {
            spec.get("targetCPUUtilizationPercentage")
                .number_to(out, "cpu", 80);
        }
        for field in spec.get("metrics").items() {
            metric(field, workload.pod, out);
        }
    }
}

fn metric(metric: Field<'_>, pod: Field<'_>, out: &mut YamlNode) {
    if metric.get("type").text() != Some("Resource") {
        return metric.refuse("is not supported: use the type Resource, with cpu or memory");
    }
    let (resource, target) = (metric.get("resource"), metric.get("resource").get("target"));
    let name = resource.get("name").required().word(&["cpu", "memory"]);
    target.get("type").word(&["Utilization", "AverageValue"]);
    let written = target
        .get("averageUtilization")
        .number()
        .or(resource.get("targetAverageUtilization").number());
    let amount = resources::thousandths(target.get("averageValue"))
        .or(resources::thousandths(resource.get("targetAverageValue")));
    let requests = pod
        .get("containers")
        .items()
        .into_iter()
        .filter_map(|container| resources::thousandths(resources::request(container, name)));
    let requested = requests.fold(0, u128::saturating_add);
    match written
        .map(u128::from)
        .or_else(|| amount?.saturating_mul(100).checked_div(requested))
    {
        Some(percent) => out.put(name, target.at(), &percent.to_string()),
        None => target.problem("needs averageUtilization, or averageValue and containers with a request"),
    }
}
