//! The files that the agent mounts into a container: secrets, configs, and the files for name resolution in `/etc`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use model::NetworkId;
use model::assignment::AssignmentSet;
use model::object::Task;
use model::spec::{FileSpec, FileTarget, HOST_GATEWAY};
use model::template::{self, TaskValues};
use runtime::FileMount;

use super::described::Described;
use super::host_facts::HostFacts;
use super::{host_resolver_copies, resolvers};

/// The address of a container's own name if it has no network of its own. Debian uses it for hosts without a fixed address.
pub(crate) const OWN_NAME_ADDRESS: &str = "127.0.1.1";

/// Lines of `/etc/hosts` that map the host name of the task to its addresses in its first network, or to [`OWN_NAME_ADDRESS`]. With a
/// domain name, the complete name comes first, because programs such as `hostname -f` print the first one.
fn own_lines(addresses: &[(NetworkId, IpAddr)], hostname: &str, domainname: &str) -> String {
    let names = if domainname.is_empty() {
        hostname.to_owned()
    } else {
        format!("{hostname}.{domainname} {hostname}")
    };
    let Some(first) = addresses.chunk_by(|(a, _), (b, _)| a == b).next() else {
        return format!("{OWN_NAME_ADDRESS}\t{names}\n");
    };
    let line = |(_, address): &(NetworkId, IpAddr)| format!("{address}\t{names}\n");
    first.iter().map(line).collect()
}

/// The usual IPv6 lines of `/etc/hosts` in Linux distributions.
const HOSTS_OF_IPV6: &str = "::1\tlocalhost ip6-localhost ip6-loopback\nfe00::\tip6-localnet\nff00::\tip6-mcastprefix\n\
                             ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";

/// Files by the name in their container, as in Docker, and also by their name in the cluster where no other file has it.
fn by_name(files: Vec<(&String, &String, &Vec<u8>)>) -> BTreeMap<String, Vec<u8>> {
    let in_container = files
        .iter()
        .map(|(target, _, data)| ((*target).clone(), (*data).clone()));
    let mut all: BTreeMap<String, Vec<u8>> = in_container.collect();
    for (_, name, data) in files {
        all.entry(name.clone()).or_insert_with(|| data.clone());
    }
    all
}

/// The secrets, configs and environment variables that a template in a secret or config can contain.
fn values(task: &Task, set: &AssignmentSet, facts: &HostFacts<'_>) -> Result<TaskValues, String> {
    let spec = &task.spec.container;
    let mut values = TaskValues::default();
    let secrets = spec
        .secrets
        .iter()
        .filter_map(|r| Some((r, set.secrets.get(&r.id)?)));
    let secrets = secrets.map(|(r, secret)| (&r.target.name, &r.name, &secret.spec.data));
    let configs = spec
        .configs
        .iter()
        .filter_map(|r| Some((r, set.configs.get(&r.id)?)));
    let configs = configs.map(|(r, config)| (&r.target.name, &r.name, &config.spec.data));
    values.secrets = by_name(secrets.collect());
    values.configs = by_name(configs.collect());
    for variable in &spec.env {
        if let Some((name, value)) = variable.split_once('=') {
            values.env.insert(
                name.to_owned(),
                template::expand(value, task, facts.for_templates())?,
            );
        }
    }
    Ok(values)
}

/// The folder of secrets with a relative target.
pub(super) const SECRETS_FOLDER: &str = "/run/secrets/";

/// The path of a secret or config in its container. A relative target lies in `folder`.
pub(super) fn target_path(target: &FileTarget, folder: &str) -> String {
    let folder = if target.name.starts_with('/') { "" } else { folder };
    format!("{folder}{}", target.name)
}

/// The content of a secret or config for one container. `found` is absent if the node does not have it.
fn content<const IS_SECRET: bool>(
    of: &Described,
    set: &AssignmentSet,
    facts: &HostFacts<'_>,
    name: &str,
    found: Option<&FileSpec<IS_SECRET>>,
) -> Result<Vec<u8>, String> {
    let kind = if IS_SECRET { "secret" } else { "config" };
    let found = found.ok_or_else(|| format!("the {kind} {name} was removed from the cluster"))?;
    match of.task().filter(|_| found.is_template) {
        Some(task) => template::expand_file(
            &found.data,
            task,
            facts.for_templates(),
            values(task, set, facts)?,
        )
        .map_err(|why| format!("the template in {name}: {why}")),
        None => Ok(found.data.clone()),
    }
}

/// The secrets of a container that are variables, each as `NAME=value`.
///
/// # Errors
/// One sentence without the value: a secret was removed, or does not fit into a variable.
pub(super) fn secret_variables(
    of: &Described,
    set: &AssignmentSet,
    facts: &HostFacts<'_>,
) -> Result<Vec<String>, String> {
    let mut all = Vec::new();
    for used in of
        .spec
        .container
        .secrets
        .iter()
        .filter(|used| !used.variable.is_empty())
    {
        let (name, variable) = (used.name.as_str(), &used.variable);
        let found = set.secrets.get(&used.id).map(|secret| &*secret.spec);
        match String::from_utf8(content(of, set, facts, name, found)?) {
            Ok(value) if !value.contains('\0') => all.push(format!("{variable}={value}")),
            Ok(_) | Err(_) => {
                return Err(format!(
                    "the secret {name} is not text, so it cannot be the variable {variable}: use it as a file"
                ));
            }
        }
    }
    Ok(all)
}

