//! The description of a container for `docker inspect`.

use std::borrow::Cow;

use proto::convert::WireError;
use proto::host::{Container, ContainerDetails};
use serde::Serialize;
use serde_json::{Map, Value};

use super::network_settings::{self, NetworkSettingsJson};
use super::summary::{MountPointJson, SizeJson, Sizes, mount};
use crate::api_version::Version;
use crate::spec::{Shown, to_text};
use crate::time::shown as time;
use crate::zero_value::is_zero;
use select::containers::is_running;

/// The lists that Docker shows as null if they are empty.
const NULL_IF_EMPTY: [&str; 12] = [
    "/ExecIDs",
    "/Config/Env",
    "/HostConfig/Binds",
    "/HostConfig/CapAdd",
    "/HostConfig/CapDrop",
    "/HostConfig/DeviceCgroupRules",
    "/HostConfig/DeviceRequests",
    "/HostConfig/ExtraHosts",
    "/HostConfig/GroupAdd",
    "/HostConfig/Links",
    "/HostConfig/SecurityOpt",
    "/HostConfig/VolumesFrom",
];

/// Everything about a container.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct InspectionJson<'a> {
    id: &'a str,
    created: String,
    path: &'a str,
    args: &'a [String],
    state: StateJson<'a>,
    image: &'a str,
    resolv_conf_path: &'a str,
    hostname_path: &'a str,
    hosts_path: &'a str,
    log_path: &'a str,
    name: String,
    restart_count: u32,
    driver: &'a str,
    platform: &'a str,
    mount_label: &'a str,
    process_label: &'a str,
    app_armor_profile: &'a str,
    #[serde(rename = "ExecIDs")]
    exec_ids: Option<&'a [String]>,
    graph_driver: GraphDriverJson,
    mounts: Vec<MountPointJson<'a>>,
    network_settings: NetworkSettingsJson<'a>,
    #[serde(flatten)]
    settings: Shown,
    #[serde(flatten)]
    size: Option<SizeJson>,
}

/// The kind of the root file system.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct GraphDriverJson {
    name: &'static str,
    data: image_spec::Empty,
}

/// The state of the program. Docker leaves out `Health` for a container without a health check, and templates test for it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StateJson<'a> {
    status: &'a str,
    running: bool,
    paused: bool,
    restarting: bool,
    #[serde(rename = "OOMKilled")]
    oom_killed: bool,
    dead: bool,
    pid: u32,
    exit_code: i32,
    error: &'a str,
    started_at: String,
    finished_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<HealthJson<'a>>,
}

/// The verdict of the health check, with its last results.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HealthJson<'a> {
    status: &'a str,
    failing_streak: u32,
    log: Vec<HealthResultJson<'a>>,
}

/// One run of the health check.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HealthResultJson<'a> {
    start: String,
    end: String,
    exit_code: i32,
    output: &'a str,
}

/// Returns a container for the `rswarm` command. It has empty lists and maps where Docker has null, because the templates of the command
/// have no types by which they could print a null as one.
///
/// # Errors
/// The container has settings that Docker's JSON cannot have.
pub fn inspection(details: &ContainerDetails, version: Version) -> Result<Value, WireError> {
    let text = plain_text(details, None, version)?;
    let mut shown: Value = serde_json::from_str(&text).expect("the text was written as JSON");
    let fill = |value: Option<&mut Value>, empty: Value| {
        if let Some(value) = value.filter(|value| value.is_null()) {
            *value = empty;
        }
    };
    for list in NULL_IF_EMPTY {
        fill(shown.pointer_mut(list), Value::Array(Vec::new()));
    }
    fill(shown.pointer_mut("/Config/Volumes"), Map::new().into());
    let networks = shown["NetworkSettings"]["Networks"].as_object_mut();
    for (_, endpoint) in networks.into_iter().flatten() {
        fill(endpoint.get_mut("Aliases"), Value::Array(Vec::new()));
        fill(endpoint.get_mut("IPAMConfig"), Map::new().into());
    }
    Ok(shown)
}

/// Returns a container in the JSON of `docker inspect`; with `sizes`, also with its disk usage.
///
/// # Errors
/// The container has settings that Docker's JSON cannot have.
pub fn inspection_text(
    details: &ContainerDetails,
    sizes: Option<&Sizes>,
    version: Version,
) -> Result<String, WireError> {
    let text = plain_text(details, sizes, version)?;
    if !details
        .container
        .as_ref()
        .is_some_and(network_settings::is_of_swarm)
    {
        return Ok(text);
    }
    let mut shown: Value = serde_json::from_str(&text).expect("the text was written as JSON");
    use_words_of_swarm(&mut shown);
    Ok(shown.to_string())
}

