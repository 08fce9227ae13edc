//! The keys of a service that say where its image comes from: `build` and `pull_policy`.

use std::collections::BTreeMap;

use super::lookup::{entries, flag, items, pairs, positioned, positioned_texts, text, texts};
use crate::node::{Position, Positioned, YamlEntry, YamlNode};
use crate::schema::{BUILD, BUILD_SECRET, SERVICE};

/// The source of the image of a service.
#[derive(Debug)]
pub(crate) struct ComposeImage {
    pub pull_policy: Option<Positioned<String>>,
    pub build: Option<ComposeBuild>,
}

impl ComposeImage {
    /// Reads the mapping of a service.
    pub(super) fn read(service: &YamlNode) -> Self {
        Self {
            pull_policy: positioned(service, SERVICE.pull_policy),
            build: service.get(SERVICE.build).map(ComposeBuild::read),
        }
    }
}

/// The value of `build`.
#[derive(Debug)]
pub(crate) struct ComposeBuild {
    pub at: Position,
    pub context: Option<Positioned<String>>,
    pub dockerfile: Option<Positioned<String>>,
    pub dockerfile_inline: Option<String>,
    /// An argument without a value gets it from the variables.
    pub args: Vec<(String, Option<String>)>,
    pub target: String,
    /// Keys of top-level secrets, each with its `target`.
    pub secrets: Vec<Positioned<(String, String)>>,
    /// IDs of SSH agents, each with its socket or key.
    pub ssh: Vec<(String, Option<String>)>,
    pub additional_contexts: Vec<Positioned<(String, String)>>,
    pub labels: BTreeMap<String, String>,
    pub tags: Vec<String>,
    pub network: String,
    /// Each is `NAME:ADDRESS`.
    pub extra_hosts: Vec<String>,
    pub platforms: Vec<Positioned<String>>,
    pub no_cache: bool,
    pub pull: bool,
    /// All keys of the mapping, but those with the value `false`.
    pub keys: Vec<Positioned<String>>,
}

impl ComposeBuild {
    fn read(node: &YamlNode) -> Self {
        let optional = |entry: &YamlEntry| (entry.key.clone(), entry.node.scalar().map(str::to_owned));
        let keys = node.entries().iter();
        Self {
            at: node.at,
            context: positioned(node, BUILD.context),
            dockerfile: positioned(node, BUILD.dockerfile),
            dockerfile_inline: positioned(node, BUILD.dockerfile_inline).map(|text| text.value),
            args: entries(node, BUILD.args, optional),
            target: text(node, BUILD.target),
            secrets: items(node, BUILD.secrets, |item| Positioned {
                at: item.at,
                value: (text(item, BUILD_SECRET.source), text(item, BUILD_SECRET.target)),
            }),
            ssh: entries(node, BUILD.ssh, optional),
            additional_contexts: entries(node, BUILD.additional_contexts, |entry| Positioned {
                at: entry.at,
                value: (entry.key.clone(), optional(entry).1.unwrap_or_default()),
            }),
            labels: pairs(node, BUILD.labels),
            tags: texts(node, BUILD.tags),
            network: text(node, BUILD.network),
            extra_hosts: texts(node, BUILD.extra_hosts),
            platforms: positioned_texts(node, BUILD.platforms),
            no_cache: flag(node, BUILD.no_cache),
            pull: flag(node, BUILD.pull),
            keys: (keys.filter(|entry| entry.node.scalar() != Some("false")))
                .map(|entry| Positioned {
                    at: entry.at,
                    value: entry.key.clone(),
                })
                .collect(),
        }
    }
}
