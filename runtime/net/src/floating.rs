//! An address that moves between hosts: finds its interface, adds and removes it, and talks about it with the neighbours.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::sys::leased_address::{self, ListedAddress};
use crate::sys::neighbour_socket::NeighbourSocket;
use crate::sys::netlink::Socket;
use crate::sys::{diag, link, route};

/// Seconds after which the kernel removes the address of a process that has died or is frozen.
const LEASE_SECONDS: u32 = 5;
/// The index of the loopback interface in every namespace.
const LOOPBACK: u32 = 1;

/// Why a host cannot answer for a floating address in its subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LinkObstacle {
    /// No interface is in the subnet.
    #[error(
        "this host has no interface in the subnet of the address: choose another address, or set --floating-driver"
    )]
    OtherSubnet,
    /// The interface is down.
    #[error("the interface in the subnet of the address has no carrier: check its cable")]
    NoCarrier,
    /// Another program has added the address.
    #[error("another program has given the address to this host: remove it there, or choose another address")]
    Configured,
    /// The subnet of an interface, or the prefix of the setting, reserves the address.
    #[error("the address is the first or the last one of its subnet: choose another address")]
    Reserved,
}

/// A floating address on this host. Dropping this value leaves the address until its lease ends.
pub struct FloatingLink {
    address: IpNet,
    socket: Socket,
    /// At the interface in the subnet of the address, if there is one.
    neighbours: Option<NeighbourSocket>,
    /// Each interface of a host may answer for all its addresses.
    own_macs: Vec<[u8; 6]>,
}

fn shares_subnet(address: IpNet, entry: &ListedAddress) -> bool {
    entry.net.contains(&address.addr()) || address.contains(&entry.net.addr())
}

impl FloatingLink {
    /// Changes nothing. An interface fits if its subnet contains the address, or if the prefix of `address` contains the interface.
    ///
    /// # Errors
    /// [`NetError`] with the step that failed, as for all other methods.
    pub fn open(address: IpNet) -> Result<Self, NetError> {
        Ok(Self {
            address,
            socket: Socket::route().map_err(failed_to("open a netlink socket"))?,
            neighbours: None,
            own_macs: Vec::new(),
        })
    }

    /// The entries of the floating address, and those of all other addresses.
    fn entries(&mut self) -> Result<(Vec<ListedAddress>, Vec<ListedAddress>), NetError> {
        let address = self.address.addr();
        let all = leased_address::list(&mut self.socket, Family::of(address))
            .map_err(failed_to("list the addresses of the host"))?;
        Ok(all.into_iter().partition(|entry| entry.net.addr() == address))
    }

    /// Chooses the interface for the address. Call this first, and again from time to time.
    pub fn survey(&mut self) -> Result<Option<LinkObstacle>, NetError> {
        let ((same, others), address) = (self.entries()?, self.address);
        let links =
            link::ethernet_links(&mut self.socket).map_err(failed_to("list the network interfaces"))?;
        self.own_macs = links.iter().map(|link| link.mac).collect();
        let chosen = (others.iter())
            .filter(|entry| shares_subnet(address, entry))
            .filter_map(|entry| links.iter().find(|link| link.index == entry.index))
            .min_by_key(|link| (!link.is_running, link.index));
        if chosen.map(|link| (link.index, link.mac)) != self.neighbours.as_ref().map(|at| (at.index, at.mac))
        {
            let opened = chosen.map(|link| NeighbourSocket::open(address.addr(), link.index, link.mac));
            self.neighbours = opened
                .transpose()
                .map_err(failed_to("open a socket to the neighbours"))?;
        }
        // A subnet with one or two addresses reserves none (RFC 3021).
        let is_reserved = others.iter().map(|entry| entry.net).chain([address]).any(|net| {
            net.prefix_len() + 1 < net.max_prefix_len()
                && [net.network(), net.broadcast()].contains(&address.addr())
        });
        Ok(match chosen {
            Some(link) if !link.is_running => Some(LinkObstacle::NoCarrier),
            _ if same.iter().any(|entry| !entry.is_leased) => Some(LinkObstacle::Configured),
            Some(_) if is_reserved => Some(LinkObstacle::Reserved),
            Some(_) => None,
            None => Some(LinkObstacle::OtherSubnet),
        })
    }

    /// The address of the host in the subnet of the floating address, from which other hosts would see it call.
    pub fn own_address(&mut self) -> Result<Option<IpAddr>, NetError> {
        let others = self.entries()?.1;
        let own = others.iter().find(|entry| shares_subnet(self.address, entry));
        Ok(own.map(|entry| entry.net.addr()))
    }

    /// Whether the host has the address from [`Self::hold`], also of an earlier process.
    pub fn is_leased(&mut self) -> Result<bool, NetError> {
        Ok(self.entries()?.0.iter().any(|entry| entry.is_leased))
    }

    /// Adds the address for five seconds, unless another program has added it. Outside its subnet, the loopback interface gets it.
    pub fn hold(&mut self) -> Result<(), NetError> {
        if self.entries()?.0.iter().any(|entry| !entry.is_leased) {
            return Ok(());
        }
        let index = self.neighbours.as_ref().map_or(LOOPBACK, |at| at.index);
        leased_address::lease(&mut self.socket, index, self.address.addr(), LEASE_SECONDS)
            .map_err(failed_to("add the floating address"))
    }

