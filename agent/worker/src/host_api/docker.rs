//! The command `migrate`: tells what Docker has of a project on this host, and takes its volumes over.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use proto::host as w;
use tokio::sync::mpsc;
use tonic::Status;
use volume_copies::CopyProgress;

use super::{Events, HostService, QUEUE};
use crate::blocking::blocking;
use crate::clock::now;
use crate::docker_folder::{DockerFileError, DockerFolder, StoredDockerContainer, host_report};
use crate::manager_session::VOLUME_ANSWER_LIMIT;
use crate::volumes::{IMPORT_FOLDER, VolumeRecord, Volumes, mark_of_files};

/// Time between two reports of a copy. A copy ends this long after its client has left.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Most volumes in one request. Each costs a look at the mounts of the host.
const VOLUMES_MAX: usize = 10_000;

type Reports = mpsc::Sender<Result<w::ImportProgress, Status>>;

impl From<DockerFileError> for Status {
    fn from(error: DockerFileError) -> Self {
        Self::data_loss(format!("{error}: repair it, or move it away"))
    }
}

/// Opens the folder that a request for `count` volumes means. Blocks.
fn open(data_root: &str, count: usize) -> Result<Option<DockerFolder>, Status> {
    if count > VOLUMES_MAX {
        return Err(Status::invalid_argument(format!(
            "a request may name at most {VOLUMES_MAX} volumes"
        )));
    }
    if data_root.is_empty() {
        return Ok(DockerFolder::of_host()?);
    }
    if !data_root.starts_with('/') {
        return Err(Status::invalid_argument("--data-root needs an absolute path"));
    }
    Ok(DockerFolder::at(data_root.into())?)
}

fn running_writers(containers: &[StoredDockerContainer], volume: &str, folder: &Path) -> Vec<String> {
    let writers = containers
        .iter()
        .filter(|c| c.writes_to(volume, folder) && c.is_running());
    writers.map(|c| c.name().to_owned()).collect()
}

/// As with `-v`, an absolute path among the `names` of volumes means a folder of the host. It gets an entry for each running container that
/// writes to it, with the folder of that container's project. Blocks.
fn folder_writers(
    docker: &DockerFolder,
    all: &[StoredDockerContainer],
    names: &BTreeSet<String>,
) -> Vec<w::DockerVolume> {
    let mut found = Vec::new();
    for container in all.iter().filter(|c| c.is_running()) {
        let written = docker.written_paths(container);
        // With `..`, a caller could learn whether any folder of the host exists.
        let is_plain_path =
            |name: &&String| name.starts_with('/') && name.split('/').all(|part| part != "..");
        for name in names.iter().filter(is_plain_path) {
            let ours = Path::new(name);
            // Many containers share files such as docker.sock.
            let overlaps = |theirs: &Path| {
                (theirs.starts_with(ours) && theirs.is_dir()) || (ours.starts_with(theirs) && ours.is_dir())
            };
            if written.values().any(|theirs| overlaps(theirs)) {
                found.push(w::DockerVolume {
                    name: name.clone(),
                    folder: container
                        .compose_label("project.working_dir")
                        .unwrap_or_default()
                        .into(),
                    writers: vec![container.name().into()],
                    ..w::DockerVolume::default()
                });
            }
        }
    }
    found
}

/// The other node with the data of each of these volumes of rswarm.
async fn holders(host: &HostService, names: Vec<String>) -> Result<BTreeMap<String, String>, Status> {
    match host.images.manager.find_volumes(names, VOLUME_ANSWER_LIMIT).await {
        Ok(found) => Ok(found.holders),
        Err(status) => Err(Status::failed_precondition(format!(
            "nothing was copied, because no manager answered ({}), and another node may have newer data: try again",
            status.message()
        ))),
    }
}

