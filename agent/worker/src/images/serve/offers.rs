//! Answers "busy" while an image is compressed for its first transfer, which can take minutes. A silent node would count as lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tonic::Status;

use crate::blocking::blocking;

/// Longest wait for an offer. It is well below the time that the fetching node waits for a reply.
pub(super) const OFFER_LIMIT: Duration = Duration::from_secs(3);
/// Time for which a late failure answers all requests for its image. Every waiting node asks again within it.
const FAILURE_KEPT: Duration = Duration::from_secs(30);

/// A failure that came after its request was answered with "busy", and its time.
type LateFailure = Option<(Status, Instant)>;

fn recent(failure: &LateFailure) -> Option<&Status> {
    let (status, at) = failure.as_ref()?;
    (at.elapsed() < FAILURE_KEPT).then_some(status)
}

/// A lock for each image whose offer is being made, so that repeated requests take no further threads.
#[derive(Default)]
pub(super) struct OfferLocks(Mutex<BTreeMap<String, Arc<Mutex<LateFailure>>>>);

impl OfferLocks {
    /// Waits up to `limit` for the result of `offer`. Work that has begun goes on after that time, and the next requests get its failure.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        reference: &str,
        limit: Duration,
        offer: impl FnOnce() -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let lock = {
            let mut all = self.0.lock().await;
            all.retain(|_, lock| {
                Arc::strong_count(lock) > 1 || lock.try_lock().is_ok_and(|last| recent(&last).is_some())
            });
            all.entry(reference.to_owned()).or_default().clone()
        };
        let asked = Instant::now();
        let work = async {
            let mut turn = lock.lock_owned().await;
            blocking(move || {
                if let Some(status) = recent(&turn) {
                    return Err(status.clone());
                }
                let made = offer();
                if let Err(status) = &made
                    && asked.elapsed() >= limit
                {
                    *turn = Some((status.clone(), Instant::now()));
                }
                made
            })
            .await
        };
        let made = tokio::time::timeout(limit, work).await.map_err(|_| {
            Status::resource_exhausted(format!(
                "this node still compresses the layers of image {reference}: try again later"
            ))
        })?;
        made?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_late_failure_answers_the_next_requests() {
        let locks = OfferLocks::default();
        let (short, long) = (Duration::from_millis(10), Duration::from_secs(60));
        let fail = || Err::<u8, _>(Status::not_found("the disk is full"));
        assert!(locks.run("large", long, fail).await.is_err());
        let (finish, finished) = std::sync::mpsc::sync_channel::<()>(1);
        let slow = move || {
            finished.recv().unwrap();
            fail()
        };
        let first = locks.run("large", short, slow).await;
        assert_eq!(first.unwrap_err().code(), tonic::Code::ResourceExhausted);
        finish.send(()).unwrap();
        for _ in 0..2 {
            let next = locks.run("large", long, || Ok(1)).await;
            assert_eq!(next.unwrap_err().code(), tonic::Code::NotFound);
        }
    }

    #[tokio::test]
    async fn a_slow_image_is_busy_until_it_is_ready_and_delays_no_other() {
        let locks = OfferLocks::default();
        let (short, long) = (Duration::from_millis(10), Duration::from_secs(60));
        let (finish, finished) = std::sync::mpsc::sync_channel::<()>(1);
        let first = locks.run("large", short, move || Ok(finished.recv())).await;
        assert_eq!(first.unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert!(locks.run("large", short, || Ok(1)).await.is_err());
        assert_eq!(locks.run("small", long, || Ok(2)).await.unwrap(), 2);
        finish.send(()).unwrap();
        assert_eq!(locks.run("large", long, || Ok(3)).await.unwrap(), 3);
    }
}
