//! Requests as clients send them: the docker command 28, docker-py 7, docker-compose 1 and its successor.

use serde_json::{Value, json};

use super::{again, container};
use crate::zero_value::is_zero;

/// `docker run -d nginx`
const PLAIN: &str = r#"{
    "Hostname": "", "Domainname": "", "User": "", "AttachStdin": false, "AttachStdout": false, "AttachStderr": false,
    "Tty": false, "OpenStdin": false, "StdinOnce": false, "Env": null, "Cmd": null, "Image": "nginx", "Volumes": {},
    "WorkingDir": "", "Entrypoint": null, "OnBuild": null, "Labels": {},
    "HostConfig": {
        "Binds": null, "ContainerIDFile": "", "LogConfig": {"Type": "", "Config": {}}, "NetworkMode": "default", "PortBindings": {},
        "RestartPolicy": {"Name": "no", "MaximumRetryCount": 0}, "AutoRemove": false, "VolumeDriver": "", "VolumesFrom": null,
        "ConsoleSize": [24, 80], "CapAdd": null, "CapDrop": null, "CgroupnsMode": "", "Dns": [], "DnsOptions": [], "DnsSearch": [],
        "ExtraHosts": null, "GroupAdd": null, "IpcMode": "", "Cgroup": "", "Links": null, "OomScoreAdj": 0, "PidMode": "",
        "Privileged": false, "PublishAllPorts": false, "ReadonlyRootfs": false, "SecurityOpt": null, "UTSMode": "",
        "UsernsMode": "", "ShmSize": 0, "Isolation": "", "CpuShares": 0, "Memory": 0, "NanoCpus": 0, "CgroupParent": "",
        "BlkioWeight": 0, "BlkioWeightDevice": [], "BlkioDeviceReadBps": [], "CpuPeriod": 0, "CpuQuota": 0, "CpuRealtimePeriod": 0,
        "CpusetCpus": "", "CpusetMems": "", "Devices": [], "DeviceCgroupRules": null, "DeviceRequests": null,
        "MemoryReservation": 0, "MemorySwap": 0, "MemorySwappiness": -1, "OomKillDisable": false, "PidsLimit": 0, "Ulimits": [],
        "CpuCount": 0, "CpuPercent": 0, "IOMaximumIOps": 0, "IOMaximumBandwidth": 0, "MaskedPaths": null, "ReadonlyPaths": null
    },
    "NetworkingConfig": {"EndpointsConfig": {"default": {
        "IPAMConfig": null, "Links": null, "Aliases": null, "MacAddress": "", "DriverOpts": null, "GwPriority": 0, "NetworkID": "",
        "EndpointID": "", "Gateway": "", "IPAddress": "", "IPPrefixLen": 0, "DNSNames": null
    }}}
}"#;

/// `docker run -it` with most of its flags.
const FULL: &str = r#"{
    "Hostname": "shop", "Domainname": "example.org", "User": "1:2", "AttachStdin": true, "AttachStdout": true, "AttachStderr": true,
    "ExposedPorts": {"80/tcp": {}, "53/udp": {}, "9000/tcp": {}}, "Tty": true, "OpenStdin": true, "StdinOnce": true,
    "Env": ["A=1", "B"], "Cmd": ["-c", "sleep 9"], "Image": "nginx:1", "Volumes": {"/cache": {}}, "WorkingDir": "/srv",
    "Entrypoint": ["/bin/sh"], "Labels": {"Tier": "web"}, "StopSignal": "SIGINT", "StopTimeout": 30,
    "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 5000000000, "Retries": 2},
    "HostConfig": {
        "Binds": ["/srv/www:/usr/share/nginx:ro,z", "data:/data:nocopy"], "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m"}},
        "NetworkMode": "front", "VolumesFrom": ["db", "logs:ro"],
        "PortBindings": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "8080"}, {"HostIp": "", "HostPort": "8081-8089"}],
                         "53/udp": [{"HostIp": "", "HostPort": ""}]},
        "RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 5}, "PublishAllPorts": true, "VolumeDriver": "nfs",
        "CapAdd": ["NET_ADMIN"], "CapDrop": ["ALL"], "Dns": ["1.1.1.1"], "DnsOptions": ["ndots:2"], "DnsSearch": ["a.b"],
        "ExtraHosts": ["db:10.0.0.9", "six:fd00::9", "gate:host-gateway"], "GroupAdd": ["audio"], "IpcMode": "shareable",
        "Links": ["db:database"], "OomScoreAdj": 100, "PidMode": "container:db", "ReadonlyRootfs": true, "UTSMode": "host",
        "SecurityOpt": ["no-new-privileges:true", "label=disable"], "ShmSize": 134217728, "Sysctls": {"net.core.somaxconn": "9"},
        "Init": true, "CpuShares": 512, "Memory": 536870912, "MemorySwap": 805306368, "MemoryReservation": 268435456,
        "NanoCpus": 1500000000, "CgroupParent": "/shop", "CpusetCpus": "0-1", "CpusetMems": "0", "PidsLimit": 100,
        "Devices": [{"PathOnHost": "/dev/fuse", "PathInContainer": "/dev/fuse", "CgroupPermissions": "rwm"}],
        "DeviceCgroupRules": ["c 189:* rmw"], "Ulimits": [{"Name": "nofile", "Hard": 20, "Soft": 10}],
        "Tmpfs": {"/run": "size=64m", "/tmp": ""}, "StorageOpt": {"size": "10G"}, "MaskedPaths": [], "ReadonlyPaths": [],
        "Mounts": [
            {"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1048576, "Mode": 511}},
            {"Type": "volume", "Source": "conf", "Target": "/conf", "ReadOnly": true, "VolumeOptions": {"Subpath": "a"}}
        ]
    },
    "NetworkingConfig": {"EndpointsConfig": {
        "back": {"Aliases": ["shop"]},
        "front": {"IPAMConfig": {"IPv4Address": "10.1.0.9"}, "Aliases": ["www"], "MacAddress": "02:42:ac:11:00:02"}
    }}
}"#;

