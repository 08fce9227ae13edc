//! Turns Services into names, mapped ports and published ports.

use model::spec::{CLUSTER_DOMAIN, ROUTE_PORTS};

use super::field::Field;
use super::{KubeObject, StackDraft, Workload, annotations, selector};
use crate::node::{YamlNode, YamlValue};

/// A load balancer has an address of its own, but a node needs this port for its operators.
const SSH_PORT: u16 = 22;

/// A Service whose selector is resolved.
pub(super) struct KubeService<'a> {
    pub object: KubeObject<'a>,
    pub ports: Vec<KubeServicePort<'a>>,
    /// The `mode` of its name.
    mode: &'static str,
    /// The number of the only member of a StatefulSet that it selects.
    member: Option<u16>,
    /// The indexes of the workloads behind its name.
    workloads: Vec<usize>,
}

/// An entry of `ports` of a Service.
pub(super) struct KubeServicePort<'a> {
    pub field: Field<'a>,
    pub name: &'a str,
    pub number: u16,
    /// `TCP` or `UDP`.
    pub protocol: &'static str,
    /// The index of each workload that has the port, and the port of its container.
    pub targets: Vec<(usize, u16)>,
    /// Whether the Service selects one member of a StatefulSet.
    is_of_member: bool,
}

impl KubeServicePort<'_> {
    /// The one workload that gets a route or a published port, and the port of its container.
    pub(super) fn only_target(
        &self,
        user: Field<'_>,
        may_wait: bool,
        draft: &StackDraft<'_>,
    ) -> Option<(usize, u16)> {
        match self.targets[..] {
            _ if self.is_of_member => user.problem(
                "the Service selects one member of a StatefulSet, but a route or published port leads to all: use it only inside the stack, with the type ClusterIP",
            ),
            [one] => return Some(one),
            [] => draft.lacks_target((user, may_wait), "no pod is behind this port", "correct the selector or the targetPort of the Service"),
            [(first, _), (second, _), ..] => user.problem(&format!(
                "the Service selects {} and {}, but a route or published port leads to one workload: add a label to its selector, or give all files of the stack and add --prune if one replaces the other",
                draft.workloads[first].key, draft.workloads[second].key
            )),
        }
        None
    }
}

/// Writes the names and published ports, and returns the Services that routes can use.
pub(super) fn add<'a>(draft: &mut StackDraft<'a>) -> Vec<KubeService<'a>> {
    let (mut all, mut aliases, mut taken) = (Vec::new(), Vec::new(), Vec::new());
    for object in draft.all("Service") {
        let kind = object
            .spec()
            .get("type")
            .word(&["ClusterIP", "NodePort", "LoadBalancer", "ExternalName"]);
        if kind == "ExternalName" {
            aliases.push(object);
            continue;
        }
        let service = resolve(object, draft);
        write_name(object, &service, draft);
        publish(&service, kind, &mut taken, draft);
        all.push(service);
    }
    let domain = format!(".{}.svc.{CLUSTER_DOMAIN}", draft.namespace);
    for object in aliases {
        // Kubernetes uses neither for this type.
        object.spec().get("ports").accept();
        object.spec().get("selector").accept();
        let target = object.spec().get("externalName");
        let name = target.or_empty().trim_end_matches('.').strip_suffix(&domain);
        match all.iter().find(|service| Some(service.object.name) == name) {
            Some(service) => write_name(object, service, draft),
            None => {
                let usual = format!(
                    "give the outside name to the application, and add --skip Service/{}",
                    object.name
                );
                let advice = if name.is_some() {
                    draft.advice_for_missing(&usual)
                } else {
                    &usual
                };
                target.problem(&format!("a name leads only to tasks of the stack: {advice}"));
            }
        }
    }
    all
}

