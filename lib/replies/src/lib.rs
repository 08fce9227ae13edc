//! Waits for the reply to a request in a queue whose receiver may end.
//!
//! A request that is sent just as the receiver is dropped stays in tokio's channel until the last sender is dropped. The
//! sender of its reply stays there with it, so a plain `.await` of the reply never returns while the caller holds the queue.
#![forbid(unsafe_code)]

use tokio::sync::{mpsc, oneshot};

/// Returns the reply to a request that was sent to `queue`, or `None` if the request was dropped or the receiver has ended
/// without a reply. A reply that is sent after the receiver is dropped or closed may be lost.
pub async fn wait<M, T>(queue: &mpsc::Sender<M>, mut reply: oneshot::Receiver<T>) -> Option<T> {
    tokio::select! {
        reply = &mut reply => reply.ok(),
        () = queue.closed() => reply.try_recv().ok(),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_request_that_is_sent_as_the_receiver_ends_gets_no_reply() {
        let ((queue, requests), (sender, mut reply)) = (mpsc::channel(1), oneshot::channel::<()>());
        // `send` reserves a place and then fills it; the receiver ends in between.
        let place = queue.try_reserve().unwrap();
        drop(requests);
        place.send(sender);
        assert!(
            poll_once(&mut reply).is_pending(),
            "tokio no longer keeps such a request: this crate may be unnecessary"
        );
        assert_eq!(poll_once(wait(&queue, reply)), Poll::Ready(None));
    }

    #[test]
    fn the_last_reply_of_a_receiver_arrives() {
        // `select!` begins with a random branch.
        for _ in 0..64 {
            let ((queue, requests), (sender, reply)) = (mpsc::channel::<()>(1), oneshot::channel());
            sender.send(7).unwrap();
            drop(requests);
            assert_eq!(poll_once(wait(&queue, reply)), Poll::Ready(Some(7)));
        }
    }

    #[test]
    fn a_request_waits_while_its_receiver_lives() {
        let ((queue, _requests), (_sender, reply)) = (mpsc::channel::<()>(1), oneshot::channel::<()>());
        assert!(poll_once(wait(&queue, reply)).is_pending());
    }
}
