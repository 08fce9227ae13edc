//! The level that each setting needs.
//!
//! A manager refuses a setting above the level of its cluster. A client asks too, because an older manager never sees a field that
//! it does not know.

use std::collections::BTreeSet;

use crate::spec::{
    ContainerOptions, ContainerSpec, FileSpec, LogAddress, LogReceiver, Mount, MountKind, NetProbe, Reading,
    ServiceSpec, StackSpec, TaskSpec, VOLUME_SCOPE_LABEL, VOLUME_SIZE_LABEL, VolumeScope, protection_key,
};
use crate::{Level, check, constraint, template};

/// A setting that builds below a level do not know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LevelNeed {
    /// The lowest level with the setting.
    pub level: Level,
    /// The setting, as a message names it.
    pub setting: String,
    /// The end of the sentence "older hosts would".
    pub older_hosts_would: &'static str,
}

#[derive(Default)]
struct LevelNeeds(Vec<LevelNeed>);

impl LevelNeeds {
    fn add(&mut self, level: Level, setting: &str, older_hosts_would: &'static str) {
        self.0.push(LevelNeed {
            level,
            setting: setting.to_owned(),
            older_hosts_would,
        });
    }

    fn add_if(&mut self, is_used: bool, level: Level, setting: &str, older_hosts_would: &'static str) {
        if is_used {
            self.add(level, setting, older_hosts_would);
        }
    }
}

/// The first of the highest needs, if some release does not know its setting.
pub fn beyond_first_release(needs: Vec<LevelNeed>) -> Option<LevelNeed> {
    let highest = needs.into_iter().rev().max_by_key(|need| need.level);
    highest.filter(|need| need.level > Level::FIRST_RELEASE)
}

/// The needs of a deploy, with those of its services, secrets and configs.
pub fn of_stack(stack: &StackSpec) -> Vec<LevelNeed> {
    let mut needs = LevelNeeds(of_reading(stack.reading));
    let selects = (stack.starts.as_ref()).is_some_and(|s| s.stops_changed || !s.kept.is_empty());
    needs.add_if(
        !stack.renews_volumes.is_empty(),
        Level::SOURCES,
        "--renew-anon-volumes",
        "ignore it",
    );
    needs.add_if(
        selects,
        Level::STOPPED,
        "up with names of services, --no-recreate or --no-start",
        "ignore it",
    );
    let mut add = |kind: &str, name: &str, found: Vec<LevelNeed>| {
        for need in found {
            needs.add(
                need.level,
                &format!("{kind} {name}: {}", need.setting),
                need.older_hosts_would,
            );
        }
    };
    for service in &stack.services {
        let mut service = service.clone();
        drop_unconfined(&mut service);
        add("service", &service.name, of_service(&service));
    }
    for secret in &stack.secrets {
        add("secret", &secret.name, of_file(secret));
    }
    for config in &stack.configs {
        add("config", &config.name, of_file(config));
    }
    needs.0
}

/// Removes `apparmor=unconfined`, and returns whether the service had it. Releases below [`Level::CONTAINER_OPTIONS`] accept and
/// ignore it, so it is no reason to refuse a service.
pub fn drop_unconfined(spec: &mut ServiceSpec) -> bool {
    let profile = &mut spec.task.container.options.apparmor;
    let is_unconfined = profile == "unconfined";
    if is_unconfined {
        profile.clear();
    }
    is_unconfined
}

/// The needs of the rules by which the files of a stack were read.
pub fn of_reading(reading: Reading) -> Vec<LevelNeed> {
    let mut needs = LevelNeeds::default();
    needs.add_if(
        reading == Reading::Compose,
        Level::PROJECTS,
        "a Compose project",
        "forget it",
    );
    needs.0
}

/// The needs of a secret or a config.
pub fn of_file<const IS_SECRET: bool>(spec: &FileSpec<IS_SECRET>) -> Vec<LevelNeed> {
    let mut needs = LevelNeeds::default();
    needs.add_if(
        spec.driver.is_some(),
        Level::PROJECTS,
        "its driver",
        "give tasks an empty file",
    );
    needs.add_if(
        spec.generated.is_some(),
        Level::COMPANIONS,
        "generated",
        "replace its value",
    );
    needs.add_if(
        spec.is_empty_secret(),
        Level::COMPANIONS,
        "its empty value",
        "refuse it",
    );
    needs.0
}