fn resolve<'a>(object: KubeObject<'a>, draft: &StackDraft<'a>) -> KubeService<'a> {
    let all = &draft.workloads;
    let field = object.spec().get("selector");
    let labels = field.pairs();
    let member = labels.iter().copied().find_map(selector::ordinal);
    let mode = name_mode(object, member.is_some());
    let is_valid = labels
        .iter()
        .all(|label| selector::ordinal(*label).is_some() || selector::check_label(field, label.0));
    let fits = |i: &usize| {
        !labels.is_empty()
            && labels
                .iter()
                .all(|label| selector::has_label(&all[*i], member, *label))
    };
    let mut workloads = Vec::from_iter((0..all.len()).filter(fits));
    // Charts give their jobs the labels of the application. The address of a job that has ended would refuse clients.
    if workloads.iter().any(|i| !all[*i].runs_to_end()) {
        workloads.retain(|i| !all[*i].runs_to_end());
    }
    let ports = object.spec().get("ports").items();
    let ports = Vec::from_iter(
        ports
            .into_iter()
            .filter_map(|port| read_port(port, &workloads, member.is_some(), all)),
    );
    let serving = Vec::from_iter(ports.iter().flat_map(|port| &port.targets).map(|target| target.0));
    if mode == "virtual" && !serving.is_empty() {
        workloads.retain(|i| serving.contains(i));
    }
    if workloads.is_empty() && is_valid && member.is_some() {
        let usual = format!("correct the labels, or add --skip Service/{}", object.name);
        let advice = draft.advice_for_missing(&usual);
        field.problem(&format!(
            "selects no member of a StatefulSet of the manifests: {advice}"
        ));
    } else if workloads.is_empty() && is_valid {
        field.warn("selects no pod of the manifests, so the name of the Service is not found");
    } else if mode == "virtual" && workloads.len() > 1 {
        field.warn("selects several workloads: the name has one address for each, and the client chooses");
    }
    KubeService {
        object,
        ports,
        mode,
        member,
        workloads,
    }
}

