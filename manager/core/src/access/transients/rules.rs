//! The rules for writes into transient stacks and their parents. No role and no exception lifts them.

use std::collections::BTreeSet;

use model::access::{Grant, Rights, Role};
use model::compose_names::{CONTAINER_NAME_LABEL, ProjectContainer};
use model::object::{Object, Service};
use model::spec::{JOINED_LABEL, Mount, RouteTls, ServiceSpec, StackSpec, VolumeScope};

use super::{being_removed, is_named_after};
use crate::access::neighbours::owner_of;
use crate::admit::{Refusal, RefusalKind};
use crate::state::volumes::{maker, with_service_name};
use crate::state::{State, stack_of_service};
use crate::txn::{Action, Txn};

/// The rights with which a user deploys `stack`. The files of a child are a stranger's text, so they get no role outside it.
pub fn rights_inside(state: &State, rights: &Rights, stack: Option<&str>) -> Rights {
    if state.parent_of(stack).is_none() || !rights.has(Role::Deploy, stack) {
        return rights.clone();
    }
    Rights(vec![Grant {
        role: Role::Deploy,
        stack: stack.map(str::to_owned),
    }])
}

/// Whether production cannot get this name from the same files.
fn is_own_name(name: &str, stack: &str) -> bool {
    is_named_after(name, stack) || maker::has_prefix(name, stack)
}

/// Removes each `container_name` that a transient stack would share with production. The aliases stay, so its services find each other.
pub(in crate::access) fn drop_shared_names(state: &State, stack: Option<&str>, spec: &mut ServiceSpec) {
    // The name of a single command comes from its user.
    let Some(stack) = stack.filter(|name| state.transient(name).is_some() && spec.one_off_of().is_none())
    else {
        return;
    };
    spec.labels
        .retain(|key, name| !key.starts_with(CONTAINER_NAME_LABEL) || is_own_name(name, stack));
    for companion in &mut spec.task.companions {
        if let Some(names) = companion.container.labels.get_mut(JOINED_LABEL)
            && names
                .split(',')
                .next()
                .is_some_and(|first| first != companion.name && !is_own_name(first, stack))
        {
            *names = format!("{},{names}", companion.name);
        }
    }
}

/// The objects that a transaction writes into stacks, each with its stack.
fn written(txn: &Txn) -> impl Iterator<Item = (&Object, &str)> {
    txn.actions.iter().filter_map(|action| {
        let Action::Put(object) = action else { return None };
        Some((object, owner_of(object)?))
    })
}

/// Checks the writes into the stacks that a user sees. Their roles refuse the others.
pub(in crate::access) fn check(state: &State, txn: &Txn, rights: &Rights) -> Result<(), Refusal> {
    for (object, stack) in written(txn).filter(|(_, stack)| rights.has(Role::Read, Some(*stack))) {
        let own = state.transient(stack);
        if own.is_some_and(|own| own.ending.is_some()) && state.object(object.key()).is_none() {
            return Err(being_removed(stack));
        }
        if let Some((start, _)) = stack.split_once('_')
            && state.transient(start).is_some()
        {
            return Err(Refusal::invalid(format!(
                "the name {stack} is not available for a stack, because the names {start}_* end with stack {start}: choose another one"
            )));
        }
        let Object::Service(service) = object else {
            continue;
        };
        if let Some(own) = own {
            service
                .spec
                .task
                .mounts()
                .try_for_each(|mount| check_mount(service, stack, mount))?;
            if let Some(parent) = &own.parent {
                check_hosts(state, service, stack, parent)?;
            }
        } else if state.is_parent(stack) {
            return Err(Refusal::invalid(format!(
                "stack {stack} cannot have service {}, because it is the parent of the stacks {stack}-*, which share its grants and its policy: choose another name",
                service.spec.name
            )));
        }
    }
    Ok(())
}

