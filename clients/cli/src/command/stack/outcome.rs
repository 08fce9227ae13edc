//! Shows what a change of a stack did, waits for its result, and ends with the addresses of its services.

use std::collections::BTreeMap;

use client::stack;
use model::spec::Reading;
use proto::control::{AwaitResultRequest, Change, DeployStackReply, Goal, StackChange};
use proto::types::{Kind, Starts};

use crate::client::{Client, Fail};
use crate::progress::{AwaitedChange, Wait};
use crate::render;

/// The advice after a hook has ended an upgrade.
pub(super) const HOOKS_FAILED: &str = "The hooks have not completed, so the workloads and the stored values are the old ones. Repeat the command, with --skip Job/NAME to leave a hook out. Before any other change, also of a Secret that a hook reads, run `rswarm stack rollback`";

/// A stack before its change.
pub(crate) struct Before {
    pub(super) name: String,
    /// The names of the services, by their IDs.
    pub(super) services: BTreeMap<String, String>,
    /// The reading of the change. Scripts for Swarm's stacks get Docker's output.
    pub(crate) reading: Reading,
    /// What `up` starts and leaves alone; absent for other commands.
    pub(crate) starts: Option<Starts>,
    /// The names of the services that earlier manifests have made. They are no orphans.
    pub(crate) of_release: Vec<String>,
    /// Whether the leader takes the change back if it fails.
    pub(crate) is_atomic: bool,
    /// Whether the user asks to wait also for the services that the change leaves alone.
    pub(crate) awaits_untouched: bool,
}

impl Before {
    pub(crate) async fn read(client: &Client, name: &str) -> Result<Self, Fail> {
        let services = client.services(&[stack::label(name)]).await?.into_iter();
        let services = services.map(|(s, ..)| (s.id.to_string(), s.spec.name.clone()));
        Ok(Self {
            name: name.to_owned(),
            services: services.collect(),
            reading: Reading::Swarm,
            starts: None,
            of_release: Vec::new(),
            is_atomic: false,
            awaits_untouched: false,
        })
    }

    /// The wait for the change that `reply` describes.
    pub(super) fn awaited(&self, reply: &DeployStackReply) -> AwaitedChange {
        // `create` starts nothing, so the state of an unchanged service is not its result.
        let only_creates = self.starts.as_ref().is_some_and(|s| s.stops_changed);
        let services = (reply.changes.iter())
            .filter(|c| c.kind() == Kind::Service && c.change() != Change::Removed)
            .filter(|c| !only_creates || c.change() != Change::Unchanged);
        let request = AwaitResultRequest {
            services: services.map(|c| c.id.clone()).collect(),
            decided_at_ms: reply.decided_at_ms,
            version: reply.version,
            stack: self.name.clone(),
            revision: reply.revision,
            awaits_untouched: self.awaits_untouched,
            ..AwaitResultRequest::default()
        };
        AwaitedChange {
            request,
            has_labels: true,
            is_atomic: self.is_atomic,
        }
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
        render::warn(warning);
    }
    reply.changes.iter().for_each(print_change);
}

/// Prints the changes of the hooks before an upgrade, and waits for them. As in Helm, a detached deploy does so too.
pub(super) async fn follow_hooks(
    client: &Client,
    before: &Before,
    hooks: &DeployStackReply,
    wait: &Wait,
) -> Result<u8, Fail> {
    print_reply(hooks);
    let wait = Wait {
        detach: false,
        ..wait.clone()
    };
    before
        .awaited(hooks)
        .until(Goal::Services)
        .wait(client, &wait)
        .await
}

/// Prints the changes, and waits for their result. Returns the exit code.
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
    let goal = if until_started {
        Goal::Start
    } else if only_creates {
        Goal::Services
    } else {
        Goal::Result
    };
    let code = before.awaited(reply).until(goal).wait(client, wait).await?;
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
    let orphans = orphans.filter(|(_, name)| before.starts.as_ref().is_none_or(|s| !s.kept.contains(name)));
    let names = orphans
        .map(|(_, name)| name)
        .filter(|name| !before.of_release.contains(name));
    let orphans: Vec<&str> = names.map(String::as_str).collect();
    if let Some(text) = stack::orphan_warning(&orphans, "--remove-orphans") {
        render::warn(&text);
    }
    if changes.iter().all(|change| change.change() == Change::Unchanged) {
        render::progress("Nothing has changed");
    }
}