pub(super) async fn inspect(
    host: &HostService,
    request: w::InspectDockerRequest,
) -> Result<w::DockerProject, Status> {
    let names = request.finds_holders.then(|| request.volumes.clone());
    let volumes = host.volumes.clone();
    let mut reply = blocking(move || read_project(&volumes, request)).await??;
    reply.holders = holders(host, names.unwrap_or_default()).await?;
    Ok(reply)
}

/// Blocks.
fn read_project(volumes: &Volumes, request: w::InspectDockerRequest) -> Result<w::DockerProject, Status> {
    let docker = open(&request.data_root, request.volumes.len())?;
    let mut reply = host_report(docker.is_some());
    let Some(docker) = docker else { return Ok(reply) };
    reply.data_root = docker.0.display().to_string();
    let (all, mut names) = (docker.containers()?, BTreeSet::from_iter(request.volumes));
    for container in all.iter().filter(|c| c.is_of(&request.project)) {
        let label = |key| container.compose_label(key).unwrap_or_default();
        let is_one_off = label("oneoff") == "True";
        let anonymous_volumes = if is_one_off {
            BTreeMap::new()
        } else {
            container.anonymous_volumes(&all)
        };
        names.extend(anonymous_volumes.values().cloned());
        reply.containers.push(w::DockerContainer {
            name: container.name().into(),
            service: if is_one_off { "" } else { label("service") }.into(),
            number: label("container-number").parse().unwrap_or(1),
            folder: label("project.working_dir").into(),
            is_running: container.is_running(),
            starts_with_docker: container.starts_with_docker(),
            anonymous_volumes,
            data_folders: docker.data_folders(container),
        });
    }
    reply.volumes = folder_writers(&docker, &all, &names);
    let imports = volumes.imports().map_err(|e| Status::data_loss(e.to_string()))?;
    let removed_imports = volumes.removed_imports();
    for name in names {
        let Some(found) = docker.volume(&name)? else {
            continue;
        };
        let others = all
            .iter()
            .filter(|c| !c.is_of(&request.project) && c.uses(&name, &found.folder));
        let other_users = others.map(|c| c.name().to_owned()).collect();
        let copies = imports.iter().filter(|(_, origin)| origin.folder == found.folder);
        let is_mount = !found.options.is_empty();
        let namesake = volumes
            .get(&name)
            .filter(|own| is_mount && own.options == found.options);
        let copies =
            copies.map(|(own, origin)| (own.clone(), !request.skips_comparison && origin.is_outdated()));
        let mark = (request.wants_marks && !is_mount).then(|| mark_of_files(&found.folder));
        reply.volumes.push(w::DockerVolume {
            mark: mark.flatten().unwrap_or_default(),
            folder: if is_mount {
                String::new()
            } else {
                found.folder.display().to_string()
            },
            has_data: found.has_data,
            device: found.options.get("device").cloned().unwrap_or_default(),
            other_users,
            removed_copies: (removed_imports.iter())
                .filter(|(_, origin)| origin.folder == found.folder)
                .map(|(own, origin)| (own.clone(), !request.skips_comparison && origin.is_outdated()))
                .collect(),
            writers: running_writers(&all, &name, &found.folder),
            copies: copies.chain(namesake.map(|own| (own.name, false))).collect(),
            name,
        });
    }
    Ok(reply)
}

fn check_no_writer(docker: &DockerFolder, volume: &str, folder: &Path) -> Result<(), String> {
    let containers = docker.containers().map_err(|e| e.to_string())?;
    let writers = running_writers(&containers, volume, folder).join(" ");
    if writers.is_empty() {
        return Ok(());
    }
    Err(format!(
        "a container of Docker writes to it, so a copy would be damaged: run `docker stop {writers}` first"
    ))
}

