//! `down`: removes the services of the working folder's project, and on request their volumes.

use std::time::Duration;

use client::stack::{
    self, CommandWords, DeployOptions, FileState, ManifestRemoval, NoMessages, ProjectOptions, StackVolumes,
};
use model::access::Role;
use model::spec::{ServiceSpec, anonymous_parts, template_prefix};
use proto::control::{RemoveRequest, RemoveStacksRequest};
use proto::types::Kind;

use super::deployed::{Deployed, Member, known_rights};
use super::lifecycle::{names, stop_members, warn};
use crate::client::{Client, Fail};
use crate::command::help_headings;
use crate::command::stack::expiry::{self, birth_of};
use crate::command::stack::outcome::print_change;
use crate::command::stack::removal::{self, PurgeArgs};
use crate::command::stack::terminal::Terminal;
use crate::command::up::ProjectArgs;
use crate::render;

#[derive(clap::Args)]
#[command(
    after_help = "The command removes the services of the files and their active profiles, and ends when their tasks are gone. Networks, secrets and configs go with the last service. Images stay. With --project-name and without --file and --profile, it removes the whole stack, and needs no files. Manifests name objects, as with `kubectl delete -f`, and a chart names all that it has made."
)]
#[command(mut_args(help_headings::without_deploy))]
pub(crate) struct DownArgs {
    #[command(flatten)]
    pub(in crate::command) project: ProjectArgs,
    #[command(flatten)]
    pub(crate) options: DownOptions,
    /// Remove only these services, by their keys in the files [default: all of the active profiles]
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
}

// The options that `down` and `compose down` share.
#[derive(clap::Args, Default)]
pub(crate) struct DownOptions {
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
    /// The `-t` of `compose down`.
    #[arg(skip)]
    pub(super) timeout: Option<Duration>,
}

impl DownOptions {
    pub(super) fn with_orphans() -> Self {
        Self {
            remove_orphans: true,
            ..Self::default()
        }
    }
}

async fn remove_stack(client: &Client, name: &str, request: RemoveStacksRequest) -> Result<(), Fail> {
    match removal::send(client, request).await {
        Err(error) if error.code == Some(tonic::Code::NotFound) => {
            render::progress(&format!("Stack {name} is not deployed"));
            Ok(())
        }
        sent => sent,
    }
}

/// Ends a stack that expires. The leader deletes what is left of it, also on a node that returns later.
async fn end_early(client: &Client, name: &str) -> Result<(), Fail> {
    let request = RemoveStacksRequest {
        namespaces: vec![name.to_owned()],
        purge: true,
        ..RemoveStacksRequest::default()
    };
    remove_stack(client, name, request).await?;
    expiry::wait_for_name(client, name).await
}

