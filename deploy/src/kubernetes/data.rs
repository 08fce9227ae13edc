//! Turns the keys of ConfigMaps and Secrets into configs and secrets. Values of Secrets never enter the tree.

use base64::Engine;
use model::spec::check_name;

use super::field::Field;
use super::{KubeObject, ManifestFile, StackDraft};
use crate::convert::derived_name;
use crate::node::Position;

/// One key of a ConfigMap or Secret.
#[derive(Clone, Copy)]
pub(super) struct DataEntry<'a> {
    pub key: &'a str,
    pub field: Field<'a>,
    pub is_base64: bool,
}

impl DataEntry<'_> {
    pub(super) fn bytes(self) -> Vec<u8> {
        let text = self.field.or_empty();
        if !self.is_base64 {
            return text.into();
        }
        let decoded = base64::engine::general_purpose::STANDARD.decode(text.replace(['\n', '\r'], ""));
        decoded.unwrap_or_else(|_| {
            self.field
                .problem("is not Base64: encode it, or write the text of a Secret below stringData");
            Vec::new()
        })
    }
}

/// The keys of a ConfigMap or Secret, sorted. `stringData` wins over `data`.
pub(super) fn entries(object: KubeObject<'_>) -> Vec<DataEntry<'_>> {
    let parts = if object.kind == "Secret" {
        ["stringData", "data"]
    } else {
        ["data", "binaryData"]
    };
    let mut all = Vec::new();
    for (part, is_base64) in parts.into_iter().zip([false, true]) {
        all.extend(
            object
                .root
                .get(part)
                .entries()
                .into_iter()
                .map(|(key, field)| DataEntry {
                    key,
                    field,
                    is_base64,
                }),
        );
    }
    all.sort_by(|a, b| (a.key, a.is_base64).cmp(&(b.key, b.is_base64)));
    all.dedup_by_key(|entry| entry.key);
    all
}

pub(super) fn entry<'a>(object: KubeObject<'a>, key: &str) -> Option<DataEntry<'a>> {
    entries(object).into_iter().find(|entry| entry.key == key)
}

fn is_key(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !["", ".", ".."].contains(&text) && text.chars().all(is_allowed)
}

/// Checks all ConfigMaps and Secrets, also those that nothing uses.
pub(super) fn check(draft: &StackDraft<'_>) {
    for entry in draft
        .all("ConfigMap")
        .chain(draft.all("Secret"))
        .flat_map(entries)
    {
        if !is_key(entry.key) {
            entry
                .field
                .problem("a key must be a name of letters, digits, -, _ and .");
        }
        entry.bytes();
    }
}

/// The section of a stack file for the keys of this kind.
pub(super) fn section(kind: &str) -> &'static str {
    if kind == "Secret" { "secrets" } else { "configs" }
}

/// Names of objects have no `_`, so two keys never get the same text.
pub(super) fn key_in_file(name: &str, key: &str) -> String {
    format!("{}.{key}", name.replace('.', "_"))
}

/// The name that [`key_in_file`] was given. No name of an object has a `_`.
pub(super) fn object_of(key: &str) -> String {
    key.split('.').next().unwrap_or_default().replace('_', ".")
}

/// The name of the secret or config with this key in the stack file.
pub(super) fn name_in_cluster(stack: &str, key: &str) -> String {
    let name = format!("{stack}_{key}");
    match check_name("secret", &name) {
        Ok(()) => name,
        Err(_) => derived_name(stack, key),
    }
}

