//! The state of one worker thread, and the little that all workers share.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use http::{HeaderName, HeaderValue, StatusCode, Uri};
use ingress_core::{
    Counters, HeaderRuleError, MachineState, Pool, ProxyLogin, ProxyRoute, RouteCounters, TableOptions,
    evades, find_host, longest_match, parse_users, refuse_shared,
};
use parking_lot::RwLock;
use rustls::RootCertStore;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::access_log::AccessRing;
use crate::admission::Admissions;
use crate::backend::UsedBackends;
use crate::passwords::Passwords;
use crate::pool::{LivePool, StickyErrors};
use crate::prepared_rules::PreparedRules;
use crate::settings::ProxyLimits;
use crate::stale_table::PoolAddresses;
use crate::tls::ProxyTls;
use crate::{clock, outbox};

/// The time between two searches for unused connections to backends.
const CLEANING_INTERVAL: Duration = Duration::from_secs(1);

/// Work for the thread of a worker. The bounds on connections and on control connections also bound its queue.
pub(crate) type WorkerJob = Box<dyn FnOnce(&Rc<ProxyWorker>) + Send>;

/// The state that all workers share. An ordinary request takes none of its locks.
pub(crate) struct ProcessState {
    pub(crate) limits: ProxyLimits,
    pub(crate) tls: ProxyTls,
    pub(crate) public_authorities: Arc<RootCertStore>,
    pub(crate) admissions: Arc<Admissions>,
    pub(crate) http_challenges: RwLock<HashMap<String, String>>,
    /// The number of requests that wait for each sleeping pool. Readers are told when a pool gets its first one.
    pub(crate) waiting: watch::Sender<BTreeMap<String, usize>>,
    pub(crate) sticky_errors: StickyErrors,
    pub(crate) password_threads: Arc<Semaphore>,
    pub(crate) next_log_line: AtomicU64,
    /// Whether the daemon is away, and no backend of some pool accepts a connection.
    pub(crate) has_stale_table: AtomicBool,
}

/// A route in the form that requests need.
pub(crate) struct PreparedRoute {
    pub(crate) spec: ProxyRoute,
    pub(crate) login: Option<PreparedLogin>,
    /// A route with unusable rules admits nobody, because a rule may protect something.
    pub(crate) rules: Option<Result<Box<PreparedRules>, HeaderRuleError>>,
}

pub(crate) enum PreparedLogin {
    Basic(Passwords),
    Forward(Box<LoginServer>),
    /// The login cannot be checked, for this reason. It admits nobody.
    Unusable(String),
}

pub(crate) struct LoginServer {
    pub(crate) pool: String,
    pub(crate) authority: HeaderValue,
    pub(crate) target: Uri,
    pub(crate) copy_headers: Vec<HeaderName>,
}

impl PreparedRoute {
    /// Prepares a route. `old` is the same route in the previous table.
    pub(crate) fn new(spec: ProxyRoute, old: Option<&Self>) -> Self {
        let login = spec
            .login
            .as_ref()
            .map(|login| prepare_login(login).unwrap_or_else(PreparedLogin::Unusable));
        let old = old.and_then(|old| old.rules.as_ref()?.as_deref().ok());
        let rules = spec
            .rules
            .as_deref()
            .map(|rules| PreparedRules::new(rules, old).map(Box::new));
        Self { spec, login, rules }
    }

    /// Returns the reason why the route admits nobody.
    pub(crate) fn problem(&self) -> Option<String> {
        match (&self.login, &self.rules) {
            (Some(PreparedLogin::Unusable(cause)), _) => Some(cause.clone()),
            (_, Some(Err(error))) => Some(error.to_string()),
            _ => None,
        }
    }
}

fn prepare_login(login: &ProxyLogin) -> Result<PreparedLogin, String> {
    Ok(match login {
        // The daemon sends no users for a login that is missing, and reports that itself.
        ProxyLogin::Basic { users } if users.is_empty() => PreparedLogin::Basic(Passwords::new([].into())),
        ProxyLogin::Basic { users } => {
            PreparedLogin::Basic(Passwords::new(parse_users(users).map_err(|e| e.to_string())?))
        }
        ProxyLogin::Forward {
            pool,
            authority,
            path,
            copy_headers,
        } => {
            let malformed = || format!("the URL of the login server, {authority}{path}, is malformed");
            let name = |name: &String| {
                name.parse()
                    .map_err(|_| format!("{name:?} is not the name of a header"))
            };
            PreparedLogin::Forward(Box::new(LoginServer {
                pool: pool.clone(),
                authority: authority.parse().map_err(|_| malformed())?,
                target: format!("/{}", path.strip_prefix('/').unwrap_or(path))
                    .parse()
                    .map_err(|_| malformed())?,
                copy_headers: copy_headers.iter().map(name).collect::<Result<_, _>>()?,
            }))
        }
    })
}

