//! The keys of a service.

use super::build::BUILD;
use super::deploy::{DEPLOY, DEVICE_REQUESTS, PIDS, REPLICAS};
use super::entries::SECRET_REF;
use super::{
    ANY_SERVICE, NO_MAC, NO_MODELS, OTHER_SYSTEMS, SchemaKey, Shape, SwarmRule, U32, ignored, of_compose,
    refused, unneeded, used,
};

pub(crate) const SERVICE: Shape = Shape::Object(SERVICE_KEYS);

pub(super) const SERVICE_KEYS: &[SchemaKey] = &[
    used("image", Shape::Text),
    used("build", Shape::Short("context", &BUILD)).in_swarm(SwarmRule::Lenient),
    used("pull_policy", Shape::Text),
    used("platform", Shape::Text),
    used("extends", Shape::Short("service", &EXTENDS)),
    used("profiles", Shape::Texts),
    used("command", Shape::Command),
    used("entrypoint", Shape::Command),
    used("environment", Shape::Pairs(true)),
    used("env_file", Shape::OneOrList(&Shape::Short("path", &ENV_FILE))),
    used("hostname", Shape::Text),
    used("extra_hosts", Shape::Hosts),
    used("dns", Shape::TextOrTexts),
    used("dns_search", Shape::TextOrTexts),
    used("dns_opt", Shape::TextOrTexts),
    used("healthcheck", HEALTHCHECK),
    used("readiness", READINESS),
    used("startup", STARTUP),
    used("companions", Shape::Companions),
    used("main_container", Shape::Text),
    used("share_processes", Shape::Bool),
    used("expand_variables", Shape::Bool),
    used("fs_group", Shape::Id),
    used("non_root", Shape::Bool),
    used("create_subpaths", Shape::Bool),
    used("open_new_volumes", Shape::Bool),
    used("primary_group", Shape::Id),
    used("labels", Shape::Pairs(false)),
    used("label_file", Shape::TextOrTexts),
    used("logging", LOGGING),
    used("networks", Shape::Networks),
    used("ports", Shape::Ports),
    used("routes", Shape::Routes),
    used("logins", Shape::Named(&Shape::Login)),
    used("allow_from", Shape::Texts),
    used("namespace", Shape::Text),
    used("names", Shape::List(&super::entries::NAME)),
    used("volumes", Shape::Mounts),
    used("volumes_from", Shape::Texts),
    used("tmpfs", Shape::TextOrTexts),
    used("secrets", Shape::List(&Shape::Short("source", &SECRET_REF))),
    used("configs", Shape::Files),
    used("user", Shape::Text),
    used("group_add", Shape::Texts),
    used("working_dir", Shape::Text),
    used("stop_signal", Shape::Text),
    used("stop_grace_period", Shape::Duration),
    used("tty", Shape::Bool),
    used("stdin_open", Shape::Bool),
    used("read_only", Shape::Bool),
    used("init", Shape::Bool),
    used("sysctls", Shape::Pairs(false)),
    used("cap_add", Shape::Texts),
    used("cap_drop", Shape::Texts),
    used("security_opt", Shape::Texts),
    used("ulimits", Shape::Ulimits),
    used("oom_score_adj", Shape::Int(-1000, 1000)),
    used("restart", Shape::Restart),
    used("deploy", DEPLOY),
    used("depends_on", Shape::DependsOn),
    used("pre_start", Shape::List(&PRE_START)),
    used("post_start", Shape::List(&HOOK)),
    used("pre_stop", Shape::List(&HOOK)),
    used("scale", REPLICAS),
    used("cpus", Shape::Cpus),
    used("cpu_quota", Shape::Int(-1, U32)),
    used("cpu_period", Shape::Int(0, 1_000_000)),
    used("cpu_shares", Shape::Int(0, U32)),
    used("cpuset", Shape::Text),
    used("mem_limit", Shape::Size),
    used("mem_reservation", Shape::Size),
    used("memswap_limit", Shape::Or(&["-1"], &Shape::Size)),
    used("mem_swappiness", Shape::Int(-1, 100)),
    used("oom_kill_disable", Shape::Bool),
    used("pids_limit", PIDS),
    used("gpus", Shape::Or(&["all"], &DEVICE_REQUESTS)),
    used("blkio_config", DISKS),
    used("storage_opt", Shape::Object(&[used("size", Shape::Size)])),
    used("device_cgroup_rules", Shape::Texts),
    used("cgroup", Shape::Word(&["host", "private"])),
    used("uts", Shape::Only(&["host"], "write host, or remove the key")),
    of_compose("container_name", Shape::Text),
    of_compose("links", Shape::Texts),
    used("domainname", Shape::Text).in_swarm(SwarmRule::OnlyWith("namespace")),
    of_compose(
        "network_mode",
        Shape::Only(
            &["host", "none", "bridge", "default", ANY_SERVICE],
            "write host, none, bridge or service:NAME, or join a network with the key networks",
        ),
    ),
    of_compose("privileged", Shape::Bool),
    of_compose("devices", Shape::Devices),
    of_compose("shm_size", Shape::Size),
    of_compose("cgroup_parent", Shape::Text),
    of_compose("pid", Shape::Only(&["host", "private", ANY_SERVICE], NOT_SHARED)),
    of_compose(
        "ipc",
        Shape::Only(&["host", "private", "shareable", ANY_SERVICE], NOT_SHARED),
    ),
    unneeded("expose", Shape::Texts, "services of one network reach every port").in_swarm(SwarmRule::Lenient),
    unneeded(
        "attach",
        Shape::Bool,
        "a deploy does not show the logs of services that run",
    ),
    unneeded("develop", DEVELOP, "only `docker compose watch` reads it"),
    unneeded(
        "userns_mode",
        Shape::Only(
            &["host"],
            "containers have the users of their node: write host, or remove the key",
        ),
        "containers have the users of their node",
    )
    .dropped_by_swarm(),
    unneeded(
        "runtime",
        Shape::Only(
            &["runc"],
            "rswarm has one runtime: remove the key; for GPUs write gpus: all",
        ),
        "rswarm's runtime does the work of runc",
    ),
    unneeded(
        "use_api_socket",
        Shape::Only(&["false"], "mount /run/rswarm/docker.sock in volumes instead"),
        "this is the default",
    ),
    ignored(
        "annotations",
        Shape::Pairs(false),
        "ignored: only other runtimes read annotations",
    ),
    ignored(
        "pull_refresh_after",
        Shape::Text,
        "ignored: pull_policy decides when a deploy asks the registry",
    ),
    ignored("cpu_count", Shape::Int(0, U32), OTHER_SYSTEMS),
    ignored("cpu_percent", Shape::Int(0, 100), OTHER_SYSTEMS),
    ignored(
        "credential_spec",
        Shape::Object(&[
            used("config", Shape::Text),
            used("file", Shape::Text),
            used("registry", Shape::Text),
        ]),
        OTHER_SYSTEMS,
    ),
    ignored("isolation", Shape::Text, OTHER_SYSTEMS),
    refused("cpu_rt_period", NO_REAL_TIME),
    refused("cpu_rt_runtime", NO_REAL_TIME),
    refused(
        "external_links",
        "is not supported: join the network of the other service with external: true, and use its name",
    )
    .dropped_by_swarm(),
    refused("mac_address", NO_MAC).dropped_by_swarm(),
    refused("models", NO_MODELS),
    refused(
        "provider",
        "is not supported: start the provided service yourself, and give its address in a variable",
    ),
    refused("cgroupns_mode", "is a key of Docker's stacks only: write cgroup")
        .in_swarm(SwarmRule::Dropped("ignored, as in Docker's stacks: write cgroup")),
    refused(
        "volume_driver",
        "was removed: name the driver in the top-level volumes",
    ),
];

