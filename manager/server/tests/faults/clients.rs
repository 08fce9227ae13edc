//! Clients that write and read through all managers, and the results that they have seen.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use proto::channel;
use proto::control::control_client::ControlClient;
use proto::control::{CreateRequest, GetInfoRequest, Info, ListRequest, Spec, spec};
use proto::types::{ConfigSpec, Kind, object};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

use super::Dice;

/// Number of clients that write, and of clients that read.
const CLIENTS: u64 = 3;
/// Time limit for an answer. After it the client does not know the result of its call.
const ANSWER_LIMIT: Duration = Duration::from_secs(8);
/// Calls of [`make`] at the same time.
const AT_ONCE: usize = 64;
/// Interval between two questions who leads.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The results of all clients.
#[derive(Default)]
pub(crate) struct Seen {
    acknowledged: Mutex<BTreeSet<String>>,
    /// The highest index of the log that any client has seen.
    index: AtomicU64,
    reads: AtomicUsize,
    /// The leader of each term.
    leaders: Mutex<BTreeMap<u64, String>>,
    /// The number of the last leader plus one. 0 means that there was none.
    leader: AtomicUsize,
    wrong: Mutex<Option<String>>,
    /// The last faults and their start times.
    faults: Mutex<Vec<(Instant, String)>>,
}

impl Seen {
    fn acknowledged(&self) -> BTreeSet<String> {
        self.acknowledged.lock().clone()
    }

    /// The first broken promise.
    pub(crate) fn wrong(&self) -> Option<String> {
        self.wrong.lock().clone()
    }

    fn broke(&self, why: String) {
        let faults = self.faults.lock();
        let last = faults.iter().rev().take(2);
        let last: Vec<_> = last
            .map(|(at, what)| format!("{:.2?} ago {what}", at.elapsed()))
            .collect();
        let mut wrong = self.wrong.lock();
        wrong.get_or_insert(format!("{why}; {}", last.join("; ")));
    }

    /// Remembers a fault that starts now.
    pub(crate) fn suffers(&self, what: String) {
        let mut faults = self.faults.lock();
        faults.push((Instant::now(), what));
    }

    /// The last leader that was seen.
    pub(crate) fn leader(&self) -> Option<usize> {
        self.leader.load(Ordering::SeqCst).checked_sub(1)
    }

    /// The numbers of acknowledged writes, of reads, and of terms with a leader.
    pub(crate) fn counts(&self) -> (usize, usize, usize) {
        let leaders = self.leaders.lock();
        (
            self.acknowledged().len(),
            self.reads.load(Ordering::SeqCst),
            leaders.len(),
        )
    }

    fn led(&self, site: usize, info: &Info) {
        if !info.leader {
            return;
        }
        self.leader.store(site + 1, Ordering::SeqCst);
        let mut leaders = self.leaders.lock();
        let known = leaders
            .entry(info.raft_term)
            .or_insert_with(|| info.node_id.clone());
        if *known != info.node_id {
            let why = format!("{known} and {} both led in term {}", info.node_id, info.raft_term);
            drop(leaders);
            self.broke(why);
        }
    }

    /// Checks that every manager has all acknowledged writes.
    ///
    /// # Errors
    /// The missing writes and their manager.
    pub(crate) async fn all_there(&self, sockets: &[PathBuf]) -> Result<(), String> {
        let acknowledged = self.acknowledged();
        for (site, socket) in sockets.iter().enumerate() {
            let (_, names) = list(socket).await?;
            let gone: Vec<_> = acknowledged.difference(&names).collect();
            if !gone.is_empty() {
                return Err(format!("m{} lacks acknowledged writes: {gone:?}", site + 1));
            }
        }
        Ok(())
    }
}

async fn control(socket: &Path) -> Result<ControlClient<Channel>, String> {
    let channel = channel::connect(socket).await.map_err(|e| e.to_string())?;
    Ok(ControlClient::new(channel).max_decoding_message_size(64 << 20))
}

/// The names of all configs, and the index of the state that contains them.
pub(crate) async fn list(socket: &Path) -> Result<(u64, BTreeSet<String>), String> {
    let request = ListRequest {
        kind: Kind::Config.into(),
        ..ListRequest::default()
    };
    let reply = control(socket).await?.list(request).await;
    let reply = reply.map_err(|e| e.message().to_owned())?.into_inner();
    let name = |o: proto::types::Object| match o.object {
        Some(object::Object::Config(config)) => config.spec.map(|s| s.name),
        _ => None,
    };
    let count = reply.objects.len();
    let names: BTreeSet<String> = reply.objects.into_iter().filter_map(name).collect();
    if names.len() != count {
        return Err(format!("{count} configs have {} names", names.len()));
    }
    Ok((reply.index, names))
}

/// Creates configs through one manager, many at the same time.
///
/// # Errors
/// The first error.
pub(crate) async fn make(
    socket: &Path,
    prefix: &str,
    count: usize,
    data: impl Fn(usize) -> Vec<u8>,
) -> Result<(), String> {
    let control = control(socket).await?;
    for from in (0..count).step_by(AT_ONCE) {
        let all = (from..count.min(from + AT_ONCE)).map(|n| {
            let mut control = control.clone();
            let request = config(format!("{prefix}-{n}"), data(n));
            async move { control.create(request).await.map_err(|e| e.message().to_owned()) }
        });
        futures::future::try_join_all(all).await?;
    }
    Ok(())
}

/// Creates one object through one manager.
///
/// # Errors
/// The error of the manager.
pub(crate) async fn create(socket: &Path, request: CreateRequest) -> Result<(), String> {
    let made = control(socket).await?.create(request).await;
    made.map(drop).map_err(|e| e.message().to_owned())
}

