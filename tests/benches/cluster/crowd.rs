//! Agents that have real sessions over mutual TLS, but only pretend to run containers.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use agent_core::session_timing;
use model::NodeId;
use prost::Message;
use proto::authz::Caller;
use proto::ca::IssueRequest;
use proto::ca::ca_client::CaClient;
use proto::channel::{self, Expect};
use proto::dispatch::announcements_server::{Announcements, AnnouncementsServer};
use proto::dispatch::dispatcher_client::DispatcherClient;
use proto::identity::{self, Credentials, Keychain};
use proto::{dispatch, listener, types};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::daemons::{Daemon, LIMIT, leader_of};

/// Joins at the same time.
const JOINS: usize = 16;
/// Commands that create networks or services at the same time.
const COMMANDS: u32 = 4;
/// Most statuses of tasks in one call.
const REPORTS_MAX: usize = 1_000;

/// What all pretended agents share.
pub(crate) struct Crowd {
    managers: Mutex<Vec<(NodeId, String)>>,
    /// When each agent last began a session.
    pub(crate) registered: Mutex<BTreeMap<NodeId, Instant>>,
    /// When each agent last received the complete assignments with which a session begins.
    served: Mutex<BTreeMap<NodeId, Instant>>,
    /// Hosts that are gone at the moment, and until when.
    pub(crate) away: watch::Sender<BTreeMap<NodeId, Instant>>,
    /// Connections that the agents have opened to managers.
    pub(crate) connections: AtomicUsize,
    /// Sessions that the agents have begun.
    pub(crate) sessions: AtomicUsize,
    /// Bytes of assignments that the agents have received.
    pub(crate) received: AtomicUsize,
}

impl Crowd {
    fn away(&self, node: NodeId) -> Option<Instant> {
        self.away.borrow().get(&node).copied()
    }

    /// Waits until a host is gone.
    async fn lost(&self, node: NodeId) {
        let mut away = self.away.subscribe();
        away.wait_for(|away| away.contains_key(&node)).await.unwrap();
    }

    /// The number of agents that have received complete assignments after `since`, and when the last one did.
    pub(crate) fn served_since(&self, since: Instant) -> (usize, Instant) {
        let served = self.served.lock().unwrap();
        let after = served.values().filter(|at| **at > since);
        after.fold((0, since), |(count, last), at| (count + 1, last.max(*at)))
    }
}

/// What a pretended agent keeps between its sessions.
struct Host {
    keychain: Keychain,
    /// Each host connects from its own address, because a manager limits the handshakes of one address.
    address: Ipv4Addr,
    /// The digests of the parts that a real agent would hold, by service.
    lists: BTreeMap<String, dispatch::PartList>,
}

impl Host {
    async fn connect(&self, (manager, address): &(NodeId, String)) -> Option<Channel> {
        let socket = TcpSocket::new_v4().expect("the bench has a file descriptor for each agent");
        socket.bind((self.address, 0).into()).unwrap();
        let stream = socket.connect(address.parse().unwrap()).await.ok()?;
        let connected = channel::connect_node_over(&self.keychain, stream, address, Expect::Node(*manager));
        connected.await.ok()
    }
}

/// The manager that last told a host that it has become the leader.
struct AnnouncedLeader(watch::Sender<Option<NodeId>>);

impl Announcements for AnnouncedLeader {
    async fn new_leader(
        &self,
        request: Request<dispatch::NewLeaderRequest>,
    ) -> Result<Response<dispatch::NewLeaderReply>, Status> {
        if let Caller::Node(leader) = request.extensions().get::<listener::Remote>().unwrap().caller {
            self.0.send_replace(Some(leader));
        }
        Ok(Response::new(dispatch::NewLeaderReply {}))
    }

    async fn identify(
        &self,
        _: Request<dispatch::IdentifyRequest>,
    ) -> Result<Response<dispatch::IdentifyReply>, Status> {
        Err(Status::unimplemented("no host of the bench has a copy"))
    }
}

/// Answers the calls of new leaders at the port of a host.
async fn listen(port: TcpListener, keychain: Keychain, announced: AnnouncedLeader) {
    let connections = ReceiverStream::new(listener::accept(port, keychain));
    let server = listener::server().add_service(AnnouncementsServer::new(announced));
    server.serve_with_incoming(connections).await.unwrap();
}

/// Waits until a manager other than `present` announces that it has become the leader.
async fn next_leader(
    crowd: &Crowd,
    announced: &mut watch::Receiver<Option<NodeId>>,
    present: Option<NodeId>,
) -> Option<(NodeId, String)> {
    while announced.changed().await.is_ok() {
        let leader = *announced.borrow_and_update();
        if leader != present {
            let managers = crowd.managers.lock().unwrap();
            return managers.iter().find(|(id, _)| Some(*id) == leader).cloned();
        }
    }
    std::future::pending().await
}

