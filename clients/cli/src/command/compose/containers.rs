//! `compose exec`, `cp`, `logs`, `port`, `top` and `kill`, which reach the containers of services on any node.

use std::path::Path;

use client::logs::Subject;
use client::stack::ProjectOptions;
use model::object::Task;
use model::spec::{Mount, MountKind};
use model::task_state::{DesiredState, TaskState};
use proto::host::change_container_request::Change;
use proto::types::Kind;
use tokio::sync::watch;

use super::deployed::{Deployed, Member};
use super::end::until_ended;
use super::lifecycle::names;
use super::list::{ask_node, published};
use super::terminal::{is_at_terminal, on_by_default};
use crate::client::{Client, Fail};
use crate::command::container::{change::change, ports};
use crate::command::logs::logged_containers;
use crate::command::up_flags::UpLogFlags;
use crate::command::{cp, exec, logs, top};
use crate::locate::{Located, has_process, locate};
use crate::prefix::LinePrefixes;
use crate::render;

async fn container_of(client: &Client, task: &Task) -> Result<Located, Fail> {
    locate(client, &task.id.to_string(), None).await
}

#[derive(clap::Args)]
#[allow(clippy::duplicated_attributes, reason = "two arguments get the same change")]
#[command(mut_arg("interactive", on_by_default), mut_arg("tty", on_by_default))]
pub(super) struct ComposeExecArgs {
    #[command(flatten)]
    how: exec::ExecOptions,
    /// Allocate no pseudo-TTY [default: one if input and output are a terminal]
    #[arg(long, short = 'T', alias = "no-TTY")]
    no_tty: bool,
    /// Run the command in the background
    #[arg(long, short)]
    detach: bool,
    /// Use this replica [default: the first that runs]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Key of the service, and the command with its arguments
    #[arg(required = true, num_args = 2.., trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"])]
    words: Vec<String>,
}

pub(super) async fn exec(
    client: &Client,
    project: &Deployed,
    options: &ProjectOptions,
    mut args: ComposeExecArgs,
) -> Result<u8, Fail> {
    let key = project.resolve(&args.words.remove(0), &mut args.how.choice.container_name);
    let tasks = project.some_running(client, &key, args.index).await?;
    args.how.tty &= !args.no_tty && !args.detach && is_at_terminal();
    for member in project.choose(&[key], false)? {
        exec::check_copies(client, options, &member.service, !args.how.tty).await?;
    }
    let located = container_of(client, &tasks[0]).await?;
    exec::run(located, args.how, args.words, args.detach).await
}

#[derive(clap::Args)]
#[command(mut_arg("node", |node| node.hide(true)))]
pub(super) struct ComposeCpArgs {
    #[command(flatten)]
    copy: cp::Args,
    /// Include the containers of `compose run`
    #[arg(long)]
    all: bool,
    /// Use this replica [default: copy to all, and from the first]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
}

/// The mounts of the container with this name, or of the first one.
fn mounts_of<'a>(task: &'a model::spec::TaskSpec, chosen: Option<&str>) -> &'a [Mount] {
    let found = task
        .named_containers()
        .find(|(name, ..)| chosen.is_none_or(|chosen| chosen == *name));
    found.map(|(_, own, _)| own.mounts.as_slice()).unwrap_or_default()
}

/// Whether a path of an ended task is in a mount that the next task has too.
fn is_kept(path: &str, ended: &[Mount], next: &[Mount]) -> bool {
    let path = Path::new("/").join(path);
    let around = next.iter().filter(|mount| path.starts_with(&mount.target));
    let nearest = around.max_by_key(|mount| mount.target.len());
    nearest.is_some_and(|mount| !matches!(mount.kind, MountKind::Tmpfs(_)) && ended.contains(mount))
}

/// Copies for a stopped service without a container. A job that does nothing makes its volumes, on the node where it will run.
async fn cp_through_job(
    client: &Client,
    (stack, options): (&str, ProjectOptions),
    member: &Member,
    path: &str,
    copy: &cp::Args,
) -> Result<u8, Fail> {
    let (key, name) = (&member.key, format!("cp-{:x}", client::time::now_ns()));
    let job = deploy::service_name(stack, &name);
    let copied: Result<u8, Fail> = async {
        super::run::do_nothing(client, options, key, name).await?;
        let id = client.service(&job).await?.id;
        let task = client.tasks(&[format!("service={id}")]).await?.pop();
        let next = &member.service.spec.task.container.mounts;
        let Some(task) = task.filter(|task| is_kept(path, &task.spec.container.mounts, next)) else {
            return Err(Fail::new(format!(
                "{path} is in an anonymous volume of {key}, or its mount has changed in the files: run `rswarm compose up -d {key}` first"
            )));
        };
        cp::run(client, copy.with_container(&task.id.to_string())).await?;
        Ok(0)
    }.await;
    let removed = client.remove(Kind::Service, job, false).await;
    copied.and(removed.map(|()| 0))
}

