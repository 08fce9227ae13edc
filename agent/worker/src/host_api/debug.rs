//! The command `debug`: a container with tools beside a running one, for as long as its client stays.

use std::sync::Arc;
use std::time::Duration;

use agent_core::single::Input;
use model::spec::{SharedNamespace, TaskSpec};
use proto::host as w;
use runtime::{ContainerInfo, ContainerState};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use super::exec::{self, KILLED, Sender};
use super::{Events, HostService, QUEUE, admit, lifecycle};
use crate::container_labels::{NAME_LABEL, SHORT_ID, shown_id};
use crate::containers::Entry;
use crate::tasks::StopOptions;

/// Longest wait for the end of the target after a kill of the tools. The kernel ends the first process of a namespace last.
const TARGET_END_LIMIT: Duration = Duration::from_secs(1);

/// The container that a user examines.
struct DebugTarget {
    /// Its ID in the runtime.
    id: String,
    name: String,
    /// The ID of its first process in its own process namespace.
    inner_pid: u32,
}

/// Starts the container, and returns the stream of its output.
pub(super) async fn start(
    host: &HostService,
    mut input: Streaming<w::ExecInput>,
) -> Result<Response<Events<w::ExecOutput>>, Status> {
    let start = exec::first_message(&mut input).await?;
    let place = admit(&host.exec_slots, 1, "processes started by exec")?;
    let info = host.find(&start.container)?;
    let target = examine(host, &info)?;
    let config = config(host, &target, &start)?;
    let (host, (sender, receiver)) = (host.clone(), mpsc::channel(QUEUE));
    // A client that leaves must not interrupt the way to the removal.
    let started = tokio::spawn(async move {
        let (entry, _) = host.containers.create(config).await?;
        let begun = begin(&host, &entry, &target, &start, (input, sender.clone(), place)).await;
        match begun {
            Ok(carried) => drop(tokio::spawn(follow(host, entry, target, carried, sender))),
            Err(status) => {
                remove(&host, &entry).await;
                return Err(status);
            }
        }
        Ok(())
    });
    started.await.map_err(|e| Status::internal(e.to_string()))??;
    Ok(Response::new(ReceiverStream::new(receiver)))
}

/// Refuses a container that does not run, or that has no process namespace apart from that of the host.
fn examine(host: &HostService, info: &ContainerInfo) -> Result<DebugTarget, Status> {
    let name = info.labels.get(NAME_LABEL).unwrap_or(&info.id).clone();
    let ContainerState::Running { pid } = info.state else {
        return Err(host.not_running(&info.id));
    };
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"));
    let inner_pid = inner_pid(&status.map_err(|_| host.not_running(&info.id))?).ok_or_else(|| {
        Status::failed_precondition(format!(
            "cannot debug {name}: it uses the process namespace of its host, so the tools would reach all processes there: log in to the \
             host, where its files are at /proc/{pid}/root"
        ))
    })?;
    Ok(DebugTarget {
        id: info.id.clone(),
        name,
        inner_pid,
    })
}

/// Reads the ID of a process in its own namespace from its file `status`. `None` if that is the namespace of the host.
fn inner_pid(status: &str) -> Option<u32> {
    let ids = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
    ids.split_whitespace().skip(1).last()?.parse().ok()
}

fn config(
    host: &HostService,
    target: &DebugTarget,
    start: &w::ExecStart,
) -> Result<w::ContainerConfig, Status> {
    let of_target = host.containers.whole_spec(&target.id).ok_or_else(|| {
        Status::failed_precondition(format!(
            "cannot debug {}: this node does not know its settings: try again when the node has reached a manager",
            target.name
        ))
    })?;
    let mut spec = TaskSpec {
        own_users: of_target.own_users,
        ..TaskSpec::default()
    };
    // The output may show secrets, so no file keeps it.
    spec.log.name = "none".into();
    let (own, shown) = (&mut spec.container, shown_id(&target.id));
    own.image.clone_from(&start.image);
    own.command.clone_from(&start.argv);
    own.env.clone_from(&start.env);
    (own.tty, own.open_stdin) = (start.tty, start.stdin);
    // Only root keeps the capability, with which it reads the files of a process of any user.
    own.user = "0:0".into();
    own.cap_add = vec!["SYS_PTRACE".into()];
    own.dns.clone_from(&of_target.container.dns);
    own.hosts.clone_from(&of_target.container.hosts);
    own.options.pid = SharedNamespace::Container(shown.clone());
    // A profile lets a process inspect only those with the same profile.
    own.options.apparmor = host.runtime.apparmor_profile(&target.id);
    let random = crate::containers::random()? >> 104;
    let config = w::ContainerConfig {
        name: format!("debug-{shown:.SHORT_ID$}-{random:06x}"),
        network_mode: format!("container:{shown}"),
        stdin_once: true,
        is_for_debug: true,
        ..w::ContainerConfig::default()
    };
    Ok(config.with_spec(&spec))
}

