//! Containers of tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use model::spec::{ContainerOptions, ContainerSpec, DnsConfig, Labels, STOP_GRACE_DEFAULT, Seccomp};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::choice::choice;
use super::decode::{Anything, Extension, Kept};
use super::file::{self, ConfigReferenceJson, SecretReferenceJson};
use super::form::{Form, forms, nanoseconds};
use super::health::{self, HealthConfigJson, HookJson};
use super::mount::{self, MountJson};
use super::resources::UlimitJson;
use super::{Names, SpecError, host_config, refuse};

/// The name that stands for no AppArmor profile.
const UNCONFINED: &str = "unconfined";

forms! {
    struct ContainerSpecJson for ContainerSpec {
        image: String => image,
        labels: Labels => labels,
        /// One empty word means no entrypoint, as in Docker.
        command: Vec<String>,
        args: Vec<String> => args,
        hostname: String => hostname,
        env: Vec<String> => env,
        dir: String => dir,
        user: String => user,
        groups: Vec<String> => groups,
        privileges: PrivilegesJson,
        init: Option<bool> => init,
        stop_signal: String => stop_signal,
        tty as "TTY": bool => tty,
        open_stdin: bool => open_stdin,
        read_only: bool => read_only,
        mounts: Vec<MountJson>,
        stop_grace_period: Option<u64>,
        healthcheck: Option<HealthConfigJson>,
        hosts: Vec<String>,
        dns as "DNSConfig": DnsConfigJson => dns,
        secrets: Vec<SecretReferenceJson>,
        configs: Vec<ConfigReferenceJson>,
        isolation: String,
        sysctls: BTreeMap<String, String> => sysctls,
        capability_add: Vec<String> => cap_add,
        capability_drop: Vec<String> => cap_drop,
        ulimits: Vec<UlimitJson> => ulimits,
        oom_score_adj: i32 => oom_score_adj,
        readiness: Extension<HealthConfigJson>,
        #[serde(skip_serializing_if = "Extension::has_no_value")]
        startup: Extension<HealthConfigJson>,
        #[serde(skip_serializing_if = "Extension::has_no_value")]
        fs_group as "FSGroup": Extension<u32>,
        #[serde(skip_serializing_if = "Extension::has_no_value")]
        primary_group: Extension<u32>,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        expand_variables: Kept<bool> => options.expand_variables,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        non_root: Kept<bool> => options.non_root,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        create_subpaths: Kept<bool> => options.create_subpaths,
        #[serde(skip_serializing_if = "Kept::is_zero")]
        open_new_volumes: Kept<bool> => options.open_new_volumes,
        pre_start: Kept<Vec<HookJson>> => pre_start,
        post_start: Kept<Vec<HookJson>> => post_start,
        pre_stop: Kept<Vec<HookJson>> => pre_stop,
        /// The options for which `privileges` has no field.
        host_config: Kept<Map<String, Value>>,
    }

    struct DnsConfigJson for DnsConfig {
        nameservers: Vec<String> => servers,
        search: Vec<String> => search,
        options: Vec<String> => options,
    }

    struct PrivilegesJson for ContainerSpec {
        credential_spec: Option<Anything>,
        #[serde(skip_serializing)]
        selinux as "SELinuxContext": SelinuxContextJson,
        seccomp: Option<SecurityModeJson>,
        apparmor as "AppArmor": Option<SecurityModeJson>,
        no_new_privileges: bool => no_new_privileges,
    }

    struct SecurityModeJson {
        mode: String,
        /// A seccomp profile in base64.
        profile: Option<String>,
    }
}

/// `Disable` is not read: no container has a label of SELinux.
#[derive(Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SelinuxContextJson {
    user: String,
    role: String,
    #[serde(rename = "Type")]
    kind: String,
    level: String,
}

/// The options without those that have fields of their own.
fn beyond_docker(options: &ContainerOptions) -> ContainerOptions {
    let mut rest = options.clone();
    rest.seccomp = Seccomp::Default;
    rest.copy_settings_of_pods(&ContainerOptions::default());
    if rest.apparmor == UNCONFINED {
        rest.apparmor.clear();
    }
    rest
}

