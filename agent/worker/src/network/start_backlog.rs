//! Tells whether the CPUs are busy with starts of programs. Changes of the network then wait for each other, which delays no start.

use std::num::NonZeroUsize;
use std::time::Duration;

use tokio::sync::watch;

/// The number of containers that have their network, and whose programs are being started or wait for it.
pub(crate) struct StartBacklog {
    starts: watch::Sender<usize>,
    cpus: usize,
}

/// One start of a [`StartBacklog`].
pub(crate) struct CountedStart<'a>(&'a StartBacklog);

impl Drop for CountedStart<'_> {
    fn drop(&mut self) {
        self.0.starts.send_modify(|starts| *starts -= 1);
    }
}

impl StartBacklog {
    pub(super) fn of_host() -> Self {
        Self {
            starts: watch::Sender::new(0),
            cpus: std::thread::available_parallelism().map_or(1, NonZeroUsize::get),
        }
    }

    /// Counts a start until the result is dropped.
    pub(crate) fn count(&self) -> CountedStart<'_> {
        self.starts.send_modify(|starts| *starts += 1);
        CountedStart(self)
    }

    /// Waits while there are more starts than CPUs, at most for `limit`.
    pub(super) async fn wait_until_short(&self, limit: Duration) {
        let mut starts = self.starts.subscribe();
        let short = async { starts.wait_for(|starts| *starts <= self.cpus).await.is_ok() };
        let _ = tokio::time::timeout(limit, short).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_waits_only_while_starts_wait_for_a_cpu() {
        for (others, waited) in [(1, 0), (2, 5), (3, 20)] {
            let backlog = StartBacklog {
                starts: watch::Sender::new(others),
                cpus: 2,
            };
            let (start, began) = (backlog.count(), Instant::now());
            let end = async {
                sleep(Duration::from_secs(5)).await;
                drop(start);
            };
            let change = async {
                backlog.wait_until_short(Duration::from_secs(20)).await;
                began.elapsed().as_secs()
            };
            assert_eq!(tokio::join!(end, change).1, waited, "{others} other starts");
        }
    }
}
