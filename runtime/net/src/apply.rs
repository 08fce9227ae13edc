//! Changes the network configuration of the kernel to the wanted state: the nftables tables, the devices to other
//! hosts, and the settings of the host itself.
//!
//! One thread makes these changes. It remembers the configuration that it sent to the kernel, and sends only
//! differences.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use ipnet::IpNet;

use crate::config::DataplaneConfig;
use crate::conntrack::{Conntrack, Done, LostServers};
use crate::containers::LinkSettings;
use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::host::addresses::HostAddresses;
use crate::host::firewall::{self, BlockingFirewall};
use crate::host::uplink::{self, Uplink};
use crate::host::{forwarding, ipv6};
use crate::kernel_state::{self, KernelState};
use crate::mtu;
use crate::namespace;
use crate::overlay::devices::{self, StepTaker, Underlay};
use crate::overlay::plan::{self as overlay_plan, OverlayState, OverlayStep};
use crate::overlay::probes::PeerProber;
use crate::overlay_path::OverlayPath;
use crate::ports::host_ports::HostPorts;
use crate::ports::proxy::{ProxiedPorts, Proxy};
use crate::steering;
use crate::sys;
use crate::sys::diag::ListeningSocket;
use crate::sys::link;
use crate::sys::netlink::Socket;
use crate::sys::nft::{self, Batch};
use crate::sys::path_mtu::PathMtuSocket;
use crate::tables::sets::{Elements, HOST_VPN_PEERS};
use crate::tables::{TABLE, plan};
use crate::wanted::{Key, Overlay, Protocol, PublishedPort, Wanted};
use crate::wireguard::Wireguard;

/// The result of [`crate::Dataplane::apply`].
#[derive(Debug, Default)]
pub struct Applied {
    /// The number of elements, routes and hosts that changed.
    pub changed: usize,
    /// How long the kernel took to change the nftables sets of the dataplane.
    pub kernel: Duration,
    /// The first error in setting up the connections to other hosts or to addresses outside the cluster. Containers of
    /// this host can still connect to each other, and the next call tries the failed step again.
    pub unreachable: Option<NetError>,
    /// Published ports on which a program of the host already listened. The program keeps its port until it stops
    /// listening, and a later call then publishes the port.
    pub left_to_programs: BTreeSet<(Protocol, u16)>,
    /// Published ports on which a program of the host listens but gets no connections, because the connections go to
    /// containers. The program started to listen while the daemon did not hold the port.
    pub shadowed: BTreeSet<(Protocol, u16)>,
    /// Firewalls of the host that may drop packets of containers.
    pub blocking_firewalls: BTreeSet<BlockingFirewall>,
    /// The running removals of tracked UDP flows that lead to an old port.
    forgotten: Vec<Done>,
}

impl Applied {
    /// Waits until the kernel has removed the tracked UDP flows to old ports.
    pub(crate) async fn settled(mut self) -> Result<Self, NetError> {
        for forgotten in std::mem::take(&mut self.forgotten) {
            forgotten.await.map_err(|_| NetError::Gone)??;
        }
        Ok(self)
    }

    /// Stores the error of a failed step in `unreachable`, unless an earlier error is already there.
    fn note_unreachable(&mut self, result: Result<(), NetError>) {
        if let Err(error) = result {
            self.unreachable.get_or_insert(error);
        }
    }
}

