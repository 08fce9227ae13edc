//! The table of kinds, and the choice of the objects that make up the stack.

use std::collections::BTreeSet;

use super::KubeObject;
use super::field::{Field, FieldLog};
use super::hook_events::{hook_events, is_deploy_hook, is_rollback_hook};
use super::workloads::may_get_token;
use crate::node::{Position, YamlNode};
use crate::normalise::nearest;

#[derive(Clone, Copy)]
enum KindRule {
    Used,
    /// One warning names all such kinds.
    Unneeded,
    Refused(&'static str),
}
use KindRule::{Refused, Unneeded, Used};

const WANTS_API: &str = "gives a program rights in the API of Kubernetes, which rswarm does not have";
const EXTENDS_API: &str = "extends the API of Kubernetes, which rswarm does not have";

/// The present `apiVersion`, its kinds, and their treatment.
const KINDS: &[(&str, &str, KindRule)] = &[
    (
        "v1",
        "Pod ReplicationController Service ConfigMap Secret PersistentVolumeClaim PersistentVolume",
        Used,
    ),
    ("apps/v1", "Deployment ReplicaSet StatefulSet DaemonSet", Used),
    ("batch/v1", "Job CronJob", Used),
    ("autoscaling/v2", "HorizontalPodAutoscaler", Used),
    ("networking.k8s.io/v1", "Ingress NetworkPolicy", Used),
    ("gateway.networking.k8s.io/v1", "HTTPRoute Gateway", Used),
    ("cert-manager.io/v1", "Certificate", Used),
    ("v1", "Namespace ServiceAccount", Unneeded),
    ("policy/v1", "PodDisruptionBudget PodSecurityPolicy", Unneeded),
    ("storage.k8s.io/v1", "StorageClass", Unneeded),
    ("scheduling.k8s.io/v1", "PriorityClass", Unneeded),
    ("networking.k8s.io/v1", "IngressClass", Unneeded),
    ("gateway.networking.k8s.io/v1", "GatewayClass", Unneeded),
    ("cert-manager.io/v1", "Issuer ClusterIssuer", Unneeded),
    (
        "rbac.authorization.k8s.io/v1",
        "Role ClusterRole RoleBinding ClusterRoleBinding",
        Unneeded,
    ),
    (
        "v1",
        "ResourceQuota LimitRange",
        Refused("is not supported, because quotas are settings of the cluster"),
    ),
    (
        "v1",
        "Endpoints",
        Refused("is not supported, because a name leads only to tasks"),
    ),
    (
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        Refused(EXTENDS_API),
    ),
    ("apiregistration.k8s.io/v1", "APIService", Refused(EXTENDS_API)),
    (
        "admissionregistration.k8s.io/v1",
        "MutatingWebhookConfiguration ValidatingWebhookConfiguration",
        Refused(EXTENDS_API),
    ),
    (
        "kustomize.config.k8s.io/v1beta1",
        "Kustomization",
        Refused("has an effect only if its folder is given to `rswarm up -f`"),
    ),
];

const OF_TRAEFIK: &str = "rswarm does not read the kinds of Traefik: write an Ingress, with its login and other rules in the annotation rswarm.ingress.kubernetes.io/route";

/// The APIs and kinds of which a chart is told. It would leave its certificates to a cert-manager that does not exist.
pub fn served_kinds() -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = KINDS
        .iter()
        .filter(|row| !["cert-manager.io/v1", "kustomize.config.k8s.io/v1beta1"].contains(&row.0));
    rows.flat_map(|(version, kinds, _)| kinds.split(' ').map(|kind| (*version, kind)))
}

/// The objects of the documents, without the skipped ones.
pub(super) fn unskipped<'a>(
    documents: &'a [YamlNode],
    skip: &[String],
    log: &'a FieldLog,
) -> Vec<KubeObject<'a>> {
    let mut all = Vec::from_iter(documents.iter().filter_map(|document| object(log.root(document))));
    for pattern in skip
        .iter()
        .filter(|pattern| !all.iter().any(|object| is_named(*object, pattern)))
    {
        let message = format!("--skip {pattern} has no effect: the manifests have no such object");
        log.report.borrow_mut().warn(Position::default(), "", message);
    }
    all.retain(|object| !skip.iter().any(|pattern| is_named(*object, pattern)));
    all
}

