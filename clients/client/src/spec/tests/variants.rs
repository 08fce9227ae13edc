//! Specs with many different settings, as tables of changes to a small one.

use std::time::Duration;

use model::spec::{
    Autoscale, Concurrency, ConfigRef, Dependency, DependencyCondition, DiskLimits, EndpointMode,
    FailureAction, FileTarget, HOST_GATEWAY, Healthcheck, Hook, Limits, Mount, MountKind, NetProbe,
    NetworkAttachment, OnDisconnect, PlacementStrategy, Platform, PortSpec, Protocol, PublishMode, Rebalance,
    RestartCondition, Schedule, Seccomp, SecretRef, ServiceMode, ServiceSpec, SharedNamespace, TmpfsMount,
    Ulimit, UpdateOrder,
};
use model::{Bytes, ConfigId, NanoCpus, NetworkId, SecretId};

pub(crate) type Change = fn(&mut ServiceSpec);

pub(crate) fn words(all: &[&str]) -> Vec<String> {
    all.iter().map(|w| (*w).to_owned()).collect()
}

pub(super) fn pairs(all: &[(&str, &str)]) -> std::collections::BTreeMap<String, String> {
    all.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect()
}

fn file(name: &str, mode: u32) -> FileTarget {
    FileTarget {
        name: name.into(),
        uid: 1000,
        gid: 0,
        mode,
    }
}

fn port(target: u16, published: u16, mode: PublishMode) -> PortSpec {
    PortSpec {
        name: String::new(),
        protocol: Protocol::Tcp,
        target,
        published,
        mode,
        host_ip: String::new(),
        proxy: false,
    }
}

fn member(id: u128, name: &str) -> NetworkAttachment {
    NetworkAttachment {
        network: NetworkId(id),
        name: name.into(),
        encrypted: name == "vault",
        aliases: words(&["front"]),
        address: None,
        address6: None,
    }
}

fn mount(kind: MountKind, target: &str) -> Mount {
    Mount {
        kind,
        target: target.into(),
        read_only: target == "/srv",
    }
}

pub(super) const S: Duration = Duration::from_secs(1);

