//! The description of a container for `docker inspect`.

use proto::host::{Container, ContainerDetails, HealthResult};
use serde_json::{Value, json};

use super::network_settings;
use super::summary::mount;
use crate::api_version::Version;
use crate::docker::with;
use crate::spec::Shown;
use crate::time::shown as time;
use select::containers::is_running;

/// Returns a container in the JSON of `docker inspect`.
///
/// # Errors
/// The container has settings that Docker's JSON cannot have.
pub fn inspection(details: &ContainerDetails, version: Version) -> Result<Value, proto::convert::WireError> {
    let mut container = details.container.clone().unwrap_or_default();
    if container.endpoints.is_empty() {
        container.endpoints.clone_from(&details.endpoints);
    }
    let asked = details.config.clone().unwrap_or_default();
    let Shown {
        mut config,
        mut host_config,
    } = Shown::try_from(&asked)?;
    add_defaults(
        &mut config,
        &serde_json::from_str(&details.image_config).unwrap_or_default(),
    );
    add_result(&mut config, details, &container);
    if asked.network_mode.is_empty() {
        host_config["NetworkMode"] = json!(network_settings::mode(&container));
    }
    let argv = if details.argv.is_empty() {
        &container.command
    } else {
        &details.argv
    };
    let (program, arguments) = argv.split_first().map_or(("", &[][..]), |(p, a)| (p.as_str(), a));
    let image_id = if details.image_id.is_empty() {
        &container.image_id
    } else {
        &details.image_id
    };
    let shown = json!({
        "Id": container.id, "Name": format!("/{}", container.name), "Created": time(container.created_at_ms),
        "Path": program, "Args": arguments, "State": state(details, &container), "Image": image_id,
        "ResolvConfPath": "", "HostnamePath": "", "HostsPath": "", "LogPath": details.log_path,
        "RestartCount": details.restarts, "Driver": "overlay2", "Platform": "linux",
        "MountLabel": "", "ProcessLabel": "", "AppArmorProfile": details.apparmor_profile, "ExecIDs": details.execs,
        "GraphDriver": {"Name": "overlay2", "Data": {}},
        "Mounts": details.mounts.iter().map(mount).collect::<Vec<_>>(),
    });
    let network = network_settings(details, &container, &config, version);
    let long = [
        ("NetworkSettings", network),
        ("Config", config),
        ("HostConfig", host_config),
    ];
    Ok(with(shown, long))
}

fn state(details: &ContainerDetails, container: &Container) -> Value {
    let is = |state: &str| container.state == state;
    let result = |r: &HealthResult| {
        let (start, end) = (time(r.started_at_ms), time(r.ended_at_ms));
        json!({"Start": start, "End": end, "ExitCode": r.exit_code, "Output": r.output})
    };
    let mut state = json!({
        "Status": container.state, "Running": is_running(container), "Paused": is("paused"), "Restarting": is("restarting"),
        "OOMKilled": details.oom_killed, "Dead": is("dead"), "Pid": container.pid, "ExitCode": container.exit_code.unwrap_or(0),
        "Error": details.error, "StartedAt": time(container.started_at_ms), "FinishedAt": time(container.finished_at_ms),
    });
    // Docker leaves out this field for a container without a health check, and templates test for it.
    if !container.health.is_empty() {
        state["Health"] = json!({
            "Status": container.health, "FailingStreak": details.failing_streak,
            "Log": details.health_log.iter().map(result).collect::<Vec<_>>(),
        });
    }
    state
}

