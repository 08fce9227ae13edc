//! restic's lock files, which rustic ignores. With them, `restic prune` cannot run beside a backup, nor our prune beside restic.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rustic_core::Id;
use rustic_core::jiff::{SignedDuration, Timestamp};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};

use crate::cipher::{Cipher, id_of};
use crate::repository::OpenRepository;
use crate::store::Store;

/// The user in our locks and snapshots.
pub(crate) const USER: &str = "rswarm";
/// Time between two renewals of a lock, as in restic.
const RENEW_EVERY: Duration = Duration::from_secs(300);
/// A lock of this age has no holder, as in restic.
const STALE_AFTER: SignedDuration = SignedDuration::from_mins(30);

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LockFile {
    pub(crate) time: Timestamp,
    pub(crate) exclusive: bool,
    pub(crate) hostname: String,
    pub(crate) username: String,
    pub(crate) pid: i32,
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into()
}

impl LockFile {
    fn is_stale(&self) -> bool {
        let has_ended = |pid| test_kill_process(pid) == Err(Errno::SRCH);
        Timestamp::now().duration_since(self.time) > STALE_AFTER
            || (self.hostname == host_name() && Pid::from_raw(self.pid.max(0)).is_some_and(has_ended))
    }

    /// Writes the lock, and returns the name of its file.
    pub(crate) fn write(&self, store: &dyn Store, cipher: &Cipher) -> Result<String, String> {
        let sealed = cipher.seal_json(self)?;
        let name = format!("locks/{}", id_of(&sealed).to_hex().as_str());
        store.write(&name, vec![sealed.into()]).map(|()| name)
    }
}

/// A lock that this process holds, and renews until it is dropped.
pub(crate) struct RepositoryLock {
    store: Arc<dyn Store>,
    /// The name and the content of the present file.
    held: Arc<Mutex<(String, LockFile)>>,
    renewal: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

/// Ends a lock. If the store refuses removals, its file becomes empty, which is no lock for restic either. If both fail, the lock expires.
fn release(store: &dyn Store, name: &str) {
    let _ = store.remove(name).or_else(|_| store.write(name, Vec::new()));
}

/// Describes a lock that forbids ours. It removes the locks that killed processes of rswarm have left, because restic obeys them.
fn obstacle(repository: &OpenRepository, is_exclusive: bool, own: &str) -> Result<Option<String>, String> {
    let store = &repository.store;
    for (id, size) in store.list("locks")? {
        let name = format!("locks/{id}");
        if name == own || size == 0 || id.parse::<Id>().is_err() {
            continue;
        }
        let Some(sealed) = store.read(&name, None)? else {
            continue;
        };
        match repository.cipher.open_json::<LockFile>(&sealed) {
            None => return Ok(Some(format!("the damaged file {name}"))),
            Some(lock) if lock.is_stale() && lock.username == USER => release(&**store, &name),
            Some(lock) if lock.is_stale() || !(lock.exclusive || is_exclusive) => {}
            Some(lock) => {
                return Ok(Some(format!(
                    "process {} on {:.64}",
                    lock.pid,
                    lock.hostname.escape_debug().to_string()
                )));
            }
        }
    }
    Ok(None)
}

impl RepositoryLock {
    /// Takes a lock. The inner error names the holder of a lock that forbids it.
    pub(crate) fn take(repository: &OpenRepository, exclusive: bool) -> Result<Result<Self, String>, String> {
        if let Some(holder) = obstacle(repository, exclusive, "")? {
            return Ok(Err(holder));
        }
        let file = LockFile {
            time: Timestamp::now(),
            exclusive,
            hostname: host_name(),
            username: USER.into(),
            pid: rustix::process::getpid().as_raw_pid(),
        };
        let (store, cipher) = (repository.store.clone(), repository.cipher.clone());
        let name = file.write(&*store, &cipher)?;
        let held = Arc::new(Mutex::new((name.clone(), file)));
        let mut lock = Self {
            store: store.clone(),
            held: held.clone(),
            renewal: None,
        };
        // Of two processes that write their locks at the same time, at least one sees the other here.
        if let Some(holder) = obstacle(repository, exclusive, &name)? {
            return Ok(Err(holder));
        }
        let (activity, (stop, stopped)) = (repository.activity.clone(), mpsc::channel());
        let renew = move || {
            while stopped.recv_timeout(RENEW_EVERY) == Err(RecvTimeoutError::Timeout) {
                let mut held = held.lock();
                let renewed = check(&*store, &held).and_then(|()| {
                    held.1.time = Timestamp::now();
                    let name = held.1.write(&*store, &cipher)?;
                    release(&*store, &std::mem::replace(&mut held.0, name));
                    Ok(())
                });
                if let Err(why) = renewed {
                    activity.fail(why);
                }
            }
        };
        let thread = std::thread::Builder::new().spawn(renew).map_err(causes::chain)?;
        lock.renewal = Some((stop, thread));
        Ok(Ok(lock))
    }

    /// Checks that the lock has held all the time.
    pub(crate) fn check(&self) -> Result<(), String> {
        check(&*self.store, &self.held.lock())
    }
}

fn check(store: &dyn Store, (name, file): &(String, LockFile)) -> Result<(), String> {
    if file.is_stale() || store.read(name, None)?.is_none() {
        return Err("the lock on the repository was removed or has expired, so a prune may have deleted data: try again".into());
    }
    Ok(())
}

impl Drop for RepositoryLock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.renewal.take() {
            drop(stop);
            let _ = thread.join();
        }
        release(&*self.store, &self.held.lock().0);
    }
}