/// `client.containers.run("alpine", "echo hi", …)` of docker-py, which sends null for what its caller left out.
const PYTHON: &str = r#"{
    "Hostname": null, "Domainname": null, "ExposedPorts": {"80/tcp": {}}, "User": null, "Tty": false, "OpenStdin": false,
    "StdinOnce": false, "AttachStdin": false, "AttachStdout": false, "AttachStderr": false, "Env": ["A=1"], "Cmd": ["echo", "hi"],
    "Image": "alpine", "Volumes": {"/data": {}}, "NetworkDisabled": false, "Entrypoint": null, "WorkingDir": null,
    "HostConfig": {
        "CpuPeriod": 50000, "CpuQuota": 25000, "NetworkMode": "shop", "RestartPolicy": {"Name": "always"},
        "Binds": ["/srv:/data:rw"], "PortBindings": {"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}, "MemorySwap": -1,
        "Memory": 67108864, "LogConfig": {"Type": "json-file", "Config": {}}, "IpcMode": "host"
    },
    "NetworkingConfig": {"EndpointsConfig": {"shop": null}}, "MacAddress": null, "Labels": null, "StopSignal": null,
    "Healthcheck": null, "StopTimeout": null, "Runtime": null
}"#;

/// A service with a volume and a link in docker-compose 1.
const OLD_COMPOSE: &str = r#"{
    "Image": "web", "Tty": false, "OpenStdin": false, "StdinOnce": false, "AttachStdin": false, "AttachStdout": false,
    "AttachStderr": false, "Env": ["A=1"], "Cmd": null, "Entrypoint": null, "NetworkDisabled": false, "Volumes": {"/data": {}},
    "Labels": {"com.docker.compose.project": "shop", "com.docker.compose.service": "web"},
    "HostConfig": {
        "NetworkMode": "shop_default", "Binds": ["shop_data:/data:rw"], "Links": [],
        "PortBindings": {"80/tcp": [{"HostIp": "", "HostPort": "8080"}]},
        "LogConfig": {"Type": "", "Config": {}}, "VolumesFrom": [], "RestartPolicy": {"Name": "unless-stopped", "MaximumRetryCount": 0},
        "ExtraHosts": ["db:10.0.0.9"], "UsernsMode": null
    },
    "NetworkingConfig": {"EndpointsConfig": {"shop_default": {
        "Aliases": ["web"], "IPAMConfig": {}, "Links": ["shop_db_1:db", "shop_db_1:shop_db_1"]
    }}}
}"#;

