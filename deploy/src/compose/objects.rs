//! Networks, volumes, secrets and configs at the top level of a file.

use std::collections::BTreeMap;

use model::spec::Labels;

use super::lookup::{entries, flag, items, pairs, parsed, positioned, text};
use crate::node::{Position, Positioned, YamlEntry, YamlNode, YamlValue};
use crate::schema::{DATA, EXTERNAL, IPAM, KeyRef, NETWORK, POOL, VOLUME};

/// The identity of a network, volume, secret or config.
#[derive(Debug)]
pub(crate) struct ComposeObject {
    /// Key of the object, by which services refer to it.
    pub key: String,
    pub at: Position,
    /// Name in the cluster, if the file sets one.
    pub name: Option<String>,
    /// Whether the object exists already, outside the stack.
    pub external: bool,
}

impl ComposeObject {
    fn read(entry: &YamlEntry, name: KeyRef, external: KeyRef) -> Self {
        let external = entry.node.get(external);
        // The old form of `external` is a mapping with the name.
        let old_name = external.and_then(|external| external.get(EXTERNAL.name)?.scalar());
        let name = entry.node.get(name).and_then(YamlNode::scalar);
        Self {
            key: entry.key.clone(),
            at: entry.at,
            name: old_name
                .or(name.filter(|name| !name.is_empty()))
                .map(str::to_owned),
            external: external.is_some_and(|external| external.value != YamlValue::Bool(false)),
        }
    }
}

/// A network.
#[derive(Debug)]
pub(crate) struct ComposeNetwork {
    pub object: ComposeObject,
    pub driver: Option<Positioned<String>>,
    pub driver_opts: BTreeMap<String, String>,
    /// Position of each key of `driver_opts`.
    pub option_positions: BTreeMap<String, Position>,
    pub internal: bool,
    pub attachable: bool,
    pub enable_ipv6: bool,
    pub labels: Labels,
    /// The `subnet` of each entry of `ipam.config`. The entry may lack it.
    pub subnets: Vec<Option<Positioned<String>>>,
    /// The same for `ip_range`.
    pub ranges: Vec<Option<Positioned<String>>>,
}

impl ComposeNetwork {
    pub(super) fn read(entry: &YamlEntry) -> Self {
        let node = &entry.node;
        let subnet = |pool: &YamlNode| positioned(pool, POOL.subnet);
        let range = |pool: &YamlNode| positioned(pool, POOL.ip_range);
        Self {
            object: ComposeObject::read(entry, NETWORK.name, NETWORK.external),
            driver: positioned(node, NETWORK.driver),
            driver_opts: pairs(node, NETWORK.driver_opts),
            option_positions: entries(node, NETWORK.driver_opts, |e| (e.key.clone(), e.at))
                .into_iter()
                .collect(),
            internal: flag(node, NETWORK.internal),
            attachable: flag(node, NETWORK.attachable),
            enable_ipv6: flag(node, NETWORK.enable_ipv6),
            labels: pairs(node, NETWORK.labels),
            subnets: (node.get(NETWORK.ipam)).map_or_else(Vec::new, |ipam| items(ipam, IPAM.config, subnet)),
            ranges: (node.get(NETWORK.ipam)).map_or_else(Vec::new, |ipam| items(ipam, IPAM.config, range)),
        }
    }
}

/// A volume.
#[derive(Debug)]
pub(crate) struct ComposeVolume {
    pub object: ComposeObject,
    pub driver: String,
    pub driver_opts: Option<Positioned<BTreeMap<String, String>>>,
    pub scope: Option<Positioned<String>>,
    pub size: Option<model::Bytes>,
    pub labels: Labels,
    pub protection: Vec<ProtectionSection>,
}

/// One of the keys `max_pause`, `standby` and `backup` of a volume.
#[derive(Debug)]
pub(crate) struct ProtectionSection {
    pub name: String,
    pub at: Position,
    /// The values below the key, as [`model::spec::Protection::from_settings`] takes them. The model owns their names, such as
    /// `backup.secret`.
    pub settings: BTreeMap<String, String>,
}

