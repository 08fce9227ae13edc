//! Rewrites the variables of a container, and the facts that a pod may ask about itself.

use super::field::Field;
use super::{PodContext, StackDraft, data, resources};
use crate::convert::quote_templates;
use crate::node::{YamlNode, YamlValue};

/// Longest value of a variable that Linux gives to a program.
const VALUE_MAX: usize = 128 << 10;

enum VariableValue {
    /// The node fills in its templates, and then `$(NAME)`.
    Template(String),
    /// The key of a secret.
    Secret(String),
}
use VariableValue::{Secret, Template};

type PodVariables<'a> = Vec<(String, Field<'a>, VariableValue)>;

pub(super) fn write<'a>(
    container: Field<'a>,
    pod: &PodContext<'a>,
    draft: &mut StackDraft<'a>,
    out: &mut YamlNode,
) {
    let mut all = PodVariables::new();
    for source in container.get("envFrom").items() {
        let prefix = source.get("prefix").or_empty();
        for (kind, user) in [
            ("ConfigMap", source.get("configMapRef")),
            ("Secret", source.get("secretRef")),
        ] {
            if !user.is_set() {
                continue;
            }
            let name = user.get("name").required().or_empty();
            if let Some(keys) = draft.keys_in_cluster(kind, name, user) {
                for (key, secret) in keys {
                    set(&mut all, format!("{prefix}{key}"), source, Secret(secret));
                }
                continue;
            }
            let Some(object) = draft.data_object(kind, name, user) else {
                continue;
            };
            for entry in data::entries(object) {
                let value = match kind {
                    "Secret" => Secret(draft.declare(object, entry.key, entry.field.at(), entry.bytes())),
                    _ if entry.is_base64 => continue,
                    _ => unexpanded(quoted(entry.field.or_empty())),
                };
                set(&mut all, format!("{prefix}{}", entry.key), source, value);
            }
        }
    }
    for variable in container.get("env").items() {
        let (name, text, from) = (
            variable.get("name").required(),
            variable.get("value").or_empty(),
            variable.get("valueFrom"),
        );
        if !from.is_empty() && !text.is_empty() {
            variable.problem("has value and valueFrom: remove one of them");
        }
        let value = if from.is_empty() {
            Some(Template(quoted(text)))
        } else {
            value_from(from, container, pod, draft)
        };
        if let Some((name, value)) = name.text().zip(value) {
            set(&mut all, name.to_owned(), variable, value);
        }
    }
    out.put("expand_variables", container.at(), "true");
    for (name, field, value) in all {
        let at = field.at();
        match value {
            Template(text) => out.put_pair("environment", at, &name, &text),
            Secret(key) => {
                out.child("environment", at).child(&name, at).value = YamlValue::Null;
                out.push(
                    "secrets",
                    YamlNode::of(at, &[("source", &key), ("variable", &name)]),
                );
            }
        }
    }
}

/// Adds a variable. A stack file has each name once, so the users of an earlier value get it now.
fn set<'a>(all: &mut PodVariables<'a>, name: String, field: Field<'a>, value: VariableValue) {
    let earlier = all.iter().position(|other| other.0 == name);
    all.push((name, field, value));
    let Some(index) = earlier else { return };
    let (name, _, old) = all.remove(index);
    for (_, _, later) in &mut all[index..] {
        match (later, &old) {
            (Template(text), Template(old)) => *text = expand(text, &name, old, field),
            (Template(text), Secret(_)) if text.contains(&format!("$({name})")) => {
                field.problem(&format!(
                    "replaces the value of a Secret that $({name}) uses: rename one of the two variables"
                ));
            }
            (Template(_) | Secret(_), _) => {}
        }
    }
}

/// Replaces `$(NAME)` for one name, and leaves the rest to the node.
fn expand(mut text: &str, name: &str, value: &str, field: Field<'_>) -> String {
    let mut out = String::new();
    while let Some((before, after)) = text.split_once('$') {
        let reference = after.strip_prefix('(').and_then(|inner| inner.split_once(')'));
        let (filled, rest) = match (after.strip_prefix('$'), reference) {
            (Some(rest), _) => ("$$", rest),
            (_, Some((used, rest))) if used == name => (value, rest),
            _ => ("$", after),
        };
        out.extend([before, filled]);
        text = rest;
        if out.len() > VALUE_MAX {
            field.problem(&format!(
                "a text with $(…) grows beyond {VALUE_MAX} bytes, which is the maximum"
            ));
            return String::new();
        }
    }
    out + text
}

/// The template for a `subPathExpr`. `container` is the container in the stack file, with its variables.
pub(super) fn filled_path(field: Field<'_>, container: &YamlNode) -> String {
    let mut path = quoted(field.or_empty());
    // A value uses only earlier variables.
    for variable in container.entries_of("environment").iter().rev() {
        if let Some(value) = variable.node.scalar().filter(|value| !value.is_empty()) {
            path = expand(&path, &variable.key, value, field);
        }
    }
    if path.replace("$$", "").contains("$(") {
        field.problem("uses a variable that is missing, empty or of a Secret: give it a value below env");
    }
    path.replace("$$", "$")
}

