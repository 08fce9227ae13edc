//! `down`: removes the services of the working folder's project, and on request their volumes.

use std::sync::Arc;

use client::stack::{
    self, DownPlan, DownSelection, FoundProject, LoadedProject, Machine, ProjectOptions, StackVolumes,
};
use model::object::Service;
use proto::control::{RemoveRequest, RemoveStacksRequest, RemovedProject};
use proto::types::Kind;

use crate::client::{Client, Fail};
use crate::command::stack::removal::{self, PurgeArgs};
use crate::command::stack::terminal::Terminal;
use crate::command::up::ProjectArgs;
use crate::render;

/// Remove the Compose project of this folder from the cluster
#[derive(clap::Args)]
#[command(
    after_help = "The command removes the services of the files and their active profiles, and ends when their tasks are gone. Networks, secrets and configs go with the last service. Images stay. With --project-name and without --file and --profile, it removes the whole stack, and needs no files."
)]
pub(crate) struct DownArgs {
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    #[command(flatten)]
    pub(super) options: DownOptions,
    /// Remove only these services, by their keys in the files [default: all of the active profiles]
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
}

/// The options that `down` and `compose down` share.
#[derive(clap::Args, Default)]
pub(super) struct DownOptions {
    /// Also remove the volumes of these services, with their data, on all nodes. External volumes, volumes in use and folders stay
    #[arg(long, short)]
    volumes: bool,
    /// Also remove the services that the files do not have, and the running jobs of `compose run`
    #[arg(long)]
    remove_orphans: bool,
    /// Show what the command would remove, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    purge: PurgeArgs,
    /// Go on although the stack seems to be another project, or has its volumes from another folder
    #[arg(long)]
    change_origin: bool,
}

impl DownOptions {
    pub(super) fn with_orphans() -> Self {
        Self {
            remove_orphans: true,
            ..Self::default()
        }
    }
}

/// Removes the services with these `keys`, or all of the active profiles.
pub(super) async fn run(
    client: &Client,
    mut options: ProjectOptions,
    keys: &[String],
    args: DownOptions,
) -> Result<u8, Fail> {
    options.selection.keys = keys.to_vec();
    let machine = Machine::of_process()?;
    let (name, project) = load(client, &machine, &options, args.volumes).await?;
    let deployed = stack::services_on_manager(client, &name).await?;
    let mut volumes = project.as_ref().map(LoadedProject::volumes).unwrap_or_default();
    if project.as_ref().is_some_and(LoadedProject::depends_on_options) {
        deployed
            .iter()
            .for_each(|service| volumes.add_deployed(&name, &service.spec));
    }
    let selecting = project
        .as_ref()
        .filter(|project| options.stack_as_a_whole().is_none() && !project.has_manifests());
    let outline = selecting.map(LoadedProject::outline);
    let selection = DownSelection {
        stack: &name,
        outline: outline.as_deref(),
        keys,
        removes_orphans: args.remove_orphans,
    };
    let plan = selection.plan(&deployed, volumes)?;
    for own in keys.iter().map(|key| deploy::service_name(&name, key)) {
        if deployed.iter().all(|service| service.spec.name != own) {
            render::warn(&format!("service {own} is not deployed"));
        }
    }
    let mut judged = None;
    if let Some(mut project) = project.filter(|_| !args.change_origin) {
        judged = Some(project.for_removal(client, args.volumes).await?);
    }
    // The removal of a whole stack is judged in its own transaction.
    if let Some(project) = judged
        .clone()
        .filter(|_| args.dry_run || !plan.staying.is_empty())
    {
        stack::ask_planner(client, &name, project).await?;
    }
    if let Some(other) = plan.staying.first().filter(|_| args.purge.purge) {
        return Err(Fail::new(format!(
            "nothing was removed: --purge forgets the whole stack, and service {} would stay. `rswarm down -p {name} --purge` removes all services",
            other.spec.name
        )));
    }
    if args.dry_run {
        preview(client, &name, &plan, args.volumes).await?;
    } else {
        remove_services(client, &name, &plan, judged, &args).await?;
        stack::wait_until_gone(client, &name, &Terminal::default()).await?;
        finish_volumes(client, &name, &plan.volumes, args.volumes).await?;
    }
    if keys.is_empty() && !plan.staying.is_empty() {
        let names = Vec::from_iter(plan.staying.iter().map(|service| service.spec.name.as_str()));
        render::progress(&format!(
            "These services stay, because the files and profiles do not name them: {}. `rswarm down -p {name}` removes all",
            names.join(", ")
        ));
    }
    Ok(0)
}

