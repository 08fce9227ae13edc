//! Finds the networks, secrets and configs that a request refers to.

use std::sync::Arc;

use model::object::{Config, Network, Secret};

use super::SpecError;

/// The objects of the cluster that a service can refer to. Requests give them by id, by name, or by the beginning of
/// an id.
#[derive(Debug, Clone, Copy, Default)]
pub struct Names<'a> {
    /// All networks.
    pub networks: &'a [Arc<Network>],
    /// All secrets. Their data is not needed.
    pub secrets: &'a [Arc<Secret>],
    /// All configs. Their data is not needed.
    pub configs: &'a [Arc<Config>],
}

impl<'a> Names<'a> {
    pub(super) fn network(&self, reference: &str) -> Result<&'a Network, SpecError> {
        find("network", self.networks, reference, |n| {
            (n.id.to_string(), &n.spec.name)
        })
    }

    pub(super) fn secret(&self, reference: &str) -> Result<&'a Secret, SpecError> {
        find("secret", self.secrets, reference, |s| {
            (s.id.to_string(), &s.spec.name)
        })
    }

    pub(super) fn config(&self, reference: &str) -> Result<&'a Config, SpecError> {
        find("config", self.configs, reference, |c| {
            (c.id.to_string(), &c.spec.name)
        })
    }
}

/// Finds an object by its id, otherwise by its name, otherwise by the beginning of its id.
fn find<'a, T>(
    kind: &'static str,
    all: &'a [Arc<T>],
    reference: &str,
    names: impl Fn(&T) -> (String, &str),
) -> Result<&'a T, SpecError> {
    let exact = |object: &&Arc<T>| names(object).0 == reference;
    let named = |object: &&Arc<T>| names(object).1 == reference;
    if let Some(found) = all.iter().find(exact).or_else(|| all.iter().find(named)) {
        return Ok(found);
    }
    let begins = |object: &&Arc<T>| !reference.is_empty() && names(object).0.starts_with(reference);
    let mut found = all.iter().filter(begins);
    match (found.next(), found.next()) {
        (Some(one), None) => Ok(one),
        (Some(_), Some(_)) => Err(SpecError::Invalid(format!(
            "{kind} {reference} is ambiguous: several ids begin like this, so write more of the id, or the name"
        ))),
        (None, _) => Err(SpecError::Missing {
            kind,
            reference: reference.to_owned(),
        }),
    }
}