/// Creates the files of the secrets and then of the configs of a container, in the order of its spec.
///
/// # Errors
/// One sentence: a secret or config of the task was removed.
pub(super) fn secrets_and_configs(
    of: &Described,
    set: &AssignmentSet,
    facts: &HostFacts<'_>,
) -> Result<Vec<FileMount>, String> {
    let spec = &of.spec.container;
    let file = |content: Vec<u8>, target: &FileTarget, folder: &str| {
        let group = spec.options.fs_group.filter(|_| target.gid == 0);
        FileMount {
            target: target_path(target, folder),
            content,
            uid: target.uid,
            gid: group.unwrap_or(target.gid),
            mode: target.mode | group.map_or(0, |_| 0o440),
            writable: false,
        }
    };
    let mut files = Vec::new();
    for used in spec.secrets.iter().filter(|used| used.variable.is_empty()) {
        let found = set.secrets.get(&used.id).map(|secret| &*secret.spec);
        let data = content(of, set, facts, &used.name, found)?;
        files.push(file(data, &used.target, SECRETS_FOLDER));
    }
    for used in &spec.configs {
        let found = set.configs.get(&used.id).map(|config| &*config.spec);
        let data = content(of, set, facts, &used.name, found)?;
        files.push(file(data, &used.target, "/"));
    }
    Ok(files)
}

/// Creates the files for a container.
///
/// # Errors
/// As for [`secrets_and_configs`].
pub(super) fn files(
    of: &Described,
    set: &AssignmentSet,
    hostname: &str,
    facts: &HostFacts<'_>,
) -> Result<Vec<FileMount>, String> {
    let spec = &of.spec.container;
    let mut files = secrets_and_configs(of, set, facts)?;
    let mut hosts = String::from("127.0.0.1\tlocalhost\n");
    if facts.has_ipv6 {
        hosts.push_str(HOSTS_OF_IPV6);
    }
    // In the network of the host, the name may be that of the host, or have a real address in the DNS.
    let may_be_known = of.spec.host_network && (hostname == facts.hostname || hostname.contains('.'));
    let mut own = own_lines(&of.addresses, hostname, &spec.options.domainname);
    if !of.addresses.is_empty() {
        hosts.push_str(&std::mem::take(&mut own));
    }
    for (name, address) in &spec.hosts {
        match address.as_str() {
            HOST_GATEWAY => hosts.push_str(&format!("{}\t{name}\n", facts.address)),
            address => hosts.push_str(&format!("{address}\t{name}\n")),
        }
    }
    let service = of.task().and_then(|task| set.services.get(&task.service));
    let guest = service.filter(|service| !service.access.discovery.reach.is_empty());
    let dns = guest.map(|_| resolvers::outside_first(&spec.dns));
    let mut resolvers = resolvers::file(dns.as_ref().unwrap_or(&spec.dns), &facts.resolvers);
    if of.spec.host_network {
        // A task in the network of the host resolves names as the host does. Its own lines come first.
        resolvers = host_resolver_copies::content();
        hosts.push_str(&std::fs::read_to_string("/etc/hosts").unwrap_or_default());
    }
    let mut known = hosts
        .lines()
        .flat_map(|line| line.split('#').next().unwrap_or_default().split_whitespace());
    if !may_be_known && !known.any(|name| name == hostname) {
        hosts.push_str(if hosts.ends_with('\n') { "" } else { "\n" });
        hosts.push_str(&own);
    }
    for (target, content) in [
        ("/etc/hosts", hosts),
        ("/etc/resolv.conf", resolvers),
        ("/etc/hostname", format!("{hostname}\n")),
    ] {
        // A mount, config or secret of the user replaces the file.
        let mounts = spec.mounts.iter().map(|mount| &mount.target);
        let mut taken = mounts.chain(files.iter().map(|file| &file.target));
        if taken.any(|other| Path::new(other) == Path::new(target)) {
            continue;
        }
        files.push(FileMount {
            target: target.into(),
            content: content.into_bytes(),
            uid: 0,
            gid: 0,
            mode: 0o644,
            writable: true,
        });
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_in_the_container_takes_precedence() {
        let [key, key2, old] = ["key", "key-2", "old"].map(str::to_owned);
        let (first, second) = (b"1".to_vec(), b"2".to_vec());
        let found = by_name(vec![(&old, &key, &first), (&key, &key2, &second)]);
        assert_eq!(found["key"], second);
        assert_eq!((&found["old"], &found["key-2"]), (&first, &second));
    }

    #[test]
    fn a_task_finds_both_addresses_of_its_first_network() {
        let all: Vec<(NetworkId, IpAddr)> =
            [(1, "10.0.0.2"), (1, "fd00::2"), (2, "10.0.1.2"), (2, "fd01::2")]
                .map(|(network, address)| (NetworkId(network), address.parse().unwrap()))
                .into();
        for (name, addresses, want) in [
            ("none", &all[..0], "127.0.1.1\th\n"),
            ("one", &all[..1], "10.0.0.2\th\n"),
            ("all", &all[..], "10.0.0.2\th\nfd00::2\th\n"),
        ] {
            assert_eq!(own_lines(addresses, "h", ""), want, "{name}");
        }
        assert_eq!(own_lines(&all[..1], "h", "lan"), "10.0.0.2\th.lan h\n");
    }
}
