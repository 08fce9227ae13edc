//! A service of the file.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Bytes;
use model::spec::{
    CompanionRole, ContainerOptions, DependencyCondition, Labels, LogDriver, PortSpec, Protocol, PublishMode,
    RestartCondition, RestartPolicy, Route, RouteAuth, Ulimit,
};

use super::build::ComposeImage;
use super::check::ComposeCheck;
use super::deploy::ComposeDeploy;
use super::lookup::{
    duration, entries, flag, items, octal, pairs, parsed, positioned, positioned_texts, text, texts, word,
};
use super::mount::ComposeMount;
use super::options;
use super::resources::ComposeOwnResources;
use super::route::{read_login, read_route};
use super::route_rules::{PageFiles, read_page_files};
use crate::grammar::parse_restart;
use crate::node::{Position, Positioned, YamlEntry, YamlNode};
use crate::schema::{
    ATTACHMENT, COMPANION, DEPENDENCY, ENV_FILE, FILE_REF, HOOK, LOGGING, PORT, SERVICE, STORAGE, ULIMIT,
};

/// Marks a companion that the file describes as a service. The long form of a file has no such key.
pub(crate) const WAS_SERVICE: &str = "x-was-service";

fn was_service(companion: &YamlNode) -> bool {
    companion.text_of(WAS_SERVICE) == Some("true")
}

/// The [`ComposeService::key`] of a companion.
pub(crate) fn companion_key(service: &str, companion: &YamlNode) -> String {
    let name = text(companion, COMPANION.name);
    if was_service(companion) {
        return name;
    }
    format!("{service}.companions.{name}")
}

/// An entry of `companions`.
#[derive(Debug)]
pub(crate) struct ComposeCompanion {
    pub name: String,
    pub role: CompanionRole,
    pub own_restart: Option<RestartCondition>,
    pub was_service: bool,
    /// It has only the keys of a container.
    pub settings: ComposeService,
}

/// A service, or the container of a companion.
#[derive(Debug)]
pub(crate) struct ComposeService {
    /// The keys that lead to it from `services`. Messages, built images and anonymous volumes are named after it.
    pub key: String,
    /// Key of the service whose tasks have the container.
    pub task: String,
    pub companions: Vec<ComposeCompanion>,
    pub main_container: String,
    pub share_processes: bool,
    pub own_users: bool,
    pub at: Position,
    pub image: String,
    pub source: ComposeImage,
    pub platform: Option<Positioned<String>>,
    pub command: Vec<String>,
    pub entrypoint: Vec<String>,
    /// Position of an `entrypoint` that is empty.
    pub no_entrypoint: Option<Position>,
    pub environment: Vec<ComposeVariable>,
    pub env_file: Vec<ComposeEnvFile>,
    pub hostname: String,
    /// Names and addresses.
    pub extra_hosts: Vec<(String, String)>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_opt: Vec<String>,
    pub healthcheck: Option<ComposeCheck>,
    pub readiness: Option<ComposeCheck>,
    pub startup: Option<ComposeCheck>,
    pub labels: Labels,
    pub label_file: Vec<Positioned<String>>,
    pub logging: Option<Positioned<LogDriver>>,
    pub networks: Vec<ComposeAttachment>,
    pub network_mode: Option<Positioned<NetworkMode>>,
    pub container_name: Option<Positioned<String>>,
    /// Each is `SERVICE[:ALIAS]`.
    pub links: Vec<Positioned<String>>,
    pub ports: Vec<Positioned<PortSpec>>,
    /// For each of `routes`, the files with its pages.
    pub page_files: Vec<PageFiles>,
    /// They name secrets and services by their keys.
    pub routes: Vec<Positioned<Route>>,
    pub logins: Vec<Positioned<(String, RouteAuth)>>,
    pub expose: Vec<String>,
    pub allow_from: Option<Vec<Positioned<String>>>,
    /// The keys `namespace`, `names`, `reach` and `allow_stacks`.
    pub discovery: model::spec::Discovery,
    pub volumes: Vec<ComposeMount>,
    /// Each is `SERVICE[:ro]`.
    pub volumes_from: Vec<Positioned<String>>,
    /// Mounts in the form `PATH[:OPTIONS]`.
    pub tmpfs: Vec<Positioned<String>>,
    pub secrets: Vec<ComposeFileRef>,
    pub configs: Vec<ComposeFileRef>,
    pub user: String,
    pub group_add: Vec<String>,
    pub working_dir: String,
    pub stop_signal: String,
    pub stop_grace_period: Option<Duration>,
    pub tty: bool,
    pub stdin_open: bool,
    pub read_only: bool,
    pub init: Option<bool>,
    pub sysctls: BTreeMap<String, String>,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub security_opt: Vec<Positioned<String>>,
    pub ulimits: Vec<Ulimit>,
    pub oom_score_adj: Option<i32>,
    pub restart: Option<RestartPolicy>,
    /// Privileges, devices, namespaces and shares.
    pub options: ContainerOptions,
    pub resources: ComposeOwnResources,
    pub scale: Option<Positioned<u32>>,
    /// `scale` takes the place of a missing `replicas`.
    pub deploy: ComposeDeploy,
    pub depends_on: Vec<ComposeDependency>,
    /// The `size` of `storage_opt`.
    pub storage_size: Option<Bytes>,
    pub pre_start: Vec<ComposeHook>,
    pub post_start: Vec<ComposeHook>,
    pub pre_stop: Vec<ComposeHook>,
}

