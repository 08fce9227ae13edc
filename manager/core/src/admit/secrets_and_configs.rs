//! Creates, changes and removes secrets and configs.

use std::sync::Arc;

use model::ids::IdSource;
use model::object::{Config, Key, Meta, Object, Secret};
use model::spec::{CONFIG_MAX, ConfigSpec, Labels, SECRET_MAX, SecretSpec, check_name};
use model::{ConfigId, Level, SecretId, Timestamp, template};

use super::{Admitted, Refusal, RefusalKind, check_version, level, owner, user_of, validate};
use crate::state::{Kind, Scratch, State};

/// Creates a secret.
///
/// # Errors
/// [`Refusal`] if the name of the secret is in use or its size is out of bounds.
pub fn create_secret(
    state: &State,
    spec: SecretSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let id = add_secret(&mut scratch, spec, now, ids)?;
    Ok(Admitted::new(scratch, vec![Key::Secret(id)]))
}

pub(super) fn add_secret(
    scratch: &mut Scratch,
    spec: SecretSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<SecretId, Refusal> {
    check_name("secret", &spec.name)?;
    validate::labels("secret", &spec.name, &spec.labels)?;
    if spec.data.is_empty() || spec.data.len() > SECRET_MAX {
        return Err(Refusal::invalid(format!(
            "secret {} has {} bytes: it must have at least 1 and at most {SECRET_MAX}",
            spec.name,
            spec.data.len()
        )));
    }
    if spec.is_template {
        template(scratch, &format!("secret {}", spec.name), &spec.data)?;
    }
    if scratch.named(Kind::Secret, &spec.name).is_some() {
        return Err(Refusal::taken(Kind::Secret, &spec.name));
    }
    let id = SecretId::new(ids);
    let meta = Meta {
        version: 0,
        created_at: now,
        updated_at: now,
    };
    let owner = owner::of_new(scratch, &spec.labels);
    scratch.put(Object::Secret(Arc::new(Secret {
        id,
        meta,
        owner,
        spec: Arc::new(spec),
    })));
    Ok(id)
}

/// Checks a secret or config whose data is a template.
fn template(state: &State, what: &str, data: &[u8]) -> Result<(), Refusal> {
    template::check_file(data).map_err(|why| Refusal::invalid(format!("{what}: {why}")))?;
    let what = format!("{what}: its template");
    level::require(
        state,
        Level::TEMPLATES,
        &what,
        "give tasks the text of the template",
    )
}

/// Creates a config.
///
/// # Errors
/// [`Refusal`] if the name of the config is in use or its size is out of bounds.
pub fn create_config(
    state: &State,
    spec: ConfigSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let id = add_config(&mut scratch, spec, now, ids)?;
    Ok(Admitted::new(scratch, vec![Key::Config(id)]))
}

pub(super) fn add_config(
    scratch: &mut Scratch,
    spec: ConfigSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<ConfigId, Refusal> {
    check_name("config", &spec.name)?;
    validate::labels("config", &spec.name, &spec.labels)?;
    if spec.data.len() > CONFIG_MAX {
        return Err(Refusal::invalid(format!(
            "config {} has {} bytes: it must have at most {CONFIG_MAX}",
            spec.name,
            spec.data.len()
        )));
    }
    if spec.is_template {
        template(scratch, &format!("config {}", spec.name), &spec.data)?;
    }
    if scratch.named(Kind::Config, &spec.name).is_some() {
        return Err(Refusal::taken(Kind::Config, &spec.name));
    }
    let id = ConfigId::new(ids);
    let meta = Meta {
        version: 0,
        created_at: now,
        updated_at: now,
    };
    let owner = owner::of_new(scratch, &spec.labels);
    scratch.put(Object::Config(Arc::new(Config {
        id,
        meta,
        owner,
        spec: Arc::new(spec),
    })));
    Ok(id)
}

/// Changes the labels of a secret.
///
/// # Errors
/// [`Refusal`] if the secret is missing or changed meanwhile, or if anything except its labels would change.
pub fn update_secret_labels(
    state: &State,
    reference: &str,
    expected: Option<u64>,
    spec: &SecretSpec,
) -> Result<Admitted, Refusal> {
    let key = state.find(Kind::Secret, reference)?;
    let mut scratch = Scratch::new(state);
    let Some(Object::Secret(secret)) = state.object(key) else {
        return Err(gone("secret", reference));
    };
    check_version(Kind::Secret, &secret.spec.name, expected, secret.meta.version)?;
    // Clients cannot read the data of a secret, so they send none.
    if spec.name != secret.spec.name || (!spec.data.is_empty() && spec.data != secret.spec.data) {
        return Err(labels_only("secret", &secret.spec.name));
    }
    let (mut labels, mut warnings) = (spec.labels.clone(), Vec::new());
    owner::keep(state, key, (Kind::Secret, &spec.name), &mut labels, &mut warnings)?;
    let new = Secret {
        spec: Arc::new(relabel_secret(&secret.spec, &labels)),
        ..(*secret).clone()
    };
    scratch.put(Object::Secret(Arc::new(new)));
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, vec![key])
    })
}

