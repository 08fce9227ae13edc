//! The networks, volumes, secrets and configs at the top level of a stack file, and their keys.

use model::spec::{FileSpec, NetworkSpec, StackSpec};

use super::mapping::{YamlMapping, labels, pairs};

/// Key of the network that needs no declaration.
pub(super) const DEFAULT_NETWORK: &str = "default";

/// The folder with the values of secrets, relative to the stack file.
pub const SECRETS_FOLDER: &str = "secrets";

/// The file with the value of a secret, relative to the stack file.
pub fn secret_path(name: &str) -> String {
    format!("{SECRETS_FOLDER}/{}", plain(name))
}

/// The file with the content of a config, relative to the stack file.
pub fn config_path(name: &str) -> String {
    format!("configs/{}", plain(name))
}

/// A name as a key or file name. Names of volumes may contain templates, and saved specs may contain anything.
fn plain(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    let words = name
        .split(|c| !is_plain(c))
        .map(|word| word.trim_matches(['.', '-']));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    if words.is_empty() {
        return "unnamed".into();
    }
    words.join("-")
}

/// An object in one of the top-level mappings.
struct Declared {
    section: &'static str,
    key: String,
    name: String,
    /// Absent: the object is external.
    settings: Option<YamlMapping>,
}

/// The objects to which the services of a stack refer.
pub(super) struct Declarations<'a> {
    stack: &'a StackSpec,
    all: Vec<Declared>,
}

impl<'a> Declarations<'a> {
    pub(super) fn new(stack: &'a StackSpec) -> Self {
        let all = Vec::new();
        Self { stack, all }
    }

    /// Declares a network, and returns its key.
    pub(super) fn network(&mut self, name: &str) -> String {
        let own = self.stack.networks.iter().find(|n| n.name == name);
        self.declare("networks", name, own.map(network))
    }

    /// Declares a secret, and returns its key.
    pub(super) fn secret(&mut self, name: &str) -> String {
        let own = self.stack.secrets.iter().find(|s| s.name == name);
        self.declare("secrets", name, own.map(|s| file(s, secret_path(name))))
    }

    /// Declares a config, and returns its key.
    pub(super) fn config(&mut self, name: &str) -> String {
        let own = self.stack.configs.iter().find(|c| c.name == name);
        self.declare("configs", name, own.map(|c| file(c, config_path(name))))
    }

    /// Declares an object, which is external if it has no settings, and returns its key. Mounts can give one volume
    /// different settings, so a name can get several keys.
    pub(super) fn declare(
        &mut self,
        section: &'static str,
        name: &str,
        settings: Option<YamlMapping>,
    ) -> String {
        let others = || self.all.iter().filter(|d| d.section == section);
        if let Some(same) = others().find(|d| d.name == name && d.settings == settings) {
            return same.key.clone();
        }
        let first = plain(self.default_key(name, settings.is_some()).unwrap_or(name));
        let (mut key, mut number) = (first.clone(), 1);
        while others().any(|d| d.key == key) {
            number += 1;
            key = format!("{first}-{number}");
        }
        self.all.push(Declared {
            section,
            key: key.clone(),
            name: name.to_owned(),
            settings,
        });
        key
    }

    /// The key with which an object gets this name without the setting `name`.
    fn default_key<'n>(&self, name: &'n str, is_own: bool) -> Option<&'n str> {
        if !is_own {
            return Some(name);
        }
        name.strip_prefix(&self.stack.namespace)?.strip_prefix('_')
    }

    /// Adds the top-level keys to a file.
    pub(super) fn add_to(&self, mut file: YamlMapping) -> YamlMapping {
        for section in ["networks", "volumes", "secrets", "configs"] {
            let mut entries = YamlMapping::default();
            for object in self.all.iter().filter(|d| d.section == section) {
                let default_key = self.default_key(&object.name, object.settings.is_some());
                let name = (default_key != Some(&object.key)).then_some(object.name.as_str());
                let external = || YamlMapping::default().with("external", true);
                let settings = object.settings.clone().unwrap_or_else(external);
                let entry = YamlMapping::default().maybe("name", name).and(settings);
                if !(entry.is_empty() && section == "networks" && object.key == DEFAULT_NETWORK) {
                    entries = entries.always(&object.key, entry);
                }
            }
            file = file.with(section, entries);
        }
        file
    }
}

fn network(spec: &NetworkSpec) -> YamlMapping {
    let pools = (spec.subnets.iter()).map(|subnet| {
        let range = spec.ranges.iter().find(|range| subnet.contains(*range));
        YamlMapping::default()
            .with("subnet", subnet.to_string())
            .maybe("ip_range", range.map(ToString::to_string))
    });
    YamlMapping::default()
        .with("driver", spec.driver.as_str())
        .with("driver_opts", pairs(&spec.options))
        .with("internal", spec.internal)
        .with("attachable", spec.attachable)
        .with("enable_ipv6", spec.ipv6)
        .with(
            "ipam",
            YamlMapping::default().with("config", pools.collect::<Vec<_>>()),
        )
        .with("labels", labels(&spec.labels))
}

fn file<const IS_SECRET: bool>(spec: &FileSpec<IS_SECRET>, path: String) -> YamlMapping {
    YamlMapping::default()
        .with("file", path)
        .maybe("template_driver", spec.is_template.then_some("golang"))
        .with("labels", labels(&spec.labels))
}
