//! The options of a build, and the errors that are found before it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::dockerfile::Mistake;
use crate::network::BuildNetwork;
use crate::plan::{self, PlanOptions};
use crate::platform::Platform;

/// Maximum number of mistakes in a Dockerfile that one error message lists.
const MISTAKES_MAX: usize = 20;

/// Options of an image build.
#[derive(Debug, Clone, Default)]
pub struct BuildRequest {
    /// Path of the Dockerfile in the build context; empty: `Dockerfile`. If `dockerfile_text` is set, this is only a
    /// name for error messages.
    pub dockerfile: String,
    /// Text of the Dockerfile, if the build context does not contain it. In that case the client has already applied
    /// `.dockerignore`.
    pub dockerfile_text: Option<String>,
    /// Ticket that `ImageStore::compare_context` returned. The build context then
    /// has only the files that the store asked for. Empty if the context has all files.
    pub context: String,
    /// Names for the new image.
    pub tags: Vec<String>,
    /// Values for the `ARG` instructions, by name.
    pub build_args: BTreeMap<String, String>,
    /// Labels for the new image, in addition to those of the Dockerfile.
    pub labels: BTreeMap<String, String>,
    /// Stage of the Dockerfile to build, by name or number; empty: the last stage.
    pub target: String,
    /// Platform of the new image, such as `linux/amd64`; empty: the platform of this host.
    pub platform: String,
    /// Whether all steps run again, without the build cache.
    pub no_cache: bool,
    /// Whether the registries are asked for newer versions of the images in `FROM`.
    pub pull: bool,
    /// Default network of `RUN` steps.
    pub network: BuildNetwork,
    /// Additional host names with their addresses for `RUN` steps.
    pub hosts: Vec<(String, String)>,
    /// Secrets for `RUN` steps, by ID.
    pub secrets: BTreeMap<String, BuildSecret>,
    /// IDs of the SSH agents that the user offers to `RUN` steps.
    pub ssh_agents: BTreeSet<String>,
    /// Images that replace others in `FROM` and `--from`: the name in the Dockerfile, and the name or ID of the image.
    pub images: BTreeMap<String, String>,
    /// Whether `ADD` of a Git repository is refused, because `git` has the keys and settings of this host.
    pub without_host_keys: bool,
    /// Whether steps are refused that connect from the network of this host.
    pub without_host_network: bool,
    /// Builds with different numbers share no cached step and no cache mount. Unless it is 0, the build reads only the images of
    /// [`Self::needs`], which its client can judge beforehand.
    pub cache_scope: u64,
}

impl BuildRequest {
    /// Returns the name of the Dockerfile for messages.
    pub fn file(&self) -> &str {
        if self.dockerfile.is_empty() {
            "Dockerfile"
        } else {
            &self.dockerfile
        }
    }

    /// Returns the options that influence the plan.
    ///
    /// # Errors
    /// The platform is invalid.
    pub fn plan_options(&self) -> Result<PlanOptions, PlanError> {
        let host = Platform::host();
        let platform = if self.platform.is_empty() {
            host.clone()
        } else {
            plan::platform_of(&self.platform).map_err(PlanError::Platform)?
        };
        Ok(PlanOptions {
            build_args: self.build_args.clone(),
            target: self.target.clone(),
            platform,
            host,
            network: self.network,
            images: self.images.clone(),
            without_host_keys: self.without_host_keys,
            without_host_network: self.without_host_network,
        })
    }
}

/// The content of a build secret. It is never printed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BuildSecret(pub Vec<u8>);

impl fmt::Debug for BuildSecret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Secret({} bytes)", self.0.len())
    }
}

/// Why a build cannot be planned.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The Dockerfile has mistakes.
    #[error("{}", listed(.file, .mistakes))]
    Dockerfile {
        /// Name of the Dockerfile.
        file: String,
        /// Line, column and description of each mistake.
        mistakes: Vec<(usize, usize, String)>,
    },
    /// No image can be built for the platform.
    #[error("{0}")]
    Platform(String),
}

fn listed(file: &str, mistakes: &[(usize, usize, String)]) -> String {
    let mut lines: Vec<String> = mistakes
        .iter()
        .take(MISTAKES_MAX)
        .map(|(line, column, problem)| format!("{file}:{line}:{column}: {problem}"))
        .collect();
    if mistakes.len() > MISTAKES_MAX {
        lines.push(format!("and {} more mistakes", mistakes.len() - MISTAKES_MAX));
    }
    lines.join("\n")
}

impl PlanError {
    /// Lists the mistakes of the Dockerfile with the name `file`.
    pub fn mistakes(file: &str, mistakes: Vec<Mistake>) -> Self {
        let flat = mistakes
            .into_iter()
            .map(|m| (m.position.line, m.position.column, m.problem));
        Self::Dockerfile {
            file: file.to_owned(),
            mistakes: flat.collect(),
        }
    }
}
