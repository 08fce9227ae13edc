//! Tasks with several containers: what the golden cases do not show.

use deploy::export::{comparable, stack_file};
use model::spec::Reading;

use crate::FOLDER;
use crate::case::{Case, root};

fn case(name: &str) -> Case {
    Case::all_in(&root().join(name)).remove(0)
}

#[test]
fn the_long_form_and_the_export_give_the_same_service() {
    let case = case("companions");
    let read = |case: &Case| {
        let mut compose = case.load(Reading::Swarm, FOLDER).unwrap();
        (
            compose.to_yaml(),
            case.convert(&mut compose, Reading::Swarm, FOLDER).unwrap().stack,
        )
    };
    let (long, mut stack) = read(&case);
    // The exported file then names them as external.
    stack.secrets.clear();
    for text in [long, stack_file(&stack)] {
        let again = read(&case.with_text(&text)).1;
        assert_eq!(
            comparable(&again.services[0]),
            comparable(&stack.services[0]),
            "{text}"
        );
    }
}

#[test]
fn a_companion_has_its_own_build_and_volumes() {
    let case = case("companions");
    let mut compose = case.load(Reading::Compose, FOLDER).unwrap();
    let converted = case.convert(&mut compose, Reading::Compose, FOLDER).unwrap();
    let build = converted.images[0].companions[0].build.as_ref().unwrap();
    assert_eq!(build.inputs.context, "/src/tools");
    let paths = ["/cache".to_owned()];
    let mounts = &converted.image_mounts[0];
    assert!(mounts.companions[0].of(&paths).is_empty());
    assert_ne!(mounts.companions[1].of(&paths), mounts.of(&paths));
    let own = &compose.outline("st", &deploy::ChosenProfiles::default())[0];
    assert_eq!(own.volumes.len() + own.anonymous.names.len(), 1);
    assert!(compose.has_inline_secrets());
}

#[test]
fn a_sidecar_is_no_service_of_the_project() {
    let compose = case("sidecars").load(Reading::Compose, FOLDER).unwrap();
    assert_eq!(compose.service_names(), ["db", "user", "vpn"]);
    assert!(!compose.has_inline_secrets());
}

#[test]
fn a_sidecar_may_wait_until_the_joined_service_is_healthy() {
    let case = case("sidecars").with_text(
        "services:
  a: {image: x, network_mode: 'service:vpn', depends_on: [b]}
  b: {image: x, network_mode: 'service:vpn', depends_on: {vpn: {condition: service_healthy}}}
  c: {image: x, network_mode: 'service:vpn', depends_on: [vpn]}
  vpn: {image: x}
  web: {image: x, links: ['c:api', 'vpn:gate']}",
    );
    let mut compose = case.load(Reading::Compose, FOLDER).unwrap();
    let stack = case
        .convert(&mut compose, Reading::Compose, FOLDER)
        .unwrap()
        .stack;
    let roles = stack.services[0]
        .task
        .companions
        .iter()
        .map(|other| other.role.as_str());
    assert_eq!(Vec::from_iter(roles), ["late", "late", "sidecar"]);
    assert_eq!(stack.services[0].task.joined_services().count(), 3);
    let linked = &stack.services[0].task.companions[2];
    assert!(linked.is_joined_as("api") && !linked.is_joined_as("gate"));
}

#[test]
fn the_export_has_names_and_the_rules_for_slots() {
    let read = |text: &str| {
        let case = case("sidecars").with_text(text);
        let mut compose = case.load(Reading::Swarm, FOLDER).unwrap();
        case.convert(&mut compose, Reading::Swarm, FOLDER).unwrap().stack
    };
    for keys in [
        "namespace: shop, domainname: db.shop, names: [{name: db, mode: all, task_names: true}]",
        "names: [{name: dns, ports: [{name: dns, port: 53, target: 5353, protocol: udp}]}]",
        "deploy: {ordered: all, patient: true}",
        "deploy: {max_surge: 25%, max_unavailable: '1'}",
        "deploy: {mode: replicated-job, run_timeout: 1m, install_only: true}",
    ] {
        let stack = read(&format!("services: {{a: {{image: x, {keys}}}}}"));
        let again = read(&stack_file(&stack));
        assert_eq!(
            comparable(&again.services[0]),
            comparable(&stack.services[0]),
            "{keys}"
        );
    }
}
