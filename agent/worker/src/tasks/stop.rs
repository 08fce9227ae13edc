//! How the program of a container is stopped: with which signal, and with how much time before SIGKILL.

use std::time::Duration;

use model::spec::ContainerSpec;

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
