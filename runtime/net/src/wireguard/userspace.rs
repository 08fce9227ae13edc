//! WireGuard in this process, for kernels without WireGuard. boringtun (`Tunn`) makes the handshakes and encrypts the
//! packets between a TAP device and a UDP socket. Other hosts see the same packets as from the kernel's WireGuard with
//! the kernel's VXLAN inside.
//!
//! There are two threads, one for each direction. They end when the daemon ends. Then encrypted networks of this host
//! do not work until the daemon runs again.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519::{PublicKey, StaticSecret};
use parking_lot::Mutex;

use super::frames::{self, FRAME_MAX, SegmentMerger, VIRTIO_HEADER, VXLAN_HEADERS, VxlanHeaders};
use crate::overlay_path::{OverlayPath, VXLAN_PORT, WIREGUARD_PORT, mac_of};
use crate::sys::tun;
use crate::wanted::Key;

/// Interval at which expired keys and unanswered handshakes are renewed (`Tunn::update_timers`). A thread never waits
/// longer than this for packets.
const TICK: Duration = Duration::from_millis(250);
/// Handshakes per second that are answered at once. Beyond this number, a sender must first prove with a cookie that it
/// receives packets.
const HANDSHAKES_MAX: u64 = 100;
/// Maximum number of bytes that one system call sends. It is a little less than the maximum size of a UDP packet.
const BURST: usize = 65_000;
/// Maximum number of datagrams that one system call sends (`UDP_MAX_SEGMENTS` of old kernels).
const BURST_COUNT: usize = 64;
/// Bytes that WireGuard adds to a packet, without the IP and UDP headers.
const WIREGUARD_DATA: usize = 32;
/// Bytes of the largest handshake message.
const HANDSHAKE: usize = 148;
/// Bytes of a buffer for received datagrams.
const DATAGRAMS: usize = 1 << 16;

/// The connection to another host.
struct Peer {
    key: Key,
    to: SocketAddrV4,
    /// The number of the connection in received packets.
    index: u32,
    connection: Mutex<Tunn>,
    /// The VXLAN headers around the frames that the other host sends.
    received: VxlanHeaders,
    /// The VXLAN headers around the frames that this host sends.
    sent: VxlanHeaders,
}

/// The key of this host, and the connections to the other hosts.
#[derive(Clone)]
struct Peers {
    own: Ipv4Addr,
    secret: StaticSecret,
    public: PublicKey,
    limiter: Arc<RateLimiter>,
    by_host: BTreeMap<Ipv4Addr, Arc<Peer>>,
    by_index: BTreeMap<u32, Arc<Peer>>,
    next_index: u32,
}

impl Peers {
    fn new(own: Ipv4Addr, secret: StaticSecret) -> Self {
        let public = PublicKey::from(&secret);
        Self {
            own,
            secret,
            limiter: Arc::new(RateLimiter::new(&public, HANDSHAKES_MAX)),
            public,
            by_host: BTreeMap::new(),
            by_index: BTreeMap::new(),
            next_index: 0,
        }
    }

    fn insert(&mut self, host: Ipv4Addr, key: Key) {
        self.remove(host);
        // The next unused number. Received packets hold it in 24 bits.
        while {
            self.next_index = (self.next_index + 1) % (1 << 24);
            self.by_index.contains_key(&self.next_index)
        } {}
        let connection = Tunn::new(
            self.secret.clone(),
            PublicKey::from(key),
            None,
            None,
            self.next_index,
            Some(self.limiter.clone()),
        );
        let headers = |from, to| VxlanHeaders {
            from,
            to,
            port: VXLAN_PORT,
            vni: OverlayPath::Encrypted.vni(),
        };
        let peer = Arc::new(Peer {
            key,
            to: SocketAddrV4::new(host, WIREGUARD_PORT),
            index: self.next_index,
            connection: Mutex::new(connection),
            received: headers(host, self.own),
            sent: headers(self.own, host),
        });
        self.by_index.insert(peer.index, peer.clone());
        self.by_host.insert(host, peer);
    }

