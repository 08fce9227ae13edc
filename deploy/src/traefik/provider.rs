//! Finds the providers that read labels. Each one has its own labels, and its own names for routers and middlewares.

use std::collections::{BTreeMap, BTreeSet};

use super::setting::{Remark, TraefikSetting, is_among};
use crate::node::{YamlEntry, YamlNode};

/// The two sets of labels that a service has.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum LabelPlace {
    Containers,
    Deploy,
}

/// The key of a label without `traefik.`; `None` for the labels of others.
pub(super) fn own_key(key: &str) -> Option<&str> {
    let (first, rest) = key.split_once('.')?;
    first.eq_ignore_ascii_case("traefik").then_some(rest)
}

impl LabelPlace {
    pub(super) const BOTH: [Self; 2] = [Self::Containers, Self::Deploy];

    pub(super) fn key(self) -> &'static str {
        match self {
            Self::Containers => "labels",
            Self::Deploy => "deploy.labels",
        }
    }

    pub(super) fn entries(self, service: &YamlNode) -> &[YamlEntry] {
        let node = match self {
            Self::Containers => Some(service),
            Self::Deploy => service.get("deploy"),
        };
        node.map(|node| node.entries_of("labels")).unwrap_or_default()
    }

    /// The labels of Traefik. Names that differ only in case are one name here, with the spelling that sorts first.
    pub(super) fn settings(self, service: &YamlEntry) -> Vec<TraefikSetting> {
        let mut all = Vec::new();
        for entry in self.entries(&service.node) {
            let path = format!("services.{}.{}.{}", service.key, self.key(), entry.key);
            let value = entry.node.scalar().unwrap_or_default();
            all.extend(own_key(&entry.key).map(|key| TraefikSetting::new(key, value, entry.at, path)));
        }
        let mut sorted: Vec<&mut TraefikSetting> = all.iter_mut().collect();
        sorted.sort_by(|a, b| a.path.cmp(&b.path));
        let mut names: BTreeMap<String, String> = BTreeMap::new();
        for label in sorted {
            let group = Vec::from_iter(label.key.split('.').take(3)).join(".");
            let first = names.entry(group).or_insert_with(|| label.name.clone());
            label.name.clone_from(first);
        }
        all
    }

    /// The labels of Traefik that the other place does not repeat.
    pub(super) fn exclusive_settings(self, service: &YamlEntry) -> Vec<TraefikSetting> {
        let others = Self::BOTH.into_iter().filter(|other| *other != self);
        let repeated: BTreeSet<(String, String)> = others
            .flat_map(|other| other.settings(service))
            .map(|label| (label.key, label.value))
            .collect();
        let mut all = self.settings(service);
        all.retain(|label| !repeated.contains(&(label.key.clone(), label.value.clone())));
        all
    }
}

/// A source of dynamic configuration.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct TraefikProvider {
    name: &'static str,
    /// The provider whose names need no suffix. Logins and secrets are named after middlewares.
    main: &'static str,
}

impl TraefikProvider {
    /// The unique name of a group that this provider defines.
    pub(super) fn qualify(self, name: &str) -> String {
        self.resolve(&format!("{name}@{}", self.name))
    }

    /// The unique name of the group that a reference means.
    pub(super) fn resolve(self, reference: &str) -> String {
        match reference.split_once('@').unwrap_or((reference, self.name)) {
            (name, provider) if provider == self.main => name.to_owned(),
            (name, provider) => format!("{name}@{provider}"),
        }
    }

    /// Whether a static option of a provider of labels belongs to this one.
    pub(super) fn has(self, option: &TraefikSetting) -> bool {
        option.key.starts_with("providers.swarm") == (self.name == "swarm")
    }
}

/// The name of the provider that reads each place.
#[derive(Clone, Copy, Default)]
pub(super) struct LabelProviders {
    containers: Option<&'static str>,
    deploy: Option<&'static str>,
}

impl LabelProviders {
    /// The providers that static settings turn on, if there are any.
    pub(super) fn configured(statics: &[TraefikSetting]) -> Option<Self> {
        let is_on = |section: &str| match statics.iter().rfind(|one| one.key == section) {
            Some(switch) => switch.is_on().unwrap_or(false),
            None => statics.iter().any(|one| one.key.starts_with(section)),
        };
        let docker = (is_on("providers.docker") || is_on("docker")).then_some("docker");
        let swarm = is_on("providers.swarm").then_some("swarm");
        let mode = statics
            .iter()
            .rfind(|one| is_among(&one.key, "providers.docker.swarmmode docker.swarmmode"));
        let (containers, deploy) = match mode.map(TraefikSetting::is_true) {
            None | Some(Ok(false)) => (docker, swarm),
            Some(Ok(true)) => (None, docker.or(swarm)),
            Some(Err(_)) => return None,
        };
        containers
            .or(deploy)
            .is_some()
            .then_some(Self { containers, deploy })
    }

    /// The providers for which the labels seem to be written, and a doubt if the labels disagree.
    pub(super) fn guessed(services: &[&YamlEntry], dynamics: &[TraefikSetting]) -> (Self, Option<Remark>) {
        let [of_containers, of_deploy] = LabelPlace::BOTH.map(|place| {
            let mut all = services
                .iter()
                .flat_map(|service| place.exclusive_settings(service));
            all.find(|label| is_among(label.section(), "http tcp frontend"))
        });
        let names_swarm = services
            .iter()
            .flat_map(|service| LabelPlace::Deploy.settings(service))
            .chain(dynamics.iter().cloned())
            .any(|setting| setting.value.contains("@swarm"));
        let (containers, deploy) = match (&of_containers, &of_deploy) {
            (Some(_), Some(_)) => (Some("docker"), Some("swarm")),
            (None, _) if names_swarm => (None, Some("swarm")),
            // Before version 3, the provider for a swarm also has this name.
            (None, Some(_)) => (None, Some("docker")),
            (_, None) => (Some("docker"), None),
        };
        let why = "these files have both labels and deploy.labels, and Traefik may read only one kind: name its stack file with --traefik-config";
        let doubt = of_deploy.and(of_containers).map(|label| label.remark(why));
        (Self { containers, deploy }, doubt)
    }

    pub(super) fn named(self, name: &'static str) -> TraefikProvider {
        let main = self.containers.or(self.deploy).unwrap_or("docker");
        TraefikProvider { name, main }
    }

    pub(super) fn reader(self, place: LabelPlace) -> Option<TraefikProvider> {
        let name = match place {
            LabelPlace::Containers => self.containers,
            LabelPlace::Deploy => self.deploy,
        };
        name.map(|name| self.named(name))
    }
}
