//! Turns the spec of a service into the job of `compose run`.

use client::stack::{FoundProject, Machine, NoMessages, ProjectOptions, StackError};
use model::object::{Service, Task};
use model::spec::{
    ATTACHED_LABEL, CompanionRole, ContainerSpec, Healthcheck, LogDriver, Mount, MountKind, ONE_OFF_LABEL,
    ONE_OFF_REMOVE_LABEL, RestartCondition, ServiceMode, ServiceSpec,
};
use model::{ServiceId, template};
use proto::control::ClusterVolume;

use crate::caller::Caller;
use crate::client::{Client, Fail};
use crate::command::container::job::Follow;
use crate::command::container::volume;

/// The way to exchange the files in `folder` with a job on another node.
fn use_streams(key: &str, folder: &str) -> String {
    let tar = format!("rswarm compose run --rm --no-deps --entrypoint tar {key}");
    format!(
        "pass the data through standard input or output. `{tar} cf - -C {folder} . >data.tar` saves it, and `{tar} xf - -C {folder} <data.tar` restores it"
    )
}

// The options in which the job differs from its service.
#[derive(clap::Args, Default)]
pub(super) struct OneOffFlags {
    /// Replace the entrypoint, and drop the command of the service; an empty text removes it
    #[arg(long, value_name = "COMMAND")]
    pub(super) entrypoint: Option<String>,
    /// Set an environment variable; without =VALUE, it is copied from your environment (repeatable)
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Read environment variables from a file (repeatable)
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<String>,
    /// Set a label of the container (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Run the command as this user [default: that of the service]
    #[arg(long, short, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Run the command in this folder [default: that of the service]
    #[arg(long, short, value_name = "PATH")]
    workdir: Option<String>,
    /// Mount a volume, or a path of this node, on which the command then runs (repeatable)
    #[arg(long, short, value_name = "VOLUME|PATH:TARGET[:OPTIONS]")]
    volume: Vec<String>,
    /// Add a Linux capability (repeatable)
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop a Linux capability (repeatable)
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Publish a port (repeatable)
    #[arg(long, short, value_name = "[PUBLISHED:]TARGET")]
    publish: Vec<String>,
    /// Publish the ports of the service, which must not run
    #[arg(long, short = 'P', conflicts_with = "publish")]
    service_ports: bool,
    /// Give the container the names that the service has in its networks
    #[arg(long)]
    use_aliases: bool,
}

/// What the cluster and the files say about the place of a job.
#[derive(Default)]
pub(super) struct Surroundings<'a> {
    /// The key of the service in the files.
    pub(super) key: &'a str,
    /// See [`OneOffFlags::homes`].
    pub(super) homes: Vec<ClusterVolume>,
    /// The service as it is deployed.
    pub(super) service: Option<&'a Service>,
    /// Its first running task.
    pub(super) task: Option<&'a Task>,
    /// The ID of the node on which the user types; absent on another machine.
    pub(super) node: Option<&'a str>,
    /// The keys of the volumes of the files, each with its name.
    pub(super) volumes: Vec<(String, String)>,
}

/// The keys and names of the mounted volumes that have their name from the stack.
pub(super) fn mounted_volumes<'a>(
    stack: &str,
    mounts: impl Iterator<Item = &'a Mount>,
) -> Vec<(String, String)> {
    let with_key = |mount: &Mount| {
        let MountKind::Volume { name, .. } = &mount.kind else {
            return None;
        };
        Some((
            name.strip_prefix(stack)?.strip_prefix('_')?.to_owned(),
            name.clone(),
        ))
    };
    mounts.filter_map(with_key).collect()
}

/// Takes the names from the anonymous volumes of a service, so that its job gets new ones, which go with it. A volume that a
/// companion shares needs its name. Returns the paths.
pub(super) fn renew_anonymous_volumes(service: &mut ServiceSpec) -> Vec<String> {
    let shared = service
        .task
        .companions
        .iter()
        .flat_map(|other| &other.container.mounts);
    let shared = Vec::from_iter(shared.filter_map(Mount::disk_volume).map(|volume| volume.name));
    let mut paths = Vec::new();
    for mount in &mut service.task.container.mounts {
        if mount
            .anonymous_volume()
            .is_some_and(|name| !shared.contains(&name))
            && let MountKind::Volume { name, labels, .. } = &mut mount.kind
        {
            name.clear();
            labels.clear();
            paths.push(mount.target.clone());
        }
    }
    paths
}