/// The template that gives this text.
pub(super) fn quoted(text: &str) -> String {
    let mut text = text.to_owned();
    quote_templates(&mut text);
    text
}

/// A value in which `$(NAME)` and `$$` stay as they are.
fn unexpanded(template: String) -> VariableValue {
    Template(if template.contains("$(") || template.contains("$$") {
        template.replace('$', "$$")
    } else {
        template
    })
}

fn value_from<'a>(
    from: Field<'a>,
    container: Field<'a>,
    pod: &PodContext<'a>,
    draft: &mut StackDraft<'a>,
) -> Option<VariableValue> {
    let (secret, config) = (from.get("secretKeyRef"), from.get("configMapKeyRef"));
    let Some(user) = [secret, config].into_iter().find(|user| user.is_set()) else {
        return own_fact(from, container, pod).map(unexpanded);
    };
    let [name, key] = ["name", "key"].map(|key| user.get(key).required().or_empty());
    if secret.is_set() {
        return draft.data_source("Secret", name, key, user).map(Secret);
    }
    let entry = data::wanted_entry(draft.data_object("ConfigMap", name, user)?, key, user)?;
    Some(unexpanded(quoted(entry.field.or_empty())))
}

/// The template for the `fieldRef` or `resourceFieldRef` of a mapping.
pub(super) fn own_fact<'a>(from: Field<'a>, container: Field<'a>, pod: &PodContext<'a>) -> Option<String> {
    let (field, resource) = (from.get("fieldRef"), from.get("resourceFieldRef"));
    if resource.is_set() {
        return own_resource(resource, container, pod);
    }
    field.node()?;
    let path = field.get("fieldPath").required();
    let (name, key) = path
        .text()?
        .trim_end_matches("']")
        .split_once("['")
        .unwrap_or((path.or_empty(), ""));
    let is_member = pod.object.kind == "StatefulSet";
    let template = match (name, key) {
        ("metadata.name", _) => &pod.name,
        ("metadata.namespace", _) => pod.namespace,
        ("metadata.uid", _) => "{{.Task.ID}}",
        ("spec.nodeName", _) => "{{.Node.Hostname}}",
        ("spec.serviceAccountName", _) => pod.spec.get("serviceAccountName").text().unwrap_or("default"),
        ("status.podIP" | "status.podIPs", _) if !pod.spec.get("hostNetwork").is_true() => {
            "{{.Task.Address}}"
        }
        ("status.hostIP" | "status.hostIPs" | "status.podIP" | "status.podIPs", _) => "{{.Node.Address}}",
        ("metadata.labels", "apps.kubernetes.io/pod-index") if is_member => "{{.Task.Ordinal}}",
        ("metadata.labels", "statefulset.kubernetes.io/pod-name") if is_member => &pod.name,
        ("metadata.labels" | "metadata.annotations", _) => {
            let pairs = pod
                .metadata
                .get(if name == "metadata.labels" {
                    "labels"
                } else {
                    "annotations"
                })
                .pairs();
            if !key.is_empty() {
                return Some(quoted(
                    pairs.iter().find(|pair| pair.0 == key).map_or("", |pair| pair.1),
                ));
            }
            let mut lines = Vec::from_iter(pairs.iter().map(|(key, value)| format!("{key}={value:?}")));
            lines.sort();
            return Some(quoted(&lines.join("\n")));
        }
        _ => {
            path.problem("a pod cannot ask for this field: write one such as metadata.name or status.podIP");
            return None;
        }
    };
    Some(template.to_owned())
}

fn own_resource<'a>(field: Field<'a>, own: Field<'a>, pod: &PodContext<'a>) -> Option<String> {
    let name = field.get("containerName").text().or(own.get("name").text());
    let Some(&container) = pod
        .containers
        .iter()
        .find(|other| other.get("name").text() == name)
    else {
        field.refuse("the pod has no container with this containerName");
        return None;
    };
    let divisor = resources::thousandths(field.get("divisor")).unwrap_or(1000);
    let known = [
        "limits.cpu",
        "limits.memory",
        "limits.ephemeral-storage",
        "requests.cpu",
        "requests.memory",
        "requests.ephemeral-storage",
    ];
    let amount = match field.get("resource").required().word(&known).split_once('.')? {
        ("limits", resource) => resources::thousandths(resources::limit(container, resource)),
        (_, resource) => resources::thousandths(resources::request(container, resource)).or(Some(0)),
    };
    if amount.is_none() {
        field.warn("left out: the container has no such limit");
    }
    Some(amount?.div_ceil(divisor).to_string())
}
