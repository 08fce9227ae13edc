//! Networks, their use by tasks, and the published endpoints of services.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::Labels;
use crate::{InvalidValue, NetworkId};

/// A version of the Internet Protocol, to which an address or subnet belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// The protocol version of an address.
    pub const fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// The protocol version of a subnet.
    pub const fn of_subnet(subnet: &IpNet) -> Self {
        match subnet {
            IpNet::V4(_) => Self::V4,
            IpNet::V6(_) => Self::V6,
        }
    }

    /// Name of the protocol version: `IPv4` or `IPv6`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }
}

/// A network as the user wants it.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct NetworkSpec {
    /// Name of the network. It is unique in the cluster.
    #[spec(visible)]
    pub name: String,
    /// Labels of the network.
    #[spec(visible, merge = map)]
    pub labels: Labels,
    /// Name of the network driver. `overlay` (also when empty) is the only one.
    #[spec(visible)]
    pub driver: String,
    /// Options of the network driver, such as `encrypted`.
    #[spec(visible, merge = map)]
    pub options: BTreeMap<String, String>,
    /// Whether tasks cannot reach addresses outside the cluster through this network.
    #[spec(visible)]
    pub internal: bool,
    /// Whether containers that do not belong to a service may join the network.
    #[spec(visible)]
    pub attachable: bool,
    /// Whether this is the network for published ports. A cluster has exactly one.
    #[spec(visible)]
    pub ingress: bool,
    /// Whether the network has IPv6 addresses in addition to IPv4.
    #[spec(visible)]
    pub ipv6: bool,
    /// Subnets that the user requests. If no IPv4 subnet is requested, the cluster takes one from its address pools. If
    /// no IPv6 subnet is requested, the cluster takes one from its own IPv6 prefix.
    #[spec(visible)]
    pub subnets: Vec<IpNet>,
    /// Addresses of the host in the subnets, one a subnet at most. Only networks of one host have a choice; absent: the
    /// first address.
    #[spec(visible)]
    pub gateways: Vec<IpAddr>,
    /// Parts of the subnets from which containers get their addresses, one a subnet at most; absent: the whole subnet.
    #[spec(visible)]
    pub ranges: Vec<IpNet>,
    /// Name → address that no container gets, because a device outside of the host has it. Only for networks of one
    /// host.
    #[spec(visible)]
    pub reserved: BTreeMap<String, IpAddr>,
}

/// Name of the network option that encrypts the packets between hosts.
pub const ENCRYPTED: &str = "encrypted";

/// Returns why an option of Docker's network driver has no effect in rswarm. Files with such options still work.
/// Returns `None` for all other options.
pub fn without_effect(option: &str) -> Option<&'static str> {
    match option {
        "com.docker.network.driver.mtu" => {
            Some("rswarm uses the largest packets that the network between the hosts allows")
        }
        _ => option
            .starts_with("com.docker.")
            .then_some("only Docker's own network driver uses it"),
    }
}

/// Name of the option with the host address of published ports. Only networks of one host have it.
pub const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";

/// Name of the option that lets the containers of a network of one host connect to each other.
const ICC: &str = "com.docker.network.bridge.enable_icc";
/// Name of the option that gives outgoing packets of a network of one host the address of the host.
const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";

impl NetworkSpec {
    /// The address of the host at which a network of one host publishes ports; empty: all addresses.
    pub fn host_binding(&self) -> &str {
        self.options
            .get(HOST_BINDING)
            .map(String::as_str)
            .filter(|address| *address != "0.0.0.0")
            .unwrap_or_default()
    }

    /// Whether the containers of a network of one host cannot connect to each other.
    pub fn isolates_containers(&self) -> bool {
        self.is_on(ICC) == Ok(false)
    }

    /// Whether the packets of a network of one host leave the host with the address of their container.
    pub fn keeps_source_addresses(&self) -> bool {
        self.is_on(MASQUERADE) == Ok(false)
    }

    /// Reads an option that is on by default. The error contains a value that is neither true nor false.
    fn is_on(&self, option: &str) -> Result<bool, &str> {
        let Some(value) = self.options.get(option) else {
            return Ok(true);
        };
        match value.to_lowercase().as_str() {
            "" | "true" | "1" | "t" => Ok(true),
            "false" | "0" | "f" => Ok(false),
            _ => Err(value),
        }
    }

    /// Checks the options of a network of one host. Those that only name Docker's own devices are accepted and have no effect.
    ///
    /// # Errors
    /// A sentence about an option that would make the network less protected than its user believes.
    pub fn check_host_options(&self) -> Result<(), InvalidValue> {
        let binding = self.host_binding();
        if !binding.is_empty() && binding.parse::<Ipv4Addr>().is_err() {
            return Err(InvalidValue(format!(
                "{HOST_BINDING}={binding} is no IPv4 address"
            )));
        }
        for option in [ICC, MASQUERADE] {
            if let Err(value) = self.is_on(option) {
                return Err(InvalidValue(format!(
                    "{option}={value:.50} is not valid: write true or false"
                )));
            }
        }
        Ok(())
    }

