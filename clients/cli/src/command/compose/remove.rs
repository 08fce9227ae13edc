//! `compose rm`: removes the services that do not run, so that only `up` brings them back.

use client::stack::{self, ProjectOptions, StackVolumes};
use deploy::ProjectVolumes;
use model::access::Role;
use model::spec::{DependencyCondition, Life};

use super::deployed::{Deployed, Member, known_rights};
use super::{lifecycle, one_off, run};
use crate::client::{Client, Fail};
use crate::command::down;
use crate::command::stack::terminal::Terminal;
use crate::render;

#[derive(clap::Args)]
pub(super) struct ComposeRemoveArgs {
    /// Stop the services and their jobs first
    #[arg(long, short)]
    stop: bool,
    /// Delete volumes without a question
    #[arg(long, short)]
    force: bool,
    /// Also delete the anonymous volumes of the removed services
    #[arg(long, short)]
    volumes: bool,
    /// Delete the volumes although the stack has them from another folder
    #[arg(long)]
    change_origin: bool,
    /// Keys of services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn remove(
    client: &Client,
    project: &Deployed,
    options: &ProjectOptions,
    args: ComposeRemoveArgs,
) -> Result<u8, Fail> {
    let mut resting = Vec::new();
    for member in project.active(&args.services, false)? {
        if args.stop || member.service.is_stopped || has_ended(client, member).await? {
            resting.push(member);
        }
    }
    // Only a new commit would bring a followed service back.
    let may_remove = !resting.is_empty()
        && known_rights(client).await?.has(Role::Deploy, Some(&project.name))
        && !run::is_followed(client, project.name.clone()).await?;
    let mut others = project.choose(&[], false)?;
    others.retain(|other| resting.iter().all(|member| member.key != other.key));
    let (removed, kept): (Vec<&Member>, Vec<&Member>) = resting.into_iter().partition(|member| {
        let has_result = !args.stop && !member.service.is_stopped && is_awaited(member, &others);
        member.service.spec.task.life() == Life::Compose && may_remove && !has_result
    });
    let volumes = anonymous_volumes(&project.name, &removed);
    let deletes = args.volumes && !volumes.declared.is_empty();
    if deletes && !args.change_origin {
        down::check_origin_of_volumes(client, options).await?;
    }
    if deletes && !args.force && !render::confirm("This deletes the anonymous volumes of these services.")? {
        return Ok(1);
    }
    lifecycle::remove_jobs(client, project, &args.services, args.stop).await?;
    let kept = Vec::from_iter(kept.iter().map(|member| member.service.spec.name.clone()));
    for warning in stack::drop_files(client, &kept).await? {
        render::warn(&warning);
    }
    if !kept.is_empty() {
        render::warn(&format!(
            "the stack keeps {}, with all volumes: `rswarm down SERVICE` removes a service",
            kept.join(", ")
        ));
    }
    if !removed.is_empty() {
        let services = Vec::from_iter(removed.iter().map(|member| member.service.clone()));
        down::remove_part(client, &services).await?;
        stack::wait_until_gone(client, &project.name, &Terminal::default()).await?;
        down::finish_volumes(client, &project.name, &volumes, deletes).await?;
    }
    Ok(0)
}

/// Whether all programs of a service have ended, and nothing will start one.
async fn has_ended(client: &Client, member: &Member) -> Result<bool, Fail> {
    let tasks = member.tasks(client, None).await?;
    let comes_back = member.service.is_asleep || member.service.spec.schedule.is_some();
    // A start that has failed is tried again.
    let last = tasks.iter().max_by_key(|task| task.over_at());
    let has_exited = last
        .and_then(|task| task.status.container.as_ref()?.exit_code)
        .is_some();
    Ok(!comes_back && has_exited && tasks.iter().all(|task| task.status.state.is_terminal()))
}

/// Whether the managers need the result of a service for each update of one of the `others`.
fn is_awaited(member: &Member, others: &[&Member]) -> bool {
    let mut dependencies = others
        .iter()
        .flat_map(|other| &other.service.spec.task.depends_on);
    dependencies
        .any(|d| d.service == member.service.spec.name && d.condition == DependencyCondition::Completed)
}

fn anonymous_volumes(stack: &str, members: &[&Member]) -> StackVolumes {
    let mut own = ProjectVolumes::default();
    for member in members {
        let mounts = member.service.spec.task.mounts();
        let names = mounts.filter_map(|mount| one_off::anonymous_name(mount, stack, &member.key));
        own.names.extend(names.map(str::to_owned));
    }
    StackVolumes {
        declared: own.names.clone(),
        of_files: Some(own),
        ..StackVolumes::default()
    }
}
