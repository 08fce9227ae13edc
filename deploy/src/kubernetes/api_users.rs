//! Warns of programs that need the API of Kubernetes, also if the manifests have no role for them.
//!
//! The token of a ServiceAccount is no sign, because `helm create` asks for it in every chart.

use super::field::Field;
use super::{ManifestFile, texts};
use crate::node::YamlNode;
use crate::problem::Report;

/// The address of the API, and the token for it.
const SIGNS: [&str; 3] = [
    "kubernetes.default",
    "KUBERNETES_SERVICE_HOST",
    "kubernetes.io/serviceaccount/token",
];
const CONSEQUENCE: &str =
    "which rswarm does not have, so a program that needs it will fail: turn that feature off in its settings";

/// Warns of a pod that asks for a token.
pub(super) fn warn_of_token(pod: Field<'_>) {
    let token = pod.get("automountServiceAccountToken");
    if token.is_true() {
        token.warn(&format!(
            "the pod asks for a token for the API of Kubernetes, {CONSEQUENCE}. If it needs none, write false"
        ));
    }
}

/// Warns of the texts that name the API or its token.
pub(super) fn warn_of_texts(tree: &YamlNode, files: &[ManifestFile], report: &mut Report) {
    texts::each(tree, files, &mut |at, text, is_secret| {
        if let Some(sign) = SIGNS.into_iter().find(|sign| text.contains(sign)) {
            let subject = if is_secret { "this secret value" } else { sign };
            report.warn(
                at,
                "",
                format!("{subject} refers to the API of Kubernetes, {CONSEQUENCE}"),
            );
        }
    });
}