impl ComposeService {
    /// The service itself, and then its companions.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &Self> {
        [self]
            .into_iter()
            .chain(self.companions.iter().map(|other| &other.settings))
    }

    /// The companions that the file describes as services.
    pub(crate) fn former_services(&self) -> impl Iterator<Item = &Self> {
        let former = self.companions.iter().filter(|other| other.was_service);
        former.map(|other| &other.settings)
    }

    pub(super) fn read(entry: &YamlEntry) -> Self {
        Self::read_node(&entry.node, entry.key.clone(), entry.at, &entry.key)
    }

    fn read_node(node: &YamlNode, key: String, at: Position, task: &str) -> Self {
        let companion = |node: &YamlNode| ComposeCompanion {
            name: text(node, COMPANION.name),
            role: word(
                node,
                COMPANION.role,
                &CompanionRole::ALL.map(|role| (role.as_str(), role)),
            )
            .unwrap_or_default(),
            own_restart: parse_restart(&text(node, COMPANION.own_restart)).map(|policy| policy.condition),
            was_service: was_service(node),
            settings: Self::read_node(node, companion_key(task, node), node.at, task),
        };
        // The long form of a host is `NAME:ADDRESS`.
        let host = |text: &String| {
            text.split_once(':')
                .map(|(name, address)| (name.to_owned(), address.to_owned()))
        };
        let scale = positioned(node, SERVICE.scale);
        let mut deploy = node
            .get(SERVICE.deploy)
            .map(ComposeDeploy::read)
            .unwrap_or_default();
        deploy.replicas = deploy.replicas.or(scale);
        let is_empty = |words: &&YamlNode| words.items().iter().all(|word| word.scalar() == Some(""));
        let filled = |key| positioned::<String>(node, key).filter(|text| !text.value.is_empty());
        let filled_texts = |key| {
            texts(node, key)
                .into_iter()
                .filter(|text| !text.is_empty())
                .collect()
        };
        Self {
            key,
            at,
            task: task.to_owned(),
            companions: items(node, SERVICE.companions, companion),
            main_container: text(node, SERVICE.main_container),
            share_processes: flag(node, SERVICE.share_processes),
            own_users: node.text_of(SERVICE.userns_mode) == Some("auto"),
            image: text(node, SERVICE.image),
            source: ComposeImage::read(node),
            platform: filled(SERVICE.platform),
            command: texts(node, SERVICE.command),
            entrypoint: texts(node, SERVICE.entrypoint),
            no_entrypoint: node
                .get(SERVICE.entrypoint)
                .filter(is_empty)
                .map(|words| words.at),
            environment: entries(node, SERVICE.environment, ComposeVariable::read),
            env_file: items(node, SERVICE.env_file, ComposeEnvFile::read),
            hostname: text(node, SERVICE.hostname),
            extra_hosts: texts(node, SERVICE.extra_hosts).iter().filter_map(host).collect(),
            dns: filled_texts(SERVICE.dns),
            dns_search: filled_texts(SERVICE.dns_search),
            dns_opt: filled_texts(SERVICE.dns_opt),
            healthcheck: node.get(SERVICE.healthcheck).map(ComposeCheck::read),
            readiness: node.get(SERVICE.readiness).map(ComposeCheck::read),
            startup: node.get(SERVICE.startup).map(ComposeCheck::read),
            labels: pairs(node, SERVICE.labels),
            label_file: positioned_texts(node, SERVICE.label_file),
            logging: node.get(SERVICE.logging).map(logging),
            networks: entries(node, SERVICE.networks, ComposeAttachment::read),
            network_mode: positioned(node, SERVICE.network_mode),
            container_name: filled(SERVICE.container_name),
            links: positioned_texts(node, SERVICE.links),
            ports: items(node, SERVICE.ports, port),
            expose: texts(node, SERVICE.expose),
            page_files: items(node, SERVICE.routes, read_page_files),
            routes: items(node, SERVICE.routes, read_route),
            logins: entries(node, SERVICE.logins, read_login),
            allow_from: (node.get(SERVICE.allow_from)).map(|_| positioned_texts(node, SERVICE.allow_from)),
            discovery: super::discovery::read(node),
            volumes: items(node, SERVICE.volumes, ComposeMount::read),
            volumes_from: positioned_texts(node, SERVICE.volumes_from),
            tmpfs: positioned_texts(node, SERVICE.tmpfs),
            secrets: items(node, SERVICE.secrets, ComposeFileRef::read),
            configs: items(node, SERVICE.configs, ComposeFileRef::read),
            user: text(node, SERVICE.user),
            group_add: texts(node, SERVICE.group_add),
            working_dir: text(node, SERVICE.working_dir),
            stop_signal: text(node, SERVICE.stop_signal),
            stop_grace_period: duration(node, SERVICE.stop_grace_period),
            tty: flag(node, SERVICE.tty),
            stdin_open: flag(node, SERVICE.stdin_open),
            read_only: flag(node, SERVICE.read_only),
            init: parsed(node, SERVICE.init),
            sysctls: pairs(node, SERVICE.sysctls),
            cap_add: texts(node, SERVICE.cap_add),
            cap_drop: texts(node, SERVICE.cap_drop),
            security_opt: positioned_texts(node, SERVICE.security_opt),
            ulimits: entries(node, SERVICE.ulimits, ulimit),
            oom_score_adj: parsed(node, SERVICE.oom_score_adj),
            restart: parse_restart(&text(node, SERVICE.restart)),
            options: options::read(node),
            resources: ComposeOwnResources::read(node),
            scale,
            deploy,
            depends_on: entries(node, SERVICE.depends_on, ComposeDependency::read),
            storage_size: (node.get(SERVICE.storage_opt)).and_then(|options| parsed(options, STORAGE.size)),
            pre_start: items(node, SERVICE.pre_start, ComposeHook::read),
            post_start: items(node, SERVICE.post_start, ComposeHook::read),
            pre_stop: items(node, SERVICE.pre_stop, ComposeHook::read),
        }
    }
}

