//! `up` and `down`: run and remove the Compose project of the working folder.

use client::stack::{FoundProject, Machine, ProjectOptions, StackVolumes, UnreadProject};
use model::spec::Reading;

use crate::client::{Client, Fail};
use crate::command::stack::apply::{self, DeployArgs};
use crate::command::stack::args::VariableArgs;
use crate::command::stack::removal::{self, PurgeArgs};
use crate::command::stack::terminal::Terminal;
use crate::command::up_flags::UpFlags;

/// Options that say which project is meant.
#[derive(clap::Args)]
pub(super) struct ProjectArgs {
    /// Compose file, file or folder of Kubernetes manifests, Helm chart, kustomization,
    /// or `-` for standard input (repeatable): later compose files override earlier ones [default: those in COMPOSE_FILE, else
    /// compose.yaml or docker-compose.yml in this folder or one above it, with its override file, else the Kubernetes files of this folder]
    #[arg(long, short, value_name = "FILE")]
    file: Vec<String>,
    /// Name of the stack [default: COMPOSE_PROJECT_NAME, else `name` in the file, else the name of its folder]
    #[arg(long, short, value_name = "NAME")]
    project_name: Option<String>,
    /// Take relative paths, `.env` and the default name from this folder [default: that of the first file]
    #[arg(long, value_name = "PATH")]
    project_directory: Option<String>,
    #[command(flatten)]
    variables: VariableArgs,
}

impl ProjectArgs {
    pub(super) fn options(&self) -> Result<ProjectOptions, Fail> {
        if let Some(folder) = &self.project_directory {
            std::fs::read_dir(folder).map_err(|e| Fail::new(format!("--project-directory {folder}: {e}")))?;
        }
        Ok(ProjectOptions {
            folder: self.project_directory.clone(),
            ..(self.variables).project(Reading::Compose, &self.file, self.project_name.as_deref())?
        })
    }
}

/// Run the Compose project of this folder on the cluster, or update it
#[derive(clap::Args)]
#[command(after_help = "\
Services that are stopped or have ended start again. All files are checked, and all images are built, before a service changes. A host that is in no \
cluster becomes the manager of a new one.

Unlike `docker compose up`:
  - It ends when the services run. `rswarm service logs -f SERVICE` follows their output.
  - A service with `build` and without `image` is built each time, from the cache.")]
pub(crate) struct UpArgs {
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    #[command(flatten)]
    pub(super) options: UpOptions,
}

/// The options that `up` and `compose up` share.
#[derive(clap::Args)]
#[command(mut_arg("detach", |arg| arg.help("Exit when the containers have started, without waiting for their health")))]
pub(super) struct UpOptions {
    #[command(flatten)]
    pub(super) deploy: DeployArgs,
    #[command(flatten)]
    pub(super) flags: UpFlags,
}

/// Remove the Compose project of this folder from the cluster
#[derive(clap::Args)]
#[command(
    after_help = "The command removes all services, networks, secrets and configs of the stack, and ends when its tasks are gone. With --profile, services of other profiles keep running. Images stay. With --project-name and without --file, it needs no files."
)]
pub(crate) struct DownArgs {
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    #[command(flatten)]
    pub(super) options: DownOptions,
}

/// The options that `down` and `compose down` share.
#[derive(clap::Args)]
pub(super) struct DownOptions {
    /// Also remove the volumes of the files (without files: all that the stack has made), with their data, on all nodes. External volumes and folders of the project stay
    #[arg(long, short)]
    pub(super) volumes: bool,
    #[command(flatten)]
    purge: PurgeArgs,
    /// Remove the stack although it seems to be another project, and its volumes although it was deployed from another folder
    #[arg(long)]
    pub(super) change_origin: bool,
    /// Has no effect: all services of the stack are removed
    #[arg(long, hide = true)]
    remove_orphans: bool,
}

pub(super) async fn up(client: &Client, mut project: ProjectOptions, args: UpOptions) -> Result<u8, Fail> {
    let mut deploy = args.deploy;
    let limit = args.flags.wait_timeout.filter(|seconds| *seconds > 0);
    deploy.waiting.timeout = deploy
        .waiting
        .timeout
        .or(limit.map(std::time::Duration::from_secs));
    (project.selection, deploy.change.start) = args.flags.choices()?;
    apply::deploy(client, project, deploy).await
}

/// Removes the whole stack.
pub(super) async fn down(client: &Client, options: ProjectOptions, args: DownOptions) -> Result<u8, Fail> {
    let machine = Machine::of_process()?;
    let has_profiles = !options.profiles.is_empty();
    let loaded = FoundProject::load_whole(&machine, &options, &Terminal::default());
    let mut volumes = StackVolumes::default();
    let mut removed = None;
    let name = match loaded {
        Ok(mut project) => {
            if !args.change_origin {
                removed = Some(project.for_removal(client, args.volumes).await?);
            }
            volumes.external.extend(project.compose.external_volumes());
            if has_profiles && args.volumes {
                // The volumes of other profiles stay.
                project = FoundProject::find(&machine, &options, &Terminal::default())?.load()?;
            }
            volumes.of_files = Some(project.compose.own_volumes(&project.name));
            // Files that declare a volume of the stack still guard its data.
            let is_unrelated =
                project.may_be_unrelated() && (!args.volumes || volumes.known(client).await?.is_empty());
            if args.volumes && project.depends_on_options() {
                let services = client::stack::services_on_manager(client, &project.name).await?;
                for service in &services {
                    volumes.add_deployed(&project.name, &service.spec);
                }
            }
            if is_unrelated {
                (removed, volumes.of_files) = (None, None);
            }
            project.name
        }
        // Files with a mistake must not keep a stack alive. But only they know which volumes are external.
        Err(UnreadProject {
            name: Some(name),
            has_files,
            ..
        }) if !(args.volumes && has_files) => name,
        Err(UnreadProject { error, has_files, .. }) => {
            let place = if args.volumes && has_files {
                " in another folder"
            } else {
                ""
            };
            return Err(Fail::new(format!(
                "{error}\nnothing was removed: `rswarm down -p NAME`{place} removes a stack without its files"
            )));
        }
    };
    removal::down(
        client,
        &name,
        removed,
        args.volumes.then_some(volumes),
        &args.purge,
    )
    .await?;
    Ok(0)
}
