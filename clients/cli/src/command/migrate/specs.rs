//! Turns the JSON of a Swarm into specs, and names everything that gets lost on the way.

use std::sync::Arc;

use client::spec::{Names, SpecError};
use deploy::export::SwarmSpecs;
use model::object::{Meta, Network, StoredFile};
use model::spec::{FileSpec, HOST_NETWORK, MONITOR, NetworkSpec, PublishMode, ServiceSpec, without_effect};
use model::{ConfigId, NetworkId, SecretId};
use serde_json::{Value, json};

use super::dump::{SwarmDump, attachments, items, text};
use super::hosts;
use super::unsupported::{accepted_part, unknown_fields};
use crate::client::Fail;

/// The option in which Docker stores the number that it gave a network.
const VXLAN_ID: &str = "com.docker.network.driver.overlay.vxlanid_list";
/// Docker's network for containers that name none.
const BRIDGE: &str = "bridge";

/// The specs of a Swarm, and sentences about them.
#[derive(Debug, Default)]
pub(super) struct ReadSwarm {
    pub specs: SwarmSpecs,
    /// Settings that the specs lack.
    pub differences: Vec<String>,
    /// Values that Swarm chose, and that are other ones in the new cluster.
    pub new_values: Vec<String>,
}

/// Reads the objects in the order of their names.
pub(super) fn read(dump: &SwarmDump) -> Result<ReadSwarm, Fail> {
    if dump.services.is_empty() {
        return Err(Fail::new(
            "there is no service to write: `docker service ls` shows those of a Swarm, and saved input needs the output of `docker service inspect`",
        ));
    }
    let missing = dump.missing_networks().join(" ");
    if !missing.is_empty() {
        return Err(Fail::new(format!(
            "services use networks that are not in the input: add the output of `docker network inspect {missing}`"
        )));
    }
    let mut read = ReadSwarm::default();
    for network in by_name(dump.networks.values(), "/Name") {
        let is_predefined = [HOST_NETWORK, BRIDGE].contains(&text(&network["Name"]));
        if network["Scope"] == "swarm" && network["Ingress"] != true && !is_predefined {
            read.network(network.clone());
        }
    }
    for secret in by_name(dump.secrets.values(), "/Spec/Name") {
        let spec = read.file("secret", secret["Spec"].clone(), client::spec::secret);
        read.specs.secrets.extend(spec);
    }
    for config in by_name(dump.configs.values(), "/Spec/Name") {
        let spec = read.file("config", config["Spec"].clone(), client::spec::config);
        read.specs.configs.extend(spec);
    }
    for service in by_name(dump.services.values(), "/Spec/Name") {
        read.service(service, dump);
    }
    read.name_missing_objects();
    Ok(read)
}

fn by_name<'a>(all: impl Iterator<Item = &'a Value>, pointer: &str) -> Vec<&'a Value> {
    let mut all: Vec<&Value> = all.collect();
    all.sort_by_key(|json| json.pointer(pointer).map(text));
    all
}

impl ReadSwarm {
    /// Converts as much of an object as rswarm accepts. Returns the spec, and the JSON that it was made of.
    fn convert<T>(
        &mut self,
        kind: &str,
        json: &Value,
        convert: impl Fn(&Value) -> Result<T, SpecError>,
    ) -> Option<(T, Value)> {
        let mut refused = Vec::new();
        let part = accepted_part(json, &|part| convert(part).map(drop), &mut refused);
        let object = format!("{kind} {}", text(&json["Name"]));
        for why in refused {
            let what = if part.is_some() {
                "a setting"
            } else {
                "the whole object"
            };
            self.differences
                .push(format!("{object}: {what} is left out ({why})"));
        }
        part.and_then(|part| Some((convert(&part).ok()?, part)))
    }

