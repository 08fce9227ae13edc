//! A route that is being made from labels. Its values are texts, because they may still have variables.

use std::collections::BTreeMap;

use crate::node::{Position, YamlEntry, YamlNode, YamlValue};

/// The login of a route.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum DraftLogin {
    /// With the key of its secret.
    Basic(String),
    /// With its URL and the headers that it passes on.
    Forward(String, Vec<String>),
    /// Another stack must define it.
    Named(String),
}

/// The settings of a route.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct DraftRoute {
    /// Key of the service that gets the route.
    pub service: String,
    pub host: String,
    pub path: String,
    pub exact: bool,
    pub redirect_to: String,
    pub allow: Vec<String>,
    pub auth: Option<DraftLogin>,
    pub response_headers: BTreeMap<String, String>,
    /// Further keys, which nothing else depends on.
    pub keys: BTreeMap<&'static str, YamlValue>,
    pub tasks: DraftForwarding,
}

/// The settings for the way to the tasks. A redirect has none.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct DraftForwarding {
    pub strip_path: bool,
    pub add_prefix: String,
    pub request_headers: BTreeMap<String, String>,
    pub error_pages: Vec<YamlValue>,
    /// Further keys, which nothing else depends on.
    pub keys: BTreeMap<&'static str, YamlValue>,
}

impl DraftForwarding {
    pub(super) fn changes_path(&self) -> bool {
        self.strip_path || !self.add_prefix.is_empty()
    }
}

pub(super) fn text(text: &str) -> YamlValue {
    YamlValue::Text(text.to_owned())
}

pub(super) fn texts(all: &[String]) -> YamlValue {
    YamlValue::List(
        all.iter()
            .map(|one| YamlNode::text(Position::default(), one))
            .collect(),
    )
}

fn entry(key: &str, value: YamlValue) -> YamlEntry {
    let at = Position::default();
    YamlEntry {
        key: key.to_owned(),
        at,
        node: YamlNode::new(at, value),
    }
}

/// A mapping without its empty and false values.
pub(super) fn mapping<'k>(values: impl IntoIterator<Item = (&'k str, YamlValue)>) -> YamlValue {
    let is_set = |value: &YamlValue| match value {
        YamlValue::Null => false,
        YamlValue::Bool(is_on) => *is_on,
        YamlValue::Number(text) | YamlValue::Text(text) => !text.is_empty(),
        YamlValue::List(items) => !items.is_empty(),
        YamlValue::Map(entries) => !entries.is_empty(),
    };
    let values = values.into_iter().filter(|(_, value)| is_set(value));
    YamlValue::Map(values.map(|(key, value)| entry(key, value)).collect())
}

/// A node whose problems all appear at one position.
pub(super) fn placed(value: YamlValue, at: Position) -> YamlNode {
    let value = match value {
        YamlValue::List(items) => {
            YamlValue::List(items.into_iter().map(|item| placed(item.value, at)).collect())
        }
        YamlValue::Map(entries) => {
            let entries = entries.into_iter().map(|old| YamlEntry {
                key: old.key,
                at,
                node: placed(old.node.value, at),
            });
            YamlValue::Map(entries.collect())
        }
        scalar => scalar,
    };
    YamlNode::new(at, value)
}

impl DraftLogin {
    pub(super) fn to_value(&self) -> YamlValue {
        match self {
            Self::Basic(secret) => mapping([("basic", text(secret))]),
            Self::Forward(url, headers) => mapping([("forward", text(url)), ("headers", texts(headers))]),
            Self::Named(name) => mapping([("use", text(name))]),
        }
    }
}

impl DraftRoute {
    /// The entry of `routes`. Its problems appear at the position `at`.
    pub(super) fn to_node(&self, at: Position, has_tls: bool, is_closed: bool) -> YamlNode {
        let tasks = &self.tasks;
        let headers = |all: &BTreeMap<String, String>| {
            YamlValue::Map(all.iter().map(|(name, value)| entry(name, text(value))).collect())
        };
        let sides = [
            ("request", headers(&tasks.request_headers)),
            ("response", headers(&self.response_headers)),
        ];
        let pages = tasks
            .error_pages
            .iter()
            .map(|page| YamlNode::new(at, page.clone()));
        let values = [
            ("host", text(&self.host)),
            ("path", text(&self.path)),
            ("exact", YamlValue::Bool(self.exact)),
            ("strip_path", YamlValue::Bool(tasks.strip_path)),
            ("add_prefix", text(&tasks.add_prefix)),
            ("redirect_to", text(&self.redirect_to)),
            ("allow", texts(&self.allow)),
            (
                "auth",
                self.auth.as_ref().map_or(YamlValue::Null, DraftLogin::to_value),
            ),
            ("headers", mapping(sides)),
            ("error_pages", YamlValue::List(pages.collect())),
            ("maintenance", YamlValue::Bool(is_closed)),
            ("tls", text(if has_tls { "" } else { "off" })),
        ];
        placed(
            mapping(
                values
                    .into_iter()
                    .chain(self.keys.clone())
                    .chain(tasks.keys.clone()),
            ),
            at,
        )
    }
}
