//! Network interfaces, over rtnetlink(7).

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;

use super::check;
use super::netlink::{ACK, CREATE, DUMP, EXCL, Message, REQUEST, Socket, find, number_in};

/// Attributes of VXLAN devices (linux/if_link.h).
const IFLA_VXLAN_ID: u16 = 1;
const IFLA_VXLAN_LOCAL: u16 = 4;
const IFLA_VXLAN_LEARNING: u16 = 7;
const IFLA_VXLAN_PORT: u16 = 15;
const IFLA_VXLAN_UDP_CSUM: u16 = 18;
const IFLA_VXLAN_DF: u16 = 29;
/// Sets the flag "don't fragment" on every outer packet.
const VXLAN_DF_SET: u8 = 1;

/// Bytes of `ifinfomsg`, the fixed header of each message.
const HEADER: usize = 16;

/// Writes `ifinfomsg` for an interface; `up` asks the kernel to put it up.
fn header(index: u32, up: bool) -> Vec<u8> {
    let flag = if up { libc::IFF_UP.cast_unsigned() } else { 0 };
    // Family and type, index, flags, mask of the flags to change.
    [0, index, flag, flag].map(u32::to_ne_bytes).concat()
}

/// A message that creates an interface.
fn creation(index: u32, name: &str) -> Message {
    let flags = REQUEST | ACK | CREATE | EXCL;
    let mut m = Message::new(libc::RTM_NEWLINK, flags, &header(index, false));
    m.text(libc::IFLA_IFNAME, name);
    m
}

/// Creates a veth pair with the end `here` in the namespace of `socket`, and the end `there` in `namespace`. Moving an
/// end to its namespace later would take 20 ms longer.
pub(crate) fn create_veth(
    socket: &mut Socket,
    here: &str,
    (there, namespace): (&str, &File),
    macs: ([u8; 6], [u8; 6]),
    mtu: u32,
) -> io::Result<()> {
    /// linux/veth.h
    const VETH_INFO_PEER: u16 = 1;
    // Neither end can be put up before both exist.
    let mut m = creation(0, here);
    m.put(libc::IFLA_ADDRESS, &macs.0).ne32(libc::IFLA_MTU, mtu);
    m.nest(libc::IFLA_LINKINFO, |m| {
        m.text(libc::IFLA_INFO_KIND, "veth");
        m.nest(libc::IFLA_INFO_DATA, |m| {
            m.nest(VETH_INFO_PEER, |m| {
                m.bytes.extend_from_slice(&header(0, false));
                m.text(libc::IFLA_IFNAME, there)
                    .put(libc::IFLA_ADDRESS, &macs.1)
                    .ne32(libc::IFLA_MTU, mtu)
                    .put(libc::IFLA_NET_NS_FD, &namespace.as_raw_fd().to_ne_bytes());
            });
        });
    });
    socket.request(m)
}

/// Creates a bridge.
pub(crate) fn create_bridge(socket: &mut Socket, name: &str) -> io::Result<()> {
    let mut m = creation(0, name);
    m.nest(libc::IFLA_LINKINFO, |m| {
        m.text(libc::IFLA_INFO_KIND, "bridge");
    });
    socket.request(m)
}

/// The properties of a VXLAN device (RFC 7348).
pub(crate) struct Vxlan<'a> {
    pub(crate) name: &'a str,
    /// The interface index of the device.
    pub(crate) index: u32,
    /// The namespace of the device. Its outer packets go through the namespace of the socket that creates it.
    pub(crate) namespace: &'a File,
    pub(crate) mac: [u8; 6],
    pub(crate) mtu: u32,
    pub(crate) vni: u32,
    /// The source address of the outer packets. If it is unspecified, the kernel takes that of the route.
    pub(crate) local: Ipv4Addr,
    pub(crate) port: u16,
}