    fn network(&mut self, mut json: Value) {
        let name = text(&json["Name"]).to_owned();
        if json["Driver"] != "overlay" {
            let driver = text(&json["Driver"]);
            self.differences.push(format!(
                "network {name}: services cannot use the driver {driver}, so this is an overlay network without its options and subnets"
            ));
            json = json!({"Name": name, "Driver": "overlay", "Labels": json["Labels"], "Internal": json["Internal"]});
        }
        // Every overlay network of a Swarm has IPv4, whatever a node without its tasks shows.
        json["EnableIPv4"] = Value::Null;
        let Some((mut spec, _)) = self.convert("network", &json, client::spec::network) else {
            return;
        };
        spec.driver.clear();
        spec.options.remove(VXLAN_ID);
        spec.options.retain(|option, _| {
            let reason = without_effect(option);
            let difference = |why| format!("network {name}: the option {option} is left out: {why}");
            self.differences.extend(reason.map(difference));
            reason.is_none()
        });
        // Docker does not tell whether a user chose a subnet. Those from the start of its pool would overlap with the ingress network.
        spec.subnets.retain(|subnet| {
            let is_automatic = matches!(subnet, ipnet::IpNet::V4(net) if net.prefix_len() == 24 && net.addr().octets()[..2] == [10, 0]);
            let sentence = || format!("network {name}: another subnet than {subnet}");
            self.new_values.extend(is_automatic.then(sentence));
            !is_automatic
        });
        spec.ranges
            .retain(|range| spec.subnets.iter().any(|subnet| subnet.contains(range)));
        self.specs.networks.push(spec);
    }

    fn file<T>(
        &mut self,
        kind: &str,
        mut json: Value,
        convert: fn(&Value) -> Result<T, SpecError>,
    ) -> Option<T> {
        let driver = json.get_mut("Driver").map(Value::take).unwrap_or_default();
        if let Some(driver) = driver["Name"].as_str().filter(|name| !name.is_empty()) {
            self.differences.push(format!(
                "{kind} {}: rswarm runs no plugins of Docker, so the value comes from a file instead of the driver {driver}",
                text(&json["Name"])
            ));
        }
        Some(self.convert(kind, &json, convert)?.0)
    }

    fn service(&mut self, service: &Value, dump: &SwarmDump) {
        let json = with_names(&service["Spec"], dump);
        let referenced = Referenced::of(&json);
        let convert = |json: &Value| client::spec::service(json, None, &referenced.names());
        let Some((mut spec, json)) = self.convert("service", &json, convert) else {
            return;
        };
        let name = spec.name.clone();
        for field in unknown_fields(&json, &client::docker::spec(&spec)) {
            self.differences.push(format!(
                "service {name}: rswarm does not know the setting {field}"
            ));
        }
        remove_defaults(&mut spec);
        for constraint in &mut spec.task.placement.constraints {
            match hosts::by_host_name(constraint, dump) {
                Some(Ok(new)) => {
                    self.new_values.push(format!(
                        "service {name}: the constraint `{new}` instead of `{constraint}`"
                    ));
                    *constraint = new;
                }
                Some(Err(why)) => self
                    .differences
                    .push(format!("service {name}: the constraint `{constraint}` {why}")),
                None => {}
            }
        }
        for port in items(&service["Endpoint"]["Ports"]) {
            let is_named = |p: &model::spec::PortSpec| {
                p.mode == PublishMode::Ingress && port["PublishedPort"] == p.published
            };
            if port["PublishMode"] != "host" && !spec.endpoint.ports.iter().any(is_named) {
                let (published, target) = (&port["PublishedPort"], &port["TargetPort"]);
                self.new_values.push(format!(
                    "service {name}: another published port than {published}; write \"{published}:{target}\" to keep it"
                ));
            }
        }
        self.specs.services.push(spec);
    }

