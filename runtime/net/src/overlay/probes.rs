//! Finds out which hosts answer, by ICMPv6 echo (RFC 4443 §4) over the devices to other hosts. The kernel of a host answers, so
//! this works even if its daemon does not run.
//!
//! Some networks drop large packets without telling the sender. Probes of several sizes find this, and the kernel is told the
//! smaller size.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::fast_probes;
use crate::error::{NetError, failed_to};
use crate::mtu;
use crate::overlay_path::{OverlayPath, gateway_of, host_of};
use crate::sys::echo::{EchoSocket, HEADERS};
use crate::sys::netlink::Socket;
use crate::sys::path_mtu::PathMtuSocket;
use crate::sys::{self, link};

/// A test whether a packet of a certain size reaches another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probe {
    /// The address of the host.
    pub host: Ipv4Addr,
    /// Whether the packet goes over the device for encrypted networks instead of the device for plain networks.
    pub encrypted: bool,
    /// Whether the packet is as large as the device allows. Otherwise the packet contains no data.
    pub large: bool,
}

/// How often a lost large packet is sent again before it counts as too large. A packet may also be lost by chance.
const RETRIES: usize = 2;

/// Interval at which the kernel is told the smaller packet size for a host. The kernel forgets the size after ten
/// minutes, and ignores new messages in the first half of that time.
const REPORT_EVERY: Duration = Duration::from_secs(6 * 60);
/// How long a smaller packet size is assumed for a host before it is measured again.
const REMEASURE_AFTER: Duration = Duration::from_secs(3600);
/// The hosts that large packets do not reach: when this was found, and when the kernel was told last.
type SmallMtuHosts = BTreeMap<Ipv4Addr, (Instant, Option<Instant>)>;

/// One round of probes.
struct Round {
    probes: BTreeSet<Probe>,
    limit: Duration,
    underlay: u32,
    answer: oneshot::Sender<Result<BTreeSet<Probe>, NetError>>,
}

/// Sends probes to other hosts on a separate thread in the dataplane's namespace. All clones use the same thread.
#[derive(Debug, Clone)]
pub(crate) struct PeerProber {
    rounds: mpsc::Sender<Round>,
    /// The MTU between hosts.
    underlay: Arc<AtomicU32>,
}

impl PeerProber {
    /// Starts the thread in the dataplane's namespace. `path_mtu` is a socket in the host's namespace.
    pub(crate) fn start(dataplane: File, path_mtu: PathMtuSocket) -> Result<Self, NetError> {
        let (rounds, queue) = mpsc::channel::<Round>();
        std::thread::Builder::new()
            .name("pulse".into())
            .spawn(move || {
                let entered = sys::enter(&dataplane);
                drop(dataplane);
                let (mut number, mut small) = (0u16, SmallMtuHosts::new());
                while let Ok(round) = queue.recv() {
                    number = number.wrapping_add(1).max(fast_probes::IDENTIFIER + 1);
                    let answered = match &entered {
                        Ok(()) => run_round(&round, number, (&path_mtu, &mut small)),
                        Err(e) => Err(io::Error::from(e.kind())),
                    };
                    let _ = round
                        .answer
                        .send(answered.map_err(failed_to("probe other hosts")));
                }
            })
            .map_err(failed_to("start the thread that probes other hosts"))?;
        Ok(Self {
            rounds,
            underlay: Arc::new(AtomicU32::new(mtu::ETHERNET)),
        })
    }

    pub(crate) fn set_underlay(&self, mtu: u32) {
        self.underlay.store(mtu, Ordering::Relaxed);
    }

    /// Sends probes, and returns the probes that were answered within the time limit.
    pub(crate) async fn probe(
        &self,
        probes: BTreeSet<Probe>,
        limit: Duration,
    ) -> Result<BTreeSet<Probe>, NetError> {
        let (answer, answered) = oneshot::channel();
        let round = Round {
            probes,
            limit,
            underlay: self.underlay.load(Ordering::Relaxed),
            answer,
        };
        self.rounds.send(round).map_err(|_| NetError::Gone)?;
        answered.await.map_err(|_| NetError::Gone)?
    }
}

/// The size of an echo request. The request contains the number of the variant, and the answer returns this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Size {
    /// The packet contains no data.
    Empty = 0,
    /// The largest packet that the device allows.
    Full = 1,
    /// The largest packet that the device would allow if the network between the hosts had the MTU of Ethernet.
    Ethernet = 2,
}

/// An echo request: its host, whether it goes over the encrypted path, and its size.
type Request = (Ipv4Addr, bool, Size);

pub(super) struct Device {
    pub(super) encrypted: bool,
    pub(super) index: u32,
    /// Bytes of data in a packet with [`Size::Full`].
    pub(super) full: u32,
    /// Bytes of data in a packet with [`Size::Ethernet`].
    pub(super) ethernet: u32,
}

