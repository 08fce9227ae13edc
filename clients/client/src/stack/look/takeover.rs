//! Looks for what Compose itself has of a project on the hosts. The managers know no single containers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use model::compose_names::PROJECT_LABEL;
use model::constraint;
use model::object::{Node, Service, VolumeOwner};
use model::spec::{Life, Mount, MountKind, STACK_LABEL, ServiceSpec, StackSpec};
use proto::control::Filter;
use proto::host::{Container, DockerProject, ListContainersRequest, ListVolumesRequest};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::docker_data::{
    DockerAnswer, VolumePair, ask_hosts, docker_restart_warning, docker_stop_command, hidden_by_options,
    left_in_docker, volume_pairs, volume_with_options,
};
use super::node_volumes::{ANSWER_LIMIT, cluster_volumes, wait_until_known};
use super::{facts, open_ports};
use crate::calls::{CallError, Client};
use crate::stack::frontend::{Frontend, StackError};

const FOLDER_LABEL: &str = "com.docker.compose.project.working_dir";
/// Time in which a host compares the volumes of Docker with their state at the copy. A slow disk needs minutes for millions of files.
const COMPARISON_LIMIT: Duration = Duration::from_secs(1800);
/// The same for a start. It gives only a warning, and the service is down meanwhile.
const START_COMPARISON_LIMIT: Duration = Duration::from_secs(5);

/// Whether a service of the stack `project` has the container of this key in the files.
fn runs_service(spec: &ServiceSpec, project: &str, key: &str) -> bool {
    spec.name == deploy::service_name(project, key)
        || spec.task.joined_services().any(|joined| joined.name == key)
}

/// The names of the volumes of services, and the paths of the host to which they write.
fn data_places(services: &[ServiceSpec]) -> (Vec<String>, Vec<String>) {
    let (mut names, mut paths) = (Vec::new(), Vec::new());
    for mount in services.iter().flat_map(|service| service.task.mounts()) {
        names.extend(mount.disk_volume().map(|volume| volume.name.to_owned()));
        let path = match &mount.kind {
            MountKind::Bind { source, .. } => Some(source),
            MountKind::Volume { options, .. } => options.get("device"),
            MountKind::Tmpfs(_) | MountKind::Scratch { .. } => None,
        };
        paths.extend(
            path.filter(|path| !mount.read_only && path.starts_with('/'))
                .cloned(),
        );
    }
    (names, paths)
}

