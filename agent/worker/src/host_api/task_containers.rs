//! Calls about the containers of tasks. Users can stop them, and the managers replace them. Their service decides about all else.

use std::time::Duration;

use model::object::Task;
use proto::host as w;
use proto::host::change_container_request::Change;
use runtime::{ContainerInfo, ContainerState};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::{Events, HostService};
use crate::container_labels::SERVICE_LABEL;
use crate::containers::StopOptions;
use crate::error_chain::chain;
use crate::exposed_ports::add_exposed;

/// Finds the container of a task. `missing` is the error if there is none.
fn find(host: &HostService, reference: &str, missing: Status) -> Result<ContainerInfo, Status> {
    host.find(reference).map_err(|error| match error.code() {
        tonic::Code::NotFound => missing,
        _ => error,
    })
}

fn refuse(info: &ContainerInfo, what: &str) -> Status {
    let service = info.labels.get(SERVICE_LABEL).cloned().unwrap_or_default();
    Status::failed_precondition(format!(
        "the container belongs to the service {service}, which {what}: use `rswarm service update {service}`"
    ))
}

/// The error for a change of the networks of a task's container.
pub(super) fn refuse_networks(host: &HostService, reference: &str, missing: Status) -> Status {
    match find(host, reference, missing) {
        Ok(info) => refuse(&info, "chooses its networks (--network-add)"),
        Err(missing) => missing,
    }
}

/// Stops a container of a task, or sends it a signal. The managers start another one if the service wants it.
pub(super) async fn change(
    host: &HostService,
    reference: &str,
    change: Change,
    missing: Status,
) -> Result<w::ChangeContainerReply, Status> {
    let info = find(host, reference, missing)?;
    let is_running = matches!(info.state, ContainerState::Running { .. });
    match change {
        Change::Stop(options) | Change::Restart(options) => {
            if is_running {
                let task = host.containers.last_known_task(&info.id).unwrap_or_default();
                let spec = &task.spec.container;
                let image = host.images.store.resolve(&spec.image).ok();
                let (signal, grace) = StopOptions::of_request(&options)?.or_those_of(spec, image.as_ref());
                let stopped = host.runtime.stop(&info.id, signal, grace);
                stopped.await.map_err(|e| Status::internal(chain(e)))?;
            }
        }
        Change::Kill(signal) => {
            if !is_running {
                return Err(Status::failed_precondition(format!(
                    "cannot kill container {reference}: the container is not running"
                )));
            }
            let number = match signal.as_str() {
                "" => Some(libc::SIGKILL),
                text => model::signal::parse(text),
            };
            let number =
                number.ok_or_else(|| Status::invalid_argument(format!("Invalid signal: {signal:.50}")))?;
            (host.runtime.signal(&info.id, number)).map_err(|e| Status::internal(chain(e)))?;
        }
        Change::Start(_) if is_running => {
            return Ok(w::ChangeContainerReply::default());
        }
        Change::Start(_) => return Err(refuse(&info, "starts its containers itself")),
        Change::Pause(_) | Change::Unpause(_) => return Err(refuse(&info, "cannot be paused")),
        Change::Rename(_) => return Err(refuse(&info, "names its containers")),
        Change::Update(_) => return Err(refuse(&info, "sets the limits of its containers")),
    }
    Ok(w::ChangeContainerReply {
        changed: is_running,
        warnings: Vec::new(),
    })
}

/// Ends the container of a task. Its files stay until the managers remove the task.
pub(super) async fn remove(
    host: &HostService,
    reference: &str,
    force: bool,
    missing: Status,
) -> Result<(), Status> {
    let info = find(host, reference, missing)?;
    if !matches!(info.state, ContainerState::Running { .. }) {
        return Err(refuse(&info, "removes its ended containers"));
    }
    if !force {
        return Err(Status::failed_precondition(format!(
            "cannot remove container {reference}: container is running: stop the container before removing or force remove"
        )));
    }
    let ended = host.runtime.stop(&info.id, libc::SIGKILL, Duration::ZERO).await;
    ended.map(drop).map_err(|e| Status::internal(chain(e)))
}

