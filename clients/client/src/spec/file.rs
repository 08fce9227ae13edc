//! Secrets and configs, and their files in containers.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use model::spec::{ConfigRef, ConfigSpec, FileSpec, FileTarget, Labels, SecretDriver, SecretRef, SecretSpec};
use serde_json::Value;

use super::decode::{Anything, decode};
use super::form::forms;
use super::{Names, SpecError, refuse};

/// Permission bits of a file without a given mode, as for the flags `--secret` and `--config`.
const MODE_DEFAULT: u32 = 0o444;

/// The only driver for templates.
const GOLANG: &str = "golang";

forms! {
    /// A secret or config.
    struct SecretSpecJson {
        name: String,
        labels: Labels,
        data: Option<String>,
        driver: Option<DriverJson>,
        templating: Option<DriverJson>,
    }

    struct DriverJson {
        name: String,
        options: Option<Labels>,
    }

    struct SecretReferenceJson {
        id as "SecretID": String,
        name as "SecretName": String,
        file: FileTargetJson,
        #[serde(skip_serializing_if = "Option::is_none")]
        variable: Option<String>,
    }

    struct ConfigReferenceJson {
        id as "ConfigID": String,
        name as "ConfigName": String,
        file: FileTargetJson,
        runtime: Option<Anything>,
    }

    /// A file. Docker writes user and group as texts.
    struct FileTargetJson {
        name: String,
        uid as "UID": String,
        gid as "GID": String,
        mode: Option<u32>,
    }
}

/// The spec of a config, or that of a secret, which shows no data.
pub(crate) fn shown<const IS_SECRET: bool>(spec: &FileSpec<IS_SECRET>) -> SecretSpecJson {
    SecretSpecJson {
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        data: (!IS_SECRET).then(|| BASE64_STANDARD.encode(&spec.data)),
        driver: spec.driver.as_ref().map(|driver| DriverJson {
            name: driver.name.clone(),
            options: Some(driver.options.clone()),
        }),
        templating: spec.is_template.then(|| DriverJson {
            name: GOLANG.into(),
            options: None,
        }),
    }
}

impl From<&SecretRef> for SecretReferenceJson {
    fn from(secret: &SecretRef) -> Self {
        Self {
            id: secret.id.to_string(),
            name: secret.name.clone(),
            file: shown_target(&secret.target),
            variable: (!secret.variable.is_empty()).then(|| secret.variable.clone()),
        }
    }
}

impl From<&ConfigRef> for ConfigReferenceJson {
    fn from(config: &ConfigRef) -> Self {
        Self {
            id: config.id.to_string(),
            name: config.name.clone(),
            file: shown_target(&config.target),
            runtime: None,
        }
    }
}

fn shown_target(target: &FileTarget) -> FileTargetJson {
    FileTargetJson {
        name: target.name.clone(),
        uid: target.uid.to_string(),
        gid: target.gid.to_string(),
        mode: Some(target.mode),
    }
}

/// Converts the body of `POST /secrets/create` and `POST /secrets/{id}/update`. An update without data has empty data.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, the data is not base64, or its templating driver is unknown.
pub fn secret(json: &Value) -> Result<SecretSpec, SpecError> {
    file_of_cluster("secret", json)
}

/// Converts the body of `POST /configs/create` and `POST /configs/{id}/update`. An update without data has empty data.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, the data is not base64, or its templating driver is unknown.
pub fn config(json: &Value) -> Result<ConfigSpec, SpecError> {
    file_of_cluster("config", json)
}

fn file_of_cluster<const IS_SECRET: bool>(
    kind: &str,
    json: &Value,
) -> Result<FileSpec<IS_SECRET>, SpecError> {
    let body: SecretSpecJson = decode(json)?;
    let driver = body.driver.filter(|driver| !driver.name.is_empty());
    let what = |setting: &str| format!("{kind} {}: {setting}", body.name);
    refuse(
        driver.is_some() && !IS_SECRET,
        &what("Driver"),
        "only a secret can have a driver, so send the data",
    )?;
    let templating = body.templating.as_ref().map_or("", |driver| driver.name.as_str());
    refuse(
        !["", GOLANG].contains(&templating),
        &what(&format!("Templating with {templating:.50}")),
        "the only driver is golang",
    )?;
    // Go ignores line breaks in the data.
    let text = body.data.as_deref().unwrap_or_default().replace(['\r', '\n'], "");
    let data = BASE64_STANDARD
        .decode(text)
        .map_err(|_| SpecError::Invalid(format!("{}: send the data as base64", what("Data is not valid"))))?;
    Ok(FileSpec {
        name: body.name,
        labels: body.labels,
        data,
        is_template: templating == GOLANG,
        generated: None,
        driver: driver.map(|driver| SecretDriver {
            name: driver.name,
            options: driver.options.unwrap_or_default(),
        }),
    })
}

fn target(json: FileTargetJson, default_name: String) -> Result<FileTarget, SpecError> {
    let number = |setting: &str, text: &str| {
        match text {
        "" => Ok(0),
        text => text.parse().map_err(|_| {
            SpecError::Invalid(format!(
                "{setting} \"{text}\" of the file {} is not a number: names of users and groups are not known to the cluster",
                json.name
            ))
        }),
    }
    };
    Ok(FileTarget {
        uid: number("UID", &json.uid)?,
        gid: number("GID", &json.gid)?,
        mode: json.mode.unwrap_or(MODE_DEFAULT),
        name: if json.name.is_empty() {
            default_name
        } else {
            json.name
        },
    })
}

/// Docker's clients drop the variable. It comes from the first equal reference in `stored`, which is used up.
pub(super) fn secret_reference(
    json: SecretReferenceJson,
    stored: &mut Vec<&SecretRef>,
    names: &Names<'_>,
) -> Result<SecretRef, SpecError> {
    let found = names.secret(if json.id.is_empty() { &json.name } else { &json.id })?;
    let name = found.spec.name.clone();
    let at = stored
        .iter()
        .position(|was| was.name == name && was.target.name == json.file.name);
    let kept = at.map(|at| stored.remove(at).variable.clone());
    let variable = json.variable.or(kept).unwrap_or_default();
    let file = if variable.is_empty() {
        name.clone()
    } else {
        String::new()
    };
    Ok(SecretRef {
        id: found.id,
        target: target(json.file, file)?,
        variable,
        name,
    })
}

pub(super) fn config_reference(json: ConfigReferenceJson, names: &Names<'_>) -> Result<ConfigRef, SpecError> {
    refuse(
        json.runtime.is_some(),
        "Runtime of a config",
        "mount the config as a file",
    )?;
    let found = names.config(if json.id.is_empty() { &json.name } else { &json.id })?;
    let name = found.spec.name.clone();
    Ok(ConfigRef {
        id: found.id,
        target: target(json.file, format!("/{name}"))?,
        name,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::spec::form::to_json;

    #[test]
    fn only_a_secret_has_a_driver_and_it_is_shown_again() {
        let body = json!({"Name": "key", "Driver": {"Name": "vault", "Options": {"ttl": "1h"}}});
        let spec = secret(&body).unwrap();
        assert_eq!(to_json(&shown(&spec))["Driver"], body["Driver"]);
        assert!(config(&body).is_err());
        // Docker's clients send an empty name for no driver.
        assert_eq!(secret(&json!({"Driver": {"Name": ""}})).unwrap().driver, None);
    }
}
