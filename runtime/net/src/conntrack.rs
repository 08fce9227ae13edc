//! Finds and removes the connections and UDP flows that the kernel tracks (conntrack).
//!
//! A separate thread does this, because the kernel needs at least 10 ms to read its large table of connections.
//! Requests that arrive while the table is read wait, and the next read answers all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU16;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Mutex, oneshot, watch};

use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::sys;
use crate::sys::conntrack::{self, Flow, Stale};
use crate::sys::netlink::Socket;

/// Maximum number of requests that are answered with one read of the kernel's table.
const REQUESTS_MAX: usize = 1024;
/// Requests that the stop of one task brings at once. After more, the thread pauses, so that many tasks share the next read.
const FEW_REQUESTS: usize = 2;
/// That pause, as a multiple of the time for the last read, and its limit.
const PAUSE: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// How long a UDP server that was taken away may answer before it is stopped. A program may end at once at its stop signal.
const LAST_ANSWERS: Duration = Duration::from_millis(250);
/// After this time, no answers of a backend are kept any more, even if its request has waited for the thread.
const ANSWERS_EXPIRED: Duration = Duration::from_secs(2 * conntrack::ANSWERS_KEPT_SECONDS as u64);

/// Receives the result after the conntrack thread has finished a request.
pub(crate) type Done = oneshot::Receiver<Result<(), NetError>>;

/// A request to the conntrack thread.
enum Request {
    /// Removes tracked flows to these servers, so that the next packet of a client goes to another backend. A failure is logged.
    ForgetServers(BTreeSet<IpAddr>, Stale, oneshot::Sender<()>),
    /// The same for the UDP flows to servers that may still answer. Their answers go on reaching the clients.
    KeepAnswers(BTreeSet<IpAddr>, oneshot::Sender<()>),
    /// Removes the tracked UDP flows to these ports of the host, if a flow has no answer yet or if one of these
    /// addresses has answered.
    ForgetPorts(
        BTreeSet<(Family, u16)>,
        [IpAddr; 2],
        oneshot::Sender<Result<(), NetError>>,
    ),
    /// Asks whether clients have TCP connections to any of these servers.
    IsConnected(Vec<IpAddr>, oneshot::Sender<Result<bool, NetError>>),
}

/// Servers whose unanswered flows are being removed.
#[derive(Debug)]
pub(crate) struct LostServers {
    servers: BTreeSet<IpAddr>,
    forgotten: oneshot::Receiver<()>,
}

impl LostServers {
    /// Returns itself if the removal still runs. If one of the servers is back, this waits until the removal has ended.
    ///
    /// The kernel removes a flow even if the server has answered since the flow was listed. Without the wait, a client that has
    /// just connected to a server that is back would wait for its answers for ever.
    pub(crate) fn unfinished(mut self, is_back: impl Fn(&IpAddr) -> bool) -> Option<Self> {
        if self.servers.iter().any(is_back) {
            // If the flows could not be listed, nothing was removed.
            let _ = self.forgotten.blocking_recv();
            return None;
        }
        let runs = matches!(self.forgotten.try_recv(), Err(TryRecvError::Empty));
        runs.then_some(self)
    }
}

/// What the conntrack thread remembers of the UDP flows that it has moved.
struct Moves {
    /// The zone for the next call of [`conntrack::keep_answers`].
    zone: NonZeroU16,
    /// When the last move has ended.
    ended_at: watch::Sender<Option<Instant>>,
}

impl Moves {
    /// Moves the UDP clients away from `servers`. Each flow is tried, also after a failure.
    fn keep_answers(
        &mut self,
        socket: &mut Socket,
        flows: &[Flow],
        servers: &BTreeSet<IpAddr>,
    ) -> io::Result<()> {
        let old = (flows.iter()).filter(|flow| flow.is_udp() && servers.contains(&flow.server));
        let each = old.map(|flow| conntrack::keep_answers(socket, flow, self.zone));
        let moved = each.fold(Ok(()), Result::and);
        self.zone = self.zone.checked_add(1).unwrap_or(NonZeroU16::MIN);
        self.ended_at.send_replace(Some(Instant::now()));
        moved
    }
}