fn relabel_secret(spec: &SecretSpec, labels: &Labels) -> SecretSpec {
    SecretSpec {
        labels: labels.clone(),
        ..spec.clone()
    }
}

/// Changes the labels of a config.
///
/// # Errors
/// [`Refusal`] if the config is missing or changed meanwhile, or if anything except its labels would change.
pub fn update_config_labels(
    state: &State,
    reference: &str,
    expected: Option<u64>,
    spec: &ConfigSpec,
) -> Result<Admitted, Refusal> {
    let key = state.find(Kind::Config, reference)?;
    let mut scratch = Scratch::new(state);
    let Some(Object::Config(config)) = state.object(key) else {
        return Err(gone("config", reference));
    };
    check_version(Kind::Config, &config.spec.name, expected, config.meta.version)?;
    if spec.name != config.spec.name || spec.data != config.spec.data {
        return Err(labels_only("config", &config.spec.name));
    }
    let (mut labels, mut warnings) = (spec.labels.clone(), Vec::new());
    owner::keep(state, key, (Kind::Config, &spec.name), &mut labels, &mut warnings)?;
    let new = Config {
        spec: Arc::new(ConfigSpec {
            labels,
            ..(*config.spec).clone()
        }),
        ..(*config).clone()
    };
    scratch.put(Object::Config(Arc::new(new)));
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, vec![key])
    })
}

pub(super) fn labels_only(kind: &str, name: &str) -> Refusal {
    Refusal::invalid(format!(
        "only the labels of {kind} {name} can change: create a new {kind} with another name and update the services to use it"
    ))
}

pub(super) fn gone(kind: &str, name: &str) -> Refusal {
    Refusal::new(RefusalKind::NotFound, format!("{kind} {name} not found"))
}

/// Removes secrets. If one of them cannot be removed, none is.
///
/// # Errors
/// [`Refusal`] if one of the secrets is missing or in use.
pub fn remove_secrets(state: &State, references: &[String]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut keys = Vec::new();
    for reference in references {
        let key = scratch.find(Kind::Secret, reference)?;
        let Key::Secret(id) = key else { continue };
        if let Some(user) = user_of(&scratch, |t| t.container.secrets.iter().any(|r| r.id == id)) {
            return Err(in_use("secret", reference, &user));
        }
        scratch.delete(key);
        keys.push(key);
    }
    Ok(Admitted::new(scratch, keys))
}

/// Removes configs. If one of them cannot be removed, none is.
///
/// # Errors
/// [`Refusal`] if one of the configs is missing or in use.
pub fn remove_configs(state: &State, references: &[String]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut keys = Vec::new();
    for reference in references {
        let key = scratch.find(Kind::Config, reference)?;
        let Key::Config(id) = key else { continue };
        if let Some(user) = user_of(&scratch, |t| t.container.configs.iter().any(|r| r.id == id)) {
            return Err(in_use("config", reference, &user));
        }
        scratch.delete(key);
        keys.push(key);
    }
    Ok(Admitted::new(scratch, keys))
}

pub(super) fn in_use(kind: &str, name: &str, user: &str) -> Refusal {
    let message = format!(
        "{kind} {name} is in use by {user}: first remove that service, or update it so that it does not need the {kind}, and wait for the rollout"
    );
    Refusal::new(RefusalKind::InUse, message)
}
