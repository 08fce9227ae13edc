//! The lines between managers. Each line forwards bytes, and can be cut or slowed down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use manager_server::Route;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;

use super::Dice;

/// Number of managers.
pub(crate) const SITES: usize = 3;
/// The port of all managers. Each has its own address.
const PORT: u16 = 2377;
/// Size of the pieces on a slow line. Small pieces keep connections from waiting long for each other.
const NARROW_PIECE: usize = 2 << 10;
/// Interval between two checks of a line that is cut.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// One direction between two managers.
#[derive(Default)]
struct Line {
    cut: AtomicBool,
    /// Whether new connections end at once. Those that the other side opens work in both directions.
    refuses: AtomicBool,
    delay_ms: AtomicU64,
    /// Time that each piece takes without any fault.
    length_ms: AtomicU64,
    /// Percentage of pieces that are lost and sent again.
    lost_percent: AtomicUsize,
    connections: AtomicU64,
    /// Bytes per second of all connections together. 0 means no limit.
    rate: AtomicU64,
    /// Locked by the connection that sends.
    busy: tokio::sync::Mutex<()>,
    carried: AtomicU64,
}

/// All lines of a cluster.
#[derive(Clone)]
pub(crate) struct Grid {
    lines: Arc<[[Line; SITES]; SITES]>,
    /// The address at which each line accepts connections.
    begins: Arc<Vec<Vec<String>>>,
    net: String,
    silent_port: Arc<SilentPort>,
}

/// A port that answers no connection, like a host that is cut off: one connection fills its queue for good.
struct SilentPort {
    address: String,
    _open: (TcpListener, TcpStream),
}

impl SilentPort {
    async fn open() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        Self {
            address: address.to_string(),
            _open: (listener, TcpStream::connect(address).await.unwrap()),
        }
    }
}

impl Grid {
    /// Opens all lines. They run on `runtime`.
    pub(crate) fn new(seed: u64, runtime: &Handle) -> Self {
        // The loopback addresses depend on process and seed, so concurrent tests use different ones.
        let net = format!("127.{}.{}", 1 + std::process::id() % 250, seed % 250);
        let lines: Arc<[[Line; SITES]; SITES]> = Arc::default();
        let mut begins = Vec::new();
        for from in 0..SITES {
            let mut row = Vec::new();
            for to in 0..SITES {
                let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
                row.push(listener.local_addr().unwrap().to_string());
                let target = format!("{net}.{}:{PORT}", to + 1);
                // Each line has its own random numbers, so different lines lose different pieces.
                let first = (seed * 100 + (from * SITES + to) as u64) << 32;
                lines[from][to].connections.store(first, Ordering::SeqCst);
                runtime.spawn(pass(listener, target, lines.clone(), (from, to)));
            }
            begins.push(row);
        }
        Self {
            lines,
            begins: Arc::new(begins),
            net,
            silent_port: Arc::new(runtime.block_on(SilentPort::open())),
        }
    }

    /// The address at which a manager listens.
    pub(crate) fn address(&self, site: usize) -> String {
        format!("{}.{}:{PORT}", self.net, site + 1)
    }

    /// The address of the line from one manager to another.
    pub(crate) fn way(&self, from: usize, to: usize) -> String {
        self.begins[from][to].clone()
    }

    fn site(&self, address: &str) -> Option<usize> {
        (0..SITES).find(|site| self.address(*site) == address)
    }

    /// The route of a manager: it connects to its lines and not to the other managers. Its probes go straight to the other
    /// manager, unless a line loses them.
    pub(crate) fn route(&self, from: usize) -> Route {
        let grid = self.clone();
        let calls = move |address: &str| {
            let to = grid.site(address);
            to.map_or_else(|| address.to_owned(), |to| grid.way(from, to))
        };
        let grid = self.clone();
        let probes = move |address: &str| match grid.site(address) {
            Some(to) if grid.lines[from][to].loses_probe() || grid.lines[to][from].loses_probe() => {
                grid.silent_port.address.clone()
            }
            _ => address.to_owned(),
        };
        Route::by(calls, probes)
    }

    /// Cuts or repairs one direction. Like TCP, the line sends lost pieces again after the repair.
    pub(crate) fn cut(&self, from: usize, to: usize, cut: bool) {
        self.lines[from][to].cut.store(cut, Ordering::SeqCst);
    }

    /// Cuts a manager off from all others.
    pub(crate) fn isolate(&self, site: usize) {
        for other in (0..SITES).filter(|other| *other != site) {
            self.cut(site, other, true);
            self.cut(other, site, true);
        }
    }

    /// Ends each new connection of a manager, or lets them pass again. The manager still answers the others.
    pub(crate) fn refuse_calls_of(&self, site: usize, refuses: bool) {
        for line in &self.lines[site] {
            line.refuses.store(refuses, Ordering::SeqCst);
        }
    }

    /// Delays all pieces.
    pub(crate) fn slow(&self, by: Duration) {
        let ms = u64::try_from(by.as_millis()).unwrap();
        for line in self.lines.iter().flatten() {
            line.delay_ms.store(ms, Ordering::SeqCst);
        }
    }