/// Creates a VXLAN device that learns no addresses, and whose outer packets must not be fragmented.
pub(crate) fn create_vxlan(socket: &mut Socket, device: &Vxlan<'_>) -> io::Result<()> {
    let mut m = creation(device.index, device.name);
    m.put(libc::IFLA_ADDRESS, &device.mac)
        .ne32(libc::IFLA_MTU, device.mtu)
        .put(libc::IFLA_NET_NS_FD, &device.namespace.as_raw_fd().to_ne_bytes());
    m.nest(libc::IFLA_LINKINFO, |m| {
        m.text(libc::IFLA_INFO_KIND, "vxlan");
        m.nest(libc::IFLA_INFO_DATA, |m| {
            // No outer checksum: the packets inside have their own, and RFC 7348 wants no other. A host that has to compute it
            // for every packet carries only a third of the bytes.
            m.ne32(IFLA_VXLAN_ID, device.vni)
                .put(IFLA_VXLAN_LOCAL, &device.local.octets())
                .put(IFLA_VXLAN_LEARNING, &[0])
                .put(IFLA_VXLAN_PORT, &device.port.to_be_bytes())
                .put(IFLA_VXLAN_UDP_CSUM, &[0])
                .put(IFLA_VXLAN_DF, &[VXLAN_DF_SET]);
        });
    });
    socket.request(m)
}

/// Sets whether the outer packets of a VXLAN device may be fragmented.
pub(crate) fn allow_vxlan_fragments(socket: &mut Socket, index: u32, allows: bool) -> io::Result<()> {
    let mut m = Message::new(libc::RTM_NEWLINK, REQUEST | ACK, &header(index, false));
    m.nest(libc::IFLA_LINKINFO, |m| {
        m.text(libc::IFLA_INFO_KIND, "vxlan");
        m.nest(libc::IFLA_INFO_DATA, |m| {
            m.put(IFLA_VXLAN_DF, &[if allows { 0 } else { VXLAN_DF_SET }]);
        });
    });
    socket.request(m)
}

/// Creates a WireGuard device in a namespace. Its encrypted packets go through the namespace of the socket that creates it.
pub(crate) fn create_wireguard(
    socket: &mut Socket,
    name: &str,
    namespace: &File,
    mtu: u32,
) -> io::Result<()> {
    let mut m = creation(0, name);
    m.ne32(libc::IFLA_MTU, mtu)
        .put(libc::IFLA_NET_NS_FD, &namespace.as_raw_fd().to_ne_bytes());
    m.nest(libc::IFLA_LINKINFO, |m| {
        m.text(libc::IFLA_INFO_KIND, "wireguard");
    });
    socket.request(m)
}

/// Sets the MAC address and the MTU of an interface.
pub(crate) fn set_mac_and_mtu(socket: &mut Socket, index: u32, mac: [u8; 6], mtu: u32) -> io::Result<()> {
    let mut m = Message::new(libc::RTM_NEWLINK, REQUEST | ACK, &header(index, false));
    m.put(libc::IFLA_ADDRESS, &mac).ne32(libc::IFLA_MTU, mtu);
    socket.request(m)
}

/// Sets the MTU of an interface.
pub(crate) fn set_mtu(socket: &mut Socket, index: u32, mtu: u32) -> io::Result<()> {
    let mut m = Message::new(libc::RTM_NEWLINK, REQUEST | ACK, &header(index, false));
    m.ne32(libc::IFLA_MTU, mtu);
    socket.request(m)
}

/// The address and the port at which a VXLAN device receives its outer packets.
pub(crate) fn vxlan_local(socket: &mut Socket, index: u32) -> io::Result<Option<SocketAddrV4>> {
    let all = attributes_of(socket, index)?;
    let data = find(&all, libc::IFLA_LINKINFO).and_then(|info| find(&info, libc::IFLA_INFO_DATA));
    Ok(data.and_then(|data| {
        // The kernel leaves out an unspecified address.
        let local = find(&data, IFLA_VXLAN_LOCAL);
        let address = local.map_or(Some([0; 4]), |local| <[u8; 4]>::try_from(local).ok())?;
        let port = u16::from_be_bytes(find(&data, IFLA_VXLAN_PORT)?.try_into().ok()?);
        Some(SocketAddrV4::new(address.into(), port))
    }))
}