/// Settings that Docker has as well.
pub(crate) const DOCKERS: &[(&str, Change)] = &[
    ("no change", |_| {}),
    ("labels with capital letters and empty values", |s| {
        s.labels = pairs(&[("Name", "a"), ("name", "b"), ("com.x", "")]);
        s.task.container.labels = pairs(&[("Image", ""), ("Ünder", "ß")]);
    }),
    ("no replicas", |s| {
        s.mode = ServiceMode::Replicated { replicas: 0 }
    }),
    ("a global service", |s| s.mode = ServiceMode::Global),
    ("a global job", |s| {
        s.mode = ServiceMode::GlobalJob;
        s.task.restart.condition = RestartCondition::OnFailure;
    }),
    ("a replicated job", |s| {
        s.mode = ServiceMode::ReplicatedJob {
            completions: 9,
            max_concurrent: 2,
        };
        s.task.restart.condition = RestartCondition::None;
    }),
    ("a replicated job without a limit", |s| {
        s.mode = ServiceMode::ReplicatedJob {
            completions: 9,
            max_concurrent: 0,
        };
    }),
    ("the process", |s| {
        let c = &mut s.task.container;
        c.command = words(&["/bin/sh", "-c"]);
        c.args = words(&["echo $A", ""]);
        c.env = words(&["A=1", "B=", "C"]);
        c.hostname = "{{.Node.Hostname}}".into();
        (c.dir, c.user, c.groups) = ("/w".into(), "1:2".into(), words(&["5"]));
        (c.tty, c.open_stdin, c.read_only, c.init) = (true, true, true, Some(false));
        (c.stop_signal, c.stop_grace) = ("SIGINT".into(), Some(Duration::ZERO));
        (c.cap_add, c.cap_drop) = (words(&["CAP_NET_ADMIN"]), words(&["ALL"]));
        (c.no_new_privileges, c.oom_score_adj) = (true, -1000);
        c.sysctls = pairs(&[("net.core.somaxconn", "1")]);
        c.ulimits = vec![Ulimit {
            name: "nofile".into(),
            soft: 10,
            hard: -1,
        }];
    }),
    ("no confinement", |s| {
        let o = &mut s.task.container.options;
        (o.seccomp, o.apparmor) = (Seccomp::Unconfined, "unconfined".into());
    }),
    ("a seccomp profile", |s| {
        s.task.container.options.seccomp = Seccomp::Profile("{}".into())
    }),
    ("name resolution", |s| {
        let c = &mut s.task.container;
        c.hosts = vec![
            ("db".into(), "10.0.0.1".into()),
            ("host".into(), HOST_GATEWAY.into()),
            ("six".into(), "fd00::1".into()),
        ];
        (c.dns.servers, c.dns.search) = (words(&["1.1.1.1"]), words(&["a.b"]));
        c.dns.options = words(&["ndots:2"]);
    }),
    ("mounts", |s| {
        s.task.container.mounts = vec![
            mount(
                MountKind::Volume {
                    name: "data".into(),
                    no_copy: true,
                    subpath: "a/b".into(),
                    driver: "local".into(),
                    options: pairs(&[("type", "nfs"), ("Device", ":/x")]),
                    labels: pairs(&[("Source", "y")]),
                },
                "/data",
            ),
            mount(
                MountKind::Bind {
                    source: "/srv".into(),
                    propagation: "rslave".into(),
                    non_recursive: true,
                    create_source: true,
                },
                "/srv",
            ),
            mount(
                MountKind::Tmpfs(TmpfsMount {
                    size: Some(Bytes(64 << 20)),
                    mode: Some(0o1777),
                    uid: 1000,
                    gid: 50,
                    exec: true,
                }),
                "/t",
            ),
            mount(MountKind::Tmpfs(TmpfsMount::default()), "/u"),
        ];
    }),
    ("secrets and configs", |s| {
        s.task.container.secrets = vec![SecretRef {
            variable: String::new(),
            id: SecretId(3),
            name: "key".into(),
            target: file("/etc/key", 0o400),
        }];
        s.task.container.configs = vec![ConfigRef {
            id: ConfigId(4),
            name: "conf".into(),
            target: file("/conf", 0),
        }];
    }),
    ("a health check", |s| {
        s.task.container.healthcheck = Some(Healthcheck {
            test: words(&["CMD-SHELL", "true"]),
            net: None,
            interval: S * 10,
            timeout: S,
            retries: 4,
            start_period: S * 2,
            start_interval: S / 2,
            ..Healthcheck::default()
        });
    }),
    ("a health check without settings", |s| {
        s.task.container.healthcheck = Some(Healthcheck::default());
    }),
    ("limits and reservations", |s| {
        let r = &mut s.task.resources;
        (r.limits.cpu, r.limits.memory, r.limits.pids) = (NanoCpus(500_000_000), Bytes(1 << 30), 100);
        (r.reservations.cpu, r.reservations.memory) = (NanoCpus(1_000_000), Bytes(1 << 20));
        r.reservations.generic = [("gpu".to_owned(), 2), ("GPU".to_owned(), 1)].into();
        r.reservations.named = ["gpu", "GPU"]
            .map(|kind| (kind.to_owned(), ["A".to_owned()].into()))
            .into();
    }),
    ("restarts", |s| {
        let r = &mut s.task.restart;
        (r.condition, r.delay) = (RestartCondition::OnFailure, Duration::ZERO);
        (r.max_attempts, r.window) = (3, S * 120);
    }),
    ("placement", |s| {
        let p = &mut s.task.placement;
        p.constraints = words(&["node.role==worker"]);
        p.spread = words(&["node.labels.zone", "node.labels.rack"]);
        p.max_replicas_per_node = 2;
        p.platforms = vec![Platform {
            os: "linux".into(),
            arch: "arm64".into(),
        }];
    }),
    ("networks", |s| {
        s.task.networks = vec![member(8, "vault"), member(7, "shop")]
    }),
    ("the network of the node", |s| s.task.host_network = true),
    ("no network", |s| s.task.no_network = true),
    ("no entrypoint", |s| s.task.container.set_command(words(&[""]))),
    ("logs", |s| {
        s.task.log.name = "json-file".into();
        s.task.log.options = pairs(&[("max-size", "1m")]);
    }),
    ("a forced update", |s| s.task.force_update = u64::MAX),
    ("rollouts", |s| {
        s.update.parallelism = 0;
        (s.update.delay, s.update.monitor) = (S, Some(S * 60));
        s.update.failure_action = FailureAction::Rollback;
        (s.update.max_failure_ratio, s.update.order) = (0.1, UpdateOrder::StartFirst);
        (s.rollback.parallelism, s.rollback.failure_action) = (7, FailureAction::Continue);
    }),
    ("ports", |s| {
        s.endpoint.mode = EndpointMode::DnsRr;
        s.endpoint.ports = vec![
            PortSpec {
                protocol: Protocol::Udp,
                name: "dns".into(),
                ..port(53, 53, PublishMode::Host)
            },
            port(80, 0, PublishMode::Ingress),
        ];
    }),
];

