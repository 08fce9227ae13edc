//! Bounds the deploys and builds that run at a time, and keeps some room free of branches.

use std::sync::Arc;

use model::object::Follow;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) struct WorkSlots {
    all: Arc<Semaphore>,
    of_children: Arc<Semaphore>,
}

impl WorkSlots {
    /// The stacks of all branches together get at most `of_children` of `all` slots.
    pub(crate) fn new(all: usize, of_children: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(all)),
            of_children: Arc::new(Semaphore::new(of_children)),
        }
    }

    /// Waits for a slot, which is free again when the result is dropped.
    pub(crate) async fn take(&self, record: &Follow) -> [Option<OwnedSemaphorePermit>; 2] {
        let share = match record.parent {
            Some(_) => self.of_children.clone().acquire_owned().await.ok(),
            None => None,
        };
        [share, self.all.clone().acquire_owned().await.ok()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_waiting_child_holds_up_no_other_stack() {
        let (slots, production) = (WorkSlots::new(2, 1), Follow::default());
        let child = Follow {
            parent: Some("pre".into()),
            ..Follow::default()
        };
        let _first = slots.take(&child).await;
        let next = tokio::select! {
            biased;
            _ = slots.take(&child) => "child",
            _ = slots.take(&production) => "production",
            () = std::future::ready(()) => "nobody",
        };
        assert_eq!(next, "production");
    }
}
