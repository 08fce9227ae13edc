//! The service that runs Traefik, and the settings of its command and environment that decide what labels mean.

use std::collections::BTreeMap;

use crate::node::{YamlEntry, YamlNode};
use crate::problem::Report;

/// The schemes by which clients reach a router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Schemes {
    Http,
    Https,
    Both,
}

/// What the file says about Traefik itself. Without such a service, the defaults hold.
pub(super) struct TraefikSettings {
    /// Whether services without `traefik.enable` are served.
    pub exposes_by_default: bool,
    /// The address of each entry point.
    addresses: BTreeMap<String, String>,
}

pub(super) fn is_traefik(service: &YamlEntry) -> bool {
    let image = service.node.text_of("image").unwrap_or_default();
    let name = image.rsplit('/').next().unwrap_or_default();
    name.split([':', '@']).next() == Some("traefik")
}

impl TraefikSettings {
    pub(super) fn read(tree: &YamlNode, report: &mut Report) -> Self {
        let mut settings = Self {
            exposes_by_default: true,
            addresses: BTreeMap::new(),
        };
        for service in tree.entries_of("services").iter().filter(|s| is_traefik(s)) {
            let words = ["entrypoint", "command"].map(|key| service.node.items_of(key));
            let flags = words.into_iter().flatten().flat_map(|word| {
                let parts = word.scalar().unwrap_or_default().split_whitespace();
                parts.filter_map(|part| Some((word.at, part.strip_prefix("--")?.to_owned())))
            });
            let variables = service.node.entries_of("environment").iter().filter_map(|entry| {
                let name = entry.key.strip_prefix("TRAEFIK_")?.replace('_', ".");
                Some((
                    entry.at,
                    format!("{name}={}", entry.node.scalar().unwrap_or_default()),
                ))
            });
            for (at, setting) in flags.chain(variables) {
                let setting = setting.to_ascii_lowercase();
                let (key, value) = setting.split_once('=').unwrap_or((&setting, ""));
                match key.split('.').collect::<Vec<_>>()[..] {
                    [.., "exposedbydefault"] => settings.exposes_by_default = value != "false",
                    ["entrypoints", name, "address"] => {
                        drop(settings.addresses.insert(name.into(), value.into()))
                    }
                    ["entrypoints", _, "http", "middlewares"]
                    | ["entrypoints", _, "http", "tls", "options"] => {
                        let why = format!(
                            "{key} applies to all routers of the entry point: move it to their labels"
                        );
                        report.problem(at, &format!("services.{}", service.key), why);
                    }
                    _ => {}
                }
            }
        }
        settings
    }

    /// The scheme of an entry point; `None` if it may not be one of the public ports 80 and 443.
    pub(super) fn scheme_of(&self, entry_point: &str) -> Option<Schemes> {
        let name = entry_point.to_ascii_lowercase();
        let address = self
            .addresses
            .get(&name)
            .and_then(|address| address.rsplit_once(':'));
        match (address.unwrap_or_default(), name.as_str()) {
            ((host, _), _) if !["", "0.0.0.0", "[::]"].contains(&host) => None,
            ((_, "443"), _) => Some(Schemes::Https),
            ((_, "80"), _) | (_, "web" | "http") => Some(Schemes::Http),
            (_, "websecure" | "web-secure" | "https") => Some(Schemes::Https),
            _ => None,
        }
    }
}
