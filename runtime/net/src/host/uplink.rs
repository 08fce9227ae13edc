//! The link between the host and the dataplane's namespace.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::config::DataplaneConfig;
use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::stable_hash::stable_hash;
use crate::sys::netlink::Socket;
use crate::sys::nft::Chain;
use crate::sys::{link, route};
use crate::sysctl;
use crate::tables::{DataplaneAddresses, FORWARDED};

/// The beginning of the names of all our tables in the host's namespace.
pub(crate) const TABLE_PREFIX: &str = "rswarm-";

/// The prefix length of the link's subnet.
const fn prefix(family: Family) -> u8 {
    match family {
        Family::V4 => 30,
        Family::V6 => 126,
    }
}

/// Returns the gateway of every container: a link-local address that is the same on every host.
pub(crate) const fn gateway(family: Family) -> IpAddr {
    match family {
        Family::V4 => IpAddr::V4(Ipv4Addr::new(169, 254, 1, 1)),
        Family::V6 => IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1)),
    }
}

/// The names and addresses of the veth pair between the host's namespace and the dataplane's. All of them follow from the name of the
/// dataplane.
pub(crate) struct Uplink {
    /// The interface in the host's namespace.
    pub(crate) host_end: String,
    /// The interface in the dataplane's namespace.
    pub(crate) dataplane_end: String,
    /// The nftables tables in the host's namespace.
    pub(crate) table: String,
    /// Whether packets of other hosts may use this link.
    pub(crate) has_overlay: bool,
    hash: u32,
}

impl Uplink {
    /// Returns the names and addresses of the link for the dataplane with this name.
    pub(crate) fn of(name: &str) -> Self {
        // FNV-1a with 32 bits.
        let hash = name.bytes().fold(2_166_136_261u32, |h, b| {
            (h ^ u32::from(b)).wrapping_mul(16_777_619)
        });
        Self {
            host_end: format!("rs-{name}"),
            dataplane_end: "uplink".into(),
            table: format!("{TABLE_PREFIX}{name}"),
            has_overlay: name != DataplaneConfig::TRIAL_NAME,
            hash,
        }
    }

    /// The host's tables of all dataplanes.
    pub(crate) fn tables_among(chains: &[Chain]) -> impl Iterator<Item = (Family, &str)> {
        let ours = chains
            .iter()
            .filter(|chain| chain.table.starts_with(TABLE_PREFIX) && chain.name == FORWARDED);
        ours.filter_map(|chain| {
            let family = Family::ALL
                .iter()
                .find(|family| family.number() == chain.family)?;
            Some((*family, chain.table.as_str()))
        })
    }

    /// The addresses of the host's end and of the dataplane's end.
    pub(crate) fn addresses(&self, family: Family) -> (IpAddr, IpAddr) {
        match family {
            // One of 64 × 63 /30 subnets of `model::policy::UPLINK_RANGE`. 169.254.1.0 is kept free for the gateway of containers.
            Family::V4 => {
                let third = u8::try_from(64 + self.hash % 64).unwrap_or(64);
                let fourth = u8::try_from((self.hash >> 8) % 63 * 4).unwrap_or(0);
                let end = |n| IpAddr::V4(Ipv4Addr::new(169, 254, third, fourth + n));
                (end(1), end(2))
            }
            // Unique local addresses (RFC 4193), because connections cannot be redirected to a link-local one. They do not
            // leave the host either.
            Family::V6 => {
                let [a, b, c, d] = self.hash.to_be_bytes();
                let (high, low) = (u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d]));
                let end = |n| IpAddr::V6(Ipv6Addr::new(0xfd72, 0x7377, 0x6172, 0x6d00, 0, high, low, n));
                (end(1), end(2))
            }
        }
    }

    /// The addresses that the dataplane's rules need.
    pub(crate) fn dataplane_addresses(&self, family: Family) -> DataplaneAddresses {
        let (host, own) = self.addresses(family);
        DataplaneAddresses {
            host,
            own,
            gateway: match family {
                Family::V4 => gateway(family),
                // A link-local source address would not be valid outside its link.
                Family::V6 => own,
            },
        }
    }

    /// The MAC addresses of the host's end and of the dataplane's end.
    fn macs(&self) -> ([u8; 6], [u8; 6]) {
        (mac(&self.host_end, 1), mac(&self.host_end, 2))
    }
}

/// Creates the link between the host and the dataplane, if the link does not exist. `dataplane` is the dataplane's
/// namespace.
pub(crate) fn create(
    host_links: &mut Socket,
    uplink: &Uplink,
    dataplane: &File,
    mtu: u32,
) -> Result<(), NetError> {
    let name = &uplink.host_end;
    if link::index(host_links, name)
        .map_err(failed_to("list the host's links"))?
        .is_some()
    {
        return Ok(());
    }
    let ends = (uplink.dataplane_end.as_str(), dataplane);
    link::create_veth(host_links, name, ends, uplink.macs(), mtu)
        .map_err(failed_to(format!("make the link {name}")))
}