/// Waits for the end of a task's container.
pub(super) fn wait(
    host: &HostService,
    reference: &str,
    missing: Status,
) -> Result<Response<Events<w::WaitContainerReply>>, Status> {
    let info = find(host, reference, missing)?;
    let (sender, receiver) = mpsc::channel(2);
    let _ = sender.try_send(Ok(w::WaitContainerReply::default()));
    let runtime = host.runtime.clone();
    tokio::spawn(async move {
        let status = tokio::select! {
            status = runtime.wait(&info.id) => status,
            () = sender.closed() => return,
        };
        let reply = w::WaitContainerReply {
            ended: true,
            exit_code: status.as_ref().ok().and_then(|s| s.code).unwrap_or(255),
            error: status.err().map(chain).unwrap_or_default(),
        };
        let _ = sender.send(Ok(reply)).await;
    });
    Ok(Response::new(ReceiverStream::new(receiver)))
}

/// Describes the container of a task, as far as this host knows it.
pub(super) fn inspect(
    host: &HostService,
    reference: &str,
    missing: Status,
) -> Result<w::ContainerDetails, Status> {
    let info = find(host, reference, missing)?;
    let task = host.containers.task(&info.id);
    let (argv, oom_killed) = match info.state {
        ContainerState::Exited(exit) => (info.argv.clone(), exit.oom_killed),
        ContainerState::Created | ContainerState::Running { .. } => (info.argv.clone(), false),
    };
    let task = task.as_deref();
    let log_path = host.runtime.log_path(&info.id).display().to_string();
    let apparmor_profile = host.runtime.apparmor_profile(&info.id);
    let container = describe(host, info);
    let spec = task.map(|t| t.spec.container.clone()).unwrap_or_default();
    let image = host.images.store.image(&container.image_id).ok();
    let (hostname, env) = match (task, image) {
        (Some(task), Some(image)) => host.containers.texts_of_task(task, &image),
        _ => (spec.hostname, spec.env),
    };
    let health = task
        .and_then(|task| host.containers.health_report(task.id))
        .unwrap_or_default();
    Ok(w::ContainerDetails {
        health_log: health.log,
        failing_streak: health.failures,
        config: Some(w::ContainerConfig {
            name: container.name.clone(),
            task: task.map(|t| (&*t.spec).into()),
            ..w::ContainerConfig::default()
        }),
        is_task: true,
        apparmor_profile,
        oom_killed,
        image_config: host.images.store.inspect_config(&container.image_id).to_string(),
        image_id: container.image_id.clone(),
        endpoints: container.endpoints.clone(),
        ports: container.ports.clone(),
        mounts: container.mounts.clone(),
        log_path,
        argv,
        env,
        hostname,
        dir: spec.dir,
        user: spec.user,
        container: Some(container),
        ..w::ContainerDetails::default()
    })
}

/// A container of a task with its networks and ports, as lists show it.
pub(super) fn describe(host: &HostService, info: ContainerInfo) -> w::Container {
    let task = host.containers.task(&info.id);
    let mut container = super::find::container(info);
    let image = host.images.store.image(&container.image_id).ok();
    if let Some(task) = task {
        if let Some(image) = &image {
            container.mounts = host.containers.mounts(&task, image);
        }
        container.endpoints = endpoints(host, &task);
        if container.state == "running" {
            container.health = host.containers.health_of_task(task.id).into();
        }
        container.ports = task.host_ports.iter().map(Into::into).collect();
    }
    if container.state == "running" {
        add_exposed(image.as_ref(), &[], &mut container.ports);
    }
    container
}

fn endpoints(host: &HostService, task: &Task) -> Vec<w::Endpoint> {
    let address = |(network, address): &(model::NetworkId, std::net::IpAddr)| {
        let known = host.containers.cluster_network(*network);
        let subnet = known
            .as_ref()
            .and_then(|n| n.subnets.iter().find(|s| s.contains(address)).copied());
        let (text, prefix) = (
            address.to_string(),
            subnet.map_or(0, |s| u32::from(s.prefix_len())),
        );
        let endpoint = w::Endpoint {
            network: network.to_string(),
            name: known.map(|n| n.spec.name.clone()).unwrap_or_default(),
            ..w::Endpoint::default()
        };
        if address.is_ipv4() {
            w::Endpoint {
                address: text,
                prefix,
                ..endpoint
            }
        } else {
            w::Endpoint {
                address6: text,
                prefix6: prefix,
                ..endpoint
            }
        }
    };
    task.addresses.iter().map(address).collect()
}
