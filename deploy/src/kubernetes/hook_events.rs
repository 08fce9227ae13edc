//! Reads the annotations that make an object a hook of Helm or Argo CD.

use super::KubeObject;

/// The events of Helm and Argo CD that are part of a deploy.
const DEPLOY_EVENTS: [&str; 7] = [
    "pre-install",
    "pre-upgrade",
    "post-install",
    "post-upgrade",
    "PreSync",
    "Sync",
    "PostSync",
];

/// The events at which an object is a hook; none for other objects.
pub(super) fn hook_events(object: KubeObject<'_>) -> Vec<&str> {
    let of = |key| object.annotations().get(key).text();
    let events = of("helm.sh/hook").or_else(|| of("argocd.argoproj.io/hook"));
    events.map_or(Vec::new(), |events| events.split(',').map(str::trim).collect())
}

/// Whether an object is a hook that a deploy runs.
pub(super) fn is_deploy_hook(object: KubeObject<'_>) -> bool {
    hook_events(object)
        .iter()
        .any(|event| DEPLOY_EVENTS.contains(event))
}

/// Whether an object is a hook that comes before the other objects of an upgrade.
pub(super) fn precedes_upgrade(object: KubeObject<'_>) -> bool {
    hook_events(object)
        .iter()
        .any(|event| ["pre-upgrade", "PreSync"].contains(event))
}

/// Whether an object is a hook that a rollback runs.
pub(super) fn is_rollback_hook(object: KubeObject<'_>) -> bool {
    hook_events(object)
        .iter()
        .any(|event| ["pre-rollback", "post-rollback"].contains(event))
}