/// The managers can delete only a volume that has the prefix of its stack, and a home.
fn check_mount(service: &Service, stack: &str, mount: &Mount) -> Result<(), Refusal> {
    let Some(name) = maker::declared(service, mount) else {
        return Ok(());
    };
    if !maker::has_prefix(&with_service_name(name, &service.spec.name), stack) {
        return Err(Refusal::new(
            RefusalKind::Policy,
            format!(
                "E_POLICY: service {}: stack {stack} may not mount the volume {name:.255}, which production or another stack may use: remove `name:`, or begin it with {stack}_. Only an external volume can be shared",
                service.spec.name
            ),
        ));
    }
    let why = match mount.disk_volume() {
        None => "it has a driver or options",
        Some(volume) if volume.scope == Some(VolumeScope::Node) => "it has the scope node",
        Some(volume) if volume.is_named_by_node_or_task() => "its name differs by node or task",
        Some(_) if service.spec.mode.is_global() => "a global service mounts it",
        Some(_) => return Ok(()),
    };
    Err(Refusal::invalid(format!(
        "service {}: volume {name} could not be deleted at the end of its stack, because {why}: change that, use a tmpfs, or declare the volume with `external: true`",
        service.spec.name
    )))
}

/// Children share the exceptions of their parent, so only their names keep their hosts apart.
fn check_hosts(state: &State, service: &Service, stack: &str, parent: &str) -> Result<(), Refusal> {
    for route in service.spec.effective_routes().iter() {
        let host = &route.host;
        let serves = |other: &Service| other.spec.effective_routes().iter().any(|own| own.host == *host);
        if state.service(service.id).is_some_and(|old| serves(old)) {
            continue;
        }
        let is_own = host.split('.').find(|label| is_named_after(label, parent)) == Some(stack)
            && host
                .split('.')
                .all(|label| label == stack || state.parent_of(Some(label)).is_none())
            && !state
                .services()
                .any(|other| stack_of_service(other) != Some(stack) && serves(other));
        if !is_own {
            return Err(Refusal::new(
                RefusalKind::Policy,
                format!(
                    "E_POLICY: service {}: stack {stack} may not serve {host}: a child of {parent} needs a host name that has its name as one part, and belongs to no other stack, such as {stack}.example.com",
                    service.spec.name
                ),
            ));
        }
    }
    Ok(())
}

/// The warnings about the files of a transient stack, before their specs are completed.
pub fn deploy_warnings(state: &State, stack: &StackSpec) -> BTreeSet<String> {
    let (name, mut all) = (&stack.namespace, BTreeSet::new());
    if state.transient(name).is_some() {
        let services = stack.services.iter().filter(|spec| spec.one_off_of().is_none());
        for own in services.flat_map(ProjectContainer::of_service) {
            if let Some(given) = own.given_name.filter(|given| !is_own_name(given, name)) {
                all.insert(format!("the container_name {given} holds only in the networks of stack {name}, because production may have it: in commands, write {name}-{}-1", own.key));
            }
        }
    }
    let Some(parent) = state.parent_of(Some(name)) else {
        return all;
    };
    for spec in &stack.services {
        if spec.task.mounts().any(Mount::has_protection) {
            all.insert(format!("the volumes of stack {name} get no backups and no standbys, because it is a child of {parent}"));
        }
        for route in spec.effective_routes().iter() {
            if route.tls == RouteTls::Auto
                && state.acme().is_some_and(|acme| acme.signs(&route.host))
                && let Some((_, domain)) = route.host.split_once('.')
                && state.certificate(&format!("*.{domain}")).is_none()
            {
                all.insert(format!(
                    "each child of {parent} orders its own certificate, which counts for the authority's limit of the domain: a certificate for *.{domain} avoids that"
                ));
            }
        }
    }
    all
}

/// The warning for a user who creates a single object in a transient stack, as `docker stack deploy` does.
pub fn creation_warning(state: &State, txn: &Txn) -> Option<String> {
    let mut objects = written(txn).filter(|(object, _)| object.stack().is_some() && !object.is_one_off());
    let (object, stack) = objects.find(|(_, stack)| state.transient(stack).is_some())?;
    Some(format!(
        "stack {stack} ends by itself, and then {} and the stack's volumes are deleted: see `rswarm stack ls`",
        object.name()
    ))
}
