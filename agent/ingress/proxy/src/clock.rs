//! Deadlines that cost almost nothing to move: each worker looks through all of its deadlines ten times a second.
//!
//! A timeout on silence moves with every piece of data, and hardly ever expires. A timer of the runtime would be set and
//! cancelled several times for each request.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// The time between two looks at the deadlines.
pub(crate) const TICK: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Alarms {
    slots: Vec<Option<(Duration, Waker)>>,
    free: Vec<usize>,
    /// Wakes [`ring_alarms`], which rests while no alarm exists.
    ringer: Option<Waker>,
}

thread_local! {
    static ALARMS: RefCell<Alarms> = RefCell::default();
    static LATEST_TICK: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns the time since the first call in this process.
pub(crate) fn now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

/// Returns the time, rounded up to the next tick, without reading a clock. It is valid while an [`Alarm`] exists.
pub(crate) fn roughly_now() -> Duration {
    LATEST_TICK.get() + TICK
}

/// A place among the deadlines of this thread.
pub(crate) struct Alarm(usize);

impl Alarm {
    pub(crate) fn new() -> Self {
        ALARMS.with_borrow_mut(|alarms| {
            if let Some(ringer) = alarms.ringer.take() {
                LATEST_TICK.set(now());
                ringer.wake();
            }
            Self(alarms.free.pop().unwrap_or_else(|| {
                alarms.slots.push(None);
                alarms.slots.len() - 1
            }))
        })
    }

    /// Whether the deadline has passed. If not, the task is woken at the deadline, or by [`wake_all`].
    pub(crate) fn is_due(&self, cx: &Context<'_>, deadline: Duration) -> bool {
        if deadline <= LATEST_TICK.get() {
            return true;
        }
        ALARMS.with_borrow_mut(|alarms| match &mut alarms.slots[self.0] {
            Some((old, waker)) if waker.will_wake(cx.waker()) => *old = deadline,
            slot => *slot = Some((deadline, cx.waker().clone())),
        });
        false
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        ALARMS.with_borrow_mut(|alarms| {
            alarms.slots[self.0] = None;
            alarms.free.push(self.0);
        });
    }
}

/// Runs `work`, unless `is_over` says first that its time is over.
pub(crate) async fn until<T>(
    work: impl Future<Output = T>,
    mut is_over: impl FnMut(&Context<'_>) -> bool,
) -> Option<T> {
    let mut work = pin!(work);
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Pending if is_over(cx) => Poll::Ready(None),
        polled => polled.map(Some),
    })
    .await
}

fn wake_until(time: Duration) {
    ALARMS.with_borrow_mut(|alarms| {
        let due = alarms
            .slots
            .iter_mut()
            .filter_map(|slot| slot.take_if(|(deadline, _)| *deadline <= time));
        due.for_each(|(_, waker)| waker.wake());
    });
}

/// Makes every connection and request of this thread look at its situation again.
pub(crate) fn wake_all() {
    wake_until(Duration::MAX);
}

/// Wakes the tasks whose deadlines have passed. It never returns.
pub(crate) async fn ring_alarms() {
    loop {
        poll_fn(|cx| {
            ALARMS.with_borrow_mut(|alarms| {
                if alarms.free.len() < alarms.slots.len() {
                    return Poll::Ready(());
                }
                *alarms = Alarms {
                    ringer: Some(cx.waker().clone()),
                    ..Alarms::default()
                };
                Poll::Pending
            })
        })
        .await;
        LATEST_TICK.set(now());
        wake_until(LATEST_TICK.get());
        tokio::time::sleep(TICK).await;
    }
}
