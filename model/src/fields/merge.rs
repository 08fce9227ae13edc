//! Carries the difference between two specs over to a third one. `#[spec(merge = …)]` names the rule of a field.

use std::collections::{BTreeMap, BTreeSet};

use crate::spec::{
    Companion, ConfigRef, Dependency, Labels, Mount, NetworkAttachment, PortSpec, Route, SecretRef,
    ServiceSpec,
};

/// A struct whose fields are merged one by one.
pub trait MergeFields {
    /// Applies the changes from `opened` to `edited` to `live`, with the rule of each field.
    fn merge_fields(opened: &Self, edited: &Self, live: &Self) -> Self;
}

/// Applies the changes from `opened` to `edited` to `live`. Fields that the edit has not changed keep their live value.
pub fn by_field<T: MergeFields>(opened: &T, edited: &T, live: &T) -> T {
    T::merge_fields(opened, edited, live)
}

/// The default rule: the live value stays, unless the edit has changed the field.
pub(crate) fn whole<T: Clone + PartialEq>(opened: &T, edited: &T, live: &T) -> T {
    if opened == edited { live } else { edited }.clone()
}

/// Defines a function that merges a list, from the key of its items and their rule.
macro_rules! lists {
    ($(fn $name:ident: $kind:ty, $key:expr, $rule:expr;)*) => {$(
        // Only a crate that merges specs compiles the function.
        #[inline]
        pub(crate) fn $name(opened: &[$kind], edited: &[$kind], live: &[$kind]) -> Vec<$kind> {
            list([opened, edited, live], $key, $rule)
        }
    )*};
}

lists! {
    fn words: String, String::clone, whole;
    fn variables: String, |line| line.split('=').next().unwrap_or_default().to_owned(), whole;
    fn mounts: Mount, |m| m.target.clone(), by_field;
    fn secrets: SecretRef, |s| if s.variable.is_empty() { s.target.name.clone() } else { format!("{}=", s.variable) }, whole;
    fn companions: Companion, |c| c.name.clone(), by_field;
    fn configs: ConfigRef, |c| c.target.name.trim_start_matches('/').to_owned(), whole;
    fn attachments: NetworkAttachment, |n| n.name.clone(), attachment;
    fn dependencies: Dependency, |d| d.service.clone(), whole;
    fn ports: PortSpec, port_key, by_field;
    fn routes: Route, route_key, by_field;
}

fn port_key(port: &PortSpec) -> String {
    format!("{}:{}/{}", port.published, port.target, port.protocol.as_str())
}

fn route_key(route: &Route) -> String {
    format!(
        "{}{}{}",
        route.host,
        route.path,
        if route.exact { " (exact)" } else { "" }
    )
}

/// Finds an item that the edit changes or deletes although a command has replaced it, and its replacement. A merge would keep the replacement.
pub fn conflict(specs: [&ServiceSpec; 3]) -> Option<(String, String)> {
    let lists = [
        specs.map(|s| Vec::from_iter(s.endpoint.ports.iter().map(port_key))),
        specs.map(|s| Vec::from_iter(s.routes.iter().map(route_key))),
        specs.map(|s| Vec::from_iter(s.task.networks.iter().map(|n| n.name.clone()))),
        specs.map(|s| s.task.placement.constraints.clone()),
    ];
    lists.iter().find_map(|[opened, edited, live]| {
        let only_in = |own: &[String], other: &[String]| {
            own.iter()
                .find(|&key| !edited.contains(key) && !other.contains(key))
                .cloned()
        };
        only_in(opened, live).zip(only_in(live, opened))
    })
}

fn attachment(
    opened: &NetworkAttachment,
    edited: &NetworkAttachment,
    live: &NetworkAttachment,
) -> NetworkAttachment {
    by_field(
        opened,
        edited,
        if opened.name == edited.name { live } else { opened },
    )
}

pub(crate) fn optional<T: MergeFields + Clone + PartialEq>(
    opened: &Option<T>,
    edited: &Option<T>,
    live: &Option<T>,
) -> Option<T> {
    match (opened, edited, live) {
        (Some(opened), Some(edited), Some(live)) => Some(by_field(opened, edited, live)),
        _ => whole(opened, edited, live),
    }
}

pub(crate) fn map(opened: &Labels, edited: &Labels, live: &Labels) -> Labels {
    let entry = |key: &String| {
        Some((
            key.clone(),
            whole(&opened.get(key), &edited.get(key), &live.get(key))?.clone(),
        ))
    };
    edited.keys().chain(live.keys()).filter_map(entry).collect()
}

/// The keys of a list. Each has a number that tells equal ones apart.
fn keys<T>(items: &[T], key: fn(&T) -> String) -> Vec<(String, usize)> {
    let mut counts = BTreeMap::<String, usize>::new();
    let numbered = |key: String| {
        (
            key.clone(),
            *counts.entry(key).and_modify(|count| *count += 1).or_default(),
        )
    };
    items.iter().map(key).map(numbered).collect()
}

/// The items have the order of the edit. Those that only the live list has come last.
fn list<T: Clone + PartialEq>(
    [opened, edited, live]: [&[T]; 3],
    key: fn(&T) -> String,
    rule: fn(&T, &T, &T) -> T,
) -> Vec<T> {
    if opened == edited {
        return live.to_vec();
    }
    let [opened_keys, edited_keys, live_keys] = [opened, edited, live].map(|items| keys(items, key));
    let was = BTreeMap::from_iter(opened_keys.iter().zip(opened));
    let is = BTreeMap::from_iter(live_keys.iter().zip(live));
    let wanted = BTreeSet::from_iter(&edited_keys);
    // In a list that keeps its length, new keys stand for edited items: a port with another number stays on its address.
    let mut replaced = opened_keys
        .iter()
        .filter(|key| opened.len() == edited.len() && !wanted.contains(key));
    let mut all = Vec::new();
    for (key, item) in edited_keys.iter().zip(edited) {
        let key = if was.contains_key(key) {
            key
        } else {
            replaced.next().unwrap_or(key)
        };
        match (was.get(key), is.get(key)) {
            (Some(&was), Some(&is)) => all.push(rule(was, item, is)),
            (Some(&was), None) if was == item => {}
            _ => all.push(item.clone()),
        }
    }
    let added = live_keys
        .iter()
        .zip(live)
        .filter(|(key, _)| !was.contains_key(key) && !wanted.contains(key));
    all.extend(added.map(|(_, item)| item.clone()));
    all
}
