//! Applies the rules of the manager ([`model::check`]) to a converted stack, and finds the key in the files for each problem.

use model::check::{self, SpecPart, SpecProblem, StackObject};
use model::spec::{Reading, SECRET_MAX, StackSpec};

use crate::compose::{companion_key, read_route};
use crate::node::{Position, YamlNode};
use crate::problem::{PROBLEMS_MAX, Problem, Report};
use crate::schema::{COMPANION, ROUTE, SERVICE};

/// The keys of an entry of a list by which a problem can name it, the most exact one first.
const ENTRY_KEYS: [&str; 5] = ["published", "target", "subnet", "source", "name"];

/// Reports the problems for which every cluster would refuse the stack. `tree` is the merged file, and `report` has the problems of
/// the conversion.
pub(crate) fn validate(tree: &YamlNode, stack: &StackSpec, report: &mut Report) {
    let mut found = Vec::new();
    // The search for a key takes time, and the report shows no more than this anyway.
    for (object, problem) in check::stack(stack) {
        if found.len() > PROBLEMS_MAX {
            break;
        }
        let mut owner = object_key(tree, stack, object);
        let mut companions = owner.node.items_of(SERVICE.companions).iter();
        if let Some(node) = companions.rfind(|node| {
            !problem.companion.is_empty() && node.text_of(COMPANION.name) == Some(&problem.companion)
        }) {
            let service = owner.path.strip_prefix("services.").unwrap_or_default();
            let path = format!("services.{}", companion_key(service, node));
            owner = FoundKey {
                at: node.at,
                path,
                node,
            };
        }
        let key = part_key(&owner, &stack.namespace, &problem);
        // The conversion has its own words for some rules, and goes on with empty values after a problem.
        let is_repeat = |Problem { path, message, .. }: &Problem| {
            if *message == problem.message {
                true
            } else if *path == owner.path {
                matches!(
                    problem.part,
                    SpecPart::Name | SpecPart::Image | SpecPart::Data | SpecPart::Driver
                )
            } else {
                key.path != owner.path
                    && is_within(path, &owner.path)
                    && (is_within(path, &key.path) || is_within(&key.path, path))
            }
        };
        if !report.problems.iter().any(is_repeat) {
            found.push((key, problem.message));
        }
    }
    // An empty file or variable mostly means that a step before the deploy has failed.
    for secret in stack.secrets.iter().filter(|secret| secret.is_empty_secret()) {
        let owner = object_key(tree, stack, StackObject::Secret(&secret.name));
        if report.reading == Reading::Swarm
            && let Some(key) = owner.child("file").or_else(|| owner.child("environment"))
            && !report
                .problems
                .iter()
                .any(|known| is_within(&known.path, &owner.path))
        {
            found.push((
                key,
                format!(
                    "secret {} has 0 bytes: it must have at least 1 and at most {SECRET_MAX}",
                    secret.name
                ),
            ));
        }
    }
    found.sort_by_key(|(key, _)| key.at);
    for (key, message) in found {
        report.problem(key.at, &key.path, message);
    }
}

fn is_within(path: &str, outer: &str) -> bool {
    let rest = path.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// A key or an entry of a list in the merged file.
#[derive(Clone)]
struct FoundKey<'a> {
    at: Position,
    path: String,
    node: &'a YamlNode,
}

impl FoundKey<'_> {
    fn child(&self, key: &str) -> Option<Self> {
        let entry = self.node.entries().iter().find(|entry| entry.key == key)?;
        let dot = if self.path.is_empty() { "" } else { "." };
        Some(Self {
            at: entry.at,
            path: format!("{}{dot}{key}", self.path),
            node: &entry.node,
        })
    }

    /// The key at a path with dots below this one.
    fn below(&self, path: &str) -> Option<Self> {
        path.split('.')
            .try_fold(self.clone(), |found, key| found.child(key))
    }

    /// The entry of a map or a list that a problem names. Of two equal entries, the later one is the mistake.
    fn entry(&self, name: &str) -> Option<Self> {
        let items = self.node.items();
        let is_route =
            |node: &YamlNode| node.get(ROUTE.host).is_some() && read_route(node).value.name() == name;
        let is_named = |node: &YamlNode| node.scalar() == Some(name) || is_route(node);
        let with_key = |key| items.iter().rposition(|item| item.get(key).is_some_and(is_named));
        let Some(i) =
            (items.iter().rposition(is_named)).or_else(|| ENTRY_KEYS.into_iter().find_map(with_key))
        else {
            return self.child(name);
        };
        Some(Self {
            at: items[i].at,
            path: format!("{}[{i}]", self.path),
            node: &items[i],
        })
    }
}

