//! How the program of a container is stopped: with which signal, and with how much time before SIGKILL.

use std::time::Duration;

use model::spec::ContainerSpec;
use runtime::StopError;
use tokio::time::Instant;

use super::container_config;
use super::context::TaskContext;

/// Stands for a grace period without an end.
const NO_LIMIT: Duration = Duration::from_secs(10 * 365 * 86_400);

/// How a request wants a program to be stopped. Absent values come from the container.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StopOptions {
    /// Number of the stop signal.
    pub(crate) signal: Option<i32>,
    /// Time until SIGKILL.
    pub(crate) grace: Option<Duration>,
}

impl StopOptions {
    /// The signal and the grace period for a stop: those of the request, or else those of the spec or its image.
    pub(crate) fn or_those_of(
        self,
        context: &TaskContext,
        container: &str,
        spec: &ContainerSpec,
    ) -> (i32, Duration) {
        let own = || {
            let image = || context.image_or_warning(container, spec, "its STOPSIGNAL is not used");
            container_config::stop_signal(spec, spec.stop_signal.is_empty().then(image).flatten().as_ref())
        };
        let grace = self.grace.unwrap_or_else(|| spec.stop_grace_or_default());
        (self.signal.unwrap_or_else(own), grace.min(NO_LIMIT))
    }
}

impl TaskContext {
    /// Gives a container that its task stops `grace` from now. This holds also if the caller leaves.
    pub(crate) fn postpone_kill(&self, container: &str, grace: Duration) {
        let mut all = self.postponed_kills.lock();
        all.retain(|id, _| self.runtime.has_folder(id));
        all.insert(container.to_owned(), Instant::now() + grace.min(NO_LIMIT));
    }

    /// Sends the stop signal, and kills the container after `grace` or at the time of [`Self::postpone_kill`], whichever is later.
    pub(super) async fn stop_patiently(
        &self,
        container: &str,
        signal: i32,
        grace: Duration,
    ) -> Result<(), StopError> {
        let postponed = || self.postponed_kills.lock().remove(container);
        let overdue = async {
            tokio::time::sleep(grace).await;
            while let Some(until) = postponed() {
                tokio::time::sleep_until(until).await;
            }
        };
        if !grace.is_zero() {
            tokio::select! {
                ended = self.runtime.stop(container, signal, NO_LIMIT) => return ended.map(drop),
                () = overdue => {}
            }
        }
        self.runtime
            .stop(container, signal, Duration::ZERO)
            .await
            .map(drop)
    }
}