/// Docker shows the settings of a container as its creator wrote them, and Swarm writes some in another way than `docker run`.
fn use_words_of_swarm(shown: &mut Value) {
    if shown["Config"]["Volumes"].is_null() {
        shown["Config"]["Volumes"] = Map::new().into();
    }
    let host = &mut shown["HostConfig"];
    host["Isolation"] = "default".into();
    for (name, value) in host.as_object_mut().into_iter().flatten() {
        let is_optional = name == "Devices" || name.starts_with("Blkio") || name.starts_with("Dns");
        if is_optional && value.as_array().is_some_and(Vec::is_empty) {
            *value = Value::Null;
        }
    }
    crate::docker_answer::clean("Mounts", &mut host["Mounts"], false);
    if let Some(fields) = host.as_object_mut() {
        fields.retain(|name, value| match name.as_str() {
            "Annotations" | "KernelMemory" | "KernelMemoryTCP" | "Mounts" | "Sysctls" | "Tmpfs" => {
                !is_zero(value)
            }
            "Init" => !value.is_null(),
            _ => true,
        });
    }
    for option in host["SecurityOpt"].as_array_mut().into_iter().flatten() {
        if option.as_str() == Some("no-new-privileges") {
            *option = "no-new-privileges=true".into();
        }
    }
}

fn plain_text(
    details: &ContainerDetails,
    sizes: Option<&Sizes>,
    version: Version,
) -> Result<String, WireError> {
    let mut container = (details.container.as_ref()).map_or_else(Cow::default, Cow::Borrowed);
    if container.endpoints.is_empty() && !details.endpoints.is_empty() {
        container.to_mut().endpoints.clone_from(&details.endpoints);
    }
    let settings = Shown::new(details, &container, network_settings::mode(&container))?;
    let argv = if details.argv.is_empty() {
        &container.command
    } else {
        &details.argv
    };
    let (path, args) = argv.split_first().map_or(("", &[][..]), |(p, a)| (p.as_str(), a));
    let image = if details.image_id.is_empty() {
        &container.image_id
    } else {
        &details.image_id
    };
    Ok(to_text(&InspectionJson {
        id: &container.id,
        created: time(container.created_at_ms),
        path,
        args,
        state: state(details, &container),
        image,
        resolv_conf_path: "",
        hostname_path: "",
        hosts_path: "",
        log_path: &details.log_path,
        name: format!("/{}", select::containers::shown_name(&container)),
        restart_count: details.restarts,
        driver: "overlay2",
        platform: "linux",
        mount_label: "",
        process_label: "",
        app_armor_profile: &details.apparmor_profile,
        exec_ids: Some(&details.execs[..]).filter(|all| !all.is_empty()),
        graph_driver: GraphDriverJson {
            name: "overlay2",
            data: image_spec::Empty {},
        },
        mounts: details.mounts.iter().map(mount).collect(),
        network_settings: network_settings::inspected(
            details,
            &container,
            settings.config.exposed_ports(),
            version,
        ),
        settings,
        size: sizes.map(|sizes| sizes.of(&container.id, image)),
    }))
}

fn state<'a>(details: &'a ContainerDetails, container: &'a Container) -> StateJson<'a> {
    let log = details.health_log.iter().map(|result| HealthResultJson {
        start: time(result.started_at_ms),
        end: time(result.ended_at_ms),
        exit_code: result.exit_code,
        output: &result.output,
    });
    StateJson {
        status: &container.state,
        running: is_running(container),
        paused: container.state == "paused",
        restarting: container.state == "restarting",
        oom_killed: details.oom_killed,
        dead: container.state == "dead",
        pid: container.pid,
        exit_code: container.exit_code.unwrap_or(0),
        error: &details.error,
        started_at: time(container.started_at_ms),
        finished_at: time(container.finished_at_ms),
        health: (!container.health.is_empty()).then(|| HealthJson {
            status: &container.health,
            failing_streak: details.failing_streak,
            log: log.collect(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::host::container_config::ImageDefaults;
    use proto::host::{ContainerConfig, Endpoint};
    use proto::types::{ContainerSpec, PortSpec, TaskSpec};
    use serde_json::json;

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

    #[test]
    fn the_api_shows_a_task_in_the_words_of_swarm() {
        let mut details = details(&[], &[], ImageDefaults::Entrypoint);
        details.container.as_mut().expect("it has a container").task = "t1".into();
        let text = inspection_text(&details, None, Version::MAX).expect("the configuration is valid");
        let shown: Value = serde_json::from_str(&text).expect("the text is JSON");
        for (field, expected) in [
            ("/Config/Volumes", json!({})),
            ("/HostConfig/Isolation", json!("default")),
            ("/HostConfig/Dns", Value::Null),
        ] {
            assert_eq!(shown.pointer(field), Some(&expected), "{field}");
        }
        for name in [
            "Annotations",
            "Init",
            "KernelMemory",
            "Mounts",
            "Sysctls",
            "Tmpfs",
        ] {
            assert_eq!(shown["HostConfig"].get(name), None, "{name}");
        }
    }

    #[test]
    fn the_api_has_null_where_the_command_has_an_empty_list() {
        let details = details(&[], &[], ImageDefaults::Entrypoint);
        let text = inspection_text(&details, None, Version::MAX).expect("the configuration is valid");
        let of_api: Value = serde_json::from_str(&text).expect("the text is JSON");
        let of_command = inspection(&details, Version::MAX).expect("the configuration is valid");
        for list in NULL_IF_EMPTY
            .into_iter()
            .chain(["/NetworkSettings/Networks/bridge/Aliases"])
        {
            assert_eq!(of_api.pointer(list), Some(&Value::Null), "{list}");
            assert_eq!(of_command.pointer(list), Some(&json!([])), "{list}");
        }
        // A key that two flattened structs write would make the text longer than its tree.
        assert_eq!(of_api.to_string().len(), text.len());
    }
}