/// Joins as a worker and pretends to be one until the task is aborted. It looks for its manager as a real agent does.
async fn agent(crowd: Arc<Crowd>, mut host: Host, mut announced: watch::Receiver<Option<NodeId>>) {
    let node = host.keychain.node().unwrap();
    let mut hint: Option<(NodeId, String)> = None;
    let mut search = Search::default();
    let mut lost = None;
    // Numbers that look random and differ from node to node (an xorshift).
    let mut dice = u64::try_from(node.0 >> 64).unwrap() | 1;
    let mut share = move || {
        dice ^= dice << 13;
        dice ^= dice >> 7;
        dice ^= dice << 17;
        (dice >> 11) as f64 / (1u64 << 53) as f64
    };
    loop {
        if let Some(until) = crowd.away(node) {
            tokio::time::sleep_until(until.into()).await;
            crowd.away.send_modify(|away| away.retain(|id, _| *id != node));
        }
        let target = hint.take().unwrap_or_else(|| {
            let managers = crowd.managers.lock().unwrap();
            if search.round.is_empty() {
                let ids: Vec<NodeId> = managers.iter().map(|(id, _)| *id).collect();
                search.round = session_timing::manager_order(&ids, node, lost);
                search.round.reverse();
            }
            let next = search.round.pop().unwrap();
            managers.iter().find(|(id, _)| *id == next).unwrap().clone()
        });
        let ended = tokio::select! {
            ended = serve(&crowd, &mut host, &target, &mut search) => ended,
            leader = next_leader(&crowd, &mut announced, Some(target.0)) => {
                hint = leader;
                continue;
            }
            () = crowd.lost(node) => continue,
        };
        lost = Some(target.0);
        let status = ended.err();
        hint = (status.as_ref().and_then(proto::status::leader_of)).filter(|to| *to != target);
        let pause = if hint.is_some() {
            session_timing::hint_pause(search.period)
        } else {
            let electing = status.as_ref().is_some_and(proto::status::may_be_retried);
            let pause = search.pause.unwrap_or(session_timing::PAUSE_FIRST);
            search.pause = Some(session_timing::next_pause(pause, electing, search.period));
            pause
        };
        tokio::select! {
            () = tokio::time::sleep(pause.mul_f64(share())) => {}
            leader = next_leader(&crowd, &mut announced, None) => hint = leader,
        }
    }
}

/// Which manager is tried next, and how soon.
#[derive(Default)]
struct Search {
    pause: Option<Duration>,
    period: Option<Duration>,
    unreached: u32,
    round: Vec<NodeId>,
}

async fn serve(
    crowd: &Crowd,
    host: &mut Host,
    manager: &(NodeId, String),
    search: &mut Search,
) -> Result<(), Status> {
    let node = host.keychain.node().unwrap();
    let limit = session_timing::connect_limit(search.unreached, search.period);
    let Ok(Some(channel)) = tokio::time::timeout(limit, host.connect(manager)).await else {
        search.unreached += 1;
        return Err(Status::unavailable("cannot be reached"));
    };
    crowd.connections.fetch_add(1, Ordering::Relaxed);
    let mut client = DispatcherClient::new(channel).max_decoding_message_size(8 << 20);
    let description = types::NodeDescription {
        hostname: format!("a{}", node.short()),
        platform: Some(types::Platform {
            os: "linux".into(),
            arch: "amd64".into(),
        }),
        nano_cpus: 64_000_000_000,
        memory_bytes: 256 << 30,
        level: model::Level::OURS.number(),
        ..types::NodeDescription::default()
    };
    let request = dispatch::SessionRequest {
        description: Some(description),
        ..Default::default()
    };
    let mut messages = client.session(request).await?.into_inner();
    let first = messages
        .message()
        .await?
        .ok_or_else(|| Status::unavailable("no session"))?;
    let (session, period) = (first.session, Duration::from_nanos(first.heartbeat_ns));
    *search = Search {
        pause: Some(session_timing::first_pause(period)),
        period: Some(period),
        ..Search::default()
    };
    crowd.registered.lock().unwrap().insert(node, Instant::now());
    *crowd.managers.lock().unwrap() = addresses_of(&first.managers);
    crowd.sessions.fetch_add(1, Ordering::Relaxed);
    let (updates, queued) = mpsc::unbounded_channel();
    let listening = async {
        while messages.message().await?.is_some() {}
        Ok(())
    };
    tokio::select! {
        ended = beat(client.clone(), &session, period) => ended,
        ended = take_assignments(client.clone(), &session, crowd, host, &updates) => ended,
        ended = report(client, &session, queued) => ended,
        ended = listening => ended,
    }
}

