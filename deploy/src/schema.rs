//! The schema of compose files: all known keys, the type of their values, and whether they are used, ignored or
//! refused.
//!
//! The table follows what `docker stack deploy` converts (schema 3.13). It also accepts the output of `docker compose
//! config`, such as ports as texts and cpus as numbers.

/// The type of a value.
#[derive(Debug)]
pub(crate) enum Shape {
    /// A text. Numbers keep their written form.
    Text,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A boolean; `yes`, `no`, `on` and `off` are allowed as well.
    Bool,
    /// A whole number within these bounds.
    Int(i64, i64),
    /// A number from 0 to 1.
    Share,
    /// A Go duration.
    Duration,
    /// Bytes, such as `64m`.
    Size,
    /// A number of CPUs.
    Cpus,
    /// Per cent, such as `60` or `60%`.
    Percent,
    /// Permission bits, octal.
    Mode,
    /// `no`, `always`, `unless-stopped`, `on-failure[:n]`.
    Restart,
    /// A mapping with known keys.
    Object(&'static [SchemaKey]),
    /// A mapping from names to one shape.
    Named(&'static Shape),
    /// A list of one shape.
    List(&'static Shape),
    /// A list of texts.
    Texts,
    /// One text or a list of them.
    TextOrTexts,
    /// A list, or a text that is split like in a shell.
    Command,
    /// A list, or a text that a shell runs.
    Test,
    /// A mapping or a list of `KEY=VALUE`. With `true` a key may have no value.
    Pairs(bool),
    /// `host:address`, as a list or a mapping.
    Hosts,
    /// Ports in short or long form.
    Ports,
    /// Mounts in short or long form.
    Mounts,
    /// Secrets or configs of a service in short or long form.
    Files,
    /// Networks of a service in short or long form.
    Networks,
    /// Process limits in short or long form.
    Ulimits,
    /// `true`, or a mapping with a name.
    External,
    /// `keep`, or a mapping with `stop_after`.
    OnDisconnect,
    /// `PORT[/PATH]`, or a mapping.
    Http,
    /// An HTTP status, or a range of them.
    Statuses,
    /// A text as in cron(8), or a mapping that contains it.
    Schedule,
    /// A list of service names, or a mapping from names to conditions.
    DependsOn,
}

/// One key of a mapping.
#[derive(Debug)]
pub(crate) struct SchemaKey {
    pub(crate) name: &'static str,
    pub(crate) rule: KeyRule,
}

/// The treatment of a key.
#[derive(Debug)]
pub(crate) enum KeyRule {
    Used(Shape),
    Ignored(&'static str),
    Refused(&'static str),
}

const fn used(name: &'static str, shape: Shape) -> SchemaKey {
    SchemaKey {
        name,
        rule: KeyRule::Used(shape),
    }
}

const fn ignored(name: &'static str, why: &'static str) -> SchemaKey {
    SchemaKey {
        name,
        rule: KeyRule::Ignored(why),
    }
}

const fn refused(name: &'static str, why: &'static str) -> SchemaKey {
    SchemaKey {
        name,
        rule: KeyRule::Refused(why),
    }
}

const SWARM: &str = "ignored: containers of services do not support it";
const FLAG: &str = "ignored: stacks do not support it, but `rswarm service create` has a flag for it";
/// Why the gateway of a network cannot be chosen.
pub const NO_GATEWAY: &str = "ignored: containers have a route of their own";
/// Why no part of a subnet can be reserved.
pub const WHOLE_SUBNET: &str = "ignored: the whole subnet is used";
/// Why address drivers are ignored.
pub const OWN_ADDRESSES: &str = "ignored: the cluster hands out addresses";
const LATER: &str = "is not supported yet: remove it";
const U32: i64 = 0xffff_ffff;
const PRIORITY: i64 = model::spec::PRIORITY_MAX as i64;
const UNITS: i64 = model::spec::UNITS_MAX as i64;

/// The whole file.
pub(crate) const FILE: Shape = Shape::Object(&[
    used("version", Shape::Text),
    ignored("name", "ignored: the command sets the name of the stack"),
    used("services", Shape::Named(&SERVICE)),
    used("networks", Shape::Named(&NETWORK)),
    used("volumes", Shape::Named(&VOLUME)),
    used("secrets", Shape::Named(&SECRET)),
    used("configs", Shape::Named(&CONFIG)),
    refused("include", "is not supported: give every file with -c"),
    refused("models", LATER),
]);

const SERVICE: Shape = Shape::Object(&[
    used("image", Shape::Text),
    used("command", Shape::Command),
    used("entrypoint", Shape::Command),
    used("environment", Shape::Pairs(true)),
    used("env_file", Shape::TextOrTexts),
    used("hostname", Shape::Text),
    used("extra_hosts", Shape::Hosts),
    used("dns", Shape::TextOrTexts),
    used("dns_search", Shape::TextOrTexts),
    used("dns_opt", Shape::TextOrTexts),
    used("healthcheck", HEALTHCHECK),
    used("readiness", READINESS),
    used("labels", Shape::Pairs(false)),
    used("logging", LOGGING),
    used("networks", Shape::Networks),
    used("ports", Shape::Ports),
    used("volumes", Shape::Mounts),
    used("tmpfs", Shape::TextOrTexts),
    used("secrets", Shape::Files),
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
    ignored(
        "build",
        "ignored: a stack does not build images; use `rswarm image build`",
    ),
    ignored("cgroupns_mode", FLAG),
    ignored("cgroup_parent", FLAG),
    ignored("devices", FLAG),
    ignored("domainname", FLAG),
    ignored("external_links", SWARM),
    ignored("ipc", FLAG),
    ignored(
        "links",
        "ignored: services of one network find each other by name",
    ),
    ignored("mac_address", SWARM),
    ignored("network_mode", "ignored: use networks"),
    ignored("pid", FLAG),
    ignored("privileged", FLAG),
    ignored("shm_size", FLAG),
    ignored("userns_mode", SWARM),
    ignored("isolation", SWARM),
    ignored("credential_spec", SWARM),
    ignored(
        "container_name",
        "ignored: the containers of a service have names of their own",
    ),
    used("storage_opt", Shape::Object(&[used("size", Shape::Size)])),
    ignored("expose", "ignored: services of one network reach every port"),
    refused(
        "extends",
        "is not supported by stacks: use YAML anchors or a second file with -c",
    ),
    refused(
        "volume_driver",
        "was removed: name the driver in the top-level volumes",
    ),
    refused("volumes_from", "was removed: name a volume in both services"),
    refused("cpu_quota", "was removed: use deploy.resources.limits.cpus"),
    refused(
        "cpu_shares",
        "was removed: use deploy.resources.reservations.cpus",
    ),
    refused("cpuset", "was removed: use deploy.resources"),
    refused("mem_limit", "was removed: use deploy.resources.limits.memory"),
    refused("memswap_limit", "was removed: use deploy.resources.limits.memory"),
    refused(
        "pids_limit",
        "belongs to deploy: use deploy.resources.limits.pids",
    ),
    refused("scale", "belongs to deploy: use deploy.replicas"),
    refused("profiles", LATER),
    refused("pull_policy", LATER),
    refused(
        "platform",
        "is not supported yet: use deploy.placement.constraints with node.platform.arch",
    ),
    refused(
        "gpus",
        "is not supported: write deploy.resources.reservations.devices with a count",
    ),
    refused("develop", LATER),
    refused("runtime", LATER),
    refused("label_file", LATER),
    refused("annotations", LATER),
    refused("attach", LATER),
    used("pre_start", Shape::List(&PRE_START)),
    used("post_start", Shape::List(&HOOK)),
    used("pre_stop", Shape::List(&HOOK)),
]);

pub(crate) const DEPENDENCY: Shape = Shape::Object(&[
    used(
        "condition",
        Shape::Word(&[
            "service_started",
            "service_healthy",
            "service_completed_successfully",
        ]),
    ),
    used("required", Shape::Bool),
    used("restart", Shape::Bool),
]);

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
]);

const HOOK: Shape = Shape::Object(&[
    used("command", Shape::Command),
    used("user", Shape::Text),
    used("working_dir", Shape::Text),
    used("environment", Shape::Pairs(true)),
    refused(
        "privileged",
        "is not supported: a hook has the privileges of its container",
    ),
]);

const PRE_START: Shape = Shape::Object(&[
    used("command", Shape::Command),
    used("user", Shape::Text),
    used("working_dir", Shape::Text),
    used("environment", Shape::Pairs(true)),
    refused(
        "image",
        "is not supported yet: the hook uses the image of the service",
    ),
    refused("per_replica", "is not needed: the hook runs before each task"),
    refused(
        "privileged",
        "is not supported: a hook has the privileges of its container",
    ),
]);

const READINESS: Shape = Shape::Object(&[
    used("test", Shape::Test),
    used("http", Shape::Http),
    used("tcp", Shape::Int(1, 65_535)),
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

pub(crate) const HTTP: Shape = Shape::Object(&[
    used("port", Shape::Int(1, 65_535)),
    used("path", Shape::Text),
    used("status", Shape::Statuses),
    used("scheme", Shape::Word(&["http"])),
]);

const LOGGING: Shape = Shape::Object(&[used("driver", Shape::Text), used("options", Shape::Pairs(false))]);

const DEPLOY: Shape = Shape::Object(&[
    used(
        "mode",
        Shape::Word(&["replicated", "global", "replicated-job", "global-job"]),
    ),
    used("replicas", Shape::Int(0, model::spec::REPLICAS_MAX as i64)),
    used("max_concurrent", Shape::Int(1, model::spec::REPLICAS_MAX as i64)),
    used("schedule", Shape::Schedule),
    used("endpoint_mode", Shape::Word(&["vip", "dnsrr"])),
    used("labels", Shape::Pairs(false)),
    used("update_config", UPDATE),
    used("rollback_config", ROLLBACK),
    used(
        "resources",
        Shape::Object(&[
            used(
                "limits",
                Shape::Object(&[
                    used("cpus", Shape::Cpus),
                    used("memory", Shape::Size),
                    used("pids", Shape::Int(-1, 4_194_304)),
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
                    used(
                        "devices",
                        Shape::List(&Shape::Object(&[
                            used("driver", Shape::Text),
                            used("count", Shape::Int(1, UNITS)),
                            refused(
                                "device_ids",
                                "is not supported: write the count, and each task gets free devices",
                            ),
                            used("capabilities", Shape::Texts),
                            ignored("options", "ignored: the nodes know the options of their devices"),
                        ])),
                    ),
                ]),
            ),
        ]),
    ),
    used(
        "restart_policy",
        Shape::Object(&[
            used("condition", Shape::Word(&["none", "on-failure", "any"])),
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
            used("min", Shape::Int(1, model::spec::REPLICAS_MAX as i64)),
            used("max", Shape::Int(1, model::spec::REPLICAS_MAX as i64)),
            used("cpu", Shape::Percent),
            used("memory", Shape::Percent),
            used("scale_down_after", Shape::Duration),
        ]),
    ),
    used("priority", Shape::Int(0, PRIORITY)),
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

const NETWORK: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("external", Shape::External),
    used("driver", Shape::Text),
    used("driver_opts", Shape::Pairs(false)),
    used("internal", Shape::Bool),
    used("attachable", Shape::Bool),
    used("labels", Shape::Pairs(false)),
    used(
        "ipam",
        Shape::Object(&[
            ignored("driver", OWN_ADDRESSES),
            ignored("options", OWN_ADDRESSES),
            used(
                "config",
                Shape::List(&Shape::Object(&[
                    used("subnet", Shape::Text),
                    ignored("gateway", NO_GATEWAY),
                    ignored("ip_range", WHOLE_SUBNET),
                    ignored("aux_addresses", WHOLE_SUBNET),
                ])),
            ),
        ]),
    ),
    used("enable_ipv6", Shape::Bool),
    refused("enable_ipv4", LATER),
]);

const VOLUME: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("external", Shape::External),
    used("scope", Shape::Text),
    used("size", Shape::Size),
    used("driver", Shape::Text),
    used("driver_opts", Shape::Pairs(false)),
    used("labels", Shape::Pairs(false)),
]);

const SECRET: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("external", Shape::External),
    used("file", Shape::Text),
    used("environment", Shape::Text),
    used("labels", Shape::Pairs(false)),
    refused("driver", LATER),
    refused("driver_opts", LATER),
    used("template_driver", Shape::Word(&["golang"])),
]);

const CONFIG: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("external", Shape::External),
    used("file", Shape::Text),
    used("environment", Shape::Text),
    used("content", Shape::Text),
    used("labels", Shape::Pairs(false)),
    used("template_driver", Shape::Word(&["golang"])),
]);