pub(super) async fn cp(
    client: &Client,
    project: &Deployed,
    options: ProjectOptions,
    mut args: ComposeCpArgs,
) -> Result<u8, Fail> {
    let written = args.copy.clone();
    let (key, path, is_destination) = written.container().ok_or_else(|| {
        Fail::new("write exactly one side of the copy as SERVICE:PATH, such as web:/etc/hosts")
    })?;
    let mut tasks = Vec::new();
    let keys = [project.resolve(key, &mut args.copy.choice.container_name)];
    let chosen = args.copy.choice.container_name.as_deref();
    let members = if is_destination {
        project.choose(&keys, args.all)?
    } else {
        project.with_stand_ins(&keys, args.all)?
    };
    for member in &members {
        let next = mounts_of(&member.service.spec.task, chosen);
        for mut task in member.tasks(client, args.index).await? {
            let is_continued = member.service.is_current(&task) && !member.service.spec.mode.is_job();
            if let Some(earlier) = task.files_from.filter(|_| !task.has_started()) {
                let all = client.tasks(&[format!("service={}", task.service)]).await?;
                task = all.into_iter().find(|t| t.id == earlier).unwrap_or(task);
            }
            let has_files = task.has_started()
                && (task.keeps_files || matches!(task.status.state, TaskState::Complete | TaskState::Failed));
            let has_path = has_process(&task)
                || (has_files && (is_continued || !is_destination))
                || is_kept(path, mounts_of(&task.spec, chosen), next);
            if has_path && task.desired != DesiredState::Remove {
                tasks.push(task);
            }
        }
    }
    if tasks.is_empty() {
        if let Some(member) = members.iter().find(|m| m.service.is_stopped)
            && chosen.is_none()
            && let mounts = &member.service.spec.task.container.mounts
            && is_kept(path, mounts, mounts)
            && args.index.is_none_or(|index| index == 1)
        {
            return cp_through_job(client, (&project.name, options), member, path, &args.copy).await;
        }
        return Err(Fail::new(format!(
            "service \"{key}\" has no such container that runs, and no ended one with {path} in a volume or mounted folder: start it with `rswarm compose up -d {key}`"
        )));
    }
    tasks.sort_by_key(|task| !has_process(task));
    if !is_destination {
        tasks.truncate(1);
    } else if tasks.len() > 1 && args.copy.reads_input() {
        return Err(Fail::new(format!(
            "standard input can be copied to only one replica of {key}: choose it with --index"
        )));
    }
    for task in &tasks {
        cp::run(client, args.copy.with_container(&task.id.to_string())).await?;
    }
    Ok(0)
}

#[derive(clap::Args)]
#[command(mut_arg("details", |details| details.hide(true)))]
#[command(mut_arg("container_name", |name| name.help("Show only the containers with this name [default: all]")))]
pub(super) struct ComposeLogsArgs {
    #[command(flatten)]
    which: logs::Which,
    /// Show only this replica [default: all]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Show lines without the name of their container
    #[arg(long)]
    no_log_prefix: bool,
    /// Has no effect: the output has no colours
    #[arg(long, hide = true)]
    no_color: bool,
    /// Keys of services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl ComposeLogsArgs {
    pub(super) fn following(keys: &[String], flags: &UpLogFlags, since_ns: u64) -> Self {
        Self {
            which: logs::Which::following(since_ns, flags.timestamps),
            index: None,
            no_log_prefix: flags.no_log_prefix,
            no_color: false,
            services: keys.to_vec(),
        }
    }
}

/// Runs `compose logs`. As in Compose, a followed log ends when its containers have ended.
pub(super) async fn logs(client: &Client, project: Deployed, args: &ComposeLogsArgs) -> Result<u8, Fail> {
    let keys = Vec::from_iter(args.services.iter().map(|name| project.resolve(name, &mut None)));
    let services = names(&project.with_stand_ins(&keys, false)?);
    let (name, (end, has_ended)) = (project.name.clone(), watch::channel(false));
    let mut shown = Box::pin(show_logs(client, project, args, Some(has_ended)));
    tokio::select! {
        code = &mut shown => return code,
        () = until_ended(client, &name, (!keys.is_empty()).then_some(&services)), if args.which.follow => {}
    }
    end.send_replace(true);
    shown.await
}

/// Shows the logs. Followed ones last until their services are removed, or until `has_ended` is true.
pub(super) async fn show_logs(
    client: &Client,
    mut project: Deployed,
    args: &ComposeLogsArgs,
    has_ended: Option<watch::Receiver<bool>>,
) -> Result<u8, Fail> {
    let mut is_fresh = true;
    let find = async || {
        if !std::mem::take(&mut is_fresh) {
            project.read_members(client).await?;
        }
        Ok(shown_logs(client, &project, args)
            .await?
            .closed_at(has_ended.as_ref()))
    };
    logs::of_services(client, find, &args.which).await
}

