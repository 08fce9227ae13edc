//! Runs blocking work, such as reading files, on a separate thread.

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
