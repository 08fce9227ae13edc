//! Collects Traefik's labels of all services as routers, backends and middlewares. Those of Traefik 1 get the form of later versions.

use std::collections::BTreeMap;

use super::proxy::{TraefikSettings, is_traefik};
use crate::node::{Position, YamlEntry, YamlNode};
use crate::problem::Report;

/// The options of a frontend of Traefik 1 that are middlewares in later versions, in the order in which Traefik applies them.
const FRONTEND_MIDDLEWARES: [(&str, &str); 14] = [
    ("whitelist.sourcerange", "ipallowlist.sourcerange"),
    ("whitelistsourcerange", "ipallowlist.sourcerange"),
    ("redirect.entrypoint", "redirectscheme.scheme"),
    ("redirect.regex", "redirectregex.regex"),
    ("redirect.replacement", "redirectregex.replacement"),
    ("auth.basic", "basicauth.users"),
    ("auth.basic.users", "basicauth.users"),
    ("auth.basic.usersfile", "basicauth.usersfile"),
    ("auth.basic.removeheader", "basicauth.removeheader"),
    ("auth.forward.address", "forwardauth.address"),
    (
        "auth.forward.authresponseheaders",
        "forwardauth.authresponseheaders",
    ),
    (
        "auth.forward.trustforwardheader",
        "forwardauth.trustforwardheader",
    ),
    ("headers.sslredirect", "headers.sslredirect"),
    ("headers.customrequestheaders", "headers.customrequestheaders"),
];

/// A label with its place.
#[derive(Debug, Clone)]
pub(super) struct TraefikLabel<'a> {
    pub value: &'a str,
    pub at: Position,
    pub path: String,
}

/// A label that no route can express, and why.
pub(super) struct Unexpressed<'a>(pub TraefikLabel<'a>, pub String);

impl<'a> TraefikLabel<'a> {
    pub(super) fn fail<T>(&self, why: impl Into<String>) -> Result<T, Unexpressed<'a>> {
        Err(Unexpressed(self.clone(), why.into()))
    }

    /// The parts of a value with commas.
    pub(super) fn list(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.value
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
    }

    pub(super) fn is_true(&self) -> Result<bool, Unexpressed<'a>> {
        match self.value.to_ascii_lowercase().as_str() {
            "true" | "t" | "1" => Ok(true),
            "false" | "f" | "0" => Ok(false),
            _ => self.fail(format!("\"{}\" is neither true nor false", self.value)),
        }
    }
}

/// The labels of one router, backend or middleware.
pub(super) struct LabelGroup<'a> {
    /// The service of the file that has the labels.
    pub owner: &'a YamlEntry,
    pub first: TraefikLabel<'a>,
    /// The labels by the rest of their keys, in lower case.
    pub options: BTreeMap<String, TraefikLabel<'a>>,
}

/// Groups by their names in lower case.
pub(super) type LabelGroups<'a> = BTreeMap<String, LabelGroup<'a>>;

/// All that the labels of a file tell Traefik.
#[derive(Default)]
pub(super) struct TraefikLabels<'a> {
    pub routers: LabelGroups<'a>,
    /// What Traefik calls services.
    pub backends: LabelGroups<'a>,
    pub middlewares: LabelGroups<'a>,
}

/// The key of a label in lower case and without `traefik.`; `None` for the labels of others.
pub(super) fn own_key(key: &str) -> Option<String> {
    key.to_ascii_lowercase()
        .strip_prefix("traefik.")
        .map(str::to_owned)
}

/// The name under which a label of another router or middleware finds a group of this file.
pub(super) fn group_name(reference: &str) -> String {
    let name = reference.to_ascii_lowercase();
    let plain = name.strip_suffix("@docker").or(name.strip_suffix("@swarm"));
    plain.unwrap_or(&name).to_owned()
}

/// The names of the middlewares that the labels of a frontend of Traefik 1 may have made.
pub(super) fn frontend_middlewares(router: &str) -> Vec<String> {
    let mut names = Vec::from(FRONTEND_MIDDLEWARES.map(|(_, option)| frontend_middleware(router, option)));
    names.dedup();
    names
}

fn frontend_middleware(router: &str, option: &str) -> String {
    format!("{router}.{}", option.split('.').next().unwrap_or_default())
}

fn labels_of(service: &YamlEntry) -> Vec<(String, TraefikLabel<'_>)> {
    let places = [
        ("labels", Some(&service.node)),
        ("deploy.labels", service.node.get("deploy")),
    ];
    let mut all = Vec::new();
    for (place, node) in places {
        for entry in node.map_or(&[][..], |node| node.entries_of("labels")) {
            let label = TraefikLabel {
                value: entry.node.scalar().unwrap_or_default().trim(),
                at: entry.at,
                path: format!("services.{}.{place}.{}", service.key, entry.key),
            };
            all.extend(own_key(&entry.key).map(|key| (key, label)));
        }
    }
    all
}

