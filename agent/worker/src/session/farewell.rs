//! Tells the leader that this daemon stops in order.

use std::time::Duration;

use proto::dispatch as w;

use super::SessionContext;
use crate::clock::boottime;

/// Longest time by which a slow leader delays the end of the daemon.
const FAREWELL_LIMIT: Duration = Duration::from_secs(2);

/// Ends the session with a last heartbeat, and extends the leases of the tasks by the time that the leader grants. Without an answer,
/// the leases stay as they are.
pub(crate) async fn say_farewell(context: &SessionContext, host_shuts_down: bool) {
    let mut sessions = context.images.manager.subscribe();
    let current = sessions.borrow().clone();
    context.is_stopping.send_replace(true);
    let Some(mut manager) = current else { return };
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