async fn shown_logs(
    client: &Client,
    project: &Deployed,
    args: &ComposeLogsArgs,
) -> Result<logs::ShownLogs, Fail> {
    let mut prefixes = LinePrefixes {
        is_compose: true,
        raw: args.no_log_prefix,
        ..LinePrefixes::default()
    };
    let mut containers = vec![args.which.choice.container_name.clone(); args.services.len()];
    let named = args.services.iter().zip(&mut containers);
    let keys = Vec::from_iter(named.map(|(name, container)| project.resolve(name, container)));
    let members = project.with_stand_ins(&keys, false)?;
    prefixes
        .keys
        .extend(members.iter().map(|m| (m.service.id, m.key.clone())));
    let chosen = args.which.choice.container_name.as_deref();
    let mut shown = logs::ShownLogs::new(prefixes);
    for member in members {
        let (service, mut task) = (member.service.id, None);
        if let Some(index) = args.index {
            let found = member.tasks(client, args.index).await?.pop();
            let missing = || Fail::new(format!("service \"{}\" has no container #{index}", member.key));
            task = Some(found.ok_or_else(missing)?);
        }
        let (task, names) = match &task {
            Some(task) => (Some(task.id), logged_containers(&task.spec, chosen)),
            None => (None, logged_containers(&member.service.spec.task, chosen)),
        };
        let is_named = |name: &&str| {
            let mut own = keys
                .iter()
                .zip(&containers)
                .filter(|(key, _)| **key == member.key);
            keys.is_empty() || own.any(|(_, only)| [chosen, Some(*name)].contains(&only.as_deref()))
        };
        for name in names.into_iter().filter(is_named) {
            shown.add(Subject { service, task }, name);
        }
    }
    if let Some(name) = chosen
        && shown.is_empty()
    {
        return Err(Fail::new(format!(
            "these services have no container {name}: leave out --container to see the logs of all"
        )));
    }
    Ok(shown)
}

#[derive(clap::Args)]
pub(super) struct ComposePortArgs {
    /// Use this replica [default: the first that runs]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Protocol of the port: tcp or udp
    #[arg(long, default_value = "tcp")]
    protocol: String,
    /// Key of the service
    service: String,
    /// Port inside the container
    private_port: u16,
}

pub(super) async fn port(client: &Client, project: &Deployed, args: ComposePortArgs) -> Result<u8, Fail> {
    let tasks = project.some_running(client, &args.service, args.index).await?;
    let service = client.service(&tasks[0].service.to_string()).await?;
    let all = Vec::from_iter(published(&service, &tasks[0]).map(proto::types::PortSpec::from));
    let wanted = format!("{}/{}", args.private_port, args.protocol.to_lowercase());
    let missing = || {
        Fail::new(format!(
            "service \"{}\" does not publish port {wanted}",
            args.service
        ))
    };
    render::line(ports::lines(&all, Some(&wanted)).first().ok_or_else(missing)?);
    Ok(0)
}

pub(super) async fn top(client: &Client, project: &Deployed, keys: &[String]) -> Result<u8, Fail> {
    let mut shown = Vec::new();
    for member in project.with_hosts(keys, false)? {
        for task in member.tasks(client, None).await? {
            shown.extend(member.shown(&task, keys));
        }
    }
    shown.retain(|(_, view)| has_process(view));
    for (name, view) in shown {
        // One container may have ended while its task goes on.
        let found = ask_node(client, &view).await;
        if found.is_some_and(|found| matches!(found.state.as_str(), "created" | "exited")) {
            continue;
        }
        let mut located = container_of(client, &view).await?;
        located.container = view.runtime_id();
        render::line(name);
        top::show(located, &[]).await?;
        render::line("");
    }
    Ok(0)
}

/// Sends a signal to the running containers.
pub(super) async fn signal(
    client: &Client,
    project: &Deployed,
    options: &ProjectOptions,
    keys: &[String],
    signal: &str,
    one_offs: bool,
) -> Result<u8, Fail> {
    let mut tasks = Vec::new();
    for member in project.active(keys, one_offs)? {
        let reloads = model::signal::parse(signal).is_some_and(model::signal::asks_for_reload);
        exec::check_copies(client, options, &member.service, reloads).await?;
        tasks.extend(member.tasks(client, None).await?);
    }
    for task in tasks.iter().filter(|task| has_process(task)) {
        let mut located = container_of(client, task).await?;
        change(&mut located.host, &located.container, Change::Kill(signal.into())).await?;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_of_a_project_include_companions() {
        let mut spec = model::spec::TaskSpec::default();
        spec.companions.push(model::spec::Companion {
            name: "app".into(),
            ..Default::default()
        });
        assert_eq!(logged_containers(&spec, None), ["", "app"]);
        assert_eq!(logged_containers(&spec, Some("main")), [""]);
        assert_eq!(logged_containers(&spec, Some("app")), ["app"]);
        assert!(logged_containers(&spec, Some("other")).is_empty());
    }

    #[test]
    fn a_copy_to_a_stopped_service_must_reach_its_next_task() {
        let mounts =
            |name: &str| [deploy::grammar::parse_mount(&format!("source={name},target=/data")).unwrap()];
        for (path, next, wanted) in [
            ("/data/dump", "old", true),
            ("data", "old", true),
            ("/database", "old", false),
            ("/data", "new", false),
        ] {
            assert_eq!(
                is_kept(path, &mounts("old"), &mounts(next)),
                wanted,
                "{path} {next}"
            );
        }
    }
}
