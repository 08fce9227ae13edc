//! `migrate compose` and `migrate volume`: take volumes of Docker over, and print the way back.

use std::collections::{BTreeMap, BTreeSet};

use client::stack::{self, FoundProject, Machine, ProjectOptions, StackError, VolumePair};
use deploy::ProjectNode;
use model::spec::{IMAGE_VOLUME_LABEL, Labels, Mount, MountKind, STACK_LABEL};
use proto::host::{
    DockerProject, DockerVolume, ImportStage, ImportVolumesRequest, InspectDockerRequest, ListVolumesRequest,
    VolumeImport,
};

use super::commands::quoted;
use super::needs::ProjectNeeds;
use super::ports::open_ports;
use crate::client::{Client, Fail};
use crate::command::help_headings;
use crate::command::stack::terminal::Terminal;
use crate::command::up::ProjectArgs;
use crate::render;

#[derive(clap::Args)]
struct DataRootArgs {
    /// Read this data folder of Docker, on the host of the daemon [default: that of the running dockerd, else `data-root` in
    /// /etc/docker/daemon.json, else /var/lib/docker]
    #[arg(long, value_name = "PATH")]
    data_root: Option<String>,
}

#[derive(clap::Args)]
#[command(mut_args(help_headings::without_kubernetes))]
pub(crate) struct MigrateComposeArgs {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    docker: DataRootArgs,
    /// Copy nothing, and print the rsync commands that replace the files in Docker's volumes by those of rswarm
    #[arg(long)]
    way_back: bool,
}

#[derive(clap::Args)]
pub(crate) struct MigrateVolumeArgs {
    /// Name of the volume in Docker
    volume: String,
    /// Name of the volume in rswarm [default: the same]
    new_name: Option<String>,
    #[command(flatten)]
    docker: DataRootArgs,
}

/// What the files say about the volumes and ports of all profiles.
struct WantedVolumes {
    project: String,
    /// The volumes on a disk with their labels. The names of anonymous volumes have a template.
    labels: BTreeMap<String, Labels>,
    /// The mounts of all services.
    mounts: Vec<Mount>,
    /// The global services. Their anonymous volumes are named after nodes, and not after replicas.
    global: Vec<String>,
    open_ports: Vec<String>,
    needs: ProjectNeeds,
}

impl WantedVolumes {
    fn read(args: &ProjectArgs) -> Result<Self, Fail> {
        let mut options = args.options()?;
        let given = std::mem::replace(&mut options.profiles, vec!["*".into()]);
        // A profile that was never used may have a mistake.
        Self::of_profiles(&options).or_else(|error| {
            options.profiles = given;
            let wanted = Self::of_profiles(&options)?;
            render::warn(&format!(
                "the named volumes of inactive profiles are left out: {}",
                error.message
            ));
            Ok(wanted)
        })
    }

    fn of_profiles(options: &ProjectOptions) -> Result<Self, Fail> {
        let machine = Machine::of_process()?;
        let mut project = FoundProject::find(&machine, options, &Terminal::default())?.load()?;
        project.check_name()?;
        let converted = project
            .convert(ProjectNode::Unknown, &[])
            .map_err(StackError::Problems)?;
        let mounts = converted
            .stack
            .services
            .iter()
            .flat_map(|service| service.task.mounts());
        let mounts = Vec::from_iter(mounts.cloned());
        let labels = mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Volume { labels, .. } => Some((mount.disk_volume()?.name.to_owned(), labels.clone())),
            _ => None,
        });
        let global = converted
            .stack
            .services
            .iter()
            .filter(|service| service.mode.is_global());
        Ok(Self {
            global: global.map(|service| service.name.clone()).collect(),
            open_ports: Vec::from_iter(open_ports(&converted.stack.services)),
            needs: ProjectNeeds::of(&converted),
            project: project.name,
            labels: labels.collect(),
            mounts,
        })
    }

    /// A volume gets the labels that its first task would give it, so that `down -v` and policies know its stack.
    fn import(&self, pair: &VolumePair<'_>) -> VolumeImport {
        let labels = match pair.anonymous {
            None => self.labels.get(&pair.name).cloned().unwrap_or_default(),
            Some((service, target)) => {
                let declared = deploy::slot_volume(&self.project, service, target, deploy::OWN_SLOT);
                let of_image = [
                    (STACK_LABEL.into(), self.project.clone()),
                    (IMAGE_VOLUME_LABEL.into(), service.into()),
                ];
                self.labels.get(&declared).cloned().unwrap_or(of_image.into())
            }
        };
        VolumeImport {
            source: pair.source.name.clone(),
            name: pair.name.clone(),
            labels,
        }
    }
}