impl StackDraft<'_> {
    /// Declares a secret for a Secret, or a config for any other object. Returns its key in the stack file.
    pub(super) fn declare(
        &mut self,
        object: KubeObject<'_>,
        key: &str,
        at: Position,
        data: Vec<u8>,
    ) -> String {
        let (section, key) = (section(object.kind), key_in_file(object.name, key));
        let declared = self.file.child(section, at).child(&key, at);
        if !declared.entries().is_empty() {
            return key;
        }
        let name = name_in_cluster(self.options.stack, &key);
        self.hook_files
            .extend(super::hook_events::precedes_upgrade(object).then(|| name.clone()));
        if name != format!("{}_{key}", self.options.stack) {
            declared.put("name", at, &name);
        }
        if let ("configs", Ok(text)) = (section, std::str::from_utf8(&data)) {
            declared.put("content", at, text);
            return key;
        }
        let labels = object.root.get("metadata").get("labels");
        let is_of_helm = ["app.kubernetes.io/managed-by", "heritage"]
            .into_iter()
            .any(|label| labels.get(label).text() == Some("Helm"));
        // A stack refuses a secret from an empty file.
        if data.is_empty() {
            declared.put("content", at, "");
        } else if section == "secrets" {
            // A file in the project would be committed, or packaged with the chart.
            declared.put(
                "file",
                at,
                &format!("~/.local/share/rswarm/secrets/{}/{key}", self.options.stack),
            );
        } else {
            declared.put("file", at, &format!("./{section}/{key}"));
        }
        if is_of_helm && self.options.keeps_secrets && section == "secrets" {
            declared.put("generated", at, "true");
        }
        self.files.push(ManifestFile {
            section,
            key: key.clone(),
            name,
            is_of_helm,
            data,
            second_data: None,
        });
        key
    }

    /// Declares an object that the cluster must have already, and returns its key.
    pub(super) fn external(&mut self, section: &str, name: &str, at: Position) -> String {
        self.file
            .child(section, at)
            .child(name, at)
            .put("external", at, "true");
        name.to_owned()
    }

    /// The key in the stack file for a key of a ConfigMap or Secret. If the manifests lack the object, it is external.
    /// `user` is the mapping that asks for it, and may have `optional`.
    pub(super) fn data_source(
        &mut self,
        kind: &'static str,
        name: &str,
        key: &str,
        user: Field<'_>,
    ) -> Option<String> {
        if !user.get("optional").is_true() && self.find(kind, name).is_none() {
            return Some(self.external(section(kind), &key_in_file(name, key), user.at()));
        }
        let object = self.data_object(kind, name, user)?;
        let entry = wanted_entry(object, key, user)?;
        Some(self.declare(object, key, entry.field.at(), entry.bytes()))
    }
}

impl<'a> StackDraft<'a> {
    /// The keys of a missing Secret that `user` takes as a whole: the cluster has them as secrets `NAME.KEY`. Each comes with its key in
    /// the stack file. Absent if the object is no such Secret.
    pub(super) fn keys_in_cluster(
        &mut self,
        kind: &'static str,
        name: &str,
        user: Field<'_>,
    ) -> Option<Vec<(&'a str, String)>> {
        if kind != "Secret"
            || self.is_partial
            || user.get("optional").is_true()
            || self.find(kind, name).is_some()
        {
            return None;
        }
        let (prefix, options) = (key_in_file(name, ""), self.options);
        let keys = options.certificates.iter().filter_map(|secret| {
            let key = secret.strip_prefix(&prefix).filter(|key| is_key(key))?;
            Some((key, self.external("secrets", secret, user.at())))
        });
        let keys = Vec::from_iter(keys);
        let mut gaps = self.gaps.borrow_mut();
        if keys.is_empty() && gaps.secrets.iter().all(|(known, _)| *known != prefix) {
            let way_out = match options.is_commit {
                true => "commit it, encrypted with SOPS".to_owned(),
                false => format!("deploy it first with `rswarm up -p {} -f FILE`", options.stack),
            };
            let problem = user.entry(format!(
                "the manifests have no Secret/{name}: {way_out}, or create each of its keys with `rswarm secret create {prefix}KEY FILE`"
            ));
            gaps.secrets.push((prefix, problem));
        }
        Some(keys)
    }

    /// A ConfigMap or Secret that must be in the manifests, unless `user` has `optional`.
    pub(super) fn data_object(
        &self,
        kind: &'static str,
        name: &str,
        user: Field<'_>,
    ) -> Option<KubeObject<'a>> {
        let found = self.find(kind, name);
        match (found, user.get("optional").is_true()) {
            (Some(_), _) => {}
            (None, true) => user.warn(&format!(
                "left out: it is optional, and the manifests have no {kind}/{name}"
            )),
            (None, false) => user.problem(&format!(
                "the manifests have no {kind}/{name}: {}",
                self.advice_for_missing("add a file with it")
            )),
        }
        found
    }
}

/// A key that the object must have, unless `user` has `optional`.
pub(super) fn wanted_entry<'a>(object: KubeObject<'a>, key: &str, user: Field<'_>) -> Option<DataEntry<'a>> {
    let found = entry(object, key);
    if found.is_none() && !user.get("optional").is_true() {
        user.problem(&format!("{}/{} has no key {key}", object.kind, object.name));
    }
    found
}
