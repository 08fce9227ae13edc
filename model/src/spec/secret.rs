//! Secrets and configs: small files that the cluster stores.

use std::time::Duration;

use super::Labels;
use crate::units::parse_duration;
use crate::{InvalidValue, signal};

/// Maximum size of a secret, in bytes.
pub const SECRET_MAX: usize = 500 * 1024 - 1;
/// Maximum size of a config, in bytes.
pub const CONFIG_MAX: usize = 1000 * 1024 - 1;

/// A secret as the user gave it: 0 to [`SECRET_MAX`] bytes. The `Debug` output does not contain the data.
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
    /// Present if the value was made up, so that deploys keep it. Only a secret can have this.
    pub generated: Option<super::Generated>,
}

impl<const IS_SECRET: bool> FileSpec<IS_SECRET> {
    /// Whether this is a secret with neither content nor a driver.
    pub const fn is_empty_secret(&self) -> bool {
        IS_SECRET && self.data.is_empty() && self.driver.is_none()
    }
}

/// A program on the nodes that gives each task the value of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct SecretDriver {
    /// Name of the program in the daemon's folder of drivers.
    #[spec(visible, name = "")]
    pub name: String,
    /// Options for the program and for the agent.
    #[spec(hide = options)]
    pub options: Labels,
}

/// What happens to a running task after a driver has given it another value. Its file changes in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnChange {
    /// Nothing else happens.
    Nothing,
    /// The program gets the signal with this number.
    Signal(i32),
    /// A new task replaces the task.
    Restart,
}

impl SecretDriver {
    /// Name of the option with the time to live of a value.
    pub const TTL: &str = "ttl";
    /// Name of the option that says what happens after a value has changed.
    pub const ON_CHANGE: &str = "on-change";
    /// Shortest time to live. Each renewal starts a program.
    pub const TTL_MIN: Duration = Duration::from_secs(1);

    /// The time to live that the options give to each value.
    ///
    /// # Errors
    /// As for [`Self::parse_ttl`].
    pub fn ttl(&self) -> Result<Option<Duration>, InvalidValue> {
        self.options
            .get(Self::TTL)
            .map(|text| Self::parse_ttl(text))
            .transpose()
    }

    /// Parses a time to live.
    ///
    /// # Errors
    /// One sentence: the text is no duration, or is shorter than [`Self::TTL_MIN`].
    pub fn parse_ttl(text: &str) -> Result<Duration, InvalidValue> {
        let ttl = parse_duration(text).ok().filter(|ttl| *ttl >= Self::TTL_MIN);
        ttl.ok_or_else(|| {
            format!("the ttl \"{text:.40}\" is not a time of at least 1s: write one such as 90s or 12h")
        })
        .map_err(InvalidValue)
    }

    /// What the options ask for after a value has changed.
    ///
    /// # Errors
    /// One sentence about an unknown word.
    pub fn on_change(&self) -> Result<OnChange, InvalidValue> {
        match self.options.get(Self::ON_CHANGE).map(String::as_str) {
            None | Some("none") => Ok(OnChange::Nothing),
            Some("restart") => Ok(OnChange::Restart),
            Some(word) => signal::parse(word).map(OnChange::Signal).ok_or_else(|| {
                InvalidValue(format!(
                    "on-change cannot be \"{word:.40}\": write none, restart, or a signal such as SIGHUP"
                ))
            }),
        }
    }
}

impl<const IS_SECRET: bool> std::fmt::Debug for FileSpec<IS_SECRET> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut out = out.debug_struct(if IS_SECRET { "SecretSpec" } else { "ConfigSpec" });
        out.field("name", &self.name).field("labels", &self.labels);
        if let Some(driver) = &self.driver {
            out.field("driver", driver);
        }
        if IS_SECRET {
            return out.finish_non_exhaustive();
        }
        out.field("data", &self.data)
            .field("is_template", &self.is_template)
            .finish()
    }
}
