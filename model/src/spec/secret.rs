//! Secrets and configs: small files that the cluster stores.

use super::Labels;

/// Maximum size of a secret, in bytes.
pub const SECRET_MAX: usize = 500 * 1024 - 1;
/// Maximum size of a config, in bytes.
pub const CONFIG_MAX: usize = 1000 * 1024 - 1;

/// A secret as the user gave it: 1 to [`SECRET_MAX`] bytes. The `Debug` output does not contain the data.
pub type SecretSpec = FileSpec<true>;
/// A config as the user gave it: 0 to [`CONFIG_MAX`] bytes.
pub type ConfigSpec = FileSpec<false>;

/// A secret or a config as the user gave it. The two are different types, so that a secret is never taken for a config.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct FileSpec<const IS_SECRET: bool> {
    /// Name of the file. It is unique in the cluster.
    pub name: String,
    /// Labels of the file. They can change; name and data cannot.
    pub labels: Labels,
    /// Content of the file.
    pub data: Vec<u8>,
    /// Whether the content is a template, which each task gets with its own values.
    pub is_template: bool,
    /// The program that gives each task its value. Only a secret can have one, and it has no `data` then.
    pub driver: Option<SecretDriver>,
}

/// A program on the nodes that gives each task the value of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SecretDriver {
    /// Name of the program in the daemon's folder of drivers.
    pub name: String,
    /// Options for the program and for the agent.
    pub options: Labels,
}

impl<const IS_SECRET: bool> std::fmt::Debug for FileSpec<IS_SECRET> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut out = out.debug_struct(if IS_SECRET { "SecretSpec" } else { "ConfigSpec" });
        out.field("name", &self.name).field("labels", &self.labels);
        if IS_SECRET {
            return out.finish_non_exhaustive();
        }
        out.field("data", &self.data)
            .field("is_template", &self.is_template)
            .finish()
    }
}
