//! The driver options of a container in one of its networks: the name of its interface there, and kernel settings of this interface.

use std::collections::{BTreeMap, BTreeSet};

use model::InvalidValue;

/// Name of the option with the name of the interface.
const IFNAME: &str = "com.docker.network.endpoint.ifname";
/// Name of the option with kernel settings of the interface, separated by commas.
const SYSCTLS: &str = "com.docker.network.endpoint.sysctls";
/// The interface of all networks that name no other one.
const SHARED: &str = "eth0";
/// Longest name of an interface that the kernel allows.
const NAME_MAX: usize = 15;
/// Names that the kernel uses for something else.
const RESERVED: [&str; 5] = ["lo", "all", "default", ".", ".."];

/// The interface of a container in one network.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointOptions {
    /// The name of the interface; `None`: `eth0`, which several networks can share.
    pub interface: Option<String>,
    /// A folder below `/proc/sys/net` such as `ipv4/conf`, and a file of the interface there → its value.
    pub sysctls: BTreeMap<(String, String), String>,
}

/// Reads the driver options of a container in each of its networks, which are given by name. Unknown options have no effect, as in Docker.
///
/// # Errors
/// A sentence about an option that is not valid, or that contradicts an option for another network.
pub fn read_all<'a>(
    networks: impl Iterator<Item = (&'a str, &'a BTreeMap<String, String>)>,
) -> Result<Vec<EndpointOptions>, InvalidValue> {
    let (mut all, mut names, mut shared) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
    for (network, options) in networks {
        let invalid =
            |why: String| format!("invalid endpoint settings for the network {network:.200}: {why}");
        let name = options.get(IFNAME).filter(|name| !name.is_empty());
        if let Some(name) = name {
            check_name(name).map_err(invalid)?;
            if !names.insert(name) {
                return Err(InvalidValue(invalid(format!(
                    "another network of the container has the interface {name}: choose another name"
                ))));
            }
        }
        let settings = options.get(SYSCTLS).into_iter().flat_map(|list| list.split(','));
        let read = EndpointOptions {
            interface: name.filter(|name| *name != SHARED).cloned(),
            sysctls: settings
                .map(parse_sysctl)
                .collect::<Result<_, _>>()
                .map_err(invalid)?,
        };
        for (key, value) in read.sysctls.iter().filter(|_| read.interface.is_none()) {
            if shared
                .insert(key.clone(), value.clone())
                .is_some_and(|other| other != *value)
            {
                return Err(InvalidValue(invalid(format!(
                    "another network on {SHARED} has another value for {:.50}: give this network an interface of its own with {IFNAME}",
                    key.1
                ))));
            }
        }
        all.push(read);
    }
    Ok(all)
}

fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    if name.len() <= NAME_MAX && name.chars().all(is_allowed) && !RESERVED.contains(&name) {
        return Ok(());
    }
    Err(format!(
        "\"{name:.50}\" cannot be the name of an interface: use up to {NAME_MAX} letters, digits and _-. but not lo, all or default"
    ))
}

/// Reads a setting such as `net.ipv4.conf.IFNAME.forwarding=1`.
fn parse_sysctl(text: &str) -> Result<((String, String), String), String> {
    // The words become parts of a path.
    let is_word =
        |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let (key, value) = text.split_once('=').unwrap_or_default();
    match key.trim().split('.').collect::<Vec<_>>()[..] {
        // The `docker` command turns options into lower case.
        [
            "net",
            family @ ("ipv4" | "ipv6" | "mpls"),
            group,
            "IFNAME" | "ifname",
            file,
        ] if is_word(group) && is_word(file) && !value.is_empty() => {
            Ok(((format!("{family}/{group}"), file.to_owned()), value.to_owned()))
        }
        _ => Err(format!(
            "\"{text:.100}\" is not a setting of an interface: write one such as net.ipv4.conf.IFNAME.forwarding=1, with ipv4, ipv6 or mpls"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads one option for each network.
    fn read(options: &[(&str, &str)]) -> Result<Vec<EndpointOptions>, InvalidValue> {
        let map = |(key, value): &(&str, &str)| BTreeMap::from([((*key).to_owned(), (*value).to_owned())]);
        let maps: Vec<_> = options.iter().map(map).collect();
        read_all(maps.iter().map(|options| ("lab", options)))
    }

    #[test]
    fn options_name_an_interface_and_its_settings() {
        let settings = "net.ipv4.conf.IFNAME.forwarding=1,net.ipv6.neigh.ifname.mcast_solicit=5";
        let all = read(&[
            (IFNAME, "lan0"),
            (IFNAME, "eth0"),
            ("other", "x"),
            (SYSCTLS, settings),
        ])
        .unwrap();
        assert_eq!(all[0].interface.as_deref(), Some("lan0"));
        assert_eq!(
            all[1..3],
            [EndpointOptions::default(), EndpointOptions::default()]
        );
        let found: Vec<_> = (all[3].sysctls.iter())
            .map(|((folder, file), value)| format!("{folder} {file} {value}"))
            .collect();
        assert_eq!(found, ["ipv4/conf forwarding 1", "ipv6/neigh mcast_solicit 5"]);
    }

    #[test]
    fn wrong_options_are_refused() {
        let (no_name, no_setting) = ("cannot be the name", "is not a setting");
        for (options, why) in [
            (&[(IFNAME, "sixteen-letters-")][..], no_name),
            (&[(IFNAME, "a/b")], no_name),
            (&[(IFNAME, "..")], no_name),
            (&[(IFNAME, "all")], no_name),
            (&[(IFNAME, "lan0"), (IFNAME, "lan0")], "has the interface lan0"),
            (&[(SYSCTLS, "net.ipv4.ip_forward=1")], no_setting),
            (&[(SYSCTLS, "net.ipv4.conf.eth0.forwarding=1")], no_setting),
            (&[(SYSCTLS, "net.ipv4.conf.IFNAME.forwarding")], no_setting),
            (&[(SYSCTLS, "net.ipv4.conf.IFNAME.a/b=1")], no_setting),
            (
                &[
                    (SYSCTLS, "net.ipv4.conf.IFNAME.forwarding=1"),
                    (SYSCTLS, "net.ipv4.conf.IFNAME.forwarding=0"),
                ],
                "another value for forwarding",
            ),
        ] {
            let error = read(options).expect_err(why).to_string();
            assert!(error.contains(why), "{options:?}: {error}");
        }
    }
}
