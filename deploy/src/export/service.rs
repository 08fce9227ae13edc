//! Writes a service of a stack file.

use model::spec::{
    Companion, ContainerSpec, DiscoveryName, HOST_NETWORK, Healthcheck, NameMode, NetProbe, PortSpec,
    Protocol, PublishMode, ServiceSpec,
};
use serde_yaml::Value;

use super::declarations::{DEFAULT_NETWORK, Declarations};
use super::mapping::{YamlMapping, duration, labels, pairs};
use super::{mounts, rollout, routes};

pub(super) fn service(spec: &ServiceSpec, key: &str, declarations: &mut Declarations<'_>) -> YamlMapping {
    let container = &spec.task.container;
    let contents = contents(container, declarations);
    let companions = Vec::from_iter(
        spec.task
            .companions
            .iter()
            .map(|other| companion(other, declarations)),
    );
    let hosts = (container.hosts.iter()).map(|(name, address)| format!("{name}:{address}"));
    let logging = YamlMapping::default()
        .with("driver", spec.task.log.name.as_str())
        .with("options", pairs(&spec.task.log.options));
    // Swarm's reading has this key only beside `namespace`.
    let domain = (!spec.discovery.namespace.is_empty()).then_some(container.options.domainname.as_str());
    process(container)
        .with("ports", spec.endpoint.ports.iter().map(port).collect::<Vec<_>>())
        .with("expose", spec.exposed_ports.clone())
        .with("routes", routes::routes(&spec.routes, declarations))
        .with("logins", routes::logins(spec, declarations))
        .maybe("allow_from", spec.allow_from.clone())
        .maybe("networks", networks(spec, key, declarations))
        .with("reach", spec.discovery.reach.clone())
        .with("allow_stacks", spec.discovery.allow_stacks.clone())
        .with("namespace", spec.discovery.namespace.as_str())
        .with(
            "names",
            Vec::from_iter(spec.discovery.names.iter().map(discovery_name)),
        )
        .with("hostname", container.hostname.as_str())
        .with("domainname", domain.unwrap_or_default())
        .with("extra_hosts", hosts.collect::<Vec<_>>())
        .with("dns", container.dns.servers.clone())
        .with("dns_search", container.dns.search.clone())
        .with("dns_opt", container.dns.options.clone())
        .and(contents)
        .with("logging", logging)
        .with("labels", labels(&container.labels))
        .with("deploy", rollout::deploy(spec))
        .with("main_container", spec.task.container_name.as_str())
        .with("share_processes", spec.task.share_processes)
        .maybe("userns_mode", spec.task.own_users.then_some("auto"))
        .with("companions", companions)
}

fn discovery_name(own: &DiscoveryName) -> YamlMapping {
    let DiscoveryName {
        name,
        mode,
        task_names,
        slot,
        own_address,
        ports,
    } = own;
    let mode = match mode {
        NameMode::Virtual => "",
        NameMode::Ready => "ready",
        NameMode::All => "all",
    };
    let ports = ports.iter().map(|port| {
        YamlMapping::default()
            .with("name", port.name.as_str())
            .with("port", port.port)
            .unless("target", port.target, &port.port)
            .unless("protocol", port.protocol.as_str(), &"tcp")
    });
    YamlMapping::default()
        .with("name", name.as_str())
        .with("mode", mode)
        .with("task_names", *task_names)
        .unless("slot", *slot, &0)
        .with("own_address", *own_address)
        .with("ports", Vec::from_iter(ports))
}

fn companion(other: &Companion, declarations: &mut Declarations<'_>) -> YamlMapping {
    let Companion {
        name,
        role,
        own_restart,
        container,
        resources,
    } = other;
    YamlMapping::default()
        .with("name", name.as_str())
        .with("role", role.as_str())
        .maybe(
            "own_restart",
            own_restart.map(model::spec::RestartCondition::as_str),
        )
        .and(process(container))
        .and(contents(container, declarations))
        .with("labels", labels(&container.labels))
        .with(
            "deploy",
            YamlMapping::default().with("resources", rollout::resources(resources)),
        )
}

/// The files, checks and privileges of a container.
fn contents(container: &ContainerSpec, declarations: &mut Declarations<'_>) -> YamlMapping {
    let secrets = container.secrets.iter().map(|secret| {
        let key = declarations.secret(&secret.name);
        match secret.variable.as_str() {
            "" => mounts::file(&key, &key, &secret.target),
            variable => YamlMapping::default()
                .with("source", key)
                .with("variable", variable)
                .into(),
        }
    });
    let secrets: Vec<Value> = secrets.collect();
    let configs = container.configs.iter().map(|config| {
        let key = declarations.config(&config.name);
        mounts::file(&key, &format!("/{key}"), &config.target)
    });
    let configs: Vec<Value> = configs.collect();
    mounts::mounts(&container.mounts, declarations)
        .with("create_subpaths", container.options.create_subpaths)
        .with("open_new_volumes", container.options.open_new_volumes)
        .with("secrets", secrets)
        .with("configs", configs)
        .maybe("healthcheck", container.healthcheck.as_ref().map(healthcheck))
        .maybe("readiness", container.readiness.as_ref().map(healthcheck))
        .maybe("startup", container.startup.as_ref().map(healthcheck))
        .and(privileges(container))
}

