//! Short forms that files and flags share: ports, mounts, secrets, networks, environment files, restart policies and
//! others.

mod route;
mod security;

pub use route::{
    ROUTE_PROTOCOLS, login_fields, parse_canary_weight, parse_login, parse_route, parse_route_with_files,
    parse_statuses, parse_subnet, route_fields,
};
pub(crate) use route::{parse_rate, protocol_word, read_page, route_at, set_protocol, split_route};
pub use security::{parse_seccomp_profile, set_security_opt};

use std::collections::BTreeMap;

use model::spec::{
    Autoscale, ConfigRef, FileTarget, HOST_GATEWAY, Mount, MountKind, NetworkAttachment, OnDisconnect,
    PortSpec, Protocol, PublishMode, RestartCondition, RestartPolicy, SCALE_DOWN_AFTER, SecretRef,
    TmpfsMount, Ulimit, gpu_devices,
};
use model::units::parse_duration;
use model::{Bytes, ConfigId, InvalidValue, NetworkId, SecretId};

pub use crate::env_file::parse_env_file;

/// Most ports in one range.
const RANGE_MAX: usize = 4_096;

/// The timeout of a route that replaces a router of Traefik, which has none.
pub(crate) const TRAEFIK_TIMEOUT: &str = "1h";

/// Splits an option such as `type=bind,ro` into names and values. A name without a value has the value `true`.
pub fn fields(text: &str) -> Vec<(String, String)> {
    let pair = |field: &String| match field.split_once('=') {
        Some((key, value)) => (key.trim().to_owned(), value.trim().to_owned()),
        None => (field.trim().to_owned(), "true".to_owned()),
    };
    split(text).iter().map(pair).collect()
}

/// Splits fields at commas, as in CSV: a quoted field may contain commas, and two quotes in it stand for one.
fn split(text: &str) -> Vec<String> {
    let (mut all, mut field, mut quoted) = (Vec::new(), String::new(), false);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.next_if_eq(&'"').is_some() => field.push('"'),
            '"' => quoted = !quoted,
            ',' if !quoted => all.push(std::mem::take(&mut field)),
            other => field.push(other),
        }
    }
    all.push(field);
    all
}

/// Parses the value of `--gpus`: `all`, a number, or `"device=0,2"` with quotes, because the value is CSV. Returns the names of the
/// devices.
///
/// # Errors
/// An error text for the user.
pub fn parse_gpus(text: &str) -> Result<Vec<String>, InvalidValue> {
    let wrong =
        || format!("--gpus {text}: write all, a number, or '\"device=0,2\"' with both kinds of quotes");
    let (mut count, mut devices) = (None, Vec::new());
    for (key, value) in fields(text) {
        match (key.as_str(), value.as_str()) {
            ("device", list) => devices = list.split(',').map(str::to_owned).collect(),
            ("driver", "nvidia" | "cdi") | ("capabilities" | "options", _) => {}
            ("count", number) | (number, "true") if count.is_none() => {
                let number = if number == "all" {
                    Some(-1)
                } else {
                    number.parse().ok()
                };
                count = Some(number.ok_or_else(wrong)?);
            }
            _ => return Err(InvalidValue(wrong())),
        }
    }
    let count = count.unwrap_or(if devices.is_empty() { 1 } else { 0 });
    gpu_devices(count, &devices).map_err(|_| InvalidValue(wrong()))
}

fn yes(key: &str, value: &str) -> Result<bool, String> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "y" | "on" => Ok(true),
        "false" | "0" | "no" | "n" | "off" => Ok(false),
        other => Err(format!("{key}={other}: write true or false")),
    }
}

fn protocol(text: &str) -> Result<Protocol, String> {
    match text.to_ascii_lowercase().as_str() {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => Ok(Protocol::Sctp),
        other => Err(format!("there is no protocol {other}: use tcp, udp or sctp")),
    }
}