/// The part of a table change that each worker applies to its own state.
pub(crate) struct PreparedChange {
    /// A host without routes is removed.
    pub(crate) hosts: Vec<(String, Vec<Arc<PreparedRoute>>)>,
    pub(crate) pools: BTreeMap<String, Option<Pool>>,
    pub(crate) options: Option<TableOptions>,
}

/// A route with the counters of one worker.
#[derive(Clone)]
pub(crate) struct LiveRoute {
    pub(crate) prepared: Arc<PreparedRoute>,
    pub(crate) counters: Rc<RefCell<RouteCounters>>,
}

pub(crate) struct ProxyWorker {
    pub(crate) process: Arc<ProcessState>,
    hosts: RefCell<HashMap<String, Vec<Rc<LiveRoute>>>>,
    pools: RefCell<HashMap<String, Rc<LivePool>>>,
    machines: RefCell<BTreeMap<String, MachineState>>,
    random: Cell<u64>,
    pub(crate) options: RefCell<TableOptions>,
    pub(crate) has_tcp_routes: Cell<bool>,
    pub(crate) used_backends: UsedBackends,
    pub(crate) access_log: RefCell<AccessRing>,
    pub(crate) unrouted: Cell<u64>,
    pub(crate) retired_at: Cell<Option<Duration>>,
    /// Until this time, idle connections make room for new clients.
    pub(crate) crowded_until: Cell<Duration>,
}

