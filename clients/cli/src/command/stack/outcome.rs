//! Shows what a change of a stack did, waits for its services, and ends with their addresses or with the logs of those that failed.

use std::collections::BTreeMap;

use client::stack;
use model::object::Object;
use model::spec::Reading;
use model::{TaskId, Timestamp};
use proto::control::{Change, DeployStackReply, StackChange};
use proto::types::{Kind, Starts};

use crate::client::{Client, Fail};
use crate::command::service;
use crate::command::service_flags::Wait;
use crate::progress::{OnCrashes, Target, last_rollout, own_change};
use crate::render;

/// Maximum number of failed services whose logs are shown. More would push the first cause off the screen.
const LOGS_MAX: usize = 5;
/// The advice after a hook has ended an upgrade.
pub(super) const HOOKS_FAILED: &str = "The hooks have not completed, so the workloads and the stored values are the old ones. Repeat the command, with --skip Job/NAME to leave a hook out. Before any other change, also of a Secret that a hook reads, run `rswarm stack rollback`";

/// A stack before its change.
pub(crate) struct Before {
    pub(super) name: String,
    /// The services by their IDs, each with its name and the start of its last rollout, whose result this command does not report.
    pub(super) services: BTreeMap<String, (String, Option<Timestamp>)>,
    /// The reading of the change. Scripts for Swarm's stacks get Docker's output, and wait without a limit.
    pub(crate) reading: Reading,
    /// What `up` starts and leaves alone; absent for other commands.
    pub(crate) starts: Option<Starts>,
    /// The names of the services that earlier manifests have made. They are no orphans.
    pub(crate) of_release: Vec<String>,
    /// Whether the leader takes the change back if it fails.
    pub(crate) is_atomic: bool,
}

impl Before {
    pub(crate) async fn read(client: &Client, name: &str) -> Result<Self, Fail> {
        let services = client.services(&[stack::label(name)]).await?.into_iter();
        let services = services.map(|(s, ..)| (s.id.to_string(), (s.spec.name.clone(), last_rollout(&s))));
        Ok(Self {
            name: name.to_owned(),
            services: services.collect(),
            reading: Reading::Swarm,
            starts: None,
            of_release: Vec::new(),
            is_atomic: false,
        })
    }
}

/// Prints a change of the stack in one line, in Docker's words.
pub(crate) fn print_change(change: &StackChange) {
    let kind = change.kind().word();
    let (name, id) = (&change.name, &change.id);
    match change.change() {
        Change::Created => render::line(format!("Creating {kind} {name}")),
        Change::Updated => render::line(format!("Updating {kind} {name} (id: {id})")),
        Change::Removed => render::line(format!("Removing {kind} {name}")),
        Change::Unchanged => {}
    }
}

fn print_reply(reply: &DeployStackReply) {
    for warning in &reply.warnings {
        render::progress(&format!("Warning: {warning}"));
    }
    reply.changes.iter().for_each(print_change);
}

/// Returns the exit code of the most serious result.
async fn wait_for_changes(
    client: &Client,
    before: &Before,
    reply: &DeployStackReply,
    wait: &Wait,
    on_crashes: OnCrashes,
) -> Result<u8, Fail> {
    let services =
        (reply.changes.iter()).filter(|c| c.kind() == Kind::Service && c.change() != Change::Removed);
    // `create` starts nothing, so the state of an unchanged service is not its result.
    let only_creates = before.starts.as_ref().is_some_and(|s| s.stops_changed);
    let targets: Vec<Target<'_>> = services
        .filter(|c| !only_creates || c.change() != Change::Unchanged)
        .map(|c| Target {
            service: &c.id,
            label: &c.name,
            known: before.services.get(&c.id).and_then(|(_, started)| *started),
            by_hand: false,
        })
        .collect();
    let waited = service::wait_for_all(client, &targets, wait, on_crashes).await?;
    for failed in waited.failed.iter().take(LOGS_MAX) {
        print_last_lines(client, &failed.name, failed.task).await;
    }
    Ok(waited.code)
}

/// Prints the changes of the hooks before an upgrade, and waits for them. As in Helm, a detached deploy does so too.
pub(super) async fn follow_hooks(
    client: &Client,
    before: &Before,
    (reply, hooks): (&DeployStackReply, &[String]),
    wait: &Wait,
) -> Result<u8, Fail> {
    print_reply(reply);
    let wait = Wait {
        detach: false,
        ..wait.clone()
    };
    // The old workloads that start for the hooks may be those that the upgrade repairs.
    let mut reply = reply.clone();
    reply.changes.retain(|change| hooks.contains(&change.name));
    wait_for_changes(client, before, &reply, &wait, OnCrashes::GiveUp).await
}

