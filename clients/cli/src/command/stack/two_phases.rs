//! Only for clusters below feature level 8, whose leader takes no steps: sends an upgrade with hooks twice.

use std::ops::ControlFlow;

use proto::control::{DeployStackReply, DeployStackRequest};
use proto::types::DeployPhase;

use super::outcome::{self, Before};
use crate::client::{Client, Fail};
use crate::command::service_flags::Wait;
use crate::render;

/// The hooks that run before the rest of a request; none: it is deployed in one step.
fn hooks_before(request: &DeployStackRequest) -> Vec<String> {
    let stack = request.stack.iter();
    let stack = stack.filter(|stack| stack.starts.as_ref().is_none_or(|starts| !starts.stops_changed));
    let own = stack.flat_map(|stack| {
        let hooks = stack.release.iter().flat_map(|release| &release.before_upgrade);
        hooks.filter(|name| stack.services.iter().any(|spec| spec.name == **name))
    });
    own.cloned().collect()
}

/// Sends a request. An upgrade runs its hooks first, and ends with their exit code if they fail.
pub(super) async fn send(
    client: &Client,
    mut request: DeployStackRequest,
    before: &mut Before,
    wait: &Wait,
) -> Result<ControlFlow<u8, DeployStackReply>, Fail> {
    let (hooks, mut control) = (hooks_before(&request), client.control());
    if hooks.is_empty() {
        return Ok(ControlFlow::Continue(
            control.deploy_stack(request).await?.into_inner(),
        ));
    }
    // A policy or a quota may refuse the rest.
    client::stack::judge(client, request.clone()).await?;
    request
        .stack
        .get_or_insert_default()
        .set_phase(DeployPhase::Hooks);
    let first = control.deploy_stack(request.clone()).await?.into_inner();
    let code = outcome::follow_hooks(client, before, (&first, &hooks), wait).await;
    if !matches!(code, Ok(0)) {
        render::progress(outcome::HOOKS_FAILED);
        return code.map(ControlFlow::Break);
    }
    request.stack.get_or_insert_default().set_phase(DeployPhase::Rest);
    request.check_index = None;
    before
        .of_release
        .extend(first.changes.iter().map(|change| change.name.clone()));
    let rest = control.deploy_stack(request).await;
    let rest = rest.inspect_err(|_| {
        render::progress("The hooks have run, but the workloads may not be upgraded: repeat the command")
    });
    let mut rest = rest?.into_inner();
    rest.warnings.retain(|text| !first.warnings.contains(text));
    Ok(ControlFlow::Continue(rest))
}