/// The declaration of an object. Objects that the conversion has added, such as the default network, have none.
fn object_key<'a>(tree: &'a YamlNode, stack: &StackSpec, object: StackObject<'_>) -> FoundKey<'a> {
    let (section, name) = match object {
        StackObject::Service(name) => ("services", name),
        StackObject::Network(name) => ("networks", name),
        StackObject::Secret(name) => ("secrets", name),
        StackObject::Config(name) => ("configs", name),
    };
    let root = FoundKey {
        at: tree.at,
        path: String::new(),
        node: tree,
    };
    let Some(section) = root.child(section) else {
        return root;
    };
    let has_name = |node: &YamlNode| node.get("name").and_then(YamlNode::scalar) == Some(name);
    let mut entries = section.node.entries().iter();
    let named = entries.rfind(|e| has_name(&e.node) || e.node.get("external").is_some_and(has_name));
    let scoped = name
        .strip_prefix(&stack.namespace)
        .and_then(|rest| rest.strip_prefix('_'));
    // The name of a service may be shortened. The specs have the order of the file.
    let by_place = (stack.services.iter().zip(section.node.entries()))
        .find(|(spec, _)| matches!(object, StackObject::Service(_)) && spec.name == name)
        .map(|(_, entry)| entry.key.as_str());
    let mut keys = [named.map(|e| e.key.as_str()), scoped, Some(name), by_place]
        .into_iter()
        .flatten();
    keys.find_map(|key| section.child(key)).unwrap_or(section)
}

/// The nearest key to a problem: its entry, else the key of its part, else its object.
fn part_key<'a>(object: &FoundKey<'a>, namespace: &str, problem: &SpecProblem) -> FoundKey<'a> {
    let mut parts = paths(problem.part).iter().filter_map(|path| object.below(path));
    // The conversion has put the name of the stack before the names of networks and services.
    let names = [
        problem.entry.clone(),
        problem.entry.replacen(&format!("{namespace}_"), "", 1),
    ];
    let mut names = names.iter().filter(|name| !name.is_empty());
    let named = names.find_map(|name| parts.clone().find_map(|part| part.entry(name)));
    named.or_else(|| parts.next()).unwrap_or_else(|| object.clone())
}

/// The keys of an object from which a part of its spec may come.
const fn paths(part: SpecPart) -> &'static [&'static str] {
    match part {
        SpecPart::Name => &["name"],
        SpecPart::Labels => &["deploy.labels", "labels"],
        SpecPart::Replicas => &["deploy.replicas", "scale"],
        SpecPart::Autoscale => &["deploy.autoscale"],
        SpecPart::Rebalance => &["deploy.placement.rebalance"],
        SpecPart::Schedule => &["deploy.schedule"],
        SpecPart::Update => &["deploy.update_config"],
        SpecPart::Rollback => &["deploy.rollback_config"],
        SpecPart::OnDisconnect => &["deploy.on_disconnect"],
        SpecPart::Restart => &["deploy.restart_policy", "restart"],
        SpecPart::Constraints => &["deploy.placement.constraints"],
        SpecPart::Affinity => &["deploy.placement.affinity"],
        SpecPart::Spread => &["deploy.placement.preferences"],
        SpecPart::Priority => &["deploy.priority"],
        SpecPart::Dependencies => &["depends_on", "links", "volumes_from"],
        SpecPart::Ports => &["ports"],
        SpecPart::Routes => &["routes"],
        SpecPart::Logins => &["logins"],
        SpecPart::AllowFrom => &["allow_from"],
        SpecPart::Namespace => &["namespace"],
        SpecPart::Names => &["names"],
        SpecPart::Reach => &["reach"],
        SpecPart::AllowStacks => &["allow_stacks"],
        SpecPart::Slots => &["deploy"],
        SpecPart::Networks => &["networks", "network_mode"],
        SpecPart::Log => &["logging"],
        SpecPart::Limits => &[
            "deploy.resources.limits",
            "memswap_limit",
            "mem_limit",
            "cpus",
            "cpu_quota",
        ],
        SpecPart::Reservations => &["deploy.resources.reservations", "mem_reservation", "gpus"],
        SpecPart::ContainerLabels => &["labels", "label_file"],
        SpecPart::Image => &["image"],
        SpecPart::Command => &["command", "entrypoint"],
        SpecPart::Environment => &["environment", "env_file"],
        SpecPart::Hostname => &["hostname"],
        SpecPart::WorkingDir => &["working_dir"],
        SpecPart::OomScore => &["oom_score_adj"],
        SpecPart::StopSignal => &["stop_signal"],
        SpecPart::StopGrace => &["stop_grace_period"],
        SpecPart::DnsServers => &["dns"],
        SpecPart::DnsSearch => &["dns_search"],
        SpecPart::DnsOptions => &["dns_opt"],
        SpecPart::Hosts => &["extra_hosts"],
        SpecPart::Sysctls => &["sysctls"],
        // These come from many keys, and the message names the setting.
        SpecPart::ContainerOptions => &[],
        SpecPart::Healthcheck => &["healthcheck"],
        SpecPart::Readiness => &["readiness"],
        SpecPart::Startup => &["startup"],
        SpecPart::Companions => &["companions", "share_processes"],
        SpecPart::MainContainer => &["main_container"],
        SpecPart::PreStart => &["pre_start"],
        SpecPart::PostStart => &["post_start"],
        SpecPart::PreStop => &["pre_stop"],
        SpecPart::Mounts => &["volumes", "tmpfs", "volumes_from"],
        SpecPart::Secrets => &["secrets"],
        SpecPart::Configs => &["configs"],
        SpecPart::Driver => &["driver"],
        SpecPart::DriverOptions => &["driver_opts"],
        SpecPart::Subnets => &["ipam.config"],
        SpecPart::Data => &["file", "content", "environment"],
    }
}