impl<'a> TraefikLabels<'a> {
    pub(super) fn collect(tree: &'a YamlNode, settings: &TraefikSettings, report: &mut Report) -> Self {
        let mut all = Self::default();
        for service in tree.entries_of("services") {
            let labels = labels_of(service);
            let Some((_, first)) = labels.first() else {
                continue;
            };
            if let Some(files) = service.node.get("label_file") {
                let why =
                    "may have further labels of Traefik, such as a login: move its labels into this file";
                report.problem(files.at, &format!("services.{}.label_file", service.key), why);
            }
            let switch = labels.iter().rfind(|(key, _)| key == "enable");
            match switch.map_or(Ok(settings.exposes_by_default), |(_, label)| label.is_true()) {
                Ok(true) => {}
                Ok(false) => {
                    if labels.iter().any(|(key, _)| key.ends_with(".rule")) {
                        let why = "gets no route, because Traefik is not enabled for it";
                        report.warn(first.at, &format!("services.{}", service.key), why);
                    }
                    continue;
                }
                Err(Unexpressed(label, why)) => report.problem(label.at, &label.path, why),
            }
            for (key, label) in labels {
                if let Err(Unexpressed(label, why)) = all.add(service, &key, label) {
                    report.problem(label.at, &label.path, why);
                }
            }
            let has = |groups: &LabelGroups<'_>| groups.values().any(|group| group.owner.key == service.key);
            if !has(&all.routers) && has(&all.backends) && !is_traefik(service) {
                let why = "has no router of its own: it gets a route only if the router of another service leads to it";
                report.warn(service.at, &format!("services.{}", service.key), why);
            }
        }
        all
    }

    fn add(
        &mut self,
        owner: &'a YamlEntry,
        key: &str,
        label: TraefikLabel<'a>,
    ) -> Result<(), Unexpressed<'a>> {
        // No name of a later version has a dot.
        let own = format!("{}.", owner.key.to_ascii_lowercase());
        let parts: Vec<&str> = key.splitn(4, '.').collect();
        let of_frontend = key.strip_prefix("frontend.");
        let middleware = FRONTEND_MIDDLEWARES
            .iter()
            .find(|(old, _)| Some(*old) == of_frontend);
        if let Some((_, option)) = middleware {
            return put(
                &mut self.middlewares,
                (&frontend_middleware(&own, option), option),
                owner,
                label,
            );
        }
        let (groups, name, option) = match parts[..] {
            ["http", "routers", name, option] => (&mut self.routers, name, option),
            ["http", "services", name, option] => (&mut self.backends, name, option),
            ["http", "middlewares", name, option] => (&mut self.middlewares, name, option),
            ["frontend", "rule"] => (&mut self.routers, &*own, "frontend.rule"),
            ["frontend", option @ ("entrypoints" | "priority")] => (&mut self.routers, &*own, option),
            ["frontend", "passhostheader"] => (&mut self.backends, &*own, "loadbalancer.passhostheader"),
            ["port"] => (&mut self.backends, &*own, "loadbalancer.server.port"),
            ["protocol"] => (&mut self.backends, &*own, "loadbalancer.server.scheme"),
            ["backend", "loadbalancer", "stickiness" | "sticky"] => {
                (&mut self.backends, &*own, "loadbalancer.sticky")
            }
            // These choose the instance of Traefik, and its way to the tasks.
            ["enable" | "tags" | "backend"]
            | ["docker" | "swarm", "network" | "lbswarm"]
            | ["backend", "loadbalancer", "swarm" | "method"]
            | ["frontend", "redirect", "permanent"] => return Ok(()),
            [word] if word.starts_with("constraint") => return Ok(()),
            ["tcp" | "udp", ..] => {
                return label
                    .fail("routes are only for HTTP: publish the port with `ports`, and remove the label");
            }
            _ => return label.fail(NO_EQUIVALENT),
        };
        if groups.get(name).is_some_and(|group| group.owner.key != owner.key) && parts[1] != "middlewares" {
            return label.fail("another service has labels with this name, and a route leads to one service");
        }
        put(groups, (name, option), owner, label)
    }
}

/// The message for a setting that routes do not have.
pub(super) const NO_EQUIVALENT: &str =
    "a route cannot express this: let the application do it, and then remove the label";

fn put<'a>(
    groups: &mut LabelGroups<'a>,
    (name, option): (&str, &str),
    owner: &'a YamlEntry,
    label: TraefikLabel<'a>,
) -> Result<(), Unexpressed<'a>> {
    let group = groups.entry(name.to_owned()).or_insert_with(|| LabelGroup {
        owner,
        first: label.clone(),
        options: BTreeMap::new(),
    });
    let known = group
        .options
        .entry(option.to_owned())
        .or_insert_with(|| label.clone());
    if known.value != label.value {
        return label.fail(format!("{} has another value: remove one of them", known.path));
    }
    Ok(())
}
