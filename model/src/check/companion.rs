//! Checks what the containers of one task must agree on.

use super::{Problems, SpecPart, health};
use crate::spec::{
    COMPANIONS_MAX, Companion, CompanionRole, ContainerSpec, MountKind, SharedNamespace, TaskSpec, check_name,
};

/// Beginnings of the kernel settings of the namespaces that the containers of a task share.
const SHARED_SYSCTLS: [&str; 6] = [
    "net.",
    "fs.mqueue.",
    "kernel.msg",
    "kernel.sem",
    "kernel.shm",
    "kernel.domainname",
];
/// Maximum number of scratch folders of one task. Each one in memory is a mount on the node.
const SCRATCH_MAX: usize = 64;

pub(super) fn check(task: &TaskSpec, out: &mut Problems<'_>) {
    if task.companions.len() > COMPANIONS_MAX {
        return out.add(
            SpecPart::Companions,
            format!("the service has more than {COMPANIONS_MAX} companions, which is the maximum"),
        );
    }
    let mut names = Vec::new();
    for (name, ..) in task.named_containers() {
        let part = if names.is_empty() {
            SpecPart::MainContainer
        } else {
            SpecPart::Companions
        };
        out.note_entry(
            part,
            name,
            check_name("container", name).map_err(|e| e.to_string()),
        );
        // The name is a part of paths with dots, such as `companions.NAME.image`.
        if !names.is_empty() && name.contains('.') {
            out.add_entry(
                part,
                name,
                format!("the name of the companion {name:.80} has a dot: write \"-\" instead"),
            );
        }
        if names.contains(&name) {
            out.add_entry(
                part,
                name,
                format!("two containers have the name {name:.80}: rename one"),
            );
        }
        names.push(name);
    }
    if task.share_processes && task.containers().any(|c| c.options.pid != SharedNamespace::Own) {
        out.add(
            SpecPart::Companions,
            "share_processes does not work together with pid: remove one of them",
        );
    }
    for companion in &task.companions {
        out.of_companion(&companion.name, &mut |out| {
            shared(&companion.container, &task.container, out);
            role(companion, out);
        });
    }
    scratch_folders(task, out);
}

/// A companion may repeat a setting of the whole task, but not contradict it.
fn shared(own: &ContainerSpec, first: &ContainerSpec, out: &mut Problems<'_>) {
    fn differs<T: Default + PartialEq>(own: &T, first: &T) -> bool {
        own != first && *own != T::default()
    }
    let (options, of_first) = (&own.options, &first.options);
    let rows = [
        (
            SpecPart::Hostname,
            "hostname",
            differs(&own.hostname, &first.hostname),
        ),
        (SpecPart::DnsServers, "dns", differs(&own.dns, &first.dns)),
        (SpecPart::Hosts, "extra_hosts", differs(&own.hosts, &first.hosts)),
        (
            SpecPart::ContainerOptions,
            "domainname",
            differs(&options.domainname, &of_first.domainname),
        ),
        (
            SpecPart::ContainerOptions,
            "uts",
            options.uts_of_host && !of_first.uts_of_host,
        ),
        (
            SpecPart::ContainerOptions,
            "ipc",
            differs(&options.ipc, &of_first.ipc),
        ),
        (
            SpecPart::ContainerOptions,
            "shm_size",
            differs(&options.shm_size, &of_first.shm_size),
        ),
    ];
    let sysctls = own.sysctls.iter().map(|(key, value)| {
        let is_shared = SHARED_SYSCTLS.iter().any(|start| key.starts_with(start));
        (
            SpecPart::Sysctls,
            key.as_str(),
            is_shared && first.sysctls.get(key) != Some(value),
        )
    });
    for (part, key, _) in rows.into_iter().chain(sysctls).filter(|(.., is_own)| *is_own) {
        out.add_entry(
            part,
            key,
            format!("all containers of a task share {key}: set it for the service"),
        );
    }
}

fn role(companion: &Companion, out: &mut Problems<'_>) {
    if !companion.resources.reservations.generic.is_empty() {
        out.add(
            SpecPart::Reservations,
            "only the first container of a task can reserve generic resources: make this one the first",
        );
    }
    if companion.role != CompanionRole::Init {
        return;
    }
    let c = &companion.container;
    let checks = health::checks(c)
        .filter(|(_, check)| !check.is_none())
        .map(|(part, _)| part);
    let hooks = health::kinds(c)
        .into_iter()
        .filter(|(.., hooks)| !hooks.is_empty());
    for part in checks.chain(hooks.map(|(part, ..)| part)) {
        out.add(
            part,
            "an init container runs to its end, without checks and hooks: remove them, or use the role early",
        );
    }
}

