//! The call that streams the events of this host.

use std::sync::Arc;
use std::time::Duration;

use proto::host as w;
use select::Selection;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::lists::filtered;
use super::{Events, QUEUE};
use crate::clock::now;
use crate::events::EventLog;

/// Sends events to the client, until the time that it chose or until it disconnects.
pub(super) fn stream(
    log: &Arc<EventLog>,
    r: w::EventsRequest,
    wanted: Selection<w::Event>,
) -> Response<Events<w::Event>> {
    let mut reader = log.reader(r.since_ns);
    let (sender, receiver) = mpsc::channel(QUEUE);
    let mut reply = filtered(ReceiverStream::new(receiver));
    if let Some(ns) = reader.kept_since_ns {
        (reply.metadata_mut()).insert(proto::status::EVENTS_KEPT_SINCE, ns.into());
    }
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
                Ok(None) if r.only_past => return,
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
    reply
}
