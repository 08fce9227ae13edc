//! Writes the key `deploy` of a service: number of tasks, placement, resources, rollouts and restarts.

use model::NanoCpus;
use model::spec::{
    EndpointMode, FailureAction, Placement, Resources, RestartPolicy, ServiceMode, ServiceSpec, SlotOrder,
    SlotRules, UpdateConfig, UpdateOrder,
};

use super::mapping::{YamlMapping, duration, labels, size};

pub(super) fn deploy(spec: &ServiceSpec) -> YamlMapping {
    let (replicas, max_concurrent) = match spec.mode {
        ServiceMode::Replicated { replicas } => (replicas, 0),
        ServiceMode::ReplicatedJob {
            completions,
            max_concurrent,
        } => (completions, max_concurrent),
        ServiceMode::Global | ServiceMode::GlobalJob => (1, 0),
    };
    let is_dns = spec.endpoint.mode == EndpointMode::DnsRr;
    YamlMapping::default()
        .unless("mode", spec.mode.as_str(), &ServiceMode::default().as_str())
        .unless("replicas", replicas, &1)
        .with("max_concurrent", max_concurrent)
        .maybe("endpoint_mode", is_dns.then_some("dnsrr"))
        .with("labels", labels(&spec.labels))
        .with("placement", placement(&spec.task.placement))
        .with("resources", resources(&spec.task.resources))
        .and(slots(&spec.slots))
        .with("update_config", update(&spec.update))
        .with("rollback_config", update(&spec.rollback))
        .with("restart_policy", restart(&spec.task.restart, &spec.mode))
}

fn slots(rules: &SlotRules) -> YamlMapping {
    let SlotRules {
        ordered,
        patient,
        max_surge,
        max_unavailable,
        run_timeout,
    } = rules;
    let ordered = match ordered {
        SlotOrder::None => "",
        SlotOrder::Updates => "updates",
        SlotOrder::All => "all",
    };
    YamlMapping::default()
        .with("ordered", ordered)
        .with("patient", *patient)
        .with("max_surge", max_surge.as_str())
        .with("max_unavailable", max_unavailable.as_str())
        .duration("run_timeout", *run_timeout)
}

fn placement(rules: &Placement) -> YamlMapping {
    let spread = (rules.spread.iter()).map(|label| YamlMapping::default().with("spread", label.as_str()));
    YamlMapping::default()
        .with("constraints", rules.constraints.clone())
        .with("preferences", spread.collect::<Vec<_>>())
        .with("max_replicas_per_node", rules.max_replicas_per_node)
}

pub(super) fn resources(Resources { limits, reservations }: &Resources) -> YamlMapping {
    let amounts = |cpu: NanoCpus, memory| {
        YamlMapping::default()
            .maybe("cpus", (cpu.0 != 0).then(|| cpu.to_string()))
            .with("memory", size(memory))
    };
    let generic = reservations.generic.iter().map(|(kind, number)| {
        let amount = YamlMapping::default()
            .with("kind", kind.as_str())
            .with("value", *number);
        YamlMapping::default().with("discrete_resource_spec", amount)
    });
    let reserved = amounts(reservations.cpu, reservations.memory);
    YamlMapping::default()
        .with(
            "limits",
            amounts(limits.cpu, limits.memory).with("pids", limits.pids),
        )
        .with(
            "reservations",
            reserved.with("generic_resources", generic.collect::<Vec<_>>()),
        )
}

fn update(config: &UpdateConfig) -> YamlMapping {
    let action = match config.failure_action {
        FailureAction::Pause => "",
        FailureAction::Continue => "continue",
        FailureAction::Rollback => "rollback",
    };
    let order = match config.order {
        UpdateOrder::StopFirst if config.is_stop_first_explicit => "stop-first",
        UpdateOrder::StopFirst => "",
        UpdateOrder::StartFirst => "start-first",
    };
    YamlMapping::default()
        .unless(
            "parallelism",
            config.parallelism,
            &UpdateConfig::default().parallelism,
        )
        .duration("delay", config.delay)
        .maybe("monitor", config.monitor.map(duration))
        .with("failure_action", action)
        .with("max_failure_ratio", config.max_failure_ratio)
        .with("order", order)
}

fn restart(policy: &RestartPolicy, mode: &ServiceMode) -> YamlMapping {
    let condition = policy.condition.as_str();
    YamlMapping::default()
        .unless(
            "condition",
            condition,
            &if mode.is_job() { "on-failure" } else { "any" },
        )
        .unless(
            "delay",
            duration(policy.delay),
            &duration(RestartPolicy::default().delay),
        )
        .with("max_attempts", policy.max_attempts)
        .duration("window", policy.window)
}