/// The MAC address of an interface, if the interface exists and has one.
pub(crate) fn mac(socket: &mut Socket, index: u32) -> io::Result<Option<[u8; 6]>> {
    Ok(find(&attributes_of(socket, index)?, libc::IFLA_ADDRESS).and_then(|mac| mac.try_into().ok()))
}

/// The attributes of an interface; empty if the interface does not exist.
fn attributes_of(socket: &mut Socket, index: u32) -> io::Result<Vec<u8>> {
    let request = Message::new(libc::RTM_GETLINK, REQUEST | DUMP, &header(0, false));
    let read = |body: &Vec<u8>| {
        let of = u32::from_ne_bytes(body.get(4..8)?.try_into().ok()?);
        (of == index).then(|| body.get(HEADER..).unwrap_or_default().to_vec())
    };
    Ok(socket.dump(request)?.iter().find_map(read).unwrap_or_default())
}

/// The names of all interfaces.
pub(crate) fn names(socket: &mut Socket) -> io::Result<Vec<String>> {
    let request = Message::new(libc::RTM_GETLINK, REQUEST | DUMP, &header(0, false));
    let read = |body: &Vec<u8>| {
        let name = String::from_utf8(find(body.get(HEADER..)?, libc::IFLA_IFNAME)?).ok()?;
        Some(name.trim_end_matches('\0').to_owned())
    };
    Ok(socket.dump(request)?.iter().filter_map(read).collect())
}

/// What the limit on forwarding needs to know of an interface.
struct LinkRole {
    index: u32,
    name: String,
    /// The driver of a virtual interface; empty for hardware.
    kind: String,
    /// The index of its bridge or bond.
    master: Option<u32>,
    is_up: bool,
}

impl LinkRole {
    fn read(body: &[u8]) -> Option<Self> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned();
        let all = body.get(HEADER..)?;
        let kind = find(all, libc::IFLA_LINKINFO).and_then(|info| find(&info, libc::IFLA_INFO_KIND));
        let master = find(all, libc::IFLA_MASTER);
        Some(Self {
            index: u32::from_ne_bytes(body.get(4..8)?.try_into().ok()?),
            name: text(&find(all, libc::IFLA_IFNAME)?),
            kind: text(&kind.unwrap_or_default()),
            master: master.and_then(|index| Some(u32::from_ne_bytes(*index.first_chunk()?))),
            is_up: i32::from_ne_bytes(body.get(8..12)?.try_into().ok()?) & libc::IFF_UP != 0,
        })
    }

    /// Whether it leads to other machines. A bridge does so if one of `all` is a card in it; any other has only guests.
    fn is_card_or_tunnel(&self, all: &[Self]) -> bool {
        let is_own_card = |port: &Self| {
            port.master == Some(self.index) && matches!(port.kind.as_str(), "" | "bond" | "vlan")
        };
        self.is_up && self.master.is_none() && (self.kind != "bridge" || all.iter().any(is_own_card))
    }
}

/// The names of the interfaces that are up, without the bridges of guests and the ports of bridges or bonds.
pub(crate) fn cards_and_tunnels(socket: &mut Socket) -> io::Result<Vec<String>> {
    let request = Message::new(libc::RTM_GETLINK, REQUEST | DUMP, &header(0, false));
    let all = Vec::from_iter(
        socket
            .dump(request)?
            .iter()
            .filter_map(|body| LinkRole::read(body)),
    );
    let found = all.iter().filter(|link| link.is_card_or_tunnel(&all));
    Ok(found.map(|link| link.name.clone()).collect())
}

/// The card or tunnel that has just come up, if a notice of the kernel says so.
pub(crate) fn came_up(kind: u16, body: &[u8]) -> Option<String> {
    let changed_flags = i32::from_ne_bytes(body.get(12..16)?.try_into().ok()?);
    let link = LinkRole::read(body).filter(|link| link.is_card_or_tunnel(&[]))?;
    (kind == libc::RTM_NEWLINK && changed_flags & libc::IFF_UP != 0).then_some(link.name)
}