fn logging(node: &YamlNode) -> Positioned<LogDriver> {
    Positioned {
        at: node.at,
        value: LogDriver {
            name: text(node, LOGGING.driver),
            options: pairs(node, LOGGING.options),
        },
    }
}

fn port(node: &YamlNode) -> Positioned<PortSpec> {
    let protocols = [
        ("tcp", Protocol::Tcp),
        ("udp", Protocol::Udp),
        ("sctp", Protocol::Sctp),
    ];
    let modes = [("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];
    let value = PortSpec {
        name: text(node, PORT.name),
        protocol: word(node, PORT.protocol, &protocols).unwrap_or_default(),
        target: parsed(node, PORT.target).unwrap_or(0),
        published: parsed(node, PORT.published).unwrap_or(0),
        mode: word(node, PORT.mode, &modes).unwrap_or_default(),
        host_ip: text(node, PORT.host_ip),
        // The schema knows only one version of the protocol.
        proxy: node.get(PORT.proxy_protocol).is_some(),
    };
    Positioned { at: node.at, value }
}

fn ulimit(entry: &YamlEntry) -> Ulimit {
    Ulimit {
        name: entry.key.clone(),
        soft: parsed(&entry.node, ULIMIT.soft).unwrap_or(0),
        hard: parsed(&entry.node, ULIMIT.hard).unwrap_or(0),
    }
}

/// The `network_mode` of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NetworkMode {
    /// The network of the node.
    Host,
    /// Only the loopback interface.
    None,
    /// No network of the stack, but the way out and published ports.
    Bridge,
}

impl std::str::FromStr for NetworkMode {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "host" => Ok(Self::Host),
            "none" => Ok(Self::None),
            "bridge" | "default" => Ok(Self::Bridge),
            _ => Err(()),
        }
    }
}

