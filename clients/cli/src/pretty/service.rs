//! The readable text about a service. Fields that Docker does not have come last in their section, or at the end.

use std::sync::Arc;
use std::time::Duration;

use client::docker;
use client::time;
use model::object::{Network, Service};
use model::spec::{
    EndpointMode, Healthcheck, Hook, ImageRef, Limits, MountKind, NameMode, NetProbe, OnDisconnect,
    PlacementStrategy, PublishMode, Rebalance, Resources, ServiceMode, SlotOrder, TaskSpec, UpdateConfig,
};
use model::units::format_duration;
use model::{Bytes, NanoCpus, NetworkId};

use super::Sheet;
use crate::render;

/// Formats a service. `networks` are only needed for their names.
pub(crate) fn service(s: &Service, networks: &[Arc<Network>]) -> String {
    let (spec, mut sheet) = (&s.spec, Sheet::default());
    sheet.line("ID", s.id);
    sheet.line("Name", &spec.name);
    sheet.pairs("Labels", " ", &spec.labels);
    mode(&mut sheet, s);
    if let Some(update) = &s.update {
        sheet.head("UpdateStatus");
        sheet.line(" State", update.state.as_str());
        sheet.line(" Started", time::ago(update.started_at.0));
        if let Some(at) = update.completed_at {
            sheet.line(" Completed", time::ago(at.0));
        }
        sheet.line(" Message", &update.message);
    }
    placement(&mut sheet, s);
    rollout(&mut sheet, "Update", &spec.update);
    rollout(&mut sheet, "Rollback", &spec.rollback_config());
    container(&mut sheet, &spec.task);
    resources(&mut sheet, &spec.task.resources);
    let name = |id: NetworkId| networks.iter().find(|n| n.id == id).map(|n| n.spec.name.as_str());
    let joined = (spec.task.networks.iter()).map(|n| name(n.network).unwrap_or(&n.name));
    let joined: Vec<&str> = joined
        .chain(spec.task.predefined_networks().map(|name| -> &str { name }))
        .collect();
    sheet.line_if_set("Networks", joined.join(" "));
    let is_vip = spec.endpoint.mode == EndpointMode::Vip;
    sheet.line("Endpoint Mode", if is_vip { "vip" } else { "dnsrr" });
    ports(&mut sheet, s);
    check(
        &mut sheet,
        "Healthcheck",
        spec.task.container.healthcheck.as_ref(),
    );
    additional_fields(&mut sheet, s);
    if !s.endpoint.vips.is_empty() {
        sheet.head("Virtual IPs");
        for (network, address) in &s.endpoint.vips {
            let heading = name(*network).map_or_else(|| network.to_string(), str::to_owned);
            sheet.line(&format!(" {heading}"), address);
        }
    }
    spec.task
        .companions
        .iter()
        .for_each(|own| companion(&mut sheet, own));
    sheet.0
}

/// Adds the sections that the first container has, indented.
fn companion(sheet: &mut Sheet, own: &model::spec::Companion) {
    let model::spec::Companion {
        name,
        role,
        own_restart,
        container: spec,
        resources: amounts,
    } = own;
    sheet.line("Companion", format!("{name} ({})", role.as_str()));
    let mut inner = Sheet::default();
    if let Some(condition) = own_restart {
        inner.line("Own Restart", condition.as_str());
    }
    container(
        &mut inner,
        &TaskSpec {
            container: spec.clone(),
            ..TaskSpec::default()
        },
    );
    resources(&mut inner, amounts);
    check(&mut inner, "Healthcheck", spec.healthcheck.as_ref());
    check(&mut inner, "Startup Check", spec.startup.as_ref());
    check(&mut inner, "Readiness Check", spec.readiness.as_ref());
    for line in inner.0.lines() {
        sheet.0.extend([" ", line, "\n"]);
    }
}

