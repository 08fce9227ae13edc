//! Secrets and configs, and their files in containers.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use model::spec::{ConfigRef, ConfigSpec, FileTarget, Labels, SecretRef, SecretSpec};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::decode::decode;
use super::{Names, SpecError, refuse};

/// Permission bits of a file without a given mode, as for the flags `--secret` and `--config`.
const MODE_DEFAULT: u32 = 0o444;

/// A secret or config.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SecretSpecJson {
    name: String,
    labels: Labels,
    data: String,
    driver: Option<DriverJson>,
    templating: Option<DriverJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DriverJson {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct SecretReferenceJson {
    #[serde(rename = "SecretID")]
    id: String,
    #[serde(rename = "SecretName")]
    name: String,
    file: FileTargetJson,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ConfigReferenceJson {
    #[serde(rename = "ConfigID")]
    id: String,
    #[serde(rename = "ConfigName")]
    name: String,
    file: FileTargetJson,
    runtime: Option<IgnoredAny>,
}

/// A file. Docker writes user and group as texts.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct FileTargetJson {
    name: String,
    uid: String,
    gid: String,
    mode: Option<u32>,
}

/// Converts the body of `POST /secrets/create` and `POST /secrets/{id}/update`. An update without data has empty data.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, the data is not base64, or the secret needs a driver.
pub fn secret(json: &Value) -> Result<SecretSpec, SpecError> {
    let (name, labels, data, is_template) = file_of_cluster("secret", json)?;
    Ok(SecretSpec {
        name,
        labels,
        data,
        is_template,
    })
}

/// Converts the body of `POST /configs/create` and `POST /configs/{id}/update`. An update without data has empty data.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, the data is not base64, or its templating driver is unknown.
pub fn config(json: &Value) -> Result<ConfigSpec, SpecError> {
    let (name, labels, data, is_template) = file_of_cluster("config", json)?;
    Ok(ConfigSpec {
        name,
        labels,
        data,
        is_template,
    })
}

fn file_of_cluster(kind: &str, json: &Value) -> Result<(String, Labels, Vec<u8>, bool), SpecError> {
    let body: SecretSpecJson = decode(json)?;
    let is_set = |driver: &Option<DriverJson>| driver.as_ref().is_some_and(|d| !d.name.is_empty());
    let what = |setting: &str| format!("{kind} {}: {setting}", body.name);
    refuse(
        is_set(&body.driver),
        &what("Driver"),
        "the cluster stores the data itself, so send it",
    )?;
    let templating = body.templating.as_ref().map_or("", |driver| driver.name.as_str());
    refuse(
        !["", "golang"].contains(&templating),
        &what(&format!("Templating with {templating:.50}")),
        "the only driver is golang",
    )?;
    // Go ignores line breaks in the data.
    let text: String = body.data.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
    let data = BASE64_STANDARD
        .decode(text)
        .map_err(|_| SpecError::Invalid(format!("{}: send the data as base64", what("Data is not valid"))))?;
    Ok((body.name, body.labels, data, templating == "golang"))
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

pub(super) fn secret_reference(json: SecretReferenceJson, names: &Names<'_>) -> Result<SecretRef, SpecError> {
    let found = names.secret(if json.id.is_empty() { &json.name } else { &json.id })?;
    let name = found.spec.name.clone();
    Ok(SecretRef {
        id: found.id,
        target: target(json.file, name.clone())?,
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