fn scratch_folders(task: &TaskSpec, out: &mut Problems<'_>) {
    let mut seen = Vec::new();
    out.of_containers(task, &mut |c, _, out| {
        for mount in &c.mounts {
            let MountKind::Scratch {
                name,
                in_memory,
                size,
                ..
            } = &mount.kind
            else {
                continue;
            };
            let problem = match seen.iter().find(|(other, _)| *other == name) {
                Some((_, settings)) if *settings == (in_memory, size) => continue,
                Some(_) => format!(
                    "the mounts of the scratch folder {name} differ in memory or size: write the same in each"
                ),
                None if seen.len() == SCRATCH_MAX => {
                    format!("the service has more than {SCRATCH_MAX} scratch folders, which is the maximum")
                }
                None => {
                    seen.push((name, (in_memory, size)));
                    continue;
                }
            };
            out.add_entry(SpecPart::Mounts, &mount.target, problem);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{FileTarget, Healthcheck, Mount, NetProbe, SecretRef, ServiceSpec};
    use crate::{Bytes, SecretId};

    fn side(task: &mut TaskSpec) -> &mut ContainerSpec {
        &mut task.companions[0].container
    }

    fn scratch(name: &str, in_memory: bool, subpath: &str) -> Vec<Mount> {
        let kind = MountKind::Scratch {
            name: name.into(),
            in_memory,
            size: Bytes(0),
            subpath: subpath.into(),
        };
        vec![Mount {
            kind,
            target: "/s".into(),
            read_only: false,
        }]
    }

    fn variable(name: &str) -> SecretRef {
        let target = FileTarget {
            name: String::new(),
            uid: 0,
            gid: 0,
            mode: 0,
        };
        SecretRef {
            id: SecretId::NIL,
            name: "key".into(),
            target,
            variable: name.into(),
        }
    }

    fn header(name: &str, value: &str) -> Option<Healthcheck> {
        let headers = vec![(name.into(), value.into())];
        let net = Some(NetProbe::Http {
            port: 80,
            path: "/".into(),
            status: NetProbe::STATUS,
            headers,
            https: true,
        });
        Some(Healthcheck {
            net,
            ..Healthcheck::default()
        })
    }

    #[test]
    fn every_container_of_a_task_is_checked() {
        type Row = (fn(&mut TaskSpec), &'static str);
        #[rustfmt::skip]
        let rows: &[Row] = &[
            (|_| {}, ""),
            (|t| side(t).dir = "w".into(), "service web: container side: the working directory"),
            (|t| side(t).env = vec!["A={{.No}}".into()], "container side"),
            (|t| t.companions[0].resources.limits.memory = Bytes(1), "container side: the memory limit"),
            (|t| t.container_name = "side".into(), "two containers"),
            (|t| t.companions[0].name = "../a".into(), "name of a container"),
            (|t| t.companions = vec![t.companions[0].clone(); COMPANIONS_MAX + 1], "more than 16"),
            (|t| side(t).hostname = "a".into(), "share hostname"),
            (|t| t.containers_mut().for_each(|c| c.hostname = "a".into()), ""),
            (|t| side(t).sysctls = [("net.a".into(), "1".into())].into(), "share net.a"),
            (|t| side(t).mounts = scratch("a", true, "b/c"), ""),
            (|t| side(t).mounts = scratch("..", true, ""), "name of a scratch folder"),
            (|t| side(t).mounts = scratch("a", true, "../b"), "must stay inside"),
            (|t| (t.container.mounts, side(t).mounts) = (scratch("a", true, ""), scratch("a", false, "")), "differ"),
            (|t| side(t).secrets = vec![variable("A"), variable("a.b")], ""),
            (|t| side(t).secrets = vec![variable("A"), variable("A")], "two secrets"),
            (|t| side(t).secrets = vec![variable("A=")], "name of a variable"),
            (|t| side(t).startup = header("Host", "a b"), ""),
            (|t| side(t).startup = header("Host", "a\r\nB: c"), "header"),
            (|t| side(t).startup = Some(Healthcheck::default()), "startup check has no probe"),
            (|t| (t.no_network, side(t).startup) = (true, header("A", "")), "loopback"),
            (|t| (t.companions[0].role, side(t).readiness) = (CompanionRole::Init, header("A", "")), "runs to its end"),
        ];
        for (row, (change, wanted)) in rows.iter().enumerate() {
            let mut spec = ServiceSpec {
                name: "web".into(),
                ..ServiceSpec::default()
            };
            spec.task.companions.push(Companion {
                name: "side".into(),
                ..Companion::default()
            });
            spec.task.containers_mut().for_each(|c| c.image = "x".into());
            change(&mut spec.task);
            let said: String = crate::check::service(&spec)
                .iter()
                .map(ToString::to_string)
                .collect();
            assert!(
                said.contains(wanted) && said.is_empty() == wanted.is_empty(),
                "{row}: {said}"
            );
        }
    }
}
