//! The worker of one container that belongs to no service: lets `agent_core::single` decide, writes the record, and carries the decision
//! out.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use agent_core::single::{Effect, Event, Found, Input, Phase, Refusal, next};
use model::Timestamp;
use runtime::{ExitStatus, StopError};
use tokio::sync::mpsc;

use super::{ContainerError, Entry, Handled, HostContainers, Request, exit_of, launch};
use crate::blocking::blocking;
use crate::clock::{boottime, now};
use crate::records;
use crate::tasks::StopOptions;
use crate::tasks::probes::{Check, ProbeTarget};
use causes::chain;

/// Longest wait of a removal until the container has left the networks of the cluster.
const DETACH_LIMIT: Duration = Duration::from_secs(5);

/// Supervises a container until it is removed, or until the daemon ends. `found` is the program of a container that an earlier daemon
/// created.
pub(super) async fn run(
    host: Arc<HostContainers>,
    entry: Arc<Entry>,
    mut requests: mpsc::Receiver<Request>,
    found: Option<Found>,
) {
    let (ends, mut ended) = mpsc::channel(1);
    let mut worker = Worker {
        host,
        entry,
        ends,
        health: None,
        stop: StopOptions::default(),
    };
    // This comes before all timers and requests: after a start, `found` would be out of date.
    if let Some(found) = found {
        worker.react(Input::DaemonStarted(found)).await;
    }
    while worker.entry.record().phase != Phase::Removing || worker.host.get(&worker.entry.id).is_some() {
        let record = worker.entry.record();
        let may_restart = !worker.host.is_shutting_down();
        let restart = async {
            match record.phase {
                Phase::Restarting if may_restart => {
                    tokio::time::sleep(Timestamp(record.restart_at).since(boottime())).await;
                }
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            request = requests.recv() => {
                let Some(Request { input, stop, reply }) = request else { return };
                worker.stop = stop;
                // A client that left does not cancel its request.
                let _ = reply.send(worker.handle(input).await);
            }
            Some(status) = ended.recv() => if let Some(status) = status {
                worker.react(Input::Ended(exit_of(&status))).await;
            },
            () = restart => worker.react(Input::RestartIsDue).await,
            verdict = Check::next(&mut worker.health) => {
                let (tasks, entry) = (&worker.host.tasks, &worker.entry);
                tasks.health.add(entry.number(), &verdict, &tasks.events, entry);
            }
        }
    }
}

struct Worker {
    host: Arc<HostContainers>,
    entry: Arc<Entry>,
    /// Reports the end of the program to this worker.
    ends: mpsc::Sender<Option<ExitStatus>>,
    /// Unlike with services, an unhealthy container goes on running.
    health: Option<Check>,
    /// How the present request wants the program to be stopped.
    stop: StopOptions,
}

impl Worker {
    /// Handles an event, which is never refused.
    async fn react(&mut self, input: Input) {
        if let Err(error) = self.handle(input).await {
            tracing::warn!(%error, container = self.entry.id, "cannot restart a container");
        }
    }

    /// Carries out an input and everything that follows from it.
    async fn handle(&mut self, input: Input) -> Result<Handled, ContainerError> {
        let entry = self.entry.clone();
        let _turn = entry.turn.lock().await;
        let (verb, run) = (verb(&input), entry.record().starts);
        if self.host.is_shutting_down() && matches!(input, Input::Ended(_) | Input::RestartIsDue) {
            return Ok(Handled { changed: false, run });
        }
        let (mut queue, mut changed, mut failure) = (VecDeque::from([input]), None, None);
        while let Some(input) = queue.pop_front() {
            if input == Input::DaemonStarted(Found::Running) {
                self.watch();
            }
            let decision =
                next(&entry.record(), &input, boottime()).map_err(|why| entry.refused(verb, why))?;
            changed.get_or_insert(decision.changed);
            // On a full disk the container must still be stopped, so the step goes on.
            if let Err(error) = self.host.write_state(&self.entry.id, &decision.record) {
                tracing::warn!(%error, container = self.entry.id, "the state of a container is lost when the daemon restarts");
            }
            self.entry.record.send_replace(decision.record);
            for effect in decision.effects {
                queue.extend(self.perform(effect, &mut failure).await);
            }
        }
        match failure {
            Some(error) => Err(error),
            None => Ok(Handled {
                changed: changed.unwrap_or(false),
                run,
            }),
        }
    }

    /// Carries out one step. Returns the event that follows from it.
    async fn perform(&mut self, effect: Effect, failure: &mut Option<ContainerError>) -> Option<Input> {
        let (host, entry) = (&self.host, &self.entry);
        let runtime = &host.tasks.runtime;
        match effect {
            Effect::Launch => match launch::launch(host, entry).await {
                Ok(started) => {
                    self.watch();
                    return Some(Input::Launched {
                        at_ms: started.started_ms,
                    });
                }
                Err(error) => {
                    let code = match &error {
                        ContainerError::Start { code, .. } => *code,
                        _ => 128,
                    };
                    let text = error.to_string();
                    *failure = Some(error);
                    return Some(Input::LaunchFailed {
                        code,
                        error: text,
                        at_ms: now().0,
                    });
                }
            },
            Effect::Stop => self.ask_to_end(),
            Effect::Signal(signal) => {
                if let Err(error) = runtime.signal(&entry.id, signal) {
                    *failure = Some(ContainerError::Internal(chain(error)));
                }
            }
            Effect::Freeze => {
                *failure = self.freeze(true).await.err();
                return Some(if failure.is_some() {
                    Input::FreezeFailed
                } else {
                    Input::Frozen
                });
            }
            Effect::Thaw => *failure = self.freeze(false).await.err(),
            Effect::Release => {
                self.health = None;
                self.release().await;
            }
            Effect::ReleaseRest => {
                if host
                    .tasks
                    .network
                    .namespaces()
                    .contains(&entry.number().to_string())
                {
                    self.release().await;
                }
            }
            Effect::FreeAddresses => {
                host.networks.leave(&entry.id);
                let (host, entry) = (host.clone(), entry.clone());
                tokio::spawn(async move { host.cluster.leave_if_ended(&entry).await });
            }
            Effect::Remove { volumes } => return self.remove(volumes).await,
            Effect::Emit(Event::Oom) => host.tasks.memory_kills.report(&entry.id, entry),
            Effect::Emit(event) => host.events.program(entry, event),
        }
        None
    }

    /// Pauses the processes of the container, or lets them continue.
    async fn freeze(&self, frozen: bool) -> Result<(), ContainerError> {
        let (runtime, id) = (self.host.tasks.runtime.clone(), self.entry.id.clone());
        let done = blocking(move || runtime.freeze(&id, frozen)).await;
        match done? {
            // The program has ended a moment ago. This worker learns that next.
            Err(StopError::NotRunning { .. }) if frozen => {
                Err(self.entry.refused("pause", Refusal::NotRunning))
            }
            Ok(()) | Err(StopError::NotRunning { .. }) => Ok(()),
            Err(error) => Err(ContainerError::Internal(chain(error))),
        }
    }

    /// Follows the running program: its end and its health.
    fn watch(&mut self) {
        let (host, id) = (&self.host, &self.entry.id);
        host.tasks
            .watch_end(id.clone(), self.ends.clone(), |status| status);
        let target = ProbeTarget {
            task: self.entry.number(),
            container: id.clone(),
            address: host.networks.addresses(id).first().map(|a| a.address),
        };
        self.health = Check::of_health(&host.tasks, target, &host.spec(id), false);
    }

    /// Sends the stop signal, and SIGKILL after the grace period, in the background.
    fn ask_to_end(&self) {
        let (host, entry) = (self.host.clone(), self.entry.clone());
        let (signal, grace) = host.stop_options(&entry.id, self.stop);
        host.events.program(&entry, Event::Kill { signal });
        tokio::spawn(async move {
            let stopped = host.tasks.runtime.stop(&entry.id, signal, grace);
            if let Err(error) = stopped.await {
                tracing::error!(%error, container = entry.id, "cannot stop a container");
            }
        });
    }

    /// Removes the network of the ended program, and unmounts its volumes.
    async fn release(&self) {
        let (host, entry) = (&self.host, &self.entry);
        if let Err(error) = host.tasks.network.detach_host_container(entry.number()).await {
            tracing::warn!(%error, container = entry.id, "cannot remove the network of an ended container");
        }
        let addresses = host.networks.addresses(&entry.id);
        host.events.memberships(&entry.id, "disconnect", &addresses);
        if let Ok(described) = entry.described(&addresses) {
            host.tasks.release_volumes(&described, &entry.id).await;
        }
    }

    async fn remove(&self, volumes: bool) -> Option<Input> {
        let (host, entry) = (&self.host, &self.entry);
        let folder = host.folder.join(&entry.id);
        let removed = match host.tasks.runtime.remove(&entry.id).await {
            Ok(()) => {
                host.tasks.logs.forget_if_removed(&entry.id);
                if volumes {
                    host.tasks.remove_own_volumes(&entry.number().to_string()).await;
                }
                // The record goes last: after a crash, it tells the next daemon to complete the removal.
                blocking(move || records::remove_folder(&folder))
                    .await
                    .unwrap_or_else(|e| Err(e.into()))
            }
            Err(error) => Err(chain(error)),
        };
        if let Err(error) = removed {
            tracing::error!(error, container = entry.id, "cannot remove a container");
            return Some(Input::RemovalFailed(error));
        }
        // Whoever removes a container may remove its network next. Without a manager, this is repeated later.
        let leave = host
            .cluster
            .leave_for_good(entry, !host.fixed_in_cluster(entry).is_empty());
        let _ = tokio::time::timeout(DETACH_LIMIT, leave).await;
        host.events.container(entry, "destroy", &[]);
        host.tasks.health.forget(entry.number());
        host.all.lock().remove(&entry.id);
        // Clients that wait for the removal look again.
        entry.record.send_modify(|_| {});
        None
    }
}

/// What an input does, for errors.
fn verb(input: &Input) -> &'static str {
    match input {
        Input::Start | Input::DaemonStarted(_) | Input::RestartIsDue => "start",
        Input::Stop | Input::Ended(_) => "stop",
        Input::Restart => "restart",
        Input::Kill { .. } => "kill",
        Input::Pause | Input::Frozen | Input::FreezeFailed => "pause",
        Input::Unpause => "unpause",
        Input::Remove { .. } | Input::RemovalFailed(_) => "remove",
        Input::SetPolicy(_) => "update",
        Input::Launched { .. } | Input::LaunchFailed { .. } => "start",
    }
}
