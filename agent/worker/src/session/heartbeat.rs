//! Sends the heartbeats of a session with a manager. If the first connection answers slowly, the agent opens a second
//! one and uses both.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use agent_core::heartbeats::HeartbeatTracker;
use agent_core::manager_search::{Manager, ManagerSearch};
use agent_core::session_timing::{connect_limit, own_period, session_over};
use futures::stream::{FuturesUnordered, StreamExt};
use model::Timestamp;
use model::object::PortInUse;
use proto::dispatch as w;
use proto::dispatch::dispatcher_client::DispatcherClient;
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;

use super::{SessionContext, detour};
use crate::clock::{self, boottime};
use crate::manager_session::ManagerSession;
use crate::random::random_share;

/// Number of heartbeats that contain the volumes of the node after each change. A heartbeat may be lost, and the list may
/// be too long for every heartbeat.
const VOLUME_REPORTS: u32 = 3;
/// The same for the routes and the shares of the host.
const ROUTE_REPORTS: u32 = 3;
/// Shortest time between two heartbeats, even if a manager asks for a shorter one.
const PERIOD_MIN: Duration = Duration::from_millis(10);
/// Maximum number of heartbeats that wait for an answer at the same time.
const WAITING_MAX: usize = 16;
/// Maximum number of unreachable nodes that one heartbeat lists, because heartbeats must stay small.
const UNREACHED_MAX: usize = 256;

type Client = DispatcherClient<Channel>;
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A heartbeat that the manager answered, or that failed.
struct FinishedHeartbeat {
    sent: Timestamp,
    /// Index of the connection that the heartbeat used.
    connection: usize,
    reply: Result<w::HeartbeatReply, Status>,
}

fn period(ns: u64, lease: Option<Duration>) -> Duration {
    own_period(Duration::from_nanos(ns), lease).max(PERIOD_MIN)
}

/// The time of the next heartbeat. It differs by up to 10 % from the period, so that agents do not send at the same
/// moment.
fn next(period: Duration) -> tokio::time::Instant {
    tokio::time::Instant::now() + period.mul_f64(0.9 + 0.2 * random_share())
}

/// The time of the next heartbeat after an answer. `due` was chosen for the period `old`. The manager counts with the
/// period `new` at once, so a shorter one must not wait for the next heartbeat.
fn corrected(due: tokio::time::Instant, old: Duration, new: Duration) -> tokio::time::Instant {
    if new < old { due.min(next(new)) } else { due }
}

async fn wait_until(at: Option<Timestamp>) {
    match at {
        Some(at) => tokio::time::sleep(at.since(boottime())).await,
        None => std::future::pending().await,
    }
}

