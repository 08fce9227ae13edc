//! The keys of a service.

use super::build::BUILD;
use super::deploy::{DEPLOY, DEVICE_REQUESTS, PIDS, REPLICAS};
use super::entries::{FILE_REF, NAME};
use super::{
    ANY_SERVICE, NO_MAC, NO_MODELS, OTHER_SYSTEMS, Shape, SwarmRule, U32, ignored, keys, of_compose, refused,
    unneeded, used,
};

keys!(
    SERVICE = ServiceKeys {
        image: used(Shape::Text),
        build: used(Shape::Short(BUILD.context, &BUILD.shape)).in_swarm(SwarmRule::Lenient),
        pull_policy: used(Shape::Text),
        platform: used(Shape::Text),
        extends: used(Shape::Short(EXTENDS.service, &EXTENDS.shape)),
        profiles: used(Shape::Texts),
        command: used(Shape::Command),
        entrypoint: used(Shape::Command),
        environment: used(Shape::Pairs(true)),
        env_file: used(Shape::OneOrList(&Shape::Short(ENV_FILE.path, &ENV_FILE.shape))),
        hostname: used(Shape::Text),
        extra_hosts: used(Shape::Hosts),
        dns: used(Shape::TextOrTexts),
        dns_search: used(Shape::TextOrTexts),
        dns_opt: used(Shape::TextOrTexts),
        healthcheck: used(CHECK.shape),
        readiness: used(READINESS),
        startup: used(STARTUP),
        companions: used(Shape::Companions),
        main_container: used(Shape::Text),
        share_processes: used(Shape::Bool),
        expand_variables: used(Shape::Bool),
        fs_group: used(Shape::Id),
        non_root: used(Shape::Bool),
        create_subpaths: used(Shape::Bool),
        open_new_volumes: used(Shape::Bool),
        primary_group: used(Shape::Id),
        labels: used(Shape::Pairs(false)),
        label_file: used(Shape::TextOrTexts),
        logging: used(LOGGING.shape),
        networks: used(Shape::Networks),
        ports: used(Shape::Ports),
        routes: used(Shape::Routes),
        logins: used(Shape::Named(&Shape::Login)),
        allow_from: used(Shape::Texts),
        namespace: used(Shape::Text),
        names: used(Shape::List(&NAME.shape)),
        reach: used(Shape::Texts),
        allow_stacks: used(Shape::Texts),
        volumes: used(Shape::Mounts),
        volumes_from: used(Shape::Texts),
        tmpfs: used(Shape::TextOrTexts),
        secrets: used(Shape::List(&Shape::Short(FILE_REF.source, &FILE_REF.shape))),
        configs: used(Shape::Configs),
        user: used(Shape::Text),
        group_add: used(Shape::Texts),
        working_dir: used(Shape::Text),
        stop_signal: used(Shape::Text),
        stop_grace_period: used(Shape::Duration),
        tty: used(Shape::Bool),
        stdin_open: used(Shape::Bool),
        read_only: used(Shape::Bool),
        init: used(Shape::Bool),
        sysctls: used(Shape::Pairs(false)),
        cap_add: used(Shape::Texts),
        cap_drop: used(Shape::Texts),
        security_opt: used(Shape::Texts),
        ulimits: used(Shape::Ulimits),
        oom_score_adj: used(Shape::Int(-1000, 1000)),
        restart: used(Shape::Restart),
        deploy: used(DEPLOY.shape),
        depends_on: used(Shape::DependsOn),
        pre_start: used(Shape::List(&HOOK.shape)),
        post_start: used(Shape::List(&HOOK_IN_CONTAINER)),
        pre_stop: used(Shape::List(&HOOK_IN_CONTAINER)),
        scale: used(REPLICAS),
        cpus: used(Shape::Cpus),
        cpu_quota: used(Shape::Int(-1, U32)),
        cpu_period: used(Shape::Int(0, 1_000_000)),
        cpu_shares: used(Shape::Int(0, U32)),
        cpuset: used(Shape::Text),
        mem_limit: used(Shape::Size),
        mem_reservation: used(Shape::Size),
        memswap_limit: used(Shape::Or(&["-1"], &Shape::Size)),
        mem_swappiness: used(Shape::Int(-1, 100)),
        oom_kill_disable: used(Shape::Bool),
        pids_limit: used(PIDS),
        gpus: used(Shape::Or(&["all"], &DEVICE_REQUESTS)),
        blkio_config: used(DISKS.shape),
        storage_opt: used(STORAGE.shape),
        device_cgroup_rules: used(Shape::Texts),
        cgroup: used(Shape::Word(&["host", "private"])),
        uts: used(Shape::Only(&["host"], "write host, or remove the key")),
        container_name: of_compose(Shape::Text),
        links: of_compose(Shape::Texts),
        // The other key is a string, because a constant cannot refer to itself.
        domainname: used(Shape::Text).in_swarm(SwarmRule::OnlyWith("namespace")),
        network_mode: of_compose(Shape::Only(
            &["host", "none", "bridge", "default", ANY_SERVICE],
            "write host, none, bridge or service:NAME, or join a network with the key networks",
        )),
        privileged: of_compose(Shape::Bool),
        devices: of_compose(Shape::Devices),
        shm_size: of_compose(Shape::Size),
        cgroup_parent: of_compose(Shape::Text),
        pid: of_compose(Shape::Only(&["host", "private", ANY_SERVICE], NOT_SHARED)),
        ipc: of_compose(Shape::Only(
            &["host", "private", "shareable", ANY_SERVICE],
            NOT_SHARED
        )),
        expose: used(Shape::Texts).in_swarm(SwarmRule::Lenient),
        _attach: unneeded(
            Shape::Bool,
            "a deploy does not show the logs of services that run",
        ),
        _develop: unneeded(DEVELOP.shape, "only `docker compose watch` reads it"),
        // It asks for protection, so Swarm's reading does not drop it as Docker does.
        userns_mode: used(Shape::Only(
            &["auto", "host"],
            "write auto for a user namespace, or host for the users of the node"
        ))
        .in_swarm(SwarmRule::Lenient),
        _runtime: unneeded(
            Shape::Only(
                &["runc"],
                "rswarm has one runtime: remove the key; for GPUs write gpus: all",
            ),
            "rswarm's runtime does the work of runc",
        ),
        _use_api_socket: unneeded(
            Shape::Only(&["false"], "mount /run/rswarm/docker.sock in volumes instead"),
            "this is the default",
        ),
        _annotations: ignored(
            Shape::Pairs(false),
            "ignored: only other runtimes read annotations",
        ),
        _pull_refresh_after: ignored(
            Shape::Text,
            "ignored: pull_policy decides when a deploy asks the registry",
        ),
        _cpu_count: ignored(Shape::Int(0, U32), OTHER_SYSTEMS),
        _cpu_percent: ignored(Shape::Int(0, 100), OTHER_SYSTEMS),
        _credential_spec: ignored(CREDENTIALS.shape, OTHER_SYSTEMS),
        _isolation: ignored(Shape::Text, OTHER_SYSTEMS),
        _cpu_rt_period: refused(NO_REAL_TIME),
        _cpu_rt_runtime: refused(NO_REAL_TIME),
        _external_links: refused(
            "is not supported: join the network of the other service with external: true, and use its name",
        )
        .dropped_by_swarm(),
        _mac_address: refused(NO_MAC).dropped_by_swarm(),
        _models: refused(NO_MODELS),
        _provider: refused(
            "is not supported: start the provided service yourself, and give its address in a variable",
        ),
        _cgroupns_mode: refused("is a key of Docker's stacks only: write cgroup")
            .in_swarm(SwarmRule::Dropped("ignored, as in Docker's stacks: write cgroup")),
        _volume_driver: refused("was removed: name the driver in the top-level volumes"),
    }
);

