//! Settings whose meaning in Docker differs from their text.

use proto::host::container_config::ImageDefaults;
use proto::types::{Limits, TaskSpec};
use serde_json::json;

use super::{ContainerConfig, again, container, limits_of, spec_of, with};
use crate::spec::changed_limits;

#[test]
fn an_empty_entrypoint_differs_from_none() {
    for (entrypoint, command, defaults) in [
        (json!(null), &[][..], ImageDefaults::Entrypoint),
        (json!([]), &[], ImageDefaults::Arguments),
        (json!([""]), &[], ImageDefaults::Nothing),
        (json!(["sh"]), &["sh"], ImageDefaults::Entrypoint),
        (json!("sh"), &["sh"], ImageDefaults::Entrypoint),
    ] {
        let config =
            container(&json!({"Image": "a", "Entrypoint": entrypoint}), "").expect("the request is valid");
        assert_eq!(spec_of(&config).command, command, "{entrypoint}");
        assert_eq!(config.image_defaults(), defaults, "{entrypoint}");
    }
}

#[test]
fn a_container_with_a_disabled_network_has_the_mode_none() {
    for (is_disabled, mode) in [(true, "none"), (false, "lan")] {
        let body = json!({
            "Image": "a", "NetworkDisabled": is_disabled, "HostConfig": {"NetworkMode": "lan"},
            "NetworkingConfig": {"EndpointsConfig": {"lan": {"Aliases": ["db"]}}},
        });
        let config = container(&body, "").expect("the request is valid");
        assert_eq!(config.network_mode, mode);
        assert_eq!(config.networks.is_empty(), is_disabled);
    }
}

#[test]
fn limits_are_converted_from_sums_and_quotas() {
    const M: u64 = 1 << 20;
    for (asked, memory, swap, cpus) in [
        (json!({}), 0, None, 0),
        (json!({"Memory": 64 * M}), 64 * M, None, 0),
        (json!({"Memory": 64 * M, "MemorySwap": 128 * M}), 64 * M, None, 0),
        (
            json!({"Memory": 64 * M, "MemorySwap": 64 * M}),
            64 * M,
            Some(0),
            0,
        ),
        (
            json!({"Memory": 64 * M, "MemorySwap": 80 * M}),
            64 * M,
            Some(16 * M),
            0,
        ),
        (
            json!({"Memory": 64 * M, "MemorySwap": -1}),
            64 * M,
            Some(u64::MAX),
            0,
        ),
        (json!({"CpuQuota": 50_000}), 0, None, 500_000_000),
        (
            json!({"CpuQuota": 50_000, "CpuPeriod": 25_000}),
            0,
            None,
            2_000_000_000,
        ),
        (json!({"CpuQuota": -1}), 0, None, 0),
        (json!({"PidsLimit": -1}), 0, None, 0),
    ] {
        let limits = limits_of(&with(&asked));
        let expected = Limits {
            memory_bytes: memory,
            swap_bytes: swap,
            nano_cpus: cpus,
            ..Limits::default()
        };
        assert_eq!(limits, expected, "{asked}");
    }
}

#[test]
fn an_update_changes_only_the_given_limits() {
    const M: u64 = 1 << 20;
    let stored = with(&json!({"Memory": 64 * M, "MemorySwap": 96 * M}));
    for (asked, memory, swap, pids) in [
        (
            json!({"Memory": 0, "RestartPolicy": {"Name": ""}}),
            None,
            None,
            None,
        ),
        // The sum of memory and swap stays as it is.
        (json!({"Memory": 80 * M}), Some(80 * M), Some(16 * M), None),
        (json!({"MemorySwap": 128 * M}), None, Some(64 * M), None),
        (
            json!({"Memory": 128 * M, "MemorySwap": -1}),
            Some(128 * M),
            Some(u64::MAX),
            None,
        ),
        (json!({"PidsLimit": 0}), None, None, Some(0)),
    ] {
        let update = changed_limits(&asked, &stored).expect("the request is valid");
        assert_eq!(
            (update.memory_bytes, update.swap_bytes, update.pids),
            (memory, swap, pids),
            "{asked}"
        );
        assert_eq!((update.restart, update.nano_cpus), (None, None), "{asked}");
    }
    for asked in [
        json!({"Memory": 128 * M}),
        json!({"Ulimits": [{"Name": "nofile"}]}),
        json!({"BlkioWeightDevice": [{"Path": "/dev/a", "Weight": 9}]}),
        json!({"MemorySwappiness": 9}),
        json!({"RestartPolicy": {"Name": "sometimes"}}),
    ] {
        assert!(changed_limits(&asked, &stored).is_err(), "{asked}");
    }
}

#[test]
fn a_quota_is_shown_until_an_update_replaces_it() {
    let mut config = with(&json!({"CpuQuota": 50_000}));
    assert_eq!(again(&config)["HostConfig"]["CpuQuota"], 50_000);
    let mut task = config.task.take().expect("each configuration has a task");
    let limits = task.resources.as_mut().and_then(|r| r.limits.as_mut());
    limits.expect("each task has limits").nano_cpus = 2_000_000_000;
    config.task = Some(task);
    let shown = &again(&config)["HostConfig"];
    assert_eq!(
        (&shown["CpuQuota"], &shown["NanoCpus"]),
        (&json!(0), &json!(2_000_000_000))
    );
}

