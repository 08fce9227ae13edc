//! Looks for what Compose itself has of a project on the hosts. The managers know no single containers.

use std::collections::BTreeSet;

use model::spec::{Mount, StackSpec};
use proto::control::Filter;
use proto::host::{Container, ListContainersRequest, ListVolumesRequest};
use tokio::time::timeout;
use tonic::Code;

use super::frontend::{Frontend, StackError};
use super::node_volumes::{ANSWER_LIMIT, wait_until_known};
use crate::calls::Client;

const PROJECT_LABEL: &str = "com.docker.compose.project";
const FOLDER_LABEL: &str = "com.docker.compose.project.working_dir";

/// Refuses a new stack while a host has containers of a Compose project with its name. Waits until the managers know the volumes that such
/// a project has left, so that the tasks go to their data.
pub(super) async fn check<F: Frontend>(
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