    fn remove(&mut self, host: Ipv4Addr) {
        if let Some(old) = self.by_host.remove(&host) {
            self.by_index.remove(&old.index);
        }
    }

    fn keys(&self) -> BTreeMap<Ipv4Addr, Key> {
        self.by_host
            .iter()
            .map(|(host, peer)| (*host, peer.key))
            .collect()
    }
}

struct Shared {
    peers: ArcSwap<Peers>,
    frames: File,
    socket: UdpSocket,
    ended: AtomicBool,
}

/// The running tunnel of this host.
pub(crate) struct Tunnel {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Tunnel {
    /// Starts the threads between a TAP device and a UDP socket.
    pub(crate) fn start(
        own: Ipv4Addr,
        secret: StaticSecret,
        frames: File,
        socket: UdpSocket,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            peers: ArcSwap::from_pointee(Peers::new(own, secret)),
            frames,
            socket,
            ended: AtomicBool::new(false),
        });
        let thread = |name: &str, work: fn(&Shared)| {
            let shared = shared.clone();
            std::thread::Builder::new()
                .name(name.into())
                .spawn(move || work(&shared))
        };
        let threads = vec![
            thread("encrypt", Shared::encrypt)?,
            thread("decrypt", Shared::decrypt)?,
        ];
        Ok(Self { shared, threads })
    }

    /// Adds a host. If the host has this key already, its connection continues.
    pub(crate) fn add(&self, host: Ipv4Addr, key: Key) {
        let known = self.shared.peers.load();
        if known.by_host.get(&host).is_none_or(|peer| peer.key != key) {
            let mut peers = Peers::clone(&known);
            peers.insert(host, key);
            let peer = peers.by_host.get(&host).cloned();
            self.shared.peers.store(Arc::new(peers));
            peer.into_iter()
                .for_each(|peer| self.shared.start_handshake(&peer));
        }
    }

    /// Removes a host.
    pub(crate) fn remove(&self, host: Ipv4Addr) {
        let mut peers = Peers::clone(&self.shared.peers.load());
        peers.remove(host);
        self.shared.peers.store(Arc::new(peers));
    }

    /// Replaces the key of this host, and starts all connections again.
    pub(crate) fn renew_key(&self, secret: StaticSecret) {
        let known = self.shared.peers.load();
        let mut peers = Peers::new(known.own, secret);
        peers.next_index = known.next_index;
        for (host, key) in known.keys() {
            peers.insert(host, key);
        }
        let all: Vec<Arc<Peer>> = peers.by_host.values().cloned().collect();
        self.shared.peers.store(Arc::new(peers));
        all.iter().for_each(|peer| self.shared.start_handshake(peer));
    }

    /// The address of this host, and the other hosts with their keys.
    pub(crate) fn hosts(&self) -> (Ipv4Addr, BTreeMap<Ipv4Addr, Key>) {
        let peers = self.shared.peers.load();
        (peers.own, peers.keys())
    }

    /// Whether both threads still run.
    pub(crate) fn is_running(&self) -> bool {
        self.threads.iter().all(|t| !t.is_finished())
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Datagrams of the same size that one system call sends. Only the last datagram may be shorter.
struct Burst {
    bytes: Vec<u8>,
    used: usize,
    size: usize,
    count: usize,
}

impl Burst {
    fn new() -> Self {
        Self {
            bytes: vec![0; BURST + DATAGRAMS],
            used: 0,
            size: 0,
            count: 0,
        }
    }

    /// Returns the free part of the buffer, for the next datagram.
    fn room(&mut self) -> &mut [u8] {
        &mut self.bytes[self.used..]
    }

    fn send(&mut self, socket: &UdpSocket, to: SocketAddrV4) {
        if self.used > 0 {
            send(socket, &self.bytes[..self.used], self.size, to);
        }
        (self.used, self.size, self.count) = (0, 0, 0);
    }

    /// Adds the datagram that was written to [`Burst::room`], and sends all datagrams if no other datagram may follow.
    fn add(&mut self, length: usize, socket: &UdpSocket, to: SocketAddrV4) {
        if self.count > 0 && (length > self.size || self.used + length > BURST) {
            // This datagram cannot follow the earlier datagrams. Send the earlier datagrams, and start a new burst with
            // this datagram.
            let start = self.used;
            send(socket, &self.bytes[..start], self.size, to);
            self.bytes.copy_within(start..start + length, 0);
            (self.used, self.size, self.count) = (0, 0, 0);
        }
        if self.count == 0 {
            self.size = length;
        }
        self.used += length;
        self.count += 1;
        if length < self.size || self.count == BURST_COUNT {
            self.send(socket, to);
        }
    }
}

/// Sends datagrams together, or one by one if that fails. A datagram that cannot be sent is lost, as on any network.
fn send(socket: &UdpSocket, bytes: &[u8], size: usize, to: SocketAddrV4) {
    match tun::send(socket, bytes, size, to) {
        Ok(()) => {}
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
            // The buffer is full. Wait a moment and try once more.
            std::thread::sleep(Duration::from_micros(100));
            let _ = tun::send(socket, bytes, size, to);
        }
        Err(_) if bytes.len() > size => {
            // The MTU of the path is too small for a joint call. A single datagram may be fragmented.
            for datagram in bytes.chunks(size) {
                let _ = tun::send(socket, datagram, size, to);
            }
        }
        Err(_) => {}
    }
}