/// Sets the MTU of both ends of the link between the host and the dataplane. `links` is a netlink socket in the
/// dataplane's namespace.
pub(crate) fn set_mtu(
    (host_links, links): (&mut Socket, &mut Socket),
    uplink: &Uplink,
    mtu: u32,
) -> Result<(), NetError> {
    for (links, name) in [(host_links, &uplink.host_end), (links, &uplink.dataplane_end)] {
        let index = index_of(links, name)?;
        if link::mtu(links, index).map_err(failed_to("list the network interfaces"))? != Some(mtu) {
            link::set_mtu(links, index, mtu)
                .map_err(failed_to(format!("set the MTU of the link {name} to {mtu}")))?;
        }
    }
    Ok(())
}

/// Sets up the host's end of the link for IPv4. The calling thread must be in the host's namespace.
pub(crate) fn set_up_host_end(links: &mut Socket, uplink: &Uplink) -> Result<(), NetError> {
    let name = &uplink.host_end;
    let index = index_of(links, name)?;
    link::set_up(links, index).map_err(failed_to(format!("put the link {name} up")))?;
    route::add_address(links, index, uplink.addresses(Family::V4).0, prefix(Family::V4))
        .map_err(failed_to(format!("give the link {name} its address")))?;
    sysctl::set(Family::V4, &format!("conf/{name}/route_localnet"), "1")?;
    sysctl::set(Family::V4, &format!("conf/{name}/rp_filter"), "0")
}

/// Sets up the host's end of the link for IPv6, when the first container needs IPv6. The calling thread must be in the
/// host's namespace.
pub(crate) fn set_up_host_end_ipv6(links: &mut Socket, uplink: &Uplink) -> Result<(), NetError> {
    let name = &uplink.host_end;
    let index = index_of(links, name)?;
    sysctl::set(Family::V6, &format!("conf/{name}/disable_ipv6"), "0")?;
    let (host, dataplane) = uplink.addresses(Family::V6);
    route::add_address(links, index, host, prefix(Family::V6))
        .map_err(failed_to(format!("give the link {name} its IPv6 address")))?;
    route::add_neighbour(links, index, dataplane, uplink.macs().1).map_err(failed_to(format!(
        "add the neighbour {dataplane} to the link {name}"
    )))
}

/// Sets up the dataplane's end of the link, and the kernel settings of the dataplane's namespace. The calling thread
/// must be in this namespace.
pub(crate) fn set_up_dataplane_end(
    links: &mut Socket,
    uplink: &Uplink,
    families: &[Family],
) -> Result<(), NetError> {
    if families.contains(&Family::V6) {
        // All addresses and routes are known, so no interface has to make an address of its own, ask whether another one has
        // it, or listen to routers.
        for (path, value) in [
            ("all/disable_ipv6", "0"),
            ("default/disable_ipv6", "0"),
            ("default/accept_ra", "0"),
            ("default/autoconf", "0"),
            ("default/dad_transmits", "0"),
            ("default/addr_gen_mode", "1"),
            ("all/forwarding", "1"),
        ] {
            sysctl::set(Family::V6, &format!("conf/{path}"), value)?;
        }
    }
    if let Some(lo) = link::index(links, "lo").map_err(failed_to("list the network interfaces"))? {
        link::set_up(links, lo).map_err(failed_to("put the link lo up"))?;
    }
    let name = &uplink.dataplane_end;
    let index = index_of(links, name)?;
    link::set_up(links, index).map_err(failed_to(format!("put the link {name} up")))?;
    for family in families {
        let (host, dataplane) = uplink.addresses(*family);
        route::add_address(links, index, dataplane, prefix(*family))
            .map_err(failed_to(format!("give the link {name} the address {dataplane}")))?;
        if *family == Family::V6 {
            route::add_neighbour(links, index, host, uplink.macs().0)
                .map_err(failed_to(format!("add the neighbour {host} to the link {name}")))?;
        }
        route::add_route(links, (family.unspecified(), 0), index, Some(host))
            .map_err(failed_to(format!("add the default route through {host}")))?;
    }
    route::add_address(links, index, gateway(Family::V4), 32)
        .map_err(failed_to("give the dataplane the gateway's address"))?;
    sysctl::set(Family::V4, "ip_forward", "1")?;
    // Nearly all packets are forwarded, so the kernel need not look for a socket before it looks for a route.
    sysctl::set(Family::V4, "ip_early_demux", "0")?;
    // The links of containers drop packets with a source address of another link. The uplink accepts every source address.
    sysctl::set(Family::V4, "conf/all/rp_filter", "0")?;
    sysctl::set(Family::V4, "conf/default/rp_filter", "1")?;
    sysctl::set(Family::V4, &format!("conf/{name}/rp_filter"), "0")
}

/// The index of an interface that must exist.
pub(crate) fn index_of(links: &mut Socket, name: &str) -> Result<u32, NetError> {
    let found = link::index(links, name).map_err(failed_to(format!("look for the link {name}")))?;
    found.ok_or_else(|| failed_to(format!("find the link {name}"))(std::io::ErrorKind::NotFound.into()))
}

/// Returns a locally administered MAC address for one end of a link. The address is computed from the name or ID of the
/// link.
pub(crate) fn mac(id: &str, end: u8) -> [u8; 6] {
    let h = stable_hash(id.bytes()).to_be_bytes();
    [0x02, end, h[2], h[3], h[4], h[5]]
}