keys!(
    STORAGE = StorageKeys {
        size: used(Shape::Size),
    }
);

keys!(
    CREDENTIALS = CredentialsKeys {
        _config: used(Shape::Text),
        _file: used(Shape::Text),
        _registry: used(Shape::Text),
    }
);

const NOT_SHARED: &str =
    "a task cannot join a single container: write host or service:NAME, or remove the key";
const NO_REAL_TIME: &str =
    "is not supported: remove it, and give the service its share with cpus or cpu_shares";

keys!(
    EXTENDS = ExtendsKeys {
        service: used(Shape::Text),
        file: used(Shape::Text),
    }
);

keys!(
    ENV_FILE = EnvFileKeys {
        path: used(Shape::Text),
        required: used(Shape::Bool),
        format: used(Shape::Word(&["raw"])),
    }
);

keys!(
    DISKS = DisksKeys {
        weight: used(WEIGHT),
        weight_device: used(Shape::List(&DISK_WEIGHT.shape)),
        device_read_bps: used(Shape::List(&DISK_BYTES.shape)),
        device_write_bps: used(Shape::List(&DISK_BYTES.shape)),
        device_read_iops: used(Shape::List(&DISK_OPERATIONS.shape)),
        device_write_iops: used(Shape::List(&DISK_OPERATIONS.shape)),
    }
);