/// The tracked connections of one network namespace. All clones use the same conntrack thread.
#[derive(Debug, Clone)]
pub(crate) struct Conntrack {
    requests: mpsc::Sender<Request>,
    /// The last removal of flows to old backends, until a caller has seen its end. Removals end in the order in which they began.
    old_flows: Arc<ArcSwap<Mutex<Option<oneshot::Receiver<()>>>>>,
    /// The old backends whose answers may still reach their clients, each with the time of its request.
    moved: Arc<parking_lot::Mutex<BTreeMap<IpAddr, Instant>>>,
    /// When the thread has last moved the flows of such backends.
    last_move: watch::Receiver<Option<Instant>>,
}

impl Conntrack {
    /// Starts the conntrack thread in a network namespace. The thread ends when the last clone of this value is
    /// dropped.
    pub(crate) fn start(namespace: File) -> Result<Self, NetError> {
        let (requests, queue) = mpsc::channel();
        let (ended_at, last_move) = watch::channel(None);
        let mut moves = Moves {
            zone: NonZeroU16::MIN,
            ended_at,
        };
        let run = move || {
            let opened = sys::enter(&namespace).and_then(|()| Socket::netfilter());
            drop(namespace);
            let Ok(mut socket) = opened else { return };
            while let Ok(first) = queue.recv() {
                let more = queue.try_iter().take(REQUESTS_MAX - 1);
                let all: Vec<Request> = [first].into_iter().chain(more).collect();
                let (began, is_busy) = (Instant::now(), all.len() > FEW_REQUESTS);
                answer(&mut socket, all, &mut moves);
                if is_busy {
                    std::thread::sleep((began.elapsed() * PAUSE).min(PAUSE_MAX));
                }
            }
        };
        let thread = std::thread::Builder::new().name("flows".into()).spawn(run);
        thread.map_err(failed_to("start the thread for tracked connections"))?;
        Ok(Self {
            requests,
            old_flows: Arc::default(),
            moved: Arc::default(),
            last_move,
        })
    }

    /// Asks the conntrack thread to remove the tracked UDP flows to these backends. If they `may_answer`, their answers still arrive.
    pub(crate) fn forget_backends(&self, backends: BTreeSet<IpAddr>, may_answer: bool) {
        if backends.is_empty() {
            return;
        }
        let (done, result) = oneshot::channel();
        let request = if may_answer {
            let mut moved = self.moved.lock();
            moved.retain(|_, at| at.elapsed() < ANSWERS_EXPIRED);
            moved.extend(backends.iter().map(|backend| (*backend, Instant::now())));
            Request::KeepAnswers(backends, done)
        } else {
            Request::ForgetServers(backends, Stale::Datagrams, done)
        };
        if self.requests.send(request).is_ok() {
            self.old_flows.store(Arc::new(Mutex::new(Some(result))));
        }
    }

    /// Removes all UDP flows to those of these backends whose answers are kept, and waits for that. Call it before they get clients
    /// again: beside a flow that carries only answers, the kernel would give its client another source port.
    pub(crate) fn take_back(&self, mut backends: BTreeSet<IpAddr>) {
        backends.retain(|backend| {
            (self.moved.lock().remove(backend)).is_some_and(|at| at.elapsed() < ANSWERS_EXPIRED)
        });
        if backends.is_empty() {
            return;
        }
        // Requests of one read do not see each other's flows, so an empty one first awaits the earlier moves.
        for servers in [BTreeSet::new(), backends] {
            let (done, result) = oneshot::channel();
            let _ = (self.requests).send(Request::ForgetServers(servers, Stale::Datagrams, done));
            let _ = result.blocking_recv();
        }
    }

    /// Waits for all earlier calls of [`Self::forget_backends`], and for the last answers of their backends.
    pub(crate) async fn wait_for_old_flows(&self) {
        let mut last = self.old_flows.load_full().lock_owned().await;
        if let Some(done) = last.as_mut() {
            let _ = done.await;
            *last = None;
        }
        // A timer for a time that has passed still waits for the next tick.
        let end = self.last_move.borrow().map(|at| at + LAST_ANSWERS);
        if let Some(end) = end.filter(|end| *end > Instant::now()) {
            tokio::time::sleep_until(end.into()).await;
        }
    }

