//! Removes stacks, for `stack rm` and `down`.

use client::stack::{self, StackVolumes};
use proto::control::{RemoveStacksRequest, RemovedProject};

use super::outcome::print_change;
use super::terminal::Terminal;
use crate::client::{Client, Fail};
use crate::render;

/// The option that `stack rm` and `down` share.
#[derive(clap::Args)]
pub(crate) struct PurgeArgs {
    /// Forget the stack and its secrets at once, so that `rswarm stack rollback` cannot bring it back
    #[arg(long)]
    purge: bool,
}

/// Removes the objects of stacks. Their tasks stop in the background.
pub(super) async fn remove(client: &Client, stacks: &[String], args: &PurgeArgs) -> Result<(), Fail> {
    remove_objects(client, stacks, None, Vec::new(), args).await?;
    Ok(())
}

/// Removes the objects of stacks. Prints and returns the warnings, such as those about kept secrets and backups that end.
async fn remove_objects(
    client: &Client,
    stacks: &[String],
    project: Option<RemovedProject>,
    leaving_volumes: Vec<String>,
    args: &PurgeArgs,
) -> Result<Vec<String>, Fail> {
    let request = RemoveStacksRequest {
        namespaces: stacks.to_vec(),
        purge: args.purge,
        project,
        leaving_volumes,
        is_down: false,
    };
    let reply = client.control().remove_stacks(request).await?.into_inner();
    reply.changes.iter().for_each(print_change);
    for warning in &reply.warnings {
        render::progress(&format!("Warning: {warning}"));
    }
    Ok(reply.warnings)
}

/// Removes a stack if it exists, and waits until its tasks are gone. With `volumes`, removes its volumes afterwards.
pub(crate) async fn down(
    client: &Client,
    name: &str,
    project: Option<RemovedProject>,
    mut volumes: Option<StackVolumes>,
    args: &PurgeArgs,
) -> Result<(), Fail> {
    let services = stack::services_on_manager(client, name).await?;
    let declared = stack::declared_volumes(name, services.iter().map(|service| &*service.spec));
    let mut leaving = Vec::new();
    if let Some(volumes) = &mut volumes {
        volumes.declared.clone_from(&declared);
        leaving = volumes.known(client).await?;
        leaving.retain(|name| volumes.declares(name));
    }
    let notes = match remove_objects(client, &[name.to_owned()], project, leaving, args).await {
        Err(error) if error.code == Some(tonic::Code::NotFound) => {
            render::progress(&format!("Stack {name} is not deployed"));
            Vec::new()
        }
        removed => removed?,
    };
    if volumes.is_some() && !args.purge && !notes.is_empty() {
        render::progress("A rollback does not bring back the data of removed volumes");
    }
    stack::wait_until_gone(client, name, &Terminal::default()).await?;
    let Some(volumes) = volumes else {
        if !declared.is_empty() {
            render::progress("The volumes keep their data: `rswarm down -v` removes them");
        }
        if declared.iter().any(|name| name.ends_with("-{{.Task.Slot}}")) {
            render::progress(
                "Unlike in Compose, the next `up` uses anonymous volumes again: `rswarm up -V SERVICE` makes new ones",
            );
        }
        return Ok(());
    };
    let print = |volume: &str| render::line(format!("Removing volume {volume}"));
    let stay = stack::remove_volumes(client, name, &volumes, &Terminal::default(), print).await?;
    if stay.is_empty() {
        Ok(())
    } else {
        Err(Fail::new(stay.join("\n")))
    }
}