/// Returns a job that has the container, the volumes and the networks of a service, and gets none of its clients.
pub(super) fn job(
    service: &ServiceSpec,
    name: String,
    around: &Surroundings<'_>,
    how: &Follow,
) -> ServiceSpec {
    let mut task = service.task.clone();
    task.restart.condition = RestartCondition::None;
    task.placement.affinity.clear();
    // A command that ends before this client is attached has its output only in the log of its node.
    task.log = LogDriver::default();
    for joined in &mut task.networks {
        (joined.address, joined.address6) = (None, None);
    }
    task.depends_on
        .iter_mut()
        .for_each(|dependency| dependency.restart = false);
    // A sidecar would keep the job from ending, and write to its volumes a second time.
    task.companions
        .retain(|other| matches!(other.role, CompanionRole::Init | CompanionRole::Early));
    let container = &mut task.container;
    container.healthcheck = Some(Healthcheck {
        test: vec!["NONE".into()],
        ..Healthcheck::default()
    });
    (container.readiness, container.startup) = (None, None);
    container.startup = None;
    (container.tty, container.open_stdin) = (how.attachment.tty, how.attachment.stdin);
    container
        .labels
        .extend((!how.detach).then(|| (ATTACHED_LABEL.to_owned(), "true".to_owned())));
    let id = around.service.map_or(ServiceId::NIL, |known| known.id);
    for mount in task.mounts_mut() {
        // With the name of the job, the template would name an empty volume.
        if let MountKind::Volume { name, .. } = &mut mount.kind
            && name.contains(".Service")
            && let Some(own) = template::volume_name_in(name, id, service, 1)
        {
            *name = own;
        }
    }
    // Paths, and volumes without a home, have other files on each node.
    let has_same_rules = |running: &model::spec::Placement| {
        let mut rules = service.task.placement.clone();
        rules.image_architecture.clone_from(&running.image_architecture);
        rules == *running
    };
    let has_shared_mount = task
        .mounts()
        .any(|mount| !matches!(&mount.kind, MountKind::Volume { name, .. } if name.is_empty()));
    let beside = (around.task).filter(|t| has_shared_mount && has_same_rules(&t.spec.placement));
    let node = beside.and_then(|t| t.node);
    task.placement
        .constraints
        .extend(node.map(|node| format!("node.id=={node}")));
    ServiceSpec {
        name,
        labels: [(ONE_OFF_LABEL.to_owned(), service.name.clone())]
            .into_iter()
            .chain(
                how.remove
                    .then(|| (ONE_OFF_REMOVE_LABEL.to_owned(), "true".to_owned())),
            )
            .collect(),
        mode: ServiceMode::ReplicatedJob {
            completions: 1,
            max_concurrent: 1,
        },
        task,
        endpoint: service.endpoint.clone(),
        allow_from: service.allow_from.clone(),
        ..ServiceSpec::default()
    }
}

impl OneOffFlags {
    /// The options of a job that other services reach by the names of its service.
    pub(super) fn with_aliases() -> Self {
        Self {
            use_aliases: true,
            ..Self::default()
        }
    }

    /// Turns `--env-from-file` and each `--env NAME` into values, with the grammar and the variables of the project.
    pub(super) fn resolve_env(&mut self, options: &ProjectOptions) -> Result<(), Fail> {
        if self.env_from_file.is_empty() && self.env.iter().all(|entry| entry.contains('=')) {
            return Ok(());
        }
        let (machine, shell) = (Machine::of_process()?, Caller::this());
        let project = match FoundProject::find(&machine, options, &NoMessages) {
            // There is no compose file, and a deployed project needs none.
            Err(StackError::Refused(_)) => None,
            found => Some(found?),
        };
        let variable = |name: &str| (shell.variable)(name).or_else(|| project.as_ref()?.variable(name));
        let mut all = Vec::new();
        for name in std::mem::take(&mut self.env_from_file) {
            let text = (shell.file)(&name)?;
            let read = deploy::read_env_file(&deploy::Source { name, text }, &variable)
                .map_err(StackError::Problems)?;
            all.extend(
                read.variables
                    .iter()
                    .map(|(name, value)| format!("{name}={value}")),
            );
        }
        let caller = Caller {
            variable: &variable,
            file: shell.file,
            folder: shell.folder.clone(),
        };
        all.extend(caller.env(&[], &self.env)?);
        self.env = all;
        Ok(())
    }

    fn has_path(&self) -> bool {
        (self.volume.iter()).any(|text| text.starts_with(['.', '/']) && text.contains(':'))
    }

    /// The volumes that have a home, if a path of `--volume` binds the job to this node.
    pub(super) async fn homes(&self, client: &Client) -> Result<Vec<ClusterVolume>, Fail> {
        if !self.has_path() {
            return Ok(Vec::new());
        }
        let mut volumes = client::stack::cluster_volumes(client).await?;
        volumes.retain(|volume| !volume.home_id.is_empty());
        Ok(volumes)
    }