fn process(container: &ContainerSpec) -> YamlMapping {
    let mut environment = YamlMapping::default();
    for line in &container.env {
        environment = match line.split_once('=') {
            Some((name, value)) => environment.always(name, value),
            None => environment.always(line, Value::Null),
        };
    }
    YamlMapping::default()
        .with("image", container.image.as_str())
        .with("entrypoint", container.command.clone())
        .with("command", container.args.clone())
        .with("environment", environment)
        .with("expand_variables", container.options.expand_variables)
        .with("working_dir", container.dir.as_str())
        .with("user", container.user.as_str())
        .with("group_add", container.groups.clone())
        .maybe("fs_group", container.options.fs_group)
        .maybe("primary_group", container.options.primary_group)
        .with("non_root", container.options.non_root)
        .maybe("init", container.init)
        .with("tty", container.tty)
        .with("stdin_open", container.open_stdin)
        .with("stop_signal", container.stop_signal.as_str())
        .maybe("stop_grace_period", container.stop_grace.map(duration))
}

fn privileges(container: &ContainerSpec) -> YamlMapping {
    let ulimits = container
        .ulimits
        .iter()
        .fold(YamlMapping::default(), |all, limit| {
            if limit.soft == limit.hard {
                return all.always(&limit.name, limit.soft);
            }
            let both = YamlMapping::default()
                .always("soft", limit.soft)
                .always("hard", limit.hard);
            all.always(&limit.name, both)
        });
    let security = container
        .no_new_privileges
        .then(|| vec!["no-new-privileges:true"]);
    YamlMapping::default()
        .with("read_only", container.read_only)
        .with("cap_add", container.cap_add.clone())
        .with("cap_drop", container.cap_drop.clone())
        .maybe("security_opt", security)
        .with("sysctls", pairs(&container.sysctls))
        .with("ulimits", ulimits)
        .with("oom_score_adj", container.oom_score_adj)
}

fn healthcheck(check: &Healthcheck) -> YamlMapping {
    YamlMapping::default()
        .with("test", check.test.clone())
        .and(check.net.as_ref().map(probe).unwrap_or_default())
        .duration("interval", check.interval)
        .duration("timeout", check.timeout)
        .with("retries", check.retries)
        .duration("start_period", check.start_period)
        .duration("start_interval", check.start_interval)
        .duration("delay", check.delay)
        .with("successes", check.successes)
        .with("assume_healthy", check.assume_healthy)
}

fn probe(probe: &NetProbe) -> YamlMapping {
    let new = YamlMapping::default;
    match probe {
        NetProbe::Tcp { port } => new().with("tcp", *port),
        NetProbe::Grpc { port, service } => new().with(
            "grpc",
            new().with("port", *port).with("service", service.as_str()),
        ),
        NetProbe::Http {
            port,
            path,
            status,
            headers,
            https,
        } => {
            let headers = headers
                .iter()
                .map(|(name, value)| new().with("name", name.as_str()).with("value", value.as_str()));
            let status =
                (*status != NetProbe::STATUS).then(|| format!("{}-{}", status.start(), status.end()));
            let http = new()
                .with("port", *port)
                .with("path", path.as_str())
                .maybe("status", status)
                .maybe("scheme", https.then_some("https"))
                .with("headers", Vec::from_iter(headers));
            new().with("http", http)
        }
    }
}

fn port(port: &PortSpec) -> Value {
    let protocol = (port.protocol != Protocol::Tcp).then(|| port.protocol.as_str());
    if port.mode == PublishMode::Ingress && port.name.is_empty() {
        let suffix = protocol.map(|name| format!("/{name}")).unwrap_or_default();
        return match port.published {
            0 => format!("{}{suffix}", port.target).into(),
            published => format!("{published}:{}{suffix}", port.target).into(),
        };
    }
    YamlMapping::default()
        .with("name", port.name.as_str())
        .with("published", port.published)
        .with("target", port.target)
        .maybe("protocol", protocol)
        .maybe("mode", (port.mode == PublishMode::Host).then_some("host"))
        .into()
}

/// The key `networks`; absent for the default network. A deploy adds the key of the service as an alias.
fn networks(spec: &ServiceSpec, service: &str, declarations: &mut Declarations<'_>) -> Option<Value> {
    if spec.task.host_network {
        return Some(vec![declarations.network(HOST_NETWORK)].into());
    }
    let (mut keys, mut long, mut has_aliases) = (Vec::new(), YamlMapping::default(), false);
    for joined in &spec.task.networks {
        if joined.aliases.is_empty() && spec.discovery.reached_through(&joined.name).is_some() {
            continue;
        }
        let key = declarations.network(&joined.name);
        let aliases: Vec<String> = joined.aliases.iter().filter(|a| *a != service).cloned().collect();
        has_aliases |= !aliases.is_empty();
        long = long.always(&key, YamlMapping::default().with("aliases", aliases));
        keys.push(key);
    }
    if has_aliases {
        return Some(long.into());
    }
    (keys != [DEFAULT_NETWORK]).then(|| keys.into())
}
