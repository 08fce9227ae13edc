//! Task templates: placement, restarts, networks and logs.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use model::NetworkId;
use model::spec::{
    Companion, CompanionRole, Dependency, DependencyCondition, HOST_NETWORK, NO_NETWORK, NetworkAttachment,
    OnDisconnect, Placement, Platform, RestartCondition, RestartPolicy, TaskSpec,
};
use serde::{Deserialize, Serialize};

use super::choice::{choice, word};
use super::container::{self, ContainerSpecJson};
use super::decode::{Anything, Extension, Kept};
use super::form::{Form, forms, is_default, nanoseconds};
use super::mount::DriverJson;
use super::resources::{self, ResourceRequirementsJson};
use super::{Names, SpecError, refuse};
use select::networks::predefined_id;

const CONDITIONS: [(&str, RestartCondition); 3] = [
    ("any", RestartCondition::Any),
    ("on-failure", RestartCondition::OnFailure),
    ("none", RestartCondition::None),
];

const ROLES: [(&str, CompanionRole); 4] = [
    ("sidecar", CompanionRole::Sidecar),
    ("init", CompanionRole::Init),
    ("early", CompanionRole::Early),
    ("late", CompanionRole::Late),
];

forms! {
    struct TaskSpecJson for TaskSpec {
        container_spec: Option<ContainerSpecJson>,
        plugin_spec: Option<Anything>,
        network_attachment_spec: Option<Anything>,
        #[serde(skip_serializing)]
        runtime: String,
        resources: ResourceRequirementsJson,
        restart_policy: RestartPolicyJson,
        placement: PlacementJson,
        pub(super) networks: Vec<NetworkAttachmentConfigJson>,
        #[serde(skip_serializing_if = "is_default")]
        log_driver: DriverJson => log,
        force_update: u64 => force_update,
        priority: Kept<u32> => priority,
        available_at_start: Kept<bool> => available_at_start,
        depends_on: Option<Vec<DependencyJson>>,
        on_disconnect: Option<OnDisconnectJson>,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        main_container: Kept<String> => container_name,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        share_processes: Kept<bool> => share_processes,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        user_namespace: Kept<bool> => own_users,
        #[serde(skip_serializing_if = "Option::is_none")]
        companions: Option<Vec<CompanionJson>>,
    }

    struct CompanionJson {
        name: String,
        role: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        own_restart: Option<String>,
        container_spec: ContainerSpecJson,
        resources: ResourceRequirementsJson,
    }

    struct RestartPolicyJson for RestartPolicy {
        condition: String,
        delay: Kept<u64> => delay,
        max_attempts: u64 => max_attempts,
        window: u64 => window,
        max_delay: Kept<u64> => max_delay,
        reset_after: Kept<u64> => reset_after,
    }

    struct PlacementJson for Placement {
        constraints: Vec<String> => constraints,
        preferences: Vec<PlacementPreferenceJson>,
        max_replicas: u32 => max_replicas_per_node,
        platforms: Vec<PlatformJson> => platforms,
        strategy: Option<String>,
        affinity: Kept<Vec<String>> => affinity,
    }

    struct PlacementPreferenceJson {
        spread: Option<SpreadOverJson>,
    }

    struct SpreadOverJson {
        spread_descriptor: String,
    }

    struct PlatformJson for Platform {
        architecture: String => arch,
        os as "OS": String => os,
    }

    /// The membership in a network.
    struct NetworkAttachmentConfigJson {
        target: String,
        aliases: Option<Vec<String>>,
        #[serde(skip_serializing)]
        driver_opts: BTreeMap<String, String>,
        #[serde(skip_serializing_if = "Extension::is_absent")]
        address: Extension<String>,
        #[serde(skip_serializing_if = "Extension::is_absent")]
        address6: Extension<String>,
    }

    struct DependencyJson {
        service: String,
        condition: String,
        required: Option<bool>,
        #[serde(skip_serializing_if = "is_default")]
        restart: bool,
    }
}

#[derive(Deserialize, Serialize)]
enum OnDisconnectJson {
    #[serde(rename = "keep")]
    Keep,
    StopAfter(u64),
}

pub(crate) fn shown(task: &TaskSpec) -> TaskSpecJson {
    let spread = |label: &String| PlacementPreferenceJson {
        spread: Some(SpreadOverJson {
            spread_descriptor: label.clone(),
        }),
    };
    let dependency = |d: &Dependency| DependencyJson {
        service: d.service.clone(),
        condition: d.condition.as_str().into(),
        required: Some(!d.optional),
        restart: d.restart,
    };
    let companion = |c: &Companion| CompanionJson {
        name: c.name.clone(),
        role: c.role.as_str().into(),
        own_restart: c.own_restart.map(|own| own.as_str().into()),
        container_spec: container::shown(&c.container),
        resources: resources::shown(&c.resources),
    };
    let mut resources = resources::shown(&task.resources);
    resources.memory_swappiness = task.container.options.memory_swappiness.map(Into::into);
    TaskSpecJson {
        container_spec: Some(container::shown(&task.container)),
        resources,
        restart_policy: RestartPolicyJson {
            condition: word(task.restart.condition, &CONDITIONS).into(),
            ..Form::of(&task.restart)
        },
        placement: PlacementJson {
            preferences: task.placement.spread.iter().map(spread).collect(),
            strategy: Some(task.placement.strategy.as_str().into()),
            ..Form::of(&task.placement)
        },
        networks: shown_networks(task),
        companions: (!task.companions.is_empty()).then(|| task.companions.iter().map(companion).collect()),
        depends_on: Some(task.depends_on.iter().map(dependency).collect()),
        on_disconnect: Some(match task.on_disconnect {
            OnDisconnect::Keep => OnDisconnectJson::Keep,
            OnDisconnect::StopAfter(after) => OnDisconnectJson::StopAfter(nanoseconds(after)),
        }),
        ..Form::of(task)
    }
}

