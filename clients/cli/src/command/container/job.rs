//! Runs a single container as a job of the cluster, so that it can join networks of the cluster and publish ports on all nodes.
//!
//! The managers know this container: other containers in its networks can reach it, and its resources count for the scheduler.

mod spec;

use std::time::{Duration, Instant};

use model::NodeId;
use model::object::{Object, Task};
use model::spec::ServiceSpec;
use model::task_state::TaskState;
use proto::control::{GetInfoRequest, RemoveRequest, WatchRequest};
use proto::host::ContainerConfig;
use proto::types::Kind;

use self::spec::service_spec;
use super::attached::{self, Attachment, NOT_RUN};
use crate::client::{Client, Fail};
use crate::command::logs;
use crate::command::service::create;
use crate::locate::locate;
use crate::process_streams::End;
use crate::progress::{INTERRUPTED, sleep_until};
use crate::render;
use crate::terminal_text::to_stderr;

/// How the client follows the job.
pub(crate) struct Follow {
    pub(crate) detach: bool,
    /// Whether the job is removed after its end.
    pub(crate) remove: bool,
    pub(crate) attachment: Attachment,
}

/// Creates the job and shows the output of its container until the end. Returns the exit code.
pub(super) async fn run(
    client: &Client,
    node: NodeId,
    config: ContainerConfig,
    how: Follow,
) -> Result<u8, Fail> {
    let spec = service_spec(config, node, how.detach)?;
    let id = create(client, &spec, false).await?.id;
    follow(
        client,
        (&id, &spec),
        wait_for_start(client, &id, Duration::ZERO),
        how,
    )
    .await
}

/// Shows the output of a new job, given by its ID and spec, from its `start` until its end. Returns the exit code.
pub(crate) async fn follow(
    client: &Client,
    (id, spec): (&str, &ServiceSpec),
    start: impl Future<Output = Result<Task, Fail>>,
    how: Follow,
) -> Result<u8, Fail> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    let started = tokio::select! {
        started = start => started,
        _ = tokio::signal::ctrl_c() => Err(Fail::new("interrupted")),
        _ = terminate.recv() => Err(Fail::new("ended by a signal")),
    };
    let started = match started {
        Ok(started) => started,
        Err(error) => {
            // The container never ran, so its service is of no use. Report the first error, not one of the removal.
            let _ = remove(client, id).await;
            return Err(error);
        }
    };
    let name = &spec.name;
    let leave = || {
        if how.remove && !spec.is_removed_at_end() {
            render::warn(&format!(
                "--rm has no effect on a job that runs in the background: `rswarm service rm {name}` removes it"
            ));
        }
    };
    if how.detach {
        leave();
        render::line(id);
        return Ok(0);
    }
    let ended = tokio::select! {
        ended = show_output(client, id, &started, how.attachment) => Some(ended),
        _ = tokio::signal::ctrl_c() => None,
        _ = terminate.recv() => None,
    };
    if let Some(Ok(None)) = ended {
        leave();
        return Ok(0);
    }
    // The command may still run, and a removal would cut a migration short.
    if let Some(Err(error)) = &ended {
        return Err(Fail::new(format!(
            "the end of {name} is not known: {}. `rswarm service ps {name}` shows it, and `rswarm service rm {name}` removes the job",
            error.message
        )));
    }
    if how.remove
        && let Err(error) = remove(client, id).await
    {
        // Only print this error, because the exit code must be that of the container.
        to_stderr(&format!(
            "{name} is not removed: {}: `rswarm service rm {name}` does that",
            error.message
        ));
    }
    match ended {
        Some(ended) => ended.map(|code| code.unwrap_or(0)),
        None => {
            if !how.remove && spec.one_off_of().is_some() {
                render::progress(&format!("Stopping job {name}"));
                client::stack::stop(client, &[id.to_owned()]).await?;
            } else if !how.remove {
                eprintln!("{name} goes on: `rswarm service rm {name}` ends it");
            }
            Ok(INTERRUPTED)
        }
    }
}

/// Returns the id of this node.
pub(super) async fn this_node(client: &Client) -> Result<NodeId, Fail> {
    let info = client.control().get_info(GetInfoRequest {}).await?.into_inner();
    (info.node_id.parse()).map_err(|_| {
        Fail::new("this host is in no cluster: run `rswarm swarm init` or `rswarm swarm join` first")
    })
}