/// Adds the settings that the container takes from its image. Programs that create a container again compare them with those of the
/// image.
fn add_defaults(config: &mut Value, image: &Value) {
    let is_empty =
        |value: &Value| value.is_null() || value == "" || *value == json!([]) || *value == json!({});
    // A container with an entrypoint of its own does not get the arguments of the image.
    if is_empty(&config["Entrypoint"]) && is_empty(&config["Cmd"]) {
        config["Cmd"] = image["Cmd"].clone();
    }
    if config["Entrypoint"].is_null() {
        config["Entrypoint"] = image["Entrypoint"].clone();
    }
    for field in ["User", "WorkingDir", "StopSignal", "Healthcheck", "Env"] {
        if is_empty(&config[field]) && !is_empty(&image[field]) {
            config[field] = image[field].clone();
        }
    }
    if let (Some(check), Some(usual)) = (
        config["Healthcheck"].as_object_mut(),
        image["Healthcheck"].as_object(),
    ) {
        for (field, value) in usual {
            let own = check.entry(field.clone()).or_insert(Value::Null);
            if is_empty(own) || *own == 0 {
                *own = value.clone();
            }
        }
    }
    for field in ["ExposedPorts", "Volumes", "Labels"] {
        let (Some(own), Some(usual)) = (config[field].as_object_mut(), image[field].as_object()) else {
            continue;
        };
        for (name, value) in usual {
            own.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
    // Reading a missing field above has added it.
    if let Some(config) = config.as_object_mut() {
        config.retain(|field, value| {
            !value.is_null() || ["Cmd", "Entrypoint", "OnBuild"].contains(&field.as_str())
        });
    }
}

/// Replaces settings by the values that the host chose.
fn add_result(config: &mut Value, details: &ContainerDetails, container: &Container) {
    for (field, value) in [
        ("Hostname", &details.hostname),
        ("WorkingDir", &details.dir),
        ("User", &details.user),
        ("Image", &container.image),
    ] {
        if !value.is_empty() {
            config[field] = json!(value);
        }
    }
    if !details.env.is_empty() {
        // A name without a value removes the variable of the image. A copy of the container needs it for that.
        let own = config["Env"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        let is_set = |name: &str| {
            details
                .env
                .iter()
                .any(|entry| entry.split('=').next() == Some(name))
        };
        let removed = own.filter(|entry| !entry.contains('=') && !is_set(entry));
        let all: Value = details.env.iter().map(String::as_str).chain(removed).collect();
        config["Env"] = all;
    }
    if !container.labels.is_empty() {
        config["Labels"] = json!(container.labels);
    }
}

/// The networks and published ports. The fields outside of `Networks` describe the network `bridge`, as for the oldest clients.
fn network_settings(
    details: &ContainerDetails,
    container: &Container,
    config: &Value,
    version: Version,
) -> Value {
    let asked = details.config.as_ref().map(|config| config.networks.as_slice());
    let mut networks = network_settings::networks(container, asked.unwrap_or_default(), version);
    let options = details.config.as_ref().and_then(|config| config.options.as_ref());
    if let Some(options) = options.filter(|options| !options.links.is_empty()) {
        // A link applies to all networks of the container. Docker shows those of `bridge` only in `HostConfig`.
        let endpoints = networks.as_object_mut().into_iter().flatten();
        for (_, endpoint) in endpoints.filter(|(name, _)| *name != "bridge") {
            endpoint["Links"] = json!(options.links);
        }
    }
    let exposed = config["ExposedPorts"]
        .as_object()
        .map(|ports| ports.keys().cloned().collect());
    let exposed: Vec<String> = exposed.unwrap_or_default();
    let ports = if is_running(container) {
        network_settings::bindings(&details.ports, exposed)
    } else {
        json!({})
    };
    let mut settings = json!({
        "Bridge": "", "SandboxID": "", "SandboxKey": "", "HairpinMode": false, "LinkLocalIPv6Address": "",
        "LinkLocalIPv6PrefixLen": 0, "SecondaryIPAddresses": null, "SecondaryIPv6Addresses": null, "Ports": ports,
    });
    if container.pid > 0 {
        // A path that `nsenter --net` takes.
        settings["SandboxKey"] = json!(format!("/proc/{}/ns/net", container.pid));
    }
    for (field, usual) in [
        ("EndpointID", json!("")),
        ("Gateway", json!("")),
        ("GlobalIPv6Address", json!("")),
        ("GlobalIPv6PrefixLen", json!(0)),
        ("IPAddress", json!("")),
        ("IPPrefixLen", json!(0)),
        ("IPv6Gateway", json!("")),
        ("MacAddress", json!("")),
    ] {
        settings[field] = networks["bridge"].get(field).cloned().unwrap_or(usual);
    }
    settings["Networks"] = networks;
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::host::container_config::ImageDefaults;
    use proto::host::{ContainerConfig, Endpoint};
    use proto::types::{ContainerSpec, PortSpec, TaskSpec};

    /// A running container with these words in its configuration.
    fn details(command: &[&str], args: &[&str], defaults: ImageDefaults) -> ContainerDetails {
        let words = |words: &[&str]| words.iter().map(|w| (*w).to_owned()).collect();
        let task = TaskSpec {
            container: Some(ContainerSpec {
                command: words(command),
                args: words(args),
                ..ContainerSpec::default()
            }),
            ..TaskSpec::default()
        };
        ContainerDetails {
            container: Some(Container {
                id: "4f1e".into(),
                name: "web".into(),
                state: "running".into(),
                started_at_ms: 1_000,
                health: "healthy".into(),
                ..Container::default()
            }),
            config: Some(ContainerConfig {
                task: Some(task),
                image_defaults: defaults.into(),
                ..ContainerConfig::default()
            }),
            endpoints: vec![Endpoint {
                network: "b0c1".into(),
                name: "bridge".into(),
                address: "172.17.0.2".into(),
                prefix: 16,
                ..Endpoint::default()
            }],
            ports: vec![PortSpec {
                target: 80,
                published: 8080,
                ..PortSpec::default()
            }],
            hostname: "4f1e".into(),
            image_config: IMAGE.into(),
            ..ContainerDetails::default()
        }
    }

    const IMAGE: &str = r#"{
        "Entrypoint": ["/entry"], "Cmd": ["serve"], "User": "www", "ExposedPorts": {"80/tcp": {}, "443/tcp": {}},
        "Labels": {"maker": "us"}, "Healthcheck": {"Test": ["CMD", "true"]}, "Volumes": null
    }"#;

    #[test]
    fn program_and_arguments_come_from_the_image_as_in_docker() {
        use ImageDefaults::{Arguments, Entrypoint, Nothing};
        for (name, command, args, defaults, entrypoint, cmd) in [
            (
                "nothing given",
                &[][..],
                &[][..],
                Entrypoint,
                json!(["/entry"]),
                json!(["serve"]),
            ),
            (
                "arguments",
                &[],
                &["a"],
                Entrypoint,
                json!(["/entry"]),
                json!(["a"]),
            ),
            ("a program", &["sh"], &[], Entrypoint, json!(["sh"]), Value::Null),
            (
                "an empty entrypoint",
                &[],
                &[],
                Arguments,
                json!([]),
                json!(["serve"]),
            ),
            (
                "an entrypoint without text",
                &[],
                &["a"],
                Nothing,
                json!([""]),
                json!(["a"]),
            ),
        ] {
            let shown = inspection(&details(command, args, defaults), Version::MAX).expect(name);
            assert_eq!(shown["Config"]["Entrypoint"], entrypoint, "{name}");
            assert_eq!(shown["Config"]["Cmd"], cmd, "{name}");
        }
    }

    #[test]
    fn an_inspection_has_the_fields_that_clients_read() {
        let details = details(&[], &[], ImageDefaults::Entrypoint);
        let shown = inspection(&details, Version::MAX).expect("the configuration is valid");
        for (field, expected) in [
            ("/Name", json!("/web")),
            ("/State/Running", json!(true)),
            ("/State/StartedAt", json!("1970-01-01T00:00:01.000Z")),
            ("/State/FinishedAt", json!("0001-01-01T00:00:00Z")),
            ("/State/Health/Status", json!("healthy")),
            ("/Config/Hostname", json!("4f1e")),
            ("/Config/User", json!("www")),
            ("/Config/Labels/maker", json!("us")),
            ("/Config/Healthcheck/Test", json!(["CMD", "true"])),
            ("/Config/Volumes", json!({})),
            ("/HostConfig/NetworkMode", json!("bridge")),
            ("/HostConfig/RestartPolicy/Name", json!("no")),
            ("/HostConfig/ShmSize", json!(64 << 20)),
            ("/NetworkSettings/IPAddress", json!("172.17.0.2")),
            ("/NetworkSettings/Networks/bridge/IPPrefixLen", json!(16)),
            ("/NetworkSettings/Ports/80~1tcp/0/HostPort", json!("8080")),
            ("/NetworkSettings/Ports/443~1tcp", Value::Null),
        ] {
            assert_eq!(shown.pointer(field), Some(&expected), "{field}");
        }
        assert_eq!(shown["Config"].get("StopSignal"), None);
    }
}
