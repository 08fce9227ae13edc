//! The objects that a stack remembers from its manifests, so that a later deploy can keep them.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::field::FieldLog;
use super::hook_events::hook_events;
use super::{KubeObject, claims, data, documents, hooks, kinds, workloads};
use crate::files::Source;
use crate::node::{Position, YamlNode, YamlValue};
use crate::problem::{Problem, Report};

/// One object of manifests. Its text may contain secrets, so the type has no `Debug`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredObject {
    /// Its kind, such as `Service`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// The name of the chart that has made it; empty: it is from a file.
    pub chart: String,
    /// Whether Helm leaves it in place when its chart no longer has it.
    pub outlives_chart: bool,
    /// The document in one line of YAML. The keys of a Secret are all below `data`.
    text: String,
}

/// The objects of some manifests, without the skipped ones.
///
/// # Errors
/// The documents that are no objects. The fields of an object are not checked.
pub fn objects_of(
    sources: &[Source],
    skip: &[String],
    chart: &str,
) -> Result<Vec<StoredObject>, Vec<Problem>> {
    let mut report = Report::default();
    let documents = documents::read(sources, &mut report);
    let log = FieldLog::new(report);
    let stored = |object: KubeObject<'_>| {
        let mut tree = object.root.node()?.clone();
        if object.kind == "Secret" {
            let entries = data::entries(object).into_iter();
            set_data(&mut tree, entries.map(|entry| (entry.key, entry.bytes())));
        }
        let is_kept = object.annotations().get("helm.sh/resource-policy").text() == Some("keep");
        let is_hook = !hook_events(object).is_empty() && !["Job", "Pod"].contains(&object.kind);
        Some(StoredObject {
            kind: object.kind.to_owned(),
            name: object.name.to_owned(),
            chart: chart.to_owned(),
            outlives_chart: is_kept || is_hook,
            text: one_line(&tree),
        })
    };
    let objects = kinds::unskipped(&documents, skip, &log);
    let objects = objects.into_iter().filter_map(stored).collect();
    log.report.take().finish().map(|_| objects)
}

fn set_data<'a>(secret: &mut YamlNode, values: impl Iterator<Item = (&'a str, Vec<u8>)>) {
    secret.take("stringData");
    for (key, value) in values {
        secret.put_pair("data", Position::default(), key, &STANDARD.encode(value));
    }
}

/// Writes JSON that a reader of YAML understands too. YAML forbids some characters that JSON allows, and ends a line at others.
pub fn json_for_yaml(value: &Value) -> String {
    let mut text = String::new();
    for sign in value.to_string().chars() {
        match sign {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                text += &format!("\\u{:04x}", u32::from(sign));
            }
            _ => text.push(sign),
        }
    }
    text
}

/// Writes JSON, apart from numbers such as `0440`, which keep their text.
fn one_line(node: &YamlNode) -> String {
    let quoted = |text: &str| json_for_yaml(&text.into());
    match &node.value {
        YamlValue::Null => "null".to_owned(),
        YamlValue::Bool(value) => value.to_string(),
        YamlValue::Number(text) => text.clone(),
        YamlValue::Text(text) => quoted(text),
        YamlValue::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(one_line)).join(", ")),
        YamlValue::Map(entries) => {
            let pairs = entries
                .iter()
                .map(|e| format!("{}: {}", quoted(&e.key), one_line(&e.node)));
            format!("{{{}}}", Vec::from_iter(pairs).join(", "))
        }
    }
}

fn json(node: &YamlNode) -> Value {
    match &node.value {
        YamlValue::Null => Value::Null,
        YamlValue::Bool(value) => (*value).into(),
        YamlValue::Number(text) => text.parse().unwrap_or_else(|_| text.as_str().into()),
        YamlValue::Text(text) => text.as_str().into(),
        YamlValue::List(items) => items.iter().map(json).collect(),
        YamlValue::Map(entries) => entries.iter().map(|e| (e.key.clone(), json(&e.node))).collect(),
    }
}

