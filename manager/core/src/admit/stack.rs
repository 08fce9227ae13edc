//! Deploys and removes stacks, completely or not at all.

use std::sync::Arc;

use ipnet::IpNet;
use model::Timestamp;
use model::ids::IdSource;
use model::object::{Key, Network, Object};
use model::spec::{Family, HOST_NETWORK, NetworkSpec, StackSpec, check_name};

use super::{
    Admitted, Refusal, RefusalKind, dependencies, network, owner, secrets_and_configs, service,
    user_of_object,
};
use crate::state::{Kind, Scratch, State};
use crate::txn::{StackChange, StackVerdict};

/// Maximum number of services in one stack. With this limit, the transaction that deploys a stack fits into one Raft
/// entry.
const SERVICES_MAX: usize = 500;

/// Deploys a stack: creates missing objects and changes existing ones. With `prune`, services that the stack does not
/// contain any more are removed.
///
/// # Errors
/// [`Refusal`] with the name of the first object that cannot be created or changed. Then nothing is deployed.
pub fn deploy_stack(
    state: &State,
    mut stack: StackSpec,
    prune: bool,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    check_name("stack", &stack.namespace)?;
    if stack.services.len() > SERVICES_MAX {
        return Err(Refusal::invalid(format!(
            "stack {} has more than {SERVICES_MAX} services",
            stack.namespace
        )));
    }
    let mut scratch = Scratch::new(state);
    let mut out = Out::default();
    externals(&scratch, &stack)?;
    claim_names(state, &mut stack)?;
    for spec in stack.networks {
        deploy_network(&mut scratch, spec, now, ids, &mut out)?;
    }
    for spec in stack.secrets {
        let name = spec.name.clone();
        let (key, verdict) = secrets_and_configs::deploy(&mut scratch, spec, now, ids)?;
        out.note(key, name, verdict);
    }
    for spec in stack.configs {
        let name = spec.name.clone();
        let (key, verdict) = secrets_and_configs::deploy(&mut scratch, spec, now, ids)?;
        out.note(key, name, verdict);
    }
    let names: Vec<String> = stack.services.iter().map(|s| s.name.clone()).collect();
    if prune {
        prune_services(&mut scratch, &stack.namespace, &names, &mut out);
    }
    for mut spec in stack.services {
        let name = spec.name.clone();
        if let Some(Key::Service(id)) = scratch.named(Kind::Service, &name) {
            let before = scratch.service(id).cloned();
            // A stack file does not know how often `service update --force` replaced the tasks.
            spec.task.force_update = before.as_ref().map_or(0, |s| s.spec.task.force_update);
            service::change(&mut scratch, id, spec, now, &mut out.warnings)?;
            let verdict = StackVerdict::of_existing(before == scratch.service(id).cloned());
            out.note(Key::Service(id), name, verdict);
        } else {
            let id = service::add(&mut scratch, spec, now, ids, &mut out.warnings)?;
            out.note(Key::Service(id), name, StackVerdict::Created);
        }
    }
    let services = (out.changes.iter()).filter_map(|c| {
        if let Key::Service(id) = c.key {
            Some(id)
        } else {
            None
        }
    });
    super::volume::check_agreement(&scratch, services.clone(), &mut out.warnings)?;
    dependencies::check(state, &scratch, services)?;
    Ok(out.finish(scratch))
}

/// Refuses the stack if one of its names is taken by an object that belongs to another stack, or to none.
fn claim_names(state: &State, stack: &mut StackSpec) -> Result<(), Refusal> {
    let services = (stack.services.iter_mut()).map(|s| (Kind::Service, &s.name, &mut s.labels));
    let networks = (stack.networks.iter_mut()).map(|s| (Kind::Network, &s.name, &mut s.labels));
    let secrets = (stack.secrets.iter_mut()).map(|s| (Kind::Secret, &s.name, &mut s.labels));
    let configs = (stack.configs.iter_mut()).map(|s| (Kind::Config, &s.name, &mut s.labels));
    let mut all = services.chain(networks).chain(secrets).chain(configs);
    all.try_for_each(|(kind, name, labels)| owner::claim(state, &stack.namespace, kind, name, labels))
}

#[derive(Default)]
struct Out {
    changes: Vec<StackChange>,
    warnings: Vec<String>,
}

impl Out {
    fn note(&mut self, key: Key, name: String, verdict: StackVerdict) {
        self.changes.push(StackChange { key, name, verdict });
    }

    fn finish(self, scratch: Scratch) -> Admitted {
        let keys = self.changes.iter().map(|c| c.key).collect();
        Admitted {
            txn: scratch.into_txn(),
            keys,
            warnings: self.warnings,
            changes: self.changes,
        }
    }
}

