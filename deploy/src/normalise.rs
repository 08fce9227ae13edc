//! Brings a file into its long form, as the schema says, and reports everything that does not fit.

use model::spec::DependencyCondition;
use model::{Bytes, NanoCpus};

use crate::grammar;
use crate::healthcheck;
use crate::node::{YamlEntry, YamlNode, YamlValue};
use crate::problem::Report;
use crate::schema::{
    ATTACHMENT, DEPENDENCY, EXTERNAL, FILE_REF, HTTP, KeyRule, MOUNT, ON_DISCONNECT, PORT, PROPAGATION,
    SCHEDULE, SchemaKey, Shape, ULIMIT,
};

/// Brings a tree into its long form. Reports everything that does not fit, and removes ignored keys.
pub(crate) fn normalise(node: &YamlNode, shape: &Shape, path: &str, report: &mut Report) -> Option<YamlNode> {
    let at = node.at;
    let mut refuse = |message: String| -> Option<YamlNode> {
        report.problem(at, path, message);
        None
    };
    let must = |what: &str| format!("must be {what}, not {}", node.kind());
    match shape {
        Shape::Text => match &node.value {
            YamlValue::Text(t) | YamlValue::Number(t) => Some(YamlNode::text(at, t.clone())),
            YamlValue::Bool(b) => refuse(format!("must be a text: write \"{b}\" with quotes")),
            YamlValue::Null | YamlValue::List(_) | YamlValue::Map(_) => refuse(must("a text")),
        },
        Shape::Word(words) => match node.scalar() {
            Some(t) if words.contains(&t) => Some(YamlNode::text(at, t)),
            Some(t) => refuse(format!("\"{t}\" is not one of {}", words.join(", "))),
            None => refuse(must("a text")),
        },
        Shape::Bool => match node.scalar().map(truth) {
            Some(Some(b)) => Some(YamlNode::new(at, YamlValue::Bool(b))),
            Some(None) => refuse(format!("\"{}\" is neither true nor false", scalar(node))),
            None => refuse(must("true or false")),
        },
        Shape::Int(least, most) => match node.scalar().map(whole) {
            Some(Some(n)) if (*least..=*most).contains(&n) => {
                Some(YamlNode::new(at, YamlValue::Number(n.to_string())))
            }
            Some(Some(n)) => refuse(format!("{n} is out of range: {least} to {most}")),
            Some(None) => refuse(format!("\"{}\" is not a whole number", scalar(node))),
            None => refuse(must("a whole number")),
        },
        Shape::Share => match node.scalar().map(str::parse::<f64>) {
            Some(Ok(n)) if (0.0..=1.0).contains(&n) => {
                Some(YamlNode::new(at, YamlValue::Number(n.to_string())))
            }
            Some(_) => refuse(format!("\"{}\" is not a number from 0 to 1", scalar(node))),
            None => refuse(must("a number")),
        },
        Shape::Duration => match node.scalar().map(model::units::parse_duration) {
            Some(Ok(d)) => Some(YamlNode::text(at, model::units::format_duration(d))),
            Some(Err(e)) => refuse(e.to_string()),
            None => refuse(must("a duration such as 10s")),
        },
        Shape::Size => match node.scalar().map(str::parse::<Bytes>) {
            Some(Ok(b)) => Some(YamlNode::text(at, b.0.to_string())),
            Some(Err(e)) => refuse(e.to_string()),
            None => refuse(must("a size such as 64m")),
        },
        Shape::Cpus => match node.scalar() {
            Some(t) => match t.parse::<NanoCpus>() {
                Ok(_) => Some(YamlNode::text(at, t)),
                Err(e) => refuse(e.to_string()),
            },
            None => refuse(must("a number of CPUs such as 0.5")),
        },
        Shape::Percent => match node.scalar() {
            Some(t) => match t.trim_end_matches('%').trim_end().parse::<u32>() {
                Ok(n @ 1..=1000) => Some(YamlNode::text(at, n.to_string())),
                Ok(_) | Err(_) => refuse(format!("\"{t}\" is not a percentage from 1 to 1000")),
            },
            None => refuse(must("a percentage such as 60%")),
        },
        Shape::Mode => mode(node, path, report),
        Shape::Restart => match node.scalar() {
            Some("false") => Some(YamlNode::text(at, "no")),
            Some(t) if grammar::parse_restart(t).is_some() => Some(YamlNode::text(at, t)),
            Some(t) => refuse(format!(
                "\"{t}\" is not one of no, always, unless-stopped, on-failure[:attempts]"
            )),
            None => refuse(must("a text")),
        },
        Shape::Object(keys) => object(node, keys, path, report),
        Shape::Named(inner) => named(node, path, report, |n, path, report| {
            let empty = YamlNode::new(n.at, YamlValue::Map(Vec::new()));
            let n = if n.value == YamlValue::Null { &empty } else { n };
            normalise(n, inner, path, report)
        }),
        Shape::List(inner) => list(node, path, report, |n, path, report| {
            normalise(n, inner, path, report).into_iter().collect()
        }),
        Shape::Texts => list(node, path, report, |n, path, report| {
            normalise(n, &Shape::Text, path, report).into_iter().collect()
        }),
        Shape::TextOrTexts => match node.scalar() {
            Some(_) => normalise(node, &Shape::Text, path, report)
                .map(|text| YamlNode::new(at, YamlValue::List(vec![text]))),
            None => normalise(node, &Shape::Texts, path, report),
        },
        Shape::Command => match &node.value {
            YamlValue::Text(t) => match shlex::split(t) {
                Some(words) => Some(YamlNode::new(
                    at,
                    YamlValue::List(words.into_iter().map(|w| YamlNode::text(at, w)).collect()),
                )),
                None => refuse("a quote is not closed".into()),
            },
            _ => normalise(node, &Shape::TextOrTexts, path, report),
        },
        Shape::Test => match &node.value {
            YamlValue::Text(t) => Some(YamlNode::new(
                at,
                YamlValue::List(vec![
                    YamlNode::text(at, "CMD-SHELL"),
                    YamlNode::text(at, t.clone()),
                ]),
            )),
            _ => test(node, path, report),
        },
        Shape::Pairs(keep) => pairs(node, *keep, path, report),
        Shape::Hosts => hosts(node, path, report),
        Shape::Ports => list(node, path, report, port),
        Shape::Mounts => list(node, path, report, |n, path, report| {
            mount(n, path, report).into_iter().collect()
        }),
        Shape::Files => list(node, path, report, |n, path, report| {
            let long = short(n, |t| vec![("source", t.to_owned())]);
            normalise(&long, &FILE_REF, path, report).into_iter().collect()
        }),
        Shape::Networks => networks(node, path, report),
        Shape::Ulimits => named(node, path, report, |n, path, report| {
            let long = short(n, |t| vec![("soft", t.to_owned()), ("hard", t.to_owned())]);
            let long = normalise(&long, &ULIMIT, path, report)?;
            if long.get("soft").is_none() || long.get("hard").is_none() {
                report.problem(n.at, path, "needs both soft and hard");
            }
            Some(long)
        }),
        Shape::External => match &node.value {
            YamlValue::Map(_) => normalise(node, &EXTERNAL, path, report),
            _ => normalise(node, &Shape::Bool, path, report),
        },
        Shape::OnDisconnect => match &node.value {
            YamlValue::Map(_) => normalise(node, &ON_DISCONNECT, path, report),
            _ => normalise(node, &Shape::Word(&["keep"]), path, report),
        },
        Shape::Http => {
            let long = short(node, |t| {
                let (port, of_port) = healthcheck::split(t);
                vec![("port", port.to_owned()), ("path", of_port.to_owned())]
            });
            let long = normalise(&long, &HTTP, path, report)?;
            if long.get("port").is_none() {
                report.problem(at, path, "needs a port");
            }
            Some(long)
        }
        Shape::Statuses => match node.scalar().map(|t| (t, healthcheck::parse_status(t))) {
            Some((t, Ok(_))) => Some(YamlNode::text(at, t)),
            Some((_, Err(e))) => refuse(e),
            None => refuse(must("an HTTP status such as 200, or 200-399")),
        },
        Shape::Schedule => schedule(node, path, report),
        Shape::DependsOn => depends_on(node, path, report),
    }
}

