//! Requests that are refused, each with a message that names the setting.

use serde_json::{Value, json};

use super::Cluster;
use crate::spec::{SpecError, config, network, node, secret, service};

/// A valid request with one value more.
fn with(place: &str, value: Value) -> Value {
    let mut json = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "nginx:1"}}});
    let mut at = &mut json;
    for key in place.split('.') {
        at = &mut at[key];
    }
    *at = value;
    json
}

fn refusal(place: &str, value: Value) -> String {
    let cluster = Cluster::new();
    let got = service(&with(place, value), None, &cluster.names());
    got.expect_err(place).to_string()
}

#[test]
fn wrong_types_get_the_message_of_go() {
    let rows = [
        (
            "Mode",
            json!("replicated"),
            "json: cannot unmarshal string into Go struct field ServiceSpec.Mode of type ServiceMode",
        ),
        (
            "TaskTemplate.ContainerSpec.Image",
            json!(7),
            "json: cannot unmarshal number into Go struct field ServiceSpec.TaskTemplate.ContainerSpec.Image of type string",
        ),
        (
            "TaskTemplate.ContainerSpec.Args",
            json!("a b"),
            "unmarshal string into Go struct field ServiceSpec.TaskTemplate.ContainerSpec.Args",
        ),
        (
            "TaskTemplate.ContainerSpec.Env",
            json!({"A": "1"}),
            "unmarshal object into",
        ),
        (
            "TaskTemplate.ContainerSpec.TTY",
            json!("yes"),
            "unmarshal string into Go struct field ServiceSpec.TaskTemplate.ContainerSpec.TTY of type bool",
        ),
        (
            "Labels",
            json!(["a=b"]),
            "unmarshal array into Go struct field ServiceSpec.Labels of type map",
        ),
        (
            "Labels",
            json!({"a": 1}),
            "unmarshal number into Go struct field ServiceSpec.Labels of type string",
        ),
        (
            "Mode.Replicated.Replicas",
            json!("2"),
            "unmarshal string into Go struct field ServiceSpec.Mode.Replicated.Replicas",
        ),
        (
            "Mode.Replicated.Replicas",
            json!(1.5),
            "unmarshal number 1.5 into",
        ),
        (
            "Mode.Replicated.Replicas",
            json!(u64::MAX),
            "unmarshal number 18446744073709551615 into",
        ),
        (
            "Mode.Replicated.Replicas",
            json!(-1),
            "ServiceSpec.Mode.Replicated.Replicas is -1, and it cannot be negative",
        ),
        (
            "UpdateConfig.Delay",
            json!(-5),
            "ServiceSpec.UpdateConfig.Delay is -5, and it cannot be negative",
        ),
        (
            "UpdateConfig.Delay",
            json!("10s"),
            "unmarshal string into Go struct field ServiceSpec.UpdateConfig.Delay",
        ),
        ("UpdateConfig.Delay", json!(1e300), "unmarshal number 1e+300 into"),
        (
            "TaskTemplate.Resources.Limits.NanoCPUs",
            json!(0.5),
            "unmarshal number 0.5 into",
        ),
        (
            "TaskTemplate.Resources.Limits.MemoryBytes",
            json!(-1),
            "it cannot be negative",
        ),
        (
            "EndpointSpec.Ports",
            json!([{"TargetPort": 70000}]),
            "unmarshal number 70000 into Go struct field ServiceSpec.EndpointSpec.Ports.TargetPort of type uint16",
        ),
    ];
    for (place, value, want) in rows {
        let got = refusal(place, value);
        assert!(got.contains(want), "{place}: {got}");
    }
    let cluster = Cluster::new();
    for json in [json!([]), json!("x"), json!(1)] {
        let got = service(&json, None, &cluster.names()).expect_err("it is no object");
        assert!(
            got.to_string().ends_with("into Go value of type ServiceSpec"),
            "{got}"
        );
    }
}