/// Returns the name of the stack, and its files if they count. For a stack that the user has named, they only protect its volumes.
async fn load<'a>(
    client: &Client,
    machine: &'a Machine,
    options: &'a ProjectOptions,
    removes_volumes: bool,
) -> Result<(String, Option<LoadedProject<'a>>), Fail> {
    let needs_files = options.folder.is_some() || options.profiles.iter().any(|profile| profile != "*");
    let named = options.name.as_ref().filter(|_| !needs_files);
    if let Some(name) = options.stack_as_a_whole().filter(|_| !removes_volumes) {
        return Ok((name.clone(), None));
    }
    match (
        FoundProject::load_whole(machine, options, &Terminal::default()),
        named,
    ) {
        (Ok(project), _)
            if project.may_be_unrelated() && project.volumes().known(client).await?.is_empty() =>
        {
            Ok((project.name, None))
        }
        (Ok(project), _) => Ok((project.name.clone(), Some(project))),
        (Err(unread), Some(name)) if !unread.has_files => Ok((name.clone(), None)),
        (Err(unread), _) => Err(Fail::new(format!(
            "{}\nnothing was removed: correct the files, or remove the whole stack with `rswarm down -p NAME` in a folder without them",
            unread.error
        ))),
    }
}

async fn preview(client: &Client, name: &str, plan: &DownPlan, removes_volumes: bool) -> Result<(), Fail> {
    for service in &plan.removed {
        render::line(format!("Would remove service {}", service.spec.name));
    }
    if removes_volumes {
        for volume in stack::preview_volumes(client, name, &plan.volumes, &Terminal::default()).await? {
            render::line(format!("Would remove volume {volume}"));
        }
    }
    Ok(())
}

/// Removes the services in one transaction. A part of a stack is named by its IDs, so that no leader of any release removes more.
async fn remove_services(
    client: &Client,
    name: &str,
    plan: &DownPlan,
    project: Option<RemovedProject>,
    args: &DownOptions,
) -> Result<(), Fail> {
    if plan.staying.is_empty() {
        let mut request = RemoveStacksRequest {
            namespaces: vec![name.to_owned()],
            purge: args.purge.purge,
            project,
            leaving_volumes: Vec::new(),
            is_down: true,
        };
        if args.volumes {
            request.leaving_volumes = plan.volumes.known(client).await?;
            request
                .leaving_volumes
                .retain(|volume| plan.volumes.declares(volume));
        }
        match removal::send(client, request).await {
            Err(error) if error.code == Some(tonic::Code::NotFound) => {
                render::progress(&format!("Stack {name} is not deployed"))
            }
            removed => removed?,
        }
    } else if !plan.removed.is_empty() {
        remove_part(client, &plan.removed).await?;
    }
    Ok(())
}

/// Removes these services, and nothing else of their stack.
pub(super) async fn remove_part(client: &Client, services: &[Arc<Service>]) -> Result<(), Fail> {
    let request = RemoveRequest {
        kind: Kind::Service.into(),
        references: services.iter().map(|service| service.id.to_string()).collect(),
        force: false,
    };
    let reply = client.control().remove(request).await?.into_inner();
    for service in services {
        render::line(format!("Removing service {}", service.spec.name));
    }
    reply.warnings.iter().for_each(|text| render::warn(text));
    Ok(())
}

/// Asks the planner whether these files may delete volumes of their stack.
pub(super) async fn check_origin_of_volumes(client: &Client, options: &ProjectOptions) -> Result<(), Fail> {
    let machine = Machine::of_process()?;
    let (name, project) = load(client, &machine, options, true).await?;
    if let Some(mut project) = project {
        let judged = project.for_removal(client, true).await?;
        stack::ask_planner(client, &name, judged).await?;
    }
    Ok(())
}

/// Removes the volumes, or says that they stay.
pub(super) async fn finish_volumes(
    client: &Client,
    name: &str,
    volumes: &StackVolumes,
    removes: bool,
) -> Result<(), Fail> {
    if removes {
        let print = |volume: &str| render::line(format!("Removing volume {volume}"));
        let stay = stack::remove_volumes(client, name, volumes, &Terminal::default(), print).await?;
        return if stay.is_empty() {
            Ok(())
        } else {
            Err(Fail::new(stay.join("\n")))
        };
    }
    if !volumes.declared.is_empty() {
        render::progress("The volumes keep their data: `down -v` with the same arguments removes them");
    }
    if volumes
        .declared
        .iter()
        .any(|name| name.ends_with("-{{.Task.Slot}}"))
    {
        render::progress(
            "Unlike in Compose, the next `up` uses anonymous volumes again: `rswarm up -V SERVICE` makes new ones",
        );
    }
    Ok(())
}