/// The state of the thread that configures the kernel. The thread runs in the dataplane's network namespace.
pub(crate) struct DataplaneWorker {
    config: DataplaneConfig,
    uplink: Uplink,
    /// The network namespace of the host.
    host: File,
    /// The network namespace of the dataplane.
    dataplane: File,
    /// Netlink socket for links, addresses and routes in the dataplane's namespace.
    links: Socket,
    /// Netlink socket for nftables in the dataplane's namespace.
    tables: Socket,
    /// Netlink socket for links, addresses and routes in the host's namespace.
    host_links: Socket,
    /// Netlink socket for nftables in the host's namespace.
    host_tables: Socket,
    conntrack: Conntrack,
    host_conntrack: Conntrack,
    /// The removals of flows to lost servers that may still run.
    lost_servers: Vec<LostServers>,
    /// The silent backends of the last change of the dataplane's sets.
    silent: BTreeSet<IpAddr>,
    prober: PeerProber,
    proxy: Proxy,
    ports: HostPorts,
    /// The elements that the nftables sets of the dataplane have in the kernel.
    elements: Elements,
    /// The elements that the nftables sets of the host have in the kernel.
    host_elements: Elements,
    /// The devices, hosts and routes that the kernel has for the connections to other hosts.
    overlay: OverlayState,
    /// The last result of [`devices::routes_beside_vpn`].
    beside_vpn: Option<Vec<IpNet>>,
    /// The host's routes to containers, and the gateways of its networks.
    host_addresses: HostAddresses,
    /// The WireGuard tunnel to other hosts, or the reason why this host cannot encrypt.
    wireguard: Result<Wireguard, String>,
    /// The wanted state of the last call of `apply`.
    wanted: Option<Arc<Wanted>>,
    /// Whether the nftables sets in the kernel have exactly the elements for `wanted`. False during a change, and after
    /// a failed change.
    is_complete: bool,
    /// The address families that this host uses.
    families: &'static [Family],
    /// Whether this thread has already set up the host to forward IPv6 packets.
    forwards_ipv6: bool,
    /// The host's firewalls that may drop packets of containers.
    blocking_firewalls: BTreeSet<BlockingFirewall>,
    /// True after the dataplane was removed because the host left its cluster.
    is_removed: Arc<AtomicBool>,
    /// The MTU of new links.
    mtu: Arc<AtomicU32>,
}

impl DataplaneWorker {
    /// Creates the dataplane, or continues with an existing dataplane. Also returns the settings for the links of
    /// containers.
    pub(crate) fn open(
        config: &DataplaneConfig,
        is_removed: Arc<AtomicBool>,
    ) -> Result<(Self, LinkSettings), NetError> {
        let uplink = Uplink::of(&config.name);
        let mut families = ipv6::families();
        let host =
            File::open("/proc/thread-self/ns/net").map_err(failed_to("open the host's network namespace"))?;
        let path = config.dataplane_namespace();
        let is_new = !namespace::exists(&path);
        if is_new {
            let _ = sys::drop_namespace(&path);
            sys::make_namespace(&path).map_err(failed_to("make the dataplane's namespace"))?;
        }
        let dataplane = File::open(&path).map_err(failed_to("open the dataplane's namespace"))?;
        let mut host_links = Socket::route().map_err(failed_to("open a netlink socket"))?;
        let mut host_tables = Socket::netfilter().map_err(failed_to("open a netlink socket"))?;
        let proxy_tables = Socket::netfilter().map_err(failed_to("open a netlink socket"))?;
        if is_new {
            // An earlier dataplane of this name that was not removed left a useless link and tables.
            link::delete(&mut host_links, &uplink.host_end)
                .map_err(failed_to(format!("remove the old link {}", uplink.host_end)))?;
            remove_host_tables(&mut host_tables, &uplink, families)
                .map_err(failed_to(format!("remove the old table {}", uplink.table)))?;
        }
        let ports = HostPorts::open(families.contains(&Family::V6))?;
        let path_mtu = PathMtuSocket::open().map_err(failed_to("open a socket for ICMP"))?;
        uplink::create(&mut host_links, &uplink, &dataplane, mtu::ETHERNET)?;
        let blocking_firewalls = set_up_host(&mut host_links, &mut host_tables, &uplink, config)?;
        sys::enter(&dataplane).map_err(failed_to("enter the dataplane's namespace"))?;
        let egress_program = steering::steer(config.steering);
        let mut links = Socket::route().map_err(failed_to("open a netlink socket"))?;
        let mut tables = Socket::netfilter().map_err(failed_to("open a netlink socket"))?;
        kernel_state::make_dataplane_tables(&mut tables, &uplink, &[Family::V4], &config.blocked)?;
        if families.contains(&Family::V6)
            && let Err(why) =
                kernel_state::make_dataplane_tables(&mut tables, &uplink, &[Family::V6], &config.blocked)
        {
            ipv6::give_up(&why)?;
            families = ipv6::families();
        }
        uplink::set_up_dataplane_end(&mut links, &uplink, families)?;
        let mut wireguard = Wireguard::open(config.wireguard_namespace(), &dataplane, config.encryption);
        devices::widen(&mut links, wireguard.as_mut().ok(), families)?;
        let state = kernel_state::read(
            (&mut links, &mut tables),
            (&mut host_links, &mut host_tables),
            &uplink,
            wireguard.as_mut().ok(),
            families,
        )?;
        let copy = || {
            dataplane
                .try_clone()
                .map_err(failed_to("open the dataplane's namespace"))
        };
        let host_copy = host
            .try_clone()
            .map_err(failed_to("open the host's network namespace"))?;
        let mtu = Arc::new(AtomicU32::new(mtu::ETHERNET));
        let settings = LinkSettings {
            dataplane: copy()?,
            families,
            egress_program,
            mtu: mtu.clone(),
        };
        let worker = Self {
            config: config.clone(),
            uplink,
            conntrack: Conntrack::start(copy()?)?,
            host_conntrack: Conntrack::start(host_copy)?,
            lost_servers: Vec::new(),
            silent: BTreeSet::new(),
            prober: PeerProber::start(copy()?, path_mtu)?,
            proxy: Proxy::start(copy()?, proxy_tables)?,
            host,
            dataplane,
            links,
            tables,
            host_links,
            host_tables,
            ports,
            elements: state.elements,
            host_elements: state.host_elements,
            overlay: state.overlay,
            beside_vpn: None,
            host_addresses: state.host_addresses,
            wireguard,
            wanted: None,
            is_complete: false,
            families,
            forwards_ipv6: false,
            blocking_firewalls,
            is_removed,
            mtu,
        };
        Ok((worker, settings))
    }