/// Parses `[[IP:]PUBLISHED:]TARGET[/PROTOCOL]`, also with ranges, or `published=…,target=…,protocol=…,mode=…`.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_ports(text: &str) -> Result<Vec<PortSpec>, InvalidValue> {
    if text.contains('=') {
        return Ok(vec![long_port(text)?]);
    }
    let wrong = || format!("{text}: write [PUBLISHED:]TARGET[/PROTOCOL], such as 8080:80/tcp");
    let (ports, kind) = text.split_once('/').unwrap_or((text, "tcp"));
    let kind = protocol(kind)?;
    let parts: Vec<&str> = ports.rsplitn(3, ':').collect();
    let (target, published, host_ip) = match parts.as_slice() {
        [target] => (*target, "", ""),
        [target, published] => (*target, *published, ""),
        [target, published, ip] => (*target, *published, ip.trim_matches(['[', ']'])),
        _ => return Err(InvalidValue(wrong())),
    };
    let mut targets = range(target).ok_or_else(wrong)?;
    let publisheds = if published.is_empty() {
        vec![0; targets.len()]
    } else {
        range(published).ok_or_else(wrong)?
    };
    if targets.len().max(publisheds.len()) > RANGE_MAX {
        return Err(InvalidValue(format!(
            "{text}: a range has at most {RANGE_MAX} ports, and so has a service: for more, use the network of the host (`network_mode: host`, or --network host)"
        )));
    }
    if let [target] = targets[..] {
        // All published ports lead to one target port.
        targets = vec![target; publisheds.len()];
    }
    if targets.len() != publisheds.len() {
        return Err(InvalidValue(format!(
            "{text}: both ranges must have the same length"
        )));
    }
    Ok(targets
        .into_iter()
        .zip(publisheds)
        .map(|(target, published)| PortSpec {
            name: String::new(),
            protocol: kind,
            target,
            published,
            mode: PublishMode::Ingress,
            host_ip: host_ip.to_owned(),
            proxy: false,
        })
        .collect())
}

/// Parses an entry for `/etc/hosts`, `NAME:ADDRESS` or `NAME=ADDRESS`. An IPv6 address may be in brackets, and
/// [`HOST_GATEWAY`] is allowed as address.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_host(text: &str) -> Result<(String, String), InvalidValue> {
    let parts = text.split_once('=').or_else(|| text.split_once(':'));
    let Some((name, address)) = parts.filter(|(name, address)| !name.is_empty() && !address.is_empty())
    else {
        return Err(InvalidValue(format!("{text}: write HOST:ADDRESS")));
    };
    if name.contains(char::is_whitespace) {
        return Err(InvalidValue(format!("{text}: a host name cannot contain spaces")));
    }
    let address = address.trim_start_matches('[').trim_end_matches(']');
    if address != HOST_GATEWAY && address.parse::<std::net::IpAddr>().is_err() {
        return Err(InvalidValue(format!("{text}: {address} is not an IP address")));
    }
    Ok((name.to_owned(), address.to_owned()))
}

fn range(text: &str) -> Option<Vec<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
    let list: Vec<u16> = (first..=last).collect();
    (first > 0 && !list.is_empty()).then_some(list)
}

fn long_port(text: &str) -> Result<PortSpec, String> {
    let mut port = PortSpec {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 0,
        published: 0,
        mode: PublishMode::Ingress,
        host_ip: String::new(),
        proxy: false,
    };
    for (key, value) in fields(text) {
        let number = || {
            value
                .parse::<u16>()
                .map_err(|_| format!("{key}={value} is not a port"))
        };
        match key.as_str() {
            "target" => port.target = number()?,
            "published" => port.published = number()?,
            "protocol" => port.protocol = protocol(&value)?,
            "mode" => port.mode = publish_mode(&value)?,
            "name" => port.name = value,
            "host_ip" => port.host_ip = value,
            "proxy_protocol" if value == "v2" => port.proxy = true,
            "proxy_protocol" => {
                return Err(format!(
                    "{text}: the only supported version of the PROXY protocol is v2"
                ));
            }
            other => return Err(format!("{text}: there is no field {other}")),
        }
    }
    if port.target == 0 {
        Err(format!("{text}: target is missing"))
    } else {
        Ok(port)
    }
}