pub(super) async fn compose(client: &Client, args: MigrateComposeArgs) -> Result<u8, Fail> {
    let wanted = WantedVolumes::read(&args.project)?;
    let names = Vec::from_iter(wanted.labels.keys().filter(|name| !name.contains("{{")).cloned());
    let project = &wanted.project;
    let with_options = wanted.mounts.iter().filter_map(stack::volume_with_options);
    let request = InspectDockerRequest {
        project: project.clone(),
        volumes: with_options
            .map(|(name, _)| name)
            .chain(&names)
            .cloned()
            .collect(),
        data_root: args.docker.data_root.unwrap_or_default(),
        // The import compares by itself.
        skips_comparison: !args.way_back,
        finds_holders: false,
        wants_marks: false,
    };
    let docker = client.host().inspect_docker(request).await?.into_inner();
    if docker.containers.is_empty() && docker.volumes.is_empty() {
        return Err(Fail::new(format!(
            "Docker has no container and no volume of a project {project} on this host: name the project with -p, or Docker's data folder with --data-root"
        )));
    }
    if !args.way_back {
        warn_of_host(&docker, &wanted.open_ports);
        wanted.needs.warn(client, &docker).await;
    }
    if let Some(running) = docker.containers.iter().find(|container| container.is_running) {
        return Err(Fail::new(format!(
            "nothing was copied, because Docker runs {}: run `{}` first. `docker compose down` would lose the anonymous volumes",
            running.name,
            stack::docker_stop_command(&docker)
        )));
    }
    if let Some(why) = wanted
        .mounts
        .iter()
        .find_map(|mount| stack::hidden_by_options(&docker, mount))
    {
        return Err(Fail::new(format!("nothing was copied, because {why}")));
    }
    let pairs = stack::volume_pairs(&docker, project, &names);
    let mut anonymous = pairs.iter().filter_map(|pair| pair.anonymous);
    if let Some((key, path)) =
        anonymous.find(|(key, _)| wanted.global.contains(&deploy::service_name(project, key)))
    {
        return Err(Fail::new(format!(
            "nothing was copied, because the global service {key} would not get its anonymous volume at {path}: remove `mode: global`"
        )));
    }
    if args.way_back {
        let commands = way_back(client, &docker, &wanted, &pairs).await?;
        render::line(repeated_check()?);
        commands.iter().for_each(render::line);
        render::warn(
            "Docker's containers have the images and settings of the day of the move, which may damage newer data: write the versions that you run into the files, and go on with `docker compose up -d --build`, not with `start`",
        );
        return Ok(0);
    }
    for name in names
        .iter()
        .filter(|name| pairs.iter().all(|pair| pair.name != **name))
    {
        render::warn(&format!(
            "volume {name} is left out, because Docker has no such volume in {}",
            docker.data_root
        ));
    }
    if docker.containers.is_empty() {
        render::warn(
            "Docker has no container of the project, so its anonymous volumes are unknown: `rswarm migrate volume` takes one over by its name",
        );
    }
    import(
        client,
        docker.data_root.clone(),
        pairs.iter().map(|pair| wanted.import(pair)).collect(),
    )
    .await?;
    report_rest(&docker);
    Ok(0)
}

