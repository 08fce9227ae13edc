//! The program of a container: the fields of Docker's object `Config`.

use std::collections::BTreeMap;
use std::time::Duration;

use image_spec::{ImageConfig, ImageHealthcheck};
use model::spec::Labels;
use proto::host::container_config::ImageDefaults;
use proto::host::{Container, ContainerDetails};
use serde::Serialize;
use serde_json::Value;

use super::Parts;
use crate::spec::decode::{Anything, Words, decode};
use crate::spec::form::{Form, forms, is_default, null_if_empty, to_json};
use crate::spec::health::{self, HealthConfigJson};
use crate::spec::{SpecError, refuse};
use crate::zero_value::is_zero;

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
        #[serde(serialize_with = "null_if_empty")]
        env: Vec<String> => task.container.env,
        cmd: Option<Words>,
        entrypoint: Option<Words>,
        #[serde(skip_serializing_if = "Option::is_none")]
        healthcheck: Option<HealthConfigJson>,
        image: String => task.container.image,
        #[serde(serialize_with = "null_if_empty")]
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

/// The object `Config`, as the creator of the container sent it.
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

/// The object `Config` of an inspection.
#[derive(Serialize)]
pub(crate) struct ConfigJson {
    #[serde(flatten)]
    settings: CreateRequestJson,
    #[serde(rename = "Healthcheck", skip_serializing_if = "Option::is_none")]
    healthcheck: Option<Value>,
}

impl ConfigJson {
    /// The names of the exposed ports, such as `80/tcp`.
    pub(crate) fn exposed_ports(&self) -> Vec<String> {
        self.settings.exposed_ports.keys().cloned().collect()
    }
}

/// The object `Config` with the settings that the container takes from its image, and with the values that the host chose. Programs that
/// create a container again compare these settings with those of the image.
pub(super) fn in_effect(parts: &Parts, details: &ContainerDetails, container: &Container) -> ConfigJson {
    let image: ImageConfig = serde_json::from_str(&details.image_config).unwrap_or_default();
    let mut json = shown(parts);
    let given = |words: Vec<String>| (!words.is_empty()).then_some(Words(words));
    // A container with an entrypoint of its own does not get the arguments of the image.
    if json.entrypoint.as_ref().is_none_or(is_default) {
        json.cmd = json.cmd.or(given(image.cmd));
    }
    json.entrypoint = json.entrypoint.or(given(image.entrypoint));
    for (own, chosen, of_image) in [
        (&mut json.user, details.user.as_str(), image.user),
        (&mut json.working_dir, &details.dir, image.working_dir),
        (&mut json.stop_signal, "", image.stop_signal),
        (&mut json.hostname, &details.hostname, String::new()),
        (&mut json.image, &container.image, String::new()),
    ] {
        if !chosen.is_empty() {
            chosen.clone_into(own);
        } else if own.is_empty() {
            *own = of_image;
        }
    }
    for (own, of_image) in [
        (&mut json.exposed_ports, image.exposed_ports),
        (&mut json.volumes, image.volumes),
    ] {
        own.extend(
            of_image
                .into_iter()
                .flatten()
                .map(|(name, _)| (name, Anything {})),
        );
    }
    json.labels = if container.labels.is_empty() {
        image.labels.into_iter().flatten().chain(json.labels).collect()
    } else {
        container.labels.clone()
    };
    if json.env.is_empty() {
        json.env = image.env;
    }
    if !details.env.is_empty() {
        // A name without a value removes the variable of the image. A copy of the container needs it for that.
        let is_set = |name: &str| (details.env.iter()).any(|entry| entry.split('=').next() == Some(name));
        json.env.retain(|entry| !entry.contains('=') && !is_set(entry));
        json.env.splice(..0, details.env.iter().cloned());
    }
    ConfigJson {
        healthcheck: check_in_effect(json.healthcheck.take(), image.healthcheck),
        settings: json,
    }
}

/// The health check of a container, whose fields without a value come from the check of the image.
fn check_in_effect(own: Option<HealthConfigJson>, of_image: Option<ImageHealthcheck>) -> Option<Value> {
    let own = own.as_ref().map(to_json);
    let Some(mut check) = of_image.as_ref().map(to_json) else {
        return own;
    };
    let fields = own.iter().filter_map(Value::as_object).flatten();
    for (field, value) in fields.filter(|(_, value)| !is_zero(value)) {
        check[field] = value.clone();
    }
    Some(check)
}