/// Parses `ingress` or `host`.
///
/// # Errors
/// One sentence for any other text.
fn publish_mode(text: &str) -> Result<PublishMode, String> {
    match text {
        "ingress" => Ok(PublishMode::Ingress),
        "host" => Ok(PublishMode::Host),
        other => Err(format!("there is no publish mode {other}: use ingress or host")),
    }
}

/// A volume with a name and no other settings.
pub fn volume(name: &str) -> MountKind {
    MountKind::Volume {
        name: name.into(),
        no_copy: false,
        subpath: String::new(),
        driver: String::new(),
        options: BTreeMap::new(),
        labels: BTreeMap::new(),
    }
}

/// Whether a field of `--mount` is a setting such as `volume-standby.copies`. The managers check its name and its value.
fn is_protection_field(key: &str) -> bool {
    let section = key.split('.').next();
    matches!(
        section,
        Some("volume-max-pause" | "volume-standby" | "volume-backup")
    )
}

/// Parses `type=volume|bind|tmpfs,source=…,target=…,readonly`, as in the flag `--mount`.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_mount(text: &str) -> Result<Mount, InvalidValue> {
    let all = fields(text);
    let get = |names: &[&str]| {
        all.iter()
            .find(|(k, _)| names.contains(&k.as_str()))
            .map(|(_, v)| v.clone())
    };
    let source = get(&["source", "src"]).unwrap_or_default();
    let target =
        get(&["target", "destination", "dst"]).ok_or_else(|| format!("{text}: target is missing"))?;
    let mut read_only = false;
    let mut kind = match get(&["type"]).as_deref().unwrap_or("volume") {
        "volume" => volume(&source),
        "bind" => MountKind::Bind {
            source,
            propagation: String::new(),
            non_recursive: false,
            create_source: false,
        },
        "tmpfs" => MountKind::Tmpfs(TmpfsMount::default()),
        other => {
            return Err(InvalidValue(format!(
                "{text}: there is no mount type {other}: use volume, bind or tmpfs"
            )));
        }
    };
    for (key, value) in &all {
        match (key.as_str(), &mut kind) {
            ("type" | "source" | "src" | "target" | "destination" | "dst", _) => {}
            ("readonly" | "ro", _) => read_only = yes(key, value)?,
            ("volume-nocopy", MountKind::Volume { no_copy, .. }) => *no_copy = yes(key, value)?,
            ("volume-subpath", MountKind::Volume { subpath, .. }) => subpath.clone_from(value),
            ("volume-driver", MountKind::Volume { driver, .. }) => driver.clone_from(value),
            ("volume-scope", MountKind::Volume { labels, .. }) => {
                let scope = model::spec::VolumeScope::parse(value).map_err(|why| format!("{text}: {why}"))?;
                labels.insert(model::spec::VOLUME_SCOPE_LABEL.into(), scope.as_str().into());
            }
            ("volume-size", MountKind::Volume { labels, .. }) => {
                let size: model::Bytes = value.parse().map_err(|why| format!("{text}: {why}"))?;
                labels.insert(model::spec::VOLUME_SIZE_LABEL.into(), size.0.to_string());
            }
            (key, MountKind::Volume { labels, .. }) if is_protection_field(key) => {
                let key = key.trim_start_matches("volume-").replace('-', "_");
                labels.insert(
                    format!("{}{key}", model::spec::PROTECTION_LABEL_PREFIX),
                    value.clone(),
                );
            }
            ("volume-label", MountKind::Volume { labels, .. }) => {
                let (k, v) = value.split_once('=').unwrap_or((value, ""));
                labels.insert(k.into(), v.into());
            }
            ("volume-opt", MountKind::Volume { options, .. }) => {
                let (k, v) = value.split_once('=').unwrap_or((value, ""));
                options.insert(k.into(), v.into());
            }
            ("bind-propagation", MountKind::Bind { propagation, .. }) => propagation.clone_from(value),
            ("bind-create-src", MountKind::Bind { create_source, .. }) => *create_source = yes(key, value)?,
            ("tmpfs-size", MountKind::Tmpfs(tmpfs)) => {
                tmpfs.size = Some(value.parse::<Bytes>().map_err(|e| e.to_string())?)
            }
            ("tmpfs-mode", MountKind::Tmpfs(tmpfs)) => {
                tmpfs.mode = Some(
                    u32::from_str_radix(value, 8)
                        .map_err(|_| format!("tmpfs-mode={value} is not an octal mode"))?,
                );
            }
            (other, _) => {
                return Err(InvalidValue(format!(
                    "{text}: there is no field {other} for this type"
                )));
            }
        }
    }
    Ok(Mount {
        kind,
        target,
        read_only,
    })
}

