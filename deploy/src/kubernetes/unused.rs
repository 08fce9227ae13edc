//! The table of the fields that no module reads: each is unneeded, ignored with a warning, or refused.

use super::KubeObject;
use super::field::{Field, FieldLog, WHOLE};
use crate::normalise::nearest;

#[derive(Clone, Copy)]
enum FieldRule {
    /// The field is bookkeeping of Kubernetes, or asks for what a stack does anyway.
    Unneeded,
    /// The field has an effect in Kubernetes, but no program needs that effect. One warning names all such fields.
    Harmless,
    Ignored(&'static str),
    Refused(&'static str),
}
use FieldRule::{Harmless, Ignored, Refused, Unneeded};

const POD: &str = "template.spec Pod.spec";
const CONTAINER: &str = "containers initContainers";
const CLAIM: &str =
    "PersistentVolumeClaim.spec volumeClaimTemplates.spec volumeClaimTemplate.spec PersistentVolume.spec";
const JOB: &str = "Job.spec jobTemplate.spec";
const ROLLED: &str = "Deployment.spec StatefulSet.spec DaemonSet.spec";
const AFFINITY: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const REMOVE: FieldRule = Refused("remove it");

/// The ends of the paths of mappings, their fields, and the rule. A path begins with the kind, and has no indexes.
/// A field that is empty, or has the value after `=`, needs no word.
const FIELDS: &[(&str, &str, FieldRule)] = &[
    (
        "metadata",
        "name generateName namespace labels annotations uid resourceVersion generation creationTimestamp deletionTimestamp deletionGracePeriodSeconds managedFields selfLink finalizers ownerReferences",
        Unneeded,
    ),
    ("ConfigMap Secret", "immutable", Unneeded),
    ("Secret", "type", Unneeded),
    ("volumeClaimTemplates", "apiVersion kind status", Unneeded),
    ("jobTemplate volumeClaimTemplate", "metadata", Unneeded),
    ("fieldRef scaleTargetRef", "apiVersion", Unneeded),
    (ROLLED, "revisionHistoryLimit", Unneeded),
    (ROLLED, "paused=false", REMOVE),
    (
        "ordinals",
        "start=0",
        Refused("the first member has the number 0"),
    ),
    (
        "rollingUpdate",
        "partition=0",
        Refused("an update changes all members"),
    ),
    (
        "persistentVolumeClaimRetentionPolicy",
        "whenDeleted=Retain whenScaled=Retain",
        Ignored("volumes stay until `rswarm down -v`"),
    ),
    (JOB, "manualSelector podReplacementPolicy", Unneeded),
    // A deploy reads it from the stored object.
    (JOB, "ttlSecondsAfterFinished", Unneeded),
    (
        JOB,
        "completionMode=NonIndexed",
        Refused("the pods of a Job get no index, so write a Job for each index"),
    ),
    (
        JOB,
        "podFailurePolicy successPolicy backoffLimitPerIndex maxFailedIndexes managedBy",
        REMOVE,
    ),
    (
        POD,
        "activeDeadlineSeconds",
        Ignored("only a whole run has a time limit, so write it in the spec of a Job"),
    ),
    (
        POD,
        "serviceAccount serviceAccountName automountServiceAccountToken enableServiceLinks os",
        Unneeded,
    ),
    (POD, "tolerations", Harmless),
    (
        POD,
        "imagePullSecrets",
        Ignored("a deploy uses the logins of `rswarm login`"),
    ),
    (
        POD,
        "priorityClassName priority=0 preemptionPolicy=PreemptLowerPriority schedulerName=default-scheduler overhead",
        Harmless,
    ),
    (
        POD,
        "runtimeClassName=runc setHostnameAsFQDN=false hostnameOverride readinessGates schedulingGates resourceClaims ephemeralContainers",
        REMOVE,
    ),
    (POD, "resources", Refused("give resources to the containers")),
    (
        CONTAINER,
        "terminationMessagePath terminationMessagePolicy resizePolicy",
        Unneeded,
    ),
    (CONTAINER, "stdinOnce=false", Harmless),
    (
        CONTAINER,
        "volumeDevices restartPolicy restartPolicyRules",
        REMOVE,
    ),
    ("resources", "claims", REMOVE),
    ("valueFrom", "fileKeyRef", REMOVE),
    (
        "securityContext",
        "fsGroupChangePolicy windowsOptions seLinuxChangePolicy",
        Unneeded,
    ),
    (
        "securityContext",
        "seLinuxOptions",
        Ignored("containers have no labels of SELinux"),
    ),
    (
        "securityContext",
        "procMount=Default supplementalGroupsPolicy=Merge",
        REMOVE,
    ),
    (
        "seccompProfile",
        "localhostProfile",
        Refused("write the type RuntimeDefault or Unconfined"),
    ),
    (
        "livenessProbe startupProbe",
        "terminationGracePeriodSeconds",
        Ignored("the time of the pod counts"),
    ),
    ("postStart preStop", "httpGet tcpSocket", Refused("write exec")),
    ("volumeMounts", "recursiveReadOnly", Unneeded),
    (
        "PersistentVolume.spec",
        "mountOptions",
        Ignored("only nfs has options"),
    ),
    ("volumeClaimTemplate.spec", "selector volumeName", REMOVE),
    ("resource.target", "value", Refused("write averageValue")),
    (
        "volumes PersistentVolume.spec",
        "awsElasticBlockStore azureDisk azureFile cephfs cinder csi fc flexVolume flocker gcePersistentDisk gitRepo glusterfs image iscsi photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume",
        Refused("use a claim without a PersistentVolume, nfs or hostPath"),
    ),
    (
        "sources",
        "serviceAccountToken clusterTrustBundle podCertificate",
        Refused("rswarm has no API of Kubernetes"),
    ),
    (
        CLAIM,
        "accessModes resources capacity storageClassName volumeAttributesClassName persistentVolumeReclaimPolicy",
        Unneeded,
    ),
    (
        CLAIM,
        "volumeMode=Filesystem dataSource dataSourceRef",
        Refused("a new volume is an empty folder"),
    ),
    (
        "nodeAffinity podAffinity",
        "preferredDuringSchedulingIgnoredDuringExecution",
        Harmless,
    ),
    ("requests", "ephemeral-storage", Unneeded),
    ("requests limits", "hugepages-2Mi=0 hugepages-1Gi=0", REMOVE),
    ("httpGet tcpSocket", "host", Ignored("a probe asks its own task")),
    (
        "spec.hostPath spec.local",
        "type=Directory fsType",
        Ignored("the folder must exist on the node"),
    ),
    (
        AFFINITY,
        "namespaces namespaceSelector matchLabelKeys mismatchLabelKeys",
        Ignored("the rule counts the tasks of this stack"),
    ),
    (
        "topologySpreadConstraints",
        "maxSkew labelSelector matchLabelKeys minDomains nodeAffinityPolicy nodeTaintsPolicy",
        Unneeded,
    ),
    (
        "topologySpreadConstraints",
        "whenUnsatisfiable=ScheduleAnyway",
        Harmless,
    ),
    (
        "behavior scaleDown",
        "scaleUp policies selectPolicy tolerance",
        Harmless,
    ),
];

const MAY_PROTECT: FieldRule =
    Refused("it may protect something, so remove it only if the application is safe without it");

/// As [`FIELDS`], for Services, Ingresses, Gateways and HTTPRoutes.
const NETWORK_FIELDS: &[(&str, &str, FieldRule)] = &[
    (
        "Service.spec",
        "externalTrafficPolicy healthCheckNodePort allocateLoadBalancerNodePorts ipFamilies sessionAffinityConfig",
        Unneeded,
    ),
    (
        "Service.spec",
        "loadBalancerSourceRanges loadBalancerClass externalName clusterIP clusterIPs externalIPs publishNotReadyAddresses=false",
        Harmless,
    ),
    (
        "Service.spec",
        "sessionAffinity=None internalTrafficPolicy=Cluster trafficDistribution topologyKeys",
        Ignored("each connection may go to any ready task"),
    ),
    (
        "Service.spec",
        "ipFamilyPolicy=SingleStack",
        Ignored("the network of the stack has IPv4"),
    ),
    (
        "Service.spec Gateway.spec",
        "loadBalancerIP addresses",
        Ignored("the ports are open at all addresses of the nodes"),
    ),
    ("Service.spec.ports", "appProtocol nodePort", Unneeded),
    ("backend defaultBackend", "resource", Refused("name a Service")),
    (
        "Gateway.spec",
        "tls backendTLS infrastructure allowedListeners",
        MAY_PROTECT,
    ),
    (
        "listeners.tls",
        "mode=Terminate frontendValidation options",
        MAY_PROTECT,
    ),
    (
        "allowedRoutes",
        "kinds",
        Ignored("a listener takes the HTTPRoutes that name it"),
    ),
    ("allowedRoutes.namespaces", "selector", MAY_PROTECT),
    (
        "certificateRefs",
        "group=core kind=Secret",
        Refused("name a Secret"),
    ),
    (
        "parentRefs",
        "group=gateway.networking.k8s.io kind=Gateway",
        Refused("name a Gateway"),
    ),
    (
        "backendRefs",
        "group=core kind=Service",
        Refused("name a Service"),
    ),
    ("backendRefs", "filters", Refused("move the filters to the rule")),
    ("HTTPRoute.spec.rules", "name", Unneeded),
    (
        "HTTPRoute.spec.rules",
        "backendRefs",
        Refused("a redirect has no backend"),
    ),
    (
        "HTTPRoute.spec.rules",
        "retry sessionPersistence",
        Ignored("the proxy chooses a task for each request"),
    ),
    ("rules.matches", "headers queryParams method", MAY_PROTECT),
    (
        "urlRewrite.path requestRedirect.path",
        "replaceFullPath replacePrefixMatch",
        Refused("a rewrite replaces a prefix, and a redirect the whole path"),
    ),
];

/// Reports the fields of the objects that were not read.
pub(super) fn report(objects: &[KubeObject<'_>], log: &FieldLog) {
    for object in objects {
        object.root.get("status").accept();
        walk(object.root, &format!(".{}", object.kind), log);
    }
}

fn walk(field: Field<'_>, path: &str, log: &FieldLog) {
    let Some(node) = field.node().filter(|node| node.scalar().is_none()) else {
        return;
    };
    let asked = log.asked_of(node);
    if asked.contains(&WHOLE) {
        return;
    }
    for item in node.items() {
        walk(field.with(item), path, log);
    }
    for entry in node.entries() {
        let inner = field.with(&entry.node);
        if asked.contains(&entry.key.as_str()) {
            walk(inner, &format!("{path}.{}", entry.key), log);
        } else if !inner.is_empty() {
            judge(inner, &entry.key, path, asked.clone());
        }
    }
}

fn judge(field: Field<'_>, key: &str, path: &str, mut known: Vec<&str>) {
    let is_end = |end| path.strip_suffix(end).is_some_and(|rest| rest.ends_with('.'));
    for (_, names, rule) in FIELDS
        .iter()
        .chain(NETWORK_FIELDS)
        .filter(|row| row.0.split(' ').any(is_end))
    {
        for name in names.split(' ') {
            let (name, default) = name.split_once('=').unwrap_or((name, ""));
            if name != key {
                known.push(name);
                continue;
            }
            let is_default = match default {
                "" => false,
                "true" | "false" => field.is_true() == (default == "true"),
                _ => field.or_empty() == default,
            };
            return match rule {
                Ignored(why) if !is_default => field.warn(&format!("ignored: {why}")),
                Refused(why) if !is_default => field.problem(&format!("is not supported: {why}")),
                Harmless if !is_default => field.harmless(key),
                Unneeded | Harmless | Ignored(_) | Refused(_) => {}
            };
        }
    }
    let hint =
        nearest(key, known.into_iter()).map_or(String::new(), |near| format!("; did you mean {near}?"));
    field.problem(&format!("there is no such field{hint}"));
}