/// Adds the data that Docker has to the facts of a deploy, and refuses a second writer. Returns the answers of the hosts. They are asked only
/// if the deploy opens a mount or a port.
pub(crate) async fn add_facts<F: Frontend>(
    client: &Client<F::Error>,
    out: &F,
    stack: &mut StackSpec,
    deployed: &[Arc<Service>],
    earlier: &[Arc<ServiceSpec>],
    starts_stopped: bool,
) -> Result<Vec<DockerAnswer>, F::Error> {
    let before = |new: &ServiceSpec| deployed.iter().find(|old| old.spec.name == new.name);
    let opens_data = stack.services.iter().any(|new| {
        before(new).is_none_or(|old| {
            let is_new = |mount: &Mount| old.spec.task.mounts().all(|had| had != mount);
            (old.is_stopped && starts_stopped) || new.task.mounts().any(is_new)
        })
    });
    let opened = open_ports::NewPorts::of(&stack.services, deployed);
    if !opens_data && opened.is_empty() {
        return Ok(Vec::new());
    }
    if deployed.is_empty() {
        check_own_socket(client, out, stack).await?;
    }
    let (project, (names, paths)) = (&stack.namespace, data_places(&stack.services));
    let was_mounted = |volume: &String| {
        let mut had = earlier.iter().flat_map(|old| old.task.mounts());
        had.any(|old| matches!(&old.kind, MountKind::Volume { name, .. } if name == volume))
    };
    let mounts = || stack.services.iter().flat_map(|new| new.task.mounts());
    let with_options = mounts().filter_map(volume_with_options).map(|(name, _)| name);
    let places = with_options
        .filter(|name| !was_mounted(name))
        .chain(&names)
        .chain(&paths);
    let places = Vec::from_iter(places.cloned());
    let answers = ask_hosts(client, project, &places, opens_data.then_some(COMPARISON_LIMIT)).await?;
    opened.warnings(&answers).iter().for_each(|text| out.warn(text));
    if !opens_data {
        return Ok(answers);
    }
    let known = cluster_volumes(client).await?;
    let added = facts::new_volumes(
        stack,
        &Vec::from_iter(deployed.iter().map(|old| old.spec.clone())),
    );
    let is_new = |pair: &VolumePair<'_>| {
        let is_added = |(key, _)| {
            stack
                .services
                .iter()
                .any(|new| before(new).is_none() && runs_service(new, project, key))
        };
        (added.contains(&pair.name) || pair.anonymous.is_some_and(is_added))
            && known.iter().all(|volume| volume.name != pair.name)
    };
    let folder = stack.source.as_ref().map(|source| source.folder.as_str());
    let (mut elsewhere, mut nodes) = (Vec::new(), Vec::new());
    for answer in &answers {
        elsewhere.extend(left_in_docker(answer, project, &names, is_new));
        let (host, Ok(docker)) = answer else { continue };
        if let Some(why) = second_writer(docker, &paths, folder) {
            return Err(StackError::Refused(format!("nothing was deployed: on {host}, {why}")).into());
        }
        let hidden = BTreeSet::from_iter(mounts().filter_map(|mount| hidden_by_options(docker, mount)));
        elsewhere.extend(hidden.iter().map(|why| format!("on {host}, {why}")));
        if !docker.containers.is_empty() {
            if nodes.is_empty() {
                nodes.extend(client.nodes(&[]).await?.into_iter().map(|(node, _)| node));
            }
            for new in &stack.services {
                if earlier.iter().all(|old| old.name != new.name) {
                    elsewhere.extend(left_folders(
                        host,
                        docker,
                        project,
                        new,
                        is_tied_to(new, host, &nodes),
                    ));
                }
            }
        }
        // Projects may share a folder on purpose.
        for shared in docker.volumes.iter().filter(|place| paths.contains(&place.name)) {
            let (writers, path) = (shared.writers.join(", "), &shared.name);
            out.warn(&format!(
                "on {host}, Docker runs {writers}, which also writes to {path}"
            ));
        }
        match docker.containers.iter().find(|container| container.is_running) {
            Some(running) if deployed.is_empty() => elsewhere.push(format!(
                "on {host}, Docker runs {} of a project {project} from {}. After `{}`, `rswarm migrate compose` in that folder takes its data over",
                running.name, running.folder, docker_stop_command(docker)
            )),
            Some(_) => {}
            None => docker_restart_warning(docker).iter().for_each(|text| out.warn(&format!("on {host}, {text}"))),
        }
        // Only then do the tasks go to the copies.
        let mut copied = volume_pairs(docker, project, &names);
        copied.retain(|pair| {
            pair.is_taken_over()
                && !pair.is_outdated()
                && pair.source.has_data
                && !pair.source.folder.is_empty()
        });
        wait_until_known(client, copied.iter().map(|pair| pair.name.as_str()).collect()).await?;
    }
    stack.facts.get_or_insert_default().elsewhere.extend(elsewhere);
    Ok(answers)
}

/// Whether a service is sure to run on this host.
fn is_tied_to(spec: &ServiceSpec, host: &str, nodes: &[Arc<Node>]) -> bool {
    let fitting = nodes
        .iter()
        .filter(|node| constraint::all_hold(node, &spec.task.placement.constraints));
    let hosts = Vec::from_iter(fitting.map(|node| node.description.hostname.as_str()));
    hosts.contains(&host) && (hosts.len() == 1 || spec.mode.is_global())
}

