//! Tests of `admit::moved_names`.

use manager_core::admit::moved_names::{GAP, has_name};
use manager_core::admit::{Refusal, deploy_stack, rollback_stack};
use model::object::Endpoint;
use model::spec::{DiscoveryName, NameMode, NetworkSpec, PortSpec, Protocol, PublishMode, StackSpec};

use crate::orchestrate::tests::{Sim, joined, spec};

/// Each service comes with its names, one letter each. `f` and `g` have one fixed port. A capital is the name of a slot.
/// Returns the warnings.
fn deploy(sim: &mut Sim, services: &[(&str, &str)], prune: bool) -> Result<String, Refusal> {
    let mut stack = StackSpec {
        namespace: "s".into(),
        ..StackSpec::default()
    };
    stack.networks.push(NetworkSpec {
        name: "s_net".into(),
        driver: "overlay".into(),
        ..NetworkSpec::default()
    });
    for (key, names) in services {
        let mut service = spec(if key.starts_with("slow") { "unready" } else { "a" }, 1);
        service.name = format!("s_{key}");
        service.task.networks = vec![joined("s_net")];
        for name in names.chars() {
            service.discovery.names.push(DiscoveryName {
                name: name.to_ascii_lowercase().into(),
                mode: if name.is_uppercase() {
                    NameMode::All
                } else {
                    NameMode::Virtual
                },
                slot: name.is_uppercase().into(),
                own_address: name.is_uppercase(),
                ..DiscoveryName::default()
            });
            if name.is_uppercase() {
                continue;
            }
            service.endpoint.ports.push(PortSpec {
                name: name.into(),
                protocol: Protocol::Tcp,
                target: 80,
                published: if "fg".contains(name) { 30_081 } else { 0 },
                mode: PublishMode::Ingress,
                host_ip: String::new(),
                proxy: false,
            });
        }
        stack.services.push(service);
    }
    let made = deploy_stack(&sim.state, stack, prune, sim.now, &mut sim.ids)?;
    let warnings = made.warnings.join("\n");
    sim.admit(Ok(made));
    sim.run(10);
    sim.state.check().unwrap();
    Ok(warnings)
}

fn behind(sim: &Sim, name: &str) -> Endpoint {
    let service = sim.state.services().find(|s| has_name(&s.spec, name));
    let mut endpoint = service.unwrap().endpoint.clone();
    endpoint.ports.retain(|port| port.name == name);
    endpoint
}

#[test]
fn address_and_port_follow_a_switch_a_swap_a_rename_and_their_rollbacks() {
    for (name, other) in [("f", ""), ("f", "x"), ("w", ""), ("w", "x")] {
        let mut sim = Sim::new(1);
        deploy(&mut sim, &[("a", name), ("b", other)], true).unwrap();
        let first = behind(&sim, name);
        for heir in ["b", "c"] {
            let warnings = deploy(&mut sim, &[("a", other), (heir, name)], true).unwrap();
            assert!(!warnings.contains("until a task is ready"), "{warnings}");
            assert_eq!(behind(&sim, name), first);
            let back = rollback_stack(&sim.state, "s", None, sim.now, &mut sim.ids);
            sim.admit(back);
            assert_eq!(behind(&sim, name), first);
        }
        let renamed = [("d", name), ("b", other)];
        let refusal = deploy(&mut sim, &renamed, false).unwrap_err();
        assert!(refusal.to_string().contains("--prune"));
        deploy(&mut sim, &renamed, true).unwrap();
        assert_eq!(behind(&sim, name), first);
    }
}

#[test]
fn the_name_of_a_slot_holds_an_address_of_its_own() {
    let mut sim = Sim::new(1);
    deploy(&mut sim, &[("a", "wxYZ")], true).unwrap();
    let first = behind(&sim, "w").name_vips;
    let warnings = deploy(&mut sim, &[("a", "wXZ")], true).unwrap();
    assert!(warnings.contains("name x gets another address") && !warnings.contains("name z"));
    assert_eq!(behind(&sim, "w").name_vips[1], first[1]);
    let is_held = first
        .iter()
        .map(|vip| sim.state.address_in_use(vip.network, vip.ip));
    assert_eq!(Vec::from_iter(is_held), [false, true]);
}

#[test]
fn a_shared_address_stays_and_a_new_name_gets_no_old_number() {
    let mut sim = Sim::new(1);
    deploy(&mut sim, &[("a", "wxy")], true).unwrap();
    let [w, x, y] = ["w", "x", "y"].map(|name| behind(&sim, name));
    let warnings = deploy(&mut sim, &[("a", "x"), ("b", "wz")], true).unwrap();
    assert!(warnings.contains("another address"));
    assert_eq!((behind(&sim, "w").ports, behind(&sim, "x")), (w.ports, x));
    assert!(behind(&sim, "z").ports[0].published > y.ports[0].published);
}

#[test]
fn a_port_that_moves_is_handed_over_or_warned_of() {
    for (services, is_handed_over) in [
        (&[("a", ""), ("slow", "f")][..], true),
        (&[("a", ""), ("slow", "g")][..], false),
        (&[("slow", "g")][..], false),
    ] {
        let mut sim = Sim::new(1);
        deploy(&mut sim, &[("a", "f")], true).unwrap();
        let warnings = deploy(&mut sim, services, true).unwrap();
        let open = sim.state.services().flat_map(|s| s.open_handovers()).count();
        assert_eq!(open, usize::from(is_handed_over), "{services:?}");
        assert_eq!(warnings.contains(GAP), !is_handed_over, "{services:?}");
    }
}

#[test]
fn a_renamed_service_runs_on_for_its_ports_until_the_new_one_is_ready() {
    let mut sim = Sim::new(1);
    deploy(&mut sim, &[("a", "f")], true).unwrap();
    for (heir, wanted) in [("slow", "s_a"), ("slower", "s_a"), ("b", "s_b")] {
        let warnings = deploy(&mut sim, &[(heir, "f")], true).unwrap();
        assert!(!warnings.contains("refuse connections"), "{warnings}");
        let ready = sim.state.tasks().filter(|task| task.is_live() && task.is_ready());
        assert_eq!(
            String::from_iter(ready.map(|task| task.service_name.as_str())),
            wanted
        );
    }
}