/// The same service in `docker compose`.
const NEW_COMPOSE: &str = r#"{
    "Hostname": "", "Domainname": "", "User": "", "AttachStdin": false, "AttachStdout": true, "AttachStderr": true,
    "ExposedPorts": {"80/tcp": {}}, "Tty": false, "OpenStdin": false, "StdinOnce": false, "Env": ["A=1"], "Cmd": null, "Image": "web",
    "Volumes": null, "WorkingDir": "", "Entrypoint": null, "OnBuild": null, "Labels": {"com.docker.compose.project": "shop"},
    "Healthcheck": {"Test": ["CMD", "true"], "Interval": 10000000000, "StartPeriod": 1000000000},
    "HostConfig": {
        "Binds": ["/srv:/srv:rw"], "ContainerIDFile": "", "LogConfig": {"Type": "", "Config": null}, "NetworkMode": "shop_default",
        "PortBindings": {"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}, "RestartPolicy": {"Name": "", "MaximumRetryCount": 0},
        "ConsoleSize": [0, 0], "CapAdd": null, "Dns": null, "ExtraHosts": [], "IpcMode": "", "PidMode": "", "Annotations": null,
        "PidsLimit": null, "MemorySwappiness": null, "OomKillDisable": false, "Ulimits": null, "DeviceRequests": null,
        "Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data", "VolumeOptions": {}}]
    },
    "NetworkingConfig": {"EndpointsConfig": {"shop_default": {
        "IPAMConfig": null, "Links": null, "Aliases": ["shop-web-1", "web"], "MacAddress": "", "DriverOpts": null, "GwPriority": 0
    }}}
}"#;

const CLIENTS: [(&str, &str); 5] = [
    ("docker run", PLAIN),
    ("docker run with flags", FULL),
    ("docker-py", PYTHON),
    ("docker-compose 1", OLD_COMPOSE),
    ("docker compose", NEW_COMPOSE),
];

fn body(text: &str) -> Value {
    serde_json::from_str(text).expect("the request is JSON")
}

/// Lists the values of a request that an inspection does not have. A zero value means that the client left the choice to the host.
fn lost(asked: &Value, shown: &Value, path: &str) -> Vec<String> {
    match (asked, shown) {
        _ if is_zero(asked) => Vec::new(),
        (Value::Object(asked), Value::Object(_)) => {
            let each = asked.iter();
            each.flat_map(|(name, value)| lost(value, &shown[name], &format!("{path}/{name}")))
                .collect()
        }
        (Value::Array(asked), Value::Array(items)) if asked.len() == items.len() => {
            let each = asked.iter().zip(items).enumerate();
            each.flat_map(|(n, (asked, shown))| lost(asked, shown, &format!("{path}/{n}")))
                .collect()
        }
        _ if asked == shown => Vec::new(),
        _ => vec![format!("{path}: {asked} became {shown}")],
    }
}

#[test]
fn an_inspection_returns_what_a_client_asked_for() {
    for (name, text) in CLIENTS {
        let mut asked = body(text);
        let shown = again(&container(&asked, "web").expect(name));
        // An inspection has the networks elsewhere, and these fields have no effect on the container.
        asked["NetworkingConfig"] = Value::Null;
        for field in ["ConsoleSize", "MemorySwappiness"] {
            asked["HostConfig"][field] = Value::Null;
        }
        if asked["HostConfig"]["Links"] == json!(["db:database"]) {
            asked["HostConfig"]["Links"] = json!(["/db:/web/database"]);
        }
        if asked["HostConfig"]["NetworkMode"] == "default" {
            asked["HostConfig"]["NetworkMode"] = json!("bridge");
        }
        assert_eq!(lost(&asked, &shown, ""), [""; 0], "{name}");
    }
}

#[test]
fn an_inspection_can_create_the_same_container_again() {
    for (name, text) in CLIENTS {
        let first = container(&body(text), "web").expect(name);
        let mut copy = again(&first);
        copy["NetworkingConfig"] = body(text)["NetworkingConfig"].clone();
        assert_eq!(container(&copy, "web").as_ref(), Ok(&first), "{name}");
    }
}

#[test]
fn the_networks_of_each_client_are_read() {
    for (name, text, mode, expected) in [
        ("the default", PLAIN, "bridge", &[][..]),
        (
            "two networks",
            FULL,
            "front",
            &["front www 10.1.0.9", "back shop "],
        ),
        ("a name alone", PYTHON, "shop", &[]),
        ("aliases", OLD_COMPOSE, "shop_default", &["shop_default web "]),
    ] {
        let config = container(&body(text), "").expect(name);
        let networks = config.networks.iter();
        let found: Vec<String> = networks
            .map(|n| format!("{} {} {}", n.name, n.aliases.join(","), n.address))
            .collect();
        assert_eq!(config.network_mode, mode, "{name}");
        assert_eq!(found, expected, "{name}");
    }
    let options = |text| {
        container(&body(text), "")
            .expect("the request is valid")
            .options
            .expect("options")
    };
    assert_eq!(
        options(OLD_COMPOSE).links,
        ["shop_db_1:db", "shop_db_1:shop_db_1"]
    );
    assert_eq!(options(FULL).mac_address, "02:42:ac:11:00:02");
}
