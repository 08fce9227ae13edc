//! One setting of Traefik. Labels, flags, variables and configuration files all have this form.

use crate::files::Source;
use crate::node::{Position, YamlEntry, YamlNode, YamlValue};
use crate::problem::Report;

/// Most settings of one configuration file.
const SETTINGS_MAX: usize = 10_000;
/// Longest key in a configuration file, with the keys above it, in bytes. Each setting has a copy of them.
const KEY_MAX: usize = 512;

/// The message for a setting that routes do not have.
pub(super) const NO_EQUIVALENT: &str =
    "a route cannot express this: let the application do it, and then remove the setting";

/// A setting with its place.
#[derive(Debug, Clone)]
pub(super) struct TraefikSetting {
    /// In lower case, with dots, and without the `traefik.` of a label.
    pub key: String,
    /// The name of its entry point, router, backend or middleware, as it is written. Traefik compares names with their case.
    pub name: String,
    /// The items of a list are separated by commas.
    pub value: String,
    pub at: Position,
    pub path: String,
}

/// A sentence about a setting: as an error, why no route can express it.
#[derive(Debug, Clone)]
pub(super) struct Remark {
    pub at: Position,
    pub path: String,
    pub text: String,
}

impl Remark {
    pub(super) fn refuse(&self, report: &mut Report) {
        report.problem(self.at, &self.path, self.text.as_str());
    }

    pub(super) fn warn(&self, report: &mut Report) {
        report.warn(self.at, &self.path, self.text.as_str());
    }
}

impl TraefikSetting {
    pub(super) fn new(key: &str, value: &str, at: Position, path: String) -> Self {
        let lower = key.to_ascii_lowercase();
        let depth = if lower.starts_with("entrypoints.") { 1 } else { 2 };
        Self {
            name: key.split('.').nth(depth).unwrap_or_default().to_owned(),
            key: lower,
            value: value.trim().to_owned(),
            at,
            path,
        }
    }

    pub(super) fn remark(&self, text: impl Into<String>) -> Remark {
        Remark {
            at: self.at,
            path: self.path.clone(),
            text: text.into(),
        }
    }

    pub(super) fn fail<T>(&self, why: impl Into<String>) -> Result<T, Remark> {
        Err(self.remark(why))
    }

    /// The parts of a value with commas.
    pub(super) fn list(&self) -> Vec<String> {
        let parts = self.value.split(',').map(str::trim);
        parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
    }

    pub(super) fn is_true(&self) -> Result<bool, Remark> {
        match self.value.to_ascii_lowercase().as_str() {
            "true" | "t" | "1" => Ok(true),
            "false" | "f" | "0" => Ok(false),
            _ => self.fail(format!("\"{}\" is neither true nor false", self.value)),
        }
    }

    /// Whether a section such as `tls` is turned on. Its bare name does that too.
    pub(super) fn is_on(&self) -> Result<bool, Remark> {
        Ok(self.value.is_empty() || self.is_true()?)
    }

    /// The value as a duration of a stack file. Traefik reads a bare number as seconds.
    pub(super) fn duration(&self) -> String {
        let unit = if self.value.ends_with(['s', 'm', 'h']) {
            ""
        } else {
            "s"
        };
        format!("{}{unit}", self.value)
    }

    /// The first word of the key.
    pub(super) fn section(&self) -> &str {
        self.key.split('.').next().unwrap_or_default()
    }

    /// Whether the setting belongs to Traefik's dynamic configuration.
    pub(super) fn is_dynamic(&self) -> bool {
        matches!(self.section(), "http" | "tcp" | "udp" | "tls")
    }
}

/// Whether a word is in a list whose words are separated by white space.
pub(super) fn is_among(word: &str, list: &str) -> bool {
    list.split_whitespace().any(|known| known == word)
}

/// The settings of a configuration file in YAML or TOML, or why it cannot be read.
pub(super) fn file_settings(source: &Source, report: &mut Report) -> Result<Vec<TraefikSetting>, String> {
    let file = report.file(&source.name);
    let mut all = Vec::new();
    if source.name.ends_with(".toml") {
        let table = source
            .text
            .parse::<toml::Table>()
            .map_err(|error| error.message().to_owned())?;
        let at = Position {
            file,
            ..Position::default()
        };
        flatten(&toml_node(toml::Value::Table(table), at), "", &mut all)?;
        return Ok(all);
    }
    let mut syntax = Report::default();
    let documents = crate::yaml::parse(file, &source.text, &mut syntax);
    if let Some(problem) = syntax.problems.first() {
        return Err(format!("line {}: {}", problem.line, problem.message));
    }
    for document in documents.unwrap_or_default() {
        flatten(&document.tree, "", &mut all)?;
    }
    Ok(all)
}

/// The parser of TOML bounds the depth.
fn toml_node(value: toml::Value, at: Position) -> YamlNode {
    let value = match value {
        toml::Value::String(text) => YamlValue::Text(text),
        toml::Value::Integer(number) => YamlValue::Number(number.to_string()),
        toml::Value::Float(number) => YamlValue::Number(number.to_string()),
        toml::Value::Boolean(is_on) => YamlValue::Bool(is_on),
        toml::Value::Datetime(time) => YamlValue::Text(time.to_string()),
        toml::Value::Array(items) => {
            YamlValue::List(items.into_iter().map(|item| toml_node(item, at)).collect())
        }
        toml::Value::Table(table) => {
            let entries = table.into_iter().map(|(key, value)| YamlEntry {
                key,
                at,
                node: toml_node(value, at),
            });
            YamlValue::Map(entries.collect())
        }
    };
    YamlNode::new(at, value)
}

fn flatten(node: &YamlNode, key: &str, all: &mut Vec<TraefikSetting>) -> Result<(), String> {
    if all.len() >= SETTINGS_MAX || key.len() > KEY_MAX {
        return Err(format!(
            "it has more than {SETTINGS_MAX} settings, or a key of more than {KEY_MAX} bytes"
        ));
    }
    let texts: Vec<&str> = node.items().iter().filter_map(YamlNode::scalar).collect();
    if !node.entries().is_empty() {
        let dot = if key.is_empty() { "" } else { "." };
        for entry in node.entries() {
            // A dot in the name of a router would hide its rule.
            let name = if key.ends_with(".routers") {
                entry.key.replace('.', "_")
            } else {
                entry.key.clone()
            };
            flatten(&entry.node, &format!("{key}{dot}{name}"), all)?;
        }
    } else if texts.len() < node.items().len() {
        for (i, item) in node.items().iter().enumerate() {
            flatten(item, &format!("{key}[{i}]"), all)?;
        }
    } else {
        let value = node.scalar().map_or_else(|| texts.join(","), str::to_owned);
        if !key.is_empty() {
            all.push(TraefikSetting::new(key, &value, node.at, key.to_owned()));
        } else if !value.is_empty() {
            return Err("it is not a mapping".into());
        }
    }
    Ok(())
}