impl Shared {
    /// Starts a handshake at once. If this host learns about the other host first, its handshake gets no answer, and it
    /// would try again only after 5 s. So the other host also starts a handshake when it learns about this host.
    fn start_handshake(&self, peer: &Peer) {
        let mut scratch = [0u8; HANDSHAKE];
        let mut connection = peer.connection.lock();
        if let TunnResult::WriteToNetwork(datagram) =
            connection.format_handshake_initiation(&mut scratch, false)
        {
            let _ = tun::send(&self.socket, datagram, datagram.len(), peer.to);
        }
    }

    /// Encrypts the frames of this host, and sends them to the other hosts.
    fn encrypt(&self) {
        let mut buffer = vec![0u8; VIRTIO_HEADER + FRAME_MAX + 4];
        let (mut scratch, mut burst) = (Vec::with_capacity(VXLAN_HEADERS + FRAME_MAX), Burst::new());
        while !self.ended.load(Ordering::Relaxed) {
            let read = (&self.frames).read(&mut buffer);
            let length = match read {
                Ok(length) => length,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    let _ = tun::readable(&self.frames, TICK);
                    continue;
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                // The device was removed.
                Err(_) => return,
            };
            let Some(peer) = self.peer_of(&buffer[..length]) else {
                continue;
            };
            let mut connection = peer.connection.lock();
            frames::split(&mut buffer[..length], &peer.sent, &mut scratch, |packet| {
                if packet.len() + WIREGUARD_DATA > DATAGRAMS {
                    return;
                }
                if let TunnResult::WriteToNetwork(datagram) = connection.encapsulate(packet, burst.room()) {
                    let length = datagram.len();
                    burst.add(length, &self.socket, peer.to);
                }
            });
            drop(connection);
            burst.send(&self.socket, peer.to);
        }
    }

    /// Returns the host to which a frame goes, according to the destination MAC address of the frame.
    fn peer_of(&self, bytes: &[u8]) -> Option<Arc<Peer>> {
        let mac = bytes.get(VIRTIO_HEADER..VIRTIO_HEADER + 6)?;
        let host = Ipv4Addr::from(<[u8; 4]>::try_from(&mac[2..]).ok()?);
        let peers = self.peers.load();
        let peer = peers.by_host.get(&host)?;
        (mac == mac_of(host)).then(|| peer.clone())
    }

