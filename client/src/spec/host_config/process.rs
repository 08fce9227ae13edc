//! The program of a container: the fields of Docker's object `Config`.

use std::collections::BTreeMap;
use std::time::Duration;

use model::spec::Labels;
use proto::host::container_config::ImageDefaults;
use serde_json::Value;

use super::Parts;
use crate::spec::decode::{Anything, Words, decode};
use crate::spec::form::{Form, forms, is_default};
use crate::spec::health::{self, HealthConfigJson};
use crate::spec::{SpecError, refuse};

/// The grace period of a container that is never killed. Docker writes it as -1 second.
const STOP_GRACE_MAX: Duration = Duration::from_nanos(u64::MAX);

forms! {
    /// The fields `OnBuild` and `ArgsEscaped` have no effect on a Linux container, so they are not read.
    struct CreateRequestJson for Parts {
        hostname: String => task.container.hostname,
        domainname: String => options.domainname,
        user: String => task.container.user,
        attach_stdin: bool,
        attach_stdout: bool,
        attach_stderr: bool,
        exposed_ports: BTreeMap<String, Anything> => config.exposed_ports,
        tty: bool => task.container.tty,
        open_stdin: bool => task.container.open_stdin,
        stdin_once: bool => config.stdin_once,
        env: Vec<String> => task.container.env,
        cmd: Option<Words>,
        entrypoint: Option<Words>,
        #[serde(skip_serializing_if = "Option::is_none")]
        healthcheck: Option<HealthConfigJson>,
        image: String => task.container.image,
        volumes: BTreeMap<String, Anything> => form.volumes,
        working_dir: String => task.container.dir,
        #[serde(skip_serializing_if = "is_default")]
        mac_address: String => options.mac_address,
        on_build: (),
        labels: Labels => task.container.labels,
        #[serde(skip_serializing_if = "is_default")]
        stop_signal: String => task.container.stop_signal,
        #[serde(skip_serializing_if = "Option::is_none")]
        stop_timeout: Option<i64>,
        #[serde(skip_serializing)]
        shell: Vec<String>,
    }
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: CreateRequestJson = decode(body)?;
    refuse(
        !json.shell.is_empty() && json.shell != ["/bin/sh", "-c"],
        "Shell",
        "write the shell into the commands that need it",
    )?;
    json.store(parts);
    let container = &mut parts.task.container;
    container.args = json.cmd.unwrap_or_default().0;
    let defaults = match json.entrypoint {
        None => ImageDefaults::Entrypoint,
        Some(Words(words)) if words.is_empty() => ImageDefaults::Arguments,
        // The docker command sends this for `--entrypoint ""`.
        Some(Words(words)) if words == [""] => ImageDefaults::Nothing,
        Some(Words(words)) => {
            container.command = words;
            ImageDefaults::Entrypoint
        }
    };
    parts.config.image_defaults = defaults.into();
    container.healthcheck = match json.healthcheck {
        Some(check) => Some(health::check(check, None)?),
        None => None,
    };
    let grace = |seconds| u64::try_from(seconds).map_or(STOP_GRACE_MAX, Duration::from_secs);
    container.stop_grace = json.stop_timeout.map(grace);
    let attached = [
        ("stdin", json.attach_stdin),
        ("stdout", json.attach_stdout),
        ("stderr", json.attach_stderr),
    ];
    let attached = attached.iter().filter(|(_, is_attached)| *is_attached);
    parts.config.attached = attached.map(|(name, _)| (*name).to_owned()).collect();
    Ok(())
}

/// The object `Config`.
pub(super) fn shown(parts: &Parts) -> CreateRequestJson {
    let container = &parts.task.container;
    let is_attached = |name: &str| parts.config.attached.iter().any(|a| a == name);
    let entrypoint = match parts.config.image_defaults() {
        _ if !container.command.is_empty() => Some(container.command.clone()),
        ImageDefaults::Entrypoint => None,
        ImageDefaults::Arguments => Some(Vec::new()),
        ImageDefaults::Nothing => Some(vec![String::new()]),
    };
    let seconds = |grace| match grace {
        STOP_GRACE_MAX => -1,
        grace => Form::of(&grace.as_secs()),
    };
    CreateRequestJson {
        attach_stdin: is_attached("stdin"),
        attach_stdout: is_attached("stdout"),
        attach_stderr: is_attached("stderr"),
        cmd: (!container.args.is_empty()).then(|| Form::of(&container.args)),
        entrypoint: entrypoint.map(Words),
        healthcheck: container.healthcheck.as_ref().map(health::shown_alone),
        stop_timeout: container.stop_grace.map(seconds),
        ..Form::of(parts)
    }
}
