//! Sends a deploy, and shows the hooks that the leader runs before it changes the workloads.

use std::ops::ControlFlow;
use std::time::Duration;

use client::stack::{label, results, wait_for_result};
use model::object::{DeployRecord, DeployStage};
use proto::control::{Change, DeployStackReply, DeployStackRequest, StackChange};
use proto::types::Kind;

use super::outcome::{self, Before};
use crate::client::{Client, Fail};
use crate::progress::{INTERRUPTED, TIMED_OUT, Wait};
use crate::render;

/// Longest wait for the leader to store a failure that the command has seen.
const FAILURE_LAG: Duration = Duration::from_secs(2);

/// Sends a request, and waits for its last step. Returns the changes that are yet to be shown, or the exit code of its hooks.
pub(super) async fn send(
    client: &Client,
    request: DeployStackRequest,
    before: &mut Before,
    wait: &Wait,
) -> Result<ControlFlow<u8, DeployStackReply>, Fail> {
    let release = request.stack.as_ref().and_then(|stack| stack.release.as_ref());
    let has_hooks = release.is_some_and(|release| !release.deploy_hooks.is_empty());
    let mut reply = client.control().deploy_stack(request).await?.into_inner();
    if !has_hooks {
        return Ok(ControlFlow::Continue(reply));
    }
    for warning in std::mem::take(&mut reply.warnings) {
        render::warn(&warning);
    }
    // The answer to a repeated request may lack its revision.
    let is_own = |r: &DeployRecord| {
        r.revision == reply.revision
            || (reply.revision == 0 && r.index >= reply.version && r.stage != DeployStage::Applied)
    };
    let own = results(client, &before.name).await?.into_iter().find(is_own);
    if let Some(record) = own {
        reply.revision = record.revision;
        match follow(client, before, record, wait, outcome::HOOKS_FAILED).await? {
            ControlFlow::Break(code) => return Ok(ControlFlow::Break(code)),
            ControlFlow::Continue(shown) => reply
                .changes
                .retain(|c| c.kind() != Kind::Service || !shown.contains(&c.name)),
        }
    }
    // An object gets its ID in the step that makes it.
    for change in &mut reply.changes {
        if matches!(
            (change.kind(), change.change()),
            (Kind::Service, Change::Created) | (Kind::Secret | Kind::Config, Change::Updated)
        ) && let Ok(object) = client.get(change.kind(), &change.name).await
        {
            change.id = object.key().id_text();
        }
    }
    Ok(ControlFlow::Continue(reply))
}

/// Waits until a deploy has applied all, also with `--detach`. Returns the names of the hooks that it has shown, or an exit code.
pub(super) async fn follow(
    client: &Client,
    before: &Before,
    record: DeployRecord,
    wait: &Wait,
    advice_on_failure: &str,
) -> Result<ControlFlow<u8, Vec<String>>, Fail> {
    let (stack, revision, is_atomic) = (before.name.as_str(), record.revision, record.is_atomic);
    let mut shown = Vec::new();
    let code = Box::pin(show_steps(client, before, record, wait, &mut shown)).await;
    if matches!(code, Ok(0)) {
        return Ok(ControlFlow::Continue(shown));
    }
    // The result of an atomic deploy has told what the cluster has done.
    if is_atomic && !matches!(code, Ok(INTERRUPTED | TIMED_OUT)) {
        return code.map(ControlFlow::Break);
    }
    let has_left = matches!(code, Ok(INTERRUPTED | TIMED_OUT));
    let end = wait_for_result(client, stack, revision, FAILURE_LAG, |r| {
        has_left || !r.stage.has_steps()
    });
    match tokio::time::timeout(FAILURE_LAG, end).await {
        Ok(Ok(Some(end))) if end.stage == DeployStage::Dropped => {
            if end.is_open() {
                render::progress(advice_on_failure);
            }
        }
        _ => render::progress(&format!(
            "The cluster goes on, and changes the workloads if the hooks complete: `rswarm stack rollback {stack}` cancels that, or names a hook that must end first"
        )),
    }
    code.map(ControlFlow::Break)
}

async fn show_steps(
    client: &Client,
    before: &Before,
    mut record: DeployRecord,
    wait: &Wait,
    shown: &mut Vec<String>,
) -> Result<u8, Fail> {
    let (stack, revision) = (before.name.as_str(), record.revision);
    while record.stage != DeployStage::Applied {
        if record.stage != DeployStage::Queued && record.is_open() {
            let hooks = awaited_hooks(client, before, &record).await?;
            let code = outcome::follow_hooks(client, before, &hooks, wait).await?;
            if code != 0 {
                return Ok(code);
            }
            shown.extend(hooks.changes.into_iter().map(|change| change.name));
        }
        let index = record.index;
        let has_moved = move |r: &DeployRecord| r.index != index || !r.stage.has_steps();
        // The leader keeps the time limit of an atomic deploy.
        let limit = wait
            .timeout
            .filter(|_| record.time_limit.is_none())
            .unwrap_or(Duration::MAX);
        let next = tokio::select! {
            next = wait_for_result(client, stack, revision, limit, has_moved) => next?,
            _ = tokio::signal::ctrl_c() => return Ok(INTERRUPTED),
        };
        record = next.ok_or_else(|| Fail::new(format!("stack {stack} was removed during its deploy")))?;
        if !has_moved(&record) {
            return Ok(TIMED_OUT);
        }
        if record.stage == DeployStage::Dropped && record.index == index {
            let end = DeployStackReply {
                revision,
                ..DeployStackReply::default()
            };
            let wait = Wait {
                detach: false,
                ..wait.clone()
            };
            return before.awaited(&end).wait(client, &wait).await;
        }
    }
    Ok(0)
}

/// The hooks of the present step, as changes.
async fn awaited_hooks(
    client: &Client,
    before: &Before,
    record: &DeployRecord,
) -> Result<DeployStackReply, Fail> {
    let mut reply = DeployStackReply {
        revision: record.revision,
        decided_at_ms: record.started_at.0,
        ..DeployStackReply::default()
    };
    for (hook, ..) in client.services(&[label(&before.name)]).await? {
        if record.awaited.contains(&hook.id) {
            let id = hook.id.to_string();
            let change = if before.services.contains_key(&id) {
                Change::Updated
            } else {
                Change::Created
            };
            reply.changes.push(StackChange {
                kind: Kind::Service.into(),
                name: hook.spec.name.clone(),
                id,
                change: change.into(),
            });
        }
    }
    Ok(reply)
}