pub(crate) const EXTERNAL: Shape = Shape::Object(&[used("name", Shape::Text)]);

pub(crate) const ON_DISCONNECT: Shape = Shape::Object(&[used("stop_after", Shape::Duration)]);

pub(crate) const PORT: Shape = Shape::Object(&[
    used("target", Shape::Int(1, 65_535)),
    used("published", Shape::Int(0, 65_535)),
    used("protocol", Shape::Word(&["tcp", "udp", "sctp"])),
    used("mode", Shape::Word(&["ingress", "host"])),
    used("name", Shape::Text),
    used("host_ip", Shape::Text),
    used("proxy_protocol", Shape::Word(&["v2"])),
    ignored("app_protocol", "ignored: ports are balanced by connection"),
]);

pub(crate) const MOUNT: Shape = Shape::Object(&[
    used(
        "type",
        Shape::Word(&["volume", "bind", "tmpfs", "npipe", "cluster", "image"]),
    ),
    used("source", Shape::Text),
    used("target", Shape::Text),
    used("read_only", Shape::Bool),
    ignored("consistency", "ignored: it has an effect only on other systems"),
    used(
        "bind",
        Shape::Object(&[
            used("propagation", Shape::Word(PROPAGATION)),
            used("create_host_path", Shape::Bool),
            ignored("selinux", SWARM),
            ignored("recursive", SWARM),
        ]),
    ),
    used(
        "volume",
        Shape::Object(&[
            used("nocopy", Shape::Bool),
            used("subpath", Shape::Text),
            used("labels", Shape::Pairs(false)),
        ]),
    ),
    used(
        "tmpfs",
        Shape::Object(&[used("size", Shape::Size), used("mode", Shape::Mode)]),
    ),
]);

pub(crate) const PROPAGATION: &[&str] = &["rprivate", "private", "rshared", "shared", "rslave", "slave"];

pub(crate) const FILE_REF: Shape = Shape::Object(&[
    used("source", Shape::Text),
    used("target", Shape::Text),
    used("uid", Shape::Int(0, U32)),
    used("gid", Shape::Int(0, U32)),
    used("mode", Shape::Mode),
]);

pub(crate) const ATTACHMENT: Shape = Shape::Object(&[
    used("aliases", Shape::Texts),
    used("ipv4_address", Shape::Text),
    used("ipv6_address", Shape::Text),
    ignored("link_local_ips", SWARM),
    ignored("mac_address", SWARM),
    ignored("driver_opts", SWARM),
    ignored("priority", SWARM),
    ignored("gw_priority", SWARM),
    ignored("interface_name", SWARM),
]);

pub(crate) const ULIMIT: Shape = Shape::Object(&[
    used("soft", Shape::Int(-1, i64::MAX)),
    used("hard", Shape::Int(-1, i64::MAX)),
]);
