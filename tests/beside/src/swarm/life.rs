//! The requests of a life. They name objects by their roles, such as `<network front>`.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::record::Script;

pub(super) const MANAGER: u8 = 1;
pub(super) const WORKER: u8 = 2;

/// The requests that one new cluster gets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Life {
    pub(super) steps: Vec<ApiCall>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ApiCall {
    pub(super) host: u8,
    pub(super) method: String,
    pub(super) path: String,
    /// An update has JSON pointers with their new values. They change the spec that the system shows, as a tool does.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(super) body: Value,
}

impl ApiCall {
    /// The first word of the path, such as `services`.
    pub(super) fn collection(&self) -> &str {
        self.path.split(['/', '?']).nth(1).unwrap_or_default()
    }

    /// The request without its names and values, such as `POST services update`.
    pub(super) fn verb(&self) -> String {
        let words = self.path.split(|c: char| !c.is_ascii_alphabetic());
        let mut verb = vec![self.method.as_str(), self.collection()];
        verb.extend(words.filter(|word| ["create", "update", "rollback", "filters"].contains(word)));
        verb.extend((self.host == WORKER).then_some("at the worker"));
        verb.join(" ")
    }
}

impl Script for Life {
    fn steps(&self) -> Vec<String> {
        let line = |call: &ApiCall| format!("h{} {} {} {}", call.host, call.method, call.path, call.body);
        self.steps.iter().map(line).collect()
    }
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_yaml::to_string(self).map_err(|_| fmt::Error)?)
    }
}

/// Sets the values at JSON pointers, and makes the objects on their way.
pub(super) fn edit(spec: &mut Value, changes: &Value) {
    for (pointer, value) in changes.as_object().into_iter().flatten() {
        *pointer
            .split('/')
            .skip(1)
            .fold(&mut *spec, |part, key| &mut part[key]) = value.clone();
    }
}
