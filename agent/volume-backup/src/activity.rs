//! The progress and the first failure of an operation, which all its threads share.
//!
//! rustic skips a file that it cannot read, and wraps errors in texts about its own program. So each failure is recorded here where it
//! happens, and makes all further reads and writes fail.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use rustic_core::{
    ErrorKind, Progress, ProgressBars, ProgressType, RusticError, RusticProgress, RusticResult,
};

#[derive(Debug, Default)]
struct Counters {
    done: AtomicU64,
    total: AtomicU64,
    steps: AtomicU64,
    failure: OnceLock<String>,
}

/// The state of one operation. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Activity(Arc<Counters>);

impl Activity {
    /// The bytes that are done, the bytes in all, and a number that grows while anything happens.
    pub(crate) fn progress(&self) -> [u64; 3] {
        [&self.0.done, &self.0.total, &self.0.steps].map(|count| count.load(Relaxed))
    }

    /// Records a failure, unless there is an earlier one.
    pub(crate) fn fail(&self, why: String) -> Box<RusticError> {
        RusticError::new(ErrorKind::Backend, self.0.failure.get_or_init(|| why).as_str())
    }

    /// Notes that the operation is alive, and returns its failure if it has one.
    pub(crate) fn step(&self) -> Result<(), String> {
        self.0.steps.fetch_add(1, Relaxed);
        self.0.failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Does a step of a backend, unless the operation has failed.
    pub(crate) fn attempt<T>(&self, work: impl FnOnce() -> Result<T, String>) -> RusticResult<T> {
        self.step().and_then(|()| work()).map_err(|why| self.fail(why))
    }

    /// Returns the result of a call of rustic, with the original cause of a failure.
    pub(crate) fn judge<T>(&self, result: RusticResult<T>) -> Result<T, String> {
        self.step()?;
        result.map_err(|error| match error.is_incorrect_password() {
            true => "the password does not open the repository: correct RESTIC_PASSWORD in the secret".into(),
            false => damaged(error.display_log().lines().next().unwrap_or_default()),
        })
    }
}

/// The error for a repository with missing or changed files.
pub(crate) fn damaged(what: &str) -> String {
    format!("the repository is damaged ({what:.300}): examine it with `restic check --read-data`")
}

impl RusticProgress for Activity {
    fn is_hidden(&self) -> bool {
        false
    }

    fn set_length(&self, bytes: u64) {
        self.0.total.store(bytes, Relaxed);
    }

    fn set_title(&self, _: &str) {}

    fn inc(&self, bytes: u64) {
        self.0.done.fetch_add(bytes, Relaxed);
    }

    fn finish(&self) {}
}

impl ProgressBars for Activity {
    fn progress(&self, kind: ProgressType, _: &str) -> Progress {
        match kind {
            ProgressType::Bytes => Progress::new(self.clone()),
            ProgressType::Spinner | ProgressType::Counter => Progress::hidden(),
        }
    }
}
