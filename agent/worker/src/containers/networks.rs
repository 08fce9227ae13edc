//! The networks of this host, which only its own containers can join, and the addresses of these containers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent_core::host_addresses::{AddressError, HostSubnet, check_choices, overlaps};
use agent_core::host_network::{FIRST_NUMBER, HostAddress, choose_subnet, chosen_mtu, gateways};
use ipnet::{IpNet, Ipv4Net};
use model::object::{Meta, Network};
use model::spec::{NetworkAttachment, NetworkSpec};
use model::{NetworkId, Timestamp};
use parking_lot::Mutex;
use proto::host as w;

use super::error::ContainerError;
use crate::clock::now;
use crate::network::TaskNetwork;
use crate::records::{self, DamagedRecord};

/// The network of containers that name no other one.
pub(crate) const DEFAULT_NETWORK: &str = "bridge";
/// The driver of all networks of a host.
const DRIVER: &str = "bridge";
/// Names that Docker uses for other kinds of networks.
const RESERVED: [&str; 4] = ["host", "none", "default", "container"];
/// Maximum number of networks of a host. There are 31 subnets to choose from, but users can give their own.
const NETWORKS_MAX: usize = 1_000;

/// The networks of this host.
pub(crate) struct HostNetworks {
    file: PathBuf,
    plane: Arc<TaskNetwork>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    networks: BTreeMap<NetworkId, Arc<Network>>,
    /// Container ID → its addresses. A container keeps them until it has ended.
    members: BTreeMap<String, Vec<HostAddress>>,
}

impl State {
    fn find(&self, reference: &str) -> Result<Arc<Network>, ContainerError> {
        let all = || self.networks.values();
        let exact = all().find(|n| n.spec.name == reference || n.id.to_string() == reference);
        let mut beginning =
            all().filter(|n| !reference.is_empty() && n.id.to_string().starts_with(reference));
        let found = exact.or_else(|| beginning.next().filter(|_| beginning.next().is_none()));
        found.cloned().ok_or_else(|| ContainerError::NoNetwork {
            name: reference.to_owned(),
        })
    }

    fn taken_addresses(&self) -> BTreeSet<IpAddr> {
        self.members.values().flatten().map(|a| a.address).collect()
    }
}

/// Subnets to which this host has routes. Containers could not reach them if one of their networks had the same subnet.
fn routes() -> Vec<IpNet> {
    let text = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let number = |word: Option<&str>| u32::from_str_radix(word?, 16).ok().map(u32::swap_bytes);
    let route = |line: &str| {
        let mut words = line.split_whitespace();
        let (address, mask) = (number(words.nth(1)), number(words.nth(5)));
        let net = Ipv4Net::with_netmask(address?.into(), mask?.into()).ok()?;
        (net.prefix_len() > 0).then_some(IpNet::V4(net))
    };
    text.lines().skip(1).filter_map(route).collect()
}

impl HostNetworks {
    /// Reads the networks of this host, and creates the default one if it is missing.
    pub(crate) fn open(file: PathBuf, plane: Arc<TaskNetwork>) -> Self {
        let networks = read(&file).unwrap_or_else(|damage| {
            let kept = records::set_aside(&file).unwrap_or_else(|_| file.clone());
            tracing::error!(%damage, kept = %kept.display(), "the networks of this host are unknown: restore the file and restart the daemon, or create them again");
            Vec::new()
        });
        let all = Self {
            file,
            plane,
            state: Mutex::new(State {
                networks: networks.into_iter().map(|n| (n.id, Arc::new(n))).collect(),
                members: BTreeMap::new(),
            }),
        };
        all.tell_gateways(&all.state.lock());
        if all.find(DEFAULT_NETWORK).is_err() {
            let spec = NetworkSpec {
                name: DEFAULT_NETWORK.into(),
                ..NetworkSpec::default()
            };
            if let Err(error) = all.create(spec) {
                tracing::error!(%error, "cannot create the default network for containers without a service");
            }
        }
        all
    }

