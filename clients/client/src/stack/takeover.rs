//! Looks for what Compose itself has of a project on the hosts. The managers know no single containers.

use std::collections::BTreeSet;
use std::path::Path;

use model::compose_names::PROJECT_LABEL;
use model::spec::{Mount, MountKind, StackSpec};
use proto::control::Filter;
use proto::host::{Container, DockerProject, ListContainersRequest, ListVolumesRequest};
use tokio::time::timeout;
use tonic::Code;

use super::docker_data::{ask_hosts, docker_restart_warning, volume_pairs};
use super::frontend::{Frontend, StackError};
use super::node_volumes::{ANSWER_LIMIT, wait_until_known};
use crate::calls::Client;

const FOLDER_LABEL: &str = "com.docker.compose.project.working_dir";

/// Refuses a new stack while Compose has a project with its name, in Docker or at the Docker socket of rswarm.
pub(super) async fn check<F: Frontend>(
    client: &Client<F::Error>,
    out: &F,
    stack: &StackSpec,
    starts_empty: bool,
) -> Result<(), F::Error> {
    let mounts = stack.services.iter().flat_map(|service| service.task.mounts());
    let names = Vec::from_iter(
        mounts
            .filter_map(Mount::disk_volume)
            .map(|volume| volume.name.to_owned()),
    );
    let asked = ask_hosts(client, &stack.namespace, &names);
    let (answers, ()) = futures::future::try_join(asked, check_own_socket(client, out, stack)).await?;
    let is_public = stack
        .services
        .iter()
        .any(|service| !service.endpoint.ports.is_empty() || !service.routes.is_empty());
    for (host, answer) in answers {
        // The guard against an empty start names a host whose files cannot be read.
        let Ok(docker) = answer else { continue };
        refuse_second_writer(&docker, &host, stack)?;
        if let Some(why) = docker_conflict(&docker, &stack.namespace, &names) {
            if !starts_empty {
                return Err(StackError::Refused(format!(
                    "nothing was deployed: on {host}, {why}. --start-empty goes on without Docker's data"
                ))
                .into());
            }
            out.warn(&format!("on {host}, {why}"));
        } else if let Some(text) = docker_restart_warning(&docker) {
            out.warn(&format!("on {host}, {text}"));
        }
        // Only then do the tasks go to the copies.
        let mut copied = volume_pairs(&docker, &stack.namespace, &names);
        copied.retain(|pair| {
            pair.is_taken_over()
                && !pair.is_outdated()
                && pair.source.has_data
                && !pair.source.folder.is_empty()
        });
        let awaited = BTreeSet::from_iter(copied.iter().map(|pair| pair.name.as_str()));
        wait_until_known(client, awaited).await?;
        if is_public && !docker.firewall_warning.is_empty() {
            out.warn(&format!(
                "on {host}, {}: see docs/networking/firewalls.md",
                docker.firewall_warning
            ));
        }
    }
    Ok(())
}

/// Refuses to write into the folder of a project that Docker runs. Such a folder does not start empty, so no flag passes.
fn refuse_second_writer(docker: &DockerProject, host: &str, stack: &StackSpec) -> Result<(), StackError> {
    for running in docker
        .containers
        .iter()
        .filter(|c| c.is_running && !c.folder.is_empty())
    {
        for mount in stack.services.iter().flat_map(|service| service.task.mounts()) {
            if let MountKind::Bind { source, .. } = &mount.kind
                && !mount.read_only
                && Path::new(source).starts_with(&running.folder)
            {
                return Err(StackError::Refused(format!(
                    "nothing was deployed: on {host}, Docker runs {}, and both systems would write to {source}. After `docker compose stop`, `rswarm migrate compose` takes the project over",
                    running.name
                )));
            }
        }
    }
    Ok(())
}