    /// The protocol versions of the network, IPv4 first. Each task gets one address of each version.
    pub const fn families(&self) -> &'static [Family] {
        if self.ipv6 {
            &[Family::V4, Family::V6]
        } else {
            &[Family::V4]
        }
    }

    /// Whether packets between hosts are encrypted: Docker's option `encrypted`, alone or with a true value.
    ///
    /// # Errors
    /// The value, if it is neither true nor false.
    pub fn encrypted(&self) -> Result<bool, &str> {
        match self.options.get(ENCRYPTED).map(String::as_str) {
            None | Some("false" | "0") => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(other) => Err(other),
        }
    }
}

/// The connection of a service's tasks to one network.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
pub struct NetworkAttachment {
    /// Id of the network. In a request, [`NetworkId::NIL`] asks the manager to find the network by `name`.
    #[spec(own_conversion, name = "id")]
    pub network: NetworkId,
    /// Name of the network, for messages and for finding its id.
    #[spec(visible, diff = in_path)]
    pub name: String,
    /// Whether packets between hosts are encrypted in this network. The manager sets this field. It is stored here
    /// because tasks may outlive a removed network.
    #[spec(visible)]
    pub encrypted: bool,
    /// Additional names of the service in this network.
    #[spec(visible, merge = words)]
    pub aliases: Vec<String>,
    /// IPv4 address that the user requests as the virtual address of the service in this network; absent: the cluster
    /// chooses one.
    #[spec(visible)]
    pub address: Option<Ipv4Addr>,
    /// IPv6 address that the user requests as the virtual address of the service in this network; absent: the cluster
    /// chooses one if the network has IPv6.
    #[spec(visible)]
    pub address6: Option<Ipv6Addr>,
}

impl NetworkAttachment {
    /// The virtual address that the user requests for a protocol version, if any.
    pub fn asked(&self, family: Family) -> Option<IpAddr> {
        match family {
            Family::V4 => self.address.map(IpAddr::V4),
            Family::V6 => self.address6.map(IpAddr::V6),
        }
    }
}

/// How clients reach a service: by its name and its published ports.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct EndpointSpec {
    /// Whether the name of the service resolves to a virtual address or to the addresses of its tasks.
    #[spec(visible, wire = dnsrr, name = "endpoint_mode")]
    pub mode: EndpointMode,
    /// Published ports of the service.
    #[spec(visible, merge = ports)]
    pub ports: Vec<PortSpec>,
}

/// The addresses to which the name of a service resolves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum EndpointMode {
    /// One virtual address of the service for each protocol version.
    #[default]
    Vip,
    /// The addresses of the service's tasks.
    #[spec(name = "dnsrr")]
    DnsRr,
}

/// One published port of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, model_derive::Spec)]
pub struct PortSpec {
    /// Name of the port in SRV records; may be empty.
    #[spec(visible, last)]
    pub name: String,
    /// Protocol of the port.
    #[spec(visible, diff = in_path)]
    pub protocol: Protocol,
    /// Port on which the container listens.
    #[spec(visible, diff = in_path)]
    pub target: u16,
    /// Port that is published on the nodes; 0: the cluster chooses one from 30000-32767. In mode `host`, 0 gives each
    /// task a port of its own.
    #[spec(visible)]
    pub published: u16,
    /// Whether the port is published on all nodes or only on the nodes of the tasks.
    #[spec(visible, wire = host_mode)]
    pub mode: PublishMode,
    /// Address of the node on which the port is published; empty: all addresses of the node.
    #[spec(visible)]
    pub host_ip: String,
    /// Whether each connection to a task starts with a PROXY protocol v2 header, which contains the address of the
    /// client.
    #[spec(visible)]
    pub proxy: bool,
}

impl PortSpec {
    /// All numbers that the cluster may choose for a published port.
    pub const CHOSEN: std::ops::RangeInclusive<u16> = 10_000..=32_767;

    /// The port without its name, which does not affect a running task.
    #[must_use]
    pub fn without_name(&self) -> Self {
        Self {
            name: String::new(),
            ..self.clone()
        }
    }

    /// The only address of a node that the port takes; `None` if it takes all addresses, or all of one family.
    pub fn own_address(&self) -> Option<IpAddr> {
        self.host_ip.parse().ok().filter(|a: &IpAddr| !a.is_unspecified())
    }

    /// Whether both ports have the same protocol and published number.
    pub fn has_number_of(&self, other: &Self) -> bool {
        (self.protocol, self.published) == (other.protocol, other.published)
    }

    /// Whether one node cannot publish both ports.
    pub fn collides(&self, other: &Self) -> bool {
        let are_apart = || (self.own_address().zip(other.own_address())).is_some_and(|(a, b)| a != b);
        self.has_number_of(other) && !are_apart()
    }

    /// Whether only one task on a node can use this port: a host port with a fixed number.
    pub fn is_of_one_task(&self) -> bool {
        self.mode == PublishMode::Host && self.published != 0
    }
}

/// Transport protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// Lower-case name of the protocol.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// The nodes on which a port is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, model_derive::Spec)]
pub enum PublishMode {
    /// The port is published on all nodes, and connections go to any task of the service.
    #[default]
    Ingress,
    /// The port is published only on nodes with a task of the service, and connections go to the task on the same node.
    Host,
}
