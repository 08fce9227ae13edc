//! Tells the leader that this daemon stops in order.

use std::time::Duration;

use proto::dispatch as w;
use tokio::sync::watch;

use super::SessionContext;
use crate::clock::boottime;

/// Longest wait for a session, and then for the answer of the leader. Both delay the end of the daemon.
const FAREWELL_LIMIT: Duration = Duration::from_secs(2);

/// The session for the farewell. A host with leases waits for one: a daemon that has just started gives up its extension to register.
async fn last_session<T: Clone>(sessions: &mut watch::Receiver<Option<T>>, has_leases: bool) -> Option<T> {
    if has_leases {
        let _ = tokio::time::timeout(FAREWELL_LIMIT, sessions.wait_for(Option::is_some)).await;
    }
    sessions.borrow().clone()
}

/// Ends the session with a last heartbeat, and extends the leases of the tasks by the time that the leader grants. Without an answer,
/// the leases stay as they are.
pub(crate) async fn say_farewell(context: &SessionContext, host_shuts_down: bool) {
    let mut sessions = context.images.manager.subscribe();
    let has_leases = !context.leases.is_empty();
    let current = last_session(&mut sessions, has_leases).await;
    context.is_stopping.send_replace(true);
    let Some(mut manager) = current else {
        if has_leases {
            tracing::info!(
                "this node has no session with a manager, so the leases of its tasks stay as they are"
            );
        }
        return;
    };
    let farewell = if host_shuts_down {
        w::Farewell::HostShutsDown
    } else {
        w::Farewell::DaemonStops
    };
    let request = w::HeartbeatRequest {
        session: manager.session,
        farewell: farewell.into(),
        ..w::HeartbeatRequest::default()
    };
    let sent = boottime();
    let answer = tokio::time::timeout(FAREWELL_LIMIT, async {
        // A later registration would undo the farewell.
        let _ = sessions.wait_for(Option::is_none).await;
        manager.client.heartbeat(request).await
    });
    let Ok(Ok(reply)) = answer.await else {
        tracing::info!(
            "the leader has not confirmed that this daemon stops, so tasks with stop-after get no extra time"
        );
        return;
    };
    (context.contact).extend(sent + Duration::from_nanos(reply.get_ref().lease_extension_ns));
    context.leases.renew().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_host_with_leases_waits_for_a_registration() {
        // Whether the host has leases, the seconds until the session begins, and the session of the farewell.
        for (has_leases, seconds, wanted) in [(true, 1, Some(7)), (true, 3, None), (false, 1, None)] {
            let (current, mut sessions) = watch::channel(None::<u8>);
            let register = async {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                current.send_replace(Some(7));
            };
            let (found, ()) = tokio::join!(last_session(&mut sessions, has_leases), register);
            assert_eq!(found, wanted, "{has_leases} {seconds}");
        }
    }
}