/// The needs of a service.
pub fn of_service(spec: &ServiceSpec) -> Vec<LevelNeed> {
    let mut needs = LevelNeeds::default();
    needs.add_if(
        spec.task.depends_on.len() > 32,
        Level::LARGE_SERVICES,
        "a list of more than 32 dependencies",
        "refuse each change of the service",
    );
    needs.add_if(
        spec.labels.contains_key(crate::spec::RUNS_LABEL),
        Level::COMPANIONS,
        "a job that runs once",
        "repeat it",
    );
    needs.add_if(
        spec.is_suspended(),
        Level::SUSPENDED_JOBS,
        "a suspended schedule",
        "begin its runs",
    );
    if let Some(setting) = setting_of_pods(&spec.task) {
        needs.add(Level::COMPANIONS, setting, "ignore it");
    }
    placement(spec, &mut needs);
    for one in spec.task.containers() {
        container(one, &mut needs);
    }
    task(spec, &mut needs);
    traffic(spec, &mut needs);
    names_and_slots(spec, &mut needs);
    for one in spec.task.mounts() {
        mount(one, &mut needs);
    }
    needs.0
}

/// The first setting of a task that needs [`Level::COMPANIONS`].
pub fn setting_of_pods(task: &TaskSpec) -> Option<&'static str> {
    let c = &task.container;
    let checks = || c.healthcheck.iter().chain(&c.readiness);
    let is_newer = |net: &NetProbe| match net {
        NetProbe::Http { headers, https, .. } => *https || !headers.is_empty(),
        NetProbe::Tcp { .. } => false,
        NetProbe::Grpc { .. } => true,
    };
    let settings = [
        (!task.companions.is_empty(), "companions"),
        (!task.container_name.is_empty(), "main_container"),
        (task.share_processes, "share_processes"),
        (
            c.mounts
                .iter()
                .any(|m| matches!(m.kind, MountKind::Scratch { .. })),
            "a scratch folder",
        ),
        (
            c.secrets.iter().any(|s| !s.variable.is_empty()),
            "a secret as a variable",
        ),
        (c.options.expand_variables, "expand_variables"),
        (c.options.fs_group.is_some(), "fs_group"),
        (c.options.non_root, "non_root"),
        (c.options.create_subpaths, "create_subpaths"),
        (c.options.open_new_volumes, "open_new_volumes"),
        (c.options.primary_group.is_some(), "primary_group"),
        (c.startup.is_some(), "a startup check"),
        (
            checks().any(|h| !h.delay.is_zero() || h.assume_healthy || h.successes > 0),
            "delay, assume_healthy or successes of a check",
        ),
        (
            checks().filter_map(|h| h.net.as_ref()).any(is_newer),
            "a probe with headers, https or grpc",
        ),
    ];
    settings
        .into_iter()
        .find_map(|(is_used, setting)| is_used.then_some(setting))
}

fn names_and_slots(spec: &ServiceSpec, needs: &mut LevelNeeds) {
    for (is_used, setting) in [
        (!spec.discovery.is_empty(), "the key names or namespace"),
        (
            spec.slots != crate::spec::SlotRules::default(),
            "the key ordered, patient, max_surge, max_unavailable or run_timeout",
        ),
    ] {
        needs.add_if(is_used, Level::NAMES_AND_SLOTS, setting, "ignore it");
    }
    for (stacks, setting) in [
        (&spec.discovery.reach, "reaching another stack"),
        (&spec.discovery.allow_stacks, "admitting another stack"),
    ] {
        needs.add_if(!stacks.is_empty(), Level::REACH, setting, "ignore it");
    }
}

fn placement(spec: &ServiceSpec, needs: &mut LevelNeeds) {
    let (task, placement) = (&spec.task, &spec.task.placement);
    if let Some(text) = placement.spread.iter().find(|p| !check::is_label(p)) {
        needs.add(Level::SPREAD, &format!("the spread over {text}"), "ignore it");
    }
    if let Some(text) = placement
        .spread
        .iter()
        .find(|p| !check::is_label(p) && constraint::key(p).is_none())
    {
        needs.add(
            Level::UNKNOWN_SPREAD,
            &format!("the spread over the unknown key {text}"),
            "refuse it",
        );
    }
    needs.add_if(
        !task.resources.reservations.named.is_empty(),
        Level::RESOURCE_NAMES,
        "a generic resource with a name",
        "reserve any resource of its kind",
    );
}

fn container(c: &ContainerSpec, needs: &mut LevelNeeds) {
    if let Some(text) = template::with_task_fields(c) {
        let setting = format!("the template {text:.80}");
        needs.add(Level::TASK_FIELDS, &setting, "fail to start its tasks");
    }
    // A new option does not compile until it has its level here.
    let ContainerOptions {
        // Level 5, by the rule below.
        privileged: _,
        devices: _,
        device_rules: _,
        pid: _,
        ipc: _,
        uts_of_host: _,
        cgroups_of_host: _,
        cgroup_parent: _,
        seccomp: _,
        apparmor: _,
        unmasked: _,
        domainname: _,
        shm_size: _,
        cpu_shares: _,
        cpuset_cpus: _,
        cpuset_mems: _,
        memory_reservation: _,
        memory_swappiness: _,
        oom_kill_disable: _,
        disk_weight: _,
        disks: _,
        mac_address: _,
        volumes_from: _,
        links: _,
        image_mounts: _,
        // Level 6, with the other settings of pods.
        expand_variables: _,
        fs_group: _,
        non_root: _,
        create_subpaths: _,
        open_new_volumes: _,
        primary_group: _,
    } = c.options;
    if c.options != ContainerOptions::default() {
        let given = c.options.given();
        let flag = given
            .first()
            .map_or("an option of its containers", |(flag, _)| flag);
        needs.add(Level::CONTAINER_OPTIONS, flag, "ignore it");
    }
    needs.add_if(
        c.no_entrypoint,
        Level::PROJECTS,
        "an empty entrypoint",
        "run the entrypoint of the image",
    );
}