/// Whether an interface is of a kind that VPNs use: WireGuard, TUN or TAP.
pub(crate) fn is_of_vpn(socket: &mut Socket, index: u32) -> io::Result<bool> {
    let info = find(&attributes_of(socket, index)?, libc::IFLA_LINKINFO);
    let kind = info.and_then(|info| find(&info, libc::IFLA_INFO_KIND));
    Ok(kind.is_some_and(|kind| kind == b"wireguard\0" || kind == b"tun\0"))
}

/// An interface whose neighbours find it by ARP.
pub(crate) struct EthernetLink {
    pub(crate) index: u32,
    pub(crate) mac: [u8; 6],
    /// Whether it is up and has a carrier.
    pub(crate) is_running: bool,
}

/// All interfaces that use ARP.
pub(crate) fn ethernet_links(socket: &mut Socket) -> io::Result<Vec<EthernetLink>> {
    let request = Message::new(libc::RTM_GETLINK, REQUEST | DUMP, &header(0, false));
    let read = |body: &Vec<u8>| {
        let flags = i32::from_ne_bytes(body.get(8..12)?.try_into().ok()?);
        let link = EthernetLink {
            index: u32::from_ne_bytes(body.get(4..8)?.try_into().ok()?),
            mac: find(body.get(HEADER..)?, libc::IFLA_ADDRESS)?.try_into().ok()?,
            is_running: flags & libc::IFF_RUNNING != 0,
        };
        (flags & (libc::IFF_NOARP | libc::IFF_LOOPBACK) == 0).then_some(link)
    };
    Ok(socket.dump(request)?.iter().filter_map(read).collect())
}

/// The index of the other end of a veth pair, in the namespace of that end.
pub(crate) fn peer(socket: &mut Socket, index: u32) -> io::Result<Option<u32>> {
    Ok(number_in(&attributes_of(socket, index)?, libc::IFLA_LINK))
}

/// The MTU of an interface.
pub(crate) fn mtu(socket: &mut Socket, index: u32) -> io::Result<Option<u32>> {
    Ok(number_in(&attributes_of(socket, index)?, libc::IFLA_MTU))
}

/// Makes an interface a port of a bridge.
pub(crate) fn add_to_bridge(socket: &mut Socket, index: u32, bridge: u32) -> io::Result<()> {
    let mut m = Message::new(libc::RTM_NEWLINK, REQUEST | ACK, &header(index, false));
    m.ne32(libc::IFLA_MASTER, bridge);
    socket.request(m)
}

/// The index of an interface, if the interface exists.
pub(crate) fn index(socket: &mut Socket, name: &str) -> io::Result<Option<u32>> {
    // Ask for one interface: a list of all grows with the number of containers.
    let mut request = Message::new(libc::RTM_GETLINK, REQUEST | ACK, &header(0, false));
    request.text(libc::IFLA_IFNAME, name);
    let found = match socket.dump(request) {
        Err(e) if e.raw_os_error() == Some(libc::ENODEV) => return Ok(None),
        found => found?,
    };
    let number = |body: &Vec<u8>| Some(u32::from_ne_bytes(body.get(4..8)?.try_into().ok()?));
    Ok(found.first().and_then(number))
}

/// Whether an interface can send: the kernel has noticed its carrier (RFC 2863, "up"), and as the port of a bridge it forwards.
///
/// The kernel may notice the carrier only after the call that put the interface up has returned.
pub(crate) fn has_carrier(socket: &mut Socket, index: u32) -> io::Result<bool> {
    /// linux/if.h
    const IF_OPER_UP: u8 = 6;
    /// linux/if_link.h and linux/if_bridge.h
    const IFLA_BRPORT_STATE: u16 = 1;
    const BR_STATE_FORWARDING: u8 = 3;
    let all = attributes_of(socket, index)?;
    let up = find(&all, libc::IFLA_OPERSTATE).is_some_and(|state| state.first() == Some(&IF_OPER_UP));
    let port = find(&all, libc::IFLA_LINKINFO)
        .and_then(|info| find(&info, libc::IFLA_INFO_SLAVE_DATA))
        .and_then(|port| find(&port, IFLA_BRPORT_STATE));
    Ok(up && port.is_none_or(|state| state.first() == Some(&BR_STATE_FORWARDING)))
}