fn mode(sheet: &mut Sheet, s: &Service) {
    let name = match s.spec.mode {
        ServiceMode::Replicated { .. } => "Replicated",
        ServiceMode::Global => "Global",
        ServiceMode::ReplicatedJob { .. } => "Replicated Job",
        ServiceMode::GlobalJob => "Global Job",
    };
    sheet.line("Service Mode", name);
    match s.spec.mode {
        ServiceMode::Replicated { replicas } => sheet.line(" Replicas", replicas),
        ServiceMode::ReplicatedJob { completions, .. } => {
            sheet.line(" Completions", completions);
            sheet.line(" Max Concurrent", s.spec.mode.concurrent().unwrap_or(completions));
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }
    if let Some(rule) = &s.spec.autoscale {
        sheet.line(" Autoscale", format!("{} to {} replicas", rule.min, rule.max));
        for (heading, percent) in [("  Target CPU", rule.cpu), ("  Target Memory", rule.memory)] {
            sheet.line_if_set(heading, percent.map_or(String::new(), |p| format!("{p}%")));
        }
        sheet.line_if_set(
            "  Target Requests",
            rule.requests.map_or(String::new(), |n| n.to_string()),
        );
        sheet.line("  Scale Down After", format_duration(rule.scale_down_after));
        sheet.line_if_set(
            "  Idle After",
            rule.idle_after.map_or(String::new(), format_duration),
        );
    }
    if s.is_stopped {
        sheet.line(
            " Stopped",
            "`rswarm compose start` or `rswarm up` starts the service",
        );
    }
    if s.is_asleep {
        sheet.line(" Asleep", "the next request wakes the service");
    }
    if let Some(last) = &s.scaled {
        let change = format!("{} to {}", last.from, last.to);
        sheet.line(
            " Last Scaled",
            format!("{change}, {}: {}", time::ago(last.at.0), last.why),
        );
    }
    if let Some(schedule) = &s.spec.schedule {
        let zone = if schedule.timezone.is_empty() {
            "UTC"
        } else {
            &schedule.timezone
        };
        sheet.line(" Schedule", &schedule.cron);
        sheet.line("  Time Zone", zone);
        sheet.line("  Concurrency", schedule.concurrency.as_str());
        if let Some(at) = s.next_run() {
            sheet.line("  Next Run", at.rfc3339());
        } else if s.spec.is_resting() {
            sheet.line("  Next Run", "suspended");
        }
    }
}

/// Formats a list in brackets, as Docker does; an empty list is empty text.
fn list(words: &[String]) -> String {
    match words {
        [] => String::new(),
        words => format!("[{}]", words.join(" ")),
    }
}

fn placement(sheet: &mut Sheet, s: &Service) {
    let placement = &s.spec.task.placement;
    let spread: Vec<String> = placement.spread.iter().map(|l| format!("spread={l}")).collect();
    sheet.head("Placement");
    sheet.line_if_set(" Constraints", list(&placement.constraints));
    sheet.line_if_set(" Preferences", list(&spread));
    if placement.max_replicas_per_node > 0 {
        sheet.line(" Max Replicas Per Node", placement.max_replicas_per_node);
    }
    sheet.line_if_set(" Affinity", list(&placement.affinity));
    if placement.strategy != PlacementStrategy::Spread {
        sheet.line(" Strategy", placement.strategy.as_str());
    }
    if s.spec.rebalance != Rebalance::Auto {
        sheet.line(" Rebalance", s.spec.rebalance.as_str());
    }
    if s.spec.task.priority > 0 {
        sheet.line(" Priority", s.spec.task.priority);
    }
}

fn rollout(sheet: &mut Sheet, kind: &str, config: &UpdateConfig) {
    sheet.head(&format!("{kind}Config"));
    sheet.line(" Parallelism", config.parallelism);
    if !config.delay.is_zero() {
        sheet.line(" Delay", format_duration(config.delay));
    }
    sheet.line(" On failure", docker::failure_action(config.failure_action));
    let monitor = format_duration(config.monitor_or_default());
    match config.monitor {
        None => sheet.line(
            " Monitoring Period",
            format!("{monitor} (only the first group makes the others wait)"),
        ),
        Some(time) if time.is_zero() => {}
        Some(_) => sheet.line(" Monitoring Period", monitor),
    }
    sheet.line(" Max failure ratio", config.max_failure_ratio);
    sheet.line(&format!(" {kind} order"), docker::order(config.order));
    if config.canary > 0 {
        sheet.line(" Canary tasks", config.canary);
    }
    if let Some(weight) = config.canary_weight {
        sheet.line(" Canary weight", format!("{weight}%"));
    }
    if config.judges_canaries {
        sheet.line(" Canary judge", "auto");
    }
    if !config.progress_deadline.is_zero() {
        sheet.line(" Deadline", format_duration(config.progress_deadline));
    }
}

fn container(sheet: &mut Sheet, task: &TaskSpec) {
    let c = &task.container;
    sheet.head("ContainerSpec");
    sheet.line_if_set(" Name", &task.container_name);
    sheet.line(" Image", ImageRef::shown(&c.image));
    sheet.line_if_set(" Command", c.command.join(" "));
    if c.no_entrypoint {
        sheet.line(" Entrypoint", "none");
    }
    sheet.line_if_set(" Args", c.args.join(" "));
    sheet.line_if_set(" Env", c.env.join(" "));
    sheet.line_if_set(" Dir", &c.dir);
    sheet.line_if_set(" Init", c.init.map_or(String::new(), |init| init.to_string()));
    sheet.line_if_set(" User", &c.user);
    if task.own_users {
        sheet.line(" User Namespace", "auto");
    }
    if !c.cap_add.is_empty() || !c.cap_drop.is_empty() {
        sheet.head("Capabilities");
        sheet.line_if_set(" Add", list(&c.cap_add));
        sheet.line_if_set(" Drop", list(&c.cap_drop));
    }
    let options = c.options.given();
    if !options.is_empty() {
        sheet.head("Options");
    }
    for (flag, value) in options {
        // A seccomp profile has hundreds of lines.
        let value = if value.trim_start().starts_with('{') {
            "custom"
        } else {
            &value
        };
        sheet.line(&format!(" {flag}"), value);
    }
    if !c.sysctls.is_empty() {
        sheet.head("SysCtls");
        (c.sysctls.iter()).for_each(|(name, value)| sheet.line(&format!(" {name}"), value));
    }
    if !c.ulimits.is_empty() {
        sheet.head("Ulimits");
        for limit in &c.ulimits {
            sheet.line(
                &format!(" {}", limit.name),
                format!("{}:{}", limit.soft, limit.hard),
            );
        }
    }
    if !c.mounts.is_empty() {
        sheet.head("Mounts");
    }
    for mount in &c.mounts {
        let (kind, source) = match &mount.kind {
            MountKind::Volume { name, .. } => ("volume", name.as_str()),
            MountKind::Bind { source, .. } => ("bind", source.as_str()),
            MountKind::Tmpfs(_) => ("tmpfs", ""),
            MountKind::Scratch { name, .. } => ("scratch", name.as_str()),
        };
        sheet.line(" Target", &mount.target);
        sheet.line("  Source", source);
        sheet.line("  ReadOnly", mount.read_only);
        sheet.line("  Type", kind);
    }
    let configs = c.configs.iter().map(|c| (&c.target.name, &c.name)).collect();
    let secrets = c
        .secrets
        .iter()
        .map(|s| {
            (
                if s.variable.is_empty() {
                    &s.target.name
                } else {
                    &s.variable
                },
                &s.name,
            )
        })
        .collect();
    for (heading, files) in [("Configs", configs), ("Secrets", secrets)] {
        let files: Vec<(&String, &String)> = files;
        if !files.is_empty() {
            sheet.head(heading);
        }
        for (target, source) in files {
            sheet.line(" Target", target);
            sheet.line("  Source", source);
        }
    }
    if !task.log.name.is_empty() || !task.log.options.is_empty() {
        sheet.head("Log Driver");
        sheet.line_if_set(" Name", &task.log.name);
        if !task.log.options.is_empty() {
            sheet.head(" LogOpts");
            (task.log.options.iter()).for_each(|(name, value)| sheet.line(&format!("  {name}"), value));
        }
    }
}

fn resources(sheet: &mut Sheet, all: &Resources) {
    let (limits, reserved) = (&all.limits, &all.reservations);
    let cpus = |n: NanoCpus| if n.0 == 0 { String::new() } else { n.to_string() };
    let bytes = |n: Bytes| {
        if n.0 == 0 {
            String::new()
        } else {
            render::bytes(n.0, 1024, 4)
        }
    };
    let has_reserved = reserved.cpu.0 + reserved.memory.0 > 0 || !reserved.generic.is_empty();
    let has_limits = *limits != Limits::default();
    if has_reserved || has_limits {
        sheet.head("Resources");
    }
    if has_reserved {
        sheet.head(" Reservations");
        sheet.line_if_set("  CPU", cpus(reserved.cpu));
        sheet.line_if_set("  Memory", bytes(reserved.memory));
        (reserved.generic.iter()).for_each(|(kind, count)| sheet.line(&format!("  {kind}"), count));
        for (kind, names) in &reserved.named {
            names
                .iter()
                .for_each(|name| sheet.line(&format!("  {kind}"), name));
        }
    }
    if has_limits {
        sheet.head(" Limits");
        sheet.line_if_set("  CPU", cpus(limits.cpu));
        sheet.line_if_set("  Memory", bytes(limits.memory));
        match limits.swap {
            None => {}
            Some(Limits::SWAP_MAX) => sheet.line("  Swap", "unlimited"),
            Some(swap) => sheet.line("  Swap", render::bytes(swap.0, 1024, 4)),
        }
        if limits.pids > 0 {
            sheet.line("  Pids", limits.pids);
        }
        sheet.line_if_set("  Disk", bytes(limits.disk));
    }
}

fn ports(sheet: &mut Sheet, s: &Service) {
    if !s.endpoint.ports.is_empty() {
        sheet.head("Ports");
    }
    for port in &s.endpoint.ports {
        let is_host = port.mode == PublishMode::Host;
        sheet.equals(" PublishedPort", port.published);
        sheet.equals("  Protocol", port.protocol.as_str());
        sheet.equals("  TargetPort", port.target);
        sheet.equals("  PublishMode", if is_host { "host" } else { "ingress" });
    }
}

fn check(sheet: &mut Sheet, heading: &str, check: Option<&Healthcheck>) {
    let Some(check) = check else { return };
    sheet.head(heading);
    let time = |t: Duration| (!t.is_zero()).then(|| format_duration(t));
    let rows = [
        (" Interval", time(check.interval)),
        (
            "  Retries",
            (check.retries > 0).then(|| check.retries.to_string()),
        ),
        (" StartPeriod", time(check.start_period)),
        (" StartInterval", time(check.start_interval)),
        (" Timeout", time(check.timeout)),
    ];
    for (heading, value) in rows {
        value.into_iter().for_each(|value| sheet.equals(heading, value));
    }
    match &check.net {
        Some(NetProbe::Http { port, path, .. }) => sheet.equals(" Test", format!("GET :{port}{path}")),
        Some(NetProbe::Tcp { port }) => sheet.equals(" Test", format!("TCP :{port}")),
        Some(NetProbe::Grpc { port, service }) => sheet.equals(" Test", format!("gRPC :{port}/{service}")),
        None if check.test.is_empty() => {}
        None => sheet.equals(" Test", check.test.join(" ")),
    }
}

fn names_and_slots(sheet: &mut Sheet, s: &Service) {
    let (discovery, slots) = (&s.spec.discovery, &s.spec.slots);
    let exposed = Vec::from_iter(s.spec.exposed_ports.iter().map(u16::to_string));
    sheet.line_if_set("Exposed Ports", exposed.join(", "));
    sheet.line_if_set("Namespace", &discovery.namespace);
    sheet.line_if_set("Reaches", discovery.reach.join(", "));
    sheet.line_if_set("Allowed Stacks", discovery.allow_stacks.join(", "));
    for name in &discovery.names {
        let mode = match name.mode {
            NameMode::Virtual => "virtual address",
            NameMode::Ready => "ready tasks",
            NameMode::All => "all tasks",
        };
        let tasks = if name.task_names { ", with task names" } else { "" };
        sheet.line("DNS Name", format!("{} ({mode}{tasks})", name.name));
        if name.slot != 0 {
            sheet.line(" Slot", name.slot.to_string());
        }
        for vip in s.endpoint.name_vips.iter().filter(|vip| vip.name == name.name) {
            sheet.line(" Address", vip.ip.to_string());
        }
        for port in &name.ports {
            sheet.line(
                " Port",
                format!(
                    "{}->{}/{} {}",
                    port.port,
                    port.target,
                    port.protocol.as_str(),
                    port.name
                ),
            );
        }
    }
    let ordered = match slots.ordered {
        SlotOrder::None => "",
        SlotOrder::Updates => "updates",
        SlotOrder::All => "all",
    };
    sheet.line_if_set("Ordered", ordered);
    sheet.line_if_set("Patient", if slots.patient { "true" } else { "" });
    sheet.line_if_set("Max Surge", &slots.max_surge);
    sheet.line_if_set("Max Unavailable", &slots.max_unavailable);
    if !slots.run_timeout.is_zero() {
        sheet.line("Run Timeout", format_duration(slots.run_timeout));
    }
}

/// Adds the fields that Docker does not have.
fn additional_fields(sheet: &mut Sheet, s: &Service) {
    let (task, c) = (&s.spec.task, &s.spec.task.container);
    if s.spec.has_routes() {
        sheet.head("Routes");
    }
    for route in s.spec.effective_routes().iter() {
        sheet.line(" Route", route.name());
        let fields = deploy::grammar::route_fields(route).into_iter().map(|field| {
            // A page would fill the screen.
            let line = format!("{:.200}", field.lines().next().unwrap_or_default());
            if line == field { line } else { line + "…" }
        });
        sheet.line_if_set("  Settings", fields.collect::<Vec<_>>().join(","));
    }
    for (name, login) in &s.spec.logins {
        sheet.line(
            "Login",
            format!("{name},{}", deploy::grammar::login_fields(login).join(",")),
        );
    }
    if let Some(allowed) = &s.spec.allow_from {
        sheet.line("Allow From", format!("[{}]", allowed.join(" ")));
    }
    names_and_slots(sheet, s);
    check(sheet, "Startup Check", c.startup.as_ref());
    check(sheet, "Readiness Check", c.readiness.as_ref());
    let hooks: [(&str, &[Hook]); 3] = [
        (" Before Start", &c.pre_start),
        (" After Start", &c.post_start),
        (" Before Stop", &c.pre_stop),
    ];
    if hooks.iter().any(|(_, hooks)| !hooks.is_empty()) {
        sheet.head("Hooks");
    }
    for (heading, hooks) in hooks {
        hooks
            .iter()
            .for_each(|hook| sheet.line(heading, hook.command.join(" ")));
    }
    if !task.depends_on.is_empty() {
        sheet.head("Depends On");
    }
    for other in &task.depends_on {
        let restart = if other.restart { ", restart" } else { "" };
        sheet.line(
            &format!(" {}", other.service),
            format!("{}{restart}", other.condition.as_str()),
        );
    }
    if let OnDisconnect::StopAfter(after) = task.on_disconnect {
        sheet.line("On Disconnect", format!("stop after {}", format_duration(after)));
    }
}

#[cfg(test)]
mod tests {
    use model::ServiceId;
    use model::object::Meta;
    use model::spec::{PortSpec, Protocol, ServiceSpec};

    use super::*;

    #[test]
    fn headings_have_dockers_names_and_order() {
        let mut spec = ServiceSpec {
            name: "web".into(),
            ..ServiceSpec::default()
        };
        spec.update.delay = Duration::from_secs(1);
        spec.task.container.image = "web:v1@sha256:12".into();
        spec.task.container.args = vec!["sleep".into(), "1".into()];
        spec.task.resources.limits.memory = Bytes(64 << 20);
        let mut service = Service::new(ServiceId(1), Meta::default(), spec);
        service.endpoint.ports.push(PortSpec {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published: 8080,
            mode: PublishMode::Ingress,
            host_ip: String::new(),
            proxy: false,
        });
        let text = super::service(&service, &[]);
        let headings: Vec<&str> = text
            .lines()
            .filter_map(|l| l.split([':', '=']).next().map(str::trim_end))
            .collect();
        let wanted = "ID,Name,Service Mode, Replicas,Placement,UpdateConfig, Parallelism, Delay, On failure, Monitoring Period, Max failure ratio, \
                      Update order, Deadline,RollbackConfig, Parallelism, On failure, Monitoring Period, Max failure ratio, Rollback order, \
                      Deadline,ContainerSpec, Image, Args,Resources, Limits,  Memory,Endpoint Mode,Ports, PublishedPort,  Protocol,  \
                      TargetPort,  PublishMode";
        assert_eq!(headings.join(","), wanted);
        for line in [
            " Image:                 web:v1\n",
            " Args:                  sleep 1\n",
            "  Memory:               64MiB\n",
        ] {
            assert!(text.contains(line), "{line} in:\n{text}");
        }
    }
}
