//! Shows how far an operation is, ends it early, and spreads its work over threads.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::{CopyError, Result};

/// More threads are bound by the memory bus, and take the processors from the tasks.
const THREADS_MAX: usize = 4;
/// A scan that waits for its rate notices a cancellation within this time.
const REST_MAX: Duration = Duration::from_millis(100);

/// The progress of the operations that get it. Another thread may read it, and cancel them.
#[derive(Debug, Default)]
pub struct CopyProgress {
    is_cancelled: AtomicBool,
    done: AtomicU64,
    total: AtomicU64,
    received: AtomicU64,
    /// Bytes per second that a scan may read; 0: any number.
    rate_max: AtomicU64,
}

impl CopyProgress {
    /// Makes the running operation and all later ones fail with [`CopyError::Cancelled`].
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    /// Bounds the bytes per second that scans read from now on, such as that of [`crate::Replica::verify`]; 0 ends the bound.
    pub fn limit_rate(&self, bytes_per_second: u64) {
        self.rate_max.store(bytes_per_second, Relaxed);
    }

    pub(crate) fn has_rate_limit(&self) -> bool {
        self.rate_max.load(Relaxed) > 0
    }

    /// Waits until a read of `bytes` that `began` has taken as long as the rate demands.
    pub(crate) fn pace(&self, bytes: u64, began: Instant) -> Result<()> {
        while let Some(nanos) = (bytes * 1_000_000_000).checked_div(self.rate_max.load(Relaxed))
            && let Some(rest) = Duration::from_nanos(nanos).checked_sub(began.elapsed())
        {
            self.check()?;
            thread::sleep(rest.min(REST_MAX));
        }
        Ok(())
    }

    /// Whether [`Self::cancel`] was called.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }

    /// Bytes of files that the running step has passed.
    pub fn done(&self) -> u64 {
        self.done.load(Relaxed)
    }

    /// Bytes of files that the running step must pass; 0: not known.
    pub fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    /// Bytes of all answers from sources, as they were sent.
    pub fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }

    pub(crate) fn begin_step(&self, total: u64) {
        self.done.store(0, Relaxed);
        self.total.store(total, Relaxed);
    }

    pub(crate) fn advance(&self, bytes: u64) {
        self.done.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn count_received(&self, bytes: u64) {
        self.received.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.is_cancelled() {
            return Err(CopyError::Cancelled);
        }
        Ok(())
    }
}

/// The time that is left of a pause.
#[derive(Clone, Copy)]
pub(crate) struct PauseClock {
    pub began: Instant,
    pub limit: Duration,
}

impl PauseClock {
    pub(crate) fn check(self) -> Result<()> {
        if self.began.elapsed() > self.limit {
            return Err(CopyError::PauseTooLong { limit: self.limit });
        }
        Ok(())
    }
}

/// The number of threads for work that somebody waits for.
pub(crate) fn processors() -> usize {
    static COUNT: OnceLock<usize> = OnceLock::new();
    *COUNT.get_or_init(|| thread::available_parallelism().map_or(1, |count| count.get().min(THREADS_MAX)))
}

pub(crate) fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Calls `work` for each item on up to `threads` threads, and returns the results in order. The first error ends the work.
pub(crate) fn spread<I: Sync, T: Send>(
    items: &[I],
    threads: usize,
    work: impl Fn(&I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    if threads.min(items.len()) <= 1 {
        return items.iter().map(work).collect();
    }
    let next = AtomicUsize::new(0);
    let run = || {
        let mut results = Vec::new();
        loop {
            let index = next.fetch_add(1, Relaxed);
            let Some(item) = items.get(index) else {
                return Ok(results);
            };
            let result = work(item).inspect_err(|_| next.store(items.len(), Relaxed));
            results.push((index, result?));
        }
    };
    let mut results = thread::scope(|scope| {
        let others: Vec<_> = (1..threads.min(items.len())).map(|_| scope.spawn(run)).collect();
        let mut results = run()?;
        for other in others {
            results.append(&mut join(other)?);
        }
        Ok::<_, CopyError>(results)
    })?;
    results.sort_unstable_by_key(|(index, _)| *index);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
