//! Requests that are refused, with the name of the setting in the message.

use serde_json::json;

use super::container;

#[test]
fn settings_that_rswarm_does_not_have_are_refused_by_name() {
    for (host_config, why) in [
        (
            json!({"CpuRealtimePeriod": 500}),
            "CpuRealtimePeriod is not supported",
        ),
        (
            json!({"DeviceRequests": [{"Driver": "fpga", "Count": -1, "Capabilities": [["a", "b"]]}]}),
            "could not select device driver \"fpga\" with capabilities: [[a b]]",
        ),
        (
            json!({"DeviceRequests": [{"Count": 1, "DeviceIDs": ["0"], "Capabilities": [["gpu"]]}]}),
            "either for a number of GPUs or for devices",
        ),
        (
            json!({"DeviceRequests": [{"Driver": "cdi", "DeviceIDs": ["0"]}]}),
            "invalid CDI device name 0",
        ),
        (json!({"MemorySwappiness": 101}), "range is 0-100"),
        (json!({"CgroupnsMode": "shared"}), "CgroupnsMode"),
        (json!({"Runtime": "runsc"}), "Runtime"),
        (json!({"IpcMode": "none"}), "IpcMode"),
        (json!({"PidMode": "container:"}), "PidMode"),
        (json!({"UTSMode": "container:a"}), "UTSMode"),
        (json!({"MaskedPaths": ["/proc/cpuinfo"]}), "MaskedPaths"),
        (json!({"ReadonlyPaths": []}), "ReadonlyPaths"),
        (json!({"SecurityOpt": ["label=type:mine"]}), "label=type:mine"),
        (json!({"Tmpfs": {"/run": "size=50%"}}), "50%"),
        (json!({"StorageOpt": {"inodes": "1"}}), "inodes"),
        (json!({"LogConfig": {"Type": "paper"}}), "log driver paper"),
    ] {
        let error = container(&json!({"Image": "a", "HostConfig": host_config}), "").expect_err(why);
        assert!(error.to_string().contains(why), "{host_config}: {error}");
    }
    for (body, why) in [
        (json!({"Shell": ["/bin/bash"]}), "Shell"),
        (
            json!({"NetworkingConfig": {"EndpointsConfig": {"a": {"IPAMConfig": {"LinkLocalIPs": ["169.254.8.8"]}}}}}),
            "LinkLocalIPs",
        ),
    ] {
        let error = container(&body, "").expect_err(why);
        assert!(error.to_string().contains(why), "{body}: {error}");
    }
}

#[test]
fn wrong_values_are_refused() {
    for (host_config, why) in [
        (json!({"Memory": "1g"}), "HostConfig.Memory of type uint64"),
        (json!({"Memory": 10, "MemorySwap": 5}), "MemorySwap 5"),
        (json!({"MemorySwap": 5}), "limit the memory as well"),
        (json!({"NanoCpus": 1, "CpuQuota": 1}), "use one of them"),
        (json!({"VolumesFrom": ["a:rx"]}), "VolumesFrom"),
        (json!({"PortBindings": {"80/icmp": []}}), "80/icmp"),
        (
            json!({"PortBindings": {"80/tcp": [{"HostPort": "90-80"}]}}),
            "90-80",
        ),
        (json!({"RestartPolicy": {"Name": "sometimes"}}), "sometimes"),
        (
            json!({"RestartPolicy": {"Name": "always", "MaximumRetryCount": 3}}),
            "MaximumRetryCount",
        ),
        (json!({"ExtraHosts": ["db"]}), "ExtraHosts"),
        (json!({"Links": ["db:"]}), "db:"),
    ] {
        let error = container(&json!({"Image": "a", "HostConfig": host_config}), "").expect_err(why);
        assert!(error.to_string().contains(why), "{host_config}: {error}");
    }
    let body =
        json!({"NetworkingConfig": {"EndpointsConfig": {"a": {"IPAMConfig": {"IPv4Address": "fd00::9"}}}}});
    let error = container(&body, "").expect_err("an IPv6 address in the field for IPv4");
    assert!(error.to_string().contains("fd00::9"), "{error}");
}

#[test]
fn names_follow_the_rule_of_docker() {
    for (name, is_valid) in [
        ("", true),
        ("web", true),
        ("/web_1.a-b", true),
        ("a", false),
        ("-web", false),
        ("web 1", false),
        ("web/1", false),
        ("//web", false),
        ("wéb", false),
    ] {
        let result = container(&json!({"Image": "a"}), name).map(|config| config.name);
        match result {
            Ok(found) => assert!(is_valid && found == name.trim_start_matches('/'), "{name}"),
            Err(error) => assert!(!is_valid && error.to_string().contains(name), "{name}: {error}"),
        }
    }
}
