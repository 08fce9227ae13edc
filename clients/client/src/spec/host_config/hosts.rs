//! The names that a container can resolve: name servers, additional lines of `/etc/hosts`, and links to other containers.

use serde_json::Value;

use super::{Parts, host_config};
use crate::spec::SpecError;
use crate::spec::form::{Form, forms, null_if_empty};

forms! {
    struct HostsJson for Parts {
        dns: Vec<String> => task.container.dns.servers,
        dns_options: Vec<String> => task.container.dns.options,
        dns_search: Vec<String> => task.container.dns.search,
        #[serde(serialize_with = "null_if_empty")]
        extra_hosts: Vec<String>,
        #[serde(serialize_with = "null_if_empty")]
        links: Vec<String>,
    }
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: HostsJson = host_config(body)?;
    json.store(parts);
    parts.task.container.hosts = json
        .extra_hosts
        .iter()
        .map(|h| host(h))
        .collect::<Result<_, _>>()?;
    parts.options.links = json.links.iter().map(|l| link(l)).collect::<Result<_, _>>()?;
    Ok(())
}

/// Reads `NAME:ADDRESS` or `NAME=ADDRESS`. An IPv6 address may be in brackets.
fn host(text: &str) -> Result<(String, String), SpecError> {
    let (name, address) = text.split_once(['=', ':']).unwrap_or_default();
    let address = address
        .strip_prefix('[')
        .map_or(address, |a| a.trim_end_matches(']'));
    if name.is_empty() || address.is_empty() {
        return Err(SpecError::Invalid(format!(
            "the entry \"{text}\" of ExtraHosts is not valid: write a name and an address, such as db:10.0.0.9"
        )));
    }
    Ok((name.to_owned(), address.to_owned()))
}

/// Reads `NAME`, `NAME:ALIAS` or `/NAME:/OWN_NAME/ALIAS`, as an inspection by Docker shows it, and returns `NAME:ALIAS`.
pub(super) fn link(text: &str) -> Result<String, SpecError> {
    let (name, alias) = text.split_once(':').unwrap_or((text, text));
    let (name, alias) = (
        name.trim_start_matches('/'),
        alias.rsplit('/').next().unwrap_or(alias),
    );
    if name.is_empty() || alias.is_empty() || alias.contains(':') {
        return Err(SpecError::Invalid(format!(
            "the link \"{text}\" is not valid: write the name of a container and an alias, such as db:database"
        )));
    }
    Ok(format!("{name}:{alias}"))
}

pub(super) fn shown(parts: &Parts) -> HostsJson {
    let hosts = parts.task.container.hosts.iter();
    let own = &parts.config.name;
    let links = parts.options.links.iter().filter_map(|link| link.split_once(':'));
    let links = links.map(|(name, alias)| format!("/{name}:/{own}/{alias}"));
    HostsJson {
        extra_hosts: hosts.map(|(name, address)| format!("{name}:{address}")).collect(),
        links: links.collect(),
        ..Form::of(parts)
    }
}