    pub(crate) fn conntrack(&self) -> Conntrack {
        self.conntrack.clone()
    }

    pub(crate) fn prober(&self) -> PeerProber {
        self.prober.clone()
    }

    /// Lists the programs of the host that listen on a port.
    pub(crate) fn listening(&mut self) -> Result<Vec<(Protocol, ListeningSocket)>, NetError> {
        let forwarded = plan::forwarded_ports(&self.host_elements);
        let listening = self.ports.listening(&forwarded);
        listening.map_err(failed_to("list the programs that listen on this host"))
    }

    /// The public key of this host, or the reason why it cannot encrypt.
    pub(crate) fn key(&self) -> Result<Key, NetError> {
        let key = self.wireguard.as_ref().map(Wireguard::key);
        key.map_err(|why| NetError::NoEncryption(why.clone()))
    }

    /// Replaces the key of this host, if it can encrypt.
    pub(crate) fn renew_key(&mut self) -> Result<(), NetError> {
        match &mut self.wireguard {
            Ok(wireguard) => wireguard.renew_key(),
            Err(_) => Ok(()),
        }
    }

    /// Runs a closure in the host's namespace.
    fn in_host_namespace<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, NetError>,
    ) -> Result<T, NetError> {
        sys::enter(&self.host).map_err(failed_to("enter the host's namespace"))?;
        let result = work(self);
        sys::enter(&self.dataplane).map_err(failed_to("return to the dataplane's namespace"))?;
        result
    }

    /// Makes the missing parts of the dataplane: its namespace's file, the link to the host, and all tables. Existing parts
    /// stay.
    fn set_up(&mut self) -> Result<(), NetError> {
        let path = self.config.dataplane_namespace();
        sys::enter(&self.dataplane).map_err(failed_to("enter the dataplane's namespace"))?;
        if !namespace::exists(&path) {
            sys::keep_namespace(&path).map_err(failed_to("keep the dataplane's namespace"))?;
        }
        self.set_up_host()?;
        kernel_state::make_dataplane_tables(
            &mut self.tables,
            &self.uplink,
            self.families,
            &self.config.blocked,
        )?;
        uplink::set_up_dataplane_end(&mut self.links, &self.uplink, self.families)
    }

    /// Makes the missing parts in the host's namespace.
    fn set_up_host(&mut self) -> Result<(), NetError> {
        let mtu = self.mtu.load(Ordering::Relaxed);
        uplink::create(&mut self.host_links, &self.uplink, &self.dataplane, mtu)?;
        self.blocking_firewalls = self.in_host_namespace(|worker| {
            set_up_host(
                &mut worker.host_links,
                &mut worker.host_tables,
                &worker.uplink,
                &worker.config,
            )
        })?;
        Ok(())
    }

    /// Creates the dataplane again if it was removed when the host left a cluster.
    pub(crate) fn set_up_if_removed(&mut self) -> Result<(), NetError> {
        if self.is_removed.load(Ordering::Relaxed) {
            self.set_up()?;
            let state = self.read_state()?;
            self.remember(state);
            self.is_removed.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    fn read_state(&mut self) -> Result<KernelState, NetError> {
        kernel_state::read(
            (&mut self.links, &mut self.tables),
            (&mut self.host_links, &mut self.host_tables),
            &self.uplink,
            self.wireguard.as_mut().ok(),
            self.families,
        )
    }

    fn remember(&mut self, state: KernelState) {
        self.elements = state.elements;
        self.host_elements = state.host_elements;
        self.overlay = state.overlay;
        self.host_addresses = state.host_addresses;
    }

    fn step_taker(&mut self) -> StepTaker<'_> {
        StepTaker {
            host_links: &mut self.host_links,
            links: &mut self.links,
            host: &self.host,
            dataplane: &self.dataplane,
            wireguard: self.wireguard.as_mut().ok(),
            families: self.families,
            has_link: self.wanted.as_ref().is_some_and(|wanted| wanted.overlay.has_link),
            device: None,
        }
    }

    /// Returns the MTU of the interface that connects this host to other hosts. Sets a matching MTU for the link
    /// between host and dataplane, and for the links of new containers.
    ///
    /// The links of existing containers keep their MTU. If such a container sends a packet that is too large, the
    /// kernel reports the allowed size to the container by ICMP.
    fn update_mtu(&mut self, own: Option<Ipv4Addr>) -> Result<u32, NetError> {
        let underlay = match own {
            Some(own) => Underlay::find(&mut self.host_links, own)?.mtu,
            None => mtu::ETHERNET,
        };
        self.prober.set_underlay(underlay);
        let mtu = mtu::of_links(underlay);
        self.mtu.store(mtu, Ordering::Relaxed);
        uplink::set_mtu((&mut self.host_links, &mut self.links), &self.uplink, mtu)?;
        Ok(underlay)
    }

    /// Finds out whether this host reaches the others through a VPN.
    fn look_for_vpn(&mut self, overlay: &Overlay) -> Result<(), NetError> {
        let look = |own| devices::routes_beside_vpn(&mut self.host_links, own, overlay.has_link);
        let found = overlay.own.map_or(Ok(None), look);
        self.beside_vpn = found.map_err(failed_to("list the host's routes"))?;
        Ok(())
    }

    /// Executes steps that change the devices, hosts and routes for the connections to other hosts. If a step fails,
    /// the other steps are still executed, and the next call tries the failed step again.
    fn take_steps(&mut self, steps: &[(OverlayPath, OverlayStep)], done: &mut Applied) {
        let mut taker = self.step_taker();
        let results: Vec<_> = (steps.iter())
            .map(|(path, step)| taker.take(*path, *step))
            .collect();
        for ((path, step), result) in steps.iter().zip(results) {
            if result.is_ok() {
                self.overlay.record(*path, *step);
                done.changed += 1;
            }
            done.note_unreachable(result);
        }
    }

    /// Compares the real state of the kernel with the last wanted state, and corrects the differences.
    pub(crate) fn repair(&mut self) -> Result<Applied, NetError> {
        let Some(wanted) = self.wanted.clone() else {
            // The rules of a firewall that has started meanwhile must hold for the first port.
            if !self.is_removed.load(Ordering::Relaxed) {
                self.set_up_host()?;
                let mut elements = Elements::new();
                for family in self.families {
                    elements.extend(kernel_state::read_host_sets(
                        &mut self.host_tables,
                        &self.uplink,
                        *family,
                    )?);
                }
                self.host_elements = elements;
            }
            return Ok(Applied::default());
        };
        self.is_complete = false;
        self.set_up()?;
        let resized = self.update_mtu(wanted.overlay.own);
        let resized = resized.and_then(|underlay| {
            let mut taker = self.step_taker();
            taker.check_source(wanted.overlay.own)?;
            taker.set_mtu(underlay)
        });
        let resized = resized.and(self.look_for_vpn(&wanted.overlay));
        // `forward_ipv6` reads the host's sets again if it has to make a table that another program removed. The differences
        // are counted against what was there before.
        let host_elements = self.host_elements.clone();
        self.forwards_ipv6 = false;
        // A failure is reported below, where `apply` tries it again.
        let _ = self.forward_ipv6(&wanted);
        let found = self.read_state()?;
        let known = KernelState {
            elements: std::mem::take(&mut self.elements),
            host_elements,
            overlay: std::mem::take(&mut self.overlay),
            host_addresses: std::mem::take(&mut self.host_addresses),
        };
        let changed = known.differences(&found);
        self.remember(found);
        let done = self.apply(wanted)?;
        let unreachable = resized.err().or(done.unreachable);
        Ok(Applied {
            changed,
            unreachable,
            ..done
        })
    }

    /// Makes the host forward IPv6 once a container of this host or a port needs it. Until then, the IPv6 settings of the host
    /// stay untouched.
    fn forward_ipv6(&mut self, wanted: &Wanted) -> Result<(), NetError> {
        if self.forwards_ipv6 || !wanted.forwards_ipv6() {
            return Ok(());
        }
        self.in_host_namespace(|worker| {
            let (uplink, tables) = (&worker.uplink, &mut worker.host_tables);
            uplink::set_up_host_end_ipv6(&mut worker.host_links, uplink)?;
            kernel_state::make_host_table(tables, uplink, Family::V6)?;
            firewall::open(tables, uplink)?;
            ipv6::keep_router_advertisements()?;
            forwarding::enable(tables, uplink, Family::V6, &worker.config.state_dir)
        })?;
        let sets = kernel_state::read_host_sets(&mut self.host_tables, &self.uplink, Family::V6)?;
        self.host_elements.extend(sets);
        self.forwards_ipv6 = true;
        Ok(())
    }

    /// Changes the network configuration of the kernel to the wanted state.
    pub(crate) fn apply(&mut self, wanted: Arc<Wanted>) -> Result<Applied, NetError> {
        self.set_up_if_removed()?;
        let old = self.wanted.replace(wanted.clone());
        let mut done = Applied {
            blocking_firewalls: self.blocking_firewalls.clone(),
            ..Applied::default()
        };
        if old.as_ref().map(|old| old.overlay.own) != Some(wanted.overlay.own) {
            // The next repair tries a failed step again.
            let updated = self.update_mtu(wanted.overlay.own);
            done.note_unreachable(updated.and(self.look_for_vpn(&wanted.overlay)));
        }
        // Until everything is done, the kernel may have a mixture of the old and the new state.
        let old = old.filter(|_| std::mem::take(&mut self.is_complete));
        let encrypts = wanted.encrypts || wanted.endpoints.values().any(|e| e.encrypted);
        let encrypts = self.wireguard.is_ok() && encrypts;
        let overlay = overlay_plan::wanted_state(&wanted.overlay, encrypts, |address| {
            wanted.endpoints.contains_key(address)
        });
        let is_known = |address: &IpAddr| wanted.endpoints.contains_key(address) || overlay.reaches(address);
        let lost = std::mem::take(&mut self.lost_servers).into_iter();
        let is_back = |address: &IpAddr| is_known(address) && !wanted.silent.contains(address);
        self.lost_servers = lost.filter_map(|servers| servers.unfinished(is_back)).collect();
        let (before, after) = overlay_plan::steps(&overlay, &self.overlay);
        self.take_steps(&before, &mut done);
        self.add_target_ports(&wanted)?;
        self.apply_elements(&wanted, old.as_deref(), &mut done)?;
        let forwarded = self.forward_ipv6(&wanted);
        done.note_unreachable(forwarded);
        self.apply_host_elements(&wanted, &overlay, &mut done)?;
        let needed = HostAddresses::wanted(&wanted);
        match (self.host_addresses).change_to(&needed, &mut self.host_links, &self.uplink) {
            Ok(changed) => done.changed += changed,
            Err(error) => done.note_unreachable(Err(error)),
        }
        self.hold_ports(&wanted, &done.left_to_programs)?;
        self.take_steps(&after, &mut done);
        let had = old.iter().flat_map(|old| old.endpoints.keys().copied());
        let lost = removed_routes(&after)
            .chain(had)
            .filter(|address| !is_known(address));
        (self.lost_servers).extend(self.conntrack.forget_lost_servers(lost.collect()));
        self.is_complete = true;
        Ok(done)
    }

    /// Changes the dataplane's nftables sets and the ports of the proxy to the wanted state. `old` is the previous
    /// wanted state if the sets in the kernel match it exactly, so that only the differences must be computed.
    fn apply_elements(
        &mut self,
        wanted: &Wanted,
        old: Option<&Wanted>,
        done: &mut Applied,
    ) -> Result<(), NetError> {
        let mut changes = match old {
            Some(old) => plan::changes_between(old, wanted, &self.elements),
            None => plan::changes(&plan::wanted_elements(wanted, &self.elements), &self.elements),
        };
        changes.retain(|(family, _), _| self.families.contains(family));
        self.proxy.set(ProxiedPorts {
            own: wanted.overlay.own,
            backends: plan::proxied_backends(wanted),
        });
        let mut unused = plan::unused_backends(&changes, &self.silent, wanted);
        unused.extend(
            old.into_iter()
                .flat_map(|old| plan::left_out_of_udp_ports(old, wanted)),
        );
        self.conntrack.take_back(plan::added_backends(&changes));
        for part in plan::transactions(changes) {
            for family in self.families {
                let mut batch = Batch::new(*family, TABLE);
                for ((_, set), (removed, added)) in part.iter().filter(|((of, _), _)| of == family) {
                    done.changed += removed.len() + added.len();
                    batch.remove(set, removed);
                    batch.add(set, added);
                }
                let began = Instant::now();
                batch
                    .commit(&mut self.tables)
                    .map_err(failed_to("change the nftables sets of the dataplane"))?;
                done.kernel += began.elapsed();
            }
            plan::record(&mut self.elements, &part);
        }
        let may_answer = old.is_some_and(|old| !old.udp_servers.is_disjoint(&unused));
        self.conntrack.forget_backends(unused, may_answer);
        let newly_silent = &wanted.silent - &self.silent;
        (self.lost_servers).extend(self.conntrack.forget_lost_servers(newly_silent));
        self.silent.clone_from(&wanted.silent);
        Ok(())
    }

    /// Changes the host's nftables sets, which send connections to published ports to the dataplane.
    fn apply_host_elements(
        &mut self,
        wanted: &Wanted,
        overlay: &OverlayState,
        done: &mut Applied,
    ) -> Result<(), NetError> {
        (done.left_to_programs, done.shadowed) = self.ports.used_by_programs(wanted, &self.host_elements);
        let hosts = overlay.plain.hosts.keys().copied();
        let mut elements = plan::wanted_host_elements(wanted, hosts, &done.left_to_programs);
        elements.extend(plan::target_ports(wanted, &self.host_elements));
        if let Some(beside) = &self.beside_vpn {
            let is_inside = |host: &&Ipv4Addr| !beside.iter().any(|to| to.contains(&IpAddr::V4(**host)));
            let inside = overlay.plain.hosts.keys().filter(is_inside);
            let inside = inside.map(|host| (host.octets().to_vec(), None));
            elements.insert((Family::V4, HOST_VPN_PEERS), inside.collect());
        }
        let changes = plan::changes(&elements, &self.host_elements);
        let udp_ports = plan::changed_udp_ports(&changes);
        done.changed += self.change_host_sets(changes)?;
        let dataplane = [Family::V4, Family::V6].map(|family| self.uplink.addresses(family).1);
        done.forgotten
            .extend(self.host_conntrack.forget_ports(udp_ports, dataplane));
        Ok(())
    }

    /// The host's firewall must see the port of a container before the first client can reach it.
    fn add_target_ports(&mut self, wanted: &Wanted) -> Result<(), NetError> {
        let mut elements = self.host_elements.clone();
        for (set, targets) in plan::target_ports(wanted, &self.host_elements) {
            elements.entry(set).or_default().extend(targets);
        }
        self.change_host_sets(plan::changes(&elements, &self.host_elements))
            .map(drop)
    }

    /// Returns the number of changed elements.
    fn change_host_sets(&mut self, changes: plan::Changes) -> Result<usize, NetError> {
        let mut changed = 0;
        for ((family, set), change) in changes {
            // A host that does not forward IPv6 has no IPv6 table.
            if !self.host_elements.contains_key(&(family, set)) {
                continue;
            }
            let mut batch = Batch::new(family, &self.uplink.table);
            changed += change.0.len() + change.1.len();
            batch.remove(set, &change.0);
            batch.add(set, &change.1);
            batch
                .commit(&mut self.host_tables)
                .map_err(failed_to(format!("change the host's set {set}")))?;
            plan::record(&mut self.host_elements, &[((family, set), change)].into());
        }
        Ok(changed)
    }

    /// Binds a socket to each published port, so that a program that wants to listen on the port gets an error.
    fn hold_ports(
        &mut self,
        wanted: &Wanted,
        left_to_programs: &BTreeSet<PublishedPort>,
    ) -> Result<(), NetError> {
        let (obsolete, missing) = self.ports.changes(wanted, left_to_programs);
        self.ports.release(&obsolete);
        if !missing.is_empty() {
            self.in_host_namespace(|worker| {
                worker.ports.hold(missing);
                Ok(())
            })?;
        }
        self.ports.relay_ipv6(wanted);
        Ok(())
    }

    /// Removes the dataplane and its settings on the host, but not the namespaces of containers. If a step fails, the
    /// other steps are still executed, and the first error is returned.
    pub(crate) fn remove(&mut self) -> Result<(), NetError> {
        self.ports.release_all();
        let mut first = Ok(());
        let mut note = |result: Result<(), NetError>| {
            if first.is_ok() {
                first = result;
            }
        };
        note(
            remove_host_tables(&mut self.host_tables, &self.uplink, self.families)
                .map_err(failed_to("remove the host's tables")),
        );
        note(firewall::close(&mut self.host_tables, &self.uplink));
        // The devices must be gone at once, because they use UDP ports of the host's namespace.
        let mut done = Applied::default();
        let steps = OverlayPath::ALL.map(|path| (path, OverlayStep::RemoveDevice));
        self.take_steps(&steps, &mut done);
        note(done.unreachable.map_or(Ok(()), Err));
        let host_end = &self.uplink.host_end;
        note(
            link::delete(&mut self.host_links, host_end)
                .map_err(failed_to(format!("remove the link {host_end}"))),
        );
        // The thread stays in the host's namespace, because it would keep the other one alive.
        note(
            sys::enter(&self.host)
                .map_err(failed_to("enter the host's namespace"))
                .and_then(|()| forwarding::restore(&self.config.state_dir, self.families)),
        );
        note(
            sys::drop_namespace(&self.config.dataplane_namespace())
                .map_err(failed_to("remove the dataplane's namespace")),
        );
        for set in self.elements.values_mut() {
            set.clear();
        }
        self.host_addresses = HostAddresses::default();
        self.wanted = None;
        self.is_removed.store(true, Ordering::Relaxed);
        self.forwards_ipv6 = false;
        first
    }
}

