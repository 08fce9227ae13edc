//! Merges several files; later files win, as in docker/cli.

use std::collections::BTreeSet;

use crate::node::{YamlEntry, YamlNode, YamlValue};
use crate::schema::{KeyRule, Shape};

/// Merges `over` into `base`. Both are in long form.
pub(crate) fn merge(base: YamlNode, over: YamlNode, shape: &Shape) -> YamlNode {
    let at = base.at;
    match shape {
        Shape::Object(keys) => {
            // Options belong to a driver. If the driver differs, the old options are dropped.
            let driver = |n: &YamlNode| n.get("driver").and_then(YamlNode::scalar).map(str::to_owned);
            let fresh = keys.iter().any(|k| k.name == "options") && driver(&base) != driver(&over);
            maps(base, over, |key, base, over| {
                let found = keys.iter().find(|k| k.name == key).map(|k| &k.rule);
                match found {
                    Some(KeyRule::Used(_)) if fresh && key == "options" => over,
                    Some(KeyRule::Used(shape)) => merge(base, over, shape),
                    _ => over,
                }
            })
        }
        Shape::Named(inner) => maps(base, over, |_, base, over| merge(base, over, inner)),
        Shape::Networks | Shape::DependsOn => maps(base, over, |_, _, over| over),
        Shape::Pairs(_) | Shape::Ulimits => maps(base, over, |_, _, over| over),
        Shape::Texts | Shape::TextOrTexts | Shape::List(_) | Shape::Hosts => lists(at, base, over, |_| None),
        Shape::Ports => ports(at, base, over),
        Shape::Mounts => lists(at, base, over, |n| key(n, "target")),
        Shape::Files => lists(at, base, over, |n| key(n, "source")),
        Shape::Text
        | Shape::Word(_)
        | Shape::Bool
        | Shape::Int(..)
        | Shape::Share
        | Shape::Duration
        | Shape::Size
        | Shape::Cpus
        | Shape::Percent
        | Shape::Mode
        | Shape::Restart
        | Shape::Command
        | Shape::Test
        | Shape::External
        | Shape::OnDisconnect
        | Shape::Http
        | Shape::Statuses
        | Shape::Schedule => over,
    }
}

fn key(node: &YamlNode, key: &str) -> Option<String> {
    node.get(key).and_then(YamlNode::scalar).map(str::to_owned)
}

fn maps(
    base: YamlNode,
    over: YamlNode,
    mut both: impl FnMut(&str, YamlNode, YamlNode) -> YamlNode,
) -> YamlNode {
    let at = base.at;
    let (base, over) = match (base.value, over.value) {
        (YamlValue::Map(base), YamlValue::Map(over)) => (base, over),
        (_, value) => return YamlNode::new(over.at, value),
    };
    let mut all: Vec<YamlEntry> = base;
    for entry in over {
        match all.iter_mut().find(|e| e.key == entry.key) {
            Some(found) => {
                let old = std::mem::replace(&mut found.node, YamlNode::new(at, YamlValue::Null));
                found.node = both(&entry.key, old, entry.node);
            }
            None => all.push(entry),
        }
    }
    YamlNode::new(at, YamlValue::Map(all))
}

/// Appends the items of the second list. An item with an existing key replaces the old one, and equal items are kept
/// once.
fn lists(
    at: crate::node::Position,
    base: YamlNode,
    over: YamlNode,
    key: impl Fn(&YamlNode) -> Option<String>,
) -> YamlNode {
    let (mut all, more) = match (base.value, over.value) {
        (YamlValue::List(all), YamlValue::List(more)) => (all, more),
        (_, value) => return YamlNode::new(over.at, value),
    };
    for item in more {
        let same = |n: &YamlNode| match (key(n), key(&item)) {
            (Some(a), Some(b)) => a == b,
            _ => n.value == item.value,
        };
        match all.iter_mut().find(|n| same(n)) {
            Some(found) => *found = item,
            None => all.push(item),
        }
    }
    YamlNode::new(at, YamlValue::List(all))
}

/// Merges ports by their number. The address counts as well if one of the files has the number at several addresses.
fn ports(at: crate::node::Position, base: YamlNode, over: YamlNode) -> YamlNode {
    let get = |n: &YamlNode, k| n.get(k).and_then(YamlNode::scalar).unwrap_or_default().to_owned();
    let number = |n: &YamlNode| match n.get("published") {
        Some(_) => format!("{}/{}", get(n, "published"), get(n, "protocol")),
        None => format!(":{}/{}", get(n, "target"), get(n, "protocol")),
    };
    let mut shared = BTreeSet::new();
    for file in [&base, &over] {
        if let YamlValue::List(all) = &file.value {
            let mut seen = BTreeSet::new();
            shared.extend(all.iter().map(number).filter(|n| !seen.insert(n.clone())));
        }
    }
    lists(at, base, over, |n| {
        let number = number(n);
        let address = shared.contains(&number).then(|| get(n, "host_ip"));
        Some(format!("{number} {}", address.unwrap_or_default()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_file_replaces_a_port_but_not_its_other_addresses() {
        let file = |addresses: &[&str], target: u16| {
            let port = |a| format!("{{published: '80', host_ip: {a}, target: {target}}}");
            let all: Vec<String> = addresses.iter().map(port).collect();
            crate::node::parse(0, &format!("[{}]", all.join(","))).unwrap()
        };
        for (base, over, expected) in [
            (&["a"][..], &["b"][..], "b2"),
            (&["a", "b"], &["b"], "a1 b2"),
            (&["a"], &["a", "b"], "a2 b2"),
        ] {
            let YamlValue::List(all) = merge(file(base, 1), file(over, 2), &Shape::Ports).value else {
                panic!("a list");
            };
            let show = |n: &YamlNode| {
                ["host_ip", "target"]
                    .map(|k| n.get(k).unwrap().scalar().unwrap())
                    .concat()
            };
            assert_eq!(all.iter().map(show).collect::<Vec<_>>().join(" "), expected);
        }
    }
}