    /// Decrypts the packets of other hosts, and writes the frames to the device.
    fn decrypt(&self) {
        let (mut buffer, mut plain) = (vec![0u8; DATAGRAMS], vec![0u8; DATAGRAMS + HANDSHAKE]);
        let mut merger = SegmentMerger::default();
        let mut ticked = Instant::now();
        let mut out = |bytes: &[u8]| {
            // This fails if the device is down or was removed.
            let _ = (&self.frames).write(bytes);
        };
        while !self.ended.load(Ordering::Relaxed) {
            if ticked.elapsed() >= TICK {
                ticked = Instant::now();
                self.update_timers(&mut plain);
            }
            match tun::receive(&self.socket, &mut buffer) {
                Ok((length, from, size)) => {
                    let peers = self.peers.load();
                    for datagram in buffer[..length].chunks(size) {
                        self.handle(&peers, datagram, from, &mut plain, &mut |frame| {
                            merger.push(frame, &mut out)
                        });
                    }
                    merger.flush(&mut out);
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    let _ = tun::readable(&self.socket, TICK);
                }
                // The socket reports an ICMP error for an earlier datagram.
                Err(_) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
    }

    /// Handles one datagram.
    fn handle(
        &self,
        peers: &Peers,
        datagram: &[u8],
        from: SocketAddrV4,
        plain: &mut [u8],
        frame: &mut impl FnMut(&[u8]),
    ) {
        let mut cookie = [0u8; HANDSHAKE];
        let checked = (peers.limiter).verify_packet(Some(IpAddr::V4(*from.ip())), datagram, &mut cookie);
        let packet = match checked {
            Ok(packet) => packet,
            Err(TunnResult::WriteToNetwork(answer)) => {
                let _ = tun::send(&self.socket, answer, answer.len(), from);
                return;
            }
            Err(_) => return,
        };
        let index = |receiver: u32| peers.by_index.get(&(receiver >> 8));
        let peer = match &packet {
            Packet::HandshakeInit(init) => parse_handshake_anon(&peers.secret, &peers.public, init)
                .ok()
                .and_then(|half| peers.by_host.values().find(|p| p.key == half.peer_static_public)),
            Packet::HandshakeResponse(p) => index(p.receiver_idx),
            Packet::PacketCookieReply(p) => index(p.receiver_idx),
            Packet::PacketData(p) => index(p.receiver_idx),
        };
        let Some(peer) = peer else { return };
        let mut connection = peer.connection.lock();
        match connection.decapsulate(Some(IpAddr::V4(*from.ip())), datagram, plain) {
            TunnResult::WriteToTunnelV4(packet, _) => {
                drop(connection);
                if let Some(inner) = peer
                    .received
                    .strip(packet)
                    .filter(|inner| has_macs_of(inner, &peer.received))
                {
                    frame(inner);
                }
            }
            TunnResult::WriteToNetwork(answer) => {
                let _ = tun::send(&self.socket, answer, answer.len(), peer.to);
                // Send the packets that waited for the handshake.
                while let TunnResult::WriteToNetwork(answer) = connection.decapsulate(None, &[], plain) {
                    let _ = tun::send(&self.socket, answer, answer.len(), peer.to);
                }
            }
            TunnResult::Done | TunnResult::Err(_) | TunnResult::WriteToTunnelV6(..) => {}
        }
    }

    /// Renews expired keys, and repeats unanswered handshakes.
    fn update_timers(&self, scratch: &mut [u8]) {
        let peers = self.peers.load();
        peers.limiter.reset_count();
        for peer in peers.by_host.values() {
            let mut connection = peer.connection.lock();
            if let TunnResult::WriteToNetwork(datagram) = connection.update_timers(scratch) {
                let _ = tun::send(&self.socket, datagram, datagram.len(), peer.to);
            }
        }
    }
}

/// Whether the MAC addresses of a frame are those of the hosts in the headers around it.
fn has_macs_of(frame: &[u8], headers: &VxlanHeaders) -> bool {
    frame.get(..6) == Some(&mac_of(headers.to)) && frame.get(6..12) == Some(&mac_of(headers.from))
}