    /// Moves a manager away from all others for good.
    pub(crate) fn move_away(&self, site: usize, round_trip: Duration) {
        let ms = u64::try_from(round_trip.as_millis() / 2).unwrap();
        for other in (0..SITES).filter(|other| *other != site) {
            self.lines[site][other].length_ms.store(ms, Ordering::SeqCst);
            self.lines[other][site].length_ms.store(ms, Ordering::SeqCst);
        }
    }

    /// Loses a percentage of all pieces. They are sent again later.
    pub(crate) fn lose(&self, percent: usize) {
        for line in self.lines.iter().flatten() {
            line.lost_percent.store(percent, Ordering::SeqCst);
        }
    }

    /// Limits the bytes per second between a manager and all others, in each direction. 0 means no limit.
    pub(crate) fn narrow(&self, site: usize, rate: u64) {
        for other in 0..SITES {
            self.lines[site][other].rate.store(rate, Ordering::SeqCst);
            self.lines[other][site].rate.store(rate, Ordering::SeqCst);
        }
    }

    /// The number of bytes that the other managers have sent to a manager so far.
    pub(crate) fn carried_to(&self, site: usize) -> u64 {
        (0..SITES)
            .map(|other| self.lines[other][site].carried.load(Ordering::SeqCst))
            .sum()
    }

    /// Ends all faults of all lines.
    pub(crate) fn heal(&self) {
        self.slow(Duration::ZERO);
        self.lose(0);
        for line in self.lines.iter().flatten() {
            line.cut.store(false, Ordering::SeqCst);
        }
    }
}

async fn pass(
    listener: TcpListener,
    target: String,
    lines: Arc<[[Line; SITES]; SITES]>,
    (from, to): (usize, usize),
) {
    while let Ok((near, _)) = listener.accept().await {
        if lines[from][to].refuses.load(Ordering::SeqCst) {
            continue;
        }
        let (lines, target) = (lines.clone(), target.clone());
        tokio::spawn(async move {
            // The packets that open a connection also need the line.
            for line in [&lines[from][to], &lines[to][from]] {
                tokio::time::sleep(line.length()).await;
                open(line).await;
            }
            // The target refused the connection, so the connection of the caller ends.
            let Ok(far) = TcpStream::connect(&target).await else {
                return;
            };
            let _ = (near.set_nodelay(true), far.set_nodelay(true));
            let (near_in, near_out) = near.into_split();
            let (far_in, far_out) = far.into_split();
            // When one side closes, both connections end.
            tokio::select! {
                () = carry(near_in, far_out, &lines[from][to]) => {}
                () = carry(far_in, near_out, &lines[to][from]) => {}
            }
        });
    }
}

async fn open(line: &Line) {
    while line.cut.load(Ordering::SeqCst) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Pieces of one connection that are under way in one direction.
const UNDER_WAY: usize = 256;
/// Time until a lost piece is sent again. It doubles with each loss up to a limit, as in TCP.
const RESEND_AFTER: Duration = Duration::from_millis(300);
const AGAIN_MOST: Duration = Duration::from_secs(5);

impl Line {
    fn length(&self) -> Duration {
        Duration::from_millis(self.length_ms.load(Ordering::SeqCst))
    }

    fn loses_probe(&self) -> bool {
        let mut dice = Dice::new(self.connections.fetch_add(1, Ordering::SeqCst));
        self.cut.load(Ordering::SeqCst) || dice.below(100) < self.lost_percent.load(Ordering::SeqCst)
    }

    /// The time at which a piece arrives that is sent now. It may be lost several times.
    fn arrival(&self, dice: &mut Dice) -> Instant {
        let mut takes = self.length() + Duration::from_millis(self.delay_ms.load(Ordering::SeqCst));
        let lost = self.lost_percent.load(Ordering::SeqCst);
        let mut again = RESEND_AFTER;
        while lost > 0 && dice.below(100) < lost {
            takes += again;
            again = AGAIN_MOST.min(again * 2);
        }
        Instant::now() + takes
    }
}

async fn carry(
    mut input: tokio::net::tcp::OwnedReadHalf,
    mut output: tokio::net::tcp::OwnedWriteHalf,
    line: &Line,
) {
    let (send, mut under_way) = tokio::sync::mpsc::channel::<(Instant, Vec<u8>)>(UNDER_WAY);
    let take = async {
        let mut bytes = vec![0u8; 64 << 10];
        let mut dice = Dice::new(line.connections.fetch_add(1, Ordering::SeqCst));
        loop {
            let rate = line.rate.load(Ordering::SeqCst);
            let most = if rate == 0 { bytes.len() } else { NARROW_PIECE };
            let Ok(count @ 1..) = input.read(&mut bytes[..most]).await else {
                return;
            };
            if rate > 0 {
                // The piece waits for its turn on the line, and then takes the time that its bytes need.
                let _busy = line.busy.lock().await;
                tokio::time::sleep(Duration::from_secs_f64(count as f64 / rate as f64)).await;
            }
            line.carried.fetch_add(count as u64, Ordering::SeqCst);
            let piece = (line.arrival(&mut dice), bytes[..count].to_vec());
            if send.send(piece).await.is_err() {
                return;
            }
        }
    };
    let give = async {
        // Pieces arrive in order, so a lost piece delays the pieces after it.
        while let Some((arrives, piece)) = under_way.recv().await {
            tokio::time::sleep_until(arrives.into()).await;
            open(line).await;
            if output.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = take => {}
        () = give => {}
    }
}