async fn beat(
    mut client: DispatcherClient<Channel>,
    session: &str,
    mut period: Duration,
) -> Result<(), Status> {
    loop {
        tokio::time::sleep(period).await;
        let request = dispatch::HeartbeatRequest {
            session: session.into(),
            ..dispatch::HeartbeatRequest::default()
        };
        let reply = tokio::time::timeout(period, client.heartbeat(request)).await;
        let reply = reply.map_err(|_| Status::unavailable("no answer"))??;
        period = Duration::from_nanos(reply.into_inner().heartbeat_ns);
    }
}

/// Receives all assignments, but reads only the tasks. One machine has no time to decode the endpoints of thousands of nodes.
async fn take_assignments(
    mut client: DispatcherClient<Channel>,
    session: &str,
    crowd: &Crowd,
    host: &mut Host,
    updates: &mpsc::UnboundedSender<dispatch::TaskUpdate>,
) -> Result<(), Status> {
    let node = host.keychain.node().unwrap();
    let request = dispatch::AssignmentsRequest {
        session: session.into(),
        takes_parts: true,
        held: host.lists.values().cloned().collect(),
    };
    let mut frames = client.assignments(request).await?.into_inner();
    let mut arrived = BTreeMap::new();
    while let Some(frame) = frames.message().await? {
        crowd.received.fetch_add(frame.encoded_len(), Ordering::Relaxed);
        for update in frame.tasks.iter().filter_map(react) {
            updates.send(update).unwrap();
        }
        for mut list in frame.lists {
            // The received bytes share their memory with the whole frame.
            list.digests = list.digests.to_vec().into();
            arrived.insert(list.service.clone(), list);
        }
        for key in &frame.removed {
            host.lists.remove(&key.id);
        }
        if frame.more {
            continue;
        }
        if frame.full {
            host.lists.clear();
            crowd.served.lock().unwrap().insert(node, Instant::now());
        }
        host.lists.append(&mut arrived);
        if frame.acknowledge != 0 {
            let (session, number) = (session.into(), frame.acknowledge);
            client
                .acknowledge(dispatch::AcknowledgeRequest { session, number })
                .await?;
        }
    }
    Ok(())
}

/// Reports the images of the host, as each session must, and then the statuses of its tasks.
async fn report(
    mut client: DispatcherClient<Channel>,
    session: &str,
    mut queued: mpsc::UnboundedReceiver<dispatch::TaskUpdate>,
) -> Result<(), Status> {
    let image = dispatch::HeldImage {
        id: format!("sha256:{:064x}", 1),
        references: vec!["nothing:1".into()],
        created_ms: 1,
        ..dispatch::HeldImage::default()
    };
    let request = dispatch::ReportImagesRequest {
        session: session.into(),
        images: vec![image],
    };
    client.report_images(request).await?;
    let mut updates = Vec::new();
    while queued.recv_many(&mut updates, REPORTS_MAX).await > 0 {
        let request = dispatch::UpdateTaskStatusRequest {
            session: session.into(),
            updates: std::mem::take(&mut updates),
        };
        client.update_task_status(request).await?;
    }
    Ok(())
}

/// What an agent says of a task: it runs as soon as it is to.
fn react(task: &types::Task) -> Option<dispatch::TaskUpdate> {
    let state = task.status.as_ref().map_or(0, |s| s.state);
    let wanted = match task.desired() {
        types::DesiredState::DesiredReady if state < 384 => 384,
        types::DesiredState::DesiredRunning if state < 512 => 512,
        types::DesiredState::DesiredShutdown | types::DesiredState::DesiredRemove if state < 576 => 640,
        _ => return None,
    };
    Some(dispatch::TaskUpdate {
        task: task.id.clone(),
        status: Some(types::TaskStatus {
            state: wanted,
            at_ms: 1,
            ..types::TaskStatus::default()
        }),
    })
}

fn addresses_of(managers: &[types::Peer]) -> Vec<(NodeId, String)> {
    Vec::from_iter(
        managers
            .iter()
            .map(|p| (p.node_id.parse().unwrap(), p.address.clone())),
    )
}

