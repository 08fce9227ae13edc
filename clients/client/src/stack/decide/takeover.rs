//! Judges what Compose itself has of a project on the hosts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::object::VolumeOwner;
use model::spec::{DockerFolder, Mount, MountKind, ServiceSpec, StackSpec};
use proto::host::{Container, DockerProject};

use super::docker_data::{
    DockerAnswer, VolumePair, docker_restart_warning, docker_stop_command, hidden_by_options, left_in_docker,
    volume_pairs, volume_with_options,
};
use super::view::{ClusterView, Halt, ViewQuestion, need};
use super::{open_ports, volumes};
use crate::stack::frontend::{Messages, StackError};

const FOLDER_LABEL: &str = "com.docker.compose.project.working_dir";

/// Whether a service of the stack `project` has the container of this key in the files.
fn runs_service(spec: &ServiceSpec, project: &str, key: &str) -> bool {
    spec.name == deploy::service_name(project, key)
        || spec.task.joined_services().any(|joined| joined.name == key)
}

/// The names of the volumes of services, and the paths of the host to which they write.
pub(crate) fn data_places(services: &[ServiceSpec]) -> (Vec<String>, Vec<String>) {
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

/// Adds the data that Docker has to the facts of a deploy, and refuses a second writer. The hosts are asked only if the deploy opens a
/// mount or a port.
pub(crate) fn add_facts(
    view: &ClusterView,
    out: &impl Messages,
    stack: &mut StackSpec,
    earlier: &[Arc<ServiceSpec>],
    starts_stopped: bool,
    starts_empty: bool,
) -> Result<(), Halt> {
    let deployed = &view.deployed;
    let before = |new: &ServiceSpec| deployed.iter().find(|old| old.spec.name == new.name);
    let opens_data = stack.services.iter().any(|new| {
        before(new).is_none_or(|old| {
            let is_new = |mount: &Mount| old.spec.task.mounts().all(|had| had != mount);
            (old.is_stopped && starts_stopped) || new.task.mounts().any(is_new)
        })
    });
    let opened = open_ports::NewPorts::of(&stack.services, deployed);
    if !opens_data && opened.is_empty() {
        return Ok(());
    }
    if deployed.is_empty() {
        check_own_socket(view, out, stack)?;
    }
    let (project, (names, paths)) = (&stack.namespace, data_places(&stack.services));
    let was_mounted = |volume: &String| {
        let mut had = earlier.iter().flat_map(|old| old.task.mounts());
        had.any(|old| matches!(&old.kind, MountKind::Volume { name, .. } if name == volume))
    };
    let mounts = stack.services.iter().flat_map(|new| new.task.mounts());
    let with_options = mounts.filter_map(volume_with_options).map(|(name, _)| name);
    let places = with_options
        .filter(|name| !was_mounted(name))
        .chain(&names)
        .chain(&paths);
    let declined = view.source.as_ref().map(|last| last.declined_data.clone());
    let mut declined = declined.unwrap_or_default();
    let question = ViewQuestion::Docker {
        project: project.clone(),
        places: places.cloned().collect(),
        compares: opens_data,
        wants_marks: starts_empty || !declined.is_empty(),
    };
    let answers = need(view.docker.as_deref(), question)?;
    open_ports::check_addresses(&stack.services, earlier, answers)?;
    opened.warnings(answers).iter().for_each(|text| out.warn(text));
    if !opens_data {
        return Ok(());
    }
    let known = need(view.volumes.as_ref(), ViewQuestion::Volumes)?;
    let added = volumes::new_volumes(stack, &view.stored());
    let is_new = |pair: &VolumePair<'_>| {
        let is_added = |(key, _)| {
            stack
                .services
                .iter()
                .any(|new| before(new).is_none() && runs_service(new, project, key))
        };
        (added.contains(&pair.name) || pair.anonymous.is_some_and(is_added)) && !known.contains(&pair.name)
    };
    let (mut elsewhere, mut folders) = (Vec::new(), Vec::new());
    for answer in answers {
        elsewhere.extend(left_in_docker(answer, project, &names, &mut declined, is_new));
        if let (host, Ok(docker)) = answer {
            elsewhere.extend(judge_host(view, out, stack, host, docker)?);
            folders.extend(data_folders(view, stack, host, docker)?);
        }
    }
    let facts = stack.facts.get_or_insert_default();
    facts.elsewhere.extend(elsewhere);
    facts.docker_folders = folders;
    if starts_empty && let Some(source) = &mut stack.source {
        Arc::make_mut(source).declined_data = declined;
    }
    Ok(())
}

