//! Calls about containers that belong to no service: create, start, stop, change, inspect, wait for and remove them.

use std::sync::Arc;
use std::time::Duration;

use agent_core::single::{Input, Phase, Record, Refusal};
use proto::host as w;
use proto::host::change_container_request::Change;
use proto::host::wait_container_request::Until;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::{Events, HostService, broken};
use crate::containers::{ContainerError, Entry, HostContainers, StopOptions};
use crate::watching;

/// Number of the signal that ends a program at once (signal(7)).
const SIGKILL: i32 = 9;

pub(super) async fn create(
    host: &HostService,
    config: w::ContainerConfig,
) -> Result<w::CreateContainerReply, Status> {
    // A client that leaves does not interrupt the creation.
    let containers = host.containers.clone();
    let created = tokio::spawn(async move { containers.create(config).await });
    let (entry, warnings) = created.await.map_err(|e| broken(e.to_string()))??;
    Ok(w::CreateContainerReply {
        id: entry.id.clone(),
        warnings,
    })
}

/// How long a request to kill a container waits for its end, as in Docker. A process that waits for a broken disk does not end.
const KILL_LIMIT: Duration = Duration::from_secs(10);

fn signal(text: &str) -> Result<Option<i32>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let number = model::signal::parse(text);
    number
        .map(Some)
        .ok_or_else(|| Status::invalid_argument(format!("Invalid signal: {text:.50}")))
}

pub(super) async fn change(
    host: &HostService,
    r: w::ChangeContainerRequest,
) -> Result<w::ChangeContainerReply, Status> {
    let change = r
        .change
        .ok_or_else(|| Status::invalid_argument("the request contains no change"))?;
    let entry = match host.containers.find(&r.container) {
        Ok(entry) => entry,
        Err(error) => return super::task_containers::change(host, &r.container, change, error.into()).await,
    };
    let none = StopOptions::default();
    let changed = match change {
        Change::Start(_) => entry.ask(Input::Start, none).await?.changed,
        Change::Stop(options) => {
            let handled = entry.ask(Input::Stop, StopOptions::of_request(&options)?).await?;
            wait_for_end(&entry, handled.run).await;
            handled.changed
        }
        Change::Restart(options) => {
            let handled = entry
                .ask(Input::Restart, StopOptions::of_request(&options)?)
                .await?;
            wait_for_restart(&entry, handled.run).await?;
            true
        }
        Change::Kill(text) => {
            let signal = signal(&text)?.unwrap_or(SIGKILL);
            let (stop_signal, _) = host.containers.stop_options(&entry);
            let is_final = signal == SIGKILL || signal == stop_signal;
            let handled = entry.ask(Input::Kill { signal, is_final }, none).await?;
            if signal == SIGKILL {
                // As in Docker, clients may remove the container next.
                let _ = tokio::time::timeout(KILL_LIMIT, wait_for_end(&entry, handled.run)).await;
            }
            handled.changed
        }
        Change::Pause(_) => entry.ask(Input::Pause, none).await?.changed,
        Change::Unpause(_) => entry.ask(Input::Unpause, none).await?.changed,
        Change::Rename(name) => {
            let old = entry.config().name.clone();
            host.containers.rename(&entry, &name).await?;
            let old = [("oldName", format!("/{old}"))];
            host.containers.events.container(&entry, "rename", &old);
            true
        }
        Change::Update(update) => {
            host.containers.update(&entry, update).await?;
            host.containers.events.container(&entry, "update", &[]);
            true
        }
    };
    Ok(w::ChangeContainerReply {
        changed,
        warnings: Vec::new(),
    })
}

/// Waits until the program of the run with this number has ended.
async fn wait_for_end(entry: &Entry, run: u64) {
    let is_over = |r: &Record| !r.phase.has_program() || r.starts != run;
    // The sender lives as long as the entry.
    let _ = entry.follow().wait_for(is_over).await;
}

