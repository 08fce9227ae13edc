//! Runs the stops of stacks. A stop is a series of calls, which a closed tab must not interrupt, and whose result may come late.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use crate::error::PageError;

/// How long a late result is kept.
const RESULT_LIFE: Duration = Duration::from_secs(3600);

/// The last stop of each stack.
static STOPS: Mutex<BTreeMap<String, Stop>> = Mutex::new(BTreeMap::new());

/// The warnings of the daemon, or why the stop has failed.
pub(crate) type StopResult = Result<Vec<String>, PageError>;

struct Stop {
    work: AbortHandle,
    /// The result and its time, if no request was waiting for it.
    late: Arc<OnceLock<(Instant, StopResult)>>,
}

impl Stop {
    fn late_result(&self) -> Option<&StopResult> {
        let (at, result) = self.late.get()?;
        (at.elapsed() < RESULT_LIFE).then_some(result)
    }
}

impl Drop for Stop {
    fn drop(&mut self) {
        self.work.abort();
    }
}

/// Runs `work` in place of the earlier stop of a stack. If the receiver is closed by its end, [`late_result`] has the result.
pub(crate) fn begin(
    stack: &str,
    work: impl Future<Output = StopResult> + Send + 'static,
) -> oneshot::Receiver<StopResult> {
    let (sender, receiver) = oneshot::channel();
    let late = Arc::new(OnceLock::new());
    let kept = Arc::clone(&late);
    let task = tokio::spawn(async move {
        let result = work.await;
        if let Err(result) = sender.send(result) {
            kept.get_or_init(|| (Instant::now(), result));
        }
    });
    let mut stops = STOPS.lock();
    stops.retain(|_, stop| !stop.work.is_finished() || stop.late_result().is_some());
    stops.insert(
        stack.to_owned(),
        Stop {
            work: task.abort_handle(),
            late,
        },
    );
    receiver
}

/// Ends the stop of a stack, and forgets its result.
pub(crate) fn cancel(stack: &str) {
    STOPS.lock().remove(stack);
}

/// The result of the last stop of a stack, if its request did not get it.
pub(crate) fn late_result(stack: &str) -> Option<StopResult> {
    STOPS.lock().get(stack)?.late_result().cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_error_for_which_no_request_waits_is_kept_until_the_next_start() {
        let failed: StopResult = Err(PageError::not_found("gone"));
        let work = || std::future::ready(failed.clone());
        drop(begin("left", work()));
        assert_eq!(begin("awaited", work()).await.unwrap(), failed);
        assert_eq!(
            (late_result("left"), late_result("awaited")),
            (Some(failed), None)
        );
        cancel("left");
        assert_eq!(late_result("left"), None);
    }
}