/// Refuses a second writer on one host, and describes the volumes and containers that the deploy would leave behind there.
fn judge_host(
    view: &ClusterView,
    out: &impl Messages,
    stack: &StackSpec,
    host: &str,
    docker: &DockerProject,
) -> Result<Vec<String>, Halt> {
    let (project, (names, paths)) = (&stack.namespace, data_places(&stack.services));
    let folder = stack.source.as_ref().map(|source| source.folder.as_str());
    if let Some(why) = second_writer(docker, &paths, folder) {
        return Err(StackError::Refused(format!("nothing was deployed: on {host}, {why}")).into());
    }
    let mounts = stack.services.iter().flat_map(|new| new.task.mounts());
    let hidden = BTreeSet::from_iter(mounts.filter_map(|mount| hidden_by_options(docker, mount)));
    let mut elsewhere = Vec::from_iter(hidden.iter().map(|why| format!("on {host}, {why}")));
    // Projects may share a folder on purpose.
    for shared in docker.volumes.iter().filter(|place| paths.contains(&place.name)) {
        let (writers, path) = (shared.writers.join(", "), &shared.name);
        out.warn(&format!(
            "on {host}, Docker runs {writers}, which also writes to {path}"
        ));
    }
    match docker.containers.iter().find(|container| container.is_running) {
        Some(running) if view.deployed.is_empty() => elsewhere.push(format!(
            "on {host}, Docker runs {} of a project {project} from {}. After `{}`, `rswarm migrate compose` in that folder takes its data over",
            running.name, running.folder, docker_stop_command(docker)
        )),
        Some(_) => {}
        None => docker_restart_warning(docker).iter().for_each(|text| out.warn(&format!("on {host}, {text}"))),
    }
    // Only then do the tasks go to the copies.
    let mut copied = volume_pairs(docker, project, &names);
    copied.retain(|pair| {
        pair.is_taken_over() && !pair.is_outdated() && pair.source.has_data && !pair.source.folder.is_empty()
    });
    view.need_reported(copied.iter().map(|pair| pair.name.as_str()))?;
    Ok(elsewhere)
}

/// The folders in which the services have data in Docker on one host. The leader knows whether they will get these folders.
fn data_folders(
    view: &ClusterView,
    stack: &StackSpec,
    host: &str,
    docker: &DockerProject,
) -> Result<Vec<DockerFolder>, Halt> {
    let mut all = Vec::new();
    for container in &docker.containers {
        let runs_it = |spec: &&ServiceSpec| runs_service(spec, &stack.namespace, &container.service);
        let Some(spec) = stack.services.iter().find(runs_it) else {
            continue;
        };
        let real = view.need_real_paths(container.data_folders.values().map(PathBuf::from).collect())?;
        all.extend(
            container
                .data_folders
                .iter()
                .zip(real)
                .map(|((target, path), real_path)| DockerFolder {
                    service: spec.name.clone(),
                    host: host.to_owned(),
                    path: path.clone(),
                    real_path,
                    target: target.clone(),
                }),
        );
    }
    Ok(all)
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
pub(crate) fn second_writer(
    docker: &DockerProject,
    paths: &[String],
    folder: Option<&str>,
) -> Option<String> {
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

/// Refuses the containers that Compose has made through rswarm. The managers must know the volumes that such a project has left.
fn check_own_socket(view: &ClusterView, out: &impl Messages, stack: &StackSpec) -> Result<(), Halt> {
    let name = &stack.namespace;
    let (mut filled, mut silent) = (BTreeSet::new(), Vec::new());
    for (host, answer) in need(view.compose.as_ref(), ViewQuestion::Compose(name.clone()))? {
        let Some(objects) = answer else {
            silent.push(host.as_str());
            continue;
        };
        refuse_containers(name, host, &objects.containers)?;
        let volumes = objects.volumes.as_ref().map_err(|why| {
            StackError::Refused(format!(
                "nothing was deployed, because {host} cannot list its volumes, and may have data of project {name}: {why}"
            ))
        })?;
        let own = volumes.iter().filter(|v| {
            v.is_reported && VolumeOwner::of_labels(&v.labels) == Some(VolumeOwner::Project(name.as_str()))
        });
        filled.extend(own.map(|volume| volume.name.clone()));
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
    view.need_reported(awaited)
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
    use model::compose_names::PROJECT_LABEL;
    use proto::host::{DockerContainer, DockerVolume};

    use super::*;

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