/// The mode of a name that does not use the virtual address of its workload.
fn task_mode(object: KubeObject<'_>) -> &'static str {
    if object.spec().get("publishNotReadyAddresses").is_true() {
        "all"
    } else {
        "ready"
    }
}

fn name_mode(object: KubeObject<'_>, is_of_member: bool) -> &'static str {
    let spec = object.spec();
    let (address, unready) = (spec.get("clusterIP"), spec.get("publishNotReadyAddresses"));
    let first = address.text().or(spec.get("clusterIPs").texts().first().copied());
    if first == Some("None") {
        return task_mode(object);
    }
    if first.is_some() {
        address.warn("ignored: the cluster chooses the address");
    }
    if unready.is_true() && !is_of_member {
        unready.warn(
            "ignored: a virtual address leads only to ready tasks. With clusterIP: None, the name gives all",
        );
    }
    "virtual"
}

fn read_port<'a>(
    field: Field<'a>,
    workloads: &[usize],
    is_of_member: bool,
    all: &[Workload<'a>],
) -> Option<KubeServicePort<'a>> {
    let (name, protocol) = (
        field.get("name").or_empty(),
        field.get("protocol").word(&["TCP", "UDP"]),
    );
    let (port, target) = (field.get("port").required(), field.get("targetPort"));
    if port.text() == Some("0") {
        port.problem("must be a port from 1 to 65535");
    }
    let number = port.port()?;
    let named = target.text().filter(|text| text.contains(char::is_alphabetic));
    let fixed = named.is_none().then(|| target.port().unwrap_or(number));
    let targets = Vec::from_iter(workloads.iter().filter_map(|&i| {
        let own = all[i]
            .ports
            .iter()
            .find(|own| Some(own.name) == named && own.protocol == protocol);
        Some((i, fixed.or(own.map(|own| own.number))?))
    }));
    if targets.is_empty() && !workloads.is_empty() {
        target.warn("left out: no selected container has a port with this name and protocol");
    }
    Some(KubeServicePort {
        field,
        name,
        number,
        protocol,
        targets,
        is_of_member,
    })
}

/// Gives the name of `object` to the workloads of `service`.
fn write_name(object: KubeObject<'_>, service: &KubeService<'_>, draft: &mut StackDraft<'_>) {
    for &i in &service.workloads {
        let (workload, at) = (&mut draft.workloads[i], object.root.at());
        if workload.is_in_host_network() {
            object.root.warn(&format!(
                "gives {} no name and no port, because it has hostNetwork: use the address of its node",
                workload.key
            ));
            continue;
        }
        let mut name = YamlNode::of(at, &[("name", object.name), ("mode", service.mode)]);
        if service.mode != "virtual" && workload.subdomain == Some(object.name) {
            name.put("task_names", at, "true");
        }
        if let Some(member) = service.member {
            name.put("slot", at, &(u32::from(member) + 1).to_string());
            if service.mode == "virtual" {
                name.put("mode", at, task_mode(service.object));
                name.put("own_address", at, "true");
            }
        }
        for port in &service.ports {
            if let Some((_, target)) = port.targets.iter().find(|target| target.0 == i) {
                let mut out = port_node(port, *target);
                out.put("port", out.at, &port.number.to_string());
                port.field.get("name").copy_to(&mut out, "name");
                name.push("ports", out);
            }
        }
        workload.service.push("names", name);
    }
}

fn port_node(port: &KubeServicePort<'_>, target: u16) -> YamlNode {
    YamlNode::of(
        port.field.at(),
        &[
            ("target", &target.to_string()),
            ("protocol", &port.protocol.to_lowercase()),
        ],
    )
}

/// `taken` has the ports of the earlier load balancers.
fn publish(
    service: &KubeService<'_>,
    kind: &str,
    taken: &mut Vec<(u16, &'static str)>,
    draft: &mut StackDraft<'_>,
) {
    let addresses = service.object.spec().get("externalIPs").texts();
    if kind == "LoadBalancer" {
        check_balancer(service.object);
    }
    for port in service.ports.iter().filter(|port| !port.targets.is_empty()) {
        let (node_port, own) = (port.field.get("nodePort"), (port.number, port.protocol));
        let is_of_node =
            port.protocol == "TCP" && (port.number == SSH_PORT || ROUTE_PORTS.contains(&port.number));
        let mut wanted = Vec::from_iter(
            addresses
                .iter()
                .map(|address| (Some(port.number), Some(*address))),
        );
        match (kind, node_port.port()) {
            ("ClusterIP", None) => {}
            ("ClusterIP", Some(_)) => node_port.problem("needs the type NodePort or LoadBalancer"),
            ("NodePort", number) => wanted.push((number, None)),
            (_, number) if is_of_node || taken.contains(&own) => {
                let owner = if is_of_node {
                    "the nodes need"
                } else {
                    "another Service has"
                };
                let instead = number.map_or("a free port, which `rswarm service ls` shows".into(), |n| {
                    format!("port {n}")
                });
                port.field.warn(&format!(
                    "{owner} port {}, so this one is published at {instead}",
                    port.number
                ));
                wanted.push((number, None));
            }
            (_, number) => {
                taken.push(own);
                // This includes the external addresses.
                wanted = vec![(Some(port.number), None)];
                wanted.extend(number.map(|_| (number, None)));
            }
        }
        let Some((i, target)) = wanted
            .first()
            .and_then(|_| port.only_target(port.field, true, draft))
        else {
            continue;
        };
        if draft.workloads[i].is_in_host_network() {
            continue;
        }
        for (number, address) in wanted {
            let mut out = port_node(port, target);
            if let Some(number) = number {
                out.put("published", out.at, &number.to_string());
            } else {
                // The chosen number stays with this name, also in another workload.
                out.put(
                    "name",
                    out.at,
                    &format!("{}-{}", service.object.name, port.number),
                );
            }
            if let Some(address) = address {
                out.put("host_ip", out.at, address);
            }
            // A port of all nodes includes the same `hostPort`.
            let service = &mut draft.workloads[i].service;
            let is_same = |own: &YamlNode| {
                ["published", "target", "protocol", "host_ip"]
                    .iter()
                    .all(|key| own.text_of(key) == out.text_of(key))
            };
            if let YamlValue::List(ports) = &mut service.child("ports", out.at).value {
                ports.retain(|own| own.get("mode").is_none() || !is_same(own));
            }
            service.push("ports", out);
        }
    }
}

/// Refuses the settings that keep clients from a load balancer.
fn check_balancer(object: KubeObject<'_>) {
    let (ranges, class) = (
        object.spec().get("loadBalancerSourceRanges"),
        object.spec().get("loadBalancerClass"),
    );
    let subnets = ranges.texts();
    if !subnets.is_empty() && !subnets.contains(&"0.0.0.0/0") {
        ranges.problem("is not supported, and every client would reach the port: use an Ingress with a source range, or move the rule to a firewall");
    }
    annotations::check_class(class);
    annotations::check_all(object);
}