fn task(spec: &ServiceSpec, needs: &mut LevelNeeds) {
    let task = &spec.task;
    if let Ok(Some(
        LogReceiver::Syslog {
            address: LogAddress::Tls(..),
            ..
        }
        | LogReceiver::Fluentd(LogAddress::Tls(..)),
    )) = task.log.receiver()
    {
        needs.add(Level::LOG_TLS, "a log driver with TLS", "send no line");
    }
    needs.add_if(
        task.own_users,
        Level::OWN_USERS,
        "a user namespace",
        "run its root as their own root",
    );
    needs.add_if(
        task.no_network,
        Level::PROJECTS,
        "the network none",
        "give it a network",
    );
    needs.add_if(
        task.available_at_start,
        Level::PROJECTS,
        "the start order of Compose",
        "wait for its health check",
    );
    needs.add_if(
        task.depends_on.iter().any(|d| d.restart),
        Level::PROJECTS,
        "restart in depends_on",
        "not restart it",
    );
}

fn traffic(spec: &ServiceSpec, needs: &mut LevelNeeds) {
    let mut numbers = BTreeSet::new();
    let mut fixed = spec.endpoint.ports.iter().filter(|p| p.published != 0);
    if let Some(port) = fixed.find(|p| !numbers.insert((p.protocol, p.published))) {
        let setting = format!("port {} at several addresses", port.published);
        needs.add(Level::PORT_ADDRESSES, &setting, "open it at one address only");
    }
    if let Some((setting, level)) = spec.level_of_routes() {
        needs.add(level, setting, "ignore it");
    }
}

fn mount(mount: &Mount, needs: &mut LevelNeeds) {
    let MountKind::Volume { name, labels, .. } = &mount.kind else {
        return;
    };
    let volume = if name.is_empty() { &mount.target } else { name };
    let mut add = |level, setting: &str, older_hosts_would: &'static str| {
        needs.add(level, &format!("volume {volume}: {setting}"), older_hosts_would);
    };
    if mount.has_protection() {
        add(Level::COPIES, "standby, backup or max_pause", "make no copy");
    }
    // An older manager drops all settings of a mount with an unknown key, also if that key has no effect.
    let mut keys = labels.keys().filter_map(|label| protection_key(label));
    if keys.any(|key| key.ends_with(".verify")) {
        add(Level::VERIFY, "standby.verify or backup.verify", "make no copy");
    }
    if labels.contains_key(VOLUME_SIZE_LABEL) {
        add(Level::HOMES, "a size", "ignore it");
    }
    if (labels.get(VOLUME_SCOPE_LABEL))
        .is_some_and(|word| VolumeScope::parse(word) == Ok(VolumeScope::Cluster))
    {
        add(Level::HOMES, "the scope cluster", "start its tasks on any node");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_finds_each_setting_that_a_release_would_lose() {
        type Row = (&'static str, fn(&mut ServiceSpec), Option<u32>);
        let rows: [Row; 12] = [
            ("nothing", |_| {}, None),
            (
                "a companion",
                |s| s.task.companions.push(crate::spec::Companion::default()),
                Some(6),
            ),
            (
                "fs_group",
                |s| s.task.container.options.fs_group = Some(0),
                Some(6),
            ),
            ("known to all releases", |s| s.task.priority = 1, None),
            (
                "unconfined",
                |s| s.task.container.options.apparmor = "unconfined".into(),
                None,
            ),
            ("an option", |s| s.task.container.options.cpu_shares = 2, Some(5)),
            ("a user namespace", |s| s.task.own_users = true, Some(8)),
            ("no network", |s| s.task.no_network = true, Some(5)),
            (
                "no entrypoint",
                |s| s.task.container.no_entrypoint = true,
                Some(5),
            ),
            ("a namespace", |s| s.discovery.namespace = "shop".into(), Some(6)),
            ("patience", |s| s.slots.patient = true, Some(6)),
            ("allow_from", |s| s.allow_from = Some(Vec::new()), Some(5)),
        ];
        for (name, change, wanted) in rows {
            let mut stack = StackSpec::default();
            stack.services.push(ServiceSpec::default());
            change(&mut stack.services[0]);
            let found = beyond_first_release(of_stack(&stack));
            assert_eq!(found.map(|need| need.level.number()), wanted, "{name}");
        }
    }
}
