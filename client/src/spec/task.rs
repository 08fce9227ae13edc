//! Task templates: placement, restarts, networks and logs.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use model::NetworkId;
use model::spec::{
    Dependency, DependencyCondition, HOST_NETWORK, LogDriver, NetworkAttachment, OnDisconnect, Placement,
    Platform, RestartCondition, RestartPolicy, TaskSpec,
};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::choice::choice;
use super::container::{self, ContainerSpecJson};
use super::decode::Extension;
use super::mount::DriverJson;
use super::resources::{self, ResourceRequirementsJson};
use super::{Names, SpecError, refuse};
use crate::predefined::predefined_id;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct TaskSpecJson {
    container_spec: Option<ContainerSpecJson>,
    plugin_spec: Option<IgnoredAny>,
    network_attachment_spec: Option<IgnoredAny>,
    runtime: String,
    resources: ResourceRequirementsJson,
    restart_policy: RestartPolicyJson,
    placement: PlacementJson,
    pub(super) networks: Vec<NetworkAttachmentConfigJson>,
    log_driver: DriverJson,
    force_update: u64,
    priority: Option<u32>,
    depends_on: Option<Vec<DependencyJson>>,
    on_disconnect: Option<OnDisconnectJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RestartPolicyJson {
    condition: String,
    delay: Option<u64>,
    max_attempts: u64,
    window: u64,
    max_delay: Option<u64>,
    reset_after: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PlacementJson {
    constraints: Vec<String>,
    preferences: Vec<PlacementPreferenceJson>,
    max_replicas: u32,
    platforms: Vec<PlatformJson>,
    strategy: Option<String>,
    affinity: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PlacementPreferenceJson {
    spread: Option<SpreadOverJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SpreadOverJson {
    spread_descriptor: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PlatformJson {
    architecture: String,
    os: String,
}

/// The membership in a network.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NetworkAttachmentConfigJson {
    target: String,
    aliases: Vec<String>,
    driver_opts: BTreeMap<String, String>,
    address: Extension<String>,
    address6: Extension<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DependencyJson {
    service: String,
    condition: String,
    required: Option<bool>,
}

#[derive(Deserialize)]
enum OnDisconnectJson {
    #[serde(rename = "keep")]
    Keep,
    StopAfter(u64),
}

pub(super) fn task(
    json: TaskSpecJson,
    old: &TaskSpec,
    is_job: bool,
    names: &Names<'_>,
) -> Result<TaskSpec, SpecError> {
    let is_plugin = json.plugin_spec.is_some() || json.runtime.eq_ignore_ascii_case("plugin");
    let is_attachment = json.network_attachment_spec.is_some();
    refuse(
        is_plugin,
        "TaskTemplate.PluginSpec",
        "the cluster runs containers only",
    )?;
    refuse(
        is_attachment,
        "TaskTemplate.NetworkAttachmentSpec",
        "the cluster runs containers only",
    )?;
    choice("TaskTemplate.Runtime", &json.runtime, &[("container", ())])?;
    let container = json.container_spec.ok_or_else(|| {
        SpecError::Invalid("TaskTemplate.ContainerSpec is missing: a service needs an image".into())
    })?;
    let (networks, host_network) = networks(json.networks, &old.networks, names)?;
    Ok(TaskSpec {
        container: container::container(container, &old.container, names)?,
        resources: resources::resources(json.resources, &old.resources)?,
        restart: restart(&json.restart_policy, &old.restart, is_job)?,
        placement: placement(json.placement, &old.placement)?,
        networks,
        host_network,
        log: LogDriver {
            name: json.log_driver.name,
            options: json.log_driver.options,
        },
        force_update: json.force_update,
        priority: json.priority.unwrap_or(old.priority),
        depends_on: match json.depends_on {
            Some(list) => list.into_iter().map(dependency).collect::<Result<_, _>>()?,
            None => old.depends_on.clone(),
        },
        on_disconnect: match json.on_disconnect {
            Some(OnDisconnectJson::Keep) => OnDisconnect::Keep,
            Some(OnDisconnectJson::StopAfter(after)) => OnDisconnect::StopAfter(Duration::from_nanos(after)),
            None => old.on_disconnect,
        },
    })
}

fn restart(json: &RestartPolicyJson, old: &RestartPolicy, is_job: bool) -> Result<RestartPolicy, SpecError> {
    let mut conditions = [
        ("any", RestartCondition::Any),
        ("on-failure", RestartCondition::OnFailure),
        ("none", RestartCondition::None),
    ];
    if is_job {
        // The first one is the default. A job that ended well is complete.
        conditions.swap(0, 1);
    }
    let default = RestartPolicy::default();
    Ok(RestartPolicy {
        condition: choice("RestartPolicy.Condition", &json.condition, &conditions)?,
        delay: json.delay.map_or(default.delay, Duration::from_nanos),
        max_attempts: json.max_attempts,
        window: Duration::from_nanos(json.window),
        max_delay: json.max_delay.map_or(old.max_delay, Duration::from_nanos),
        reset_after: json.reset_after.map_or(old.reset_after, Duration::from_nanos),
    })
}

fn placement(json: PlacementJson, old: &Placement) -> Result<Placement, SpecError> {
    let spread = json.preferences.into_iter().filter_map(|p| p.spread);
    let platform = |p: PlatformJson| Platform {
        os: p.os,
        arch: p.architecture,
    };
    Ok(Placement {
        constraints: json.constraints,
        spread: spread.map(|s| s.spread_descriptor).collect(),
        max_replicas_per_node: json.max_replicas,
        platforms: json.platforms.into_iter().map(platform).collect(),
        strategy: match json.strategy {
            Some(word) => word.parse().map_err(SpecError::Invalid)?,
            None => old.strategy,
        },
        affinity: json.affinity.unwrap_or_else(|| old.affinity.clone()),
    })
}

fn dependency(json: DependencyJson) -> Result<Dependency, SpecError> {
    let condition = match json.condition.as_str() {
        "" => Some(DependencyCondition::default()),
        word => DependencyCondition::parse(word),
    };
    Ok(Dependency {
        condition: condition.ok_or_else(|| {
            SpecError::Invalid(format!(
                "the condition \"{}\" of the dependency on {} is not valid: use started, healthy or completed",
                json.condition, json.service
            ))
        })?,
        service: json.service,
        optional: json.required == Some(false),
    })
}

/// The networks of a task, and whether it uses the network of its node.
fn networks(
    list: Vec<NetworkAttachmentConfigJson>,
    old: &[NetworkAttachment],
    names: &Names<'_>,
) -> Result<(Vec<NetworkAttachment>, bool), SpecError> {
    let (mut all, mut host) = (Vec::new(), false);
    for json in list {
        refuse(
            !json.driver_opts.is_empty(),
            &format!("DriverOpts for the network {}", json.target),
            "set options when you create the network",
        )?;
        match json.target.as_str() {
            target if target == HOST_NETWORK || target == predefined_id(HOST_NETWORK) => host = true,
            // The manager refuses these names and explains what to use instead.
            "bridge" | "none" => all.push(NetworkAttachment {
                network: NetworkId::NIL,
                name: json.target,
                encrypted: false,
                aliases: json.aliases,
                address: None,
                address6: None,
            }),
            reference => {
                let network = names.network(reference)?;
                let stored = old.iter().find(|a| a.network == network.id);
                let name = &network.spec.name;
                all.push(NetworkAttachment {
                    network: network.id,
                    name: name.clone(),
                    encrypted: network.spec.encrypted() != Ok(false),
                    aliases: json.aliases,
                    address: json
                        .address
                        .or(stored.and_then(|a| a.address), |text| address(name, &text))?,
                    address6: json
                        .address6
                        .or(stored.and_then(|a| a.address6), |text| address(name, &text))?,
                });
            }
        }
    }
    Ok((all, host))
}

fn address<A: FromStr>(network: &str, text: &str) -> Result<A, SpecError> {
    text.parse().map_err(|_| {
        SpecError::Invalid(format!(
            "\"{text}\" is not an address for the network {network}: write one such as 10.0.1.9 in Address, or one such as fd00::9 in Address6"
        ))
    })
}
