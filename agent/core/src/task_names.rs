//! DNS names that mean other addresses for one task than for the other tasks in its networks.
//!
//! A task finds the services of its own stack first, because several stacks in a shared network may each have a service
//! `app`. If a service has only one task, this task finds its own address under the name of the service, because
//! programs listen at the address of their own name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::assignment::{AssignmentSet, ServiceEndpoints};
use model::object::Task;
use model::{NetworkId, ServiceId};

/// A DNS name of a service: the number of the network, the name, and its addresses.
pub(crate) type ServiceName = (u32, String, Vec<IpAddr>);

/// Number of a network and DNS name → addresses.
type NetworkNames = BTreeMap<(u32, String), Vec<IpAddr>>;

/// DNS name → the addresses that one task gets.
type OwnNames = BTreeMap<String, Vec<IpAddr>>;

/// Stack and number of a network → the names of that stack which have other addresses in the whole network than in the stack.
type SharedNames<'a> = BTreeMap<(&'a str, u32), Vec<String>>;

/// Maximum number of tasks of a service that have names such as `db.1` for each alias. If another stack has them too, every task of the
/// stack on this host gets its own copy.
const ALIASED_TASKS_MAX: usize = 16;

/// The names of single tasks under an alias of their service: `db.1` for the task `shop_db.1`. `network` contains the ID and the
/// number of the network.
pub(crate) fn tasks_by_alias(
    service: &ServiceEndpoints,
    alias: &str,
    network: (NetworkId, u32),
) -> Vec<ServiceName> {
    if alias.eq_ignore_ascii_case(&service.name) || service.tasks().count() > ALIASED_TASKS_MAX {
        return Vec::new();
    }
    let named = service.tasks().filter_map(|task| {
        let (_, slot) = task.name.rsplit_once('.')?;
        let here = task.addresses.iter().filter(|(id, _)| *id == network.0);
        let addresses: Vec<IpAddr> = here.map(|(_, address)| *address).collect();
        (!addresses.is_empty()).then(|| (network.1, format!("{alias}.{slot}"), addresses))
    });
    named.collect()
}

/// DNS names that mean other addresses for some tasks of this host than for the other tasks.
#[derive(Default)]
pub(crate) struct TaskNames<'a> {
    /// Stack → names of its services.
    stacks: BTreeMap<&'a str, NetworkNames>,
    /// Number of a network → the stacks that have a task of this host in it.
    users: BTreeMap<u32, BTreeSet<&'a str>>,
    /// The only names that can be contested. The first task finds them.
    shared: Option<SharedNames<'a>>,
    /// Stack and networks → the result of [`contested`], which all tasks with these share.
    contested: BTreeMap<(&'a str, Vec<u32>), OwnNames>,
    /// Service with only one task → names of this service.
    alone: BTreeMap<ServiceId, Vec<ServiceName>>,
}