/// Settings that Docker does not have.
pub(crate) const OURS: &[(&str, Change)] = &[
    ("autoscaling", |s| {
        s.autoscale = Some(Autoscale {
            min: 1,
            max: 9,
            cpu: Some(60),
            memory: None,
            scale_down_after: S * 7,
            requests: Some(20),
            idle_after: Some(S * 900),
        });
    }),
    ("routes", |s| {
        let routes = [
            "a.test",
            "a.test/api,port=9000,protocol=http2,strip_path,sticky,timeout=9s,allow=10.0.0.0/8,basic_auth=users,tls=off",
            "b.test,redirect_to=a.test,forward_auth=http://sso:80/check,forward_header=X-User,tls_secret=pem",
            "c.test,tls=passthrough",
            "*/x,exact,task_tls_server_name=a,task_tls_ca=ca,request_header=X-A:b,response_header=Server:,hsts_preload,compress",
            "d.test,cors=*,cors_method=PUT,cors_max_age=1m,error_html=404:gone,error_url=500-599:http://pages,raw_path",
            "e.test,maintenance_html=closed,maintenance_except=::1,rate_limit=5/m,rate_burst=2,max_body=1m,add_prefix=/a",
        ];
        s.routes = routes
            .map(|text| deploy::grammar::parse_route(text).unwrap())
            .into();
    }),
    ("logins", |s| {
        s.logins = [deploy::grammar::parse_login("staff,basic_auth=users").unwrap()].into();
        s.routes
            .push(deploy::grammar::parse_route("staff.test,login=staff").unwrap());
    }),
    ("no service is allowed", |s| s.allow_from = Some(Vec::new())),
    ("one service is allowed", |s| s.allow_from = Some(words(&["api"]))),
    ("judged canaries", |s| {
        (s.update.canary_weight, s.update.judges_canaries) = (Some(10), true);
    }),
    ("privileges, devices, namespaces and shares", |s| {
        let o = &mut s.task.container.options;
        (o.privileged, o.unmasked, o.oom_kill_disable) = (true, true, true);
        (o.pid, o.ipc) = (SharedNamespace::Host, SharedNamespace::Host);
        (o.uts_of_host, o.cgroups_of_host) = (true, true);
        o.devices = vec!["/dev/a:/dev/b:r".into(), "amd.com/gpu=all".into()];
        o.device_rules = words(&["c 189:* rmw"]);
        (o.apparmor, o.cgroup_parent, o.domainname) = ("own".into(), "/a".into(), "lan".into());
        (o.shm_size, o.memory_reservation, o.memory_swappiness) = (Bytes(1 << 30), Bytes(1 << 20), Some(0));
        (o.cpu_shares, o.cpuset_cpus, o.cpuset_mems, o.disk_weight) = (512, "1".into(), "0".into(), 10);
        o.disks = vec![DiskLimits {
            path: "/dev/a".into(),
            read_bytes: 9,
            ..DiskLimits::default()
        }];
    }),
    ("rebalancing", |s| s.rebalance = Rebalance::OnJoin),
    ("no rebalancing", |s| s.rebalance = Rebalance::Never),
    ("a schedule", |s| {
        s.mode = ServiceMode::GlobalJob;
        s.task.restart.condition = RestartCondition::OnFailure;
        s.schedule = Some(Schedule {
            cron: "@daily".into(),
            timezone: "Europe/Berlin".into(),
            concurrency: Concurrency::Replace,
            history: 3,
            starting_deadline: S,
        });
    }),
    ("a schedule in UTC", |s| {
        s.schedule = Some(Schedule {
            history: 1,
            ..Schedule::default()
        });
    }),
    ("canaries and deadlines", |s| {
        (s.update.canary, s.update.progress_deadline) = (2, S);
        s.rollback.progress_deadline = Duration::ZERO;
    }),
    ("an update without monitoring", |s| {
        s.update.monitor = Some(Duration::ZERO)
    }),
    ("the default monitor time is set", |s| {
        s.update.monitor = Some(model::spec::MONITOR)
    }),
    ("the addresses of ports", |s| {
        s.endpoint.ports = vec![
            port(80, 80, PublishMode::Host),
            PortSpec {
                host_ip: "127.0.0.1".into(),
                proxy: true,
                ..port(80, 8080, PublishMode::Ingress)
            },
            PortSpec {
                host_ip: "192.0.2.1".into(),
                ..port(80, 8080, PublishMode::Ingress)
            },
        ];
    }),
    ("virtual addresses", |s| {
        s.task.networks = vec![NetworkAttachment {
            address: Some([10, 0, 0, 9].into()),
            address6: "fd00::9".parse().ok(),
            ..member(7, "shop")
        }];
    }),
    ("probes over the network", |s| {
        let check = |net| Healthcheck {
            net: Some(net),
            interval: S,
            ..Healthcheck::default()
        };
        s.task.container.healthcheck = Some(check(NetProbe::Tcp { port: 80 }));
        s.task.container.readiness = Some(check(NetProbe::Http {
            port: 81,
            path: "/x?y".into(),
            status: 200..=204,
            headers: Vec::new(),
            https: false,
        }));
    }),
    ("hooks", |s| {
        let hook = |name: &str| {
            vec![Hook {
                command: words(&[name]),
                user: "1".into(),
                dir: "/".into(),
                env: words(&["A=1"]),
            }]
        };
        let c = &mut s.task.container;
        (c.pre_start, c.post_start, c.pre_stop) = (hook("a"), hook("b"), hook("c"));
    }),
    ("limits for disk and swap", |s| {
        s.task.resources.limits.disk = Bytes(1 << 30);
        s.task.resources.limits.swap = Some(Bytes(0));
    }),
    ("swap without a limit", |s| {
        s.task.resources.limits.swap = Some(Limits::SWAP_MAX);
    }),
    ("delays that grow", |s| {
        (s.task.restart.max_delay, s.task.restart.reset_after) = (S * 60, S * 3);
    }),
    ("strategy and affinity", |s| {
        s.task.placement.strategy = PlacementStrategy::Binpack;
        s.task.placement.affinity = words(&["service!=db"]);
    }),
    ("priority, dependencies and the disconnect rule", |s| {
        s.task.priority = 100;
        s.task.on_disconnect = OnDisconnect::StopAfter(S * 30);
        s.task.depends_on = vec![Dependency {
            service: "db".into(),
            condition: DependencyCondition::Healthy,
            optional: true,
            restart: true,
        }];
        s.task.available_at_start = true;
    }),
];