keys!(
    DISK_WEIGHT = DiskWeightKeys {
        path: used(Shape::Text),
        weight: used(WEIGHT),
    }
);

const WEIGHT: Shape = Shape::Int(0, 1_000);

keys!(
    DISK_BYTES = DiskBytesKeys {
        path: used(Shape::Text),
        rate: used(Shape::Size),
    }
);

keys!(
    DISK_OPERATIONS = DiskOperationsKeys {
        path: used(Shape::Text),
        rate: used(Shape::Int(0, U32)),
    }
);

keys!(
    DEVELOP = DevelopKeys {
        _watch: used(Shape::List(&WATCH.shape)),
    }
);

keys!(
    WATCH = WatchKeys {
        _path: used(Shape::Text),
        _action: used(Shape::Word(&[
            "rebuild",
            "sync",
            "restart",
            "sync+restart",
            "sync+exec"
        ])),
        _target: used(Shape::Text),
        _ignore: used(Shape::TextOrTexts),
        _include: used(Shape::TextOrTexts),
        _initial_sync: used(Shape::Bool),
        _exec: used(HOOK_IN_CONTAINER),
    }
);

keys!(
    CHECK = CheckKeys {
        test: used(Shape::Test),
        interval: used(Shape::Duration),
        timeout: used(Shape::Duration),
        retries: used(Shape::Int(0, U32)),
        start_period: used(Shape::Duration),
        start_interval: used(Shape::Duration),
        disable: used(Shape::Bool),
        http: used(Shape::Http),
        tcp: used(Shape::Int(1, 65_535)),
        grpc: used(Shape::Short(GRPC.port, &GRPC.shape)),
        delay: used(Shape::Duration),
        successes: used(Shape::Int(0, U32)),
        assume_healthy: used(Shape::Bool),
    }
);

/// A hook that runs in the container of its task.
const HOOK_IN_CONTAINER: Shape = Shape::Object(&[
    HOOK.command,
    HOOK.user,
    HOOK.working_dir,
    HOOK.environment,
    HOOK.privileged,
]);

keys!(
    HOOK = HookKeys {
        command: used(Shape::Command),
        user: used(Shape::Text),
        working_dir: used(Shape::Text),
        environment: used(Shape::Pairs(true)),
        image: used(Shape::Text),
        _per_replica: unneeded(
            Shape::Only(
                &["true"],
                "the hook runs before each task: for a step that runs once, make a service and wait for it with service_completed_successfully",
            ),
            "the hook runs before each task",
        ),
        privileged: unneeded(
            Shape::Only(
                &["false"],
                "a hook has the privileges of its container: set privileged for the service",
            ),
            "a hook has the privileges of its container",
        ),
    }
);

/// A readiness check has some keys of a health check.
const READINESS: Shape = Shape::Object(&[
    CHECK.test,
    CHECK.http,
    CHECK.tcp,
    CHECK.grpc,
    CHECK.delay,
    CHECK.successes,
    CHECK.interval,
    CHECK.timeout,
    CHECK.retries,
    CHECK.start_interval,
    &refused("is not needed: a new task is not ready before its first success")
        .named(CHECK.start_period.name),
    &refused("is not needed: remove readiness").named(CHECK.disable.name),
]);

/// A startup check has some keys of a health check.
const STARTUP: Shape = Shape::Object(&[
    CHECK.test,
    CHECK.http,
    CHECK.tcp,
    CHECK.grpc,
    CHECK.delay,
    CHECK.successes,
    CHECK.interval,
    CHECK.timeout,
    CHECK.retries,
    CHECK.start_interval,
]);

keys!(
    GRPC = GrpcKeys {
        port: used(Shape::Int(1, 65_535)),
        service: used(Shape::Text),
    }
);

keys!(
    HTTP = HttpKeys {
        port: used(Shape::Int(1, 65_535)),
        path: used(Shape::Text),
        status: used(Shape::Statuses),
        scheme: used(Shape::Word(&["http", "https"])),
        headers: used(Shape::List(&HTTP_HEADER.shape)),
    }
);

keys!(
    HTTP_HEADER = HttpHeaderKeys {
        name: used(Shape::Text),
        value: used(Shape::Text),
    }
);

keys!(
    LOGGING = LoggingKeys {
        driver: used(Shape::Text),
        options: used(Shape::Pairs(false)),
    }
);