    /// Asks the conntrack thread to remove the flows that still wait for the first answer of a lost server. Returns `None` if
    /// `servers` is empty or the thread has ended.
    ///
    /// The kernel keeps such a flow for two minutes. During this time, it would send a client that tries again to the
    /// lost server, and also a later client with the same port.
    pub(crate) fn forget_lost_servers(&self, servers: BTreeSet<IpAddr>) -> Option<LostServers> {
        if servers.is_empty() {
            return None;
        }
        let (done, forgotten) = oneshot::channel();
        let request = Request::ForgetServers(servers.clone(), Stale::Unanswered, done);
        self.requests.send(request).ok()?;
        Some(LostServers { servers, forgotten })
    }

    /// Asks the conntrack thread to remove the tracked UDP flows to ports that were opened or closed. Otherwise the
    /// kernel would not apply the changed rules to a flow while its client continues to send.
    ///
    /// `dataplane` contains the addresses of the dataplane. Flows that a program of the host has answered are not
    /// removed. Returns `None` if `ports` is empty or the thread has ended.
    pub(crate) fn forget_ports(
        &self,
        ports: BTreeSet<(Family, u16)>,
        dataplane: [IpAddr; 2],
    ) -> Option<Done> {
        if ports.is_empty() {
            return None;
        }
        let (done, result) = oneshot::channel();
        let request = Request::ForgetPorts(ports, dataplane, done);
        self.requests.send(request).ok()?;
        Some(result)
    }

    /// Whether clients have TCP connections to any of these servers.
    pub(crate) async fn is_connected(&self, servers: Vec<IpAddr>) -> Result<bool, NetError> {
        if servers.is_empty() {
            return Ok(false);
        }
        let (done, result) = oneshot::channel();
        self.requests
            .send(Request::IsConnected(servers, done))
            .map_err(|_| NetError::Gone)?;
        result.await.map_err(|_| NetError::Gone)?
    }
}

/// Lets the kernel remove the flows to a few servers by itself, which is many times as fast as a read of its table. The servers
/// for which it cannot do that stay in the requests.
fn forget_without_read(socket: &mut Socket, requests: &mut [Request]) {
    let sets = Vec::from_iter(requests.iter_mut().filter_map(|request| match request {
        Request::ForgetServers(servers, stale, _) => Some((servers, *stale)),
        _ => None,
    }));
    if sets.iter().map(|(servers, _)| servers.len()).sum::<usize>() <= PICKED_MAX {
        for (servers, stale) in sets {
            servers.retain(|server| match server {
                IpAddr::V4(server) => conntrack::forget_flows_of(socket, *server, stale).is_err(),
                IpAddr::V6(_) => true,
            });
        }
    }
}