/// Prints the changes, and waits for the services. Returns the exit code of the most serious result.
pub(crate) async fn follow(
    client: &Client,
    before: &Before,
    reply: &DeployStackReply,
    wait: &Wait,
) -> Result<u8, Fail> {
    let is_project = before.reading == Reading::Compose;
    print_reply(reply);
    if is_project {
        tell_the_unchanged(before, &reply.changes);
    }
    let only_creates = before.starts.as_ref().is_some_and(|s| s.stops_changed);
    let until_started = wait.detach && before.starts.is_some();
    let wait = &Wait {
        detach: wait.detach && !until_started,
        ..wait.clone()
    };
    let on_crashes = if until_started {
        OnCrashes::GiveUpUnlessStarted
    } else if is_project {
        OnCrashes::GiveUp
    } else {
        OnCrashes::KeepWaiting
    };
    let services = Box::pin(wait_for_changes(client, before, reply, wait, on_crashes));
    let code = if wait.detach || reply.revision == 0 {
        services.await?
    } else if before.is_atomic {
        super::atomic::follow(client, (&before.name, reply.revision), wait.timeout, services).await?
    } else {
        let leaves_early = until_started || only_creates;
        own_change::of_revision(client, (&before.name, reply.revision), leaves_early, services).await?
    };
    if code != 0 {
        return Ok(code);
    }
    if is_project && !wait.quiet {
        let addresses = stack::addresses(client, &before.name).await?;
        let width = addresses.iter().map(|a| a.service.len()).max().unwrap_or(0);
        let state = if only_creates {
            "is created"
        } else if until_started {
            "has started"
        } else if wait.detach {
            "starts in the background"
        } else {
            "is up"
        };
        render::line(format!(
            "Stack {} {state}{}",
            before.name,
            if width > 0 { ":" } else { "" }
        ));
        for found in addresses {
            render::line(format!("  {:width$}  {}", found.service, found.address));
        }
    }
    Ok(0)
}

/// Names the services that the files left out, and says so if nothing has changed.
fn tell_the_unchanged(before: &Before, changes: &[StackChange]) {
    let orphans = (before.services.iter()).filter(|(id, _)| changes.iter().all(|change| change.id != **id));
    let orphans =
        orphans.filter(|(_, (name, _))| before.starts.as_ref().is_none_or(|s| !s.kept.contains(name)));
    let names = orphans
        .map(|(_, (name, _))| name)
        .filter(|name| !before.of_release.contains(name));
    let orphans: Vec<&str> = names.map(String::as_str).collect();
    if let Some(text) = stack::orphan_warning(&orphans, "--remove-orphans") {
        render::progress(&format!("Warning: {text}"));
    }
    if changes.iter().all(|change| change.change() == Change::Unchanged) {
        render::progress("Nothing has changed");
    }
}

async fn print_last_lines(client: &Client, service: &str, task: Option<TaskId>) {
    /// Longest wait for the lines. The node of the task may be the cause of the failure.
    const LIMIT: std::time::Duration = std::time::Duration::from_secs(5);
    let Some(id) = task else { return };
    // The managers may have removed the task meanwhile. The failure itself has been shown.
    let Ok(Object::Task(task)) = client.get(Kind::Task, &id.to_string()).await else {
        return;
    };
    let mut subject = service.to_owned();
    let (lines, warning) = match tokio::time::timeout(LIMIT, stack::last_lines(client, &task)).await {
        Ok(Ok(last)) => {
            if !last.companion.is_empty() {
                subject = format!("--container {} {service}", last.companion);
            }
            (last.lines, last.warning)
        }
        Ok(Err(error)) => (Vec::new(), Some(error.message)),
        Err(_) => (
            Vec::new(),
            Some(format!("its node has not sent them within {} s", LIMIT.as_secs())),
        ),
    };
    if !lines.is_empty() {
        render::progress(&format!(
            "The last lines of {} (`rswarm service logs {subject}` has all):",
            task.name()
        ));
        lines
            .iter()
            .for_each(|line| render::progress(&format!("  | {}", String::from_utf8_lossy(line).trim_end())));
    }
    // A task without a container has no log to miss.
    if let Some(why) = warning.filter(|_| task.status.container.is_some()) {
        render::progress(&format!(
            "Warning: log lines of {} are missing: {why}",
            task.name()
        ));
    }
}
