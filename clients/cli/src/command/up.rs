//! `up`: runs the Compose project of the working folder.

use client::stack::ProjectOptions;
use model::spec::Reading;

use crate::client::{Client, Fail};
use crate::command::help_headings::{self, GlobalsLast};
use crate::command::stack::apply::{self, DeployArgs};
use crate::command::stack::args::VariableArgs;
use crate::command::up_flags::UpFlags;

// Options that say which project is meant.
#[derive(clap::Args)]
pub(super) struct ProjectArgs {
    /// Compose file, file or folder of Kubernetes manifests, Helm chart (also oci://… or REPOSITORY/CHART), kustomization,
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

#[derive(clap::Args)]
#[command(after_help = "\
Services that are stopped or have ended start again. All files are checked, and all images are built, before a service changes. A host that is in no \
cluster becomes the manager of a new one.

Unlike `docker compose up`:
  - It ends when the services run. With --foreground, it stays and shows their output.
  - A service with `build` and without `image` is built each time, from the cache.")]
#[command(mut_args(help_headings::under_heading), globals_last())]
pub(crate) struct UpArgs {
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    #[command(flatten)]
    pub(super) options: UpOptions,
}

// The options that `up` and `compose up` share.
#[derive(clap::Args)]
#[command(mut_arg("detach", |arg| arg.help("Exit when the containers have started, without waiting for their health")))]
pub(super) struct UpOptions {
    #[command(flatten)]
    pub(super) deploy: DeployArgs,
    #[command(flatten)]
    pub(super) flags: UpFlags,
}

pub(super) async fn up(client: &Client, project: ProjectOptions, mut args: UpOptions) -> Result<u8, Fail> {
    args.deploy.change.is_up = true;
    deploy(client, project, args).await
}

/// Runs `up`, `create` or `scale`.
pub(super) async fn deploy(
    client: &Client,
    mut project: ProjectOptions,
    args: UpOptions,
) -> Result<u8, Fail> {
    let mut deploy = args.deploy;
    let limit = args.flags.wait_timeout.filter(|seconds| *seconds > 0);
    deploy.waiting.timeout = deploy
        .waiting
        .timeout
        .or(limit.map(std::time::Duration::from_secs));
    deploy.change.stop_timeout = args.flags.stop_timeout.map(std::time::Duration::from_secs);
    (project.selection, deploy.change.start) = args.flags.choices()?;
    apply::deploy(client, project, deploy).await
}