const NOT_SHARED: &str =
    "a task cannot join a single container: write host or service:NAME, or remove the key";
const NO_REAL_TIME: &str =
    "is not supported: remove it, and give the service its share with cpus or cpu_shares";

const EXTENDS: Shape = Shape::Object(&[used("service", Shape::Text), used("file", Shape::Text)]);

const ENV_FILE: Shape = Shape::Object(&[
    used("path", Shape::Text),
    used("required", Shape::Bool),
    used("format", Shape::Word(&["raw"])),
]);

const DISKS: Shape = Shape::Object(&[
    used("weight", DISK_WEIGHT),
    used(
        "weight_device",
        Shape::List(&Shape::Object(&[
            used("path", Shape::Text),
            used("weight", DISK_WEIGHT),
        ])),
    ),
    used("device_read_bps", DISK_BYTES),
    used("device_write_bps", DISK_BYTES),
    used("device_read_iops", DISK_OPERATIONS),
    used("device_write_iops", DISK_OPERATIONS),
]);
const DISK_WEIGHT: Shape = Shape::Int(0, 1_000);
const DISK_BYTES: Shape = Shape::List(&Shape::Object(&[
    used("path", Shape::Text),
    used("rate", Shape::Size),
]));
const DISK_OPERATIONS: Shape = Shape::List(&Shape::Object(&[
    used("path", Shape::Text),
    used("rate", Shape::Int(0, U32)),
]));

