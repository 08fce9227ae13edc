//! A life: a chart or a folder of manifests, and the commands and edits that follow.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::record::Script;

/// The name of the release and of the stack.
pub(super) const RELEASE: &str = "shop";
/// The kinds that `kubectl apply --prune` may remove. Its default includes kinds that all namespaces share.
const PRUNED_KINDS: [&str; 7] = [
    "apps/v1/Deployment",
    "apps/v1/StatefulSet",
    "batch/v1/Job",
    "core/v1/Service",
    "core/v1/ConfigMap",
    "core/v1/Secret",
    "core/v1/PersistentVolumeClaim",
];

pub(super) const KUSTOMIZATION: &str = "kustomization.yaml";

pub(super) type Record = crate::record::Record<Life>;
/// The texts of files by their paths.
pub(super) type Files = BTreeMap<String, String>;

/// A chart or manifests, and their steps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Life {
    /// Whether the chart is packaged before each deploy, and comes from the registry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) packaged: bool,
    pub(super) files: Files,
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub(super) enum Step {
    /// Both systems get the same flags.
    Command {
        run: Verb,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        flags: String,
    },
    /// Replaces a text, which the file must have.
    Edit { edit: String, from: String, to: String },
    /// Removes a file.
    Remove { remove: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verb {
    Install,
    Upgrade,
    Rollback,
    Uninstall,
    Apply,
    Prune,
    Delete,
}

impl Verb {
    pub(super) fn with(self, flags: &str) -> Step {
        Step::Command {
            run: self,
            flags: flags.to_owned(),
        }
    }

    pub(super) fn for_kubernetes(self, chart: &str) -> String {
        match self {
            Self::Install => format!("helm install {RELEASE} {chart}"),
            Self::Upgrade => format!("helm upgrade --install {RELEASE} {chart}"),
            Self::Rollback => format!("helm rollback {RELEASE}"),
            Self::Uninstall => format!("helm uninstall {RELEASE}"),
            Self::Apply => "kubectl apply".to_owned(),
            Self::Prune => format!(
                "kubectl apply --prune --all --prune-allowlist {}",
                PRUNED_KINDS.join(" --prune-allowlist ")
            ),
            Self::Delete => "kubectl delete --ignore-not-found".to_owned(),
        }
    }

    pub(super) fn for_rswarm(self, chart: &str) -> String {
        match self {
            Self::Install | Self::Upgrade => format!("up -p {RELEASE} -f {chart}"),
            Self::Rollback => format!("stack rollback {RELEASE}"),
            Self::Uninstall | Self::Delete => format!("down -p {RELEASE}"),
            Self::Apply => format!("up -p {RELEASE}"),
            Self::Prune => format!("up -p {RELEASE} --prune"),
        }
    }
}

impl Step {
    pub(super) fn runs(&self, verb: Verb) -> bool {
        matches!(self, Self::Command { run, .. } if *run == verb)
    }

    pub(super) fn verb(&self) -> String {
        match self {
            Self::Command { run, .. } => format!("{run:?}").to_lowercase(),
            Self::Edit { .. } | Self::Remove { .. } => "edit".to_owned(),
        }
    }
}

impl Script for Life {
    fn steps(&self) -> Vec<String> {
        self.steps.iter().map(Step::to_string).collect()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_yaml::to_string(self).map_err(|_| fmt::Error)?)
    }
}
