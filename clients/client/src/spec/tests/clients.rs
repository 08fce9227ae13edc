//! Requests as clients send them: the docker command 28.2, docker-py 7.1 and Dokploy.

use std::time::Duration;

use model::spec::{
    FailureAction, HOST_NETWORK, MountKind, NetworkSpec, PublishMode, RestartCondition, ServiceMode,
    ServiceSpec, TmpfsMount, UpdateConfig, UpdateOrder,
};
use model::{Bytes, NanoCpus, NetworkId, SecretId};
use serde_json::{Value, json};

use super::Cluster;
use crate::spec::{SpecError, config, network, node, secret, service};

fn create(json: &Value) -> ServiceSpec {
    let cluster = Cluster::new();
    service(json, None, &cluster.names()).expect("the request is valid")
}

/// `docker service create --name web nginx:1`
fn plain() -> Value {
    json!({
        "Name": "web", "Labels": {},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "nginx:1", "Init": false, "DNSConfig": {}},
            "Resources": {"Limits": {}, "Reservations": {}}, "Placement": {}, "ForceUpdate": 0,
        },
        "Mode": {"Replicated": {}}, "EndpointSpec": {"Mode": "vip"},
    })
}

/// `docker service create` with most of its flags.
fn full() -> Value {
    json!({
        "Name": "full", "Labels": {"a": "b"},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "nginx:1", "Labels": {"Tier": "web"}, "Command": ["/bin/sh"], "Args": ["echo", "hi"],
                "Hostname": "{{.Node.Hostname}}", "Env": ["A=1"], "Dir": "/w", "User": "1:2", "Groups": ["5"], "Init": true,
                "StopSignal": "SIGINT", "TTY": true, "ReadOnly": true,
                "Mounts": [
                    {"Type": "volume", "Source": "data", "Target": "/data",
                     "VolumeOptions": {"NoCopy": true, "DriverConfig": {"Options": {"type": "nfs"}}}},
                    {"Type": "bind", "Source": "/srv", "Target": "/srv", "ReadOnly": true, "BindOptions": {"Propagation": "rslave"}},
                    {"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 67108864, "Mode": 1023}},
                ],
                "StopGracePeriod": 30000000000_u64,
                "Healthcheck": {"Test": ["CMD-SHELL", "curl -f x"], "Interval": 10000000000_u64, "StartInterval": 1000000000},
                "Hosts": ["10.0.0.1 db"], "DNSConfig": {"Nameservers": ["1.1.1.1"], "Search": ["a.b"], "Options": ["ndots:2"]},
                "Secrets": [{"File": {"Name": "/etc/key", "UID": "0", "GID": "0", "Mode": 256},
                             "SecretID": "0000000000000000000000003", "SecretName": "key"}],
                "Configs": [{"File": {"Name": "/c", "UID": "0", "GID": "0", "Mode": 292},
                             "ConfigID": "0000000000000000000000004", "ConfigName": "conf"}],
                "Sysctls": {"net.core.somaxconn": "1"}, "CapabilityAdd": ["CAP_NET_ADMIN"], "CapabilityDrop": ["ALL"],
                "Ulimits": [{"Name": "nofile", "Hard": 20, "Soft": 10}], "OomScoreAdj": 5,
            },
            "Resources": {
                "Limits": {"NanoCPUs": 500000000, "MemoryBytes": 536870912, "Pids": 100},
                "Reservations": {"MemoryBytes": 67108864, "GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}]},
            },
            "RestartPolicy": {"Condition": "on-failure", "Delay": 0, "MaxAttempts": 3, "Window": 120000000000_u64},
            "Placement": {"Constraints": ["node.role==worker"],
                          "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}], "MaxReplicas": 2},
            "Networks": [{"Target": "0000000000000000000000007", "Aliases": ["front"]}],
            "LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}}, "ForceUpdate": 0,
        },
        "Mode": {"Replicated": {"Replicas": 3}},
        "UpdateConfig": {"Parallelism": 2, "Delay": 10000000000_u64, "FailureAction": "rollback", "Monitor": 5000000000_u64,
                         "MaxFailureRatio": 0.1, "Order": "start-first"},
        "RollbackConfig": {"Parallelism": 0, "FailureAction": "pause", "Monitor": 5000000000_u64, "MaxFailureRatio": 0,
                           "Order": "stop-first"},
        "EndpointSpec": {"Mode": "vip", "Ports": [
            {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"},
            {"Protocol": "udp", "TargetPort": 53, "PublishedPort": 53, "PublishMode": "host"},
        ]},
    })
}

#[test]
fn a_service_without_flags_has_the_defaults() {
    let mut want = ServiceSpec {
        name: "web".into(),
        ..ServiceSpec::default()
    };
    want.task.container.image = "nginx:1".into();
    // docker-py sends nothing else.
    let lean = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "nginx:1", "Command": null, "Args": null}}});
    assert_eq!(create(&lean), want);
    want.task.container.init = Some(false);
    assert_eq!(create(&plain()), want);
}

