//! Turns a pod into the task of a service: its containers, names and namespaces.

use super::field::Field;
use super::{PodContext, PodPort, StackDraft, Workload, container, variables, volumes};
use crate::convert::short_hash;
use crate::node::YamlNode;

/// Longest beginning of a host name that leaves room for the ID of a task.
const PREFIX_MAX: usize = 37;

/// Writes the pod into the service. Returns whether it writes to a claim.
pub(super) fn write<'a>(
    workload: &mut Workload<'a>,
    metadata: Field<'a>,
    draft: &mut StackDraft<'a>,
) -> bool {
    let (object, spec) = (workload.object, workload.pod);
    let name = object.name.replace('.', "-");
    let name = match object.kind {
        "Pod" => name,
        "StatefulSet" => name + "-{{.Task.Ordinal}}",
        _ => format!("{name:.PREFIX_MAX$}-{{{{.Task.ID}}}}"),
    };
    let (mut regular, inits) = (spec.get("containers").items(), spec.get("initContainers").items());
    if regular.is_empty() {
        spec.refuse("has no containers: add one below containers");
        workload.service.put("image", spec.at(), "missing");
        return false;
    }
    let chosen = metadata
        .get("annotations")
        .get("kubectl.kubernetes.io/default-container")
        .text();
    metadata.get("annotations").accept();
    let first = regular
        .iter()
        .position(|container| container.get("name").text() == chosen);
    regular[..=first.unwrap_or(0)].rotate_right(1);
    let containers = [&regular[..1], &inits, &regular[1..]].concat();
    let pod = PodContext {
        object,
        metadata,
        spec,
        name,
        namespace: draft.namespace,
        containers,
    };
    let mut writes_claim = false;
    for (i, &field) in pod.containers.iter().enumerate() {
        let mut out = container::read(field, spec);
        variables::write(field, &pod, draft, &mut out);
        writes_claim |= volumes::write(field, &pod, draft, &mut out);
        let name = field.get("name").required();
        if i == 0 {
            name.copy_to(&mut out, "main_container");
            workload.service.value = out.value;
        } else {
            let role = if i > inits.len() {
                "sidecar"
            } else if field.get("restartPolicy").text().is_some() {
                field.get("restartPolicy").word(&["Always"]);
                "early"
            } else {
                "init"
            };
            name.copy_to(&mut out, "name");
            out.put("role", field.at(), role);
            workload.service.push("companions", out);
        }
        ports(field, workload);
    }
    volumes::finish(&pod, draft, &mut workload.service);
    names(&pod, workload.subdomain, &mut workload.service);
    let out = &mut workload.service;
    for (key, value) in &workload.labels {
        out.put_pair("labels", metadata.at(), key, value);
    }
    let annotations = metadata
        .get("annotations")
        .node()
        .map_or(&[][..], YamlNode::entries);
    let mut pairs = Vec::from_iter(
        annotations
            .iter()
            .map(|e| format!("{}={}", e.key, e.node.scalar().unwrap_or_default())),
    );
    pairs.sort_unstable();
    // A Job or Pod of Kubernetes cannot be replaced that way.
    if !pairs.is_empty() && !["Job", "Pod"].contains(&object.kind) {
        out.put_pair(
            "labels",
            metadata.at(),
            model::spec::POD_ANNOTATIONS_LABEL,
            &short_hash(&pairs.join("\n")),
        );
    }
    spec.get("shareProcessNamespace")
        .flag_to(out, "share_processes", "true");
    let host_users = spec.get("hostUsers");
    if host_users.flag() == Some(false) {
        out.put("userns_mode", host_users.at(), "auto");
    }
    for sysctl in spec.get("securityContext").get("sysctls").items() {
        out.put_pair(
            "sysctls",
            sysctl.at(),
            sysctl.get("name").required().or_empty(),
            sysctl.get("value").or_empty(),
        );
    }
    writes_claim
}

fn ports<'a>(container: Field<'a>, workload: &mut Workload<'a>) {
    for port in container.get("ports").items() {
        let (name, protocol) = (
            port.get("name").or_empty(),
            port.get("protocol").word(&["TCP", "UDP", "SCTP"]),
        );
        let (published, address) = (port.get("hostPort").port(), port.get("hostIP"));
        let Some(number) = port.get("containerPort").required().port() else {
            continue;
        };
        workload.ports.push(PodPort {
            name,
            number,
            protocol,
        });
        if let Some(published) = published.filter(|_| !workload.pod.get("hostNetwork").is_true()) {
            let mut out = YamlNode::of(
                port.at(),
                &[
                    ("mode", "host"),
                    ("target", &number.to_string()),
                    ("published", &published.to_string()),
                    ("protocol", &protocol.to_lowercase()),
                ],
            );
            address.copy_to(&mut out, "host_ip");
            workload.service.push("ports", out);
        }
    }
}

fn names(pod: &PodContext<'_>, subdomain: Option<&str>, out: &mut YamlNode) {
    let (spec, at) = (pod.spec, pod.spec.at());
    let (domain, policy) = (
        format!("{}.svc.cluster.local", pod.namespace),
        spec.get("dnsPolicy"),
    );
    let word = policy.word(&["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"]);
    let hostname = spec
        .get("hostname")
        .text()
        .filter(|_| pod.object.kind != "StatefulSet");
    if spec.get("hostNetwork").is_true() {
        out.put("network_mode", at, "host");
        out.put("hostname", at, "{{.Node.Hostname}}");
        if word == "ClusterFirstWithHostNet" {
            policy.warn("ignored: a task in the network of its node does not find the names of the stack");
        }
    } else {
        out.put("namespace", at, pod.namespace);
        out.put("hostname", at, hostname.unwrap_or(&pod.name));
        if let Some(subdomain) = subdomain {
            out.put("domainname", at, &format!("{subdomain}.{domain}"));
        }
        if word.starts_with("ClusterFirst") {
            for search in [&domain, "svc.cluster.local", "cluster.local"] {
                out.push_text("dns_search", at, search);
            }
        }
    }
    let dns = spec.get("dnsConfig");
    dns.get("nameservers").texts_to(out, "dns");
    dns.get("searches").texts_to(out, "dns_search");
    for option in dns.get("options").items() {
        let parts = [
            option.get("name").required().or_empty(),
            option.get("value").or_empty(),
        ];
        out.push_text("dns_opt", option.at(), parts.join(":").trim_end_matches(':'));
    }
    for alias in spec.get("hostAliases").items() {
        let address = alias.get("ip").required().or_empty();
        for name in alias.get("hostnames").texts() {
            out.push_text("extra_hosts", alias.at(), &format!("{name}:{address}"));
        }
    }
}
