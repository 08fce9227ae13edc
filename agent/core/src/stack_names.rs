//! The DNS names that only the tasks of one stack see.
//!
//! For the name server, the part of a stack in a network is a network of its own: a **scope**. Only the tasks of the stack ask it, so
//! no name in it can take clients from another stack.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::TaskId;
use model::assignment::{AssignmentSet, Backend, ServiceEndpoints, ServiceNetwork};
use model::spec::{CLUSTER_DOMAIN, DiscoveryName, DiscoveryPort, NameMode};
use model::task_state::DesiredState;

/// The lowest number of a scope. Networks of the cluster and of this host have far lower ones.
const FIRST_SCOPE: u32 = 1 << 31;

/// The records of the scopes that have a task on this host.
#[derive(Default)]
pub(crate) struct StackNames<'a> {
    /// The stack and the number of the network of each scope, in the order of their numbers.
    scopes: Vec<(&'a str, u32)>,
    /// Scope and name → addresses.
    pub(crate) names: BTreeMap<(u32, String), Vec<IpAddr>>,
    /// Scope and name, also that of a port → names and ports.
    pub(crate) srv_records: BTreeMap<(u32, String), Vec<(String, u16)>>,
    /// Addresses of tasks with their full names.
    pub(crate) reverse: Vec<(IpAddr, String)>,
    /// The own address of a name → the number of its network, and the addresses of its tasks.
    pub(crate) vips: BTreeMap<IpAddr, (u32, Vec<IpAddr>)>,
}

impl<'a> StackNames<'a> {
    /// `serving` contains the tasks of this host that receive connections.
    pub(crate) fn of(set: &'a AssignmentSet, serving: &BTreeSet<TaskId>) -> Self {
        let mut all = Self::default();
        for service in set.services.values().filter(|s| !s.access.discovery.is_empty()) {
            let mut here = set
                .tasks
                .values()
                .filter_map(|task| set.services.get(&task.service));
            if !here.any(|own| own.stack == service.stack) {
                continue;
            }
            for network in &service.networks {
                let Some(known) = set.networks.get(&network.network) else {
                    continue;
                };
                let scope = all.open_scope(&service.stack, known.vni);
                if !service.access.discovery.namespace.is_empty() {
                    // This name tells the name server that it knows the whole domain.
                    all.names.entry((scope, CLUSTER_DOMAIN.to_owned())).or_default();
                }
                for name in &service.access.discovery.names {
                    let mut tasks = members(set, serving, service, name.mode);
                    tasks.retain(|task| name.slot == 0 || task.name.ends_with(&format!(".{}", name.slot)));
                    for vip in own_vips(service, network, name) {
                        let addresses = tasks.iter().flat_map(|task| &task.addresses);
                        let behind = addresses
                            .filter(|(id, ip)| *id == network.network && ip.is_ipv4() == vip.is_ipv4());
                        all.vips
                            .insert(vip, (known.vni, behind.map(|(_, ip)| *ip).collect()));
                    }
                    all.add(scope, service, network, name, &tasks);
                }
            }
        }
        all
    }

    /// The number of the scope of a stack in a network, if it has one.
    pub(crate) fn scope(&self, stack: &str, network: u32) -> Option<u32> {
        let mut numbered = self.scopes.iter().zip(FIRST_SCOPE..);
        numbered.find_map(|(known, number)| (known.0 == stack && known.1 == network).then_some(number))
    }

    fn open_scope(&mut self, stack: &'a str, network: u32) -> u32 {
        if self.scope(stack, network).is_none() {
            self.scopes.push((stack, network));
        }
        self.scope(stack, network).expect("the scope is in the list")
    }

    fn add(
        &mut self,
        scope: u32,
        service: &ServiceEndpoints,
        network: &ServiceNetwork,
        name: &DiscoveryName,
        tasks: &[&Backend],
    ) {
        let discovery = &service.access.discovery;
        let mut put = |name: &str, addresses: &[IpAddr]| {
            for form in discovery.forms(name) {
                self.names.entry((scope, form)).or_default().extend(addresses);
            }
        };
        let mut addresses = match name.mode {
            NameMode::Virtual => network.vips.clone(),
            NameMode::Ready | NameMode::All => own_vips(service, network, name),
        };
        let (is_virtual, mut targets) = (!addresses.is_empty(), Vec::new());
        if is_virtual {
            targets.push(discovery.full_name(&name.name));
        }
        for task in tasks.iter().filter(|_| !is_virtual) {
            let here = task.addresses.iter().filter(|(id, _)| *id == network.network);
            let own: Vec<IpAddr> = here.map(|(_, address)| *address).collect();
            if own.is_empty() {
                continue;
            }
            if name.task_names && !task.hostname.is_empty() {
                let short = format!("{}.{}", task.hostname.to_ascii_lowercase(), name.name);
                put(&short, &own);
                let full = discovery.full_name(&short);
                self.reverse
                    .extend(own.iter().map(|address| (*address, full.clone())));
                targets.push(full);
            } else {
                targets.push(task.name.to_ascii_lowercase());
            }
            addresses.extend(own);
        }
        put(&name.name, &addresses);
        let mut locate = |name: &str, port: u16| {
            for form in discovery.forms(name) {
                let records = self.srv_records.entry((scope, form)).or_default();
                records.extend(targets.iter().map(|target| (target.clone(), port)));
            }
        };
        let number = |port: &DiscoveryPort| if is_virtual { port.port } else { port.target };
        // Members of a database ask for the SRV records of the name itself, to learn the names of their peers.
        locate(&name.name, name.ports.first().map_or(0, number));
        for port in name.ports.iter().filter(|port| !port.name.is_empty()) {
            let of_port = format!("_{}._{}.{}", port.name, port.protocol.as_str(), name.name);
            locate(&of_port, number(port));
        }
    }
}

/// The virtual addresses in a network that belong to this name alone.
fn own_vips(service: &ServiceEndpoints, network: &ServiceNetwork, name: &DiscoveryName) -> Vec<IpAddr> {
    let all = service.access.name_vips.iter();
    all.filter(|vip| vip.name == name.name && vip.network == network.network)
        .map(|vip| vip.ip)
        .collect()
}

/// The tasks behind a name. This host knows its own tasks better than the manager does.
fn members<'s>(
    set: &AssignmentSet,
    serving: &BTreeSet<TaskId>,
    service: &'s ServiceEndpoints,
    mode: NameMode,
) -> Vec<&'s Backend> {
    let ready = service.backends.iter().map(|task| (task, true));
    let all = ready.chain(service.others.iter().map(|task| (task, false)));
    let found = all.filter(|(task, is_ready)| match (mode, set.tasks.get(&task.task)) {
        (NameMode::All, Some(own)) => own.desired != DesiredState::Ready && !own.status.state.is_terminal(),
        (NameMode::All, None) => service.access.prepared.binary_search(&task.task).is_err(),
        (NameMode::Ready | NameMode::Virtual, Some(own)) => serving.contains(&own.id),
        (NameMode::Ready | NameMode::Virtual, None) => *is_ready,
    });
    found.map(|(task, _)| task).collect()
}