/// Converts the text form of a schedule to a mapping.
fn schedule(node: &YamlNode, path: &str, report: &mut Report) -> Option<YamlNode> {
    let at = node.at;
    if let YamlValue::Map(_) = &node.value {
        let map = normalise(node, &SCHEDULE, path, report)?;
        if map.get("cron").is_none() {
            report.problem(at, path, "needs cron, such as \"*/5 * * * *\"");
        }
        return Some(map);
    }
    let Some(text) = node.scalar() else {
        let message = format!(
            "must be a text such as \"*/5 * * * *\" or a mapping, not {}",
            node.kind()
        );
        report.problem(at, path, message);
        return None;
    };
    Some(map(node, vec![("cron", text.to_owned())]))
}

fn scalar(node: &YamlNode) -> &str {
    node.scalar().unwrap_or_default()
}

fn truth(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// Parses a whole number as in YAML 1.2: decimal, `0x…` or `0o…`.
fn whole(text: &str) -> Option<i64> {
    let digits = text.strip_prefix('+').unwrap_or(text);
    if let Some(hex) = digits.strip_prefix("0x") {
        return i64::from_str_radix(hex, 16).ok();
    }
    if let Some(octal) = digits.strip_prefix("0o") {
        return i64::from_str_radix(octal, 8).ok();
    }
    digits.parse().ok()
}

/// Reads permission bits. `0440`, `0o440` and `"440"` are octal. A plain `440` is decimal, as in Docker, and gives a
/// warning.
fn mode(node: &YamlNode, path: &str, report: &mut Report) -> Option<YamlNode> {
    let text = match &node.value {
        YamlValue::Text(t) | YamlValue::Number(t) => t.as_str(),
        YamlValue::Null | YamlValue::Bool(_) | YamlValue::List(_) | YamlValue::Map(_) => {
            let message = format!("must be permission bits such as 0440, not {}", node.kind());
            report.problem(node.at, path, message);
            return None;
        }
    };
    let decimal = matches!(node.value, YamlValue::Number(_)) && !text.starts_with('0');
    let bits = if decimal {
        text.parse().ok()
    } else {
        u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8).ok()
    };
    let Some(bits) = bits.filter(|b| *b <= 0o7777) else {
        let message = format!("\"{text}\" is not a file mode: write it as 0440");
        report.problem(node.at, path, message);
        return None;
    };
    if decimal && (3..=4).contains(&text.len()) && text.bytes().all(|b| b < b'8') {
        let message = format!("{text} is a decimal number and means {bits:04o}: write 0{text} for octal");
        report.warn(node.at, path, message);
    }
    Some(YamlNode::text(node.at, format!("{bits:04o}")))
}

