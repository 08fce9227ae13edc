//! The shell commands in the report.

use deploy::export::{SwarmSpecs, config_path, secret_path};
use model::spec::{FileSpec, Labels, MountKind, NetworkSpec, STACK_LABEL, ServiceMode, ServiceSpec};
use serde_json::Value;

use super::dump::{SwarmDump, text};
use super::hosts::{self, host_name};

/// A word as the shell needs it. The shell cannot pass a zero byte.
pub(super) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./:=@,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into();
    }
    shlex::try_quote(&word.replace('\0', ""))
        .unwrap_or_default()
        .into_owned()
}

/// A flag for each pair, with a space before it.
fn flags(flag: &str, pairs: &Labels) -> String {
    let pairs = pairs.iter().filter(|(key, _)| *key != STACK_LABEL);
    pairs
        .map(|(key, value)| format!(" {flag} {}", quoted(&format!("{key}={value}"))))
        .collect()
}

fn pairs(json: &Value) -> Labels {
    serde_json::from_value(json.clone()).unwrap_or_default()
}

/// Copies the value of a secret from a running task to its file.
pub(super) fn read_secret(spec: &FileSpec<true>, dump: &SwarmDump) -> String {
    let file = secret_path(&spec.name);
    if spec.is_template {
        return format!("# {file}: write the template yourself, because tasks have only its result");
    }
    let Some(copy) = hosts::secret_copy(&spec.name, dump) else {
        return format!("# {file}: no running task has this secret: write the value yourself");
    };
    // The command passes two shells.
    let [user, container, path] = [copy.user, copy.container, &copy.path].map(|word| quoted(&quoted(word)));
    format!(
        "ssh {} docker exec -u {user} {container:.12} cat {path} > {file}",
        quoted(copy.host)
    )
}

/// Gives the nodes their labels and their availability, and names the settings of their daemons.
pub(super) fn prepare_nodes(dump: &SwarmDump) -> Vec<String> {
    let mut nodes: Vec<&Value> = dump.nodes.values().collect();
    nodes.sort_by_key(|node| host_name(node));
    let mut lines = Vec::new();
    for node in nodes {
        let name = quoted(host_name(node));
        let mut settings = flags("--label-add", &pairs(&node["Spec"]["Labels"]));
        if let availability @ ("pause" | "drain") = text(&node["Spec"]["Availability"]) {
            settings += &format!(" --availability {availability}");
        }
        lines.extend((!settings.is_empty()).then(|| format!("rswarm node update{settings} {name}")));
        let description = &node["Description"];
        if !client::zero_value::is_zero(&description["Engine"]["Labels"]) {
            let labels = &description["Engine"]["Labels"];
            lines.push(format!(
                "# {name} has the engine labels {labels}: use node labels instead"
            ));
        }
        if !client::zero_value::is_zero(&description["Resources"]["GenericResources"]) {
            lines.push(format!(
                "# {name} has generic resources: give its daemon --node-generic-resource"
            ));
        }
    }
    lines
}

/// Creates the networks, secrets and configs that belong to no stack.
pub(super) fn create_external(external: &SwarmSpecs) -> Vec<String> {
    let networks = external.networks.iter().map(create_network);
    let secrets = (external.secrets.iter()).map(|s| create_file("secret", s, &secret_path(&s.name)));
    let configs = (external.configs.iter()).map(|c| create_file("config", c, &config_path(&c.name)));
    networks.chain(secrets).chain(configs).collect()
}

fn create_network(spec: &NetworkSpec) -> String {
    let switches = [
        (spec.attachable, " --attachable"),
        (spec.internal, " --internal"),
        (spec.ipv6, " --ipv6"),
    ];
    let switches: String = switches
        .iter()
        .filter(|(is_on, _)| *is_on)
        .map(|(_, flag)| *flag)
        .collect();
    let subnets: String = spec
        .subnets
        .iter()
        .map(|subnet| format!(" --subnet {subnet}"))
        .chain(spec.ranges.iter().map(|range| format!(" --ip-range {range}")))
        .collect();
    let (options, labels) = (flags("--opt", &spec.options), flags("--label", &spec.labels));
    format!(
        "rswarm network create{switches}{subnets}{options}{labels} {}",
        quoted(&spec.name)
    )
}

fn create_file<const IS_SECRET: bool>(kind: &str, spec: &FileSpec<IS_SECRET>, path: &str) -> String {
    let template = if spec.is_template {
        " --template-driver golang"
    } else {
        ""
    };
    let labels = flags("--label", &spec.labels);
    format!(
        "rswarm {kind} create{template}{labels} {} {path}",
        quoted(&spec.name)
    )
}

/// Creates the volumes whose driver or options no service gives: somebody made them with `docker volume create`.
pub(super) fn create_volumes(services: &[ServiceSpec], dump: &SwarmDump) -> Vec<String> {
    let is_external = |wanted: &str| {
        let mut mounts = services.iter().flat_map(|s| &s.task.container.mounts);
        mounts.any(|m| {
            m.disk_volume().is_some() && matches!(&m.kind, MountKind::Volume { name, .. } if name == wanted)
        })
    };
    let mut lines = Vec::new();
    for (name, volume) in dump.volumes.iter().filter(|(name, _)| is_external(name)) {
        let (driver, options) = (
            text(&volume["Driver"]),
            flags("--opt", &pairs(&volume["Options"])),
        );
        if !model::spec::is_local_driver(driver) || !options.is_empty() {
            lines.push(format!(
                "rswarm volume create --driver {}{options} {}",
                quoted(driver),
                quoted(name)
            ));
        }
    }
    lines
}

/// Stops the tasks of a service in Swarm, and starts them again. The service stays, and so do its secrets.
pub(super) fn stop_and_start(service: &ServiceSpec) -> Option<[String; 2]> {
    let name = quoted(&service.name);
    match service.mode {
        // A job that is updated runs again.
        ServiceMode::Replicated { replicas: 0 }
        | ServiceMode::ReplicatedJob { .. }
        | ServiceMode::GlobalJob => None,
        ServiceMode::Replicated { replicas } => {
            Some([0, replicas].map(|n| format!("docker service scale -d {name}={n}")))
        }
        ServiceMode::Global => Some(
            ["add", "rm"]
                .map(|verb| format!("docker service update -d --constraint-{verb} node.id==moved {name}")),
        ),
    }
}