/// Tells which settings and rules of Docker's host do not hold in rswarm, and which ports will be open.
fn warn_of_host(docker: &DockerProject, ports: &[String]) {
    if !docker.ignored_settings.is_empty() {
        render::warn(&format!(
            "rswarm ignores these keys of Docker's daemon.json: {}",
            docker.ignored_settings.join(", ")
        ));
    }
    if !docker.firewall_warning.is_empty() {
        render::warn(&format!(
            "{}: see \"Firewalls\" in the manual before `rswarm up`",
            docker.firewall_warning
        ));
    }
    if !ports.is_empty() {
        render::warn(&format!(
            "these ports will be open to all who reach a node, unless a rule in its DOCKER-USER closes them: {}. \
             Publish a private port as 127.0.0.1:PORT:PORT",
            ports.join(", ")
        ));
    }
}

/// Tells what stays with Docker after the copy.
fn report_rest(docker: &DockerProject) {
    docker.volumes.iter().for_each(warn_of_other_users);
    if let Some(text) = stack::docker_restart_warning(docker) {
        render::warn(&text);
    }
    for folder in BTreeSet::from_iter(docker.containers.iter().flat_map(|own| own.data_folders.values())) {
        render::line(format!(
            "Folder {folder} is not copied: its services must run on this host, with this path"
        ));
    }
    render::progress(
        "Addresses change: this host sees containers, and they see its clients (also of a port on 127.0.0.1), in 169.254.0.0/16. \
         Adapt what names Docker's 172.16.0.0/12, such as trusted_proxies, pg_hba.conf and the firewall \
         (`ufw allow in on rs-rswarm to any port PORT`): see \"Migrate from Docker Compose\" in the manual",
    );
    if docker.volumes.iter().all(|volume| volume.folder.is_empty()) {
        render::progress("Docker has no volume of the project that needs a copy");
    } else {
        render::progress("Docker keeps its data. `rswarm up` starts the project with the copies");
    }
}

fn warn_of_other_users(volume: &DockerVolume) {
    if !volume.folder.is_empty() && !volume.other_users.is_empty() {
        render::warn(&format!(
            "these containers keep Docker's volume {}, and will not see changes of its copy: {}. Move them to rswarm too",
            volume.name,
            volume.other_users.join(", ")
        ));
    }
}

pub(super) async fn volume(client: &Client, args: MigrateVolumeArgs) -> Result<u8, Fail> {
    let request = InspectDockerRequest {
        volumes: vec![args.volume.clone()],
        data_root: args.docker.data_root.unwrap_or_default(),
        skips_comparison: true,
        ..InspectDockerRequest::default()
    };
    let volume = VolumeImport {
        name: args.new_name.unwrap_or_else(|| args.volume.clone()),
        source: args.volume,
        labels: Labels::new(),
    };
    import(client, request.data_root.clone(), vec![volume]).await?;
    let docker = client.host().inspect_docker(request).await?.into_inner();
    docker.volumes.iter().for_each(warn_of_other_users);
    warn_of_host(&docker, &[]);
    Ok(0)
}

async fn import(client: &Client, data_root: String, volumes: Vec<VolumeImport>) -> Result<(), Fail> {
    let mut reports = client
        .host()
        .import_volumes(ImportVolumesRequest { volumes, data_root })
        .await?
        .into_inner();
    let mut shown_percent = None;
    while let Some(report) = reports.message().await? {
        let name = &report.volume;
        match report.stage() {
            ImportStage::Copying => render::progress(&format!("Copying volume {name}")),
            ImportStage::Imported => render::line(format!("Copied volume {name}")),
            ImportStage::Present => render::line(format!("Volume {name} was copied before")),
            ImportStage::Shared => render::line(format!(
                "Volume {name} needs no copy: rswarm mounts the same files as Docker"
            )),
            ImportStage::Working => {
                let percent = report
                    .done_bytes
                    .saturating_mul(100)
                    .checked_div(report.total_bytes);
                if percent.is_some() && std::mem::replace(&mut shown_percent, percent) != percent {
                    let [done, total] =
                        [report.done_bytes, report.total_bytes].map(|count| render::bytes(count, 1000, 3));
                    render::progress(&format!("  {done} of {total}"));
                }
            }
        }
    }
    Ok(())
}