pub(super) fn shown(spec: &ContainerSpec) -> ContainerSpecJson {
    let hosts = spec.hosts.iter();
    let mode = |mode: &str, profile| SecurityModeJson {
        mode: mode.into(),
        profile,
    };
    ContainerSpecJson {
        privileges: PrivilegesJson {
            seccomp: match &spec.options.seccomp {
                Seccomp::Default => None,
                Seccomp::Unconfined => Some(mode("unconfined", None)),
                Seccomp::Profile(profile) => Some(mode("custom", Some(BASE64_STANDARD.encode(profile)))),
            },
            apparmor: (spec.options.apparmor == UNCONFINED).then(|| mode("disabled", None)),
            ..Form::of(spec)
        },
        command: spec.written_command(),
        host_config: Kept(Some(host_config::shown_options(beyond_docker(&spec.options)))),
        mounts: spec.mounts.iter().map(mount::shown).collect(),
        stop_grace_period: Some(nanoseconds(spec.stop_grace_or_default())),
        healthcheck: spec.healthcheck.as_ref().map(health::shown),
        readiness: spec.readiness.as_ref().map(health::shown).into(),
        startup: spec.startup.as_ref().map(health::shown).into(),
        fs_group: spec.options.fs_group.into(),
        primary_group: spec.options.primary_group.into(),
        hosts: hosts.map(|(name, address)| format!("{address} {name}")).collect(),
        secrets: spec.secrets.iter().map(Into::into).collect(),
        configs: spec.configs.iter().map(Into::into).collect(),
        isolation: "default".into(),
        ..Form::of(spec)
    }
}

pub(super) fn container(
    json: ContainerSpecJson,
    old: &ContainerSpec,
    names: &Names<'_>,
) -> Result<ContainerSpec, SpecError> {
    let mut options = match &json.host_config.0 {
        Some(given) => host_config::options(given)?,
        None => beyond_docker(&old.options),
    };
    privileges(&json.privileges, &mut options)?;
    choice("ContainerSpec.Isolation", &json.isolation, &[("default", ())])?;
    let mut tied = json.privileges.onto(json.onto(old.clone()));
    tied.set_command(json.command);
    options.copy_settings_of_pods(&tied.options);
    options.fs_group = json.fs_group.or(old.options.fs_group, Ok)?;
    options.primary_group = json.primary_group.or(old.options.primary_group, Ok)?;
    let mut stored = Vec::from_iter(&old.secrets);
    let secrets = json.secrets.into_iter();
    let configs = json.configs.into_iter();
    Ok(ContainerSpec {
        mounts: mount::mounts(json.mounts, &old.mounts)?,
        secrets: secrets
            .map(|s| file::secret_reference(s, &mut stored, names))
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
        startup: json
            .startup
            .or(old.startup.clone(), |check| health::check(check, None))?,
        hosts: hosts(&json.hosts)?,
        // The default is shown for an absent value, so it is taken for one.
        stop_grace: (json.stop_grace_period.map(Duration::from_nanos)).filter(|g| *g != STOP_GRACE_DEFAULT),
        options,
        ..tied
    })
}

/// Reads the seccomp filter and the AppArmor profile, and refuses the security settings that the runtime does not have.
fn privileges(json: &PrivilegesJson, options: &mut ContainerOptions) -> Result<(), SpecError> {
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
    if let Some(seccomp) = &json.seccomp {
        let modes = [
            ("default", Some(Seccomp::Default)),
            ("unconfined", Some(Seccomp::Unconfined)),
            ("custom", None),
        ];
        options.seccomp = match choice("Privileges.Seccomp", &seccomp.mode, &modes)? {
            Some(plain) => plain,
            None => custom_profile(seccomp.profile.as_deref().unwrap_or_default())?,
        };
    }
    if let Some(apparmor) = json
        .apparmor
        .as_ref()
        .filter(|apparmor| !apparmor.mode.is_empty())
    {
        let modes = [("default", ""), ("disabled", UNCONFINED)];
        options.apparmor = choice("Privileges.AppArmor", &apparmor.mode, &modes)?.into();
    }
    Ok(())
}

fn custom_profile(encoded: &str) -> Result<Seccomp, SpecError> {
    let text = BASE64_STANDARD
        .decode(encoded)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    let text = text.filter(|text| serde_json::from_str::<Map<String, Value>>(text).is_ok());
    text.map(Seccomp::Profile).ok_or_else(|| {
        SpecError::Invalid(
            "Privileges.Seccomp.Profile is not valid: send a profile in JSON, encoded with base64".into(),
        )
    })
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
