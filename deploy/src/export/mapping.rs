//! Builds the mappings of a stack file, without empty and default values.

use std::time::Duration;

use model::Bytes;
use model::spec::{Labels, STACK_LABEL};
use serde_yaml::{Mapping, Value};

/// A mapping whose keys stay in the order in which they were added.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct YamlMapping(Mapping);

impl YamlMapping {
    /// Adds a key, whatever its value is.
    pub(super) fn always(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.into(), value.into());
        self
    }

    /// Adds a key if there is a value.
    pub(super) fn maybe(self, key: &str, value: Option<impl Into<Value>>) -> Self {
        match value {
            Some(value) => self.always(key, value),
            None => self,
        }
    }

    /// Adds a key unless its value is empty, zero or false.
    pub(super) fn with(self, key: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        let is_empty = value.as_bool() == Some(false)
            || value.as_f64() == Some(0.0)
            || value.as_str() == Some("")
            || value.as_sequence().is_some_and(Vec::is_empty)
            || value.as_mapping().is_some_and(Mapping::is_empty);
        self.maybe(key, (!is_empty).then_some(value))
    }

    /// Adds a key unless its value is the default.
    pub(super) fn unless<T: PartialEq + Into<Value>>(self, key: &str, value: T, default: &T) -> Self {
        self.maybe(key, (value != *default).then_some(value))
    }

    /// Adds a duration unless it is zero.
    pub(super) fn duration(self, key: &str, value: Duration) -> Self {
        self.maybe(key, (!value.is_zero()).then(|| duration(value)))
    }

    /// Adds the keys of another mapping.
    pub(super) fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<YamlMapping> for Value {
    fn from(mapping: YamlMapping) -> Self {
        Self::Mapping(mapping.0)
    }
}

/// Names with values. Empty values stay.
pub(super) fn pairs(all: &Labels) -> YamlMapping {
    (all.iter()).fold(YamlMapping::default(), |map, (key, value)| {
        map.always(key, value.as_str())
    })
}

/// Labels without the one that a deploy adds.
pub(super) fn labels(all: &Labels) -> YamlMapping {
    let mut mapping = pairs(all);
    mapping.0.shift_remove(STACK_LABEL);
    mapping
}

pub(super) fn duration(value: Duration) -> String {
    model::units::format_duration(value)
}

/// A size in the largest unit that keeps it exact; empty for zero.
pub(super) fn size(Bytes(bytes): Bytes) -> String {
    let units = [(30, "g"), (20, "m"), (10, "k"), (0, "b")];
    let exact = units
        .into_iter()
        .find(|(bits, _)| bytes != 0 && bytes.trailing_zeros() >= *bits);
    exact.map_or_else(String::new, |(bits, unit)| format!("{}{unit}", bytes >> bits))
}

/// Doubles each `$` in values, so that it starts no variable. Keys have no variables.
pub(super) fn without_variables(value: Value) -> Value {
    match value {
        Value::String(text) => text.replace('$', "$$").into(),
        Value::Sequence(items) => items.into_iter().map(without_variables).collect(),
        Value::Mapping(map) => {
            Value::Mapping(map.into_iter().map(|(k, v)| (k, without_variables(v))).collect())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Tagged(_) => value,
    }
}