    /// Creates a network.
    ///
    /// # Errors
    /// The name or the subnet is taken or not valid, or the file with the networks cannot be written.
    pub(crate) fn create(&self, mut spec: NetworkSpec) -> Result<Arc<Network>, ContainerError> {
        let invalid = |why: String| ContainerError::Invalid(format!("network {}: {why}", spec.name));
        // Docker allows spaces in the name of a bridge.
        model::spec::check_name("network", &spec.name.replace(' ', "_"))
            .map_err(|e| invalid(e.to_string()))?;
        spec.check_host_options().map_err(|e| invalid(e.0))?;
        chosen_mtu(&spec).map_err(|e| invalid(e.0))?;
        let mut state = self.state.lock();
        let is_taken = RESERVED.contains(&spec.name.as_str())
            || state.networks.values().any(|n| n.spec.name == spec.name);
        if is_taken {
            return Err(ContainerError::Conflict(format!(
                "network with name {} already exists",
                spec.name
            )));
        }
        if state.networks.len() >= NETWORKS_MAX {
            return Err(invalid(format!("a host has at most {NETWORKS_MAX} networks")));
        }
        let of_networks = state.networks.values().flat_map(|n| n.subnets.iter().copied());
        let taken: Vec<IpNet> = (of_networks.chain(routes()))
            .chain(self.plane.cluster_subnets())
            .collect();
        check_choices(&spec).map_err(|error| {
            let text = format!("network {}: {error}", spec.name);
            match error {
                AddressError::Taken { .. } => ContainerError::Forbidden(text),
                AddressError::NoSubnet { .. }
                | AddressError::Outside { .. }
                | AddressError::Repeated { .. }
                | AddressError::Overlap(..) => ContainerError::Invalid(text),
            }
        })?;
        let mut subnets = spec.subnets.clone();
        for subnet in &subnets {
            if let Some(other) = taken.iter().find(|other| overlaps(subnet, other)) {
                return Err(ContainerError::Conflict(format!(
                    "network {}: the subnet {subnet} overlaps with {other}, which this host uses: choose another one",
                    spec.name
                )));
            }
        }
        if !subnets.iter().any(|s| matches!(s, IpNet::V4(_))) {
            let chosen = choose_subnet(&taken)
                .ok_or_else(|| invalid("all usual subnets are in use: choose one with --subnet".into()))?;
            subnets.insert(0, chosen);
        }
        spec.driver = DRIVER.into();
        let number = state.networks.values().map(|n| n.vni + 1).max();
        let mut random = [0; 16];
        getrandom::fill(&mut random)
            .map_err(|e| invalid(format!("the kernel gives no random numbers: {e}")))?;
        let network = Arc::new(Network {
            owner: None,
            id: NetworkId(u128::from_le_bytes(random)),
            meta: Meta {
                created_at: now(),
                updated_at: now(),
                ..Meta::default()
            },
            spec,
            subnets,
            vni: number.unwrap_or(FIRST_NUMBER),
        });
        state.networks.insert(network.id, network.clone());
        self.store(&state).inspect_err(|_| {
            state.networks.remove(&network.id);
        })?;
        self.tell_gateways(&state);
        Ok(network)
    }

    /// Removes a network without members, and returns it.
    pub(crate) fn remove(&self, reference: &str) -> Result<Arc<Network>, ContainerError> {
        let mut state = self.state.lock();
        let network = state.find(reference)?;
        let name = &network.spec.name;
        if name == DEFAULT_NETWORK {
            return Err(ContainerError::Forbidden(format!(
                "{name} is a pre-defined network and cannot be removed"
            )));
        }
        let is_here = |(_, addresses): &(&String, &Vec<HostAddress>)| {
            addresses.iter().any(|a| a.network.id == network.id)
        };
        if let Some((member, _)) = state.members.iter().find(is_here) {
            return Err(ContainerError::Forbidden(format!(
                "network {name} has active endpoints: container {} is in it",
                &member[..member.len().min(12)]
            )));
        }
        state.networks.remove(&network.id);
        self.store(&state).inspect_err(|_| {
            state.networks.insert(network.id, network.clone());
        })?;
        self.tell_gateways(&state);
        Ok(network)
    }

    /// Finds a network by its name, its ID, or the beginning of its ID.
    pub(crate) fn find(&self, reference: &str) -> Result<Arc<Network>, ContainerError> {
        self.state.lock().find(reference)
    }

    pub(crate) fn list(&self) -> Vec<Arc<Network>> {
        self.state.lock().networks.values().cloned().collect()
    }

    /// The containers with an address in a network.
    pub(crate) fn members(&self, network: NetworkId) -> Vec<(String, Vec<IpAddr>)> {
        let state = self.state.lock();
        let here = state.members.iter().map(|(id, addresses)| {
            let addresses = addresses.iter().filter(|a| a.network.id == network);
            (id.clone(), addresses.map(|a| a.address).collect::<Vec<_>>())
        });
        here.filter(|(_, addresses)| !addresses.is_empty()).collect()
    }