/// Joins so many workers and has them register. They end when the returned set is dropped.
pub(crate) async fn crowd(daemons: &[Daemon], count: usize) -> (Arc<Crowd>, JoinSet<()>) {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    let token = daemons[0].cli(&["swarm", "join-token", "-q", "worker"]);
    let secret = token.rsplit('-').next().unwrap().to_owned();
    let leader = leader_of(daemons).await;
    let info = daemons[leader].info().await;
    let crowd = Arc::new(Crowd {
        managers: Mutex::new(addresses_of(&info.known_managers)),
        registered: Mutex::default(),
        served: Mutex::default(),
        away: watch::Sender::default(),
        connections: AtomicUsize::new(0),
        sessions: AtomicUsize::new(0),
        received: AtomicUsize::new(0),
    });
    let authority = daemons[0].cli(&["swarm", "ca"]);
    let roots = identity::roots(&authority).unwrap();
    let (address, next) = (info.node_address, Arc::new(Mutex::new(0)));
    let joins: Vec<_> = (0..JOINS)
        .map(|_| {
            let (roots, address, secret, next) =
                (roots.clone(), address.clone(), secret.clone(), next.clone());
            tokio::spawn(async move {
                let channel = channel::connect_without_certificate(&address, roots)
                    .await
                    .unwrap();
                let mut client = CaClient::new(channel);
                let mut joined = Vec::new();
                loop {
                    let n = {
                        let mut next = next.lock().unwrap();
                        *next += 1;
                        *next
                    };
                    if n > count {
                        return joined;
                    }
                    joined.push(join(&mut client, &secret, n).await);
                }
            })
        })
        .collect();
    let mut tasks = JoinSet::new();
    for join in joins {
        for (host, port) in join.await.unwrap() {
            let (announce, announced) = watch::channel(None);
            tasks.spawn(listen(port, host.keychain.clone(), AnnouncedLeader(announce)));
            tasks.spawn(agent(crowd.clone(), host, announced));
        }
    }
    let began = Instant::now();
    while crowd.registered.lock().unwrap().len() < count {
        assert!(
            began.elapsed() < LIMIT,
            "{} registered",
            crowd.registered.lock().unwrap().len()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    (crowd, tasks)
}

async fn join(client: &mut CaClient<Channel>, secret: &str, n: usize) -> (Host, TcpListener) {
    let [high, low] = [n / 250, n % 250 + 1].map(|byte| u8::try_from(byte).unwrap());
    let address = Ipv4Addr::new(127, 1, high, low);
    let port = TcpListener::bind((address, 0)).await.unwrap();
    let key = identity::new_key().unwrap();
    let node = {
        use model::ids::IdSource;
        NodeId(manager_server::RandomIds.next_id())
    };
    let request = IssueRequest {
        token: secret.into(),
        node_id: node.to_string(),
        csr: identity::request(&key).unwrap(),
        hostname: format!("a{n}"),
        address: port.local_addr().unwrap().to_string(),
        level: model::Level::OURS.number(),
        ..IssueRequest::default()
    };
    let reply = client.issue(request).await.unwrap().into_inner();
    let keychain = Keychain::new(Path::new("/nonexistent"));
    let papers = Credentials {
        key,
        certificates: reply.certificates,
        authorities: reply.authorities,
    };
    keychain.use_credentials(papers).unwrap();
    let host = Host {
        keychain,
        address,
        lists: BTreeMap::new(),
    };
    (host, port)
}

/// Creates services, each with a network of its own. Returns the time at which the first service was created.
pub(crate) fn create_services(daemon: &Daemon, services: u32, replicas: u32) -> Instant {
    assert!(
        services <= 2_400 && replicas <= 4_000,
        "the addresses are enough for 2,400 services of 4,000 tasks"
    );
    let for_each = |line: &(dyn Fn(u32) -> String + Sync)| {
        std::thread::scope(|scope| {
            for first in 0..COMMANDS {
                scope.spawn(move || {
                    for n in (first..services).step_by(COMMANDS as usize) {
                        daemon.cli(&line(n).split(' ').collect::<Vec<_>>());
                    }
                });
            }
        });
    };
    for_each(&|n| {
        format!(
            "network create --subnet 10.{}.{}.0/20 n{n}",
            100 + n / 16,
            n % 16 * 16
        )
    });
    let began = Instant::now();
    for_each(&|n| {
        format!(
            "service create -d -q --no-resolve-image --name s{n} --network n{n} --replicas {replicas} nothing:1"
        )
    });
    began
}

/// Waits until all tasks of the services run.
pub(crate) async fn wait_for_tasks(daemon: &Daemon, services: u32, replicas: u32) -> Result<(), String> {
    let (began, complete) = (Instant::now(), format!("{replicas}/{replicas}"));
    loop {
        let asked = Instant::now();
        let shown = daemon.cli(&["service", "ls", "--format", "{{.Replicas}}"]);
        let count = shown.lines().filter(|line| *line == complete).count();
        if count == services as usize {
            return Ok(());
        }
        if began.elapsed() > LIMIT {
            return Err(format!("all tasks run in only {count} services after {LIMIT:?}"));
        }
        // The question must not take the time of the leader that it measures.
        let pause = (asked.elapsed() * 5).clamp(Duration::from_millis(200), Duration::from_secs(1));
        tokio::time::sleep(pause).await;
    }
}