    /// Adds to the error of a job that did not start that a path of `--volume` has bound it to this node.
    pub(super) fn with_way_out(&self, mut error: Fail) -> Fail {
        if self.has_path() {
            error.message += &format!(
                ". --volume binds the command to this node: if the service is on another, {}",
                use_streams("SERVICE", "FOLDER")
            );
        }
        error
    }

    /// Gives a job its command and these options.
    pub(super) fn apply(
        &self,
        job: &mut ServiceSpec,
        command: &[String],
        around: &Surroundings<'_>,
    ) -> Result<(), Fail> {
        self.set_process(&mut job.task.container, command)?;
        job.endpoint.ports.retain(|_| self.service_ports);
        for text in &self.publish {
            job.endpoint.ports.extend(deploy::grammar::parse_ports(text)?);
        }
        for joined in &mut job.task.networks {
            joined.aliases.retain(|_| self.use_aliases);
        }
        let data = (job.task.container.mounts.iter()).min_by_key(|mount| mount.disk_volume().is_none());
        let streams = use_streams(around.key, data.map_or("FOLDER", |mount| &mount.target));
        for text in &self.volume {
            let mut mount = volume(text, "", &Caller::this())?;
            match (&mut mount.kind, around.node) {
                (MountKind::Bind { .. }, Some(node)) => match job.task.placement.bound_node() {
                    None => job.task.placement.constraints.push(format!("node.id=={node}")),
                    Some(bound) if bound == node => {}
                    Some(_) => {
                        return Err(Fail::new(format!(
                            "--volume {text}: the path is on this node, and the data of the service on another: {streams}"
                        )));
                    }
                },
                (MountKind::Bind { .. }, None) => {
                    return Err(Fail::new(format!(
                        "--volume {text}: this machine is no node, so no container can mount its paths: {streams}"
                    )));
                }
                (MountKind::Volume { name, .. }, _) => {
                    if let Some((_, full)) = around.volumes.iter().find(|(key, _)| *key == *name) {
                        name.clone_from(full);
                    }
                }
                (MountKind::Tmpfs(_) | MountKind::Scratch { .. }, _) => {}
            }
            job.task
                .container
                .mounts
                .retain(|known| known.target != mount.target);
            job.task.container.mounts.push(mount);
        }
        for far in (around.homes.iter()).filter(|volume| Some(volume.home_id.as_str()) != around.node) {
            let mut mounts = job.task.mounts();
            if let Some(mount) = mounts.find(|m| m.disk_volume().is_some_and(|v| v.name == far.name)) {
                let service = format!("-v {}:{} {}", far.name, mount.target, around.key);
                let is_given = self
                    .volume
                    .iter()
                    .any(|text| text.split(':').nth(1) == Some(mount.target.as_str()));
                return Err(Fail::new(format!(
                    "--volume: the path is on this node, and volume {} on {}: {}",
                    far.name,
                    far.home,
                    use_streams(if is_given { &service } else { around.key }, &mount.target)
                )));
            }
        }
        Ok(())
    }