fn join(path: &str, key: &str) -> String {
    if path.is_empty() {
        key.to_owned()
    } else {
        format!("{path}.{key}")
    }
}

fn object(node: &YamlNode, keys: &[SchemaKey], path: &str, report: &mut Report) -> Option<YamlNode> {
    let YamlValue::Map(entries) = &node.value else {
        report.problem(node.at, path, format!("must be a mapping, not {}", node.kind()));
        return None;
    };
    let mut all = Vec::new();
    for entry in entries.iter().filter(|e| !e.key.starts_with("x-")) {
        let path = join(path, &entry.key);
        let Some(key) = keys.iter().find(|k| k.name == entry.key) else {
            let known = keys
                .iter()
                .filter(|k| matches!(k.rule, KeyRule::Used(_)))
                .map(|k| k.name);
            let hint = nearest(&entry.key, known).map_or(String::new(), |n| format!("; did you mean {n}?"));
            report.problem(entry.at, &path, format!("there is no such key{hint}"));
            continue;
        };
        match &key.rule {
            KeyRule::Used(_) if entry.node.value == YamlValue::Null => {}
            KeyRule::Used(shape) => {
                all.extend(normalise(&entry.node, shape, &path, report).map(|n| entry.with(n)));
            }
            KeyRule::Ignored(why) => report.warn(entry.at, &path, *why),
            KeyRule::Refused(why) => report.problem(entry.at, &path, *why),
        }
    }
    Some(YamlNode::new(node.at, YamlValue::Map(all)))
}

/// The known key with the fewest differing letters, if there are only a few.
fn nearest<'a>(key: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|k| (strsim::damerau_levenshtein(key, k), k))
        .filter(|(distance, _)| *distance <= 1 + key.len() / 4)
        .min()
        .map(|(_, k)| k)
}