/// Checks all volumes, and then copies one after the other. `report` gets the beginning and the end of each. Blocks.
fn import_all(
    host: &HostService,
    request: w::ImportVolumesRequest,
    progress: &CopyProgress,
    report: impl Fn(&str, w::ImportStage),
) -> Result<(), Status> {
    let docker = open(&request.data_root, request.volumes.len())?.ok_or_else(|| {
        Status::not_found("this host has no data folder of Docker: name it with --data-root")
    })?;
    let refused = |name: &str, why: String| {
        Status::failed_precondition(format!("cannot take over the volume {name}: {why}"))
    };
    let mut checked = Vec::new();
    for w::VolumeImport { source, name, labels } in request.volumes {
        model::spec::check_name("volume", &name).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let found = docker.volume(&source)?.ok_or_else(|| {
            Status::not_found(format!(
                "Docker has no volume {source:.200} in {}: `docker volume ls` lists the names",
                docker.0.display()
            ))
        })?;
        model::spec::volume_mount(&found.options).map_err(|e| refused(&name, e.to_string()))?;
        check_no_writer(&docker, &source, &found.folder).map_err(|why| refused(&name, why))?;
        let record = VolumeRecord {
            name,
            labels,
            options: found.options,
            created_ms: now().0,
            mounts: true,
            is_made_by_hand: true,
            must_be_local: true,
            ..VolumeRecord::default()
        };
        let is_needed = host.volumes.needs_import(&record, &found.folder);
        checked.push((
            is_needed.map_err(|why| refused(&record.name, why))?,
            record,
            source,
            found.folder,
        ));
    }
    for (is_needed, record, source, folder) in checked {
        let end = match (record.is_mount(), is_needed) {
            (true, _) => w::ImportStage::Shared,
            (false, true) => w::ImportStage::Imported,
            (false, false) => w::ImportStage::Present,
        };
        if end == w::ImportStage::Imported {
            report(&record.name, w::ImportStage::Copying);
        }
        if is_needed {
            let imported = host.volumes.import(&record, &folder, progress, || {
                check_no_writer(&docker, &source, &folder)
            });
            imported.map_err(|why| refused(&record.name, why))?;
            super::volumes::report(host, "create", &record.name);
        }
        report(&record.name, end);
    }
    Ok(())
}

async fn run_import(
    host: HostService,
    request: w::ImportVolumesRequest,
    reports: &Reports,
) -> Result<(), Status> {
    let _only = tokio::select! {
        turn = host.volumes.turn(IMPORT_FOLDER) => turn,
        () = reports.closed() => return Ok(()),
    };
    let names = request.volumes.iter().map(|volume| volume.name.clone()).collect();
    if let Some((name, node)) = holders(&host, names).await?.pop_first() {
        return Err(Status::failed_precondition(format!(
            "nothing was copied, because rswarm has a volume {name} on {node}. If Docker has the right data, delete rswarm's with `rswarm volume rm --cluster {name}`, and try again"
        )));
    }
    let progress = Arc::new(CopyProgress::default());
    let (shared, stages) = (progress.clone(), reports.clone());
    let mut work = std::pin::pin!(blocking(move || {
        import_all(&host, request, &shared, |volume, stage| {
            let message = w::ImportProgress {
                volume: volume.into(),
                stage: stage.into(),
                ..w::ImportProgress::default()
            };
            if stages.blocking_send(Ok(message)).is_err() {
                shared.cancel();
            }
        })
    }));
    loop {
        if let Ok(ended) = tokio::time::timeout(REPORT_EVERY, &mut work).await {
            return ended?;
        }
        if reports.is_closed() {
            progress.cancel();
        }
        // A slow client loses only these numbers.
        let _ = reports.try_send(Ok(w::ImportProgress {
            done_bytes: progress.done(),
            total_bytes: progress.total(),
            ..w::ImportProgress::default()
        }));
    }
}

pub(super) fn import(host: &HostService, request: w::ImportVolumesRequest) -> Events<w::ImportProgress> {
    let (host, (reports, receiver)) = (host.clone(), mpsc::channel(QUEUE));
    tokio::spawn(async move {
        if let Err(status) = run_import(host, request, &reports).await {
            // The client may have left.
            let _ = reports.send(Err(status)).await;
        }
    });
    receiver.into()
}
