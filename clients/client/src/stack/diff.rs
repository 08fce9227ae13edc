//! The fields in which two specs differ. Every command that compares specs uses this module.

mod lines;
mod shown;
#[cfg(test)]
mod tests;

use model::fields::{Difference, Flatten, differences};
use model::object::Object;
use model::spec::{ConfigSpec, FileSpec, NetworkSpec, SecretSpec, ServiceSpec};

pub use shown::{field_lines, summary};

/// The path of the data of a secret or config.
const CONTENT: &str = "content";

/// One field that differs between two specs.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FieldChange {
    /// Name of the field, such as `image` or `environment.PORT`. The names follow the keys of stack files.
    pub path: String,
    /// The earlier value; absent: the field was not set.
    pub old: Option<String>,
    /// The later value; absent: the field is not set any more.
    pub new: Option<String>,
    /// For the content of a config: the first lines that differ, each after `-` or `+` and its number.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
}

impl FieldChange {
    /// The change of content that must not be shown, or is not known.
    pub fn hidden_content() -> Self {
        Self {
            path: CONTENT.into(),
            old: Some("(old)".into()),
            new: Some("(new)".into()),
            lines: Vec::new(),
        }
    }
}

fn named_changes<T: Flatten>(before: &T, after: &T) -> Vec<FieldChange> {
    let change = |Difference { path, old, new }| FieldChange {
        path,
        old,
        new,
        lines: Vec::new(),
    };
    differences(before, after).into_iter().map(change).collect()
}

/// A spec whose fields can be compared.
pub trait Spec {
    /// Returns the fields that differ in `after`.
    fn changes(&self, after: &Self) -> Vec<FieldChange>;
}

impl Spec for ServiceSpec {
    fn changes(&self, after: &Self) -> Vec<FieldChange> {
        named_changes(self, after)
    }
}

impl Spec for NetworkSpec {
    fn changes(&self, after: &Self) -> Vec<FieldChange> {
        named_changes(self, after)
    }
}

impl<const IS_SECRET: bool> Spec for FileSpec<IS_SECRET> {
    fn changes(&self, after: &Self) -> Vec<FieldChange> {
        let mut all = named_changes(self, after);
        if self.data != after.data {
            all.push(if IS_SECRET {
                FieldChange::hidden_content()
            } else {
                let size = |data: &[u8]| Some(format!("{} bytes", data.len()));
                FieldChange {
                    path: CONTENT.into(),
                    old: size(&self.data),
                    new: size(&after.data),
                    lines: lines::changes(&self.data, &after.data),
                }
            });
        }
        all
    }
}

/// Returns the fields that differ between two specs. The list is empty only if the specs are equal. It never contains
/// the data of a secret, nor anything that follows from it.
pub fn fields<S: Spec>(before: &S, after: &S) -> Vec<FieldChange> {
    before.changes(after)
}

/// Returns the fields that differ between two versions of a service, network, secret or config. For a new object, these
/// are the fields that differ from the defaults; for a removed one, there are none.
///
/// Managers send secrets without their data, so a secret with another id counts as other content.
pub fn objects(before: Option<&Object>, after: Option<&Object>) -> Vec<FieldChange> {
    let mut all = match (before, after) {
        (Some(Object::Service(old)), Some(Object::Service(new))) => fields(&*old.spec, &*new.spec),
        (Some(Object::Network(old)), Some(Object::Network(new))) => fields(&old.spec, &new.spec),
        (Some(Object::Secret(old)), Some(Object::Secret(new))) => fields(&*old.spec, &*new.spec),
        (Some(Object::Config(old)), Some(Object::Config(new))) => fields(&*old.spec, &*new.spec),
        (None, Some(Object::Service(new))) => fields(&ServiceSpec::default(), &*new.spec),
        (None, Some(Object::Network(new))) => fields(&NetworkSpec::default(), &new.spec),
        (None, Some(Object::Secret(new))) => fields(&SecretSpec::default(), &*new.spec),
        (None, Some(Object::Config(new))) => fields(&ConfigSpec::default(), &*new.spec),
        _ => Vec::new(),
    };
    let is_other_version = matches!(
        (before, after),
        (Some(old), Some(new @ (Object::Secret(_) | Object::Config(_)))) if old.key() != new.key()
    );
    if is_other_version && all.iter().all(|change| change.path != CONTENT) {
        all.push(FieldChange::hidden_content());
    }
    all
}
