//! Writes docs/reference/stack-files.md from the schema, and fails where the page says something else.
//!
//! `UPDATE=1 cargo test -p deploy --lib reference` writes the page anew.

mod examples;
mod readers;

use std::path::Path;

use crate::schema::{self, KeyRef, KeyRule, Shape, SwarmRule};

const PAGE: &str = "../docs/reference/stack-files.md";

const BEGIN: &str = "# Keys of stack files

This page lists every known key of a compose file. It is generated from the program: do not edit it. Unknown keys are errors, but for those
that begin with `x-`. [The guide](../services/compose.md) explains how files are used.

A file has two dialects. The column *value* describes Compose's dialect, which `rswarm up` uses. Swarm's dialect, which `rswarm stack deploy`
uses, is the same unless the last column says otherwise. [The Compose reference](stacks/compose-projects.md) has the differences beyond single keys.

A key that is *ignored* gives a warning. A key that is *refused* stops the deployment, with the reason and the place in the file. A key that is
*not needed* is checked, and gives no warning. This command checks a file, and deploys nothing:

```sh
rswarm compose config --quiet
```
";

/// The type of a value in words, and the keys of the mapping that it may be.
fn value(shape: &Shape) -> (String, &'static [KeyRef]) {
    let text = |text: &str| (text.to_owned(), &[][..]);
    match shape {
        Shape::Text => text("text"),
        Shape::Word(words) => {
            let words: Vec<String> = words.iter().map(|word| format!("`{word}`")).collect();
            text(&words.join(", "))
        }
        Shape::Bool => text("`true` or `false`"),
        Shape::Int(least, most) => text(&format!("number from {least} to {most}")),
        Shape::Id => text("number of a user or group"),
        Shape::Share => text("number from 0 to 1"),
        Shape::Duration => text("duration, such as `1m30s`"),
        Shape::Size => text("bytes, such as `64m`"),
        Shape::Cpus => text("CPUs, such as `0.5`"),
        Shape::Percent => text("per cent, such as `60%`"),
        Shape::Mode => text("octal permissions, such as `0440`"),
        Shape::Restart => text("`no`, `always`, `unless-stopped` or `on-failure[:N]`"),
        Shape::Object(keys) => ("mapping".into(), keys),
        Shape::Named(shape) => (format!("names, each with a {}", value(shape).0), value(shape).1),
        Shape::List(shape) => (format!("list; each entry: {}", value(shape).0), value(shape).1),
        Shape::OneOrList(shape) => (
            format!("one entry or a list; each: {}", value(shape).0),
            value(shape).1,
        ),
        Shape::Short(key, shape) => (format!("its `{}` alone, or a mapping", key.name), shape.keys()),
        Shape::Or(words, shape) => (
            format!("{}, or {}", value(&Shape::Word(words)).0, value(shape).0),
            value(shape).1,
        ),
        Shape::Only(words, _) => text(&format!("only {}", value(&Shape::Word(words)).0)),
        Shape::Companions => (
            format!(
                "list of mappings with the keys below, and with these keys of a service: `{}.resources`",
                schema::CONTAINER_KEYS.replace(' ', "`, `")
            ),
            schema::COMPANION.shape.keys(),
        ),
        Shape::Devices => (
            "list of `PATH[:PATH][:rwm]` or mappings".into(),
            schema::DEVICE.shape.keys(),
        ),
        Shape::Texts => text("list of texts"),
        Shape::TextOrTexts => text("text, or list of texts"),
        Shape::Command => text("list of words, or one text"),
        Shape::Test => text("list of words, or one text for a shell"),
        Shape::Pairs(_) => text("mapping, or list of `KEY=VALUE`"),
        Shape::Hosts => text("mapping, or list of `HOST:IP`"),
        Shape::Ports => (
            "list of `[IP:][PUBLISHED:]TARGET[/PROTOCOL]` or mappings".into(),
            schema::PORT.shape.keys(),
        ),
        Shape::Mounts => (
            "list of `SOURCE:TARGET[:ro]` or mappings".into(),
            schema::MOUNT.shape.keys(),
        ),
        Shape::Configs => ("list of names or mappings".into(), schema::CONFIG_REF.keys()),
        Shape::Networks => (
            "list of names, or names with a mapping".into(),
            schema::ATTACHMENT.shape.keys(),
        ),
        Shape::Ulimits => (
            "names, each with a number or a mapping".into(),
            schema::ULIMIT.shape.keys(),
        ),
        Shape::External => ("`true`, or a mapping".into(), schema::EXTERNAL.shape.keys()),
        Shape::OnDisconnect => ("`keep`, or a mapping".into(), schema::ON_DISCONNECT.shape.keys()),
        Shape::Http => ("`PORT[/PATH]`, or a mapping".into(), schema::HTTP.shape.keys()),
        Shape::Routes => (
            "list of `HOST[/PATH]` or mappings".into(),
            schema::ROUTE.shape.keys(),
        ),
        Shape::Login => value(&schema::LOGIN),
        Shape::RouteTls => (
            "`auto`, `off`, `passthrough`, or a mapping".into(),
            schema::ROUTE_TLS.shape.keys(),
        ),
        Shape::Switch(shape) => ("`true`, `false`, or a mapping".into(), shape.keys()),
        Shape::Cors => (
            "one origin, a list of them, or a mapping".into(),
            schema::CORS.shape.keys(),
        ),
        Shape::RateLimit => (
            "a rate such as `100/s`, or a mapping".into(),
            schema::RATE_LIMIT.shape.keys(),
        ),
        Shape::StatusList => text("HTTP statuses and ranges, such as `404,500-599`"),
        Shape::Subnet => text("IP address, or subnet such as `10.0.0.0/8`"),
        Shape::Statuses => text("HTTP status, or a range such as `200-299`"),
        Shape::Schedule => (
            "text as in cron(8), or a mapping".into(),
            schema::SCHEDULE.shape.keys(),
        ),
        Shape::DependsOn => (
            "list of services, or services with a mapping".into(),
            schema::DEPENDENCY.shape.keys(),
        ),
    }
}

