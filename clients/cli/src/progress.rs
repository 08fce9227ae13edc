//! Waits until services have converged, and shows their progress.

mod display;
mod exit_code;
mod followed;
mod job;
mod missing_files;
pub(crate) mod own_change;
mod reason;
mod waiting;
mod warned;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use model::ServiceId;
use model::object::{Key, Object};
use model::spec::Dependency;
use proto::control::{WatchEvent, WatchRequest};
use proto::shared_specs::SharedSpecs;
use proto::types::Kind;
use tonic::Streaming;

pub(crate) use display::ProgressOutput;
pub(crate) use exit_code::{FAILED, INTERRUPTED, ROLLED_BACK, TIMED_OUT};
pub(crate) use followed::{Target, last_rollout};
pub(crate) use missing_files::note_start;
pub(crate) use waiting::{OnCrashes, Waited};
pub(crate) use warned::note_warned;

use crate::client::{Client, Fail};
use followed::must_stop;
use waiting::Waiting;

/// Waits until a service has converged, and returns the exit code of the command.
pub(crate) async fn wait(
    client: &Client,
    target: &Target<'_>,
    timeout: Option<Duration>,
    output: &ProgressOutput,
) -> Result<u8, Fail> {
    let waited = wait_for_all(
        client,
        std::slice::from_ref(target),
        timeout,
        output,
        OnCrashes::KeepWaiting,
    );
    Ok(waited.await?.code)
}

/// Longest wait of a project for a silent node, unless the user gives a limit. A daemon that only restarts is back earlier.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Waits until each of the services has converged, is done, has failed, or waits for one that has failed. One watch serves all
/// of them.
pub(crate) async fn wait_for_all(
    client: &Client,
    targets: &[Target<'_>],
    timeout: Option<Duration>,
    output: &ProgressOutput,
    on_crashes: OnCrashes,
) -> Result<Waited, Fail> {
    wait_with_needs(client, targets, &[], timeout, output, on_crashes).await
}

/// As [`wait_for_all`], for a job that has the dependencies `needs` and is not among the targets.
pub(crate) async fn wait_with_needs(
    client: &Client,
    targets: &[Target<'_>],
    needs: &[Dependency],
    timeout: Option<Duration>,
    output: &ProgressOutput,
    on_crashes: OnCrashes,
) -> Result<Waited, Fail> {
    let deadline = timeout.and_then(|limit| Instant::now().checked_add(limit));
    let mut by_id = BTreeMap::new();
    for target in targets {
        by_id.insert(id_of(client, target, targets.len() > 1).await?, target);
    }
    let ids: Vec<String> = by_id.keys().map(ToString::to_string).collect();
    let (service, services) = match ids.as_slice() {
        [] => return Ok(Waited::default()),
        [only] => (only.clone(), Vec::new()),
        _ => (String::new(), ids),
    };
    let request = WatchRequest {
        kinds: vec![Kind::Service.into(), Kind::Task.into()],
        service,
        services,
        without_objects: false,
        shares_specs: true,
    };
    let mut events = client.control().watch(request).await?.into_inner();
    let mut waiting = Waiting::new(by_id, output, on_crashes);
    waiting.needs = needs;
    // The nodes matter only for a project, or after a task has been told to stop.
    let (mut nodes, mut has_asked) = (None, false);
    let (mut silence_ends, mut takeover_ends): (Option<Instant>, Option<Instant>) = (None, None);
    let interrupted = tokio::signal::ctrl_c();
    tokio::pin!(interrupted);
    loop {
        tokio::select! {
            event = events.message() => {
                let event = event?.ok_or_else(|| Fail::new("the daemon ended the watch: is it still running?"))?;
                let changed = SharedSpecs::read_all(event.changed)?;
                let removed = event.removed.into_iter().map(Key::try_from).collect::<Result<Vec<_>, _>>()?;
                let stops = |o: &Object| matches!(o, Object::Task(task) if must_stop(task));
                if !has_asked && (on_crashes != OnCrashes::KeepWaiting || changed.iter().any(stops)) {
                    has_asked = true;
                    nodes = watch_nodes(client).await;
                    waiting.apply_nodes(&next_nodes(&mut nodes).await);
                }
                missing_files::warn(&changed, event.snapshot);
                waiting.apply(event.snapshot, changed, &removed)?;
            }
            changed = next_nodes(&mut nodes), if nodes.is_some() => waiting.apply_nodes(&changed),
            () = sleep_until(waiting.next_stable_at()) => waiting.pass_time(Instant::now()),
            () = sleep_until(deadline.or(silence_ends).or(takeover_ends)) => {
                if let Some(host) = waiting.awaited_host() {
                    output.warn(&format!("node {host} does not answer: start its daemon, and repeat the command"));
                }
                return Ok(waiting.stop(TIMED_OUT, |service| {
                    let (name, why) = (service.name(), service.reason());
                    format!("service {name} did not converge in time{why}; it goes on in the background: `rswarm service ps {name}` shows more")
                }));
            }
            _ = &mut interrupted => {
                return Ok(waiting.stop(INTERRUPTED, |service| {
                    format!("Operation continuing in background: `rswarm service ps {}` shows how far it is", service.name())
                }));
            }
        }
        if let Some(waited) = waiting.result() {
            return Ok(waited);
        }
        let end = |known: Option<Instant>, time: Duration| known.unwrap_or_else(|| Instant::now() + time);
        silence_ends = waiting.awaited_host().map(|_| end(silence_ends, SILENCE_MAX));
        takeover_ends = waiting.takeover_patience().map(|time| end(takeover_ends, time));
    }
}

/// Watches all nodes; `None` if the daemon refuses that.
async fn watch_nodes(client: &Client) -> Option<Streaming<WatchEvent>> {
    let request = WatchRequest {
        kinds: vec![Kind::Node.into()],
        ..WatchRequest::default()
    };
    Some(client.control().watch(request).await.ok()?.into_inner())
}

/// The nodes of the next event. A watch that has ended is dropped.
async fn next_nodes(watch: &mut Option<Streaming<WatchEvent>>) -> Vec<Object> {
    if let Some(events) = watch.as_mut()
        && let Ok(Some(event)) = events.message().await
    {
        return SharedSpecs::read_all(event.changed).unwrap_or_default();
    }
    *watch = None;
    Vec::new()
}

/// The ID of a service. The many services of a stack come with their IDs, and need no call each.
async fn id_of(client: &Client, target: &Target<'_>, is_one_of_many: bool) -> Result<ServiceId, Fail> {
    if let (true, Ok(id)) = (is_one_of_many, target.service.parse()) {
        return Ok(id);
    }
    match client.get(Kind::Service, target.service).await? {
        Object::Service(service) => Ok(service.id),
        _ => Err(Fail::new("the daemon answered another kind of object")),
    }
}

/// Sleeps until a time, or for ever.
pub(crate) async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}
