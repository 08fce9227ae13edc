//! The key `deploy` of a service: number of tasks, rollouts, restarts, placement and resources.

use std::time::Duration;

use model::spec::{
    Concurrency, EndpointMode, FailureAction, Labels, OnDisconnect, PlacementStrategy, Rebalance,
    RestartCondition, SlotOrder, SlotRules, UpdateOrder,
};

use super::lookup::{duration, flag, items, pairs, parsed, positioned, text, texts, word};
use super::resources::ComposeResources;
use crate::node::{Position, Positioned, YamlNode};
use crate::schema::{AUTOSCALE, DEPLOY, ON_DISCONNECT, PLACEMENT, PREFERENCE, RESTART, SCHEDULE, UPDATE};

/// The key `deploy`.
#[derive(Debug, Default)]
pub(crate) struct ComposeDeploy {
    pub mode: ComposeMode,
    pub replicas: Option<Positioned<u32>>,
    pub max_concurrent: Option<Positioned<u32>>,
    pub schedule: Option<ComposeSchedule>,
    pub endpoint_mode: EndpointMode,
    pub labels: Labels,
    pub install_only: bool,
    pub upgrade_only: bool,
    pub update_config: Option<ComposeUpdate>,
    pub rollback_config: Option<ComposeUpdate>,
    pub resources: ComposeResources,
    pub restart_policy: Option<ComposeRestart>,
    pub placement: ComposePlacement,
    pub on_disconnect: OnDisconnect,
    /// Position of `on_disconnect`, if the file asks for `keep`.
    pub keeps_at: Option<Position>,
    pub autoscale: Option<ComposeAutoscale>,
    pub priority: Option<u32>,
    pub follow_image: Option<Duration>,
    /// The keys `ordered`, `patient`, `max_surge`, `max_unavailable` and `run_timeout`.
    pub slots: SlotRules,
}