impl<'a> TaskNames<'a> {
    /// Prepares an empty list of names for each stack and each single-task service that has a task on this host.
    /// `tasks` are the tasks of this host.
    pub(crate) fn of<'t>(set: &'a AssignmentSet, tasks: impl Iterator<Item = &'t Task>) -> Self {
        let mut near = Self::default();
        for (task, service) in tasks.filter_map(|t| Some((t, set.services.get(&t.service)?))) {
            if !service.stack.is_empty() {
                near.stacks.entry(&service.stack).or_default();
                for network in task.addresses.iter().filter_map(|(id, _)| set.networks.get(id)) {
                    near.users.entry(network.vni).or_default().insert(&service.stack);
                }
            }
            // Its own address would skip the mapped ports.
            if service.is_single && service.access.discovery.virtual_ports().next().is_none() {
                near.alone.entry(service.id).or_default();
            }
        }
        near
    }

    /// Stores the DNS names of a service for the tasks of this host that need them: the tasks of the same stack, and
    /// the task of the service itself if the service has only one task.
    pub(crate) fn add(&mut self, id: ServiceId, stack: &str, called: &[ServiceName]) {
        if let Some(names) = self.stacks.get_mut(stack) {
            for (network, name, addresses) in called {
                names
                    .entry((*network, name.clone()))
                    .or_default()
                    .extend(addresses);
            }
        }
        if let Some(names) = self.alone.get_mut(&id) {
            names.extend_from_slice(called);
        }
    }

    /// Returns the DNS names for which `task` gets other addresses than the other tasks. `networks` contains the
    /// numbers of the task's networks. `all_names` contains the addresses that the other tasks get. Call it after the last
    /// [`Self::add`], and always with the same `all_names`.
    pub(crate) fn for_task(
        &mut self,
        set: &'a AssignmentSet,
        task: &Task,
        networks: &[u32],
        all_names: &NetworkNames,
    ) -> OwnNames {
        let Some(service) = set.services.get(&task.service) else {
            return OwnNames::new();
        };
        let stack = service.stack.as_str();
        let shared = (self.shared).get_or_insert_with(|| shared_names(&self.stacks, &self.users, all_names));
        let candidates = networks.iter().filter_map(|n| shared.get(&(stack, *n))).flatten();
        let mut names = match self.stacks.get(stack) {
            Some(in_stack) => (self.contested.entry((stack, networks.to_vec())))
                .or_insert_with(|| contested(candidates, in_stack, networks, all_names))
                .clone(),
            None => OwnNames::new(),
        };
        let mut own_names = OwnNames::new();
        let own = self.alone.get(&task.service);
        for network in networks {
            let number = |id| set.networks.get(id).map(|n| n.vni);
            let here = (task.addresses.iter()).filter(|(id, _)| number(id) == Some(*network));
            let here: Vec<IpAddr> = here.map(|(_, address)| *address).collect();
            let called = own.into_iter().flatten().filter(|(n, ..)| n == network);
            // Other services may have the same alias, and the task must find them too.
            let is_own = |(_, name, addresses): &&ServiceName| {
                let all = all_names.get(&(*network, name.clone()));
                !name.starts_with("tasks.") && all.is_none_or(|all| all.len() <= addresses.len())
            };
            for (_, name, _) in called.filter(is_own) {
                own_names.entry(name.clone()).or_insert_with(|| here.clone());
            }
        }
        names.extend(own_names);
        names
    }
}

/// Compares the names of all stacks with those of the networks once, because each service of a stack may be in other networks.
fn shared_names<'a>(
    stacks: &BTreeMap<&'a str, NetworkNames>,
    users: &BTreeMap<u32, BTreeSet<&'a str>>,
    all_names: &NetworkNames,
) -> SharedNames<'a> {
    let mut owners: BTreeMap<&str, BTreeSet<&'a str>> = BTreeMap::new();
    let mut shared = SharedNames::new();
    for (stack, names) in stacks {
        for key @ (network, name) in names.keys() {
            owners.entry(name).or_default().insert(stack);
            if !all_names.contains_key(key) {
                shared.entry((stack, *network)).or_default().push(name.clone());
            }
        }
    }
    for (key @ (network, name), all) in all_names {
        let Some((owners, users)) = owners.get(name.as_str()).zip(users.get(network)) else {
            continue;
        };
        for stack in owners.intersection(users) {
            if stacks[stack].get(key) != Some(all) {
                shared.entry((stack, *network)).or_default().push(name.clone());
            }
        }
    }
    shared
}

/// Those of the `candidates` that would lead a task in `networks` to other addresses, each with the addresses in the stack.
fn contested<'n>(
    candidates: impl Iterator<Item = &'n String>,
    in_stack: &NetworkNames,
    networks: &[u32],
    all_names: &NetworkNames,
) -> OwnNames {
    let mut names = OwnNames::new();
    for name in candidates {
        let (mut key, mut near, mut all) = ((0, name.clone()), Vec::new(), Vec::new());
        let mut is_of_stack = false;
        for asked in networks {
            key.0 = *asked;
            let own = in_stack.get(&key);
            is_of_stack |= own.is_some();
            add_first(&mut near, own.map_or(&[][..], Vec::as_slice));
            add_first(&mut all, all_names.get(&key).map_or(&[][..], Vec::as_slice));
        }
        if is_of_stack && near != all && BTreeSet::from_iter(&near) != BTreeSet::from_iter(&all) {
            names.insert(key.1, near);
        }
    }
    names
}