fn file(text: &str, is_secret: bool) -> Result<(String, FileTarget), String> {
    let prefix = if is_secret { "" } else { "/" };
    let (mut source, mut target) = (String::new(), String::new());
    let (mut uid, mut gid, mut mode) = (0, 0, 0o444);
    if text.contains('=') {
        for (key, value) in fields(text) {
            let number = || {
                value
                    .parse::<u32>()
                    .map_err(|_| format!("{key}={value} is not a number"))
            };
            match key.as_str() {
                "source" | "src" => source = value,
                "target" => target = value,
                "variable" if is_secret => {}
                "uid" => uid = number()?,
                "gid" => gid = number()?,
                "mode" => {
                    mode = u32::from_str_radix(&value, 8)
                        .map_err(|_| format!("mode={value} is not an octal mode"))?
                }
                other => return Err(format!("{text}: there is no field {other}")),
            }
        }
    } else {
        text.clone_into(&mut source);
    }
    if source.is_empty() {
        return Err(format!("{text}: source is missing"));
    }
    if target.is_empty() {
        target = format!("{prefix}{source}");
    }
    Ok((
        source,
        FileTarget {
            name: target,
            uid,
            gid,
            mode,
        },
    ))
}

/// Parses `NAME`, `source=…,target=…,uid=…,gid=…,mode=…` or `source=…,variable=…`.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_secret(text: &str) -> Result<SecretRef, InvalidValue> {
    let (name, target) = file(text, true)?;
    let all = fields(text);
    let variable = match all
        .iter()
        .find(|(key, _)| key == "variable" && text.contains('='))
    {
        None => String::new(),
        Some((_, value)) if all.len() == 2 && !value.is_empty() && text.contains("variable=") => {
            value.clone()
        }
        Some(_) => {
            return Err(InvalidValue(format!(
                "{text}: write source=SECRET,variable=NAME, without the fields of a file"
            )));
        }
    };
    Ok(SecretRef {
        id: SecretId::NIL,
        name,
        target,
        variable,
    })
}

/// Parses `min=2,max=8,cpu=60,memory=80,requests=20,scale_down_after=5m,idle_after=15m`, or `none`.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_autoscale(text: &str) -> Result<Option<Autoscale>, InvalidValue> {
    if text == "none" {
        return Ok(None);
    }
    let (mut min, mut max) = (None, None);
    let mut rule = Autoscale {
        min: 0,
        max: 0,
        cpu: None,
        memory: None,
        scale_down_after: SCALE_DOWN_AFTER,
        requests: None,
        idle_after: None,
    };
    for field in text.split(',') {
        let wrong = || {
            format!(
                "autoscale: {field}: write min=2,max=8,cpu=60,memory=80,requests=20,scale_down_after=5m,idle_after=15m"
            )
        };
        let (key, value) = field.split_once('=').ok_or_else(wrong)?;
        let number = || value.trim_end_matches('%').parse::<u32>().map_err(|_| wrong());
        let time = || parse_duration(value).map_err(|e| format!("autoscale: {e}"));
        match key {
            "min" => min = Some(number()?),
            "max" => max = Some(number()?),
            "cpu" => rule.cpu = Some(number()?),
            "memory" => rule.memory = Some(number()?),
            "requests" => rule.requests = Some(value.parse().map_err(|_| wrong())?),
            "scale_down_after" => rule.scale_down_after = time()?,
            "idle_after" => rule.idle_after = Some(time()?),
            _ => return Err(InvalidValue(wrong())),
        }
    }
    let (Some(min), Some(max)) = (min, max) else {
        return Err("autoscale: min and max are missing: the cluster chooses a number between them".into());
    };
    Ok(Some(Autoscale { min, max, ..rule }))
}