/// Waits until a run after `run` has started.
async fn wait_for_restart(entry: &Entry, run: u64) -> Result<(), ContainerError> {
    if !entry.wait_for_start(run + 1).await {
        return Err(entry.refused("restart", Refusal::IsRemoved));
    }
    let record = entry.record();
    if record.error.is_empty() {
        return Ok(());
    }
    Err(ContainerError::Start {
        code: record.exit_code,
        error: record.error,
    })
}

pub(super) async fn remove(host: &HostService, r: w::RemoveContainerRequest) -> Result<(), Status> {
    let entry = match host.containers.find(&r.container) {
        Ok(entry) => entry,
        Err(error) => {
            return super::task_containers::remove(host, &r.container, r.force, error.into()).await;
        }
    };
    let input = Input::Remove {
        force: r.force,
        volumes: r.volumes,
    };
    entry.ask(input, StopOptions::default()).await?;
    wait_for_removal(&host.containers, &entry).await?;
    Ok(())
}

/// Waits until a container is removed.
async fn wait_for_removal(containers: &HostContainers, entry: &Entry) -> Result<(), ContainerError> {
    let is_over = || containers.get(&entry.id).is_none() || entry.record().phase == Phase::Dead;
    watching::until(entry.follow(), is_over).await;
    if containers.get(&entry.id).is_none() {
        return Ok(());
    }
    Err(ContainerError::Internal(format!(
        "cannot remove container {}: {}",
        entry.config().name,
        entry.record().error
    )))
}

pub(super) fn inspect(host: &HostService, reference: &str) -> Result<w::ContainerDetails, Status> {
    let entry = match host.containers.find(reference) {
        Ok(entry) => entry,
        Err(error) => return super::task_containers::inspect(host, reference, error.into()),
    };
    let execs = host.execs.running_in(&entry.id);
    let details = host.containers.details(&entry);
    Ok(w::ContainerDetails { execs, ..details })
}

/// Waits for the end of a container. The first message tells that the wait has begun.
pub(super) fn wait(
    host: &HostService,
    r: w::WaitContainerRequest,
) -> Result<Response<Events<w::WaitContainerReply>>, Status> {
    let until = r.until();
    let entry = match host.containers.find(&r.container) {
        Ok(entry) => entry,
        Err(error) => return super::task_containers::wait(host, &r.container, error.into()),
    };
    let ends = entry.record().ends;
    let (sender, receiver) = mpsc::channel(2);
    let _ = sender.try_send(Ok(w::WaitContainerReply::default()));
    let containers = host.containers.clone();
    tokio::spawn(async move {
        let reply = tokio::select! {
            reply = outcome(&containers, &entry, until, ends) => reply,
            () = sender.closed() => return,
        };
        let _ = sender.send(Ok(reply)).await;
    });
    Ok(Response::new(ReceiverStream::new(receiver)))
}

async fn outcome(
    containers: &Arc<HostContainers>,
    entry: &Arc<Entry>,
    until: Until,
    ends: u64,
) -> w::WaitContainerReply {
    let error = match until {
        Until::NotRunning => {
            // As in Docker, an end counts also if a restart follows it.
            let is_over = |r: &Record| r.ends > ends || !r.phase.is_listed();
            let _ = entry.follow().wait_for(is_over).await;
            String::new()
        }
        Until::NextExit => {
            let is_over = || entry.record().ends > ends || containers.get(&entry.id).is_none();
            watching::until(entry.follow(), is_over).await;
            String::new()
        }
        Until::Removed => {
            let removed = wait_for_removal(containers, entry).await;
            removed.err().map(|e| e.to_string()).unwrap_or_default()
        }
    };
    let record = entry.record();
    w::WaitContainerReply {
        ended: true,
        exit_code: if record.ends > 0 {
            record.last_exit
        } else {
            record.exit_code
        },
        error,
    }
}
