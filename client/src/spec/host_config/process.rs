//! The program of a container: the fields of Docker's object `Config`.

use std::collections::BTreeMap;
use std::time::Duration;

use model::spec::Labels;
use proto::host::container_config::ImageDefaults;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::Parts;
use crate::docker;
use crate::spec::decode::{Words, decode};
use crate::spec::health::{self, HealthConfigJson};
use crate::spec::{SpecError, refuse};

/// The grace period of a container that is never killed. Docker writes it as -1 second.
const STOP_GRACE_MAX: Duration = Duration::from_nanos(u64::MAX);

/// The fields `OnBuild` and `ArgsEscaped` have no effect on a Linux container, so they are not read.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CreateRequestJson {
    hostname: String,
    domainname: String,
    user: String,
    attach_stdin: bool,
    attach_stdout: bool,
    attach_stderr: bool,
    tty: bool,
    open_stdin: bool,
    stdin_once: bool,
    env: Vec<String>,
    cmd: Words,
    entrypoint: Option<Words>,
    healthcheck: Option<HealthConfigJson>,
    image: String,
    volumes: BTreeMap<String, IgnoredAny>,
    working_dir: String,
    mac_address: String,
    labels: Labels,
    stop_signal: String,
    stop_timeout: Option<i64>,
    shell: Vec<String>,
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: CreateRequestJson = decode(body)?;
    refuse(
        !json.shell.is_empty() && json.shell != ["/bin/sh", "-c"],
        "Shell",
        "write the shell into the commands that need it",
    )?;
    let container = &mut parts.task.container;
    container.image = json.image;
    container.args = json.cmd.0;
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
    container.env = json.env;
    container.hostname = json.hostname;
    container.dir = json.working_dir;
    container.user = json.user;
    container.tty = json.tty;
    container.open_stdin = json.open_stdin;
    container.labels = json.labels;
    container.healthcheck = match json.healthcheck {
        Some(check) => Some(health::check(check, None)?),
        None => None,
    };
    container.stop_signal = json.stop_signal;
    let grace = |seconds| u64::try_from(seconds).map_or(STOP_GRACE_MAX, Duration::from_secs);
    container.stop_grace = json.stop_timeout.map(grace);
    parts.config.stdin_once = json.stdin_once;
    let attached = [
        ("stdin", json.attach_stdin),
        ("stdout", json.attach_stdout),
        ("stderr", json.attach_stderr),
    ];
    let attached = attached.iter().filter(|(_, is_attached)| *is_attached);
    parts.config.attached = attached.map(|(name, _)| (*name).to_owned()).collect();
    parts.options.domainname = json.domainname;
    parts.options.mac_address = json.mac_address;
    parts.form.volumes = json.volumes.into_keys().collect();
    Ok(())
}

/// The object `Config`.
pub(super) fn shown(parts: &Parts) -> Value {
    let container = &parts.task.container;
    let is_attached = |name: &str| parts.config.attached.iter().any(|a| a == name);
    let entrypoint = match parts.config.image_defaults() {
        _ if !container.command.is_empty() => json!(container.command),
        ImageDefaults::Entrypoint => Value::Null,
        ImageDefaults::Arguments => json!([]),
        ImageDefaults::Nothing => json!([""]),
    };
    let of_each =
        |names: &[String]| -> Value { names.iter().map(|name| (name.clone(), json!({}))).collect() };
    let mut config = json!({
        "Hostname": container.hostname, "Domainname": parts.options.domainname, "User": container.user,
        "AttachStdin": is_attached("stdin"), "AttachStdout": is_attached("stdout"), "AttachStderr": is_attached("stderr"),
        "ExposedPorts": of_each(&parts.config.exposed_ports), "Tty": container.tty, "OpenStdin": container.open_stdin,
        "StdinOnce": parts.config.stdin_once, "Env": container.env,
        "Cmd": if container.args.is_empty() { Value::Null } else { json!(container.args) }, "Image": container.image,
        "Volumes": of_each(&parts.form.volumes), "WorkingDir": container.dir, "Entrypoint": entrypoint, "OnBuild": null,
        "Labels": container.labels,
    });
    // Docker leaves out these fields if they have no value.
    if let Some(check) = &container.healthcheck {
        let mut check = docker::check(check);
        if let Some(fields) = check.as_object_mut() {
            // Docker leaves them out.
            fields.retain(|_, value| !value.is_null());
        }
        config["Healthcheck"] = check;
    }
    if !container.stop_signal.is_empty() {
        config["StopSignal"] = json!(container.stop_signal);
    }
    if let Some(grace) = container.stop_grace {
        config["StopTimeout"] = if grace == STOP_GRACE_MAX {
            json!(-1)
        } else {
            json!(grace.as_secs())
        };
    }
    if !parts.options.mac_address.is_empty() {
        config["MacAddress"] = json!(parts.options.mac_address);
    }
    config
}