/// Settings that the JSON has only if they are set.
pub(super) const OF_PODS: &[(&str, Change)] = &[("a pod", |s| {
    s.exposed_ports = vec![80, 5432];
    s.discovery.namespace = "shop".into();
    s.discovery.reach = vec!["data".into()];
    s.discovery.allow_stacks = vec!["blog".into()];
    s.discovery.names.push(model::spec::DiscoveryName {
        name: "peers".into(),
        mode: model::spec::NameMode::All,
        task_names: true,
        slot: 2,
        own_address: true,
        ports: vec![model::spec::DiscoveryPort {
            name: "dns".into(),
            protocol: Protocol::Udp,
            port: 53,
            target: 5353,
        }],
    });
    (s.slots.ordered, s.slots.patient) = (model::spec::SlotOrder::Updates, true);
    s.slots.max_unavailable = "25%".into();
    let c = &mut s.task.container;
    let kind = MountKind::Scratch {
        name: "s".into(),
        in_memory: true,
        size: Bytes(9),
        subpath: "a".into(),
    };
    c.mounts.push(Mount {
        kind,
        target: "/s".into(),
        read_only: false,
    });
    c.secrets.extend(["A", "", "B"].map(|variable| SecretRef {
        id: SecretId(3),
        name: "key".into(),
        target: file("key", 0o400),
        variable: variable.into(),
    }));
    let check = |net| Healthcheck {
        net: Some(net),
        assume_healthy: true,
        successes: 2,
        ..Healthcheck::default()
    };
    c.healthcheck = Some(check(NetProbe::Grpc {
        port: 9,
        service: "a".into(),
    }));
    c.startup = Some(check(NetProbe::Http {
        port: 9,
        path: "/".into(),
        status: 200..=204,
        headers: vec![("Host".into(), "a:1".into())],
        https: true,
    }));
    (c.options.fs_group, c.options.non_root) = (Some(7), true);
    s.task.companions.push(model::spec::Companion {
        name: "side".into(),
        container: c.clone(),
        ..Default::default()
    });
    (s.task.container_name, s.task.share_processes) = ("app".into(), true);
    s.task.own_users = true;
})];

/// Specs that differ from others only in JSON of the same meaning. They come back if the stored spec is known.
pub(crate) const SAME_JSON: &[(&str, Change)] = &[
    ("the default grace", |s| {
        s.task.container.stop_grace = Some(S * 10)
    }),
    ("as many tasks as completions", |s| {
        s.mode = ServiceMode::ReplicatedJob {
            completions: 5,
            max_concurrent: 5,
        };
    }),
    ("the time zone UTC", |s| {
        s.schedule = Some(Schedule {
            timezone: "UTC".into(),
            history: 1,
            ..Schedule::default()
        });
    }),
];

pub(crate) fn base() -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: "web".into(),
        ..ServiceSpec::default()
    };
    spec.task.container.image = "nginx:1".into();
    spec
}

pub(crate) fn changed(change: Change) -> ServiceSpec {
    let mut spec = base();
    change(&mut spec);
    spec
}

/// A spec with all changes of a table, which may contradict each other.
pub(crate) fn with_all(changes: &[(&str, Change)]) -> ServiceSpec {
    let mut spec = base();
    changes.iter().for_each(|(_, change)| change(&mut spec));
    spec
}