    /// Names the objects that services use, and whose specs are not known. The files declare them as external.
    fn name_missing_objects(&mut self) {
        let mut missing = std::collections::BTreeSet::new();
        let known = &self.specs;
        for task in known.services.iter().map(|service| &service.task) {
            let networks = task.networks.iter().map(|n| ("network", &n.name));
            missing.extend(networks.filter(|(_, name)| known.networks.iter().all(|n| n.name != **name)));
            let secrets = task.container.secrets.iter().map(|s| ("secret", &s.name));
            missing.extend(secrets.filter(|(_, name)| known.secrets.iter().all(|s| s.name != **name)));
            let configs = task.container.configs.iter().map(|c| ("config", &c.name));
            missing.extend(configs.filter(|(_, name)| known.configs.iter().all(|c| c.name != **name)));
        }
        self.differences.extend(missing.into_iter().map(|(kind, name)| {
            format!("{kind} {name}: it is not in the input: add the output of `docker {kind} inspect {name}`, or create it yourself")
        }));
    }
}

/// Removes the values that Docker shows whether or not a user chose them. In a file, rswarm would take them for choices.
fn remove_defaults(spec: &mut ServiceSpec) {
    for config in [&mut spec.update, &mut spec.rollback] {
        config.monitor = config.monitor.filter(|time| *time != MONITOR && !time.is_zero());
        config.is_stop_first_explicit = false;
    }
    spec.task.force_update = 0;
    spec.task.container.init = spec.task.container.init.filter(|init| *init);
}

/// The spec of a service with names instead of Docker's ids. The network `bridge` is the same as no network.
fn with_names(spec: &Value, dump: &SwarmDump) -> Value {
    let mut networks = Vec::new();
    for joined in items(attachments(spec))
        .iter()
        .filter(|joined| joined.is_object())
    {
        let name = dump.network_name(text(&joined["Target"]));
        networks.extend(
            (name != Some(BRIDGE)).then(|| client::docker::with(joined.clone(), [("Target", name.into())])),
        );
    }
    let mut spec = spec.clone();
    spec["Networks"] = Value::Null;
    if let Some(template) = spec["TaskTemplate"].as_object_mut() {
        template.insert("Networks".into(), networks.into());
    }
    for (list, id) in [("Secrets", "SecretID"), ("Configs", "ConfigID")] {
        let list = spec.pointer_mut(&format!("/TaskTemplate/ContainerSpec/{list}"));
        for reference in list.and_then(Value::as_array_mut).into_iter().flatten() {
            reference.get_mut(id).map(Value::take);
        }
    }
    spec
}

/// Objects with the names that a service refers to, and with the id `NIL` as in the spec of a stack.
struct Referenced {
    networks: Vec<Arc<Network>>,
    secrets: Vec<Arc<StoredFile<SecretId, true>>>,
    configs: Vec<Arc<StoredFile<ConfigId, false>>>,
}

impl Referenced {
    fn of(spec: &Value) -> Self {
        fn file<Id, const IS_SECRET: bool>(id: Id, name: &Value) -> Arc<StoredFile<Id, IS_SECRET>> {
            Arc::new(StoredFile {
                is_earlier: false,
                id,
                meta: Meta::default(),
                owner: None,
                spec: Arc::new(FileSpec {
                    name: text(name).into(),
                    ..FileSpec::default()
                }),
            })
        }
        let network = |joined: &Value| Network {
            id: NetworkId::NIL,
            meta: Meta::default(),
            owner: None,
            spec: NetworkSpec {
                name: text(&joined["Target"]).into(),
                ..NetworkSpec::default()
            },
            subnets: Vec::new(),
            vni: 0,
        };
        let container = &spec["TaskTemplate"]["ContainerSpec"];
        Self {
            networks: items(attachments(spec))
                .iter()
                .map(network)
                .map(Arc::new)
                .collect(),
            secrets: items(&container["Secrets"])
                .iter()
                .map(|s| file(SecretId::NIL, &s["SecretName"]))
                .collect(),
            configs: items(&container["Configs"])
                .iter()
                .map(|c| file(ConfigId::NIL, &c["ConfigName"]))
                .collect(),
        }
    }

    fn names(&self) -> Names<'_> {
        Names {
            networks: &self.networks,
            secrets: &self.secrets,
            configs: &self.configs,
        }
    }
}
