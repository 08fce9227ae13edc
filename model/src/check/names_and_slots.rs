//! Checks the names of a service inside its stack, and the rules for its slots.

use super::{Problems, SpecPart};
use crate::spec::{
    DiscoveryName, DiscoveryPort, EndpointMode, NAME_MAX, NameMode, Protocol, STACK_LABEL, ServiceMode,
    ServiceSpec, SlotRules, UpdateOrder, check_name,
};

/// Maximum number of names of a service. Nodes keep four forms of each, and may keep them for each task.
const NAMES_MAX: usize = 32;
/// Maximum number of ports of a name. Each may have SRV records for all tasks.
const PORTS_MAX: usize = 64;
/// Maximum number of stacks that a service reaches, or admits. Each reached one costs each task an interface.
const STACKS_MAX: usize = 32;

pub(super) fn check(spec: &ServiceSpec, out: &mut Problems<'_>) {
    slots(spec, out);
    let most = crate::object::Listening::PORTS_MAX;
    if spec.exposed_ports.len() > most || spec.exposed_ports.contains(&0) {
        let why = format!("expose: use at most {most} ports, each from 1 to 65535");
        out.add(SpecPart::Names, why);
    }
    out.note(
        SpecPart::Reach,
        stacks(spec, "reach", &spec.discovery.reach, None),
    );
    let allowed = &spec.discovery.allow_stacks;
    out.note(
        SpecPart::AllowStacks,
        stacks(spec, "allow_stacks", allowed, Some(crate::spec::ANY_STACK)),
    );
    let (namespace, names) = (&spec.discovery.namespace, &spec.discovery.names);
    if !namespace.is_empty() {
        out.note(SpecPart::Namespace, label("namespace", namespace));
    }
    if names.len() > NAMES_MAX || names.iter().any(|name| name.ports.len() > PORTS_MAX) {
        let why = format!("names: use at most {NAMES_MAX} names, with at most {PORTS_MAX} ports each");
        return out.add(SpecPart::Names, why);
    }
    for one in names {
        out.note_entry(SpecPart::Names, &one.name, name(spec, one));
    }
}

fn stacks(spec: &ServiceSpec, key: &str, names: &[String], wildcard: Option<&str>) -> Result<(), String> {
    if names.len() > STACKS_MAX {
        return Err(format!("{key}: name at most {STACKS_MAX} stacks"));
    }
    if let Some(own) = spec.labels.get(STACK_LABEL).filter(|own| names.contains(own)) {
        return Err(format!(
            "{key}: {own} is the stack of this service: name only other stacks"
        ));
    }
    let mut plain = names.iter().filter(|name| Some(name.as_str()) != wildcard);
    let checked = plain.try_for_each(|name| check_name("stack", name));
    checked.map_err(|error| format!("{key}: {error}"))
}

fn label(kind: &str, text: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if (1..=NAME_MAX).contains(&text.len()) && text.chars().all(is_allowed) && text.trim_matches('-') == text
    {
        return Ok(());
    }
    Err(format!(
        "\"{text:.80}\" cannot be a {kind}: use 1 to {NAME_MAX} of a-z, 0-9 and \"-\", with a letter or digit first and last"
    ))
}

fn name(spec: &ServiceSpec, one: &DiscoveryName) -> Result<(), String> {
    label("name", &one.name)?;
    let refuse = |why: &str| Err(format!("name {}: {why}", one.name));
    let is_virtual = one.mode == NameMode::Virtual;
    if spec
        .discovery
        .names
        .iter()
        .filter(|other| other.name == one.name)
        .count()
        > 1
    {
        return refuse("it is listed twice: remove one entry");
    }
    if is_virtual && spec.endpoint.mode == EndpointMode::DnsRr {
        return refuse("the endpoint mode dnsrr has no virtual address: use the mode ready or all");
    }
    if one.slot != 0 && (is_virtual || !matches!(spec.mode, ServiceMode::Replicated { .. })) {
        return refuse("a slot needs a replicated service, and the mode ready or all");
    }
    if one.own_address && (one.slot == 0 || one.task_names) {
        return refuse("own_address needs a slot, and has no task_names");
    }
    if is_virtual && one.task_names {
        return refuse("a virtual address has no task_names: use the mode ready or all");
    }
    for port in &one.ports {
        if !port.name.is_empty() {
            label("name of a port", &port.name)?;
        }
        if port.port == 0 || port.target == 0 || port.protocol == Protocol::Sctp {
            return refuse("give each entry of ports a TCP or UDP port from 1 to 65535");
        }
        if one.own_address && port.port != port.target {
            return refuse(&format!(
                "port {} leads to {}, but the address of one slot maps no ports: use the same number for both",
                port.port, port.target
            ));
        }
        let clashes = |other: &&DiscoveryPort| {
            is_virtual
                && (other.protocol, other.port) == (port.protocol, port.port)
                && other.target != port.target
        };
        if let Some(other) = spec.discovery.virtual_ports().find(clashes) {
            return refuse(&format!(
                "port {} leads to {} and to {}, but the service has one virtual address: change one of the ports",
                port.port, port.target, other.target
            ));
        }
    }
    Ok(())
}