    /// Resets the connections to the address and removes it, unless another program has added it.
    pub fn release(&mut self) -> Result<(), NetError> {
        for entry in self.entries()?.0.into_iter().filter(|entry| entry.is_leased) {
            // Without the address, the host could not tell its clients that no answer will come. A socket of IPv6 serves both families.
            for family in [Family::V4, Family::V6] {
                // The address must go even if the kernel cannot do this.
                let _ = diag::open()
                    .and_then(|mut socket| diag::reset_connections(&mut socket, family, entry.net.addr()));
            }
            route::remove_address(
                &mut self.socket,
                entry.index,
                entry.net.addr(),
                entry.net.prefix_len(),
            )
            .map_err(failed_to("remove the floating address"))?;
        }
        Ok(())
    }

    /// Tells the subnet that the address is here.
    pub fn announce(&self) -> Result<(), NetError> {
        self.send(NeighbourSocket::announce)
            .map_err(failed_to("announce the floating address"))
    }

    /// Asks the subnet who has the address. [`Self::other_owner`] returns the answer.
    pub fn probe(&self) -> Result<(), NetError> {
        self.send(NeighbourSocket::probe)
            .map_err(failed_to("ask who has the floating address"))
    }

    fn send(&self, send: fn(&NeighbourSocket) -> io::Result<()>) -> io::Result<()> {
        self.neighbours.as_ref().map_or(Ok(()), send)
    }

    /// The lowest MAC address of another machine that has claimed the address since the last call, and whether it is lower than ours.
    pub fn other_owner(&self) -> Option<([u8; 6], bool)> {
        let at = self.neighbours.as_ref()?;
        let lowest = at
            .owners()
            .into_iter()
            .filter(|mac| !self.own_macs.contains(mac))
            .min()?;
        Some((lowest, lowest < at.mac))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
    use std::time::{Duration, Instant};

    use super::*;
    use crate::host::ipv6;
    use crate::namespace::inside;
    use crate::test_lan::TestLan;

    /// Repeats `send` until `link` hears an owner, and returns the number of that host.
    fn heard(link: &FloatingLink, send: impl Fn() -> Result<(), NetError>) -> u8 {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let sent = send();
            if let Some((mac, _)) = link.other_owner() {
                return mac[5];
            }
            assert!(Instant::now() < deadline, "no owner is heard: {sent:?}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    #[test]
    fn neighbours_hear_the_holder_and_other_addresses_stay_as_they_are() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().unwrap();
        let mut lan = TestLan::make(dir.path()).unwrap();
        lan.add(1).unwrap();
        lan.add(2).unwrap();
        let open = |host: u8, address: IpAddr| {
            let work = || {
                let mut link = FloatingLink::open(address.into()).unwrap();
                (link.survey().unwrap(), link)
            };
            inside(&lan.namespace(host), work).unwrap()
        };
        assert_eq!(open(1, [192, 0, 2, 1].into()).0, Some(LinkObstacle::OtherSubnet));
        for last in [0, 255] {
            assert_eq!(
                open(1, TestLan::address(last).into()).0,
                Some(LinkObstacle::Reserved)
            );
        }
        for family in [Family::V4, Family::V6]
            .into_iter()
            .filter(|family| ipv6::families().contains(family))
        {
            let address = |host| match family {
                Family::V4 => IpAddr::from(TestLan::address(host)),
                Family::V6 => IpAddr::from(TestLan::address_ipv6(host)),
            };
            let ((obstacle, mut one), (_, two)) = (open(1, address(3)), open(2, address(3)));
            assert_eq!(obstacle, None);
            assert_eq!(heard(&one, || two.announce()), 2);
            one.hold().unwrap();
            assert_eq!(heard(&two, || two.probe()), 1);
            assert!(open(1, address(3)).1.is_leased().unwrap());
            let socket = inside(&lan.namespace(1), || UdpSocket::bind((family.unspecified(), 0)))
                .unwrap()
                .unwrap();
            socket.connect((address(2), 9)).unwrap();
            assert_eq!(socket.local_addr().unwrap().ip(), address(1));
            let listen = || TcpListener::bind((family.unspecified(), 0)).unwrap();
            let listener = inside(&lan.namespace(1), listen).unwrap();
            let port = listener.local_addr().unwrap().port();
            let connect = || [3, 1].map(|to| TcpStream::connect((address(to), port)).unwrap());
            let [mut visitor, bystander] = inside(&lan.namespace(2), connect).unwrap();
            let _accepted = [listener.accept().unwrap(), listener.accept().unwrap()];
            inside(&lan.namespace(1), || one.release().unwrap()).unwrap();
            visitor.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            assert_eq!(
                visitor.read(&mut [0]).unwrap_err().kind(),
                io::ErrorKind::ConnectionReset
            );
            assert!(bystander.take_error().unwrap().is_none());
            assert!(!one.is_leased().unwrap());

            let (_, mut own) = open(1, address(1));
            own.hold().unwrap();
            own.release().unwrap();
            assert_eq!(open(1, address(1)).0, Some(LinkObstacle::Configured));
        }
    }
}
