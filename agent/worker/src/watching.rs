//! Waits for a condition that reads more than the value of one `watch` channel.

use tokio::sync::watch;

/// Returns when `is_done` holds, or when the channel has no sender any more. The condition is tested now, and after each change.
///
/// `watch::Receiver::wait_for` locks the value of the channel while its condition runs. If that condition reads the value again or takes
/// another lock, it and a waiting sender block two threads for ever, and the daemon has only two. Here the condition runs without a lock.
pub(crate) async fn until<T>(mut changes: watch::Receiver<T>, is_done: impl Fn() -> bool) {
    changes.mark_unchanged();
    while !is_done() && changes.changed().await.is_ok() {}
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_sender_may_change_the_value_while_the_condition_runs() {
        let (value, changes) = watch::channel(0);
        let is_done = || {
            let seen = *value.borrow();
            let (sender, (sent, has_sent)) = (value.clone(), std::sync::mpsc::channel());
            std::thread::spawn(move || sent.send(sender.send_replace(seen + 1)));
            let sent = has_sent.recv_timeout(Duration::from_secs(60));
            assert!(sent.is_ok(), "the condition holds the lock of the channel");
            seen == 3
        };
        until(changes, is_done).await;
        assert_eq!(*value.borrow(), 4);
    }
}