impl StoredObject {
    /// `KIND/NAME`, which is unique in a stack.
    pub fn title(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    /// Whether the object has pods.
    pub fn is_workload(&self) -> bool {
        workloads::KINDS.contains(&self.kind.as_str())
    }

    /// The object without what it gives to workloads; absent: nothing is left. A comparison with it shows what it gives.
    pub fn without_effect(&self) -> Option<Self> {
        let mut neutral = self.clone();
        match self.kind.as_str() {
            "Ingress" | "HTTPRoute" | "NetworkPolicy" => return None,
            "ConfigMap" => {
                let (old, mut new) = (self.tree(), self.tree());
                for entry in old.entries_of("data") {
                    let other = format!("{}-other", entry.node.scalar().unwrap_or_default());
                    new.put_pair("data", Position::default(), &entry.key, &other);
                }
                neutral.text = one_line(&new);
            }
            _ => {}
        }
        Some(neutral)
    }

    /// Whether the secret or config with this name is a key of the object.
    pub fn has_file(&self, stack: &str, name: &str) -> bool {
        let start = format!("{stack}_{}", data::key_in_file(&self.name, ""));
        ["Secret", "ConfigMap"].contains(&self.kind.as_str()) && name.starts_with(&start)
    }

    /// Whether this is a workload with the title of `earlier`, and another selector. Kubernetes refuses that change.
    pub fn changes_selector_of(&self, earlier: &Self) -> bool {
        let selector = |own: &Self| own.to_json()["spec"]["selector"].clone();
        self.is_workload() && self.title() == earlier.title() && selector(self) != selector(earlier)
    }

    /// The namespace that its manifest names. Kinds that often lie in another one, such as a RoleBinding, have none.
    pub fn namespace(&self) -> Option<String> {
        let kinds = [
            "Service",
            "Secret",
            "ConfigMap",
            "PersistentVolumeClaim",
            "Ingress",
        ];
        let tree = (self.is_workload() || kinds.contains(&self.kind.as_str())).then(|| self.tree())?;
        Some(tree.get("metadata")?.text_of("namespace")?.to_owned())
    }

    /// The name of a claim's volume in this stack. Other objects have none.
    pub fn volume(&self, stack: &str) -> Option<String> {
        (self.kind == "PersistentVolumeClaim").then(|| claims::volume_name(stack, &self.name))
    }

    /// The keys that the services of a workload can have, whatever other objects its stack has. Other objects have none.
    pub fn possible_keys(&self) -> Vec<String> {
        let keys = [
            self.name.clone(),
            workloads::key_with_kind(&self.name, &self.kind),
        ];
        let keys = keys.into_iter().filter(|_| self.is_workload());
        keys.flat_map(|key| [key.clone() + hooks::INSTALL_SUFFIX, key])
            .collect()
    }

    /// The name of the object's place in messages.
    pub(crate) fn place(&self) -> String {
        format!("{} of an earlier deploy", self.title())
    }

    /// The object as a file.
    pub(super) fn source(&self) -> Source {
        Source {
            name: self.place(),
            text: format!("{}\n{}\n", self.text, documents::RENDERED_MARK),
        }
    }

    fn tree(&self) -> YamlNode {
        let tree = documents::read(&[self.source()], &mut Report::default()).pop();
        tree.unwrap_or_else(|| YamlNode::mapping(Position::default()))
    }

    /// The object as the API of Kubernetes would return it.
    pub fn to_json(&self) -> Value {
        json(&self.tree())
    }

    /// The values of a Secret, by the names of their secrets in this stack. Other objects have none.
    pub fn secrets(&self, stack: &str) -> BTreeMap<String, Vec<u8>> {
        let tree = (self.kind == "Secret").then(|| self.tree());
        let entries = tree.iter().flat_map(|tree| tree.entries_of("data"));
        let values = entries.filter_map(|entry| {
            let value = STANDARD.decode(entry.node.scalar()?).ok()?;
            Some((self.secret_name(stack, &entry.key), value))
        });
        values.collect()
    }

    /// Replaces those values of a Secret that `values` has, by the names of [`Self::secrets`].
    pub fn set_secrets(&mut self, stack: &str, values: &BTreeMap<String, Vec<u8>>) {
        if self.kind == "Secret" {
            let (old, mut new) = (self.tree(), self.tree());
            let keys = old.entries_of("data").iter().map(|entry| entry.key.as_str());
            let known =
                keys.filter_map(|key| Some((key, values.get(&self.secret_name(stack, key))?.clone())));
            set_data(&mut new, known);
            self.text = one_line(&new);
        }
    }

    fn secret_name(&self, stack: &str, key: &str) -> String {
        data::name_in_cluster(stack, &data::key_in_file(&self.name, key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(text: &str) -> Vec<StoredObject> {
        let (name, text) = ("a.yaml".to_owned(), text.to_owned());
        objects_of(&[Source { name, text }], &["service/gone".to_owned()], "").unwrap()
    }

    #[test]
    fn a_stored_object_is_read_as_it_was_written() {
        let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\nmode: 0440\nflag: yes\n\
            data: {a: 'yes', b: '0440', '<<': \"}\\n{\\t\\x7f\\u0085\\u2028ü\", c: '', d: [~, 1.10]}\n";
        let (name, text) = (String::new(), text.to_owned());
        let written = documents::read(
            &[Source {
                name,
                text: text.clone(),
            }],
            &mut Report::default(),
        );
        let again = stored(&text)[0].tree();
        assert!(again.means_the_same(&written[0]), "{again:?}\n{written:?}");
    }

    #[test]
    fn a_secret_takes_the_values_that_the_cluster_has() {
        let mut all = stored(
            "{apiVersion: v1, kind: Secret, metadata: {name: db}, data: {user: YW5u}, stringData: {password: one}}\n---\n\
            {apiVersion: v1, kind: Service, metadata: {name: gone}}",
        );
        assert_eq!(Vec::from_iter(all.iter().map(StoredObject::title)), ["Secret/db"]);
        let values = ["shop_db.password", "shop_db.other"].map(|name| (name.to_owned(), b"two".to_vec()));
        all[0].set_secrets("shop", &values.into());
        let data = serde_json::json!({"user": "YW5u", "password": "dHdv"});
        assert_eq!(all[0].to_json()["data"], data);
        assert_eq!(all[0].secrets("shop")["shop_db.user"], b"ann");
    }
}
