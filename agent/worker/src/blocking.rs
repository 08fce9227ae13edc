//! Runs blocking work, such as reading files, on a separate thread.

/// Runs `job` on a thread that may block, and waits for its result.
///
/// # Errors
/// One sentence, if the job panicked or the async runtime is shutting down.
pub(crate) async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(job)
        .await
        .map_err(|e| format!("a background thread of the daemon failed: {e}"))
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