/// Deletes an interface. If it does not exist, this succeeds.
pub(crate) fn delete(socket: &mut Socket, name: &str) -> io::Result<()> {
    // The request names the interface: the kernel may remove the interface itself, with its namespace, after a search for its index.
    let mut request = Message::new(libc::RTM_DELLINK, REQUEST | ACK, &header(0, false));
    request.text(libc::IFLA_IFNAME, name);
    match socket.request(request) {
        Err(e) if e.raw_os_error() == Some(libc::ENODEV) => Ok(()),
        deleted => deleted,
    }
}

/// Puts an interface up.
pub(crate) fn set_up(socket: &mut Socket, index: u32) -> io::Result<()> {
    let request = Message::new(libc::RTM_NEWLINK, REQUEST | ACK, &header(index, true));
    socket.request(request)
}

/// Puts an interface down. The other end of a veth pair loses its carrier.
pub(crate) fn set_down(socket: &mut Socket, index: u32) -> io::Result<()> {
    // The mask names the flag that changes, and the flag itself is not set.
    let mut fixed = header(index, false);
    fixed[12..16].copy_from_slice(&libc::IFF_UP.to_ne_bytes());
    socket.request(Message::new(libc::RTM_NEWLINK, REQUEST | ACK, &fixed))
}

/// Turns off generic receive offload (GRO) for an interface of the thread's namespace, as `ethtool -K NAME gro off` does.
pub(crate) fn disable_gro(name: &str) -> io::Result<()> {
    /// linux/ethtool.h
    const ETHTOOL_SGRO: u32 = 0x2c;
    let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    // struct ethtool_value: command, data.
    let mut value = [ETHTOOL_SGRO, 0];
    // SAFETY: all zeros is a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes().take(15)) {
        *to = from.cast_signed() as _;
    }
    request.ifr_ifru.ifru_data = value.as_mut_ptr().cast();
    // SAFETY: the request and the value to which it points outlive the call.
    check(unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request) })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::thread;

    use super::*;
    use crate::sys;

    #[test]
    fn a_bridge_with_a_card_counts_as_that_card() {
        let link = |index, kind: &str, master| LinkRole {
            index,
            name: String::new(),
            kind: kind.into(),
            master,
            is_up: true,
        };
        for (port, master, counts) in [
            ("", Some(1), true),
            ("bond", Some(1), true),
            ("vlan", Some(1), true),
            ("", None, false),
            ("veth", Some(1), false),
            ("tun", Some(1), false),
        ] {
            let all = [link(1, "bridge", None), link(2, port, master)];
            assert_eq!(all[0].is_card_or_tunnel(&all), counts, "{port} {master:?}");
            assert_eq!(all[1].is_card_or_tunnel(&all), master.is_none(), "{port}");
        }
    }

    #[test]
    fn an_interface_that_something_else_deletes_meanwhile_is_deleted() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("namespace");
        sys::make_namespace(&path).unwrap();
        let namespace = File::open(&path).unwrap();
        let start = Barrier::new(2);
        let delete_often = |creates: bool| -> io::Result<()> {
            sys::enter(&namespace).unwrap();
            let mut socket = Socket::route().unwrap();
            let deleted = (0..100).map(|_| {
                let created = if creates {
                    create_bridge(&mut socket, "b")
                } else {
                    Ok(())
                };
                start.wait();
                let deleted = created.and_then(|()| delete(&mut socket, "b"));
                start.wait();
                deleted
            });
            // Each thread goes on after an error: the other would wait for it.
            deleted.fold(Ok(()), Result::and)
        };
        let delete_often = &delete_often;
        let results = thread::scope(|scope| {
            let threads = [true, false].map(|creates| scope.spawn(move || delete_often(creates)));
            threads.map(|thread| thread.join().unwrap())
        });
        sys::drop_namespace(&path).unwrap();
        for result in results {
            result.unwrap();
        }
    }
}
