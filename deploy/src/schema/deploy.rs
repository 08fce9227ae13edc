//! The keys below `deploy` of a service.

use super::{Shape, U32, ignored, keys, used};

const PRIORITY: i64 = model::spec::PRIORITY_MAX as i64;
const UNITS: i64 = model::spec::UNITS_MAX as i64;

pub(super) const REPLICAS: Shape = Shape::Int(0, model::spec::REPLICAS_MAX as i64);
pub(super) const PIDS: Shape = Shape::Int(-1, 4_194_304);

pub(super) const DEVICE_REQUESTS: Shape = Shape::List(&DEVICE_REQUEST.shape);

keys!(
    DEVICE_REQUEST = DeviceRequestKeys {
        driver: used(Shape::Text),
        count: used(Shape::Or(&["all", "-1"], &Shape::Int(1, UNITS))),
        device_ids: used(Shape::Texts),
        capabilities: used(Shape::Texts),
        _options: ignored(
            Shape::Pairs(false),
            "ignored: the nodes know the options of their devices",
        ),
    }
);

keys!(
    DEPLOY = DeployKeys {
        mode: used(Shape::Word(&[
            "replicated",
            "global",
            "replicated-job",
            "global-job"
        ])),
        replicas: used(REPLICAS),
        max_concurrent: used(Shape::Int(1, model::spec::REPLICAS_MAX as i64)),
        schedule: used(Shape::Schedule),
        endpoint_mode: used(Shape::Word(&["vip", "dnsrr"])),
        labels: used(Shape::Pairs(false)),
        install_only: used(Shape::Bool),
        upgrade_only: used(Shape::Bool),
        run_timeout: used(Shape::Duration),
        update_config: used(UPDATE.shape),
        rollback_config: used(ROLLBACK),
        ordered: used(Shape::Word(&["none", "updates", "all"])),
        patient: used(Shape::Bool),
        max_surge: used(Shape::Text),
        max_unavailable: used(Shape::Text),
        resources: used(RESOURCES.shape),
        restart_policy: used(RESTART.shape),
        placement: used(PLACEMENT.shape),
        on_disconnect: used(Shape::OnDisconnect),
        autoscale: used(AUTOSCALE.shape),
        priority: used(Shape::Int(0, PRIORITY)),
        follow_image: used(Shape::Duration),
    }
);

keys!(
    RESOURCES = ResourcesKeys {
        limits: used(LIMITS.shape),
        reservations: used(RESERVATIONS.shape),
    }
);

keys!(
    LIMITS = LimitsKeys {
        cpus: used(Shape::Cpus),
        memory: used(Shape::Size),
        pids: used(PIDS),
    }
);

keys!(
    RESERVATIONS = ReservationsKeys {
        cpus: used(Shape::Cpus),
        memory: used(Shape::Size),
        generic_resources: used(Shape::List(&GENERIC_RESOURCE.shape)),
        devices: used(DEVICE_REQUESTS),
    }
);

keys!(
    GENERIC_RESOURCE = GenericResourceKeys {
        discrete_resource_spec: used(AMOUNT.shape),
    }
);

keys!(
    AMOUNT = AmountKeys {
        kind: used(Shape::Text),
        value: used(Shape::Int(1, UNITS)),
    }
);

keys!(
    RESTART = RestartKeys {
        condition: used(Shape::Word(&[
            "none",
            "on-failure",
            "any",
            "no",
            "always",
            "unless-stopped"
        ])),
        delay: used(Shape::Duration),
        max_attempts: used(Shape::Int(0, i64::MAX)),
        window: used(Shape::Duration),
        max_delay: used(Shape::Duration),
        reset_after: used(Shape::Duration),
    }
);

keys!(
    PLACEMENT = PlacementKeys {
        constraints: used(Shape::Texts),
        preferences: used(Shape::List(&PREFERENCE.shape)),
        max_replicas_per_node: used(Shape::Int(0, U32)),
        strategy: used(Shape::Word(&["spread", "binpack"])),
        rebalance: used(Shape::Word(&["auto", "never", "on-join"])),
        affinity: used(Shape::Texts),
    }
);

keys!(
    PREFERENCE = PreferenceKeys {
        spread: used(Shape::Text),
    }
);

keys!(
    AUTOSCALE = AutoscaleKeys {
        min: used(Shape::Int(0, model::spec::REPLICAS_MAX as i64)),
        max: used(Shape::Int(1, model::spec::REPLICAS_MAX as i64)),
        cpu: used(Shape::Percent),
        memory: used(Shape::Percent),
        requests: used(Shape::Int(1, U32)),
        scale_down_after: used(Shape::Duration),
        idle_after: used(Shape::Duration),
    }
);

keys!(
    SCHEDULE = ScheduleKeys {
        cron: used(Shape::Text),
        timezone: used(Shape::Text),
        concurrency: used(Shape::Word(&["forbid", "allow", "replace"])),
        history: used(Shape::Int(1, model::spec::HISTORY_MAX as i64)),
        starting_deadline: used(Shape::Duration),
    }
);

keys!(
    UPDATE = UpdateKeys {
        parallelism: used(Shape::Int(0, U32)),
        delay: used(Shape::Duration),
        monitor: used(Shape::Duration),
        failure_action: used(Shape::Word(&["pause", "continue", "rollback"])),
        max_failure_ratio: used(Shape::Share),
        order: used(Shape::Word(&["stop-first", "start-first"])),
        canary: used(Shape::Int(0, U32)),
        canary_weight: used(Shape::Percent),
        canary_judge: used(Shape::Word(&["auto", "manual"])),
        progress_deadline: used(Shape::Duration),
    }
);

/// A rollback has no canaries, and cannot be rolled back.
const ROLLBACK: Shape = Shape::Object(&[
    UPDATE.parallelism,
    UPDATE.delay,
    UPDATE.monitor,
    &used(Shape::Word(&["pause", "continue"])).named(UPDATE.failure_action.name),
    UPDATE.max_failure_ratio,
    UPDATE.order,
    UPDATE.progress_deadline,
]);

keys!(
    ON_DISCONNECT = OnDisconnectKeys {
        stop_after: used(Shape::Duration),
    }
);
