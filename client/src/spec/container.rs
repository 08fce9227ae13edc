//! Containers of tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use model::spec::{ContainerSpec, DnsConfig, Labels, STOP_GRACE_DEFAULT, Ulimit};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::choice::choice;
use super::decode::Extension;
use super::file::{self, ConfigReferenceJson, SecretReferenceJson};
use super::health::{self, HealthConfigJson, HookJson};
use super::mount::{self, MountJson};
use super::{Names, SpecError, refuse};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ContainerSpecJson {
    image: String,
    labels: Labels,
    command: Vec<String>,
    args: Vec<String>,
    hostname: String,
    env: Vec<String>,
    dir: String,
    user: String,
    groups: Vec<String>,
    privileges: PrivilegesJson,
    init: Option<bool>,
    stop_signal: String,
    tty: bool,
    open_stdin: bool,
    read_only: bool,
    mounts: Vec<MountJson>,
    stop_grace_period: Option<u64>,
    healthcheck: Option<HealthConfigJson>,
    hosts: Vec<String>,
    #[serde(rename = "DNSConfig")]
    dns: DnsConfigJson,
    secrets: Vec<SecretReferenceJson>,
    configs: Vec<ConfigReferenceJson>,
    isolation: String,
    sysctls: BTreeMap<String, String>,
    capability_add: Vec<String>,
    capability_drop: Vec<String>,
    ulimits: Vec<UlimitJson>,
    oom_score_adj: i32,
    readiness: Extension<HealthConfigJson>,
    pre_start: Option<Vec<HookJson>>,
    post_start: Option<Vec<HookJson>>,
    pre_stop: Option<Vec<HookJson>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DnsConfigJson {
    nameservers: Vec<String>,
    search: Vec<String>,
    options: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct UlimitJson {
    name: String,
    soft: i64,
    hard: i64,
}

impl From<UlimitJson> for Ulimit {
    fn from(json: UlimitJson) -> Self {
        Self {
            name: json.name,
            soft: json.soft,
            hard: json.hard,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PrivilegesJson {
    credential_spec: Option<IgnoredAny>,
    #[serde(rename = "SELinuxContext")]
    selinux: SelinuxContextJson,
    seccomp: SecurityModeJson,
    #[serde(rename = "AppArmor")]
    apparmor: SecurityModeJson,
    no_new_privileges: bool,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SelinuxContextJson {
    disable: bool,
    user: String,
    role: String,
    #[serde(rename = "Type")]
    kind: String,
    level: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SecurityModeJson {
    mode: String,
}

pub(super) fn container(
    json: ContainerSpecJson,
    old: &ContainerSpec,
    names: &Names<'_>,
) -> Result<ContainerSpec, SpecError> {
    privileges(&json.privileges)?;
    choice("ContainerSpec.Isolation", &json.isolation, &[("default", ())])?;
    let hooks = |given: Option<Vec<HookJson>>, stored: &Vec<_>| match given {
        Some(hooks) => hooks.into_iter().map(health::hook).collect(),
        None => stored.clone(),
    };
    let secrets = json.secrets.into_iter();
    let configs = json.configs.into_iter();
    Ok(ContainerSpec {
        image: json.image,
        command: json.command,
        args: json.args,
        env: json.env,
        hostname: json.hostname,
        dir: json.dir,
        user: json.user,
        groups: json.groups,
        tty: json.tty,
        open_stdin: json.open_stdin,
        read_only: json.read_only,
        init: json.init,
        labels: json.labels,
        mounts: mount::mounts(json.mounts, &old.mounts)?,
        secrets: secrets
            .map(|s| file::secret_reference(s, names))
            .collect::<Result<_, _>>()?,
        configs: configs
            .map(|c| file::config_reference(c, names))
            .collect::<Result<_, _>>()?,
        healthcheck: match json.healthcheck {
            Some(check) => Some(health::check(check, old.healthcheck.as_ref())?),
            None => None,
        },
        readiness: json
            .readiness
            .or(old.readiness.clone(), |check| health::check(check, None))?,
        pre_start: hooks(json.pre_start, &old.pre_start),
        post_start: hooks(json.post_start, &old.post_start),
        pre_stop: hooks(json.pre_stop, &old.pre_stop),
        hosts: hosts(&json.hosts)?,
        dns: DnsConfig {
            servers: json.dns.nameservers,
            search: json.dns.search,
            options: json.dns.options,
        },
        stop_signal: json.stop_signal,
        // The default is shown for an absent value, so it is taken for one.
        stop_grace: (json.stop_grace_period.map(Duration::from_nanos)).filter(|g| *g != STOP_GRACE_DEFAULT),
        cap_add: json.capability_add,
        cap_drop: json.capability_drop,
        no_new_privileges: json.privileges.no_new_privileges,
        ulimits: json.ulimits.into_iter().map(Into::into).collect(),
        sysctls: json.sysctls,
        oom_score_adj: json.oom_score_adj,
    })
}

/// Refuses security settings that the runtime does not have. Tasks always have its own seccomp filter and AppArmor
/// profile, and no label of SELinux.
fn privileges(json: &PrivilegesJson) -> Result<(), SpecError> {
    refuse(
        json.credential_spec.is_some(),
        "Privileges.CredentialSpec",
        "it is for Windows",
    )?;
    refuse(
        json.selinux != SelinuxContextJson::default(),
        "Privileges.SELinuxContext",
        "leave it out",
    )?;
    let is_default = |mode: &str| mode.is_empty() || mode.eq_ignore_ascii_case("default");
    refuse(
        !is_default(&json.seccomp.mode),
        "Privileges.Seccomp",
        "each container has the default filter",
    )?;
    choice(
        "Privileges.AppArmor",
        &json.apparmor.mode,
        &[("default", ()), ("disabled", ())],
    )
}

/// Converts lines of `/etc/hosts`, `ADDRESS NAME…`, to pairs of name and address.
fn hosts(lines: &[String]) -> Result<Vec<(String, String)>, SpecError> {
    let mut all = Vec::new();
    for line in lines {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default();
        let before = all.len();
        all.extend(words.map(|name| (name.to_owned(), address.to_owned())));
        if all.len() == before {
            return Err(SpecError::Invalid(format!(
                "the entry \"{line}\" of Hosts is not valid: write an address and a name, such as 10.0.0.9 db"
            )));
        }
    }
    Ok(all)
}
