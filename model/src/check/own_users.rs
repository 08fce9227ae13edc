//! Refuses the settings that a task with a user namespace cannot have. Its node tries the mounts that a spec cannot judge.

use std::path::Path;

use super::endpoint::is_on_host;
use super::{Problems, SpecPart};
use crate::spec::{ContainerSpec, Mount, MountKind, ServiceSpec, SharedNamespace, is_local_driver};

/// Number of user IDs, and of group IDs, in a user namespace.
const IDS: u32 = 1 << 30;
/// File systems whose owners Linux cannot map.
const UNMAPPED: [&str; 4] = ["nfs", "nfs4", "cifs", "smb3"];

pub(super) fn check(spec: &ServiceSpec, out: &mut Problems<'_>) {
    if !spec.task.own_users {
        return;
    }
    if is_on_host(spec) {
        out.add(SpecPart::Networks, conflict("the network of the node"));
    }
    out.of_containers(&spec.task, &mut |c, resources, out| {
        let options = &c.options;
        for (is_used, setting) in [
            (options.privileged, "privileged"),
            (!options.devices.is_empty(), "a device"),
            (!options.device_rules.is_empty(), "device_cgroup_rules"),
            (resources.reservations.generic.contains_key("gpu"), "a GPU"),
            (options.pid == SharedNamespace::Host, "pid: host"),
            (options.ipc == SharedNamespace::Host, "ipc: host"),
            (options.uts_of_host, "uts: host"),
            (options.cgroups_of_host, "cgroup: host"),
        ] {
            if is_used {
                out.add(SpecPart::ContainerOptions, conflict(setting));
            }
        }
        if let Some(id) = highest_id(c).filter(|id| *id >= IDS) {
            let setting = format!("the user or group {id}, which is above {},", IDS - 1);
            out.add(SpecPart::ContainerOptions, conflict(&setting));
        }
        for mount in &c.mounts {
            if let Some(setting) = unmapped(mount) {
                out.add_entry(SpecPart::Mounts, &mount.target, conflict(&setting));
            }
        }
    });
}

fn conflict(setting: &str) -> String {
    format!(
        "{setting} does not work in a user namespace: remove it, or turn the namespace off (userns_mode, hostUsers, or the policy of the stack)"
    )
}

/// The setting that keeps Linux from mapping the owners in a mount.
fn unmapped(mount: &Mount) -> Option<String> {
    let target = &mount.target;
    match &mount.kind {
        MountKind::Bind { source, .. } if is_of_kernel(Path::new(source)) => {
            Some(format!("the bind of {source:.200}"))
        }
        MountKind::Bind { propagation, .. } => {
            matches!(propagation.as_str(), "slave" | "rslave" | "shared" | "rshared")
                .then(|| format!("the propagation {propagation} of {target:.200}"))
        }
        MountKind::Volume { driver, options, .. } => {
            let kind = options.get("type")?.trim();
            (is_local_driver(driver) && UNMAPPED.contains(&kind))
                .then(|| format!("the {kind} volume at {target:.200}"))
        }
        MountKind::Tmpfs(_) | MountKind::Scratch { .. } => None,
    }
}

/// Whether a path is in one of the kernel's own file systems on each host. Others below /dev may be a tmpfs or a link.
fn is_of_kernel(path: &Path) -> bool {
    ["/proc", "/sys", "/dev/null"]
        .iter()
        .any(|top| path.starts_with(top))
        || path == Path::new("/dev")
}

/// The highest user or group that a container names by its number.
fn highest_id(c: &ContainerSpec) -> Option<u32> {
    let hooks = c.pre_start.iter().chain(&c.post_start).chain(&c.pre_stop);
    let names = hooks.map(|hook| &hook.user).chain([&c.user]).chain(&c.groups);
    let mut ids: Vec<u32> = names
        .flat_map(|name| name.split(':'))
        .filter_map(|part| part.parse().ok())
        .collect();
    ids.extend(c.options.fs_group.max(c.options.primary_group));
    ids.extend(c.secrets.iter().map(|file| file.target.uid.max(file.target.gid)));
    ids.extend(c.configs.iter().map(|file| file.target.uid.max(file.target.gid)));
    for mount in &c.mounts {
        if let MountKind::Tmpfs(tmpfs) = &mount.kind {
            ids.push(tmpfs.uid.max(tmpfs.gid));
        }
    }
    ids.into_iter().max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{Companion, Labels};

    fn mount(c: &mut ContainerSpec, kind: MountKind) {
        c.mounts.push(Mount {
            kind,
            target: "/data".into(),
            read_only: false,
        });
    }

    fn bind(source: &str, propagation: &str) -> MountKind {
        MountKind::Bind {
            source: source.into(),
            propagation: propagation.into(),
            non_recursive: false,
            create_source: false,
        }
    }

    fn volume(kind: &str) -> MountKind {
        MountKind::Volume {
            name: "data".into(),
            no_copy: false,
            subpath: String::new(),
            driver: "local".into(),
            options: [("type".to_owned(), kind.to_owned())].into(),
            labels: Labels::new(),
        }
    }

    fn said(spec: &ServiceSpec) -> String {
        let mut out = Problems::of("service", "web");
        check(spec, &mut out);
        out.all.into_iter().map(|problem| problem.message).collect()
    }

    #[test]
    fn each_conflict_is_named_also_in_a_companion() {
        type Row = (fn(&mut ContainerSpec), &'static str);
        let rows: [Row; 13] = [
            (|c| c.options.privileged = true, "privileged"),
            (|c| c.options.pid = SharedNamespace::Host, "pid: host"),
            (|c| c.user = "app:1073741823".into(), ""),
            (|c| c.user = "app:1073741824".into(), "group 1073741824"),
            (|c| c.options.fs_group = Some(IDS), "group 1073741824"),
            (|c| mount(c, bind("/srv", "rprivate")), ""),
            (|c| mount(c, bind("/dev/null", "")), "bind of /dev/null"),
            (|c| mount(c, bind("/sys/fs", "")), "bind of /sys/fs"),
            (|c| mount(c, bind("/system", "")), ""),
            (|c| mount(c, bind("/dev/shm", "")), ""),
            (|c| mount(c, bind("/srv", "rslave")), "rslave of /data"),
            (|c| mount(c, volume("ext4")), ""),
            (|c| mount(c, volume("nfs")), "nfs volume at /data"),
        ];
        for (change, wanted) in rows {
            let (mut spec, mut other) = (ServiceSpec::default(), Companion::default());
            change(&mut other.container);
            spec.task.companions.push(other);
            assert_eq!(said(&spec), "");
            spec.task.own_users = true;
            let text = said(&spec);
            assert!(
                text.contains(wanted) && text.is_empty() == wanted.is_empty(),
                "{wanted}: {text}"
            );
        }
    }
}