/// Describes each folder with data of a service in Docker, in whose place the service would get another folder, or that of another host.
fn left_folders(
    host: &str,
    docker: &DockerProject,
    project: &str,
    spec: &ServiceSpec,
    is_on_host: bool,
) -> BTreeSet<String> {
    let real = |path: &str| Path::new(path).canonicalize().unwrap_or_else(|_| path.into());
    let (host_paths, mut left) = (spec.task.host_paths(), BTreeSet::new());
    for container in docker
        .containers
        .iter()
        .filter(|own| runs_service(spec, project, &own.service))
    {
        for (target, folder) in &container.data_folders {
            let mounts = spec
                .task
                .mounts()
                .filter(|mount| Path::new(&mount.target) == Path::new(target));
            let ours = Vec::from_iter(
                mounts
                    .filter_map(Mount::node_path)
                    .filter(|path| host_paths.contains(path)),
            );
            let is_kept = is_on_host && ours.iter().any(|path| real(path) == real(folder));
            if !ours.is_empty() && !is_kept {
                left.insert(format!(
                    "on {host}, Docker has data of service {} in {folder}: mount that absolute path at {target}, and give the service `deploy.placement.constraints: [node.hostname=={host}]`",
                    container.service
                ));
            }
        }
    }
    left
}

/// Refuses to start a stopped service as the second writer of a folder. Its deploy has chosen its volumes, so other data in Docker gives
/// only the returned warnings.
pub(crate) async fn check_start<E: CallError>(
    client: &Client<E>,
    services: &[String],
) -> Result<Vec<String>, E> {
    let mut warnings = Vec::new();
    let mut projects = BTreeMap::<String, Vec<ServiceSpec>>::new();
    for name in services {
        let service = client.service(name).await?;
        if service.is_stopped
            && service.spec.task.life() == Life::Compose
            && let Some(project) = service.spec.labels.get(STACK_LABEL)
        {
            projects
                .entry(project.clone())
                .or_default()
                .push(ServiceSpec::clone(&service.spec));
        }
    }
    for (project, specs) in projects {
        let (names, paths) = data_places(&specs);
        let places = [names.as_slice(), paths.as_slice()].concat();
        if places.is_empty() {
            continue;
        }
        for answer in ask_hosts(client, &project, &places, Some(START_COMPARISON_LIMIT)).await? {
            warnings.extend(left_in_docker(&answer, &project, &names, |_| false));
            if let (host, Ok(docker)) = answer
                && let Some(why) = second_writer(&docker, &paths, None)
            {
                return Err(
                    Status::failed_precondition(format!("nothing was started: on {host}, {why}")).into(),
                );
            }
        }
    }
    Ok(warnings)
}

/// Adds to the facts each copy of an anonymous volume that the first deploy of its service would not mount. The `stack` has the mounts of its images.
pub(crate) fn add_unmounted_copies(
    answers: &[DockerAnswer],
    stack: &mut StackSpec,
    earlier: &[Arc<ServiceSpec>],
) {
    let hosts = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let (project, (mounted, _)) = (&stack.namespace, data_places(&stack.services));
    for pair in hosts.flat_map(|docker| volume_pairs(docker, project, &[])) {
        let Some((key, target)) = pair.anonymous else {
            continue;
        };
        let runs_it = |spec: &ServiceSpec| runs_service(spec, project, key);
        let is_first = stack.services.iter().any(runs_it) && !earlier.iter().any(|old| runs_it(old));
        let is_mounted = mounted.contains(&deploy::slot_volume(project, key, target, deploy::OWN_SLOT))
            || pair.source.copies.keys().any(|copy| mounted.contains(copy));
        if is_first && pair.source.has_data && pair.is_taken_over() && !is_mounted {
            stack.facts.get_or_insert_default().elsewhere.push(format!(
                "service {key} would not mount volume {}, which has its data of {target} from Docker. Use the image and the mounts that ran in Docker, or fill a named volume with `rswarm migrate volume {} {project}_NAME`",
                pair.name, pair.source.name
            ));
        }
    }
}