#[test]
fn each_volume_is_mounted_once() {
    for (name, body, expected) in [
        (
            "a volume without a name",
            json!({"Volumes": {"/data": {}}}),
            &[("/data", "")][..],
        ),
        (
            "a bind says which volume is at a path",
            json!({"Volumes": {"/data": {}}, "HostConfig": {"Binds": ["shop:/data/"]}}),
            &[("/data", "shop")],
        ),
        (
            "a mount does so as well",
            json!({"Volumes": {"/data": {}}, "HostConfig": {"Mounts": [{"Type": "volume", "Source": "shop", "Target": "/data"}]}}),
            &[("/data", "shop")],
        ),
    ] {
        let config = container(&body, "").expect(name);
        let mounts = spec_of(&config).mounts;
        let found: Vec<(&str, &str)> = mounts.iter().map(|m| (m.target.as_str(), volume(m))).collect();
        assert_eq!(found, expected, "{name}");
        assert_eq!(container(&again(&config), "").as_ref(), Ok(&config), "{name}");
    }
}

#[test]
fn an_image_mount_is_shown_as_it_was_sent() {
    let mount = json!({"Type": "image", "Source": "pages:1", "Target": "/pages", "ReadOnly": true, "ImageOptions": {"Subpath": "www"}});
    let config = with(&json!({"Mounts": [mount]}));
    assert_eq!(again(&config)["HostConfig"]["Mounts"], json!([mount]));
}

fn volume(mount: &proto::types::Mount) -> &str {
    match &mount.kind {
        Some(proto::types::mount::Kind::Volume(volume)) => &volume.name,
        _ => panic!("{mount:?}"),
    }
}

#[test]
fn a_container_of_another_client_is_shown_too() {
    let config = ContainerConfig {
        task: Some(TaskSpec {
            container: Some(spec_of(&with(
                &json!({"Mounts": [{"Type": "volume", "Source": "a", "Target": "/a"}]}),
            ))),
            ..TaskSpec::default()
        }),
        ..ContainerConfig::default()
    };
    let shown = &again(&config)["HostConfig"];
    for (field, expected) in [
        ("/Mounts/0/Source", json!("a")),
        ("/Binds", json!(null)),
        ("/NetworkMode", json!("bridge")),
        ("/LogConfig/Type", json!("json-file")),
        ("/RestartPolicy/Name", json!("no")),
        ("/IpcMode", json!("private")),
    ] {
        assert_eq!(shown.pointer(field), Some(&expected), "{field}");
    }
}

#[test]
fn gpus_are_shown_as_requests_for_described_devices() {
    for (request, names) in [
        (
            json!({"Count": -1, "Capabilities": [["gpu"]]}),
            json!(["nvidia.com/gpu=all"]),
        ),
        (
            json!({"Driver": "nvidia", "DeviceIDs": ["0", "2"], "Capabilities": [["gpu", "utility"]]}),
            json!(["nvidia.com/gpu=0", "nvidia.com/gpu=2"]),
        ),
        (
            json!({"Driver": "cdi", "DeviceIDs": ["amd.com/gpu=1"]}),
            json!(["amd.com/gpu=1"]),
        ),
    ] {
        let body = json!({"Image": "a", "HostConfig": {"DeviceRequests": [request], "Devices": [{"PathOnHost": "/dev/fuse"}]}});
        let made = container(&body, "").expect("a valid request");
        let shown = again(&made)["HostConfig"].take();
        assert_eq!(shown["DeviceRequests"][0]["DeviceIDs"], names);
        assert_eq!(shown["Devices"].as_array().map(Vec::len), Some(1));
        let again =
            container(&json!({"Image": "a", "HostConfig": shown}), "").expect("it can be created again");
        assert_eq!(again.options, made.options);
    }
    for (env, names) in [
        (json!(null), &["nvidia.com/gpu=all"][..]),
        (
            json!(["NVIDIA_VISIBLE_DEVICES=1,GPU-2"]),
            &["nvidia.com/gpu=1", "nvidia.com/gpu=GPU-2"],
        ),
        (json!(["NVIDIA_VISIBLE_DEVICES=void"]), &[]),
    ] {
        let body = json!({"Image": "a", "Env": env, "HostConfig": {"Runtime": "nvidia"}});
        let options = container(&body, "")
            .expect("a valid request")
            .options
            .unwrap_or_default();
        let found: Vec<_> = options
            .devices
            .iter()
            .map(|device| device.host.as_str())
            .collect();
        assert_eq!(found, names);
    }
}

#[test]
fn limits_of_disks_are_shown_as_they_were_given() {
    let disk = |rate: u64| json!([{"Path": "/dev/sda", "Rate": rate}]);
    let given = json!({
        "BlkioWeight": 300, "BlkioWeightDevice": [{"Path": "/dev/sda", "Weight": 200}], "BlkioDeviceReadBps": disk(1),
        "BlkioDeviceWriteBps": disk(2), "BlkioDeviceReadIOps": disk(3), "BlkioDeviceWriteIOps": disk(4), "MemorySwappiness": 0,
        "Annotations": {"a": "b"},
    });
    let config = with(&given);
    let shown = &again(&config)["HostConfig"];
    for (name, value) in given.as_object().expect("an object") {
        assert_eq!(shown[name], *value, "{name}");
    }
    let update = changed_limits(&json!({"BlkioWeight": 100}), &config).expect("the request is valid");
    assert_eq!(update.disk_weight, Some(100));
}