impl ProxyWorker {
    /// Runs a worker on this thread, until the last sender of jobs is dropped.
    pub(crate) fn run(
        process: Arc<ProcessState>,
        mut jobs: mpsc::UnboundedReceiver<WorkerJob>,
    ) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build_local(Default::default())?;
        let worker = Rc::new(Self {
            process,
            hosts: RefCell::default(),
            pools: RefCell::default(),
            machines: RefCell::default(),
            random: Cell::new(RandomState::new().hash_one(0)),
            options: RefCell::default(),
            has_tcp_routes: Cell::new(false),
            used_backends: UsedBackends::default(),
            access_log: RefCell::default(),
            unrouted: Cell::new(0),
            retired_at: Cell::new(None),
            crowded_until: Cell::default(),
        });
        runtime.spawn_local(clock::ring_alarms());
        runtime.spawn_local(outbox::keep_sending());
        runtime.block_on(async {
            let mut cleaning = tokio::time::interval(CLEANING_INTERVAL);
            loop {
                tokio::select! {
                    job = jobs.recv() => match job {
                        Some(job) => job(&worker),
                        None => break,
                    },
                    _ = cleaning.tick() => worker.used_backends.close_unused(clock::now()),
                }
            }
            // The sockets in the outbox must not outlive the runtime.
            outbox::send_all();
            Ok(())
        })
    }

    /// Returns a number that spreads load well, and is no secret.
    pub(crate) fn random(&self) -> u32 {
        self.random
            .update(|state| state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        (self.random.get() >> 32) as u32
    }

    pub(crate) fn find_route(&self, host: &str, path: &str) -> Result<Rc<LiveRoute>, StatusCode> {
        let hosts = self.hosts.borrow();
        let routes = find_host(host, |name| hosts.get(name)).ok_or(StatusCode::NOT_FOUND)?;
        let chosen = longest_match(routes, |route| route.prepared.spec.pattern(), path)
            .ok_or(StatusCode::NOT_FOUND)?;
        let spec = &chosen.prepared.spec;
        if spec.tcp.is_some() {
            return Err(StatusCode::MISDIRECTED_REQUEST);
        }
        for other in routes.iter().map(|other| &other.prepared.spec) {
            if evades(spec, other, path) {
                self.check_separate(&spec.pool, &other.pool)?;
            }
        }
        Ok(chosen.clone())
    }

    pub(crate) fn find_tcp_route(&self, host: &str) -> Option<Rc<LiveRoute>> {
        let hosts = self.hosts.borrow();
        let first = find_host(host, |name| hosts.get(name))?.first();
        first.filter(|route| route.prepared.spec.tcp.is_some()).cloned()
    }

    /// Refuses a request unless the two pools lead to different applications.
    fn check_separate(&self, chosen: &str, other: &str) -> Result<(), StatusCode> {
        let addresses = |pool: &LivePool| -> BTreeSet<SocketAddr> {
            pool.backends
                .borrow()
                .iter()
                .map(|backend| backend.address)
                .collect()
        };
        match (self.pool(chosen), self.pool(other)) {
            (Some(_), Some(_)) if chosen == other => Err(StatusCode::BAD_REQUEST),
            (Some(chosen), Some(other)) => refuse_shared(&addresses(&chosen), &addresses(&other)),
            _ => Ok(()),
        }
    }

    pub(crate) fn pool(&self, key: &str) -> Option<Rc<LivePool>> {
        self.pools.borrow().get(key).cloned()
    }

    pub(crate) fn apply(&self, change: &PreparedChange) {
        let (mut hosts, mut pools) = (self.hosts.borrow_mut(), self.pools.borrow_mut());
        for (host, routes) in &change.hosts {
            let old = hosts.remove(host).unwrap_or_default();
            let old: HashMap<_, _> = old
                .iter()
                .map(|route| (&route.prepared.spec.id, &route.counters))
                .collect();
            let routes = routes.iter().map(|prepared| {
                let counters = old.get(&prepared.spec.id).copied().cloned().unwrap_or_default();
                Rc::new(LiveRoute {
                    prepared: prepared.clone(),
                    counters,
                })
            });
            if routes.len() > 0 {
                hosts.insert(host.clone(), routes.collect());
            }
        }
        if !change.hosts.is_empty() {
            self.has_tcp_routes.set(
                hosts
                    .values()
                    .flatten()
                    .any(|route| route.prepared.spec.tcp.is_some()),
            );
        }
        for (key, spec) in &change.pools {
            if let Some(spec) = spec {
                let pool = pools
                    .entry(key.clone())
                    .or_insert_with(|| Rc::new(LivePool::new(key)));
                pool.update(
                    spec,
                    &self.process.public_authorities,
                    &self.machines.borrow(),
                    self.process.limits.waiting,
                );
            } else if let Some(pool) = pools.remove(key) {
                pool.remove();
            }
        }
        if let Some(options) = &change.options {
            self.options.replace(options.clone());
        }
    }

    pub(crate) fn set_machines(&self, machines: &BTreeMap<String, MachineState>) {
        if self.machines.replace(machines.clone()) == *machines {
            return;
        }
        for pool in self.pools.borrow().values() {
            for backend in pool.backends.borrow().iter() {
                backend.machine_state.set(machines.get(&backend.machine).copied());
            }
        }
        self.used_backends.set_machines(machines);
        clock::wake_all();
    }

    /// Returns the pools in which the latest connection of this worker to each backend has failed.
    pub(crate) fn failed_pools(&self) -> PoolAddresses {
        let pools = self.pools.borrow();
        let failed = pools.iter().filter_map(|(key, pool)| {
            let backends = pool.backends.borrow();
            let has_failed = !backends.is_empty() && backends.iter().all(|b| b.failures.get().has_any());
            has_failed.then(|| (key.clone(), backends.iter().map(|b| b.address).collect()))
        });
        failed.collect()
    }

    /// Forgets the failed connections to backends that have accepted one since.
    pub(crate) fn forget_failures(&self, accepted: &BTreeSet<SocketAddr>) {
        for pool in self.pools.borrow().values() {
            for backend in pool.backends.borrow().iter() {
                if accepted.contains(&backend.address) {
                    backend.failures.take();
                }
            }
        }
    }

    /// Returns this worker's part of the counters.
    pub(crate) fn counters(&self) -> Counters {
        let (hosts, pools, now) = (self.hosts.borrow(), self.pools.borrow(), clock::now());
        let used = hosts
            .values()
            .flatten()
            .filter(|route| route.counters.borrow().by_class != [0; 5]);
        Counters {
            unrouted: self.unrouted.get(),
            routes: used
                .map(|route| (route.prepared.spec.id.clone(), route.counters.borrow().clone()))
                .collect(),
            pools: pools
                .iter()
                .filter_map(|(key, pool)| pool.counters(now).map(|found| (key.clone(), found)))
                .collect(),
            ..Counters::default()
        }
    }
}
