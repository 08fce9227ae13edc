//! Checks the configuration of a container before anything is created. Settings that this runtime lacks are refused by
//! name, never ignored.

use super::mount_options;
use super::root::propagation_of_root;
use super::spec::{Config, Linux, NamespaceKind};

/// Kernel settings that belong to a namespace, with that namespace. Names with a dot at the end are prefixes.
const SYSCTLS: [(&str, NamespaceKind); 12] = [
    ("net.", NamespaceKind::Network),
    ("fs.mqueue.", NamespaceKind::Ipc),
    ("kernel.msgmax", NamespaceKind::Ipc),
    ("kernel.msgmnb", NamespaceKind::Ipc),
    ("kernel.msgmni", NamespaceKind::Ipc),
    ("kernel.sem", NamespaceKind::Ipc),
    ("kernel.shmall", NamespaceKind::Ipc),
    ("kernel.shmmax", NamespaceKind::Ipc),
    ("kernel.shmmni", NamespaceKind::Ipc),
    ("kernel.shm_rmid_forced", NamespaceKind::Ipc),
    ("kernel.hostname", NamespaceKind::Uts),
    ("kernel.domainname", NamespaceKind::Uts),
];

/// Checks a configuration.
///
/// # Errors
/// A sentence that names the invalid or unsupported setting.
pub(super) fn check(config: &Config) -> Result<(), String> {
    version(&config.oci_version)?;
    let linux = &config.linux;
    for (is_set, name) in [
        (config.vm.is_some(), "vm"),
        (config.windows.is_some(), "windows"),
        (config.solaris.is_some(), "solaris"),
        (linux.intel_rdt.is_some(), "linux.intelRdt"),
        (linux.time_offsets.is_some(), "linux.timeOffsets"),
        (linux.net_devices.is_some(), "linux.netDevices"),
        (linux.memory_policy.is_some(), "linux.memoryPolicy"),
        (!linux.mount_label.is_empty(), "linux.mountLabel"),
        (
            linux.namespace(NamespaceKind::Time).is_some(),
            "a namespace of the type time",
        ),
    ] {
        if is_set {
            return Err(format!("{name} is not supported: remove it"));
        }
    }
    if config.root.as_ref().is_none_or(|root| root.path.is_empty()) {
        return Err("root.path is missing: name the folder with the root file system".into());
    }
    propagation_of_root(config)?;
    for mount in &config.mounts {
        let options = mount_options::parse(&mount.options);
        if options.map_owners.is_some() || !mount.uid_mappings.is_empty() || !mount.gid_mappings.is_empty() {
            return Err(format!(
                "the mount {} maps the owners of its files, which is not supported",
                mount.destination
            ));
        }
        if mount.destination.is_empty() {
            return Err(format!("the mount of \"{}\" has no destination", mount.source));
        }
    }
    namespaces(linux)?;
    if !linux.creates(NamespaceKind::Uts) && linux.namespace(NamespaceKind::Uts).is_none() {
        for (value, name) in [(&config.hostname, "hostname"), (&config.domainname, "domainname")] {
            if !value.is_empty() {
                return Err(format!(
                    "{name} would change the host: add a namespace of the type uts, or remove it"
                ));
            }
        }
    }
    linux.sysctl.keys().try_for_each(|key| sysctl(key, linux))
}

/// Checks the version of the specification. Later minor versions only add optional settings.
fn version(text: &str) -> Result<(), String> {
    let numbers = text.split(['-', '+']).next().unwrap_or_default();
    let parts: Option<Vec<u32>> = numbers.split('.').map(|part| part.parse().ok()).collect();
    match parts.as_deref() {
        Some([1, _, _]) => Ok(()),
        _ => Err(format!(
            "ociVersion is \"{text}\": this runtime follows the versions 1.x.y"
        )),
    }
}