/// Removes the services with these `keys`, or all of the active profiles.
pub(crate) async fn run(
    client: &Client,
    mut options: ProjectOptions,
    keys: &[String],
    mut args: DownOptions,
) -> Result<u8, Fail> {
    options.selection.keys = keys.to_vec();
    // Unlike Compose, `down` never ignores a profile.
    let has_profile = options.profiles.iter().any(|profile| profile != "*");
    let is_whole = options.stack_as_a_whole() && !has_profile;
    // Only the daemon can tell a foreign stack from a child that has ended.
    if let Some(name) = &options.name
        && keys.is_empty()
        && !has_profile
        && !args.dry_run
        && !known_rights(client).await?.has(Role::Read, Some(name))
    {
        let request = RemoveStacksRequest {
            namespaces: vec![name.clone()],
            is_down: true,
            ..RemoveStacksRequest::default()
        };
        return remove_stack(client, name, request).await.map(|()| 0);
    }
    let project = Deployed::open(client, &options, true, is_whole, &Terminal::default()).await?;
    // As with `up`, the variable of Compose does not count for manifests.
    args.remove_orphans |=
        !project.has_manifests && stack::shell_removes_orphans(&stack::Machine::of_process()?);
    let (name, outline) = (&project.name, &project.outline);
    let mut words = CommandWords::of(keys);
    words.orphans = args.remove_orphans;
    words.may_be_gone = true;
    let chosen = project.select(words)?;
    let mut manifests = None;
    if project.has_manifests && !is_whole && keys.is_empty() {
        let deploy = DeployOptions {
            change_origin: args.change_origin,
            prune: args.remove_orphans,
            is_dry_run: args.dry_run,
            birth: Box::pin(birth_of(client, name)).await,
            ..DeployOptions::default()
        };
        let (machine, out) = (stack::Machine::of_process()?, Terminal::default());
        manifests = Box::pin(stack::manifest_removal(
            client,
            &out,
            (&machine, &options),
            &deploy,
        ))
        .await?;
    }
    let (removed, staying): (Vec<_>, Vec<_>) = project.members.iter().partition(|member| {
        let spec = &member.service.spec;
        match &manifests {
            Some(named) => {
                let name = spec.one_off_of().unwrap_or(&spec.name);
                named.is_all || named.services.contains(name) || named.unlisted.contains(name)
            }
            None => outline.removes(&member.service, chosen.contains(member.key.as_str()), words),
        }
    });
    let other_objects = manifests.as_ref().map_or(&[][..], |named| &named.others);
    let is_last = staying.is_empty() && other_objects.is_empty();
    let mut volumes = None;
    if args.volumes {
        let own = volumes.insert(outline.volumes(name, &chosen, &specs(&removed), &specs(&staying))?);
        // The data goes with its claim. A workload has only the volumes of its slots.
        if let Some(named) = &manifests {
            own.named.names.retain(|name| template_prefix(name).is_some());
            own.named.names.extend(named.claims.iter().cloned());
        }
        own.takes_all = is_whole && keys.is_empty() && matches!(outline.files, FileState::Absent);
    }
    let mut origin = project.origin(args.volumes).filter(|_| !args.change_origin);
    if let Some(files) = &mut origin {
        files.removes_orphans = args.remove_orphans || is_last;
    }
    // A removed task cannot tell that its hook has failed.
    let stops_first = args.timeout.is_some() || removed.iter().any(|m| m.service.spec.task.has_stop_hooks());
    // The removal of a whole stack is judged in its own transaction.
    if args.dry_run || stops_first || !is_last {
        project.ask_planner(client, origin.clone()).await?;
    }
    let others = match other_objects {
        [] => names(&staying).join(", "),
        objects => format!("{:.1000}", objects.join(", ")),
    };
    if args.purge.purge && !is_last {
        return Err(Fail::new(format!(
            "nothing was removed: --purge forgets the whole stack, and {others} would stay. `rswarm down -p {name} --purge` removes all services"
        )));
    }
    for key in keys.iter().filter(|key| removed.iter().all(|m| m.key != **key)) {
        render::warn(&format!("service {key} is not deployed"));
    }
    let is_part = !keys.is_empty() || (has_profile && !staying.is_empty());
    let only_stops = !project.may_deploy && is_part && !args.volumes && !args.purge.purge;
    let ends_stack =
        args.volumes && is_last && keys.is_empty() && Box::pin(expiry::will_expire(client, name)).await?;
    if args.dry_run {
        let verb = if only_stops { "stop" } else { "remove" };
        for service in names(&removed) {
            render::line(format!("Would {verb} service {service}"));
        }
        for object in manifests.iter().flat_map(|named| &named.objects) {
            render::line(format!("Would remove {object}"));
        }
        for volume in stack::preview_volumes(client, name, volumes.as_ref(), &Terminal::default()).await? {
            render::line(format!("Would remove volume {volume}"));
        }
        if ends_stack {
            render::line(format!(
                "Would end stack {name}, with all volumes that it has made"
            ));
        }
    } else if only_stops {
        keep_without_files(client, &stop(client, &removed, args.timeout).await?).await?;
    } else {
        if stops_first && project.may_deploy {
            stop(client, &removed, args.timeout).await?;
        }
        if is_last {
            let request = RemoveStacksRequest {
                namespaces: vec![name.clone()],
                purge: args.purge.purge,
                project: origin,
                leaving_volumes: stack::preview_volumes(client, name, volumes.as_ref(), &NoMessages).await?,
                is_down: true,
                names_manifests: manifests.is_some(),
            };
            remove_stack(client, name, request).await?;
        } else if let Some(named) = &manifests {
            remove_objects(client, named, &removed).await?;
        } else if !removed.is_empty() {
            remove_part(client, &removed).await?;
        }
        let finished = finish(client, name, &removed, volumes).await;
        // The end comes last, because it takes the role in a child with it.
        if ends_stack {
            Box::pin(end_early(client, name)).await?;
        }
        finished?;
    }
    if keys.is_empty() && !is_last {
        let what = if other_objects.is_empty() {
            "services"
        } else {
            "objects"
        };
        render::progress(&format!(
            "These {what} stay, because the files and profiles do not name them: {others}. `rswarm down -p {name}` removes all"
        ));
    }
    Ok(0)
}