/// Returns the addresses of the remote containers whose routes are removed by these steps.
fn removed_routes(steps: &[(OverlayPath, OverlayStep)]) -> impl Iterator<Item = IpAddr> {
    steps.iter().filter_map(|(_, step)| match step {
        OverlayStep::RemoveRoute(address) => Some(*address),
        OverlayStep::RemoveDevice
        | OverlayStep::AddDevice(..)
        | OverlayStep::AddHost { .. }
        | OverlayStep::RemoveHost(..)
        | OverlayStep::AddRoute(..) => None,
    })
}

/// Sets up IPv4 in the host's namespace: the host's end of the link to the dataplane, the nftables table, forwarding,
/// and rules in the firewalls of other programs. Returns the firewalls that may still drop packets of containers. The
/// calling thread must be in the host's namespace.
fn set_up_host(
    links: &mut Socket,
    tables: &mut Socket,
    uplink: &Uplink,
    config: &DataplaneConfig,
) -> Result<BTreeSet<BlockingFirewall>, NetError> {
    uplink::set_up_host_end(links, uplink)?;
    kernel_state::make_host_table(tables, uplink, Family::V4)?;
    // A trial only sends from the host itself, and may be killed before it can turn forwarding off again.
    if config.name != DataplaneConfig::TRIAL_NAME {
        forwarding::enable(tables, uplink, Family::V4, &config.state_dir)?;
    }
    // Another version or a saved firewall may have left this table, even if nothing needs IPv6 now.
    if nft::table_exists(tables, Family::V6, &uplink.table).map_err(failed_to("list tables"))? {
        kernel_state::make_host_table(tables, uplink, Family::V6)?;
        forwarding::restrict(tables, uplink, Family::V6, &config.state_dir)?;
    }
    firewall::open(tables, uplink)
}

/// Removes the host's tables, if they exist.
fn remove_host_tables(tables: &mut Socket, uplink: &Uplink, families: &[Family]) -> io::Result<()> {
    for family in families {
        if nft::table_exists(tables, *family, &uplink.table)? {
            let mut batch = Batch::new(*family, &uplink.table);
            batch.delete_table();
            batch.commit(tables)?;
        }
    }
    Ok(())
}