/// The number of services, and the number of services with a task.
///
/// # Errors
/// The error of the manager.
pub(crate) async fn planned(socket: &Path) -> Result<(usize, usize), String> {
    let mut ids = [BTreeSet::new(), BTreeSet::new()];
    for (kind, ids) in [Kind::Service, Kind::Task].into_iter().zip(&mut ids) {
        let request = ListRequest {
            kind: kind.into(),
            ..ListRequest::default()
        };
        let reply = control(socket).await?.list(request).await;
        let reply = reply.map_err(|e| e.message().to_owned())?.into_inner();
        ids.extend(reply.objects.into_iter().filter_map(|o| match o.object? {
            object::Object::Service(service) => Some(service.id),
            object::Object::Task(task) => Some(task.service),
            _ => None,
        }));
    }
    Ok((ids[0].len(), ids[0].intersection(&ids[1]).count()))
}

fn config(name: String, data: Vec<u8>) -> CreateRequest {
    CreateRequest {
        spec: Some(Spec {
            spec: Some(spec::Spec::Config(ConfigSpec {
                name,
                data,
                ..ConfigSpec::default()
            })),
        }),
        ..CreateRequest::default()
    }
}

/// Starts all clients. They end when the run is over.
pub(crate) fn begin(
    runtime: &Runtime,
    sockets: &[PathBuf],
    seen: &Arc<Seen>,
    over: &Arc<AtomicBool>,
    seed: u64,
) -> Vec<JoinHandle<()>> {
    let mut all = Vec::new();
    for client in 0..CLIENTS {
        let dice = || Dice::new(seed.wrapping_mul(1_000_003).wrapping_add(client));
        let (sockets, seen, over) = (sockets.to_vec(), seen.clone(), over.clone());
        all.push(runtime.spawn(write(client, dice(), sockets.clone(), seen.clone(), over.clone())));
        all.push(runtime.spawn(keep_reading(dice(), sockets, seen, over)));
    }
    for (site, socket) in sockets.iter().enumerate() {
        let (socket, seen, over) = (socket.clone(), seen.clone(), over.clone());
        all.push(runtime.spawn(async move {
            while !over.load(Ordering::SeqCst) {
                if let Ok(mut control) = control(&socket).await
                    && let Ok(Ok(info)) =
                        tokio::time::timeout(ANSWER_LIMIT, control.get_info(GetInfoRequest {})).await
                {
                    seen.led(site, &info.into_inner());
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }));
    }
    all
}

async fn write(client: u64, mut dice: Dice, sockets: Vec<PathBuf>, seen: Arc<Seen>, over: Arc<AtomicBool>) {
    let mut number = 0u64;
    while !over.load(Ordering::SeqCst) {
        let socket = &sockets[dice.below(sockets.len())];
        number += 1;
        let name = format!("c{client}-{number}");
        let request = config(name.clone(), b"x".to_vec());
        let call = async {
            let mut control = control(socket).await.ok()?;
            control.create(request).await.ok()
        };
        // A write without a good answer may exist or not.
        if let Ok(Some(_)) = tokio::time::timeout(ANSWER_LIMIT, call).await {
            let mut acknowledged = seen.acknowledged.lock();
            acknowledged.insert(name);
        } else {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn keep_reading(mut dice: Dice, sockets: Vec<PathBuf>, seen: Arc<Seen>, over: Arc<AtomicBool>) {
    while !over.load(Ordering::SeqCst) {
        let site = dice.below(sockets.len());
        let began = Instant::now();
        // These values are read before the call, because its answer must contain everything that other clients have
        // seen by now.
        let (known, newest) = (seen.acknowledged(), seen.index.load(Ordering::SeqCst));
        if let Ok(Ok((index, names))) = tokio::time::timeout(ANSWER_LIMIT, list(&sockets[site])).await {
            let gone: Vec<_> = known.difference(&names).collect();
            if !gone.is_empty() {
                let took = began.elapsed();
                seen.broke(format!(
                    "m{} showed an old state ({index}) after {took:?}, without {gone:?}",
                    site + 1
                ));
            }
            if index < newest {
                seen.broke(format!("m{} showed {index} after {newest} was shown", site + 1));
            }
            seen.index.fetch_max(index, Ordering::SeqCst);
            seen.reads.fetch_add(1, Ordering::SeqCst);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Reads the state of a manager.
///
/// # Errors
/// The error of the manager.
pub(crate) async fn read(socket: &Path) -> Result<(), String> {
    list(socket).await.map(drop)
}

/// The present term of a manager.
///
/// # Errors
/// The error of the manager.
pub(crate) async fn term(socket: &Path) -> Result<u64, String> {
    let mut control = control(socket).await?;
    let info = control.get_info(GetInfoRequest {}).await;
    info.map(|i| i.into_inner().raft_term)
        .map_err(|e| e.message().to_owned())
}

/// Checks that all managers have the same history.
///
/// # Errors
/// The difference.
pub(crate) async fn histories(sockets: &[PathBuf]) -> Result<(), String> {
    let mut all = BTreeSet::new();
    for socket in sockets {
        let mut control = control(socket).await?;
        let info = tokio::time::timeout(ANSWER_LIMIT, control.get_info(GetInfoRequest {}));
        let info = info.await.map_err(|e| e.to_string())?;
        let info = info.map_err(|e| e.message().to_owned())?.into_inner();
        let names = tokio::time::timeout(ANSWER_LIMIT, list(socket)).await;
        let (_, names) = names.map_err(|e| e.to_string())??;
        all.insert((info.raft_term, info.index, names));
    }
    if all.len() == 1 {
        return Ok(());
    }
    let shown: Vec<_> = all.iter().map(|(t, i, names)| (t, i, names.len())).collect();
    Err(format!("the managers differ (term, index, configs): {shown:?}"))
}