/// Sends heartbeats until the session is over, and returns the reason. `ports_in_use` tells when the ports in use have
/// changed since the registration, which contained them.
pub(super) async fn run(
    context: &SessionContext,
    search: &mut ManagerSearch<Channel>,
    manager: &Manager,
    session: ManagerSession,
    period_ns: u64,
    mut ports_in_use: watch::Receiver<BTreeSet<PortInUse>>,
) -> Status {
    // The description of the node contained the ports. After their first change, every heartbeat contains them.
    let mut ports_changed = false;
    let mut volumes = context.volumes.clone();
    let mut volume_reports = VOLUME_REPORTS;
    let mut routes = context.network.routes.subscribe();
    let mut route_reports = ROUTE_REPORTS;
    let mut shares = context.facts.shares.subscribe();
    let mut share_reports = ROUTE_REPORTS;
    let mut lease = context.leases.shortest();
    let mut tracker = HeartbeatTracker::new(period(period_ns, *lease.borrow()), boottime());
    let ManagerSession { client, session, .. } = session;
    let mut connections = vec![client];
    let mut turn = 0;
    let mut opening: Option<Boxed<'_, Option<Client>>> = None;
    let mut has_failed_to_open = false;
    let mut waiting: FuturesUnordered<Boxed<'_, FinishedHeartbeat>> = FuturesUnordered::new();
    let mut due = next(tracker.period());
    loop {
        let open_at = (tracker.next_connection_at()).filter(|_| opening.is_none() && !has_failed_to_open);
        let must_send = tokio::select! {
            // Tasks that must not outlive their manager depend on this limit.
            () = wait_until(tracker.session_ends_at()) => {
                return Status::deadline_exceeded("the manager did not answer a heartbeat in time");
            }
            Some(heartbeat) = waiting.next() => {
                match heartbeat.reply {
                    Ok(reply) => {
                        search.set_period(Duration::from_nanos(reply.heartbeat_ns));
                        let period = period(reply.heartbeat_ns, *lease.borrow());
                        due = corrected(due, tracker.period(), period);
                        tracker.answered(heartbeat.sent, period);
                        context.contact.heard(heartbeat.sent);
                        context.usage.set_asked(reply.measure);
                        context.network.keys.set_all_hear(reply.all_hear);
                        context.images.want_spares(reply.spare_images);
                        has_failed_to_open = false;
                    }
                    // Only the second connection broke. The session needs the first one for everything else.
                    Err(status) if heartbeat.connection > 0 && is_broken_connection(&status) => {
                        connections.truncate(1);
                    }
                    Err(status) => return status,
                }
                false
            }
            () = wait_until(open_at) => {
                opening = Some(Box::pin(open(context, manager, tracker.period(), search.may_take_detour())));
                false
            }
            connection = async { match &mut opening {
                Some(opening) => opening.await,
                None => std::future::pending().await,
            } } => {
                opening = None;
                has_failed_to_open = connection.is_none();
                connections.extend(connection);
                !has_failed_to_open
            }
            // A new lease cannot wait for the end of a long period.
            Ok(()) = lease.changed() => own_period(tracker.period(), *lease.borrow()) < tracker.period(),
            Ok(()) = ports_in_use.changed() => {
                ports_changed = true;
                true
            }
            // The managers decide by this list whether a task may start without its volume.
            Ok(()) = volumes.changed() => {
                volume_reports = VOLUME_REPORTS;
                true
            }
            () = tokio::time::sleep_until(due) => {
                due = next(tracker.period());
                true
            }
        };
        tracker.set_connections(connections.len());
        if !must_send || waiting.len() >= WAITING_MAX {
            continue;
        }
        let now = boottime();
        if session_over(tracker.last(), tracker.period(), now) {
            return Status::deadline_exceeded(
                "this host was suspended for too long, so its session with the manager is over",
            );
        }
        turn = (turn + 1) % connections.len();
        tracker.sent(now);
        let unreached = context
            .network
            .reachability
            .unreached()
            .map(|nodes| w::Unreached {
                nodes: nodes
                    .iter()
                    .take(UNREACHED_MAX)
                    .map(ToString::to_string)
                    .collect(),
            });
        let ports = ports_changed.then(|| ports_in_use.borrow_and_update().iter().cloned().collect());
        if volumes.has_changed().unwrap_or(false) {
            volume_reports = VOLUME_REPORTS;
        }
        let reported = volumes
            .borrow_and_update()
            .as_ref()
            .filter(|_| volume_reports > 0)
            .map(Into::into);
        volume_reports = volume_reports.saturating_sub(1);
        if routes.has_changed().unwrap_or(false) {
            route_reports = ROUTE_REPORTS;
        }
        let reported_routes = (route_reports > 0).then(|| routes.borrow_and_update().iter().collect());
        route_reports = route_reports.saturating_sub(1);
        if shares.has_changed().unwrap_or(false) {
            share_reports = ROUTE_REPORTS;
        }
        let reported_shares = (share_reports > 0).then(|| proto::types::HostShares {
            shares: shares.borrow_and_update().clone(),
        });
        share_reports = share_reports.saturating_sub(1);
        let facts = (context.facts.newest()).map(|own| model::node_facts::NodeFacts {
            reboot_failure: context.reboot.failure(),
            ..context.network.reachability.with_findings(own)
        });
        let request = w::HeartbeatRequest {
            session: session.clone(),
            unreached,
            used: context.usage.node_use().map(Into::into),
            ports_in_use: ports,
            routes: reported_routes,
            shares: reported_shares,
            disk_is_short: Some(context.lacks_disk()),
            volumes: reported,
            usage: context.usage.take_news(),
            farewell: w::Farewell::None.into(),
            // A heartbeat that waits behind others would make the clock look late.
            wall_clock_ms: waiting.is_empty().then(|| clock::now().0),
            proxy_failure: context.ingress.failure(),
            facts: facts.as_ref().map(Into::into),
        };
        let (mut client, connection) = (connections[turn].clone(), turn);
        waiting.push(Box::pin(async move {
            let reply = client.heartbeat(request).await;
            FinishedHeartbeat {
                sent: now,
                connection,
                reply: reply.map(tonic::Response::into_inner),
            }
        }));
    }
}

/// Whether a call failed because its connection broke. Otherwise, the manager answered with an error.
fn is_broken_connection(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

async fn open(
    context: &SessionContext,
    manager: &Manager,
    period: Duration,
    may_take_detour: bool,
) -> Option<Client> {
    let limit = connect_limit(0, Some(period));
    let connecting = detour::connect(&context.keychain, manager, false, may_take_detour);
    let connected = tokio::time::timeout(limit, connecting).await;
    connected.ok()?.ok().map(DispatcherClient::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_period_brings_the_next_heartbeat_forward() {
        let (short, long) = (Duration::from_millis(1_500), Duration::from_secs(60));
        let due = next(long);
        assert!(corrected(due, long, short) < tokio::time::Instant::now() + short * 2);
        assert_eq!(corrected(due, long, long), due);
        let due = next(short);
        assert_eq!(corrected(due, short, long), due);
    }
}