impl ProtectionSection {
    fn read(entry: &YamlEntry) -> Option<Self> {
        // An empty mapping must not count as no setting.
        let mut settings = BTreeMap::from_iter(match entry.key.as_str() {
            key if key == VOLUME.max_pause.name => None,
            key if key == VOLUME.standby.name => Some(("standby.copies".to_owned(), "1".to_owned())),
            key if key == VOLUME.backup.name => Some(("backup.keep.last".to_owned(), "0".to_owned())),
            _ => return None,
        });
        let mut open = vec![(entry.key.clone(), &entry.node)];
        while let Some((key, node)) = open.pop() {
            open.extend(
                node.entries()
                    .iter()
                    .map(|inner| (format!("{key}.{}", inner.key), &inner.node)),
            );
            settings.extend(node.scalar().map(|value| (key, value.to_owned())));
        }
        let (name, at) = (entry.key.clone(), entry.at);
        Some(Self { name, at, settings })
    }
}

impl ComposeVolume {
    pub(super) fn read(entry: &YamlEntry) -> Self {
        let node = &entry.node;
        Self {
            object: ComposeObject::read(entry, VOLUME.name, VOLUME.external),
            driver: text(node, VOLUME.driver),
            size: parsed(node, VOLUME.size),
            scope: node.get(VOLUME.scope).map(|scope| Positioned {
                at: scope.at,
                value: text(node, VOLUME.scope),
            }),
            driver_opts: node.get(VOLUME.driver_opts).map(|options| Positioned {
                at: options.at,
                value: pairs(node, VOLUME.driver_opts),
            }),
            labels: pairs(node, VOLUME.labels),
            protection: node
                .entries()
                .iter()
                .filter_map(ProtectionSection::read)
                .collect(),
        }
    }

    /// The key of the secret for its backups.
    pub(crate) fn backup_secret(&self) -> Option<&str> {
        let mut sections = self.protection.iter();
        sections.find_map(|section| Some(section.settings.get("backup.secret")?.trim()))
    }
}

/// A secret or config.
#[derive(Debug)]
pub(crate) struct ComposeData {
    pub object: ComposeObject,
    pub labels: Labels,
    /// All sources in the file. A new secret or config needs exactly one.
    pub sources: Vec<DataSource>,
    /// Whether each task fills in the data as a template.
    pub is_template: bool,
    pub is_generated: bool,
    /// The program that gives each task its value; empty: none.
    pub driver: String,
    pub driver_opts: Labels,
}

/// The source of the data of a secret or config.
#[derive(Debug)]
pub(crate) enum DataSource {
    /// Path of a file.
    File(String),
    /// Name of an environment variable.
    Environment(String),
    /// The data itself.
    Content(Vec<u8>),
    /// The data in Base64.
    Base64(String),
}

impl ComposeData {
    pub(super) fn read(entry: &YamlEntry) -> Self {
        let source = |key, kind: fn(String) -> DataSource| {
            let is_there = entry.node.get(key).is_some();
            is_there.then(|| kind(text(&entry.node, key)))
        };
        let sources = [
            source(DATA.file, DataSource::File),
            source(DATA.environment, DataSource::Environment),
            source(DATA.content, |text| DataSource::Content(text.into_bytes())),
            source(DATA.content_base64, DataSource::Base64),
        ];
        Self {
            object: ComposeObject::read(entry, DATA.name, DATA.external),
            labels: pairs(&entry.node, DATA.labels),
            is_generated: flag(&entry.node, DATA.generated),
            sources: sources.into_iter().flatten().collect(),
            is_template: entry.node.get(DATA.template_driver).is_some(),
            driver: text(&entry.node, DATA.driver),
            driver_opts: pairs(&entry.node, DATA.driver_opts),
        }
    }
}