#[test]
fn settings_that_the_cluster_does_not_have_are_named() {
    let container = |name: &str| format!("TaskTemplate.ContainerSpec.{name}");
    let mount = |more: Value| {
        let mut mount = json!({"Type": "bind", "Source": "/a", "Target": "/b"});
        for (key, value) in more.as_object().expect("an object") {
            mount[key] = value.clone();
        }
        json!([mount])
    };
    let rows = [
        ("TaskTemplate.Runtime".into(), json!("plugin"), "PluginSpec"),
        (
            "TaskTemplate.Runtime".into(),
            json!("attachment"),
            "Runtime \"attachment\"",
        ),
        ("TaskTemplate.PluginSpec".into(), json!({}), "PluginSpec"),
        (
            "TaskTemplate.NetworkAttachmentSpec".into(),
            json!({}),
            "NetworkAttachmentSpec",
        ),
        (
            "TaskTemplate.ContainerSpec".into(),
            json!(null),
            "ContainerSpec is missing",
        ),
        (
            "TaskTemplate.Resources.MemorySwappiness".into(),
            json!(101),
            "memory swappiness range",
        ),
        (
            "TaskTemplate.Resources.Reservations.GenericResources".into(),
            json!([{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}, {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}]),
            "gpu is reserved twice",
        ),
        (
            "TaskTemplate.RestartPolicy.Condition".into(),
            json!("always"),
            "RestartPolicy.Condition \"always\"",
        ),
        (
            "TaskTemplate.Networks".into(),
            json!([{"Target": "shop", "DriverOpts": {"a": "b"}}]),
            "DriverOpts",
        ),
        (
            "Mode".into(),
            json!({"Global": {}, "Replicated": {}}),
            "only one service mode",
        ),
        (
            "UpdateConfig.Order".into(),
            json!("first"),
            "UpdateConfig.Order \"first\"",
        ),
        (
            "RollbackConfig.FailureAction".into(),
            json!("stop"),
            "RollbackConfig.FailureAction \"stop\"",
        ),
        (
            "EndpointSpec.Mode".into(),
            json!("lb"),
            "EndpointSpec.Mode \"lb\"",
        ),
        (
            "EndpointSpec.Ports".into(),
            json!([{"Protocol": "icmp"}]),
            "\"icmp\"",
        ),
        (container("Isolation"), json!("hyperv"), "Isolation"),
        (
            container("Privileges.CredentialSpec"),
            json!({"Config": "a"}),
            "CredentialSpec",
        ),
        (
            container("Privileges.SELinuxContext"),
            json!({"Type": "spc_t"}),
            "SELinuxContext",
        ),
        (
            container("Privileges.Seccomp"),
            json!({"Mode": "custom", "Profile": "bm8="}),
            "Seccomp",
        ),
        (
            container("HostConfig"),
            json!({"ShmSize": 1, "Binds": ["/a:/b"]}),
            "HostConfig.Binds",
        ),
        (
            container("Privileges.AppArmor"),
            json!({"Mode": "custom"}),
            "AppArmor",
        ),
        (
            container("Configs"),
            json!([{"ConfigName": "conf", "Runtime": {}}]),
            "Runtime of a config",
        ),
        (
            container("Secrets"),
            json!([{"SecretName": "key", "File": {"UID": "root"}}]),
            "UID \"root\"",
        ),
        (container("Hosts"), json!(["db"]), "the entry \"db\""),
        (
            container("Mounts"),
            mount(json!({"Type": "npipe"})),
            "Type of the mount /b \"npipe\"",
        ),
        (
            container("Mounts"),
            mount(json!({"Type": "cluster"})),
            "\"cluster\"",
        ),
        (
            container("Mounts"),
            mount(json!({"BindOptions": {"ReadOnlyNonRecursive": true}})),
            "ReadOnlyNonRecursive",
        ),
        (
            container("Mounts"),
            mount(json!({"BindOptions": {"Propagation": "x"}})),
            "Propagation of the mount /b",
        ),
        (
            container("Mounts"),
            json!([{"Type": "tmpfs", "Target": "/b", "TmpfsOptions": {"Options": [["uid", "app"]]}}]),
            "TmpfsOptions of the mount /b: uid=app needs the number",
        ),
        (
            container("Mounts"),
            mount(json!({"VolumeOptions": {"NoCopy": true}})),
            "VolumeOptions of the mount /b",
        ),
        (
            container("Mounts"),
            mount(json!({"Type": "tmpfs"})),
            "Source of the mount /b",
        ),
    ];
    for (place, value, want) in rows {
        let got = refusal(&place, value);
        assert!(got.contains(want), "{place}: {got}");
    }
}

