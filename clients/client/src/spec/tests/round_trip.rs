//! JSON of our own comes back as the same spec, also from clients that drop fields which Docker does not have.

use model::object::{Availability, Drain, Meta, Network, Node, NodeRole, NodeSpec};
use model::spec::{NetworkSpec, UpdateOrder};
use model::{NetworkId, Timestamp};
use serde_json::{Value, json};

use super::Cluster;
use super::variants::{DOCKERS, OF_PODS, OURS, S, SAME_JSON, base, changed, pairs, with_all, words};
use crate::docker;
use crate::spec::{network, node, service};

/// Reads a spec as a client in Go does: without defaults, the fields that only rswarm has, and null.
fn through_docker(json: &mut Value) {
    docker::leave_out_defaults(json);
    const OURS: &[&str] = &[
        "Address",
        "Address6",
        "Affinity",
        "AllowFrom",
        "AssumeHealthy",
        "Autoscale",
        "AvailableAtStart",
        "Canary",
        "CanaryWeight",
        "Companions",
        "DependsOn",
        "Discovery",
        "DiskBytes",
        "Expose",
        "FSGroup",
        "HostConfig",
        "HostIP",
        "JudgesCanaries",
        "Logins",
        "MainContainer",
        "MaxDelay",
        "NonRoot",
        "OnDisconnect",
        "PostStart",
        "PreStart",
        "PreStop",
        "Priority",
        "Probe",
        "ProgressDeadline",
        "ProxyProtocol",
        "Readiness",
        "Rebalance",
        "ResetAfter",
        "Routes",
        "Schedule",
        "ScratchOptions",
        "ShareProcesses",
        "Slots",
        "Startup",
        "StopFirstIsExplicit",
        "Strategy",
        "Successes",
        "UserNamespace",
        "Variable",
    ];
    match json {
        Value::Object(members) => {
            members.retain(|key, value| {
                let is_zero = key == "Monitor" && *value == 0;
                !OURS.contains(&key.as_str()) && key != "SwapBytes" && !value.is_null() && !is_zero
            });
            members.values_mut().for_each(through_docker);
        }
        Value::Array(items) => items.iter_mut().for_each(through_docker),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn our_own_json_comes_back_as_the_same_spec() {
    let cluster = Cluster::new();
    let names = cluster.names();
    let others = [base(), with_all(DOCKERS), with_all(OURS)];
    for (name, change) in DOCKERS.iter().chain(OURS) {
        let spec = changed(*change);
        let json = docker::spec(&spec);
        assert_eq!(service(&json, None, &names).as_ref(), Ok(&spec), "{name}");
        for other in &others {
            let got = service(&json, Some(other), &names);
            assert_eq!(got.as_ref(), Ok(&spec), "{name}, in place of another spec");
        }
    }
}

#[test]
fn an_update_by_dockers_command_keeps_what_docker_does_not_have() {
    let cluster = Cluster::new();
    for (name, change) in DOCKERS.iter().chain(OURS).chain(OF_PODS).chain(SAME_JSON) {
        let spec = changed(*change);
        let mut json = docker::spec(&spec);
        through_docker(&mut json);
        json["Labels"]["new"] = json!("label");
        // The docker command sorts the mounts.
        let mounts = json["TaskTemplate"]["ContainerSpec"]["Mounts"].as_array_mut();
        mounts.expect("there is a list").reverse();
        let got = service(&json, Some(&spec), &cluster.names());
        let mut want = spec;
        want.labels.insert("new".into(), "label".into());
        assert_eq!(got, Ok(want), "{name}");
    }
}

#[test]
fn stop_first_is_explicit_if_a_docker_client_creates_the_service_with_it() {
    let cluster = Cluster::new();
    let mut json = docker::spec(&base());
    through_docker(&mut json);
    let created = service(&json, None, &cluster.names()).unwrap();
    assert!(created.update.is_stop_first_explicit);
    assert_eq!(service(&json, Some(&created), &cluster.names()), Ok(created));
}

#[test]
fn a_client_that_sends_a_spec_back_can_set_the_monitor_time() {
    let cluster = Cluster::new();
    let stored = base();
    for (is_docker, seconds, want) in [(true, 5, Some(S * 5)), (false, 5, None), (false, 7, Some(S * 7))] {
        let mut json = docker::spec(&stored);
        if is_docker {
            through_docker(&mut json);
        }
        json["UpdateConfig"]["Monitor"] = json!(seconds * 1_000_000_000_u64);
        let got = service(&json, Some(&stored), &cluster.names()).expect("it is valid");
        assert_eq!(
            (got.update.monitor, got.rollback.monitor),
            (want, None),
            "{is_docker} {seconds}"
        );
    }
}

#[test]
fn a_request_can_remove_what_only_we_have() {
    let cluster = Cluster::new();
    let stored = with_all(OURS);
    let mut json = docker::spec(&stored);
    (json["Autoscale"], json["Schedule"]) = (json!(null), json!(null));
    json["TaskTemplate"]["ContainerSpec"]["PreStop"] = json!([]);
    json["TaskTemplate"]["ContainerSpec"]["Readiness"] = json!(null);
    let got = service(&json, Some(&stored), &cluster.names()).expect("it is valid");
    assert_eq!((got.autoscale, got.schedule), (None, None));
    assert_eq!(got.task.container.readiness, None);
    assert!(got.task.container.pre_stop.is_empty() && !got.task.container.pre_start.is_empty());
}

#[test]
fn a_route_whose_protection_is_incomplete_is_refused() {
    let cluster = Cluster::new();
    for (key, value) in [
        ("Auth", json!({})),
        ("Auth", json!({"Forward": ""})),
        ("Auth", json!({"Basic": "users", "Forward": "http://sso"})),
        ("Allow", json!(["office"])),
        ("TLS", json!("secret")),
    ] {
        let mut json = docker::spec(&base());
        json["Routes"] = json!([{"Host": "a.test", key: value}]);
        let error = service(&json, None, &cluster.names()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("Routes.{key}")), "{error}");
    }
}

#[test]
fn a_new_health_command_replaces_the_stored_probe() {
    let cluster = Cluster::new();
    let stored = with_all(OURS);
    let mut json = docker::spec(&stored);
    through_docker(&mut json);
    json["TaskTemplate"]["ContainerSpec"]["Healthcheck"]["Test"] = json!(["CMD", "true"]);
    let got = service(&json, Some(&stored), &cluster.names()).expect("it is valid");
    let check = got.task.container.healthcheck.expect("there is a check");
    assert_eq!((check.test, check.net), (words(&["CMD", "true"]), None));
}

#[test]
fn networks_and_nodes_come_back_as_well() {
    let subnets = vec![
        "10.9.0.0/24".parse().expect("a subnet"),
        "fd00:9::/64".parse().expect("a subnet"),
    ];
    let spec = NetworkSpec {
        name: "shop".into(),
        labels: pairs(&[("Name", "x")]),
        driver: "overlay".into(),
        options: pairs(&[("encrypted", "")]),
        internal: true,
        attachable: true,
        ingress: false,
        ipv6: true,
        subnets: subnets.clone(),
        ..NetworkSpec::default()
    };
    let shown = docker::network(&Network {
        owner: None,
        id: NetworkId(1),
        meta: Meta::default(),
        spec: spec.clone(),
        subnets,
        vni: 1,
    });
    assert_eq!(network(&shown), Ok(spec));

    let drain = Drain {
        order: UpdateOrder::StartFirst,
        deadline: Some(S * 60),
        deadline_at: Some(Timestamp(5)),
    };
    let spec = NodeSpec {
        labels: pairs(&[("Role", "x")]),
        availability: Availability::Drain,
        role: NodeRole::Manager,
        drain: Some(drain),
    };
    let shown = docker::node(
        &Node {
            id: model::NodeId(1),
            meta: Meta::default(),
            spec: spec.clone(),
            description: Default::default(),
            status: Default::default(),
            identity: Default::default(),
        },
        None,
    );
    assert_eq!(node(&shown["Spec"], Some(&spec)), Ok(spec.clone()));
    let command = json!({"Labels": {"Role": "x"}, "Role": "manager", "Availability": "drain"});
    assert_eq!(node(&command, Some(&spec)), Ok(spec));
}

fn shown(spec: model::spec::ServiceSpec, with_defaults: bool) -> Value {
    let stored = model::object::Service::new(model::ServiceId(1), Meta::default(), spec);
    crate::docker_answer::service(&stored, &[], with_defaults)["Spec"].take()
}

#[test]
fn a_service_is_shown_as_it_was_sent() {
    let few = json!({"Name": "web", "Labels": {"Name": ""}, "Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {
        "ContainerSpec": {"Image": "a", "Isolation": "default", "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}]},
        "Placement": {"Constraints": ["node.role==manager"]},
        "Resources": {"Limits": {"MemoryBytes": 67_108_864}},
        "LogDriver": {"Options": {"max-size": "100k"}},
        "ForceUpdate": 0, "Runtime": "container",
    }});
    let mut defaults = few.clone();
    defaults["AllowFrom"] = json!([]);
    defaults["EndpointSpec"] = json!({"Mode": "vip"});
    defaults["UpdateConfig"] =
        json!({"Parallelism": 1, "FailureAction": "pause", "MaxFailureRatio": 0.0, "Order": "stop-first"});
    defaults["TaskTemplate"]["RestartPolicy"] = json!({"Condition": "any", "MaxAttempts": 0});
    defaults["TaskTemplate"]["Resources"]["Reservations"] = json!({});
    for sent in [few, defaults] {
        let stored = service(&sent, None, &Cluster::new().names()).expect("it is valid");
        assert_eq!(shown(stored, false), sent);
    }
}

#[test]
fn the_old_place_of_networks_and_a_disabled_label_come_back_if_they_were_sent() {
    let answer = |sent: &Value| {
        let stored = service(sent, None, &Cluster::new().names()).expect("it is valid");
        shown(stored, false)
    };
    let disable = "/TaskTemplate/ContainerSpec/Privileges/SELinuxContext/Disable";
    let mut spec = answer(&json!({"Networks": [{"Target": "shop"}], "TaskTemplate": {
        "ContainerSpec": {"Image": "a", "Privileges": {"SELinuxContext": {"Disable": true}}},
    }}));
    assert_eq!(spec["Networks"], json!([{"Target": NetworkId(7).to_string()}]));
    assert_eq!(spec["Networks"], spec["TaskTemplate"]["Networks"]);
    assert_eq!(spec.pointer(disable), Some(&json!(true)));
    spec["TaskTemplate"]["ContainerSpec"]["Privileges"] = json!({});
    let next = answer(&spec);
    assert_eq!((next.get("Networks"), next.pointer(disable)), (None, None));
}

#[test]
fn init_false_comes_back_from_an_update_that_changes_nothing_else() {
    for init in [Value::Null, json!(false)] {
        let sent = json!({"TaskTemplate": {"ContainerSpec": {"Image": "a", "Init": init}}});
        let mut stored = service(&sent, None, &Cluster::new().names()).expect("it is valid");
        // The leader keeps the stored task if the new one only spells out a default.
        stored.task.container.init = None;
        assert_eq!(
            shown(stored, false)["TaskTemplate"]["ContainerSpec"]["Init"],
            init
        );
    }
}

#[test]
fn a_service_without_its_empty_fields_comes_back_as_the_same_spec() {
    let cluster = Cluster::new();
    for (name, change) in DOCKERS.iter().chain(OURS).chain(OF_PODS) {
        let spec = changed(*change);
        let mut bare = spec.clone();
        // All but the bit that writes out `Init: false`.
        bare.unsent.0 = !(1 << 29);
        let updated = service(&shown(bare, false), Some(&spec), &cluster.names());
        assert_eq!(updated.as_ref(), Ok(&spec), "{name}, without defaults");
        assert_eq!(
            service(&shown(spec.clone(), true), None, &cluster.names()),
            Ok(spec),
            "{name}"
        );
    }
}
