//! A route that is being made from labels. Its values are texts, because they may still have variables.

use model::spec::RouteAuth;

use crate::node::{Position, YamlEntry, YamlNode, YamlValue};

/// The settings of a route.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct DraftRoute {
    /// Key of the service that gets the route.
    pub service: String,
    pub host: String,
    pub path: String,
    pub port: String,
    pub http2: bool,
    pub strip_path: bool,
    pub sticky: bool,
    pub redirect_to: String,
    pub allow: Vec<String>,
    pub auth: Option<RouteAuth>,
}

/// A mapping without its empty and false values.
pub(super) fn mapping<const N: usize>(at: Position, values: [(&str, YamlValue); N]) -> YamlValue {
    let is_set = |value: &YamlValue| match value {
        YamlValue::Null => false,
        YamlValue::Bool(is_on) => *is_on,
        YamlValue::Number(text) | YamlValue::Text(text) => !text.is_empty(),
        YamlValue::List(items) => !items.is_empty(),
        YamlValue::Map(_) => true,
    };
    let values = values.into_iter().filter(|(_, value)| is_set(value));
    let entries = values.map(|(key, value)| YamlEntry {
        key: key.to_owned(),
        at,
        node: YamlNode::new(at, value),
    });
    YamlValue::Map(entries.collect())
}

impl DraftRoute {
    /// The entry of `routes`. Its problems appear at the position `at`.
    pub(super) fn to_node(&self, at: Position, has_tls: bool) -> YamlNode {
        let text = |text: &str| YamlValue::Text(text.to_owned());
        let list = |all: &[String]| YamlValue::List(all.iter().map(|t| YamlNode::text(at, t)).collect());
        let auth = match &self.auth {
            None => YamlValue::Null,
            Some(RouteAuth::Basic { secret }) => mapping(at, [("basic", text(secret))]),
            Some(RouteAuth::Named { name }) => mapping(at, [("use", text(name))]),
            Some(RouteAuth::Forward { url, headers }) => {
                mapping(at, [("forward", text(url)), ("headers", list(headers))])
            }
        };
        let values = [
            ("host", text(&self.host)),
            ("path", text(&self.path)),
            ("port", YamlValue::Number(self.port.clone())),
            ("protocol", text(if self.http2 { "http2" } else { "" })),
            ("strip_path", YamlValue::Bool(self.strip_path)),
            ("sticky", YamlValue::Bool(self.sticky)),
            ("redirect_to", text(&self.redirect_to)),
            ("allow", list(&self.allow)),
            ("auth", auth),
            ("tls", text(if has_tls { "" } else { "off" })),
        ];
        YamlNode::new(at, mapping(at, values))
    }
}