fn named(
    node: &YamlNode,
    path: &str,
    report: &mut Report,
    mut inner: impl FnMut(&YamlNode, &str, &mut Report) -> Option<YamlNode>,
) -> Option<YamlNode> {
    let YamlValue::Map(entries) = &node.value else {
        report.problem(node.at, path, format!("must be a mapping, not {}", node.kind()));
        return None;
    };
    let mut all = Vec::new();
    for entry in entries {
        all.extend(inner(&entry.node, &join(path, &entry.key), report).map(|n| entry.with(n)));
    }
    Some(YamlNode::new(node.at, YamlValue::Map(all)))
}

fn list(
    node: &YamlNode,
    path: &str,
    report: &mut Report,
    mut inner: impl FnMut(&YamlNode, &str, &mut Report) -> Vec<YamlNode>,
) -> Option<YamlNode> {
    let YamlValue::List(items) = &node.value else {
        report.problem(node.at, path, format!("must be a list, not {}", node.kind()));
        return None;
    };
    let mut all = Vec::new();
    for (i, item) in items.iter().enumerate() {
        all.extend(inner(item, &format!("{path}[{i}]"), report));
    }
    Some(YamlNode::new(node.at, YamlValue::List(all)))
}

/// Converts a scalar to the mapping that it stands for. Other values stay as they are.
fn short(node: &YamlNode, long: impl FnOnce(&str) -> Vec<(&'static str, String)>) -> YamlNode {
    match node.scalar() {
        Some(text) => map(node, long(text)),
        None => node.clone(),
    }
}

fn map(node: &YamlNode, entries: Vec<(&'static str, String)>) -> YamlNode {
    let entries = entries.into_iter().map(|(key, value)| YamlEntry {
        key: key.to_owned(),
        at: node.at,
        node: YamlNode::text(node.at, value),
    });
    YamlNode::new(node.at, YamlValue::Map(entries.collect()))
}

fn test(node: &YamlNode, path: &str, report: &mut Report) -> Option<YamlNode> {
    let found = normalise(node, &Shape::Texts, path, report)?;
    let first = found.items().first().and_then(YamlNode::scalar);
    if matches!(first, None | Some("NONE" | "CMD" | "CMD-SHELL")) {
        return Some(found);
    }
    report.problem(node.at, path, "must begin with NONE, CMD or CMD-SHELL");
    None
}

fn pairs(node: &YamlNode, keep: bool, path: &str, report: &mut Report) -> Option<YamlNode> {
    let blank = if keep {
        YamlValue::Null
    } else {
        YamlValue::Text(String::new())
    };
    let mut all: Vec<YamlEntry> = Vec::new();
    match &node.value {
        YamlValue::Map(entries) => {
            for e in entries {
                let value = match (&e.node.value, e.node.scalar()) {
                    (YamlValue::Null, _) => blank.clone(),
                    (_, Some(text)) => YamlValue::Text(text.to_owned()),
                    (_, None) => {
                        let message = format!("must be a text or a number, not {}", e.node.kind());
                        report.problem(e.node.at, &join(path, &e.key), message);
                        continue;
                    }
                };
                all.push(YamlEntry {
                    key: e.key.clone(),
                    at: e.at,
                    node: YamlNode::new(e.node.at, value),
                });
            }
        }
        YamlValue::List(items) => {
            for (i, item) in items.iter().enumerate() {
                let Some(text) = item.scalar() else {
                    let message = format!("must be KEY=VALUE, not {}", item.kind());
                    report.problem(item.at, &format!("{path}[{i}]"), message);
                    continue;
                };
                let (key, value) = match text.split_once('=') {
                    Some((key, value)) => (key, YamlValue::Text(value.to_owned())),
                    None => (text, blank.clone()),
                };
                all.retain(|e| e.key != key);
                all.push(YamlEntry {
                    key: key.to_owned(),
                    at: item.at,
                    node: YamlNode::new(item.at, value),
                });
            }
        }
        YamlValue::Null | YamlValue::Bool(_) | YamlValue::Number(_) | YamlValue::Text(_) => {
            let message = format!("must be a mapping or a list of KEY=VALUE, not {}", node.kind());
            report.problem(node.at, path, message);
            return None;
        }
    }
    for e in &all {
        if e.key.is_empty() {
            report.problem(e.at, path, "a key is empty");
        }
    }
    Some(YamlNode::new(node.at, YamlValue::Map(all)))
}

fn hosts(node: &YamlNode, path: &str, report: &mut Report) -> Option<YamlNode> {
    let mut all = Vec::new();
    match &node.value {
        YamlValue::Map(entries) => {
            for e in entries {
                let addresses = match &e.node.value {
                    YamlValue::List(items) => items.as_slice(),
                    _ => std::slice::from_ref(&e.node),
                };
                for address in addresses {
                    let text = address.scalar().unwrap_or_default();
                    let line = YamlNode::text(e.at, format!("{}={text}", e.key));
                    all.extend(host(&line, &join(path, &e.key), report));
                }
            }
        }
        _ => {
            return list(node, path, report, |n, path, report| {
                host(n, path, report).into_iter().collect()
            });
        }
    }
    Some(YamlNode::new(node.at, YamlValue::List(all)))
}

fn host(node: &YamlNode, path: &str, report: &mut Report) -> Option<YamlNode> {
    let read = node
        .scalar()
        .map_or_else(|| Err("must be HOST:ADDRESS".to_owned()), grammar::parse_host);
    match read {
        Ok((name, address)) => Some(YamlNode::text(node.at, format!("{name}:{address}"))),
        Err(why) => {
            report.problem(node.at, path, why);
            None
        }
    }
}

/// The long form of a port range: one node for each port of `published: "8000-8010"`, as the short form allows.
fn each_published(node: &YamlNode) -> Option<Vec<YamlNode>> {
    let published = node.get("published")?.scalar().filter(|p| p.contains('-'))?;
    let target = node.get("target")?.scalar()?;
    let ports = grammar::parse_ports(&format!("{published}:{target}")).ok()?;
    let one = |published: u16| {
        let mut one = node.clone();
        if let YamlValue::Map(entries) = &mut one.value {
            let those = entries.iter_mut().filter(|e| e.key == "published");
            those.for_each(|e| e.node = YamlNode::text(e.node.at, published.to_string()));
        }
        one
    };
    Some(ports.iter().map(|p| one(p.published)).collect())
}

fn port(node: &YamlNode, path: &str, report: &mut Report) -> Vec<YamlNode> {
    let Some(text) = node.scalar() else {
        if let Some(each) = each_published(node) {
            return each.iter().flat_map(|n| port(n, path, report)).collect();
        }
        let Some(long) = normalise(node, &PORT, path, report) else {
            return Vec::new();
        };
        if long.get("target").is_none() {
            report.problem(node.at, path, "target is missing");
        }
        return vec![long];
    };
    let parsed = match grammar::parse_ports(text) {
        Ok(all) if !text.contains('=') => all,
        Ok(_) => {
            report.problem(
                node.at,
                path,
                format!("{text}: write a mapping with target and published"),
            );
            return Vec::new();
        }
        Err(e) => {
            report.problem(node.at, path, e);
            return Vec::new();
        }
    };
    let long = parsed.into_iter().map(|p| {
        let mut all = vec![
            ("mode", "ingress".to_owned()),
            ("target", p.target.to_string()),
            ("protocol", p.protocol.as_str().to_owned()),
        ];
        if p.published != 0 {
            all.push(("published", p.published.to_string()));
        }
        if !p.host_ip.is_empty() {
            all.push(("host_ip", p.host_ip));
        }
        map(node, all)
    });
    long.filter_map(|n| normalise(&n, &PORT, path, report)).collect()
}

fn mount(node: &YamlNode, path: &str, report: &mut Report) -> Option<YamlNode> {
    let long = match node.scalar() {
        Some(text) => match short_mount(node, text) {
            Ok(long) => long,
            Err(e) => {
                report.problem(node.at, path, e);
                return None;
            }
        },
        None => node.clone(),
    };
    let mut long = normalise(&long, &MOUNT, path, report)?;
    let kind = long
        .get("type")
        .and_then(YamlNode::scalar)
        .unwrap_or("volume")
        .to_owned();
    if long.get("type").is_none() {
        report.problem(node.at, path, "type is missing: volume, bind or tmpfs");
    }
    if long.get("target").is_none() {
        report.problem(node.at, path, "target is missing");
    }
    if kind == "bind" && long.get("source").is_none() {
        report.problem(
            node.at,
            path,
            "source is missing: a bind needs a path of the node",
        );
    }
    if matches!(kind.as_str(), "npipe" | "cluster" | "image") {
        report.problem(node.at, path, format!("mounts of type {kind} are not supported"));
    }
    if let YamlValue::Map(entries) = &mut long.value {
        entries.retain(|e| {
            let foreign = matches!(e.key.as_str(), "bind" | "volume" | "tmpfs") && e.key != kind;
            if foreign {
                let message = format!("does not fit type {kind}");
                report.problem(e.at, &join(path, &e.key), message);
            }
            !foreign
        });
    }
    Some(long)
}

/// Parses `[SOURCE:]TARGET[:OPTIONS]`.
fn short_mount(node: &YamlNode, text: &str) -> Result<YamlNode, String> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts.as_slice() {
        [target] => ("", *target, ""),
        [source, target] if target.starts_with('/') => (*source, *target, ""),
        [target, options] if target.starts_with('/') => ("", *target, *options),
        [source, target] => (*source, *target, ""),
        [source, target, options] => (*source, *target, *options),
        _ => return Err(format!("{text}: write [SOURCE:]TARGET[:OPTIONS]")),
    };
    if target.is_empty() || (parts.len() == 3 && source.is_empty()) {
        return Err(format!("{text}: write [SOURCE:]TARGET[:OPTIONS]"));
    }
    let bind = source.starts_with(['.', '/', '~']);
    let mut all = vec![
        ("type", if bind { "bind" } else { "volume" }.to_owned()),
        ("target", target.to_owned()),
    ];
    if !source.is_empty() {
        all.push(("source", source.to_owned()));
    }
    let mut inner = None;
    for option in options.split(',').filter(|o| !o.is_empty()) {
        match option {
            "ro" => all.push(("read_only", "true".to_owned())),
            "rw" | "z" | "Z" | "cached" | "delegated" | "consistent" => {}
            "nocopy" if !bind => inner = Some(("volume", ("nocopy", "true".to_owned()))),
            p if bind && PROPAGATION.contains(&p) => {
                inner = Some(("bind", ("propagation", p.to_owned())));
            }
            other => return Err(format!("{text}: there is no option {other}")),
        }
    }
    let mut long = map(node, all);
    if let (Some((key, entry)), YamlValue::Map(entries)) = (inner, &mut long.value) {
        entries.push(YamlEntry {
            key: key.to_owned(),
            at: node.at,
            node: map(node, vec![entry]),
        });
    }
    Ok(long)
}

fn networks(node: &YamlNode, path: &str, report: &mut Report) -> Option<YamlNode> {
    let empty = |at| YamlNode::new(at, YamlValue::Map(Vec::new()));
    if let YamlValue::Map(_) = &node.value {
        return named(node, path, report, |n, path, report| {
            if n.value == YamlValue::Null {
                return Some(empty(n.at));
            }
            normalise(n, &ATTACHMENT, path, report)
        });
    }
    names(node, &[], path, report)
}

/// Brings `depends_on` into its long form: a list of names becomes a mapping.
fn depends_on(node: &YamlNode, path: &str, report: &mut Report) -> Option<YamlNode> {
    if let YamlValue::Map(_) = &node.value {
        return named(node, path, report, |n, path, report| {
            let long = normalise(n, &DEPENDENCY, path, report)?;
            if n.get("condition").is_none() {
                let message =
                    "needs a condition: service_started, service_healthy or service_completed_successfully";
                report.problem(n.at, path, message);
            }
            Some(long)
        });
    }
    let started = ("condition", DependencyCondition::Started.as_str().to_owned());
    names(node, &[started], path, report)
}

/// Turns a list of names into a mapping. Each name occurs once there, and has the same settings.
fn names(
    node: &YamlNode,
    settings: &[(&'static str, String)],
    path: &str,
    report: &mut Report,
) -> Option<YamlNode> {
    let mut all: Vec<YamlEntry> = Vec::new();
    for name in normalise(node, &Shape::Texts, path, report)?.items() {
        if all.iter().all(|e| e.key != scalar(name)) {
            all.push(YamlEntry {
                key: scalar(name).to_owned(),
                at: name.at,
                node: map(name, settings.to_vec()),
            });
        }
    }
    Some(YamlNode::new(node.at, YamlValue::Map(all)))
}