/// Parses `keep`, or `stop-after=TIME`.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_on_disconnect(text: &str) -> Result<OnDisconnect, InvalidValue> {
    match (text, text.strip_prefix("stop-after=")) {
        ("keep", _) => Ok(OnDisconnect::Keep),
        (_, Some(time)) => (parse_duration(time).map(OnDisconnect::StopAfter))
            .map_err(|e| InvalidValue(format!("on-disconnect {text}: {e}"))),
        (other, None) => Err(InvalidValue(format!(
            "on-disconnect \"{other}\": write keep or stop-after=TIME, such as stop-after=30s"
        ))),
    }
}

/// Parses `restart: …`; `None` for unknown words.
pub(crate) fn parse_restart(word: &str) -> Option<RestartPolicy> {
    let (word, attempts) = word.split_once(':').map_or((word, None), |(w, n)| (w, Some(n)));
    let condition = match word {
        "no" | "none" => RestartCondition::None,
        "always" | "unless-stopped" | "any" => RestartCondition::Any,
        "on-failure" => RestartCondition::OnFailure,
        _ => return None,
    };
    let max_attempts = match attempts {
        None => 0,
        Some(n) if condition == RestartCondition::OnFailure => n.parse().ok()?,
        Some(_) => return None,
    };
    Some(RestartPolicy {
        condition,
        max_attempts,
        ..RestartPolicy::default()
    })
}

/// Parses a config in the same form as [`parse_secret`].
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_config(text: &str) -> Result<ConfigRef, InvalidValue> {
    let (name, target) = file(text, false)?;
    Ok(ConfigRef {
        id: ConfigId::NIL,
        name,
        target,
    })
}

/// Parses `NAME`, or `name=…,alias=…,ip=…,ip6=…`.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_network(text: &str) -> Result<NetworkAttachment, InvalidValue> {
    parse_network_with(text, |key, _| {
        Err(InvalidValue(format!("there is no field {key}")))
    })
}

/// Like [`parse_network`], but `other` gets the name and the value of each further field.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_network_with(
    text: &str,
    mut other: impl FnMut(&str, &str) -> Result<(), InvalidValue>,
) -> Result<NetworkAttachment, InvalidValue> {
    let mut network = NetworkAttachment {
        encrypted: false,
        network: NetworkId::NIL,
        name: String::new(),
        aliases: Vec::new(),
        address: None,
        address6: None,
    };
    if !text.contains('=') {
        text.clone_into(&mut network.name);
        return Ok(network);
    }
    for (key, value) in fields(text) {
        match key.as_str() {
            "name" => network.name = value,
            "alias" => network.aliases.push(value),
            "ip" => {
                let address = value.parse();
                network.address =
                    Some(address.map_err(|_| {
                        format!("{text}: {value} is not an IPv4 address: write ip6=… for IPv6")
                    })?);
            }
            "ip6" => {
                let address = value.parse();
                network.address6 =
                    Some(address.map_err(|_| {
                        format!("{text}: {value} is not an IPv6 address: write ip=… for IPv4")
                    })?);
            }
            key => other(key, &value).map_err(|why| format!("{text}: {why}"))?,
        }
    }
    Ok(network)
}