/// Answers all these requests with at most one read of the kernel's table.
fn answer(socket: &mut Socket, mut requests: Vec<Request>, moves: &mut Moves) {
    forget_without_read(socket, &mut requests);
    let servers: BTreeSet<IpAddr> = (requests.iter())
        .flat_map(|request| match request {
            Request::ForgetServers(servers, ..) | Request::KeepAnswers(servers, _) => {
                servers.iter().copied().collect::<Vec<_>>()
            }
            Request::IsConnected(servers, _) => servers.clone(),
            Request::ForgetPorts(..) => Vec::new(),
        })
        .collect();
    let flows = flows_to(socket, &servers);
    let listed = || -> Result<&Vec<Flow>, NetError> {
        let copy = |e: &io::Error| io::Error::new(e.kind(), e.to_string());
        flows
            .as_ref()
            .map_err(|e| failed_to("list tracked connections")(copy(e)))
    };
    for request in requests {
        match request {
            Request::ForgetServers(servers, stale, done) => {
                let is_stale = |flow: &Flow| {
                    servers.contains(&flow.server)
                        && match stale {
                            Stale::Datagrams => flow.is_udp(),
                            Stale::Unanswered => !flow.answered,
                        }
                };
                if let Err(error) = listed().and_then(|flows| forget(socket, flows, is_stale)) {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, "clients may stay with a task that stops or is lost");
                }
                let _ = done.send(());
            }
            Request::ForgetPorts(ports, dataplane, done) => {
                let is_stale = |flow: &Flow| {
                    flow.is_udp()
                        && ports.contains(&(Family::of(flow.server), flow.port))
                        && (!flow.answered || dataplane.contains(&flow.server))
                };
                let families: BTreeSet<Family> = ports.iter().map(|(family, _)| *family).collect();
                let each = families.into_iter().map(|family| {
                    let flows = conntrack::flows(socket, family)
                        .map_err(failed_to("list the host's tracked connections"))?;
                    forget(socket, &flows, is_stale)
                });
                let _ = done.send(each.collect());
            }
            Request::KeepAnswers(servers, done) => {
                let moved = listed().and_then(|flows| {
                    (moves.keep_answers(socket, flows, &servers)).map_err(failed_to("move tracked flows"))
                });
                if let Err(error) = moved {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, "UDP clients of a task that stops may lose answers");
                }
                let _ = done.send(());
            }
            Request::IsConnected(servers, done) => {
                let is_open = |flow: &Flow| flow.is_open() && servers.contains(&flow.server);
                let _ = done.send(listed().map(|flows| flows.iter().any(is_open)));
            }
        }
    }
}

/// Removes the flows for which `is_stale` is true.
fn forget(socket: &mut Socket, flows: &[Flow], is_stale: impl Fn(&Flow) -> bool) -> Result<(), NetError> {
    let mut stale = flows.iter().filter(|flow| is_stale(flow));
    let forgotten = stale.try_for_each(|flow| {
        // The list is many milliseconds old. A connection that was established since then would hang without its flow.
        if flow.is_open() && !conntrack::is_unanswered(socket, flow)? {
            return Ok(());
        }
        conntrack::forget(socket, flow)
    });
    forgotten.map_err(failed_to("remove tracked flows"))
}

/// Maximum number of IPv4 servers for which the kernel is asked separately for the flows to each server. For more
/// servers, all IPv4 flows are read at once.
const PICKED_MAX: usize = 4;
/// The transfer of about so many flows takes as long as one more read of the kernel's table, which visits all empty buckets too.
const FLOWS_PER_READ: usize = 4_000;

/// Whether one read for each IPv4 server is quicker than one list of all `tracked` flows.
fn reads_each(servers: usize, tracked: usize) -> bool {
    servers <= PICKED_MAX.min(1 + tracked / FLOWS_PER_READ)
}

/// Lists flows. The list contains all flows to `servers`, and may contain flows to other servers.
fn flows_to(socket: &mut Socket, servers: &BTreeSet<IpAddr>) -> io::Result<Vec<Flow>> {
    let tracked = conntrack::count(socket)? as usize;
    if tracked == 0 {
        return Ok(Vec::new());
    }
    let ipv4: Vec<Ipv4Addr> = (servers.iter())
        .filter_map(|server| match server {
            IpAddr::V4(server) => Some(*server),
            IpAddr::V6(_) => None,
        })
        .collect();
    let mut flows = Vec::new();
    if reads_each(ipv4.len(), tracked) {
        for server in &ipv4 {
            flows.extend(conntrack::flows_of(socket, *server)?);
        }
    } else {
        flows = conntrack::flows(socket, Family::V4)?;
    }
    if ipv4.len() < servers.len() {
        flows.extend(conntrack::flows(socket, Family::V6)?);
    }
    Ok(flows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_flows_are_worth_several_reads_of_the_table() {
        for (servers, tracked, wanted) in [
            (0, 1, true),
            (1, 1, true),
            (2, 100, false),
            (4, 100_000, true),
            (5, 100_000, false),
        ] {
            assert_eq!(reads_each(servers, tracked), wanted, "{servers} {tracked}");
        }
    }
}