/// Names one of the `paths` that a project with this name or `folder` uses in Docker. Such a path does not start empty, so no flag passes.
fn second_writer(docker: &DockerProject, paths: &[String], folder: Option<&str>) -> Option<String> {
    let running = || docker.containers.iter().filter(|container| container.is_running);
    paths.iter().find_map(|path| {
        let owners = running().filter(|own| !own.folder.is_empty() && Path::new(path).starts_with(&own.folder));
        let mut writers = BTreeSet::from_iter(owners.map(|own| own.name.as_str()));
        for place in docker.volumes.iter().filter(|place| place.name == *path) {
            let is_from_here = !place.folder.is_empty() && folder == Some(place.folder.as_str());
            let names = place.writers.iter().map(String::as_str);
            writers.extend(names.filter(|name| is_from_here || running().any(|own| own.name == *name)));
        }
        let names = Vec::from_iter(writers).join(" ");
        (!names.is_empty()).then(|| format!(
            "Docker runs the project, and both systems would write to {path}: mount another folder, or run `docker stop {names}`. `rswarm migrate compose` takes a stopped project over"
        ))
    })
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
                let own = volumes.into_inner().volumes.into_iter().filter(|v| {
                    v.is_reported
                        && VolumeOwner::of_labels(&v.labels) == Some(VolumeOwner::Project(name.as_str()))
                });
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
    use proto::host::{DockerContainer, DockerVolume};

    use super::*;

    #[test]
    fn a_service_must_get_the_folder_that_it_had_in_docker_on_the_same_host() {
        for (theirs, ours, is_on_host, count) in [
            ("/shop/data", "src=/shop/data,dst=/d", true, 0),
            ("/shop/data", "src=/shop/data,dst=/d", false, 1),
            ("/shop/data", "src=/clone/data,dst=/d", true, 1),
            ("/shop/data", "src=/clone/data,dst=/other", true, 0),
            ("/sys", "src=/sys,dst=/d", false, 0),
        ] {
            let docker = DockerProject {
                containers: vec![DockerContainer {
                    service: "db".into(),
                    data_folders: [("/d".into(), theirs.into())].into(),
                    ..DockerContainer::default()
                }],
                ..DockerProject::default()
            };
            let mut spec = ServiceSpec {
                name: "shop_db".into(),
                ..ServiceSpec::default()
            };
            let mount = deploy::grammar::parse_mount(&format!("type=bind,{ours}"));
            spec.task.container.mounts.push(mount.unwrap());
            assert_eq!(
                left_folders("h2", &docker, "shop", &spec, is_on_host).len(),
                count,
                "{ours}"
            );
        }
    }

    #[test]
    fn a_folder_is_refused_while_the_same_project_writes_to_it_in_docker() {
        // Our path, the writer of /srv/db, and the folder of its project.
        for (path, writer, folder, is_refused) in [
            ("/srv/db", "shop-db-1", "/shop", true),
            ("/srv/db", "live-db-1", "/here", true),
            ("/srv/db", "backup-1", "/backup", false),
            ("/srv/other", "shop-db-1", "/shop", false),
            ("/shop/data", "shop-db-1", "/shop", true),
        ] {
            let docker = DockerProject {
                containers: vec![DockerContainer {
                    name: "shop-db-1".into(),
                    folder: "/shop".into(),
                    is_running: true,
                    ..DockerContainer::default()
                }],
                volumes: vec![DockerVolume {
                    name: "/srv/db".into(),
                    folder: folder.into(),
                    writers: vec![writer.into()],
                    ..DockerVolume::default()
                }],
                ..DockerProject::default()
            };
            let why = second_writer(&docker, &[path.to_owned()], Some("/here"));
            assert_eq!(why.is_some(), is_refused, "{path} {writer}");
        }
    }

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