/// Parses a driver option of a container in a network: `NAME=VALUE`.
///
/// # Errors
/// One sentence about the form.
pub fn parse_driver_option(text: &str) -> Result<(String, String), InvalidValue> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => {
            Ok((name.trim().to_owned(), value.trim().to_owned()))
        }
        Some(_) | None => Err(InvalidValue(format!(
            "the driver option {text} is not valid: write NAME=VALUE"
        ))),
    }
}

/// Parses `NAME=SOFT[:HARD]`.
///
/// # Errors
/// One sentence about the part that is wrong.
pub fn parse_ulimit(text: &str) -> Result<Ulimit, InvalidValue> {
    let wrong = || format!("{text}: write NAME=SOFT[:HARD], such as nofile=1024:2048");
    let (name, limits) = text.split_once('=').ok_or_else(wrong)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    Ok(Ulimit {
        name: name.into(),
        soft: soft.parse().map_err(|_| wrong())?,
        hard: hard.parse().map_err(|_| wrong())?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disconnect_rule_is_keep_or_stop_after() {
        let read = |text: &str| parse_on_disconnect(text).ok();
        assert_eq!(read("keep"), Some(OnDisconnect::Keep));
        let half = std::time::Duration::from_secs(30);
        assert_eq!(read("stop-after=30s"), Some(OnDisconnect::StopAfter(half)));
        for text in [
            "",
            "stop",
            "stop-after",
            "stop-after=",
            "stop-after=x",
            "stop-after=-1s",
            "keep=1",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn ports_in_every_form() {
        let flat = |t: &str| {
            parse_ports(t).map(|l| {
                l.iter()
                    .map(|p| {
                        (
                            p.host_ip.clone(),
                            p.published,
                            p.target,
                            p.protocol.as_str(),
                            p.mode == PublishMode::Host,
                        )
                    })
                    .collect::<Vec<_>>()
            })
        };
        assert_eq!(flat("80"), Ok(vec![(String::new(), 0, 80, "tcp", false)]));
        assert_eq!(
            flat("8080:80/udp"),
            Ok(vec![(String::new(), 8080, 80, "udp", false)])
        );
        assert_eq!(
            flat("127.0.0.1:8080:80"),
            Ok(vec![("127.0.0.1".into(), 8080, 80, "tcp", false)])
        );
        assert_eq!(flat("8000-8001:80-81").map(|l| l.len()), Ok(2));
        let to_one = |port| (String::new(), port, 80, "udp", false);
        assert_eq!(flat("8000-8001:80/UDP"), Ok(vec![to_one(8000), to_one(8001)]));
        assert_eq!(
            flat("published=1,target=2,mode=host"),
            Ok(vec![(String::new(), 1, 2, "tcp", true)])
        );
        for bad in [
            "",
            "x",
            "80/xyz",
            "8000-8002:80-81",
            "0",
            "70000",
            "published=1",
            "target=1,x=2",
            "90-80",
        ] {
            assert!(flat(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn hosts_have_a_name_and_an_address() {
        for (text, name, address) in [
            ("db:10.0.0.9", "db", "10.0.0.9"),
            ("db=10.0.0.9", "db", "10.0.0.9"),
            ("db:fd00::9", "db", "fd00::9"),
            ("db=[fd00::9]", "db", "fd00::9"),
            (
                "host.docker.internal:host-gateway",
                "host.docker.internal",
                HOST_GATEWAY,
            ),
        ] {
            assert_eq!(parse_host(text), Ok((name.into(), address.into())), "{text}");
        }
        for (text, wrong) in [
            ("db", "write HOST:ADDRESS"),
            (":10.0.0.9", "write HOST:ADDRESS"),
            ("db:", "write HOST:ADDRESS"),
            ("db:other", "other is not an IP address"),
            ("a b:10.0.0.9", "cannot contain spaces"),
        ] {
            let error = parse_host(text).unwrap_err().to_string();
            assert!(error.contains(wrong), "{text}: {error}");
        }
    }

    #[test]
    fn a_mount_has_the_settings_for_copies_of_its_volume() {
        let text = "src=v,dst=/v,volume-max-pause=5s,volume-standby.max_loss=2m,volume-backup.to=/a-b,volume-backup.secret=k";
        let settings = parse_mount(text).unwrap().protection().unwrap().settings();
        let values = ["max_pause", "standby.max_loss", "backup.to"].map(|key| settings[key].as_str());
        assert_eq!(values, ["5s", "2m0s", "/a-b"]);
        assert!(parse_mount("type=bind,src=/v,dst=/v,volume-standby.copies=1").is_err());
    }

    #[test]
    fn mounts_files_networks_and_limits() {
        assert!(matches!(
            parse_mount("type=bind,src=/a,dst=/b,ro").unwrap(),
            Mount {
                read_only: true,
                kind: MountKind::Bind { .. },
                ..
            }
        ));
        assert!(
            matches!(parse_mount("source=v,target=/b").unwrap().kind, MountKind::Volume { name, .. } if name == "v")
        );
        for bad in [
            "type=bind,src=/a",
            "type=x,dst=/b",
            "dst=/a,zzz=1",
            "type=tmpfs,dst=/a,tmpfs-mode=9",
        ] {
            assert!(parse_mount(bad).is_err(), "{bad}");
        }
        let nfs =
            r#"source=v,dst=/b,volume-driver=local,volume-opt=type=nfs,"volume-opt=o=addr=192.0.2.9,rw""#;
        let MountKind::Volume { options, .. } = parse_mount(nfs).unwrap().kind else {
            panic!("a volume")
        };
        let options: Vec<_> = options.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        assert_eq!(options, [("o", "addr=192.0.2.9,rw"), ("type", "nfs")]);
        for (text, wanted) in [
            ("variable", Some("")),
            ("src=a,variable=B", Some("B")),
            ("src=a,variable=", None),
            ("src=a,variable", None),
            ("src=a,variable=B,target=c", None),
        ] {
            assert_eq!(
                parse_secret(text).ok().map(|s| s.variable).as_deref(),
                wanted,
                "{text}"
            );
        }
        assert!(parse_config("src=a,variable=B").is_err());
        let s = parse_secret("source=a,target=b,uid=1,mode=0400").unwrap();
        assert_eq!(
            (
                s.name.as_str(),
                s.target.name.as_str(),
                s.target.uid,
                s.target.mode
            ),
            ("a", "b", 1, 0o400)
        );
        assert_eq!(parse_config("c").unwrap().target.name, "/c");
        assert_eq!(parse_network("name=n,alias=x").unwrap().aliases, ["x"]);
        let fixed = parse_network("name=n,ip=10.0.0.9").unwrap().address;
        assert_eq!(fixed, Some("10.0.0.9".parse().unwrap()));
        let fixed = parse_network("name=n,ip6=fd00::9,ip=10.0.0.9").unwrap();
        assert_eq!(
            (fixed.address, fixed.address6),
            (
                Some("10.0.0.9".parse().unwrap()),
                Some("fd00::9".parse().unwrap())
            )
        );
        for (text, wrong) in [
            ("name=n,ip=10.0.0", "10.0.0 is not an IPv4 address"),
            ("name=n,ip=fd00::9", "write ip6=… for IPv6"),
            ("name=n,ip6=10.0.0.9", "write ip=… for IPv4"),
        ] {
            let error = parse_network(text).unwrap_err().to_string();
            assert!(error.contains(wrong), "{text}: {error}");
        }
        assert_eq!(parse_ulimit("nofile=1:2").unwrap().hard, 2);
        assert!(parse_ulimit("nofile").is_err());
        let vars = |n: &str| (n == "B").then(|| "2".to_owned());
        assert_eq!(parse_env_file("# c\nA=1\nB\nC\n", &vars).unwrap(), ["A=1", "B=2"]);
    }
}
