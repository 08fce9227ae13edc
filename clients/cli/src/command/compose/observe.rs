//! `compose attach`, `wait` and `stats`, which observe the running containers of services on any node.

use client::wait::Waiter;
use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use model::object::Task;
use proto::host::wait_container_request::Until;

use super::deployed::Deployed;
use super::replicas::{self, ReplicaState};
use crate::client::{Client, Fail};
use crate::command::container::{self, AttachArgs};
use crate::command::stats::{self, StatsOptions};
use crate::locate::{Located, has_process, locate};
use crate::render;

/// The containers of services and of their jobs that run, or may run on a node that is down.
async fn running(client: &Client, project: &Deployed, keys: &[String]) -> Result<Vec<Task>, Fail> {
    let mut views = Vec::new();
    for member in project.with_hosts(keys, true)? {
        let tasks = client.tasks(&[format!("service={}", member.service.id)]).await?;
        for (task, state) in replicas::of(&member.service, tasks) {
            if has_process(&task) || state == ReplicaState::Unknown {
                views.extend(member.shown(&task, keys).into_iter().map(|(_, view)| view));
            }
        }
    }
    Ok(views)
}

async fn container_of(client: &Client, view: &Task) -> Result<Located, Fail> {
    let mut located = locate(client, &view.id.to_string(), None).await?;
    located.container = view.runtime_id();
    Ok(located)
}

#[derive(clap::Args)]
#[command(mut_arg("node", |node| node.hide(true)))]
#[command(mut_arg("container", |key| key.value_name("SERVICE").help("Key of the service")))]
pub(super) struct ComposeAttachArgs {
    #[command(flatten)]
    attach: AttachArgs,
    /// Use this replica [default: the first that runs]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
}

pub(super) async fn attach(
    client: &Client,
    project: &Deployed,
    mut args: ComposeAttachArgs,
) -> Result<u8, Fail> {
    let tasks = project
        .some_running(client, &args.attach.container, args.index)
        .await?;
    args.attach.container = tasks[0].id.to_string();
    container::attach(client, args.attach).await
}

/// Waits for the end of the containers that run now, and returns the exit code of the last one.
pub(super) async fn wait(client: &Client, project: &Deployed, keys: &[String]) -> Result<u8, Fail> {
    let mut ends = FuturesUnordered::new();
    for view in running(client, project, keys).await? {
        let mut located = container_of(client, &view).await?;
        let mut waiter = Waiter::register(&mut located.host, &located.container, Until::NotRunning).await?;
        let id = view.container_number().container_id();
        ends.push(async move { waiter.exit_code().await.map(|code| (id, code)) });
    }
    let mut last = None;
    while let Some((id, code)) = ends.try_next().await? {
        render::line(format!("container \"{id}\" exited with status code {code}"));
        last = Some(u8::try_from(code).unwrap_or(u8::MAX));
    }
    last.ok_or_else(|| {
        Fail::new(format!(
            "no container of {} runs: `rswarm compose ps -a` shows the exit codes of those that have ended",
            keys.join(", ")
        ))
    })
}

pub(super) async fn stats(
    client: &Client,
    project: &Deployed,
    keys: &[String],
    options: &StatsOptions,
) -> Result<u8, Fail> {
    let mut containers = Vec::new();
    for view in running(client, project, keys).await? {
        match container_of(client, &view).await {
            Ok(located) => containers.push(located),
            Err(error) => render::warn(&format!("{} is left out: {}", view.name(), error.message)),
        }
    }
    stats::of_containers(client, containers, options).await
}