/// The objects of the used kinds.
pub(super) fn objects<'a>(
    all: Vec<KubeObject<'a>>,
    with_rollbacks: bool,
    log: &'a FieldLog,
) -> Vec<KubeObject<'a>> {
    let is_deployed = |object| {
        hook_events(object).is_empty()
            || is_deploy_hook(object)
            || (with_rollbacks && is_rollback_hook(object))
    };
    // Without a token, no program can use the rights of a role.
    let has_token = all
        .iter()
        .any(|object| is_deployed(*object) && may_get_token(*object));
    let (mut used, mut seen) = (Vec::<KubeObject<'a>>::new(), BTreeSet::new());
    for object in all {
        let (title, events) = (format!("{}/{}", object.kind, object.name), hook_events(object));
        if !events.is_empty() && events.iter().all(|event| event.starts_with("test")) {
            object.root.harmless("tests");
            continue;
        }
        if !is_deployed(object) {
            object
                .root
                .warn(&format!("left out: hooks for {} do not run", events.join(", ")));
            continue;
        }
        let refuse = |why: &str| {
            object.root.problem(&format!(
                "{why}. If the application works without it, add --skip {title}"
            ))
        };
        match rule(object) {
            Some(Used) if seen.insert(title.clone()) => {
                check_metadata(object);
                used.push(object);
            }
            Some(Used) => {
                let first = used
                    .iter()
                    .find(|other| (other.kind, other.name) == (object.kind, object.name));
                let place = log.report.borrow().place(first.unwrap_or(&object).root.at());
                object
                    .root
                    .problem(&format!("is already at {place}: remove one of the two"));
            }
            Some(Unneeded) if has_token && !object.root.get("rules").is_empty() => refuse(WANTS_API),
            Some(Unneeded) => object.root.harmless(object.kind),
            Some(Refused(why)) => refuse(why),
            None if object.root.get("apiVersion").or_empty().starts_with("traefik.") => refuse(OF_TRAEFIK),
            None => match nearest(object.kind, KINDS.iter().flat_map(|row| row.1.split(' ')))
                .filter(|near| *near != object.kind)
            {
                Some(near) => refuse(&format!("there is no such kind, but there is {near}")),
                None => refuse(&format!(
                    "rswarm does not know this kind of {}, and runs no operators",
                    object.root.get("apiVersion").or_empty()
                )),
            },
        }
    }
    used
}

fn object(root: Field<'_>) -> Option<KubeObject<'_>> {
    if root
        .node()
        .is_none_or(|node| node.get("kind").is_none() || node.get("apiVersion").is_none())
    {
        root.problem(
            "the document is no manifest, because it lacks apiVersion or kind: add them, or leave it out. The values of a chart follow --values",
        );
        return None;
    }
    let metadata = root.get("metadata");
    let prefix = metadata.get("generateName").or_empty().trim_end_matches('-');
    Some(KubeObject {
        kind: root.get("kind").required().text()?,
        name: metadata.get("name").text().unwrap_or(prefix),
        root,
    })
}

fn is_named(object: KubeObject<'_>, pattern: &str) -> bool {
    let (kind, name) = pattern.split_once('/').unwrap_or((pattern, object.name));
    kind.eq_ignore_ascii_case(object.kind) && name == object.name
}

fn rule(object: KubeObject<'_>) -> Option<KindRule> {
    fn group(version: &str) -> &str {
        version.split_once('/').map_or("", |(group, _)| group)
    }
    let version = object.root.get("apiVersion");
    let written = version.or_empty();
    let (present, _, rule) = KINDS
        .iter()
        .find(|row| row.1.split(' ').any(|kind| kind == object.kind))?;
    if ![group(present), "extensions"].contains(&group(written)) {
        return None;
    }
    if matches!(rule, Used) && ![present, "autoscaling/v1"].contains(&written) {
        version.warn(&format!("{written} is read as {present}"));
    }
    Some(*rule)
}

fn check_metadata(object: KubeObject<'_>) {
    let metadata = object.root.get("metadata");
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-.".contains(c);
    if !object.name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !object.name.chars().all(is_allowed) {
        metadata
            .get("name")
            .problem("must be a name of letters, digits, - and .");
    }
    metadata.get("labels").accept();
    object.annotations().accept();
}

/// The one namespace that the objects name.
pub(super) fn namespace<'a>(objects: &[KubeObject<'a>]) -> Option<&'a str> {
    let mut first = None;
    for object in objects.iter().filter(|object| object.kind != "PersistentVolume") {
        let field = object.root.get("metadata").get("namespace");
        let Some(own) = field.text() else { continue };
        let (
            name,
            KubeObject {
                kind, name: other, ..
            },
        ) = *first.get_or_insert((own, *object));
        if own != name {
            field.problem(&format!(
                "is {own}, but {kind}/{other} is in {name}: deploy each namespace as a stack of its own"
            ));
        }
    }
    first.map(|(name, _)| name)
}