impl ComposeDeploy {
    pub(super) fn read(node: &YamlNode) -> Self {
        let modes = [
            ("replicated", ComposeMode::Replicated),
            ("global", ComposeMode::Global),
            ("replicated-job", ComposeMode::ReplicatedJob),
            ("global-job", ComposeMode::GlobalJob),
        ];
        let endpoint_modes = [("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::DnsRr)];
        let orders = [("updates", SlotOrder::Updates), ("all", SlotOrder::All)];
        let stop_after = node
            .get(DEPLOY.on_disconnect)
            .and_then(|rule| duration(rule, ON_DISCONNECT.stop_after));
        Self {
            mode: word(node, DEPLOY.mode, &modes).unwrap_or_default(),
            replicas: positioned(node, DEPLOY.replicas),
            max_concurrent: positioned(node, DEPLOY.max_concurrent),
            schedule: node.get(DEPLOY.schedule).map(ComposeSchedule::read),
            endpoint_mode: word(node, DEPLOY.endpoint_mode, &endpoint_modes).unwrap_or_default(),
            labels: pairs(node, DEPLOY.labels),
            install_only: flag(node, DEPLOY.install_only),
            upgrade_only: flag(node, DEPLOY.upgrade_only),
            update_config: node.get(DEPLOY.update_config).map(ComposeUpdate::read),
            rollback_config: node.get(DEPLOY.rollback_config).map(ComposeUpdate::read),
            resources: (node.get(DEPLOY.resources))
                .map(ComposeResources::read)
                .unwrap_or_default(),
            restart_policy: node.get(DEPLOY.restart_policy).map(ComposeRestart::read),
            placement: (node.get(DEPLOY.placement))
                .map(ComposePlacement::read)
                .unwrap_or_default(),
            on_disconnect: stop_after.map_or(OnDisconnect::Keep, OnDisconnect::StopAfter),
            keeps_at: (node.get(DEPLOY.on_disconnect).filter(|_| stop_after.is_none())).map(|rule| rule.at),
            autoscale: node.get(DEPLOY.autoscale).map(ComposeAutoscale::read),
            priority: parsed(node, DEPLOY.priority),
            follow_image: duration(node, DEPLOY.follow_image),
            slots: SlotRules {
                ordered: word(node, DEPLOY.ordered, &orders).unwrap_or_default(),
                patient: flag(node, DEPLOY.patient),
                max_surge: text(node, DEPLOY.max_surge),
                max_unavailable: text(node, DEPLOY.max_unavailable),
                run_timeout: duration(node, DEPLOY.run_timeout).unwrap_or_default(),
            },
        }
    }
}

/// The `mode` of a service.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum ComposeMode {
    #[default]
    Replicated,
    Global,
    ReplicatedJob,
    GlobalJob,
}

/// The `schedule` of a job.
#[derive(Debug)]
pub(crate) struct ComposeSchedule {
    pub at: Position,
    pub cron: String,
    pub timezone: String,
    pub concurrency: Option<Concurrency>,
    pub history: Option<u32>,
    pub starting_deadline: Option<Duration>,
}

impl ComposeSchedule {
    fn read(node: &YamlNode) -> Self {
        Self {
            at: node.at,
            cron: text(node, SCHEDULE.cron),
            timezone: text(node, SCHEDULE.timezone),
            concurrency: Concurrency::named(&text(node, SCHEDULE.concurrency)),
            history: parsed(node, SCHEDULE.history),
            starting_deadline: duration(node, SCHEDULE.starting_deadline),
        }
    }
}

/// The keys `update_config` and `rollback_config`.
#[derive(Debug)]
pub(crate) struct ComposeUpdate {
    pub at: Position,
    pub parallelism: Option<u32>,
    pub delay: Option<Duration>,
    pub monitor: Option<Duration>,
    pub failure_action: Option<FailureAction>,
    pub max_failure_ratio: Option<f64>,
    pub order: Option<UpdateOrder>,
    pub canary: Option<u32>,
    /// In per cent.
    pub canary_weight: Option<u32>,
    pub judges_canaries: bool,
    pub progress_deadline: Option<Duration>,
}

impl ComposeUpdate {
    fn read(node: &YamlNode) -> Self {
        let actions = [
            ("pause", FailureAction::Pause),
            ("continue", FailureAction::Continue),
            ("rollback", FailureAction::Rollback),
        ];
        let orders = [
            ("stop-first", UpdateOrder::StopFirst),
            ("start-first", UpdateOrder::StartFirst),
        ];
        Self {
            at: node.at,
            parallelism: parsed(node, UPDATE.parallelism),
            delay: duration(node, UPDATE.delay),
            monitor: duration(node, UPDATE.monitor),
            failure_action: word(node, UPDATE.failure_action, &actions),
            max_failure_ratio: parsed(node, UPDATE.max_failure_ratio),
            order: word(node, UPDATE.order, &orders),
            canary: parsed(node, UPDATE.canary),
            canary_weight: parsed(node, UPDATE.canary_weight),
            judges_canaries: text(node, UPDATE.canary_judge) == "auto",
            progress_deadline: duration(node, UPDATE.progress_deadline),
        }
    }
}

/// The key `restart_policy`.
#[derive(Debug)]
pub(crate) struct ComposeRestart {
    pub condition: Option<RestartCondition>,
    pub delay: Option<Duration>,
    pub max_attempts: Option<u64>,
    pub window: Option<Duration>,
    pub max_delay: Option<Duration>,
    pub reset_after: Option<Duration>,
}

impl ComposeRestart {
    fn read(node: &YamlNode) -> Self {
        let conditions = [
            ("none", RestartCondition::None),
            ("on-failure", RestartCondition::OnFailure),
            ("any", RestartCondition::Any),
            // Compose also takes the words of `restart`.
            ("no", RestartCondition::None),
            ("always", RestartCondition::Any),
            ("unless-stopped", RestartCondition::Any),
        ];
        Self {
            condition: word(node, RESTART.condition, &conditions),
            delay: duration(node, RESTART.delay),
            max_attempts: parsed(node, RESTART.max_attempts),
            window: duration(node, RESTART.window),
            max_delay: duration(node, RESTART.max_delay),
            reset_after: duration(node, RESTART.reset_after),
        }
    }
}

/// The key `placement`.
#[derive(Debug, Default)]
pub(crate) struct ComposePlacement {
    pub constraints: Vec<String>,
    /// The `spread` of each entry of `preferences`; empty if the entry lacks it.
    pub preferences: Vec<String>,
    pub max_replicas_per_node: Option<u32>,
    pub strategy: Option<PlacementStrategy>,
    pub rebalance: Option<Rebalance>,
    pub affinity: Vec<String>,
}

impl ComposePlacement {
    fn read(node: &YamlNode) -> Self {
        Self {
            constraints: texts(node, PLACEMENT.constraints),
            preferences: items(node, PLACEMENT.preferences, |preference| {
                text(preference, PREFERENCE.spread)
            }),
            max_replicas_per_node: parsed(node, PLACEMENT.max_replicas_per_node),
            strategy: parsed(node, PLACEMENT.strategy),
            rebalance: parsed(node, PLACEMENT.rebalance),
            affinity: texts(node, PLACEMENT.affinity),
        }
    }
}

/// The key `autoscale`.
#[derive(Debug)]
pub(crate) struct ComposeAutoscale {
    pub at: Position,
    pub min: Option<u32>,
    pub max: Option<u32>,
    /// Wanted CPU use, in per cent.
    pub cpu: Option<u32>,
    /// Wanted memory use, in per cent.
    pub memory: Option<u32>,
    pub requests: Option<u32>,
    pub scale_down_after: Option<Duration>,
    pub idle_after: Option<Duration>,
}

impl ComposeAutoscale {
    fn read(node: &YamlNode) -> Self {
        Self {
            at: node.at,
            min: parsed(node, AUTOSCALE.min),
            max: parsed(node, AUTOSCALE.max),
            cpu: parsed(node, AUTOSCALE.cpu),
            memory: parsed(node, AUTOSCALE.memory),
            requests: parsed(node, AUTOSCALE.requests),
            scale_down_after: duration(node, AUTOSCALE.scale_down_after),
            idle_after: duration(node, AUTOSCALE.idle_after),
        }
    }
}