/// Why the project still belongs to Docker: it runs there, or has run there since its volumes were copied.
fn docker_conflict(docker: &DockerProject, project: &str, names: &[String]) -> Option<String> {
    if let Some(running) = docker.containers.iter().find(|container| container.is_running) {
        return Some(format!(
            "Docker runs {} of a project {project} from {}. After `docker compose stop` in that folder, `rswarm migrate compose` takes its data over",
            running.name, running.folder
        ));
    }
    let outdated = volume_pairs(docker, project, names)
        .into_iter()
        .find(|pair| pair.is_outdated())?;
    Some(format!(
        "volume {0} has changed in Docker since it was copied. If Docker has the right data, run `rswarm volume rm --cluster {0}` and `rswarm migrate compose`",
        outdated.name
    ))
}

/// Refuses the containers that Compose has made through rswarm. Waits until the managers know the volumes that such a project has left, so
/// that the tasks go to their data.
async fn check_own_socket<F: Frontend>(
    client: &Client<F::Error>,
    out: &F,
    stack: &StackSpec,
) -> Result<(), F::Error> {
    let name = &stack.namespace;
    let request = ListContainersRequest {
        all: true,
        filters: vec![Filter {
            key: "label".into(),
            value: format!("{PROJECT_LABEL}={name}"),
        }],
    };
    let mut questions = Vec::new();
    for (node, _) in client.nodes(&[]).await? {
        let (mut host, request) = (client.host_of(Some(node.id)), request.clone());
        let (hostname, is_away) = (node.description.hostname.clone(), node.status.is_away());
        questions.push(async move {
            let lists = async {
                let containers = host.list_containers(request).await?.into_inner().containers;
                let volumes = host.list_volumes(ListVolumesRequest::default()).await;
                Ok::<_, tonic::Status>((containers, volumes))
            };
            (
                hostname,
                if is_away {
                    None
                } else {
                    timeout(ANSWER_LIMIT, lists).await.ok()
                },
            )
        });
    }
    let (mut filled, mut silent) = (BTreeSet::new(), Vec::new());
    for (host, answer) in futures::future::join_all(questions).await {
        match answer {
            Some(Ok((containers, volumes))) => {
                refuse_containers(name, &host, &containers)?;
                let volumes = volumes.map_err(|status| {
                    StackError::Refused(format!(
                        "nothing was deployed, because {host} cannot list its volumes, and may have data of project {name}: {}",
                        status.message()
                    ))
                })?;
                let own = volumes
                    .into_inner()
                    .volumes
                    .into_iter()
                    .filter(|v| v.is_reported && v.labels.get(PROJECT_LABEL) == Some(name));
                filled.extend(own.map(|volume| volume.name));
            }
            Some(Err(status)) if status.code() == Code::PermissionDenied => {}
            Some(Err(_)) | None => silent.push(host),
        }
    }
    if !silent.is_empty() {
        out.warn(&format!(
            "there is no answer from {}, so it is unknown whether Compose runs a project {name} there",
            silent.join(", ")
        ));
    }
    let mounts = stack.services.iter().flat_map(|service| service.task.mounts());
    let mut awaited = BTreeSet::from_iter(mounts.filter_map(Mount::disk_volume).map(|volume| volume.name));
    awaited.retain(|name| filled.contains(*name));
    wait_until_known(client, awaited).await
}

fn refuse_containers(name: &str, host: &str, containers: &[Container]) -> Result<(), StackError> {
    // An image that Compose has built gives the label of the project to all its containers, but not that of the folder.
    let mut single = containers.iter().filter(|container| container.task.is_empty());
    let Some(folder) = single.find_map(|container| container.labels.get(FOLDER_LABEL)) else {
        return Ok(());
    };
    Err(StackError::Refused(format!(
        "stack {name} was not deployed: Compose has containers of a project with this name on {host}, from {folder}. To take it over with its named volumes and folders, run `docker compose down` (without -v) and then `rswarm up` in that folder; save the data of anonymous volumes first. For a second project, choose another name with -p NAME"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_container_that_compose_has_made_stops_a_deploy() {
        for (label, task, is_refused) in [
            (FOLDER_LABEL, "", true),
            (FOLDER_LABEL, "t1", false),
            (PROJECT_LABEL, "", false),
        ] {
            let container = Container {
                task: task.into(),
                labels: [(label.to_owned(), "shop".to_owned())].into(),
                ..Container::default()
            };
            assert_eq!(refuse_containers("shop", "h2", &[container]).is_err(), is_refused);
        }
    }
}