    /// Reserves the addresses of a container that is about to start, in all its networks. `names` are its names in each of them, in
    /// addition to the aliases. `last` are its addresses of the last run, which it gets again if they are free. `fixed` are
    /// the addresses that other containers ask for: they are never chosen for this one, even while their owners do not run.
    pub(crate) fn join(
        &self,
        container: &str,
        wanted: &[NetworkAttachment],
        names: &[String],
        last: &[IpAddr],
        fixed: &BTreeSet<IpAddr>,
    ) -> Result<Vec<HostAddress>, ContainerError> {
        let mut state = self.state.lock();
        state.members.remove(container);
        let mut taken = state.taken_addresses();
        let mut joined = Vec::new();
        for attachment in wanted {
            let network = state.find(&attachment.name)?;
            for subnet in &network.subnets {
                let known = HostSubnet::new(&network.spec, subnet);
                let asked = match subnet {
                    IpNet::V4(_) => attachment.address.map(IpAddr::V4),
                    IpNet::V6(_) => attachment.address6.map(IpAddr::V6),
                };
                if let Some(address) = asked {
                    check_address(&network, subnet, &known, address, &taken)?;
                }
                let address = asked.or_else(|| known.choose_again(last, &taken, fixed));
                let address = address.ok_or_else(|| {
                    ContainerError::Conflict(format!(
                        "network {}: all addresses of {subnet} are in use, or are fixed addresses of other containers",
                        network.spec.name
                    ))
                })?;
                taken.insert(address);
                joined.push(HostAddress {
                    network: network.clone(),
                    address,
                    names: names.iter().chain(&attachment.aliases).cloned().collect(),
                });
            }
        }
        state.members.insert(container.to_owned(), joined.clone());
        Ok(joined)
    }

    /// The addresses of a running container.
    pub(crate) fn addresses(&self, container: &str) -> Vec<HostAddress> {
        self.state
            .lock()
            .members
            .get(container)
            .cloned()
            .unwrap_or_default()
    }

    /// Stores all addresses of a container, including those in networks of the cluster.
    pub(crate) fn set_addresses(&self, container: &str, addresses: Vec<HostAddress>) {
        self.state.lock().members.insert(container.to_owned(), addresses);
    }

    /// Frees the addresses of an ended container.
    pub(crate) fn leave(&self, container: &str) {
        self.state.lock().members.remove(container);
    }

    /// Tells the data plane at which addresses containers reach this host.
    fn tell_gateways(&self, state: &State) {
        let all = state.networks.values().flat_map(|network| gateways(network));
        self.plane.set_host_gateways(all.collect());
    }

    fn store(&self, state: &State) -> Result<(), ContainerError> {
        let networks = state.networks.values().map(|n| message(n)).collect();
        let stored = w::ListHostNetworksReply {
            networks,
            of_cluster: Vec::new(),
        };
        records::write_message(&self.file, &stored).map_err(|e| {
            ContainerError::Internal(format!(
                "cannot write the networks of this host to {}: {e}",
                self.file.display()
            ))
        })
    }
}

fn check_address(
    network: &Network,
    subnet: &IpNet,
    known: &HostSubnet,
    address: IpAddr,
    taken: &BTreeSet<IpAddr>,
) -> Result<(), ContainerError> {
    let name = &network.spec.name;
    if !subnet.contains(&address) {
        return Err(ContainerError::Invalid(format!(
            "the address {address} is not in the subnet {subnet} of the network {name}"
        )));
    }
    if taken.contains(&address) || !known.is_for_containers(&address) {
        return Err(ContainerError::Conflict(format!(
            "the address {address} of the network {name} is already in use"
        )));
    }
    Ok(())
}

/// The form in which replies and the stored file contain a network.
pub(crate) fn message(network: &Network) -> w::HostNetwork {
    w::HostNetwork {
        id: network.id.to_string(),
        spec: Some((&network.spec).into()),
        subnets: network.subnets.iter().map(ToString::to_string).collect(),
        gateways: (network.subnets.iter())
            .map(|subnet| HostSubnet::new(&network.spec, subnet).gateway.to_string())
            .collect(),
        created_at_ms: network.meta.created_at.0,
        number: network.vni,
        members: Vec::new(),
    }
}

/// Reads the file with the networks of this host.
fn read(file: &Path) -> Result<Vec<Network>, DamagedRecord> {
    let stored: w::ListHostNetworksReply = records::read_message(file)?.unwrap_or_default();
    let networks: Option<_> = stored.networks.into_iter().map(restored).collect();
    networks.ok_or_else(|| DamagedRecord::new(file, "a network in it is not valid"))
}

/// Reads a stored network. `None` if a part of it is not valid.
fn restored(stored: w::HostNetwork) -> Option<Network> {
    let created_at = Timestamp(stored.created_at_ms);
    Some(Network {
        owner: None,
        id: stored.id.parse().ok()?,
        meta: Meta {
            created_at,
            updated_at: created_at,
            ..Meta::default()
        },
        spec: stored.spec?.try_into().ok()?,
        subnets: stored
            .subnets
            .iter()
            .map(|s| s.parse().ok())
            .collect::<Option<_>>()?,
        vni: stored.number,
    })
}