#[test]
fn each_flag_of_the_docker_command_is_converted() {
    let spec = create(&full());
    let c = &spec.task.container;
    let MountKind::Volume { name, options, .. } = &c.mounts[0].kind else {
        panic!("{:?}", c.mounts[0]);
    };
    assert_eq!((name.as_str(), options["type"].as_str()), ("data", "nfs"));
    let memory = MountKind::Tmpfs(TmpfsMount {
        size: Some(Bytes(64 << 20)),
        mode: Some(0o1777),
        ..TmpfsMount::default()
    });
    assert_eq!(c.mounts[2].kind, memory);
    assert_eq!((c.secrets[0].id, c.secrets[0].target.mode), (SecretId(3), 0o400));
    assert_eq!(c.hosts, [("db".to_owned(), "10.0.0.1".to_owned())]);
    assert_eq!(c.stop_grace, Some(Duration::from_secs(30)));
    assert_eq!(c.labels["Tier"], "web");
    let r = &spec.task.resources;
    assert_eq!(
        (r.limits.cpu, r.reservations.generic["gpu"]),
        (NanoCpus(500_000_000), 2)
    );
    let restart = &spec.task.restart;
    assert_eq!(
        (restart.condition, restart.delay),
        (RestartCondition::OnFailure, Duration::ZERO)
    );
    assert_eq!(spec.task.networks[0].network, NetworkId(7));
    assert_eq!(spec.task.networks[0].name, "shop");
    assert_eq!(spec.mode, ServiceMode::Replicated { replicas: 3 });
    let update = UpdateConfig {
        monitor: Some(model::spec::MONITOR),
        parallelism: 2,
        delay: Duration::from_secs(10),
        failure_action: FailureAction::Rollback,
        max_failure_ratio: 0.1,
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    };
    assert_eq!((spec.update, spec.rollback.parallelism), (update, 0));
    assert_eq!(spec.endpoint.ports[1].mode, PublishMode::Host);
}