fn namespaces(linux: &Linux) -> Result<(), String> {
    for (at, namespace) in linux.namespaces.iter().enumerate() {
        if linux.namespaces[..at]
            .iter()
            .any(|other| other.kind == namespace.kind)
        {
            return Err(format!(
                "linux.namespaces has the type {} twice",
                namespace.kind.file()
            ));
        }
        if !namespace.path.is_empty() && !namespace.path.starts_with('/') {
            return Err(format!(
                "linux.namespaces has the path {}: give an absolute path",
                namespace.path
            ));
        }
    }
    let has_maps = !linux.uid_mappings.is_empty() && !linux.gid_mappings.is_empty();
    let has_any = !linux.uid_mappings.is_empty() || !linux.gid_mappings.is_empty();
    match (linux.namespace(NamespaceKind::User), has_any) {
        (Some(namespace), _) if namespace.path.is_empty() && !has_maps => {
            Err("a new user namespace needs linux.uidMappings and linux.gidMappings".into())
        }
        (None, true) => {
            Err("linux.uidMappings and linux.gidMappings need a namespace of the type user".into())
        }
        _ => Ok(()),
    }
}

/// Checks that a kernel setting changes only namespaces of the container.
fn sysctl(key: &str, linux: &Linux) -> Result<(), String> {
    // The settings of network interfaces may have a slash instead of a dot, and interfaces a dot in their name.
    let dotted = key.replace('/', ".");
    let is_it = |name: &str| dotted == name || name.ends_with('.') && dotted.starts_with(name);
    let found = SYSCTLS
        .iter()
        .find(|(name, _)| is_it(name))
        .map(|(_, kind)| *kind);
    let Some(kind) = found.filter(|_| !dotted.contains("..")) else {
        return Err(format!(
            "linux.sysctl has {key}, which applies to the whole host: remove it"
        ));
    };
    if linux.namespace(kind).is_none() {
        return Err(format!(
            "linux.sysctl has {key}, which would change the host: add a namespace of the type {}, or remove it",
            kind.file()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::spec;
    use super::*;

    #[test]
    fn settings_that_cannot_be_carried_out_are_refused_by_name() {
        let rows = [
            (r#""a": 1"#, ""),
            (r#""ociVersion": "2.0.0""#, "ociVersion is \"2.0.0\""),
            (r#""ociVersion": "invalid""#, "ociVersion is \"invalid\""),
            (r#""ociVersion": "1.0.2-dev""#, ""),
            (r#""root": {}"#, "root.path"),
            (r#""vm": {}"#, "vm is not supported"),
            (r#""hostname": "h""#, "hostname would change the host"),
            (
                r#""hostname": "h", "linux": {"namespaces": [{"type": "uts"}]}"#,
                "",
            ),
            (
                r#""linux": {"rootfsPropagation": "some"}"#,
                "rootfsPropagation is \"some\"",
            ),
            (
                r#""linux": {"namespaces": [{"type": "pid"}, {"type": "pid"}]}"#,
                "pid twice",
            ),
            (
                r#""linux": {"namespaces": [{"type": "pid", "path": "proc"}]}"#,
                "the path proc",
            ),
            (r#""linux": {"namespaces": [{"type": "user"}]}"#, "uidMappings"),
            (r#""linux": {"uidMappings": [{"size": 1}]}"#, "type user"),
            (r#""linux": {"namespaces": [{"type": "time"}]}"#, "type time"),
            (r#""linux": {"sysctl": {"kernel.panic": "1"}}"#, "kernel.panic"),
            (r#""linux": {"sysctl": {"net.ipv4.ip_forward": "1"}}"#, "type net"),
            (
                r#""linux": {"sysctl": {"net/ipv4/ip_forward": "1"}, "namespaces": [{"type": "network"}]}"#,
                "",
            ),
            (
                r#""mounts": [{"destination": "/a", "options": ["idmap"]}]"#,
                "the mount /a maps",
            ),
        ];
        for (text, part) in rows {
            let common = r#""ociVersion": "1.0.2", "root": {"path": "rootfs"}"#;
            // A later value of the same name wins.
            let text = format!("{{{common}, {text}}}");
            let problem = check(&spec::parse(text.as_bytes()).unwrap())
                .err()
                .unwrap_or_default();
            assert!(
                problem.contains(part) && problem.is_empty() == part.is_empty(),
                "{text}: {problem}"
            );
        }
    }
}