fn slots(spec: &ServiceSpec, out: &mut Problems<'_>) {
    let rules = &spec.slots;
    for (key, amount) in [
        ("max_surge", &rules.max_surge),
        ("max_unavailable", &rules.max_unavailable),
    ] {
        if SlotRules::hundredths(amount, 1).is_none() {
            let why = format!(
                "{key} \"{amount:.20}\" is not valid: write a number of tasks, or a share such as 25%"
            );
            out.add_entry(SpecPart::Slots, key, why);
        }
    }
    let starts_first =
        rules.surge(1) > 0 || [spec.update.order, spec.rollback.order].contains(&UpdateOrder::StartFirst);
    let of_job = SlotRules {
        run_timeout: rules.run_timeout,
        ..SlotRules::default()
    };
    let why = if !spec.mode.is_job() && !rules.run_timeout.is_zero() {
        "only a job has runs: remove run_timeout"
    } else if spec.mode.is_job() && *rules != of_job {
        "a job has no rollouts: remove ordered, patient, max_surge and max_unavailable"
    } else if rules.is_ordered() && spec.mode == ServiceMode::Global {
        "the slots of a global service have no numbers: remove ordered"
    } else if rules.is_ordered() && starts_first {
        "an ordered slot runs one task at a time: remove max_surge and the order start-first"
    } else {
        return;
    };
    out.add_entry(SpecPart::Slots, "ordered", why);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::SlotOrder;

    #[test]
    fn contradictions_are_refused() {
        type Change = fn(&mut ServiceSpec);
        let rows: [(Change, &str); 17] = [
            (|s| s.discovery.reach = vec!["a".into(); STACKS_MAX], ""),
            (
                |s| s.discovery.reach = vec!["a".into(); STACKS_MAX + 1],
                "at most 32",
            ),
            (
                |s| s.discovery.allow_stacks = vec!["a b".into()],
                "allow_stacks: ",
            ),
            (
                |s| {
                    s.labels.insert(STACK_LABEL.into(), "a".into());
                    s.discovery.reach = vec!["a".into()];
                },
                "only other stacks",
            ),
            (|s| s.exposed_ports = (1..=64).collect(), ""),
            (|s| s.exposed_ports = (1..=65).collect(), "expose: use at most"),
            (|s| s.discovery.names[0].slot = 1, "a slot needs"),
            (|s| s.discovery.names[0].own_address = true, "needs a slot"),
            (
                |s| {
                    s.mode = ServiceMode::Replicated { replicas: 1 };
                    let name = &mut s.discovery.names[0];
                    (name.mode, name.slot, name.own_address) = (NameMode::All, 1, true);
                },
                "maps no ports",
            ),
            (|_| {}, ""),
            (|s| s.discovery.namespace = "a.b".into(), "cannot be a namespace"),
            (|s| s.discovery.names[1].name = "web".into(), "twice"),
            (
                |s| s.discovery.names[1].ports[0].target = 81,
                "leads to 8080 and to 81",
            ),
            (|s| s.endpoint.mode = EndpointMode::DnsRr, "no virtual address"),
            (|s| s.slots.max_unavailable = "%".into(), "not valid"),
            (|s| s.slots.max_surge = "1%".into(), "one task at a time"),
            (|s| s.mode = ServiceMode::Global, "no numbers"),
        ];
        let named = |name: &str| DiscoveryName {
            name: name.into(),
            ports: vec![DiscoveryPort {
                port: 80,
                target: 8080,
                ..DiscoveryPort::default()
            }],
            ..DiscoveryName::default()
        };
        for (change, want) in rows {
            let mut spec = ServiceSpec::default();
            spec.slots.ordered = SlotOrder::All;
            spec.discovery.names = vec![named("web"), named("www")];
            change(&mut spec);
            let mut out = Problems::of("service", "web");
            check(&spec, &mut out);
            let got = out.all.first().map_or("", |problem| &problem.message);
            assert!(
                got.contains(want) && got.is_empty() == want.is_empty(),
                "{want}: {got}"
            );
        }
    }
}