/// The networks of a task. The networks `host` and `none` have a name but no id.
fn shown_networks(task: &TaskSpec) -> Vec<NetworkAttachmentConfigJson> {
    let predefined = task
        .predefined_networks()
        .map(|name| NetworkAttachmentConfigJson {
            target: name.into(),
            ..Default::default()
        });
    let joined = task.networks.iter().map(|n| NetworkAttachmentConfigJson {
        target: n.network.to_string(),
        aliases: Some(n.aliases.clone()),
        driver_opts: BTreeMap::new(),
        address: n.address.map(|a| a.to_string()).into(),
        address6: n.address6.map(|a| a.to_string()).into(),
    });
    predefined.chain(joined).collect()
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
    let tied = json.onto(old.clone());
    let container = json.container_spec.ok_or_else(|| {
        SpecError::Invalid("TaskTemplate.ContainerSpec is missing: a service needs an image".into())
    })?;
    let mut wanted = json.networks;
    let host_network = take_predefined(&mut wanted, HOST_NETWORK);
    let no_network = take_predefined(&mut wanted, NO_NETWORK);
    let networks = networks(wanted, &old.networks, names)?;
    let mut container = container::container(container, &old.container, names)?;
    if let Some(given) = json.resources.memory_swappiness {
        container.options.memory_swappiness = resources::swappiness(given)?;
    }
    Ok(TaskSpec {
        container,
        companions: match json.companions {
            Some(list) => list
                .into_iter()
                .map(|json| companion(json, old, names))
                .collect::<Result<_, _>>()?,
            None => old.companions.clone(),
        },
        resources: resources::resources(json.resources, &old.resources)?,
        restart: restart(&json.restart_policy, &old.restart, is_job)?,
        placement: placement(json.placement, &old.placement)?,
        networks,
        host_network,
        no_network,
        depends_on: match json.depends_on {
            Some(list) => list.into_iter().map(dependency).collect::<Result<_, _>>()?,
            None => old.depends_on.clone(),
        },
        on_disconnect: match json.on_disconnect {
            Some(OnDisconnectJson::Keep) => OnDisconnect::Keep,
            Some(OnDisconnectJson::StopAfter(after)) => OnDisconnect::StopAfter(Duration::from_nanos(after)),
            None => old.on_disconnect,
        },
        ..tied
    })
}

fn companion(json: CompanionJson, old: &TaskSpec, names: &Names<'_>) -> Result<Companion, SpecError> {
    let new = Companion::default();
    let old = old
        .companions
        .iter()
        .find(|c| c.name == json.name)
        .unwrap_or(&new);
    Ok(Companion {
        name: json.name,
        role: choice("Companions.Role", &json.role, &ROLES)?,
        own_restart: json
            .own_restart
            .map(|own| choice("Companions.OwnRestart", &own, &CONDITIONS))
            .transpose()?,
        container: container::container(json.container_spec, &old.container, names)?,
        resources: resources::resources(json.resources, &old.resources)?,
    })
}

fn restart(json: &RestartPolicyJson, old: &RestartPolicy, is_job: bool) -> Result<RestartPolicy, SpecError> {
    let mut conditions = CONDITIONS;
    if is_job {
        // The first one is the default. A job that ended well is complete.
        conditions.swap(0, 1);
    }
    Ok(json.onto(RestartPolicy {
        condition: choice("RestartPolicy.Condition", &json.condition, &conditions)?,
        delay: RestartPolicy::default().delay,
        ..old.clone()
    }))
}

fn placement(json: PlacementJson, old: &Placement) -> Result<Placement, SpecError> {
    let mut placement = json.onto(old.clone());
    let spread = json.preferences.into_iter().filter_map(|p| p.spread);
    placement.spread = spread.map(|s| s.spread_descriptor).collect();
    if let Some(word) = json.strategy {
        placement.strategy = word.parse()?;
    }
    Ok(placement)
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
restart: json.restart,
})
}

/// Removes the network `host` or `none` from a list. Returns whether it was there.
fn take_predefined(list: &mut Vec<NetworkAttachmentConfigJson>, name: &str) -> bool {
    let before = list.len();
    // An entry with options stays, and is refused.
    list.retain(|n| !(n.driver_opts.is_empty() && (n.target == name || n.target == predefined_id(name))));
    list.len() < before
}

/// The networks of a task.
fn networks(
    list: Vec<NetworkAttachmentConfigJson>,
    old: &[NetworkAttachment],
    names: &Names<'_>,
) -> Result<Vec<NetworkAttachment>, SpecError> {
    let mut all = Vec::new();
    for json in list {
        refuse(
            !json.driver_opts.is_empty(),
            &format!("DriverOpts for the network {}", json.target),
            "set options when you create the network",
        )?;
        match json.target.as_str() {
            // The manager refuses this name and explains what to use instead.
            "bridge" => all.push(NetworkAttachment {
                network: NetworkId::NIL,
                name: json.target,
                encrypted: false,
                aliases: json.aliases.unwrap_or_default(),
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
                    aliases: json.aliases.unwrap_or_default(),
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
    Ok(all)
}

fn address<A: FromStr>(network: &str, text: &str) -> Result<A, SpecError> {
    text.parse().map_err(|_| {
        SpecError::Invalid(format!(
            "\"{text}\" is not an address for the network {network}: write one such as 10.0.1.9 in Address, or one such as fd00::9 in Address6"
        ))
    })
}
