//! Runs blocking work, such as reading files, on a separate thread.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;

/// A job panicked, or the async runtime is shutting down.
#[derive(Debug, thiserror::Error)]
#[error("a background thread of the daemon failed: {0}")]
pub(crate) struct ThreadError(tokio::task::JoinError);

impl From<ThreadError> for tonic::Status {
    fn from(error: ThreadError) -> Self {
        Self::internal(error)
    }
}

/// For work whose failure is only shown, such as the error of a task.
impl From<ThreadError> for String {
    fn from(error: ThreadError) -> Self {
        error.to_string()
    }
}

/// Runs `job` on a thread that may block, and waits for its result.
pub(crate) async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ThreadError> {
    tokio::task::spawn_blocking(job).await.map_err(ThreadError)
}

/// Runs a short blocking `job` on this thread, and lets another thread run the async tasks of this one meanwhile. Unlike with
/// [`blocking`], a cancelled caller cannot leave the job running behind its locks.
pub(crate) fn in_place<T>(job: impl FnOnce() -> T) -> T {
    use tokio::runtime::{Handle, RuntimeFlavor};
    if Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) {
        tokio::task::block_in_place(job)
    } else {
        job()
    }
}

/// Runs `work` with one of the permits, but gives the permit back after `limit`. So work that hangs in a call that cannot be cancelled
/// holds up no other.
pub(crate) async fn with_permit<T>(permits: &Semaphore, limit: Duration, work: impl Future<Output = T>) -> T {
    let permit = permits.acquire().await;
    let mut work = pin!(work);
    if let Ok(done) = tokio::time::timeout(limit, &mut work).await {
        return done;
    }
    drop(permit);
    work.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_that_hangs_gives_its_permit_back_and_goes_on() {
        let (permits, limit, began) = (
            Semaphore::new(1),
            Duration::from_secs(5),
            tokio::time::Instant::now(),
        );
        let after = async |seconds| {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            began.elapsed().as_secs()
        };
        let ends = tokio::join!(
            biased;
            with_permit(&permits, limit, after(3600)),
            with_permit(&permits, limit, after(1)),
            with_permit(&permits, limit, after(1)),
        );
        assert_eq!(ends, (3600, 6, 7));
    }
}
