//! The call that streams the events of this host.

use std::sync::Arc;
use std::time::Duration;

use proto::host as w;
use select::Selection;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{Events, QUEUE};
use crate::clock::now;
use crate::events::EventLog;

/// Sends events to the client, until the time that it chose or until it disconnects.
pub(super) fn stream(
    log: &Arc<EventLog>,
    r: w::EventsRequest,
    wanted: Selection<w::Event>,
) -> Events<w::Event> {
    let mut reader = log.reader(r.since_ns);
    let (sender, receiver) = mpsc::channel(QUEUE);
    tokio::spawn(async move {
        let left = r.until_ns.saturating_sub(now().0.saturating_mul(1_000_000));
        let end = async {
            match r.until_ns {
                0 => std::future::pending().await,
                _ => tokio::time::sleep(Duration::from_nanos(left)).await,
            }
        };
        tokio::pin!(end);
        loop {
            match reader.ready() {
                Ok(Some(event)) if r.until_ns > 0 && event.time_ns > r.until_ns => return,
                Ok(Some(event)) => {
                    if wanted.matches(&event) && sender.send(Ok((*event).clone())).await.is_err() {
                        return;
                    }
                }
                Ok(None) => tokio::select! {
                    () = reader.wait() => {}
                    () = &mut end => return,
                    () = sender.closed() => return,
                },
                Err(error) => {
                    let _ = sender.send(Err(Status::out_of_range(error.to_string()))).await;
                    return;
                }
            }
        }
    });
    ReceiverStream::new(receiver)
}