/// Adds the addresses of a name in the next network. As for the other names, the addresses of each IP version come from the first
/// network that has some.
fn add_first(known: &mut Vec<IpAddr>, addresses: &[IpAddr]) {
    let has = [true, false].map(|ipv4| known.iter().any(|a| a.is_ipv4() == ipv4));
    let is_new = |a: &&IpAddr| !has[usize::from(a.is_ipv6())];
    known.extend(addresses.iter().filter(is_new));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::assignment::{ServiceEndpoints, ServiceNetwork};
    use model::object::{Meta, Network};
    use model::spec::{EndpointMode, NetworkSpec};
    use model::task_state::TaskState;
    use model::{NetworkId, NodeId, TaskId};

    use super::*;
    use crate::network::wanted_network;

    /// Two stacks have a service `app` each, in their own network and in a shared one. This host has tasks of both
    /// stacks.
    #[test]
    fn a_task_finds_its_own_stack_first_and_itself_under_the_name_of_its_service() {
        let (shared, ann, bob) = (NetworkId(1), NetworkId(2), NetworkId(3));
        let byte = |id: u128| u8::try_from(id).unwrap();
        let ip = |network: NetworkId, last: u128| IpAddr::from([10, 0, byte(network.0), byte(last)]);
        let network = |id: NetworkId| Network {
            owner: None,
            id,
            meta: Meta::default(),
            spec: NetworkSpec::default(),
            vni: byte(id.0).into(),
            subnets: Vec::new(),
        };
        let service = |id: u128, name: &str, stack: &str, own: NetworkId| ServiceEndpoints {
            id: ServiceId(id),
            name: format!("{stack}_{name}"),
            stack: stack.to_owned(),
            is_single: name == "web",
            mode: EndpointMode::Vip,
            networks: [shared, own]
                .map(|network| ServiceNetwork {
                    network,
                    aliases: vec![name.to_owned(), "all".to_owned()],
                    vips: vec![ip(network, id)],
                })
                .into(),
            ports: Vec::new(),
            backends: Vec::new(),
            others: Vec::new(),
            encrypted: Vec::new(),
            gone: false,
            access: Default::default(),
        };
        let task = |id: u128, service: u128, own: NetworkId| {
            let mut task = Task {
                id: TaskId(id),
                service: ServiceId(service),
                node: Some(NodeId(1)),
                addresses: [shared, own].map(|n| (n, ip(n, id))).into(),
                ..Task::default()
            };
            task.status.state = TaskState::Running;
            task
        };
        let set = AssignmentSet {
            networks: [shared, ann, bob].map(|id| (id, Arc::new(network(id)))).into(),
            services: [
                service(11, "app", "ann", ann),
                service(12, "app", "bob", bob),
                service(21, "web", "ann", ann),
                service(22, "db", "bob", bob),
            ]
            .map(|s| (s.id, Arc::new(s)))
            .into(),
            tasks: [task(101, 21, ann), task(102, 22, bob)]
                .map(|t| (t.id, Arc::new(t)))
                .into(),
            ..AssignmentSet::default()
        };
        let here: BTreeSet<TaskId> = set.tasks.keys().copied().collect();
        let net = wanted_network(&set, NodeId(1), &here, &here);
        let near = |id: u128, name: &str| {
            let mut found = net.names_for_task.get(&(TaskId(id), name.to_owned())).cloned();
            found.iter_mut().for_each(|list| list.sort());
            found
        };
        assert_eq!(near(101, "app"), Some(vec![ip(shared, 11)]));
        assert_eq!(near(102, "app"), Some(vec![ip(shared, 12)]));
        assert_eq!(near(101, "web"), Some(vec![ip(shared, 101)]));
        assert_eq!(near(101, "ann_web"), near(101, "web"));
        assert_eq!(
            near(101, "all"),
            Some(vec![ip(shared, 11), ip(shared, 21)]),
            "other services have this alias too"
        );
        assert_eq!(
            near(102, "db"),
            None,
            "the service may have several tasks, and no other service has this name"
        );

        let mut names = TaskNames::of(&set, set.tasks.values().map(|task| &**task));
        names.add(
            ServiceId(11),
            "ann",
            &[(1, "app".to_owned(), vec![ip(shared, 11)])],
        );
        for id in 110..130 {
            let found = names.for_task(&set, &task(id, 11, ann), &[1, 2], &net.names);
            assert_eq!(found["app"], [ip(shared, 11)]);
        }
        assert_eq!(names.contested.len(), 1, "these tasks share one search");
        let apart = names.for_task(&set, &task(130, 11, ann), &[2], &net.names);
        assert!(apart.is_empty(), "a task in other networks has its own result");
    }
}