fn shape_of(key: KeyRef) -> Option<&'static Shape> {
    match &key.rule {
        KeyRule::Used(shape) | KeyRule::Unneeded(shape, _) | KeyRule::Ignored(shape, _) => Some(shape),
        KeyRule::Refused(_) => None,
    }
}

/// Adds a table for a mapping, and after it those of the mappings in it.
fn describe(path: &str, keys: &[KeyRef], page: &mut String) {
    let title = if path.is_empty() { "Top level" } else { path };
    page.push_str(&format!(
        "\n## {title}\n\n| key | value | in Swarm's dialect |\n|---|---|---|\n"
    ));
    for key in keys {
        let text = match &key.rule {
            KeyRule::Used(shape) => value(shape).0,
            KeyRule::Unneeded(shape, why) => format!("{}; *not needed: {why}*", value(shape).0),
            KeyRule::Ignored(shape, why) => format!("{}; *{why}*", value(shape).0),
            KeyRule::Refused(why) => format!("*refused: {why}*"),
        };
        let swarm = match key.swarm {
            SwarmRule::Same => "",
            SwarmRule::Dropped(_) if matches!(key.rule, KeyRule::Ignored(..)) => "",
            SwarmRule::Dropped(_) => "*ignored*",
            SwarmRule::OnlyWith(other) => &format!("*ignored* without `{other}`"),
            SwarmRule::Lenient => "a wrong value is *ignored*",
        };
        page.push_str(&format!(
            "| `{}` | {} | {swarm} |\n",
            key.name,
            text.replace('|', "\\|")
        ));
    }
    for key in keys {
        if let Some(shape) = shape_of(key)
            && !value(shape).1.is_empty()
        {
            let path = if path.is_empty() {
                key.name.to_owned()
            } else {
                format!("{path}.{}", key.name)
            };
            describe(&path, value(shape).1, page);
        }
    }
}

#[test]
fn the_reference_lists_every_key() {
    let mut page = BEGIN.to_owned();
    describe("", value(&schema::FILE.shape).1, &mut page);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::create_dir_all(file.parent().expect("a folder")).expect("make the folder of the page");
        std::fs::write(&file, &page).expect("write the page");
    }
    let known = std::fs::read_to_string(&file).unwrap_or_default();
    assert!(
        known == page,
        "{PAGE} is out of date: UPDATE=1 cargo test -p deploy --lib reference"
    );
}