/// A line of shell that repeats this command, so that a saved script ends when the way back is no longer safe.
fn repeated_check() -> Result<String, Fail> {
    let folder =
        std::env::current_dir().map_err(|e| Fail::new(format!("cannot read the current folder: {e}")))?;
    let words = Vec::from_iter(std::env::args_os().map(|word| quoted(&word.to_string_lossy())));
    // A project that was reached through a link has the name of that link.
    let typed = std::env::var_os("PWD").map(std::path::PathBuf::from);
    let typed = typed.filter(|path| path.canonicalize().is_ok_and(|real| real == folder));
    Ok(format!(
        "(cd {} && {}) </dev/null >/dev/null || exit 1",
        quoted(&typed.unwrap_or(folder).to_string_lossy()),
        words.join(" ")
    ))
}

/// The commands that copy the volumes back. They delete files, so there are none unless rswarm has the newest data on this host.
async fn way_back(
    client: &Client,
    docker: &DockerProject,
    wanted: &WantedVolumes,
    pairs: &[VolumePair<'_>],
) -> Result<Vec<String>, Fail> {
    if docker.containers.is_empty() {
        return Err(Fail::new(
            "Docker has no container of the project, and so no place for its anonymous volumes: run `docker compose up --no-start` first",
        ));
    }
    let names = wanted.labels.keys().chain(pairs.iter().map(|pair| &pair.name));
    let request = InspectDockerRequest {
        project: wanted.project.clone(),
        volumes: names.cloned().collect(),
        data_root: docker.data_root.clone(),
        skips_comparison: true,
        finds_holders: true,
        wants_marks: false,
    };
    let elsewhere = client.host().inspect_docker(request).await?.into_inner().holders;
    let ours = client
        .host()
        .list_volumes(ListVolumesRequest::default())
        .await?
        .into_inner()
        .volumes;
    let has_no_place = |name: &String| pairs.iter().all(|pair| pair.name != *name);
    let filled = || {
        ours.iter()
            .filter(|own| own.is_reported && own.options.is_empty())
    };
    let mut all = filled().map(|own| &own.name).chain(elsewhere.keys());
    if let Some(name) = all.find(|name| wanted.labels.contains_key(*name) && has_no_place(name)) {
        return Err(Fail::new(format!(
            "volume {name} cannot go back, because Docker has no such volume: run `docker volume create {name}` and `docker compose up --no-start` first"
        )));
    }
    for own in
        filled().filter(|own| own.labels.get(STACK_LABEL) == Some(&wanted.project) && has_no_place(&own.name))
    {
        render::warn(&format!(
            "the data of volume {} does not go back, because no container of Docker has a place for it. For a new service or mount, run `docker compose up --no-start` first",
            own.name
        ));
    }
    let mut commands = Vec::new();
    for pair in pairs.iter().filter(|pair| !pair.source.folder.is_empty()) {
        let name = &pair.name;
        let refuse = |why: &str| {
            Err(Fail::new(format!(
                "volume {name} cannot go back to Docker, because {why}"
            )))
        };
        if let Some(home) = elsewhere.get(name) {
            return refuse(&format!(
                "it is on {home}: bring it here with `rswarm volume move {name} NODE` on a manager"
            ));
        }
        if let Some(writer) = pair.source.writers.first() {
            return refuse(&format!(
                "a container of Docker writes to it: run `docker stop {writer}`"
            ));
        }
        match ours
            .iter()
            .find(|volume| volume.name == *name && volume.is_reported && volume.options.is_empty())
        {
            Some(own) if !own.users.is_empty() => {
                return refuse("a container of rswarm uses it: run `rswarm down`");
            }
            Some(own) => {
                let [from, to] =
                    [&own.mountpoint, &pair.source.folder].map(|folder| quoted(&format!("{folder}/")));
                let command = format!("rsync -aHAXS --numeric-ids --checksum --delete {from} {to}");
                if pair.source.has_data && (!pair.is_taken_over() || pair.is_outdated()) {
                    return refuse(&format!(
                        "Docker has files in it that rswarm never got. `docker compose up -d` starts with those; `{command}` would replace them"
                    ));
                }
                commands.push(command);
            }
            None => render::warn(&format!(
                "Docker keeps its files of volume {name}, because rswarm has none"
            )),
        }
    }
    Ok(commands)
}