const DEVELOP: Shape = Shape::Object(&[used(
    "watch",
    Shape::List(&Shape::Object(&[
        used("path", Shape::Text),
        used(
            "action",
            Shape::Word(&["rebuild", "sync", "restart", "sync+restart", "sync+exec"]),
        ),
        used("target", Shape::Text),
        used("ignore", Shape::TextOrTexts),
        used("include", Shape::TextOrTexts),
        used("initial_sync", Shape::Bool),
        used("exec", HOOK),
    ])),
)]);

const HEALTHCHECK: Shape = Shape::Object(&[
    used("test", Shape::Test),
    used("interval", Shape::Duration),
    used("timeout", Shape::Duration),
    used("retries", Shape::Int(0, U32)),
    used("start_period", Shape::Duration),
    used("start_interval", Shape::Duration),
    used("disable", Shape::Bool),
    used("http", Shape::Http),
    used("tcp", Shape::Int(1, 65_535)),
    used("grpc", GRPC),
    used("delay", Shape::Duration),
    used("successes", Shape::Int(0, U32)),
    used("assume_healthy", Shape::Bool),
]);

const HOOK_PRIVILEGES: SchemaKey = unneeded(
    "privileged",
    Shape::Only(
        &["false"],
        "a hook has the privileges of its container: set privileged for the service",
    ),
    "a hook has the privileges of its container",
);

const HOOK: Shape = Shape::Object(&[
    used("command", Shape::Command),
    used("user", Shape::Text),
    used("working_dir", Shape::Text),
    used("environment", Shape::Pairs(true)),
    HOOK_PRIVILEGES,
]);

const PRE_START: Shape = Shape::Object(&[
    used("command", Shape::Command),
    used("user", Shape::Text),
    used("working_dir", Shape::Text),
    used("environment", Shape::Pairs(true)),
    used("image", Shape::Text),
    unneeded(
        "per_replica",
        Shape::Only(
            &["true"],
            "the hook runs before each task: for a step that runs once, make a service and wait for it with service_completed_successfully",
        ),
        "the hook runs before each task",
    ),
    HOOK_PRIVILEGES,
]);

const READINESS: Shape = Shape::Object(&[
    used("test", Shape::Test),
    used("http", Shape::Http),
    used("tcp", Shape::Int(1, 65_535)),
    used("grpc", GRPC),
    used("delay", Shape::Duration),
    used("successes", Shape::Int(0, U32)),
    used("interval", Shape::Duration),
    used("timeout", Shape::Duration),
    used("retries", Shape::Int(0, U32)),
    used("start_interval", Shape::Duration),
    refused(
        "start_period",
        "is not needed: a new task is not ready before its first success",
    ),
    refused("disable", "is not needed: remove readiness"),
]);

const STARTUP: Shape = Shape::Object(&[
    used("test", Shape::Test),
    used("http", Shape::Http),
    used("tcp", Shape::Int(1, 65_535)),
    used("grpc", GRPC),
    used("delay", Shape::Duration),
    used("successes", Shape::Int(0, U32)),
    used("interval", Shape::Duration),
    used("timeout", Shape::Duration),
    used("retries", Shape::Int(0, U32)),
    used("start_interval", Shape::Duration),
]);

const GRPC: Shape = Shape::Short(
    "port",
    &Shape::Object(&[used("port", Shape::Int(1, 65_535)), used("service", Shape::Text)]),
);

pub(crate) const HTTP: Shape = Shape::Object(&[
    used("port", Shape::Int(1, 65_535)),
    used("path", Shape::Text),
    used("status", Shape::Statuses),
    used("scheme", Shape::Word(&["http", "https"])),
    used(
        "headers",
        Shape::List(&Shape::Object(&[
            used("name", Shape::Text),
            used("value", Shape::Text),
        ])),
    ),
]);

const LOGGING: Shape = Shape::Object(&[used("driver", Shape::Text), used("options", Shape::Pairs(false))]);