async fn remove(client: &Client, id: &str) -> Result<(), Fail> {
    let request = RemoveRequest {
        kind: Kind::Service.into(),
        references: vec![id.to_owned()],
        force: false,
    };
    client.control().remove(request).await?;
    Ok(())
}

/// Waits until the container has started.
///
/// # Errors
/// [`Fail`] if the container cannot start, for example because its node lacks resources or a free port.
pub(crate) async fn wait_for_start(client: &Client, id: &str, patience: Duration) -> Result<Task, Fail> {
    let task = wait_for_state(client, id, TaskState::Running, patience).await?;
    if task.status.container.is_some() {
        return Ok(task);
    }
    Err(Fail::new(format!(
        "{} is {}: {}",
        task.service_name,
        task.status.state.as_str(),
        reason(&task)
    )))
}

/// Returns the error of a task, or else its message.
fn reason(task: &Task) -> &str {
    if task.status.error.is_empty() {
        &task.status.message
    } else {
        &task.status.error
    }
}

/// Shows the output of the container until it ends, and returns its exit code; absent if the user typed the detach keys.
async fn show_output(client: &Client, id: &str, started: &Task, how: Attachment) -> Result<Option<u8>, Fail> {
    match attach(client, started, how).await {
        Ok(End::Detached) => return Ok(None),
        Ok(End::Exited(_)) => {}
        Ok(End::Lost(why)) => to_stderr(&format!(
            "the connection to {0} was lost, and it goes on: `rswarm logs {0}` shows its output{why}",
            started.name()
        )),
        Err(_) => {
            // The container ended before this client was attached. Its output is in the log.
            if let Err(error) = logs::follow(client, &started.id.to_string()).await {
                to_stderr(&error.message);
            }
        }
    }
    let ended = wait_for_state(client, id, TaskState::Complete, Duration::ZERO).await?;
    let code = ended.status.container.as_ref().and_then(|c| c.exit_code);
    match (ended.status.state, code.map(u8::try_from)) {
        (TaskState::Complete | TaskState::Failed, Some(Ok(code)))
        | (TaskState::Shutdown, Some(Ok(code @ 1..))) => Ok(Some(code)),
        _ => {
            to_stderr(&format!(
                "{} is {}: {}",
                ended.name(),
                ended.status.state.as_str(),
                reason(&ended)
            ));
            Ok(Some(NOT_RUN))
        }
    }
}

/// Connects this terminal to the main process of the container.
async fn attach(client: &Client, started: &Task, how: Attachment) -> Result<End, Fail> {
    let mut located = locate(client, &started.id.to_string(), None).await?;
    let connection = attached::connect(&mut located.host, &located.container, &how).await?;
    connection.forward(how.view).await
}

/// Waits until the task of the job has reached a state.
///
/// # Errors
/// [`Fail`] if no node can take the task within `patience`, which is short because the user expects the
/// container to start now.
async fn wait_for_state(
    client: &Client,
    id: &str,
    state: TaskState,
    patience: Duration,
) -> Result<Task, Fail> {
    let request = WatchRequest {
        kinds: vec![Kind::Service.into(), Kind::Task.into()],
        service: id.to_owned(),
        ..WatchRequest::default()
    };
    let mut events = client.control().watch(request).await?.into_inner();
    let (mut deadline, mut why) = (None, String::new());
    loop {
        let event = tokio::select! {
            event = events.message() => event?,
            () = sleep_until(deadline) => return Err(Fail::new(why)),
        };
        let Some(event) = event else { break };
        for object in event.changed {
            let Object::Task(task) = Object::try_from(object)? else {
                continue;
            };
            if task.status.state >= state {
                return Ok((*task).clone());
            }
            why.clone_from(&task.status.error);
            let has_no_node = task.status.state == TaskState::Pending && !why.is_empty();
            deadline = has_no_node.then_some(deadline.unwrap_or(Instant::now() + patience));
        }
        for key in event.removed {
            if proto::types::Key::from(model::object::Key::try_from(key)?).id == id {
                return Err(Fail::new("it was removed meanwhile"));
            }
        }
    }
    Err(Fail::new("the daemon ended the watch: is it still running?"))
}