/// An entry of `env_file`.
#[derive(Debug)]
pub(crate) struct ComposeEnvFile {
    pub at: Position,
    pub path: String,
    /// Whether the file must exist.
    pub required: bool,
    /// Whether quotes and comments are part of the values.
    pub is_raw: bool,
}

impl ComposeEnvFile {
    fn read(node: &YamlNode) -> Self {
        Self {
            at: node.at,
            path: text(node, ENV_FILE.path),
            required: parsed(node, ENV_FILE.required).unwrap_or(true),
            is_raw: text(node, ENV_FILE.format) == "raw",
        }
    }
}

/// A variable of `environment`.
#[derive(Debug)]
pub(crate) struct ComposeVariable {
    pub name: String,
    pub at: Position,
    /// Absent: the variable gets its value from the environment of the user.
    pub value: Option<String>,
}

impl ComposeVariable {
    fn read(entry: &YamlEntry) -> Self {
        Self {
            name: entry.key.clone(),
            at: entry.at,
            value: entry.node.scalar().map(str::to_owned),
        }
    }
}

/// An entry of `networks`.
#[derive(Debug)]
pub(crate) struct ComposeAttachment {
    /// Key of the network.
    pub network: String,
    pub at: Position,
    /// Position of the mapping with the addresses.
    pub addresses_at: Position,
    pub aliases: Vec<String>,
    pub ipv4_address: String,
    pub ipv6_address: String,
    /// `gw_priority` and `priority`. The network with the highest rank comes first, and has the default route.
    pub rank: (i64, i64),
}

impl ComposeAttachment {
    fn read(entry: &YamlEntry) -> Self {
        Self {
            network: entry.key.clone(),
            at: entry.at,
            addresses_at: entry.node.at,
            aliases: texts(&entry.node, ATTACHMENT.aliases),
            ipv4_address: text(&entry.node, ATTACHMENT.ipv4_address),
            ipv6_address: text(&entry.node, ATTACHMENT.ipv6_address),
            rank: [ATTACHMENT.gw_priority, ATTACHMENT.priority]
                .map(|key| parsed(&entry.node, key).unwrap_or(0))
                .into(),
        }
    }
}

/// An entry of `secrets` or `configs`.
#[derive(Debug)]
pub(crate) struct ComposeFileRef {
    pub at: Position,
    /// Key of the secret or config.
    pub source: String,
    pub target: String,
    /// The variable that gets the value instead of a file; empty: none.
    pub variable: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    /// Permission bits.
    pub mode: Option<u32>,
}

impl ComposeFileRef {
    fn read(node: &YamlNode) -> Self {
        Self {
            at: node.at,
            source: text(node, FILE_REF.source),
            target: text(node, FILE_REF.target),
            variable: text(node, FILE_REF.variable),
            uid: parsed(node, FILE_REF.uid),
            gid: parsed(node, FILE_REF.gid),
            mode: octal(node, FILE_REF.mode),
        }
    }
}

/// An entry of `depends_on`.
#[derive(Debug)]
pub(crate) struct ComposeDependency {
    /// Key of the other service.
    pub service: String,
    pub at: Position,
    pub condition: DependencyCondition,
    /// Whether the other service must exist.
    pub required: bool,
    pub restart: bool,
}

impl ComposeDependency {
    fn read(entry: &YamlEntry) -> Self {
        let condition = text(&entry.node, DEPENDENCY.condition);
        Self {
            service: entry.key.clone(),
            at: entry.at,
            condition: DependencyCondition::parse(&condition).unwrap_or_default(),
            required: parsed(&entry.node, DEPENDENCY.required).unwrap_or(true),
            restart: flag(&entry.node, DEPENDENCY.restart),
        }
    }
}

/// An entry of `pre_start`, `post_start` or `pre_stop`.
#[derive(Debug)]
pub(crate) struct ComposeHook {
    pub at: Position,
    pub image: Option<Positioned<String>>,
    pub command: Vec<String>,
    pub user: String,
    pub working_dir: String,
    pub environment: Vec<ComposeVariable>,
}

impl ComposeHook {
    fn read(node: &YamlNode) -> Self {
        Self {
            at: node.at,
            image: positioned(node, HOOK.image),
            command: texts(node, HOOK.command),
            user: text(node, HOOK.user),
            working_dir: text(node, HOOK.working_dir),
            environment: entries(node, HOOK.environment, ComposeVariable::read),
        }
    }
}