#[test]
fn objects_that_do_not_exist_are_missing() {
    for (place, value, want) in [
        (
            "TaskTemplate.Networks",
            json!([{"Target": "a"}]),
            "network a not found",
        ),
        (
            "TaskTemplate.ContainerSpec.Secrets",
            json!([{"SecretID": "b", "SecretName": "key"}]),
            "secret b not found",
        ),
        (
            "TaskTemplate.ContainerSpec.Configs",
            json!([{"ConfigName": "c"}]),
            "config c not found",
        ),
    ] {
        assert_eq!(refusal(place, value), want);
    }
}

#[test]
fn networks_secrets_and_nodes_are_refused_by_name() {
    let error = |got: Option<SpecError>| got.expect("it is refused").to_string();
    for (setting, value, want) in [
        ("ConfigOnly", json!(true), "ConfigOnly"),
        ("ConfigFrom", json!({"Network": "x"}), "ConfigFrom"),
        ("EnableIPv4", json!(false), "without IPv4"),
        ("Scope", json!("local"), "the scope local"),
        ("IPAM", json!({"Driver": "dhcp"}), "\"dhcp\""),
        (
            "IPAM",
            json!({"Config": [{"Subnet": "10.9.0.0/24", "Gateway": "10.9.0.9"}]}),
            "the gateway of 10.9.0.0/24 is 10.9.0.1",
        ),
        (
            "IPAM",
            json!({"Config": [{"Subnet": "10.9.0.0/24", "IPRange": "10.8.0.0/28"}]}),
            "the IPRange 10.8.0.0/28 is outside",
        ),
        (
            "IPAM",
            json!({"Config": [{"Subnet": "10.9.0.0"}]}),
            "not a valid subnet",
        ),
    ] {
        let mut json = json!({"Name": "n", "Driver": "overlay"});
        json[setting] = value;
        let got = error(network(&json).err());
        assert!(got.contains(want), "{setting}: {got}");
    }
    for (pool, want) in [
        (
            json!({"Gateway": "10.8.0.1"}),
            "the gateway 10.8.0.1 is outside of the subnet",
        ),
        (json!({"Gateway": "first"}), "\"first\" is not a valid gateway"),
        (
            json!({"IPRange": "10.9.0.0/16"}),
            "the IPRange 10.9.0.0/16 is outside of the subnet",
        ),
        (json!({"IPRange": "10.9.0.9"}), "not a valid IPRange"),
        (
            json!({"AuxiliaryAddresses": {"a": "10.8.0.1"}}),
            "the auxiliary address 10.8.0.1 is outside",
        ),
        (json!({"Subnet": "", "Gateway": "10.9.0.1"}), "without a subnet"),
    ] {
        let mut config = json!({"Subnet": "10.9.0.0/24"});
        for (field, value) in pool.as_object().into_iter().flatten() {
            config[field] = value.clone();
        }
        let json = json!({"Name": "n", "Driver": "bridge", "IPAM": {"Config": [config]}});
        let got = error(network(&json).err());
        assert!(got.contains(want), "{pool}: {got}");
    }
    for (setting, value, want) in [
        ("Data", json!("%"), "base64"),
        ("Templating", json!({"Name": "jinja"}), "Templating with jinja"),
    ] {
        let mut json = json!({"Name": "n", "Data": ""});
        json[setting] = value;
        for got in [error(secret(&json).err()), error(config(&json).err())] {
            assert!(got.contains(want), "{setting}: {got}");
        }
    }
    let with_driver = json!({"Name": "n", "Driver": {"Name": "vault"}});
    assert!(error(config(&with_driver).err()).contains("Driver"));
    for (json, want) in [
        (json!({"Availability": "active"}), "Role is missing"),
        (json!({"Role": "worker"}), "Availability is missing"),
        (
            json!({"Role": "leader", "Availability": "active"}),
            "Role \"leader\"",
        ),
    ] {
        let got = error(node(&json, None).err());
        assert!(got.contains(want), "{got}");
    }
}