/// Sends the probes of one round, and returns the answered probes. A probe gets no answer if its device does not exist.
fn run_round(
    round: &Round,
    number: u16,
    (path_mtu, small): (&PathMtuSocket, &mut SmallMtuHosts),
) -> io::Result<BTreeSet<Probe>> {
    let (probes, limit) = (&round.probes, round.limit);
    let mut links = Socket::route()?;
    let mut echo = EchoSocket::open()?;
    let mut devices = Vec::new();
    for path in OverlayPath::ALL {
        if let Some(index) = link::index(&mut links, path.device())? {
            let mtu = link::mtu(&mut links, index)?.unwrap_or(0);
            devices.push(Device {
                encrypted: path == OverlayPath::Encrypted,
                index,
                full: mtu
                    .min(mtu::of_path(path, round.underlay))
                    .saturating_sub(HEADERS),
                ethernet: mtu::of_device(path, mtu::ETHERNET).saturating_sub(HEADERS),
            });
        }
    }
    let mut requests = BTreeSet::new();
    for probe in probes {
        let has_large_mtu = |d: &Device| d.encrypted == probe.encrypted && d.full > d.ethernet;
        let sizes: &[Size] = match (probe.large, devices.iter().any(has_large_mtu)) {
            (false, _) => &[Size::Empty],
            (true, false) => &[Size::Full],
            (true, true) => &[Size::Full, Size::Ethernet],
        };
        requests.extend(sizes.iter().map(|size| (probe.host, probe.encrypted, *size)));
    }
    let (mut lost, mut answered) = exchange(&mut echo, &devices, requests, limit, number)?;
    // Keep the hosts that ordinary packets reach but large ones do not. No router has reported the smaller size, or the kernel
    // would not have sent the large packet.
    for _ in 0..RETRIES {
        lost.retain(|(host, encrypted, size)| {
            *size == Size::Full && answered.contains(&(*host, *encrypted, Size::Ethernet))
        });
        if lost.is_empty() {
            break;
        }
        let (still_lost, late) = exchange(&mut echo, &devices, lost, limit / 4, number)?;
        answered.extend(late);
        lost = still_lost;
    }
    let found = lost.iter().map(|(host, ..)| *host).collect();
    let hosts = hosts_to_report(small, found, Instant::now());
    if !hosts.is_empty()
        && let Some(own) = link::vxlan_local(&mut links, OverlayPath::Plain.index())?
    {
        let mtu = u16::try_from(mtu::ETHERNET).unwrap_or(u16::MAX);
        for host in hosts {
            // If the host's firewall drops the message, TCP finds the size by itself for each connection.
            let _ = path_mtu.report(*own.ip(), host, mtu);
        }
    }
    let probe = |(host, encrypted, size)| Probe {
        host,
        encrypted,
        large: size != Size::Empty,
    };
    Ok(answered.into_iter().map(probe).collect())
}

/// Returns the hosts whose smaller packet size must now be reported to the kernel: newly found hosts, and hosts whose
/// size the kernel would soon forget.
///
/// While the kernel knows the size, it sends large packets in fragments, so a probe cannot measure the path again. So each host
/// is removed after an hour, and measured again.
fn hosts_to_report(small: &mut SmallMtuHosts, found: BTreeSet<Ipv4Addr>, now: Instant) -> BTreeSet<Ipv4Addr> {
    small.retain(|_, (since, _)| now - *since < REMEASURE_AFTER);
    small.extend(found.into_iter().map(|host| (host, (now, None))));
    let due = small.iter_mut().filter_map(|(host, (_, reported))| {
        let is_due = reported.is_none_or(|reported| now - reported >= REPORT_EVERY);
        is_due.then(|| {
            *reported = Some(now);
            *host
        })
    });
    due.collect()
}

/// Sends echo requests and waits for the answers until the time limit. Returns the lost and the answered requests.
/// A request that cannot be sent is in neither set.
pub(super) fn exchange(
    echo: &mut EchoSocket,
    devices: &[Device],
    requests: BTreeSet<Request>,
    limit: Duration,
    number: u16,
) -> io::Result<(BTreeSet<Request>, BTreeSet<Request>)> {
    let (mut waiting, mut answered) = (BTreeSet::new(), BTreeSet::new());
    for request in requests {
        let (host, encrypted, size) = request;
        if let Some(device) = devices.iter().find(|d| d.encrypted == encrypted) {
            let bytes = match size {
                Size::Empty => 0,
                Size::Full => device.full,
                Size::Ethernet => device.ethernet,
            };
            // The identifier is the number of the round, and the sequence number is the size.
            let sent = echo.send(gateway_of(host), device.index, (number, size as u16), bytes);
            if sent.is_ok() {
                waiting.insert(request);
            }
        }
    }
    let began = Instant::now();
    while !waiting.is_empty() {
        let Some(rest) = limit.checked_sub(began.elapsed()).filter(|r| !r.is_zero()) else {
            break;
        };
        let Some((from, index, (round, size))) = echo.receive(rest)? else {
            break;
        };
        let Some(device) = devices.iter().find(|d| d.index == index) else {
            continue;
        };
        let sizes = [Size::Empty, Size::Full, Size::Ethernet];
        let size = sizes.into_iter().find(|s| *s as u16 == size);
        let Some((host, size)) = host_of(from).zip(size) else {
            continue;
        };
        let request = (host, device.encrypted, size);
        if round == number && waiting.remove(&request) {
            answered.insert(request);
        }
    }
    Ok((waiting, answered))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_packet_size_is_reported_every_six_minutes_for_an_hour() {
        let (began, host) = (Instant::now(), Ipv4Addr::new(10, 0, 0, 2));
        let mut small = SmallMtuHosts::new();
        let reported_at: Vec<u64> = (0..120)
            .filter(|minute| {
                let found = if *minute == 1 {
                    [host].into()
                } else {
                    BTreeSet::new()
                };
                let now = began + Duration::from_secs(minute * 60);
                !hosts_to_report(&mut small, found, now).is_empty()
            })
            .collect();
        assert_eq!(reported_at, [1, 7, 13, 19, 25, 31, 37, 43, 49, 55]);
        assert!(small.is_empty());
    }
}
