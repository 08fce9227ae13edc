//! Keeps a command from taking the success of a later change for its own.

use std::time::Duration;

use client::stack::wait_for_result;
use model::object::{DeployRecord, DeployResult, Service};

use super::exit_code::{FAILED, INTERRUPTED, PAUSED, ROLLED_BACK};
use crate::client::{Client, Fail};
use crate::render;

/// Longest wait for the leader to store a success that the command has seen. It may watch the tasks for 5 s more.
const SUCCESS_LAG: Duration = Duration::from_secs(7);
/// The same for a failure. The leader may have more patience than the command.
const FAILURE_LAG: Duration = Duration::from_secs(1);

/// Runs `services`, the wait for the services of a revision, and returns the exit code for that revision. With `leaves_early`, the
/// command does not wait for the deploy to end, as with `up -d` and `create`.
pub(crate) async fn of_revision(
    client: &Client,
    (stack, revision): (&str, u64),
    leaves_early: bool,
    services: impl Future<Output = Result<u8, Fail>>,
) -> Result<u8, Fail> {
    // A rollback is followed to its end, so that the command can show its cause.
    let superseded = async {
        let record = wait_for_result(client, stack, revision, Duration::MAX, |_| false).await;
        record
            .ok()
            .flatten()
            .filter(|r| r.result == DeployResult::Superseded)
    };
    let code = tokio::select! {
        code = services => code?,
        Some(record) = superseded => return Ok(tell(stack, &record)),
    };
    if code == INTERRUPTED {
        return Ok(code);
    }
    if code != 0 {
        let stored = wait_for_result(client, stack, revision, FAILURE_LAG, |r| {
            r.result != DeployResult::Running
        });
        let _ = tokio::time::timeout(FAILURE_LAG, stored).await;
        return Ok(code);
    }
    let is_enough =
        |r: &DeployRecord| leaves_early || (r.result == DeployResult::Paused && r.blamed.is_none());
    let record = tokio::select! {
        record = wait_for_result(client, stack, revision, SUCCESS_LAG, is_enough) => record?,
        _ = tokio::signal::ctrl_c() => return Ok(INTERRUPTED),
    };
    let fault = record.filter(|record| denies_success(record, leaves_early));
    Ok(fault.map_or(0, |record| tell(stack, &record)))
}

/// Whether a stored result overrules the success that the command has seen. With `leaves_early`, an open one may be that of an
/// earlier attempt.
fn denies_success(record: &DeployRecord, leaves_early: bool) -> bool {
    if record.is_open() {
        !leaves_early && (record.result == DeployResult::Failed || record.blamed.is_some())
    } else {
        record.result != DeployResult::Succeeded
    }
}

/// Shows a result that is no success, and returns its exit code.
pub(crate) fn tell(stack: &str, record: &DeployRecord) -> u8 {
    let (revision, result, cause) = (record.revision, record.result.as_str(), &record.cause);
    render::progress(&format!(
        "revision {revision} of stack {stack} has ended as {result} ({cause}): `rswarm stack history {stack}` shows the later changes"
    ));
    if record.result == DeployResult::RolledBack {
        ROLLED_BACK
    } else if record.result == DeployResult::Paused {
        PAUSED
    } else {
        FAILED
    }
}

/// The exit code of an update that was based on the spec number `base`. `updated` is the service right after the update, and `service`
/// is the one that has converged. A scaling or a restart supersedes nothing.
pub(crate) fn of_update(base: u64, updated: &Service, service: &Service) -> u8 {
    let mut task = updated.spec.task.clone();
    task.force_update = service.spec.task.force_update;
    if updated.spec_version == base
        || (updated.spec_version == base + 1 && task.runs_like(&service.spec.task))
    {
        return 0;
    }
    let name = &service.spec.name;
    render::progress(&format!(
        "service {name}: a later change has superseded this update: `rswarm service history {name}` shows it"
    ));
    FAILED
}

#[cfg(test)]
mod tests {
    use model::ServiceId;

    use super::*;

    #[test]
    fn a_stored_failure_overrules_the_command_although_it_may_heal() {
        for (result, blamed, leaves_early, wanted) in [
            (DeployResult::Failed, Some(ServiceId(1)), false, true),
            (DeployResult::Failed, None, false, true),
            (DeployResult::Failed, Some(ServiceId(1)), true, false),
            (DeployResult::Paused, Some(ServiceId(1)), false, true),
            (DeployResult::Paused, None, false, false),
        ] {
            let record = DeployRecord {
                result,
                blamed,
                awaited: vec![ServiceId(1)],
                ..DeployRecord::default()
            };
            assert_eq!(denies_success(&record, leaves_early), wanted, "{record:?}");
        }
    }
}