/// Starts the program, and connects it to the client. Returns the work that carries its streams.
async fn begin(
    host: &HostService,
    entry: &Arc<Entry>,
    target: &DebugTarget,
    start: &w::ExecStart,
    (input, sender, place): (Streaming<w::ExecInput>, Sender, OwnedSemaphorePermit),
) -> Result<Option<tokio::task::JoinHandle<()>>, Status> {
    let _client = entry.announce_client();
    entry.ask(Input::Start, StopOptions::default()).await?;
    if target.inner_pid != 1 {
        let DebugTarget { name, inner_pid, .. } = target;
        let text = format!("{name} shares its process namespace, so its files are at /proc/{inner_pid}/root");
        tell(&sender, &text).await;
    }
    let session = exec::attach(&host.runtime, &entry.id, start.stdin).map_err(|e| exec::status(&e))?;
    Ok(session.map(|session| {
        if let (Some(terminal), Some(size)) = (session.terminal(), start.size) {
            terminal.resize(exec::clip(size.rows), exec::clip(size.cols));
        }
        tokio::spawn(exec::carry_attached(session, input, sender, place))
    }))
}

/// Removes the container as soon as its program, its target or its client has ended. The stream of the client ends after that.
async fn follow(
    host: HostService,
    entry: Arc<Entry>,
    target: DebugTarget,
    carried: Option<tokio::task::JoinHandle<()>>,
    sender: Sender,
) {
    let code = tokio::select! {
        exit = host.runtime.wait(&entry.id) => exit.ok().and_then(|exit| exit.code),
        _ = host.runtime.wait(&target.id) => None,
        () = sender.closed() => None,
    };
    remove(&host, &entry).await;
    if let Some(carried) = carried {
        let _ = carried.await;
    }
    let code = code.unwrap_or(KILLED);
    if code == KILLED
        && tokio::time::timeout(TARGET_END_LIMIT, host.runtime.wait(&target.id))
            .await
            .is_ok()
    {
        tell(
            &sender,
            &format!("{} has ended, and the debug container with it", target.name),
        )
        .await;
    }
    let last = w::ExecOutput {
        exit_code: Some(code),
        ..w::ExecOutput::default()
    };
    let _ = sender.send(Ok(last)).await;
}

/// Shows a line to the user, whose terminal may be in raw mode.
async fn tell(sender: &Sender, text: &str) {
    let line = w::ExecOutput {
        stderr: format!("{text}\r\n").into_bytes(),
        ..w::ExecOutput::default()
    };
    let _ = sender.send(Ok(line)).await;
}

async fn remove(host: &HostService, entry: &Entry) {
    let request = w::RemoveContainerRequest {
        container: entry.id.clone(),
        force: true,
        volumes: true,
    };
    // A user may have removed it, and the worker logs a failed removal.
    let _ = lifecycle::remove(host, request).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_in_the_namespace_of_the_host_has_no_inner_id() {
        for (ids, inner) in [
            ("812\t1", Some(1)),
            ("812\t40\t7", Some(7)),
            ("812", None),
            ("", None),
        ] {
            assert_eq!(
                inner_pid(&format!("Name:\tsh\nNSpid:\t{ids}\nNSsid:\t1\t1\n")),
                inner,
                "{ids}"
            );
        }
    }
}