fn externals(state: &State, stack: &StackSpec) -> Result<(), Refusal> {
    let wanted = (stack.external_networks.iter().map(|n| (Kind::Network, n)))
        .chain(stack.external_secrets.iter().map(|n| (Kind::Secret, n)))
        .chain(stack.external_configs.iter().map(|n| (Kind::Config, n)));
    for (kind, name) in wanted {
        if kind == Kind::Network && name == HOST_NETWORK {
            continue;
        }
        if state.named(kind, name).is_none() {
            if let Some(refusal) = network::predefined(name).filter(|_| kind == Kind::Network) {
                return Err(refusal);
            }
            let kind = kind.as_str();
            return Err(Refusal::new(
                RefusalKind::NotFound,
                format!(
                    "{kind} \"{name}\" is declared as external, but does not exist: create it with `rswarm {kind} create` first"
                ),
            ));
        }
    }
    Ok(())
}

fn deploy_network(
    scratch: &mut Scratch,
    spec: NetworkSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
    out: &mut Out,
) -> Result<(), Refusal> {
    let name = spec.name.clone();
    let named = scratch.named(Kind::Network, &name);
    let Some((key, Object::Network(old))) = named.and_then(|k| Some((k, scratch.object(k)?))) else {
        let id = network::add(scratch, spec, now, ids)?;
        out.note(Key::Network(id), name, StackVerdict::Created);
        return Ok(());
    };
    let fixed = |s: &NetworkSpec| (s.internal, s.ipv6, s.options.clone(), s.attachable, s.ingress);
    // The network may have got more subnets since it was created.
    let subnets_differ = [Family::V4, Family::V6].into_iter().any(|family| {
        let of = |list: &[IpNet]| -> Vec<IpNet> {
            let those = list.iter().filter(|s| Family::of_subnet(s) == family);
            those.copied().collect()
        };
        !of(&old.subnets).starts_with(&of(&spec.subnets))
    });
    if subnets_differ || fixed(&spec) != fixed(&old.spec) {
        return Err(Refusal::new(
            RefusalKind::InUse,
            format!(
                "network {name} exists with other settings. Only its labels can change, and subnets can be added (rswarm network update --subnet-add): remove it and its services first, or give the new network another name"
            ),
        ));
    }
    // Only the labels may differ.
    let verdict = StackVerdict::of_existing(spec.labels == old.spec.labels);
    let spec = NetworkSpec {
        labels: spec.labels,
        ..old.spec.clone()
    };
    scratch.put(Object::Network(Arc::new(Network {
        spec,
        ..(*old).clone()
    })));
    out.note(key, name, verdict);
    Ok(())
}

fn prune_services(scratch: &mut Scratch, namespace: &str, keep: &[String], out: &mut Out) {
    let gone: Vec<_> = scratch
        .services()
        .filter(|s| owner::belongs(scratch, Key::Service(s.id), namespace) && !keep.contains(&s.spec.name))
        .map(|s| (s.id, s.spec.name.clone()))
        .collect();
    for (id, name) in gone {
        scratch.delete(Key::Service(id));
        out.note(Key::Service(id), name, StackVerdict::Removed);
    }
}

/// Removes all services, networks, secrets and configs of the given stacks.
///
/// # Errors
/// [`Refusal`] if a stack has no objects, or if a service outside the stack uses one of its objects.
pub fn remove_stacks(state: &State, namespaces: &[String]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut out = Out::default();
    for namespace in namespaces {
        let before = out.changes.len();
        // The users of objects come first, and networks last, as in the output of Docker.
        let mut kinds = Kind::ALL.to_vec();
        kinds.retain(|kind| kind.is_named());
        kinds.sort_by_key(|kind| *kind == Kind::Network);
        let all = kinds.into_iter().flat_map(|kind| state.objects_of(kind));
        for object in all.filter(|object| object.stack() == Some(namespace.as_str())) {
            scratch.delete(object.key());
            out.note(object.key(), object.name().to_owned(), StackVerdict::Removed);
        }
        if out.changes.len() == before {
            return Err(Refusal::new(
                RefusalKind::NotFound,
                format!("nothing found in stack {namespace}"),
            ));
        }
    }
    for change in &out.changes {
        if let Some((kind, _)) = change.key.parts()
            && kind != Kind::Service
            && let Some(user) = user_of_object(&scratch, change.key)
        {
            let user = format!("{user}, which is outside the stack");
            return Err(Refusal::in_use(kind, &change.name, &user));
        }
    }
    Ok(out.finish(scratch))
}