    fn set_process(&self, container: &mut ContainerSpec, command: &[String]) -> Result<(), Fail> {
        if let Some(text) = &self.entrypoint {
            container.command = shlex::split(text)
                .ok_or_else(|| Fail::new(format!("--entrypoint {text}: a quote is not closed")))?;
            container.no_entrypoint = container.command.is_empty();
        }
        if self.entrypoint.is_some() || !command.is_empty() {
            container.args = command.to_vec();
        }
        let caller = Caller::this();
        for mut entry in self.env.iter().cloned() {
            deploy::quote_templates(&mut entry);
            container
                .env
                .retain(|known| known.split('=').next() != entry.split('=').next());
            container.env.push(entry);
        }
        container.labels.extend(caller.labels(&[], &self.label)?);
        for (own, given) in [
            (&mut container.user, &self.user),
            (&mut container.dir, &self.workdir),
        ] {
            if let Some(given) = given {
                own.clone_from(given);
            }
        }
        container.cap_add.retain(|name| !self.cap_drop.contains(name));
        container.cap_drop.retain(|name| !self.cap_add.contains(name));
        container.cap_add.extend_from_slice(&self.cap_add);
        container.cap_drop.extend_from_slice(&self.cap_drop);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::container::attached::Attachment;
    use crate::process_streams::View;

    fn made(flags: &OneOffFlags, around: &Surroundings<'_>) -> Result<ServiceSpec, String> {
        let mut web = ServiceSpec {
            name: "shop_web".into(),
            ..ServiceSpec::default()
        };
        web.endpoint.ports = deploy::grammar::parse_ports("8080:80")?;
        web.task.container.args = vec!["serve".into()];
        web.task.container.env = vec!["A=1".into(), "B=1".into()];
        web.task.container.mounts =
            vec![deploy::grammar::parse_mount("source={{.Service.Name}}-data,target=/data").unwrap()];
        let how = Follow {
            detach: false,
            remove: true,
            attachment: Attachment {
                tty: false,
                stdin: true,
                view: View::of_all(None),
                pass_signals: false,
            },
        };
        let mut spec = job(&web, "shop_web-run-1".into(), around, &how);
        flags
            .apply(&mut spec, &["migrate".into()], around)
            .map_err(|e| e.message)?;
        Ok(spec)
    }

    #[test]
    fn the_job_has_the_data_of_its_service_and_none_of_its_ports() {
        let flags = OneOffFlags {
            env: vec!["A=2".into()],
            volume: vec!["dumps:/dumps".into()],
            ..OneOffFlags::default()
        };
        let around = Surroundings {
            volumes: vec![("dumps".into(), "shop_dumps".into())],
            ..Surroundings::default()
        };
        let spec = made(&flags, &around).unwrap();
        let container = &spec.task.container;
        assert_eq!(spec.one_off_of(), Some("shop_web"));
        assert!(spec.endpoint.ports.is_empty() && container.open_stdin);
        assert_eq!(container.args, ["migrate"]);
        assert_eq!(container.env, ["B=1", "A=2"]);
        let volumes = container
            .mounts
            .iter()
            .map(|mount| mount.disk_volume().unwrap().name);
        assert_eq!(Vec::from_iter(volumes), ["shop_web-data", "shop_dumps"]);
    }

    #[test]
    fn only_the_own_anonymous_volumes_are_renewed() {
        for (name, is_renewed) in [
            (deploy::slot_volume("shop", "web", "/d", deploy::OWN_SLOT), true),
            (
                deploy::slot_volume("shop", "web", "/d", "r3-{{.Task.Slot}}"),
                true,
            ),
            (deploy::slot_volume("shop", "db", "/d", "1"), false),
            ("shop_data".to_owned(), false),
        ] {
            let mut web = ServiceSpec::default();
            web.task.container.mounts =
                vec![deploy::grammar::parse_mount(&format!("source={name},target=/d")).unwrap()];
            renew_anonymous_volumes(&mut web);
            assert_eq!(
                web.task.container.mounts[0].disk_volume().is_none(),
                is_renewed,
                "{name}"
            );
        }
    }

    #[test]
    fn without_files_the_mounts_tell_the_keys_of_volumes() {
        let mounts = ["shop_data", "shopping"]
            .map(|name| deploy::grammar::parse_mount(&format!("source={name},target=/data")).unwrap());
        assert_eq!(
            mounted_volumes("shop", mounts.iter()),
            [("data".to_owned(), "shop_data".to_owned())]
        );
    }

    #[test]
    fn a_path_of_the_command_line_is_one_of_this_node() {
        let flags = OneOffFlags {
            volume: vec!["/backup:/backup".into()],
            ..OneOffFlags::default()
        };
        let mut around = Surroundings::default();
        assert!(made(&flags, &around).unwrap_err().contains("is no node"));
        around.node = Some("n1");
        assert_eq!(
            made(&flags, &around).unwrap().task.placement.constraints,
            ["node.id==n1"]
        );
        let task = Task {
            node: Some(model::NodeId(2)),
            ..Task::default()
        };
        around.task = Some(&task);
        around.key = "web";
        let way_out = "tar web cf - -C /data .";
        assert!(made(&flags, &around).unwrap_err().contains(way_out));
        // A stopped service has no task that shows the node of its data.
        around.task = None;
        for (home, is_refused) in [("n1", false), ("n2", true)] {
            around.homes = vec![ClusterVolume {
                name: "shop_web-data".into(),
                home_id: home.into(),
                ..ClusterVolume::default()
            }];
            assert_eq!(
                made(&flags, &around).is_err_and(|e| e.contains(way_out)),
                is_refused
            );
        }
    }

    #[test]
    fn a_broken_env_file_is_not_one_without_variables() {
        for (text, is_read) in [("TOKEN=one", true), ("TOKEN=\"one", false)] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join(".env"), text).unwrap();
            let options = ProjectOptions {
                reading: model::spec::Reading::Compose,
                folder: Some(folder.path().display().to_string()),
                ..ProjectOptions::default()
            };
            let mut flags = OneOffFlags {
                env: vec!["TOKEN".into()],
                ..OneOffFlags::default()
            };
            assert_eq!(flags.resolve_env(&options).is_ok(), is_read, "{text}");
        }
    }
}
