//! The keys below `deploy` of a service.

use super::{Shape, U32, ignored, used};

const PRIORITY: i64 = model::spec::PRIORITY_MAX as i64;
const UNITS: i64 = model::spec::UNITS_MAX as i64;

pub(super) const REPLICAS: Shape = Shape::Int(0, model::spec::REPLICAS_MAX as i64);
pub(super) const PIDS: Shape = Shape::Int(-1, 4_194_304);

pub(super) const DEVICE_REQUESTS: Shape = Shape::List(&Shape::Object(&[
    used("driver", Shape::Text),
    used("count", Shape::Or(&["all", "-1"], &Shape::Int(1, UNITS))),
    used("device_ids", Shape::Texts),
    used("capabilities", Shape::Texts),
    ignored(
        "options",
        Shape::Pairs(false),
        "ignored: the nodes know the options of their devices",
    ),
]));

pub(super) const DEPLOY: Shape = Shape::Object(&[
    used(
        "mode",
        Shape::Word(&["replicated", "global", "replicated-job", "global-job"]),
    ),
    used("replicas", REPLICAS),
    used("max_concurrent", Shape::Int(1, model::spec::REPLICAS_MAX as i64)),
    used("schedule", Shape::Schedule),
    used("endpoint_mode", Shape::Word(&["vip", "dnsrr"])),
    used("labels", Shape::Pairs(false)),
    used("install_only", Shape::Bool),
    used("upgrade_only", Shape::Bool),
    used("run_timeout", Shape::Duration),
    used("update_config", UPDATE),
    used("rollback_config", ROLLBACK),
    used("ordered", Shape::Word(&["none", "updates", "all"])),
    used("patient", Shape::Bool),
    used("max_surge", Shape::Text),
    used("max_unavailable", Shape::Text),
    used(
        "resources",
        Shape::Object(&[
            used(
                "limits",
                Shape::Object(&[
                    used("cpus", Shape::Cpus),
                    used("memory", Shape::Size),
                    used("pids", PIDS),
                ]),
            ),
            used(
                "reservations",
                Shape::Object(&[
                    used("cpus", Shape::Cpus),
                    used("memory", Shape::Size),
                    used(
                        "generic_resources",
                        Shape::List(&Shape::Object(&[used(
                            "discrete_resource_spec",
                            Shape::Object(&[used("kind", Shape::Text), used("value", Shape::Int(1, UNITS))]),
                        )])),
                    ),
                    used("devices", DEVICE_REQUESTS),
                ]),
            ),
        ]),
    ),
    used(
        "restart_policy",
        Shape::Object(&[
            used(
                "condition",
                Shape::Word(&["none", "on-failure", "any", "no", "always", "unless-stopped"]),
            ),
            used("delay", Shape::Duration),
            used("max_attempts", Shape::Int(0, i64::MAX)),
            used("window", Shape::Duration),
            used("max_delay", Shape::Duration),
            used("reset_after", Shape::Duration),
        ]),
    ),
    used(
        "placement",
        Shape::Object(&[
            used("constraints", Shape::Texts),
            used(
                "preferences",
                Shape::List(&Shape::Object(&[used("spread", Shape::Text)])),
            ),
            used("max_replicas_per_node", Shape::Int(0, U32)),
            used("strategy", Shape::Word(&["spread", "binpack"])),
            used("rebalance", Shape::Word(&["never", "on-join"])),
            used("affinity", Shape::Texts),
        ]),
    ),
    used("on_disconnect", Shape::OnDisconnect),
    used(
        "autoscale",
        Shape::Object(&[
            used("min", Shape::Int(0, model::spec::REPLICAS_MAX as i64)),
            used("max", Shape::Int(1, model::spec::REPLICAS_MAX as i64)),
            used("cpu", Shape::Percent),
            used("memory", Shape::Percent),
            used("requests", Shape::Int(1, U32)),
            used("scale_down_after", Shape::Duration),
            used("idle_after", Shape::Duration),
        ]),
    ),
    used("priority", Shape::Int(0, PRIORITY)),
    used("follow_image", Shape::Duration),
]);

pub(crate) const SCHEDULE: Shape = Shape::Object(&[
    used("cron", Shape::Text),
    used("timezone", Shape::Text),
    used("concurrency", Shape::Word(&["forbid", "allow", "replace"])),
    used("history", Shape::Int(1, model::spec::HISTORY_MAX as i64)),
    used("starting_deadline", Shape::Duration),
]);

const UPDATE: Shape = Shape::Object(&[
    used("parallelism", Shape::Int(0, U32)),
    used("delay", Shape::Duration),
    used("monitor", Shape::Duration),
    used("failure_action", Shape::Word(&["pause", "continue", "rollback"])),
    used("max_failure_ratio", Shape::Share),
    used("order", Shape::Word(&["stop-first", "start-first"])),
    used("canary", Shape::Int(0, U32)),
    used("canary_weight", Shape::Percent),
    used("canary_judge", Shape::Word(&["auto", "manual"])),
    used("progress_deadline", Shape::Duration),
]);

const ROLLBACK: Shape = Shape::Object(&[
    used("parallelism", Shape::Int(0, U32)),
    used("delay", Shape::Duration),
    used("monitor", Shape::Duration),
    used("failure_action", Shape::Word(&["pause", "continue"])),
    used("max_failure_ratio", Shape::Share),
    used("order", Shape::Word(&["stop-first", "start-first"])),
    used("progress_deadline", Shape::Duration),
]);

pub(crate) const ON_DISCONNECT: Shape = Shape::Object(&[used("stop_after", Shape::Duration)]);