/// Removes the objects of some manifests, by a deploy of the others.
async fn remove_objects(client: &Client, named: &ManifestRemoval, removed: &[&Member]) -> Result<(), Fail> {
    if named.objects.is_empty() && removed.is_empty() {
        render::warn("the stack has none of the objects of these files");
    }
    if let Some(request) = named.request.clone() {
        let reply = client.control().deploy_stack(request).await?.into_inner();
        warn(&reply.warnings);
        for object in &named.objects {
            render::line(format!("Removing {object}"));
        }
        reply.changes.iter().for_each(print_change);
    }
    let mut unlisted = removed.to_vec();
    unlisted.retain(|member| {
        let spec = &member.service.spec;
        named.unlisted.contains(spec.one_off_of().unwrap_or(&spec.name))
    });
    match unlisted.is_empty() {
        true => Ok(()),
        false => remove_part(client, &unlisted).await,
    }
}

pub(super) fn specs<'a>(members: &[&'a Member]) -> Vec<&'a ServiceSpec> {
    members.iter().map(|member| &*member.service.spec).collect()
}

/// Stops the services, but not their jobs. Returns their names.
async fn stop(client: &Client, members: &[&Member], limit: Option<Duration>) -> Result<Vec<String>, Fail> {
    let mut services = members.to_vec();
    services.retain(|member| !member.is_one_off());
    stop_members(client, &services, limit).await?;
    Ok(names(&services))
}

/// Drops the containers of stopped services that the command cannot remove.
pub(super) async fn keep_without_files(client: &Client, services: &[String]) -> Result<(), Fail> {
    if !services.is_empty() {
        warn(&stack::drop_files(client, services).await?);
        render::warn(&format!(
            "the stack keeps {}, without containers and with all volumes: with the role deploy, `rswarm down SERVICE` removes a service",
            services.join(", ")
        ));
    }
    Ok(())
}

/// Removes these services in one transaction. It names their IDs, so that no leader of any release removes more.
pub(super) async fn remove_part(client: &Client, members: &[&Member]) -> Result<(), Fail> {
    let request = RemoveRequest {
        kind: Kind::Service.into(),
        references: members.iter().map(|m| m.service.id.to_string()).collect(),
        force: false,
    };
    let reply = client.control().remove(request).await?.into_inner();
    for service in names(members) {
        render::line(format!("Removing service {service}"));
    }
    warn(&reply.warnings);
    Ok(())
}

/// Waits for the tasks of the `removed` services. Then deletes the `volumes`, or says that all stay.
pub(super) async fn finish(
    client: &Client,
    name: &str,
    removed: &[&Member],
    volumes: Option<StackVolumes>,
) -> Result<(), Fail> {
    stack::wait_until_gone(client, name, &Terminal::default()).await?;
    if let Some(volumes) = volumes {
        let print = |volume: &str| render::line(format!("Removing volume {volume}"));
        let stay = stack::remove_volumes(client, name, &volumes, &Terminal::default(), print).await?;
        return if stay.is_empty() {
            Ok(())
        } else {
            Err(Fail::new(stay.join("\n")))
        };
    }
    let declared = stack::declared_volumes(name, specs(removed).into_iter());
    if !declared.is_empty() {
        render::progress("The volumes keep their data: `down -v` with the same arguments removes them");
    }
    if declared.iter().any(|name| anonymous_parts(name).is_some()) {
        render::progress(
            "Unlike in Compose, the next `up` uses anonymous volumes again: `rswarm up -V SERVICE` makes new ones",
        );
    }
    Ok(())
}