#[test]
fn keys_may_have_any_case_but_those_of_users_stay() {
    fn lower(json: &mut Value) {
        match json {
            Value::Object(members) => {
                let old = std::mem::take(members);
                members.extend(old.into_iter().map(|(key, mut value)| {
                    lower(&mut value);
                    (if key == "Tier" { key } else { key.to_lowercase() }, value)
                }));
            }
            Value::Array(items) => items.iter_mut().for_each(lower),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    let mut json = full();
    lower(&mut json);
    assert_eq!(create(&json), create(&full()));
    // Dokploy follows the documentation, and the docker command follows the code.
    let mut json = plain();
    json["TaskTemplate"]["ContainerSpec"]["Healthcheck"] = json!({"Test": ["CMD", "true"]});
    json["TaskTemplate"]["ContainerSpec"]["HealthCheck"] = json!({"Test": ["NONE"]});
    let check = create(&json)
        .task
        .container
        .healthcheck
        .expect("there is a check");
    assert!(check.is_none());
}

#[test]
fn null_means_the_same_as_an_absent_field() {
    let mut json = plain();
    for (part, fields) in [
        (
            "",
            &[
                "Labels",
                "UpdateConfig",
                "RollbackConfig",
                "Networks",
                "Mode",
                "EndpointSpec",
            ][..],
        ),
        (
            "/TaskTemplate",
            &[
                "Resources",
                "RestartPolicy",
                "Placement",
                "Networks",
                "LogDriver",
                "PluginSpec",
                "Runtime",
                "ForceUpdate",
            ],
        ),
        (
            "/TaskTemplate/ContainerSpec",
            &[
                "Labels",
                "Command",
                "Args",
                "Env",
                "Mounts",
                "Secrets",
                "Configs",
                "DNSConfig",
                "Privileges",
                "Hosts",
                "Healthcheck",
                "StopGracePeriod",
                "Sysctls",
                "TTY",
                "User",
                "OomScoreAdj",
                "Ulimits",
                "Isolation",
            ],
        ),
    ] {
        let part = json.pointer_mut(part).expect("the part exists");
        fields.iter().for_each(|field| part[*field] = Value::Null);
    }
    assert_eq!(create(&json), create(&plain()));
    json["Labels"] = json!({"a": null});
    assert_eq!(create(&json).labels["a"], "");
    // As docker-py writes a context that was not set.
    json["TaskTemplate"]["ContainerSpec"]["Privileges"] = json!({"SELinuxContext": {"Disable": false, "User": null, "Role": null, "Type": null, "Level": null}});
    let unset = create(&json);
    json["TaskTemplate"]["ContainerSpec"]["Privileges"]["SELinuxContext"]["Disable"] = json!(true);
    assert_eq!(create(&json), unset);
}

#[test]
fn modes_have_the_defaults_of_docker() {
    let job = |completions, max_concurrent| ServiceMode::ReplicatedJob {
        completions,
        max_concurrent,
    };
    for (mode, want) in [
        (json!({}), ServiceMode::default()),
        (
            json!({"replicated": {"Replicas": 2}}),
            ServiceMode::Replicated { replicas: 2 },
        ),
        (json!({"Global": {}}), ServiceMode::Global),
        (
            json!({"Replicated": null, "GlobalJob": {}}),
            ServiceMode::GlobalJob,
        ),
        (
            json!({"ReplicatedJob": {"MaxConcurrent": 5, "TotalCompletions": 5}}),
            job(5, 0),
        ),
        (
            json!({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 5}}),
            job(5, 2),
        ),
        (json!({"ReplicatedJob": {"TotalCompletions": 5}}), job(5, 1)),
        (json!({"ReplicatedJob": {}}), job(1, 0)),
    ] {
        let mut json = plain();
        json["Mode"] = mode;
        let spec = create(&json);
        assert_eq!(spec.mode, want, "{}", json["Mode"]);
        // The manager refuses jobs that restart after success.
        let condition = if want.is_job() {
            RestartCondition::OnFailure
        } else {
            RestartCondition::Any
        };
        assert_eq!(spec.task.restart.condition, condition, "{}", json["Mode"]);
    }
}

#[test]
fn networks_are_found_by_name_id_and_the_beginning_of_an_id() {
    let mut cluster = Cluster::new();
    let long = NetworkId(u128::MAX);
    std::sync::Arc::make_mut(&mut cluster.networks[1]).id = long;
    let find = |target: &str| {
        let mut json = plain();
        // Clients of old versions write the networks beside the task template.
        json["Networks"] = json!([{"Target": target, "Aliases": ["web"]}]);
        service(&json, None, &cluster.names()).map(|spec| (spec.task.networks, spec.task.host_network))
    };
    for (target, id) in [
        ("shop", NetworkId(7)),
        ("0000000000000000000000007", NetworkId(7)),
        ("vault", long),
        (&long.to_string(), long),
        (&long.to_string()[..4], long),
    ] {
        let (networks, host) = find(target).expect("it exists");
        assert_eq!((networks[0].network, host), (id, false), "{target}");
        assert_eq!(networks[0].encrypted, id == long, "{target}");
    }
    assert_eq!(find(HOST_NETWORK), Ok((Vec::new(), true)));
    for missing in ["sho", "zzz", ""] {
        let want = SpecError::Missing {
            kind: "network",
            reference: missing.into(),
        };
        assert_eq!(find(missing), Err(want));
    }
}

#[test]
fn networks_of_the_docker_command_are_converted() {
    let want = NetworkSpec {
        name: "shop".into(),
        driver: "overlay".into(),
        attachable: true,
        options: [("encrypted".to_owned(), String::new())].into(),
        subnets: vec!["10.9.0.0/24".parse().expect("a subnet")],
        ..NetworkSpec::default()
    };
    let json = json!({
        "Driver": "overlay", "Scope": "",
        "IPAM": {"Driver": "default", "Options": {}, "Config": [{"Subnet": "10.9.0.0/24", "Gateway": "10.9.0.1"}]},
        "Internal": false, "Attachable": true, "Ingress": false, "ConfigOnly": false, "ConfigFrom": null,
        "Options": {"encrypted": ""}, "Labels": {}, "Name": "shop",
    });
    assert_eq!(network(&json), Ok(want));
    // docker-py sends only the name, and Docker then creates a network of the host.
    let local = network(&json!({"Name": "n2"})).expect("it is valid");
    assert_eq!(local.driver, "bridge");
    // docker-compose 1.29 sends null for settings that the file leaves out.
    let pools = json!([
        {"Subnet": "10.9.0.0/24", "IPRange": "10.9.0.128/25", "Gateway": "10.9.0.254", "AuxiliaryAddresses": {"router": "10.9.0.5"}},
        {"Subnet": "10.8.0.0/24", "IPRange": null, "Gateway": null, "AuxiliaryAddresses": null},
    ]);
    let json = json!({"Name": "n3", "Driver": null, "IPAM": {"Driver": "default", "Config": pools}});
    let local = network(&json).expect("it is valid");
    assert_eq!(local.subnets.len(), 2);
    assert_eq!(
        local.gateways,
        ["10.9.0.254".parse::<std::net::IpAddr>().expect("an address")]
    );
    assert_eq!(local.ranges, ["10.9.0.128/25".parse().expect("a subnet")]);
    assert_eq!(local.reserved["router"].to_string(), "10.9.0.5");
}

#[test]
fn secrets_configs_and_nodes_of_the_docker_command_are_converted() {
    let got = secret(&json!({"Name": "key2", "Labels": {"a": "b"}, "Data": "cwo="})).expect("it is valid");
    assert_eq!((got.name.as_str(), &got.data[..]), ("key2", &b"s\n"[..]));
    let got = config(&json!({"Name": "c", "Data": "cwo=\n", "Templating": null})).expect("it is valid");
    assert_eq!((got.name.as_str(), &got.data[..]), ("c", &b"s\n"[..]));
    let json = json!({"Labels": {"a": "b", "c": "d"}, "Role": "worker", "Availability": "drain"});
    let got = node(&json, None).expect("it is valid");
    assert_eq!((got.labels.len(), got.drain), (2, None));
}
